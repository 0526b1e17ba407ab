//! Read indexes: what has to be applied before a read (section 6.4 of the Raft thesis), for as few messages as it takes.
//!
//! openraft confirms a leadership by heartbeats to all followers, which pass through its core on every node. Here the
//! leader asks no more followers than it needs for a quorum whether their vote is still with it, and a follower that
//! wants a read index tells its own unasked: of three nodes, none has to be asked for it. Where that does not do
//! (during a change of the voters, right after an election, without a quorum), openraft names the index, and all voters are
//! asked. Its own confirmation does not do: it takes a late answer to entries for the answer to every later message without
//! entries as well, so a leader that was replaced long ago may seem confirmed.
//!
//! Why it is right, for a read that began before the call:
//! - A quorum, this node included, had its durable vote with this leader at some moment after the read began, and none
//!   for another on its way to the disk. A vote is durable before it is granted, so until then nobody else had won, and
//!   whatever was acknowledged before the read was committed by this leader, or by one before it.
//! - What this leader committed reaches others only through messages that this node sends, and clients only when it is
//!   applied; the index is that of the last committed entry that was sent or applied here. What earlier leaders
//!   committed lies below the first entry that this one commits, and until there is one this is not used.
//! - The voters are those in effect, read before anybody is asked. A leader that other voters elect alone needs an entry
//!   that openraft appends only after the joint one, during which this is not used.
//!
//! # Leases
//!
//! With a lease a node answers reads alone, the leader as well as a voter that follows it. Nothing else changes: the log
//! and elections are as they are. Why it is right, for a read that begins while the lease lasts:
//! - The quorum that confirms the leader for a lease also promises to elect no other for [`PROMISE`]: a node saves no vote
//!   for a candidate before its promises are over, nor within that time after its start. A lease lasts for less, counted
//!   from before anybody promised. So until it is over this leader is the only one, and whatever is acknowledged was
//!   committed by it.
//! - The leader notes what is committed before anybody else can know it, and reads only when it has applied that.
//! - A follower with a lease has received whatever is acknowledged: until its lease is over, the leader counts no
//!   confirmation of an entry that this follower has not confirmed as well (`adapters/lease_holders.rs`). So it reads when it has
//!   applied all that it has received.
//! - Confirmations that were counted before the follower was let in may commit entries that it has not received. Its lease
//!   counts only once it has applied those too.
//! - A change of the voters changes which confirmations are needed. It waits until all leases are over, and none is given
//!   until it is done.
//!
//! It takes one assumption: that the clocks that measure durations do not differ in speed by more than an eighth. They go
//! on while a process stands still. On a host that is suspended, or a virtual machine that is stopped, they may stand still as
//! well. That only makes promises last longer, but a lease too. Whoever holds one therefore also looks at its wall clock.
//! Where that has stood still as well, a node can answer from old data, for at most as long as a lease, after it goes on.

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

use super::{Raft, fast_election::is_majority, with_leader_hint};
use crate::{
    Channel, LeaderRejection, Transport,
    adapters::{ORaft, Shared, VOTE_EMBARGO},
    types,
    wire::message,
};

/// A follower that has not answered by then is no longer waited for alone: all others are asked as well.
const HEDGE_DELAY: Duration = Duration::from_millis(5);

/// How long a lease lasts: less than the promises behind it, by as much as clocks may differ in speed.
const LEASE_DURATION: Duration = Duration::from_millis(VOTE_EMBARGO.as_millis() as u64 / 8 * 7);

const NO_QUORUM: LeaderRejection = LeaderRejection::Retry("a quorum has not confirmed the leader");

/// A follower's word that its vote was with this leader when it was given, and with nobody else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeadershipAck {
    vote: Vote,
}

impl LeadershipAck {
    /// 17 bytes: the vote, as in Raft's own messages.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        message::encode_plain_vote(&types::o_vote(self.vote))
    }

    /// Reads what [`encode`](Support::encode) wrote. From other bytes there is no support, which is never wrong.
    #[must_use]
    pub fn decode(bytes: Bytes) -> Option<LeadershipAck> {
        let vote = types::vote(&message::decode_plain_vote(bytes).ok()?);
        vote.committed.then_some(LeadershipAck { vote })
    }
}

/// A leader's word that a node may answer reads alone for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// For how long, counted from before the node asked for it.
    pub duration: Duration,
    /// The entry that it must have applied first.
    pub from: u64,
}

/// Until where a node must have applied the log to answer a read alone that begins now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseRead {
    /// The index of that entry.
    pub index: u64,
    /// Whether it is committed for certain. A follower knows only that it has received it.
    pub is_committed: bool,
    /// Whether more than half of the lease is over.
    pub expires_soon: bool,
}

/// Whom the leader asks, and this node's own lease.
#[derive(Debug)]
pub(crate) struct ReadState {
    /// The follower that completed the last quorum: it is asked first.
    fastest: Mutex<NodeId>,
    /// What `until` counts from.
    started: Instant,
    /// When this node's lease is over, in nanoseconds; 0 while it is being replaced.
    until: AtomicU64,
    /// The entry from which on it counts, or [`LEADER_LEASE`].
    from: AtomicU64,
}

/// In place of an entry: the lease is the leader's own.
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
    /// On the leader: the index that must be applied before a read that began before this call, after a quorum has
    /// confirmed the leader.
    ///
    /// # Errors
    /// If this node does not lead, or no quorum answers.
    pub fn read_index(&self) -> BoxFuture<'_, Result<u64, LeaderRejection>> {
        self.read_index_with(None)
    }

    /// The same for a read on a follower, which gave its [`support`](Raft::support) after the read had begun.
    ///
    /// # Errors
    /// If this node does not lead, or no quorum answers.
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

    /// The same, and a lease for who asks: for this node, or for a follower that gave its
    /// [`promise`](Raft::promise) with the question. There is none where it would keep writers waiting, or while the
    /// membership changes.
    ///
    /// # Errors
    /// If this node does not lead, or no quorum answers.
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
                // A voter that leads others needs a confirmation for every entry; alone it would hold back nothing for a learner.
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

    /// This node's word for the leader that its vote is with, or none while it is with nobody for certain.
    #[must_use]
    pub fn leadership_ack(&self) -> Option<LeadershipAck> {
        let vote = self.shared.durable_vote().filter(|vote| vote.committed)?;
        Some(LeadershipAck { vote })
    }

    /// This node's word for its leader, and that it will elect no other for some time. For a question for a
    /// [`lease`](Raft::lease), which counts from before this call.
    #[must_use]
    pub fn promise(&self) -> Option<LeadershipAck> {
        self.leadership_ack().filter(|support| self.shared.promise(support.vote))
    }

    /// Takes a lease that the leader gave to a question of this time.
    pub fn hold_lease(&self, lease: Lease, requested_at: Instant) {
        let reading = &self.reading;
        let until =
            requested_at.saturating_duration_since(reading.started) + lease.duration.min(LEASE_DURATION);
        reading.until.store(0, Ordering::SeqCst);
        reading.from.store(lease.from, Ordering::SeqCst);
        reading.until.store(until.as_nanos() as u64, Ordering::SeqCst);
    }

    /// What this node must have applied to answer a read alone that begins now, if it has a lease.
    #[must_use]
    pub fn lease_read(&self) -> Option<LeaseRead> {
        let reading = &self.reading;
        let until = reading.until.load(Ordering::SeqCst);
        let from = reading.from.load(Ordering::SeqCst);
        let left = until.checked_sub(reading.started.elapsed().as_nanos() as u64)?;
        // Another lease may have come between the two.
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

    /// Whether a quorum says now that its votes are with this leader, which is this node: of both sets of voters while they
    /// change.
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
    /// The index, or nothing where openraft has to be asked.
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

/// The vote by which this node leads, and the voters, if it certainly led a moment ago and they are of one kind.
fn leading(raft: &ORaft, shared: &Shared) -> Option<(Vote, Vec<NodeId>)> {
    let report = raft.server_metrics();
    let report = report.borrow_watched();
    let vote = types::vote(&report.vote);
    let [voters] = report.membership_config.membership().get_joint_config().as_slice() else { return None };
    // In a term of before its start this node leads no more, though its vote on the disk says so.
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
