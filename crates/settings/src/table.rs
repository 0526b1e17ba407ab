//! Every setting of a node, in the order of help and documentation. To add one: a row here, a field in the options of who
//! reads it, and a line in `crates/cli/src/settings/table.rs` that joins the two.

use crate::Unit::{Bytes, Count, Millis};
use crate::{
    DebugAccess, LogEngine, LogFormat, Number, PeerTls, ReadMode, Roles, Setting, Switch, Text,
    TlsAuthClients, Unset,
};

/// A row is what the setting does, its type, its name and its default; of a number also its unit and bounds.
macro_rules! settings {
    ($($group:literal {
        $($(#[doc = $doc:literal])+ $id:ident: $type:ty = $name:literal, $default:expr $(, $allowed:expr)?;)+
    })+) => {
        $($(
            #[doc = concat!("`", $name, "`")]
            pub const $id: $type = Setting {
                name: $name,
                group: $group,
                doc: concat!($($doc),+).trim_ascii_start(),
                default: $default,
                allowed: ($($allowed)?),
            };
        )+)+
    };
}

settings! {
    "Node" {
        /// This node's number, one of the peers. A node that joins without one is given the next free one.
        NODE: Unset = "node", ();
        /// Where log, snapshots and ledger live. The running node locks it.
        DATA_DIR: Text = "data-dir", "/var/lib/quorate";
        /// The dump.rdb that SAVE and BGSAVE write on this node, for scripts that copy it; CONFIG GET dir and
        /// dbfilename tell where it is. Its folder is made if it is not there. Unset: none is written.
        RDB_FILE: Unset = "rdb-file", ();
    }
    "Cluster" {
        /// Peer addresses of the nodes that form the cluster, the same list on every node, this one included. The
        /// cluster forms once; at later starts the nodes look for each other here first, so hosts may move.
        PEERS: Unset = "peers", ();
        /// Peer addresses of live nodes of a cluster that exists. This node joins it as a learner.
        JOIN: Unset = "join", ();
        /// A file with the secret that all nodes share, 16 characters or more; two lines while it is replaced. Needed
        /// unless peer-bind is loopback or peer-tls is yes.
        SECRET_FILE: Unset = "secret-file", ();
    }
    "Addresses" {
        /// Where Redis clients connect. Empty: nowhere. This and the other bind settings take several addresses, set
        /// apart by spaces or commas as in Redis: 10.0.0.5:6379 -[fd00::5]:6379. One with a - before it may be missing
        /// on this machine.
        RESP_BIND: Text = "resp-bind", "0.0.0.0:6379";
        // Loopback, because without a token anyone who reaches it governs the cluster.
        /// Where the admin HTTP API listens. Empty: nowhere. Other than loopback needs admin-token-file.
        ADMIN_BIND: Text = "admin-bind", "127.0.0.1:8379";
        /// Where clients connect that find their Redis through Sentinels, commonly port 26379. Empty: nowhere.
        SENTINEL_BIND: Text = "sentinel-bind", "";
        /// Where other nodes connect.
        PEER_BIND: Text = "peer-bind", "0.0.0.0:16379";
        /// The local address of outgoing connections to other nodes. Unset: the system chooses.
        BIND_OUTGOING: Unset = "bind-outgoing", ();
        /// The host under which clients and nodes reach this node. Unset: that of this node in peers, or of the bind
        /// address; of several, the first that other hosts can reach.
        ANNOUNCE_HOST: Unset = "announce-host", ();
        /// What clients are told in place of announce-host and the port of resp-bind.
        ANNOUNCE_RESP: Unset = "announce-resp", ();
        /// What administrators are told in place of announce-host and the port of admin-bind.
        ANNOUNCE_ADMIN: Unset = "announce-admin", ();
        /// What clients are told in place of announce-host and the port of sentinel-bind.
        ANNOUNCE_SENTINEL: Unset = "announce-sentinel", ();
        /// What other nodes are told in place of announce-host and the port of peer-bind.
        ANNOUNCE_PEER: Unset = "announce-peer", ();
    }
    "Access" {
        /// A file with the password that a new cluster begins with, the first line of it. It is put in place once; what
        /// CONFIG SET requirepass and ACL SETUSER say later stays.
        REQUIREPASS_FILE: Unset = "requirepass-file", ();
        /// A file with the bearer token of the admin API, 16 characters or more. Unset: no token is asked for.
        ADMIN_TOKEN_FILE: Unset = "admin-token-file", ();
        /// Whether /metrics needs no token.
        METRICS_OPEN: Switch = "metrics-open", false;
        /// Whether clients from other hosts are refused as long as no password is set, as in Redis.
        PROTECTED_MODE: Switch = "protected-mode", true;
        /// Whether the Sentinel port asks for the password, where one is set. A password that is given is checked in
        /// any case.
        SENTINEL_AUTH: Switch = "sentinel-auth", false;
        /// Who may use DEBUG, as in Redis: nobody, clients of the same machine, or everyone.
        ENABLE_DEBUG_COMMAND: Setting<DebugAccess> = "enable-debug-command", DebugAccess::No;
    }
    "Roles" {
        /// The names under which clients find this cluster on the Sentinel port.
        SENTINEL_NAMES: Setting<&'static [&'static str]> = "sentinel-names", &["mymaster", "myprimary"];
        /// Which nodes call themselves master, in ROLE, INFO, HELLO and on the Sentinel port: any, for each serves
        /// every command, or the leader alone. A node with a Sentinel port has leader for its default.
        ROLES: Setting<Roles> = "roles", Roles::Any;
    }
    "TLS" {
        /// Where Redis clients connect that use TLS: a port at the hosts of resp-bind, or HOST:PORT. 0: nowhere. With
        /// resp-bind empty there is no other way in.
        TLS_PORT: Text = "tls-port", "";
        /// As tls-port, for clients that find their Redis through Sentinels; at the hosts of sentinel-bind.
        SENTINEL_TLS_PORT: Text = "sentinel-tls-port", "";
        /// Whether the admin API speaks HTTPS, and nothing else.
        ADMIN_TLS: Switch = "admin-tls", false;
        /// The certificate of these ports in PEM, and behind it those between it and its CA. Like all files of this
        /// group it is read again when it changes, and on SIGHUP.
        TLS_CERT_FILE: Unset = "tls-cert-file", ();
        /// The key of that certificate in PEM, not encrypted.
        TLS_KEY_FILE: Unset = "tls-key-file", ();
        /// The CAs that sign the certificates of clients, in PEM.
        TLS_CA_CERT_FILE: Unset = "tls-ca-cert-file", ();
        /// Whether clients that use TLS show a certificate, as in Redis: each must, none is asked for, or those do that
        /// have one.
        TLS_AUTH_CLIENTS: Setting<TlsAuthClients> = "tls-auth-clients", TlsAuthClients::Yes;
        /// The versions that clients may speak: TLSv1.2, TLSv1.3, or both with a space between. Empty: both.
        TLS_PROTOCOLS: Text = "tls-protocols", "";
        /// How nodes speak to each other: plainly; with TLS, each showing a certificate; or both, while a cluster moves
        /// from one to the other, which needs secret-file.
        PEER_TLS: Setting<PeerTls> = "peer-tls", PeerTls::No;
        /// The certificate that this node shows to others. It names the host of this node's address among the peers.
        /// Unset: tls-cert-file.
        PEER_TLS_CERT_FILE: Unset = "peer-tls-cert-file", ();
        /// The key of that certificate. Unset: tls-key-file.
        PEER_TLS_KEY_FILE: Unset = "peer-tls-key-file", ();
        /// The CA that signs the certificates of nodes, and nobody else's. Unset: tls-ca-cert-file.
        PEER_TLS_CA_CERT_FILE: Unset = "peer-tls-ca-cert-file", ();
    }
    "Reads" {
        /// How a connection reads unless it asks for another mode. index is linearizable; lease is too as long as clock
        /// rates are bounded; local shows what this node has applied.
        READ_MODE: Setting<ReadMode> = "read-mode", ReadMode::Index;
        /// How old the state may be that a local read shows.
        STALENESS_MAX: Number = "staleness-max", 5_000, Millis.from(1);
    }
    "Times" {
        /// The leader's heartbeat interval. While nothing is written it is a quarter of `election`, if that is longer. The same on
        /// all nodes.
        HEARTBEAT: Number = "heartbeat", 50, Millis.from(5);
        /// A leader that a majority has not heard of for so long is replaced. Nodes wait longer where heartbeats come late,
        /// or where one leader after the other is lost. At least three heartbeats, and the same on all nodes.
        ELECTION: Number = "election", 500, Millis.from(20);
        /// How long requests are held while there is no leader, before they are refused.
        HOLD_MAX: Number = "hold-max", 10_000, Millis.from(0);
        /// How long a planned stop waits for open requests.
        DRAIN_MAX: Number = "drain-max", 10_000, Millis.from(0);
    }
    "Bounds" {
        /// How many bytes of requests wait for their batch; beyond it connections are not read.
        HOLD_BYTES_MAX: Number = "hold-bytes-max", 256 << 20, Bytes.from(0);
        /// Requests in one batch, at most. What a connection sends together counts as one.
        BATCH_REQUESTS_MAX: Number = "batch-requests-max", 4096, Count.from(1);
        // A batch travels between nodes as one message, and none is larger.
        /// Bytes of requests in one batch, at most. A single larger request is a batch of its own.
        BATCH_BYTES_MAX: Number = "batch-bytes-max", 1 << 20, Bytes.from(1 << 10).to(1 << 30);
        /// Batches of this node on their way at a time.
        BATCHES_IN_FLIGHT_MAX: Number = "batches-in-flight-max", 8, Count.from(1);
        /// Threads for connections; 0 is one per core, less the one that consensus has for itself, and at least one.
        THREADS: Number = "threads", 0, Count.from(0);
        /// Memory that the process may take; 0 goes by its cgroup's limit and the machine's memory. Beyond 90 %
        /// commands that add data are refused. The cluster's memory ceiling follows from the limits of the voters.
        PROCESS_MEMORY_MAX: Number = "process-memory-max", 0, Bytes.from(0);
    }
    "Storage" {
        /// How the log is kept: wal is Quorate's own, sled is slower. Fixed once the data directory exists.
        LOG_ENGINE: Setting<LogEngine> = "log-engine", LogEngine::Wal;
        /// Size of one log segment.
        SEGMENT_BYTES: Number = "segment-bytes", 64 << 20, Bytes.from(1 << 20);
        /// Log since the last snapshot after which the next one is taken; one that takes long to apply gets it earlier.
        SNAPSHOT_LOG_BYTES: Number = "snapshot-log-bytes", 1 << 30, Bytes.from(1 << 20);
        /// Log kept behind a snapshot for a slow follower, at most.
        LOG_KEPT_BYTES_MAX: Number = "log-kept-bytes-max", 4 << 30, Bytes.from(0);
        /// How fast a snapshot is sent to one node, per second; 0 is as fast as it goes.
        SNAPSHOT_SEND_BYTES_PER_SECOND: Number = "snapshot-send-bytes-per-second", 0, Bytes.from(0);
    }
    "Logging" {
        /// error, warn, info or debug (builds for production leave debug out), Redis' words for them, or a list such as
        /// info,quorate_raft=warn. Lines go to standard error; those that nobody reads are dropped.
        LOG_LEVEL: Text = "log-level", "info,openraft=error";
        /// Lines for people, or one JSON object a line.
        LOG_FORMAT: Setting<LogFormat> = "log-format", LogFormat::Text;
    }
}
