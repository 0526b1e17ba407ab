//! Adaptive failure detector for the leader.
//!
//! Heartbeats are sent at a fixed interval, and arrive late on busy hosts or links. Each follower measures the gaps
//! between them and scales its timeout accordingly. The timeout doubles if the previous leader was short-lived: a host
//! that stalls now and then is more likely than two that died.
//!
//! A suspected leader triggers a fast election. Raft's own election timeout is unchanged and remains the fallback.
//!
//! Invariant: a leader that sent a message within [`RaftOptions::election_max`] is never suspected.

use std::time::{Duration, Instant};

use quorate_storage::Vote;

use crate::RaftOptions;

/// The timeout is this multiple of the longest recent gap.
const GAP_FACTOR: u32 = 2;
/// A gap decays to about a third after this many heartbeats.
const GAP_DECAY_HEARTBEATS: u32 = 256;
/// A leader is stable after this many election timeouts: ten minutes by default.
const STABLE_FACTOR: u32 = 1200;

#[derive(Debug, Default)]
pub(crate) struct FailureDetector {
    /// The sender of the last heartbeat, and when its first one arrived.
    leader: Option<(Vote, Instant)>,
    last_heartbeat: Option<Instant>,
    last_message: Option<Instant>,
    /// The longest gap between two heartbeats, decayed with each later one.
    gap: Duration,
    /// The previous leader was short-lived.
    is_unstable: bool,
}

impl FailureDetector {
    /// Records a heartbeat of this leader.
    pub(crate) fn heartbeat(&mut self, leader: Vote, now: Instant, options: &RaftOptions) {
        match self.leader {
            Some((known, _)) if known == leader => {
                let gap = self.last_heartbeat.map_or(Duration::ZERO, |last| now - last);
                // Longer gaps are left to Raft's election timeout.
                self.gap = gap.min(options.election_max).max(self.gap - self.gap / GAP_DECAY_HEARTBEATS);
            }
            known => {
                self.is_unstable =
                    known.is_some_and(|(_, since)| now - since < options.election_max * STABLE_FACTOR);
                self.leader = Some((leader, now));
            }
        }
        (self.last_heartbeat, self.last_message) = (Some(now), Some(now));
    }

    /// Records any other message that only a leader sends.
    pub(crate) fn message(&mut self, now: Instant) {
        self.last_message = Some(now);
    }

    pub(crate) fn last_heartbeat(&self) -> Option<Instant> {
        self.last_heartbeat
    }

    pub(crate) fn last_message(&self) -> Option<Instant> {
        self.last_message
    }

    /// Returns when this leader is suspected unless it sends more; `None` if the last heartbeat was not its own.
    pub(crate) fn deadline(&self, leader: Vote, options: &RaftOptions) -> Option<Instant> {
        self.leader.filter(|(known, _)| *known == leader)?;
        let timeout = options.election_max.max(self.gap * GAP_FACTOR);
        Some(self.last_message? + if self.is_unstable { timeout * 2 } else { timeout })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::leader;

    /// Sends heartbeats after these gaps, and returns the resulting timeout in milliseconds.
    fn timeout_after(detector: &mut FailureDetector, term: u64, gaps_ms: &[u64]) -> u128 {
        let (mut now, options) =
            (detector.last_heartbeat.unwrap_or_else(Instant::now), RaftOptions::default());
        for gap in gaps_ms {
            now += Duration::from_millis(*gap);
            detector.heartbeat(leader(term), now, &options);
        }
        (detector.deadline(leader(term), &options).expect("it sent heartbeats") - now).as_millis()
    }

    #[test]
    fn late_heartbeats_raise_the_timeout_temporarily() {
        let (mut detector, options) = (FailureDetector::default(), RaftOptions::default());
        assert_eq!(detector.deadline(leader(1), &options), None, "no heartbeat yet");
        assert_eq!(timeout_after(&mut detector, 1, &[50; 10]), 500);
        assert_eq!(timeout_after(&mut detector, 1, &[400]), 800);
        assert_eq!(timeout_after(&mut detector, 1, &[50; 400]), 500);
        assert_eq!(timeout_after(&mut detector, 1, &[3_600_000]), 1000, "gaps are capped");
        assert_eq!(detector.deadline(leader(2), &options), None, "another leader sent the heartbeats");
    }

    #[test]
    fn a_short_lived_leader_doubles_the_timeout_for_its_successor() {
        let mut detector = FailureDetector::default();
        assert_eq!(timeout_after(&mut detector, 1, &[50, 50]), 500);
        assert_eq!(timeout_after(&mut detector, 2, &[60_000, 50]), 1000);
        timeout_after(&mut detector, 2, &[50; 12_000]);
        assert_eq!(timeout_after(&mut detector, 3, &[50, 50]), 500, "the previous leader was stable");
    }

    #[test]
    fn any_message_postpones_the_deadline() {
        let (mut detector, now, options) =
            (FailureDetector::default(), Instant::now(), RaftOptions::default());
        detector.heartbeat(leader(1), now, &options);
        detector.message(now + options.election_max / 2);
        assert_eq!(detector.deadline(leader(1), &options), Some(now + options.election_max * 3 / 2));
    }
}
