//! This node's vote and its view of the leader: locks, timers and logging around the [protocol](crate::protocol).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::OnceLock,
    time::Duration,
};

use openraft::{
    async_runtime::WatchReceiver as _, metrics::RaftServerMetrics, type_config::alias::WatchReceiverOf,
};
use parking_lot::Mutex;
use quorate_storage::{LeaderId, NodeId, Vote};
use tokio::{
    sync::watch,
    time::{sleep_until, timeout},
};

use super::{now, runtime};
use crate::{
    RaftOptions,
    protocol::{
        doubt::{Ballot, Verdict, VoterState},
        election_backoff::ElectionBackoff,
        failure_detector::FailureDetector,
        votes::Votes,
    },
    types::TypeConfig,
};

type ServerMetrics = WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>;

#[derive(Default)]
pub(crate) struct Elections {
    options: RaftOptions,
    pub(crate) votes: Mutex<Votes>,
    pub(super) backoff: Mutex<ElectionBackoff>,
    pub(super) detector: Mutex<FailureDetector>,
    /// The vote of the last leader whose port was found closed.
    pub(super) down_leader: watch::Sender<Option<Vote>>,
    /// The last vote that each peer has granted this node since it started.
    pub(crate) granted: Mutex<BTreeMap<NodeId, LeaderId>>,
    /// The pre-votes and the votes that this node has received as a candidate.
    pre_ballot: watch::Sender<Ballot>,
    ballot: watch::Sender<Ballot>,
    server: OnceLock<ServerMetrics>,
}

/// A vote or pre-vote for this node.
pub(super) struct Grant {
    pub(super) is_pre_vote: bool,
    /// Whether the request was marked as forced.
    pub(super) is_forced: bool,
    pub(super) candidate: LeaderId,
    pub(super) own_state: VoterState,
    pub(super) voter: NodeId,
    pub(super) state: VoterState,
}

impl Elections {
    pub(crate) fn new(options: RaftOptions, votes: Votes) -> Self {
        Self { options, votes: Mutex::new(votes), ..Self::default() }
    }

    /// Supplies the source of the membership, once openraft runs.
    pub(super) fn observe(&self, server: ServerMetrics) {
        self.server.get_or_init(|| server);
    }

    fn voters(&self) -> BTreeSet<NodeId> {
        let voters = |server: &ServerMetrics| {
            server.borrow_watched().membership_config.voter_ids().map(NodeId).collect()
        };
        self.server.get().map(voters).unwrap_or_default()
    }

    /// Waits until openraft may count a grant ([`crate::protocol::doubt`]). False if a later election has begun.
    pub(super) async fn admit(&self, grant: Grant) -> bool {
        let Grant { is_pre_vote, is_forced, candidate, own_state, voter, state } = grant;
        let ballot = if is_pre_vote { &self.pre_ballot } else { &self.ballot };
        ballot.send_modify(|ballot| {
            ballot.grant(candidate, NodeId(candidate.node), own_state);
            ballot.grant(candidate, voter, state);
        });
        let (voters, mut changes) = (self.voters(), ballot.subscribe());
        loop {
            let verdict = changes.borrow_and_update().verdict(candidate, &voters);
            match verdict {
                Some(Verdict::Vouched) => return true,
                Some(Verdict::Superseded) => return false,
                Some(Verdict::Unanimous) => break,
                Some(Verdict::Forced) if is_pre_vote || is_forced => break,
                // `self` holds the sender, so this cannot fail.
                Some(Verdict::Forced) | None => drop(changes.changed().await),
            }
        }
        ballot.send_modify(|ballot| ballot.count_unvouched(candidate));
        true
    }

    /// Returns whether the pre-votes for `candidate` allow only a forced election.
    pub(super) fn must_force(&self, candidate: LeaderId) -> bool {
        let voters = self.voters();
        self.pre_ballot.borrow().verdict(candidate, &voters) == Some(Verdict::Forced)
    }

    /// Returns the latest unvouched election that this node knows of, as the winner of `term`.
    pub(crate) fn unvouched(&self, term: u64) -> Option<LeaderId> {
        self.ballot.borrow().unvouched(term)
    }

    /// Returns the durable vote, or `None` while another one is pending.
    pub(crate) fn settled_vote(&self) -> Option<Vote> {
        self.votes.lock().settled()
    }

    /// Starts the vote embargo, if this leader has the settled vote.
    pub(crate) fn promise(&self, leader: Vote) -> bool {
        self.votes.lock().promise(leader, now())
    }

    /// Waits for the end of the vote embargo. `save_vote` enforces it, but waiting there blocks openraft's core.
    pub(crate) async fn embargo_over(&self) {
        let Some(end) = self.votes.lock().embargo_end() else { return };
        sleep_until(end.into()).await;
    }

    /// Records a vote whose fsync took `fsync`, and starts the election backoff.
    pub(super) fn vote_synced(&self, vote: Vote, fsync: Duration) {
        self.votes.lock().synced(vote);
        let warnings =
            self.backoff.lock().saved(vote, fsync, runtime::draw_seed() as u8, now(), &self.options);
        if warnings.slow_disk {
            tracing::warn!(
                ?fsync,
                election = ?self.options.election_max,
                "the disk is slow: the fsync of a vote took more than half of `election`, so failover takes longer; use a faster disk or raise `election`"
            );
        }
        if let Some((failures, backoff)) = warnings.failures {
            tracing::warn!(
                failures,
                ?fsync,
                ?backoff,
                "elections keep failing; backing off. Check the fsync latency of the voters and the round trips between them"
            );
        }
    }

    /// Records a heartbeat of this leader, which also proves that it is not down.
    pub(super) fn record_heartbeat(&self, leader: Vote) {
        self.detector.lock().heartbeat(leader, now(), &self.options);
        self.backoff.lock().reset(leader.leader.term);
        self.down_leader.send_if_modified(|down| down.take().is_some());
    }

    /// Returns the time since the last message of any leader.
    pub(crate) fn since_leader_message(&self) -> Option<Duration> {
        self.detector.lock().last_message().map(|last| now() - last)
    }

    /// Returns when the failure detector suspects this leader.
    pub(super) fn leader_deadline(&self, leader: Vote) -> Option<std::time::Instant> {
        self.detector.lock().deadline(leader, &self.options)
    }

    /// Returns whether this node finds the leader down, waiting up to one heartbeat because peers may notice first.
    pub(super) async fn is_leader_down(&self, leader: Vote) -> bool {
        let mut down = self.down_leader.subscribe();
        let suspected = async {
            while let Some(deadline) = self.leader_deadline(leader) {
                if deadline <= now() {
                    return;
                }
                sleep_until(deadline.into()).await;
            }
            std::future::pending().await
        };
        let found = async {
            tokio::select! {
                found = down.wait_for(|down| *down == Some(leader)) => found.is_ok(),
                () = suspected => true,
            }
        };
        timeout(self.options.heartbeat, found).await.unwrap_or(false)
    }
}
