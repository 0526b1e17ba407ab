//! Startup check for a rolled-back or cloned data directory.
//!
//! A node that starts on a restored disk image, or on a copy of a host, has forgotten votes and acknowledged entries.
//! It also reuses an incarnation, so its writes would be dropped as duplicates. Nothing in the directory reveals this,
//! so the node queries its peers before it uses its identity.
//!
//! ```text
//! start ── query ──┬─ no peer knows more than the directory ────────────── continue
//!                 ├─ a peer has seen this or a later incarnation ───────┬─ quarantine the data and rejoin
//!                 ├─ the node acknowledged a longer log to the leader ──┘
//!                 ├─ the node has forgotten a vote ────────────────────── record the vote again
//!                 ├─ its log may have lost committed entries ──────────── vote for no log without them
//!                 └─ a node with this identity is running ─────────────── wait for it to end, or give up
//! ```
//!
//! [`crate::parts::Bootstrap`] does the quarantining. Invariant: a copy never replaces a running node.
//!
//! Limit: peers remember only what they have seen since they started, and the incarnations that have written to the
//! log. If all nodes restart at once or are rolled back together, none knows more. A start that ends before this check
//! still counts as an incarnation, so later starts may be caught only by the length of their log. A node that
//! passes for lack of replies stops once the log reveals the later start (`parts::catch_up`).

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_mutations::Mutation;
use quorate_raft::{LeaderId, LogId, NodeId, PeerIdentity, Raft};
use quorate_settings::ClusterId;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::apply::shared::SharedState;
use crate::cluster::formation::Membership;
use crate::replication::peers::{HISTORY, Peers};

/// A peer whose host is down delays the start by this long.
const RPC_TIMEOUT: Duration = Duration::from_secs(1);
/// Connections of a host that lost power are closed well within this time.
const DUPLICATE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// A starting node's query: the identity in its data directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HistoryQuery {
    pub(crate) cluster: ClusterId,
    /// Its id.
    pub(crate) node: u64,
}

/// A peer's knowledge of the starting node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeHistory {
    /// The highest incarnation that the peer has seen; 0 if none.
    pub(crate) incarnation: u64,
    /// Whether a node with that identity is running.
    pub(crate) is_there: bool,
    /// If the peer is the leader: the index of the last entry that the node acknowledged as durable.
    pub(crate) confirmed: u64,
    /// The term and node of that entry's leader.
    pub(crate) confirmed_of: (u64, u64),
    /// The peer's term.
    pub(crate) term: u64,
    /// The node's last known vote, as term and candidate: for the peer, or for itself when it requested the peer's
    /// vote.
    pub(crate) voted: (u64, u64),
    /// The last entry that is known to be committed, by term, node and index.
    pub(crate) committed: (u64, u64, u64),
}

/// The result of the check.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct CheckResult {
    /// Why the data must not be used, if so.
    pub(crate) lost: Option<String>,
    /// The node's last vote that peers remember.
    pub(crate) vote: LeaderId,
    /// The last entry that peers know to be committed. This node's log may have lost it.
    pub(crate) committed: Option<LogId>,
}

/// The end of the local log, and the local term.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LocalLog {
    /// The last entry of its log, or that its snapshot covers.
    pub(crate) last: LogId,
    /// The last term in which it voted. Entries that a leader of an earlier term knows may have been overwritten.
    pub(crate) term: u64,
}

/// Queries all peers about `me`. Must run before any peer has seen this incarnation.
///
/// # Errors
/// Another process with this identity keeps running.
pub(crate) async fn check(
    membership: &Membership,
    peers: &Peers,
    me: PeerIdentity,
    local: LocalLog,
    report: impl Fn(String),
) -> io::Result<CheckResult> {
    let start = HistoryQuery { cluster: me.cluster, node: me.node.0 };
    let addresses: Vec<&String> = match membership {
        // Includes its own address: a copy may run at another one.
        Membership::Static { peers, .. } => peers.values().collect(),
        Membership::Join { through, .. } => through.iter().collect(),
    };
    let began = Instant::now();
    let mut replies = Vec::new();
    loop {
        let queries = addresses
            .iter()
            .map(|place| peers.call_address::<NodeHistory>(place, HISTORY, &start, RPC_TIMEOUT));
        // A peer that is unreachable, or also starting, knows nothing.
        let now: Vec<NodeHistory> = join_all(queries).await.into_iter().flatten().collect();
        let is_there = now.iter().any(|past| past.is_there);
        // Keep earlier replies: a peer may not reply again.
        replies.extend(now);
        if !is_there {
            let latest_seen = replies.iter().map(|past| past.incarnation).max().unwrap_or_default();
            let older = (latest_seen >= me.incarnation).then(|| {
                format!(
                    "the data directory is an older copy: its last recorded start is number {}, but other \
                     nodes have seen start {latest_seen} of this node",
                    me.incarnation.saturating_sub(1)
                )
            });
            let votes = replies.iter().map(|past| LeaderId { term: past.voted.0, node: past.voted.1 });
            let vote = votes.max().unwrap_or_default();
            let lost = older.or_else(|| lost_tail(&replies, local)).filter(|_| !Mutation::OldDisk.is_on());
            return Ok(CheckResult { lost, vote, committed: last_committed(&replies) });
        }
        if began.elapsed() > DUPLICATE_TIMEOUT {
            let why = "the data directory was cloned; stop one of the two processes. If quorate doctor shows that the \
                 cluster is healthy without this one, move its directory away to start it as a new node";
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, why));
        }
        report(format!("another process is running as node {}", me.node));
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}

/// Checks whether a leader has counted on entries that this log has lost. They may be acknowledged, and a vote based on
/// this log could discard them.
fn lost_tail(replies: &[NodeHistory], LocalLog { last, term }: LocalLog) -> Option<String> {
    let entry = |past: &NodeHistory| LogId::new(past.confirmed_of.0, past.confirmed_of.1, past.confirmed);
    let mut confirmed = replies.iter().filter(|past| past.term >= term).map(entry);
    // A rolled-back log may be just as long, with entries that were overwritten since.
    confirmed.find(|entry| entry.index > last.index || *entry > last).map(|confirmed| {
        let (confirmed, last) = (describe(confirmed), describe(last));
        format!(
            "the end of the log is lost: this node acknowledged entry {confirmed} to the leader, but its \
             log ends at {last}"
        )
    })
}

fn describe(entry: LogId) -> String {
    format!("{} of term {}", entry.index, entry.leader.term)
}

/// Returns the last entry that any peer knows to be committed.
fn last_committed(replies: &[NodeHistory]) -> Option<LogId> {
    let known = replies.iter().map(|past| past.committed).filter(|entry| *entry != (0, 0, 0));
    known.max().map(|(term, node, index)| LogId::new(term, node, index))
}

/// Replies to a starting node's query. `running` is set once this node has an identity.
pub(crate) fn history_of(
    peers: &Peers,
    running: Option<(&Raft, &SharedState)>,
    warned_of_clone: &AtomicBool,
    start: &HistoryQuery,
) -> NodeHistory {
    let transport = peers.transport();
    let (me, node) = (transport.identity(), NodeId(start.node));
    if start.cluster != me.cluster {
        return NodeHistory::default();
    }
    let is_me = me.node == node;
    if is_me && !warned_of_clone.swap(true, Ordering::Relaxed) {
        tracing::warn!("rejected another process that runs with a copy of this node's data directory");
    }
    let wrote =
        running.map_or(0, |(_, shared)| shared.read(|replicated| replicated.origins.incarnation(node)));
    let metrics = running.map(|(raft, _)| raft.metrics());
    let vote = running.and_then(|(raft, _)| raft.last_vote_of(node)).unwrap_or_default();
    // An entry that was committed from memory may rightly be missing from every disk.
    let committed = running.and_then(|(raft, _)| raft.durable_commit()).unwrap_or_default();
    // Only a leader has replication progress.
    let confirmed = metrics.as_ref().and_then(|metrics| *metrics.replication.get(&node)?);
    NodeHistory {
        incarnation: wrote.max(transport.last_incarnation(node)),
        is_there: is_me || transport.is_connected(node),
        confirmed: confirmed.map_or(0, |id| id.index),
        confirmed_of: confirmed.map_or((0, 0), |id| (id.leader.term, id.leader.node)),
        term: metrics.map_or(0, |metrics| metrics.term),
        voted: (vote.term, vote.node),
        committed: (committed.leader.term, committed.leader.node, committed.index),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::SystemClock;
    use crate::cluster::tests::single_node;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_starting_node_learns_the_last_committed_entry() {
        let node = single_node(SystemClock).await;
        let source = &node.inner.replication.get().expect("it serves").read_index_source();
        let committed = source.raft.committed();
        assert!(committed.is_some());

        let cluster = source.peers.transport().identity().cluster;
        let running = Some((&source.raft, &*source.shared));
        let past =
            history_of(&source.peers, running, &AtomicBool::default(), &HistoryQuery { cluster, node: 9 });
        assert!(last_committed(&[NodeHistory::default(), past, NodeHistory::default()]) >= committed);
        assert_eq!(last_committed(&[NodeHistory::default()]), None, "a starting peer knows none");
        node.kill().await;
    }

    #[test]
    fn a_log_is_compared_with_the_entries_that_it_has_acknowledged() {
        let mine = LocalLog { last: LogId::new(3, 1, 10), term: 3 };
        let leader = |confirmed, term| NodeHistory { confirmed, term, ..NodeHistory::default() };
        assert_eq!(lost_tail(&[], mine), None);
        assert_eq!(lost_tail(&[leader(10, 3), NodeHistory::default()], mine), None);
        assert!(
            lost_tail(&[NodeHistory::default(), leader(11, 3)], mine)
                .is_some_and(|why| why.contains("ends at 10"))
        );
        assert_eq!(lost_tail(&[leader(12, 2)], mine), None, "what that leader knew may have been replaced");
        let of = |confirmed_of| NodeHistory { confirmed_of, ..leader(9, 4) };
        assert_eq!(lost_tail(&[of((3, 1))], mine), None);
        assert!(lost_tail(&[of((4, 2))], mine).is_some(), "a longer log of an earlier leader");
    }
}
