//! Backoff between elections.
//!
//! An election needs three fsyncs in sequence: the candidate's vote, the voters' votes, and the winner's. If they take
//! longer than the election timeout, each election is interrupted by the next one. So after a node has saved a vote it
//! starts no election for a multiple of that fsync's latency, and for twice as long after each election that failed.
//! With fast disks the first backoff is shorter than the election timeout and has no effect.
//!
//! Invariant: the backoff only delays this node's own candidacy, by a bounded time after its vote is durable.
//!
//! Called by: the log store (`saving`, `saved`), the heartbeat task (`is_waiting`), whatever learns of a leader (`reset`).

use std::time::Duration;

use parking_lot::Mutex;
use quorate_mutations::Mutation;
use quorate_storage::Vote;
use tokio::time::Instant;

use crate::{RaftOptions, adapters::runtime};

/// The fsyncs that may remain of an election when this node's vote is durable: two, and one that was in progress.
const FSYNCS: u32 = 3;
/// The longest backoff before jitter, in election timeouts.
const BACKOFF_FACTOR_MAX: u32 = 8;
/// This many consecutive elections without a leader are logged, and again each time the number doubles.
const FAILURES_LOGGED: u32 = 2;

#[derive(Debug, Default)]
pub(crate) struct ElectionBackoff(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Terms in which this node has voted since it last knew a leader.
    elections: u32,
    term: u64,
    is_saving: bool,
    until: Option<Instant>,
    /// The first election after a start competes with the creation of files, and says little about the disk.
    has_had_leader: bool,
    is_slow_disk_logged: bool,
}

impl ElectionBackoff {
    /// A vote is about to be written.
    pub(crate) fn saving(&self) {
        self.0.lock().is_saving = true;
    }

    /// The vote is durable, after `latency`.
    pub(crate) fn saved(&self, vote: Vote, latency: Duration, options: &RaftOptions) {
        let mut state = self.0.lock();
        let is_new_election = !vote.committed && vote.leader.term > state.term;
        state.term = vote.leader.term;
        state.elections = state.elections.saturating_add(u32::from(is_new_election));
        let failures = state.elections.saturating_sub(1);
        let backoff = backoff(failures, latency, options);
        // Jitter of up to a half, so that one node's backoff ends first.
        let jitter = backoff * u32::from(runtime::draw_seed() as u8) / 512;
        (state.is_saving, state.until) = (false, Some(Instant::now() + backoff + jitter));

        let election = options.election_max;
        let is_slow = state.has_had_leader && latency > options.election_min;
        if is_slow && !state.is_slow_disk_logged {
            tracing::warn!(
                fsync = ?latency,
                ?election,
                "the disk is slow: the fsync of a vote took more than half of `election`, so failover takes longer; use a faster disk or raise `election`"
            );
        }
        state.is_slow_disk_logged = is_slow;
        if is_new_election && failures >= FAILURES_LOGGED && failures.is_power_of_two() {
            tracing::warn!(
                failures,
                fsync = ?latency,
                ?backoff,
                "elections keep failing; backing off. Check the fsync latency of the voters and the round trips between them"
            );
        }
    }

    /// There is a leader.
    pub(crate) fn reset(&self) {
        let mut state = self.0.lock();
        (state.elections, state.until, state.has_had_leader) = (0, None, true);
    }

    /// Whether this node must not start an election now.
    pub(crate) fn is_waiting(&self) -> bool {
        let state = self.0.lock();
        let is_waiting = state.is_saving || state.until.is_some_and(|until| Instant::now() < until);
        is_waiting && !Mutation::NoElectionBackoff.is_on()
    }
}

/// The backoff after a vote whose fsync took `latency`, when the elections before it have failed `failures` times.
fn backoff(failures: u32, latency: Duration, options: &RaftOptions) -> Duration {
    let exponential = match failures {
        0 => Duration::ZERO,
        _ => options.election_min.saturating_mul(2_u32.saturating_pow(failures)),
    };
    exponential.max(latency * FSYNCS).min(options.election_max * BACKOFF_FACTOR_MAX)
}

#[cfg(test)]
mod tests {
    use quorate_storage::LeaderId;
    use tokio::time::advance;

    use super::*;

    #[test]
    fn the_backoff_grows_with_failures_and_fsync_latency_up_to_a_limit() {
        let cases = [
            (0, 1, 3),
            (0, 300, 900),
            (1, 1, 500),
            (2, 1, 1000),
            (2, 1000, 3000),
            (99, 1, 4000),
            (0, 9000, 4000),
        ];
        for (failures, latency, expected) in cases {
            let found = backoff(failures, Duration::from_millis(latency), &RaftOptions::default());
            assert_eq!(found, Duration::from_millis(expected), "{failures} {latency}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_term_counts_once_and_a_leader_resets_the_backoff() {
        let (backoff, options) = (ElectionBackoff::default(), RaftOptions::default());
        let vote = |term, node| {
            backoff.saving();
            assert!(backoff.is_waiting(), "the vote is not durable yet");
            backoff.saved(
                Vote { leader: LeaderId { term, node }, committed: false },
                Duration::ZERO,
                &options,
            );
        };
        vote(1, 1);
        vote(1, 2);
        assert!(!backoff.is_waiting());
        vote(2, 1);
        advance(Duration::from_millis(499)).await;
        assert!(backoff.is_waiting());
        advance(Duration::from_millis(251)).await;
        assert!(!backoff.is_waiting());
        vote(3, 1);
        backoff.reset();
        assert!(!backoff.is_waiting());
        vote(4, 1);
        assert!(!backoff.is_waiting());
    }
}
