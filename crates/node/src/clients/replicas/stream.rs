//! The stream of one replica: where it is, and its last bytes, for a replica whose connection breaks and that comes
//! back.
//!
//! ```text
//!  PSYNC ? -1        ──► +FULLRESYNC id 0, a copy, byte 1, byte 2, …
//!  PSYNC id next     ──► +CONTINUE id, byte next, …      while `next` is among the last bytes, or the one after them
//! ```
//!
//! For: going on where a replica was. Leaves to others: what the bytes are (`feed`), who has the stream (`followers`).
//! Invariants: bytes are counted from the end of the copy; every stream has an id of its own, as each replica is sent
//! other rounds; no more bytes are kept than `repl-backlog-size` says.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};

use quorate_commands::Scripts;
use quorate_keyspace::DbIndex;

use super::changes::ChangeSubscription;

/// Digits of a stream's id, and of the mark that ends a copy.
const ID_DIGITS: usize = 40;

/// A stream.
#[derive(Debug)]
pub(crate) struct Stream {
    /// Forty hexadecimal digits that no other stream has.
    pub(crate) id: String,
    /// What has changed since the replica was last told.
    pub(crate) changes: ChangeSubscription,
    /// The libraries that it has.
    pub(crate) scripts: Scripts,
    /// The database that it has selected.
    pub(crate) db: Option<DbIndex>,
    /// How many databases the replica is known to have: the default, or as many as its full resync needed.
    pub(crate) databases: usize,
    produced_bytes: u64,
    backlog: VecDeque<u8>,
}

impl Stream {
    pub(crate) fn new(changes: ChangeSubscription, scripts: Scripts) -> Stream {
        let (databases, backlog) = (quorate_keyspace::DATABASES, VecDeque::new());
        Stream { id: random_id(), changes, scripts, db: None, databases, produced_bytes: 0, backlog }
    }

    /// Bytes that were made since the copy.
    pub(crate) fn produced_bytes(&self) -> u64 {
        self.produced_bytes
    }

    /// Notes bytes that were made, and keeps the last ones.
    pub(crate) fn push(&mut self, bytes: &[u8], kept_bytes_max: usize) {
        self.produced_bytes += bytes.len() as u64;
        let bytes = &bytes[bytes.len().saturating_sub(kept_bytes_max)..];
        let excess = (self.backlog.len() + bytes.len()).saturating_sub(kept_bytes_max);
        self.backlog.drain(..excess.min(self.backlog.len()));
        self.backlog.extend(bytes);
    }

    /// The bytes from one on, the first being 1; nothing if some of them are not kept, or were never made.
    pub(crate) fn backlog_from(&self, next: u64) -> Option<Vec<u8>> {
        let missing = self.produced_bytes.checked_sub(next.checked_sub(1)?)?;
        let missing = usize::try_from(missing).ok()?;
        let first = self.backlog.len().checked_sub(missing)?;
        Some(self.backlog.range(first..).copied().collect())
    }
}

/// Forty digits that nobody knows before.
pub(crate) fn random_id() -> String {
    let keys = RandomState::new();
    let digits: String = (0..3).map(|i| format!("{:016x}", keys.hash_one(i))).collect();
    digits[..ID_DIGITS].to_owned()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::RedisReplicas;
    use super::*;

    #[test]
    fn the_backlog_keeps_the_last_bytes() {
        let replicas = Arc::<RedisReplicas>::default();
        let mut stream = Stream::new(replicas.subscribe(), Scripts::default());
        assert_eq!(
            stream.backlog_from(1).as_deref(),
            Some(&b""[..]),
            "nothing was made, and nothing is missing"
        );
        assert_eq!((stream.backlog_from(0), stream.backlog_from(2)), (None, None));
        stream.push(b"abc", 5);
        stream.push(b"def", 5);
        assert_eq!(stream.produced_bytes(), 6);
        assert_eq!(stream.backlog_from(2).as_deref(), Some(&b"bcdef"[..]));
        assert_eq!(stream.backlog_from(7).as_deref(), Some(&b""[..]));
        assert_eq!(
            (stream.backlog_from(1), stream.backlog_from(8)),
            (None, None),
            "forgotten, and never made"
        );
        stream.push(b"a long piece", 5);
        assert_eq!(stream.backlog_from(14).as_deref(), Some(&b"piece"[..]));
        assert_eq!(stream.backlog_from(13), None);
        stream.push(b"x", 0);
        assert_eq!((stream.backlog_from(19), stream.backlog_from(20).as_deref()), (None, Some(&b""[..])));
        assert_ne!(stream.id, random_id());
        assert_eq!(stream.id.len(), ID_DIGITS);
    }
}
