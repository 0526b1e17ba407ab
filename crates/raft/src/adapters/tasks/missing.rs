//! Elections after the last commit group of this node's log was found corrupt (`docs/decisions/0032`).
//!
//! The node may have acknowledged the entries that it lost, so it votes as if it still had them: for no candidate whose log
//! ends before them, itself included (`Votes::may_lead`). That ends when it has received them again. It also ends when
//! every other voter has reported a log without them: then no intact copy exists, and waiting could save nothing.
//!
//! Invariant: the required entry is lowered only to the longest log among all voters, each queried after this start.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use quorate_storage::{LogId, NodeId, Vote};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::{Channel, Members, Transport, adapters::Consensus, types, wire::message};

/// How often the other voters are queried for their last entries.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const RPC_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the wait is logged.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// Runs until no entry is missing.
pub(crate) async fn resolve(
    raft: Arc<Consensus>,
    transport: Transport,
    members: watch::Receiver<Arc<Members>>,
) {
    let (votes, log) = (&raft.elections.votes, &raft.storage.log);
    let mut report_at = Instant::now();
    loop {
        let Some(missing) = votes.lock().missing() else { return };
        if log.state().durable >= Some(missing) {
            votes.lock().lower_missing(None);
            tracing::info!("the log has advanced past the corrupt record; this node votes normally again");
            return;
        }
        let voters = members.borrow().voter_ids();
        let others: Vec<NodeId> = voters.iter().copied().filter(|voter| *voter != raft.node).collect();
        let ends = join_all(others.iter().map(|voter| log_end(&transport, *voter))).await;
        let longest = ends.iter().flatten().copied().max().flatten().max(log.state().last);
        let unreachable: Vec<u64> =
            others.iter().zip(&ends).filter(|(_, end)| end.is_none()).map(|(voter, _)| voter.0).collect();
        if longest >= Some(missing) || voters.is_empty() {
            // A node that has the entry can be elected, or the membership is not known yet.
        } else if unreachable.is_empty() {
            votes.lock().lower_missing(longest);
            tracing::error!(
                entry = missing.index,
                "no voter has an intact copy of the corrupt end of the log; continuing without it. A write in it is \
                 lost if it was acknowledged"
            );
            continue;
        } else if Instant::now() >= report_at {
            report_at = Instant::now() + REPORT_INTERVAL;
            tracing::warn!(
                entry = missing.index,
                ?unreachable,
                "this node lost an entry to corruption and will not vote for a node that lacks it. Start \
                 the unreachable voters. If their disks are lost and there is no leader, create a new \
                 cluster with `quorate recover`"
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the last entry of a voter's log; `None` without a response. Every version reports it in the `LEADER_DOWN`
/// RPC.
async fn log_end(transport: &Transport, voter: NodeId) -> Option<Option<LogId>> {
    let nobody = message::encode_plain_vote(&types::o_vote(Vote::default()));
    let response =
        transport.call(voter, Channel::Control, message::LEADER_DOWN, nobody, RPC_TIMEOUT).await.ok()?;
    message::decode_leader_down_response(response).ok().map(|(_, last)| last)
}
