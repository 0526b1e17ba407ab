//! The recent stalls of this node: periods in which it could not get a write into the log, while other nodes perhaps
//! could. Only a stall can make a write late. A wait that all nodes share, behind a script or an
//! fsync, is none.
//!
//! The batcher records the time without a working link to a leader, and `parts::clients::stalls` all other causes. A freeze of the
//! process shows as a gap between the calls of [`Stalls::note_running`]. A long read that occupies the connection threads
//! freezes only those, and shows in the same way to [`Stalls::watch_connection_threads`].

use std::collections::VecDeque;
use std::mem::DropGuard;
use std::ops::Range;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::rule::{BACKLOG_DURATION, FREEZE_MIN, RUNNING_INTERVAL};

/// More than the longest wait of a write can hold.
const PERIODS_MAX: usize = 128;

/// The recent stalls of this node.
#[derive(Debug, Default)]
pub struct Stalls(Mutex<State>);

/// What is known about the age of input that is read now.
#[derive(Debug, Clone, Copy)]
pub(crate) struct InputAge {
    /// The last moment at which its socket was known to be empty.
    pub(crate) arrival: Instant,
    /// The length of the freeze since then.
    pub(crate) frozen: Duration,
    /// The part of that in which only the connection threads were frozen.
    pub(crate) behind_reads: Duration,
}

#[derive(Debug, Default)]
struct State {
    periods: Periods,
    /// The same, and the freezes of the connection threads.
    periods_with_reads: Periods,
    process: FreezeDetector,
    connection_threads: FreezeDetector,
    is_only_voter: bool,
}

#[derive(Debug, Default)]
struct FreezeDetector {
    /// From the last tick until it would be too long ago.
    running: Option<Range<Instant>>,
    /// The last freeze, and when its input has been read.
    last_freeze: Option<(Range<Instant>, Instant)>,
}

impl FreezeDetector {
    /// Returns the previous tick.
    fn tick(&mut self, now: Instant) -> Option<Instant> {
        self.running.replace(now..now + FREEZE_MIN).map(|running| running.start)
    }

    /// Returns the start of a freeze that has lasted until now. Only the next tick ends it.
    fn detect(&mut self, now: Instant) -> Option<Instant> {
        let start = self.running.as_ref().filter(|running| now >= running.end)?.start;
        self.last_freeze = Some((start..now, now + BACKLOG_DURATION));
        Some(start)
    }

    /// Returns the freeze whose input is being read, or an empty range at the present.
    fn backlog(&self, now: Instant) -> Range<Instant> {
        self.last_freeze.clone().filter(|(_, read)| now < *read).map_or(now..now, |(freeze, _)| freeze)
    }

    /// Returns whether there is neither a freeze nor a backlog.
    fn is_quiet(&self, now: Instant) -> bool {
        self.running.as_ref().is_none_or(|running| now < running.end)
            && self.last_freeze.as_ref().is_none_or(|(_, read)| now >= *read)
    }
}

/// Disjoint, and oldest first.
#[derive(Debug, Default)]
struct Periods(VecDeque<Range<Instant>>);

impl Periods {
    fn record(&mut self, mut start: Instant, now: Instant) {
        while let Some(last) = self.0.pop_back_if(|last| last.end >= start) {
            start = start.min(last.start);
        }
        if self.0.len() == PERIODS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(start..now);
    }

    fn since(&self, start: Instant) -> Duration {
        let later = self.0.iter().rev().take_while(|period| period.end > start);
        later.map(|period| period.end - period.start.max(start)).sum()
    }
}

impl State {
    fn record(&mut self, start: Instant, now: Instant) {
        self.periods.record(start, now);
        self.periods_with_reads.record(start, now);
    }
}

impl Stalls {
    /// Takes the lock, and records a freeze up to the present. Any task may be the first to resume.
    fn lock_after_freeze(&self) -> (MutexGuard<'_, State>, Instant) {
        let (mut state, now) = (self.0.lock(), Instant::now());
        if let Some(start) = state.process.detect(now) {
            state.record(start, now);
        }
        if let Some(start) = state.connection_threads.detect(now) {
            state.periods_with_reads.record(start, now);
        }
        (state, now)
    }

    /// Records a stall from `start` until now.
    pub(crate) fn record(&self, start: Instant) {
        let mut state = self.0.lock();
        state.record(start, Instant::now());
    }

    /// Shows that the process runs. `is_stalled` says whether the time since the last call was a stall all the same.
    pub(crate) fn note_running(&self, is_stalled: bool) {
        let (mut state, now) = self.lock_after_freeze();
        if let Some(start) = state.process.tick(now).filter(|_| is_stalled) {
            state.record(start, now);
        }
    }

    /// Shows that the runtime which polls this future reads the clients' sockets, until the future is dropped.
    pub async fn watch_connection_threads(&self) {
        let _guard = DropGuard::new((), |()| self.0.lock().connection_threads.running = None);
        loop {
            self.lock_after_freeze().0.connection_threads.tick(Instant::now());
            tokio::time::sleep(RUNNING_INTERVAL).await;
            // The connections that became ready meanwhile run first.
            tokio::task::yield_now().await;
        }
    }

    /// Says whether this node is the only voter. Its stalls then do not count, because no other node can go on.
    pub(crate) fn set_only_voter(&self, is_only_voter: bool) {
        self.0.lock().is_only_voter = is_only_voter;
    }

    /// Dates input that is read now. A running node reads its input as it arrives, so it is new, except right after a
    /// freeze. Long reads count only from the end of the connection's own last one.
    pub(crate) fn input_age(&self, now: Instant, own_read_end: Option<Instant>) -> InputAge {
        let state = self.0.lock();
        if state.process.is_quiet(now) && state.connection_threads.is_quiet(now) {
            return InputAge { arrival: now, frozen: Duration::ZERO, behind_reads: Duration::ZERO };
        }
        drop(state);
        let (state, now) = self.lock_after_freeze();
        let (process, mut threads) = (state.process.backlog(now), state.connection_threads.backlog(now));
        threads.start = own_read_end.map_or(threads.start, |end| end.max(threads.start));
        let of_process = process.end - process.start;
        let frozen = of_process.max(threads.end - threads.start);
        InputAge { arrival: process.start.min(threads.start), frozen, behind_reads: frozen - of_process }
    }

    /// Returns for how long the node has been stalled since `start`.
    pub(crate) fn since(&self, start: Instant) -> Duration {
        let (state, _) = self.lock_after_freeze();
        if state.is_only_voter { Duration::ZERO } else { state.periods.since(start) }
    }

    /// Like [`Stalls::since`], with the time in which long reads have frozen the connection threads.
    pub(crate) fn with_reads_since(&self, start: Instant) -> Duration {
        let (state, _) = self.lock_after_freeze();
        if state.is_only_voter { Duration::ZERO } else { state.periods_with_reads.since(start) }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn input_is_as_old_as_a_freeze_until_its_backlog_is_read() {
        let (stalls, start) = (Stalls::default(), Instant::now());
        stalls.note_running(false);
        advance(2 * RUNNING_INTERVAL).await;
        assert_eq!(
            (stalls.input_age(Instant::now(), None).arrival, stalls.since(start)),
            (Instant::now(), Duration::ZERO)
        );
        advance(FREEZE_MIN).await;
        assert_eq!(
            (stalls.input_age(Instant::now(), None).arrival, stalls.since(start)),
            (start, start.elapsed())
        );
        stalls.note_running(false);
        assert_eq!(stalls.input_age(Instant::now(), None).arrival, start);
        advance(BACKLOG_DURATION).await;
        assert_eq!(stalls.input_age(Instant::now(), None).arrival, Instant::now());
    }

    #[tokio::test(start_paused = true)]
    async fn startup_of_a_sole_voter_does_not_count_as_a_stall() {
        let (stalls, start) = (Stalls::default(), Instant::now());
        advance(8 * SECOND).await;
        stalls.record(start);
        assert_eq!(stalls.since(start), 8 * SECOND);
        stalls.set_only_voter(true);
        assert_eq!(stalls.since(start), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn overlapping_stalls_count_once() {
        let (stalls, start) = (Stalls::default(), Instant::now());
        for _ in 0..3 {
            advance(2 * SECOND).await;
            stalls.record(Instant::now() - SECOND);
        }
        assert_eq!(
            [start, start + 3 * SECOND + SECOND / 2].map(|at| stalls.since(at).as_millis()),
            [3_000, 1_500]
        );
        stalls.record(start + 2 * SECOND + SECOND / 2);
        assert_eq!(stalls.since(start).as_millis(), 4_500);
    }
}
