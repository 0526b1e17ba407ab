//! A voter's side of `acknowledge = memory`: its marker file, and elections after a crash. [`super::memory_rule`] has
//! the safety argument.
//!
//! The marker is durable before a receipt counts, and is removed only after the log is. A node that starts and finds it
//! is *in doubt*: it may have lost entries that it had acknowledged. Its receipts do not count, and it keeps the marker.
//!
//! Doubt ends when the node has applied a proposal that it made after this start. That proposal follows every entry for
//! which it gave a receipt. Reaching the commit index is not enough: a leader may still count an old receipt later.
//!
//! # Every loss is reported
//!
//! An election is *unvouched* if only nodes in doubt have voted. Its leader reports a possible loss before any other
//! proposal. If it fails before that, a successor must report instead:
//!
//! - After a *unanimous* election all voters are still in doubt, so the next one is unvouched too.
//! - A *forced* election needs only a majority, because an operator has accepted the loss. An absent voter can return
//!   without doubt, and vouch for a successor. So each voter of a forced election first records it in its marker, and
//!   names it in all vote responses until its doubt ends. Every later majority of the same voters includes one of them.
//!
//! A leader owes the report until its log has a proposal from the named election or a later one. So the record only has
//! to be later than every leader that got a receipt from this node, and a retried election need not rewrite it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use quorate_mutations::Mutation;
use quorate_storage::{LeaderId, NodeId};

/// The marker is removed when no receipt was wanted for this long, so that a crash of an idle cluster leaves no doubt.
const MARKER_IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether a node may have lost acknowledged entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Doubt {
    #[default]
    Sure,
    /// In doubt.
    Unresolved,
    /// In doubt, and an operator prefers losing those entries to waiting for all voters.
    LossAccepted,
}

/// The state of the marker file.
#[derive(Debug, Default)]
pub(crate) struct Marker {
    /// The file is durable, and its removal has not begun.
    is_present: bool,
    doubt: Doubt,
    last_wanted: Option<Instant>,
    /// This node's vote when it started. During its doubt, no receipt to a later leader counts.
    vote_at_start: Option<LeaderId>,
    /// A forced election that has requested this node's vote during its doubt.
    forced: Option<LeaderId>,
    /// The forced election that the file names.
    stored_forced: Option<LeaderId>,
}

impl Marker {
    pub(crate) fn new(was_found: bool, forced: Option<LeaderId>, vote_at_start: Option<LeaderId>) -> Self {
        let doubt = if was_found { Doubt::Unresolved } else { Doubt::Sure };
        let marker = Self {
            is_present: was_found,
            doubt,
            last_wanted: None,
            vote_at_start,
            forced,
            stored_forced: forced,
        };
        marker.assert_invariants();
        marker
    }

    fn assert_invariants(&self) {
        assert!(self.is_present || !self.is_kept(), "the marker is missing in the state {:?}", self.doubt);
        if self.doubt == Doubt::Sure {
            assert_eq!(self.forced, None, "a node that is not in doubt names a forced election");
        } else {
            assert!(
                self.stored_forced <= self.forced,
                "the forced election {:?} is older than the stored one, {:?}",
                self.forced,
                self.stored_forced
            );
        }
    }

    pub(crate) fn doubt(&self) -> Doubt {
        self.doubt
    }

    pub(crate) fn end_doubt(&mut self) {
        (self.doubt, self.forced) = (Doubt::Sure, None);
        self.assert_invariants();
    }

    pub(crate) fn forced(&self) -> Option<LeaderId> {
        self.forced
    }

    /// Records a forced election. Returns whether this node may vote in it now, or must first rewrite the file.
    pub(crate) fn record_forced(&mut self, candidate: LeaderId) -> bool {
        if self.doubt == Doubt::Sure || Mutation::ForcedElectionForgotten.is_on() {
            return true;
        }
        if self.forced <= self.vote_at_start {
            self.forced = self.forced.max(Some(candidate));
        }
        self.assert_invariants();
        let may_vote = self.stored_forced > self.vote_at_start || self.stored_forced >= Some(candidate);
        assert!(
            may_vote || self.is_outdated(),
            "the vote for {candidate:?} waits for the marker, which already names {:?}",
            self.stored_forced
        );
        may_vote
    }

    /// Returns whether the file must be rewritten to name [`Self::forced`].
    pub(crate) fn is_outdated(&self) -> bool {
        self.stored_forced != self.forced
    }

    /// Records that the file is durable, and names this election.
    pub(crate) fn written(&mut self, forced: Option<LeaderId>) {
        assert!(
            self.doubt == Doubt::Sure || forced >= self.stored_forced,
            "the stored election went back from {:?} to {forced:?} during doubt",
            self.stored_forced
        );
        (self.is_present, self.stored_forced) = (true, forced);
        self.assert_invariants();
    }

    /// Returns false, and does nothing, if the node is not in doubt.
    pub(crate) fn accept_loss(&mut self) -> bool {
        if self.doubt == Doubt::Unresolved {
            self.doubt = Doubt::LossAccepted;
        }
        self.doubt == Doubt::LossAccepted
    }

    pub(crate) fn is_present(&self) -> bool {
        self.is_present
    }

    /// Returns whether a receipt counts now.
    pub(crate) fn counts(&self) -> bool {
        self.is_present && self.doubt == Doubt::Sure
    }

    /// Records that a receipt is wanted.
    pub(crate) fn want(&mut self, now: Instant) {
        self.last_wanted = Some(now);
    }

    /// Returns until when the marker should exist, if it should.
    pub(crate) fn needed_until(&self, now: Instant) -> Option<Instant> {
        let last_needed = if self.is_kept() { Some(now) } else { self.last_wanted };
        last_needed.map(|last| last + MARKER_IDLE_TIMEOUT).filter(|until| *until > now)
    }

    /// Stops counting receipts. Returns whether the caller must fsync the log and then remove the file.
    pub(crate) fn retire(&mut self) -> bool {
        let is_retired = !self.is_kept() && std::mem::take(&mut self.is_present);
        self.assert_invariants();
        is_retired
    }

    fn is_kept(&self) -> bool {
        self.doubt != Doubt::Sure && !Mutation::MarkerRemovedInDoubt.is_on()
    }
}

/// What a voter adds to its vote response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct VoterState {
    pub(crate) doubt: Doubt,
    /// See [`Marker::forced`]. Only a voter in doubt has one.
    pub(crate) forced: Option<LeaderId>,
}

/// The votes, or the pre-votes, that a candidate has been granted in its latest election.
#[derive(Debug, Default)]
pub(crate) struct Ballot {
    candidate: LeaderId,
    grants: BTreeMap<NodeId, Doubt>,
    /// The latest election that is known to be unvouched: this one, or one that a voter has named.
    unvouched: Option<LeaderId>,
}

/// Whether a candidate may count its votes. It needs a majority in any case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Yes: a voter that is not in doubt vouches for its log.
    Vouched,
    /// Yes: all voters have voted, but its log may lack committed entries.
    Unanimous,
    /// Only in a forced election, which an operator has allowed.
    Forced,
    /// No: it has started a later election.
    Superseded,
}

impl Ballot {
    /// Records a vote for `candidate`, or the candidate's own.
    pub(crate) fn grant(&mut self, candidate: LeaderId, voter: NodeId, state: VoterState) {
        if self.candidate < candidate {
            *self = Self { candidate, ..Self::default() };
        }
        if self.candidate == candidate {
            self.grants.insert(voter, state.doubt);
            // The voter may name a later election. Cap it at this candidate, so that its own report suffices.
            self.unvouched = self.unvouched.max(state.forced.min(Some(candidate)));
        }
    }

    /// Records that `candidate` counts votes although no voter vouches for its log.
    pub(crate) fn count_unvouched(&mut self, candidate: LeaderId) {
        assert!(
            candidate <= self.candidate,
            "votes for {candidate:?} count, but the last recorded ones are for {:?}",
            self.candidate
        );
        if self.candidate == candidate {
            self.unvouched = Some(candidate);
        }
    }

    /// Returns the latest unvouched election that the winner of `term` knows of.
    pub(crate) fn unvouched(&self, term: u64) -> Option<LeaderId> {
        assert!(
            self.unvouched <= Some(self.candidate),
            "the unvouched election {:?} is later than that of the winner, {:?}",
            self.unvouched,
            self.candidate
        );
        self.unvouched.filter(|_| self.candidate.term == term)
    }

    /// Returns `None` while more votes are needed.
    pub(crate) fn verdict(&self, candidate: LeaderId, voters: &BTreeSet<NodeId>) -> Option<Verdict> {
        let has = |doubt: Doubt| self.grants.values().any(|granted| *granted == doubt);
        let is_unanimous = !voters.is_empty() && voters.iter().all(|voter| self.grants.contains_key(voter));
        if self.candidate != candidate {
            Some(Verdict::Superseded)
        } else if has(Doubt::Sure) || Mutation::DoubtIgnored.is_on() {
            Some(Verdict::Vouched)
        } else if is_unanimous {
            Some(Verdict::Unanimous)
        } else {
            has(Doubt::LossAccepted).then_some(Verdict::Forced)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Doubt::*, *};

    fn state(doubt: Doubt) -> VoterState {
        VoterState { doubt, forced: None }
    }

    #[test]
    fn receipts_count_only_between_creation_and_removal() {
        let (mut marker, now) = (Marker::new(false, None, None), Instant::now());
        assert_eq!(marker.needed_until(now), None);
        marker.want(now);
        assert!(!marker.counts());
        assert_eq!(marker.needed_until(now), Some(now + MARKER_IDLE_TIMEOUT));
        marker.written(None);
        assert!(marker.counts() && !marker.accept_loss());
        assert_eq!(marker.needed_until(now + MARKER_IDLE_TIMEOUT), None);
        assert!(marker.retire() && !marker.counts() && !marker.retire());
    }

    #[test]
    fn a_node_in_doubt_keeps_its_marker() {
        let (mut marker, now) = (Marker::new(true, None, None), Instant::now());
        assert!(!marker.counts() && !marker.retire() && marker.needed_until(now).is_some());
        assert!(marker.accept_loss() && !marker.counts() && !marker.retire());
        marker.end_doubt();
        assert!(marker.counts() && marker.retire());
    }

    #[test]
    fn a_forced_election_is_on_disk_from_before_the_vote_until_the_doubt_ends() {
        let [earlier, later, retried] = [3, 4, 5].map(|term| LeaderId { term, node: 1 });
        let mut marker = Marker::new(true, Some(earlier), Some(earlier));
        assert!(marker.record_forced(earlier) && !marker.is_outdated());
        assert!(!marker.record_forced(later) && marker.is_outdated());
        marker.written(marker.forced());
        assert!([later, earlier, retried].into_iter().all(|candidate| marker.record_forced(candidate)));
        assert_eq!((marker.forced(), marker.is_outdated()), (Some(later), false));
        marker.end_doubt();
        assert!(marker.record_forced(later), "a node without doubt vouches");
        assert_eq!((marker.forced(), marker.is_outdated()), (None, true));
    }

    #[test]
    fn a_vouched_candidate_learns_of_a_forced_election_from_its_voters() {
        let [forced, candidate, later] = [3, 4, 5].map(|term| LeaderId { term, node: 1 });
        let naming = |election| VoterState { doubt: Unresolved, forced: Some(election) };
        let mut ballot = Ballot::default();
        ballot.grant(candidate, NodeId(1), state(Sure));
        assert_eq!(ballot.unvouched(4), None);
        ballot.grant(candidate, NodeId(2), naming(forced));
        assert_eq!((ballot.unvouched(4), ballot.unvouched(5)), (Some(forced), None));
        ballot.grant(candidate, NodeId(3), naming(later));
        assert_eq!(ballot.unvouched(4), Some(candidate), "its own report must suffice");
        ballot.grant(later, NodeId(1), state(Sure));
        ballot.count_unvouched(candidate);
        assert_eq!(ballot.unvouched(5), None);
    }

    #[test]
    fn a_candidate_in_doubt_needs_a_sure_voter_or_all_voters() {
        let (candidate, voters) = (LeaderId { term: 3, node: 1 }, (1..=3).map(NodeId).collect());
        let verdict = |grants: &[Doubt]| {
            let mut ballot = Ballot::default();
            (1..)
                .zip(grants)
                .for_each(|(voter, doubt)| ballot.grant(candidate, NodeId(voter), state(*doubt)));
            ballot.verdict(candidate, &voters)
        };
        assert_eq!(verdict(&[Unresolved, Unresolved]), None);
        assert_eq!(verdict(&[Unresolved, Sure]), Some(Verdict::Vouched));
        assert_eq!(verdict(&[LossAccepted, Unresolved, Sure]), Some(Verdict::Vouched));
        assert_eq!(verdict(&[Unresolved, Unresolved, Unresolved]), Some(Verdict::Unanimous));
        assert_eq!(verdict(&[Unresolved, LossAccepted]), Some(Verdict::Forced));
    }

    #[test]
    fn votes_of_an_earlier_election_do_not_count() {
        let [earlier, later] = [3, 4].map(|term| LeaderId { term, node: 1 });
        let (mut ballot, voters) = (Ballot::default(), (1..=3).map(NodeId).collect());
        ballot.grant(earlier, NodeId(2), state(Sure));
        ballot.grant(later, NodeId(1), state(Unresolved));
        ballot.grant(earlier, NodeId(3), state(Sure));
        assert_eq!(ballot.verdict(later, &voters), None);
        assert_eq!(ballot.verdict(earlier, &voters), Some(Verdict::Superseded));
    }
}
