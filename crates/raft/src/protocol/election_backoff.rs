//! Backoff between elections.
//!
//! An election needs three fsyncs in sequence: the candidate's vote, the voters' votes, and the winner's. If they take
//! longer than the election timeout, each election is interrupted by the next one. So after a node has saved a vote it
//! starts no election for a multiple of that fsync's latency, and for twice as long after each election that failed.
//! With fast disks the first backoff is shorter than the election timeout and has no effect. A
//! [forced election](super::doubt) needs more fsyncs, but only in its first attempt.
//!
//! A leader that transfers leadership takes the longest backoff. openraft would let it campaign after one election
//! timeout, and with a faster disk than the other voters it would win every time.
//!
//! Invariant: the backoff only delays this node's own candidacy, by a bounded time after its vote or its transfer.

use std::time::{Duration, Instant};

use quorate_mutations::Mutation;
use quorate_storage::Vote;

use crate::RaftOptions;

/// The fsyncs that may remain of an election when this node's vote is durable: two, and one that was in progress.
const FSYNCS: u32 = 3;
/// The longest backoff before jitter, in election timeouts.
const BACKOFF_FACTOR_MAX: u32 = 8;
/// This many consecutive elections without a leader are logged, and again each time the number doubles.
const FAILURES_LOGGED: u32 = 2;

#[derive(Debug, Default)]
pub(crate) struct ElectionBackoff {
    /// Terms in which this node has voted since it last knew a leader.
    elections: u32,
    term: u64,
    is_saving: bool,
    until: Option<Instant>,
    /// The term in which this node has begun a leadership transfer, and the end of that backoff.
    transfer: Option<(u64, Instant)>,
    /// The first election after a start competes with the creation of files, and says little about the disk.
    has_had_leader: bool,
    is_slow_disk_logged: bool,
}

/// The warnings to log after a vote.
#[derive(Debug)]
pub(crate) struct Warnings {
    pub(crate) slow_disk: bool,
    /// The number of consecutive failed elections, and the resulting backoff.
    pub(crate) failures: Option<(u32, Duration)>,
}

impl ElectionBackoff {
    /// Records that a vote is about to be written.
    pub(crate) fn saving(&mut self) {
        self.is_saving = true;
    }

    /// Starts the backoff for a vote whose fsync took `latency`.
    pub(crate) fn saved(
        &mut self,
        vote: Vote,
        latency: Duration,
        random: u8,
        now: Instant,
        options: &RaftOptions,
    ) -> Warnings {
        let is_new_election = !vote.committed && vote.leader.term > self.term;
        self.term = vote.leader.term;
        self.elections = self.elections.saturating_add(u32::from(is_new_election));
        let failures = self.elections.saturating_sub(1);
        let backoff = backoff(failures, latency, options);
        // Jitter of up to a half, so that one node's backoff ends first.
        let jitter = backoff * u32::from(random) / 512;
        (self.is_saving, self.until) = (false, Some(now + backoff + jitter));

        let is_slow = self.has_had_leader && latency > options.election_min;
        let was_slow = std::mem::replace(&mut self.is_slow_disk_logged, is_slow);
        let keeps_failing = is_new_election && failures >= FAILURES_LOGGED && failures.is_power_of_two();
        Warnings { slow_disk: is_slow && !was_slow, failures: keeps_failing.then_some((failures, backoff)) }
    }

    /// Starts the backoff for a leadership transfer. Further attempts in the same term do not extend it.
    pub(crate) fn transferring(&mut self, term: u64, now: Instant, options: &RaftOptions) {
        self.reset(term);
        self.transfer.get_or_insert((term, now + options.election_max * BACKOFF_FACTOR_MAX));
    }

    /// Records that `term` has a leader.
    pub(crate) fn reset(&mut self, term: u64) {
        (self.elections, self.until, self.has_had_leader) = (0, None, true);
        self.transfer.take_if(|(transferred, _)| *transferred < term);
    }

    /// Returns whether this node must not start an election now.
    pub(crate) fn is_waiting(&self, now: Instant) -> bool {
        let until = self.until.max(self.transfer.map(|(_, until)| until));
        (self.is_saving || until.is_some_and(|until| now < until)) && !Mutation::NoElectionBackoff.is_on()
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
    use super::*;
    use crate::protocol::leader;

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

    #[test]
    fn the_backoff_of_a_transfer_ends_with_the_next_leader_or_at_its_limit() {
        let (mut backoff, now, options) =
            (ElectionBackoff::default(), Instant::now(), RaftOptions::default());
        let after = |millis| now + Duration::from_millis(millis);
        backoff.transferring(1, now, &options);
        backoff.transferring(1, after(200), &options);
        backoff.reset(1);
        backoff.saved(Vote { committed: false, ..leader(2) }, Duration::ZERO, 0, after(300), &options);
        assert_eq!([3999, 4000].map(|millis| backoff.is_waiting(after(millis))), [true, false]);
        backoff.reset(2);
        assert!(!backoff.is_waiting(after(400)));
    }

    #[test]
    fn a_term_counts_once_and_a_leader_resets_the_backoff() {
        let (mut backoff, now) = (ElectionBackoff::default(), Instant::now());
        let waits_after_vote = |backoff: &mut ElectionBackoff, term| {
            backoff.saving();
            assert!(backoff.is_waiting(now), "the vote is not durable yet");
            let vote = Vote { committed: false, ..leader(term) };
            backoff.saved(vote, Duration::ZERO, u8::MAX, now, &RaftOptions::default());
            backoff.is_waiting(now)
        };
        assert_eq!([1, 1, 2].map(|term| waits_after_vote(&mut backoff, term)), [false, false, true]);
        assert!(backoff.is_waiting(now + Duration::from_millis(499)));
        assert!(!backoff.is_waiting(now + Duration::from_millis(750)));
        assert!(waits_after_vote(&mut backoff, 3));
        backoff.reset(3);
        assert!(!backoff.is_waiting(now));
        assert!(!waits_after_vote(&mut backoff, 4));
    }
}
