//! The clocks behind cluster time, the monotonic time that expiry follows on all nodes.
//!
//! - [`WallClock`] is the operating system's clock. It may be wrong, and may jump.
//! - [`SharedClock`] holds samples of the voters' wall clocks, so one wrong clock among three has no effect. The leader
//!   uses it only with samples from a quorum: a node that has just started knows only its own clock.
//! - [`LeaderClock`] is cluster time itself. It follows the monotonic clock and slews towards the voters' median.
//!
//! The monotonic clock stops while the host is suspended, so that time is added to it.
//!
//! Invariant: a [`LeaderClock`] never runs backwards, and its rate is within 1/16 of the monotonic clock's, whatever
//! the wall clocks say. `replication` carries cluster time across leader changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::time::ClockId;
use parking_lot::Mutex;
use quorate_keyspace::Millis;
use quorate_mutations::Mutation;
use quorate_raft::NodeId;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::membership::rules;

/// The clock skew above which the operator is warned.
pub const APART_MAX: Duration = Duration::from_secs(1);

/// How long a sample of another node's clock stays valid.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(30);
/// Cluster time slews by at most 1 / this of the elapsed time.
const SLEW_DIVISOR: i128 = 16;
const NANOS_PER_MILLI: i128 = 1_000_000;
const NANOS_PER_MICRO: i128 = 1_000;
/// A node reports its own wall clock if that is this close to the median, because the samples are less precise.
const OWN_CLOCK_ERROR_MAX_MS: u64 = 10;
/// What the rounding to milliseconds adds to the error of a sample.
const SAMPLE_ROUNDING_MS: i64 = 3;

/// A source of wall-clock time. Tests and simulations inject their own.
pub trait WallClock: Send + Sync + 'static {
    /// Milliseconds since the Unix epoch.
    fn now(&self) -> Millis;

    /// Microseconds since the Unix epoch.
    fn now_micros(&self) -> i64 {
        self.now().0.saturating_mul(1000)
    }

    /// Returns a lower bound of the time for which the host has been suspended, since any fixed moment.
    fn suspended(&self) -> Duration {
        Duration::ZERO
    }
}

/// The operating system's clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl WallClock for SystemClock {
    fn now(&self) -> Millis {
        Millis(self.now_micros() / 1000)
    }

    /// Every lease read calls this, and `SystemTime` takes three times the instructions.
    fn now_micros(&self) -> i64 {
        let since = ClockId::CLOCK_REALTIME.now().ok().filter(|since| since.tv_sec() >= 0);
        i64::try_from(since.map_or(0, |since| Duration::from(since).as_micros())).unwrap_or(i64::MAX)
    }

    fn suspended(&self) -> Duration {
        // The readings of the monotonic clock enclose the others, so a preempted thread does not count as suspended.
        static START: LazyLock<(std::time::Instant, Duration)> =
            LazyLock::new(|| (std::time::Instant::now(), continuous_clock()));
        let (awake, continuous) = *START;
        continuous_clock().saturating_sub(continuous).saturating_sub(awake.elapsed())
    }
}

/// Reads the monotonic clock that keeps running while the host is suspended.
fn continuous_clock() -> Duration {
    #[cfg(target_os = "linux")]
    let clock = ClockId::CLOCK_BOOTTIME;
    #[cfg(not(target_os = "linux"))]
    let clock = ClockId::CLOCK_MONOTONIC;
    clock.now().map(Duration::from).unwrap_or_default()
}

/// The times between which a [`LeaderClock`] needs no correction, in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SlewTarget {
    least: i64,
    most: i64,
    /// No later than when the clocks were read.
    read_at: Instant,
}

/// A node's samples of the voters' wall clocks.
pub struct SharedClock {
    wall: Arc<dyn WallClock>,
    base: Millis,
    started: Instant,
    /// The highest [`WallClock::suspended`] so far.
    suspended_micros: AtomicU64,
    samples: Mutex<BTreeMap<NodeId, Sample>>,
    sampled: Notify,
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    /// The other node's wall clock minus our monotonic time, in milliseconds.
    offset: i64,
    /// The most that the offset can be wrong: half the round trip.
    error: i64,
    taken: Instant,
}

impl SharedClock {
    /// Starts from the wall clock; other nodes' clocks come in by [`sample`](SharedClock::sample).
    pub fn new(wall: Box<dyn WallClock>) -> SharedClock {
        SharedClock::of(wall.into())
    }

    pub(crate) fn of(wall: Arc<dyn WallClock>) -> SharedClock {
        let base = wall.now();
        SharedClock {
            wall,
            base,
            started: Instant::now(),
            suspended_micros: AtomicU64::new(0),
            samples: Mutex::default(),
            sampled: Notify::new(),
        }
    }

    /// Returns this node's wall clock, for peers to sample.
    pub fn wall(&self) -> Millis {
        self.wall.now()
    }

    pub(crate) fn wall_micros(&self) -> i64 {
        self.wall.now_micros()
    }

    /// Returns for how long the host has been suspended. It never decreases.
    pub(crate) fn suspended(&self) -> Duration {
        let micros = u64::try_from(self.wall.suspended().as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.suspended_micros.fetch_max(micros, Relaxed).max(micros))
    }

    fn monotonic(&self) -> i64 {
        let elapsed = self.started.elapsed() + self.suspended();
        self.base.0.saturating_add(i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX))
    }

    /// Records another voter's wall clock, as reported in an RPC that took `round_trip`.
    pub fn sample(&self, node: NodeId, reported: Millis, round_trip: Duration) {
        let half = i64::try_from(round_trip.as_millis() / 2).unwrap_or(0);
        let offset = reported.0.saturating_add(half).saturating_sub(self.monotonic());
        let mut samples = self.samples.lock();
        // A host that lost its disk returns under a new id, with the same clock.
        samples.retain(|other, _| rules::number_of(*other) != rules::number_of(node));
        samples.insert(node, Sample { offset, error: half, taken: Instant::now() });
        drop(samples);
        self.sampled.notify_waiters();
    }

    /// Drops the samples of hosts that no longer vote, whose clocks would otherwise count until they expire.
    pub(crate) fn retain_voters(&self, voters: &BTreeSet<NodeId>) {
        let votes =
            |node: &NodeId| voters.iter().any(|voter| rules::number_of(*voter) == rules::number_of(*node));
        self.samples.lock().retain(|node, _| voters.is_empty() || votes(node));
    }

    /// How many voters other than this node have a fresh sample.
    pub fn sampled(&self) -> usize {
        self.samples.lock().values().filter(|sample| sample.taken.elapsed() < SAMPLE_AGE_MAX).count()
    }

    /// Waits until `others` other voters have a fresh sample.
    pub(crate) async fn until_sampled(&self, others: usize) {
        self.until(|| self.sampled() >= others).await;
    }

    /// Waits until `others` other voters have a fresh sample, or the two median clocks differ by at most `apart`.
    pub(crate) async fn until_certain(&self, others: usize, apart: Duration) {
        let agree = || {
            let (least, most) = self.median_range();
            most.0.saturating_sub(least.0) <= apart.as_millis() as i64
        };
        self.until(|| agree() || self.sampled() >= others).await;
    }

    async fn until(&self, reached: impl Fn() -> bool) {
        loop {
            let sampled = self.sampled.notified();
            if reached() {
                return;
            }
            sampled.await;
        }
    }

    /// Returns the other voters' clocks, extrapolated from the fresh samples.
    fn others(&self) -> BTreeMap<NodeId, Millis> {
        self.others_by(|sample| sample.offset)
    }

    fn others_by(&self, offset: impl Fn(&Sample) -> i64) -> BTreeMap<NodeId, Millis> {
        let monotonic = self.monotonic();
        let samples = self.samples.lock();
        let fresh = samples.iter().filter(|(_, sample)| sample.taken.elapsed() < SAMPLE_AGE_MAX);
        fresh.map(|(node, sample)| (*node, Millis(monotonic.saturating_add(offset(sample))))).collect()
    }

    /// How many milliseconds each known clock is ahead of `time`, this node's own among them.
    pub(crate) fn ahead_of(&self, time: Millis, me: NodeId) -> BTreeMap<NodeId, i64> {
        let mut clocks = self.others();
        clocks.insert(me, self.wall.now());
        clocks.into_iter().map(|(node, clock)| (node, clock.0.saturating_sub(time.0))).collect()
    }

    /// Returns the lower and upper median of the known clocks. While fewer clocks are wrong than right, the true time
    /// lies between them.
    pub(crate) fn median_range(&self) -> (Millis, Millis) {
        self.medians_with(self.others())
    }

    /// Returns a time that the median clock has certainly reached, however unevenly the samples' requests and replies
    /// were delayed.
    pub(crate) fn median_at_least(&self) -> Millis {
        self.medians_with(self.others_by(|sample| sample.offset.saturating_sub(sample.error))).0
    }

    fn medians_with(&self, others: BTreeMap<NodeId, Millis>) -> (Millis, Millis) {
        medians(others.into_values().chain([self.wall.now()]).collect())
    }

    /// Returns how many milliseconds this node's wall clock is ahead of `time`, clamped to the median range. A small error
    /// counts as none.
    pub(crate) fn wall_error_ms(&self, time: Millis) -> i64 {
        let (least, most) = self.median_range();
        let error = self.wall.now().0.saturating_sub(time.clamp(least, most).0);
        if error.unsigned_abs() <= OWN_CLOCK_ERROR_MAX_MS { 0 } else { error }
    }

    /// Returns the median range, if `others` other voters have a fresh sample. With two median clocks either may be wrong.
    ///
    /// A sample that agrees with this node's clock within its error counts as that clock, which is more precise.
    pub(crate) fn slew_target(&self, others: usize) -> Option<SlewTarget> {
        let (read_at, own, monotonic) = (Instant::now(), self.wall.now_micros(), self.monotonic());
        let clock = |sample: &Sample| {
            let theirs = monotonic.saturating_add(sample.offset).saturating_mul(1000);
            let error = sample.error.saturating_add(SAMPLE_ROUNDING_MS).saturating_mul(1000);
            if theirs.abs_diff(own) <= error.unsigned_abs() { own } else { theirs }
        };
        let samples = self.samples.lock();
        let fresh = samples.values().filter(|sample| read_at - sample.taken < SAMPLE_AGE_MAX);
        let clocks: Vec<i64> = fresh.map(clock).chain([own]).collect();
        (clocks.len() > others).then(|| medians(clocks)).map(|(least, most)| SlewTarget {
            least,
            most,
            read_at,
        })
    }

    /// Returns the (lower) median of the voters' clocks, including this node's.
    pub fn now(&self) -> Millis {
        self.median_range().0
    }
}

/// Returns the lower and the upper median of at least one clock.
fn medians<T: Ord + Copy>(mut clocks: Vec<T>) -> (T, T) {
    clocks.sort_unstable();
    (clocks[(clocks.len() - 1) / 2], clocks[clocks.len() / 2])
}

/// Cluster time, as the leader runs it and as other nodes extrapolate it.
#[derive(Debug, Clone, Copy)]
pub struct LeaderClock {
    /// Nanoseconds since the Unix epoch, so that frequent updates lose nothing to rounding.
    nanos: i128,
    /// When the clock showed `nanos`.
    at: Instant,
}

impl LeaderClock {
    /// Creates a clock that showed `time` at `at`.
    pub(crate) fn new_at(time: Millis, at: Instant) -> LeaderClock {
        LeaderClock { nanos: i128::from(time.0) * NANOS_PER_MILLI, at }
    }

    fn elapsed(&self, now: Instant) -> i128 {
        i128::try_from(now.saturating_duration_since(self.at).as_nanos()).unwrap_or(i128::MAX / 2)
    }

    /// Returns the time without slewing.
    pub(crate) fn now(&self) -> Millis {
        millis(self.nanos + self.elapsed(Instant::now()))
    }

    /// Returns the time at `at` without slewing, in microseconds.
    pub(crate) fn micros_at(&self, at: Instant) -> i64 {
        micros(self.nanos + self.elapsed(at))
    }

    /// Returns the next entry's timestamp in microseconds, slewed towards `target`. With `None`, it follows the monotonic
    /// clock.
    pub(crate) fn slew(&mut self, target: Option<SlewTarget>) -> i64 {
        let at = Instant::now();
        let elapsed = self.elapsed(at) / if Mutation::TimeLost.is_on() { 2 } else { 1 };
        let (even, correction) = (self.nanos + elapsed, elapsed / SLEW_DIVISOR);
        let wanted = target.map_or(even, |SlewTarget { least, most, read_at }| {
            let since = (at - read_at).as_nanos().cast_signed();
            even.clamp(i128::from(least) * NANOS_PER_MICRO, i128::from(most) * NANOS_PER_MICRO + since)
        });
        self.nanos = wanted.clamp(even - correction, even + correction);
        self.at = at;
        micros(self.nanos)
    }

    /// Adds time that the monotonic clock has missed.
    pub(crate) fn skip(&mut self, missed: Duration) {
        self.nanos += missed.as_nanos().cast_signed();
    }

    /// Follows a recent reading of the leader's clock. A reading below this clock's slowest rate was delayed in
    /// transit, so that rate is the lower bound.
    pub(crate) fn observe(&mut self, time: Millis) {
        let now = Instant::now();
        let elapsed = self.elapsed(now);
        let reported = LeaderClock::new_at(time, now);
        *self =
            LeaderClock { nanos: reported.nanos.max(self.nanos + elapsed - elapsed / SLEW_DIVISOR), at: now };
    }

    /// Advances the clock to at least `least`.
    pub(crate) fn raise(&mut self, least: Millis) {
        if self.now() < least {
            *self = LeaderClock::new_at(least, Instant::now());
        }
    }
}

fn millis(nanos: i128) -> Millis {
    Millis(saturate(nanos.div_euclid(NANOS_PER_MILLI)))
}

fn micros(nanos: i128) -> i64 {
    saturate(nanos.div_euclid(NANOS_PER_MICRO))
}

fn saturate(number: i128) -> i64 {
    i64::try_from(number).unwrap_or(if number < 0 { i64::MIN } else { i64::MAX })
}

/// Returns this node's wall-clock time, for display only.
#[expect(clippy::disallowed_methods, reason = "nothing that is replicated follows from it")]
pub(crate) fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicI64, Ordering};

    use tokio::time::advance;

    use super::*;

    struct ManualClock(Arc<AtomicI64>);

    impl WallClock for ManualClock {
        fn now(&self) -> Millis {
            Millis(self.0.load(Ordering::Relaxed))
        }
    }

    fn target_ms(clock: &SharedClock, others: usize) -> Option<(i64, i64)> {
        clock.slew_target(others).map(|target| (target.least / 1000, target.most / 1000))
    }

    #[tokio::test(start_paused = true)]
    async fn one_wrong_clock_does_not_move_cluster_time() {
        let own = Arc::new(AtomicI64::new(1_000_000));
        let clock = SharedClock::new(Box::new(ManualClock(own.clone())));
        clock.sample(NodeId(2), Millis(1_000_002), Duration::ZERO);
        clock.sample(NodeId(3), Millis(999_999), Duration::ZERO);
        assert_eq!(clock.now(), Millis(1_000_000));

        own.store(1_000_005, Ordering::Relaxed);
        assert_eq!(clock.wall_error_ms(Millis(0)), 0, "our own clock is right");

        own.store(99_000_000, Ordering::Relaxed);
        assert_eq!(clock.now(), Millis(1_000_002), "our own clock leapt");
        assert_eq!(clock.wall_error_ms(Millis(0)), 99_000_000 - 1_000_002);
        own.store(5, Ordering::Relaxed);
        assert_eq!(clock.now(), Millis(999_999), "our own clock fell back");
        own.store(1_000_000, Ordering::Relaxed);
        clock.sample(NodeId(2), Millis(99_000_000), Duration::ZERO);
        assert_eq!(clock.now(), Millis(1_000_000), "another node's clock leapt");
        assert_eq!(clock.sampled(), 2);
        assert_eq!((target_ms(&clock, 2), target_ms(&clock, 3)), (Some((1_000_000, 1_000_000)), None));

        advance(Duration::from_secs(31)).await;
        own.store(1_031_000, Ordering::Relaxed);
        assert_eq!((clock.sampled(), clock.now()), (0, Millis(1_031_000)), "old samples do not count");
    }

    #[tokio::test(start_paused = true)]
    async fn a_host_under_two_ids_has_one_clock() {
        let clock = SharedClock::new(Box::new(ManualClock(Arc::new(AtomicI64::new(1_000)))));
        clock.sample(NodeId(2), Millis(9_000), Duration::ZERO);
        clock.sample(NodeId(1002), Millis(9_000), Duration::ZERO);
        assert_eq!((clock.sampled(), clock.now()), (1, Millis(1_000)));
    }

    #[tokio::test(start_paused = true)]
    async fn any_time_between_two_clocks_needs_no_correction() {
        let clock = SharedClock::new(Box::new(ManualClock(Arc::new(AtomicI64::new(5_000)))));
        clock.sample(NodeId(2), Millis(1_000), Duration::ZERO);
        assert_eq!(target_ms(&clock, 1), Some((1_000, 5_000)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_sample_that_agrees_within_its_error_counts_as_the_own_clock() {
        for (reported, round_trip, target) in [(5_002, 0, 5_000), (5_008, 0, 5_008), (5_000, 40, 5_000)] {
            let clock = SharedClock::new(Box::new(ManualClock(Arc::new(AtomicI64::new(5_000)))));
            for node in [2, 3] {
                clock.sample(NodeId(node), Millis(reported), Duration::from_millis(round_trip));
            }
            assert_eq!(target_ms(&clock, 1), Some((target, target)), "{reported} after {round_trip} ms");
        }
    }

    #[test]
    fn a_host_that_runs_is_not_suspended() {
        let began = std::time::Instant::now();
        while began.elapsed() < Duration::from_millis(20) {
            assert!(SystemClock.suspended() < Duration::from_millis(5));
        }
    }

    fn slew_towards(clock: &mut LeaderClock, wish_ms: Option<i64>) -> Millis {
        let target =
            |least: i64| SlewTarget { least, most: least.saturating_add(999), read_at: Instant::now() };
        Millis(clock.slew(wish_ms.map(|ms| target(ms.saturating_mul(1000)))) / 1000)
    }

    #[tokio::test(start_paused = true)]
    async fn time_is_corrected_by_a_sixteenth_at_most() {
        let cases = [
            (None, 1_600),
            (Some(0), 1_500),
            (Some(i64::MIN), 1_500),
            (Some(i64::MAX), 1_700),
            (Some(1_605), 1_605),
            (Some(1_650), 1_650),
        ];
        for (wish, expected) in cases {
            let mut clock = LeaderClock::new_at(Millis(0), Instant::now());
            advance(Duration::from_millis(1_600)).await;
            assert_eq!(slew_towards(&mut clock, wish), Millis(expected), "towards {wish:?}");
        }
        // Frequent updates lose nothing to rounding.
        let mut clock = LeaderClock::new_at(Millis(0), Instant::now());
        for _ in 0..10_000 {
            advance(Duration::from_micros(100)).await;
            slew_towards(&mut clock, Some(i64::MAX));
        }
        assert!((1_061..=1_063).contains(&clock.now().0), "{:?}", clock.now());
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_clock_stays_near_the_leader_clock() {
        // At its slowest, at its fastest, and with messages that take from 1 to 40 ms.
        for rate in [15, 16, 17] {
            let mut clock = LeaderClock::new_at(Millis(0), Instant::now());
            for count in 1..1_000 {
                let (late, shown) = (1 + count * 7 % 40, count * 256 * rate / 16);
                advance(Duration::from_millis(256)).await;
                clock.observe(Millis(shown - late));
                let behind = shown - clock.now().0;
                assert!(
                    (0..=40).contains(&behind),
                    "at {rate}/16, {behind} ms behind after {count} timestamps"
                );
            }
        }
    }
}
