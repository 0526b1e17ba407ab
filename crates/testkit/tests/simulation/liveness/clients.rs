//! Clients of the healthy majority. Each repeats a request until it is served, and the run limits how long that may take.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_chaos::{RequestError, Transport};
use tokio::time::sleep;

use crate::clients::{SimConnection, connect};
use crate::sim;
use crate::world::Seeds;

const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// More than one packet.
const PROBE_VALUE_BYTES: usize = 2_000;
/// The workload that fills a volume: 200 KiB/s at most.
const FILL_VALUE_BYTES: usize = 10 << 10;
const FILL_INTERVAL: Duration = Duration::from_millis(50);
/// Commands that allocate memory, in one run.
const GROWTH_COMMANDS: usize = 12;
/// The values of a cache.
const CACHED_VALUE_BYTES: usize = 64 << 10;

/// The state of each client.
#[derive(Default)]
pub(super) struct Progress(Mutex<Vec<State>>);

enum State {
    Idle,
    Waiting { node: u32, command: String, since: Duration, last_error: String },
    Failed(String),
    Done,
}

impl Progress {
    /// Creates a client of `node`.
    pub(super) fn client(self: &Arc<Self>, node: u32) -> Client {
        let mut states = self.0.lock();
        states.push(State::Idle);
        Client { progress: Arc::clone(self), index: states.len() - 1, node, line: None }
    }

    pub(super) fn is_done(&self) -> bool {
        self.0.lock().iter().all(|state| matches!(state, State::Done))
    }

    /// Fails if a request has waited for longer than `timeout`, or got an error that it must not get.
    pub(super) fn check(&self, timeout: Duration) -> Result<(), String> {
        self.0.lock().iter().try_for_each(|state| match state {
            State::Waiting { node, command, since, last_error } if sim::now() > *since + timeout => {
                Err(format!("node {node} has not served {command} within {timeout:?} ({last_error})"))
            }
            State::Failed(violation) => Err(violation.clone()),
            _ => Ok(()),
        })
    }
}

pub(super) struct Client {
    progress: Arc<Progress>,
    index: usize,
    node: u32,
    line: Option<SimConnection>,
}

impl Client {
    /// Repeats a command until it succeeds, or gets an error reply with one of the codes in `final_errors`.
    async fn request(&mut self, words: &[&str], final_errors: &[&str]) -> Result<(), String> {
        let (node, since, mut last_error) = (self.node, sim::now(), "no reply".to_owned());
        let outcome = loop {
            self.enter(State::Waiting { node, command: words[0].to_owned(), since, last_error });
            last_error = match self.attempt(words).await {
                Ok(()) => break Ok(()),
                Err(RequestError::Rejected(text))
                    if final_errors.iter().any(|code| text.starts_with(code)) =>
                {
                    break Err(text);
                }
                Err(RequestError::Rejected(text)) => text,
                Err(RequestError::Lost(error)) => error.to_string(),
            };
            sleep(RETRY_BACKOFF).await;
        };
        self.enter(State::Idle);
        outcome
    }

    /// Repeats a command until it succeeds.
    pub(super) async fn require(&mut self, words: &[&str]) {
        self.request(words, &[]).await.expect("no error is final");
    }

    async fn attempt(&mut self, words: &[&str]) -> Result<(), RequestError> {
        let mut line = match self.line.take() {
            Some(line) => line,
            None => connect(self.node).await?,
        };
        line.send(&[words]).await?;
        line.reply().await?;
        self.line = Some(line);
        Ok(())
    }

    fn enter(&self, state: State) {
        self.progress.0.lock()[self.index] = state;
    }
}

/// Writes and reads after each of the pauses.
pub(super) async fn probe(mut client: Client, pauses: [Duration; 3]) {
    let value = "p".repeat(PROBE_VALUE_BYTES);
    for pause in pauses {
        sleep(pause).await;
        client.require(&["SET", "progress", &value]).await;
        client.require(&["STRLEN", "progress"]).await;
    }
    client.enter(State::Done);
}

/// Overwrites one key until it has written twice the size of a volume. The data stays small, so no write may be rejected
/// for lack of free space.
pub(super) async fn fill(mut client: Client, quota: u64) {
    let value = "f".repeat(FILL_VALUE_BYTES);
    for written in (0..2 * quota).step_by(FILL_VALUE_BYTES) {
        let next = sleep(FILL_INTERVAL);
        if let Err(error) = client.request(&["SET", "fill", &value], &["MISCONF"]).await {
            let violation = format!("a write failed after {written} bytes on volumes of {quota}: {error}");
            return client.enter(State::Failed(violation));
        }
        next.await;
    }
    client.enter(State::Done);
}

/// Sends short commands that allocate up to twice the memory quota. Each may be rejected;
/// `invariants::bounds` checks what the nodes allocate.
pub(super) async fn grow(mut client: Client, quota: u64, seeds: Arc<Seeds>) {
    const KEYS: [&str; 4] = ["big0", "big1", "big2", "big3"];
    const REPEAT: &str = "return redis.call('SET', KEYS[1], string.rep('x', ARGV[1]))";
    const SPREAD: &str = "for _, key in ipairs(KEYS) do redis.call('SETRANGE', key, ARGV[1], 'x') end";
    let key = || seeds.pick(&KEYS);
    for _ in 0..GROWTH_COMMANDS {
        let bytes = if seeds.below(3) == 0 { quota + seeds.below(quota) } else { seeds.below(quota / 16) };
        let (bits, bytes) = ((bytes * 8).to_string(), bytes.to_string());
        let words: &[&str] = match seeds.below(8) {
            0 => &["SETBIT", key(), &bits, "1"],
            1 => &["SETRANGE", key(), &bytes, "x"],
            2 => &["BITFIELD", key(), "SET", "u8", &bits, "1"],
            3 => &["BITOP", "NOT", key(), key()],
            4 => &["BITOP", "OR", key(), key(), key()],
            5 => &["COPY", key(), key(), "REPLACE"],
            6 => &["EVAL", REPEAT, "1", key(), &bytes],
            _ => &["EVAL", SPREAD, "2", key(), key(), &bytes],
        };
        // The command may be rejected.
        let _ = client.request(words, &["OOM", "ERR"]).await;
    }
    client.require(&[&["DEL"][..], &KEYS].concat()).await;
    client.enter(State::Done);
}

/// Sets an eviction policy, and stores half of the memory quota, which is twice the ceiling. No write may be rejected.
pub(super) async fn overfill_cache(mut client: Client, quota: u64, policy: &'static str) {
    client.require(&["CONFIG", "SET", "maxmemory-policy", policy]).await;
    let end = CACHED_VALUE_BYTES.to_string();
    for written in (0..quota / 2).step_by(CACHED_VALUE_BYTES) {
        let key = format!("cached{written}");
        if let Err(error) = client.request(&["SETRANGE", &key, &end, "x"], &["OOM"]).await {
            return client.enter(State::Failed(format!("a cache with {policy} rejected a write: {error}")));
        }
    }
    client.enter(State::Done);
}
