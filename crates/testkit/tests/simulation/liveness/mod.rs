//! Liveness runs, after TigerBeetle's: a healthy majority must make progress while all other faults stay in place.
//!
//! ```text
//! transient faults ─► permanent faults begin ─► transient faults end ─► the majority serves ─► all is healed
//! ```
//!
//! A run that heals every fault before it checks liveness cannot see a cluster that waits for the healing. All safety
//! invariants hold here too, and the run ends like any other.

mod clients;
mod corruption;
mod late_replies;
pub(crate) mod scenario;
mod waiters;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use self::clients::Progress;
use self::scenario::{FOREVER, Scenario, Theme};
use crate::clients::HOST;
use crate::plan::{Death, Fault, Victim};
use crate::run::Run;
use crate::sim;
use crate::world::between;

/// Every node has connected to every other one after this.
const WARM_UP: Duration = Duration::from_millis(1_200);
/// Requests of background clients are over after this.
const DRAIN: Duration = Duration::from_millis(100);
/// Background clients stop after this. They add little to a long outage but CPU time.
const BACKGROUND_LOAD_MAX: Duration = Duration::from_secs(2);

/// The nodes of the majority that must serve clients: all, unless a faulty node has lost its links to only some of them.
/// That node may still have a quorum and stay the leader. The nodes that it cannot reach must then report not ready.
fn must_serve(majority: &[u32], faults: &[Fault]) -> Vec<u32> {
    let cut_links = faults.iter().filter_map(|fault| match *fault {
        Fault::Sever { one, other, .. } | Fault::Deafen { from: one, to: Victim::Node(other), .. } => {
            Some(if majority.contains(&one) { (other, one) } else { (one, other) })
        }
        _ => None,
    });
    let cut_links: Vec<(u32, u32)> = cut_links.collect();
    let is_partial = |faulty: u32| majority.iter().any(|node| !cut_links.contains(&(faulty, *node)));
    let is_stranded =
        |node: u32| cut_links.iter().any(|(faulty, other)| *other == node && is_partial(*faulty));
    majority.iter().copied().filter(|node| !is_stranded(*node)).collect()
}

impl Run {
    /// The faults of a liveness run. They are all healed when it returns.
    pub(crate) fn check_liveness(&mut self, scenario: &Scenario) -> Result<(), String> {
        self.note(format_args!("liveness: {:?}, {:?}", scenario.theme, scenario.quotas));
        let mut transient = scenario.transient_faults();
        if self.memory_level.is_some() {
            // The majority needs an operator if all of its nodes are in doubt.
            self.limit_crashes(&mut transient, 1);
        }
        let (is_calm, waiters) = (transient.is_empty(), self.start_waiters());
        if is_calm && scenario.has_late_replies() {
            self.confirm_replaced_leader(scenario)?;
        } else if is_calm {
            self.pass(WARM_UP)?;
        }
        transient.into_iter().try_for_each(|planned| self.inject(planned))?;
        if scenario.theme == Theme::CorruptRecord {
            self.corrupt_acknowledged_record(scenario)?;
        }

        let minority = scenario.minority(self.number(Victim::Leader));
        let majority: Vec<u32> = (1..=self.nodes).filter(|number| !minority.contains(number)).collect();
        self.note(format_args!("the healthy majority is {majority:?}"));
        let faults = scenario.permanent_faults(&minority, &majority);
        faults.iter().for_each(|fault| self.begin(*fault));
        self.wake_clients();
        while self.repairs.iter().any(|(at, _)| *at < FOREVER) {
            self.step()?;
        }
        majority.iter().for_each(|number| self.hosts[number].disk.clear_faults());

        let may_fail_over = !is_calm || !minority.is_empty() || scenario.theme == Theme::CorruptRecord;
        let timeout = scenario.progress_timeout(may_fail_over);
        let serving = must_serve(&majority, &faults);
        self.require_progress(scenario, &serving, timeout)?;
        self.require_release(waiters, serving[0], timeout)?;
        self.set_quiet(false);
        self.heal();
        Ok(())
    }

    /// Runs until the majority has served all requests, and the readiness of each node has been tested.
    fn require_progress(
        &mut self,
        scenario: &Scenario,
        majority: &[u32],
        timeout: Duration,
    ) -> Result<(), String> {
        let progress = Arc::new(Progress::default());
        let seeds = &scenario.seeds;
        // The pauses let the cluster go idle.
        let pauses = [Duration::ZERO, between(seeds, 0, 1_200), between(seeds, 0, 300)];
        for node in majority {
            self.sim.spawn(HOST, clients::probe(progress.client(*node), pauses));
        }
        if let Some(quota) = scenario.quotas.memory_bytes {
            self.sim.spawn(HOST, clients::grow(progress.client(seeds.pick(majority)), quota, seeds.clone()));
        }
        if let Some(quota) = scenario.quotas.disk_bytes {
            self.sim.spawn(HOST, clients::fill(progress.client(seeds.pick(majority)), quota));
        }

        let began = sim::now();
        let quiet_from = began + BACKGROUND_LOAD_MAX * seeds.below(3) as u32 / 2;
        while !(progress.is_done() && self.is_readiness_tested(began)) {
            if let Err(violation) = progress.check(timeout) {
                let (theme, nodes) = (scenario.theme, self.describe_nodes());
                return Err(format!("no progress ({theme:?}, nodes {majority:?}): {violation}{nodes}"));
            }
            if sim::now() >= quiet_from {
                self.set_quiet(true);
            }
            self.step()?;
        }
        Ok(())
    }

    /// With a memory quota: overfills the cluster as a cache while its leader dies. Eviction may take any key, so this comes
    /// after the final reads. The invariants check that all nodes evict the same keys.
    pub(crate) fn check_cache(&mut self, timeout: Duration) -> Result<(), String> {
        let Some(quota) = self.hosts[&1].quotas.memory_bytes else { return Ok(()) };
        let policy = self.seeds.pick(&["allkeys-lru", "allkeys-lfu", "allkeys-random"]);
        let (progress, node) = (Arc::new(Progress::default()), self.seeds.node(self.nodes));
        self.sim.spawn(HOST, clients::overfill_cache(progress.client(node), quota, policy));
        self.pass(between(&self.seeds, 0, 300))?;
        let down = between(&self.seeds, 0, 2_000);
        self.begin(Fault::Crash { victim: Victim::Leader, death: Death::Kill, down });
        while !progress.is_done() || !self.repairs.is_empty() {
            progress.check(timeout)?;
            self.step()?;
        }
        Ok(())
    }

    /// Whether each node that runs has served a request that began after `since`, or reports that it is not ready.
    fn is_readiness_tested(&self, since: Duration) -> bool {
        self.hosts.iter().all(|(number, host)| {
            host.node.lock().is_none() || self.sim.is_paused(*number) || host.readiness.is_tested(since)
        })
    }

    /// Stops or resumes the background clients.
    pub(crate) fn set_quiet(&self, is_quiet: bool) {
        if self.load.is_quiet.swap(is_quiet, Ordering::Relaxed) && !is_quiet {
            self.load.wake.notify_waiters();
        }
    }
}
