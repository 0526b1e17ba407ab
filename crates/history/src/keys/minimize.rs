//! Minimizes a non-linearizable history to the operations that prove the violation.
//!
//! An operation is removed by treating its outcome as unknown. If the history is still not linearizable, that holds
//! whatever the operation did. Simply deleting a write would make every read of its value look wrong.

use super::search::{Entry, Outcome, Stuck, search};
use crate::{KeyOp, Reply};

/// The step budget of all attempts together. Operations that were not tried by then are kept.
const STEPS_MAX: u64 = 1_000_000;
/// The step budget of one attempt. Most need far less, and the rest would starve the other attempts.
const STEPS_EACH_MAX: u64 = 50_000;

/// Returns the history indexes of the necessary operations, and of the writes whose values they read.
pub(super) fn minimize(entries: Vec<Entry<'_>>, stuck: &Stuck) -> Vec<usize> {
    let all = entries.clone();
    // Anything after the unexplained reply is irrelevant.
    let mut kept: Vec<Entry<'_>> = entries
        .into_iter()
        .filter(|entry| entry.called <= stuck.completed)
        .map(|entry| if entry.completed > stuck.completed { unknown(entry) } else { entry })
        .filter(is_informative)
        .collect();
    let mut steps = STEPS_MAX;
    // Remove reads first: a write is more informative than a read of its value.
    remove_unnecessary(&mut kept, &mut steps, |entry| entry.op.is_read());
    remove_unnecessary(&mut kept, &mut steps, |_| true);
    kept.retain(|entry| entry.reply.is_some());
    let seen: Vec<&str> = kept.iter().filter_map(|entry| entry.reply.and_then(Reply::as_text)).collect();
    let wrote = |entry: &&Entry<'_>| match entry.op {
        KeyOp::Set(value) | KeyOp::Swap(value) | KeyOp::Compare(_, value) => seen.contains(&value.as_str()),
        _ => false,
    };
    kept.iter().chain(all.iter().filter(wrote)).map(|entry| entry.index).collect()
}

/// Removes the unnecessary operations among those that `which` selects, in chunks of decreasing size.
fn remove_unnecessary<'a>(kept: &mut Vec<Entry<'a>>, steps: &mut u64, which: impl Fn(&Entry<'a>) -> bool) {
    let is_left = |entry: &Entry<'a>| entry.reply.is_some() && which(entry);
    let mut size = kept.len().div_ceil(2);
    while size > 0 && *steps > 0 {
        let mut from = 0;
        while from < kept.len() && *steps > 0 {
            let to = (from + size).min(kept.len());
            if !kept[from..to].iter().any(is_left) {
                from = to;
                continue;
            }
            let mut without = kept.clone();
            without[from..to]
                .iter_mut()
                .filter(|entry| which(entry))
                .for_each(|entry| *entry = unknown(*entry));
            without.retain(is_informative);
            let mut left = STEPS_EACH_MAX.min(*steps);
            let before = left;
            let is_stuck = matches!(search(&without, &mut left), Outcome::Stuck(_));
            // An attempt also costs one step per operation.
            *steps = steps.saturating_sub(before - left + without.len() as u64);
            if is_stuck {
                // Removed reads have shifted the later entries.
                from = to - (kept.len() - without.len());
                *kept = without;
            } else {
                from = to;
            }
        }
        size /= 2;
    }
}

/// A read without a reply constrains nothing.
fn is_informative(entry: &Entry<'_>) -> bool {
    entry.reply.is_some() || !entry.op.is_read()
}

fn unknown(entry: Entry<'_>) -> Entry<'_> {
    Entry { reply: None, completed: u64::MAX, ..entry }
}
