//! Linearizable reads: ReadIndex (Raft thesis, section 6.4) and leases.
//!
//! openraft confirms leadership with heartbeats to all followers, through the core of every node. Here the leader asks
//! only as many followers as a quorum needs whether it still has their vote. A follower sends that confirmation along
//! with its own request, so three nodes need no further message. During a change of voters, right after an election, or
//! without a quorum, openraft supplies the index and all voters are asked. openraft's own confirmation is not enough:
//! it counts a late response to entries for every later empty message too, so a deposed leader can appear confirmed.
//!
//! The index is safe for a read that began before the call:
//! - After the read began, each node of a quorum had a durable vote for this leader and no other vote pending. Votes
//!   are fsynced before they are granted, so no later leader existed when the read began.
//! - The index is the last commit that this leader announced or applied, and nobody learns of its commits in any other
//!   way. It is used only once it is of this term, so it covers the commits of earlier leaders.
//! - The voters are read before any is asked. A disjoint quorum can only arise after a joint configuration, during
//!   which this path is not used.
//!
//! # Leases
//!
//! A lease lets the leader or a voting follower read locally. It is safe for a read that begins before it expires:
//! - Vote embargo: each node of the quorum that backs a lease promises to save no vote for any candidate, itself
//!   included, for [`VOTE_EMBARGO`]. Every election quorum contains such a node. Leadership transfers and fast
//!   elections save their votes in the same way.
//! - Restart: promises are not persisted, so a node starts under the embargo.
//! - Clock drift: a lease lasts 7/8 of the embargo, counted from before any promise. So it expires first, if clock
//!   rates differ by at most one eighth.
//! - The leader records each commit before anyone can learn of it, and reads once it has applied that.
//! - Lease holders: the leader commits no entry that a holder has not acknowledged, so a follower reads once it has
//!   applied all that it has received, and all that was counted before its lease was granted.
//! - A change of voters waits for all leases to expire, and none is granted until it is done.
//!
//! Monotonic clocks keep running while a process is paused, but may stop with a suspended host or virtual machine. The
//! holder therefore also checks its wall clock. If that stopped too, it can serve stale reads for up to one lease.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use openraft::{
    ReadPolicy,
    async_runtime::WatchReceiver as _,
    errors::{LinearizableReadError, RaftError},
};
use parking_lot::Mutex;
use quorate_mutations::Mutation;
use quorate_storage::{LeaderId, NodeId, Vote};
use tokio::time::{Instant, sleep};

use super::{Raft, with_leader_hint};
use crate::{
    Channel, LeaderRejection, Transport,
    adapters::{ORaft, Shared, VOTE_EMBARGO, tasks::fast_election::is_majority},
    types,
    wire::message,
};

/// If the first followers have not responded after this long, all others are asked too.
const HEDGE_DELAY: Duration = Duration::from_millis(5);

/// Shorter than the vote embargo by the bound on clock drift.
const LEASE_DURATION: Duration = Duration::from_millis(VOTE_EMBARGO.as_millis() as u64 / 8 * 7);

const NO_QUORUM: LeaderRejection = LeaderRejection::Retry("a quorum has not confirmed the leader");

/// A follower's confirmation that this leader had its vote at the time, and no other vote was pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeadershipAck {
    vote: Vote,
}

impl LeadershipAck {
    /// Encodes the vote in 17 bytes, as in Raft's own messages.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        message::encode_plain_vote(&types::o_vote(self.vote))
    }

    /// Decodes the output of [`encode`](LeadershipAck::encode). Other bytes confirm nothing, which is always safe.
    #[must_use]
    pub fn decode(bytes: Bytes) -> Option<LeadershipAck> {
        let vote = types::vote(&message::decode_plain_vote(bytes).ok()?);
        vote.committed.then_some(LeadershipAck { vote })
    }
}

/// The leader's permission to serve reads locally for a limited time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The duration, counted from before the request.
    pub duration: Duration,
    /// The index that the holder must apply first.
    pub from: u64,
}

/// The condition for a read under a lease that begins now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseRead {
    /// The index that must be applied first.
    pub index: u64,
    /// Whether that entry is known to be committed. A follower only knows that it has received it.
    pub is_committed: bool,
    /// Whether more than half of the lease has elapsed.
    pub expires_soon: bool,
}

/// The state of read index requests, and this node's own lease.
#[derive(Debug)]
pub(crate) struct ReadState {
    /// The follower that completed the last quorum; it is asked first.
    fastest: Mutex<NodeId>,
    /// The epoch of `until`.
    started: Instant,
    /// When the lease expires, in nanoseconds; 0 while it is being replaced.
    until: AtomicU64,
    /// The index that must be applied first, or [`LEADER_LEASE`].
    from: AtomicU64,
}

/// Marks the leader's own lease, in place of an index.
const LEADER_LEASE: u64 = u64::MAX;

impl Default for ReadState {
    fn default() -> Self {
        Self {
            fastest: Mutex::default(),
            started: Instant::now(),
            until: AtomicU64::new(0),
            from: AtomicU64::new(0),
        }
    }
}

impl Raft {
    /// On the leader: returns the read index for a read that began before this call, once a quorum has confirmed the
    /// leader.
    ///
    /// # Errors
    /// If this node is not the leader, or no quorum responds.
    pub fn read_index(&self) -> BoxFuture<'_, Result<u64, LeaderRejection>> {
        self.read_index_with(None)
    }

    /// Returns the read index for a follower that took its [`leadership_ack`](Raft::leadership_ack) after the read
    /// began.
    ///
    /// # Errors
    /// If this node is not the leader, or no quorum responds.
    pub fn read_index_with(
        &self,
        supporter: Option<(NodeId, LeadershipAck)>,
    ) -> BoxFuture<'_, Result<u64, LeaderRejection>> {
        Box::pin(async move {
            match self.confirmed_index(supporter, message::CONFIRM_LEADER).await {
                Some(index) => Ok(index),
                None => self.openraft_read_index().await,
            }
        })
    }

    /// Returns the read index and a lease, for this node or for a follower that sent its [`promise`](Raft::promise). No
    /// lease is granted to a lagging follower or during a membership change.
    ///
    /// # Errors
    /// If this node is not the leader, or no quorum responds.
    pub fn lease(
        &self,
        requester: Option<(NodeId, LeadershipAck)>,
    ) -> BoxFuture<'_, Result<(u64, Option<Lease>), LeaderRejection>> {
        Box::pin(async move {
            let began = Instant::now();
            let Some(index) = self.confirmed_index(requester, message::PROMISE).await else {
                return Ok((self.openraft_read_index().await?, None));
            };
            let lasts = LEASE_DURATION.saturating_sub(began.elapsed());
            let from = match requester {
                None => {
                    let vote = self.shared.durable_vote();
                    let until = Instant::now() + VOTE_EMBARGO;
                    vote.is_some_and(|vote| self.shared.lease_holders.grant_to_leader(vote, until))
                        .then_some(LEADER_LEASE)
                }
                // Only voters get leases: a single voter commits without acknowledgements, so it could not wait for a
                // learner.
                Some((node, support)) if self.members.borrow().is_voter(node) => {
                    self.shared.lease_holders.grant(support.vote, node, Instant::now() + VOTE_EMBARGO)
                }
                Some(_) => None,
            };
            Ok((index, from.map(|from| Lease { duration: lasts, from })))
        })
    }

    async fn confirmed_index(&self, supporter: Option<(NodeId, LeadershipAck)>, question: u8) -> Option<u64> {
        let supporter = supporter.map(|(node, support)| (node, support.vote));
        self.reading.index(&self.raft, &self.shared, &self.transport, supporter, question).await
    }

    /// Confirms the leader that has this node's durable vote; `None` if there is none, or another vote is pending.
    #[must_use]
    pub fn leadership_ack(&self) -> Option<LeadershipAck> {
        let vote = self.shared.durable_vote().filter(|vote| vote.committed)?;
        Some(LeadershipAck { vote })
    }

    /// Confirms the leader and starts the vote embargo, for a [`lease`](Raft::lease) that counts from before this call.
    #[must_use]
    pub fn promise(&self) -> Option<LeadershipAck> {
        self.leadership_ack().filter(|support| self.shared.promise(support.vote))
    }

    /// Installs a lease that was requested at `requested_at`.
    pub fn hold_lease(&self, lease: Lease, requested_at: Instant) {
        let reading = &self.reading;
        let until =
            requested_at.saturating_duration_since(reading.started) + lease.duration.min(LEASE_DURATION);
        reading.until.store(0, Ordering::SeqCst);
        reading.from.store(lease.from, Ordering::SeqCst);
        reading.until.store(until.as_nanos() as u64, Ordering::SeqCst);
    }

    /// Returns the condition for a local read that begins now, if this node holds a lease.
    #[must_use]
    pub fn lease_read(&self) -> Option<LeaseRead> {
        let reading = &self.reading;
        let until = reading.until.load(Ordering::SeqCst);
        let from = reading.from.load(Ordering::SeqCst);
        let left = until.checked_sub(reading.started.elapsed().as_nanos() as u64)?;
        // The lease may have been replaced between the two loads.
        if reading.until.load(Ordering::SeqCst) != until {
            return None;
        }
        let ends_soon = left < LEASE_DURATION.as_nanos() as u64 / 2;
        Some(match from {
            LEADER_LEASE => LeaseRead {
                index: self.shared.committed_index(),
                is_committed: true,
                expires_soon: ends_soon,
            },
            from => {
                let received = self.shared.commit_notices.last_entry();
                LeaseRead { index: received.max(from), is_committed: false, expires_soon: ends_soon }
            }
        })
    }

    async fn openraft_read_index(&self) -> Result<u64, LeaderRejection> {
        let before = self.shared.votes.lock().submitted.unwrap_or_default().leader;
        match self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
            Ok(barrier) => {
                let is_confirmed = Mutation::LateAnswer.is_on() || self.is_confirmed_by_quorum(before).await;
                is_confirmed.then(|| barrier.read_log_id().index()).ok_or(NO_QUORUM)
            }
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                Err(with_leader_hint(types::rejection(&forward), &self.leadership, self.shared.node))
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Err(NO_QUORUM),
            Err(RaftError::Fatal(_)) => Err(LeaderRejection::Stopped),
        }
    }

    /// Asks all voters, and returns whether a quorum confirms this node as `leader`.
    async fn is_confirmed_by_quorum(&self, leader: LeaderId) -> bool {
        let (me, vote) = (self.shared.node, Vote { leader, committed: true });
        if leader.node != me.0 || self.shared.votes.lock().submitted.map(|given| given.leader) != Some(leader)
        {
            return false;
        }
        let members =
            types::members(self.raft.server_metrics().borrow_watched().membership_config.membership());
        let others = members.voter_ids().into_iter().filter(|voter| *voter != me);
        let within = self.shared.options.election_max;
        let mut asked: FuturesUnordered<_> = others
            .map(|voter| request_ack(&self.transport, voter, message::CONFIRM_LEADER, vote, within))
            .collect();
        let mut supporters = BTreeSet::from([me]);
        while !is_majority(&members, &supporters) {
            let Some((voter, supports)) = asked.next().await else { return false };
            supporters.extend(supports.then_some(voter));
        }
        true
    }
}

impl ReadState {
    /// Returns the read index, or `None` if openraft must supply it.
    async fn index(
        &self,
        raft: &ORaft,
        shared: &Arc<Shared>,
        transport: &Transport,
        supporter: Option<(NodeId, Vote)>,
        question: u8,
    ) -> Option<u64> {
        let (vote, mut others) = leading(raft, shared)?;
        if question == message::PROMISE && !shared.promise(vote) {
            return None;
        }
        let committed = (*shared.committed.lock())
            .filter(|id| id.leader == vote.leader || Mutation::EarlierTerm.is_on())?;
        let mut missing = others.len() / 2 + 1;
        others.retain(|voter| {
            let supports = *voter == shared.node || supporter == Some((*voter, vote));
            missing = missing.saturating_sub(usize::from(supports));
            !supports
        });
        if missing == 0 || Mutation::StaleRead.is_on() {
            return Some(committed.index);
        }
        let quickest = *self.fastest.lock();
        others.sort_by_key(|voter| *voter != quickest);
        let mut unasked = others
            .into_iter()
            .map(|voter| request_ack(transport, voter, question, vote, shared.options.election_max));
        let mut asked: FuturesUnordered<_> = unasked.by_ref().take(missing).collect();
        let mut hedge = std::pin::pin!(sleep(HEDGE_DELAY));
        loop {
            tokio::select! {
                biased;
                answer = asked.next() => match answer? {
                    (voter, true) => {
                        missing -= 1;
                        if missing == 0 {
                            *self.fastest.lock() = voter;
                            return Some(committed.index);
                        }
                    }
                    (_, false) => asked.extend(unasked.next()),
                },
                () = &mut hedge, if unasked.len() > 0 => asked.extend(unasked.by_ref()),
            }
        }
    }
}

/// Returns this node's vote and the voters, if it was the leader a moment ago and the configuration is not joint.
fn leading(raft: &ORaft, shared: &Shared) -> Option<(Vote, Vec<NodeId>)> {
    let report = raft.server_metrics();
    let report = report.borrow_watched();
    let vote = types::vote(&report.vote);
    let [voters] = report.membership_config.membership().get_joint_config().as_slice() else { return None };
    // After a restart the stored vote may name this node, although it no longer leads.
    let leads = report.state.is_leader() && vote.committed && shared.is_durable_vote(vote);
    leads.then(|| (vote, voters.iter().copied().map(NodeId).collect()))
}

async fn request_ack(
    transport: &Transport,
    voter: NodeId,
    question: u8,
    vote: Vote,
    within: Duration,
) -> (NodeId, bool) {
    let body = LeadershipAck { vote }.encode();
    let answer = transport.call(voter, Channel::Control, question, body, within).await;
    (voter, answer.is_ok_and(|answer| answer.first() == Some(&1)))
}
