//! The hosts of a site run. Each runs a node with its services, and a client that keeps writing new keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_archive::Archive;
use quorate_engine::session::Backend as _;
use quorate_engine::{Membership, Node};
use quorate_server::ServeOptions;
use quorate_server::services::{Environment, FileSystem, Files, Services};
use quorate_settings::ClusterId;
use quorate_storage::Identity;
use quorate_storage::disk::sim::SimDisk;

use super::SECOND_SITE;
use crate::disk_latency::DiskLatency;
use crate::services::{SimFiles, SimStore};
use crate::sim::{self, Sim, network};
use crate::world::{self, PEER_PORT, Quotas, Seeds, SimNet, SkewedClock, between};

/// An acknowledged write of a key that no other write uses.
#[derive(Debug, Clone)]
pub(super) struct Write {
    pub(super) key: String,
    pub(super) node: u32,
    pub(super) cluster: ClusterId,
    pub(super) sent: Duration,
    /// The time of the node's state when the reply arrived, which is not before the write's own.
    pub(super) time_ms: i64,
}

/// The keys whose write has reached at most one leader: it was acknowledged, or its node ended, in the term of its start.
type KeysOfOneTerm = Arc<Mutex<BTreeSet<String>>>;

/// A write without a reply. A crash drops it too.
struct Outstanding<'a> {
    key: Option<String>,
    term: u64,
    node: &'a Node,
    keys: &'a KeysOfOneTerm,
}

impl Drop for Outstanding<'_> {
    fn drop(&mut self) {
        self.keys.lock().extend(self.key.take().filter(|_| self.node.facts().term == self.term));
    }
}

/// A file, and the cluster that wrote it.
type Backup = (Vec<u8>, ClusterId);

pub(super) struct Host {
    number: u32,
    pub(super) disk: SimDisk,
    services: Arc<Mutex<Option<Arc<Services>>>>,
    /// The process has stopped, and must be started again.
    has_exited: Arc<AtomicBool>,
    /// A backup from which the node forms a cluster of its own if its disk is empty.
    pub(super) backup: Arc<Mutex<Option<Backup>>>,
    /// The node lists only itself, as that of `Node::open` does.
    pub(super) is_single: Arc<AtomicBool>,
    pub(super) keys_of_one_term: KeysOfOneTerm,
    pub(super) starts_at: Option<Duration>,
    /// Since when it has had power.
    pub(super) up_since: Option<Duration>,
}

impl Host {
    pub(super) fn new(
        sim: &mut Sim,
        number: u32,
        seeds: &Arc<Seeds>,
        store: Option<Arc<SimStore>>,
        writes: &Arc<Mutex<Vec<Write>>>,
    ) -> Host {
        let host = Host {
            number,
            disk: SimDisk::new(seeds.draw()),
            services: Arc::default(),
            has_exited: Arc::default(),
            backup: Arc::default(),
            is_single: Arc::default(),
            keys_of_one_term: Arc::default(),
            starts_at: None,
            up_since: Some(Duration::ZERO),
        };
        let (disk, shared, has_exited) = (host.disk.clone(), host.services.clone(), host.has_exited.clone());
        let (seeds, writes, backup) = (seeds.clone(), writes.clone(), host.backup.clone());
        let pace = DiskLatency::new(&seeds, Duration::from_millis(3));
        let (is_single, keys) = (host.is_single.clone(), host.keys_of_one_term.clone());
        let keeps_log = seeds.below(3) > 0;
        sim.add(number, 0, move || {
            let mut options = world::options(number, SECOND_SITE - 1, Quotas::default());
            if keeps_log {
                (options.snapshot_log_bytes, options.log_kept_bytes_max) = (64 << 10, 1 << 20);
            }
            let address = |number| format!("{}:{PEER_PORT}", world::host(number));
            if number >= SECOND_SITE {
                options.membership = Membership::Join {
                    through: (1..SECOND_SITE).map(address).collect(),
                    number: Some(number),
                };
            }
            let settings = ServeOptions {
                node: Some(number),
                site: (number >= SECOND_SITE).then(|| "second".into()),
                archive: store.as_ref().map(|_| "simulated".into()),
                archive_interval_ms: 300,
                snapshot_log_bytes: options.snapshot_log_bytes,
                drain_ms_max: 1_000,
                ..ServeOptions::default()
            };
            let clock = SkewedClock { error_ms: Arc::default(), drift_per_million: 0 };
            let mut config = world::config(options, &disk, clock, &seeds, pace, SimNet::default());
            config.grows = is_single.load(Ordering::Relaxed);
            if config.grows || backup.lock().is_some() {
                config.membership = Membership::Static { number, peers: [(number, address(number))].into() };
            }
            if let Some((file, parent)) = backup.lock().clone() {
                config.restore = Some(Arc::new(move |stage, _| {
                    Ok(Some(stage.stage_copy(&mut file.as_slice(), Some(parent))?))
                }));
            }
            let archive = store.clone().map(|store| Archive::simulated(store));
            let (shared, has_exited, seeds, writes, keys) =
                (shared.clone(), has_exited.clone(), seeds.clone(), writes.clone(), keys.clone());
            async move {
                let system: Arc<dyn FileSystem> = Arc::new(SimFiles::default());
                let files = Files::open(&settings, &system, false).expect("no file is named");
                let environment = Environment { files, archive, certificates: Vec::new() };
                let services = quorate_server::services::start(&settings, config, environment).await;
                let services = Arc::new(services.expect("the peer port is free"));
                *shared.lock() = Some(services.clone());
                tokio::spawn(keep_writing(number, services.node().clone(), seeds, writes, keys));
                services.until_restart().await;
                services.stop(false).await;
                services.node().stop().await;
                has_exited.store(true, Ordering::Relaxed);
            }
        });
        host
    }

    pub(super) fn services(&self) -> Option<Arc<Services>> {
        self.services.lock().clone()
    }

    pub(super) fn node(&self) -> Option<Node> {
        Some(self.services()?.node().clone())
    }

    /// Returns the cluster of the data directory.
    pub(super) fn cluster(&self) -> Option<ClusterId> {
        Identity::load(&self.disk).ok()??.cluster_id
    }

    /// Cuts the power, for a while or until further notice.
    pub(super) fn power_off(&mut self, sim: &mut Sim, time: Option<Duration>) {
        self.disk.cut_power();
        network::with(|network| network.set_power(self.number, false));
        self.end_process(sim);
        self.disk.restart();
        (self.starts_at, self.up_since) = (time.map(|time| sim::now() + time), None);
    }

    pub(super) fn supervise(&mut self, sim: &mut Sim) {
        if self.has_exited.load(Ordering::Relaxed) {
            // A crash that is planned on the disk stays planned.
            self.end_process(sim);
            self.disk.restart_process();
            self.starts_at = Some(sim::now());
        }
        if self.starts_at.take_if(|at| *at <= sim::now()).is_some() {
            self.up_since.get_or_insert(sim::now());
            sim.start(self.number);
        }
    }

    fn end_process(&mut self, sim: &mut Sim) {
        sim.kill(self.number);
        self.services.lock().take();
        self.has_exited.store(false, Ordering::Relaxed);
    }
}

async fn keep_writing(
    number: u32,
    node: Node,
    seeds: Arc<Seeds>,
    writes: Arc<Mutex<Vec<Write>>>,
    keys: KeysOfOneTerm,
) {
    loop {
        let (key, sent) = (format!("{number}-{:x}", seeds.draw()), sim::now());
        let mut outstanding =
            Outstanding { key: Some(key.clone()), term: node.facts().term, node: &node, keys: &keys };
        let is_acknowledged = node.execute(&["SET", &key, "1"]).await.is_ok();
        // After a timeout, the node may still resend it.
        outstanding.key.take_if(|_| !is_acknowledged);
        drop(outstanding);
        if is_acknowledged {
            let cluster = node.facts().cluster;
            let time_ms = node.with_state(|state| state.clock.0);
            writes.lock().push(Write { key, node: number, cluster, sent, time_ms });
        }
        tokio::time::sleep(between(&seeds, 20, 400)).await;
    }
}
