//! The options of a server, as parsed plain values.
//!
//! The CLI fills them from the configuration file, environment and flags. Secrets are given as file paths and read in
//! [`crate::serve`], so a logged [`ServeOptions`] never contains one. Cluster settings (passwords, memory limit,
//! notifications) are not here: they are replicated, and changed with `CONFIG SET` or the admin API.
//!
//! Invariants: the defaults suit production, except for the peers and the secret. [`ServeOptions::check`] finds every
//! contradiction before a socket or file is touched.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use quorate::admin::Addresses;
use quorate_settings as settings;
pub use quorate_settings::{DebugAccess, HostPort, LogEngine, PeerTls, ReadMode, Roles, TlsAuthClients};
use serde::{Deserialize, Serialize};

mod archive;
mod binds;
mod bounds;
mod pattern;
mod tls;

pub use self::binds::Binds;
pub use self::pattern::PeerPattern;

/// Everything that a node needs to start.
///
/// Addresses are `host:port`, with IPv6 hosts in brackets. A bind address may be a list (see [`Binds`]); an empty one
/// disables the port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct ServeOptions {
    /// This node's number, one of `peers`; a node that joins without one is given the next free one.
    pub node: Option<u32>,
    /// Where the log, snapshots and ledger live; locked by the running node.
    pub data_dir: PathBuf,
    /// The RDB file that `SAVE` and `BGSAVE` write, for scripts that copy it; `None`, the default: none is written.
    pub rdb_file: Option<PathBuf>,

    /// Where Redis clients connect.
    pub resp_bind: String,
    /// The path of a Unix socket for Redis clients.
    pub unixsocket: Option<PathBuf>,
    /// The permission bits of that socket; 0 leaves them to the umask.
    pub unixsocketperm: u32,
    /// Where the admin HTTP API listens.
    pub admin_bind: String,
    /// Where health probes and metrics are served without a token; disabled by default.
    pub probe_bind: String,
    /// Where Sentinel clients connect; disabled by default.
    pub sentinel_bind: String,
    /// Where other nodes connect.
    pub peer_bind: String,
    /// The local address of outgoing peer connections; `None` lets the system choose.
    pub bind_outgoing: Option<IpAddr>,

    /// The host under which clients and nodes reach this node; `None` derives it, see [`Self::announced`].
    pub announce_host: Option<String>,
    /// The advertised client address; overrides `announce_host` and the RESP port.
    pub announce_resp: Option<String>,
    /// The advertised admin address; overrides `announce_host` and the admin port.
    pub announce_admin: Option<String>,
    /// The advertised Sentinel address; overrides `announce_host` and the Sentinel port.
    pub announce_sentinel: Option<String>,
    /// The advertised peer address; overrides `announce_host` and the peer port.
    pub announce_peer: Option<String>,
    /// The IP address that the advertised peer address stands for; peers prefer it to DNS.
    pub announce_peer_ip: Option<IpAddr>,

    /// Peer address by node number, the same on every node that forms the cluster, this node included.
    pub peers: BTreeMap<u32, String>,
    /// Peer addresses of live nodes to join through, tried in order; excludes `peers`.
    pub join: Vec<String>,
    /// The peer addresses of all nodes as a [`PeerPattern`]; excludes `peers` and `join`.
    pub peer_pattern: Option<String>,
    /// A peer address that leads to any one of the nodes.
    pub peer_seed: Option<String>,
    /// A file with the wanted number of voters; the cluster then manages its membership.
    pub voters_file: Option<PathBuf>,

    /// A file with the secret that all nodes share; peers without it are rejected.
    pub secret_file: Option<PathBuf>,
    /// A file with the password of the default user that a new cluster begins with.
    pub requirepass_file: Option<PathBuf>,
    /// A file with the passwords of the default user, which the cluster follows.
    pub default_password_file: Option<PathBuf>,
    /// An ACL file with all users, which the cluster follows.
    pub users_file: Option<PathBuf>,
    /// A file with cluster settings, which the cluster follows.
    pub cluster_settings_file: Option<PathBuf>,
    /// A file with the admin token of the admin API.
    pub admin_token_file: Option<PathBuf>,
    /// A file with the read-only token of the admin API.
    pub admin_read_token_file: Option<PathBuf>,
    /// Whether the admin API ignores the cluster's password and users.
    pub admin_open: bool,
    /// Whether `/metrics` needs no token.
    pub metrics_open: bool,
    /// Whether clients from other hosts are rejected while no password is set, as in Redis.
    pub protected_mode: bool,
    /// Where TLS clients connect: a port on the hosts of `resp_bind`, or `host:port`. Empty disables it.
    pub tls_port: String,
    /// Like `tls_port`, for Sentinel clients, on the hosts of `sentinel_bind`.
    pub sentinel_tls_port: String,
    /// Whether the admin API is served over HTTPS only.
    pub admin_tls: bool,
    /// The PEM certificate of the TLS ports, followed by any intermediate certificates.
    pub tls_cert_file: Option<PathBuf>,
    /// The key of that certificate.
    pub tls_key_file: Option<PathBuf>,
    /// The CAs that sign the certificates of clients.
    pub tls_ca_cert_file: Option<PathBuf>,
    /// Whether TLS clients must present a certificate.
    pub tls_auth_clients: TlsAuthClients,
    /// The TLS versions that clients may use, in Redis' syntax. Empty allows all safe ones.
    pub tls_protocols: String,
    /// The transport between nodes.
    pub peer_tls: PeerTls,
    /// The certificate that this node presents to peers; defaults to `tls_cert_file`.
    pub peer_tls_cert_file: Option<PathBuf>,
    /// The key of that certificate; `None` is `tls_key_file`.
    pub peer_tls_key_file: Option<PathBuf>,
    /// The CA that signs the certificates of nodes; `None` is `tls_ca_cert_file`.
    pub peer_tls_ca_cert_file: Option<PathBuf>,
    /// The names under which the cluster is found on the Sentinel port.
    pub sentinel_names: Vec<String>,
    /// Whether the Sentinel port requires the cluster's password, if one is set.
    pub sentinel_auth: bool,
    /// Which nodes report themselves as master; see [`ServeOptions::default_roles`].
    pub roles: Roles,
    /// Whether the node emulates a Redis Cluster with one shard.
    pub cluster_enabled: bool,
    /// The TLS port advertised to Redis Cluster clients; 0 derives it.
    pub cluster_announce_tls_port: u64,
    /// Who may use `DEBUG`, as in Redis.
    pub enable_debug_command: DebugAccess,

    /// The storage engine of the log.
    pub log_engine: LogEngine,
    /// The default read mode of a connection.
    pub read_mode: ReadMode,
    /// Maximum staleness of a `local` read, in milliseconds.
    pub staleness_ms_max: u64,

    /// The leader's heartbeat interval in milliseconds.
    pub heartbeat_ms: u64,
    /// The election timeout in milliseconds.
    pub election_ms: u64,
    /// How long requests are held while there is no leader, in milliseconds.
    pub hold_ms_max: u64,
    /// How many bytes of requests are held while there is no leader.
    pub hold_bytes_max: u64,
    /// How long the node serves while it reports not ready, before a graceful shutdown, in milliseconds.
    pub shutdown_delay_ms: u64,
    /// How long a graceful shutdown waits for in-flight requests, in milliseconds.
    pub drain_ms_max: u64,

    /// Preference for this node as the leader; the highest wins.
    pub leader_priority: u64,

    /// Requests in one batch, at most.
    pub batch_requests_max: u64,
    /// Bytes of requests in one batch, at most; a single larger request is a batch of its own.
    pub batch_bytes_max: u64,
    /// Maximum number of this node's batches in flight.
    pub batches_in_flight_max: u64,

    /// Memory limit of the process in bytes; 0 derives it from the cgroup limit and the host's memory.
    pub process_memory_max: u64,

    /// Size of one log segment in bytes.
    pub segment_bytes: u64,
    /// Log bytes since the last snapshot after which the next one is taken.
    pub snapshot_log_bytes: u64,
    /// Log bytes kept behind a snapshot for a slow follower, at most.
    pub log_kept_bytes_max: u64,
    /// Bytes per second of a snapshot sent to one node; 0 is no limit.
    pub snapshot_send_bytes_per_second: u64,

    /// The directory or bucket for continuous backup; `None` disables it.
    pub archive: Option<String>,
    /// The URL of the S3 service.
    pub archive_endpoint: Option<String>,
    /// The region of the bucket.
    pub archive_region: Option<String>,
    /// A file with the S3 credentials; `None` takes them from the environment.
    pub archive_credentials_file: Option<PathBuf>,
    /// Whether the S3 credentials come from the instance metadata service.
    pub archive_instance_credentials: bool,
    /// The CAs that sign the certificate of the S3 service; `None` uses the system's.
    pub archive_ca_cert_file: Option<PathBuf>,
    /// The interval between uploads of the log, in milliseconds.
    pub archive_interval_ms: u64,
    /// The interval between uploads of a snapshot, in milliseconds.
    pub archive_snapshot_interval_ms: u64,
    /// How far back the archive stays restorable, in milliseconds; 0 keeps all files.
    pub archive_retention_ms: u64,
    /// How long the state before a flush is kept, in milliseconds.
    pub flush_hold_ms: u64,
    /// Log bytes kept for the archive or after a flush, at most.
    pub log_hold_bytes_max: u64,

    /// Worker threads for connections. 0 means one per core, minus one for consensus, and at least one.
    pub threads: u64,
}

/// The addresses that a node has bound.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BoundAddresses {
    /// Redis clients.
    pub resp: Option<SocketAddr>,
    /// The admin HTTP API.
    pub admin: Option<SocketAddr>,
    /// Redis clients that use TLS.
    pub tls: Option<SocketAddr>,
    /// Sentinel clients.
    pub sentinel: Option<SocketAddr>,
    /// The same, with TLS.
    pub sentinel_tls: Option<SocketAddr>,
    /// Other nodes.
    pub peer: SocketAddr,
}

impl Default for ServeOptions {
    fn default() -> Self {
        Self {
            node: None,
            data_dir: settings::DATA_DIR.default.into(),
            rdb_file: None,
            resp_bind: settings::RESP_BIND.default.into(),
            unixsocket: None,
            unixsocketperm: settings::UNIXSOCKETPERM.default,
            admin_bind: settings::ADMIN_BIND.default.into(),
            probe_bind: settings::PROBE_BIND.default.into(),
            sentinel_bind: settings::SENTINEL_BIND.default.into(),
            peer_bind: settings::PEER_BIND.default.into(),
            bind_outgoing: None,
            announce_host: None,
            announce_resp: None,
            announce_admin: None,
            announce_sentinel: None,
            announce_peer: None,
            announce_peer_ip: None,
            peers: BTreeMap::new(),
            join: Vec::new(),
            peer_pattern: None,
            peer_seed: None,
            voters_file: None,
            secret_file: None,
            requirepass_file: None,
            default_password_file: None,
            users_file: None,
            cluster_settings_file: None,
            admin_token_file: None,
            admin_read_token_file: None,
            admin_open: settings::ADMIN_OPEN.default,
            metrics_open: settings::METRICS_OPEN.default,
            protected_mode: settings::PROTECTED_MODE.default,
            tls_port: settings::TLS_PORT.default.into(),
            sentinel_tls_port: settings::SENTINEL_TLS_PORT.default.into(),
            admin_tls: settings::ADMIN_TLS.default,
            tls_cert_file: None,
            tls_key_file: None,
            tls_ca_cert_file: None,
            tls_auth_clients: settings::TLS_AUTH_CLIENTS.default,
            tls_protocols: settings::TLS_PROTOCOLS.default.into(),
            peer_tls: settings::PEER_TLS.default,
            peer_tls_cert_file: None,
            peer_tls_key_file: None,
            peer_tls_ca_cert_file: None,
            sentinel_names: settings::SENTINEL_NAMES.default.iter().map(ToString::to_string).collect(),
            sentinel_auth: settings::SENTINEL_AUTH.default,
            roles: settings::ROLES.default,
            cluster_enabled: settings::CLUSTER_ENABLED.default,
            cluster_announce_tls_port: settings::CLUSTER_ANNOUNCE_TLS_PORT.default,
            enable_debug_command: settings::ENABLE_DEBUG_COMMAND.default,
            log_engine: settings::LOG_ENGINE.default,
            read_mode: settings::READ_MODE.default,
            staleness_ms_max: settings::STALENESS_MAX.default,
            heartbeat_ms: settings::HEARTBEAT.default,
            election_ms: settings::ELECTION.default,
            hold_ms_max: settings::HOLD_MAX.default,
            hold_bytes_max: settings::HOLD_BYTES_MAX.default,
            shutdown_delay_ms: settings::SHUTDOWN_DELAY.default,
            drain_ms_max: settings::DRAIN_MAX.default,
            leader_priority: settings::LEADER_PRIORITY.default,
            batch_requests_max: settings::BATCH_REQUESTS_MAX.default,
            batch_bytes_max: settings::BATCH_BYTES_MAX.default,
            batches_in_flight_max: settings::BATCHES_IN_FLIGHT_MAX.default,
            segment_bytes: settings::SEGMENT_BYTES.default,
            process_memory_max: settings::PROCESS_MEMORY_MAX.default,
            snapshot_log_bytes: settings::SNAPSHOT_LOG_BYTES.default,
            log_kept_bytes_max: settings::LOG_KEPT_BYTES_MAX.default,
            snapshot_send_bytes_per_second: settings::SNAPSHOT_SEND_BYTES_PER_SECOND.default,
            archive: None,
            archive_endpoint: None,
            archive_region: None,
            archive_credentials_file: None,
            archive_instance_credentials: settings::ARCHIVE_INSTANCE_CREDENTIALS.default,
            archive_ca_cert_file: None,
            archive_interval_ms: settings::ARCHIVE_INTERVAL.default,
            archive_snapshot_interval_ms: settings::ARCHIVE_SNAPSHOT_INTERVAL.default,
            archive_retention_ms: settings::ARCHIVE_RETENTION.default,
            flush_hold_ms: settings::FLUSH_HOLD.default,
            log_hold_bytes_max: settings::LOG_HOLD_BYTES_MAX.default,
            threads: settings::THREADS.default,
        }
    }
}

/// Invalid or contradictory options. The message names the settings and the fix.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct OptionsError(pub String);

impl From<settings::AddressError> for OptionsError {
    fn from(error: settings::AddressError) -> Self {
        Self(error.to_string())
    }
}

impl ServeOptions {
    /// Returns the default for `roles`. Sentinel and Redis Cluster clients compare the replies of several nodes, so all
    /// must report the same master. A client that knows only one node's address needs that node to be a master.
    #[must_use]
    pub fn default_roles(&self) -> Roles {
        if self.has_sentinel() || self.cluster_enabled { Roles::Leader } else { Roles::Any }
    }

    /// Validates the options, without touching a socket or a file.
    ///
    /// # Errors
    /// The first problem found.
    pub fn check(&self) -> Result<(), OptionsError> {
        self.check_addresses()?;
        self.check_managed()?;
        self.check_membership()?;
        self.check_security()?;
        self.check_tls()?;
        self.check_archive()?;
        self.check_bounds()?;
        self.announced().map(drop)
    }

    /// Checks that `peers`, `join` or the data directory identifies a cluster. Reads only the data directory.
    ///
    /// # Errors
    /// There is no cluster, so the node would wait forever.
    pub fn check_cluster(&self) -> Result<(), OptionsError> {
        // Startup reports an unreadable directory.
        let is_known = || quorate::belongs_to_cluster(&self.data_dir).unwrap_or(true);
        if !self.peers.is_empty() || !self.join.is_empty() || self.peer_pattern.is_some() || is_known() {
            return Ok(());
        }
        Err(OptionsError(format!(
            "this node has no cluster yet (data-dir {} holds no cluster data): pass --peers to form a new \
             cluster, or --join HOST:PORT to join an existing one; to try Quorate locally, run `quorate \
             dev`",
            self.data_dir.display()
        )))
    }

    /// Returns the addresses that this node advertises: from `announce-*`, else `announce-host`, else this node's entry
    /// in `peers`, else a bind address that is not a wildcard.
    ///
    /// # Errors
    /// None of these gives a host.
    pub fn announced(&self) -> Result<Addresses, OptionsError> {
        let own_peer = self.node.and_then(|number| self.peers.get(&number));
        let by_pattern = self.pattern().zip(self.node).map(|(pattern, number)| pattern.address(number));
        let peer = match (by_pattern.as_ref().or(self.announce_peer.as_ref()), own_peer) {
            (Some(announced), _) => announced.clone(),
            (None, Some(own)) if self.announce_host.is_none() => own.clone(),
            (None, _) => self.announced_at("peer", &self.peer_bind, None)?,
        };
        let peer_host = HostPort::parse(&peer).ok().map(|p| p.host.to_owned());
        let one = |name, announced: &Option<String>, bind: &str| match announced {
            Some(announced) => Ok(announced.clone()),
            None if bind.is_empty() => Ok(String::new()),
            None => self.announced_at(name, bind, peer_host.as_deref()),
        };
        // Only one port can be advertised. Prefer the plaintext one.
        let advertised = |plain: &str, tls: Option<String>| {
            if plain.is_empty() { tls.unwrap_or_default() } else { plain.to_owned() }
        };
        Ok(Addresses {
            resp: one("resp", &self.announce_resp, &advertised(&self.resp_bind, self.tls_bind()))?,
            admin: one("admin", &self.announce_admin, &self.admin_bind)?,
            sentinel: one(
                "sentinel",
                &self.announce_sentinel,
                &advertised(&self.sentinel_bind, self.sentinel_tls_bind()),
            )?,
            peer,
        })
    }

    fn announced_at(&self, name: &str, bind: &str, fallback: Option<&str>) -> Result<String, OptionsError> {
        let binds = Binds::parse(bind)?;
        let Some(bound) = binds.preferred() else { return Ok(String::new()) };
        let host = match (&self.announce_host, fallback) {
            // A port bound to loopback is reachable only there, whatever the host's name.
            (Some(host), _) if !bound.is_loopback() => host.trim_matches(['[', ']']),
            (None, Some(host)) if bound.is_unspecified() => host,
            _ if !bound.is_unspecified() => bound.host,
            _ => {
                return Err(OptionsError(format!(
                    "{name}-bind {bind} is a wildcard address, which cannot be advertised: set \
                     announce-host (or announce-{name})"
                )));
            }
        };
        Ok(HostPort { host, port: bound.port }.to_string())
    }

    fn check_addresses(&self) -> Result<(), OptionsError> {
        let (tls, sentinel_tls) =
            (self.tls_bind().unwrap_or_default(), self.sentinel_tls_bind().unwrap_or_default());
        let binds = [
            ("resp-bind", &self.resp_bind),
            ("tls-port", &tls),
            ("admin-bind", &self.admin_bind),
            ("probe-bind", &self.probe_bind),
            ("sentinel-bind", &self.sentinel_bind),
            ("sentinel-tls-port", &sentinel_tls),
            ("peer-bind", &self.peer_bind),
        ];
        let mut taken: Vec<(&str, HostPort<'_>)> = Vec::new();
        for (name, bind) in binds.iter().filter(|(_, bind)| !bind.is_empty()) {
            let binds = Binds::parse(bind).map_err(|e| OptionsError(format!("{name}: {e}")))?;
            if binds.preferred().is_none() {
                return Err(OptionsError(format!(
                    "{name}: {bind:?} contains no address; give HOST:PORT, or an empty value to disable the port"
                )));
            }
            for address in binds.all() {
                let same = taken.iter().find(|(_, other)| other == address && address.port != 0);
                match same {
                    Some((other, _)) if other == name => {
                        return Err(OptionsError(format!("{name}: {address} is listed twice")));
                    }
                    Some((other, _)) => {
                        let why = format!(
                            "{other} and {name} use the same address {address}; give each its own port"
                        );
                        return Err(OptionsError(why));
                    }
                    None => {}
                }
                taken.push((name, address.clone()));
            }
        }
        if self.cluster_enabled && self.resp_bind.is_empty() && tls.is_empty() {
            return Err(OptionsError(
                "cluster-enabled: requires a TCP port; set resp-bind or tls-port".into(),
            ));
        }
        if self.peer_bind.is_empty() {
            return Err(OptionsError("peer-bind: the peer port cannot be disabled; give HOST:PORT".into()));
        }
        let announced = [
            ("announce-resp", &self.announce_resp),
            ("announce-admin", &self.announce_admin),
            ("announce-sentinel", &self.announce_sentinel),
            ("announce-peer", &self.announce_peer),
        ];
        for (name, address) in announced {
            if let Some(address) = address {
                check_reachable(name, address)?;
            }
        }
        // Sentinel's messages separate the name from other fields by spaces.
        let is_invalid =
            |name: &&String| name.is_empty() || name.chars().any(|c| c.is_whitespace() || c.is_control());
        if let Some(name) = self.sentinel_names.iter().find(is_invalid) {
            return Err(OptionsError(format!(
                "sentinel-names: invalid master name {name:?}: expected a non-empty name without \
                 whitespace or control characters"
            )));
        }
        if self.sentinel_names.is_empty() && self.has_sentinel() {
            return Err(OptionsError(
                "sentinel-names: at least one master name is required, such as mymaster".into(),
            ));
        }
        Ok(())
    }

    fn check_membership(&self) -> Result<(), OptionsError> {
        if !self.peers.is_empty() && !self.join.is_empty() {
            return Err(OptionsError(
                "peers and join are mutually exclusive: use peers to form a new cluster, or join to join \
                 an existing one"
                    .into(),
            ));
        }
        if self.node == Some(0) || self.peers.contains_key(&0) {
            return Err(OptionsError("node: invalid node number 0: numbers start at 1".into()));
        }
        if !self.peers.is_empty() {
            let Some(node) = self.node else {
                return Err(OptionsError(
                    "node: required with peers; set it to this node's number in that list".into(),
                ));
            };
            if !self.peers.contains_key(&node) {
                return Err(OptionsError(format!(
                    "peers: this node (node {node}) is not in the list; give every node the same complete list"
                )));
            }
        }
        for (number, address) in &self.peers {
            check_reachable(&format!("peers: node {number}"), address)?;
            let twin = self.peers.iter().find(|(n, a)| *n < number && *a == address);
            if let Some((other, _)) = twin {
                return Err(OptionsError(format!(
                    "peers: nodes {other} and {number} have the same address {address}; give each node its own"
                )));
            }
        }
        for address in &self.join {
            check_reachable("join", address)?;
        }
        Ok(())
    }

    fn check_security(&self) -> Result<(), OptionsError> {
        let public = |bind: &str| Binds::parse(bind).is_ok_and(|binds| binds.is_public());
        if public(&self.peer_bind) && self.secret_file.is_none() && self.peer_tls != PeerTls::Yes {
            return Err(OptionsError(format!(
                "secret-file: the peer port {} is reachable from other hosts, so the nodes must \
                 authenticate each other; set secret-file or peer-tls",
                self.peer_bind
            )));
        }
        if public(&self.admin_bind) && self.admin_token_file.is_none() {
            return Err(OptionsError(format!(
                "admin-token-file: the admin port {} is reachable from other hosts, so it needs a token; \
                 set admin-token-file, or bind the port to loopback; probe-bind serves probes and metrics \
                 without a token",
                self.admin_bind
            )));
        }
        if self.requirepass_file.is_some() && self.default_password_file.is_some() {
            return Err(OptionsError(
                "requirepass-file and default-password-file are mutually exclusive: remove requirepass-file"
                    .into(),
            ));
        }
        Ok(())
    }
}

/// Checks that an advertised address has a specific host and port.
fn check_reachable(name: &str, address: &str) -> Result<(), OptionsError> {
    let parsed = HostPort::parse(address).map_err(|e| OptionsError(format!("{name}: {e}")))?;
    if parsed.is_unspecified() || parsed.port == 0 {
        return Err(OptionsError(format!(
            "{name}: {address} is not a reachable address: expected a specific host and a port other than 0"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
