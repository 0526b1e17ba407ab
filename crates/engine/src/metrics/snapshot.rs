//! One node's metrics at one moment.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{ElectionCause, Event, Histogram};
use crate::membership::admin::NodeReport;

/// One node's metrics, and its view of the cluster. Counters start at 0 when the node starts.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct NodeMetrics {
    /// The node's ID, or 0 until it has formed or joined a cluster.
    pub node: u64,
    /// Cluster time, in milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// Version, readiness, term, leader, log positions, keys and clients.
    pub report: NodeReport,
    /// The highest commit index that the node knows.
    pub committed: u64,
    /// The term, leader and index of the last entry on the node's disk.
    pub last_entry: Option<(u64, u64, u64)>,
    /// Whether the node is a voter.
    pub voter: bool,
    /// The number of voters.
    pub voters: u64,
    /// Voters that respond, including this node.
    pub voters_reachable: u64,
    /// The number in `voters-file`, or 0 without one.
    pub voters_wanted: u64,
    /// Why the voters cannot be changed to that number, as far as the node knows; otherwise empty.
    pub voters_obstacle: String,
    /// Voters that can still fail or stop before the cluster loses its quorum. A voter that lags or is not ready counts
    /// as failed.
    pub failures_tolerated: u64,
    /// The setting `election`, in milliseconds.
    pub election_ms: u64,
    /// The other members, by node ID.
    pub peers: BTreeMap<u64, PeerMetrics>,
    /// How many milliseconds each voter's wall clock is ahead of cluster time, by node ID.
    pub clocks_ahead_ms: BTreeMap<u64, i64>,
    /// New leaders that the node has seen.
    pub leader_changes: u64,
    /// Elections that the node has won.
    pub elections_won: BTreeMap<ElectionCause, u64>,
    /// The latest events, oldest first.
    pub events: Vec<Event>,
    /// Latencies since the node started.
    pub latency: Latencies,
    /// Latencies of the last 20 to 25 seconds.
    pub recent: Latencies,
    /// How long the running fsync probe has taken so far, in milliseconds. It grows while the disk hangs.
    pub fsync_pending_ms: u64,
    /// The data volume, once it has been measured.
    pub disk: Option<DiskMetrics>,
    /// A file in the data directory that was deleted or moved, and that the next start needs.
    pub missing_file: Option<String>,
    /// Members that have applied writes which the cluster has lost, by node ID, each with its last such entry.
    pub lost_writes: BTreeMap<u64, u64>,
    /// Whether apply is paused at the memory limit.
    pub apply_paused: bool,
    /// Memory and its limits.
    pub memory: MemoryMetrics,
    /// Commands executed for the node's clients. `CONFIG RESETSTAT` resets it.
    pub commands: u64,
    /// Error replies to the node's clients. `CONFIG RESETSTAT` resets it.
    pub error_replies: u64,
    /// Calls of Redis commands that Quorate does not support, by name. `CONFIG RESETSTAT` resets them.
    pub unsupported_commands: BTreeMap<String, u64>,
    /// Scripts of the node's clients that were aborted at a limit.
    pub script_aborts: u64,
    /// Lease reads that needed no read index. The reads of one pipeline count as one.
    pub lease_reads_local: u64,
    /// Lease reads that requested a read index: the node had no lease, or a pending write could affect them.
    pub lease_reads_fallback: u64,
    /// The node's clients that wait in a blocking command.
    pub blocked_clients: u64,
    /// The node's clients that have a Pub/Sub subscription.
    pub subscribers: u64,
}

/// Another member, as seen by pings once a second.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct PeerMetrics {
    /// Whether it is a voter.
    pub voter: bool,
    /// Whether it has replied within the last three seconds.
    pub reachable: bool,
    /// Milliseconds since its last reply, or since this node learned of it if it never replied.
    pub last_contact_ms: u64,
    /// Milliseconds since this node learned of it.
    pub known_ms: u64,
    /// Entries that this node had applied and the peer had not, at its last reply.
    pub lag_entries: u64,
    /// How many milliseconds earlier this node had applied the oldest of those entries. The resolution is a second.
    pub lag_ms: u64,
    /// The age of its copy: like `lag_ms`, but it keeps growing while the peer is unreachable and misses writes.
    pub copy_age_ms: u64,
    /// Whether it is a learner in a site without voters.
    pub standby: bool,
}

/// The latency histograms of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Latencies {
    /// Commands, including their wait for replication or a read index, by class: `read`, `write`, `transaction` and
    /// `script`. Blocking commands and connection commands are not included.
    pub commands: BTreeMap<String, Histogram>,
    /// This node's write batches, from sending one to the leader until this node starts to apply it.
    pub commit: Histogram,
    /// The write and fsync of each group commit of the log, or of a probe while the log is idle.
    pub fsync: Histogram,
    /// Applying the entries that were committed together.
    pub apply: Histogram,
    /// Obtaining a read index from the leader, and applying the log up to it.
    pub read_index: Histogram,
    /// Writing a snapshot.
    pub snapshot_write: Histogram,
    /// Loading a snapshot, at startup or from the leader.
    pub snapshot_install: Histogram,
    /// Pings, by the peer's node ID. A ping touches no disk.
    pub round_trip: BTreeMap<u64, Histogram>,
}

impl Latencies {
    /// Returns the observations that were added after `earlier` was copied.
    #[must_use]
    pub fn since(&self, earlier: &Latencies) -> Latencies {
        Latencies {
            commands: each_since(&self.commands, &earlier.commands),
            commit: self.commit.since(&earlier.commit),
            fsync: self.fsync.since(&earlier.fsync),
            apply: self.apply.since(&earlier.apply),
            read_index: self.read_index.since(&earlier.read_index),
            snapshot_write: self.snapshot_write.since(&earlier.snapshot_write),
            snapshot_install: self.snapshot_install.since(&earlier.snapshot_install),
            round_trip: each_since(&self.round_trip, &earlier.round_trip),
        }
    }
}

fn each_since<K: Ord + Clone>(
    now: &BTreeMap<K, Histogram>,
    earlier: &BTreeMap<K, Histogram>,
) -> BTreeMap<K, Histogram> {
    let empty = Histogram::default();
    now.iter().map(|(key, now)| (key.clone(), now.since(earlier.get(key).unwrap_or(&empty)))).collect()
}

/// The volume that holds the data directory, measured every five seconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct DiskMetrics {
    /// Its size.
    pub size_bytes: u64,
    /// Its free space.
    pub free_bytes: u64,
    /// The part of the free space that is reserved for the next snapshot.
    pub reserved_bytes: u64,
    /// Whether the node rejects writes for lack of space.
    pub full: bool,
}

/// A node's memory and its limits. A limit of 0 means that there is none, or that it is not known yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct MemoryMetrics {
    /// The memory that counts against `limit_bytes`. From 90% on, the node lowers the memory ceiling.
    pub used_bytes: u64,
    /// The tightest of `process-memory-max`, the cgroup's limit and the host's memory.
    pub limit_bytes: u64,
    /// The size of the data that the voters' memory allows. Compare it with [`NodeReport::memory_bytes`].
    pub ceiling_bytes: u64,
    /// The setting `maxmemory`.
    pub maxmemory_bytes: u64,
    /// The resident memory, by its use.
    pub parts: MemoryParts,
}

/// The parts of a node's resident memory, in bytes. Their sum exceeds it only if data is shared or was never written to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct MemoryParts {
    /// The accounted size of the data: `used_memory`.
    pub data: u64,
    /// The buffers of all clients.
    pub clients: u64,
    /// Log entries that are not written yet.
    pub log_backlog: u64,
    /// Written log entries that are still in memory.
    pub log_cache: u64,
    /// Cached scripts and libraries. A script's heap exists only while it runs.
    pub scripts: u64,
    /// Replaced values that a running snapshot still needs: the growth of the unaccounted memory since it began.
    pub snapshot_copies: u64,
    /// The archiver's buffers.
    pub archiver: u64,
    /// What the allocator holds beyond the live allocations.
    pub fragmentation: u64,
    /// The rest, such as code and stacks.
    pub process: u64,
}

impl MemoryParts {
    /// Returns the parts with their names.
    #[must_use]
    pub fn named(&self) -> Vec<(&'static str, u64)> {
        vec![
            ("data", self.data),
            ("clients", self.clients),
            ("log_backlog", self.log_backlog),
            ("log_cache", self.log_cache),
            ("scripts", self.scripts),
            ("snapshot_copies", self.snapshot_copies),
            ("archiver", self.archiver),
            ("fragmentation", self.fragmentation),
            ("process", self.process),
        ]
    }
}
