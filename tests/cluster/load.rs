//! Background clients that work while a test disturbs the cluster, and count their outcomes.
//!
//! A client never repeats a command whose outcome is unknown.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use quorate_resp::Value;
use quorate_testkit::{Client, Cluster, until};

use crate::ok;

/// A test fails if its workload makes no progress for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(90);

/// The outcome of one step of a worker.
#[derive(Debug)]
pub(crate) enum Step {
    /// The write took effect, or the read was correct.
    Acknowledged,
    /// An error reply, so the request never takes effect.
    Rejected(String),
    /// The connection broke.
    Unknown(String),
}

/// A client that performs one step per call.
pub(crate) type Worker = Box<dyn FnMut() -> Step + Send>;

/// The outcomes of all workers.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) acknowledged: u64,
    pub(crate) unknown: u64,
    /// Descriptions of the first errors.
    pub(crate) errors: Vec<String>,
}

/// A stop flag for workers. Dropping it also sets it, so a failed test leaves no worker that loads the machine or
/// writes to the next test's nodes.
#[derive(Debug, Default)]
pub(crate) struct Stop(Arc<AtomicBool>);

impl Stop {
    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    /// Returns the flag for a worker to poll.
    pub(crate) fn flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.0)
    }
}

impl Drop for Stop {
    fn drop(&mut self) {
        self.set();
    }
}

/// Workers, each on a thread of its own.
pub(crate) struct Load {
    stop: Stop,
    throttled: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    threads: Vec<JoinHandle<Tally>>,
}

impl Load {
    pub(crate) fn start(workers: impl IntoIterator<Item = Worker>) -> Load {
        let (stop, acknowledged) = (Stop::default(), Arc::new(AtomicU64::new(0)));
        let throttled = Arc::new(AtomicBool::new(false));
        let threads = workers
            .into_iter()
            .map(|worker| {
                let (stop, throttled, acknowledged) = (stop.flag(), throttled.clone(), acknowledged.clone());
                std::thread::spawn(move || work(worker, &stop, &throttled, &acknowledged))
            })
            .collect();
        Load { stop, throttled, acknowledged, threads }
    }

    /// Makes each worker pause between steps, for a test that waits for something else.
    pub(crate) fn throttle(&self) {
        self.throttled.store(true, Ordering::SeqCst);
    }

    /// Returns the number of acknowledged steps so far.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::SeqCst)
    }

    /// Waits until this many steps were acknowledged.
    pub(crate) fn wait(&self, steps: u64) {
        while self.acknowledged() < steps {
            let before = self.acknowledged();
            until("the workload makes progress", STALL_TIMEOUT, || {
                let ended = self.threads.iter().any(JoinHandle::is_finished);
                (ended || self.acknowledged() > before).then_some(())
            });
            assert!(!self.threads.iter().any(JoinHandle::is_finished), "a worker ended by itself");
        }
    }

    /// Waits for this many further steps.
    pub(crate) fn wait_more(&self, steps: u64) {
        self.wait(self.acknowledged() + steps);
    }

    /// Stops the workers after their current step, and returns their outcomes.
    pub(crate) fn stop(self) -> Tally {
        self.stop.set();
        let mut sum = Tally::default();
        for thread in self.threads {
            let tally = thread.join().expect("no worker has panicked");
            sum.acknowledged += tally.acknowledged;
            sum.unknown += tally.unknown;
            sum.errors.extend(tally.errors);
        }
        sum
    }

    /// Stops [`increments`], asserts that none has failed, and checks the counter on these nodes.
    pub(crate) fn stop_and_check(self, cluster: &Cluster, nodes: &[usize], key: &str) {
        let tally = self.stop();
        tally.assert_no_errors();
        check_counter(cluster, nodes, key, &tally);
    }
}

impl Tally {
    /// Asserts that no client met an error.
    pub(crate) fn assert_no_errors(&self) {
        assert!(self.errors.is_empty(), "clients of undisturbed nodes met errors: {:?}", self.errors);
    }
}

fn work(mut worker: Worker, stop: &AtomicBool, throttled: &AtomicBool, acknowledged: &AtomicU64) -> Tally {
    let mut tally = Tally::default();
    while !stop.load(Ordering::SeqCst) {
        if throttled.load(Ordering::SeqCst) {
            std::thread::park_timeout(Duration::from_millis(20));
        }
        let error = match worker() {
            Step::Acknowledged => {
                tally.acknowledged += 1;
                acknowledged.fetch_add(1, Ordering::SeqCst);
                continue;
            }
            Step::Rejected(text) => format!("rejected: {text}"),
            Step::Unknown(text) => {
                tally.unknown += 1;
                format!("closed: {text}")
            }
        };
        if tally.errors.len() < 10 {
            tally.errors.push(error);
        }
    }
    tally
}

/// A connection that is opened on demand, and again after it broke.
#[derive(Debug)]
pub(crate) struct Reconnecting {
    address: SocketAddr,
    client: Option<Client>,
}

impl Reconnecting {
    pub(crate) fn new(cluster: &Cluster, node: usize) -> Reconnecting {
        Reconnecting { address: cluster.nodes[node].resp, client: None }
    }

    pub(crate) fn call(&mut self, args: &[&str]) -> io::Result<Value> {
        let client = match &mut self.client {
            Some(client) => client,
            none => none.insert(Client::connect(self.address).inspect_err(|_| {
                // A dead node refuses connections at once, so avoid a busy loop.
                std::thread::park_timeout(Duration::from_millis(2));
            })?),
        };
        let reply = client.call(args);
        if reply.is_err() {
            self.client = None;
        }
        reply
    }

    /// Sends a request, and asserts that a successful reply satisfies `good`.
    pub(crate) fn step(&mut self, args: &[&str], good: impl FnOnce(&Value) -> bool) -> Step {
        match self.call(args) {
            Ok(Value::Error(text)) => Step::Rejected(String::from_utf8_lossy(&text).into_owned()),
            Ok(reply) => {
                assert!(good(&reply), "{args:?} at {} gave {reply:?}", self.address);
                Step::Acknowledged
            }
            Err(error) => Step::Unknown(format!("{}: {error}", self.address)),
        }
    }
}

/// Returns a worker per node that increments `key`, and asserts that the counter never goes back.
pub(crate) fn increments(cluster: &Cluster, nodes: &[usize], key: &'static str) -> Vec<Worker> {
    let worker = |node: &usize| -> Worker {
        let mut line = Reconnecting::new(cluster, *node);
        let mut last = 0;
        Box::new(move || {
            line.step(&["INCR", key], |reply| {
                let Value::Integer(now) = reply else { return false };
                let forward = *now > last;
                last = *now;
                forward
            })
        })
    };
    nodes.iter().map(worker).collect()
}

/// Returns a worker that creates keys on one node, and asserts that each is at once readable on another.
pub(crate) fn create_and_read(cluster: &Cluster, create_on: usize, read_on: usize, name: &str) -> Worker {
    let (mut writer, mut reader) =
        (Reconnecting::new(cluster, create_on), Reconnecting::new(cluster, read_on));
    let name = name.to_owned();
    let mut i = 0_u64;
    Box::new(move || {
        i += 1;
        let (key, value) = (format!("pair:{name}:{i}"), format!("{name} {i}"));
        match writer.step(&["SET", &key, &value, "NX"], |reply| *reply == ok()) {
            Step::Acknowledged => {}
            failure => return failure,
        }
        reader.step(&["GET", &key], |reply| *reply == Value::Bulk(value.clone().into()))
    })
}

/// The keys and values that were acknowledged.
pub(crate) type Written = Arc<Mutex<HashMap<String, String>>>;

/// Returns a worker that writes its own keys to one node, and records the acknowledged ones.
pub(crate) fn recorded_writes(cluster: &Cluster, node: usize, name: &str, written: &Written) -> Worker {
    let mut line = Reconnecting::new(cluster, node);
    let (name, written) = (name.to_owned(), written.clone());
    let mut i = 0_u64;
    Box::new(move || {
        i += 1;
        let (key, value) = (format!("noted:{name}:{i}"), format!("{name} {i}"));
        let step = line.step(&["SET", &key, &value], |reply| *reply == ok());
        if let Step::Acknowledged = step {
            written.lock().expect("no worker panics here").insert(key, value);
        }
        step
    })
}

/// Asserts that a node has every recorded write.
pub(crate) fn check_written(cluster: &Cluster, node: usize, written: &Written) {
    let written = written.lock().expect("no worker panics here");
    let written: Vec<_> = written.iter().collect();
    let mut client = cluster.client(node);
    for some in written.chunks(500) {
        let args: Vec<_> = std::iter::once("MGET").chain(some.iter().map(|(key, _)| key.as_str())).collect();
        let Ok(Value::Array(values)) = client.call(&args) else {
            panic!("node {node} does not reply to MGET")
        };
        assert_eq!(values.len(), some.len());
        for ((key, value), found) in some.iter().zip(values) {
            assert_eq!(found, Value::Bulk((*value).clone().into()), "{key}, acknowledged, on node {node}");
        }
    }
}

/// Asserts that on each node the counter is between the acknowledged count and that plus the unknown count.
pub(crate) fn check_counter(cluster: &Cluster, nodes: &[usize], key: &str, tally: &Tally) {
    for node in nodes {
        let value = cluster.client(*node).text(&["GET", key]).expect("the counter is there");
        let value: u64 = value.parse().expect("a counter");
        let right = tally.acknowledged..=tally.acknowledged + tally.unknown;
        assert!(right.contains(&value), "node {node} shows {value} instead of {right:?}");
    }
}
