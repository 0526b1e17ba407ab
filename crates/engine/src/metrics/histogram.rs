//! A copy of a latency histogram.

use std::time::Duration;

use quorate_storage::LatencyHistogram;
use serde::{Deserialize, Serialize};

/// A latency distribution. Bucket `i` holds the observations below `16 << i` microseconds that no earlier bucket holds;
/// the last bucket has no upper bound.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Histogram {
    /// The observations in each bucket, not cumulative. Trailing empty buckets are omitted.
    pub counts: Vec<u64>,
    /// The sum of all observations, in microseconds.
    pub sum_us: u64,
}

impl Histogram {
    /// Returns the upper bound of each bucket, `None` for the last, and the observations in it.
    pub fn buckets(&self) -> impl Iterator<Item = (Option<Duration>, u64)> + '_ {
        (0..LatencyHistogram::BUCKETS).map(|index| (LatencyHistogram::bound(index), self.at(index)))
    }

    /// Returns the number of observations.
    pub fn count(&self) -> u64 {
        self.counts.iter().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// Returns the mean, or `None` without observations.
    pub fn mean(&self) -> Option<Duration> {
        self.sum_us.checked_div(self.count()).map(Duration::from_micros)
    }

    /// Estimates a quantile between 0 and 1 by linear interpolation, like Prometheus' `histogram_quantile`. Returns
    /// `None` without observations.
    pub fn quantile(&self, quantile: f64) -> Option<Duration> {
        let rank = quantile.clamp(0.0, 1.0) * self.count() as f64;
        let (mut lower, mut below) = (Duration::ZERO, 0.0);
        for (bound, count) in self.buckets() {
            let (upper, count) = (bound.unwrap_or(lower), count as f64);
            if count > 0.0 && below + count >= rank {
                return Some(lower + (upper - lower).mul_f64(((rank - below) / count).clamp(0.0, 1.0)));
            }
            (lower, below) = (upper, below + count);
        }
        None
    }

    /// Returns the observations that were added after `earlier` was copied.
    #[must_use]
    pub fn since(&self, earlier: &Histogram) -> Histogram {
        self.combine(earlier, u64::saturating_sub)
    }

    /// Returns the observations of both histograms.
    #[must_use]
    pub fn plus(&self, other: &Histogram) -> Histogram {
        self.combine(other, u64::saturating_add)
    }

    pub(crate) fn of(live: &LatencyHistogram) -> Histogram {
        let sum_us = u64::try_from(live.total().as_micros()).unwrap_or(u64::MAX);
        Histogram::trimmed(live.buckets().map(|(_, count)| count).collect(), sum_us)
    }

    fn at(&self, index: usize) -> u64 {
        self.counts.get(index).copied().unwrap_or(0)
    }

    fn combine(&self, other: &Histogram, operation: fn(u64, u64) -> u64) -> Histogram {
        let counts = (0..LatencyHistogram::BUCKETS).map(|index| operation(self.at(index), other.at(index)));
        Histogram::trimmed(counts.collect(), operation(self.sum_us, other.sum_us))
    }

    fn trimmed(mut counts: Vec<u64>, sum_us: u64) -> Histogram {
        counts.truncate(counts.iter().rposition(|count| *count > 0).map_or(0, |last| last + 1));
        Histogram { counts, sum_us }
    }
}

impl FromIterator<Duration> for Histogram {
    fn from_iter<I: IntoIterator<Item = Duration>>(observations: I) -> Histogram {
        let live = LatencyHistogram::default();
        observations.into_iter().for_each(|time| live.record(time));
        Histogram::of(&live)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_micros(micros: &[u64]) -> Histogram {
        micros.iter().copied().map(Duration::from_micros).collect()
    }

    #[test]
    fn quantiles_interpolate_within_a_bucket() {
        let histogram = of_micros(&[40, 50, 600, 700]);
        let micros = |quantile| histogram.quantile(quantile).map(|time| time.as_micros());
        assert_eq!([0.0, 0.25, 0.5, 0.75, 1.0].map(micros), [32, 48, 64, 768, 1024].map(Some));
        assert_eq!(histogram.mean(), Some(Duration::from_micros(347)));
        assert_eq!((Histogram::default().quantile(0.5), Histogram::default().mean()), (None, None));
    }

    #[test]
    fn a_quantile_in_the_last_bucket_is_the_highest_bound() {
        assert_eq!(of_micros(&[60_000_000]).quantile(0.5), Some(Duration::from_micros(16 << 19)));
    }

    #[test]
    fn a_difference_holds_only_the_later_observations() {
        let (earlier, later) = (of_micros(&[20, 5000]), of_micros(&[100]));
        assert_eq!(earlier.plus(&later).since(&earlier), later);
        assert_eq!(later.since(&later), Histogram::default());
    }
}
