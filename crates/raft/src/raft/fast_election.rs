//! An election as soon as a majority finds the leader gone, without waiting for Raft's own timeouts.
//!
//! The system closes the connections and the port of a process that ends. A follower whose last connection from the leader
//! has ended, and that is refused where the leader listened, finds it gone and asks the other voters. With a majority that
//! finds the same, the one that has most of the log stands for election at once. Voters do not wait for its silence to last
//! then, as in a planned transfer.
//!
//! A host that loses its power or its network closes nothing. Its leader is found gone when it is silent for longer than
//! each of them has reason to wait ([`crate::glue::hearing`]). Raft's own timeouts are there for whatever this does not find.
//!
//! Why it is right:
//! - Votes are given by the same rules as in any election, and not before promises to the leader are over. What is left out
//!   is a wait that spares a living leader needless elections.
//! - A leader that lives although a majority is refused at its port, by a firewall for instance, or hears nothing of it,
//!   loses its leadership and nothing else.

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

/// Attempts to find the port closed. The connections of a process that ends may be closed a moment before it.
const PROBES: u32 = 5;
const PROBE_INTERVAL: Duration = Duration::from_millis(5);

/// Watches over the leader; goes on until it is dropped.
pub(crate) async fn watch(raft: ORaft, shared: Arc<Shared>, transport: Transport) {
    let mut departures = transport.departures();
    let options = &shared.options;
    let mut pause = options.heartbeat;
    // This node has not read yet what came before.
    let mut reads_until = Instant::now();
    loop {
        let leader = followed(&raft);
        let silent = leader.and_then(|leader| shared.failure_detector.deadline(leader.0, options));
        // Who follows nobody looks again before a leader that is elected now can be silent.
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
                // Held up itself, by a huge entry or a busy host, it has heard nobody.
                if check_at.elapsed() > options.heartbeat {
                    reads_until = Instant::now() + options.heartbeat;
                    continue;
                }
                let is_silent = |leader: &Followed| {
                    let from = shared.failure_detector.deadline(leader.0, options);
                    from.is_some_and(|from| from <= Instant::now())
                };
                if let Some(leader) = followed(&raft).filter(is_silent) {
                    // The others may need a moment longer. If they are silent as well, this node is cut off.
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

/// Whether this node finds the leader of this vote gone. Others may have noticed a moment earlier.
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

/// Stands for election, or lets a better candidate do so, until there is another leader or it is certain that this way
/// leads to none.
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
            // openraft waits until it knows that its log is on the disk. What it answers shows in who leads.
            shared.completions.deliver_eagerly();
            let _ = raft.handle_transfer_leader(request).await;
        }
        // Votes of the better one may be on their way to a slow disk; to stand beside it would undo them.
        sleep(shared.options.heartbeat * 4).await;
    }
}

/// A voter with the last entry of its log.
type Candidate = (Option<LogId>, NodeId);

/// Whether another voter should stand before this one: it has more of the log, or as much and a lower id.
fn is_better(other: Candidate, me: Candidate) -> bool {
    other.0 > me.0 || (other.0 == me.0 && other.1 < me.1)
}

/// Those that find the leader gone as well, once they are a majority together with this node. The others have a moment more,
/// as the best candidate may be among them.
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

/// Whether these are a majority of the voters, of both sets while a change is under way.
pub(super) fn is_majority(members: &Members, nodes: &BTreeSet<NodeId>) -> bool {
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
