//! Client histories and their consistency checkers.
//!
//! ```text
//! recorder ──► History ──► check_history ──► Verdict: anomalies, each with the operations that prove it
//!                 ▲▼
//!     a file, one operation per line
//! ```
//!
//! The crate uses no network, clock or randomness. Simulations and live clusters are therefore checked alike, and a
//! history always gets the same verdict.
//!
//! All checkers assume that:
//! - A call is recorded before the request is sent, and a reply after it arrives, both by the same clock.
//! - An operation without a reply may take effect at any time after its call, or never. One checker bounds that time.
//! - An error reply means that the operation never takes effect.
//! - Elements, messages and tokens are unique within the history.

mod expiry;
mod file;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod keys;
mod late_writes;
mod locks;
mod messages;
mod operation;
mod power_cuts;
mod queues;
mod redelivery;
mod streams;
mod transactions;
mod users;
mod verdict;

use std::time::Duration;

pub use file::{FileError, read, write};
pub use operation::{Action, Fault, History, KeyOp, Operation, Outcome, Reply, Step, UserChange};
pub use power_cuts::{POWER_CUT, PowerCuts};
pub use verdict::{Anomaly, AnomalyKind, Undecided, Verdict};

/// Timing tolerances of the store under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tolerances {
    /// The store's clock may run faster or slower than the history's by one part in this many.
    pub drift: u64,
    /// How long a key may stay visible after its TTL while the store serves requests, in microseconds.
    pub late_micros: u64,
    /// How long after its call a write without a reply may take effect, in microseconds.
    pub write_bound_micros: u64,
}

impl Default for Tolerances {
    fn default() -> Self {
        Self::with_hold(Duration::from_secs(10))
    }
}

impl Tolerances {
    /// Returns the tolerances of a cluster with this `hold-max`. Quorate slews its clock by up to a sixteenth. One second
    /// allows for a busy machine.
    pub fn with_hold(hold: Duration) -> Self {
        let allowance = Duration::from_secs(1);
        let bound = hold.max(Duration::from_secs(1)).saturating_mul(2).saturating_add(allowance);
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        Self { drift: 16, late_micros: micros(allowance), write_bound_micros: micros(bound) }
    }
}

/// Runs all checkers on a history.
pub fn check_history(history: &History, tolerances: &Tolerances) -> Verdict {
    let mut verdict = Verdict::of(history);
    let operations = &history.operations;
    keys::check(operations, &mut verdict);
    transactions::check(operations, &mut verdict);
    queues::check(operations, &mut verdict);
    expiry::check(operations, tolerances, &mut verdict);
    locks::check(operations, tolerances, &mut verdict);
    streams::check(operations, &mut verdict);
    late_writes::check(operations, tolerances.write_bound_micros, &mut verdict);
    messages::check(operations, &mut verdict);
    users::check(operations, &mut verdict);
    power_cuts::check(history, &mut verdict);
    verdict
}
