//! The facts that need a history: growth towards a limit, pressure from the host, evictions, and backlogs that last.
//!
//! [`History`] takes an [`Observation`] every [`OBSERVATION_INTERVAL`]. It does no I/O, and its memory is bounded.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_commands::EvictedWithoutTtl;
use quorate_engine::metrics::{GroupBacklog, HostPressure, UnreadOutput};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::rules::text::{key, quoted};
use super::table::{GROWTH_WINDOWS, PENDING_GROWTH_MIN, PENDING_SECONDS_MIN, RECENT_SECONDS};

pub(super) const OBSERVATION_INTERVAL: Duration = Duration::from_secs(5);
/// The number of intervals that are recent.
const RECENT_INTERVALS: usize = (RECENT_SECONDS / OBSERVATION_INTERVAL.as_secs()) as usize;
/// A pending list must have grown in this many intervals. One large batch is no trend.
const PENDING_RISES_MIN: u32 = 4;
const LISTED_MAX: usize = 3;

/// A node at one moment.
#[derive(Debug, Default)]
pub(super) struct Observation {
    /// Data grows and keys are evicted while a node catches up, too.
    pub(super) is_ready: bool,
    pub(super) levels: Levels,
    pub(super) host: HostPressure,
    pub(super) evicted: EvictedWithoutTtl,
    pub(super) unread: Vec<UnreadOutput>,
    /// `None` if the state was locked.
    pub(super) backlogs: Option<Vec<GroupBacklog>>,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Levels {
    pub(super) data: Level,
    /// Without the log, which the node purges when space is short.
    pub(super) disk: Level,
    pub(super) connections: Level,
}

/// The use of a resource. A limit of 0 means that there is none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Level {
    pub(super) used: u64,
    pub(super) limit: u64,
}

/// What the history shows.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Trends {
    pub(super) data: Option<Forecast>,
    pub(super) disk: Option<Forecast>,
    pub(super) connections: Option<Forecast>,
    /// The recent increase of the counters, and the current size of the swapped memory.
    pub(super) host: HostPressure,
    pub(super) evictions: Evictions,
    /// Clients that had much unread output at every recent observation.
    pub(super) slow_clients: Vec<UnreadOutput>,
    pub(super) growing_groups: Vec<GrowingGroup>,
}

/// Steady growth that soon reaches a limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Forecast {
    pub(super) level: Level,
    pub(super) per_minute: u64,
    pub(super) seconds_left: u64,
}

/// Recent evictions of keys without a TTL.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Evictions {
    pub(super) keys: u64,
    /// The lists and streams among them.
    pub(super) queues: u64,
    /// The quoted name of the last list or stream, or else of the last key.
    pub(super) example: String,
}

/// A consumer group whose pending list only grows.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct GrowingGroup {
    /// The names of the stream, the group and a consumer.
    pub(super) source: String,
    pub(super) pending: u64,
    pub(super) added: u64,
    pub(super) seconds: u64,
}

/// The observations in which a pending list has neither shrunk nor lost its oldest entry.
#[derive(Debug)]
struct Streak {
    since: Instant,
    first_pending: u64,
    rises: u32,
    last_rise: Instant,
    latest: GroupBacklog,
}

/// The past observations of a node, oldest first.
#[derive(Debug, Default)]
pub(super) struct History {
    levels: VecDeque<(Instant, Levels)>,
    host: VecDeque<HostPressure>,
    /// The evicted keys and queues.
    evicted: VecDeque<(u64, u64)>,
    /// In how many consecutive observations each client had much unread output.
    unread: BTreeMap<u64, usize>,
    /// By database, stream and group.
    streaks: BTreeMap<(u8, Vec<u8>, Vec<u8>), Streak>,
}

impl History {
    pub(super) fn observe(&mut self, now: Instant, observation: Observation) -> Trends {
        let Observation { is_ready, levels, host, evicted, unread, backlogs } = observation;
        if !is_ready {
            self.levels.clear();
            self.evicted.clear();
        }
        let longest = GROWTH_WINDOWS.iter().map(|(window, _)| intervals(*window)).max().unwrap_or(0);
        push(&mut self.levels, (now, levels), longest);
        let earlier = push(&mut self.host, host, RECENT_INTERVALS);
        let (keys_before, queues_before) =
            push(&mut self.evicted, (evicted.keys, evicted.queues), RECENT_INTERVALS);
        let queues = evicted.queues.saturating_sub(queues_before);
        let example = if queues > 0 { evicted.last_queue } else { evicted.last_key };
        if let Some(backlogs) = backlogs {
            self.extend_streaks(now, backlogs);
        }
        Trends {
            data: self.forecast(|levels| levels.data, 0),
            // A snapshot takes up to the size of the data, and then replaces an older one.
            disk: self.forecast(|levels| levels.disk, levels.data.used),
            connections: self.forecast(|levels| levels.connections, 0),
            host: HostPressure {
                cpu_periods: host.cpu_periods.saturating_sub(earlier.cpu_periods),
                throttled_periods: host.throttled_periods.saturating_sub(earlier.throttled_periods),
                swapped_bytes: host.swapped_bytes,
                major_faults: host.major_faults.saturating_sub(earlier.major_faults),
            },
            evictions: Evictions {
                keys: evicted.keys.saturating_sub(keys_before),
                queues,
                example: example.map(|name| quoted(&name)).unwrap_or_default(),
            },
            slow_clients: self.slow_clients(unread),
            growing_groups: self.growing_groups(now),
        }
    }

    /// The rate is that of the slowest third of a window, so a step or a burst is no growth. A window in which the use
    /// has grown by no more than `ignored` does not count.
    fn forecast(&self, pick: fn(&Levels) -> Level, ignored: u64) -> Option<Forecast> {
        let back = |intervals: usize| {
            let (at, levels) = self.levels.get(self.levels.len().checked_sub(intervals + 1)?)?;
            Some((*at, pick(levels)))
        };
        let level = back(0)?.1;
        let left = level.limit.checked_sub(level.used).filter(|left| *left > 0)?;
        GROWTH_WINDOWS.iter().find_map(|(window, horizon)| {
            let third = intervals(*window) / 3;
            let points = [back(3 * third)?, back(2 * third)?, back(third)?, back(0)?];
            let rates = points.iter().zip(&points[1..]).map(|((from, before), (to, after))| {
                after.used.saturating_sub(before.used) as f64 / (*to - *from).as_secs_f64().max(1.0)
            });
            let per_second = rates.fold(f64::INFINITY, f64::min);
            let is_soon = left as f64 <= per_second * horizon.as_secs_f64();
            let has_grown = level.used.saturating_sub(points[0].1.used) > ignored;
            (is_soon && has_grown && self.still_grows(pick, third, per_second)).then(|| Forecast {
                level,
                per_minute: (per_second * 60.0).round() as u64,
                seconds_left: (left as f64 / per_second) as u64,
            })
        })
    }

    /// Returns whether growth continues now, because the last third of a long window still holds a load that has ended.
    /// Growth in steps may pause for twice as long as it did in the middle third.
    fn still_grows(&self, pick: fn(&Levels) -> Level, third: usize, per_second: f64) -> bool {
        let window = self.levels.range(self.levels.len() - 2 * third - 1..);
        let peaks = Vec::from_iter(window.scan(0, |peak: &mut u64, (_, levels)| {
            *peak = pick(levels).used.max(*peak);
            Some(*peak)
        }));
        let longest_pause = peaks[..=third].chunk_by(|one, next| one == next).map(<[u64]>::len).max();
        let recent = (2 * longest_pause.unwrap_or(0)).max(RECENT_INTERVALS);
        let expected = per_second * OBSERVATION_INTERVAL.as_secs_f64() * recent as f64;
        recent >= third || (peaks[2 * third] - peaks[2 * third - recent]) as f64 >= expected / 4.0
    }

    fn slow_clients(&mut self, mut unread: Vec<UnreadOutput>) -> Vec<UnreadOutput> {
        let count =
            |client: &UnreadOutput| (client.id, self.unread.get(&client.id).map_or(1, |count| count + 1));
        self.unread = unread.iter().map(count).collect();
        unread.retain(|client| self.unread[&client.id] > RECENT_INTERVALS);
        unread.sort_by_key(|client| Reverse(client.bytes));
        unread.truncate(LISTED_MAX);
        unread
    }

    fn extend_streaks(&mut self, now: Instant, backlogs: Vec<GroupBacklog>) {
        let mut earlier = std::mem::take(&mut self.streaks);
        for latest in backlogs {
            let name = (latest.db, latest.stream.clone(), latest.group.clone());
            let continues = |streak: &Streak| {
                streak.latest.oldest == latest.oldest && streak.latest.pending <= latest.pending
            };
            let streak = match earlier.remove(&name).filter(continues) {
                Some(streak) if streak.latest.pending < latest.pending => {
                    Streak { rises: streak.rises.saturating_add(1), last_rise: now, latest, ..streak }
                }
                Some(streak) => streak,
                None => {
                    Streak { since: now, first_pending: latest.pending, rises: 0, last_rise: now, latest }
                }
            };
            self.streaks.insert(name, streak);
        }
    }

    fn growing_groups(&self, now: Instant) -> Vec<GrowingGroup> {
        let growing = |Streak { since, first_pending, rises, last_rise, latest }: &Streak| {
            let (added, seconds) = (latest.pending - first_pending, (now - *since).as_secs());
            let continues = *rises >= PENDING_RISES_MIN && (now - *last_rise).as_secs() < RECENT_SECONDS;
            (continues && added >= PENDING_GROWTH_MIN && seconds >= PENDING_SECONDS_MIN).then(|| {
                let (stream, group) = (key(latest.db, &latest.stream), quoted(&latest.group));
                let source = format!("{stream}, group {group}, consumer {}", quoted(&latest.consumer));
                GrowingGroup { source, pending: latest.pending, added, seconds }
            })
        };
        let mut groups = Vec::from_iter(self.streaks.values().filter_map(growing));
        groups.sort_by_key(|group| Reverse(group.pending));
        groups.truncate(LISTED_MAX);
        groups
    }
}

fn intervals(span: Duration) -> usize {
    (span.as_secs() / OBSERVATION_INTERVAL.as_secs()) as usize
}

/// Appends a value to a queue that spans up to `intervals`, and returns the oldest value.
fn push<T: Copy>(queue: &mut VecDeque<T>, value: T, intervals: usize) -> T {
    if queue.len() > intervals {
        queue.pop_front();
    }
    queue.push_back(value);
    queue[0]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the trends after each of the steps. `change` gets the time in seconds.
    fn run(steps: u32, change: impl Fn(u64, &mut Observation)) -> Vec<Trends> {
        let (mut history, start) = (History::default(), Instant::now());
        let step = |step| {
            let mut observation = Observation { is_ready: true, ..Observation::default() };
            change((OBSERVATION_INTERVAL * step).as_secs(), &mut observation);
            let trends = history.observe(start + OBSERVATION_INTERVAL * step, observation);
            assert!(history.levels.len() <= 721, "the history is bounded");
            trends
        };
        (0..steps).map(step).collect()
    }

    /// Returns the first and the last second at which a trend shows.
    fn span(trends: &[Trends], shows: impl Fn(&Trends) -> bool) -> Option<(usize, usize)> {
        Some((trends.iter().position(&shows)? * 5, trends.iter().rposition(&shows)? * 5))
    }

    #[test]
    fn only_steady_growth_that_soon_reaches_the_limit_is_forecast() {
        type Used = fn(u64) -> u64;
        let rows: [(Used, Option<(usize, usize)>); 9] = [
            // A bulk load of ten minutes, alone or followed by light traffic, and a batch every minute.
            (|second| 1000 * second.min(600), Some((45, 615))),
            (|second| 1000 * second.min(600) + second, Some((45, 615))),
            (|second| 12_000 * (second / 60), Some((360, 3995))),
            (|second| 1000 * second.min(100), Some((45, 105))),
            (|second| if second < 100 { 1000 * second } else { 0 }, Some((45, 95))),
            (|second| if second < 100 { 0 } else { 900_000 }, None),
            (|second| 20_000 * (second % 20), None),
            (|second| 30 * second, Some((3600, 3995))),
            (|second| 10 * second, None),
        ];
        for (row, (used, expected)) in rows.into_iter().enumerate() {
            let trends =
                run(800, |second, now| now.levels.data = Level { used: used(second), limit: 1_000_000 });
            assert_eq!(span(&trends, |trends| trends.data.is_some()), expected, "row {row}");
        }
        let trends = run(11, |second, now| now.levels.data = Level { used: 1000 * second, limit: 1_000_000 });
        assert_eq!(trends[10].data.map(|data| (data.per_minute, data.seconds_left)), Some((60_000, 950)));
    }

    #[test]
    fn snapshots_and_catching_up_do_not_count_as_growth() {
        let grows = |data: u64, is_ready: bool| {
            let trends = run(20, |second, now| {
                (now.is_ready, now.levels.data.used) = (is_ready, data);
                now.levels.disk = Level { used: 1000 * second, limit: 1_000_000 };
            });
            trends.iter().any(|trends| trends.disk.is_some())
        };
        assert_eq!([grows(0, true), grows(100_000, true), grows(0, false)], [true, false, false]);
    }

    #[test]
    fn a_pending_list_counts_while_it_only_grows() {
        type Backlog = fn(u64) -> (u64, u64);
        let rows: [(Backlog, Option<(usize, usize)>); 5] = [
            (|second| (10 * second.min(60), 1), Some((30, 75))),
            (|second| (10 * second, second), None),
            (|second| (1000 + 100 * (second % 15), 1), None),
            (|second| (if second < 10 { 1 } else { 5000 }, 1), None),
            (|second| (second / 5, 1), None),
        ];
        for (row, (backlog, expected)) in rows.into_iter().enumerate() {
            let trends = run(40, |second, now| {
                let (pending, oldest) = backlog(second);
                now.backlogs =
                    Some(vec![GroupBacklog { pending, oldest: (oldest, 0), ..GroupBacklog::default() }]);
            });
            assert_eq!(span(&trends, |trends| !trends.growing_groups.is_empty()), expected, "row {row}");
        }
    }

    #[test]
    fn evictions_and_unread_output_leave_the_window() {
        let trends = run(30, |second, now| {
            now.evicted.keys = 70 + u64::from(second >= 10);
            let id = if second <= 40 { 1 } else { second };
            now.unread = vec![UnreadOutput { id, ..UnreadOutput::default() }];
        });
        assert_eq!(span(&trends, |trends| trends.evictions.keys > 0), Some((10, 25)));
        assert_eq!(span(&trends, |trends| !trends.slow_clients.is_empty()), Some((20, 40)));
    }
}
