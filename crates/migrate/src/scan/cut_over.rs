//! The cutover of an import by `SCAN`: repeats passes until one finds no difference and no concurrent write, and
//! reports what it could not check.
//!
//! Invariants: if the source has write counters, a write during the last pass is detected; if anything fails, the
//! source accepts writes as before.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::Import;
use super::events::Events;
use super::mirror::{SyncMode, SyncStats};
use crate::command_stats::WriteCounters;
use crate::error::if_accepted;
use crate::live::cut_over::{cannot_fence_error, fence_rejects_all};
use crate::live::fence::{FINAL_PAUSE_DURATION, Fence, PAUSE_DURATION, pause, release};
use crate::live::sentinels::Sentinels;
use crate::{Address, Comparison, Connection, Error, Event, Observer, Progress, Stage};

/// How long the source's clients may take to stop. At least `PASSES_MIN` passes run in any case.
const STOP_TIMEOUT: Duration = Duration::from_secs(300);
const PASSES_MIN: u32 = 3;
const PASS_INTERVAL: Duration = Duration::from_millis(500);

/// An observer that also renews the source's pause.
struct PauseRenewer<'a> {
    observer: &'a mut dyn Observer,
    source: Address,
    control: Option<Connection>,
    renewed: Instant,
}

impl Observer for PauseRenewer<'_> {
    fn progress(&mut self, progress: &Progress) -> Result<(), Error> {
        if let Some(control) = &mut self.control
            && self.renewed.elapsed() >= PAUSE_DURATION / 4
        {
            self.renewed = Instant::now();
            // If the pause expires because this fails, the resulting writes are detected.
            if pause(control, PAUSE_DURATION).is_err()
                && let Ok(mut again) = Connection::open(&self.source)
            {
                let _ = pause(&mut again, PAUSE_DURATION);
                *control = again;
            }
        }
        self.observer.progress(progress)
    }

    fn event(&mut self, event: Event) {
        self.observer.event(event);
    }

    fn wants_cut_over(&mut self) -> bool {
        self.observer.wants_cut_over()
    }
}

impl Import<'_> {
    /// Runs the cutover.
    pub(super) fn cut_over(&mut self, observer: &mut dyn Observer) -> Result<(), Error> {
        let mut control = Connection::open(&self.options.source)?;
        let mut sentinels = Sentinels::discover(&self.options.source, &mut control)?;
        let _guard = sentinels.as_ref().map(Sentinels::prevent_failover).transpose()?;
        let start = Instant::now();
        let paused = pause(&mut control, PAUSE_DURATION)?;
        if !paused {
            let what = "cannot pause writes on the source; stop its clients now. Waiting for writes to stop";
            observer.event(Event::Warning(what.into()));
        }
        self.report.paused = paused;
        let mut renewer = PauseRenewer {
            observer,
            source: self.options.source.clone(),
            control: paused.then_some(control),
            renewed: start,
        };
        let (mut fence, is_watched) = (None, sentinels.is_some());
        let done =
            self.catch_up(start, &mut renewer).and_then(|()| self.fence_source(&mut fence, is_watched));
        let observer = renewer.observer;
        let done = done.and_then(|()| {
            if paused && self.report.paused_on.is_none() {
                release(&self.options.source, None, observer);
            }
            self.report.pause = start.elapsed();
            sentinels.as_mut().map_or(Ok(()), Sentinels::check_no_failover)
        });
        if let Err(error) = done {
            if paused || fence.is_some() {
                release(&self.options.source, fence.as_ref(), observer);
            }
            return Err(error);
        }
        if !self.report.fenced && self.report.paused_on.is_none() {
            let what = "the source still accepts writes, which are not copied to the cluster: keep its clients stopped";
            self.report.caveats.push(what.into());
        }
        Ok(())
    }

    /// Repeats passes until one finds no difference and no concurrent write.
    fn catch_up(&mut self, start: Instant, observer: &mut dyn Observer) -> Result<(), Error> {
        let mut passes = 0;
        loop {
            let before = self.write_counters()?;
            // Without a pass over all keys, the events are the only record of what has changed.
            self.events.iter().filter(|_| !self.options.verify).for_each(Events::catch_up);
            // Later changes are not covered by this pass.
            let keys = self.changed_keys()?;
            let (different, comparison) = match keys.filter(|_| !self.options.verify) {
                Some(keys) => (self.sync_keys(keys, observer)?.changed, None),
                None => {
                    let found = self.pass(Stage::Compare, SyncMode::Compare, observer)?;
                    let found = self.recheck_repaired(found, &before, observer)?;
                    (found.different, Some(found))
                }
            };
            self.report.functions =
                self.functions.copy(&mut self.source, &mut self.target, &mut self.report.caveats)?;
            passes += 1;
            let still = self.write_counters()?.none_since(&before);
            let has_more = self.events.as_ref().is_some_and(|events| !Events::is_quiet(events));
            self.report.changed += different;
            if still != Some(false) && !has_more && (different == 0 || !self.options.verify) {
                self.report.comparison = comparison.filter(|_| self.options.verify);
                self.report.caught_up = start.elapsed();
                if still.is_none() {
                    let what = "the source does not report write counters (INFO): a write during the last pass may be \
                                missing";
                    self.report.caveats.push(what.into());
                }
                return Ok(());
            }
            if passes >= PASSES_MIN && start.elapsed() >= STOP_TIMEOUT {
                return Err(Error::Diverged(format!(
                    "the source is still being written to after {passes} passes ({different} keys differed in the last \
                     one); cutover aborted. Stop its clients and run the import again"
                )));
            }
            std::thread::sleep(PASS_INTERVAL);
        }
    }

    /// Compares the keys that a pass has repaired. If nothing was written since it began, the other keys still match.
    fn recheck_repaired(
        &mut self,
        found: SyncStats,
        before: &WriteCounters,
        observer: &mut dyn Observer,
    ) -> Result<Comparison, Error> {
        let SyncStats { mut comparison, differing: wrong, .. } = found;
        let is_unchanged = self.write_counters()?.none_since(before) == Some(true);
        if wrong.is_empty() || wrong.len() as u64 != comparison.different || !is_unchanged {
            return Ok(comparison);
        }
        self.report.changed += comparison.different;
        let mut keys = BTreeMap::<u32, Vec<Vec<u8>>>::new();
        wrong.into_iter().for_each(|(db, key)| keys.entry(db).or_default().push(key));
        let again = self.sync_keys(keys.into_iter().collect(), observer)?.comparison;
        comparison.same += again.same;
        comparison.expired += again.expired;
        Ok(Comparison { different: again.different, examples: again.examples, ..comparison })
    }

    /// Fences the source, or else pauses it, if possible.
    fn fence_source(&mut self, fence: &mut Option<Fence>, is_watched: bool) -> Result<(), Error> {
        if !self.options.fence {
            return Ok(());
        }
        let before = self.write_counters()?;
        let source = &mut self.source.connection;
        if if_accepted(Fence::new(source).and_then(|new| fence.insert(new).set(source)))?.is_some() {
            self.report.fenced = fence_rejects_all(source, is_watched)?;
        }
        if !self.report.fenced && is_watched {
            return Err(cannot_fence_error());
        }
        if !self.report.fenced && self.report.paused && pause(source, FINAL_PAUSE_DURATION)? {
            self.report.paused_on = Some(FINAL_PAUSE_DURATION);
        }
        if self.write_counters()?.none_since(&before) == Some(false) {
            return Err(Error::Diverged(
                "the source accepted a write after the last pass; cutover aborted. Stop its clients and run the \
                 import again"
                    .into(),
            ));
        }
        Ok(())
    }
}
