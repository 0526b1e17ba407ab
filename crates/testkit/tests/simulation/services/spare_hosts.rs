//! Hosts that are not part of the cluster: one with a copy of a node's configuration, and a restore drill.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_server::ServeOptions;
use quorate_server::services::Services;
use quorate_storage::disk::sim::SimDisk;

use super::{SETTINGS_FILE, SimFiles, VOTERS_FILE, settings};
use crate::disk_latency::DiskLatency;
use crate::host::Host;
use crate::plan::{Death, Fault, Victim};
use crate::resolver::{DRILL_HOST, DRILL_NAME};
use crate::run::{FORMATION_TIMEOUT, Run};
use crate::world::{self, PEER_PORT, Quotas, SimNet, SkewedClock};

const COPY_HOST: u32 = 6;
/// The errors of the drill's wall clock.
const CLOCK_ERRORS_MS: [i64; 3] = [0, -3_600_000, 3_600_000];

impl Run {
    /// Starts an empty host that takes itself for node `number`, and advertises that node's address.
    pub(super) fn start_copy(&mut self, number: u32) {
        let (options, files) = (super::serve_options(number), self.site().files[&number].clone());
        self.start_spare(COPY_HOST, options, files, 0);
    }

    /// Stops that host. If it has begun to form the cluster in place of node 1, the nodes have different cluster IDs.
    /// The operator then empties the data directory of node 1, or all of them if the two founders have split the others.
    pub(super) fn stop_copy(&mut self) {
        self.sim.kill(COPY_HOST);
        let id_of = |host: &Host| host.identity().and_then(|found| found.cluster_id);
        let is_empty = |host: &Host| host.node.lock().as_ref().is_some_and(|node| node.applied() == 0);
        let others: BTreeSet<_> = self.hosts.values().skip(1).filter_map(id_of).collect();
        let first = &self.hosts[&1];
        let emptied = match others.len() {
            1 if id_of(first).is_some_and(|own| !others.contains(&own)) && is_empty(first) => 1,
            2.. if self.hosts.values().all(is_empty) => self.nodes,
            _ => 0,
        };
        for number in 1..=emptied {
            self.host_mut(number).image = Some(Default::default());
            let victim = Victim::Node(number);
            self.begin(Fault::Crash { victim, death: Death::Kill, down: Duration::ZERO });
        }
    }

    /// Restores a cluster of one node from the archive. It writes a key, and archives to the same location.
    pub(super) fn start_drill(&mut self) -> Result<(), String> {
        self.note(format_args!("a drill begins"));
        let options = ServeOptions {
            // Node 1 is the drill's host.
            peer_pattern: Some(format!("{DRILL_NAME}:{}{{0}}", PEER_PORT / 10)),
            ..super::serve_options(1)
        };
        let files =
            SimFiles(Mutex::new([(VOTERS_FILE, "1".to_owned()), (SETTINGS_FILE, settings(1))].into()));
        let clock_error_ms = self.site().seeds.pick(&CLOCK_ERRORS_MS);
        let drill = self.start_spare(DRILL_HOST, options, Arc::new(files), clock_error_ms);
        self.until("the drill serves", FORMATION_TIMEOUT, |_| {
            drill.lock().as_ref().is_some_and(|services| services.node().readiness().is_ok())
        })?;
        let services = drill.lock().clone().expect("it was just seen");
        let (node, before) = (services.node().clone(), services.node().applied());
        self.sim.spawn(DRILL_HOST, async move { drop(node.execute(&["SET", "drill", "1"]).await) });
        self.until("the drill has archived its write", FORMATION_TIMEOUT, |_| {
            services.archive_status().and_then(|status| status.archived).is_some_and(|at| at.index > before)
        })
    }

    /// Starts a node with an empty disk on `host`.
    fn start_spare(
        &mut self,
        host: u32,
        options: ServeOptions,
        files: Arc<SimFiles>,
        clock_error_ms: i64,
    ) -> Arc<Mutex<Option<Arc<Services>>>> {
        let (site, shared) = (self.site().clone(), Arc::new(Mutex::new(None)));
        let (disk, pace) = (SimDisk::new(site.seeds.draw()), DiskLatency::new(&site.seeds, self.disk_pause));
        let clock = SkewedClock { error_ms: Arc::new(AtomicI64::new(clock_error_ms)), drift_per_million: 0 };
        let started = shared.clone();
        self.sim.add(host, 0, move || {
            let number = options.node.expect("it has a number");
            let mut node_options = world::options(number, number, Quotas::default());
            if host == DRILL_HOST {
                node_options.announce.peer = format!("{DRILL_NAME}:{PEER_PORT}");
            }
            let config =
                world::config(node_options, &disk, clock.clone(), &site.seeds, pace, SimNet::default());
            let (site, options, files, started) =
                (site.clone(), options.clone(), files.clone(), started.clone());
            async move {
                // A copy of a mistyped file prevents the start.
                let services = site.start_with(options, files, config).await;
                *started.lock() = services.ok().map(Arc::new);
                std::future::pending().await
            }
        });
        shared
    }
}
