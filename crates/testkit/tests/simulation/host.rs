//! The simulated host of a node: its disk, clock and network, and the process that runs on it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_engine::{Node, NodeConfig, Phase};
use quorate_server::services::Services;
use quorate_storage::Identity;
use quorate_storage::disk::sim::SimDisk;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::disk_latency::DiskLatency;
use crate::history::SharedRecord;
use crate::invariants::Applied;
use crate::invariants::origins::AppliedBatch;
use crate::invariants::readiness::Readiness;
use crate::port;
use crate::services::Site;
use crate::sim::Sim;
use crate::world::{self, Quotas, Seeds, SimNet, SkewedClock};

/// A node reports deleted files within this time.
const DELETION_REPORT_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The run's handle to a host.
pub(crate) struct Host {
    pub(crate) disk: SimDisk,
    /// The node of the current process.
    pub(crate) node: Arc<Mutex<Option<Node>>>,
    /// Its services, in a service run.
    pub(crate) services: Arc<Mutex<Option<Arc<Services>>>>,
    /// Triggers a graceful shutdown.
    pub(crate) stop: Arc<Notify>,
    pub(crate) clock_error_ms: Arc<AtomicI64>,
    pub(crate) up: bool,
    /// Whether the disk gives the node no reason to fail.
    pub(crate) disk_is_healthy: bool,
    pub(crate) is_full: bool,
    /// The disk was rolled back, wiped or corrupted since the last start.
    pub(crate) has_lost_data: bool,
    /// If the files of the running node were deleted: for how long it has run without reporting that.
    pub(crate) unreported_deletion: Option<Duration>,
    /// The disk was rolled back at some time.
    pub(crate) was_rolled_back: bool,
    /// How long it stays down after its next graceful shutdown.
    pub(crate) stays_down: Duration,
    /// The disk's content at its next start.
    pub(crate) image: Option<BTreeMap<String, Vec<u8>>>,
    /// An image of the disk, to be restored later.
    pub(crate) older: Option<BTreeMap<String, Vec<u8>>>,
    /// The disk is to be corrupted at the next start.
    pub(crate) corrupt_at_start: bool,
    /// The disk may be corrupt, so the operator replaces it if the node does not start.
    pub(crate) may_be_corrupt: Arc<AtomicBool>,
    pub(crate) pace: &'static DiskLatency,
    pub(crate) net: SimNet,
    /// The number of connection attempts before the current second.
    pub(crate) attempts_before: u64,
    pub(crate) quotas: Quotas,
    pub(crate) readiness: Arc<Readiness>,
}

/// The properties that vary between hosts.
#[derive(Clone, Copy)]
pub(crate) struct HostOptions {
    pub(crate) number: u32,
    pub(crate) nodes: u32,
    /// The wall clock's initial error.
    pub(crate) clock_error_ms: i64,
    /// The wall clock's drift.
    pub(crate) drift_per_million: i64,
    /// How much faster its monotonic clock runs than the slowest one.
    pub(crate) gain_per_thousand: u32,
    /// The maximum latency of a disk write.
    pub(crate) disk_pause: Duration,
    /// How many feature levels behind its first process is.
    pub(crate) levels_behind: u32,
    /// Overrides how long it holds requests while there is no leader.
    pub(crate) hold: Option<Duration>,
    pub(crate) leader_priority: u64,
    /// Whether its node records each entry that it applies, so that losses can be found.
    pub(crate) records_entries: bool,
    pub(crate) quotas: Quotas,
}

impl Host {
    /// Adds a host to the simulation, and starts a node on it.
    pub(crate) fn new(
        sim: &mut Sim,
        config: HostOptions,
        seeds: &Arc<Seeds>,
        record: &SharedRecord,
        site: Option<Arc<Site>>,
    ) -> Host {
        let host = Host {
            disk: SimDisk::new(seeds.draw()),
            node: Arc::default(),
            services: Arc::default(),
            stop: Arc::default(),
            clock_error_ms: Arc::new(AtomicI64::new(config.clock_error_ms)),
            up: true,
            disk_is_healthy: true,
            is_full: false,
            has_lost_data: false,
            unreported_deletion: None,
            was_rolled_back: false,
            stays_down: Duration::from_millis(300),
            image: None,
            older: None,
            corrupt_at_start: false,
            may_be_corrupt: Arc::default(),
            pace: DiskLatency::new(seeds, config.disk_pause),
            net: SimNet::default(),
            attempts_before: 0,
            quotas: config.quotas,
            readiness: Arc::default(),
        };
        host.disk.set_capacity(config.quotas.disk_bytes);
        let drift_per_million = config.drift_per_million;
        let clock = SkewedClock { error_ms: host.clock_error_ms.clone(), drift_per_million };
        let (disk, shared, stop) = (host.disk.clone(), host.node.clone(), host.stop.clone());
        let (net, pace, is_decayed) = (host.net.clone(), host.pace, host.may_be_corrupt.clone());
        let (seeds, record, readiness) = (seeds.clone(), record.clone(), host.readiness.clone());
        let (lives, shared_services) = (AtomicU64::new(0), host.services.clone());
        sim.add(config.number, config.gain_per_thousand, move || {
            let is_first = lives.fetch_add(1, Ordering::Relaxed) == 0;
            let mut options = world::options(config.number, config.nodes, config.quotas);
            options.limits.hold = config.hold.unwrap_or(options.limits.hold);
            if is_first {
                options.feature_level -= config.levels_behind;
            }
            let (shared, stop, record) = (shared.clone(), stop.clone(), record.clone());
            let (disk, clock, seeds, net) = (disk.clone(), clock.clone(), seeds.clone(), net.clone());
            let (is_decayed, readiness) = (is_decayed.clone(), readiness.clone());
            let (site, shared_services) = (site.clone(), shared_services.clone());
            let HostOptions { number, leader_priority, records_entries, .. } = config;
            async move {
                let (node, services) = loop {
                    let mut config =
                        world::config(options.clone(), &disk, clock.clone(), &seeds, pace, net.clone());
                    config.settings.leader_priority = leader_priority;
                    record_applied(&mut config, number, &record, records_entries);
                    let started = if let Some(site) = &site {
                        let started = site.start(number, config).await;
                        started.map(|services| (services.node().clone(), Some(Arc::new(services))))
                    } else {
                        Node::start(config).await.map(|node| (node, None)).map_err(|error| error.to_string())
                    };
                    match started {
                        Ok(started) => break started,
                        Err(error) => {
                            record.lock().note_now(format_args!("node {number} does not start: {error}"));
                            if is_decayed.swap(false, Ordering::Relaxed) {
                                disk.restore_image(&BTreeMap::new());
                            }
                            // Retry, as a supervisor would.
                            tokio::time::sleep(Duration::from_millis(300)).await;
                        }
                    }
                };
                *shared.lock() = Some(node.clone());
                let drain = CancellationToken::new();
                tokio::spawn(port::listen(node.clone(), record.clone(), drain.clone()));
                tokio::spawn(readiness.watch(node.clone()));
                shared_services.lock().clone_from(&services);
                let Some(services) = services else {
                    stop.notified().await;
                    drain.cancel();
                    return node.stop().await;
                };
                let restart = tokio::select! {
                    () = stop.notified() => None,
                    restart = services.until_restart() => Some(restart),
                };
                drain.cancel();
                let is_starting = matches!(*node.phase().borrow(), Phase::Starting(_));
                services.stop(!is_starting).await;
                node.stop().await;
                if let Some(restart) = restart {
                    // A disk fault can make this fail.
                    let _ = services.prepare_restart(restart).await;
                }
            }
        });
        host
    }

    /// Returns the identity on the disk, if it has a readable one.
    pub(crate) fn identity(&self) -> Option<Identity> {
        Identity::load(&self.disk).ok().flatten()
    }

    /// Checks that the node reports missing files soon after a deletion, and never without one. It has run for `passed`
    /// since the last check.
    pub(crate) fn check_files(&mut self, number: u32, passed: Duration) -> Result<(), String> {
        let runs = self.up && self.final_phase().is_none();
        let node = self.node.lock().clone().filter(|_| runs);
        match (node.map(|node| node.missing_file()), &mut self.unreported_deletion) {
            (Some(Some(file)), None) => {
                Err(format!("node {number} misses {file}, which nothing has deleted"))
            }
            (Some(None), Some(unreported)) if !self.disk.is_powered_off() => {
                *unreported += passed;
                if *unreported > DELETION_REPORT_TIMEOUT {
                    return Err(format!("node {number} has not noticed that its files were deleted"));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Returns the node's phase, if it is neither starting nor serving.
    pub(crate) fn final_phase(&self) -> Option<Phase> {
        let node = self.node.lock().clone()?;
        let phase = node.phase().borrow().clone();
        (!matches!(phase, Phase::Starting(_) | Phase::Serving)).then_some(phase)
    }
}

/// Makes a node record the batches that it applies, and optionally all entries.
fn record_applied(config: &mut NodeConfig, number: u32, record: &SharedRecord, records_entries: bool) {
    let (batches, entries) = (record.clone(), record.clone());
    config.batch_observer = Some(Arc::new(move |index, origin, sequence| {
        let batch = AppliedBatch { index, origin, number: sequence };
        batches.lock().applied.push((number, Applied::Batch(batch)));
    }));
    if records_entries {
        config.entry_observer = Some(Arc::new(move |id, voters| {
            entries.lock().applied.push((number, Applied::Entry(id, voters)));
        }));
    }
}
