//! Every node setting, in the order of help and documentation.
//!
//! ```text
//! /// Description.
//! CONSTANT: Setting = "name", default[, bounds] => field: Type[ as KIND][, engine];
//! ```
//!
//! - A [`FilePath`] has its [`FileContents`](crate::FileContents) in place of bounds.
//! - `field: Type` is the setting's field in `quorate_server::ServeOptions`.
//! - `as KIND` names its parser in `crates/server/src/settings/kind.rs`. Numbers, switches and choices need none.
//! - `engine` also makes it a field of [`EngineSettings`], which `quorate-engine` and `quorate-raft` read.

use crate::FileContents::{NoSecret, OtherSecret, Password, Tokens};
use crate::Unit::{Bytes, Count, Millis};
use crate::choices::*;
use crate::generate::{engine_settings, settings};
use crate::{FilePath, Number, Row, Setting, Switch, Text, Unset};

settings! {
    "Node" {
        /// This node's number, as listed in peers. Defaults to the entry that names this host, if exactly one
        /// does. A node that joins without a number is assigned the next free one.
        NODE: Unset = "node", () => node: Option<u32> as NODE_NUMBER;
        /// Directory for the log, snapshots and ledger. The node locks it while running.
        DATA_DIR: Text = "data-dir", "/var/lib/quorate" => data_dir: PathBuf as DIRECTORY;
        /// Path of the RDB file that SAVE and BGSAVE write on this node, for backup scripts that copy
        /// dump.rdb. CONFIG GET dir and dbfilename report it. The directory is created if missing. If unset,
        /// no RDB file is written.
        RDB_FILE: FilePath = "rdb-file", (), NoSecret => rdb_file: Option<PathBuf> as FILE;
    }
    "Cluster" {
        /// Peer addresses of the initial cluster members, including this node. Use the same list on every
        /// node. The cluster forms only once. On later starts, nodes try these addresses first, so hosts can
        /// change address.
        PEERS: Unset = "peers", () => peers: BTreeMap<u32, String> as PEERS;
        /// Peer addresses of running nodes of an existing cluster. This node joins that cluster as a learner.
        JOIN: Unset = "join", () => join: Vec<String> as ADDRESSES;
        /// Peer addresses of all nodes as one pattern, instead of peers and join: store-{0}.example.com:16379.
        /// {0} is the node's ordinal counted from 0, and {1} the one counted from 1. node defaults to the number
        /// that matches the host name. Requires voters-file.
        PEER_PATTERN: Unset = "peer-pattern", () => peer_pattern: Option<String> as PATTERN;
        /// File with the wanted number of voters, an odd number from 1 to 9. The cluster follows it: the nodes
        /// numbered from 1 to that number vote, and higher ones are removed once they stop. A removed node
        /// quarantines its data and rejoins.
        VOTERS_FILE: FilePath = "voters-file", (), NoSecret => voters_file: Option<PathBuf> as FILE;
        /// Address of a load balancer in front of the peer ports of all nodes, including those that are not
        /// ready. Nodes find each other through it while DNS is out of date. Requires voters-file.
        PEER_SEED: Unset = "peer-seed", () => peer_seed: Option<String> as ANNOUNCED;
        /// Name of this node's site, if the cluster has two. Learners in a site without voters are its standby
        /// copy: nothing advises promoting them, and the other site's clients are not sent to them.
        SITE: Unset = "site", () => site: Option<String> as NAME;
        /// File with the secret shared by all nodes, at least 16 characters long. It has two lines during
        /// rotation. Required unless peer-tls is yes, or all nodes run as one user on a Linux host with peer-bind on
        /// loopback.
        SECRET_FILE: FilePath = "secret-file", (), Tokens => secret_file: Option<PathBuf> as FILE;
    }
    "Addresses" {
        /// Listen address for Redis clients. Empty disables the listener. All bind settings accept several
        /// addresses, separated by spaces or commas: 10.0.0.5:6379 -[fd00::5]:6379. As in Redis, an address
        /// prefixed with - is skipped if it is not available on this host.
        RESP_BIND: Text = "resp-bind", "0.0.0.0:6379" => resp_bind: String as BIND;
        /// Path of a Unix socket for Redis clients on this host. The node replaces a stale socket file at
        /// startup, and removes the file at shutdown.
        UNIXSOCKET: FilePath = "unixsocket", (), NoSecret => unixsocket: Option<PathBuf> as FILE;
        /// Permissions of unixsocket as octal digits, such as "770". 0 leaves them to the umask.
        UNIXSOCKETPERM: Setting<u32> = "unixsocketperm", 0 => unixsocketperm: u32 as FILE_MODE;
        // Loopback, because without a token anyone who reaches it governs the cluster.
        /// Listen address of the admin HTTP API. Empty disables the listener. A non-loopback address requires
        /// admin-token-file.
        ADMIN_BIND: Text = "admin-bind", "127.0.0.1:8379" => admin_bind: String as BIND;
        /// Listen address for health probes and Prometheus. It serves only /livez, /readyz and /metrics, over
        /// plain HTTP and without a token. Empty disables the listener.
        PROBE_BIND: Text = "probe-bind", "" => probe_bind: String as BIND;
        /// Listen address for Sentinel clients, usually on port 26379. Empty disables the listener.
        SENTINEL_BIND: Text = "sentinel-bind", "" => sentinel_bind: String as BIND;
        /// Listen address for other nodes.
        PEER_BIND: Text = "peer-bind", "0.0.0.0:16379" => peer_bind: String as BIND;
        /// Source address of outgoing connections to other nodes. If unset, the operating system chooses.
        BIND_OUTGOING: Unset = "bind-outgoing", () => bind_outgoing: Option<IpAddr> as ADDRESS;
        /// Host name or IP address that this node advertises to clients and other nodes. Defaults to this
        /// node's host in peers, or else to the first bind address that other hosts can reach.
        ANNOUNCE_HOST: Unset = "announce-host", () => announce_host: Option<String> as HOST;
        /// Address advertised to Redis clients. Defaults to announce-host and the port of resp-bind.
        ANNOUNCE_RESP: Unset = "announce-resp", () => announce_resp: Option<String> as ANNOUNCED;
        /// Address advertised for the admin API. Defaults to announce-host and the port of admin-bind.
        ANNOUNCE_ADMIN: Unset = "announce-admin", () => announce_admin: Option<String> as ANNOUNCED;
        /// Address advertised to Sentinel clients. Defaults to announce-host and the port of sentinel-bind.
        ANNOUNCE_SENTINEL: Unset = "announce-sentinel", () => announce_sentinel: Option<String> as ANNOUNCED;
        /// Address advertised to other nodes. Defaults to announce-host and the port of peer-bind.
        ANNOUNCE_PEER: Unset = "announce-peer", () => announce_peer: Option<String> as ANNOUNCED;
        /// This node's current IP address. Other nodes prefer it to the DNS record of its peer address, which
        /// a cache may hold for some time after the address has changed. Requires voters-file.
        ANNOUNCE_PEER_IP: Unset = "announce-peer-ip", () => announce_peer_ip: Option<IpAddr> as ADDRESS;
    }
    "Declared configuration" {
        /// File with the password of the default user, or with two passwords on two lines during rotation.
        /// The cluster follows the file while it runs. Excludes requirepass-file.
        DEFAULT_PASSWORD_FILE: FilePath = "default-password-file", (), OtherSecret
            => default_password_file: Option<PathBuf> as FILE;
        /// File with further passwords of the default user during rotation, so that default-password-file
        /// can always hold exactly one. It may be missing or empty. Requires default-password-file.
        ALTERNATE_PASSWORD_FILE: FilePath = "alternate-password-file", (), OtherSecret
            => alternate_password_file: Option<PathBuf> as FILE;
        /// File with all users, in the format of Redis' ACL file. The cluster follows the file while it
        /// runs, and deletes every user that it does not list, except default.
        USERS_FILE: FilePath = "users-file", (), OtherSecret => users_file: Option<PathBuf> as FILE;
        /// File with cluster settings in the format of redis.conf, such as the line maxmemory 2gb. The
        /// cluster follows the file while it runs. Removing a line resets its setting.
        CLUSTER_SETTINGS_FILE: FilePath = "cluster-settings-file", (), NoSecret
            => cluster_settings_file: Option<PathBuf> as FILE;
    }
    "Access" {
        /// File with the initial password of a new cluster: its first line, after any comment lines that
        /// start with #. It is applied once, and does not override later changes by CONFIG SET requirepass
        /// or ACL SETUSER.
        REQUIREPASS_FILE: FilePath = "requirepass-file", (), Password
            => requirepass_file: Option<PathBuf> as FILE;
        /// File with the bearer token of the admin API, at least 16 characters long. If it is set, local
        /// users need credentials too. Otherwise, once the cluster has a password, only root and the node's
        /// own user can make changes or backups without logging in.
        ADMIN_TOKEN_FILE: FilePath = "admin-token-file", (), Tokens
            => admin_token_file: Option<PathBuf> as FILE;
        /// File with a read-only token for the admin API. It gives access to status, metrics and settings,
        /// but not to changes or backups.
        ADMIN_READ_TOKEN_FILE: FilePath = "admin-read-token-file", (), Tokens
            => admin_read_token_file: Option<PathBuf> as FILE;
        /// Make the admin API ignore the cluster's password and users, as in version 0.2.0. Without
        /// admin-token-file, every local user then has full access.
        ADMIN_OPEN: Switch = "admin-open", false => admin_open: bool;
        /// Serve /metrics without a token.
        METRICS_OPEN: Switch = "metrics-open", false => metrics_open: bool;
        /// Reject clients from other hosts while no password is set, as Redis does.
        PROTECTED_MODE: Switch = "protected-mode", true => protected_mode: bool;
        /// Require the password, if one is set, on the Sentinel port. A password that a client sends is
        /// always checked.
        SENTINEL_AUTH: Switch = "sentinel-auth", false => sentinel_auth: bool;
        /// Which clients may run DEBUG, as in Redis: none (no), those on this host (local), or all (yes).
        ENABLE_DEBUG_COMMAND: Setting<DebugAccess> = "enable-debug-command", DebugAccess::No
            => enable_debug_command: DebugAccess;
    }
    "Roles" {
        /// Master names under which the Sentinel port reports this cluster.
        SENTINEL_NAMES: Setting<&'static [&'static str]> = "sentinel-names", &["mymaster", "myprimary"]
            => sentinel_names: Vec<String> as NAMES;
        /// Which nodes report themselves as master in ROLE, INFO, HELLO, CLUSTER and on the Sentinel port:
        /// every node (any) or only the leader (leader). All nodes serve all commands either way. Defaults to
        /// leader on a node with a Sentinel port or cluster-enabled.
        ROLES: Setting<Roles> = "roles", Roles::Any => roles: Roles;
        /// Emulate a Redis Cluster with one shard, for clients in cluster mode. Use the same value on all
        /// nodes.
        CLUSTER_ENABLED: Switch = "cluster-enabled", false => cluster_enabled: bool;
        /// With cluster-enabled, report every node as a master of at least one slot. The cluster client of
        /// phpredis needs this to survive a failed leader. Clients then repeat KEYS, SCAN and DBSIZE on every
        /// node, and see each key several times. Use the same value on all nodes.
        CLUSTER_ALL_MASTERS: Switch = "cluster-all-masters", false => cluster_all_masters: bool;
        /// TLS port advertised to Redis Cluster clients, if it differs from tls-port, for example behind NAT.
        /// 0 advertises tls-port, or the port of announce-resp on a node that accepts only TLS.
        CLUSTER_ANNOUNCE_TLS_PORT: Number = "cluster-announce-tls-port", 0, Count.from(0).to(65_535)
            => cluster_announce_tls_port: u64;
    }
    "TLS" {
        /// TLS listener for Redis clients: a port on the hosts of resp-bind, or HOST:PORT. 0 disables it.
        /// To accept only TLS, use HOST:PORT and set resp-bind to the empty string.
        TLS_PORT: Text = "tls-port", "" => tls_port: String as PORT;
        /// TLS listener for Sentinel clients: a port on the hosts of sentinel-bind, or HOST:PORT. 0 disables
        /// it.
        SENTINEL_TLS_PORT: Text = "sentinel-tls-port", "" => sentinel_tls_port: String as PORT;
        /// Serve the admin API over HTTPS only.
        ADMIN_TLS: Switch = "admin-tls", false => admin_tls: bool;
        /// PEM certificate for the client, Sentinel and admin ports, followed by any intermediate
        /// certificates. All TLS files are reloaded when they change, and on SIGHUP.
        TLS_CERT_FILE: FilePath = "tls-cert-file", (), NoSecret => tls_cert_file: Option<PathBuf> as FILE;
        /// Unencrypted PEM private key for tls-cert-file.
        TLS_KEY_FILE: FilePath = "tls-key-file", (), OtherSecret => tls_key_file: Option<PathBuf> as FILE;
        /// PEM file with the CA certificates used to verify client certificates.
        TLS_CA_CERT_FILE: FilePath = "tls-ca-cert-file", (), NoSecret
            => tls_ca_cert_file: Option<PathBuf> as FILE;
        /// Client certificate authentication, as in Redis: required (yes), disabled (no), or verified only if
        /// the client sends a certificate (optional).
        TLS_AUTH_CLIENTS: Setting<TlsAuthClients> = "tls-auth-clients", TlsAuthClients::Yes
            => tls_auth_clients: TlsAuthClients;
        /// TLS versions that clients may use: TLSv1.2, TLSv1.3, or both separated by a space. Empty allows
        /// both.
        TLS_PROTOCOLS: Text = "tls-protocols", "" => tls_protocols: String as TLS_VERSIONS;
        /// Transport between nodes: plaintext (no), mutual TLS (yes), or either (both). Use both while
        /// switching a running cluster; it requires secret-file.
        PEER_TLS: Setting<PeerTls> = "peer-tls", PeerTls::No => peer_tls: PeerTls;
        /// Certificate that this node presents to other nodes. It must be valid for the host in this node's
        /// peer address. Defaults to tls-cert-file.
        PEER_TLS_CERT_FILE: FilePath = "peer-tls-cert-file", (), NoSecret
            => peer_tls_cert_file: Option<PathBuf> as FILE;
        /// Private key for peer-tls-cert-file. Defaults to tls-key-file.
        PEER_TLS_KEY_FILE: FilePath = "peer-tls-key-file", (), OtherSecret
            => peer_tls_key_file: Option<PathBuf> as FILE;
        /// CA certificate used to verify other nodes. This CA should sign only node certificates. Defaults to
        /// tls-ca-cert-file.
        PEER_TLS_CA_CERT_FILE: FilePath = "peer-tls-ca-cert-file", (), NoSecret
            => peer_tls_ca_cert_file: Option<PathBuf> as FILE;
    }
    "Reads" {
        /// Default read mode of a connection. index is linearizable. lease is linearizable as long as clock
        /// drift is bounded. local returns the state that this node has applied, which may be stale.
        READ_MODE: Setting<ReadMode> = "read-mode", ReadMode::Index => read_mode: ReadMode;
        /// Maximum staleness of a local read.
        STALENESS_MAX: Number = "staleness-max", 5_000, Millis.from(1) => staleness_ms_max: u64;
    }
    "Timeouts" {
        /// The leader's heartbeat interval. An idle leader uses a quarter of `election` instead, if that is
        /// longer. Use the same value on all nodes.
        HEARTBEAT: Number = "heartbeat", 50, Millis.from(5) => heartbeat_ms: u64;
        /// Election timeout: a leader that a majority cannot reach for this long is replaced. Nodes extend
        /// the timeout when heartbeats arrive late or leaders fail repeatedly. Must be at least three times
        /// `heartbeat`. Use the same value on all nodes.
        ELECTION: Number = "election", 500, Millis.from(20) => election_ms: u64;
        /// How long requests wait for a leader before they are rejected.
        HOLD_MAX: Number = "hold-max", 10_000, Millis.from(0) => hold_ms_max: u64;
        /// How long the node keeps accepting and serving clients after SIGTERM while it reports not ready, so
        /// that a load balancer can drop it first.
        SHUTDOWN_DELAY: Number = "shutdown-delay", 0, Millis.from(0).to(3_600_000) => shutdown_delay_ms: u64;
        /// How long a graceful shutdown waits for in-flight requests.
        DRAIN_MAX: Number = "drain-max", 10_000, Millis.from(0) => drain_ms_max: u64;
    }
    "Leadership" {
        /// Preference for this node as the leader. The leader transfers leadership to a healthy voter with a
        /// higher priority.
        LEADER_PRIORITY: Number = "leader-priority", 0, Count.from(0).to(100) => leader_priority: u64, engine;
    }
    "Limits" {
        /// Maximum total size of requests waiting to be batched. Above it, new requests wait, and fail with
        /// CLUSTERDOWN after hold-max.
        HOLD_BYTES_MAX: Number = "hold-bytes-max", 256 << 20, Bytes.from(0) => hold_bytes_max: u64;
        /// Maximum number of requests in a batch. Commands that a connection pipelines together count as one
        /// request.
        BATCH_REQUESTS_MAX: Number = "batch-requests-max", 4096, Count.from(1) => batch_requests_max: u64;
        // A batch is sent between nodes as one message, so the message size limit bounds it.
        /// Maximum total size of the requests in a batch. A larger request gets a batch of its own.
        BATCH_BYTES_MAX: Number = "batch-bytes-max", 1 << 20, Bytes.from(1 << 10).to(1 << 30)
            => batch_bytes_max: u64;
        /// Maximum number of batches that this node has in flight.
        BATCHES_IN_FLIGHT_MAX: Number = "batches-in-flight-max", 8, Count.from(1) => batches_in_flight_max: u64;
        /// Number of threads for client connections. 0 means one per CPU core, minus one for the consensus
        /// thread, and at least one.
        THREADS: Number = "threads", 0, Count.from(0) => threads: u64;
        /// Memory limit of the process. 0 derives it from the cgroup limit and the host's memory. Data,
        /// buffers and caches each get a share of it. The voters' limits determine the cluster's memory ceiling.
        PROCESS_MEMORY_MAX: Number = "process-memory-max", 0, Bytes.from(0) => process_memory_max: u64;
    }
    "Storage" {
        /// Storage engine for the Raft log: wal (Quorate's write-ahead log) or sled (slower). Cannot be
        /// changed once the data directory exists.
        LOG_ENGINE: Setting<LogEngine> = "log-engine", LogEngine::Wal => log_engine: LogEngine;
        /// Size of one log segment.
        SEGMENT_BYTES: Number = "segment-bytes", 64 << 20, Bytes.from(1 << 20) => segment_bytes: u64;
        /// Take a snapshot when the log has grown by this much since the last one. A log that is slow to
        /// apply triggers the snapshot earlier.
        SNAPSHOT_LOG_BYTES: Number = "snapshot-log-bytes", 1 << 30, Bytes.from(1 << 20) => snapshot_log_bytes: u64;
        /// Maximum amount of log retained after a snapshot so that a slow follower can catch up.
        LOG_KEPT_BYTES_MAX: Number = "log-kept-bytes-max", 4 << 30, Bytes.from(0) => log_kept_bytes_max: u64;
        /// Bandwidth limit for sending a snapshot to one node, in bytes per second. 0 means unlimited.
        SNAPSHOT_SEND_BYTES_PER_SECOND: Number = "snapshot-send-bytes-per-second", 0, Bytes.from(0)
            => snapshot_send_bytes_per_second: u64;
    }
    "Backup" {
        /// Directory or S3 bucket for continuous backup: /path, or s3://BUCKET/PREFIX. The leader uploads
        /// snapshots and the log to it. Use the same location on all nodes; a directory must be shared between
        /// them. If unset, nothing is archived.
        ARCHIVE: Unset = "archive", () => archive: Option<String> as ARCHIVE;
        /// URL of an S3-compatible service, such as https://minio.example:9000. Defaults to AWS_ENDPOINT_URL,
        /// or else to Amazon S3.
        ARCHIVE_ENDPOINT: Unset = "archive-endpoint", () => archive_endpoint: Option<String> as ENDPOINT;
        /// Region of the bucket. Defaults to AWS_REGION, or else to us-east-1.
        ARCHIVE_REGION: Unset = "archive-region", () => archive_region: Option<String> as REGION;
        /// File with the lines aws_access_key_id = ID and aws_secret_access_key = KEY. It is read again for
        /// credential rotation. Defaults to the AWS_* environment variables.
        ARCHIVE_CREDENTIALS_FILE: FilePath = "archive-credentials-file", (), OtherSecret
            => archive_credentials_file: Option<PathBuf> as FILE;
        /// Fetch the S3 credentials from the cloud's instance metadata service.
        ARCHIVE_INSTANCE_CREDENTIALS: Switch = "archive-instance-credentials", false
            => archive_instance_credentials: bool;
        /// PEM file with the CA certificates used to verify the S3 service.
        ARCHIVE_CA_CERT_FILE: FilePath = "archive-ca-cert-file", (), NoSecret
            => archive_ca_cert_file: Option<PathBuf> as FILE;
        /// How often new log entries are uploaded. If all nodes are lost, the writes since the last upload are
        /// lost too.
        ARCHIVE_INTERVAL: Number = "archive-interval", 2_000, Millis.from(10).to(3_600_000)
            => archive_interval_ms: u64;
        /// How often a snapshot is uploaded. One is also uploaded when the log since the last one exceeds both
        /// its size and snapshot-log-bytes.
        ARCHIVE_SNAPSHOT_INTERVAL: Number = "archive-snapshot-interval", 6 * 3_600_000, Millis.from(1_000)
            => archive_snapshot_interval_ms: u64;
        /// How far back the archive stays restorable. Files that only older moments need are deleted. 0s keeps
        /// all files.
        ARCHIVE_RETENTION: Number = "archive-retention", 7 * 24 * 3_600_000, Millis.from(0)
            => archive_retention_ms: u64;
        /// Archive or backup file from which the cluster restores itself if the data directories of all peers
        /// are empty. An empty archive gives a new cluster. Use the same value on all nodes, usually that of
        /// archive. A bucket is reached with the archive-* settings.
        RESTORE_FROM: Unset = "restore-from", () => restore_from: Option<String> as ARCHIVE;
        /// Moment that restore-from and quorate restore return to, such as "2026-03-14 09:26 UTC" or
        /// before-flush. Defaults to the latest. Remove it after the restore.
        RESTORE_TO: Unset = "restore-to", () => restore_to: Option<String> as MOMENT;
        /// Id of the cluster to restore, if the archive holds several. Remove it after the restore.
        RESTORE_CLUSTER: Unset = "restore-cluster", () => restore_cluster: Option<ClusterId> as CLUSTER_ID;
        /// How long a node keeps the snapshot and the log that are needed to undo a FLUSHALL or FLUSHDB, while
        /// disk space allows. It needs no archive. 0s disables it.
        FLUSH_HOLD: Number = "flush-hold", 6 * 3_600_000, Millis.from(0) => flush_hold_ms: u64;
        /// Maximum amount of log that a node keeps because it is not archived yet, or because it follows a
        /// flush. A node keeps less when disk space is short.
        LOG_HOLD_BYTES_MAX: Number = "log-hold-bytes-max", 8 << 30, Bytes.from(0)
            => log_hold_bytes_max: u64, engine;
    }
    "Logging" {
        /// error, warn, info or debug (production builds omit debug), a Redis log level, or a filter such as
        /// info,quorate_raft=warn. Logs go to standard error. Lines are dropped if its reader does not keep
        /// up.
        LOG_LEVEL: Text = "log-level", "info,openraft=error" => log_level: String as FILTER;
        /// Log format: human-readable text, or one JSON object per line.
        LOG_FORMAT: Setting<LogFormat> = "log-format", LogFormat::Text => log_format: LogFormat;
    }
}
