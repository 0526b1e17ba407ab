//! The replication stream of one Redis replica: its offset, and its backlog for a partial resync.
//!
//! ```text
//!  PSYNC ? -1        ──► +FULLRESYNC id 0, an RDB file, byte 1, byte 2, …
//!  PSYNC id next     ──► +CONTINUE id, byte next, …      if `next` is in the backlog or directly follows it
//! ```
//!
//! Offsets count from the end of the RDB file. Each stream has its own id, because each replica receives different
//! rounds of changes. The backlog holds at most `repl-backlog-size` bytes, and at most a part of the clients' share of
//! memory.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};

use quorate_commands::Scripts;
use quorate_keyspace::DbIndex;

use super::changes::ChangeSubscription;
use crate::clients::memory::Charge;

/// The length of a replication id, and of the mark that ends an RDB transfer.
const ID_DIGITS: usize = 40;

#[derive(Debug)]
pub(crate) struct Stream {
    /// The unique replication id.
    pub(crate) id: String,
    pub(crate) changes: ChangeSubscription,
    /// The function libraries that the replica has.
    pub(crate) scripts: Scripts,
    /// The database that it has selected.
    pub(crate) db: Option<DbIndex>,
    /// How many databases the replica is known to have: the default, or as many as its full resync needed.
    pub(crate) databases: usize,
    produced_bytes: u64,
    backlog: VecDeque<u8>,
    backlog_bytes: Charge,
}

impl Stream {
    pub(crate) fn new(changes: ChangeSubscription, scripts: Scripts) -> Stream {
        let (databases, backlog) = (quorate_keyspace::DATABASES, VecDeque::new());
        let backlog_bytes = changes.memory().charge_common(0);
        Stream {
            id: random_id(),
            changes,
            scripts,
            db: None,
            databases,
            produced_bytes: 0,
            backlog,
            backlog_bytes,
        }
    }

    /// Returns the replication offset.
    pub(crate) fn produced_bytes(&self) -> u64 {
        self.produced_bytes
    }

    /// Advances the offset and appends to the backlog.
    pub(crate) fn push(&mut self, bytes: &[u8], kept_bytes_max: usize) {
        self.produced_bytes += bytes.len() as u64;
        let kept_bytes_max = kept_bytes_max.min(self.changes.memory().common_bytes_max());
        let bytes = &bytes[bytes.len().saturating_sub(kept_bytes_max)..];
        let excess = (self.backlog.len() + bytes.len()).saturating_sub(kept_bytes_max);
        self.backlog.drain(..excess.min(self.backlog.len()));
        self.backlog.extend(bytes);
        // A ring buffer touches all of its capacity.
        if self.backlog.capacity() > kept_bytes_max.saturating_add(kept_bytes_max / 8) {
            self.backlog.shrink_to(kept_bytes_max);
        }
        self.backlog_bytes.set(self.backlog.capacity());
    }

    /// Returns the bytes from offset `next` on (the first is 1), or `None` if the backlog does not cover that offset.
    pub(crate) fn backlog_from(&self, next: u64) -> Option<Vec<u8>> {
        let missing = self.produced_bytes.checked_sub(next.checked_sub(1)?)?;
        let missing = usize::try_from(missing).ok()?;
        let first = self.backlog.len().checked_sub(missing)?;
        Some(self.backlog.range(first..).copied().collect())
    }
}

/// Returns 40 unpredictable hexadecimal digits.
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
