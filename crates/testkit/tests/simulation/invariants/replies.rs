//! Durability and truthful errors: no acknowledged write is lost, and no rejected write takes effect.
//!
//! Only later replies can show a violation, so `quorate-history` checks the whole history after the final reads.

use quorate_history::{History, Tolerances, check_history};

use super::time::Time;
use crate::run::DRIFT;

pub(crate) fn check(history: &History, time: &Time, nodes: u32) -> Result<(), String> {
    let verdict = check_history(history, &Tolerances { drift: DRIFT, ..Tolerances::default() });
    let is_allowed = |anomaly| time.explains(anomaly, history, nodes);
    if verdict.anomalies.iter().all(is_allowed) { Ok(()) } else { Err(verdict.describe(history)) }
}
