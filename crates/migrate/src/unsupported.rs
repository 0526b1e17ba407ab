//! Keys whose values have no counterpart here: of modules, and of types that only some servers have.
//!
//! For: counting and naming them. Leaves to others: telling what they are
//! ([`crate::rdb`]).

use std::collections::BTreeMap;

use crate::error::shown;
use crate::rdb::Key;
use crate::{Error, Event, Observer};

/// Keys that are named one by one.
const NAMED_MAX: u64 = 1000;
/// Keys that an error names.
const IN_ERROR_MAX: usize = 5;

/// Keys that have no counterpart here.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Unsupported {
    /// How many there are of each kind.
    pub counts: BTreeMap<String, u64>,
    /// The first of them, and what each is.
    named: Vec<String>,
}

impl Unsupported {
    /// How many there are.
    pub fn total(&self) -> u64 {
        self.counts.values().sum()
    }

    pub(crate) fn add(&mut self, key: &Key, what: &str) {
        if self.named.len() < IN_ERROR_MAX {
            self.named.push(format!("key {} in database {}: {what}", shown(&key.name), key.db));
        }
        *self.counts.entry(what.to_owned()).or_default() += 1;
    }

    /// Adds one that is left out, and says so.
    pub(crate) fn leave_out(&mut self, key: &Key, what: &str, observer: &mut dyn Observer) {
        self.add(key, what);
        let text = match self.total() {
            ..=NAMED_MAX => {
                format!("skipped key {} in database {}: {what}", shown(&key.name), key.db)
            }
            total if total == NAMED_MAX + 1 => {
                "more keys are being skipped; they are counted but not listed".into()
            }
            _ => return,
        };
        observer.event(Event::Warning(text));
    }

    /// Adds those of another file.
    pub(crate) fn extend(&mut self, more: Unsupported) {
        for (what, count) in more.counts {
            *self.counts.entry(what).or_default() += count;
        }
        self.named.extend(more.named);
        self.named.truncate(IN_ERROR_MAX);
    }

    /// An error, if there are any.
    pub(crate) fn refuse(&self) -> Result<(), Error> {
        let more = self.total().saturating_sub(self.named.len() as u64);
        let mut text = self.named.join("; ");
        if more > 0 {
            text += &format!("; and {more} more");
        }
        if text.is_empty() { Ok(()) } else { Err(Error::NoCounterpart(text)) }
    }
}
