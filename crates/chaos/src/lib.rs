//! Chaos testing: runs workloads against live servers, injects faults, and records the clients' history.
//!
//! ```text
//! run ──┬─► one thread per client ── commands ──► connection ──► any server, or the master that a Sentinel names
//!       ├─► subscribers                                              ▲
//!       ├─► faults, one at a time ───────────────────────────────────┘
//!       └─◄ the history, which quorate-history checks and `page` renders
//! ```
//!
//! The workload (`generator`) and its translation to commands (`commands`) need no socket, so simulations use them too.
//!
//! The clients speak plain RESP, so the servers may be Quorate, Redis or Valkey. Like real clients, they connect to any
//! server, reconnect after an error, and do not know the outcome of a request that got no reply.
//!
//! Invariants: all times come from one monotonic clock; a call is recorded before its first byte is sent; each key
//! belongs to one run; every server that a run starts ends with it.

mod client;
mod clock;
mod cluster;
mod commands;
mod connection;
mod faults;
mod final_reads;
mod generator;
mod network;
mod page;
mod power_cut;
mod random;
mod subscriber;
mod target;
mod worker;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use quorate_history::History;
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::SeedableRng;

pub use clock::find_faketime;
pub use cluster::{Cluster, ClusterOptions};
pub use commands::{RequestError, Transport, execute};
pub use faults::{FaultKind, Faults, Requirement};
pub use final_reads::{RecordingClient, read_all};
pub use generator::{Generator, SharedState, Workload};
pub use network::enter_own_network;
pub use page::page;
pub use subscriber::message_payload;
pub use target::{Login, Sentinels, Target};

use crate::client::Client;
use crate::faults::not_healed;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Time for the servers to recover from the last fault.
const FINAL_RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);

/// Options of a run.
#[derive(Debug, Clone)]
pub struct Options {
    /// The servers under test.
    pub target: Target,
    /// The workloads to run.
    pub workloads: Vec<Workload>,
    /// Clients per workload.
    pub clients: u32,
    /// Requests per second of each client.
    pub rate: f64,
    /// Duration of the workload, without the final reads.
    pub duration: Duration,
    /// Seed of all random choices. It does not determine the timing of replies.
    pub seed: u64,
    /// Prefix of all keys.
    pub prefix: String,
    /// Ends the run early.
    pub stop: Arc<AtomicBool>,
}

/// A progress report.
#[derive(Debug, Clone, Default)]
pub struct Progress {
    /// Time since the start.
    pub elapsed: Duration,
    /// Numbers of successful, rejected and indeterminate requests.
    pub counts: [u64; 3],
    /// The current fault or phase.
    pub activity: String,
}

/// State shared by all threads of a run.
pub(crate) struct Run {
    pub(crate) options: Options,
    started: Instant,
    /// The workload is over, and the final reads begin.
    pub(crate) is_over: AtomicBool,
    /// The final reads are done, and subscribers stop.
    pub(crate) final_reads_done: AtomicBool,
    /// A power cut is imminent, and the clients do not pause between requests.
    pub(crate) is_bursting: AtomicBool,
    pub(crate) counts: [AtomicU64; 3],
    pub(crate) connections: AtomicU32,
    pub(crate) shared: SharedState,
    pub(crate) activity: Mutex<String>,
}

impl Run {
    pub(crate) fn micros(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    pub(crate) fn should_stop(&self) -> bool {
        self.is_over.load(Ordering::Relaxed) || self.options.stop.load(Ordering::Relaxed)
    }

    pub(crate) fn set_activity(&self, activity: &str) {
        activity.clone_into(&mut lock(&self.activity));
    }
}

/// Stops all threads when dropped, including on errors.
struct StopGuard<'a>(&'a Run);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
        self.0.final_reads_done.store(true, Ordering::Relaxed);
    }
}

/// Locks a mutex and ignores poisoning: no panic leaves the shared data inconsistent.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs the workloads while injecting `faults`, and returns the history.
///
/// # Errors
/// No server is usable at the start, a thread cannot be started, or a server does not recover from the last fault.
pub fn run(
    options: Options,
    mut faults: Faults,
    mut on_progress: impl FnMut(&Progress),
) -> io::Result<History> {
    options.target.check()?;
    let run = Run {
        shared: SharedState::new(&options.prefix),
        started: Instant::now(),
        is_over: AtomicBool::new(false),
        final_reads_done: AtomicBool::new(false),
        is_bursting: AtomicBool::new(false),
        counts: Default::default(),
        connections: AtomicU32::new(0),
        activity: Mutex::default(),
        options,
    };
    let run = &run;
    thread::scope(|scope| {
        let _guard = StopGuard(run);
        let mut clients = Vec::new();
        let mut subscribers = Vec::new();
        let mut number = 0;
        for workload in &run.options.workloads {
            for _ in 0..run.options.clients {
                number += 1;
                let client = Client::new(run, number, &run.is_over);
                clients.push(scope.spawn(move || worker::work(client, *workload)));
                if *workload == Workload::Messages {
                    number += 1;
                    let client = Client::new(run, number, &run.final_reads_done);
                    subscribers.push(scope.spawn(move || subscriber::listen(client)));
                }
            }
        }
        let injector = scope.spawn(|| {
            // The workload's clients are numbered from 1.
            let mut observer = Client::new(run, 0, &run.is_over);
            let done = faults.inject_all(&mut observer, &mut SplitMix64::seed_from_u64(run.options.seed));
            // The servers must have recovered before the clients learn that the run is over.
            run.set_activity("waiting for all servers");
            let healed = faults.wait_recovered(run, FINAL_RECOVERY_TIMEOUT);
            run.is_over.store(true, Ordering::Relaxed);
            (done, healed, observer.into_operations())
        });
        let wait = |on_progress: &mut dyn FnMut(&Progress), is_done: &dyn Fn() -> bool| {
            let mut next = Instant::now() + PROGRESS_INTERVAL;
            while !is_done() {
                thread::sleep(Duration::from_millis(20));
                if Instant::now() >= next {
                    on_progress(&progress(run));
                    next += PROGRESS_INTERVAL;
                }
            }
        };
        wait(&mut on_progress, &|| {
            injector.is_finished() && clients.iter().all(|client| client.is_finished())
        });
        let (mut faults, healed, mut operations) = join(injector, "the fault injector")?;
        for client in clients {
            operations.extend(join(client, "a client")?);
        }
        if healed.is_ok() {
            run.set_activity("running the final reads");
            let reader = scope.spawn(move || final_reads::read(run, number + 1, operations));
            wait(&mut on_progress, &|| reader.is_finished());
            operations = join(reader, "the final reader")?;
        }
        run.final_reads_done.store(true, Ordering::Relaxed);
        for subscriber in subscribers {
            operations.extend(join(subscriber, "a subscriber")?);
        }
        if let Err(error) = healed {
            faults.push(not_healed(run, &error));
        }
        let title = format!("{} clients per workload, seed {}", run.options.clients, run.options.seed);
        let servers = run.options.target.names();
        Ok(History { title, servers, operations, faults })
    })
}

fn join<T>(thread: thread::ScopedJoinHandle<'_, T>, name: &str) -> io::Result<T> {
    thread.join().map_err(|_| io::Error::other(format!("{name} exited unexpectedly")))
}

fn progress(run: &Run) -> Progress {
    let counts = run.counts.each_ref().map(|count| count.load(Ordering::Relaxed));
    Progress { elapsed: run.elapsed(), counts, activity: lock(&run.activity).clone() }
}
