//! The invariants that are checked on every sample of a node, one file per guarantee in `docs/consistency.md`.
//!
//! To add one, write a type with its state and a `check` that takes a [`Sample`], and call it here. `replies`, `order`
//! and `deliveries` check what clients received, once, at the end of a run. `beliefs` is a client of its own.

pub(crate) mod beliefs;
mod bounds;
pub(crate) mod cache;
mod clock_rate;
mod completeness;
pub(crate) mod deliveries;
mod leaders;
pub(crate) mod losses;
mod matching;
pub(crate) mod membership;
pub(crate) mod order;
pub(crate) mod origins;
pub(crate) mod readiness;
mod reads;
pub(crate) mod replies;
mod rollbacks;
mod states;
mod time;

use std::collections::BTreeMap;

use quorate_engine::admin::NodeReport;
use quorate_engine::session::Backend;
use quorate_engine::{Gauges, Node};
use quorate_storage::{Identity, LogId};

use crate::history::Trace;
use crate::world::Quotas;

/// A node's state between two steps of the simulation.
pub(crate) struct Sample {
    pub(crate) number: u32,
    /// The node's id, once it has one.
    pub(crate) id: Option<u64>,
    /// Simulated milliseconds since the beginning.
    pub(crate) now: u128,
    pub(crate) report: NodeReport,
    /// The last applied entry, as last reported by consensus.
    pub(crate) entry: Option<LogId>,
    /// A digest of the state. It costs more than all the rest, so only some entries have one.
    pub(crate) digest: Option<u64>,
    /// The state's cluster time, in Unix milliseconds.
    pub(crate) clock: i64,
    pub(crate) gauges: Gauges,
}

/// Something that a node has applied.
#[derive(Debug)]
pub(crate) enum Applied {
    /// An entry, with the ids of the voters if it is a membership entry. Only runs at level `memory` record entries.
    Entry(LogId, Option<Vec<u64>>),
    Batch(origins::AppliedBatch),
}

/// The state of all invariant checks.
#[derive(Debug, Default)]
pub(crate) struct Invariants {
    leaders: leaders::Leaders,
    matching: matching::Matching,
    completeness: completeness::Completeness,
    states: states::States,
    origins: origins::Origins,
    pub(crate) losses: losses::Losses,
    pub(crate) time: time::Time,
    clock_rate: clock_rate::ClockRate,
    pub(crate) reads: reads::Reads,
    pub(crate) rollbacks: rollbacks::Rollbacks,
    /// The highest term of any node.
    term: u64,
    /// For each node, since its start: term, leader and last applied entry.
    nodes: BTreeMap<u32, (u64, Option<u64>, u64)>,
}

impl Invariants {
    /// Returns the checks for the history that follows a rollback of all disks to these identities.
    pub(crate) fn after_rollback(images: impl Iterator<Item = Identity>) -> Invariants {
        let mut invariants = Invariants::default();
        invariants.origins.rolled_back_to =
            Some(images.map(|image| (image.node_id.0, image.incarnation)).collect());
        invariants
    }

    /// Resets a node's state after a restart.
    pub(crate) fn restarted(&mut self, number: u32) {
        self.nodes.remove(&number);
        self.leaders.restarted(number);
        self.time.restarted(number);
        self.losses.restarted(number);
    }

    /// Notes that a node is about to start on an old disk image, while `witness` is running and reachable.
    pub(crate) fn rolled_back(&mut self, number: u32, image: Identity, witness: u32) {
        let later = self.origins.first_index_after(image.node_id.0, image.incarnation);
        let is_known = later.is_some_and(|index| index <= self.applied(witness));
        self.rollbacks.pending = is_known.then_some(rollbacks::Rollback { number, image, witness });
    }

    /// Checks an entry or a batch that a node has applied. Must be called in their order, before the step's samples.
    pub(crate) fn check_applied(
        &mut self,
        number: u32,
        applied: Applied,
        trace: &mut Trace,
    ) -> Result<(), String> {
        if matches!(applied, Applied::Entry(id, _) if self.losses.rejoins(number, id)) {
            self.nodes.remove(&number);
        }
        match applied {
            _ if self.losses.is_absent(number) => Ok(()),
            Applied::Batch(batch) => {
                self.losses.note_batch(number, batch.index);
                self.origins.check(batch)
            }
            Applied::Entry(id, voters) => {
                if let Some(loss) = self.losses.check_entry(number, id, voters)? {
                    trace.note(loss.until.as_millis(), format_args!("{loss:?}"));
                    self.forget_from(loss.first);
                }
                Ok(())
            }
        }
    }

    /// Forgets the entries from `first` on, which were lost.
    fn forget_from(&mut self, first: u64) {
        self.matching.forget_from(first);
        self.completeness.forget_from(first);
        self.states.forget_from(first);
        self.origins.forget_from(first);
        self.time.forget_from(first);
        self.reads.forget_from(first);
        self.clock_rate = clock_rate::ClockRate::default();
    }

    /// Returns the last index that a node was seen to have applied.
    pub(crate) fn applied(&self, number: u32) -> u64 {
        self.nodes.get(&number).map_or(0, |(_, _, applied)| *applied)
    }

    /// Returns the last index that any node was seen to have applied.
    pub(crate) fn applied_anywhere(&self) -> u64 {
        self.completeness.applied()
    }

    /// Returns the state's digest at some of the applied entries.
    pub(crate) fn digests(&self) -> BTreeMap<u64, u64> {
        self.states.digests.iter().map(|(index, (digest, _))| (*index, *digest)).collect()
    }

    /// Returns the leader of the highest known term.
    pub(crate) fn leader(&self) -> Option<u64> {
        self.leaders.highest().map(|(_, node)| node)
    }

    /// Returns whether there has been no election since the last applied entry.
    pub(crate) fn is_leader_settled(&self) -> bool {
        let last = self.matching.last_proposer();
        self.term == last.term && self.leader() == Some(last.node)
    }

    /// Samples a node after a step, traces any change, and returns the first violated invariant.
    pub(crate) fn check(
        &mut self,
        number: u32,
        node: &Node,
        quotas: Quotas,
        is_archived: bool,
        now: u128,
        trace: &mut Trace,
    ) -> Result<(), String> {
        let report = node.report();
        bounds::check_memory(number, &report, quotas)?;
        let id = node.id().map(|id| id.0);
        self.clock_rate.note(id, &report, now);
        let seen = (report.term, report.leader, report.applied);
        let before = self.nodes.insert(number, seen);
        if before == Some(seen) {
            return Ok(());
        }
        if let Some((_, _, applied)) = before
            && report.applied < applied
        {
            return Err(format!("node {number} went back from entry {applied} to {}", report.applied));
        }
        let sample = Sample {
            number,
            id,
            now,
            entry: node.last_applied(),
            digest: self
                .states
                .wants(report.applied)
                .then(|| node.digest())
                .flatten()
                .map(|(_, digest)| digest),
            clock: node.with_state(|state| state.clock.0),
            gauges: node.pipeline_gauges(),
            report,
        };
        let (term, leader, applied) = seen;
        self.term = self.term.max(term);
        trace.note(
            now,
            format_args!("node {number} is in term {term} of {leader:?}, at {applied}: {:x?}", sample.digest),
        );
        self.leaders.check(&sample)?;
        self.matching.check(&sample)?;
        self.completeness.check(&sample, || self.losses.is_possible())?;
        self.states.check(&sample)?;
        self.time.check(&sample)?;
        self.clock_rate.check(&sample)?;
        bounds::check(&sample, quotas, is_archived)
    }
}
