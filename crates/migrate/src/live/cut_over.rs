//! The cutover of a live import: pauses the source, applies the rest of its stream, verifies both sides and fences it.
//!
//! Invariants: the source accepts no write from the final offset to the end of the cutover, and none afterwards if it
//! is fenced. If anything fails, it accepts writes as before. The fence comes last, so a crash before it leaves only a
//! pause, which expires. The cutover fails if Sentinel starts a failover meanwhile.

use std::time::{Duration, Instant};

use super::apply::Applier;
use super::fence::{FINAL_PAUSE_DURATION, Fence, PAUSE_DURATION, pause, release};
use super::link::Link;
use super::sentinels::Sentinels;
use super::{LiveOptions, drain, source_offset};
use crate::compare::{compare_servers, read_time};
use crate::deferral::{KeyExpiries, restore};
use crate::{Address, Comparison, Connection, Error, Event, Observer, Progress, Stage};

/// How long a source that cannot be paused must go without writes.
const QUIET_DURATION: Duration = Duration::from_secs(3);
/// Time limit for applying the rest of the stream.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(120);
/// The first major version of Redis in which `min-replicas-to-write` also rejects writes from scripts.
const MAJOR_FENCED: u32 = 7;

/// The first Redis that replicates every expiry as an absolute time.
const MAJOR_ABSOLUTE_TIMES: u32 = 7;

/// The result of a cutover.
#[derive(Debug, Clone)]
pub struct CutOver {
    /// Whether writes were paused; otherwise the import waited for them to stop.
    pub paused: bool,
    /// The time from the start of the pause until the target had caught up.
    pub caught_up: Duration,
    /// The duration of the pause.
    pub pause: Duration,
    /// Whether the source now rejects writes.
    pub fenced: bool,
    /// How long the source stays paused, if it could not be fenced completely.
    pub paused_on: Option<Duration>,
    /// The result of the comparison, if there was one.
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
            let what = "CLIENT UNPAUSE failed on the source; the pause ends by itself within a minute";
            observer.event(Event::Warning(what.into()));
        }
        let pause = start.elapsed();
        sentinels.as_mut().map_or(Ok(()), Sentinels::check_no_failover)?;
        Ok(CutOver { pause, ..done })
    });
    done.inspect_err(|_| release(&options.source, fence.as_ref(), observer))
}

/// The state of a cutover in progress, including what to undo if it fails.
struct CutOverState<'a> {
    options: &'a LiveOptions,
    link: &'a mut Link,
    applier: &'a mut Applier,
    control: &'a mut Connection,
    progress: &'a mut Progress,
    observer: &'a mut dyn Observer,
    /// Whether writes are paused; otherwise the source's clients must stop by themselves.
    paused: bool,
    /// When the pause was last renewed.
    renewed: Instant,
    /// Whether Sentinels monitor the source, and would fail it over if it stayed paused.
    is_watched: bool,
    /// The settings that the fence replaced.
    fence: Option<Fence>,
}

impl CutOverState<'_> {
    /// Runs the steps during which the source accepts no writes.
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
        // Detect any write that arrived in the meantime.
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
            let mut sources = options.databases.pairs([db]).into_iter().filter(|(_, to)| *to == db);
            // If the source is lost now, the target still has all of its data.
            if let (true, Some((from, _)), None) = (sends_relative_times, sources.next(), sources.next()) {
                let _ = correct_expiries(control, from, keys);
            }
            let _ = renew(control, renews_pause, renewed);
            let _ = link.acknowledge_if_due(link.position.offset);
            progress.keys += keys.len() as u64;
            observer.progress(progress)
        });
        restored.map(drop)
    }

    /// Copies the keys that were excluded from the stream.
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

    /// Fences the source. Returns true if it now rejects all writes.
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
                // Keep acknowledging, so that the source does not drop its replica.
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

    /// Applies the stream up to the source's current offset.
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
    source.select(db)?;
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

/// Whether the fence rejects all writes. Before Redis 7.0 it does not reject those of scripts, so a pause must block
/// them. Under Sentinel a long pause is impossible; there it is enough that no script has run so far.
pub(crate) fn fence_rejects_all(control: &mut Connection, is_watched: bool) -> Result<bool, Error> {
    if control.major_version()?.is_none_or(|major| major >= MAJOR_FENCED) {
        return Ok(true);
    }
    let runs = |(name, _): &(String, String)| matches!(name.as_str(), "cmdstat_eval" | "cmdstat_evalsha");
    Ok(is_watched && !control.info("commandstats")?.iter().any(runs))
}

/// Checks, before the import starts, that a source under Sentinel can be fenced.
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

/// Renews the pause once a quarter of it has elapsed.
fn renew(control: &mut Connection, is_paused: bool, since: &mut Instant) -> Result<(), Error> {
    if is_paused && since.elapsed() >= PAUSE_DURATION / 4 {
        *since = Instant::now();
        pause(control, PAUSE_DURATION)?;
    }
    Ok(())
}
