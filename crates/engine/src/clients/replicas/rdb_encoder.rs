//! Streams the state at one log position as an RDB file, for a replica's full resync and for `BGSAVE`.
//!
//! It buffers at most two chunks, however large a value is. It drains the capture, so the order of keys depends on concurrent
//! writes. With [`DrainOrder::Sequential`], the length of the file does not.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_commands::rdb::{self, Chunks, FieldExpiries};
use quorate_commands::{REDIS_VERSION, Scripts, State};
use quorate_keyspace::{DbIndex, Drain, DrainOrder, Millis, Snapshot};

/// A chunk is returned once it reaches this size.
pub(crate) const CHUNK_BYTES: usize = 64 * 1024;

/// The state at one log position.
#[derive(Clone)]
pub(crate) struct RdbSource {
    pub(crate) keyspace: Snapshot,
    pub(crate) scripts: Scripts,
    pub(crate) now: Millis,
}

impl RdbSource {
    pub(crate) fn of(state: &State) -> RdbSource {
        RdbSource { keyspace: state.keyspace.capture(), scripts: state.scripts.clone(), now: state.clock }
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

pub(crate) struct RdbEncoder {
    /// The start of the first chunk.
    head: Vec<u8>,
    now: Millis,
    expiries: FieldExpiries,
    /// The number of keys in each database that is not yet started.
    unstarted: BTreeMap<DbIndex, usize>,
    /// The database of the last key.
    db: Option<DbIndex>,
    entries: Option<Drain>,
    /// The rest of a large value.
    value: Option<Chunks>,
    checksum: u64,
    has_ended: bool,
}

impl RdbEncoder {
    pub(crate) fn new(
        source: RdbSource,
        parts: RdbParts,
        expiries: FieldExpiries,
        order: DrainOrder,
    ) -> RdbEncoder {
        RdbEncoder {
            head: head(&source, parts, expiries),
            now: source.now,
            expiries,
            unstarted: DbIndex::all().map(|db| (db, source.keyspace.db_len(db))).collect(),
            db: None,
            entries: parts.keys.then(|| source.keyspace.drain(order)),
            value: None,
            checksum: 0,
            has_ended: false,
        }
    }

    /// Returns the next chunk, or `None` at the end.
    pub(crate) fn next_chunk(&mut self) -> Option<Bytes> {
        if self.has_ended {
            return None;
        }
        let mut out = std::mem::take(&mut self.head);
        out.reserve(CHUNK_BYTES);
        while out.len() < CHUNK_BYTES {
            if let Some(value) = &mut self.value {
                if !value.fill(&mut out, CHUNK_BYTES) {
                    self.value = None;
                }
            } else if !self.next_key(&mut out) {
                self.has_ended = true;
                rdb::file::end(self.checksum, &mut out);
                return Some(out.into());
            }
        }
        self.checksum = rdb::crc64_update(self.checksum, &out);
        Some(out.into())
    }

    /// Writes the next key unless it has expired. Returns false if there is none.
    fn next_key(&mut self, out: &mut Vec<u8>) -> bool {
        let Some(entries) = &mut self.entries else { return false };
        let Some((db, key, entry)) = entries.peek() else { return false };
        if self.db.replace(db) != Some(db) {
            match self.unstarted.remove(&db) {
                Some(keys) => rdb::file::database(db, keys, out),
                None => rdb::file::select(db, out),
            }
        }
        if !entry.is_expired(self.now) {
            if entry.value().heap_bytes() > CHUNK_BYTES {
                rdb::file::key_head(key, entry.value(), entry.expires(), self.expiries, out);
                self.value = Some(Chunks::new(entry.value().clone(), self.expiries));
            } else {
                rdb::file::key_with(key, entry.value(), entry.expires(), self.expiries, out);
            }
        }
        entries.advance();
        true
    }
}

fn head(source: &RdbSource, parts: RdbParts, expiries: FieldExpiries) -> Vec<u8> {
    let mut out = Vec::new();
    if expiries == FieldExpiries::Kept && source.keyspace.has_expiring_fields() {
        rdb::file::header_with_expiries(&mut out);
    } else {
        rdb::file::header(&mut out);
    }
    rdb::file::aux("redis-ver", REDIS_VERSION, &mut out);
    rdb::file::aux("redis-bits", "64", &mut out);
    rdb::file::aux("quorate-clock", &source.now.0.to_string(), &mut out);
    if parts.functions {
        for code in source.scripts.library_codes() {
            rdb::file::function(code, &mut out);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use quorate_keyspace::{ListLimit, ListValue, Seed, Value, Version};

    use super::*;

    fn encoder(state: &State, order: DrainOrder) -> RdbEncoder {
        RdbEncoder::new(RdbSource::of(state), RdbParts::ALL, FieldExpiries::Kept, order)
    }

    #[test]
    fn a_copied_key_goes_first_and_a_large_value_goes_in_chunks() {
        let mut state = State::new(Seed([0; 16]));
        let other = DbIndex::new(3).expect("a database");
        let huge = vec![b'x'; 3 * CHUNK_BYTES + 1];
        let elements = huge.chunks(1000).chain([&huge[..]]);
        let (long, short) =
            (Value::list(ListValue::from_elements(elements, ListLimit::default())), Value::string(b"old"));
        state.keyspace.db_mut(DbIndex::ZERO).set(b"long", long.clone(), Some(Millis(9)), Version(1));
        state.keyspace.db_mut(other).set(b"short", short.clone(), None, Version(1));
        let keys = [(DbIndex::ZERO, &b"long"[..], long, Some(Millis(9))), (other, b"short", short, None)];

        for (order, sequence) in [(DrainOrder::Interleaved, [1, 0]), (DrainOrder::Sequential, [0, 1])] {
            let mut expected = head(&RdbSource::of(&state), RdbParts::ALL, FieldExpiries::Kept);
            for (db, key, value, expires) in sequence.map(|at| &keys[at]) {
                rdb::file::database(*db, 1, &mut expected);
                rdb::file::key_with(key, value, *expires, FieldExpiries::Kept, &mut expected);
            }
            rdb::file::end(0, &mut expected);

            let mut encoder = encoder(&state, order);
            state.keyspace.db_mut(other).set(b"short", keys[1].2.clone(), None, Version(2));
            let chunks: Vec<Bytes> = std::iter::from_fn(|| encoder.next_chunk()).collect();
            assert!(chunks.iter().all(|chunk| chunk.len() < CHUNK_BYTES + 32), "{order:?}");
            assert!(chunks.concat() == expected, "{order:?}");
        }
    }
}
