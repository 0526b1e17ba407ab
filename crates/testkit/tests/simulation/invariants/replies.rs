//! Durability and truthful errors: no acknowledged write is lost, no rejected write takes effect, and no
//! abandoned write takes effect after its bound.
//!
//! Only later replies can show a violation, so `quorate-history` checks the whole history after the final reads.
//!
//! After a loss that `losses` has allowed, anomalies are tolerated on the keys that a request could have used while the
//! lost entries were visible. Plain keys and transactions are still checked up to the first loss.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_history::{Action, Anomaly, AnomalyKind, History, Operation, Outcome, Tolerances, check_history};

use super::losses::Loss;
use super::time::Time;
use crate::run::DRIFT;
use crate::sim::network;

/// `hold` is that of the nodes.
pub(crate) fn check(
    history: &History,
    time: &Time,
    nodes: u32,
    hold: Duration,
    losses: &[Loss],
) -> Result<(), String> {
    // A loss can set cluster time back.
    let hold = if losses.is_empty() { hold } else { Duration::MAX };
    let tolerances = Tolerances { drift: DRIFT, ..Tolerances::with_hold(hold) };
    if let Some(loss) = losses.first() {
        check(&before(history, loss.from.as_micros() as u64), time, nodes, Duration::MAX, &[])?;
    }
    let is_exposed = |operation: &&Operation| {
        !operation.is_rejected() && losses.iter().any(|loss| loss.overlaps(operation))
    };
    let exposed: BTreeSet<&str> = history.operations.iter().filter(is_exposed).map(subject).collect();
    let is_allowed = |anomaly: &Anomaly| {
        time.explains(anomaly, history, nodes)
            || arrived_late(anomaly, history, tolerances.write_bound_micros)
            || exposed.contains(anomaly.about.as_str())
            || anomaly.operations.iter().any(|index| exposed.contains(subject(&history.operations[*index])))
    };
    let mut verdict = check_history(history, &tolerances);
    verdict.anomalies.retain(|anomaly| !is_allowed(anomaly));
    verdict.counts.retain(|kind, _| verdict.anomalies.iter().any(|anomaly| anomaly.kind == *kind));
    if verdict.anomalies.is_empty() { Ok(()) } else { Err(verdict.describe(history)) }
}

/// Returns whether a late write is within the bound if that counts from its arrival at the node, as the guarantee does.
fn arrived_late(anomaly: &Anomaly, history: &History, bound_micros: u64) -> bool {
    let mut operations: Vec<_> = anomaly.operations.iter().map(|index| &history.operations[*index]).collect();
    operations.sort_by_key(|operation| operation.called);
    let (AnomalyKind::LateWrite, [Operation { action: Action::Add { value, .. }, .. }, newer]) =
        (anomaly.kind, &operations[..])
    else {
        return false;
    };
    let argument = format!("\r\n{value}\r\n");
    let has_value = |data: &[u8]| data.windows(argument.len()).any(|part| part == argument.as_bytes());
    let arrival =
        network::with(|network| network.requests.iter().find(|(_, data)| has_value(data)).map(|(at, _)| *at));
    arrival.is_some_and(|at| newer.called <= at.as_micros() as u64 + bound_micros)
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
        Action::ChangeUser { user, .. } | Action::LogIn { user, .. } | Action::Access { user, .. } => user,
        _ => "transactions",
    }
}
