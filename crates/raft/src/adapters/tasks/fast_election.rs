//! The task that monitors the leader and runs [fast elections](crate::protocol::fast_election).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use openraft::{ServerState, async_runtime::WatchReceiver as _, raft::TransferLeaderRequest};
use quorate_storage::{NodeId, Vote};
use tokio::time::{sleep, sleep_until, timeout};

use crate::{
    Campaign, Channel, Members, Transport,
    adapters::{Consensus, now},
    protocol::fast_election::{Candidate, Schedule, may_campaign},
    types,
    wire::message,
};

/// Attempts to find the port closed. A dying process may close its connections a moment before its listener.
const PROBES: u32 = 5;
const PROBE_INTERVAL: Duration = Duration::from_millis(5);

/// Monitors the leader until the future is dropped.
pub(crate) async fn watch(raft: Arc<Consensus>, transport: Transport) {
    let Consensus { options, elections, .. } = &*raft;
    let mut departures = transport.departures();
    let mut schedule = Schedule::new(now(), options);
    loop {
        let deadline = followed(&raft).and_then(|leader| elections.leader_deadline(leader));
        let due = schedule.next_check(deadline, now(), options);
        tokio::select! {
            changed = departures.changed() => {
                if changed.is_err() {
                    return;
                }
                let Some(leader) = followed(&raft) else { continue };
                if is_port_closed(&transport, NodeId(leader.leader.node), options.heartbeat).await {
                    elections.down_leader.send_replace(Some(leader));
                    raft.storage.instruments.campaigning(leader.leader.term, Campaign::LeaderExited);
                    campaign(&raft, &transport, leader).await;
                }
            }
            () = sleep_until(due.into()) => {
                if schedule.postpone_if_late(due, now(), options) {
                    continue;
                }
                let is_suspected = |leader: &Vote| elections.leader_deadline(*leader).is_some_and(|at| at <= now());
                if let Some(leader) = followed(&raft).filter(is_suspected) {
                    // The other voters may time out a moment later.
                    campaign(&raft, &transport, leader).await;
                    sleep(schedule.backoff).await;
                    schedule.campaigned(now(), options);
                } else {
                    schedule.backoff = options.heartbeat;
                }
            }
        }
    }
}

/// Returns the vote of the leader that this node follows.
fn followed(raft: &Consensus) -> Option<Vote> {
    let report = raft.server_metrics();
    let report = report.borrow_watched();
    let vote = types::vote(&report.vote);
    (vote.committed && report.state == ServerState::Follower).then_some(vote)
}

async fn is_port_closed(transport: &Transport, leader: NodeId, timeout: Duration) -> bool {
    for _ in 0..PROBES {
        if transport.is_connected(leader) {
            return false;
        }
        if transport.is_refused(leader, timeout).await {
            return true;
        }
        sleep(PROBE_INTERVAL).await;
    }
    false
}

/// Campaigns, or lets better candidates go first, until the leader changes or no majority finds it down.
async fn campaign(raft: &Consensus, transport: &Transport, leader: Vote) {
    let log = &raft.storage.log;
    let last = log.state().last;
    for round in 0..raft.members().voter_ids().len() {
        let members = raft.members();
        if followed(raft) != Some(leader) || !members.is_voter(raft.node) || log.state().disk_full {
            return;
        }
        let Some(agreeing) = poll_voters(raft, transport, &members, leader).await else { return };
        // After a pause of this node, heartbeats may have been waiting in its socket.
        if !raft.elections.is_leader_down(leader).await {
            return;
        }
        if may_campaign((last, raft.node), &agreeing, round) {
            tracing::info!(leader = %NodeId(leader.leader.node), "the leader is down; starting an election");
            let request =
                TransferLeaderRequest::new(types::o_vote(leader), raft.node.0, last.map(types::o_log_id));
            // The outcome shows as a change of leader.
            let _ = raft.handle_transfer_leader(request).await;
        }
        // The better candidate's votes may be waiting for a slow disk, and a competing election would void them.
        sleep(raft.options.heartbeat * 4).await;
    }
}

/// Returns the voters that find the leader down too, if they form a majority with this node. It waits one more
/// heartbeat for the rest, which may include the best candidate.
async fn poll_voters(
    raft: &Consensus,
    transport: &Transport,
    members: &Members,
    leader: Vote,
) -> Option<Vec<Candidate>> {
    let poll = |voter| async move {
        let (body, timeout) = (message::encode_plain_vote(&types::o_vote(leader)), raft.options.election_max);
        let response = transport.call(voter, Channel::Control, message::LEADER_DOWN, body, timeout).await;
        let (is_down, last) = message::decode_leader_down_response(response.ok()?).ok()?;
        is_down.then_some((last, voter))
    };
    let others = members.other_voters(raft.node).filter(|voter| voter.0 != leader.leader.node);
    let mut polls: FuturesUnordered<_> = others.map(poll).collect();
    let (mut agreeing, mut nodes) = (Vec::new(), BTreeSet::from([raft.node]));
    while !members.is_quorum(&nodes) {
        let candidate = polls.next().await?;
        nodes.extend(candidate.map(|(_, voter)| voter));
        agreeing.extend(candidate);
    }
    let rest = async {
        while let Some(candidate) = polls.next().await {
            agreeing.extend(candidate);
        }
    };
    let _ = timeout(raft.options.heartbeat, rest).await;
    Some(agreeing)
}
