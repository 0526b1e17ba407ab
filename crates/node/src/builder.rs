//! The builder of a node. Its methods take their descriptions and bounds from the settings table.
//!
//! Each row that is marked `engine` gets a method by itself. The other rows are mapped to the fields of
//! [`NodeOptions`] below. Applications build that struct by its fields, so a new setting gets only a method.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_engine::NodeConfig;
use quorate_settings::{self as table, EngineSettings, OutOfBounds, Row, description, with_engine_settings};
use quorate_tls::{Files, Peers, PeersOptions};

use crate::{Components, Error, LogEngineKind, Membership, Node, NodeOptions, ReadMode};

/// Configures and starts a [`Node`]. The methods are named after the server's settings, and have the same defaults
/// and bounds.
///
/// ```no_run
/// use std::time::Duration;
/// use quorate::{Components, Membership, NodeBuilder, ReadMode};
///
/// # async fn run() -> Result<(), quorate::Error> {
/// let peers = (1..=3).map(|number| (number, format!("10.0.0.{number}:16379"))).collect();
/// let node = NodeBuilder::new("data", Membership::Static { number: 2, peers }, "10.0.0.2:16379")
///     .secret("the same on all nodes")
///     .peer_tls("node.crt", "node.key", "ca.crt")
///     .read_mode(ReadMode::Lease)
///     .election(Duration::from_secs(1))
///     .leader_priority(50)
///     .start(Components::real())
///     .await?;
/// # Ok(()) }
/// ```
///
/// For an option that has no method, set its field in [`NodeOptions`], and continue with `NodeBuilder::from`.
/// [`Client`](crate::Client) describes how the read mode applies to it. An embedded node keeps no log for an archive or
/// for undo, so the limit on that log has no effect.
#[derive(Debug, Clone)]
#[must_use]
pub struct NodeBuilder {
    options: NodeOptions,
    settings: EngineSettings,
    peer_tls: Option<Files>,
    grows: bool,
}

impl From<NodeOptions> for NodeBuilder {
    fn from(options: NodeOptions) -> NodeBuilder {
        NodeBuilder { options, settings: EngineSettings::default(), peer_tls: None, grows: false }
    }
}

impl NodeBuilder {
    /// Returns a builder with production defaults for everything except the three given values.
    pub fn new(
        data_dir: impl Into<PathBuf>,
        membership: Membership,
        peer_bind: impl Into<String>,
    ) -> NodeBuilder {
        NodeOptions::new(data_dir, membership, peer_bind).into()
    }

    /// Sets the shared secret that the nodes use to authenticate each other. It has at least 16 bytes. A node needs a secret
    /// or peer TLS unless its peer port is on loopback, on Linux. Its peers must then run as the same user.
    pub fn secret(mut self, secret: impl Into<Vec<u8>>) -> NodeBuilder {
        self.options.secret = Some(secret.into());
        self
    }

    /// Requires mutual TLS between the nodes, in place of [`Components::tls`]. The arguments are PEM files: this node's
    /// certificate, which must be valid for the host of its advertised address; its key; and the cluster's CA. The node
    /// reloads them when they change.
    pub fn peer_tls(
        mut self,
        cert: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
        ca: impl Into<PathBuf>,
    ) -> NodeBuilder {
        self.peer_tls = Some(Files { cert: cert.into(), key: key.into(), ca: Some(ca.into()) });
        self
    }

    /// Sets the address advertised to other nodes. Defaults to the first address of `peer_bind`, or to this node's entry
    /// in `peers` if that address is a wildcard.
    pub fn announce_peer(mut self, address: impl Into<String>) -> NodeBuilder {
        self.options.announce.peer = address.into();
        self
    }

    /// Lets a new cluster promote the nodes that `peers` lists at a later start.
    pub(crate) fn growing(self) -> NodeBuilder {
        NodeBuilder { grows: true, ..self }
    }

    /// Checks the settings, and starts the node as [`Node::start`] does. If the future is dropped, no node runs.
    ///
    /// # Errors
    /// Those of [`Node::start`]. An invalid setting is reported as [`Error::System`] with the kind `InvalidInput`,
    /// before the data directory is touched.
    pub async fn start(self, components: Components) -> Result<Node, Error> {
        let reloads_tls = self.peer_tls.is_some();
        let node = Node::start_with(self.into_config(components)?).await?;
        if reloads_tls {
            node.engine.watch_peer_certificates();
        }
        Ok(node)
    }

    /// Checks the settings, and loads the files of peer TLS.
    pub(crate) fn into_config(self, components: Components) -> Result<NodeConfig, Error> {
        self.check_options().and_then(|()| self.check_settings()).map_err(invalid)?;
        let NodeOptions { election, heartbeat, .. } = self.options;
        if election < heartbeat.saturating_mul(3) {
            return Err(invalid(format!(
                "election: {election:?} is less than three heartbeats of {heartbeat:?}; raise election or lower heartbeat"
            )));
        }
        if let Membership::Static { number, peers } = &self.options.membership
            && !peers.contains_key(number)
        {
            return Err(invalid(format!(
                "peers: this node (node {number}) is not in the list; give every node the same complete list"
            )));
        }
        let mut config = self.options.into_config(components)?;
        (config.settings, config.grows) = (self.settings, self.grows);
        if let Some(files) = self.peer_tls {
            config.tls = Some(load_peer_tls(files)?);
        }
        Ok(config)
    }
}

fn load_peer_tls(files: Files) -> Result<Arc<Peers>, Error> {
    Peers::load(PeersOptions { files, both: false }).map_err(|error| {
        let cause = std::error::Error::source(&error).map_or_else(String::new, |cause| format!(": {cause}"));
        invalid(format!("peer-tls: {error}{cause}"))
    })
}

pub(crate) fn invalid(problem: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    let source = Arc::new(io::Error::new(io::ErrorKind::InvalidInput, problem));
    Error::System { what: "invalid setting", source }
}

/// The value of a numeric field, in the unit of its row.
trait Amount {
    fn amount(self) -> u64;
}

impl Amount for u64 {
    fn amount(self) -> u64 {
        self
    }
}

impl Amount for usize {
    fn amount(self) -> u64 {
        self as u64
    }
}

impl Amount for Duration {
    fn amount(self) -> u64 {
        u64::try_from(self.as_millis()).unwrap_or(u64::MAX)
    }
}

macro_rules! setter {
    ($row:ident => $method:ident: $type:ty = $($field:ident).+) => {
        #[doc = description!($row)]
        pub fn $method(mut self, value: $type) -> NodeBuilder {
            self.$($field).+ = value;
            self
        }
    };
}

macro_rules! engine_setters {
    ($($row:ident => $field:ident: $type:ty;)+) => {
        impl NodeBuilder {
            $(setter!($row => $field: $type = settings.$field);)+

            fn check_settings(&self) -> Result<(), OutOfBounds> {
                $(table::$row.check_bounds(&self.settings.$field)?;)+
                Ok(())
            }
        }
    };
}

macro_rules! numeric_setters {
    ($($row:ident => $method:ident: $type:ty = $($field:ident).+;)+) => {
        impl NodeBuilder {
            $(setter!($row => $method: $type = $($field).+);)+

            fn check_options(&self) -> Result<(), OutOfBounds> {
                $(table::$row.check(self.$($field).+.amount())?;)+
                Ok(())
            }
        }
    };
}

impl NodeBuilder {
    setter!(RDB_FILE => rdb_file: Option<PathBuf> = options.rdb_file);
    setter!(BIND_OUTGOING => bind_outgoing: Option<IpAddr> = options.bind_outgoing);
    setter!(READ_MODE => read_mode: ReadMode = options.read_mode);
    setter!(LOG_ENGINE => log_engine: LogEngineKind = options.log_engine);
}

numeric_setters! {
    STALENESS_MAX => staleness_max: Duration = options.staleness_max;
    HEARTBEAT => heartbeat: Duration = options.heartbeat;
    ELECTION => election: Duration = options.election;
    HOLD_MAX => hold_max: Duration = options.limits.hold;
    DRAIN_MAX => drain_max: Duration = options.drain_max;
    HOLD_BYTES_MAX => hold_bytes_max: usize = options.limits.waiting_bytes_max;
    BATCH_REQUESTS_MAX => batch_requests_max: usize = options.limits.batch_groups_max;
    BATCH_BYTES_MAX => batch_bytes_max: usize = options.limits.batch_bytes_max;
    BATCHES_IN_FLIGHT_MAX => batches_in_flight_max: usize = options.limits.batches_in_flight_max;
    PROCESS_MEMORY_MAX => process_memory_max: u64 = options.process_memory_max;
    SEGMENT_BYTES => segment_bytes: u64 = options.segment_bytes;
    SNAPSHOT_LOG_BYTES => snapshot_log_bytes: u64 = options.snapshot_log_bytes;
    LOG_KEPT_BYTES_MAX => log_kept_bytes_max: u64 = options.log_kept_bytes_max;
    SNAPSHOT_SEND_BYTES_PER_SECOND => snapshot_send_bytes_per_second: u64 = options.snapshot_send_bytes_per_second;
}

with_engine_settings!(engine_setters);
