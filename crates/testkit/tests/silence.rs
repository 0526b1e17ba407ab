//! Failover after the leader loses power: no connection is closed, and nothing sent to it gets a reply or a reset.
//! Clients of the other nodes must wait for one election and nothing else.
//!
//! Clock, network and disks are simulated, so a busy machine does not affect the measured pause. `QUORATE_SEEDS=20
//! cargo test -p quorate-testkit --test silence` runs more seeds.

#[expect(dead_code, reason = "this test uses few of the faults")]
#[path = "simulation/disk_latency.rs"]
mod disk_latency;
#[expect(dead_code, reason = "this test uses few of the faults")]
#[path = "simulation/resolver.rs"]
mod resolver;
#[expect(dead_code, reason = "of all that can go wrong, one thing does here")]
#[path = "simulation/sim/mod.rs"]
mod sim;
#[expect(dead_code, reason = "this test makes few random choices")]
#[path = "simulation/world.rs"]
mod world;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_engine::{Node, Phase};
use quorate_storage::disk::sim::SimDisk;
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::disk_latency::DiskLatency;
use crate::sim::Sim;
use crate::sim::network::{self, Network};
use crate::world::{Quotas, Seeds, SimNet, SkewedClock};

const NODES: u32 = 3;
/// The followers detect the failure after one election timeout. The rest allows for the pre-vote, the vote and a
/// request.
const PAUSE_MAX_PERCENT: u32 = 130;
const DISK_LATENCY_MAX: Duration = Duration::from_millis(1);
const FORMATION_TIMEOUT: Duration = Duration::from_secs(40);
/// Some futures of a debug build are large.
const STACK_BYTES: usize = 64 << 20;

/// The last reply and the longest gap between replies, by node and kind of request, in simulated time.
#[derive(Debug, Default)]
struct Replies {
    last: BTreeMap<(u32, &'static str), Duration>,
    longest: BTreeMap<(u32, &'static str), Duration>,
    errors: Vec<String>,
}

impl Replies {
    fn record(&mut self, node: u32, kind: &'static str) {
        let now = sim::now();
        if let Some(before) = self.last.insert((node, kind), now) {
            let longest = self.longest.entry((node, kind)).or_default();
            *longest = (*longest).max(now - before);
        }
    }
}

/// A client that repeats one request.
async fn repeat_request(node: Node, number: u32, kind: &'static str, replies: Arc<Mutex<Replies>>) {
    let request: &[&[u8]] = if kind == "write" { &[b"INCR", b"counter"] } else { &[b"GET", b"counter"] };
    loop {
        match node.execute(request).await {
            Ok(_) => replies.lock().record(number, kind),
            Err(error) => replies.lock().errors.push(format!("{kind} on node {number}: {error}")),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// A load balancer's health check, which must not notice the election.
async fn check_readiness(node: Node, number: u32, replies: Arc<Mutex<Replies>>) {
    while node.readiness().is_ok() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    replies.lock().errors.push(format!("node {number} is not ready"));
}

type SharedNode = Arc<Mutex<Option<Node>>>;

fn add_host(sim: &mut Sim, number: u32, seeds: &Arc<Seeds>, replies: &Arc<Mutex<Replies>>) -> SharedNode {
    let shared = SharedNode::default();
    let disk = SimDisk::new(seeds.draw());
    let pace = DiskLatency::new(seeds, DISK_LATENCY_MAX);
    let (seeds, replies, host_shared) = (seeds.clone(), replies.clone(), shared.clone());
    sim.add(number, 0, move || {
        let (disk, seeds, replies, shared) =
            (disk.clone(), seeds.clone(), replies.clone(), host_shared.clone());
        async move {
            let clock = SkewedClock { error_ms: Arc::default(), drift_per_million: 0 };
            let options = world::options(number, NODES, Quotas::default());
            let node = Node::start(world::config(options, &disk, clock, &seeds, pace, SimNet::default()))
                .await
                .expect("it starts");
            *shared.lock() = Some(node.clone());
            node.serving().await.expect("it serves");
            tokio::spawn(check_readiness(node.clone(), number, replies.clone()));
            for kind in ["write", "read"] {
                tokio::spawn(repeat_request(node.clone(), number, kind, replies.clone()));
            }
        }
    });
    shared
}

fn run_for(sim: &mut Sim, span: Duration) {
    let end = sim::now() + span;
    while sim::now() < end {
        sim.step();
    }
}

/// Returns the longest pause of each client of the surviving nodes, in simulated time.
fn pauses(seed: u64) -> BTreeMap<(u32, &'static str), Duration> {
    quorate_raft::seed_simulation(seed);
    let seeds = Seeds::new(seed);
    let network = Network::new(seeds.draw(), Duration::from_millis(4), 1 << 16);
    let mut sim = Sim::new(Duration::from_millis(1), network);
    let replies = Arc::<Mutex<Replies>>::default();
    let nodes: BTreeMap<u32, SharedNode> =
        (1..=NODES).map(|number| (number, add_host(&mut sim, number, &seeds, &replies))).collect();
    let node = |number: u32| nodes[&number].lock().clone();
    while !(1..=NODES).all(|n| node(n).is_some_and(|node| matches!(*node.phase().borrow(), Phase::Serving))) {
        assert!(sim::now() < FORMATION_TIMEOUT, "the cluster forms");
        sim.step();
    }
    run_for(&mut sim, world::between(&seeds, 500, 1_500));
    let leads = |number: &u32| {
        let node = node(*number).expect("it runs");
        node.id().map(|id| id.0) == node.report().leader
    };
    let leader = (1..=NODES).find(leads).expect("a cluster that serves has a leader");
    network::with(|network| network.set_power(leader, false));
    // Measure only from the failure on.
    replies.lock().longest.clear();
    run_for(&mut sim, world::options(1, NODES, Quotas::default()).election * 5);
    // Stop the nodes while their network still exists.
    (1..=NODES).for_each(|number| sim.kill(number));
    let replies = replies.lock();
    let errors: Vec<_> = replies.errors.iter().filter(|e| !e.contains(&format!("node {leader}"))).collect();
    assert!(errors.is_empty(), "seed {seed}: clients of the other nodes see no error: {errors:?}");
    let end = sim::now();
    let survivors = replies.longest.iter().filter(|((number, _), _)| *number != leader);
    survivors.map(|(who, longest)| (*who, (*longest).max(end - replies.last[who]))).collect()
}

#[test]
fn a_leader_without_power_costs_one_election() {
    let election = world::options(1, NODES, Quotas::default()).election;
    let body = move || {
        // Seed the randomness of the standard library and tokio, once per process.
        mad_turmoil::rand::set_rng(StdRng::seed_from_u64(1));
        let seeds =
            std::env::var("QUORATE_SEEDS").map_or(1, |text| text.parse().expect("QUORATE_SEEDS is a number"));
        for seed in 1..=seeds {
            let pauses = pauses(seed);
            assert_eq!(pauses.len(), 4, "seed {seed}: two clients on each of two nodes: {pauses:?}");
            for ((node, kind), pause) in pauses {
                let percent = pause.as_millis() * 100 / election.as_millis();
                println!("seed {seed}: {kind} on node {node} paused {pause:?}, {percent} % of `election`");
                assert!(
                    percent <= u128::from(PAUSE_MAX_PERCENT),
                    "seed {seed}: {kind} on node {node} paused {pause:?}, {percent} % of the {election:?} of an election"
                );
            }
        }
    };
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(body);
    thread.expect("a thread can be started").join().expect("the pauses hold");
}
