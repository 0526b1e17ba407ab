//! The replicated, cluster-wide settings. Names and aliases must be unique, and defaults valid.

use super::Scope::Cluster;
use super::Setting;
use super::kind::Kind::{
    Choice, Events, Integer, Memory, MemoryOrPercent, OutputLimits, Percentiles, SavePoints, Secret, Switch,
};

const INT_MIN: i64 = i32::MIN as i64;
const INT_MAX: i64 = i32::MAX as i64;

pub(super) const SETTINGS: &[Setting] = &[
    Setting::new(
        "maxmemory",
        Cluster,
        Memory(0, i64::MAX),
        "0",
        "Memory limit for data. Above it, keys are evicted or commands that add data are rejected. 0: only the memory ceiling applies.",
    ),
    Setting::new(
        "maxmemory-policy",
        Cluster,
        Choice(&[
            "volatile-lru",
            "volatile-lfu",
            "volatile-random",
            "volatile-ttl",
            "allkeys-lru",
            "allkeys-lfu",
            "allkeys-random",
            "noeviction",
        ]),
        "noeviction",
        "Eviction policy at the memory limit.",
    ),
    Setting::new(
        "maxmemory-samples",
        Cluster,
        Integer(1, INT_MAX),
        "5",
        "Keys sampled per eviction. Values above 64 count as 64.",
    ),
    Setting::new("maxmemory-eviction-tenacity", Cluster, Integer(0, 100), "10", "Effort spent on eviction.")
        .compatibility_only(),
    Setting::new(
        "maxmemory-clients",
        Cluster,
        MemoryOrPercent,
        "0",
        "Memory limit for the clients of each node, in bytes or as a percentage of `maxmemory`. The largest clients are disconnected first. 0 leaves only the node's own limit.",
    ),
    Setting::new(
        "notify-keyspace-events",
        Cluster,
        Events,
        "",
        "Classes of keyspace notifications to publish, with the same letters as in Redis.",
    ),
    Setting::new(
        "proto-max-bulk-len",
        Cluster,
        Memory(1 << 20, i64::MAX),
        "512mb",
        "Maximum size of an argument or a string value.",
    ),
    Setting::new(
        "client-query-buffer-limit",
        Cluster,
        Memory(1 << 20, i64::MAX),
        "1gb",
        "Per-client limit on an incomplete request, and on a transaction's queued commands and watched keys.",
    ),
    Setting::new(
        "client-output-buffer-limit",
        Cluster,
        OutputLimits,
        "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60",
        "Limits on unread replies, per client class, above which the client is disconnected.",
    ),
    Setting::new(
        "maxclients",
        Cluster,
        Integer(1, 4_294_967_295),
        "10000",
        "Maximum client connections per node.",
    ),
    Setting::new(
        "timeout",
        Cluster,
        Integer(0, INT_MAX),
        "0",
        "Seconds after which an idle connection is closed. 0: never.",
    ),
    Setting::new(
        "tcp-keepalive",
        Cluster,
        Integer(0, INT_MAX),
        "300",
        "Seconds between TCP keepalive probes to clients. 0: off.",
    ),
    Setting::new(
        "requirepass",
        Cluster,
        Secret,
        "",
        "Password of the default user; empty: none. `CONFIG GET` shows it only by its exact name.",
    ),
    Setting::new(
        "first-auth-placed",
        Cluster,
        Switch,
        "no",
        "Whether `requirepass-file` has been applied, which happens once. While this is `no`, the next node that \
         starts with that file sets the password, unless one is already set.",
    ),
    Setting::new("masterauth", Cluster, Secret, "", "Password for a Redis master.").compatibility_only(),
    Setting::new("masteruser", Cluster, Secret, "", "User for a Redis master.").compatibility_only(),
    Setting::new(
        "slowlog-log-slower-than",
        Cluster,
        Integer(-1, i64::MAX),
        "10000",
        "Slow log threshold in microseconds. -1: off; 0: log every command.",
    ),
    Setting::new("slowlog-max-len", Cluster, Integer(0, i64::MAX), "128", "Maximum entries in the slow log."),
    Setting::new(
        "latency-monitor-threshold",
        Cluster,
        Integer(0, i64::MAX),
        "0",
        "Milliseconds from which a command, expiry cycle or eviction cycle is a latency spike (`LATENCY LATEST`). 0: off.",
    ),
    Setting::new(
        "latency-tracking",
        Cluster,
        Switch,
        "yes",
        "Collect per-command latency (`INFO latencystats`, `LATENCY HISTOGRAM`).",
    ),
    Setting::new(
        "latency-tracking-info-percentiles",
        Cluster,
        Percentiles,
        "50 99 99.9",
        "Latency percentiles shown by `INFO latencystats`.",
    ),
    Setting::new(
        "hash-max-listpack-entries",
        Cluster,
        Integer(0, i64::MAX),
        "512",
        "Maximum fields in a listpack-encoded hash.",
    )
    .alias("hash-max-ziplist-entries"),
    Setting::new(
        "hash-max-listpack-value",
        Cluster,
        Memory(0, i64::MAX),
        "64",
        "Maximum size of a field or value in a listpack-encoded hash.",
    )
    .alias("hash-max-ziplist-value"),
    Setting::new(
        "list-max-listpack-size",
        Cluster,
        Integer(INT_MIN, INT_MAX),
        "-2",
        "Size of a list node: a number of elements, or a size class if negative.",
    )
    .alias("list-max-ziplist-size"),
    Setting::new(
        "list-compress-depth",
        Cluster,
        Integer(0, INT_MAX),
        "0",
        "Uncompressed nodes at each end of a list.",
    )
    .compatibility_only(),
    Setting::new(
        "set-max-intset-entries",
        Cluster,
        Integer(0, i64::MAX),
        "512",
        "Maximum members in an intset-encoded set.",
    ),
    Setting::new(
        "set-max-listpack-entries",
        Cluster,
        Integer(0, i64::MAX),
        "128",
        "Maximum members in a listpack-encoded set.",
    ),
    Setting::new(
        "set-max-listpack-value",
        Cluster,
        Memory(0, i64::MAX),
        "64",
        "Maximum size of a member in a listpack-encoded set.",
    ),
    Setting::new(
        "zset-max-listpack-entries",
        Cluster,
        Integer(0, i64::MAX),
        "128",
        "Maximum members in a listpack-encoded sorted set.",
    )
    .alias("zset-max-ziplist-entries"),
    Setting::new(
        "zset-max-listpack-value",
        Cluster,
        Memory(0, i64::MAX),
        "64",
        "Maximum size of a member in a listpack-encoded sorted set.",
    )
    .alias("zset-max-ziplist-value"),
    Setting::new(
        "hll-sparse-max-bytes",
        Cluster,
        Memory(0, i64::MAX),
        "3000",
        "Maximum size of a sparse HyperLogLog.",
    ),
    Setting::new(
        "stream-node-max-bytes",
        Cluster,
        Memory(0, i64::MAX),
        "4096",
        "Maximum size of a stream node. 0: the built-in limit of 1mb.",
    ),
    Setting::new(
        "stream-node-max-entries",
        Cluster,
        Integer(0, i64::MAX),
        "100",
        "Maximum entries in a stream node. 0: no limit.",
    ),
    Setting::new(
        "busy-reply-threshold",
        Cluster,
        Integer(0, i64::MAX),
        "5000",
        "Milliseconds after which Redis reports a script as busy. Quorate uses `script-max-steps` instead.",
    )
    .alias("lua-time-limit")
    .compatibility_only(),
    Setting::new(
        "lazyfree-lazy-eviction",
        Cluster,
        Switch,
        "no",
        "Free evicted values in the background. Quorate decides by their size.",
    )
    .compatibility_only(),
    Setting::new(
        "lazyfree-lazy-expire",
        Cluster,
        Switch,
        "no",
        "Free expired values in the background. Quorate decides by their size.",
    )
    .compatibility_only(),
    Setting::new(
        "lazyfree-lazy-server-del",
        Cluster,
        Switch,
        "no",
        "Free replaced values in the background. Quorate decides by their size.",
    )
    .compatibility_only(),
    Setting::new(
        "lazyfree-lazy-user-del",
        Cluster,
        Switch,
        "no",
        "Make `DEL` free values in the background. Quorate decides by their size.",
    )
    .compatibility_only(),
    Setting::new(
        "lazyfree-lazy-user-flush",
        Cluster,
        Switch,
        "no",
        "Make `FLUSHALL` free values in the background. Quorate decides by their size.",
    )
    .compatibility_only(),
    Setting::new(
        "active-expire-effort",
        Cluster,
        Integer(1, 10),
        "1",
        "Effort spent searching for expired keys. Quorate uses an expiry index.",
    )
    .compatibility_only(),
    Setting::new(
        "lfu-log-factor",
        Cluster,
        Integer(0, INT_MAX),
        "10",
        "Logarithmic factor of the LFU counter; higher values saturate later.",
    ),
    Setting::new(
        "lfu-decay-time",
        Cluster,
        Integer(0, INT_MAX),
        "1",
        "Minutes after which a key's LFU counter decays.",
    ),
    Setting::new("hz", Cluster, Integer(0, INT_MAX), "10", "Frequency of Redis' background tasks.")
        .compatibility_only(),
    Setting::new("dynamic-hz", Cluster, Switch, "yes", "Scale `hz` with the number of clients.")
        .compatibility_only(),
    Setting::new("activerehashing", Cluster, Switch, "yes", "Rehash tables in the background.")
        .compatibility_only(),
    Setting::new("activedefrag", Cluster, Switch, "no", "Defragment memory in the background.")
        .compatibility_only(),
    Setting::new(
        "save",
        Cluster,
        SavePoints,
        "",
        "RDB save points. Quorate writes a log instead, whose size triggers snapshots.",
    )
    .compatibility_only(),
    Setting::new("appendonly", Cluster, Switch, "no", "Enable the AOF. Quorate always writes its Raft log.")
        .compatibility_only(),
    Setting::new(
        "appendfsync",
        Cluster,
        Choice(&["everysec", "always", "no"]),
        "everysec",
        "AOF fsync policy. The setting `acknowledge` decides whether Quorate fsyncs before it replies.",
    )
    .compatibility_only(),
    Setting::new(
        "no-appendfsync-on-rewrite",
        Cluster,
        Switch,
        "no",
        "Skip fsync during a snapshot. Quorate never does.",
    )
    .compatibility_only(),
    Setting::new(
        "auto-aof-rewrite-percentage",
        Cluster,
        Integer(0, INT_MAX),
        "100",
        "AOF growth that triggers a rewrite.",
    )
    .compatibility_only(),
    Setting::new(
        "auto-aof-rewrite-min-size",
        Cluster,
        Memory(0, i64::MAX),
        "64mb",
        "Minimum AOF size for a rewrite.",
    )
    .compatibility_only(),
    Setting::new("aof-use-rdb-preamble", Cluster, Switch, "yes", "Start the AOF in RDB format.")
        .compatibility_only(),
    Setting::new("aof-load-truncated", Cluster, Switch, "yes", "Load a truncated AOF.").compatibility_only(),
    Setting::new(
        "aof-rewrite-incremental-fsync",
        Cluster,
        Switch,
        "yes",
        "Incremental fsync during an AOF rewrite.",
    )
    .compatibility_only(),
    Setting::new("aof-timestamp-enabled", Cluster, Switch, "no", "Write timestamps to the AOF.")
        .compatibility_only(),
    Setting::new("rdbcompression", Cluster, Switch, "yes", "Compress RDB files.").compatibility_only(),
    Setting::new(
        "rdb-save-incremental-fsync",
        Cluster,
        Switch,
        "yes",
        "Incremental fsync during an RDB save.",
    )
    .compatibility_only(),
    Setting::new("rdb-del-sync-files", Cluster, Switch, "no", "Delete RDB files made for replicas.")
        .compatibility_only(),
    Setting::new(
        "stop-writes-on-bgsave-error",
        Cluster,
        Switch,
        "yes",
        "Reject writes after a failed RDB save.",
    )
    .compatibility_only(),
    Setting::new(
        "sanitize-dump-payload",
        Cluster,
        Choice(&["no", "yes", "clients"]),
        "no",
        "Depth of `RESTORE` payload validation.",
    )
    .compatibility_only(),
    Setting::new(
        "tracking-table-max-keys",
        Cluster,
        Integer(0, i64::MAX),
        "1000000",
        "Maximum keys that each node tracks for client-side caching; 0 leaves only the memory limit.",
    ),
    Setting::new(
        "acllog-max-len",
        Cluster,
        Integer(0, i64::MAX),
        "128",
        "Maximum entries in each node's `ACL LOG`.",
    ),
    Setting::new(
        "acl-pubsub-default",
        Cluster,
        Choice(&["allchannels", "resetchannels"]),
        "resetchannels",
        "Pub/Sub channel permissions of a new user.",
    ),
    Setting::new(
        "min-replicas-to-write",
        Cluster,
        Integer(0, INT_MAX),
        "0",
        "Replicas that Redis needs to accept writes. Quorate always needs a quorum.",
    )
    .alias("min-slaves-to-write")
    .compatibility_only(),
    Setting::new(
        "min-replicas-max-lag",
        Cluster,
        Integer(0, INT_MAX),
        "10",
        "Lag in seconds above which Redis does not count a replica.",
    )
    .alias("min-slaves-max-lag")
    .compatibility_only(),
    Setting::new(
        "repl-backlog-size",
        Cluster,
        Memory(1, i64::MAX),
        "1mb",
        "Backlog kept for the partial resync of a Redis replica.",
    ),
    Setting::new(
        "repl-backlog-ttl",
        Cluster,
        Integer(0, i64::MAX),
        "3600",
        "Seconds for which a disconnected Redis replica can resync partially. 0: no limit.",
    ),
    Setting::new("repl-timeout", Cluster, Integer(1, INT_MAX), "60", "Replication timeout in seconds.")
        .compatibility_only(),
    Setting::new(
        "repl-ping-replica-period",
        Cluster,
        Integer(1, INT_MAX),
        "10",
        "Seconds between pings to replicas.",
    )
    .alias("repl-ping-slave-period")
    .compatibility_only(),
    Setting::new("repl-diskless-sync", Cluster, Switch, "yes", "Send RDB data to replicas without a file.")
        .compatibility_only(),
    Setting::new(
        "repl-diskless-sync-delay",
        Cluster,
        Integer(0, INT_MAX),
        "5",
        "Seconds to wait for more replicas.",
    )
    .compatibility_only(),
    Setting::new("repl-disable-tcp-nodelay", Cluster, Switch, "no", "Disable TCP_NODELAY to replicas.")
        .compatibility_only(),
    Setting::new(
        "replica-serve-stale-data",
        Cluster,
        Switch,
        "yes",
        "Let a disconnected Redis replica serve reads. Quorate uses `read-mode`.",
    )
    .alias("slave-serve-stale-data")
    .compatibility_only(),
    Setting::new(
        "replica-read-only",
        Cluster,
        Switch,
        "yes",
        "Make Redis replicas reject writes. Every Quorate node accepts writes.",
    )
    .alias("slave-read-only")
    .compatibility_only(),
    Setting::new(
        "replica-priority",
        Cluster,
        Integer(0, INT_MAX),
        "100",
        "Priority of a Redis replica in a failover.",
    )
    .alias("slave-priority")
    .compatibility_only(),
    Setting::new("replica-lazy-flush", Cluster, Switch, "no", "Flush a Redis replica in the background.")
        .alias("slave-lazy-flush")
        .compatibility_only(),
    Setting::new("replica-ignore-maxmemory", Cluster, Switch, "yes", "Disable eviction on a Redis replica.")
        .alias("slave-ignore-maxmemory")
        .compatibility_only(),
    Setting::new(
        "shutdown-timeout",
        Cluster,
        Integer(0, INT_MAX),
        "10",
        "Seconds that Redis waits for replicas at shutdown.",
    )
    .compatibility_only(),
    Setting::new("crash-log-enabled", Cluster, Switch, "yes", "Write a crash report.").compatibility_only(),
    Setting::new("crash-memcheck-enabled", Cluster, Switch, "yes", "Test memory after a crash.")
        .compatibility_only(),
    Setting::new("jemalloc-bg-thread", Cluster, Switch, "yes", "Enable jemalloc's background thread.")
        .compatibility_only(),
    Setting::new(
        "protected-mode",
        Cluster,
        Switch,
        "yes",
        "Refuse connections from other hosts while no password is set.",
    ),
];
