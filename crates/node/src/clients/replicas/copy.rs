//! The state at one position of the log as an RDB file, made piece by piece.
//!
//! For: the copy that a replica begins with, and the file that `BGSAVE` writes. Leaves to others: where the pieces go,
//! and the encodings (`quorate_commands::rdb`).
//! Invariants: no more than a piece and one value is held besides the capture, which costs memory only for what changes
//! meanwhile; the same moment makes the same bytes each time.

use quorate_commands::rdb::{self, Expiries};
use quorate_commands::{Scripts, State, redis_version};
use quorate_keyspace::{Blob, DbIndex, Entry, Millis, Snapshot};

/// Bytes from which on a piece is handed out.
pub(crate) const PIECE_BYTES: usize = 64 * 1024;

/// A state at one position of the log.
pub(crate) struct Moment {
    pub(crate) keyspace: Snapshot,
    pub(crate) scripts: Scripts,
    pub(crate) now: Millis,
    redis_version: &'static str,
}

impl Moment {
    pub(crate) fn of(state: &State) -> Moment {
        Moment {
            keyspace: state.keyspace.capture(),
            scripts: state.scripts.clone(),
            now: state.clock,
            redis_version: redis_version(state.feature_level),
        }
    }
}

/// Which parts of the state a copy has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Parts {
    pub(crate) keys: bool,
    pub(crate) functions: bool,
}

impl Parts {
    pub(crate) const ALL: Parts = Parts { keys: true, functions: true };
}

/// Makes the file.
pub(crate) struct Copier<'m> {
    moment: &'m Moment,
    parts: Parts,
    expiries: Expiries,
    /// The next database.
    db: usize,
    entries: Option<Box<dyn Iterator<Item = (&'m Blob, &'m Entry)> + Send + 'm>>,
    checksum: u64,
    has_begun: bool,
    has_ended: bool,
}

impl<'m> Copier<'m> {
    pub(crate) fn new(moment: &'m Moment, parts: Parts, expiries: Expiries) -> Copier<'m> {
        Copier {
            moment,
            parts,
            expiries,
            db: 0,
            entries: None,
            checksum: 0,
            has_begun: false,
            has_ended: false,
        }
    }

    /// The next piece; none behind the end.
    pub(crate) fn next_piece(&mut self) -> Option<Vec<u8>> {
        if self.has_ended {
            return None;
        }
        let mut out = Vec::with_capacity(PIECE_BYTES);
        if !std::mem::replace(&mut self.has_begun, true) {
            self.begin(&mut out);
        }
        while out.len() < PIECE_BYTES {
            match self.entries.as_mut().and_then(Iterator::next) {
                Some((_, entry)) if entry.is_expired(self.moment.now) => {}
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
        self.checksum = rdb::crc64_after(self.checksum, &out);
        Some(out)
    }

    fn begin(&self, out: &mut Vec<u8>) {
        if self.expiries == Expiries::Kept && self.moment.keyspace.has_expiring_fields() {
            rdb::file::head_with_expiries(out);
        } else {
            rdb::file::head(out);
        }
        rdb::file::note("redis-ver", self.moment.redis_version, out);
        rdb::file::note("redis-bits", "64", out);
        rdb::file::note("quorate-clock", &self.moment.now.0.to_string(), out);
        if self.parts.functions {
            for code in self.moment.scripts.library_codes() {
                rdb::file::function(code, out);
            }
        }
    }

    /// Goes to the next database that has keys; false if there is none.
    fn next_database(&mut self, out: &mut Vec<u8>) -> bool {
        let dbs = DbIndex::all().skip(self.db).take_while(|_| self.parts.keys);
        for db in dbs {
            self.db += 1;
            let count = self.moment.keyspace.db_len(db);
            if count > 0 {
                rdb::file::database(db, count, out);
                self.entries = Some(Box::new(self.moment.keyspace.entries(db)));
                return true;
            }
        }
        false
    }
}
