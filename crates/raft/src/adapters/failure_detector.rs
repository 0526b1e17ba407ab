//! How long this node has heard nothing of its leader, and from when on it takes that for silence.
//!
//! Heartbeats come at a fixed interval, and later where hosts or lines are busy. So each follower measures the pauses
//! between them, and is as patient as they ask for. It is twice as patient with a leader whose predecessor did not last: then
//! it is more likely that a host stands still now and then than that two have died.
//!
//! What it leaves to others: what follows from silence (`raft/fast_election.rs`), and Raft's own timeouts, which stay as they
//! are and end any wait.
//!
//! Invariant: nobody is taken for silent who was heard of within [`RaftOptions::election_max`].
//!
//! Called by: the peer service (`beat`, `message`), the tasks that look after heartbeats and the leader.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_storage::Vote;
use tokio::time::{Instant, sleep_until};

use crate::RaftOptions;

/// Silence is so many times the longest pause of late.
const GAP_FACTOR: u32 = 2;
/// After so many heartbeats a pause counts for about a third of what it was.
const GAP_DECAY_HEARTBEATS: u32 = 256;
/// A leader that is heard for less than so many times the longest election timeout did not last: ten minutes by default.
const STABLE_FACTOR: u32 = 1200;

#[derive(Debug, Default)]
pub(crate) struct FailureDetector(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The leader that was heard last, and since when.
    leader: Option<(Vote, Instant)>,
    /// Its last heartbeat.
    last_heartbeat: Option<Instant>,
    /// The last message of any kind.
    last_message: Option<Instant>,
    /// The longest pause between two heartbeats, and less with each that came since.
    gap: Duration,
    /// The leader before this one did not last.
    is_unstable: bool,
}

impl State {
    fn timeout(&self, options: &RaftOptions) -> Duration {
        let patience = options.election_max.max(self.gap * GAP_FACTOR);
        if self.is_unstable { patience * 2 } else { patience }
    }
}

impl FailureDetector {
    /// A heartbeat of this leader has arrived.
    pub(crate) fn heartbeat(&self, leader: Vote, options: &RaftOptions) {
        let (now, mut state) = (Instant::now(), self.0.lock());
        match state.leader {
            Some((known, _)) if known == leader => {
                let pause = state.last_heartbeat.map_or(Duration::ZERO, |beat| now - beat);
                // Longer ones are for Raft's own timeouts.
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

    /// Something else has arrived that only a leader sends.
    pub(crate) fn message(&self) {
        self.0.lock().last_message = Some(Instant::now());
    }

    /// When the last heartbeat arrived.
    pub(crate) fn last_heartbeat(&self) -> Option<Instant> {
        self.0.lock().last_heartbeat
    }

    /// When this leader is silent if nothing more comes from it. Nothing if it is not the one that was heard last.
    pub(crate) fn deadline(&self, leader: Vote, options: &RaftOptions) -> Option<Instant> {
        let state = self.0.lock();
        let is_heard = state.leader.is_some_and(|(known, _)| known == leader);
        state.last_message.filter(|_| is_heard).map(|last| last + state.timeout(options))
    }

    /// Resolves when this leader is silent; never if it is not the one that was heard last.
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

    /// How long it waits for a leader that falls silent now.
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
        assert_eq!(hearing.deadline(leader(1), &options), None, "nobody was heard");
        heartbeats(&hearing, 1, &[50; 10], &options).await;
        assert_eq!(time_left(&hearing, 1, &options), options.election_max);
        heartbeats(&hearing, 1, &[400], &options).await;
        assert_eq!(time_left(&hearing, 1, &options), Duration::from_millis(800));
        heartbeats(&hearing, 1, &[50; 400], &options).await;
        assert_eq!(time_left(&hearing, 1, &options), options.election_max);
        heartbeats(&hearing, 1, &[3_600_000], &options).await;
        assert_eq!(
            time_left(&hearing, 1, &options),
            options.election_max * 2,
            "an hour counts no more than that"
        );
        assert_eq!(hearing.deadline(leader(2), &options), None, "another one was heard");
    }

    #[tokio::test(start_paused = true)]
    async fn a_short_lived_leader_doubles_the_timeout_for_its_successor() {
        let (hearing, options) = (FailureDetector::default(), RaftOptions::default());
        heartbeats(&hearing, 1, &[50, 50], &options).await;
        assert_eq!(time_left(&hearing, 1, &options), options.election_max);
        // Where hosts stand still every minute, the next one is given more time.
        advance(Duration::from_secs(60)).await;
        heartbeats(&hearing, 2, &[50, 50], &options).await;
        assert_eq!(time_left(&hearing, 2, &options), options.election_max * 2);
        heartbeats(&hearing, 2, &[50; 12_000], &options).await;
        heartbeats(&hearing, 3, &[50, 50], &options).await;
        assert_eq!(time_left(&hearing, 3, &options), options.election_max, "the last one has lasted");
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
