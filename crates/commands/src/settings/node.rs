//! Rows of the settings table: a node's own.
//!
//! For: one row per setting that clients and tools of Redis ask for. Leaves to others: what a setting does.
//! Invariants: names and aliases are unique; a default is what its kind reads.

use super::Scope::Node;
use super::Setting;
use super::kind::Kind::{Choice, Integer, Secret, Switch, Text};

const INT_MAX: i64 = i32::MAX as i64;

pub(super) const SETTINGS: &[Setting] = &[
    Setting::new("port", Node, Integer(0, 65535), "6379", "Client port."),
    Setting::new("bind", Node, Text, "* -::*", "Addresses that clients connect to."),
    Setting::new("unixsocket", Node, Text, "", "Path of a Unix socket for clients."),
    Setting::new("unixsocketperm", Node, Text, "0", "Permissions of the Unix socket, in octal."),
    Setting::new("tls-port", Node, Integer(0, 65535), "0", "Client port with TLS. 0: none."),
    Setting::new("tls-cert-file", Node, Text, "", "Certificate for the TLS ports."),
    Setting::new("tls-key-file", Node, Text, "", "Private key of the certificate."),
    Setting::new(
        "tls-key-file-pass",
        Node,
        Secret,
        "",
        "Passphrase of the key. Quorate reads only unencrypted keys.",
    )
    .kept(),
    Setting::new("tls-ca-cert-file", Node, Text, "", "CAs that sign client certificates."),
    Setting::new("tls-ca-cert-dir", Node, Text, "", "Directory of CAs. Quorate reads one CA file.").kept(),
    Setting::new(
        "tls-auth-clients",
        Node,
        Choice(&["no", "yes", "optional"]),
        "yes",
        "Whether TLS clients must present a certificate.",
    ),
    Setting::new("tls-protocols", Node, Text, "", "Allowed TLS versions; empty: TLSv1.2 and TLSv1.3."),
    Setting::new("tls-replication", Node, Switch, "no", "Whether traffic between nodes uses TLS."),
    Setting::new("tls-cluster", Node, Switch, "no", "Use TLS on the Redis Cluster bus.").kept(),
    Setting::new("tls-ciphers", Node, Text, "", "TLS 1.2 ciphers. Quorate offers a fixed, secure set.")
        .kept(),
    Setting::new("tls-ciphersuites", Node, Text, "", "TLS 1.3 cipher suites. Quorate offers a fixed set.")
        .kept(),
    Setting::new("tls-prefer-server-ciphers", Node, Switch, "no", "Prefer the server's cipher order.").kept(),
    Setting::new("tls-session-caching", Node, Switch, "yes", "Enable TLS session resumption.").kept(),
    Setting::new(
        "tls-session-cache-size",
        Node,
        Integer(0, INT_MAX),
        "20480",
        "Maximum cached TLS sessions.",
    )
    .kept(),
    Setting::new(
        "tls-session-cache-timeout",
        Node,
        Integer(0, INT_MAX),
        "300",
        "Seconds for which a TLS session is cached.",
    )
    .kept(),
    Setting::new("tcp-backlog", Node, Integer(0, INT_MAX), "511", "Length of the TCP listen queue.").kept(),
    Setting::new(
        "dir",
        Node,
        Text,
        "",
        "The node's data directory, or the directory of `rdb-file` if that is set.",
    ),
    Setting::new(
        "dbfilename",
        Node,
        Text,
        "dump.rdb",
        "Name of the file that `BGSAVE` writes if `rdb-file` is set.",
    ),
    Setting::new("appendfilename", Node, Text, "appendonly.aof", "Name of the AOF.").kept(),
    Setting::new("appenddirname", Node, Text, "appendonlydir", "Directory of the AOF.").kept(),
    Setting::new("logfile", Node, Text, "", "Log file. Quorate logs to standard error.").kept(),
    Setting::new(
        "loglevel",
        Node,
        Choice(&["debug", "verbose", "notice", "warning", "nothing"]),
        "notice",
        "Log level. `CONFIG SET` changes it on the node that receives the command, until that node restarts.",
    ),
    Setting::new("pidfile", Node, Text, "", "PID file.").kept(),
    Setting::new("daemonize", Node, Switch, "no", "Run as a daemon.").kept(),
    Setting::new(
        "supervised",
        Node,
        Choice(&["upstart", "systemd", "auto", "no"]),
        "no",
        "Type of process supervisor.",
    )
    .kept(),
    Setting::new("syslog-enabled", Node, Switch, "no", "Log to syslog.").kept(),
    Setting::new("syslog-ident", Node, Text, "redis", "Identity in syslog.").kept(),
    Setting::new("aclfile", Node, Text, "", "ACL file. Quorate replicates users instead.").kept(),
    Setting::new("rdbchecksum", Node, Switch, "yes", "Checksum RDB files. Quorate always does.").kept(),
    Setting::new("io-threads", Node, Integer(1, 128), "1", "Number of I/O threads.").kept(),
    Setting::new("io-threads-do-reads", Node, Switch, "no", "Use I/O threads for reads too.").kept(),
    Setting::new("always-show-logo", Node, Switch, "no", "Print the Redis logo at startup.").kept(),
    Setting::new("set-proc-title", Node, Switch, "yes", "Show status in the process title.").kept(),
    Setting::new("disable-thp", Node, Switch, "yes", "Disable transparent huge pages.").kept(),
    Setting::new(
        "cluster-enabled",
        Node,
        Switch,
        "no",
        "Whether this node emulates a Redis Cluster with one shard.",
    ),
    Setting::new(
        "cluster-announce-tls-port",
        Node,
        Integer(0, 65535),
        "0",
        "TLS port advertised to Redis Cluster clients. 0: `tls-port`.",
    ),
    Setting::new("replicaof", Node, Text, "", "Master to replicate from. A node cannot be a Redis replica.")
        .alias("slaveof")
        .kept(),
    Setting::new(
        "enable-debug-command",
        Node,
        Choice(&["no", "yes", "local"]),
        "no",
        "Which clients may run `DEBUG`.",
    ),
    Setting::new(
        "enable-module-command",
        Node,
        Choice(&["no", "yes", "local"]),
        "no",
        "Which clients may load modules. Quorate has no modules.",
    )
    .kept(),
    Setting::new(
        "enable-protected-configs",
        Node,
        Choice(&["no", "yes", "local"]),
        "no",
        "Which clients may change protected settings.",
    )
    .kept(),
];
