//! Keys whose values have no counterpart here: of modules, and of types that only some servers have.
//!
//! For: counting and naming them. Leaves to others: telling what they are
//! ([`crate::rdb`]).

use std::collections::BTreeMap;

use crate::error::quoted;
use crate::rdb::Key;
use crate::{Error, Event, Observer};

/// Keys that are named one by one.
const WARNINGS_MAX: u64 = 1000;
/// Keys that an error names.
const IN_ERROR_MAX: usize = 5;

/// Keys that have no counterpart here.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Unsupported {
    /// How many there are of each kind.
    pub counts: BTreeMap<String, u64>,
    /// The first of them, and what each is.
    examples: Vec<String>,
}

impl Unsupported {
    /// How many there are.
    pub fn total(&self) -> u64 {
        self.counts.values().sum()
    }

    pub(crate) fn add(&mut self, key: &Key, what: &str) {
        if self.examples.len() < IN_ERROR_MAX {
            self.examples.push(format!("key {} in database {}: {what}", quoted(&key.name), key.db));
        }
        *self.counts.entry(what.to_owned()).or_default() += 1;
    }

    /// Adds one that is left out, and says so.
    pub(crate) fn skip(&mut self, key: &Key, what: &str, observer: &mut dyn Observer) {
        self.add(key, what);
        let text = match self.total() {
            ..=WARNINGS_MAX => {
                format!("skipped key {} in database {}: {what}", quoted(&key.name), key.db)
            }
            total if total == WARNINGS_MAX + 1 => {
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
        self.examples.extend(more.examples);
        self.examples.truncate(IN_ERROR_MAX);
    }

    /// An error, if there are any.
    pub(crate) fn ensure_none(&self) -> Result<(), Error> {
        let more = self.total().saturating_sub(self.examples.len() as u64);
        let mut text = self.examples.join("; ");
        if more > 0 {
            text += &format!("; and {more} more");
        }
        if text.is_empty() { Ok(()) } else { Err(Error::UnsupportedType(text)) }
    }
}
