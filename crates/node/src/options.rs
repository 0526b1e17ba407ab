//! The configuration that an application passes, and its conversion to the engine's.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_commands::Settings;
use quorate_engine::NodeConfig;

use crate::admin::Addresses;
use crate::builder::invalid;
use crate::{Error, FirstPassword, Limits, LogEngineKind, Membership, ReadMode, Secrets};

/// The settings of a node. Start from [`NodeOptions::new`] and change individual fields.
///
/// ```
/// use quorate::{Membership, NodeOptions, ReadMode};
///
/// let peers = (1..=3).map(|number| (number, format!("10.0.0.{number}:16379"))).collect();
/// let mut options = NodeOptions::new("data", Membership::Static { number: 2, peers }, "10.0.0.2:16379");
/// options.secret = Some(b"the same on all nodes".to_vec());
/// options.read_mode = ReadMode::Lease;
/// ```
#[derive(Clone)]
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
    /// The shared secret that the nodes use to authenticate each other, of at least 16 bytes.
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
    /// Node settings in Redis' names, as `CONFIG GET` shows them on this node.
    pub settings: Settings,
    /// The configuration file, for `INFO`; empty without one.
    pub config_file: String,
}

/// Omits the secret, and the Redis settings, which may hold a password.
impl fmt::Debug for NodeOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("NodeOptions");
        macro_rules! show {
            ($($field:ident)+) => { $(shown.field(stringify!($field), &self.$field);)+ };
        }
        show! {
            data_dir membership peer_bind bind_outgoing announce first_password read_mode staleness_max limits
            heartbeat election log_engine segment_bytes process_memory_max snapshot_log_bytes log_kept_bytes_max
            snapshot_send_bytes_per_second drain_max rdb_file show_roles config_file
        }
        shown.field("secret", &self.secret.as_ref().map(|_| "…")).finish_non_exhaustive()
    }
}

/// Defines the conversions from and to [`NodeConfig`], given the fields that have the same name in both.
macro_rules! conversions {
    ($($field:ident)+) => {
        impl NodeOptions {
            /// Returns production defaults for everything except the three given values.
            pub fn new(
                data_dir: impl Into<PathBuf>,
                membership: Membership,
                peer_bind: impl Into<String>,
            ) -> NodeOptions {
                let config = NodeConfig::new(data_dir, membership, peer_bind);
                NodeOptions { $($field: config.$field,)+ secret: None, settings: config.node_settings }
            }

            /// Returns the configuration of an embedded node.
            pub(crate) fn into_config(self, Components { tls }: Components) -> Result<NodeConfig, Error> {
                let NodeOptions { $($field,)+ secret, settings: node_settings } = self;
                let defaults = NodeConfig::new("", Membership::Join { through: Vec::new(), number: None }, "");
                let config = NodeConfig { $($field,)+ node_settings, tls, is_embedded: true, ..defaults };
                if let Some(secret) = secret {
                    config.secrets.add(secret).map_err(|error| invalid(format!("secret: {error}")))?;
                }
                Ok(config.with_connectable_address())
            }
        }
    };
}

conversions! {
    data_dir membership peer_bind bind_outgoing announce secrets first_password read_mode staleness_max
    limits heartbeat election log_engine segment_bytes process_memory_max snapshot_log_bytes
    log_kept_bytes_max snapshot_send_bytes_per_second drain_max rdb_file show_roles config_file
}

/// The environment of a node. Start from [`Components::real`].
pub struct Components {
    /// TLS for peer connections. With `None`, they use plaintext.
    pub tls: Option<Arc<quorate_tls::Peers>>,
}

impl Components {
    /// Returns the production components: the system clock, TCP and the file system.
    pub fn real() -> Components {
        Components { tls: None }
    }
}

impl fmt::Debug for Components {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Components").field("has_tls", &self.tls.is_some()).finish_non_exhaustive()
    }
}
