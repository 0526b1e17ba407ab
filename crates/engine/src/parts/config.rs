//! The configuration of a node: one value that is complete before the node starts, and never changes.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_commands::Settings;
use quorate_raft::{Net, Secrets, TcpNet};
use quorate_recovery::RestoreSource;
use quorate_settings as settings;
use quorate_storage::{Disk, Executor, Identity, LogEngineKind, RealDisk};
use quorate_tls::Peers;

use super::ArchivedHistory;
use super::retained::Holds;
use crate::apply::first_password::FirstPassword;
use crate::apply::shared::{BatchObserver, EntryObserver, SharedState};
use crate::cluster::addresses;
pub use crate::cluster::formation::Membership;
use crate::host::allocator::Allocator;
use crate::host::binding::BindAddress;
use crate::host::clock::{SystemClock, WallClock};
use crate::membership::admin::Addresses;
use crate::replication::health;
use crate::requests::batcher::Limits;
use crate::services::declared::DeclaredFiles;
use crate::services::managed::ManagedMembership;
use crate::session::{Log, ReadMode, ServerContext, Targets};
use quorate_machine::level;

/// Returns whether a data directory belongs to a cluster, in which case its node can start without peers or join
/// addresses. The directory is only read, and may be in use.
///
/// # Errors
/// The directory cannot be read.
pub fn belongs_to_cluster(data_dir: &Path) -> std::io::Result<bool> {
    if RealDisk::is_blank(data_dir)? {
        return Ok(false);
    }
    let identity = Identity::load(&RealDisk::new(data_dir)?).map_err(std::io::Error::other)?;
    Ok(identity.is_some_and(|identity| identity.cluster_id.is_some()))
}

/// Everything that a node starts with. Start from [`NodeConfig::new`], and change fields.
#[derive(Clone)]
pub struct NodeConfig {
    /// The data directory.
    pub data_dir: PathBuf,
    /// How the node forms or joins its cluster.
    pub membership: Membership,
    /// Where to listen for peers: `host:port`, or several, separated by spaces. A leading `-` makes one optional.
    pub peer_bind: String,
    /// The local address of outgoing peer connections.
    pub bind_outgoing: Option<IpAddr>,
    /// The addresses advertised to peers and clients.
    pub announce: Addresses,
    /// The shared secrets with which the nodes authenticate each other. They can be replaced at runtime.
    pub secrets: Secrets,
    /// The initial password of the default user in a new cluster. It never overwrites a password that is set later.
    pub first_password: Option<FirstPassword>,
    /// The default read mode of new connections.
    pub read_mode: ReadMode,
    /// The maximum staleness of a read in `local` mode.
    pub staleness_max: Duration,
    /// Limits on the requests that this node queues for the leader.
    pub limits: Limits,
    /// The leader's heartbeat interval.
    pub heartbeat: Duration,
    /// The election timeout: a leader that a majority cannot reach for this long is replaced. A node that
    /// finds no majority to agree starts an election after 1.5 to 2 times this duration.
    pub election: Duration,
    /// The storage engine of the Raft log.
    pub log_engine: LogEngineKind,
    /// Size of one log segment.
    pub segment_bytes: u64,
    /// The memory limit of the process in bytes. With 0, only the cgroup limit and the host's memory apply.
    pub process_memory_max: u64,
    /// A snapshot is taken once the log has grown by this many bytes since the last one.
    pub snapshot_log_bytes: u64,
    /// The maximum number of log bytes retained before a snapshot, so that slow followers can catch up.
    pub log_kept_bytes_max: u64,
    /// The rate limit for sending a snapshot to one node, in bytes per second. 0 disables the limit.
    pub snapshot_send_bytes_per_second: u64,
    /// How long a graceful shutdown waits for open requests.
    pub drain_max: Duration,
    /// The RDB file that `SAVE` and `BGSAVE` write. With `None`, they write no RDB file.
    pub rdb_file: Option<PathBuf>,
    /// Whether `INFO`, `ROLE` and `HELLO` show followers as replicas of the leader. Otherwise every node reports
    /// itself as a master.
    pub show_roles: bool,
    /// The highest feature level that this node advertises. Defaults to the level of this version; tests lower it
    /// to act as an older version.
    pub feature_level: u32,
    /// Node settings in Redis' names, as `CONFIG GET` shows them on this node.
    pub node_settings: Settings,
    /// The configuration file, for `INFO`; empty without one.
    pub config_file: String,
    /// The other settings, generated from the settings table.
    pub settings: settings::EngineSettings,
    /// The setting `site`, or nothing.
    pub site: String,
    /// Whether a cluster that this node founds later promotes the nodes in `peers` by itself.
    pub grows: bool,
    /// TLS for peer connections. With `None`, they use plaintext.
    pub tls: Option<Arc<Peers>>,

    // Services.
    /// Makes the cluster follow a wanted number of voters.
    pub managed: Option<Arc<ManagedMembership>>,
    /// The entries and snapshots to keep for the archive and for undo.
    pub holds: Holds,
    /// The files that declare the cluster's password, users and settings.
    pub declared: DeclaredFiles,
    /// The source of the state with which a cluster starts if all of its nodes are blank.
    pub restore: Option<RestoreSource>,
    /// The archive, which a take-over compares with the survivors.
    pub archive: Option<Arc<dyn ArchivedHistory>>,

    // The process around the node.
    /// Whether it is an application, which uses memory of its own and has no client port.
    pub is_embedded: bool,
    /// Its allocator.
    pub allocator: Option<Allocator>,
    /// Its log, for `CONFIG SET loglevel`.
    pub log: Option<Arc<dyn Log>>,
    /// Its connections to other servers, for `MIGRATE`.
    pub migrate_targets: Option<Arc<dyn Targets>>,
    /// The most client connections that it can hold, regardless of `maxclients`.
    pub client_capacity: usize,

    // Only tests and simulations change the rest.
    /// The wall clock.
    pub clock: Arc<dyn WallClock>,
    /// The network.
    pub net: Arc<dyn Net>,
    /// The disk. `None` uses the data directory on the real file system.
    pub disk: Option<Arc<dyn Disk>>,
    /// Whether log writes and the freeing of large values run on background threads, or on the caller.
    pub executor: Executor,
    /// The source of seeds for log entries and new clusters.
    pub seeds: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// Called for each batch that is applied here.
    pub batch_observer: Option<BatchObserver>,
    /// Called before each entry is applied here.
    pub entry_observer: Option<EntryObserver>,
}

impl NodeConfig {
    /// Returns production defaults for everything except the three given values.
    pub fn new(
        data_dir: impl Into<PathBuf>,
        membership: Membership,
        peer_bind: impl Into<String>,
    ) -> NodeConfig {
        let peer_bind = peer_bind.into();
        let first = BindAddress::list(&peer_bind).next().map_or("", |first| first.address).to_owned();
        NodeConfig {
            data_dir: data_dir.into(),
            membership,
            announce: Addresses { peer: first, ..Addresses::default() },
            peer_bind,
            bind_outgoing: None,
            secrets: Secrets::default(),
            first_password: None,
            read_mode: settings::READ_MODE.default,
            staleness_max: settings::STALENESS_MAX.default_duration(),
            limits: Limits::default(),
            heartbeat: settings::HEARTBEAT.default_duration(),
            election: settings::ELECTION.default_duration(),
            log_engine: settings::LOG_ENGINE.default.into(),
            segment_bytes: settings::SEGMENT_BYTES.default,
            process_memory_max: settings::PROCESS_MEMORY_MAX.default,
            snapshot_log_bytes: settings::SNAPSHOT_LOG_BYTES.default,
            log_kept_bytes_max: settings::LOG_KEPT_BYTES_MAX.default,
            snapshot_send_bytes_per_second: settings::SNAPSHOT_SEND_BYTES_PER_SECOND.default,
            drain_max: settings::DRAIN_MAX.default_duration(),
            rdb_file: None,
            show_roles: settings::ROLES.default == settings::Roles::Leader,
            feature_level: level::LEVEL,
            node_settings: Settings::default(),
            config_file: String::new(),
            settings: settings::EngineSettings::default(),
            site: String::new(),
            grows: false,
            tls: None,
            managed: None,
            holds: Holds::default(),
            declared: DeclaredFiles::default(),
            restore: None,
            archive: None,
            is_embedded: false,
            allocator: None,
            log: None,
            migrate_targets: None,
            client_capacity: usize::MAX,
            clock: Arc::new(SystemClock),
            net: Arc::new(TcpNet),
            disk: None,
            executor: Executor::Thread,
            seeds: Arc::new(random_seed),
            batch_observer: None,
            entry_observer: None,
        }
    }

    /// Replaces an advertised address that no peer could connect to with this node's entry in `peers`.
    pub fn with_connectable_address(mut self) -> NodeConfig {
        if addresses::advertised(&self.announce.peer).is_empty() {
            match &self.membership {
                Membership::Static { number, peers } => {
                    if let Some(own) = peers.get(number) {
                        self.announce.peer.clone_from(own);
                    }
                }
                Membership::Join { .. } => tracing::warn!(
                    address = self.announce.peer,
                    "other hosts cannot connect to the advertised peer address; set announce_peer"
                ),
            }
        }
        self
    }

    /// How long a step of a request may be overdue before the node is not ready.
    pub(crate) fn readiness_timeout(&self) -> Duration {
        health::timeout(self.staleness_max, self.limits.hold, self.election)
    }

    /// Whether a test has made it a release that does not look for older peers.
    pub(crate) fn acts_as_older_release(&self) -> bool {
        self.feature_level < level::MIN
    }

    /// In a simulation, nothing may depend on the real host or process.
    pub(crate) fn is_simulated(&self) -> bool {
        matches!(self.executor, Executor::Later(_))
    }

    /// Returns the node's replicated state, which is empty.
    pub(crate) fn shared_state(&self) -> Arc<SharedState> {
        SharedState::observed(self.batch_observer.clone(), self.entry_observer.clone())
    }

    /// Returns the state that the node's sessions share.
    pub(crate) fn server_context(&self) -> ServerContext {
        let context = ServerContext::new(self.node_settings.clone());
        let context = context.with_rdb_file(self.rdb_file.clone());
        context.limit_clients(self.client_capacity);
        if let Some(allocator) = self.allocator {
            context.memory.allocator.get_or_init(|| allocator);
            context.set_memory_release(allocator.release);
        }
        if let Some(log) = &self.log {
            context.set_log(log.clone());
        }
        if let Some(targets) = &self.migrate_targets {
            context.set_migrate_targets(targets.clone());
        }
        context
    }
}

/// Returns a random number that need not stay secret.
pub fn random_seed() -> u64 {
    // The standard library's hasher keys come from the operating system's randomness, and differ each time.
    use std::hash::{BuildHasher, Hasher, RandomState};
    RandomState::new().build_hasher().finish()
}
