//! Starts a node with its background services, for the server and for the simulator.
//!
//! | service | interface to the node | outside world |
//! |---|---|---|
//! | managed membership | `ManagedMembership` | `voters-file` |
//! | declared files | `DeclaredFiles` | the files |
//! | restore at formation | `RestoreSource` | the source |
//! | take-over | `ArchivedHistory` | the archive |
//! | archiver | `ArchivedNode` | the archive |
//! | doctor | `ExaminedNode` | name lookups |
//!
//! Invariant: a service reaches the outside world only through its [`Environment`] and the [`NodeConfig`]. Its clocks are
//! tokio's and cluster time.

pub(crate) mod declared_files;
mod voters_file;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_archive::Archive;
use quorate_engine::{Node, NodeConfig};
use quorate_tls::Reload;

pub use self::voters_file::Restart;
pub(crate) use self::voters_file::VOTERS_MAX;
use self::voters_file::VotersFile;
use crate::archiver::{Archiver, ArchiverTask, History};
use crate::doctor::{self, Observer};
use crate::task_group::TaskGroup;
use crate::unusable_files::{UnusableFiles, is_pipe};
use crate::{ArchiveStatus, ServeError, ServeOptions};

/// Defines a service's interface to its node: a handle with only the listed methods of [`Node`].
macro_rules! interface {
    ($(#[$doc:meta])* $vis:vis struct $name:ident { $(fn $method:ident($($argument:ident: $kind:ty),*) -> $output:ty;)* }) => {
        $(#[$doc])*
        #[derive(Clone)]
        $vis struct $name(quorate_engine::Node);

        impl From<quorate_engine::Node> for $name {
            fn from(node: quorate_engine::Node) -> Self {
                Self(node)
            }
        }

        impl $name {
            $($vis fn $method(&self, $($argument: $kind),*) -> $output {
                self.0.$method($($argument),*)
            })*
        }
    };
}
pub(crate) use interface;

/// The file system that holds a node's configuration files.
pub trait FileSystem: Send + Sync {
    /// Reads a text file. Blocks.
    ///
    /// # Errors
    /// The file is unreadable, or larger than `bytes_max`.
    fn read_text(&self, path: &Path, bytes_max: u64) -> io::Result<Vec<u8>>;
}

#[derive(Default)]
struct HostFiles {
    /// The last contents of each pipe. A drained pipe must not look like a file that was emptied.
    pipes: parking_lot::Mutex<BTreeMap<PathBuf, Vec<u8>>>,
}

impl FileSystem for HostFiles {
    fn read_text(&self, path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
        let bytes = quorate_tls::read_text(path, bytes_max)?;
        if !is_pipe(path) {
            return Ok(bytes);
        }
        let mut pipes = self.pipes.lock();
        let last = pipes.entry(path.to_owned()).or_default();
        if !bytes.is_empty() {
            *last = bytes;
        }
        Ok(last.clone())
    }
}

/// Returns the host's file system.
pub(crate) fn host_files() -> Arc<dyn FileSystem> {
    Arc::new(HostFiles::default())
}

/// The files that services follow, with their contents at startup.
pub struct Files {
    declared: declared_files::Watcher,
    voters: Option<VotersFile>,
}

impl Files {
    /// Reads the files that `options` name. A node that `has_data` only reports an unusable declared file.
    ///
    /// # Errors
    /// A file is unreadable or invalid.
    pub fn open(
        options: &ServeOptions,
        system: &Arc<dyn FileSystem>,
        has_data: bool,
    ) -> Result<Files, ServeError> {
        let declared = declared_files::Watcher::open(options, system, has_data)?;
        Ok(Files { declared, voters: VotersFile::open(options, system)? })
    }
}

/// What the services use of the outside world, apart from the node's own clock, network and disk.
pub struct Environment {
    /// The files that services follow.
    pub files: Files,
    /// The archive of continuous backups.
    pub archive: Option<Archive>,
    /// The certificates that the doctor checks.
    pub certificates: Vec<Arc<dyn Reload>>,
}

/// A node and its running services.
pub struct Services {
    node: Node,
    voters_file: Option<VotersFile>,
    pub(crate) archiver: Option<Arc<Archiver>>,
    pub(crate) unusable: UnusableFiles,
    archiving: parking_lot::Mutex<Option<ArchiverTask>>,
    tasks: TaskGroup,
}

/// Starts a node and the services that `options` enable.
///
/// # Errors
/// The node or the archiver's thread cannot be started.
pub async fn start(
    options: &ServeOptions,
    mut config: NodeConfig,
    environment: Environment,
) -> Result<Services, quorate_engine::Error> {
    let Environment { files, archive, certificates } = environment;
    config.holds = options.holds();
    config.settings = quorate_settings::engine_settings_of!(options);
    config.site = options.site.clone().unwrap_or_default();
    config.archive = archive.clone().map(|archive| Arc::new(History(archive)) as _);
    config.declared = files.declared.shared();
    if let Some(file) = &files.voters {
        config.membership = file.membership(options).unwrap_or(config.membership);
        config.managed = Some(file.node_extension(options));
    }
    let net = config.net.clone();
    let node = Node::start(config).await?;

    let (archiver, archiving) =
        match archive.map(|archive| Archiver::start(&node, archive, options)).transpose() {
            Ok(started) => started.unzip(),
            Err(source) => {
                node.kill().await;
                return Err(quorate_engine::Error::System {
                    what: "cannot start a thread",
                    source: Arc::new(source),
                });
            }
        };
    let tasks = TaskGroup::of(&node);
    if !files.declared.is_empty() {
        tasks.run("declared file reader", files.declared.run(node.blocking()));
    }
    let unusable = UnusableFiles::default();
    let observer = Observer::register(&node, options, certificates, archiver.as_ref(), unusable.clone());
    tasks.run("doctor", observer.run(node.clone().into(), net));
    Ok(Services { node, voters_file: files.voters, archiver, unusable, archiving: archiving.into(), tasks })
}

impl Services {
    /// Returns the node.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Returns the archive's status as this node last knew it, if it has an archive.
    pub fn archive_status(&self) -> Option<ArchiveStatus> {
        self.archiver.as_ref().map(|archiver| archiver.status())
    }

    /// Diagnoses the cluster.
    pub async fn diagnose(&self) -> doctor::Report {
        doctor::examine(&self.node).await
    }

    /// Waits until the node must restart, and follows `voters-file` meanwhile.
    pub async fn until_restart(&self) -> Restart {
        tokio::select! {
            biased;
            () = self.node.until_suspended() => Restart::TakeOver,
            restart = voters_file::until_restart(self.voters_file.as_ref(), &self.node, self.unusable.clone()) => restart,
        }
    }

    /// Stops the services, but not the node. After a node has served, `uploads_rest` archives its last entries.
    pub async fn stop(&self, uploads_rest: bool) {
        self.tasks.shutdown().await;
        let archiving = self.archiving.lock().take_if(|_| uploads_rest);
        if let Some(archiving) = archiving {
            archiving.finish().await;
        }
    }

    /// Prepares the data directory of the stopped node for its restart. If that is interrupted, the next start finds
    /// the reason for the restart again.
    ///
    /// # Errors
    /// The data directory cannot be changed.
    pub async fn prepare_restart(&self, restart: Restart) -> Result<(), quorate_engine::Error> {
        let node = self.node.clone();
        match restart {
            Restart::Removed => self.node.blocking().run(move || node.retire_data()).await,
            Restart::PeersChanged | Restart::TakeOver => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drained_pipe_keeps_its_contents_and_an_emptied_file_does_not() {
        let (_reader, pipe) = crate::unusable_files::tests::pipe_with("3");
        let (system, file) = (host_files(), tempfile::NamedTempFile::new().expect("a file"));
        for text in ["3", ""] {
            std::fs::write(file.path(), text).expect("written");
            assert_eq!(system.read_text(file.path(), 100).expect("readable"), text.as_bytes());
            assert_eq!(system.read_text(&pipe, 100).expect("readable"), b"3");
        }
    }
}
