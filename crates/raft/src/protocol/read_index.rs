//! The read index (ReadIndex, Raft thesis, section 6.4), with as few messages as possible.
//!
//! openraft confirms leadership with heartbeats to all followers, through the core of every node. Here the leader
//! requests a confirmation of their vote from only as many followers as a quorum needs. A follower sends one along
//! with its own request, so three nodes need no further message. During a change of voters, right after an election, or
//! without a quorum, openraft supplies the index and all voters are queried. openraft's own confirmation is not enough:
//! it counts a late response to entries for every later empty message too, so a deposed leader can appear confirmed.
//!
//! The index is safe for a read that began before the call:
//! - After the read began, each node of a quorum had a durable vote for this leader and no other vote pending. Votes
//!   are fsynced before they are granted, so no later leader existed when the read began.
//! - The index is the last commit that this leader announced or applied, and nobody learns of its commits in any other
//!   way. It is used only once it is of this term, so it covers the commits of earlier leaders.
//! - The voters are read before any is queried. A disjoint quorum can only arise after a joint configuration, during
//!   which this path is not used.

use quorate_mutations::Mutation;
use quorate_storage::{LogId, NodeId, Vote};

/// Returns the read index of the leader with `vote`; `None` until it has committed an entry of its own term.
pub(crate) fn index(vote: Vote, committed: Option<LogId>) -> Option<u64> {
    assert!(vote.committed, "a read index was requested with the uncommitted vote {vote:?}");
    committed.filter(|id| id.leader == vote.leader || Mutation::EarlierTerm.is_on()).map(|id| id.index)
}

/// Removes the leader and a requester that confirms its `vote` from `voters`. Returns how many more must confirm it.
pub(crate) fn missing_acks(voters: &mut Vec<NodeId>, vote: Vote, requester: Option<(NodeId, Vote)>) -> usize {
    assert!(voters.is_sorted_by(|a, b| a < b), "the voters are unsorted or repeated: {voters:?}");
    let count = voters.len();
    voters.retain(|voter| voter.0 != vote.leader.node && requester != Some((*voter, vote)));
    let confirmed = count - voters.len();
    let missing = (count / 2 + 1).saturating_sub(confirmed);
    if Mutation::StaleRead.is_on() { 0 } else { missing }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::leader;

    #[test]
    fn a_new_leader_has_no_read_index_before_its_first_commit() {
        assert_eq!(index(leader(2), Some(LogId::new(1, 1, 7))), None);
        assert_eq!(index(leader(2), Some(LogId::new(2, 1, 8))), Some(8));
    }

    #[test]
    fn only_another_voters_ack_for_this_leader_counts() {
        for (node, term, expected) in [(2, 5, 0), (2, 4, 1), (1, 5, 1), (9, 5, 1)] {
            let mut voters = [1, 2, 3].map(NodeId).to_vec();
            assert_eq!(missing_acks(&mut voters, leader(5), Some((NodeId(node), leader(term)))), expected);
        }
    }
}
