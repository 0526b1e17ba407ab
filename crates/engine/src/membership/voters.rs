//! Decides how the membership follows a wanted number of voters: the nodes numbered 1 to `wanted` vote.
//!
//! A node with a higher number is demoted, and keeps serving as a learner. It is removed only once it is unreachable,
//! because it may have started before the leader's file was updated. [`super::rules`] checks every change, unforced.

use std::collections::{BTreeMap, BTreeSet};

use quorate_raft::{Members, NodeId};

use crate::membership::admin::{Refusal, RefusalKind};
use crate::membership::rules::{self, LeaderView, reject};

/// Whether exactly the nodes numbered 1 to `wanted` vote, under whichever ids.
pub(crate) fn is_as_wanted(members: &Members, wanted: u32) -> bool {
    let numbers: BTreeSet<u32> = rules::voters(members).into_iter().map(rules::number_of).collect();
    numbers.into_iter().eq(1..=wanted)
}

/// Returns the new voters. `declared` has the numbers that other members want: while files are being distributed,
/// successive leaders would otherwise undo each other's change.
///
/// # Errors
/// `Busy` if the change has to wait, and `Unsafe` if it would lose the quorum.
pub(crate) fn target(
    members: &Members,
    view: &LeaderView,
    wanted: u32,
    declared: &BTreeMap<NodeId, u32>,
) -> Result<BTreeSet<NodeId>, Refusal> {
    rules::check_not_joint(members)?;
    check_quorum(members, view)?;
    let voters = rules::voters(members);
    let disagrees =
        |(id, theirs): &(&NodeId, &u32)| **theirs != wanted && voters.contains(id) && view.alive(**id);
    if let Some((id, theirs)) = declared.iter().find(disagrees) {
        return Err(reject(RefusalKind::Busy, format!("voters-file has {theirs} on node {id}")));
    }
    let mut target = BTreeSet::new();
    for number in 1..=wanted {
        let has_number = |id: &&NodeId| rules::number_of(**id) == number;
        // A node that has lost its disk gets its vote back by a replacement.
        if let Some(voter) = voters.iter().rfind(has_number) {
            target.insert(*voter);
            continue;
        }
        let missing = || reject(RefusalKind::Busy, format!("node {number} has not joined yet; start it"));
        let learner = *members.nodes.keys().rfind(has_number).ok_or_else(missing)?;
        rules::check_caught_up(learner, view)?;
        target.insert(learner);
    }
    rules::check_voters(&target, view)?;
    Ok(target)
}

/// Rejects any change while the current voters have no reachable majority: it could not commit.
pub(crate) fn check_quorum(members: &Members, view: &LeaderView) -> Result<(), Refusal> {
    for voters in &members.voters {
        let lost: Vec<String> =
            voters.iter().filter(|id| !view.alive(**id)).map(ToString::to_string).collect();
        if voters.len() - lost.len() <= voters.len() / 2 {
            let detail = format!(
                "a change needs a quorum of the current {} voters; start the unreachable ones: {}",
                voters.len(),
                lost.join(", ")
            );
            return Err(reject(RefusalKind::Unsafe, detail));
        }
    }
    Ok(())
}

/// Returns the learners whose numbers are above `wanted`.
pub(crate) fn surplus(members: &Members, wanted: u32) -> BTreeSet<NodeId> {
    rules::unpromoted(members).into_iter().filter(|id| rules::number_of(*id) > wanted).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::rules::tests::{ids, members, view};

    fn plan(
        voting: &[u64],
        learning: &[u64],
        alive: &[u64],
        wanted: u32,
    ) -> Result<BTreeSet<NodeId>, Refusal> {
        let alive: Vec<_> = alive.iter().map(|id| (*id, 0)).collect();
        target(&members(voting, learning), &view(&alive), wanted, &BTreeMap::new())
    }

    #[track_caller]
    fn assert_rejected(result: Result<BTreeSet<NodeId>, Refusal>, kind: RefusalKind, reason: &str) {
        let refusal = result.expect_err(reason);
        assert!(refusal.kind == kind && refusal.detail.contains(reason), "{refusal:?}");
    }

    #[test]
    fn numbers_decide_whether_the_voters_are_as_wanted() {
        assert!(is_as_wanted(&members(&[1, 1002, 3], &[4]), 3));
        assert!(!is_as_wanted(&members(&[1, 2, 4], &[3]), 3));
        assert!(!is_as_wanted(&members(&[1, 2, 3], &[]), 1));
        assert!(!is_as_wanted(&members(&[1, 2, 3], &[4, 5]), 5));
    }

    #[test]
    fn learners_are_promoted_together_under_their_newest_ids() {
        assert_eq!(plan(&[1, 2, 3], &[4, 5, 1004], &[1, 2, 3, 5, 1004], 5), Ok(ids(&[1, 2, 3, 5, 1004])));
        assert_rejected(plan(&[1, 2, 3], &[4], &[1, 2, 3, 4], 5), RefusalKind::Busy, "node 5 has not joined");
        assert_rejected(
            plan(&[1, 2, 3], &[4, 5], &[1, 2, 3, 4], 5),
            RefusalKind::Busy,
            "node 5 has not caught up",
        );
        assert_eq!(plan(&[1, 2, 4], &[3], &[1, 2, 3, 4], 3), Ok(ids(&[1, 2, 3])));
    }

    #[test]
    fn a_change_that_would_lose_the_quorum_is_rejected() {
        let five = [1, 2, 3, 4, 5];
        assert_eq!(plan(&five, &[], &[1, 2, 3], 3), Ok(ids(&[1, 2, 3])));
        assert_eq!(plan(&five, &[], &[1, 2, 4], 3), Ok(ids(&[1, 2, 3])));
        assert_eq!(plan(&five, &[], &five, 1), Ok(ids(&[1])));
        assert_rejected(plan(&five, &[], &[1, 4, 5], 3), RefusalKind::Unsafe, "only 1 of the 3 voters");
        assert_rejected(plan(&[1, 2, 3], &[], &[1], 1), RefusalKind::Unsafe, "unreachable ones: 2, 3");
        assert_rejected(plan(&five, &[], &five, 4), RefusalKind::Unsafe, "an even number");
    }

    #[test]
    fn only_a_reachable_voter_can_delay_a_change_by_disagreeing() {
        let (members, alive) = (members(&[1, 2, 3, 4, 5], &[6]), view(&[(1, 0), (2, 0), (3, 0), (6, 0)]));
        let with = |id| target(&members, &alive, 3, &[(NodeId(2), 3), (NodeId(id), 5)].into());
        assert_rejected(with(3), RefusalKind::Busy, "has 5 on node 3");
        assert_eq!((with(4), with(6)), (Ok(ids(&[1, 2, 3])), Ok(ids(&[1, 2, 3]))));
    }

    #[test]
    fn only_learners_above_the_wanted_number_are_surplus() {
        assert_eq!(surplus(&members(&[1, 2, 4], &[3, 5, 1004, 1006]), 3), ids(&[5, 1006]));
    }
}
