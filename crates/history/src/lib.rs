//! Histories of what clients asked a store and were answered, and the checkers that judge them.
//!
//! ```text
//! recorder ──► History ──► judge ──► Verdict: anomalies, each with the operations that show it
//!                 ▲▼
//!        a file, a line an operation
//! ```
//!
//! It leaves to others how operations are sent and when faults happen. It needs no network, no clock and no chance, so
//! simulations and live clusters are judged alike: the same history always gets the same verdict.
//!
//! What all checkers assume of a history:
//! - A call is noted before the request is sent, a reply after it has arrived, both on one clock.
//! - An operation without an answer may take effect at any time after its call, or never.
//! - An error reply says that the operation never takes effect.
//! - Elements, messages and tokens are unique in the history.

mod expiry;
mod file;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod keys;
mod locks;
mod messages;
mod operation;
mod queues;
mod redelivery;
mod streams;
mod transactions;
mod verdict;

pub use file::{FileError, read, write};
pub use operation::{Action, Fault, History, KeyOp, Operation, Outcome, Reply, Step};
pub use verdict::{Anomaly, AnomalyKind, Undecided, Verdict};

/// What is normal for the store that is judged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tolerances {
    /// By how much the store's clock may run faster or slower than that of the history: a part in so many.
    pub drift: u64,
    /// How long after its time a key may still be seen, in microseconds, while requests are answered.
    pub late_micros: u64,
}

impl Default for Tolerances {
    /// Quorate corrects its clock by a sixteenth; a busy machine is granted a second.
    fn default() -> Self {
        Self { drift: 16, late_micros: 1_000_000 }
    }
}

/// Judges a history by all checkers.
pub fn check_history(history: &History, tolerances: &Tolerances) -> Verdict {
    let mut verdict = Verdict::of(history);
    let operations = &history.operations;
    keys::check(operations, &mut verdict);
    transactions::check(operations, &mut verdict);
    queues::check(operations, &mut verdict);
    expiry::check(operations, tolerances, &mut verdict);
    locks::check(operations, tolerances, &mut verdict);
    streams::check(operations, &mut verdict);
    messages::check(operations, &mut verdict);
    verdict
}
