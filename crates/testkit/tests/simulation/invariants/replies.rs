//! Durability and truthful errors: no acknowledged write is lost, and no rejected write takes effect.
//!
//! Only later replies can show a violation, so `quorate-history` checks the whole history after the final reads.
//!
//! After a loss that `losses` has allowed, anomalies are tolerated on the keys that a request could have used while the
//! lost entries were visible. Plain keys and transactions are still checked up to the first loss.

use std::collections::BTreeSet;

use quorate_history::{Action, Anomaly, History, Operation, Outcome, Tolerances, check_history};

use super::losses::Loss;
use super::time::Time;
use crate::run::DRIFT;

pub(crate) fn check(history: &History, time: &Time, nodes: u32, losses: &[Loss]) -> Result<(), String> {
    if let Some(loss) = losses.first() {
        check(&before(history, loss.from.as_micros() as u64), time, nodes, &[])?;
    }
    let is_exposed = |operation: &&Operation| {
        !matches!(operation.outcome, Outcome::Refused(..))
            && losses.iter().any(|loss| loss.overlaps(operation))
    };
    let exposed: BTreeSet<&str> = history.operations.iter().filter(is_exposed).map(subject).collect();
    let is_allowed = |anomaly: &Anomaly| {
        time.explains(anomaly, history, nodes)
            || exposed.contains(anomaly.about.as_str())
            || anomaly.operations.iter().any(|index| exposed.contains(subject(&history.operations[*index])))
    };
    let mut verdict = check_history(history, &Tolerances { drift: DRIFT, ..Tolerances::default() });
    verdict.anomalies.retain(|anomaly| !is_allowed(anomaly));
    verdict.counts.retain(|kind, _| verdict.anomalies.iter().any(|anomaly| anomaly.kind == *kind));
    if verdict.anomalies.is_empty() { Ok(()) } else { Err(verdict.describe(history)) }
}

/// Returns the operations on plain keys and the transactions, as they were known at a time in microseconds. The other
/// checkers need the final reads.
fn before(history: &History, end: u64) -> History {
    let mut earlier = history.clone();
    earlier.operations.retain(|operation| {
        operation.called < end && matches!(operation.action, Action::Key { .. } | Action::Transaction(_))
    });
    for operation in &mut earlier.operations {
        if matches!(operation.outcome, Outcome::Answered(at, _) if at >= end) {
            operation.outcome = Outcome::Unknown(end);
        }
    }
    earlier
}

/// Returns the name of the key or channel that an operation uses. Transactions span keys, so all count as one.
fn subject(operation: &Operation) -> &str {
    match &operation.action {
        Action::Key { key, .. } | Action::Lend { key, .. } | Action::Look { key } => key,
        Action::Push { queue, .. } | Action::Pop { queue, .. } => queue,
        Action::Acquire { lock, .. } | Action::Release { lock, .. } => lock,
        Action::Add { stream, .. }
        | Action::Deliver { stream, .. }
        | Action::Claim { stream, .. }
        | Action::Confirm { stream, .. }
        | Action::Pending { stream, .. }
        | Action::Entries { stream } => stream,
        Action::Publish { channel, .. }
        | Action::Announce { channel, .. }
        | Action::Subscribe { channel }
        | Action::Receive { channel } => channel,
        _ => "transactions",
    }
}
