//! Read leases, and the argument for their safety.
//!
//! A lease lets the leader or a voting follower serve reads locally, without a [read index](super::read_index). A read
//! that begins during the lease must see every write that was acknowledged, or seen by another read, before it began.
//! Both imply that the write was committed. That takes two guarantees.
//!
//! # No other leader is elected during the lease
//!
//! - **Vote embargo.** The leader grants a lease only after a quorum, itself included, has made a promise: to save no
//!   vote for any candidate for [`VOTE_EMBARGO`] ([`super::votes`]). A node promises only while this leader has its
//!   durable vote and no other vote is pending. Every election quorum contains a node that has promised, and a vote is
//!   saved before it counts. So no later leader was elected before the promises, and none is until they end. Only a
//!   vote for a leader that is already elected skips the embargo, because it elects no one.
//! - **Clock drift.** A lease lasts at most 7/8 of the embargo, counted from before the holder's request, and so from
//!   before any of those promises. It expires first if clock rates differ by at most one eighth.
//! - **Restart.** Promises are not persisted. A node that starts with a vote assumes that it has just made one.
//! - **Leadership transfers and fast elections** skip election timeouts, but not the embargo. It is enforced where a
//!   vote is saved, and that includes a candidate's vote for itself.
//! - **Changes of voters** could create a quorum that has made no promise. The leader waits for all leases to expire
//!   before such a change, and grants none until it is done.
//!
//! # The holder knows of every committed write
//!
//! When a read begins, no entry above [`LeaseRead::index`] is committed.
//!
//! - **Earlier terms.** A leader grants no lease until it has committed an entry of its own term, which follows the
//!   commits of all earlier leaders.
//! - **The leader** records each commit before a peer or client can learn of it. Its index is the last such commit.
//! - **Lease holders.** The leader commits no entry that a follower with a lease has not received
//!   ([`super::lease_holders`]). This holds for [`VOTE_EMBARGO`] after the grant, which outlasts the lease. The holder
//!   reports an entry with a receipt, or with its response after the fsync. It records its last index before either, and
//!   its index for a read is at least that.
//! - **Receipts need not be durable.** The read consults the log in memory, and a restart ends the lease.
//! - **Entries from before the grant** may commit although the follower lacks them: on acknowledgements that were
//!   counted already, or on receipts that it sent before a restart. So its index is also at least [`Lease::from`], the
//!   leader's last index at the grant.
//!
//! # The read reflects those writes
//!
//! Only committed entries are applied, so a read never sees an uncommitted write. It misses no committed one if the node
//! has applied the log up to the index. A follower learns of each commit after the leader, so under writes it rarely has.
//! It may then read ahead of its *pending* entries, those after the last applied one up to the index, on two conditions.
//!
//! - **They are the leader's entries.** A stale suffix of an earlier term can reach the index too. So the entry at the
//!   index must be from the leader that has this node's vote: the lease's leader or a later one. By the Log Matching and
//!   Leader Completeness properties, the pending entries then include every unapplied entry that was committed when the
//!   read began. An entry whose index is recorded but that is not readable yet fails this condition.
//! - **None of them can change the reply.** The node decides this by key. Whichever prefix of them is committed, the
//!   state after it gives the same reply as the applied state. So the read is linearized after that prefix, or after the
//!   last entry that is applied when it runs, if that is later.
//!
//! Otherwise the read requests a read index.
//!
//! # Limit
//!
//! Monotonic clocks keep running while a process is paused, but may stop with a suspended host or virtual machine. That
//! only lengthens an embargo, but it lengthens a lease too, so the node also checks its wall clock. If both clocks
//! stopped, it can serve stale reads for up to one lease after it resumes.

use std::time::Duration;

/// After a lease promise, a node saves no vote for a candidate for this long.
pub(crate) const VOTE_EMBARGO: Duration = Duration::from_millis(200);
/// Shorter than the vote embargo by the bound on clock drift.
pub(crate) const LEASE_DURATION: Duration = Duration::from_millis(VOTE_EMBARGO.as_millis() as u64 / 8 * 7);
const _: () =
    assert!(LEASE_DURATION.as_nanos() * 8 <= VOTE_EMBARGO.as_nanos() * 7, "a lease ends before the embargo");

/// The leader's permission to serve reads locally for a limited time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The duration, counted from before the request.
    pub duration: Duration,
    /// The leader's last index at the grant. Entries up to it may commit without the holder.
    pub from: u64,
}

/// The condition for a read under a lease that begins now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseRead {
    /// The read must reflect the committed entries up to this index.
    pub index: u64,
    /// Whether that entry is known to be committed. A follower only knows that it has received it.
    pub is_committed: bool,
    /// Whether more than half of the lease has elapsed.
    pub expires_soon: bool,
}

impl Lease {
    /// Returns a lease for which the quorum took `elapsed` to promise.
    pub(crate) fn new(from: u64, elapsed: Duration) -> Self {
        Self { duration: LEASE_DURATION.saturating_sub(elapsed), from }
    }

    /// Returns when the lease expires. Both times are offsets from one epoch.
    pub(crate) fn expiry(self, requested_at: Duration) -> Duration {
        requested_at + self.duration.min(LEASE_DURATION)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_expires_before_the_embargo_on_a_clock_that_is_slow_by_an_eighth() {
        for lease in [Lease::new(0, Duration::ZERO), Lease { duration: Duration::MAX, from: 0 }] {
            assert!(lease.expiry(Duration::ZERO) * 8 / 7 <= VOTE_EMBARGO, "{lease:?}");
        }
        assert_eq!(Lease::new(0, VOTE_EMBARGO).duration, Duration::ZERO);
    }
}
