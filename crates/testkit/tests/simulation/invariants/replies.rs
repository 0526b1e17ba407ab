//! Nothing that was acknowledged is lost, and no refusal has lied.
//!
//! Only later replies can show either, so every reply is kept, and the checkers of `quorate-history` judge them all when a run
//! is over and everything has been read once more.

use quorate_history::{History, Tolerances, check_history};

use super::time::Time;
use crate::run::DRIFT;

pub(crate) fn check(history: &History, time: &Time, nodes: u32) -> Result<(), String> {
    let verdict = check_history(history, &Tolerances { drift: DRIFT, ..Tolerances::default() });
    let is_allowed = |anomaly| time.explains(anomaly, history, nodes);
    if verdict.anomalies.iter().all(is_allowed) { Ok(()) } else { Err(verdict.describe(history)) }
}
