//! The leader's record of lease holders.
//!
//! A follower with a lease decides from the entries that it has received whether it can serve a read. So no entry may
//! commit before every lease holder has received it. The leader enforces this by withholding acknowledgements from
//! openraft until each holder has confirmed the entry, or its lease has expired. A receipt is enough: a holder that
//! loses the entry in a crash loses its lease too. [`super::lease`] has the safety argument.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use quorate_mutations::Mutation;
use quorate_storage::{NodeId, Vote};

use super::lease::VOTE_EMBARGO;

/// A holder that acknowledges this much later than another follower gets no new lease.
const LAG_MAX: Duration = Duration::from_millis(20);
/// How long a lagging follower gets no lease.
const LAG_BACKOFF: Duration = Duration::from_secs(1);

/// The leases that this leader has granted.
#[derive(Debug, Default)]
pub(crate) struct LeaseHolders {
    /// The leader's vote; a later one resets the state.
    vote: Option<Vote>,
    followers: BTreeMap<NodeId, Follower>,
    /// An upper bound on the expiry of the leader's own lease.
    own_until: Option<Instant>,
    /// Membership changes in progress; no lease is granted meanwhile.
    changes: u32,
}

#[derive(Debug, Default)]
struct Follower {
    /// The last entry that it has received.
    acknowledged: u64,
    /// An upper bound on the expiry of its lease: one vote embargo after the grant.
    until: Option<Instant>,
    /// The first entry whose commit it has delayed, and since when.
    behind: Option<(u64, Instant)>,
    /// The end of its backoff after lagging.
    not_before: Option<Instant>,
}

/// The result of [`LeaseHolders::acknowledge`].
#[derive(Debug)]
pub(crate) struct Acknowledged {
    /// Whether openraft may count it now. Otherwise retry with [`LeaseHolders::count`].
    pub(crate) may_count: bool,
    /// It came from a holder, so withheld acknowledgements may count now.
    pub(crate) is_from_holder: bool,
}

impl LeaseHolders {
    /// Resets the state for a later vote. Returns false for an earlier one, whose streams may still be running.
    fn enter_term(&mut self, vote: Vote) -> bool {
        if self.vote.is_none_or(|known| known.leader < vote.leader) {
            *self = Self { vote: Some(vote), changes: self.changes, ..Self::default() };
        }
        self.vote == Some(vote)
    }

    /// Counts an acknowledgement of `index`. Fails with the earliest expiry among the holders that lack the entry.
    pub(crate) fn count(&mut self, index: u64, now: Instant) -> Result<(), Instant> {
        let mut expiry = None;
        for follower in self.followers.values_mut() {
            match follower.until {
                Some(until) if until <= now => follower.until = None,
                Some(until) if follower.acknowledged < index && !Mutation::ReaderOverlooked.is_on() => {
                    follower.behind.get_or_insert((index, now));
                    expiry = expiry.min(Some(until)).or(Some(until));
                }
                _ => {}
            }
        }
        if let Some(expiry) = expiry {
            assert!(expiry > now, "entry {index} waits for a lease that expired {:?} ago", now - expiry);
            return Err(expiry);
        }
        let has_entry = |follower: &Follower| follower.until.is_none() || follower.acknowledged >= index;
        assert!(
            self.followers.values().all(has_entry) || Mutation::ReaderOverlooked.is_on(),
            "entry {index} counts, although a lease holder lacks it: {:?}",
            self.followers
        );
        Ok(())
    }

    /// Records that `node` has acknowledged the entries up to `index` to the leader with `vote`.
    pub(crate) fn acknowledge(&mut self, vote: Vote, node: NodeId, index: u64, now: Instant) -> Acknowledged {
        if !self.enter_term(vote) {
            return Acknowledged { may_count: true, is_from_holder: false };
        }
        let follower = self.followers.entry(node).or_default();
        follower.acknowledged = follower.acknowledged.max(index);
        if let Some((_, since)) = follower.behind.take_if(|(first, _)| *first <= index)
            && now - since > LAG_MAX
        {
            follower.not_before = Some(now + LAG_BACKOFF);
        }
        Acknowledged { is_from_holder: follower.until.is_some(), may_count: self.count(index, now).is_ok() }
    }

    /// Returns whether `node` may hold a lease, so that commits wait for its receipts.
    pub(crate) fn is_holder(&self, node: NodeId, now: Instant) -> bool {
        self.followers.get(&node).and_then(|follower| follower.until).is_some_and(|until| now < until)
    }

    /// Grants a follower a lease, unless it lags or a membership change is in progress.
    pub(crate) fn grant(&mut self, vote: Vote, node: NodeId, now: Instant) -> bool {
        assert!(vote.committed, "a lease for node {node} was requested with the uncommitted vote {vote:?}");
        if !self.enter_term(vote) {
            return false;
        }
        let follower = self.followers.entry(node).or_default();
        let is_behind = follower.behind.is_some_and(|(_, since)| now - since > LAG_MAX);
        if self.changes > 0 || is_behind || follower.not_before.is_some_and(|from| now < from) {
            return false;
        }
        follower.until = follower.until.max(Some(now + VOTE_EMBARGO));
        true
    }

    /// Grants the leader a lease, except during a membership change.
    pub(crate) fn grant_to_leader(&mut self, vote: Vote, now: Instant) -> bool {
        let may_read = self.enter_term(vote) && self.changes == 0;
        if may_read {
            self.own_until = self.own_until.max(Some(now + VOTE_EMBARGO));
        }
        may_read
    }

    /// Stops granting leases until [`Self::resume`], and returns when the last one expires.
    pub(crate) fn suspend(&mut self) -> Option<Instant> {
        self.changes += 1;
        self.followers.values().filter_map(|follower| follower.until).chain(self.own_until).max()
    }

    pub(crate) fn resume(&mut self) {
        assert_ne!(self.changes, 0, "leases were resumed more often than suspended");
        self.changes -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::leader;

    const A: NodeId = NodeId(2);
    const B: NodeId = NodeId(3);

    #[test]
    fn an_entry_counts_once_every_holder_has_it() {
        let (mut holders, now) = (LeaseHolders::default(), Instant::now());
        assert!(holders.acknowledge(leader(1), A, 5, now).may_count, "there is no holder");
        assert!(holders.grant(leader(1), B, now));
        assert!(!holders.acknowledge(leader(1), A, 6, now).may_count);
        assert_eq!(holders.count(6, now), Err(now + VOTE_EMBARGO));
        let acknowledged = holders.acknowledge(leader(1), B, 6, now);
        assert!(acknowledged.may_count && acknowledged.is_from_holder);
        assert_eq!(holders.count(6, now), Ok(()));
        assert!(holders.is_holder(B, now) && !holders.is_holder(A, now));
        assert!(!holders.is_holder(B, now + VOTE_EMBARGO));
    }

    #[test]
    fn a_dead_holder_delays_commits_for_one_lease() {
        let (mut holders, now) = (LeaseHolders::default(), Instant::now());
        holders.grant(leader(1), B, now);
        assert!(!holders.acknowledge(leader(1), A, 1, now).may_count);
        let now = now + VOTE_EMBARGO;
        assert!(holders.acknowledge(leader(1), A, 2, now).may_count, "its lease has expired");
        assert!(!holders.grant(leader(1), B, now), "it lags");
        assert!(holders.acknowledge(leader(1), B, 2, now).may_count);
        assert!(!holders.grant(leader(1), B, now), "it lagged a moment ago");
        assert!(holders.grant(leader(1), B, now + LAG_BACKOFF));
    }

    #[test]
    fn acknowledgements_of_an_earlier_term_are_forgotten() {
        let (mut holders, now) = (LeaseHolders::default(), Instant::now());
        assert!(holders.acknowledge(leader(1), B, 9, now).may_count);
        assert!(holders.grant(leader(2), B, now));
        assert!(!holders.acknowledge(leader(2), A, 7, now).may_count);
    }

    #[test]
    fn a_membership_change_waits_for_all_leases_and_allows_no_new_one() {
        let (mut holders, now) = (LeaseHolders::default(), Instant::now());
        holders.grant(leader(1), B, now);
        assert_eq!(holders.suspend(), Some(now + VOTE_EMBARGO));
        assert!(!holders.grant(leader(1), B, now));
        assert!(!holders.grant_to_leader(leader(1), now));
        holders.resume();
        assert!(holders.grant(leader(1), B, now));
        assert!(holders.grant_to_leader(leader(1), now + VOTE_EMBARGO));
        assert_eq!(holders.suspend(), Some(now + VOTE_EMBARGO * 2), "the leader's own lease");
    }
}
