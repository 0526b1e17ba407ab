//! The leader's record of lease holders.
//!
//! A follower with a lease serves a read once it has applied all that it has received. So no entry may commit before
//! every lease holder has received it. The leader enforces this by withholding acknowledgements from openraft until
//! each holder has acknowledged the entry too, or its lease has expired. `raft/read_index.rs` has the safety argument.
//!
//! Invariant: no entry above `counted` is committed in this term. A new holder must apply up to there before it reads.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use quorate_mutations::Mutation;
use quorate_storage::{NodeId, Vote};
use tokio::{sync::Notify, time::Instant};

/// A holder that acknowledges this much later than another follower gets no new lease.
const LAG_MAX: Duration = Duration::from_millis(20);
/// How long a lagging follower gets no lease.
const LAG_BACKOFF: Duration = Duration::from_secs(1);

/// The leases that this leader has granted.
#[derive(Debug, Default)]
pub(crate) struct LeaseHolders {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The leader's vote; a later one resets the state.
    vote: Option<Vote>,
    /// The highest acknowledged index that was passed to openraft.
    counted: u64,
    followers: BTreeMap<NodeId, Follower>,
    /// When the leader's own lease expires.
    own_until: Option<Instant>,
    /// Membership changes in progress; no lease is granted meanwhile.
    changes: u32,
}

#[derive(Debug, Default)]
struct Follower {
    /// The last entry that it has acknowledged.
    acknowledged: u64,
    /// When its lease expires.
    until: Option<Instant>,
    /// The first entry whose commit it has delayed, and since when.
    behind: Option<(u64, Instant)>,
    /// The end of its backoff after lagging.
    not_before: Option<Instant>,
}

impl State {
    /// Resets the state for a later vote. Returns false for an earlier one, whose streams may still be running.
    fn enter_term(&mut self, vote: Vote) -> bool {
        if self.vote.is_none_or(|known| known.leader < vote.leader) {
            *self = State { vote: Some(vote), changes: self.changes, ..State::default() };
        }
        self.vote == Some(vote)
    }

    /// Counts an acknowledgement of `index`. Fails with the earliest expiry among the holders that lack the entry.
    fn count(&mut self, index: u64) -> Result<(), Instant> {
        let now = Instant::now();
        let mut over = None;
        for follower in self.followers.values_mut() {
            match follower.until {
                Some(until) if until <= now => follower.until = None,
                Some(until) if follower.acknowledged < index && !Mutation::ReaderOverlooked.is_on() => {
                    follower.behind.get_or_insert((index, now));
                    over = over.min(Some(until)).or(Some(until));
                }
                _ => {}
            }
        }
        match over {
            Some(over) => Err(over),
            None => {
                self.counted = self.counted.max(index);
                Ok(())
            }
        }
    }
}

impl LeaseHolders {
    /// Records an acknowledgement. Returns whether openraft may count it now; otherwise await
    /// [`LeaseHolders::countable`].
    pub(crate) fn acknowledge(&self, vote: Vote, node: NodeId, index: u64) -> bool {
        let mut state = self.state.lock();
        if !state.enter_term(vote) {
            return true;
        }
        let follower = state.followers.entry(node).or_default();
        follower.acknowledged = follower.acknowledged.max(index);
        if let Some((_, since)) = follower.behind.take_if(|(first, _)| *first <= index)
            && since.elapsed() > LAG_MAX
        {
            follower.not_before = Some(Instant::now() + LAG_BACKOFF);
        }
        if follower.until.is_some() {
            self.changed.notify_waiters();
        }
        state.count(index).is_ok()
    }

    /// Waits until openraft may count an acknowledgement of this entry.
    pub(crate) async fn countable(&self, index: u64) {
        loop {
            let changed = self.changed.notified();
            let Err(over) = self.state.lock().count(index) else { return };
            tokio::select! {
                () = changed => {}
                () = tokio::time::sleep_until(over) => {}
            }
        }
    }

    /// Grants a follower a lease, and returns the index that it must apply first. Grants none to a lagging follower or
    /// during a membership change.
    pub(crate) fn grant(&self, vote: Vote, node: NodeId, until: Instant) -> Option<u64> {
        let now = Instant::now();
        let mut state = self.state.lock();
        if !state.enter_term(vote) {
            return None;
        }
        let (counted, is_changing) = (state.counted, state.changes > 0);
        let follower = state.followers.entry(node).or_default();
        let is_behind = follower.behind.is_some_and(|(_, since)| now - since > LAG_MAX);
        if is_changing || is_behind || follower.not_before.is_some_and(|from| now < from) {
            return None;
        }
        follower.until = follower.until.max(Some(until));
        Some(counted)
    }

    /// Grants the leader a lease, except during a membership change: new voters have made no promise.
    pub(crate) fn grant_to_leader(&self, vote: Vote, until: Instant) -> bool {
        let mut state = self.state.lock();
        let may_read = state.enter_term(vote) && state.changes == 0;
        if may_read {
            state.own_until = state.own_until.max(Some(until));
        }
        may_read
    }

    /// Stops granting leases until the guard is dropped, and waits for the granted ones to expire.
    pub(crate) async fn suspend(&self) -> LeaseSuspension<'_> {
        self.state.lock().changes += 1;
        let none = LeaseSuspension(self);
        let last = {
            let state = self.state.lock();
            state.followers.values().map(|follower| follower.until).max().max(Some(state.own_until)).flatten()
        };
        if let Some(last) = last {
            tokio::time::sleep_until(last).await;
        }
        none
    }
}

/// While this guard lives, no lease is granted.
pub(crate) struct LeaseSuspension<'a>(&'a LeaseHolders);

impl Drop for LeaseSuspension<'_> {
    fn drop(&mut self) {
        self.0.state.lock().changes -= 1;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use quorate_storage::LeaderId;

    use super::*;

    const LEASE: Duration = Duration::from_millis(200);
    const A: NodeId = NodeId(2);
    const B: NodeId = NodeId(3);

    fn vote(term: u64) -> Vote {
        Vote { leader: LeaderId { term, node: 1 }, committed: true }
    }

    #[tokio::test(start_paused = true)]
    async fn an_entry_counts_once_every_holder_has_it() {
        let readers = LeaseHolders::default();
        assert!(readers.acknowledge(vote(1), A, 5), "nobody reads");
        assert_eq!(readers.grant(vote(1), B, Instant::now() + LEASE), Some(5));
        assert!(!readers.acknowledge(vote(1), A, 6));
        assert!(readers.countable(6).now_or_never().is_none());
        assert!(readers.acknowledge(vote(1), B, 6));
        assert!(readers.countable(6).now_or_never().is_some());
        assert_eq!(readers.grant(vote(1), A, Instant::now() + LEASE), Some(6));
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_holder_delays_commits_for_one_lease() {
        let readers = LeaseHolders::default();
        readers.grant(vote(1), B, Instant::now() + LEASE);
        assert!(!readers.acknowledge(vote(1), A, 1));
        let began = Instant::now();
        readers.countable(1).await;
        assert!(began.elapsed() >= LEASE && began.elapsed() < LEASE * 2);
        assert!(readers.acknowledge(vote(1), A, 2), "its lease is over");
        assert_eq!(readers.grant(vote(1), B, Instant::now() + LEASE), None, "it is behind");
        assert!(readers.acknowledge(vote(1), B, 2));
        assert_eq!(readers.grant(vote(1), B, Instant::now() + LEASE), None, "and was so a moment ago");
        tokio::time::advance(LAG_BACKOFF).await;
        assert_eq!(readers.grant(vote(1), B, Instant::now() + LEASE), Some(2));
    }

    #[tokio::test(start_paused = true)]
    async fn acknowledgements_of_an_earlier_term_are_forgotten() {
        let readers = LeaseHolders::default();
        assert!(readers.acknowledge(vote(1), B, 9));
        assert_eq!(readers.grant(vote(2), B, Instant::now() + LEASE), Some(0));
        assert!(!readers.acknowledge(vote(2), A, 7));
    }

    #[tokio::test(start_paused = true)]
    async fn no_lease_is_granted_during_a_membership_change() {
        let readers = LeaseHolders::default();
        readers.grant(vote(1), B, Instant::now() + LEASE);
        let began = Instant::now();
        let change = readers.suspend().await;
        assert!(began.elapsed() >= LEASE);
        assert_eq!(readers.grant(vote(1), B, Instant::now() + LEASE), None);
        assert!(!readers.grant_to_leader(vote(1), Instant::now() + LEASE));
        drop(change);
        assert_eq!(readers.grant(vote(1), B, Instant::now() + LEASE), Some(0));
        // The leader's own lease is waited for as well.
        assert!(readers.grant_to_leader(vote(1), Instant::now() + LEASE * 2));
        let began = Instant::now();
        readers.suspend().await;
        assert!(began.elapsed() >= LEASE * 2);
    }
}
