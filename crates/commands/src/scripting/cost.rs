//! The cost that a script is charged for a command before it runs.
//!
//! From [`State::SCRIPT_ROLLBACK`] on, that is only work which is known in advance. Other commands report their work as
//! they do it ([`super::meter`]). Below that level a command pays for the whole size of the values that it may pass over.
//! Arguments and replies are charged by `quorate-script`.
//!
//! Invariant: a charge follows from the replicated state alone, so it is the same on every node.
//!
//! A step of Lua takes about 10 ns. A step here buys about twenty times as much, so that ordinary scripts on large values
//! finish. A script that does nothing else runs for tens of seconds at most on the default budget.

use quorate_keyspace::{Db, Millis, Value};

use crate::{Args, Command, KeyPosition, State, Work, keys};

/// Bytes processed per step, for strings and for other values.
pub(super) const STRING_BYTES_PER_STEP: usize = 256;
pub(super) const ELEMENT_BYTES_PER_STEP: usize = 64;
/// Pairs of bytes that `LCS` compares in a step.
const PAIRS_PER_STEP: usize = 64;
/// The default `COUNT` of a scan.
const COUNT_DEFAULT: usize = 10;
/// The steps of [`Work::Constant`].
const CONSTANT_STEPS: usize = 20_000;

/// The cost of sorting relative to scanning the same elements.
pub(crate) const SORT_COST_FACTOR: usize = 8;

/// The steps of a command about to run.
pub(super) fn upfront_steps(
    feature_level: u32,
    db: &Db,
    now: Millis,
    command: &Command,
    args: Args<'_>,
) -> usize {
    if is_metered(command) && feature_level >= State::SCRIPT_ROLLBACK {
        0
    } else {
        steps(db, now, command, args)
    }
}

/// The estimate that the meter has replaced, for a command about to run. Metered work beyond it is a surcharge.
pub(super) fn replaced_steps(db: &Db, now: Millis, command: &Command, args: Args<'_>) -> usize {
    if is_metered(command) { steps(db, now, command, args) } else { 0 }
}

fn is_metered(command: &Command) -> bool {
    matches!(command.cost.work, Work::Values | Work::SmallestValue | Work::Sorting)
}

/// An upper estimate of a command's steps, from its row and the size of its values.
fn steps(db: &Db, now: Millis, command: &Command, args: Args<'_>) -> usize {
    let work = command.cost.work;
    if work == Work::Accounted {
        return 0;
    }
    let keys = keys(command, args).unwrap_or_default();
    let size_of =
        |key: &KeyPosition| db.get(args.at(key.index), now).map_or(0, |entry| value_steps(entry.value()));
    let sizes = keys.iter().map(size_of);
    match work {
        Work::Accounted => 0,
        Work::Values => sizes.sum(),
        Work::SmallestValue => sizes.min().unwrap_or(0) * keys.len(),
        Work::Sorting => sizes.sum::<usize>() * SORT_COST_FACTOR,
        Work::Pairs => {
            let lengths = sizes.map(|size| size * STRING_BYTES_PER_STEP);
            lengths.fold(1, usize::saturating_mul) / PAIRS_PER_STEP
        }
        Work::Iteration => scan_count(args).min(if keys.is_empty() { db.len() } else { sizes.sum() }),
        Work::Database => db.len(),
        Work::Constant => CONSTANT_STEPS,
    }
}

/// Returns the steps for scanning a whole value.
pub(crate) fn value_steps(value: &Value) -> usize {
    match value {
        Value::String(string) => string.len() / STRING_BYTES_PER_STEP,
        other => other.heap_bytes() / ELEMENT_BYTES_PER_STEP,
    }
}

/// The `COUNT` of an iteration.
fn scan_count(args: Args<'_>) -> usize {
    let option = (2..args.len()).find(|i| args.is(*i, "COUNT"));
    let count = option.filter(|i| i + 1 < args.len()).and_then(|i| args.integer(i + 1).ok());
    count.map_or(COUNT_DEFAULT, |count| usize::try_from(count).unwrap_or(0))
}

#[cfg(test)]
mod tests;
