//! Leadership transfers whose target cannot save its vote, so that the third voter wins the election.
//!
//! Clock, network and disks are simulated, so a busy machine does not affect the winner.

#[expect(dead_code, reason = "this test uses few of the faults")]
#[path = "simulation/disk_latency.rs"]
mod disk_latency;
#[expect(dead_code, reason = "this test uses few of the faults")]
#[path = "simulation/resolver.rs"]
mod resolver;
#[expect(dead_code, reason = "this test uses few of the faults")]
#[path = "simulation/sim/mod.rs"]
mod sim;
#[expect(dead_code, reason = "this test makes few random choices")]
#[path = "simulation/world.rs"]
mod world;

use std::sync::{Arc, mpsc};
use std::time::Duration;

use quorate_engine::Node;
use quorate_engine::admin::{Call, Done, Refusal, RefusalKind};
use quorate_storage::disk::sim::SimDisk;
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::disk_latency::DiskLatency;
use crate::sim::Sim;
use crate::sim::network::Network;
use crate::world::{Quotas, Seeds, SimNet, SkewedClock};

const SEED: u64 = 1;
const NODES: u32 = 3;
/// In simulated time, since the start of a cluster.
const RUN_TIMEOUT: Duration = Duration::from_secs(60);
/// After this, no follower of a new leader lags.
const WARM_UP: Duration = Duration::from_millis(1_250);
/// Some futures of a debug build are large.
const STACK_BYTES: usize = 64 << 20;

/// Node 1 leads, and the disk of node 2 hangs. Among equal followers, a leader chooses the lowest id: node 2.
struct Cluster {
    nodes: Vec<Node>,
    sim: Sim,
}

impl Cluster {
    fn start() -> Cluster {
        quorate_raft::seed_simulation(SEED);
        let seeds = Seeds::new(SEED);
        let network = Network::new(seeds.draw(), Duration::from_millis(4), 1 << 16);
        let mut sim = Sim::new(Duration::from_millis(1), network);
        let (mut nodes, mut disks) = (Vec::new(), Vec::new());
        for number in 1..=NODES {
            let latency = DiskLatency::new(&seeds, Duration::from_millis(1));
            let clock = SkewedClock { error_ms: Arc::default(), drift_per_million: 0 };
            let options = world::options(number, NODES, Quotas::default());
            let disk = SimDisk::new(seeds.draw());
            let config = world::config(options, &disk, clock, &seeds, latency, SimNet::default());
            sim.add(number, 0, || async {});
            nodes.push(run_on(&mut sim, number, Node::start(config)).expect("it starts"));
            disks.push(latency);
        }
        for (number, node) in (1..).zip(nodes.clone()) {
            run_on(&mut sim, number, async move { node.serving().await.expect("it serves") });
        }
        let mut cluster = Cluster { nodes, sim };
        cluster.call(Call::Transfer { to: Some(1) }).expect("all nodes are healthy");
        run_on(&mut cluster.sim, 1, async { tokio::time::sleep(WARM_UP).await });
        disks[1].set_hung(true);
        cluster
    }

    fn call(&mut self, call: Call) -> Result<Done, Refusal> {
        let node = self.nodes[0].clone();
        run_on(&mut self.sim, 1, async move { node.admin(call).await })
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (1..=NODES).for_each(|number| self.sim.kill(number));
    }
}

/// Runs the simulation until a task on one host has finished.
fn run_on<T: Send + 'static>(sim: &mut Sim, host: u32, task: impl Future<Output = T> + Send + 'static) -> T {
    let (sender, receiver) = mpsc::channel();
    sim.spawn(host, async move { sender.send(task.await).expect("the caller waits") });
    loop {
        if let Ok(output) = receiver.try_recv() {
            return output;
        }
        assert!(sim::now() < RUN_TIMEOUT, "a task on node {host} has not finished");
        sim.step();
    }
}

fn a_drain_succeeds() {
    let mut cluster = Cluster::start();
    let began = sim::now();
    cluster.call(Call::Drain { node: 1, on: true }).expect("any successor will do");
    let report = cluster.nodes[0].report();
    assert_eq!((report.leader, report.draining), (Some(3), true));
    let (took, election) = (sim::now() - began, world::options(1, NODES, Quotas::default()).election);
    assert!(took > election / 4, "no election timeout within {took:?}: node 3 was the chosen successor");
}

fn a_transfer_to_any_voter_names_the_winner() {
    let done = Cluster::start().call(Call::Transfer { to: None }).expect("any successor will do");
    assert_eq!((done.message.as_str(), done.nodes), ("node 3 is now the leader", vec![3]));
}

fn a_transfer_to_one_voter_fails_and_names_the_winner() {
    let refusal = Cluster::start().call(Call::Transfer { to: Some(2) }).expect_err("node 2 cannot win");
    assert_eq!(refusal.detail, "leadership transfer to node 2 timed out; node 3 is now the leader");
    assert_eq!(refusal.kind, RefusalKind::Timeout);
}

/// One test, because the randomness of the standard library and tokio is seeded once per process.
#[test]
fn another_voter_than_the_chosen_one_wins() {
    mad_turmoil::rand::set_rng(StdRng::seed_from_u64(SEED));
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(|| {
        a_drain_succeeds();
        a_transfer_to_any_voter_names_the_winner();
        a_transfer_to_one_voter_fails_and_names_the_winner();
    });
    thread.expect("a thread can be started").join().expect("all cases pass");
}
