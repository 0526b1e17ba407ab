//! Linearizability of keys that are independent of each other.
//!
//! An operation on a key has to take effect at one moment between its call and its reply, so that one Redis that does
//! them in that order gives these replies. Keys are judged one by one: a history is linearizable if each key's is.

mod minimize;
mod model;
mod search;

use std::collections::BTreeMap;

use self::model::Value;
use self::search::{Entry, Outcome, search};
use crate::verdict::{AnomalyKind, Undecided, Verdict};
use crate::{Action, KeyOp, Operation, Reply};

/// How many steps a search may take for each operation, and at least.
const STEPS_EACH_MAX: u64 = 2_000;
const STEPS_MIN: u64 = 1_000_000;

pub(crate) fn check(operations: &[Operation], verdict: &mut Verdict) {
    let mut keys: BTreeMap<&str, Vec<Entry<'_>>> = BTreeMap::new();
    for (index, operation) in operations.iter().enumerate() {
        let Action::Key { key, ask } = &operation.action else { continue };
        let reply = operation.reply();
        if !operation.is_rejected() && (reply.is_some() || !ask.is_read()) {
            let entry =
                Entry { index, ask, reply, called: operation.called, completed: operation.completed() };
            keys.entry(key).or_default().push(entry);
        }
    }
    for (key, mut entries) in keys {
        entries.sort_by_key(|entry| entry.called);
        let mut steps = STEPS_MIN.max(STEPS_EACH_MAX * entries.len() as u64);
        match search(&entries, &mut steps) {
            Outcome::Linearizable => {}
            Outcome::Undecided => {
                verdict.undecided.push(Undecided { about: key.to_owned(), operations: entries.len() });
            }
            // The smallest set costs as much again and again, and only the first ones are shown.
            Outcome::Stuck(stuck) if verdict.describes(AnomalyKind::NotLinearizable) => {
                let shown = minimize::minimize(entries, &stuck);
                let text =
                    format!("{key}: no order of these operations produces these replies; {}", stuck.text());
                verdict.add(AnomalyKind::NotLinearizable, key, text, &shown);
            }
            Outcome::Stuck(_) => verdict.add(AnomalyKind::NotLinearizable, key, "", &[]),
        }
    }
}

impl KeyOp {
    /// Whether it never changes anything.
    fn is_read(&self) -> bool {
        matches!(self, Self::Get | Self::Members | Self::Fields | Self::Ranking)
    }

    /// Whether it changed nothing, whatever the key held, if this is the reply. A value that is set again does not count:
    /// it matters when.
    fn changed_nothing(&self, reply: Option<&Reply>) -> bool {
        match self {
            Self::Compare(..)
            | Self::Delete
            | Self::Join(_)
            | Self::Leave(_)
            | Self::DropField(_)
            | Self::Unscore(_) => reply == Some(&Reply::Integer(0)),
            Self::PopLowest => reply.is_some_and(|reply| reply.parts().is_empty()),
            _ => self.is_read(),
        }
    }
}

/// A reply that a reader was given, as one Redis would have given it with that value.
fn reply_matches(reply: Option<&Reply>, expected: impl FnOnce() -> Reply) -> bool {
    reply.is_none_or(|reply| *reply == expected())
}

/// The value after an operation, if one Redis would have answered as was seen; `None` if not.
fn step(value: &Value, ask: &KeyOp, reply: Option<&Reply>) -> Option<Value> {
    value.after(ask, reply)
}
