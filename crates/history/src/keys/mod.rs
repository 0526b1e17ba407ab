//! Linearizability checker for independent keys.
//!
//! Each operation must take effect at one instant between its call and its reply, such that a single Redis running them
//! in that order would give the observed replies. A history is linearizable if each key's history is, so keys are
//! checked one by one.

mod minimize;
mod model;
mod search;

use std::collections::BTreeMap;

use self::search::{Entry, Outcome, search};
use crate::verdict::{AnomalyKind, Undecided, Verdict};
use crate::{Action, KeyOp, Operation, Reply};

/// The search's step budget per operation, and its minimum in total.
const STEPS_EACH_MAX: u64 = 2_000;
const STEPS_MIN: u64 = 1_000_000;

pub(crate) fn check(operations: &[Operation], verdict: &mut Verdict) {
    let mut keys: BTreeMap<&str, Vec<Entry<'_>>> = BTreeMap::new();
    for (index, operation) in operations.iter().enumerate() {
        let Action::Key { key, op } = &operation.action else { continue };
        let reply = operation.reply();
        if !operation.is_rejected() && (reply.is_some() || !op.is_read()) {
            let entry =
                Entry { index, op, reply, called: operation.called, completed: operation.completed() };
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
            // Minimizing repeats the search many times, so do it only for the anomalies that are described.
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
    /// Returns whether the operation is read-only.
    fn is_read(&self) -> bool {
        matches!(self, Self::Get | Self::Members | Self::Fields | Self::Ranking)
    }

    /// Returns whether this reply proves that the operation changed nothing, whatever the key held. Setting the same
    /// value again does not count, because its position in the order matters.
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

/// Returns whether the observed reply, if any, equals the one that the model gives.
fn reply_matches(reply: Option<&Reply>, expected: impl FnOnce() -> Reply) -> bool {
    reply.is_none_or(|reply| *reply == expected())
}
