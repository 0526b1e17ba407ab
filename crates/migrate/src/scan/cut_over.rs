//! The end of a copy by `SCAN`: the moment at which the target takes over.
//!
//! For: going on until nothing differs and nothing was written meanwhile, and saying what could not be seen.
//! Invariants: where the source counts what it does, a write that came during the last look at all keys is noticed; if
//! anything fails, the source takes writes as before.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::Import;
use super::events::Events;
use super::mirror::{Look, Tally};
use crate::command_stats::Writes;
use crate::live::cut_over::{refuses_all, unfenced};
use crate::live::fence::{Fence, pause, release};
use crate::live::sentinels::Sentinels;
use crate::{Address, Comparison, Connection, Error, Event, Observer, Progress, Stage};

/// For how long writes are paused at once; the pause is renewed while there is work.
const PAUSE: Duration = Duration::from_secs(60);
/// For how long they stay paused in the end, where the source cannot be made to refuse all of them.
const PAUSE_LAST: Duration = Duration::from_secs(24 * 60 * 60);
/// How long the source's clients may take to stop, and the number of looks that they get in any case.
const STOP_MAX: Duration = Duration::from_secs(300);
const LOOKS_MIN: u32 = 3;
/// Between two looks while something is written.
const LOOK_PAUSE: Duration = Duration::from_millis(500);

/// Passes on what is told, and keeps the source paused meanwhile.
struct Holding<'a> {
    observer: &'a mut dyn Observer,
    source: Address,
    control: Option<Connection>,
    renewed: Instant,
}

impl Observer for Holding<'_> {
    fn progress(&mut self, progress: &Progress) -> Result<(), Error> {
        if let Some(control) = &mut self.control
            && self.renewed.elapsed() >= PAUSE / 4
        {
            self.renewed = Instant::now();
            // Should the pause end for want of this, the writes that come are noticed.
            if pause(control, PAUSE).is_err()
                && let Ok(mut again) = Connection::open(&self.source)
            {
                let _paused = pause(&mut again, PAUSE);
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
    /// Ends the import.
    pub(super) fn cut_over(&mut self, observer: &mut dyn Observer) -> Result<(), Error> {
        let mut control = Connection::open(&self.options.source)?;
        let mut sentinels = Sentinels::of(&self.options.source, &mut control)?;
        let _guard = sentinels.as_ref().map(Sentinels::reassure).transpose()?;
        let start = Instant::now();
        let paused = pause(&mut control, PAUSE)?;
        if !paused {
            let what = "cannot pause writes on the source; stop its clients now. Waiting for writes to stop";
            observer.event(Event::Warning(what.into()));
        }
        self.report.paused = paused;
        let mut holding = Holding {
            observer,
            source: self.options.source.clone(),
            control: paused.then_some(control),
            renewed: start,
        };
        let (mut fence, is_watched) = (None, sentinels.is_some());
        let done = self.catch_up(start, &mut holding).and_then(|()| self.close(&mut fence, is_watched));
        let observer = holding.observer;
        let done = done.and_then(|()| {
            if paused && self.report.paused_on.is_none() {
                release(&self.options.source, None, observer);
            }
            self.report.pause = start.elapsed();
            sentinels.as_mut().map_or(Ok(()), Sentinels::still_agree)
        });
        if let Err(error) = done {
            if paused || fence.is_some() {
                release(&self.options.source, fence.as_ref(), observer);
            }
            return Err(error);
        }
        if !self.report.fenced && self.report.paused_on.is_none() {
            let what = "the source still accepts writes, which are not copied to the cluster: keep its clients stopped";
            self.report.unseen.push(what.into());
        }
        Ok(())
    }

    /// Looks until nothing differs, and nothing was written meanwhile.
    fn catch_up(&mut self, start: Instant, observer: &mut dyn Observer) -> Result<(), Error> {
        let mut looks = 0;
        loop {
            let Import { source, command_stats, .. } = self;
            let before = source.call(|source| command_stats.writes(source))?;
            // Without a pass over all keys, the events are the only record of what has changed.
            self.events.iter().filter(|_| !self.options.verify).for_each(Events::catch_up);
            // What comes from here on has not been looked at.
            let keys = self.changed_keys()?;
            let (different, comparison) = match keys.filter(|_| !self.options.verify) {
                Some(keys) => (self.keys(keys, observer)?.changed, None),
                None => {
                    let found = self.pass(Stage::Compare, Look::Both, observer)?;
                    let found = self.look_at_wrong(found, &before, observer)?;
                    (found.different, Some(found))
                }
            };
            self.report.functions =
                self.functions.copy(&mut self.source, &mut self.target, &mut self.report.unseen)?;
            looks += 1;
            let Import { source, command_stats, .. } = self;
            let still = source.call(|source| command_stats.writes(source))?.none_since(&before);
            let has_more = self.events.as_ref().is_some_and(|events| !Events::is_quiet(events));
            self.report.changed += different;
            if still != Some(false) && !has_more && (different == 0 || !self.options.verify) {
                self.report.comparison = comparison.filter(|_| self.options.verify);
                self.report.caught_up = start.elapsed();
                if still.is_none() {
                    let what = "the source does not report write counters (INFO): a write during the last pass may be \
                                missing";
                    self.report.unseen.push(what.into());
                }
                return Ok(());
            }
            if looks >= LOOKS_MIN && start.elapsed() >= STOP_MAX {
                return Err(Error::Differs(format!(
                    "the source is still being written to after {looks} passes ({different} keys differed in the last \
                     one); cutover aborted. Stop its clients and run the import again"
                )));
            }
            std::thread::sleep(LOOK_PAUSE);
        }
    }

    /// Looks again at what a pass has put right. That is enough where nothing was written since the pass began: what was alike
    /// then still is.
    fn look_at_wrong(
        &mut self,
        found: Tally,
        before: &Writes,
        observer: &mut dyn Observer,
    ) -> Result<Comparison, Error> {
        let Tally { mut comparison, wrong, .. } = found;
        let Import { source, command_stats, .. } = self;
        let stands_still =
            source.call(|source| command_stats.writes(source))?.none_since(before) == Some(true);
        if wrong.is_empty() || wrong.len() as u64 != comparison.different || !stands_still {
            return Ok(comparison);
        }
        self.report.changed += comparison.different;
        let mut keys = BTreeMap::<u32, Vec<Vec<u8>>>::new();
        wrong.into_iter().for_each(|(db, key)| keys.entry(db).or_default().push(key));
        let again = self.keys(keys.into_iter().collect(), observer)?.comparison;
        comparison.same += again.same;
        comparison.expired += again.expired;
        Ok(Comparison { different: again.different, named: again.named, ..comparison })
    }

    /// Has the source take no more writes, where it can be told to.
    fn close(&mut self, fence: &mut Option<Fence>, is_watched: bool) -> Result<(), Error> {
        if !self.options.fence {
            return Ok(());
        }
        let Import { source, command_stats, .. } = self;
        let before = source.call(|source| command_stats.writes(source))?;
        let set =
            Fence::new(&mut source.connection).and_then(|new| fence.insert(new).set(&mut source.connection));
        match set {
            Ok(()) => self.report.fenced = refuses_all(&mut source.connection, is_watched)?,
            Err(Error::Refused { .. }) => {}
            Err(error) => return Err(error),
        }
        if !self.report.fenced && is_watched {
            return Err(unfenced());
        }
        if !self.report.fenced && self.report.paused && pause(&mut source.connection, PAUSE_LAST)? {
            self.report.paused_on = Some(PAUSE_LAST);
        }
        if source.call(|source| command_stats.writes(source))?.none_since(&before) == Some(false) {
            return Err(Error::Differs(
                "the source accepted a write after the last pass; cutover aborted. Stop its clients and run the \
                 import again"
                    .into(),
            ));
        }
        Ok(())
    }
}
