//! The time that commands tell, apart from the time that decides what exists.

use quorate_keyspace::Millis;

/// What time it is, to tell it or what follows from it: `TTL`, `OBJECT IDLETIME`, `XPENDING`, `TIME`.
///
/// The state's clock stands still between two entries of the log. This one goes on meanwhile, as the node that answers
/// sees it. So it may be past the expiry of a key that is still there, and it never decides whether one is: that is what
/// [`Read::now`](crate::Read::now) is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplyTime(Millis);

impl ReplyTime {
    /// What a node takes for the time, for a look at a state at `now`: it is never before that.
    pub fn new(time: Millis, now: Millis) -> ReplyTime {
        ReplyTime(time.max(now))
    }

    /// The time itself.
    pub fn time(self) -> Millis {
        self.0
    }

    /// Milliseconds until something ends that is still there: one at least.
    pub fn remaining(self, end: Millis) -> i64 {
        end.since(self.0).max(1)
    }

    /// Milliseconds since something was done.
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
            // What the node takes for the time, the state's clock, and what is left until 100.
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
