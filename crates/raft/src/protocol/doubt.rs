//! A voter's side of `acknowledge = memory`: its marker file, and elections after a crash. [`super::memory_rule`] has
//! the safety argument.
//!
//! The marker is durable before a receipt counts, and is removed only after the log is. A node that starts and finds it
//! is *in doubt*: it may have lost entries that it had acknowledged. Its receipts do not count, and it keeps the marker.
//!
//! Doubt ends when the node has applied a proposal that it made after this start. That proposal follows every entry for
//! which it gave a receipt. Reaching the commit index is not enough: a leader may still count an old receipt later.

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
}

impl Marker {
    pub(crate) fn new(was_found: bool) -> Self {
        let doubt = if was_found { Doubt::Unresolved } else { Doubt::Sure };
        Self { is_present: was_found, doubt, last_wanted: None }
    }

    pub(crate) fn doubt(&self) -> Doubt {
        self.doubt
    }

    pub(crate) fn end_doubt(&mut self) {
        self.doubt = Doubt::Sure;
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

    /// Records that the file is durable.
    pub(crate) fn created(&mut self) {
        self.is_present = true;
    }

    /// Stops counting receipts. Returns whether the caller must fsync the log and then remove the file.
    pub(crate) fn retire(&mut self) -> bool {
        !self.is_kept() && std::mem::take(&mut self.is_present)
    }

    fn is_kept(&self) -> bool {
        self.doubt != Doubt::Sure && !Mutation::MarkerRemovedInDoubt.is_on()
    }
}

/// The votes that a candidate in doubt has been granted in its latest election.
#[derive(Debug, Default)]
pub(crate) struct Ballot {
    candidate: LeaderId,
    grants: BTreeMap<NodeId, Doubt>,
}

/// Whether a candidate in doubt may count its votes. It needs a majority in any case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Yes: a voter that is not in doubt vouches for its log.
    Vouched,
    /// Yes, but its log may lack committed entries.
    MayHaveLost,
    /// No: it has started a later election.
    Superseded,
}

impl Ballot {
    /// Records a vote for `candidate`, or the candidate's own.
    pub(crate) fn grant(&mut self, candidate: LeaderId, voter: NodeId, doubt: Doubt) {
        if self.candidate < candidate {
            *self = Self { candidate, grants: BTreeMap::new() };
        }
        if self.candidate == candidate {
            self.grants.insert(voter, doubt);
        }
    }

    /// Returns `None` while more votes are needed.
    pub(crate) fn verdict(&self, candidate: LeaderId, voters: &BTreeSet<NodeId>) -> Option<Verdict> {
        let has = |doubt: Doubt| self.grants.values().any(|granted| *granted == doubt);
        let is_unanimous = !voters.is_empty() && voters.iter().all(|voter| self.grants.contains_key(voter));
        if self.candidate != candidate {
            Some(Verdict::Superseded)
        } else if has(Doubt::Sure) || Mutation::DoubtIgnored.is_on() {
            Some(Verdict::Vouched)
        } else {
            (is_unanimous || has(Doubt::LossAccepted)).then_some(Verdict::MayHaveLost)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Doubt::*, *};

    #[test]
    fn receipts_count_only_between_creation_and_removal() {
        let (mut marker, now) = (Marker::new(false), Instant::now());
        assert_eq!(marker.needed_until(now), None);
        marker.want(now);
        assert!(!marker.counts());
        assert_eq!(marker.needed_until(now), Some(now + MARKER_IDLE_TIMEOUT));
        marker.created();
        assert!(marker.counts() && !marker.accept_loss());
        assert_eq!(marker.needed_until(now + MARKER_IDLE_TIMEOUT), None);
        assert!(marker.retire() && !marker.counts() && !marker.retire());
    }

    #[test]
    fn a_node_in_doubt_keeps_its_marker() {
        let (mut marker, now) = (Marker::new(true), Instant::now());
        assert!(!marker.counts() && !marker.retire() && marker.needed_until(now).is_some());
        assert!(marker.accept_loss() && !marker.counts() && !marker.retire());
        marker.end_doubt();
        assert!(marker.counts() && marker.retire());
    }

    #[test]
    fn a_candidate_in_doubt_needs_a_sure_voter_or_all_voters() {
        let (candidate, voters) = (LeaderId { term: 3, node: 1 }, (1..=3).map(NodeId).collect());
        let verdict = |grants: &[Doubt]| {
            let mut ballot = Ballot::default();
            (1..).zip(grants).for_each(|(voter, doubt)| ballot.grant(candidate, NodeId(voter), *doubt));
            ballot.verdict(candidate, &voters)
        };
        assert_eq!(verdict(&[Unresolved, Unresolved]), None);
        assert_eq!(verdict(&[Unresolved, Sure]), Some(Verdict::Vouched));
        assert_eq!(verdict(&[LossAccepted, Unresolved, Sure]), Some(Verdict::Vouched));
        assert_eq!(verdict(&[Unresolved, Unresolved, Unresolved]), Some(Verdict::MayHaveLost));
        assert_eq!(verdict(&[Unresolved, LossAccepted]), Some(Verdict::MayHaveLost));
    }

    #[test]
    fn votes_of_an_earlier_election_do_not_count() {
        let [earlier, later] = [3, 4].map(|term| LeaderId { term, node: 1 });
        let (mut ballot, voters) = (Ballot::default(), (1..=3).map(NodeId).collect());
        ballot.grant(earlier, NodeId(2), Sure);
        ballot.grant(later, NodeId(1), Unresolved);
        ballot.grant(earlier, NodeId(3), Sure);
        assert_eq!(ballot.verdict(later, &voters), None);
        assert_eq!(ballot.verdict(earlier, &voters), Some(Verdict::Superseded));
    }
}
