//! The node-local settings. Names and aliases must be unique, and defaults valid.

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
    .compatibility_only(),
    Setting::new("tls-ca-cert-file", Node, Text, "", "CAs that sign client certificates."),
    Setting::new("tls-ca-cert-dir", Node, Text, "", "Directory of CAs. Quorate reads one CA file.")
        .compatibility_only(),
    Setting::new(
        "tls-auth-clients",
        Node,
        Choice(&["no", "yes", "optional"]),
        "yes",
        "Whether TLS clients must present a certificate.",
    ),
    Setting::new("tls-protocols", Node, Text, "", "Allowed TLS versions; empty: TLSv1.2 and TLSv1.3."),
    Setting::new("tls-replication", Node, Switch, "no", "Whether traffic between nodes uses TLS."),
    Setting::new("tls-cluster", Node, Switch, "no", "Use TLS on the Redis Cluster bus.").compatibility_only(),
    Setting::new("tls-ciphers", Node, Text, "", "TLS 1.2 ciphers. Quorate offers a fixed, secure set.")
        .compatibility_only(),
    Setting::new("tls-ciphersuites", Node, Text, "", "TLS 1.3 cipher suites. Quorate offers a fixed set.")
        .compatibility_only(),
    Setting::new("tls-prefer-server-ciphers", Node, Switch, "no", "Prefer the server's cipher order.")
        .compatibility_only(),
    Setting::new("tls-session-caching", Node, Switch, "yes", "Enable TLS session resumption.")
        .compatibility_only(),
    Setting::new(
        "tls-session-cache-size",
        Node,
        Integer(0, INT_MAX),
        "20480",
        "Maximum cached TLS sessions.",
    )
    .compatibility_only(),
    Setting::new(
        "tls-session-cache-timeout",
        Node,
        Integer(0, INT_MAX),
        "300",
        "Seconds for which a TLS session is cached.",
    )
    .compatibility_only(),
    Setting::new("tcp-backlog", Node, Integer(0, INT_MAX), "511", "Length of the TCP listen queue.")
        .compatibility_only(),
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
    Setting::new("appendfilename", Node, Text, "appendonly.aof", "Name of the AOF.").compatibility_only(),
    Setting::new("appenddirname", Node, Text, "appendonlydir", "Directory of the AOF.").compatibility_only(),
    Setting::new("logfile", Node, Text, "", "Log file. Quorate logs to standard error.").compatibility_only(),
    Setting::new(
        "loglevel",
        Node,
        Choice(&["debug", "verbose", "notice", "warning", "nothing"]),
        "notice",
        "Log level. `CONFIG SET` changes it on the node that receives the command, until that node restarts.",
    ),
    Setting::new("pidfile", Node, Text, "", "PID file.").compatibility_only(),
    Setting::new("daemonize", Node, Switch, "no", "Run as a daemon.").compatibility_only(),
    Setting::new(
        "supervised",
        Node,
        Choice(&["upstart", "systemd", "auto", "no"]),
        "no",
        "Type of process supervisor.",
    )
    .compatibility_only(),
    Setting::new("syslog-enabled", Node, Switch, "no", "Log to syslog.").compatibility_only(),
    Setting::new("syslog-ident", Node, Text, "redis", "Identity in syslog.").compatibility_only(),
    Setting::new("aclfile", Node, Text, "", "ACL file. Quorate replicates users instead.")
        .compatibility_only(),
    Setting::new("rdbchecksum", Node, Switch, "yes", "Checksum RDB files. Quorate always does.")
        .compatibility_only(),
    Setting::new("io-threads", Node, Integer(1, 128), "1", "Number of I/O threads.").compatibility_only(),
    Setting::new("io-threads-do-reads", Node, Switch, "no", "Use I/O threads for reads too.")
        .compatibility_only(),
    Setting::new("always-show-logo", Node, Switch, "no", "Print the Redis logo at startup.")
        .compatibility_only(),
    Setting::new("set-proc-title", Node, Switch, "yes", "Show status in the process title.")
        .compatibility_only(),
    Setting::new("disable-thp", Node, Switch, "yes", "Disable transparent huge pages.").compatibility_only(),
    Setting::new(
        "cluster-enabled",
        Node,
        Switch,
        "no",
        "Whether this node emulates a Redis Cluster with one shard.",
    ),
    Setting::new(
        "cluster-all-masters",
        Node,
        Switch,
        "no",
        "Whether the emulation reports every node as a master.",
    ),
    Setting::new(
        "cluster-announce-tls-port",
        Node,
        Integer(0, 65535),
        "0",
        "TLS port advertised to Redis Cluster clients. 0: `tls-port`.",
    ),
    Setting::new(
        "cluster-announce-ip",
        Node,
        Text,
        "",
        "Address advertised to cluster clients. Quorate uses `announce-resp`.",
    )
    .compatibility_only(),
    Setting::new(
        "cluster-announce-port",
        Node,
        Integer(0, 65535),
        "0",
        "Port advertised to cluster clients. Quorate uses `announce-resp`.",
    )
    .compatibility_only(),
    Setting::new(
        "cluster-announce-hostname",
        Node,
        Text,
        "",
        "Host name advertised to cluster clients. Quorate uses `announce-resp`.",
    )
    .compatibility_only(),
    Setting::new("cluster-announce-human-nodename", Node, Text, "", "Name of this node in log lines.")
        .compatibility_only(),
    Setting::new(
        "cluster-announce-bus-port",
        Node,
        Integer(0, 65535),
        "0",
        "Advertised port of the cluster bus. Quorate has no bus.",
    )
    .compatibility_only(),
    Setting::new("cluster-port", Node, Integer(0, 65535), "0", "Port of the cluster bus.")
        .compatibility_only(),
    Setting::new(
        "cluster-link-sendbuf-limit",
        Node,
        Integer(0, i64::MAX),
        "0",
        "Buffer limit of a link on the cluster bus.",
    )
    .compatibility_only(),
    Setting::new(
        "cluster-preferred-endpoint-type",
        Node,
        Choice(&["ip", "hostname", "unknown-endpoint"]),
        "ip",
        "Kind of address in the slot map.",
    )
    .compatibility_only(),
    Setting::new(
        "cluster-config-file",
        Node,
        Text,
        "nodes.conf",
        "File with the topology. Quorate replicates the membership.",
    )
    .compatibility_only(),
    Setting::new(
        "cluster-node-timeout",
        Node,
        Integer(0, i64::MAX),
        "15000",
        "Milliseconds until a node counts as failed. Quorate uses `election`.",
    )
    .compatibility_only(),
    Setting::new(
        "cluster-require-full-coverage",
        Node,
        Switch,
        "yes",
        "Reject commands while a slot has no master.",
    )
    .compatibility_only(),
    Setting::new(
        "cluster-allow-reads-when-down",
        Node,
        Switch,
        "no",
        "Serve reads while the cluster is down. Quorate uses `read-mode`.",
    )
    .compatibility_only(),
    Setting::new(
        "cluster-allow-pubsubshard-when-down",
        Node,
        Switch,
        "yes",
        "Serve shard channels while the cluster is down.",
    )
    .compatibility_only(),
    Setting::new(
        "cluster-allow-replica-migration",
        Node,
        Switch,
        "yes",
        "Let replicas move to a master that has none.",
    )
    .compatibility_only(),
    Setting::new(
        "cluster-migration-barrier",
        Node,
        Integer(0, INT_MAX),
        "1",
        "Replicas that a master keeps when others move.",
    )
    .compatibility_only(),
    Setting::new(
        "cluster-replica-no-failover",
        Node,
        Switch,
        "no",
        "Never promote this replica automatically.",
    )
    .alias("cluster-slave-no-failover")
    .compatibility_only(),
    Setting::new(
        "cluster-replica-validity-factor",
        Node,
        Integer(0, INT_MAX),
        "10",
        "Bound on the lag of a replica that may be promoted.",
    )
    .alias("cluster-slave-validity-factor")
    .compatibility_only(),
    Setting::new("replicaof", Node, Text, "", "Master to replicate from. A node cannot be a Redis replica.")
        .alias("slaveof")
        .compatibility_only(),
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
    .compatibility_only(),
    Setting::new(
        "enable-protected-configs",
        Node,
        Choice(&["no", "yes", "local"]),
        "no",
        "Which clients may change protected settings.",
    )
    .compatibility_only(),
];
