//! Tracks whether apply is paused at the memory limit (`apply::memory_gate`).
//!
//! A slow snapshot causes many short waits instead of one long one. So this is a leaky bucket: it fills while apply
//! waits and drains while it does not. Apply counts as paused once it has mostly waited for a while.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Apply counts as paused from this level on.
const PAUSED_MIN: Duration = Duration::from_secs(2);
/// The highest level, so that the state outlasts a pause by at most a second.
const LEVEL_MAX: Duration = Duration::from_secs(3);

/// The recent waits of apply.
#[derive(Debug, Default)]
pub(crate) struct ApplyPauses(Mutex<Bucket>);

#[derive(Debug, Default)]
struct Bucket {
    waits: usize,
    level: Duration,
    updated: Option<Instant>,
}

/// Counts apply as waiting until it is dropped.
pub(crate) struct Waiting<'a>(&'a ApplyPauses);

impl ApplyPauses {
    pub(crate) fn begin(&self) -> Waiting<'_> {
        self.0.lock().update(Instant::now()).waits += 1;
        Waiting(self)
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.0.lock().is_paused(Instant::now())
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.0.lock().update(Instant::now()).waits -= 1;
    }
}

impl Bucket {
    fn update(&mut self, now: Instant) -> &mut Bucket {
        let passed = now.saturating_duration_since(self.updated.replace(now).unwrap_or(now));
        self.level = if self.waits > 0 {
            (self.level + passed).min(LEVEL_MAX)
        } else {
            self.level.saturating_sub(passed)
        };
        self
    }

    fn is_paused(&mut self, now: Instant) -> bool {
        self.update(now).level >= PAUSED_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the tenths of a second, within a minute, after which apply counts as paused.
    fn paused(is_waiting: fn(u32) -> bool) -> Vec<u32> {
        let (mut bucket, start) = (Bucket::default(), Instant::now());
        let at = |tenth| start + Duration::from_millis(100) * tenth;
        let step = |tenth: &u32| {
            bucket.update(at(*tenth)).waits = is_waiting(*tenth).into();
            bucket.is_paused(at(tenth + 1))
        };
        (0..600).filter(step).collect()
    }

    #[test]
    fn a_long_wait_is_a_pause_until_a_second_after_its_end() {
        assert_eq!(paused(|tenth| tenth < 300), Vec::from_iter(19..310));
    }

    #[test]
    fn short_waits_are_a_pause_only_if_they_take_most_of_the_time() {
        assert_eq!(paused(|tenth| tenth < 19), [0; 0]);
        assert_eq!(paused(|tenth| tenth % 20 < 10), [0; 0]);
        assert_eq!(paused(|tenth| tenth % 5 > 0).first(), Some(&32));
    }
}
