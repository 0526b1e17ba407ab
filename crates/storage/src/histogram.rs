//! The lock-free latency histogram of all layers of a node.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// A histogram with power-of-two buckets. Bucket `i` counts times below `16 << i` microseconds, and the last bucket
/// counts all longer ones.
#[derive(Debug, Default)]
pub struct LatencyHistogram {
    buckets: [AtomicU64; LatencyHistogram::BUCKETS],
    total_us: AtomicU64,
}

impl LatencyHistogram {
    /// The number of buckets. The highest bound is about 8 s.
    pub const BUCKETS: usize = 21;

    /// Returns the upper bound of a bucket, or `None` for the last.
    #[must_use]
    pub fn bound(index: usize) -> Option<Duration> {
        (index + 1 < Self::BUCKETS).then(|| Duration::from_micros(16 << index))
    }

    /// Records one observation.
    pub fn record(&self, time: Duration) {
        self.record_many(time, 1);
    }

    /// Records `count` equal observations.
    pub fn record_many(&self, time: Duration, count: u64) {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let index = (u64::BITS - (micros / 16).leading_zeros()) as usize;
        if let Some(bucket) = self.buckets.get(index.min(Self::BUCKETS - 1)) {
            bucket.fetch_add(count, Relaxed);
        }
        self.total_us.fetch_add(micros.saturating_mul(count), Relaxed);
    }

    /// Returns the upper bound of each bucket, and the observations in it.
    pub fn buckets(&self) -> impl Iterator<Item = (Option<Duration>, u64)> + '_ {
        self.buckets.iter().enumerate().map(|(index, count)| (Self::bound(index), count.load(Relaxed)))
    }

    /// Returns the number of observations.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.load(Relaxed)).sum()
    }

    /// Returns the sum of all observations.
    #[must_use]
    pub fn total(&self) -> Duration {
        Duration::from_micros(self.total_us.load(Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_counted_in_the_bucket_that_bounds_it() {
        let histogram = LatencyHistogram::default();
        for micros in [0, 15, 16, 31, 1_000_000_000] {
            histogram.record(Duration::from_micros(micros));
        }
        histogram.record_many(Duration::from_micros(32), 3);
        let counts: Vec<u64> = histogram.buckets().map(|(_, count)| count).collect();
        assert_eq!(counts[..3], [2, 2, 3]);
        assert_eq!(counts[LatencyHistogram::BUCKETS - 1], 1);
        assert_eq!((histogram.count(), histogram.total().as_micros()), (8, 1_000_000_158));
        assert_eq!(histogram.buckets().next().unwrap().0, Some(Duration::from_micros(16)));
    }
}
