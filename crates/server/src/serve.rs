//! Runs a node with its RESP, Sentinel and admin ports, from startup to graceful shutdown.
//!
//! Invariant: when [`serve`] returns, its ports are closed and its data directory is unlocked. The exception is a
//! failed or starting node that does not stop in time: the caller must then exit, or wait for [`Node::kill`].

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_commands::Settings;
use quorate_engine::admin::{Addresses, Call};
use quorate_engine::session::Backend as _;
use quorate_engine::{Allocator, FirstPassword, Limits, Membership, Node, NodeConfig, Phase, session};
use quorate_tls::{Peers, Reload, Server};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::admin::{self, AdminOptions, LocalNode};
use crate::cluster::{Emulation, TlsPort};
use crate::control_runtime::ControlRuntime;
use crate::descriptors::ConnectionLimit;
use crate::lifecycle;
use crate::multi_listener::MultiListener;
use crate::ports::Ports;
use crate::secret::{is_world_readable, password};
use crate::secret_file::{self, SecretFile};
use crate::sentinel::{Sentinel, SentinelOptions};
use crate::services::{self, Environment, Files, Restart};
use crate::targets::Connections;
use crate::task_group::TaskGroup;
use crate::{Binds, BoundAddresses, HostPort, OptionsError, PeerTls, Roles, Secret, ServeOptions};

/// How long a failed node may take to stop. It may be waiting for something that never happens.
const FAILED_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a starting node may take to stop. It has no clients to wait for, and reading a large log or snapshot cannot
/// be interrupted. Exiting instead is as safe as any crash.
const STARTING_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node waits for a long command, which cannot be interrupted, once its clients have gone.
const BUSY_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a node failed to start, or stopped unexpectedly. Each variant needs a different action from the operator.
/// Messages do not repeat their source, so the whole chain can be printed.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The options contradict each other or lack something: change them.
    #[error(transparent)]
    Options(#[from] OptionsError),
    /// A secret or token file is unusable: fix the file.
    #[error("{name}: {detail}")]
    SecretFile {
        /// The setting.
        name: &'static str,
        /// The cause, without the file's contents.
        detail: String,
    },
    /// Certificates, keys or CAs are unusable: fix the files.
    #[error("invalid TLS configuration for the {0}")]
    Tls(&'static str, #[source] quorate_tls::Error),
    /// A port cannot be bound: free it or choose another.
    #[error("{name}: cannot listen on {address}")]
    Bind {
        /// The setting.
        name: &'static str,
        /// The address as given.
        address: String,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The data directory is locked, unreadable, or of another cluster or format: inspect it.
    #[error("data-dir: cannot use the data directory")]
    DataDirectory(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// A data file is corrupt: restart with an empty directory, to copy the data from the other nodes.
    #[error(
        "data-dir: {what}; if quorate doctor on another node shows a quorum, move {} away and restart the node with \
         an empty directory: it then copies the data from the other nodes. Otherwise this may be the only copy: \
         run quorate recover",
        path.display()
    )]
    Corrupt {
        /// The data directory.
        path: PathBuf,
        /// Which file, and where.
        what: String,
    },
    /// The node stopped to protect a guarantee, or because a critical task ended: restart it.
    #[error("the node stopped")]
    Fault(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The node has stopped gracefully, for managed membership or a take-over: start it again.
    #[error(transparent)]
    Restart(Restart),
}

/// Callbacks, signals and facts from the surrounding process.
#[derive(Clone)]
pub struct Hooks {
    /// The process's allocator, for statistics, purging and compaction.
    pub allocator: Option<Allocator>,
    /// Whether the process belongs to an application. Its memory is then not all the node's, and its limits stay as they are.
    /// Otherwise the node is never freed, so the process must exit or `exec` after [`serve`].
    pub is_embedded: bool,
    /// Called once, when all ports are bound.
    pub bound: Arc<dyn Fn(Started) + Send + Sync>,
    /// The log of the process, for `CONFIG SET loglevel`; `None` if clients cannot change it.
    pub log: Option<Arc<dyn session::Log>>,
    /// Notify it to reload certificates, keys and CAs.
    pub reload: Arc<Notify>,
    /// Called every second with a line about the node's state, for as long as the node is live.
    pub status: Option<StatusHook>,
    /// The absolute path of the file from which the options were read, for `INFO`.
    pub config_file: Option<PathBuf>,
}

/// A node whose ports are bound.
pub struct Started {
    /// The node, which may not serve yet.
    pub node: Node,
    /// The addresses of its ports.
    pub addresses: BoundAddresses,
    /// Cancelled when clients must finish their requests and disconnect.
    pub drain: CancellationToken,
    /// For the tasks of in-memory connections. A graceful shutdown waits for them as for sockets.
    pub streams: TaskTracker,
    /// Whether it has a Redis port or socket.
    pub has_listener: bool,
}

/// See [`Hooks::status`].
pub(crate) type StatusHook = Arc<dyn Fn(&str) + Send + Sync>;

impl Default for Hooks {
    fn default() -> Self {
        Self {
            allocator: None,
            is_embedded: false,
            bound: Arc::new(|_| ()),
            log: None,
            reload: Arc::default(),
            status: None,
            config_file: None,
        }
    }
}

/// Runs a node until `shutdown` is cancelled, a client shuts it down, or it fails.
///
/// # Errors
/// See [`ServeError`]. A graceful shutdown is not an error.
pub async fn serve(
    options: ServeOptions,
    hooks: Hooks,
    shutdown: CancellationToken,
) -> Result<(), ServeError> {
    boxed(options, hooks, shutdown).await
}

/// Boxes the future so that it is compiled once, here, instead of in every crate that awaits it.
fn boxed(
    options: ServeOptions,
    hooks: Hooks,
    shutdown: CancellationToken,
) -> BoxFuture<'static, Result<(), ServeError>> {
    Box::pin(run(options, hooks, shutdown))
}

async fn run(options: ServeOptions, hooks: Hooks, shutdown: CancellationToken) -> Result<(), ServeError> {
    options.check_cluster()?;
    options.check()?;
    quorate_engine::check_writable(&options.data_dir)
        .map_err(|error| ServeError::DataDirectory(Box::new(error)))?;
    // Opening the directory reports why it is unreadable.
    let has_data = quorate_engine::belongs_to_cluster(&options.data_dir).unwrap_or(false);
    let files = Files::open(&options, &services::host_files(), has_data)?;
    let tls = Tls::load(&options)?;
    let archive = options.open_archive()?;
    let connection_limit = ConnectionLimit::of_process(&options, hooks.is_embedded);
    let ports = Ports::bind(&options, tls.clients.as_ref(), &connection_limit).await?;
    let announce = ports.announce(&options)?;
    let control = ControlRuntime::start().map_err(|error| ServeError::Fault(Box::new(error)))?;
    let cluster_tls = cluster_tls_port(&options, &ports, &announce);
    let mut secret_files = Vec::new();
    let admin_options = admin_options(&options, &mut secret_files)?;
    let shared = quorate_engine::Secrets::default();
    if let Some(path) = options.secret_file.clone() {
        let nodes = shared.clone();
        let bytes = |secret: &Secret| secret.expose().as_bytes().to_vec();
        let on_change = Box::new(move |known: &[Secret]| {
            nodes
                .set(known.iter().map(bytes))
                .expect("a secret file has at least one secret, and no short one");
        });
        secret_files.push(SecretFile::open("secret-file", path, on_change)?);
    }
    warn_of_readable_secrets(&options);
    let first_password =
        options.requirepass_file.as_deref().map(|path| password("requirepass-file", path)).transpose()?;
    let all = tls.all();
    let config = NodeConfig {
        first_password: first_password.map(FirstPassword::new),
        config_file: path_text(hooks.config_file.as_deref()),
        tls: tls.peers.clone(),
        restore: options.restore_source()?,
        allocator: hooks.allocator,
        is_embedded: hooks.is_embedded,
        log: hooks.log.clone(),
        migrate_targets: Some(Arc::new(Connections::default())),
        client_capacity: if ports.resp.is_some() { connection_limit.max() } else { usize::MAX },
        ..node_config(&options, announce, shared, &ports)
    };
    let environment = Environment { files, archive, certificates: all.clone() };
    let services =
        services::start(&options, config, environment).await.map_err(|error| start_error(&options, error))?;
    let node = services.node().clone();
    if !hooks.is_embedded {
        // The binary ends with `exit`, or restarts with `exec`. Both free the data far faster than dropping each key.
        std::mem::forget(node.clone());
    }

    let [clients, sentinel, admin, others] = std::array::from_fn(|_| TaskGroup::of(&node));
    let emulation = options.cluster_enabled.then(|| Emulation::new(node.clone(), &options, cluster_tls));
    if let Some(emulation) = &emulation {
        node.context().set_cluster_emulation(emulation);
        if cluster_tls.is_some() {
            others.run("peer TLS ports", emulation.clone().poll_tls_ports());
        }
    }
    let streams = TaskTracker::new();
    (hooks.bound)(Started {
        node: node.clone(),
        addresses: ports.bound(node.peer_addr()),
        drain: clients.stop.child_token(),
        streams: streams.clone(),
        has_listener: ports.resp.is_some(),
    });
    if let Some(mut listener) = ports.resp {
        listener.options.delivers_pushes = !hooks.is_embedded;
        let serving =
            listener.serve(Arc::new(node.clone()), node.critical_tasks().clone(), clients.stop.clone());
        clients.tasks.spawn("clients", serving);
    }
    if let Some(sockets) = ports.sentinel {
        let sentinel_port = sentinel_emulation(&node, &options, connection_limit);
        sentinel.tasks.spawn("sentinel port", sentinel_port.serve(sockets, sentinel.stop.clone()));
    }
    if !secret_files.is_empty() {
        others.run("secrets", secret_file::watch(secret_files, services.unusable.clone()));
    }
    if !all.is_empty() {
        let (unusable, options) = (services.unusable.clone(), options.clone());
        let report = move |endpoint: &str, error: Option<&_>| unusable.record_tls(&options, endpoint, error);
        others.run("certificates", quorate_tls::watch_and_report(all.clone(), hooks.reload.clone(), report));
    }
    others.run(
        "startup files",
        services.unusable.clone().watch_startup_files(&options, hooks.config_file.as_deref()),
    );
    others.run("history", crate::inspect::register(&node, &options));
    {
        let _runtime_guard = control.enter();
        let adopt =
            |listener: MultiListener| listener.adopt().map_err(|error| ServeError::Fault(Box::new(error)));
        if let Some(report) = hooks.status.clone() {
            admin.run("status", lifecycle::report_status(node.clone(), report));
        }
        let local =
            LocalNode::layer(node.clone(), hooks, all, services.archiver.clone(), services.unusable.clone());
        if let Some(listener) = ports.probes {
            admin.tasks.spawn(
                "probe port",
                admin::run_probe_port(adopt(listener)?, local.clone(), admin.stop.clone()),
            );
        }
        if let Some(listener) = ports.admin {
            let router = admin::router(Arc::new(node.clone()), &admin_options).layer(local);
            let serving = admin::run_port(
                adopt(listener)?,
                tls.admin,
                router,
                admin_options.limits,
                admin.stop.clone(),
            );
            admin.tasks.spawn("admin port", serving);
        }
    }

    let delay = Duration::from_millis(options.shutdown_delay_ms);
    let (outcome, restart) = tokio::select! {
        outcome = wait_for_stop(&node, &shutdown, delay) => (outcome.map_err(|error| start_error(&options, error)), None),
        restart = services.until_restart() => (Ok(()), Some(restart)),
    };
    let has_failed = outcome.is_err();
    let is_starting = matches!(*node.phase().borrow(), Phase::Starting(_));
    let stop_all = async {
        if let Some(archiver) = services.archiver.as_ref().filter(|_| !has_failed && !is_starting) {
            archiver.wait_for_start().await;
        }
        // Transfer leadership while this node still serves, then finish its clients' in-flight requests.
        if !has_failed {
            node.drain().await;
        }
        let began = tokio::time::Instant::now();
        // Before any connection closes: a worker that has lost its other connections may discard a job that it still gets.
        node.dismiss();
        tokio::join!(biased; clients.shutdown(), node.finish_streams(&streams));
        let waited = began.elapsed();
        others.shutdown().await;
        services.stop(!has_failed && !is_starting).await;
        // Stopped late, so that it keeps redirecting clients to other nodes.
        sentinel.shutdown().await;
        if !has_failed && !is_starting {
            node.notify_peers_of_shutdown().await;
        }
        if node.long_command().is_none() {
            node.stop_after_waiting(waited).await;
        } else if tokio::time::timeout(BUSY_SHUTDOWN_TIMEOUT, node.kill()).await.is_err() {
            tracing::warn!(
                "exiting during a long command; the node runs it again when it starts, unless it only reads"
            );
        }
        admin.shutdown().await;
    };
    if is_starting && !has_failed {
        if tokio::time::timeout(STARTING_SHUTDOWN_TIMEOUT, stop_all).await.is_err() {
            tracing::info!("startup aborted by shutdown");
        }
    } else if !has_failed {
        stop_all.await;
    } else if tokio::time::timeout(FAILED_SHUTDOWN_TIMEOUT, stop_all).await.is_err() {
        tracing::warn!("graceful shutdown timed out");
    }
    if let Some(restart) = restart.filter(|_| !shutdown.is_cancelled()) {
        tracing::warn!("{restart}");
        services.prepare_restart(restart).await.map_err(|error| start_error(&options, error))?;
        return if shutdown.is_cancelled() { Ok(()) } else { Err(ServeError::Restart(restart)) };
    }
    outcome
}

/// The options of the admin API. Its token files are added to `watched`.
fn admin_options(options: &ServeOptions, watched: &mut Vec<SecretFile>) -> Result<AdminOptions, ServeError> {
    let mut tokens = |name, path: &Option<PathBuf>| -> Result<_, ServeError> {
        let Some(path) = path else { return Ok(None) };
        let (file, tokens) = SecretFile::open_shared(name, path.clone())?;
        watched.push(file);
        Ok(Some(tokens))
    };
    Ok(AdminOptions {
        token: tokens("admin-token-file", &options.admin_token_file)?,
        read_token: tokens("admin-read-token-file", &options.admin_read_token_file)?,
        open: options.admin_open,
        metrics_open: options.metrics_open,
        ..AdminOptions::default()
    })
}

/// The TLS port as the Redis Cluster emulation needs it.
fn cluster_tls_port(options: &ServeOptions, ports: &Ports, announce: &Addresses) -> Option<TlsPort> {
    let bound = ports.tls_port();
    let advertised = match u16::try_from(options.cluster_announce_tls_port) {
        Ok(port @ 1..) => port,
        // Without a plaintext port, the advertised client address is the TLS one.
        _ if ports.resp_port() == 0 => HostPort::parse(&announce.resp).map_or(bound, |address| address.port),
        _ => bound,
    };
    (bound != 0).then_some(TlsPort { bound, advertised })
}

fn sentinel_emulation(
    node: &Node,
    options: &ServeOptions,
    connection_limit: ConnectionLimit,
) -> Arc<Sentinel<Node>> {
    let sentinel_options = SentinelOptions {
        names: options.sentinel_names.clone(),
        roles: options.roles,
        requires_password: options.sentinel_auth,
        connection_limit,
    };
    let leading = node.clone();
    Sentinel::new(Arc::new(node.clone()), sentinel_options, move || {
        let node = leading.clone();
        tokio::spawn(async move {
            if let Err(refusal) = node.admin(Call::Transfer { to: None }).await {
                tracing::warn!(%refusal, "SENTINEL FAILOVER: leadership transfer failed");
            }
        });
    })
}

/// Waits until the node must stop or has failed.
async fn wait_for_stop(
    node: &Node,
    shutdown: &CancellationToken,
    delay: Duration,
) -> Result<(), quorate_engine::Error> {
    let mut phase = node.phase();
    let over = phase.wait_for(|phase| matches!(phase, Phase::Stopped | Phase::Failed(_)));
    let requested = async {
        shutdown.cancelled().await;
        lifecycle::delay_shutdown(node, delay).await;
    };
    tokio::select! {
        biased;
        over = over => match over.as_deref() {
            Ok(Phase::Failed(error)) => Err(error.clone()),
            _ => Ok(()),
        },
        () = requested => Ok(()),
    }
}

/// The TLS configuration of each kind of port.
pub(crate) struct Tls {
    clients: Option<Arc<Server>>,
    admin: Option<Arc<Server>>,
    peers: Option<Arc<Peers>>,
}

impl Tls {
    pub(crate) fn load(options: &ServeOptions) -> Result<Tls, ServeError> {
        let load = |made: Option<quorate_tls::ServerOptions>| {
            let server = |options: quorate_tls::ServerOptions| {
                let name = options.name;
                Server::load(options).map_err(|error| ServeError::Tls(name, error))
            };
            made.map(server).transpose()
        };
        let peers = options.peers_tls()?.map(Peers::load).transpose();
        Ok(Tls {
            clients: load(options.client_tls()?)?,
            admin: load(options.admin_server_tls()?)?,
            peers: peers.map_err(|error| ServeError::Tls("peers", error))?,
        })
    }

    pub(crate) fn all(&self) -> Vec<Arc<dyn Reload>> {
        let servers = [self.clients.clone(), self.admin.clone()];
        let servers = servers.into_iter().flatten().map(|server| server as Arc<dyn Reload>);
        servers.chain(self.peers.clone().map(|peers| peers as Arc<dyn Reload>)).collect()
    }
}

/// Warns about world-readable secret files. They are still used.
fn warn_of_readable_secrets(options: &ServeOptions) {
    for (name, _, path) in options.secret_files() {
        if is_world_readable(path) {
            let path = quorate_settings::shell_word(path);
            tracing::warn!(
                "{name}: every user on this host can read the file; fix it with: chmod o-r {path}"
            );
        }
    }
}

fn node_config(
    options: &ServeOptions,
    announce: Addresses,
    secrets: quorate_engine::Secrets,
    ports: &Ports,
) -> NodeConfig {
    let membership = match options.node {
        Some(number) if options.join.is_empty() => {
            Membership::Static { number, peers: options.peers.clone() }
        }
        number => Membership::Join { through: options.join.clone(), number },
    };
    let millis = Duration::from_millis;
    let size = |value: u64| usize::try_from(value).unwrap_or(usize::MAX);
    NodeConfig {
        bind_outgoing: options.bind_outgoing,
        announce,
        secrets,
        staleness_max: millis(options.staleness_ms_max),
        limits: Limits {
            batches_in_flight_max: size(options.batches_in_flight_max),
            batch_bytes_max: size(options.batch_bytes_max),
            batch_groups_max: size(options.batch_requests_max),
            waiting_bytes_max: size(options.hold_bytes_max),
            hold: millis(options.hold_ms_max),
            ..Limits::default()
        },
        heartbeat: millis(options.heartbeat_ms),
        election: millis(options.election_ms),
        log_engine: options.log_engine.into(),
        segment_bytes: options.segment_bytes,
        process_memory_max: options.process_memory_max,
        snapshot_log_bytes: options.snapshot_log_bytes,
        log_kept_bytes_max: options.log_kept_bytes_max,
        snapshot_send_bytes_per_second: options.snapshot_send_bytes_per_second,
        drain_max: millis(options.drain_ms_max),
        read_mode: options.read_mode,
        rdb_file: options.rdb_file.clone(),
        show_roles: options.roles == Roles::Leader,
        node_settings: own_settings(options, ports),
        ..NodeConfig::new(&options.data_dir, membership, &options.peer_bind)
    }
}

/// This node's own settings in Redis' names, for `CONFIG GET`.
fn own_settings(options: &ServeOptions, ports: &Ports) -> Settings {
    let mut settings = Settings::default();
    let peers = if options.peer_tls == PeerTls::No { "no" } else { "yes" };
    let clients = options.tls_bind().filter(|_| options.resp_bind.is_empty());
    let hosts = Binds::parse(clients.as_ref().unwrap_or(&options.resp_bind)).map(|binds| binds.hosts());
    let hosts = hosts.unwrap_or_default();
    // Scripts look here for the file that BGSAVE writes.
    let (dir, dump) = match &options.rdb_file {
        Some(file) => (file.parent().unwrap_or(Path::new("")), file.file_name().unwrap_or_default()),
        None => (&*options.data_dir, OsStr::new("dump.rdb")),
    };
    let mut own = options.redis_settings();
    // These have no row of the same name, or are only known once the ports are bound.
    own.extend([
        ("port", ports.resp_port().to_string()),
        ("tls-port", ports.tls_port().to_string()),
        ("bind", hosts),
        ("dir", dir.display().to_string()),
        ("dbfilename", dump.display().to_string()),
        ("tls-replication", peers.to_owned()),
    ]);
    let own: Vec<_> = own.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())).collect();
    if let Err(error) = settings.set_node(&own) {
        tracing::warn!(%error, "cannot register this node's settings; CONFIG GET will show their defaults");
    }
    settings
}

/// A path as Redis reports it: empty if it is not set.
fn path_text(path: Option<&Path>) -> String {
    path.map_or_else(String::new, |path| path.display().to_string())
}

/// Prefixes a storage error, whose paths are relative, with the data directory.
#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", path.display())]
struct InDirectory {
    path: PathBuf,
    source: Box<dyn std::error::Error + Send + Sync>,
}

fn start_error(options: &ServeOptions, error: quorate_engine::Error) -> ServeError {
    if let Some(what) = error.damage() {
        return ServeError::Corrupt { path: options.data_dir.clone(), what: what.to_string() };
    }
    match error {
        quorate_engine::Error::Bind { address, source } => ServeError::Bind {
            name: "peer-bind",
            address,
            source: std::io::Error::new(source.kind(), source.to_string()),
        },
        quorate_engine::Error::Storage(source) => ServeError::DataDirectory(Box::new(InDirectory {
            path: options.data_dir.clone(),
            source: Box::new(source),
        })),
        other => ServeError::Fault(Box::new(other)),
    }
}
