//! Streams the state at one log position as an RDB file, for a replica's full resync and for `BGSAVE`.
//!
//! It buffers at most one chunk plus one value. The capture is copy-on-write, so it costs memory only for values that
//! change meanwhile. The same capture always yields the same bytes.

use quorate_commands::rdb::{self, FieldExpiries};
use quorate_commands::{Scripts, State, redis_version};
use quorate_keyspace::{Blob, DbIndex, Entry, Millis, Snapshot};

/// A chunk is returned once it reaches this size.
pub(crate) const CHUNK_BYTES: usize = 64 * 1024;

/// The state at one log position.
pub(crate) struct RdbSource {
    pub(crate) keyspace: Snapshot,
    pub(crate) scripts: Scripts,
    pub(crate) now: Millis,
    redis_version: &'static str,
}

impl RdbSource {
    pub(crate) fn of(state: &State) -> RdbSource {
        RdbSource {
            keyspace: state.keyspace.capture(),
            scripts: state.scripts.clone(),
            now: state.clock,
            redis_version: redis_version(state.feature_level),
        }
    }
}

/// The parts of the state that the file includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RdbParts {
    pub(crate) keys: bool,
    pub(crate) functions: bool,
}

impl RdbParts {
    pub(crate) const ALL: RdbParts = RdbParts { keys: true, functions: true };
}

pub(crate) struct RdbEncoder<'m> {
    source: &'m RdbSource,
    parts: RdbParts,
    expiries: FieldExpiries,
    /// The next database.
    db: usize,
    entries: Option<Box<dyn Iterator<Item = (&'m Blob, &'m Entry)> + Send + 'm>>,
    checksum: u64,
    has_begun: bool,
    has_ended: bool,
}

impl<'m> RdbEncoder<'m> {
    pub(crate) fn new(source: &'m RdbSource, parts: RdbParts, expiries: FieldExpiries) -> RdbEncoder<'m> {
        RdbEncoder {
            source,
            parts,
            expiries,
            db: 0,
            entries: None,
            checksum: 0,
            has_begun: false,
            has_ended: false,
        }
    }

    /// Returns the next chunk, or `None` at the end.
    pub(crate) fn next_chunk(&mut self) -> Option<Vec<u8>> {
        if self.has_ended {
            return None;
        }
        let mut out = Vec::with_capacity(CHUNK_BYTES);
        if !std::mem::replace(&mut self.has_begun, true) {
            self.begin(&mut out);
        }
        while out.len() < CHUNK_BYTES {
            match self.entries.as_mut().and_then(Iterator::next) {
                Some((_, entry)) if entry.is_expired(self.source.now) => {}
                Some((key, entry)) => {
                    rdb::file::key_with(key, entry.value(), entry.expires(), self.expiries, &mut out);
                }
                None if self.next_database(&mut out) => {}
                None => {
                    self.has_ended = true;
                    rdb::file::end(self.checksum, &mut out);
                    return Some(out);
                }
            }
        }
        self.checksum = rdb::crc64_update(self.checksum, &out);
        Some(out)
    }

    fn begin(&self, out: &mut Vec<u8>) {
        if self.expiries == FieldExpiries::Kept && self.source.keyspace.has_expiring_fields() {
            rdb::file::header_with_expiries(out);
        } else {
            rdb::file::header(out);
        }
        rdb::file::aux("redis-ver", self.source.redis_version, out);
        rdb::file::aux("redis-bits", "64", out);
        rdb::file::aux("quorate-clock", &self.source.now.0.to_string(), out);
        if self.parts.functions {
            for code in self.source.scripts.library_codes() {
                rdb::file::function(code, out);
            }
        }
    }

    /// Advances to the next non-empty database. Returns false if there is none.
    fn next_database(&mut self, out: &mut Vec<u8>) -> bool {
        let dbs = DbIndex::all().skip(self.db).take_while(|_| self.parts.keys);
        for db in dbs {
            self.db += 1;
            let count = self.source.keyspace.db_len(db);
            if count > 0 {
                rdb::file::database(db, count, out);
                self.entries = Some(Box::new(self.source.keyspace.entries(db)));
                return true;
            }
        }
        false
    }
}
