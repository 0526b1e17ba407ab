//! Runs at level `acknowledge = memory`: which seeds use it, and how their fault plans differ.
//!
//! These runs have a random stream of their own, so a change here does not alter any other run.

use std::sync::Arc;
use std::time::Duration;

use quorate_engine::session::Backend;

use crate::liveness::scenario::{self, Theme};
use crate::outages::Outage;
use crate::plan::{self, Death, Fault, Planned};
use crate::run::{FORMATION_TIMEOUT, Run};
use crate::world::{Seeds, between};

/// Seeds that are a multiple of this run at level `memory`.
const SEED_STRIDE: u64 = 3;
/// These seeds of the corpus found their bugs at level `disk`.
const DISK_SEEDS: [u64; 4] = [108, 1_440, 3_132, 100_986];
/// Runs begin with these in turn. The length shares no factor with the stride of liveness runs.
const OUTAGES: [Option<Outage>; 11] = [
    None,
    Some(Outage::Blackout),
    Some(Outage::Confirmation),
    Some(Outage::AllButOne),
    Some(Outage::SecondCrash),
    Some(Outage::RunningLearner),
    Some(Outage::AbsentVoter),
    Some(Outage::MembershipChange),
    None,
    Some(Outage::Confirmation),
    None,
];
/// How many ordinary faults follow an outage.
const FAULTS_AFTER_OUTAGE: usize = 3;
/// `CONFIG SET` is rejected until there is a leader, and the cluster has the newest feature level.
const ATTEMPTS_MAX: usize = 100;
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The part of a run that is specific to level `memory`.
#[derive(Debug, Clone)]
pub(crate) struct MemoryLevel {
    pub(crate) seeds: Arc<Seeds>,
    pub(crate) outage: Option<Outage>,
}

impl MemoryLevel {
    /// Returns `None` if the seed runs at level `disk`.
    pub(crate) fn of(seed: u64) -> Option<MemoryLevel> {
        let theme = scenario::theme(seed);
        // That theme crashes all nodes and may cost one its disk, which needs an operator at this level.
        let is_excluded = DISK_SEEDS.contains(&seed) || theme == Some(Theme::CorruptRecord);
        // Managed membership would undo the changes of the others.
        let is_possible = |outage: &Outage| {
            !crate::services::is_service_run(seed)
                || !matches!(outage, Outage::RunningLearner | Outage::AbsentVoter | Outage::MembershipChange)
        };
        (seed.is_multiple_of(SEED_STRIDE) && !is_excluded).then(|| MemoryLevel {
            seeds: Seeds::new(seed.rotate_left(32)),
            outage: OUTAGES[(seed / SEED_STRIDE) as usize % OUTAGES.len()]
                .filter(|outage| theme.is_none() && is_possible(outage)),
        })
    }

    /// Adds a blackout to some plans, and slows the disks before each blackout so that entries are lost.
    fn add_blackouts(&self, plan: &mut Vec<Planned>) {
        let seeds = &self.seeds;
        if seeds.below(3) == 0 {
            let fault = Fault::Blackout { death: Death::PowerCut, down: between(seeds, 20, 500) };
            self.insert(plan, 0, fault);
        }
        for mut planned in std::mem::take(plan) {
            if matches!(planned.fault, Fault::Blackout { .. }) {
                let fault =
                    Fault::SlowFsync { latency: between(seeds, 60, 300), length: between(seeds, 200, 400) };
                plan.push(Planned { fault, ..planned });
                planned.after = between(seeds, 20, 150);
            }
            plan.push(planned);
        }
    }

    /// Switches to level `disk` and back in some plans.
    fn add_switches(&self, plan: &mut Vec<Planned>) {
        if self.seeds.below(3) == 0 {
            let first = self.insert(plan, 0, Fault::Acknowledge { level: "disk" });
            self.insert(plan, first + 1, Fault::Acknowledge { level: "memory" });
        }
    }

    /// Inserts a fault at a random position from `from` on, and returns the position.
    fn insert(&self, plan: &mut Vec<Planned>, from: usize, fault: Fault) -> usize {
        let position = from + self.seeds.below((plan.len() + 1 - from) as u64) as usize;
        let after = between(&self.seeds, 4, 400);
        plan.insert(position, Planned { after, meets_election: false, fault });
        position
    }
}

impl Run {
    /// Sets the level to `memory`, and waits until every node has applied that.
    pub(crate) fn enter_memory_level(&mut self) -> Result<(), String> {
        self.set_level("memory");
        self.until("all nodes are at level memory", FORMATION_TIMEOUT, |run| {
            run.nodes().all(|(_, node)| node.with_state(|state| state.settings.acknowledges_memory()))
        })
    }

    /// Sends `CONFIG SET acknowledge` to a random running node.
    pub(crate) fn set_level(&self, level: &'static str) {
        let Some((number, node)) = self.any_node() else { return };
        self.sim.spawn(number, async move {
            for _ in 0..ATTEMPTS_MAX {
                if node.execute(&["CONFIG", "SET", "acknowledge", level]).await.is_ok() {
                    return;
                }
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
        });
    }

    /// Injects the faults of a run that is not a liveness run.
    pub(crate) fn inject_at_memory_level(&mut self, level: &MemoryLevel) -> Result<(), String> {
        let mut plan = plan::draw(&self.seeds, self.nodes, level.outage.is_none());
        if let Some(outage) = level.outage {
            self.inject_outage(outage, &level.seeds)?;
            plan.truncate(FAULTS_AFTER_OUTAGE);
        }
        if plan.iter().any(|planned| planned.fault.loses_data()) {
            // A node that has lost its data no longer vouches for its receipts, so the other nodes must keep theirs.
            self.limit_crashes(&mut plan, 0);
        } else {
            level.add_blackouts(&mut plan);
        }
        level.add_switches(&mut plan);
        self.add_actions(&mut plan);
        plan.into_iter().try_for_each(|planned| self.inject(planned))
    }

    /// Replaces faults with others that end no process, so that at most `crashes_max` nodes can come to be in doubt.
    pub(crate) fn limit_crashes(&mut self, plan: &mut [Planned], crashes_max: u32) {
        self.crashes_in_recovery = false;
        let mut spare = 0..crashes_max;
        for Planned { fault, .. } in plan {
            *fault = match *fault {
                Fault::Crash { victim, down, .. } | Fault::Stop { victim, down }
                    if spare.next().is_none() =>
                {
                    Fault::Isolate { victim, length: down }
                }
                Fault::BadDisk { .. } | Fault::FullDisk { .. } if spare.next().is_none() => Fault::Transfer,
                Fault::Blackout { .. } => Fault::Transfer,
                other => other,
            };
        }
    }
}
