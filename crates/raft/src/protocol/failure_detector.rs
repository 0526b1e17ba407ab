//! Adaptive failure detector for the leader.
//!
//! Heartbeats are sent at a fixed interval, and arrive late on busy hosts or links. Each follower measures the gaps
//! between them and scales its timeout accordingly. The timeout doubles if the previous leader was short-lived: a host
//! that stalls now and then is more likely than two that died.
//!
//! A suspected leader triggers a fast election. Raft's own election timeout is unchanged and remains the fallback.
//!
//! Invariant: a leader that sent a message within [`RaftOptions::election_max`] is never suspected.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_storage::Vote;
use tokio::time::{Instant, sleep_until};

use crate::RaftOptions;

/// The timeout is this multiple of the longest recent gap.
const GAP_FACTOR: u32 = 2;
/// A gap decays to about a third after this many heartbeats.
const GAP_DECAY_HEARTBEATS: u32 = 256;
/// A leader is stable after this many election timeouts: ten minutes by default.
const STABLE_FACTOR: u32 = 1200;

#[derive(Debug, Default)]
pub(crate) struct FailureDetector(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The sender of the last heartbeat, and when its first one arrived.
    leader: Option<(Vote, Instant)>,
    last_heartbeat: Option<Instant>,
    last_message: Option<Instant>,
    /// The longest gap between two heartbeats, decayed with each later one.
    gap: Duration,
    /// The previous leader was short-lived.
    is_unstable: bool,
}

impl State {
    fn timeout(&self, options: &RaftOptions) -> Duration {
        let patience = options.election_max.max(self.gap * GAP_FACTOR);
        if self.is_unstable { patience * 2 } else { patience }
    }
}

impl FailureDetector {
    /// Records a heartbeat of this leader.
    pub(crate) fn heartbeat(&self, leader: Vote, options: &RaftOptions) {
        let (now, mut state) = (Instant::now(), self.0.lock());
        match state.leader {
            Some((known, _)) if known == leader => {
                let pause = state.last_heartbeat.map_or(Duration::ZERO, |beat| now - beat);
                // Longer gaps are left to Raft's election timeout.
                state.gap = pause.min(options.election_max).max(state.gap - state.gap / GAP_DECAY_HEARTBEATS);
            }
            known => {
                state.is_unstable =
                    known.is_some_and(|(_, since)| now - since < options.election_max * STABLE_FACTOR);
                state.leader = Some((leader, now));
            }
        }
        (state.last_heartbeat, state.last_message) = (Some(now), Some(now));
    }

    /// Records any other message that only a leader sends.
    pub(crate) fn message(&self) {
        self.0.lock().last_message = Some(Instant::now());
    }

    pub(crate) fn last_heartbeat(&self) -> Option<Instant> {
        self.0.lock().last_heartbeat
    }

    /// Returns when this leader is suspected unless it sends more; `None` if the last heartbeat was not its own.
    pub(crate) fn deadline(&self, leader: Vote, options: &RaftOptions) -> Option<Instant> {
        let state = self.0.lock();
        let is_heard = state.leader.is_some_and(|(known, _)| known == leader);
        state.last_message.filter(|_| is_heard).map(|last| last + state.timeout(options))
    }

    /// Waits until this leader is suspected; forever if the last heartbeat was not its own.
    pub(crate) async fn suspected(&self, leader: Vote, options: &RaftOptions) {
        while let Some(from) = self.deadline(leader, options) {
            if from <= Instant::now() {
                return;
            }
            sleep_until(from).await;
        }
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use quorate_storage::LeaderId;
    use tokio::time::advance;

    use super::*;

    fn leader(term: u64) -> Vote {
        Vote { leader: LeaderId { term, node: 1 }, committed: true }
    }

    /// Returns the time left until the leader of `term` is suspected.
    fn time_left(hearing: &FailureDetector, term: u64, options: &RaftOptions) -> Duration {
        hearing.deadline(leader(term), options).expect("it was heard") - Instant::now()
    }

    async fn heartbeats(hearing: &FailureDetector, term: u64, pauses_ms: &[u64], options: &RaftOptions) {
        for pause in pauses_ms {
            advance(Duration::from_millis(*pause)).await;
            hearing.heartbeat(leader(term), options);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn late_heartbeats_raise_the_timeout_temporarily() {
        let (hearing, options) = (FailureDetector::default(), RaftOptions::default());
        assert_eq!(hearing.deadline(leader(1), &options), None, "no heartbeat yet");
        heartbeats(&hearing, 1, &[50; 10], &options).await;
        assert_eq!(time_left(&hearing, 1, &options), options.election_max);
        heartbeats(&hearing, 1, &[400], &options).await;
        assert_eq!(time_left(&hearing, 1, &options), Duration::from_millis(800));
        heartbeats(&hearing, 1, &[50; 400], &options).await;
        assert_eq!(time_left(&hearing, 1, &options), options.election_max);
        heartbeats(&hearing, 1, &[3_600_000], &options).await;
        assert_eq!(time_left(&hearing, 1, &options), options.election_max * 2, "gaps are capped");
        assert_eq!(hearing.deadline(leader(2), &options), None, "another leader sent the heartbeats");
    }

    #[tokio::test(start_paused = true)]
    async fn a_short_lived_leader_doubles_the_timeout_for_its_successor() {
        let (hearing, options) = (FailureDetector::default(), RaftOptions::default());
        heartbeats(&hearing, 1, &[50, 50], &options).await;
        assert_eq!(time_left(&hearing, 1, &options), options.election_max);
        // Hosts may be stalling every minute, so the successor gets more time.
        advance(Duration::from_secs(60)).await;
        heartbeats(&hearing, 2, &[50, 50], &options).await;
        assert_eq!(time_left(&hearing, 2, &options), options.election_max * 2);
        heartbeats(&hearing, 2, &[50; 12_000], &options).await;
        heartbeats(&hearing, 3, &[50, 50], &options).await;
        assert_eq!(time_left(&hearing, 3, &options), options.election_max, "the previous leader was stable");
    }

    #[tokio::test(start_paused = true)]
    async fn any_message_postpones_the_deadline() {
        let (hearing, options) = (FailureDetector::default(), RaftOptions::default());
        heartbeats(&hearing, 1, &[50, 50], &options).await;
        let began = Instant::now();
        advance(options.election_max / 2).await;
        hearing.message();
        hearing.suspected(leader(1), &options).await;
        assert!(began.elapsed() >= options.election_max * 3 / 2);
    }
}
