//! This node's vote, and the restrictions that Quorate adds to Raft's voting rules: the vote embargo
//! ([`super::lease`]), and no vote for a candidate that lacks an entry which this node may have lost.

use std::time::Instant;

use quorate_mutations::Mutation;
use quorate_storage::{LogId, Vote};

use super::lease::VOTE_EMBARGO;

#[derive(Debug, Default)]
pub(crate) struct Votes {
    /// The last vote submitted to the log.
    submitted: Option<Vote>,
    /// The last vote that was fsynced.
    durable: Option<Vote>,
    embargo_end: Option<Instant>,
    /// Peers reported this entry as committed at startup; this node's disk may have been rolled back.
    peer_committed: Option<LogId>,
    /// The last entry that this node may have lost with a corrupt record.
    missing: Option<LogId>,
}

impl Votes {
    /// Starts from the stored vote. Promises are not persisted, so it assumes that one was just made.
    pub(crate) fn new(
        vote: Option<Vote>,
        peer_committed: Option<LogId>,
        missing: Option<LogId>,
        now: Instant,
    ) -> Self {
        let embargo_end = vote.map(|_| now + VOTE_EMBARGO);
        Self { submitted: vote, durable: vote, embargo_end, peer_committed, missing }
    }

    /// Stops all promises to the previous leader, and returns the time before which `vote` must not be written. A vote
    /// for a leader that is already elected need not wait.
    #[must_use]
    pub(crate) fn submit(&mut self, vote: Vote) -> Option<Instant> {
        assert!(
            self.submitted.is_none_or(|last| last.leader <= vote.leader),
            "the vote went back from {:?} to {vote:?}",
            self.submitted
        );
        self.submitted = Some(vote);
        self.embargo_end().filter(|_| !vote.committed)
    }

    pub(crate) fn synced(&mut self, vote: Vote) {
        assert_eq!(self.submitted, Some(vote), "the fsynced vote is not the last submitted one");
        self.durable = Some(vote);
    }

    pub(crate) fn submitted(&self) -> Option<Vote> {
        self.submitted
    }

    pub(crate) fn durable(&self) -> Option<Vote> {
        self.durable
    }

    /// Returns the durable vote, or `None` while another one is pending.
    pub(crate) fn settled(&self) -> Option<Vote> {
        self.durable.filter(|_| self.submitted == self.durable)
    }

    /// Starts the vote embargo, if this elected leader has the settled vote.
    pub(crate) fn promise(&mut self, leader: Vote, now: Instant) -> bool {
        let may_promise = leader.committed && self.settled() == Some(leader);
        if may_promise {
            self.embargo_end = self.embargo_end.max(Some(now + VOTE_EMBARGO));
        }
        may_promise
    }

    pub(crate) fn embargo_end(&self) -> Option<Instant> {
        self.embargo_end.filter(|_| !Mutation::PromiseBroken.is_on())
    }

    /// Returns whether a candidate whose log ends at `last` has every entry that this node may have lost.
    pub(crate) fn may_lead(&self, last: Option<LogId>) -> bool {
        (last >= self.peer_committed || Mutation::RememberedIgnored.is_on()) && last >= self.missing
    }

    pub(crate) fn missing(&self) -> Option<LogId> {
        self.missing
    }

    pub(crate) fn lower_missing(&mut self, entry: Option<LogId>) {
        assert!(
            entry < self.missing,
            "the missing entry was not lowered: {entry:?} after {:?}",
            self.missing
        );
        self.missing = entry;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::leader;

    fn candidate(term: u64) -> Vote {
        Vote { committed: false, ..leader(term) }
    }

    #[test]
    fn a_restart_or_a_promise_delays_votes_for_candidates() {
        let now = Instant::now();
        let restarted = || Votes::new(Some(leader(1)), None, None, now);
        assert_eq!(Votes::new(None, None, None, now).submit(candidate(1)), None, "a new node");
        assert_eq!(restarted().submit(candidate(2)), Some(now + VOTE_EMBARGO));
        assert_eq!(restarted().submit(leader(2)), None, "it is already elected");
        let mut votes = restarted();
        assert!(votes.promise(leader(1), now + VOTE_EMBARGO));
        assert_eq!(votes.submit(candidate(2)), Some(now + VOTE_EMBARGO * 2));
    }

    #[test]
    fn only_an_elected_leader_with_the_settled_vote_gets_a_promise() {
        let now = Instant::now();
        let mut votes = Votes::new(Some(leader(1)), None, None, now);
        assert!(!votes.promise(leader(2), now));
        let _ = votes.submit(candidate(2));
        assert!(!votes.promise(leader(1), now), "another vote is pending");
        votes.synced(candidate(2));
        assert!(!votes.promise(candidate(2), now), "it is not elected yet");
    }

    #[test]
    fn a_candidate_needs_every_entry_that_this_node_may_have_lost() {
        let id = |index| Some(LogId::new(1, 1, index));
        let mut votes = Votes::new(None, id(5), id(7), Instant::now());
        assert!(!votes.may_lead(id(6)) && votes.may_lead(id(7)));
        votes.lower_missing(None);
        assert!(!votes.may_lead(id(4)) && votes.may_lead(id(5)));
    }
}
