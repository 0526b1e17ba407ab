//! The moment at which the target takes over.
//!
//! For: a point in the source's history behind which there is nothing, and the proof that both sides are the same there.
//! Invariants: the source takes no write between that point and the end, and none after it where it is fenced; if anything
//! fails, it takes writes as before. The fence comes last, so that whatever ends us before leaves a pause that ends too.
//! No Sentinel takes the source for dead meanwhile, or the cut-over fails.

use std::time::{Duration, Instant};

use super::apply::Applier;
use super::fence::{Fence, pause, release};
use super::link::Link;
use super::sentinels::Sentinels;
use super::{LiveOptions, drain, source_offset};
use crate::compare::{compare_servers, read_time};
use crate::deferral::{KeyExpiries, restore};
use crate::others::database_pairs;
use crate::{Address, Comparison, Connection, Error, Event, Observer, Progress, Stage};

/// For how long writes are paused at once; the pause is renewed while there is work.
const PAUSE_DURATION: Duration = Duration::from_secs(60);
/// For how long they stay paused in the end, where the source cannot be made to refuse all of them.
const FINAL_PAUSE_DURATION: Duration = Duration::from_secs(24 * 60 * 60);
/// How long a source that cannot pause writes has to be quiet.
const QUIET_DURATION: Duration = Duration::from_secs(3);
/// How long the rest of the stream may take.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(120);
/// The first Redis that refuses the writes of scripts too for want of replicas.
const MAJOR_FENCED: u32 = 7;

/// The first Redis that replicates every expiry as an absolute time.
const MAJOR_ABSOLUTE_TIMES: u32 = 7;

/// How the cut-over went.
#[derive(Debug, Clone)]
pub struct CutOver {
    /// Whether the source's writes were paused; otherwise it had been quiet.
    pub paused: bool,
    /// From the beginning of the pause until everything was applied.
    pub caught_up: Duration,
    /// From the beginning of the pause to the end of it.
    pub pause: Duration,
    /// Whether the source refuses writes from now on.
    pub fenced: bool,
    /// For how long the source, which cannot refuse all writes, still holds back what it does not refuse.
    pub paused_on: Option<Duration>,
    /// What the comparison found, if there was one.
    pub comparison: Option<Comparison>,
}

pub(super) fn cut_over(
    options: &LiveOptions,
    link: &mut Link,
    applier: &mut Applier,
    control: &mut Connection,
    progress: &mut Progress,
    observer: &mut dyn Observer,
) -> Result<CutOver, Error> {
    let mut sentinels = Sentinels::discover(&options.source, control)?;
    if let Some(sentinels) = &sentinels {
        let what = format!(
            "{} Sentinels monitor the source; the import keeps them from starting a failover during the cutover",
            sentinels.count()
        );
        observer.event(Event::Note(what));
    }
    let _guard = sentinels.as_ref().map(Sentinels::prevent_failover).transpose()?;
    let start = Instant::now();
    let paused = pause(control, PAUSE_DURATION)?;
    if !paused {
        let what = "cannot pause writes on the source (CLIENT PAUSE WRITE needs Redis 6.2 and permission); stop its \
                    clients now. Waiting for writes to stop";
        observer.event(Event::Warning(what.into()));
    }
    let mut state = CutOverState {
        options,
        link,
        applier,
        control,
        progress,
        observer,
        paused,
        renewed: start,
        is_watched: sentinels.is_some(),
        fence: None,
    };
    let done = state.compare_and_fence();
    let CutOverState { control, observer, fence, .. } = state;
    let done = done.and_then(|done| {
        if paused && done.paused_on.is_none() && control.call(&[b"CLIENT", b"UNPAUSE"]).is_err() {
            observer.event(Event::Warning(
                "CLIENT UNPAUSE failed on the source; the pause ends by itself within a \
                                           minute"
                    .into(),
            ));
        }
        let pause = start.elapsed();
        sentinels.as_mut().map_or(Ok(()), Sentinels::check_no_failover)?;
        Ok(CutOver { pause, ..done })
    });
    done.inspect_err(|_| release(&options.source, fence.as_ref(), observer))
}

/// The two ends while the source takes no writes, and what is to be undone if anything fails.
struct CutOverState<'a> {
    options: &'a LiveOptions,
    link: &'a mut Link,
    applier: &'a mut Applier,
    control: &'a mut Connection,
    progress: &'a mut Progress,
    observer: &'a mut dyn Observer,
    /// Whether the source pauses writes; otherwise it has to be quiet by itself.
    paused: bool,
    /// When the pause began anew.
    renewed: Instant,
    /// Whether Sentinels would replace the source if it stayed paused.
    is_watched: bool,
    /// What the source's fence has replaced.
    fence: Option<Fence>,
}

impl CutOverState<'_> {
    /// What is done while the source takes no writes.
    fn compare_and_fence(&mut self) -> Result<CutOver, Error> {
        let start = Instant::now();
        self.catch_up()?;
        let caught_up = start.elapsed();
        self.observer.event(Event::Note(format!(
            "writes have stopped; the target caught up to replication offset {} in {} ms",
            self.applier.applied.offset,
            caught_up.as_millis()
        )));
        self.copy_excluded()?;
        let writes = self.applier.writes;
        let verify = self.options.verify || self.applier.deferral.was_restoring();
        let comparison = if verify { Some(self.compare()?) } else { None };
        let fenced = self.options.fence && self.fence()?;
        if self.options.fence && !fenced && self.is_watched {
            return Err(cannot_fence_error());
        }
        let stays_paused = self.options.fence && !fenced && pause(self.control, FINAL_PAUSE_DURATION)?;
        // Nothing has been written meanwhile, or it is not yet the end.
        self.catch_up()?;
        let written = self.applier.writes - writes;
        if written > 0 && verify {
            return Err(Error::Diverged(format!(
                "the source accepted {written} writes during the verification; cutover aborted. Stop its clients and \
                 run the import again"
            )));
        }
        self.restore_expiries(self.paused && !stays_paused)?;
        let paused_on = stays_paused.then_some(FINAL_PAUSE_DURATION);
        Ok(CutOver { paused: self.paused, caught_up, pause: caught_up, fenced, paused_on, comparison })
    }

    /// The last step: from here on, keys expire in the target.
    fn restore_expiries(&mut self, renews_pause: bool) -> Result<(), Error> {
        let CutOverState { options, link, applier, control, progress, observer, renewed, .. } = self;
        **progress = Progress { stage: Stage::Restore, ..Progress::default() };
        let sends_relative_times = control.major_version()?.is_some_and(|major| major < MAJOR_ABSOLUTE_TIMES);
        let restored = restore(&options.targets, &applier.deferral, &options.databases, &mut |db, keys| {
            let mut sources =
                database_pairs(&options.databases, [db]).into_iter().filter(|(_, to)| *to == db);
            // If the source is lost now, the target still has all of its data.
            if let (true, Some((from, _)), None) = (sends_relative_times, sources.next(), sources.next()) {
                let _corrected = correct_expiries(control, from, keys);
            }
            let _renewed = renew(control, renews_pause, renewed);
            let _acknowledged = link.acknowledge_if_due(link.position.offset);
            progress.keys += keys.len() as u64;
            observer.progress(progress)
        });
        restored.map(drop)
    }

    /// Copies the keys that were taken out of the stream.
    fn copy_excluded(&mut self) -> Result<(), Error> {
        let CutOverState { options, link, applier, control, paused, renewed, .. } = self;
        let copied = applier.excluded.copy(options, &mut applier.connection, || {
            renew(control, *paused, renewed)?;
            link.acknowledge_if_due(link.position.offset)
        })?;
        if copied > 0 {
            let what = format!("copied {copied} keys that were modified by unsupported commands");
            self.observer.event(Event::Note(what));
        }
        Ok(())
    }

    /// Makes the source refuse writes; true if it refuses all of them.
    fn fence(&mut self) -> Result<bool, Error> {
        let set = Fence::new(self.control).and_then(|fence| self.fence.insert(fence).set(self.control));
        match set {
            Ok(()) => fence_rejects_all(self.control, self.is_watched),
            Err(Error::Rejected { text, .. }) => {
                self.observer
                    .event(Event::Warning(format!("cannot fence the source: CONFIG failed with {text}")));
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Compares every key; a difference is an error.
    fn compare(&mut self) -> Result<Comparison, Error> {
        *self.progress = Progress { stage: Stage::Compare, ..Progress::default() };
        let found = compare_servers(
            self.control,
            &mut self.applier.connection,
            &self.options.databases,
            &self.applier.deferral,
            self.progress,
            self.observer,
            |source| {
                renew(source, self.paused, &mut self.renewed)?;
                // The source is not to give its replica up meanwhile.
                self.link.acknowledge_if_due(self.link.position.offset)
            },
        )?;
        if found.different > 0 {
            let first = found.examples.first().map(|named| format!(", such as {named}")).unwrap_or_default();
            let what = format!(
                "verification failed: {} of {} keys differ{first}; cutover aborted",
                found.different, found.keys
            );
            return Err(Error::Diverged(what));
        }
        Ok(found)
    }

    /// Applies the stream up to where the source is now.
    fn catch_up(&mut self) -> Result<(), Error> {
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        let mut goal = source_offset(self.control)?;
        let mut quiet_since = Instant::now();
        loop {
            let writes = self.applier.writes;
            drain(self.link, self.applier, &self.options.databases, self.observer)?;
            if self.applier.writes > writes {
                quiet_since = Instant::now();
            }
            if self.applier.applied.offset >= goal && (self.paused || quiet_since.elapsed() >= QUIET_DURATION)
            {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(Error::Diverged(
                    "timed out waiting for writes on the source to stop; cutover aborted. Stop its clients and run \
                     the import again".into(),
                ));
            }
            self.observer.progress(self.progress)?;
            self.link.wait()?;
            renew(self.control, self.paused, &mut self.renewed)?;
            if !self.paused {
                goal = source_offset(self.control)?;
            }
        }
    }
}

/// Corrects expiries that arrived as relative times, and are therefore late by the replication lag.
fn correct_expiries(source: &mut Connection, db: u32, keys: &mut KeyExpiries) -> Result<(), Error> {
    source.call(&[b"SELECT", db.to_string().as_bytes()])?;
    source.queue(&[b"TIME"])?;
    keys.iter().try_for_each(|(key, _)| source.queue(&[b"PTTL", key]))?;
    source.queue(&[b"TIME"])?;
    source.flush()?;
    let before = read_time(source);
    let replies = keys.iter().map(|_| source.receive()).collect::<Result<Vec<_>, _>>()?;
    let (after, before) = (read_time(source)?, before?);
    for ((_, at), reply) in keys.iter_mut().zip(replies) {
        match reply.as_integer() {
            Some(ttl @ 0..) => {
                *at = (*at).min(after.saturating_add(ttl).saturating_add(1)).max(before.saturating_add(ttl))
            }
            // It has expired, and a paused source does not send the `DEL`.
            Some(-2) => *at = 0,
            _ => {}
        }
    }
    Ok(())
}

/// Whether a fence refuses all writes. Those of scripts it does not in a Redis before 7.0: a pause has to hold them back, or
/// nobody may run any. That there were none so far has to do where Sentinels watch, which no pause can outlast.
pub(crate) fn fence_rejects_all(control: &mut Connection, is_watched: bool) -> Result<bool, Error> {
    if control.major_version()?.is_none_or(|major| major >= MAJOR_FENCED) {
        return Ok(true);
    }
    let runs = |(name, _): &(String, String)| matches!(name.as_str(), "cmdstat_eval" | "cmdstat_evalsha");
    Ok(is_watched && !control.info("commandstats")?.iter().any(runs))
}

/// Whether a source that is to refuse writes in the end will be able to; asked before anything is done.
pub(crate) fn check_fence(source: &Address, control: &mut Connection) -> Result<(), Error> {
    if Sentinels::discover(source, control)?.is_none() {
        return Ok(());
    }
    match Fence::new(control) {
        Ok(_) if fence_rejects_all(control, true)? => Ok(()),
        Ok(_) | Err(Error::Rejected { .. }) => Err(cannot_fence_error()),
        Err(error) => Err(error),
    }
}

pub(crate) fn cannot_fence_error() -> Error {
    let what = "cannot fence the source: it does not allow setting min-replicas-to-write, or it runs scripts and is \
                older than Redis 7.0. It cannot stay paused either, because Sentinel would fail it over. Stop its \
                clients before the cutover and use --no-fence";
    Error::Usage(what.into())
}

/// Makes the pause of a source longer where a good part of it is over.
fn renew(control: &mut Connection, is_paused: bool, since: &mut Instant) -> Result<(), Error> {
    if is_paused && since.elapsed() >= PAUSE_DURATION / 4 {
        *since = Instant::now();
        pause(control, PAUSE_DURATION)?;
    }
    Ok(())
}
