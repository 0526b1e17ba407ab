//! `SAVE`, `BGSAVE`, `LASTSAVE` and `BGREWRITEAOF`: a snapshot of this node, and optionally an RDB file.
//!
//! Backup scripts request a `dump.rdb`, wait for `LASTSAVE` to change, and copy the file. So the file is replaced
//! atomically, includes every write that any node acknowledged before the request, and exists before `LASTSAVE`
//! changes.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::time::Duration;

use quorate_commands::rdb::FieldExpiries;
use quorate_commands::{Args, Error};
use quorate_keyspace::DrainOrder;
use quorate_storage::{Disk, RealDisk};

use super::Session;
use super::backend::{Backend, NodeFacts, ReadMode};
use crate::clients::audit;
use crate::clients::outage::Caller;
use crate::clients::replicas::{RdbEncoder, RdbParts, RdbSource};
use crate::clients::saves::SaveStatus;
use crate::host::clock::unix_time;

/// The suffix of the file while it is being written.
const PARTIAL: &str = ".partial";
/// Longer than a failover.
const LAST_READ_INDEX_TIMEOUT: Duration = Duration::from_secs(2);
const RUNNING_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Marks a save as running until it is dropped.
struct SaveGuard<B: Backend>(Arc<B>);

impl<B: Backend> SaveGuard<B> {
    fn take(backend: &Arc<B>) -> Option<SaveGuard<B>> {
        let is_taken = backend.context().saves.is_running.swap(true, Acquire);
        (!is_taken).then(|| SaveGuard(Arc::clone(backend)))
    }
}

impl<B: Backend> Drop for SaveGuard<B> {
    fn drop(&mut self) {
        self.0.context().saves.is_running.store(false, Release);
    }
}

impl SaveStatus {
    /// Returns whether a save is running. Without an RDB file, the node's own snapshots count too.
    pub(super) fn is_running(&self, facts: &NodeFacts) -> bool {
        self.is_running.load(Acquire) || self.file.is_none() && facts.snapshot_running
    }

    /// Returns the log entries that the last one lacks.
    pub(super) fn changes(&self, facts: &NodeFacts) -> u64 {
        let saved = if self.file.is_some() { self.index.load(Relaxed) } else { facts.snapshot };
        facts.applied.saturating_sub(saved)
    }

    /// Whether the last one failed.
    pub(super) fn has_failed(&self, facts: &NodeFacts) -> bool {
        if self.file.is_some() { self.has_failed.load(Relaxed) } else { facts.snapshot_failed }
    }

    /// When the last one was complete, or the node started, in seconds since the Unix epoch.
    pub(super) fn last_unix_seconds(&self, facts: &NodeFacts) -> u64 {
        let started = unix_time().saturating_sub(facts.uptime).as_secs();
        let last = match self.file {
            Some(_) => self.ended_unix_seconds.load(Relaxed),
            None => facts.snapshot_unix_seconds,
        };
        last.max(started)
    }
}

impl<B: Backend> Session<B> {
    /// `SAVE`
    pub(super) async fn save(&mut self) -> Result<(), Error> {
        let running = self.begin_save("ERR Background save already in progress")?;
        audit::accepted(&self.client, "SAVE");
        write_file(&running.0).await?;
        running.0.snapshot().await.map_err(|reason| Error::text(format!("ERR {reason}")))?;
        self.output.reply.ok();
        Ok(())
    }

    /// `BGSAVE [SCHEDULE]`
    pub(super) fn save_in_background(&mut self, args: Args<'_>) -> Result<(), Error> {
        if args.len() > 2 || args.len() == 2 && !args.is(1, "SCHEDULE") {
            return Err(Error::Syntax);
        }
        let running = self.begin_save("ERR Background save already in progress")?;
        audit::accepted(&self.client, "BGSAVE");
        let has_file = running.0.context().saves.file.is_some();
        tokio::spawn(async move {
            if let Err(error) = write_file(&running.0).await {
                tracing::warn!(%error, "BGSAVE: cannot write the RDB file");
            }
            let backend = Arc::clone(&running.0);
            // Clients that copy the file need not wait for the snapshot.
            let _guard = (!has_file).then_some(running);
            snapshot(&*backend).await;
        });
        // Scripts match the first words.
        self.output.reply.simple(match has_file {
            true => "Background saving started",
            false => "Background saving started (snapshot only; set rdb-file to also write a dump.rdb)",
        });
        Ok(())
    }

    /// `SHUTDOWN SAVE`. A failure does not prevent the shutdown, because no data depends on the file.
    pub(super) async fn save_and_shut_down(&mut self) {
        let backend = Arc::clone(&self.backend);
        // The shutdown must not depend on this connection.
        let work = tokio::spawn(async move {
            if let Err(error) = write_last_file(&backend).await {
                tracing::warn!(%error, "SHUTDOWN SAVE: cannot write the RDB file");
            }
            backend.shutdown();
        });
        let _ = work.await;
    }

    /// `BGREWRITEAOF`
    pub(super) fn rewrite_log(&mut self) -> Result<(), Error> {
        let running = self.begin_save("ERR Background append only file rewriting already in progress")?;
        tokio::spawn(async move { snapshot(&*running.0).await });
        self.output.reply.simple("Background append only file rewriting started");
        Ok(())
    }

    fn begin_save(&self, busy_error: &'static str) -> Result<SaveGuard<B>, Error> {
        SaveGuard::take(&self.backend).ok_or_else(|| Error::text(busy_error))
    }
}

/// Writes the RDB file before a shutdown. The last nodes of a cluster have no quorum, and write what they have applied.
async fn write_last_file(backend: &Arc<impl Backend>) -> Result<(), Error> {
    // A node that is starting has only a part of the data.
    if backend.admission().refusal().is_some() {
        return Ok(());
    }
    // A running save may lack the latest writes.
    let _running = loop {
        match SaveGuard::take(backend) {
            Some(running) => break running,
            None => tokio::time::sleep(RUNNING_POLL_INTERVAL).await,
        }
    };
    let _ =
        tokio::time::timeout(LAST_READ_INDEX_TIMEOUT, backend.confirm_read(ReadMode::Index, Caller::Remote))
            .await;
    write_file_after(backend, async { Ok(()) }).await
}

async fn snapshot(backend: &impl Backend) {
    if let Err(reason) = backend.snapshot_in_background().await {
        tracing::warn!(%reason, "the snapshot requested by a client failed");
    }
}

/// Writes the RDB file, if one is configured.
async fn write_file(backend: &Arc<impl Backend>) -> Result<(), Error> {
    let caught_up = async {
        let read_index = backend.confirm_read(ReadMode::Index, Caller::Remote).await;
        read_index.map(drop).map_err(|failure| io::Error::other(failure.to_string()))
    };
    write_file_after(backend, caught_up).await
}

async fn write_file_after(
    backend: &Arc<impl Backend>,
    caught_up: impl Future<Output = io::Result<()>>,
) -> Result<(), Error> {
    let saves = &backend.context().saves;
    let Some(file) = saves.file.clone() else { return Ok(()) };
    let written = async {
        caught_up.await?;
        let index = backend.facts().applied;
        let source = backend.with_state(RdbSource::of);
        let counted = backend.context().memory.captures.count(1, ());
        let written = tokio::task::spawn_blocking(move || (write(source, &file), counted).0).await;
        written.map_err(io::Error::other)?.map(|()| saves.index.store(index, Relaxed))
    }
    .await;
    saves.has_failed.store(written.is_err(), Relaxed);
    written.map_err(|error| Error::text(format!("ERR cannot write the RDB file: {error}")))?;
    // Make `LASTSAVE` change even if the save took less than a second.
    let facts = backend.facts();
    let ended = unix_time().as_secs().max(saves.last_unix_seconds(&facts) + 1);
    saves.ended_unix_seconds.store(ended, Relaxed);
    Ok(())
}

/// Writes and fsyncs a temporary file, then renames it to `path`.
fn write(source: RdbSource, path: &Path) -> io::Result<()> {
    let name = path.file_name().and_then(OsStr::to_str);
    let name = name.ok_or_else(|| io::Error::other("rdb-file must be the path of a file"))?;
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let disk = RealDisk::new(dir)?;
    let partial = format!("{name}{PARTIAL}");
    let written = (|| {
        // It exists only after an interrupted save.
        let _ = disk.remove(&partial);
        let mut file = create_in_place_of(path, &dir.join(&partial))?;
        let mut copier = RdbEncoder::new(source, RdbParts::ALL, FieldExpiries::Kept, DrainOrder::Interleaved);
        while let Some(piece) = copier.next_chunk() {
            file.write_all(&piece)?;
        }
        file.sync_data()?;
        disk.rename(&partial, name)?;
        disk.sync_dir("")
    })();
    if written.is_err() {
        let _ = disk.remove(&partial);
    }
    written
}

/// Creates the next version of `old`, with its mode and its group, so that a backup job keeps its access. Others cannot
/// read the first version, and its group can if the umask allows it.
fn create_in_place_of(old: &Path, new: &Path) -> io::Result<File> {
    let old = fs::metadata(old).ok().filter(fs::Metadata::is_file);
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(if old.is_some() { 0o600 } else { 0o640 })
        .open(new)?;
    if let Some(old) = old {
        // The node may not belong to that group. The file then stays private, unless everybody could read it.
        let has_group = fchown(&file, None, Some(old.gid())).is_ok();
        if has_group || old.mode() & 0o004 != 0 {
            // The file system may not support permissions.
            let _ = file.set_permissions(old.permissions());
        }
    }
    Ok(file)
}
