//! Traversal of nested tables for serializers: `cjson.encode`, `cmsgpack.pack` and a script's reply.
//!
//! Open tables are kept in a list, not on the thread's stack. Keys are sorted, so equal tables serialize to equal bytes
//! however they were built: numbers first, then strings by their bytes, then booleans, then the rest in the order of `next`.

use std::cmp::Ordering;
use std::vec::IntoIter;

use quorate_lua::{Aborted, Frame, Table, Value};

use super::run::Run;

/// The steps of one value that is serialized or parsed.
pub(super) const VALUE_STEPS: usize = 3;

/// The keys of a table that has only positive integer keys.
#[derive(Debug, Clone, Copy)]
pub(super) struct Indexes {
    pub(super) count: usize,
    pub(super) highest: f64,
}

/// Returns None if the table has a key that is not a positive integer.
pub(super) fn indexes<'f>(frame: Frame<'f>, table: Table<'f>) -> Option<Indexes> {
    frame.entries(table).try_fold(Indexes { count: 0, highest: 0.0 }, |seen, (key, _)| match key {
        Value::Number(index) if index >= 1.0 && index == index as u64 as f64 => {
            Some(Indexes { count: seen.count + 1, highest: seen.highest.max(index) })
        }
        _ => None,
    })
}

/// The next step of a traversal.
#[derive(Debug, Clone, Copy)]
pub(super) enum Step<'f> {
    Element(Value<'f>),
    Key(Value<'f>),
    /// The value of the last key.
    Value(Value<'f>),
    EndOfArray,
    EndOfMap,
}

/// The tables that are partly written.
pub(super) struct Traversal<'f> {
    frame: Frame<'f>,
    open: Vec<Open<'f>>,
    held_bytes: usize,
}

enum Open<'f> {
    Array { table: Table<'f>, done: usize, len: usize },
    Map { entries: IntoIter<Entry<'f>>, value: Option<Value<'f>>, bytes: usize },
}

struct Entry<'f> {
    /// Decides most comparisons: the key's type, and its first bytes.
    rank: (u8, u64),
    key: Value<'f>,
    value: Value<'f>,
}

impl<'f> Traversal<'f> {
    pub(super) fn new(frame: Frame<'f>) -> Traversal<'f> {
        Traversal { frame, open: Vec::new(), held_bytes: 0 }
    }

    pub(super) fn depth(&self) -> usize {
        self.open.len()
    }

    /// The memory of the traversal itself.
    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes + self.open.len() * size_of::<Open<'_>>()
    }

    /// Opens a table as its elements 1 to `len`.
    pub(super) fn open_array(&mut self, table: Table<'f>, len: usize) {
        self.open.push(Open::Array { table, done: 0, len });
    }

    /// Opens a table as its keys and values, and returns the number of keys.
    pub(super) fn open_map(&mut self, run: &mut Run<'_>, table: Table<'f>) -> Result<usize, Aborted> {
        let (mut entries, mut key_bytes) = (Vec::new(), 0);
        for (key, value) in self.frame.entries(table) {
            run.check_copies(self.held_bytes + size_of_val(&entries[..]))?;
            key_bytes += string_of(key).len();
            entries.push(Entry { rank: rank(key), key, value });
        }
        let (count, bytes) = (entries.len(), size_of_val(&entries[..]));
        self.frame.charge((count + key_bytes / 64) * (count + 1).ilog2() as usize / 2)?;
        entries.sort_by(order);
        self.held_bytes += bytes;
        self.open.push(Open::Map { entries: entries.into_iter(), value: None, bytes });
        Ok(count)
    }

    /// Advances in the innermost open table. Returns None when no table is open.
    pub(super) fn next(&mut self) -> Option<Step<'f>> {
        let end = match self.open.last_mut()? {
            Open::Array { table, done, len } if *done < *len => {
                *done += 1;
                return Some(Step::Element(self.frame.get(*table, *done)));
            }
            Open::Array { .. } => Step::EndOfArray,
            Open::Map { entries, value, bytes } => {
                if let Some(value) = value.take() {
                    return Some(Step::Value(value));
                }
                if let Some(entry) = entries.next() {
                    *value = Some(entry.value);
                    return Some(Step::Key(entry.key));
                }
                self.held_bytes -= *bytes;
                Step::EndOfMap
            }
        };
        self.open.pop();
        Some(end)
    }
}

fn rank(key: Value<'_>) -> (u8, u64) {
    match key {
        // The bits of a float, changed so that they sort like its value.
        Value::Number(number) if number.is_sign_negative() => (0, !number.to_bits()),
        Value::Number(number) => (0, number.to_bits() | 1 << 63),
        Value::String(string) => {
            let bytes = string.bytes();
            (1, u64::from_be_bytes(std::array::from_fn(|i| bytes.get(i).copied().unwrap_or(0))))
        }
        Value::Boolean(truth) => (2, u64::from(truth)),
        Value::Null => (3, 0),
        _ => (4, 0),
    }
}

fn order<'f>(a: &Entry<'f>, b: &Entry<'f>) -> Ordering {
    a.rank.cmp(&b.rank).then_with(|| string_of(a.key).cmp(string_of(b.key)))
}

/// The bytes of a string; empty for any other value.
pub(super) fn string_of(value: Value<'_>) -> &[u8] {
    if let Value::String(string) = value { string.bytes() } else { &[] }
}
