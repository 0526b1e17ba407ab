//! `quorate drill`: restores a backup into a temporary directory, and starts a node on it.
//!
//! Invariants: the node takes no setting from this host, so it has no archive, no peer and no file of the production node.
//! It listens only on loopback. The source is only read.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use quorate_recovery::backup::Contents;
use quorate_recovery::{Lineage, Stage};
use quorate_replay::{ArchiveSource, stage_archive, summary};
use quorate_server::{ArchiveStatus, Hooks, ServeOptions, Started};
use quorate_settings::ClusterId;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::backup::{backup_failure, print_contents};
use crate::endpoint::Endpoint;
use crate::exit::{Code, Failure};
use crate::local_node::{LocalNode, PACKAGED_CONFIG};
use crate::replay::{ArchiveArgs, Moment, is_archive};
use crate::setup::init::random_secret;
use crate::tls::TlsArgs;
use crate::{memory, output, progress, usage};

const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
const DATA_DIR: &str = "data";
/// The node logs little, and preallocates its segments.
const SEGMENT_BYTES: u64 = 4 << 20;

/// Arguments of `quorate drill`.
#[derive(Debug, Args)]
pub(crate) struct DrillArgs {
    /// The archive (a directory or an s3:// URL), or a backup file [default: the archive of this host's node].
    #[arg(value_name = "SOURCE")]
    source: Option<String>,
    /// The moment of an archive to restore: a time such as "2026-03-14 09:26" or "10m ago", entry:INDEX,
    /// before:POSITION, before-flush or latest [default: latest].
    #[arg(long, value_name = "MOMENT")]
    to: Option<Moment>,
    /// Keep the node running until Ctrl-C, and serve clients on this port of 127.0.0.1. They log in as they did at that
    /// moment.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Where to create the temporary directory. It needs space for two snapshots.
    #[arg(long, value_name = "DIR", env = "TMPDIR", default_value = "/var/tmp")]
    temp_dir: PathBuf,
    #[command(flatten)]
    archive: ArchiveArgs,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

/// What to restore.
struct Source {
    location: String,
    /// `None` for a backup file.
    archive: Option<quorate_archive::Options>,
    cluster: Option<ClusterId>,
    /// Set if the location is the archive of this host's node, and no cluster is selected.
    own: Option<OwnArchive>,
    moment: Moment,
}

pub(crate) fn run(args: &DrillArgs) -> Result<(), Failure> {
    let source = Source::of(args)?;
    if let Some(port) = args.port {
        // A restore can take long.
        TcpListener::bind((Ipv4Addr::LOCALHOST, port))
            .map_err(|error| usage(format!("--port {port}: {error}; choose another port")))?;
    }
    // If the host runs out of memory, the kernel must end this process and not a production node. Only Linux has the file.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let runtime = quorate_server::runtime(1).context("cannot start the runtime")?;
    let interrupted = {
        let _context = runtime.enter();
        first_signal().context("cannot listen for signals")?
    };
    let private = std::fs::Permissions::from_mode(0o700);
    let dir =
        tempfile::Builder::new().prefix("quorate-drill-").permissions(private).tempdir_in(&args.temp_dir);
    let dir = dir.with_context(|| {
        format!("cannot create a directory in {}; pass --temp-dir", args.temp_dir.display())
    })?;
    let location = PathBuf::from(&source.location);
    let result = runtime.block_on(async {
        tokio::pin!(interrupted);
        let started = tokio::select! {
            started = start(source, dir.path(), args.port) => started?,
            () = &mut interrupted => return Err(Failure::new(Code::Failed, anyhow!("the drill was interrupted"))),
        };
        let Some(port) = args.port else { return Ok(Some(started)) };
        report(args, &location, &started);
        if !args.json {
            output::line(&format!("it serves on 127.0.0.1:{port} until Ctrl-C; then its data is deleted"));
        }
        tokio::select! {
            () = interrupted => Ok(None),
            ended = started.serving => Ok(ended.context("the node has failed")?.map(|()| None)?),
        }
    });
    // The node's data has no value, and a restore cannot be cancelled.
    runtime.shutdown_background();
    let path = dir.keep();
    // A thread may create a file meanwhile.
    if let Err(error) = std::fs::remove_dir_all(&path).or_else(|_| std::fs::remove_dir_all(&path)) {
        output::note(&format!(
            "quorate: warning: cannot delete the copy of the data in {}: {error}\n",
            path.display()
        ));
    }
    // After the deletion, because a closed pipe ends the process.
    result?.inspect(|started| report(args, &location, started));
    Ok(())
}

impl Source {
    fn of(args: &DrillArgs) -> Result<Source, Failure> {
        let local = LocalNode::find().map(|node| node.options);
        let own = local.as_ref().and_then(|options| options.archive.clone());
        let location = args.source.clone().or(own.clone()).ok_or_else(|| {
            usage(format!(
                "name an archive or a backup file; {PACKAGED_CONFIG} sets no archive, or this user cannot read it"
            ))
        })?;
        if !location.contains("://") && !Path::new(&location).try_exists().unwrap_or(true) {
            return Err(anyhow!("{location} does not exist; expected an archive or a backup file").into());
        }
        // The node's credentials are for its own archive.
        let base = local.filter(|_| own.as_ref() == Some(&location)).map(|options| options.archive_options());
        let archive = is_archive(&location).then(|| args.archive.options(base.unwrap_or_default()));
        let cluster = args.archive.cluster();
        if archive.is_none() && (args.to.is_some() || cluster.is_some()) {
            return Err(usage(format!(
                "--to and --cluster apply only to an archive, and {location} is a file, which holds a single moment"
            )));
        }
        let own = (own.as_ref() == Some(&location) && cluster.is_none()).then(OwnArchive::query).flatten();
        Ok(Source { location, archive, cluster, own, moment: args.to.clone().unwrap_or(Moment::Latest) })
    }

    fn stage(&self, data_dir: &Path) -> Result<(Lineage, Contents), Failure> {
        let file = Path::new(&self.location);
        let stage = Stage::open(data_dir).map_err(|error| backup_failure(file, error))?;
        let Some(options) = &self.archive else {
            return stage.stage_backup(file).map_err(|error| backup_failure(file, error));
        };
        let mut progress = progress::standard();
        self.moment.announce(&mut progress);
        let open = |cluster| ArchiveSource::open(&self.location, options, cluster, &self.moment);
        let own = self.own.as_ref().map(|own| own.cluster);
        if let Some(error) = self.own.as_ref().and_then(|own| own.error.as_ref()) {
            progress.note(&format!(
                "warning: the cluster cannot update its archive, which may lack recent writes: {error}"
            ));
        }
        let source = open(self.cluster.or(own))?;
        if let Some(own) = own.filter(|_| open(None).is_err()) {
            progress.note(&format!(
                "the archive holds several clusters, so a restore of this one needs --cluster {own}"
            ));
        }
        if source.is_empty() {
            return Err(anyhow!(
                "{} holds no backup yet; `quorate doctor` shows the state of the archive",
                self.location
            )
            .into());
        }
        let restored = stage_archive(&source, &self.moment, &stage, &mut progress)?;
        Ok((restored.lineage, restored.contents))
    }
}

/// What the running node knows of its archive. That may also hold earlier clusters, whose backups prove nothing.
struct OwnArchive {
    cluster: ClusterId,
    error: Option<String>,
}

impl OwnArchive {
    fn query() -> Option<OwnArchive> {
        let node = LocalNode::find()?;
        let client =
            Endpoint::of(&node, &node.admin_port()?, None, &TlsArgs::default()).ok()?.client(STATUS_TIMEOUT);
        let ArchiveStatus { cluster, error, .. } = client.send("GET", "/v1/archive", None).ok()?;
        // After a rollback, the backups continue under another id.
        let id = cluster.or_else(|| client.status().ok()?.cluster.parse().ok())?;
        Some(OwnArchive { cluster: id.known()?, error })
    }
}

/// A node that serves the restored state.
struct Drill {
    lineage: Lineage,
    contents: Contents,
    memory_bytes: u64,
    serving: tokio::task::JoinHandle<Result<(), anyhow::Error>>,
}

async fn start(source: Source, dir: &Path, port: Option<u16>) -> Result<Drill, Failure> {
    let data_dir = dir.join(DATA_DIR);
    let staged = tokio::task::spawn_blocking(move || source.stage(&data_dir));
    let (lineage, contents) = staged.await.context("the restore has failed")??;
    let options = isolated_node(dir, port)?;
    let (bound, mut nodes) = tokio::sync::mpsc::unbounded_channel();
    let hooks = Hooks {
        allocator: Some(memory::ALLOCATOR),
        bound: Arc::new(move |started: Started| drop(bound.send(started.node))),
        ..Hooks::default()
    };
    let serve = quorate_server::serve(options, hooks, CancellationToken::new());
    let serving = tokio::spawn(async { serve.await.context("the node has failed") });
    let Some(node) = nodes.recv().await else {
        serving.await.context("the node has failed")??;
        return Err(anyhow!("the node has stopped").into());
    };
    node.serving().await.context("the node cannot start from the restored state")?;
    Ok(Drill { lineage, contents, memory_bytes: node.report().memory_bytes, serving })
}

fn isolated_node(dir: &Path, port: Option<u16>) -> Result<ServeOptions, Failure> {
    let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
    let peer = free.context("cannot find a free port")?.to_string();
    // Otherwise any local user could join the node, and copy its data.
    let secret_file = dir.join("secret");
    std::fs::write(&secret_file, random_secret()?).context("cannot write the node's secret")?;
    Ok(ServeOptions {
        node: Some(1),
        peers: [(1, peer.clone())].into(),
        peer_bind: peer,
        secret_file: Some(secret_file),
        resp_bind: port
            .map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)).to_string())
            .unwrap_or_default(),
        admin_bind: String::new(),
        data_dir: dir.join(DATA_DIR),
        segment_bytes: SEGMENT_BYTES,
        ..ServeOptions::default()
    })
}

/// Completes at the first signal that would end the process. A terminal that closes sends SIGHUP.
fn first_signal() -> std::io::Result<impl Future<Output = ()>> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! { _ = interrupt.recv() => (), _ = terminate.recv() => (), _ = hangup.recv() => () }
    })
}

fn report(args: &DrillArgs, source: &Path, drill: &Drill) {
    let Drill { lineage, contents, memory_bytes, .. } = drill;
    if args.json {
        let parent = lineage.parent;
        return print_contents(
            true,
            source,
            contents,
            json!({ "parent": parent, "memory_bytes": memory_bytes }),
        );
    }
    output::line(&summary(*lineage, contents));
    output::line(&format!("the drill has passed: a node has started from {}", source.display()));
}
