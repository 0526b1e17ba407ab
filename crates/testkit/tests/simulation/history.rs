//! The client history and the event trace of a run.
//!
//! Client events have unique times that follow their real order. That is possible because all clients share one host.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_history::{Action, Fault, History, Operation, Outcome};

use crate::invariants::{Applied, Invariants};
use crate::parallel::COUNTED;
use crate::pipelines::Pipeline;
use crate::sim;

/// Every event of a run with its simulated time: as a digest, and optionally as text.
#[derive(Debug)]
pub(crate) struct Trace {
    pub(crate) digest: u64,
    keep: Option<String>,
    /// Prints each event at once, for runs that do not end.
    print: bool,
}

impl Trace {
    fn new(keep: bool) -> Trace {
        Trace {
            digest: 0xcbf2_9ce4_8422_2325,
            keep: keep.then(String::new),
            print: std::env::var_os("QUORATE_PRINT").is_some(),
        }
    }

    /// Adds an event (FNV-1a).
    pub(crate) fn note(&mut self, millis: u128, what: std::fmt::Arguments<'_>) {
        let line = format!("{millis} {what}\n");
        for byte in line.bytes() {
            self.digest = (self.digest ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
        if self.print {
            eprint!("{line}");
        }
        if let Some(keep) = &mut self.keep {
            keep.push_str(&line);
        }
    }

    /// Returns the whole trace, if it was kept.
    pub(crate) fn text(&self) -> Option<&str> {
        self.keep.as_deref()
    }
}

/// Everything that is recorded of a run.
#[derive(Debug)]
pub(crate) struct Record {
    /// The operations of all clients, for `quorate-history` to check.
    pub(crate) history: History,
    pub(crate) trace: Trace,
    /// The pipelines whose clients have closed their connections.
    pub(crate) pipelines: Vec<Pipeline>,
    /// All bytes that nodes have written to clients.
    pub(crate) written_to_clients: Vec<u8>,
    /// The entries and batches that were applied since the last step, in order, each with its node.
    pub(crate) applied: Vec<(u32, Applied)>,
    /// The time of the last event, in microseconds.
    last: u64,
}

pub(crate) type SharedRecord = Arc<Mutex<Record>>;

impl Record {
    pub(crate) fn new(seed: u64, nodes: u32, keep_trace: bool) -> SharedRecord {
        let history = History {
            title: format!("simulation of seed {seed}"),
            servers: (1..=nodes).map(crate::world::host).collect(),
            ..History::default()
        };
        Arc::new(Mutex::new(Record {
            history,
            trace: Trace::new(keep_trace),
            pipelines: Vec::new(),
            written_to_clients: Vec::new(),
            applied: Vec::new(),
            last: 0,
        }))
    }

    /// Returns a unique time for an event on the clients' host.
    fn timestamp(&mut self) -> u64 {
        let now = sim::now().as_micros();
        self.last = u64::try_from(now).unwrap_or(u64::MAX).max(self.last + 1);
        self.last
    }

    fn note(&mut self, at: u64, what: std::fmt::Arguments<'_>) {
        self.trace.note(u128::from(at / 1_000), what);
    }

    pub(crate) fn note_now(&mut self, what: std::fmt::Arguments<'_>) {
        self.trace.note(sim::now().as_millis(), what);
    }

    /// Records the call of an operation, and returns its index.
    pub(crate) fn called(&mut self, client: u32, connection: u32, server: u32, action: Action) -> usize {
        let called = self.timestamp();
        let number = self.history.operations.len();
        self.note(called, format_args!("client {client} asks node {}: {number}: {action}", server + 1));
        // The outcome is unknown until `ended` records it.
        let outcome = Outcome::Unknown(called);
        self.history.operations.push(Operation { client, connection, server, called, action, outcome });
        number
    }

    /// Records the outcome of an operation.
    pub(crate) fn ended(&mut self, number: usize, outcome: impl FnOnce(u64) -> Outcome) {
        let outcome = outcome(self.timestamp());
        self.note(self.last, format_args!("{number} ends: {outcome:?}"));
        self.history.operations[number].outcome = outcome;
    }

    /// Records the start of a fault.
    pub(crate) fn fault(&mut self, now: std::time::Duration, what: String) {
        self.trace.note(now.as_millis(), format_args!("{what}"));
        let at = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
        self.history.faults.push(Fault { name: what, from: at, to: at, lasting: false });
    }

    /// Formats the run's counts.
    pub(crate) fn summary(&self, invariants: &Invariants, is_at_memory_level: bool) -> String {
        let count = |is: fn(&Outcome) -> bool| {
            self.history.operations.iter().filter(|operation| is(&operation.outcome)).count() as u64
        };
        let counts: [u64; COUNTED.len()] = [
            sim::now().as_millis() as u64,
            self.history.faults.len() as u64,
            invariants.applied_anywhere(),
            count(|outcome| matches!(outcome, Outcome::Answered(..))),
            count(|outcome| matches!(outcome, Outcome::Refused(..))),
            count(|outcome| matches!(outcome, Outcome::Unknown(_))),
            u64::from(is_at_memory_level),
            invariants.losses.memory_commits(),
            invariants.losses.found().len() as u64,
        ];
        let parts: Vec<String> =
            counts.iter().zip(COUNTED).map(|(count, name)| format!("{count} {name}")).collect();
        parts.join(", ")
    }
}
