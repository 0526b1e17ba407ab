//! Bounded loss at level `memory`. An applied entry is lost only if every voter has crashed, or if an operator has given
//! up on the one that has not. The lost entries are a suffix that was committed within [`MEMORY_COMMIT_BOUND`]. None is a
//! membership entry, no running node has applied one, and the loss is reported before the next batch runs.
//!
//! A loss shows when a node applies an entry of a later leader at an index that was applied before. The other invariants
//! then forget the suffix, and hold for the new entries as for any others.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_engine::{Node, Phase};
use quorate_history::Operation;
use quorate_raft::MEMORY_COMMIT_BOUND;
use quorate_storage::{LeaderId, LogId};

use crate::sim;

/// How much later than it happened a commit may be observed.
const OBSERVATION_SLACK: Duration = Duration::from_millis(20);

/// A loss that the guarantees allow.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Loss {
    /// The index of the first lost entry.
    pub(crate) first: u64,
    /// No client has seen an effect of a lost entry before this time.
    pub(crate) from: Duration,
    /// When the first lost entry was replaced.
    pub(crate) until: Duration,
}

impl Loss {
    /// Returns whether an operation may have been part of a lost entry, or may have seen one.
    pub(crate) fn overlaps(&self, operation: &Operation) -> bool {
        let [called, completed] = [operation.called, operation.completed()].map(Duration::from_micros);
        completed >= self.from && called <= self.until
    }
}

#[derive(Debug, Default)]
pub(crate) struct Losses {
    /// The entries that were applied and not lost, by index.
    entries: BTreeMap<u64, Entry>,
    /// When each commit index was first seen.
    commits: BTreeMap<LogId, Duration>,
    /// The host of each node id.
    numbers: BTreeMap<u64, u32>,
    hosts: BTreeMap<u32, HostState>,
    /// The voter that an operator has given up on, and the last leader before that.
    absent: Option<(u32, LeaderId)>,
    /// The timestamp of the latest report on any node.
    reported_ms: Option<i64>,
    unreported: Option<Unreported>,
    memory_commits: u64,
    found: Vec<Loss>,
}

#[derive(Debug)]
struct Entry {
    id: LogId,
    /// When it was first seen applied.
    at: Duration,
    /// The voters, if it is a membership entry.
    voters: Option<Vec<u64>>,
}

#[derive(Debug, Default)]
struct HostState {
    /// The last time at which its node was down, starting or in doubt.
    unsure_at: Duration,
    /// The counts of its current process.
    applied: u64,
    memory_commits: u64,
}

#[derive(Debug)]
struct Unreported {
    first: u64,
    /// The timestamp of the latest report before the loss.
    earlier_ms: Option<i64>,
    /// A node that has run a batch since the loss.
    due_on: Option<u32>,
}

impl Losses {
    pub(crate) fn found(&self) -> &[Loss] {
        &self.found
    }

    pub(crate) fn memory_commits(&self) -> u64 {
        self.memory_commits
    }

    /// Returns the number of membership entries that were applied.
    pub(crate) fn memberships(&self) -> usize {
        self.entries.values().filter(|entry| entry.voters.is_some()).count()
    }

    /// Returns the proposer of the last applied entry.
    pub(crate) fn last_proposer(&self) -> LeaderId {
        self.entries.values().next_back().map(|entry| entry.id.leader).unwrap_or_default()
    }

    /// Notes that an operator accepts the loss of the entries that only this voter has. The voter is not checked until
    /// it restarts, or applies an entry of a leader after `leader`.
    pub(crate) fn give_up_on(&mut self, number: u32, leader: LeaderId) {
        self.absent = Some((number, leader));
    }

    pub(crate) fn is_absent(&self, number: u32) -> bool {
        self.absent.is_some_and(|(absent, _)| absent == number)
    }

    /// Ends a node's absence if the entry that it applies shows that it is back, and returns whether it did.
    pub(super) fn rejoins(&mut self, number: u32, id: LogId) -> bool {
        self.absent.take_if(|(absent, leader)| *absent == number && id.leader > *leader).is_some()
    }

    pub(super) fn restarted(&mut self, number: u32) {
        self.absent = self.absent.filter(|(absent, _)| *absent != number);
    }

    /// Returns whether applied entries may be lost now.
    pub(super) fn is_possible(&self) -> bool {
        !self.entries.is_empty() && self.surviving_voter().is_none()
    }

    /// Samples a host after each step, once the entries and batches of that step are checked.
    pub(crate) fn check_host(&mut self, number: u32, node: Option<&Node>) -> Result<(), String> {
        let now = sim::now();
        let host = self.hosts.entry(number).or_default();
        let Some(node) = node else {
            *host = HostState { unsure_at: now, ..HostState::default() };
            return Ok(());
        };
        let durability = node.durability();
        if durability.in_doubt || !matches!(*node.phase().borrow(), Phase::Serving) {
            host.unsure_at = now;
        }
        host.applied = node.applied();
        self.memory_commits += durability.memory_commits.saturating_sub(host.memory_commits);
        host.memory_commits = durability.memory_commits;
        self.numbers.extend(node.id().map(|id| (id.0, number)));
        if let Some(id) = node.last_committed() {
            self.commits.entry(id).or_insert(now);
        }
        let reported_ms = durability.loss.map(|report| report.reported_ms);
        self.reported_ms = self.reported_ms.max(reported_ms);
        match self.unreported.take_if(|loss| loss.due_on == Some(number)) {
            Some(Unreported { first, earlier_ms, .. }) if reported_ms <= earlier_ms => {
                Err(format!("the entries from {first} on were lost, and node {number} does not report it"))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn note_batch(&mut self, number: u32, index: u64) {
        if let Some(loss) = self.unreported.as_mut().filter(|loss| index >= loss.first) {
            loss.due_on = Some(number);
        }
    }

    /// Checks an entry that a node applies, and returns the loss that it reveals.
    pub(super) fn check_entry(
        &mut self,
        number: u32,
        id: LogId,
        voters: Option<Vec<u64>>,
    ) -> Result<Option<Loss>, String> {
        let loss = match self.entries.get(&id.index).map(|known| known.id) {
            None => None,
            Some(known) if known == id || id.index == 0 => return Ok(None),
            Some(known) if known > id => {
                return Err(format!("node {number} applied {id:?}, which {known:?} has replaced"));
            }
            Some(_) => Some(self.lose(id.index)?),
        };
        self.entries.insert(id.index, Entry { id, at: sim::now(), voters });
        Ok(loss)
    }

    /// Checks that the entries from `first` on may be lost, and forgets them.
    fn lose(&mut self, first: u64) -> Result<Loss, String> {
        let violation = |why: String| Err(format!("the entries from {first} on were lost, although {why}"));
        if let Some((index, _)) = self.entries.range(first..).find(|(_, entry)| entry.voters.is_some()) {
            return violation(format!("entry {index} changed the membership"));
        }
        if let Some(voter) = self.surviving_voter() {
            return violation(format!("the voter with id {voter} has not crashed"));
        }
        for (number, host) in &self.hosts {
            if host.applied >= first && !self.is_absent(*number) {
                return violation(format!("node {number} has applied them and keeps running"));
            }
        }
        let lost = self.entries.split_off(&first);
        let times = || lost.values().map(|entry| self.committed_at(entry));
        let (oldest, newest) = (times().min().unwrap_or_default(), times().max().unwrap_or_default());
        if newest - oldest > MEMORY_COMMIT_BOUND + OBSERVATION_SLACK {
            return violation(format!("their commits span {:?}", newest - oldest));
        }
        let loss = Loss { first, from: oldest.saturating_sub(OBSERVATION_SLACK), until: sim::now() };
        self.unreported = Some(Unreported { first, earlier_ms: self.reported_ms, due_on: None });
        self.found.push(loss);
        Ok(loss)
    }

    /// Returns when an entry was first seen committed or applied.
    fn committed_at(&self, entry: &Entry) -> Duration {
        let covering = self.commits.range(entry.id..).take_while(|(id, _)| id.leader == entry.id.leader);
        covering.map(|(_, at)| *at).fold(entry.at, Duration::min)
    }

    /// Returns the id of a voter that has been sure of its log since the last entry was applied. A receipt can arrive
    /// after its sender has restarted, so a voter that is still in doubt counts as crashed.
    fn surviving_voter(&self) -> Option<u64> {
        let since = self.entries.values().next_back()?.at;
        let voters = self.entries.values().rev().find_map(|entry| entry.voters.as_ref())?;
        let has_crashed = |number: &u32| self.is_absent(*number) || self.hosts[number].unsure_at >= since;
        voters.iter().copied().find(|voter| !self.numbers.get(voter).is_some_and(has_crashed))
    }
}
