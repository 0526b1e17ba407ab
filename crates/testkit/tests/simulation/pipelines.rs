//! Clients that keep sending while replies are outstanding, like a library that shares one connection between requests.
//!
//! Each connection has its own key and channel. Its steps are named `a` to `z`, and a write appends its letter to the
//! key. The value thus shows which writes ran, and in which order. [`crate::invariants::order`] checks it.
//! Some connections keep the value in a client-side cache, which [`crate::invariants::cache`] checks.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_chaos::{RequestError, Transport, message_payload};
use tokio::time::{Instant, sleep, timeout};

use crate::clients::{Clients, REPLY_TIMEOUT, RETRY_BACKOFF, SimConnection, open_stream};
use crate::invariants::{cache, order};
use crate::run::Run;
use crate::sim::network;
use crate::world::{Seeds, between};

/// A client gives up at this many outstanding replies. They fit into the smallest window, so a node never has to hold
/// back an error reply.
const OUTSTANDING_MAX: usize = 20;
/// The longest pause after the first step of a burst, in milliseconds. A commit takes about as long.
const FIRST_PAUSE_MAX: u64 = 16;
/// The longest pause between two bursts of a busy client, in milliseconds.
const BURST_PAUSE_MAX: u64 = 100;

/// Requests that are sent together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Selects RESP3, in which a subscriber may send any command.
    Hello,
    /// Turns on client-side caching.
    Track,
    Append,
    /// An append after `CLIENT REPLY SKIP`.
    SilentAppend,
    Get,
    /// An append and a read between `MULTI` and `EXEC`.
    Transaction,
    Publish,
    Subscribe,
    Unsubscribe,
}

impl Step {
    pub(crate) fn replies(self) -> usize {
        match self {
            Step::SilentAppend => 0,
            Step::Transaction => 4,
            _ => 1,
        }
    }

    pub(crate) fn appends(self) -> bool {
        matches!(self, Step::Append | Step::SilentAppend | Step::Transaction)
    }

    pub(crate) fn changes_subscription(self) -> bool {
        matches!(self, Step::Subscribe | Step::Unsubscribe)
    }

    fn requests<'a>(self, key: &'a str, letter: &'a str) -> Vec<Vec<&'a str>> {
        let (append, get) = (vec!["APPEND", key, letter], vec!["GET", key]);
        match self {
            Step::Hello => vec![vec!["HELLO", "3"]],
            Step::Track => vec![vec!["CLIENT", "TRACKING", "ON"]],
            Step::Append => vec![append],
            Step::SilentAppend => vec![vec!["CLIENT", "REPLY", "SKIP"], append],
            Step::Get => vec![get],
            Step::Transaction => vec![vec!["MULTI"], append, get, vec!["EXEC"]],
            Step::Publish => vec![vec!["PUBLISH", key, letter]],
            Step::Subscribe => vec![vec!["SUBSCRIBE", key]],
            Step::Unsubscribe => vec![vec!["UNSUBSCRIBE", key]],
        }
    }
}

/// The kinds of steps on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mix {
    Data,
    /// Only the first step of a burst has a reply. A node keeps the others after the connection has ended, so they must
    /// be dropped for the sake of an earlier write.
    Silent,
    /// Pub/Sub in addition to data.
    PubSub,
    /// Data with a client-side cache, and Pub/Sub.
    Cache,
}

/// The steps that were sent on one connection.
#[derive(Debug)]
pub(crate) struct Pipeline {
    /// The name of its key and of its channel.
    pub(crate) key: String,
    pub(crate) steps: Vec<(char, Step)>,
    /// The node's end of the connection.
    node_end: usize,
}

/// Uses one connection after another until the workload ends.
pub(crate) async fn run(load: Arc<Clients>) {
    while !load.should_stop.load(Ordering::Relaxed) {
        if let Some((mut pipeline, connection)) = Pipeline::open(&load, load.seeds.node(load.nodes)).await {
            let end = pipeline.send_bursts(&load, connection).await;
            pipeline.record(&load, &end);
        }
        sleep(RETRY_BACKOFF).await;
    }
    load.running.fetch_sub(1, Ordering::Relaxed);
}

/// Sends two writes without replies, each followed by `pause`, and closes the connection.
pub(crate) async fn write_twice(load: Arc<Clients>, node: u32, pause: Duration) {
    let Some((mut pipeline, mut connection)) = Pipeline::open(&load, node).await else { return };
    let mut end = Ok(());
    for letter in ['a', 'b'] {
        end = pipeline.send(&load, &mut connection, letter, Step::SilentAppend).await;
        sleep(pause).await;
    }
    pipeline.record(&load, &end);
}

impl Pipeline {
    async fn open(load: &Clients, node: u32) -> Option<(Pipeline, SimConnection)> {
        let stream = open_stream(node).await.ok()?;
        let key = format!("pipeline-{}", load.common.unique());
        load.record.lock().note_now(format_args!("{key} connects to node {node}"));
        Some((Pipeline { key, steps: Vec::new(), node_end: stream.record_peer() }, stream.into()))
    }

    async fn send(
        &mut self,
        load: &Clients,
        connection: &mut SimConnection,
        letter: char,
        step: Step,
    ) -> Result<(), RequestError> {
        self.steps.push((letter, step));
        load.record.lock().note_now(format_args!("{} sends {letter}: {step:?}", self.key));
        let letter = letter.to_string();
        let requests = step.requests(&self.key, &letter);
        connection.send(&requests.iter().map(Vec::as_slice).collect::<Vec<_>>()).await?;
        Ok(())
    }

    /// Keeps the pipeline for the check at the end of the run.
    fn record(self, load: &Clients, end: &Result<(), RequestError>) {
        let mut record = load.record.lock();
        record.note_now(format_args!("{} ends: {end:?}", self.key));
        record.pipelines.push(self);
    }

    /// Sends bursts of steps, and then closes the connection. A burst lasts until all replies have arrived. Its pauses
    /// grow with its age, so that a few steps span a whole outage.
    async fn send_bursts(
        &mut self,
        load: &Clients,
        mut connection: SimConnection,
    ) -> Result<(), RequestError> {
        let seeds = &load.seeds;
        let mix = seeds.pick(&[
            Mix::Data,
            Mix::Data,
            Mix::Silent,
            Mix::PubSub,
            Mix::PubSub,
            Mix::Cache,
            Mix::Cache,
        ]);
        let is_impatient = mix != Mix::Silent && seeds.below(2) == 0;
        let reply_timeout = if is_impatient { between(seeds, 30, 500) } else { REPLY_TIMEOUT };
        let (mut outstanding, mut burst_start) = (0, Instant::now());
        for letter in 'a'..='z' {
            if outstanding == 0 || load.is_quiet.load(Ordering::Relaxed) {
                load.pause(BURST_PAUSE_MAX).await;
                burst_start = Instant::now();
            }
            let waited = burst_start.elapsed();
            let is_last = waited >= reply_timeout || outstanding >= OUTSTANDING_MAX;
            // Most clients that give up have just sent another step, which alone would not count as abandoned.
            if load.should_stop.load(Ordering::Relaxed) || is_last && seeds.below(4) == 0 {
                break;
            }
            let step = self.draw_step(seeds, mix, outstanding);
            self.send(load, &mut connection, letter, step).await?;
            if is_last {
                break;
            }
            outstanding += step.replies();
            let pause = between(seeds, 0, FIRST_PAUSE_MAX + waited.as_millis() as u64);
            let replies = read_replies(&mut connection, &mut outstanding);
            timeout(pause.min(reply_timeout - waited), replies).await.unwrap_or(Ok(()))?;
        }
        Ok(())
    }

    fn draw_step(&self, seeds: &Seeds, mix: Mix, outstanding: usize) -> Step {
        let changes = self.steps.iter().filter(|(_, step)| step.changes_subscription()).count();
        let kinds = match mix {
            Mix::Data | Mix::Silent => 10,
            Mix::PubSub | Mix::Cache => 20,
        };
        match seeds.below(kinds) {
            _ if matches!(mix, Mix::PubSub | Mix::Cache) && self.steps.is_empty() => Step::Hello,
            _ if mix == Mix::Cache && self.steps.len() == 1 => Step::Track,
            10..18 if mix == Mix::Cache => Step::Get,
            18 if mix == Mix::Cache => Step::Publish,
            _ if mix == Mix::Silent && outstanding > 0 => Step::SilentAppend,
            0..5 => Step::Append,
            5 => Step::SilentAppend,
            6..8 => Step::Transaction,
            8..10 => Step::Get,
            10..15 => Step::Publish,
            _ if changes.is_multiple_of(2) => Step::Subscribe,
            _ => Step::Unsubscribe,
        }
    }
}

/// Reads until no reply is outstanding. Cancel-safe.
async fn read_replies(connection: &mut SimConnection, outstanding: &mut usize) -> Result<(), RequestError> {
    while *outstanding > 0 {
        match connection.reply().await {
            Ok(value) if message_payload(&value).is_some() || cache::is_invalidation(&value) => {}
            Ok(_) | Err(RequestError::Rejected(_)) => *outstanding -= 1,
            Err(lost) => return Err(lost),
        }
    }
    Ok(())
}

impl Run {
    /// Reads the keys of all pipelines and checks them. Their clients must have ended.
    pub(crate) fn check_pipelines(&mut self, timeout: Duration) -> Result<(), String> {
        let pipelines = std::mem::take(&mut self.record.lock().pipelines);
        if pipelines.is_empty() {
            return Ok(());
        }
        self.until("the nodes have closed all pipelines", timeout, |_| {
            network::with(|network| pipelines.iter().all(|pipeline| network.is_closed(pipeline.node_end)))
        })?;
        let mut command = vec!["MGET".to_owned()];
        command.extend(pipelines.iter().map(|pipeline| pipeline.key.clone()));
        let values = self.read_on_any_node("the keys of the pipelines are read", command, RETRY_BACKOFF)?;
        for (pipeline, value) in pipelines.iter().zip(values.as_array().expect("MGET replies with an array"))
        {
            let output = network::with(|network| network.take_recording(pipeline.node_end));
            let (value, losses) = (value.as_str().unwrap_or_default(), self.invariants.losses.found());
            order::check(pipeline, &output, value, losses, self.has_memory_limit())?;
        }
        Ok(())
    }
}
