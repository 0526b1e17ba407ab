//! The protocol that Quorate adds to Raft, as logic without I/O.
//!
//! Everything here takes the time and its inputs as arguments, and returns a decision. It uses no openraft, async code,
//! lock, channel, clock, randomness or logging (`tidy.rs` checks this); [`crate::adapters`] supplies those.
//!
//! Safety rests on [`votes`], [`read_index`], [`lease`] and [`lease_holders`], and with `acknowledge = memory` on
//! [`memory_rule`], [`doubt`] and [`commit_index`]. The other modules only affect availability: they
//! decide when to send heartbeats, and when to start an election or a snapshot.
//!
//! The safety arguments are asserted in release builds too, here and in the adapters. An assertion covers only this
//! node's own bookkeeping: no client, peer or disk image may be able to make it false. It tolerates the mutation that
//! violates it, so that the mutation still tests the simulation's checkers.

pub(crate) mod commit_index;
pub(crate) mod doubt;
pub(crate) mod election_backoff;
pub(crate) mod failure_detector;
pub(crate) mod fast_election;
pub(crate) mod heartbeat;
pub(crate) mod lease;
pub(crate) mod lease_holders;
pub(crate) mod memory_rule;
pub(crate) mod read_index;
pub(crate) mod snapshot_turns;
pub(crate) mod votes;
pub(crate) mod watchdog;

/// Returns the vote for node 1 as the elected leader of `term`.
#[cfg(test)]
fn leader(term: u64) -> crate::Vote {
    crate::Vote { leader: crate::LeaderId { term, node: 1 }, committed: true }
}
