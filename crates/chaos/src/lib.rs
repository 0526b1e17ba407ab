//! A load of many kinds on live servers, faults meanwhile, and a history of what clients were answered.
//!
//! ```text
//! run ──┬─► a client a thread ── commands ──► connection ──► any server, or the master that a Sentinel names
//!       ├─► subscribers                                          ▲
//!       ├─► faults, one after the other ─────────────────────────┘
//!       └─◄ the history, which quorate-history judges and `page` draws
//! ```
//!
//! What clients ask (`mind`), and how it is said (`commands`), needs no socket: simulations use it as well.
//!
//! It speaks plain RESP, so the servers may be Quorate, Redis or Valkey. Clients behave as real ones do: they connect to
//! any server, connect again after an error, and of a request without an answer they do not know what came of it.
//!
//! Invariants: times come from one monotonic clock; a call is noted before the first byte is sent; each key belongs to one
//! run; every server that it starts ends with it.

mod chance;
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
mod subscriber;
mod target;
mod worker;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use quorate_history::{Fault, History, Operation};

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

use crate::chance::Chance;
use crate::client::Client;
use crate::faults::not_healed;

/// How often the caller is told how it goes.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// After the last fault the servers have so long to answer all.
const FINAL_RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);

/// What to do.
#[derive(Debug, Clone)]
pub struct Options {
    /// Whom to ask.
    pub target: Target,
    /// What to ask.
    pub workloads: Vec<Workload>,
    /// Clients of each load.
    pub clients: u32,
    /// Requests a second of each client.
    pub rate: f64,
    /// How long, the last reads not counted.
    pub duration: Duration,
    /// What chance follows from. The times of replies it does not decide.
    pub seed: u64,
    /// What all keys begin with.
    pub prefix: String,
    /// Ends the run early.
    pub stop: Arc<AtomicBool>,
}

/// How it goes.
#[derive(Debug, Clone, Default)]
pub struct Progress {
    /// Since the beginning.
    pub elapsed: Duration,
    /// Answered, refused and of unknown outcome.
    pub counts: [u64; 3],
    /// The fault that is under way, or what else is done.
    pub activity: String,
}

/// What all threads share.
pub(crate) struct Run {
    pub(crate) options: Options,
    started: Instant,
    /// The load is over, and the last reads begin.
    pub(crate) is_over: AtomicBool,
    /// Subscribers end.
    pub(crate) final_reads_done: AtomicBool,
    pub(crate) counts: [AtomicU64; 3],
    pub(crate) connections: AtomicU64,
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

/// Ends all threads, whatever went wrong.
struct StopGuard<'a>(&'a Run);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
        self.0.final_reads_done.store(true, Ordering::Relaxed);
    }
}

/// Nothing that is shared is left half done by a thread that panics.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Puts the load on the servers, with these faults, and gives the history of it.
///
/// # Errors
/// No server can be used at the beginning; a thread cannot be started; or after the last fault a server does not come back.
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
        counts: Default::default(),
        connections: AtomicU64::new(0),
        activity: Mutex::default(),
        options,
    };
    let run = &run;
    thread::scope(|scope| {
        let _end = StopGuard(run);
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
            let done = faults.inject_all(run, &mut Chance::new(run.options.seed));
            // Who is told that it is over has to find it healed.
            run.set_activity("waiting for all servers");
            let healed = faults.wait_recovered(run, FINAL_RECOVERY_TIMEOUT);
            run.is_over.store(true, Ordering::Relaxed);
            (done, healed)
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
        let (faults, healed) =
            injector.join().map_err(|_| io::Error::other("the fault injector exited unexpectedly"))?;
        let mut operations: Vec<Operation> = Vec::new();
        for client in clients {
            operations.extend(client.join().map_err(|_| io::Error::other("a client exited unexpectedly"))?);
        }
        if healed.is_ok() {
            run.set_activity("running the final reads");
            let reader = scope.spawn(move || final_reads::read(run, number + 1, operations));
            wait(&mut on_progress, &|| reader.is_finished());
            operations =
                reader.join().map_err(|_| io::Error::other("the final reader exited unexpectedly"))?;
        }
        run.final_reads_done.store(true, Ordering::Relaxed);
        for subscriber in subscribers {
            operations
                .extend(subscriber.join().map_err(|_| io::Error::other("a subscriber exited unexpectedly"))?);
        }
        let mut faults: Vec<Fault> = faults;
        if let Err(error) = healed {
            faults.push(not_healed(run, &error));
        }
        let title = format!("{} clients per workload, seed {}", run.options.clients, run.options.seed);
        let servers = run.options.target.names();
        Ok(History { title, servers, operations, faults })
    })
}

fn progress(run: &Run) -> Progress {
    let counts = run.counts.each_ref().map(|count| count.load(Ordering::Relaxed));
    Progress { elapsed: run.elapsed(), counts, activity: lock(&run.activity).clone() }
}
