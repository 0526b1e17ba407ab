//! Linearizable reads: the RPCs behind the [read index](crate::protocol::read_index) and [leases](crate::protocol::lease).

use std::{
    ops::Range,
    sync::atomic::{AtomicU64, Ordering},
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
use quorate_storage::{LogId, NodeId, Vote};
use tokio::time::{Instant, sleep};

use super::{Raft, with_leader_hint};
use crate::{
    Channel, Committed, LeaderRejection, Payload,
    adapters::now,
    protocol::{
        lease::{LEASE_DURATION, Lease, LeaseRead},
        read_index,
    },
    types,
    wire::message,
};

/// If the first followers have not responded after this long, all others are queried too.
const HEDGE_DELAY: Duration = Duration::from_millis(5);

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

/// The state of read index requests, and this node's own lease.
#[derive(Debug)]
pub(crate) struct ReadState {
    /// The follower that completed the last quorum; it is queried first.
    fastest: Mutex<NodeId>,
    /// The epoch of `until`.
    started: Instant,
    /// When the lease expires, in nanoseconds; 0 while it is being replaced.
    until: AtomicU64,
    /// [`Lease::from`], or [`LEADER_LEASE`].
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
    /// If this node is not the leader, no quorum responds, or the follower confirms an earlier leader.
    pub fn read_index_with(
        &self,
        requester: Option<(NodeId, LeadershipAck)>,
    ) -> BoxFuture<'_, Result<u64, LeaderRejection>> {
        Box::pin(async move {
            let index = match self.confirmed_index(requester, message::CONFIRM_LEADER).await {
                Some(index) => index,
                None => self.openraft_read_index().await?,
            };
            self.check_requester(requester).map(|()| index)
        })
    }

    /// On a follower: returns whether it may read once it has applied `index`, which the leader returned for `ack`.
    ///
    /// A read index is an entry of the leader's own term. A voter that kept running through an accepted loss has
    /// committed another entry there, so its applied index proves nothing. Without an ack the leader's term is unknown,
    /// and only a node whose committed entries cannot be lost may read.
    #[must_use]
    pub fn may_read_at(&self, ack: Option<LeadershipAck>, index: u64) -> bool {
        if Mutation::LostEntriesRead.is_on() {
            return true;
        }
        let Some(LeadershipAck { vote }) = ack else { return self.committed() <= self.durable_commit() };
        !self
            .raft
            .replication
            .durability
            .is_contradicted_by([LogId { leader: vote.leader, index }].into_iter())
    }

    /// Rejects an ack for an earlier leader, because [`Raft::may_read_at`] takes the term of the read index from it.
    fn check_requester(&self, requester: Option<(NodeId, LeadershipAck)>) -> Result<(), LeaderRejection> {
        let own = || self.raft.elections.votes.lock().submitted().unwrap_or_default().leader;
        match requester {
            Some((_, ack)) if ack.vote.leader < own() => {
                Err(LeaderRejection::Retry("the follower's term is outdated"))
            }
            _ => Ok(()),
        }
    }

    /// Returns the read index and a lease, for this node or for a follower that sent its [`promise`](Raft::promise). No
    /// lease is granted to a lagging follower or during a membership change.
    ///
    /// # Errors
    /// If this node is not the leader, no quorum responds, or the follower confirms an earlier leader.
    pub fn lease(
        &self,
        requester: Option<(NodeId, LeadershipAck)>,
    ) -> BoxFuture<'_, Result<(u64, Option<Lease>), LeaderRejection>> {
        Box::pin(async move {
            let began = Instant::now();
            let Some(index) = self.confirmed_index(requester, message::PROMISE).await else {
                let index = self.openraft_read_index().await?;
                return self.check_requester(requester).map(|()| (index, None));
            };
            self.check_requester(requester)?;
            let (elapsed, holders) = (began.elapsed(), &self.raft.replication.lease_holders);
            let from = match requester {
                None => {
                    let vote = self.raft.elections.settled_vote();
                    vote.filter(|vote| holders.lock().grant_to_leader(*vote, now())).map(|_| LEADER_LEASE)
                }
                // Only voters get leases: a single voter commits without acknowledgements, so it could not wait for a
                // learner.
                Some((node, ack)) if self.members.borrow().is_voter(node) => {
                    let is_granted = holders.lock().grant(ack.vote, node, now());
                    // After the grant, so that it covers every entry that can commit without a new receipt of `node`.
                    is_granted.then(|| self.raft.replication.commit_notices.last_entry())
                }
                Some(_) => None,
            };
            Ok((index, from.map(|from| Lease::new(from, elapsed))))
        })
    }

    /// Confirms the leader that has this node's durable vote; `None` if there is none, or another vote is pending.
    #[must_use]
    pub fn leadership_ack(&self) -> Option<LeadershipAck> {
        let vote = self.raft.elections.settled_vote().filter(|vote| vote.committed)?;
        Some(LeadershipAck { vote })
    }

    /// Confirms the leader and starts the vote embargo, for a [`lease`](Raft::lease) that counts from before this call.
    #[must_use]
    pub fn promise(&self) -> Option<LeadershipAck> {
        self.leadership_ack().filter(|ack| self.raft.elections.promise(ack.vote))
    }

    /// Installs a lease that was requested at `requested_at`.
    pub fn hold_lease(&self, lease: Lease, requested_at: Instant) {
        let reads = &self.reads;
        let until = lease.expiry(requested_at.saturating_duration_since(reads.started));
        reads.until.store(0, Ordering::SeqCst);
        reads.from.store(lease.from, Ordering::SeqCst);
        reads.until.store(until.as_nanos() as u64, Ordering::SeqCst);
    }

    /// Returns the condition for a local read that begins now, if this node holds a lease.
    #[must_use]
    pub fn lease_read(&self) -> Option<LeaseRead> {
        self.lease_read_at(Instant::now())
    }

    /// Like [`Raft::lease_read`], for a read that had begun by `now`. Any lease that ends later will do: it was valid at
    /// some moment since then, and the index includes every write that was acknowledged before that moment.
    #[must_use]
    pub fn lease_read_at(&self, now: Instant) -> Option<LeaseRead> {
        let reads = &self.reads;
        let until = reads.until.load(Ordering::SeqCst);
        let from = reads.from.load(Ordering::SeqCst);
        let left = until.checked_sub((now - reads.started).as_nanos() as u64)?;
        // The lease may have been replaced between the two loads.
        if reads.until.load(Ordering::SeqCst) != until {
            return None;
        }
        let replication = &self.raft.replication;
        let index = match from {
            LEADER_LEASE => replication.committed_index(),
            from => replication.commit_notices.last_entry().max(from),
        };
        let expires_soon = left < LEASE_DURATION.as_nanos() as u64 / 2;
        Some(LeaseRead { index, is_committed: from == LEADER_LEASE, expires_soon })
    }

    /// Returns the id of the entry at `index`, if the leader that has this node's vote created it. The log then matches
    /// that leader's up to there.
    #[must_use]
    pub fn entry_of_current_leader(&self, index: u64) -> Option<LogId> {
        let log = &self.raft.storage.log;
        let leader = log.state().vote?.leader;
        log.log_id_at(index).filter(|id| id.leader == leader)
    }

    /// Returns a prefix of the entries in `range`, committed or not, as the log held them at one moment. Does no I/O,
    /// so the prefix may be empty. Stops at `bytes_max`, but not before the first entry.
    #[must_use]
    pub fn recent_entries(&self, range: Range<u64>, bytes_max: usize) -> Vec<(LogId, Payload)> {
        let entries = self.raft.storage.log.read_recent(range, bytes_max).into_iter();
        entries
            .map_while(|entry| Committed::try_from(entry).ok())
            .map(|entry| (entry.id, entry.payload))
            .collect()
    }

    async fn openraft_read_index(&self) -> Result<u64, LeaderRejection> {
        match self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
            Ok(linearizer) => Ok(linearizer.read_log_id().index()),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                Err(with_leader_hint(types::rejection(&forward), &self.leadership, self.raft.node))
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Err(NO_QUORUM),
            Err(RaftError::Fatal(_)) => Err(LeaderRejection::Stopped),
        }
    }

    /// Returns the read index once a quorum has acknowledged a request of `kind`, or `None` if openraft must supply it.
    async fn confirmed_index(&self, requester: Option<(NodeId, LeadershipAck)>, kind: u8) -> Option<u64> {
        let (vote, mut voters) = self.leading()?;
        if kind == message::PROMISE && !self.raft.elections.promise(vote) {
            return None;
        }
        let index = read_index::index(vote, self.raft.replication.committed())?;
        let requester = requester.map(|(node, ack)| (node, ack.vote));
        let mut missing = read_index::missing_acks(&mut voters, vote, requester);
        if missing == 0 {
            return Some(index);
        }
        let fastest = *self.reads.fastest.lock();
        voters.sort_by_key(|voter| *voter != fastest);
        let mut unsent = voters.into_iter().map(|voter| self.request_ack(voter, kind, vote));
        let mut requests: FuturesUnordered<_> = unsent.by_ref().take(missing).collect();
        let mut hedge = std::pin::pin!(sleep(HEDGE_DELAY));
        loop {
            tokio::select! {
                biased;
                response = requests.next() => match response? {
                    Some(voter) if missing == 1 => {
                        *self.reads.fastest.lock() = voter;
                        return Some(index);
                    }
                    Some(_) => missing -= 1,
                    None => requests.extend(unsent.next()),
                },
                () = &mut hedge, if unsent.len() > 0 => requests.extend(unsent.by_ref()),
            }
        }
    }

    /// Returns this node's vote and the voters, if it was the leader a moment ago and the configuration is not joint.
    fn leading(&self) -> Option<(Vote, Vec<NodeId>)> {
        let report = self.raft.server_metrics();
        let report = report.borrow_watched();
        let vote = types::vote(&report.vote);
        let [voters] = report.membership_config.membership().get_joint_config().as_slice() else {
            return None;
        };
        // After a restart the stored vote may name this node, although it no longer leads.
        let leads =
            report.state.is_leader() && vote.committed && self.raft.elections.settled_vote() == Some(vote);
        leads.then(|| (vote, voters.iter().copied().map(NodeId).collect()))
    }

    /// Returns `voter` if it confirms the leader with `vote`.
    async fn request_ack(&self, voter: NodeId, kind: u8, vote: Vote) -> Option<NodeId> {
        let (body, timeout) = (LeadershipAck { vote }.encode(), self.raft.options.election_max);
        let response = self.transport.call(voter, Channel::Control, kind, body, timeout).await.ok()?;
        (response.first() == Some(&1)).then_some(voter)
    }
}
