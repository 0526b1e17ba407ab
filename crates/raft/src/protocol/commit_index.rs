//! The commit index, and the *durable commit index*: the part of it that is on a majority of disks.
//!
//! They differ only while entries are committed by the [memory rule](super::memory_rule), and a crash of all voters
//! can lose the entries between them. So this node's own disk, learners and the archive, which outlive such a crash,
//! receive only the durable commit index.
//!
//! Invariant: `volatile_end` is raised before openraft can learn of a commit by the memory rule. A later commit is
//! therefore durable.

use quorate_storage::{LeaderId, LogId};

#[derive(Debug, Default)]
pub(crate) struct CommitIndex {
    /// The last committed entry that was announced to a peer or applied here.
    committed: Option<LogId>,
    /// Entries up to here are on a majority of disks.
    durable: u64,
    /// The last entry that is known to be committed by the memory rule.
    volatile_end: u64,
    /// The latest leader whose log is known to have all entries that are committed here.
    leader: LeaderId,
}

impl CommitIndex {
    pub(crate) fn committed(&self) -> Option<LogId> {
        self.committed
    }

    pub(crate) fn record(&mut self, id: LogId) {
        self.committed = self.committed.max(Some(id));
        self.leader = self.leader.max(id.leader);
        self.durable_part(id.index);
    }

    /// Records that the log of `leader` is committed up to `committed`, and on a majority of disks up to `durable`.
    pub(crate) fn learn(&mut self, leader: LeaderId, committed: u64, durable: u64) {
        // A later leader may have other entries at the indexes that were committed in memory.
        if leader <= self.leader || self.lagging().is_none() {
            self.leader = self.leader.max(leader);
            self.durable = self.durable.max(durable);
        }
        if durable < committed {
            self.volatile_end = self.volatile_end.max(committed);
        }
    }

    /// Returns how far the committed entries up to `index` are on a majority of disks. The result never decreases.
    pub(crate) fn durable_part(&mut self, index: u64) -> u64 {
        if index > self.volatile_end {
            self.durable = self.durable.max(index);
        }
        index.min(self.durable)
    }

    /// Panics if a commit of the released entry at `index` would be taken for a durable one.
    pub(crate) fn assert_knows_release(&self, index: u64) {
        assert!(
            index <= self.volatile_end,
            "entry {index} was committed in memory, but the commit index knows of that only up to {}",
            self.volatile_end
        );
    }

    /// Returns the durable commit index, if it is below a commit by the memory rule.
    pub(crate) fn lagging(&self) -> Option<u64> {
        (self.durable < self.volatile_end).then_some(self.durable)
    }

    /// Returns whether a current leader that has this entry has replaced a committed one.
    pub(crate) fn is_contradicted_by(&self, id: LogId) -> bool {
        self.committed.is_some_and(|committed| id.index <= committed.index && id.leader > committed.leader)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: LeaderId = LeaderId { term: 1, node: 1 };
    const SECOND: LeaderId = LeaderId { term: 2, node: 3 };

    #[test]
    fn commits_are_durable_unless_the_memory_rule_made_them() {
        let mut commit = CommitIndex::default();
        assert_eq!((commit.durable_part(5), commit.lagging()), (5, None));
        commit.learn(FIRST, 9, 3);
        assert_eq!((commit.durable_part(8), commit.lagging()), (5, Some(5)));
        commit.learn(FIRST, 9, 7);
        assert_eq!([6, 9].map(|index| commit.durable_part(index)), [6, 7]);
        commit.record(LogId::new(1, 1, 10));
        assert_eq!(
            (commit.durable_part(9), commit.lagging()),
            (9, None),
            "a commit by disk covers all before"
        );
    }

    #[test]
    fn a_later_leader_confirms_no_commit_in_memory_until_its_log_matches() {
        let mut commit = CommitIndex::default();
        commit.learn(FIRST, 9, 5);
        commit.learn(SECOND, 20, 18);
        assert_eq!(commit.durable_part(9), 5);
        commit.record(LogId { leader: SECOND, index: 10 });
        commit.learn(SECOND, 20, 18);
        assert_eq!(commit.durable_part(20), 18);
    }

    #[test]
    fn a_later_term_at_a_committed_index_is_a_contradiction() {
        let mut commit = CommitIndex::default();
        commit.record(LogId::new(2, 1, 10));
        let ids = [(2, 1, 10), (1, 1, 4), (3, 2, 11), (3, 2, 10), (3, 2, 8)];
        let found = ids.map(|(term, node, index)| commit.is_contradicted_by(LogId::new(term, node, index)));
        assert_eq!(found, [false, false, false, true, true]);
    }
}
