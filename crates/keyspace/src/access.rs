//! LRU and LFU access tracking, for eviction, `OBJECT IDLETIME` and `OBJECT FREQ`.
//!
//! Each entry has a 32-bit access field, which is part of the replicated state. It holds a time or a frequency,
//! depending on the eviction policy. As in Redis, a policy change reinterprets the old bits until the key is accessed
//! again.
//!
//! ```text
//! time      := seconds of cluster time since the Unix epoch, modulo 2^32
//! frequency := 0 (8 bits)  minutes of cluster time, modulo 2^16  counter (8 bits)
//! ```
//!
//! The counter is logarithmic: an access increments it with a probability that falls as the counter grows. It decays by
//! one for each idle period. The caller supplies the random number.

use crate::Millis;

/// The current time and the mode in which key accesses are recorded and interpreted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessClock {
    /// LRU: the time in seconds.
    Time(u32),
    /// LFU.
    Frequency {
        /// The time in minutes.
        minutes: u16,
        /// The larger it is, the more accesses it takes to increment a counter (`lfu-log-factor`).
        log_factor: u32,
        /// Idle minutes after which a counter decays by one; 0 disables decay (`lfu-decay-time`).
        decay_minutes: u32,
    },
}

/// The counter of a new key, so that it is not evicted first.
const INITIAL_COUNTER: u8 = 5;

impl AccessClock {
    /// Returns an LRU clock.
    pub fn time(now: Millis) -> AccessClock {
        AccessClock::Time(seconds(now))
    }

    /// Returns an LFU clock.
    pub fn frequency(now: Millis, log_factor: u32, decay_minutes: u32) -> AccessClock {
        AccessClock::Frequency { minutes: (seconds(now) / 60) as u16, log_factor, decay_minutes }
    }

    /// Returns the access field of a new key.
    pub(crate) fn initial(self) -> u32 {
        match self {
            AccessClock::Time(seconds) => seconds,
            AccessClock::Frequency { minutes, .. } => pack_lfu(minutes, INITIAL_COUNTER),
        }
    }

    /// Returns the access field after one more access. `random` is a pseudo-random number.
    pub(crate) fn after_access(self, before: u32, random: u64) -> u32 {
        match self {
            AccessClock::Time(seconds) => seconds,
            AccessClock::Frequency { minutes, log_factor, .. } => {
                let counter = self.counter(before);
                let above = u64::from(counter.saturating_sub(INITIAL_COUNTER));
                let raised = random.is_multiple_of(above * u64::from(log_factor) + 1);
                pack_lfu(minutes, counter.saturating_add(u8::from(raised)))
            }
        }
    }

    /// Returns the access field of a key with this idle time (RESTORE IDLETIME).
    pub fn idle_for(self, idle_seconds: u32) -> u32 {
        match self {
            AccessClock::Time(seconds) => seconds.wrapping_sub(idle_seconds),
            AccessClock::Frequency { .. } => self.initial(),
        }
    }

    /// Returns the access field of a key with this counter (RESTORE FREQ).
    pub fn with_counter(self, counter: u8) -> u32 {
        match self {
            AccessClock::Time(seconds) => seconds,
            AccessClock::Frequency { minutes, .. } => pack_lfu(minutes, counter),
        }
    }

    /// Seconds since a key was used (OBJECT IDLETIME).
    pub fn idle_seconds(self, accessed: u32) -> u32 {
        match self {
            // An access time ahead of the clock, as after a snapshot, must not wrap around to a huge idle time.
            AccessClock::Time(seconds) => {
                let idle = seconds.wrapping_sub(accessed);
                if idle > u32::MAX / 2 { 0 } else { idle }
            }
            AccessClock::Frequency { .. } => 0,
        }
    }

    /// Returns a key's counter after decay (OBJECT FREQ).
    pub fn counter(self, accessed: u32) -> u8 {
        let AccessClock::Frequency { minutes, decay_minutes, .. } = self else { return INITIAL_COUNTER };
        let elapsed = u32::from(minutes.wrapping_sub((accessed >> 8) as u16));
        let periods = elapsed.checked_div(decay_minutes).unwrap_or(0);
        (accessed as u8).saturating_sub(u8::try_from(periods).unwrap_or(u8::MAX))
    }

    /// Whether recording another access now could change the access field.
    pub fn needs_update(self, accessed: u32) -> bool {
        match self {
            AccessClock::Time(seconds) => accessed != seconds,
            AccessClock::Frequency { .. } => true,
        }
    }

    /// Returns the eviction score: keys with a larger one are evicted first.
    pub fn staleness(self, accessed: u32) -> u32 {
        match self {
            AccessClock::Time(_) => self.idle_seconds(accessed),
            AccessClock::Frequency { .. } => u32::from(u8::MAX - self.counter(accessed)),
        }
    }
}

impl Default for AccessClock {
    fn default() -> AccessClock {
        AccessClock::Time(0)
    }
}

fn seconds(now: Millis) -> u32 {
    (now.0 / 1000) as u32
}

fn pack_lfu(minutes: u16, counter: u8) -> u32 {
    u32::from(minutes) << 8 | u32::from(counter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_is_the_time_since_the_last_use() {
        let then = AccessClock::time(Millis(50_000)).initial();
        let now = AccessClock::time(Millis(62_999));
        assert_eq!(now.idle_seconds(then), 12);
        assert_eq!(now.idle_seconds(now.after_access(then, 1)), 0);
        assert_eq!(now.idle_seconds(now.idle_for(40)), 40);
        assert_eq!(AccessClock::time(Millis(40_000)).idle_seconds(then), 0, "a use in the future is one now");
    }

    #[test]
    fn lfu_counter_grows_logarithmically_and_decays() {
        let clock = AccessClock::frequency(Millis(600_000), 10, 1);
        let mut accessed = clock.initial();
        assert_eq!(clock.counter(accessed), 5);
        accessed = clock.after_access(accessed, 17);
        assert_eq!(clock.counter(accessed), 6, "the first use always counts");
        assert_eq!(clock.after_access(accessed, 12), accessed, "one in eleven");
        assert_eq!(clock.counter(clock.after_access(accessed, 22)), 7);
        let top = clock.with_counter(255);
        assert_eq!(clock.counter(clock.after_access(top, 0)), 255);
        let later = AccessClock::frequency(Millis(600_000 + 7 * 60_000), 10, 1);
        assert_eq!(later.counter(top), 248);
        assert_eq!(later.counter(accessed), 0);
        assert_eq!(AccessClock::frequency(Millis(6_000_000), 10, 0).counter(top), 255, "no decay");
    }
}
