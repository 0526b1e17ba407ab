//! The options of a node, and the components that tests and simulations replace.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_commands::Settings;
use quorate_raft::{Net, Secrets, TcpNet};
use quorate_settings as settings;
use quorate_storage::{Disk, Executor, Identity, LogEngineKind, RealDisk};
use quorate_tls::Peers;

use crate::apply::first_password::FirstPassword;
pub use crate::cluster::formation::Membership;
use crate::host::clock::{SystemClock, WallClock};
use crate::membership::admin::Addresses;
use crate::node::binding::BindAddress;
use crate::node::retained::Holds;
use crate::requests::batcher::Limits;
use crate::services::declared::DeclaredFiles;
use crate::services::managed::ManagedMembership;
use crate::session::ReadMode;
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

/// The configuration of a node. Start from [`NodeOptions::new`] and change individual fields.
///
/// ```
/// use quorate::{Membership, NodeOptions, ReadMode};
///
/// let peers = (1..=3).map(|number| (number, format!("10.0.0.{number}:16379"))).collect();
/// let mut options = NodeOptions::new("data", Membership::Static { number: 2, peers }, "10.0.0.2:16379");
/// options.secret = Some(b"the same on all nodes".to_vec());
/// options.read_mode = ReadMode::Lease;
/// ```
#[derive(Debug, Clone)]
pub struct NodeOptions {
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
    /// The shared secret that the nodes use to authenticate each other.
    pub secret: Option<Vec<u8>>,
    /// Additional secrets, which can be replaced at runtime. During credential rotation, keep both the old and the
    /// new secret until every node has the new one.
    pub secrets: Secrets,
    /// The initial password of the default user in a new cluster. It never overwrites a password that is set later.
    pub first_password: Option<FirstPassword>,
    /// The default read mode of new connections. A [`Client`](crate::Client) starts in `Index` instead of `Local`.
    pub read_mode: ReadMode,
    /// The maximum staleness of a read in `local` mode.
    pub staleness_max: Duration,
    /// Limits on the requests that this node queues for the leader.
    pub limits: Limits,
    /// The leader's heartbeat interval.
    pub heartbeat: Duration,
    /// The election timeout: a leader that a majority has not heard from for this long is replaced. A node that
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
    #[doc(hidden)]
    pub feature_level: u32,
    /// Node settings in Redis' names, as `CONFIG GET` shows them on this node.
    pub settings: Settings,
    /// The configuration file, for `INFO`; empty without one.
    pub config_file: String,
}

impl NodeOptions {
    /// Returns the secrets with which this node and its peers authenticate each other.
    pub(crate) fn all_secrets(&self) -> Secrets {
        if let Some(secret) = &self.secret {
            self.secrets.add(secret.clone());
        }
        self.secrets.clone()
    }

    /// Returns production defaults for everything except the three given values.
    pub fn new(
        data_dir: impl Into<PathBuf>,
        membership: Membership,
        peer_bind: impl Into<String>,
    ) -> NodeOptions {
        let peer_bind = peer_bind.into();
        let first = BindAddress::list(&peer_bind).next().map_or("", |first| first.address).to_owned();
        NodeOptions {
            data_dir: data_dir.into(),
            membership,
            announce: Addresses { peer: first, ..Addresses::default() },
            peer_bind,
            bind_outgoing: None,
            secret: None,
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
            settings: Settings::default(),
            config_file: String::new(),
        }
    }
}

/// Optional features that the server adds to a node. [`NodeOptions`] is exhaustive, so it can get no new field.
#[derive(Default)]
#[non_exhaustive]
pub struct Extensions {
    /// Makes the cluster follow a wanted number of voters.
    pub managed: Option<Arc<ManagedMembership>>,
    /// The entries and snapshots to keep for the archive and for undo.
    pub holds: Holds,
    /// The files that declare the cluster's password, users and settings.
    pub declared: DeclaredFiles,
    /// The source of the state with which a cluster starts if all of its nodes are blank.
    pub restore: Option<quorate_recovery::RestoreSource>,
    /// The settings for which [`NodeOptions`] has no field.
    pub settings: settings::EngineSettings,
    /// The process's allocator.
    pub allocator: Option<crate::host::allocator::Allocator>,
}

/// The environment of a node. Start from [`Components::real`]; only simulations replace its clock, network or disk.
pub struct Components {
    /// The wall clock.
    #[doc(hidden)]
    pub clock: Box<dyn WallClock>,
    /// The network.
    #[doc(hidden)]
    pub net: Arc<dyn Net>,
    /// The disk. `None` uses the data directory on the real file system.
    #[doc(hidden)]
    pub disk: Option<Arc<dyn Disk>>,
    /// Whether log writes and the freeing of large values run on background threads or, in a simulation, on the
    /// caller.
    #[doc(hidden)]
    pub executor: Executor,
    /// The source of seeds for log entries and new clusters: unpredictable, or reproducible in a simulation.
    #[doc(hidden)]
    pub seeds: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// TLS for peer connections. With `None`, they use plaintext.
    pub tls: Option<Arc<Peers>>,
}

impl Components {
    /// Returns the production components: the system clock, TCP and the file system.
    pub fn real() -> Components {
        Components {
            clock: Box::new(SystemClock),
            net: Arc::new(TcpNet),
            disk: None,
            executor: Executor::Thread,
            seeds: Arc::new(random_seed),
            tls: None,
        }
    }
}

/// The standard library's hasher keys come from the operating system's randomness, and differ each time.
fn random_seed() -> u64 {
    use std::hash::{BuildHasher, Hasher, RandomState};
    RandomState::new().build_hasher().finish()
}
