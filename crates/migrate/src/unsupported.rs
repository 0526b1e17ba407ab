//! Counts and lists the keys of unsupported types: those of modules, and those that only some servers have.

use std::collections::BTreeMap;

use crate::error::quoted;
use crate::rdb::Key;
use crate::{Error, Event, Observer};

/// Limit on the skipped keys that get a warning each.
const WARNINGS_MAX: u64 = 1000;
/// Limit on the keys that an error lists.
const IN_ERROR_MAX: usize = 5;

/// Keys of unsupported types.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Unsupported {
    /// How many there are of each kind.
    pub counts: BTreeMap<String, u64>,
    /// Descriptions of the first keys.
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

    /// Records a skipped key and warns about it.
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

    /// Fails if there are any.
    pub(crate) fn ensure_none(&self) -> Result<(), Error> {
        let more = self.total().saturating_sub(self.examples.len() as u64);
        let mut text = self.examples.join("; ");
        if more > 0 {
            text += &format!("; and {more} more");
        }
        if text.is_empty() { Ok(()) } else { Err(Error::UnsupportedType(text)) }
    }
}
