//! Several connections at once.
//!
//! ```text
//!                 ┌─► lane 0: a thread with a connection to either side ─┐
//! keys, by hash ──┼─► lane 1                                             ├─► what came of it
//!                 └─► …                                                  ┘
//! ```
//!
//! For: spreading keys over threads, and trying again when a connection breaks or the target elects a leader. Leaves to
//! others: which keys, and what is done with one ([`Mirror`]).
//! Invariants: a key always has the same lane, so an older value of it is never written after a newer one; no more than
//! [`JOBS_MAX`] jobs wait in a lane.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, TrySendError, channel, sync_channel};
use std::time::{Duration, Instant};

use super::look::Ways;
use super::mirror::{Job, Look, Mirror, Tally};
use super::write::Writer;
use crate::refusal::Refusal;
use crate::target::building;
use crate::{Address, Connection, Error, Event, Observer, Progress, Stage};

/// Keys of a job.
const KEYS_MAX: usize = 128;
/// Jobs that wait in a lane.
const JOBS_MAX: usize = 4;
/// How long a source or a target may be away, and how long to wait between two tries.
const AWAY_MAX: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How often the observer is told something.
const TURN: Duration = Duration::from_millis(50);

/// What every lane needs to know.
#[derive(Debug, Clone)]
pub(super) struct Plan {
    pub(super) source: Address,
    pub(super) targets: Vec<Address>,
    /// How the source is asked.
    pub(super) ways: Ways,
    /// What the key says that every connection to the target watches.
    pub(super) guard: Vec<u8>,
}

enum Told {
    Done(Tally),
    /// A connection broke, and it goes on.
    Trouble(String),
    Failed(Error),
}

/// The lanes.
pub(super) struct Workers {
    lanes: Vec<SyncSender<Job>>,
    told: Receiver<Told>,
    stopped: Arc<AtomicBool>,
    /// Jobs that are not done.
    open: usize,
    /// Keys that make no whole job yet, by their lane, their databases and what is known of them.
    waiting: HashMap<(usize, u32, u32, bool), Vec<Vec<u8>>>,
    look: Look,
    tally: Tally,
}

impl Workers {
    pub(super) fn new(plan: &Plan, lanes: usize) -> Workers {
        let (tell, told) = channel();
        let stopped = Arc::new(AtomicBool::new(false));
        let lanes = (0..lanes.max(1)).map(|_| {
            let (lane, jobs) = sync_channel(JOBS_MAX);
            let (plan, tell, stopped) = (plan.clone(), tell.clone(), Arc::clone(&stopped));
            // None is waited for in the end: it may be in the middle of a long question to a server that is away.
            std::thread::spawn(move || work(&plan, &jobs, &tell, &stopped));
            lane
        });
        Workers {
            lanes: lanes.collect(),
            told,
            stopped,
            open: 0,
            waiting: HashMap::new(),
            look: Look::Both,
            tally: Tally::default(),
        }
    }

    /// Says what is known of the keys that follow.
    pub(super) fn begin(&mut self, look: Look) {
        self.look = look;
        self.tally = Tally::default();
    }

    /// Has keys looked at; `strays`: the target has them.
    pub(super) fn give(
        &mut self,
        (from, to): (u32, u32),
        keys: Vec<Vec<u8>>,
        strays: bool,
        progress: &mut Progress,
        observer: &mut dyn Observer,
    ) -> Result<(), Error> {
        for key in keys {
            let lane = self.lane(from, &key);
            let group = self.waiting.entry((lane, from, to, strays)).or_default();
            group.push(key);
            if group.len() >= KEYS_MAX {
                let keys = std::mem::take(group);
                self.send(lane, Job { from, to, keys, look: self.look_of(strays) }, progress, observer)?;
            }
        }
        self.hear(Duration::ZERO, progress, observer)
    }

    /// Waits until all keys have been looked at; gives what came of it since [`Self::begin`].
    pub(super) fn finish(
        &mut self,
        progress: &mut Progress,
        observer: &mut dyn Observer,
    ) -> Result<Tally, Error> {
        for ((lane, from, to, strays), keys) in std::mem::take(&mut self.waiting) {
            if !keys.is_empty() {
                self.send(lane, Job { from, to, keys, look: self.look_of(strays) }, progress, observer)?;
            }
        }
        while self.open > 0 {
            self.hear(TURN, progress, observer)?;
        }
        Ok(std::mem::take(&mut self.tally))
    }

    fn look_of(&self, strays: bool) -> Look {
        if strays { Look::Strays } else { self.look }
    }

    /// A value that is being built belongs to the lane of its key.
    fn lane(&self, db: u32, key: &[u8]) -> usize {
        let key = key.strip_prefix(&building(b"")[..]).unwrap_or(key);
        let mut hasher = DefaultHasher::new();
        (db, key).hash(&mut hasher);
        (hasher.finish() % self.lanes.len() as u64) as usize
    }

    fn send(
        &mut self,
        lane: usize,
        mut job: Job,
        progress: &mut Progress,
        observer: &mut dyn Observer,
    ) -> Result<(), Error> {
        loop {
            match self.lanes[lane].try_send(job) {
                Ok(()) => {
                    self.open += 1;
                    return Ok(());
                }
                Err(TrySendError::Full(back)) => job = back,
                // It has said why, or is about to.
                Err(TrySendError::Disconnected(back)) => job = back,
            }
            self.hear(TURN, progress, observer)?;
        }
    }

    /// Takes what lanes have to tell; waits for the first of it.
    fn hear(
        &mut self,
        mut wait: Duration,
        progress: &mut Progress,
        observer: &mut dyn Observer,
    ) -> Result<(), Error> {
        loop {
            match self.told.recv_timeout(wait) {
                Ok(Told::Done(tally)) => {
                    self.open -= 1;
                    progress.keys += tally.keys;
                    progress.bytes += tally.bytes;
                    if progress.stage == Stage::Follow {
                        progress.commands += tally.changed;
                    }
                    self.tally.add(tally);
                }
                Ok(Told::Trouble(what)) => observer.event(Event::Warning(what)),
                Ok(Told::Failed(error)) => return Err(error),
                Err(RecvTimeoutError::Timeout) => return observer.progress(progress),
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(Error::Differs(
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

fn work(plan: &Plan, jobs: &Receiver<Job>, tell: &Sender<Told>, stopped: &AtomicBool) {
    let mut mirror = None;
    while let Ok(job) = jobs.recv() {
        let told = match settle(plan, &mut mirror, &job, tell, stopped) {
            Ok(tally) => Told::Done(tally),
            Err(error) => Told::Failed(error),
        };
        let has_failed = matches!(told, Told::Failed(_));
        if tell.send(told).is_err() || has_failed {
            return;
        }
    }
}

/// Does a job, over new connections if need be.
fn settle(
    plan: &Plan,
    mirror: &mut Option<Mirror>,
    job: &Job,
    tell: &Sender<Told>,
    stopped: &AtomicBool,
) -> Result<Tally, Error> {
    let deadline = Instant::now() + AWAY_MAX;
    let mut is_told = false;
    loop {
        if stopped.load(Ordering::Relaxed) {
            return Err(Error::Ended);
        }
        let open = || {
            let target = Writer::open(&plan.targets, &plan.guard)?;
            Mirror::new(Connection::open(&plan.source)?, target, plan.ways)
        };
        let result = match mirror {
            Some(mirror) => mirror.settle(job),
            None => open().and_then(|new| mirror.insert(new).settle(job)),
        };
        let error = match result {
            Err(error) if may_pass(&error) && Instant::now() < deadline => error,
            result => return result,
        };
        // It may owe replies, whatever was wrong.
        *mirror = None;
        if !std::mem::replace(&mut is_told, true) && !is_of_change(&error) {
            // Nobody listens once the import has ended.
            let _told = tell.send(Told::Trouble(format!("{error}; retrying")));
        }
        std::thread::sleep(RETRY_PAUSE);
    }
}

/// Whether the same may go well a little later.
pub(super) fn may_pass(error: &Error) -> bool {
    error.is_passing() || is_of_change(error)
}

/// Whether a value has gone, or become one of another type, while it was read.
fn is_of_change(error: &Error) -> bool {
    matches!(error.refusal(), Some(Refusal::WrongType | Refusal::NoGroup | Refusal::NoKey))
}
