//! The leader's heartbeat interval, and the check that round trips fit into the election timeout.

use std::time::Duration;

use crate::RaftOptions;

/// Heartbeats of an idle leader per election timeout.
const IDLE_HEARTBEATS: u32 = 4;
/// Consecutive round trips on the other side of the limit after which the state flips.
const SAMPLES: u32 = 16;

/// Returns the heartbeat interval. `idle_for` is the time since the last write, and `since_quorum_ack` the age of the
/// last heartbeat that a quorum acknowledged, which a single voter does not have.
pub(crate) fn interval(
    options: &RaftOptions,
    idle_for: Duration,
    since_quorum_ack: Option<Duration>,
) -> Duration {
    let idle = options.heartbeat.max(options.election_max / IDLE_HEARTBEATS);
    let is_acknowledged = since_quorum_ack.is_none_or(|since| since < idle + options.heartbeat);
    if idle_for >= options.election_max && is_acknowledged { idle } else { options.heartbeat }
}

/// Detects that the round trip to a peer stays too long for the election timeout.
#[derive(Debug, Default)]
pub(crate) struct RoundTrips {
    is_slow: bool,
    /// Consecutive samples that contradict `is_slow`.
    contrary: u32,
}

impl RoundTrips {
    /// Returns the new value of `is_slow`, if this sample changes it.
    pub(crate) fn sample(&mut self, round_trip: Duration, options: &RaftOptions) -> Option<bool> {
        // The leader takes writes while a quorum has confirmed it within the election timeout. A confirmation is up to two
        // round trips and one heartbeat interval old before the next one arrives.
        let is_slow = round_trip * 2 + options.heartbeat > options.election_max;
        self.contrary = if is_slow == self.is_slow { 0 } else { self.contrary + 1 };
        (self.contrary == SAMPLES).then(|| {
            *self = Self { is_slow, contrary: 0 };
            is_slow
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_are_rare_only_while_nothing_is_written_and_none_is_lost() {
        let millis = Duration::from_millis;
        // The configured interval, the idle time, the age of the last acknowledgement, and the expected interval.
        let cases = [
            (50, 0, Some(50), 50),
            (50, 499, Some(50), 50),
            (50, 500, Some(50), 125),
            (50, 9_000, Some(125), 125),
            (50, 9_000, Some(250), 50),
            (50, 9_000, None, 125),
            (150, 9_000, Some(150), 150),
        ];
        for (heartbeat, still, since_ack, expected) in cases {
            let options = RaftOptions { heartbeat: millis(heartbeat), ..RaftOptions::default() };
            let found = interval(&options, millis(still), since_ack.map(millis));
            assert_eq!(found, millis(expected), "{heartbeat} {still} {since_ack:?}");
        }
    }

    #[test]
    fn only_a_lasting_round_trip_beyond_the_limit_is_reported_and_only_once() {
        let (mut round_trips, options) = (RoundTrips::default(), RaftOptions::default());
        let mut reports = |millis, count| -> Vec<bool> {
            (0..count).filter_map(|_| round_trips.sample(Duration::from_millis(millis), &options)).collect()
        };
        assert_eq!(reports(205, 100), [false; 0]);
        assert_eq!(reports(900, SAMPLES - 1), [false; 0]);
        assert_eq!(reports(1, 1), [false; 0]);
        assert_eq!(reports(250, 100), [true]);
        assert_eq!(reports(1, 100), [false]);
    }
}
