//! Key distributions and value sizes.

use std::str::FromStr;

use rand::distr::Alphanumeric;
use rand::{RngExt, SeedableRng};
use rand_xoshiro::SplitMix64;

/// Returns random stream `number` of the run with `seed`.
pub(crate) fn seeded(seed: u64, number: u64) -> SplitMix64 {
    SplitMix64::seed_from_u64(seed ^ number << 32)
}

/// The distribution of keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pattern {
    /// Uniform.
    Random,
    /// In order, with each connection starting at a different key.
    Sequential,
    /// Zipfian: a few hot keys.
    Zipf,
}

impl Pattern {
    /// All patterns, with their names and descriptions.
    pub const ALL: [(&'static str, &'static str, Pattern); 3] = [
        ("random", "Uniform distribution", Pattern::Random),
        ("sequential", "In order, with each connection starting at a different key", Pattern::Sequential),
        ("zipf", "Zipfian distribution: a few hot keys (exponent 0.99, as in YCSB)", Pattern::Zipf),
    ];
}

/// The keys of a run.
#[derive(Debug, Clone)]
pub(crate) struct Keys {
    pub(crate) prefix: String,
    pub(crate) count: u64,
    pub(crate) pattern: Pattern,
    /// The normalisation constant of the Zipfian distribution.
    zeta: f64,
}

/// Zipf's exponent.
const THETA: f64 = 0.99;
/// Digits of a key's number.
pub(crate) const KEY_DIGITS: usize = 12;

impl Keys {
    pub(crate) fn new(prefix: String, count: u64, pattern: Pattern) -> Self {
        let zeta = if pattern == Pattern::Zipf { zeta(count) } else { 0.0 };
        Self { prefix, count, pattern, zeta }
    }

    /// Returns the number of the next key. `turn` is the connection's position in the sequential pattern.
    pub(crate) fn pick(&self, rng: &mut SplitMix64, turn: u64) -> u64 {
        match self.pattern {
            Pattern::Random => rng.random_range(0..self.count),
            Pattern::Sequential => turn % self.count,
            Pattern::Zipf => self.zipf(rng.random()),
        }
    }

    /// Gray et al., "Quickly generating billion-record synthetic databases", 1994, section 3.2.
    fn zipf(&self, uniform: f64) -> u64 {
        let n = self.count as f64;
        let scaled = uniform * self.zeta;
        if scaled < 1.0 {
            return 0;
        }
        if scaled < 1.0 + 0.5_f64.powf(THETA) {
            return 1.min(self.count - 1);
        }
        let eta = (1.0 - (2.0 / n).powf(1.0 - THETA)) / (1.0 - zeta(2.min(self.count)) / self.zeta);
        let rank = n * (eta * uniform - eta + 1.0).powf(1.0 / (1.0 - THETA));
        (rank as u64).min(self.count - 1)
    }
}

/// Returns the sum of 1/i^θ for i up to n, approximated by an integral beyond the first million terms.
fn zeta(n: u64) -> f64 {
    let exact = n.min(1_000_000);
    let sum: f64 = (1..=exact).map(|i| (i as f64).powf(-THETA)).sum();
    let area = |x: f64| x.powf(1.0 - THETA) / (1.0 - THETA);
    sum + area(n as f64) - area(exact as f64)
}

/// The distribution of value sizes: `128` (fixed), `10-1000` (uniform), or `100:9,10000:1` (weighted).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sizes(Vec<(u64, usize, usize)>);

/// The longest value, in bytes.
const VALUE_BYTES_MAX: usize = 64 << 20;

/// Why a distribution of sizes is invalid.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
#[non_exhaustive]
pub enum SizesError {
    #[error("invalid size '{0}': expected 0 to {VALUE_BYTES_MAX} bytes")]
    Size(String),
    #[error("invalid weight '{0}': expected a positive integer")]
    Weight(String),
    #[error("invalid size range '{0}': expected MIN-MAX with MIN at most MAX, and a weight above 0")]
    Range(String),
}

impl FromStr for Sizes {
    type Err = SizesError;

    fn from_str(text: &str) -> Result<Self, SizesError> {
        let number = |text: &str| match text.parse::<usize>() {
            Ok(bytes) if bytes <= VALUE_BYTES_MAX => Ok(bytes),
            _ => Err(SizesError::Size(text.to_owned())),
        };
        let (mut sizes, mut sum) = (Vec::new(), 0);
        for part in text.split(',').map(str::trim) {
            let (range, weight) = part.split_once(':').unwrap_or((part, "1"));
            let weight: u32 = weight.parse().map_err(|_| SizesError::Weight(weight.to_owned()))?;
            let (from, to) = range.split_once('-').unwrap_or((range, range));
            let (from, to) = (number(from)?, number(to)?);
            if from > to || weight == 0 {
                return Err(SizesError::Range(part.to_owned()));
            }
            sum += u64::from(weight);
            sizes.push((sum, from, to));
        }
        Ok(Self(sizes))
    }
}

impl Sizes {
    /// Returns the largest size.
    pub(crate) fn max(&self) -> usize {
        self.0.iter().map(|(_, _, to)| *to).max().unwrap_or(0)
    }

    pub(crate) fn pick(&self, rng: &mut SplitMix64) -> usize {
        let [(_, from, to)] = self.0[..] else {
            let sum = self.0.last().map_or(1, |(sum, _, _)| *sum);
            let at = rng.random_range(0..sum);
            let (_, from, to) = self.0[self.0.partition_point(|(sum, _, _)| *sum <= at)];
            return rng.random_range(from..=to);
        };
        if from == to { from } else { rng.random_range(from..=to) }
    }
}

/// Returns random printable bytes that values are sliced from.
pub(crate) fn filler(bytes: usize, seed: u64) -> Vec<u8> {
    seeded(seed, 0).sample_iter(Alphanumeric).take(bytes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_parsed_and_picked() {
        let mut rng = seeded(1, 1);
        let fixed: Sizes = "128".parse().expect("a size");
        assert_eq!((fixed.pick(&mut rng), fixed.max()), (128, 128));
        let mixed: Sizes = "10-20:3,5000:1".parse().expect("sizes");
        let picked: Vec<_> = (0..4000).map(|_| mixed.pick(&mut rng)).collect();
        assert!(picked.iter().all(|size| (10..=20).contains(size) || *size == 5000));
        let large = picked.iter().filter(|size| **size == 5000).count();
        assert!((800..1200).contains(&large), "{large}");
        for wrong in ["", "x", "5-1", "5:0", "99999999999", "1:x"] {
            assert!(wrong.parse::<Sizes>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn keys_stay_in_their_space_and_follow_their_pattern() {
        let mut rng = seeded(7, 0);
        for (pattern, count) in [(Pattern::Random, 10), (Pattern::Zipf, 1), (Pattern::Zipf, 1000)] {
            let keys = Keys::new("k".into(), count, pattern);
            assert!((0..2000).all(|turn| keys.pick(&mut rng, turn) < count));
        }
        let zipf = Keys::new("k".into(), 1000, Pattern::Zipf);
        let first = (0..10_000).filter(|turn| zipf.pick(&mut rng, *turn) < 10).count();
        assert!((3000..5000).contains(&first), "ten of a thousand keys take {first} of 10,000 picks");
        let all = Keys::new("k".into(), 3, Pattern::Sequential);
        assert_eq!((5..9).map(|turn| all.pick(&mut rng, turn)).collect::<Vec<_>>(), [2, 0, 1, 2]);
    }
}
