//! Checker for the bound on late writes: no write takes effect after one that was called more than the bound later.
//!
//! The ids of stream entries hold the time at which they took effect, so they order the writes to all streams.

use std::collections::HashMap;

use crate::streams::{id, pairs};
use crate::verdict::{AnomalyKind, Verdict};
use crate::{Action, Operation, Outcome};

pub(crate) fn check(operations: &[Operation], bound_micros: u64, verdict: &mut Verdict) {
    let time_of = |text: &str| id(text).map(|(millis, _)| millis);
    let read = operations.iter().filter(|operation| matches!(operation.action, Action::Entries { .. }));
    let times: HashMap<&str, u64> =
        read.flat_map(pairs).filter_map(|(id, value)| Some((value, time_of(id)?))).collect();
    let adds = operations.iter().enumerate().filter_map(|(at, operation)| match &operation.action {
        Action::Add { stream, value } => Some((*times.get(value.as_str())?, at, stream)),
        _ => None,
    });
    let mut adds: Vec<_> = adds.collect();
    adds.sort_unstable();
    // Among the writes that took effect earlier, the one that was called last.
    let mut newest: Option<usize> = None;
    for simultaneous in adds.chunk_by(|one, other| one.0 == other.0) {
        // A write whose client kept waiting is concurrent with the others.
        let is_abandoned = |at: usize| matches!(operations[at].outcome, Outcome::Unknown(_));
        for (_, at, stream) in simultaneous.iter().filter(|(_, at, _)| is_abandoned(*at)) {
            let Some(newer) = newest else { break };
            let delay = operations[newer].called.saturating_sub(operations[*at].called);
            if delay > bound_micros {
                let text = format!(
                    "{stream}: an abandoned write took effect after one that was called {} ms later",
                    delay / 1_000
                );
                verdict.add(AnomalyKind::LateWrite, stream, text, &[*at, newer]);
            }
        }
        let candidates = simultaneous.iter().map(|(_, at, _)| *at).chain(newest);
        newest = candidates.max_by_key(|at| operations[*at].called);
    }
}
