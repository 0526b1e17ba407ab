//! One simulation run: nodes, clients, faults and the final checks.
//!
//! ```text
//! formation ─► faults ─► all faults end ─► all nodes serve in time ─► clients stop ─► final reads and checks
//! ```
//!
//! In a liveness run ([`crate::liveness`]), a majority must also serve before the faults end. A run is a function of
//! its seed, provided that the process's randomness was replaced (see `main`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_chaos::{SharedState, Workload};
use quorate_engine::admin::NodeReport;
use quorate_engine::level;
use quorate_engine::session::{Backend, ReadMode};
use quorate_engine::{Error, Node, Phase};
use quorate_history::History;

use crate::clients::{self, Clients};
use crate::faults::Repair;
use crate::history::{Record, SharedRecord};
use crate::host::{Host, HostOptions};
use crate::invariants::{Invariants, deliveries, membership, replies};
use crate::liveness::scenario::Scenario;
use crate::memory::MemoryLevel;
use crate::openings::{Opening, SHORT_HOLD};
use crate::outages::{Confirmation, Outage};
use crate::plan::{self, Planned};
use crate::services::Site;
use crate::sim::network::{self, Network};
use crate::sim::{self, Sim};
use crate::world::{self, Seeds, between};

/// Clients are busy for this long before a fault, and after a fault, a repair or an election.
const BUSY_DURATION: Duration = Duration::from_millis(30);
pub(crate) const FORMATION_TIMEOUT: Duration = Duration::from_secs(20);
/// Time for every node to serve again after all faults have ended.
pub(crate) const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for the clients to stop, and for the final reads.
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for the elements of clients that got no reply to be put back.
const PENDING_DELIVERY_MAX: Duration = Duration::from_secs(11);

/// A key may expire early by one part in this many of its TTL: host clocks run up to 6 % fast, and cluster time slews
/// by a sixteenth.
pub(crate) const DRIFT: u64 = 8;

/// Nodes have different leader priorities if the seed, divided by the first number, leaves the second. The corpus has no
/// such seed besides liveness runs, which have no priorities.
const PRIORITY_SEEDS: (u64, u64) = (7, 5);

/// Workload clients, not counting subscribers and probes.
const CLIENTS: usize = 10;
/// The simulation's time step. Each tick costs as much CPU time as a message.
const TICK: Duration = Duration::from_millis(2);
/// A node is sampled after each tick in which it applied something, and once per this many ticks.
const SAMPLE_STRIDE: u64 = 8;
/// Connection attempts that a node may make per simulated second.
const ATTEMPTS_MAX: u64 = 400;

/// The result of a run.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) trace: u64,
    pub(crate) text: Option<String>,
    pub(crate) history: History,
    pub(crate) summary: String,
    pub(crate) violation: Option<String>,
}

/// Runs a seed.
pub(crate) fn run(seed: u64, keep_trace: bool) -> Outcome {
    quorate_raft::seed_simulation(seed);
    let mut run = Run::new(seed, keep_trace);
    let violation = run.execute().err();
    let counts = run.record.lock().summary(&run.invariants, run.memory_level.is_some());
    let record = Arc::clone(&run.record);
    let nodes = run.nodes;
    // Dropping the nodes outside the simulation would use a network that is not running. The process exits soon anyway.
    std::mem::forget(run);
    let record = record.lock();
    Outcome {
        trace: record.trace.digest,
        text: record.trace.text().map(str::to_owned),
        history: record.history.clone(),
        summary: format!("{nodes} nodes, {counts}"),
        violation,
    }
}

pub(crate) struct Run {
    pub(crate) sim: Sim,
    pub(crate) seeds: Arc<Seeds>,
    pub(crate) record: SharedRecord,
    pub(crate) nodes: u32,
    pub(crate) hosts: BTreeMap<u32, Host>,
    pub(crate) invariants: Invariants,
    /// Scheduled repairs, with their times.
    pub(crate) repairs: Vec<(Duration, Repair)>,
    pub(crate) disk_pause: Duration,
    /// The last node that lost data, and the last applied entry at that time.
    pub(crate) data_loss: Option<(u32, u64)>,
    /// The one node whose wall clock may be wrong.
    pub(crate) skewed_node: u32,
    /// No further fault begins.
    pub(crate) is_over: bool,
    pub(crate) load: Arc<Clients>,
    /// Whether a node may crash again while it starts.
    pub(crate) crashes_in_recovery: bool,
    /// Makes this a run at level `memory`.
    pub(crate) memory_level: Option<MemoryLevel>,
    /// A change that was confirmed to be on disk just before an outage.
    pub(crate) confirmation: Option<Confirmation>,
    /// Makes this a service run.
    pub(crate) site: Option<Arc<Site>>,
    /// A node that runs on an old disk image, in a history of its own. The invariants do not apply to it.
    pub(crate) forked: Option<u32>,
    /// Makes this a liveness run.
    scenario: Option<Scenario>,
    /// The nodes' `hold-max`.
    hold: Duration,
    opening: Option<Opening>,
    busy_until: Duration,
    /// The mode of the probing reads on nodes that are behind, if any.
    probe_reads: Option<ReadMode>,
    steps: u64,
}

impl Run {
    fn new(seed: u64, keep_trace: bool) -> Run {
        let seeds = Seeds::new(seed);
        let latency_max = between(&seeds, 2, 15);
        let scenario = Scenario::of(seed);
        let memory_level = MemoryLevel::of(seed);
        let outage = memory_level.as_ref().and_then(|level| level.outage);
        let nodes = if seeds.below(6) == 0 || outage.is_some_and(Outage::needs_five_nodes) { 5 } else { 3 };
        let nodes = scenario.as_ref().map_or(nodes, |scenario| scenario.nodes);
        let quotas = scenario.as_ref().map(|scenario| scenario.quotas).unwrap_or_default();
        let window_bytes = (4 << 10) << seeds.below(8);
        let mut sim = Sim::new(TICK, Network::new(seeds.draw(), latency_max, window_bytes));
        let record = Record::new(seed, nodes, keep_trace);
        let skewed_node = seeds.node(nodes);
        // Liveness is a guarantee of the default timeouts, and the memory ceiling and level `memory` need the
        // newest feature level.
        let hold = scenario.is_none().then(|| between(&seeds, 300, 2_500));
        let is_mixed = seeds.below(5) == 0
            && quotas.memory_bytes.is_none()
            && memory_level.is_none()
            && !crate::services::is_service_run(seed);
        let opening = Opening::of(seed).filter(|_| !is_mixed && !crate::services::is_service_run(seed));
        let hold = if opening == Some(Opening::LateWrite) { Some(SHORT_HOLD) } else { hold };
        let has_priorities = seed % PRIORITY_SEEDS.0 == PRIORITY_SEEDS.1 && scenario.is_none();
        let drift = if seeds.below(2) == 0 { seeds.below(400_000) as i64 - 200_000 } else { 0 };
        let disk_pause = between(&seeds, 1, 5);
        let site = Site::of(seed, nodes);
        let mixed_levels = world::options(1, 1, quotas).feature_level - level::MIN + 1;
        let hosts = (1..=nodes).map(|number| {
            let config = HostOptions {
                number,
                nodes,
                clock_error_ms: if number == skewed_node { seeds.below(6_000) as i64 - 3_000 } else { 0 },
                drift_per_million: if number == skewed_node { drift } else { seeds.below(400) as i64 - 200 },
                // Leases hold as long as clocks differ by less than an eighth.
                gain_per_thousand: if seeds.below(2) == 0 { seeds.below(60) as u32 } else { 0 },
                disk_pause,
                levels_behind: if is_mixed { seeds.below(mixed_levels.into()) as u32 } else { 0 },
                hold,
                leader_priority: if has_priorities { (seed / 3 + u64::from(number)) % 3 * 50 } else { 0 },
                records_entries: memory_level.is_some(),
                quotas,
            };
            (number, Host::new(&mut sim, config, &seeds, &record, site.clone()))
        });
        let hosts = hosts.collect();
        let load = Arc::new(Clients {
            record: record.clone(),
            seeds: seeds.clone(),
            common: SharedState::default(),
            nodes,
            pause_max: if seeds.below(4) == 0 { clients::PAUSE_BUSY } else { 20 + seeds.below(100) },
            is_busy: Default::default(),
            is_quiet: Default::default(),
            wake: Default::default(),
            has_leases: seeds.below(2) == 0,
            judges_requests: Default::default(),
            next_client: Default::default(),
            next_connection: Default::default(),
            to_probe: Default::default(),
            serving: Default::default(),
            misled: Default::default(),
            should_stop: Default::default(),
            running: Default::default(),
            start_final_reads: Default::default(),
            final_reads_done: Default::default(),
        });
        let mode = if load.has_leases { ReadMode::Lease } else { ReadMode::Index };
        // Some runs are busy throughout. Only those can show that a key lives too long.
        let is_dense = seeds.below(32) == 0 && load.pause_max != clients::PAUSE_BUSY;
        let busy_until = if is_dense { Duration::MAX } else { Duration::ZERO };
        let probe_reads = (seeds.below(2) == 0).then_some(mode);
        Run {
            sim,
            seeds,
            record,
            nodes,
            hosts,
            invariants: Invariants::default(),
            repairs: Vec::new(),
            disk_pause,
            data_loss: None,
            skewed_node,
            is_over: false,
            probe_reads,
            load,
            crashes_in_recovery: true,
            memory_level,
            confirmation: None,
            site,
            forked: None,
            scenario,
            hold: hold.unwrap_or(world::options(1, 1, quotas).limits.hold),
            opening,
            busy_until,
            steps: 0,
        }
    }

    fn execute(&mut self) -> Result<(), String> {
        let is_formed = self.seeds.below(16) > 0 || self.scenario.is_some() || self.memory_level.is_some();
        if is_formed {
            self.grow_from_one_node()?;
            self.until("the cluster forms", FORMATION_TIMEOUT, Run::all_serve)?;
        }
        if self.memory_level.is_some() {
            self.enter_memory_level()?;
        }
        self.add_clients();
        if let Some(scenario) = self.scenario.take() {
            self.check_liveness(&scenario)?;
        } else if let Some(level) = self.memory_level.clone() {
            self.inject_at_memory_level(&level)?;
        } else {
            let mut plan = plan::draw(&self.seeds, self.nodes, is_formed);
            self.add_actions(&mut plan);
            if let Some(opening) = self.opening.filter(|_| is_formed) {
                self.open_with(opening, &mut plan)?;
            }
            for planned in plan {
                self.inject(planned)?;
            }
        }
        self.finish_repairs()?;
        self.is_over = true;
        self.hosts.values().for_each(|host| host.disk.clear_faults());
        *self.load.to_probe.lock() = (1..=self.nodes).collect();
        self.until("all nodes serve their probes", RECOVERY_TIMEOUT, |run| {
            run.all_serve() && run.load.serving.load(Ordering::Relaxed) == run.nodes
        })?;
        self.until("no node is in doubt", RECOVERY_TIMEOUT, |run| {
            run.nodes().all(|(_, node)| !node.durability().in_doubt)
        })?;
        // Retransmit now, so that the rest of the run is short.
        network::with(Network::resend);
        self.probe_reads = None;
        self.hosts.values().for_each(|host| host.readiness.stop());
        self.load.should_stop.store(true, Ordering::Relaxed);
        self.load.wake.notify_waiters();
        self.restore_membership()?;
        self.until("all clients end", FINISH_TIMEOUT, |run| run.load.running.load(Ordering::Relaxed) == 0)?;
        self.until("all requests have arrived", FINISH_TIMEOUT, |_| {
            !network::with(|network| network.has_in_flight(clients::HOST))
        })?;
        self.until("all pending deliveries are settled", PENDING_DELIVERY_MAX, Run::all_settled)?;
        self.load.start_final_reads.store(true, Ordering::Relaxed);
        self.until("all is read", FINISH_TIMEOUT, |run| run.load.final_reads_done.load(Ordering::Relaxed))?;
        self.check_pipelines(FINISH_TIMEOUT)?;
        self.check_confirmation()?;
        self.check_cache(RECOVERY_TIMEOUT)?;
        self.until("all nodes have applied the same", FINISH_TIMEOUT, Run::all_agree)?;
        self.check_history()?;
        self.check_services()
    }

    /// Checks what the clients have seen.
    fn check_history(&self) -> Result<(), String> {
        let record = self.record.lock();
        let losses = self.invariants.losses.found();
        replies::check(&record.history, &self.invariants.time, self.nodes, self.hold, losses)?;
        deliveries::check(&record.history, &record.written_to_clients, losses)
    }

    /// Adds a client of each workload and some more, or clients of only two workloads, which then interact more.
    fn add_clients(&mut self) {
        let mut kinds: Vec<Workload> = Workload::ALL.iter().map(|(_, load)| *load).collect();
        let drawn = || self.seeds.pick(&kinds);
        if self.seeds.below(3) > 0 {
            let pair = [drawn(), drawn()];
            kinds = pair.into_iter().cycle().take(CLIENTS).collect();
        } else {
            let more: Vec<Workload> = (kinds.len()..CLIENTS).map(|_| drawn()).collect();
            kinds.extend(more);
        }
        let load = self.load.clone();
        let keeps_writes = self.memory_level.is_none() && self.site.is_none() && !self.has_memory_limit();
        self.sim.add(clients::HOST, 0, move || clients::run(load.clone(), kinds.clone(), keeps_writes));
    }

    pub(crate) fn has_memory_limit(&self) -> bool {
        self.hosts.values().any(|host| host.quotas.memory_bytes.is_some())
    }

    /// Advances to a fault's time, and injects it.
    pub(crate) fn inject(&mut self, Planned { after, meets_election, fault }: Planned) -> Result<(), String> {
        let (at, leader) = (sim::now() + after, self.invariants.leader());
        while sim::now() < at && !(meets_election && self.invariants.leader() != leader) {
            if at - sim::now() <= BUSY_DURATION {
                self.wake_clients();
            }
            self.step()?;
        }
        if !self.is_recovering_lost_data() {
            self.begin(fault);
        }
        Ok(())
    }

    pub(crate) fn restore_membership(&mut self) -> Result<(), String> {
        let voters = self.nodes;
        let restore = |(number, node): (u32, Node)| {
            self.spawn_task(number, async move { membership::restore(&node, voters).await })
        };
        // Use two nodes, since one may be about to learn that it was removed.
        let tasks: Vec<_> = self.nodes().take(2).map(restore).collect();
        self.until("all nodes vote", RECOVERY_TIMEOUT, |_| tasks.iter().any(|task| task.lock().is_some()))
    }

    /// Makes the clients busy for a moment.
    pub(crate) fn wake_clients(&mut self) {
        self.busy_until = self.busy_until.max(sim::now() + BUSY_DURATION);
        if !self.load.is_busy.swap(true, Ordering::Relaxed) {
            self.load.wake.notify_waiters();
        }
    }

    /// Returns a line for each running node, for a failure report.
    pub(crate) fn describe_nodes(&self) -> String {
        let describe = |(number, node): (u32, Node)| {
            let NodeReport { term, leader, first_log, last_log, applied, trouble, .. } = node.report();
            let log = format!("log {first_log}..={last_log}, applied {applied}");
            format!("\n  node {number}: term {term}, leader {leader:?}, {log}; {trouble}")
        };
        self.nodes().map(describe).collect()
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = (u32, Node)> + '_ {
        self.hosts.iter().filter_map(|(number, host)| Some((*number, host.node.lock().clone()?)))
    }

    pub(crate) fn host_mut(&mut self, number: u32) -> &mut Host {
        self.hosts.get_mut(&number).expect("hosts are numbered from 1")
    }

    pub(crate) fn all_serve(&self) -> bool {
        let serving = |(_, node): &(u32, Node)| matches!(*node.phase().borrow(), Phase::Serving);
        self.nodes().filter(serving).count() == self.nodes as usize
    }

    /// Returns whether there is no request in flight, no blocked client and no pending delivery.
    fn all_settled(&self) -> bool {
        let is_settled = |(_, node): &(u32, Node)| {
            node.applied() == self.invariants.applied_anywhere()
                && node.pipeline_gauges() == Default::default()
                && node
                    .with_state(|state| state.waiters.iter().count() + state.deliveries.iter().count() == 0)
        };
        self.nodes().filter(is_settled).count() == self.nodes as usize
    }

    fn all_agree(&self) -> bool {
        let last = self.nodes().filter(|(_, node)| node.applied() == self.invariants.applied_anywhere());
        let digests: Vec<_> = last.map(|(_, node)| node.digest()).collect();
        digests.len() == self.nodes as usize && digests.iter().all(|one| one.is_some() && *one == digests[0])
    }

    /// Checks the invariants on each node.
    fn check_invariants(&mut self) -> Result<(), String> {
        let (now, mut record) = (sim::now(), self.record.lock());
        for (number, applied) in std::mem::take(&mut record.applied) {
            if self.forked == Some(number) {
                continue;
            }
            self.invariants.check_applied(number, applied, &mut record.trace)?;
        }
        for (number, host) in self.hosts.iter().filter(|(number, _)| self.forked != Some(**number)) {
            let node = host.node.lock();
            if self.memory_level.is_some() {
                self.invariants.losses.check_host(*number, node.as_ref())?;
            }
            let Some(node) = node.as_ref().filter(|_| !self.invariants.losses.is_absent(*number)) else {
                continue;
            };
            if node.applied() == self.invariants.applied(*number) && !self.steps.is_multiple_of(SAMPLE_STRIDE)
            {
                continue;
            }
            let is_archived = self.site.is_some();
            self.invariants.check(
                *number,
                node,
                host.quotas,
                is_archived,
                now.as_millis(),
                &mut record.trace,
            )?;
            let level = node.with_state(|state| state.feature_level);
            if level < level::MIN && node.readiness().is_ok() {
                return Err(format!("node {number} serves at feature level {level}"));
            }
        }
        self.invariants.rollbacks.check(&self.hosts)?;
        self.load.misled.lock().take().map_or(Ok(()), Err)?;
        self.invariants.reads.check()
    }

    /// Starts a probing read on each node that lacks an entry that another has applied.
    fn read_behind(&self, mode: ReadMode) {
        let applied = self.invariants.applied_anywhere();
        for (number, node) in self.nodes() {
            // A node holds a lease only while it reads.
            if node.applied() < applied || mode == ReadMode::Lease {
                self.sim.spawn(number, self.invariants.reads.read(number, node, mode, applied));
            }
        }
    }

    /// Advances the simulation by one tick.
    pub(crate) fn step(&mut self) -> Result<(), String> {
        let now = sim::now();
        while let Some(due) = self.repairs.iter().position(|(at, _)| *at <= now) {
            let (_, repair) = self.repairs.remove(due);
            self.repair(repair);
            self.wake_clients();
        }
        self.load.is_busy.store(now < self.busy_until, Ordering::Relaxed);
        self.sim.step();
        self.steps += 1;
        let (leader, applied) = (self.invariants.leader(), self.invariants.applied_anywhere());
        self.check_invariants()?;
        if self.invariants.leader() != leader {
            self.wake_clients();
        }
        if let Some(mode) = self.probe_reads.filter(|_| self.invariants.applied_anywhere() > applied) {
            self.read_behind(mode);
        }
        if self.steps.is_multiple_of(16) {
            self.check_failures()?;
            if self.nodes().any(|(_, node)| node.context().tunables().users.version() > 0) {
                self.load.judges_requests.store(true, Ordering::Relaxed);
            }
            self.hosts.iter().try_for_each(|(number, host)| host.readiness.check(*number))?;
            for (number, host) in &mut self.hosts {
                let passed = if self.sim.is_paused(*number) { Duration::ZERO } else { TICK * 16 };
                host.check_files(*number, passed)?;
            }
            self.supervise();
        }
        if now.as_millis().is_multiple_of(1_000) { self.check_attempts() } else { Ok(()) }
    }

    /// Checks that no node has failed without a reason.
    fn check_failures(&self) -> Result<(), String> {
        for (number, host) in &self.hosts {
            match host.final_phase() {
                Some(Phase::Failed(error @ Error::Diverged { .. })) => {
                    return Err(format!("node {number}: {error}"));
                }
                // It may have applied entries that the others have given up.
                Some(Phase::Failed(_))
                    if self.invariants.losses.is_absent(*number) || self.forked == Some(*number) => {}
                // No peer replied at its start, and the log has revealed the old image.
                Some(Phase::Failed(Error::System { what, .. }))
                    if host.was_rolled_back && what.contains("older copy") => {}
                Some(Phase::Failed(error)) if host.disk_is_healthy => {
                    return Err(format!("node {number} failed without a fault of its disk: {error}"));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks that nodes back off when a peer is unreachable.
    fn check_attempts(&mut self) -> Result<(), String> {
        for (number, host) in &mut self.hosts {
            let attempts = host.net.attempts.load(Ordering::Relaxed);
            let new = attempts - std::mem::replace(&mut host.attempts_before, attempts);
            if new > ATTEMPTS_MAX {
                return Err(format!("node {number} tried to connect {new} times within a second"));
            }
        }
        Ok(())
    }

    pub(crate) fn note(&self, what: std::fmt::Arguments<'_>) {
        self.record.lock().note_now(what);
    }
}
