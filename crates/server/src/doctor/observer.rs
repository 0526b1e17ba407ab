//! A running node's part of the diagnosis: its own facts, its probes of the network, and the findings in its log.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use parking_lot::Mutex;
use quorate_engine::metrics::{NodeMetrics, PeerMetrics};
use quorate_engine::{Net, Node, NotReady};
use quorate_service::restart_on_panic;
use quorate_tls::Reload;
use tokio::time::{Instant, sleep};

use super::facts::{self, Connections, Disk, Latency, Memory, NodeFacts};
use super::log::{Change, FindingLog};
use super::rules::resources::USED_MEMORY_BASE_BYTES;
use super::table::{
    CONNECTIONS_PERCENT_MAX, LOOKUP_TIMEOUT, ONE_WAY_TIMEOUT, UNREAD_KIB_MIN, UNSUPPORTED_TIMEOUT,
};
use super::trends::{History, Level, Levels, OBSERVATION_INTERVAL, Observation, Trends};
use super::{ExaminedNode, rules};
use crate::ServeOptions;
use crate::archiver::Archiver;
use crate::unusable_files::UnusableFiles;

/// The pause between two diagnoses for the log.
const DIAGNOSIS_INTERVAL: Duration = Duration::from_secs(5);
/// The pause between two probes of the peers' names and paths.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after a failed probe of a path, so that all nodes notice a change at about the same time.
const REPROBE_INTERVAL: Duration = Duration::from_secs(3);

/// How long an observation waits for the state lock.
const STATE_TIMEOUT: Duration = Duration::from_secs(1);

/// The problem of an [unusable file](UnusableFiles), after the name of its setting.
const UNUSABLE: &str = "cannot be loaded, so the node would fail to restart";

/// The observations that the node's metrics lack.
pub(crate) struct Observer {
    options: ServeOptions,
    tls: Vec<Arc<dyn Reload>>,
    /// Weak, because the node owns the observer and the archiver owns the node.
    archiver: Weak<Archiver>,
    unusable: UnusableFiles,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// When each learner was first seen as one.
    learners: BTreeMap<u64, Instant>,
    /// The other members, and when they were first seen together.
    members: Option<(BTreeSet<u64>, Instant)>,
    /// The calls of each unsupported command, and when that number last changed.
    unsupported: BTreeMap<String, (u64, Instant)>,
    /// Since when each peer has been reachable at every observation.
    reached: BTreeMap<u64, Instant>,
    lossy: Failures<()>,
    lookups: Failures<String>,
    trends: Trends,
    log: FindingLog,
}

/// The peers whose latest probe failed, and whether the one before failed too. A single failure may be one lost packet.
#[derive(Default)]
struct Failures<T>(BTreeMap<u64, (T, bool)>);

impl<T> Failures<T> {
    fn record(&mut self, peer: u64, failure: Option<T>) {
        let has_failed_before = self.0.remove(&peer).is_some();
        self.0.extend(failure.map(|failure| (peer, (failure, has_failed_before))));
    }

    fn repeated(&self) -> impl Iterator<Item = (u64, &T)> {
        self.0
            .iter()
            .filter(|(_, (_, is_repeated))| *is_repeated)
            .map(|(peer, (failure, _))| (*peer, failure))
    }
}

impl Observer {
    /// Makes `node` send its facts to the members that request them.
    pub(crate) fn register(
        node: &Node,
        options: &ServeOptions,
        tls: Vec<Arc<dyn Reload>>,
        archiver: Option<&Arc<Archiver>>,
        unusable: UnusableFiles,
    ) -> Arc<Observer> {
        let archiver = archiver.map(Arc::downgrade).unwrap_or_default();
        let observer =
            Arc::new(Observer { options: options.clone(), tls, archiver, unusable, state: Mutex::default() });
        let shared = Arc::clone(&observer);
        node.add_report_section(super::SECTION, move |node, _| {
            std::future::ready(serde_json::to_value(shared.facts(&node.into())).unwrap_or_default()).boxed()
        });
        observer
    }

    /// Probes the peers and logs findings, until it is dropped.
    pub(crate) async fn run(self: Arc<Self>, node: ExaminedNode, net: Arc<dyn Net>) {
        tokio::join!(
            restart_on_panic("doctor", || self.probe_paths(&node), || ()),
            restart_on_panic("doctor", || self.probe_names(&node, net.as_ref()), || ()),
            restart_on_panic("doctor", || self.follow_trends(&node), || ()),
            restart_on_panic("doctor", || self.log_findings(&node), || ()),
        );
    }

    /// Does no I/O, because it runs on the consensus thread.
    fn facts(&self, node: &ExaminedNode) -> NodeFacts {
        let (metrics, readiness, evicts) = (node.metrics(), node.readiness(), node.evicts());
        let open_ports = node
            .protection_without_password()
            .map(|is_protected| facts::ports_without_credentials(&self.options, is_protected));
        let disk = metrics.disk.unwrap_or_default();
        let certificates = self.tls.iter().flat_map(|tls| facts::certificates(tls.as_ref())).collect();

        let incidents =
            node.incidents().into_iter().filter(|(_, all)| all.recent.iter().any(|count| *count > 0));
        let trends = self.state.lock().trends.clone();
        let connections = crowded_connections(node, metrics.report.clients, trends.connections.is_some());
        let is_silent = |peer: &PeerMetrics| Duration::from_millis(peer.last_contact_ms) >= ONE_WAY_TIMEOUT;

        let mut state = self.state.lock();
        state.observe(&metrics, node.unknown_commands());
        let reached = state.reached.iter().filter(|(_, since)| since.elapsed() >= ONE_WAY_TIMEOUT);
        let unsupported = state.unsupported.iter().filter(|(_, (_, at))| at.elapsed() < UNSUPPORTED_TIMEOUT);
        NodeFacts {
            election_ms: self.options.election_ms,
            is_lagging: matches!(readiness, Err(NotReady::Lagging { .. })),
            is_leaderless: matches!(readiness, Err(NotReady::NoLeader | NotReady::NoQuorum { .. })),
            fsync: Latency::of(&metrics.recent.fsync),
            fsync_pending_ms: metrics.fsync_pending_ms,
            disk: Disk {
                size: disk.size_bytes,
                free: disk.free_bytes,
                reserved: disk.reserved_bytes,
                is_full: matches!(readiness, Err(NotReady::DiskFull)),
            },
            last_entry: metrics.last_entry,
            missing_file: metrics.missing_file.clone(),
            lost_writes: metrics.lost_writes.clone(),
            memory: Memory { lowest_limit: node.memory_limit().unwrap_or(0), ..memory(&metrics, evicts) },
            is_apply_paused: metrics.apply_paused,
            certificates,
            durability: node.durability(),
            rivals: node.take_over_status().rivals,
            settings: facts::compared_settings(&self.options),
            open_ports: open_ports.unwrap_or_default(),
            listed: self.options.peers.keys().copied().collect(),
            peers: self.options.peers.clone(),
            members_seconds: state.members.as_ref().map_or(0, |(_, since)| since.elapsed().as_secs()),
            learners: state.learners.iter().map(|(id, since)| (*id, since.elapsed().as_secs())).collect(),
            voters_wanted: metrics.voters_wanted,
            voters_obstacle: metrics.voters_obstacle.clone(),
            round_trips: metrics
                .recent
                .round_trip
                .iter()
                .map(|(id, times)| (*id, Latency::of(times)))
                .collect(),
            reached: reached.map(|(peer, _)| *peer).collect(),
            unreached: metrics.peers.iter().filter(|(_, peer)| is_silent(peer)).map(|(id, _)| *id).collect(),
            incidents: incidents.map(|(kind, all)| (kind.name().to_owned(), all)).collect(),
            outcomes: node.outcomes(),
            slow_classes: facts::slow_classes(&metrics),
            connections,
            is_limited_by_capacity: node.is_limited_by_capacity(),
            hot_keys: node.hot_keys(),
            long_command: node.long_command(),
            trends,
            declared_files: node
                .declared_file_problems()
                .into_iter()
                .chain(self.unusable.settings().into_iter().map(|setting| (setting, UNUSABLE)))
                .map(|(setting, problem)| (setting.to_owned(), problem.to_owned()))
                .collect(),
            policy: node.policy().to_owned(),
            given: facts::given_settings(&self.options),
            lossy: state.lossy.repeated().map(|(peer, ())| peer).collect(),
            lookups: state.lookups.repeated().map(|(peer, problem)| (peer, problem.clone())).collect(),
            unsupported: unsupported.map(|(name, (calls, _))| (name.clone(), *calls)).collect(),
            archive: self.archiver.upgrade().map(|archiver| archiver.status()),
            time_ms: node.cluster_time_ms(),
            logged: state.log.raised(),
        }
    }

    async fn probe_paths(&self, node: &ExaminedNode) {
        loop {
            let has_failed = !self.state.lock().lossy.0.is_empty();
            sleep(if has_failed { REPROBE_INTERVAL } else { PROBE_INTERVAL }).await;
            let probes = node.metrics().peers.into_iter().map(|(id, peer)| async move {
                let is_lossy = peer.reachable && node.drops_large_packets(id).await;
                self.state.lock().lossy.record(id, is_lossy.then_some(()));
            });
            join_all(probes).await;
        }
    }

    async fn probe_names(&self, node: &ExaminedNode, net: &dyn Net) {
        loop {
            sleep(PROBE_INTERVAL).await;
            let status = node.status().await;
            let peers = status.nodes.values().filter(|peer| peer.id != status.answered_by);
            let lookups = peers.map(|peer| async move {
                let address = &peer.addresses.peer;
                let mut lookup = net.resolve(address.clone());
                let result = tokio::time::timeout(LOOKUP_TIMEOUT, &mut lookup).await;
                let is_running = result.is_err();
                let problem = match result {
                    Ok(found) => found.err().map(|error| failed_lookup(address, &error)),
                    Err(_) => Some(slow_lookup(address)),
                };
                // Container platforms remove the name of a stopped node.
                self.state.lock().lookups.record(peer.id, problem.filter(|_| peer.alive));
                // A lookup occupies a thread and cannot be cancelled, so the next one waits for it.
                if is_running {
                    let _ = lookup.await;
                }
            });
            join_all(lookups).await;
        }
    }

    async fn follow_trends(&self, node: &ExaminedNode) {
        let mut history = History::default();
        loop {
            sleep(OBSERVATION_INTERVAL).await;
            let backlogs = tokio::time::timeout(STATE_TIMEOUT, node.group_backlogs()).await.ok();
            let metrics = node.metrics();
            let observation = Observation {
                is_ready: metrics.report.ready,
                levels: levels(node, &metrics),
                host: node.host_pressure(),
                evicted: node.evicted_without_ttl(),
                unread: node.unread_output(UNREAD_KIB_MIN << 10),
                backlogs,
            };
            let trends = history.observe(Instant::now(), observation);
            self.state.lock().trends = trends;
        }
    }

    async fn log_findings(&self, node: &ExaminedNode) {
        loop {
            sleep(DIAGNOSIS_INTERVAL).await;
            let metrics = node.metrics();
            let may_raise = raises_findings(&metrics) && !node.draining();
            {
                let mut state = self.state.lock();
                state.observe(&metrics, node.unknown_commands());
                if !may_raise && state.log.raised().is_empty() {
                    state.log.skip();
                    continue;
                }
            }
            let facts = super::collect(node).await;
            // A node that is not a member logs the reason itself.
            if !facts.members.is_empty() {
                let (mut findings, restarting) =
                    (rules::diagnose(&facts).findings, node.restarting_members());
                self.state.lock().log.excuse_restarts(&mut findings, &restarting);
                let changes = self.state.lock().log.update(&facts, findings, may_raise);
                changes.iter().for_each(Change::log);
            }
        }
    }
}

impl State {
    fn observe(&mut self, metrics: &NodeMetrics, unknown_commands: BTreeMap<String, u64>) {
        let now = Instant::now();
        let members =
            metrics.peers.iter().map(|(id, peer)| (*id, peer.voter)).chain([(metrics.node, metrics.voter)]);
        let learners: BTreeSet<u64> = members.filter(|(_, is_voter)| !is_voter).map(|(id, _)| id).collect();
        self.learners =
            learners.into_iter().map(|id| (id, *self.learners.get(&id).unwrap_or(&now))).collect();

        let others: BTreeSet<u64> = metrics.peers.keys().copied().collect();
        self.members = self.members.take().filter(|(known, _)| *known == others).or(Some((others, now)));

        let reached = metrics.peers.iter().filter(|(_, peer)| peer.reachable);
        self.reached = reached.map(|(id, _)| (*id, *self.reached.get(id).unwrap_or(&now))).collect();

        let known =
            metrics.unsupported_commands.iter().map(|(name, calls)| (name.to_ascii_uppercase(), *calls));
        let last_call = |(name, calls): (String, u64)| {
            let unchanged = self.unsupported.get(&name).filter(|(before, _)| *before == calls);
            (name, unchanged.copied().unwrap_or((calls, now)))
        };
        self.unsupported = known.chain(unknown_commands).map(last_call).collect();

        self.lossy.0.retain(|peer, _| metrics.peers.contains_key(peer));
        self.lookups.0.retain(|peer, _| metrics.peers.contains_key(peer));
    }
}

fn memory(metrics: &NodeMetrics, evicts: bool) -> Memory {
    Memory {
        used: metrics.memory.used_bytes,
        limit: metrics.memory.limit_bytes,
        data: metrics.report.memory_bytes,
        ceiling: if evicts { 0 } else { metrics.memory.ceiling_bytes },
        maxmemory: if evicts { 0 } else { metrics.memory.maxmemory_bytes },
        evicts,
        has_maxmemory: metrics.memory.maxmemory_bytes > 0,
        lowest_limit: 0,
        data_max: match metrics.memory.maxmemory_bytes {
            0 => metrics.memory.ceiling_bytes,
            maxmemory => metrics.memory.ceiling_bytes.min(maxmemory),
        },
    }
}

fn levels(node: &ExaminedNode, metrics: &NodeMetrics) -> Levels {
    let (memory, disk) = (memory(metrics, node.evicts()), metrics.disk.unwrap_or_default());
    let data_limits = [memory.ceiling, memory.maxmemory.saturating_sub(USED_MEMORY_BASE_BYTES)];
    let available = disk.free_bytes.saturating_add(metrics.report.log_bytes);
    Levels {
        data: Level {
            used: memory.data,
            limit: data_limits.into_iter().filter(|limit| *limit > 0).min().unwrap_or(0),
        },
        disk: Level { used: disk.size_bytes.saturating_sub(available), limit: disk.size_bytes },
        connections: Level { used: metrics.report.clients, limit: node.connection_limit() },
    }
}

/// Groups the connections only if a finding needs that, because it takes a while.
fn crowded_connections(node: &ExaminedNode, open: u64, is_growing: bool) -> Option<Connections> {
    const SOURCES_MAX: usize = 3;
    let limit = node.connection_limit();
    (is_growing || open * 100 >= limit.saturating_mul(CONNECTIONS_PERCENT_MAX)).then(|| {
        let mut sources = Vec::from_iter(node.connections_by_source());
        sources.sort_by_key(|(_, count)| Reverse(*count));
        sources.truncate(SOURCES_MAX);
        Connections { open, limit, sources }
    })
}

/// Returns whether this node is the leader or, without a reachable leader, the reachable member with the lowest id.
fn raises_findings(metrics: &NodeMetrics) -> bool {
    let is_reachable =
        |id: &u64| *id == metrics.node || metrics.peers.get(id).is_some_and(|peer| peer.reachable);
    let lowest = || metrics.peers.keys().copied().chain([metrics.node]).filter(is_reachable).min();
    metrics.report.leader.filter(is_reachable).or_else(lowest) == Some(metrics.node)
}

pub(super) fn failed_lookup(address: &str, error: &std::io::Error) -> String {
    format!("The lookup of {address} fails: {error}")
}

pub(super) fn slow_lookup(address: &str) -> String {
    format!("The lookup of {address} takes more than {} s", LOOKUP_TIMEOUT.as_secs())
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    /// The metrics of node 2 in a cluster of three.
    fn metrics(leader: Option<u64>, reachable: &[u64]) -> NodeMetrics {
        let mut metrics = NodeMetrics::default();
        (metrics.node, metrics.voter, metrics.report.leader) = (2, true, leader);
        for id in [1, 3] {
            let mut peer = PeerMetrics::default();
            (peer.voter, peer.reachable) = (true, reachable.contains(&id));
            metrics.peers.insert(id, peer);
        }
        metrics
    }

    #[test]
    fn one_node_on_each_side_of_a_partition_raises_findings() {
        let cases: [(Option<u64>, &[u64], bool); 5] = [
            (Some(2), &[1, 3], true),
            (Some(3), &[3], false),
            (Some(1), &[3], true),
            (None, &[1], false),
            (None, &[], true),
        ];
        for (leader, reachable, expected) in cases {
            assert_eq!(raises_findings(&metrics(leader, reachable)), expected, "{leader:?} {reachable:?}");
        }
    }

    /// Makes every diagnosis panic.
    struct Bug(mpsc::UnboundedSender<()>);

    impl Reload for Bug {
        fn name(&self) -> &str {
            "test"
        }

        fn reload(&self) -> Result<(), quorate_tls::Error> {
            Ok(())
        }

        fn validity(&self) -> quorate_tls::Validity {
            self.0.send(()).unwrap();
            panic!("a bug for the test");
        }

        fn refused(&self) -> Vec<(&'static str, u64)> {
            Vec::new()
        }

        fn has_changed(&self) -> bool {
            false
        }
    }

    /// Every leader diagnoses the same facts, so the end of this critical task would stop one node after another.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_panic_in_a_diagnosis_does_not_end_the_observer() {
        let dir = tempfile::tempdir().unwrap();
        let node = crate::test_node::start(dir.path()).await;
        let (bug, mut panics) = mpsc::unbounded_channel();
        let observer = Observer::register(
            &node,
            &ServeOptions::default(),
            vec![Arc::new(Bug(bug))],
            None,
            UnusableFiles::default(),
        );
        tokio::select! {
            () = observer.run(node.clone().into(), Arc::new(quorate_engine::TcpNet)) => panic!("the observer has ended"),
            panicked = tokio::time::timeout(6 * DIAGNOSIS_INTERVAL, panics.recv()) => assert_eq!(panicked, Ok(Some(()))),
        }
        node.stop().await;
    }

    #[test]
    fn a_probe_counts_once_it_has_failed_twice_in_a_row() {
        let mut failures = Failures::default();
        let counts = [true, false, true, true, true, false].map(|has_failed| {
            failures.record(2, has_failed.then_some(()));
            failures.repeated().count()
        });
        assert_eq!(counts, [0, 0, 0, 1, 1, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn ages_start_at_the_last_change() {
        let (mut state, mut metrics) = (State::default(), metrics(Some(1), &[1, 3]));
        let mut ages = Vec::new();
        for (is_voter, calls) in [(false, 1), (false, 1), (true, 2), (false, 2)] {
            metrics.voter = is_voter;
            state.observe(&metrics, [("JSON.GET".to_owned(), calls)].into());
            let learner = state.learners.get(&2).map(|since| since.elapsed().as_secs());
            ages.push((learner, state.unsupported["JSON.GET"].1.elapsed().as_secs()));
            tokio::time::advance(Duration::from_secs(7)).await;
        }
        assert_eq!(ages, [(Some(0), 0), (Some(7), 7), (None, 0), (Some(0), 7)]);
    }
}
