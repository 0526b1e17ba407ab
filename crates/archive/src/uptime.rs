//! The periods in which a cluster has run, according to the names of its files. Pure.
//!
//! A running cluster writes an entry every minute, and its time follows the monotonic clock. Only a restart of all nodes
//! makes that time jump: by the downtime, or by the error of their clocks. The two look alike, so neither counts as a
//! duration.

use std::ops::Range;

use crate::{Moment, Timeline};

/// The longest time between two entries of a running cluster, with a margin.
pub const ENTRY_INTERVAL_MS_MAX: i64 = 2 * 60_000;
/// The longest time that a segment covers while the store is reachable.
const SEGMENT_MS_MAX: i64 = 3_600_000 + ENTRY_INTERVAL_MS_MAX;

/// Disjoint periods of cluster time, oldest first.
#[derive(Debug)]
pub(crate) struct Uptime(Vec<Range<i64>>);

impl Uptime {
    /// Returns the periods up to `now_ms`, at which the cluster runs, or else up to its last file.
    pub(crate) fn of(timeline: &Timeline, now_ms: Option<i64>) -> Uptime {
        let log = timeline.segments().iter().flat_map(|segment| [segment.first, segment.last]);
        let mut moments: Vec<_> =
            log.chain(timeline.snapshots().iter().map(|snapshot| snapshot.at)).collect();
        let branch = timeline.parent().map_or(0, |parent| parent.at.index);
        let is_pruned = moments.iter().all(|moment| moment.index > branch.saturating_add(1));
        moments.retain(|moment| moment.time_ms > 0 && now_ms.is_none_or(|now_ms| moment.time_ms <= now_ms));
        moments.sort_unstable();
        let Some((&first, &last)) = moments.first().zip(moments.last()) else { return Uptime(Vec::new()) };
        moments.extend(now_ms.map(|time_ms| Moment { time_ms, ..last }));

        // The time that retention has deleted counts in full.
        let start_ms = if is_pruned { timeline.created_ms().clamp(0, first.time_ms) } else { first.time_ms };
        let oldest = start_ms..first.time_ms;
        let (mut periods, mut previous) = (Vec::from([oldest]), first);
        for moment in moments {
            let entries = i64::try_from(moment.index - previous.index).unwrap_or(i64::MAX).max(1);
            let step_ms_max = entries.saturating_mul(ENTRY_INTERVAL_MS_MAX).min(SEGMENT_MS_MAX);
            let time_ms = moment.time_ms.max(previous.time_ms);
            match periods.last_mut().filter(|_| time_ms - previous.time_ms <= step_ms_max) {
                Some(period) => period.end = time_ms,
                None => periods.push(time_ms..time_ms),
            }
            previous = Moment { time_ms, ..moment };
        }
        Uptime(periods)
    }

    pub(crate) fn includes(&self, time_ms: i64) -> bool {
        self.0.iter().any(|period| period.contains(&time_ms))
    }

    /// Returns for how many milliseconds the cluster has run after a time.
    pub(crate) fn since(&self, time_ms: i64) -> i64 {
        self.0.iter().map(|period| period.end - time_ms.clamp(period.start, period.end)).sum()
    }

    /// Returns the latest time since which the cluster has run for `duration_ms`, if it has run that long.
    pub(crate) fn start_of_last(&self, mut duration_ms: i64) -> Option<i64> {
        self.0.iter().rev().find_map(|period| {
            duration_ms -= period.end - period.start;
            (duration_ms <= 0).then(|| period.start - duration_ms)
        })
    }
}
