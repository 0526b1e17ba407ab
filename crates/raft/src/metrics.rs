//! Raft's observable state, as plain values.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_storage::{LogId, NodeId, Vote};

use crate::Fault;

/// This node's view of the leadership.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// Raft term.
    pub term: u64,
    /// The leader of the term, if one is known to have won.
    pub leader: Option<NodeId>,
    /// Whether this node is the leader. Only a read index proves that it still is.
    pub leader_is_me: bool,
}

/// A node's Raft role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Receives the log but does not vote.
    #[default]
    Learner,
    /// Votes, and follows a leader or waits for one.
    Follower,
    /// Requests votes.
    Candidate,
    /// Accepts proposals.
    Leader,
    /// Raft has stopped.
    Stopped,
}

/// A snapshot of the state of Raft on this node. Positions are `None` while there is none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metrics {
    /// This node.
    pub node: NodeId,
    /// Current term.
    pub term: u64,
    /// The current vote, which may not be durable yet.
    pub vote: Vote,
    /// The last vote that this process has made durable.
    pub durable_vote: Option<Vote>,
    /// The node's role.
    pub role: Role,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// Index of the last entry in this node's log.
    pub last_log: Option<u64>,
    /// The last entry that this node knows to be committed and has itself.
    pub committed: Option<LogId>,
    /// The last applied entry. It may be durable only on other nodes so far.
    pub applied: Option<LogId>,
    /// The end of the durable prefix, in the log or in a snapshot.
    pub durable: Option<LogId>,
    /// The last entry that the latest snapshot includes.
    pub snapshot: Option<LogId>,
    /// Snapshot statistics.
    pub snapshots: SnapshotStats,
    /// The last entry removed from the log.
    pub purged: Option<LogId>,
    /// On the leader: the last entry that each node is known to have on disk.
    pub replication: BTreeMap<NodeId, Option<LogId>>,
    /// On the leader: the time since each other node last responded.
    pub since_response: BTreeMap<NodeId, Option<Duration>>,
    /// On the leader: the time since a quorum last confirmed it; `None` before the first time.
    pub since_quorum_ack: Option<Duration>,
    /// Bytes of the entries in the log.
    pub log_bytes: u64,
    /// This node's log is out of space and no more can be freed: reject proposals that add data until it clears.
    pub disk_full: bool,
    /// The largest entry that this node's volume can hold, once the volume has been measured.
    pub entry_bytes_max: Option<u64>,
    /// On the leader: the nodes whose last response reported a full disk.
    pub full_peers: BTreeSet<NodeId>,
    /// Why Raft has stopped on this node, if it has.
    pub error: Option<Fault>,
}

/// The space that the log of a full disk can borrow from the snapshot reserve, for entries that free data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FullDisk {
    /// Bytes of entries that fit. A snapshot of an empty state fits after them.
    pub spare_bytes: u64,
    /// The log's low-water mark: a margin that suits its engine and its segment size.
    pub low_water_bytes: u64,
}

/// Statistics of the snapshots that this node writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotStats {
    /// One is being written.
    pub is_running: bool,
    /// The last attempt failed.
    pub has_failed: bool,
    /// Finished since the start.
    pub written: u64,
    /// Cluster time of the newest stored snapshot, written or received, in milliseconds since the Unix epoch; 0 if
    /// there is none.
    pub newest_ms: u64,
}

impl Metrics {
    /// Returns whether to reject proposals because this node's disk is full, or no majority of voters has free space.
    #[must_use]
    pub fn is_full(&self, members: &crate::Members) -> bool {
        let has_room = |node: &&NodeId| !self.full_peers.contains(node);
        let can_write = |set: &BTreeSet<NodeId>| set.iter().filter(has_room).count() > set.len() / 2;
        self.disk_full || !members.voters.iter().all(can_write)
    }

    /// On the leader: returns the last entry that `node` is known to have.
    pub(crate) fn matched(&self, node: NodeId) -> Option<LogId> {
        *self.replication.get(&node)?
    }

    /// On the leader: returns the time since `node` last responded.
    pub(crate) fn responded(&self, node: NodeId) -> Option<Duration> {
        *self.since_response.get(&node)?
    }
}
