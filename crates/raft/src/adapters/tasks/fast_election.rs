//! Fast elections: campaign as soon as a majority finds the leader down, without waiting for Raft's timeouts.
//!
//! When a process dies, the kernel closes its sockets. A follower that has lost its last connection from the leader,
//! and is refused at the leader's port, polls the other voters. If a majority agrees, the node with the longest log
//! campaigns at once. As in a leadership transfer, voters skip their leader lease. A host that loses power or its
//! network closes nothing; the failure detector ([`crate::protocol::failure_detector`]) covers that case. Raft's
//! timeouts remain the fallback.
//!
//! Safety: votes follow the usual rules, including the vote embargo. Only a wait that spares a live leader needless
//! elections is skipped. A live leader that a majority cannot reach, because of a firewall for example, only loses its
//! leadership.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use openraft::{ServerState, async_runtime::WatchReceiver as _, raft::TransferLeaderRequest};
use quorate_storage::{LogId, NodeId, Vote};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::{
    Channel, Members, Transport,
    adapters::{ORaft, Shared},
    types,
    wire::message,
};

/// Attempts to find the port closed. A dying process may close its connections a moment before its listener.
const PROBES: u32 = 5;
const PROBE_INTERVAL: Duration = Duration::from_millis(5);

/// Monitors the leader until the future is dropped.
pub(crate) async fn watch(raft: ORaft, shared: Arc<Shared>, transport: Transport) {
    let mut departures = transport.departures();
    let options = &shared.options;
    let mut pause = options.heartbeat;
    // Until then, messages that arrived during a stall of this node may still be unread.
    let mut reads_until = Instant::now();
    loop {
        let leader = followed(&raft);
        let silent = leader.and_then(|leader| shared.failure_detector.deadline(leader.0, options));
        // Without a leader, check again before a newly elected one could time out.
        let check_at = silent.unwrap_or_else(|| Instant::now() + options.election_min).max(reads_until);
        tokio::select! {
            changed = departures.changed() => {
                if changed.is_err() {
                    return;
                }
                let Some(leader) = followed(&raft) else { continue };
                if is_port_closed(&transport, &shared, leader.node()).await {
                    shared.down_leader.send_replace(Some(leader.0));
                    campaign(&raft, &shared, &transport, leader).await;
                }
            }
            () = sleep_until(check_at) => {
                // This node was stalled, by a huge entry or a busy host, so the timeout says nothing about the leader.
                if check_at.elapsed() > options.heartbeat {
                    reads_until = Instant::now() + options.heartbeat;
                    continue;
                }
                let is_silent = |leader: &Followed| {
                    let from = shared.failure_detector.deadline(leader.0, options);
                    from.is_some_and(|from| from <= Instant::now())
                };
                if let Some(leader) = followed(&raft).filter(is_silent) {
                    // The other voters may time out a moment later. If they do not respond, this node is partitioned.
                    campaign(&raft, &shared, &transport, leader).await;
                    sleep(pause).await;
                    reads_until = Instant::now();
                    pause = (pause * 2).min(options.election_max);
                } else {
                    pause = options.heartbeat;
                }
            }
        }
    }
}

/// Returns whether this node finds the leader down, waiting up to one heartbeat because peers may notice first.
pub(crate) async fn is_leader_down(shared: &Shared, leader: Vote) -> bool {
    let mut gone = shared.down_leader.subscribe();
    let found = async {
        tokio::select! {
            found = gone.wait_for(|gone| *gone == Some(leader)) => found.is_ok(),
            () = shared.failure_detector.suspected(leader, &shared.options) => true,
        }
    };
    timeout(shared.options.heartbeat, found).await.unwrap_or(false)
}

/// The vote of a leader that this node follows.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Followed(Vote);

impl Followed {
    fn node(self) -> NodeId {
        NodeId(self.0.leader.node)
    }
}

fn followed(raft: &ORaft) -> Option<Followed> {
    let report = raft.server_metrics();
    let report = report.borrow_watched();
    let vote = types::vote(&report.vote);
    (vote.committed && report.state == ServerState::Follower).then_some(Followed(vote))
}

async fn is_port_closed(transport: &Transport, shared: &Shared, leader: NodeId) -> bool {
    for _ in 0..PROBES {
        if transport.is_connected(leader) {
            return false;
        }
        if transport.is_refused(leader, shared.options.heartbeat).await {
            return true;
        }
        sleep(PROBE_INTERVAL).await;
    }
    false
}

/// Campaigns, or lets better candidates go first, until the leader changes or no majority finds it down.
async fn campaign(raft: &ORaft, shared: &Shared, transport: &Transport, leader: Followed) {
    let me = (shared.log.state().last, shared.node);
    let voters = |raft: &ORaft| {
        let report = raft.server_metrics();
        let report = report.borrow_watched();
        types::members(report.membership_config.membership())
    };
    let rounds = voters(raft).voter_ids().len();
    for round in 0..rounds {
        let members = voters(raft);
        if followed(raft) != Some(leader) || !members.is_voter(shared.node) || shared.log.state().disk_full {
            return;
        }
        let Some(agreeing) = poll_voters(shared, transport, &members, leader).await else { return };
        // After a pause of this node, heartbeats may have been waiting in its socket.
        if !is_leader_down(shared, leader.0).await {
            return;
        }
        let better = agreeing.iter().filter(|other| is_better(**other, me)).count();
        if better <= round {
            tracing::info!(leader = %leader.node(), "the leader is down; starting an election");
            shared.embargo_over().await;
            let (vote, last) = (types::o_vote(leader.0), me.0.map(types::o_log_id));
            let request = TransferLeaderRequest::new(vote, shared.node.0, last);
            // openraft waits until it knows that its log is durable. The outcome shows as a change of leader.
            shared.completions.deliver_eagerly();
            let _ = raft.handle_transfer_leader(request).await;
        }
        // The better candidate's votes may be waiting for a slow disk, and a competing election would void them.
        sleep(shared.options.heartbeat * 4).await;
    }
}

/// A voter with the last entry of its log.
type Candidate = (Option<LogId>, NodeId);

/// Returns whether `other` should campaign first: it has a longer log, or an equal one and a lower id.
fn is_better(other: Candidate, me: Candidate) -> bool {
    other.0 > me.0 || (other.0 == me.0 && other.1 < me.1)
}

/// Returns the voters that find the leader down too, if they form a majority with this node. It waits one more
/// heartbeat for the rest, which may include the best candidate.
async fn poll_voters(
    shared: &Shared,
    transport: &Transport,
    members: &Members,
    leader: Followed,
) -> Option<Vec<Candidate>> {
    let question = message::encode_plain_vote(&types::o_vote(leader.0));
    let others =
        members.voter_ids().into_iter().filter(|voter| *voter != shared.node && *voter != leader.node());
    let mut asked: FuturesUnordered<_> = others
        .map(|voter| {
            let (question, within) = (question.clone(), shared.options.election_max);
            async move {
                let answer =
                    transport.call(voter, Channel::Control, message::LEADER_DOWN, question, within).await;
                let (is_gone, last) = message::decode_leader_down_response(answer.ok()?).ok()?;
                is_gone.then_some((last, voter))
            }
        })
        .collect();
    let mut agreeing = Vec::new();
    loop {
        let mut found: BTreeSet<NodeId> = agreeing.iter().map(|(_, voter)| *voter).collect();
        found.insert(shared.node);
        if is_majority(members, &found) {
            break;
        }
        agreeing.extend(asked.next().await?);
    }
    let others = async {
        while let Some(answer) = asked.next().await {
            agreeing.extend(answer);
        }
    };
    let _in_time = timeout(shared.options.heartbeat, others).await;
    Some(agreeing)
}

/// Returns whether these nodes are a majority of every set of voters.
pub(crate) fn is_majority(members: &Members, nodes: &BTreeSet<NodeId>) -> bool {
    members.voters.iter().all(|set| set.intersection(nodes).count() > set.len() / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn the_longest_log_campaigns_first_then_the_lowest_id() {
        let at = |term, index, node| (Some(LogId::new(term, 1, index)), NodeId(node));
        assert!(is_better(at(2, 5, 3), at(2, 4, 2)));
        assert!(is_better(at(3, 1, 3), at(2, 9, 2)), "a newer term's entry counts more");
        assert!(is_better(at(2, 5, 1), at(2, 5, 2)));
        assert!(!is_better(at(2, 5, 3), at(2, 5, 2)));
        assert!(!is_better((None, NodeId(1)), at(1, 1, 2)));
    }

    #[test]
    fn both_sets_of_a_change_need_a_majority() {
        let members = |voters: &[&[u64]]| Members {
            voters: voters.iter().map(|set| nodes(set)).collect(),
            ..Members::default()
        };
        assert!(is_majority(&members(&[&[1, 2, 3]]), &nodes(&[2, 3])));
        assert!(!is_majority(&members(&[&[1, 2, 3]]), &nodes(&[2, 4])));
        assert!(!is_majority(&members(&[&[1, 2, 3], &[3, 4, 5]]), &nodes(&[2, 3])));
        assert!(is_majority(&members(&[&[1, 2, 3], &[3, 4, 5]]), &nodes(&[2, 3, 4])));
    }
}
