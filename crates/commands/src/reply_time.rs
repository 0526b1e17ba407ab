//! The time that replies report, as opposed to the time that decides expiry.

use quorate_keyspace::Millis;

/// The current time for replies such as `TTL`, `OBJECT IDLETIME`, `XPENDING` and `TIME`.
///
/// The state's clock advances only with log entries. This time keeps running in between, as the replying node estimates
/// it. It can pass the expiry of a key that still exists, so only [`Read::now`](crate::Read::now) decides expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplyTime(Millis);

impl ReplyTime {
    /// Takes the node's estimate `time`, but no earlier than the state's time `now`.
    pub fn new(time: Millis, now: Millis) -> ReplyTime {
        ReplyTime(time.max(now))
    }

    /// The time itself.
    pub fn time(self) -> Millis {
        self.0
    }

    /// Returns the milliseconds until `end`. At least 1, because the key still exists.
    pub fn remaining(self, end: Millis) -> i64 {
        end.since(self.0).max(1)
    }

    /// Returns the milliseconds since `then`.
    pub fn since(self, then: Millis) -> i64 {
        self.0.since(then).max(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_existing_key_has_a_positive_ttl() {
        let cases = [
            // The node's time, the state's clock, and the time remaining until 100.
            (90, 80, 10),
            (70, 80, 20),
            (100, 80, 1),
            (500, 99, 1),
        ];
        for (time, now, left) in cases {
            assert_eq!(
                ReplyTime::new(Millis(time), Millis(now)).remaining(Millis(100)),
                left,
                "{time} {now}"
            );
        }
        assert_eq!(ReplyTime::new(Millis(5), Millis(0)).since(Millis(7)), 0);
    }
}
