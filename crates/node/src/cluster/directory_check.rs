//! What the others know of this node's past that its data directory does not say.
//!
//! A directory can be put back from an image of the disk, or copied together with its host. What starts on it has
//! forgotten how it voted, and which entries it had confirmed; its next start has a number that others have heard
//! before, and they take its writes for repetitions. Nothing in the directory tells, so a node asks the others before
//! it says who it is.
//!
//! ```text
//! starts ── asks ──┬─ nobody knows more than its data ───────────────── goes on
//!                  ├─ somebody has heard of this start, or a later one ─┬─ sets its data aside, and joins anew
//!                  ├─ it had confirmed more of the log to the leader ───┘
//!                  ├─ it had voted for somebody, and forgotten it ──────── notes that vote again
//!                  ├─ entries are committed that its log may have lost ─── elects nobody without them
//!                  └─ a node with this identity is there ────────────── waits for its end, or gives up
//! ```
//!
//! What it leaves to others: setting data aside ([`crate::node::start`]). Invariant: a running node is never replaced
//! by a copy.
//!
//! Limit: others remember since they run, and who has written through its node. Where all start again at once, or were
//! put back together, nobody knows more. Nodes of version 0.1.0 are not asked: they have no answer.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_mutations::Mutation;
use quorate_raft::{LeaderId, LogId, NodeId, PeerIdentity, Raft};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::cluster::formation::Membership;
use crate::replication::peers::{HISTORY, Peers};
use crate::state::shared::SharedState;

/// How long a peer has for an answer. One whose host is off costs a start as much.
const RPC_TIMEOUT: Duration = Duration::from_secs(1);
/// Connections of a host that lost its power are closed well within this.
const DUPLICATE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before others are asked again.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// A node that starts says who its data directory says it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HistoryQuery {
    /// Its cluster's id in hexadecimal.
    pub(crate) cluster: String,
    /// Its id.
    pub(crate) node: u64,
}

/// What another one knows of that node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeHistory {
    /// The highest number of starts that it has heard of; 0 if of none.
    pub(crate) incarnation: u64,
    /// Whether a node with that identity is there.
    pub(crate) is_there: bool,
    /// If the one who answers leads: the last entry that the node had on its disk, and told it so.
    pub(crate) confirmed: u64,
    /// Who has proposed that entry, by term and node.
    pub(crate) confirmed_of: (u64, u64),
    /// Its term.
    pub(crate) term: u64,
    /// The last vote of the node that is known: its term, and for which node. It has voted for the one who answers, or
    /// for itself, when it asked that one for its vote.
    pub(crate) voted: (u64, u64),
    /// The last entry that is known to be committed, by term, node and index.
    pub(crate) committed: (u64, u64, u64),
}

/// What a node learns of its past.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct CheckResult {
    /// Why its data is not to be used, if so.
    pub(crate) lost: Option<String>,
    /// The last vote that others remember of it.
    pub(crate) vote: LeaderId,
    /// The last entry that others know to be committed. This node's log may have lost it.
    pub(crate) committed: Option<LogId>,
}

/// What the node's data says.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LocalLog {
    /// The last entry of its log, or that its snapshot covers.
    pub(crate) last: LogId,
    /// The last term in which it has voted. What a leader of an earlier one knows may have been replaced since.
    pub(crate) term: u64,
}

/// Asks all others what they know of `me`, which nobody must have heard of since this start.
///
/// # Errors
/// Another node with this identity stays.
pub(crate) async fn check(
    membership: &Membership,
    peers: &Peers,
    me: PeerIdentity,
    local: LocalLog,
    report: impl Fn(String),
) -> io::Result<CheckResult> {
    let start = HistoryQuery { cluster: format!("{:032x}", me.cluster), node: me.node.0 };
    let addresses: Vec<&String> = match membership {
        // Its own place as well: a copy may have been given another address.
        Membership::Static { peers, .. } => peers.values().collect(),
        Membership::Join { through, .. } => through.iter().collect(),
    };
    let began = Instant::now();
    let mut answers = Vec::new();
    loop {
        let asked = addresses
            .iter()
            .map(|place| peers.call_address::<NodeHistory>(place, HISTORY, &start, RPC_TIMEOUT));
        // Who cannot be reached, or is starting as well, knows nothing.
        let now: Vec<NodeHistory> = join_all(asked).await.into_iter().flatten().collect();
        let is_there = now.iter().any(|past| past.is_there);
        // Who is asked again may not answer any more.
        answers.extend(now);
        if !is_there {
            let heard = answers.iter().map(|past| past.incarnation).max().unwrap_or_default();
            let older = (heard >= me.incarnation).then(|| {
                format!(
                    "the data directory is an older copy: its last recorded start is number {}, but other \
                     nodes have seen start {heard} of this node",
                    me.incarnation.saturating_sub(1)
                )
            });
            let votes = answers.iter().map(|past| LeaderId { term: past.voted.0, node: past.voted.1 });
            let vote = votes.max().unwrap_or_default();
            let lost = older.or_else(|| lost_tail(&answers, local)).filter(|_| !Mutation::OldDisk.is_on());
            return Ok(CheckResult { lost, vote, committed: last_committed(&answers) });
        }
        if began.elapsed() > DUPLICATE_TIMEOUT {
            let why = "the data directory was cloned; stop one of the two processes, or start this one with an \
                 empty directory";
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, why));
        }
        report(format!("another process is running as node {}", me.node));
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}

/// Whether a leader has counted on entries that are not there any more: they may be acknowledged, and a vote on the
/// strength of this log could lose them.
fn lost_tail(answers: &[NodeHistory], LocalLog { last, term }: LocalLog) -> Option<String> {
    let entry = |past: &NodeHistory| LogId::new(past.confirmed_of.0, past.confirmed_of.1, past.confirmed);
    let mut confirmed = answers.iter().filter(|past| past.term >= term).map(entry);
    // An older log may be as long, with entries that have been replaced since.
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

/// The last entry that any of them knows to be committed.
fn last_committed(answers: &[NodeHistory]) -> Option<LogId> {
    let known = answers.iter().map(|past| past.committed).filter(|entry| *entry != (0, 0, 0));
    known.max().map(|(term, node, index)| LogId::new(term, node, index))
}

/// Answers a node that starts; `running` is there once this one knows who it is.
pub(crate) fn history_of(
    peers: &Peers,
    running: Option<(&Raft, &SharedState)>,
    warned_of_clone: &AtomicBool,
    start: &HistoryQuery,
) -> NodeHistory {
    let transport = peers.transport();
    let (me, node) = (transport.identity(), NodeId(start.node));
    if start.cluster != format!("{:032x}", me.cluster) {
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
    let committed = running.and_then(|(raft, _)| raft.committed()).unwrap_or_default();
    // There are none but on a leader.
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
    use std::net::TcpListener;
    use std::sync::Arc;

    use quorate_storage::disk::sim::SimDisk;

    use super::*;
    use crate::{Components, Node, NodeOptions};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_starting_node_learns_the_last_committed_entry() {
        let held = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = held.local_addr().expect("bound").to_string();
        drop(held);
        let membership = Membership::Static { number: 1, peers: [(1, address.clone())].into() };
        let components = Components { disk: Some(Arc::new(SimDisk::new(1))), ..Components::real() };
        let node = Node::start(NodeOptions::new("", membership, address), components).await.expect("a node");
        node.serving().await.expect("it serves");
        let source = &node.inner.running.get().expect("it serves").source;
        let committed = source.raft.committed();
        assert!(committed.is_some());

        let cluster = format!("{:032x}", source.peers.transport().identity().cluster);
        let running = Some((&source.raft, &*source.shared));
        let past =
            history_of(&source.peers, running, &AtomicBool::default(), &HistoryQuery { cluster, node: 9 });
        assert!(last_committed(&[NodeHistory::default(), past, NodeHistory::default()]) >= committed);
        assert_eq!(last_committed(&[NodeHistory::default()]), None, "version 0.1.0 says nothing of it");
        node.kill().await;
    }

    #[test]
    fn a_log_is_compared_with_what_a_leader_counted_on() {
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
