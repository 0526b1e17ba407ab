//! A pool of worker threads, each with a connection to both sides, that run [`Mirror`] jobs.
//!
//! ```text
//!                 ┌─► lane 0: a thread with a connection to either side ─┐
//! keys, by hash ──┼─► lane 1                                             ├─► results
//!                 └─► …                                                  ┘
//! ```
//!
//! A worker retries its job after a lost connection or an election in the target.
//! Invariants: a key always goes to the same lane, so an older value never overwrites a newer one; at most [`JOBS_MAX`]
//! jobs wait in a lane.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, TrySendError, channel, sync_channel};
use std::time::{Duration, Instant};

use super::fetch::Capabilities;
use super::mirror::{Job, Mirror, SyncMode, SyncStats};
use super::write::Writer;
use crate::compare::hashed;
use crate::connection::RECONNECT_TIMEOUT;
use crate::rejection::Rejection;
use crate::target::staging_key;
use crate::{Address, Connection, Error, Event, Observer, Progress, Stage};

/// Keys of a job.
const KEYS_MAX: usize = 128;
/// Jobs that wait in a lane.
const JOBS_MAX: usize = 4;
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);

/// The configuration that all workers share.
#[derive(Debug, Clone)]
pub(super) struct WorkerConfig {
    pub(super) source: Address,
    pub(super) targets: Vec<Address>,
    /// The source's capabilities.
    pub(super) capabilities: Capabilities,
    /// The value of the guard key, which every connection to the target watches.
    pub(super) guard: Vec<u8>,
}

enum WorkerEvent {
    Done(SyncStats),
    /// A transient error; the worker retries.
    Retrying(String),
    Failed(Error),
}

/// A lane, the source and the target database, and whether the keys come from a scan of the target.
type Route = (usize, u32, u32, bool);

/// The lanes.
pub(super) struct Workers {
    lanes: Vec<SyncSender<Job>>,
    events: Receiver<WorkerEvent>,
    stopped: Arc<AtomicBool>,
    /// Jobs that are not done.
    open: usize,
    /// Keys that do not fill a job yet.
    waiting: HashMap<Route, Vec<Vec<u8>>>,
    mode: SyncMode,
    stats: SyncStats,
}

impl Workers {
    pub(super) fn new(config: &WorkerConfig, lanes: usize) -> Workers {
        let (sender, events) = channel();
        let stopped = Arc::new(AtomicBool::new(false));
        let lanes = (0..lanes.max(1)).map(|_| {
            let (lane, jobs) = sync_channel(JOBS_MAX);
            let (config, events, stopped) = (config.clone(), sender.clone(), Arc::clone(&stopped));
            // The threads are never joined: one may be blocked on an unreachable server.
            std::thread::spawn(move || work(&config, &jobs, &events, &stopped));
            lane
        });
        Workers {
            lanes: lanes.collect(),
            events,
            stopped,
            open: 0,
            waiting: HashMap::new(),
            mode: SyncMode::Compare,
            stats: SyncStats::default(),
        }
    }

    /// Starts a pass in the given mode.
    pub(super) fn begin(&mut self, mode: SyncMode) {
        self.mode = mode;
        self.stats = SyncStats::default();
    }

    /// Submits keys. `from_target` says that they come from a scan of the target.
    pub(super) fn submit(
        &mut self,
        (from, to): (u32, u32),
        keys: Vec<Vec<u8>>,
        from_target: bool,
        progress: &mut Progress,
        observer: &mut dyn Observer,
    ) -> Result<(), Error> {
        for key in keys {
            let route = (self.lane(from, &key), from, to, from_target);
            let waiting = self.waiting.entry(route).or_default();
            waiting.push(key);
            if waiting.len() >= KEYS_MAX {
                let keys = std::mem::take(waiting);
                self.send(route, keys, progress, observer)?;
            }
        }
        self.poll_events(Duration::ZERO, progress, observer)
    }

    /// Waits for all jobs, and returns the statistics since [`Self::begin`].
    pub(super) fn finish(
        &mut self,
        progress: &mut Progress,
        observer: &mut dyn Observer,
    ) -> Result<SyncStats, Error> {
        for (route, keys) in std::mem::take(&mut self.waiting) {
            if !keys.is_empty() {
                self.send(route, keys, progress, observer)?;
            }
        }
        while self.open > 0 {
            self.poll_events(PROGRESS_INTERVAL, progress, observer)?;
        }
        Ok(std::mem::take(&mut self.stats))
    }

    /// Returns a key's lane. A staging key shares the lane of its final key.
    fn lane(&self, db: u32, key: &[u8]) -> usize {
        let key = key.strip_prefix(&staging_key(b"")[..]).unwrap_or(key);
        (hashed((db, key)) % self.lanes.len() as u64) as usize
    }

    fn send(
        &mut self,
        (lane, from, to, from_target): Route,
        keys: Vec<Vec<u8>>,
        progress: &mut Progress,
        observer: &mut dyn Observer,
    ) -> Result<(), Error> {
        let mut job =
            Job { from, to, keys, mode: if from_target { SyncMode::TargetOnly } else { self.mode } };
        loop {
            match self.lanes[lane].try_send(job) {
                Ok(()) => {
                    self.open += 1;
                    return Ok(());
                }
                Err(TrySendError::Full(back)) => job = back,
                // The worker has reported its error, or is about to.
                Err(TrySendError::Disconnected(back)) => job = back,
            }
            self.poll_events(PROGRESS_INTERVAL, progress, observer)?;
        }
    }

    /// Handles the workers' events, waiting up to `wait` for the first.
    fn poll_events(
        &mut self,
        mut wait: Duration,
        progress: &mut Progress,
        observer: &mut dyn Observer,
    ) -> Result<(), Error> {
        loop {
            match self.events.recv_timeout(wait) {
                Ok(WorkerEvent::Done(tally)) => {
                    self.open -= 1;
                    progress.keys += tally.keys;
                    progress.bytes += tally.bytes;
                    if progress.stage == Stage::Follow {
                        progress.commands += tally.changed;
                    }
                    self.stats.add(tally);
                }
                Ok(WorkerEvent::Retrying(what)) => observer.event(Event::Warning(what)),
                Ok(WorkerEvent::Failed(error)) => return Err(error),
                Err(RecvTimeoutError::Timeout) => return observer.progress(progress),
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(Error::Diverged(
                        "an import worker thread exited unexpectedly; run the import again".into(),
                    ));
                }
            }
            wait = Duration::ZERO;
        }
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::Relaxed);
    }
}

fn work(config: &WorkerConfig, jobs: &Receiver<Job>, events: &Sender<WorkerEvent>, stopped: &AtomicBool) {
    let mut mirror = None;
    while let Ok(job) = jobs.recv() {
        let event = run_job(config, &mut mirror, &job, events, stopped)
            .map_or_else(WorkerEvent::Failed, WorkerEvent::Done);
        let has_failed = matches!(event, WorkerEvent::Failed(_));
        if events.send(event).is_err() || has_failed {
            return;
        }
    }
}

/// Runs a job, reconnecting as needed.
fn run_job(
    config: &WorkerConfig,
    mirror: &mut Option<Mirror>,
    job: &Job,
    events: &Sender<WorkerEvent>,
    stopped: &AtomicBool,
) -> Result<SyncStats, Error> {
    let deadline = Instant::now() + RECONNECT_TIMEOUT;
    let mut has_warned = false;
    loop {
        if stopped.load(Ordering::Relaxed) {
            return Err(Error::Interrupted);
        }
        let open = || {
            let target = Writer::open(&config.targets, &config.guard)?;
            Mirror::new(Connection::open(&config.source)?, target, config.capabilities)
        };
        let result = match mirror {
            Some(mirror) => mirror.sync(job),
            None => open().and_then(|new| mirror.insert(new).sync(job)),
        };
        let error = match result {
            Err(error) if is_retryable(&error) && Instant::now() < deadline => error,
            result => return result,
        };
        // Drop the connections: they may have replies pending.
        *mirror = None;
        if !std::mem::replace(&mut has_warned, true) && !is_concurrent_change(&error) {
            // Nobody listens once the import has ended.
            let _ = events.send(WorkerEvent::Retrying(format!("{error}; retrying")));
        }
        std::thread::sleep(RETRY_BACKOFF);
    }
}

/// Whether a retry may succeed.
pub(super) fn is_retryable(error: &Error) -> bool {
    error.is_transient() || is_concurrent_change(error)
}

/// Whether a value was deleted or changed its type while it was being read.
fn is_concurrent_change(error: &Error) -> bool {
    matches!(error.rejection(), Some(Rejection::WrongType | Rejection::NoGroup | Rejection::NoKey))
}
