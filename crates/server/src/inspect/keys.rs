//! The key browser: pages of keys and single values, read from this node's state after a read index.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_commands::glob;
use quorate_engine::group::Failure;
use quorate_engine::session::{Backend, Caller, ReadMode};
use quorate_keyspace::{CursorFormat, DbIndex, Entry, Keyspace, Millis, Value, ValueType};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::escape::{escape, unescape, unescape_pattern};
use super::largest::Search;
use super::preview::{GroupSummary, Page, Preview, groups, read_command};
use super::viewer::{ViewError, Viewer, page_limit};

/// Listings truncate longer names.
const NAME_BYTES_MAX: usize = 2048;
const PATTERN_BYTES_MAX: usize = 512;
/// A request returns after this many slices, even if its page is not full.
const PAGE_SLICES_MAX: usize = 500;
/// Cursors have 48 bits, so JavaScript's numbers hold them exactly.
const CURSOR_END: u64 = 1 << 48;

/// Read-only access to the keys of a node.
#[derive(Clone)]
pub(crate) struct KeyBrowser {
    pub(super) source: Arc<dyn Source>,
    pub(super) search: Arc<Mutex<Search>>,
}

/// The part of [`Backend`] that the browser uses, as a trait object.
pub(super) trait Source: Send + Sync {
    /// Waits until the state includes every acknowledged write, and returns the cluster time.
    fn catch_up(&self) -> BoxFuture<'_, Result<Millis, Failure>>;

    /// Calls `reader` under the state's read lock.
    fn read(&self, reader: &mut dyn FnMut(&Keyspace));
}

impl<B: Backend> Source for B {
    fn catch_up(&self) -> BoxFuture<'_, Result<Millis, Failure>> {
        // The state's clock rarely advances in an idle cluster, which would make TTLs too long.
        async { Ok(self.confirm_read(ReadMode::Index, Caller::Remote).await?.max(self.time())) }.boxed()
    }

    fn read(&self, reader: &mut dyn FnMut(&Keyspace)) {
        self.with_state(|state| reader(&state.keyspace));
    }
}

/// Which keys to list.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct KeyQuery {
    /// The database. Defaults to 0.
    pub(super) db: Option<u8>,
    /// A glob pattern as for `SCAN`, in which `\xNN` stands for a byte. Defaults to all keys.
    pub(super) pattern: Option<String>,
    /// Only keys of this type: `string`, `hash`, `list`, `set`, `zset` or `stream`.
    #[serde(rename = "type")]
    pub(super) kind: Option<String>,
    /// The cursor of the previous page.
    pub(super) cursor: Option<u64>,
    /// The page size, from 1 to 500. Defaults to 100.
    pub(super) limit: Option<usize>,
}

/// Which key to show.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct KeyName {
    /// The database. Defaults to 0.
    pub(super) db: Option<u8>,
    /// The name, escaped as in listings. Defaults to the empty name.
    pub(super) name: Option<String>,
    /// The field `next` of the previous page of the value.
    pub(super) cursor: Option<String>,
    /// Whether to show up to 256 KiB of a string, and 8 KiB of each element. Defaults to false.
    pub(super) long: Option<bool>,
}

/// A page of keys, in `SCAN` order.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(crate) struct KeyPage {
    /// The matching keys. A page may be short, or empty, although more keys follow.
    pub(super) keys: Vec<KeySummary>,
    /// The cursor of the next page, or 0 after the last page.
    pub(super) cursor: u64,
    /// The number of keys that this request examined.
    pub(super) scanned: u64,
    /// The databases that hold keys.
    pub(super) databases: Vec<DatabaseSize>,
}

/// The size of a database.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct DatabaseSize {
    pub(super) db: u8,
    /// The number of keys, as `DBSIZE` reports it.
    pub(super) keys: usize,
}

/// A key without its value.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub(crate) struct KeySummary {
    pub(super) db: u8,
    /// The name. A backslash is doubled; invalid UTF-8 and invisible characters are written as `\xNN`.
    pub(super) name: String,
    /// Whether `name` has only the first 2,048 bytes.
    pub(super) name_truncated: bool,
    /// The type, as `TYPE` reports it.
    #[serde(rename = "type")]
    pub(super) kind: String,
    /// The size, as `MEMORY USAGE` reports it.
    pub(super) bytes: usize,
    /// The number of elements, or of bytes in a string.
    pub(super) length: usize,
    /// The time to live in milliseconds. Null if the key does not expire.
    pub(super) ttl_ms: Option<i64>,
}

/// A key with the start of its value.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(crate) struct KeyDetail {
    /// Null if the key does not exist.
    pub(super) key: Option<KeySummary>,
    /// Null if the key does not exist.
    pub(super) value: Option<Preview>,
    /// Up to 100 consumer groups of a stream, if the caller may run `XINFO GROUPS`.
    pub(super) groups: Vec<GroupSummary>,
}

impl KeyBrowser {
    pub(crate) fn new<B: Backend>(backend: Arc<B>) -> KeyBrowser {
        KeyBrowser { source: backend, search: Arc::default() }
    }

    /// Lists the keys that match the query and that the viewer may see.
    pub(crate) async fn list(&self, viewer: &Viewer, query: KeyQuery) -> Result<KeyPage, ViewError> {
        let (db, limit) = (query.db.unwrap_or(0), page_limit(query.limit)?);
        let cursor = query.cursor.unwrap_or(0);
        if cursor >= CURSOR_END {
            return Err(ViewError::invalid("cursor", cursor, "the cursor of the previous page"));
        }
        let kind = query.kind.filter(|kind| !kind.is_empty());
        if let Some(kind) = kind.as_deref().filter(|kind| !ValueType::NAMES.contains(kind)) {
            return Err(ViewError::invalid("type", kind, format!("one of {}", ValueType::NAMES.join(", "))));
        }
        let pattern = query.pattern.filter(|pattern| !pattern.is_empty() && pattern != "*");
        if let Some(length) = pattern.as_ref().map(String::len).filter(|length| *length > PATTERN_BYTES_MAX) {
            return Err(ViewError::invalid(
                "pattern length",
                length,
                format!("at most {PATTERN_BYTES_MAX} bytes"),
            ));
        }
        let pattern = pattern.as_deref().map(unescape_pattern);
        viewer.require("SCAN", &[b"0"])?;
        viewer.require_database(db)?;

        let now = self.source.catch_up().await?;
        let mut page = KeyPage { cursor, databases: self.databases(), ..KeyPage::default() };
        page.databases.retain(|size| viewer.require_database(size.db).is_ok());
        for _ in 0..PAGE_SLICES_MAX {
            let (from, count) = (page.cursor, limit - page.keys.len());
            page.cursor = self.scan(db, from, count, now, |name, entry| {
                page.scanned += 1;
                if kind.as_ref().is_none_or(|kind| kind == entry.value().type_name())
                    && pattern.as_ref().is_none_or(|pattern| glob::matches(pattern, name))
                    && viewer.may_list(name)
                {
                    page.keys.push(KeySummary::new(db, name, entry, now));
                }
            });
            if page.cursor == 0 || page.keys.len() >= limit {
                break;
            }
            tokio::task::yield_now().await;
        }
        Ok(page)
    }

    /// Returns a key and a page of its value.
    pub(crate) async fn detail(&self, viewer: &Viewer, query: KeyName) -> Result<KeyDetail, ViewError> {
        let (db, text) = (query.db.unwrap_or(0), query.name.unwrap_or_default());
        let name = unescape(&text)
            .ok_or_else(|| ViewError::invalid("name", &text, r"a backslash only as part of \\ or \xNN"))?;
        let page = Page::new(query.cursor.as_deref(), query.long.unwrap_or(false))?;
        viewer.require_database(db)?;
        viewer.require("TYPE", &[&name])?;

        let now = self.source.catch_up().await?;
        let mut result = Ok(KeyDetail::default());
        self.source.read(&mut |keyspace| {
            let Some(entry) = keyspace.db(db_index(db)).get(&name, now) else { return };
            let (command, range) = read_command(entry.value());
            let mut args = vec![name.as_slice()];
            args.extend(range.iter().map(|bound| bound.as_bytes()));
            let stream =
                entry.value().as_stream().filter(|_| viewer.require("XINFO GROUPS", &[&name]).is_ok());
            result = viewer.require(command, &args).map(|()| KeyDetail {
                key: Some(KeySummary::new(db, &name, entry, now)),
                value: Some(Preview::new(entry.value(), page, now)),
                groups: stream.map(|stream| groups(stream, now)).unwrap_or_default(),
            });
        });
        result
    }

    pub(super) fn databases(&self) -> Vec<DatabaseSize> {
        let mut sizes = Vec::new();
        self.source.read(&mut |keyspace| {
            let used = keyspace.dbs().filter(|(_, db)| !db.is_empty());
            sizes.extend(used.map(|(index, db)| DatabaseSize { db: index.as_u8(), keys: db.len() }));
        });
        sizes
    }

    /// Visits one slice of `count` keys under the state lock, and returns the next cursor.
    pub(super) fn scan(
        &self,
        db: u8,
        cursor: u64,
        count: usize,
        now: Millis,
        mut visit: impl FnMut(&[u8], &Entry),
    ) -> u64 {
        let mut next = 0;
        self.source.read(&mut |keyspace| {
            next = keyspace.db(db_index(db)).scan(cursor, count, CursorFormat::Long, now, &mut visit);
        });
        next
    }
}

fn db_index(db: u8) -> DbIndex {
    DbIndex::new(db.into()).expect("every byte is a database index")
}

impl KeySummary {
    pub(super) fn new(db: u8, name: &[u8], entry: &Entry, now: Millis) -> KeySummary {
        let length = match entry.value() {
            Value::String(string) => string.len(),
            Value::Hash(hash) => hash.at(now).len(),
            Value::List(list) => list.len(),
            Value::Set(set) => set.len(),
            Value::SortedSet(set) => set.len(),
            Value::Stream(stream) => stream.entries().len(),
        };
        KeySummary {
            db,
            name: escape(&name[..name.len().min(NAME_BYTES_MAX)]),
            name_truncated: name.len() > NAME_BYTES_MAX,
            kind: entry.value().type_name().to_owned(),
            bytes: entry.accounted_bytes(name.len()),
            length,
            ttl_ms: entry.expires().map(|at| at.since(now)),
        }
    }
}
