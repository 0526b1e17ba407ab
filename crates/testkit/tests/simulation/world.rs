//! The environment of a simulated node: network, clock, disk and randomness.
//!
//! Nothing here uses a real clock, network or disk, and all randomness derives from the run's seed.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_engine::clock::WallClock;
use quorate_engine::{Membership, NodeConfig};
use quorate_keyspace::Millis;
use quorate_raft::Net;
use quorate_raft::transport::{Connection, Listener};
use quorate_storage::Executor;
use quorate_storage::disk::sim::SimDisk;
use rand::{Rng, SeedableRng};
use rand_xoshiro::SplitMix64;

use crate::disk_latency::DiskLatency;
use crate::resolver::Resolver;
use crate::sim::{self, sockets};

/// The port that every node listens on, each on its own host.
pub(crate) const PEER_PORT: u16 = 7000;
/// The true time at the start of a simulation, in Unix milliseconds.
pub(crate) const EPOCH: i64 = 1_700_000_000_000;

/// Returns the name of a node's host.
pub(crate) fn host(number: u32) -> String {
    format!("node-{number}")
}

/// Resource limits of every host.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Quotas {
    pub(crate) memory_bytes: Option<u64>,
    pub(crate) disk_bytes: Option<u64>,
}

/// Returns options that make much happen in little time: small segments, early snapshots, a short log.
pub(crate) fn options(number: u32, nodes: u32, quotas: Quotas) -> NodeConfig {
    let address = |number| format!("{}:{PEER_PORT}", host(number));
    let peers = (1..=nodes).map(|number| (number, address(number))).collect();
    let mut options =
        NodeConfig::new("", Membership::Static { number, peers }, format!("0.0.0.0:{PEER_PORT}"));
    options.announce.peer = address(number);
    options.segment_bytes = 16 << 10;
    // With a quota these keep their defaults, which exceed the volume.
    if quotas.disk_bytes.is_none() {
        options.snapshot_log_bytes = 8 << 10;
        options.log_kept_bytes_max = 4 << 10;
    }
    options.process_memory_max = quotas.memory_bytes.unwrap_or(0);
    // Keep several batches of a node in flight at once.
    options.limits.batch_bytes_eager = 1 << 10;
    options
}

/// Returns the configuration for one start of a node.
pub(crate) fn config(
    options: NodeConfig,
    disk: &SimDisk,
    clock: SkewedClock,
    seeds: &Arc<Seeds>,
    pace: &'static DiskLatency,
    net: SimNet,
) -> NodeConfig {
    let seeds = seeds.clone();
    NodeConfig {
        clock: Arc::new(clock),
        net: Arc::new(net),
        disk: Some(Arc::new(disk.clone())),
        executor: Executor::Later(pace),
        seeds: Arc::new(move || seeds.draw()),
        ..options
    }
}

/// A seeded random generator that the tasks of a run share.
#[derive(Debug)]
pub(crate) struct Seeds(Mutex<SplitMix64>);

impl Seeds {
    pub(crate) fn new(seed: u64) -> Arc<Seeds> {
        Arc::new(Seeds(Mutex::new(SplitMix64::seed_from_u64(seed))))
    }

    pub(crate) fn draw(&self) -> u64 {
        self.0.lock().next_u64()
    }

    /// Returns a number below `bound`, or 0 if `bound` is 0.
    pub(crate) fn below(&self, bound: u64) -> u64 {
        self.draw() % bound.max(1)
    }

    /// Returns the number of one of the nodes.
    pub(crate) fn node(&self, nodes: u32) -> u32 {
        1 + self.below(nodes.into()) as u32
    }

    pub(crate) fn pick<T: Clone>(&self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize].clone()
    }
}

/// A wall clock that may be wrong, jump and drift.
#[derive(Debug, Clone)]
pub(crate) struct SkewedClock {
    pub(crate) error_ms: Arc<AtomicI64>,
    pub(crate) drift_per_million: i64,
}

impl WallClock for SkewedClock {
    fn now(&self) -> Millis {
        let since = sim::now().as_millis() as i64;
        let error = self.error_ms.load(Ordering::Relaxed);
        Millis(EPOCH + since + error + since * self.drift_per_million / 1_000_000)
    }
}

/// The simulation's network, as one node uses it.
#[derive(Debug, Clone, Default)]
pub(crate) struct SimNet {
    /// Counts attempts to connect.
    pub(crate) attempts: Arc<AtomicU64>,
    pub(crate) resolver: Arc<Resolver>,
}

impl Net for SimNet {
    fn connect(&self, _from: Option<IpAddr>, addr: String) -> BoxFuture<'static, io::Result<Connection>> {
        self.attempts.fetch_add(1, Ordering::Relaxed);
        let resolver = Arc::clone(&self.resolver);
        Box::pin(async move {
            let number = sockets::computer_at(resolver.resolve(&addr).await?);
            sockets::Stream::connect(number.ok_or(io::ErrorKind::NotFound)?, PEER_PORT).await.map(connection)
        })
    }

    fn resolve(&self, name: String) -> BoxFuture<'static, io::Result<Vec<String>>> {
        let resolver = Arc::clone(&self.resolver);
        Box::pin(async move { Ok(vec![resolver.resolve(&name).await?.to_string()]) })
    }

    fn bind(&self, addr: SocketAddr, _only_v6: bool) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        Box::pin(async move { Ok(Box::new(sockets::Listener::bind(addr.port())) as Box<dyn Listener>) })
    }
}

impl Listener for sockets::Listener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async move { Ok(connection(self.next().await)) })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address())
    }
}

fn connection(sockets::Stream { reader, writer, peer }: sockets::Stream) -> Connection {
    Connection { reader: Box::new(reader), writer: Box::new(writer), peer, socket: None }
}

/// Returns a random time between two bounds in milliseconds.
pub(crate) fn between(seeds: &Seeds, from: u64, to: u64) -> Duration {
    Duration::from_millis(from + seeds.below(to - from))
}
