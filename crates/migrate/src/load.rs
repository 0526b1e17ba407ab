//! One pass over an RDB file ([`rdb`]) into a sink: the target, or the check that precedes it.

use std::collections::BTreeMap;
use std::io::Read;

use crate::error::quoted;
use crate::rdb::{self, Item, Key, Type};
use crate::sink::Sink;
use crate::{Databases, Error, Event, Observer, Progress, Unsupported};

const ITEMS_PER_PROGRESS: u64 = 64;

/// Statistics of a loaded RDB file.
#[derive(Debug, Clone, Default)]
pub struct Loaded {
    /// Keys of each database of the target.
    pub keys: BTreeMap<u32, u64>,
    /// Keys with an expiry.
    pub expiring: u64,
    /// Keys that came in parts.
    pub in_parts: u64,
    /// Keys of excluded databases.
    pub left_out: u64,
    /// Libraries of functions.
    pub functions: u64,
    /// Skipped keys of unsupported types.
    pub unsupported: Unsupported,
    /// Whether the file had a checksum, which was right.
    pub checked: bool,
}

impl Loaded {
    /// Keys of all databases.
    pub fn keys_total(&self) -> u64 {
        self.keys.values().sum()
    }

    /// Adds the statistics of another file.
    pub(crate) fn add(&mut self, more: Loaded) {
        for (db, keys) in more.keys {
            *self.keys.entry(db).or_default() += keys;
        }
        self.expiring += more.expiring;
        self.in_parts += more.in_parts;
        self.left_out += more.left_out;
        self.unsupported.extend(more.unsupported);
        self.functions += more.functions;
        self.checked |= more.checked;
    }
}

/// What to do about a key of an unsupported type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnUnsupported {
    /// Fail at once.
    Stop,
    /// Fail at the end of the file, so that the error can say how many there are.
    Count,
    /// Skip it with a warning.
    Skip,
}

/// Reads a whole file into `target`.
///
/// # Errors
/// The file is corrupt, or the target rejects a request.
pub(crate) fn load(
    reader: &mut rdb::Reader<impl Read>,
    target: &mut dyn Sink,
    databases: &Databases,
    on_unsupported: OnUnsupported,
    progress: &mut Progress,
    observer: &mut dyn Observer,
) -> Result<Loaded, Error> {
    let mut loaded = Loaded::default();
    let before = progress.bytes;
    let mut items = 0u64;
    // Whether the value that is arriving in parts belongs to a selected database.
    let mut is_wanted = false;
    loop {
        let item = reader.next_item()?;
        progress.bytes = before + reader.offset();
        items += 1;
        if items.is_multiple_of(ITEMS_PER_PROGRESS) {
            observer.progress(progress)?;
        }
        match item {
            Item::Aux { .. } => {}
            Item::Module(name) => {
                let what = format!("skipped auxiliary data of module {name}: modules are not supported");
                observer.event(Event::Warning(what));
            }
            Item::Function(code) => {
                loaded.functions += 1;
                target.function(&code)?;
            }
            Item::Empty(key) => {
                let what = format!(
                    "skipped key {}: its value has no elements (Redis also drops such keys when it loads the file)",
                    quoted(&key.name)
                );
                observer.event(Event::Warning(what));
            }
            Item::Unsupported(key, what) => {
                if databases.to(key.db).is_none() {
                    loaded.left_out += 1;
                } else if on_unsupported == OnUnsupported::Count {
                    loaded.unsupported.add(&key, &what);
                } else if on_unsupported == OnUnsupported::Skip {
                    loaded.unsupported.skip(&key, &what, observer);
                } else {
                    // Otherwise in-flight writes would arrive after the error and its cleanup.
                    target.finish()?;
                    loaded.unsupported.add(&key, &what);
                    return loaded.unsupported.ensure_none().map(|()| loaded);
                }
            }
            Item::Whole(key, payload) => {
                let Some(key) = wanted(key, databases, &mut loaded, progress) else { continue };
                target.restore(&key, &payload)?;
            }
            Item::Begin(key, kind) => {
                let key = wanted(key, databases, &mut loaded, progress);
                is_wanted = key.is_some();
                let Some(key) = key else { continue };
                loaded.in_parts += 1;
                begin(target, &key, kind)?;
            }
            Item::Part(part) => {
                if is_wanted {
                    target.part(&part)?;
                }
                observer.progress(progress)?;
            }
            Item::Complete => {
                if is_wanted {
                    target.complete()?;
                }
            }
            Item::End { checked } => {
                loaded.checked = checked;
                break;
            }
        }
    }
    if on_unsupported == OnUnsupported::Count {
        loaded.unsupported.ensure_none()?;
    }
    target.finish()?;
    observer.progress(progress)?;
    Ok(loaded)
}

fn begin(target: &mut dyn Sink, key: &Key, kind: Type) -> Result<(), Error> {
    target.begin(key, kind).map_err(|error| match error {
        Error::Rejected { who, request, text } => {
            Error::Rejected { who, request: format!("{request} for {}", quoted(&key.name)), text }
        }
        other => other,
    })
}

/// Counts a key and maps its database. Returns `None` if the database is excluded.
fn wanted(mut key: Key, databases: &Databases, loaded: &mut Loaded, progress: &mut Progress) -> Option<Key> {
    let Some(db) = databases.to(key.db) else {
        loaded.left_out += 1;
        return None;
    };
    key.db = db;
    *loaded.keys.entry(db).or_default() += 1;
    loaded.expiring += u64::from(key.expires.is_some());
    progress.keys += 1;
    Some(key)
}
