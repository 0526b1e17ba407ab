//! The smallest set of operations that shows that there is no order.
//!
//! An operation is left out by taking it as one of unknown outcome: what then still has no order has none whatever that
//! operation did. Merely deleting a write would make every read of its value look wrong.

use super::search::{Entry, Outcome, Stuck, search};
use crate::{KeyOp, Reply};

/// For all tries together. What is not tried then counts as needed.
const STEPS_MAX: u64 = 1_000_000;
/// For one of them: most take far less, and those that do not would leave nothing to the others.
const STEPS_EACH_MAX: u64 = 50_000;

/// The places in the history of the operations that are needed, and of the writes whose values they saw.
pub(super) fn minimize(entries: Vec<Entry<'_>>, stuck: &Stuck) -> Vec<usize> {
    let all = entries.clone();
    // What came after the reply that nothing explains has no part in it.
    let mut kept: Vec<Entry<'_>> = entries
        .into_iter()
        .filter(|entry| entry.called <= stuck.completed)
        .map(|entry| if entry.completed > stuck.completed { unknown(entry) } else { entry })
        .filter(is_informative)
        .collect();
    let mut steps = STEPS_MAX;
    // Reads first: of a write and a read of it the write says more.
    remove_unnecessary(&mut kept, &mut steps, |entry| entry.ask.is_read());
    remove_unnecessary(&mut kept, &mut steps, |_| true);
    kept.retain(|entry| entry.reply.is_some());
    let seen: Vec<&str> = kept.iter().filter_map(|entry| entry.reply.and_then(Reply::as_text)).collect();
    let wrote = |entry: &&Entry<'_>| match entry.ask {
        KeyOp::Set(value) | KeyOp::Swap(value) | KeyOp::Compare(_, value) => seen.contains(&value.as_str()),
        _ => false,
    };
    kept.iter().chain(all.iter().filter(wrote)).map(|entry| entry.index).collect()
}

/// Leaves out what is not needed of some operations, many at a time first.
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
            let without: Vec<_> = kept
                .iter()
                .enumerate()
                .map(
                    |(at, entry)| {
                        if (from..to).contains(&at) && which(entry) { unknown(*entry) } else { *entry }
                    },
                )
                .filter(is_informative)
                .collect();
            let mut left = STEPS_EACH_MAX.min(*steps);
            let before = left;
            let is_stuck = matches!(search(&without, &mut left), Outcome::Stuck(_));
            // A try costs a look at each operation too.
            *steps = steps.saturating_sub(before - left + without.len() as u64);
            if is_stuck {
                // Reads are gone, so what follows has moved up.
                from = to - (kept.len() - without.len());
                *kept = without;
            } else {
                from = to;
            }
        }
        size /= 2;
    }
}

/// A read without a reply says nothing.
fn is_informative(entry: &Entry<'_>) -> bool {
    entry.reply.is_some() || !entry.ask.is_read()
}

fn unknown(entry: Entry<'_>) -> Entry<'_> {
    Entry { reply: None, completed: u64::MAX, ..entry }
}
