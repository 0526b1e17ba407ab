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
//! - **Older versions** make no promises, so a node requests leases only from feature level 3 on.
//! - **Restart.** Promises are not persisted. A node that starts with a vote assumes that it has just made one.
//! - **Leadership transfers and fast elections** skip election timeouts, but not the embargo. It is enforced where a
//!   vote is saved, and that includes a candidate's vote for itself.
//! - **Changes of voters** could create a quorum that has made no promise. The leader waits for all leases to expire
//!   before such a change, and grants none until it is done.
//!
//! # The holder knows of every committed write
//!
//! - **Earlier terms.** A leader grants no lease until it has committed an entry of its own term. The index that a
//!   holder must apply is at least that entry's, so it covers the commits of all earlier leaders.
//! - **The leader** records each commit before a peer or client can learn of it, and reads once it has applied that.
//! - **Lease holders.** The leader commits no entry that a follower with a lease has not acknowledged
//!   ([`super::lease_holders`]). This holds for [`VOTE_EMBARGO`] after the grant, which outlasts the lease. The
//!   follower learns of each commit only after the leader, so it reads locally only if it has applied all that it
//!   has received. Otherwise it falls back to a read index. Only committed entries are applied, so a read never sees
//!   an uncommitted write.
//! - Acknowledgements from before the grant may commit entries that the follower lacks, so it must also have applied
//!   the log up to [`Lease::from`].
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
