//! The workload generator: chooses each client's next action. It uses no connection and no clock.
//!
//! Key names change every few hundred requests. Checking a long history of one key is slow, and a new key is as good a
//! test as an old one.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_history::{Action, KeyOp, Reply, Step};
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::SeedableRng;

use crate::lock;
use crate::random::Draw;

/// Requests of a workload between changes of its key names.
const REQUESTS_PER_GENERATION: u64 = 300;
/// Only this many of the newest expiring keys are read.
const EXPIRING_KEYS_MAX: usize = 8;
/// The cases in [`Generator::key`] that a read-only client picks from.
const READS: [u64; 4] = [0, 13, 16, 20];
/// The only consumer group of each stream.
const GROUP: &str = "g";

/// A kind of workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// Strings, counters, sets, hashes and sorted sets.
    Keys,
    /// `MULTI` on lists.
    Transactions,
    /// `RPUSH`, `LPOP` and `BLPOP`.
    Queues,
    /// Keys that expire.
    Expiry,
    /// Locks with `SET NX PX`.
    Locks,
    /// Streams with a consumer group.
    Streams,
    /// `PUBLISH` and `SUBSCRIBE`.
    Messages,
    /// Appends to one list, which show the writes that a power cut loses.
    Appends,
}

impl Workload {
    /// The general workloads, with their names. [`Workload::Appends`] runs only with power cuts.
    pub const ALL: [(&str, Workload); 7] = [
        ("keys", Workload::Keys),
        ("transactions", Workload::Transactions),
        ("queues", Workload::Queues),
        ("expiry", Workload::Expiry),
        ("locks", Workload::Locks),
        ("streams", Workload::Streams),
        ("messages", Workload::Messages),
    ];
}

/// State shared by the generators of a run.
#[derive(Debug, Default)]
pub struct SharedState {
    prefix: String,
    /// Counter for unique values, elements and tokens.
    names: AtomicU64,
    /// Number of generated actions, by workload.
    generated: [AtomicU64; Workload::Appends as usize + 1],
    /// Keys with a TTL, newest last.
    expiring: Mutex<VecDeque<String>>,
}

impl SharedState {
    /// Creates the state for a run whose keys all begin with `prefix`.
    pub fn new(prefix: impl Into<String>) -> Self {
        Self { prefix: prefix.into(), ..Self::default() }
    }

    /// Returns a name that is unique within the run.
    pub fn unique(&self) -> String {
        format!("v{}", self.names.fetch_add(1, Ordering::Relaxed))
    }

    /// Returns the channel of all messages.
    pub fn channel(&self) -> String {
        format!("{}news", self.prefix)
    }

    /// Returns a new action of [`Workload::Appends`].
    pub(crate) fn next_append(&self) -> Action {
        Action::Append { list: format!("{}appends", self.prefix), element: self.unique() }
    }
}

/// Generates the actions of one client, from its seed and from earlier replies.
#[derive(Debug)]
pub struct Generator<'a> {
    workload: Workload,
    rng: SplitMix64,
    shared: &'a SharedState,
    /// The client reads keys and lists, but never changes them.
    is_read_only: bool,
    text: Option<String>,
    lock: Option<(String, String)>,
    entries: Vec<(String, String)>,
}

impl<'a> Generator<'a> {
    /// Creates a generator.
    pub fn new(workload: Workload, seed: u64, shared: &'a SharedState) -> Self {
        let mut rng = SplitMix64::seed_from_u64(seed);
        let is_read_only = rng.below(3) == 0;
        Self { workload, rng, shared, is_read_only, text: None, lock: None, entries: Vec::new() }
    }

    /// Returns a random number below `end`, which must be positive.
    pub fn below(&mut self, end: u64) -> u64 {
        self.rng.below(end)
    }

    /// Returns the next action, or `None` to skip a turn.
    pub fn next_action(&mut self) -> Option<Action> {
        let number = self.shared.generated[self.workload as usize].fetch_add(1, Ordering::Relaxed);
        let shared = self.shared;
        let name = |kind: &str| format!("{}{kind}{}", shared.prefix, number / REQUESTS_PER_GENERATION);
        match self.workload {
            Workload::Keys => Some(self.key(name)),
            Workload::Transactions => {
                let lists = ["a", "b", "c"].map(|list| name(&format!("list-{list}-")));
                Some(self.transaction(&lists))
            }
            Workload::Queues => Some(self.queue(name("queue"))),
            Workload::Expiry => self.expiry(&name("lent")),
            Workload::Locks => self.locks(name("lock")),
            Workload::Streams => Some(self.stream(name("stream"))),
            Workload::Messages => Some(self.message()),
            Workload::Appends => Some(shared.next_append()),
        }
    }

    /// Takes note of an action's reply, which is `None` after an error or a timeout.
    pub fn observe(&mut self, action: &Action, reply: Option<&Reply>) {
        let Some(reply) = reply else { return };
        match action {
            Action::Key { op: KeyOp::Get, .. } => self.text = reply.as_text().map(str::to_owned),
            Action::Acquire { lock, token, .. } if *reply != Reply::Nil => {
                self.lock = Some((lock.clone(), token.clone()));
            }
            Action::Claim { stream, .. } | Action::Deliver { stream, .. } => {
                let ids = reply.parts().iter().filter_map(|pair| pair.parts().first()?.as_text());
                self.entries.extend(ids.map(|id| (stream.clone(), id.to_owned())));
            }
            _ => {}
        }
    }

    fn key(&mut self, name: impl Fn(&str) -> String) -> Action {
        let member = format!("m{}", self.rng.below(4));
        let by = i64::try_from(self.rng.between(1, 5)).unwrap_or(1);
        let value = self.shared.unique();
        let chosen = if self.is_read_only { READS[self.rng.index(READS.len())] } else { self.rng.below(21) };
        let (kind, op) = match chosen {
            0..=2 => ("text", KeyOp::Get),
            3 | 4 => ("text", KeyOp::Set(value)),
            5 => ("text", KeyOp::Swap(value)),
            6 | 7 => ("text", KeyOp::Compare(self.text.clone(), value)),
            8..=10 => ("count", KeyOp::Increment(by)),
            11 => ("set", KeyOp::Join(member)),
            12 => ("set", KeyOp::Leave(member)),
            13 => ("set", KeyOp::Members),
            14 => ("hash", KeyOp::PutField(member, by.to_string())),
            15 => ("hash", KeyOp::IncrementField(member, by)),
            16 => ("hash", KeyOp::Fields),
            17 => ("scores", KeyOp::Score(member, by)),
            18 => ("scores", KeyOp::Raise(member, by)),
            19 => ("scores", KeyOp::PopLowest),
            _ => ("scores", KeyOp::Ranking),
        };
        Action::Key { key: name(kind), op }
    }

    fn transaction(&mut self, lists: &[String; 3]) -> Action {
        let count = self.rng.between(1, 5);
        let steps = (0..count).map(|_| {
            let list = lists[self.rng.index(lists.len())].clone();
            if self.is_read_only || self.rng.below(2) == 0 {
                Step::Read(list)
            } else {
                Step::Append(list, self.shared.unique())
            }
        });
        Action::Transaction(steps.collect())
    }

    fn queue(&mut self, queue: String) -> Action {
        match self.rng.below(5) {
            0..=2 => {
                let elements = (0..self.rng.between(1, 3)).map(|_| self.shared.unique()).collect();
                Action::Push { queue, elements }
            }
            way => Action::Pop { queue, waits: way == 3 },
        }
    }

    fn expiry(&mut self, name: &str) -> Option<Action> {
        let mut expiring = lock(&self.shared.expiring);
        if self.rng.below(5) == 0 {
            let key = format!("{name}-{}", self.shared.unique());
            let ttl_ms = self.rng.between(100, 1500);
            expiring.push_back(key.clone());
            if expiring.len() > EXPIRING_KEYS_MAX {
                expiring.pop_front();
            }
            return Some(Action::Lend { key, ttl_ms });
        }
        if expiring.is_empty() {
            return None;
        }
        Some(Action::Look { key: expiring[self.rng.index(expiring.len())].clone() })
    }

    fn locks(&mut self, lock: String) -> Option<Action> {
        if let Some((lock, token)) = self.lock.take() {
            // Leave some locks to expire.
            return (self.rng.below(3) > 0).then_some(Action::Release { lock, token });
        }
        let token = self.shared.unique();
        Some(Action::Acquire { lock, token, ttl_ms: self.rng.between(100, 1500) })
    }

    fn message(&mut self) -> Action {
        let channel = self.shared.channel();
        if self.rng.below(4) > 0 {
            return Action::Publish { channel, message: self.shared.unique() };
        }
        let messages = (0..self.rng.between(2, 5)).map(|_| self.shared.unique());
        Action::Announce { channel, messages: messages.collect() }
    }

    fn stream(&mut self, stream: String) -> Action {
        let group = GROUP.to_owned();
        // Leave some entries for other consumers to claim.
        if let Some((stream, id)) = self.entries.pop()
            && self.rng.below(4) > 0
        {
            return Action::Confirm { stream, group, id };
        }
        match self.rng.below(12) {
            0..=6 => Action::Add { stream, value: self.shared.unique() },
            7 => Action::Claim { stream, group },
            way => Action::Deliver { stream, group, waits: way < 10 },
        }
    }
}
