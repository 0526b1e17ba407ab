//! Deferred expiries: nothing expires in the target while an import replays commands.
//!
//! Redis expires nothing while it loads an AOF, and a replica waits for its master's `DEL`, because a later command may
//! extend or remove an expiry. The target is an ordinary server, so the import gets the same effect by adding a large
//! constant to every expiry that it writes. When the last command has been applied, [`restore`] subtracts it again.
//!
//! Invariants:
//! - A deferred expiry contains the original one, so the importer keeps no state per key. It survives a crash of the
//!   importer and follows its key through `RENAME`, `COPY`, `MOVE` and `SWAPDB`.
//! - Deferred and original expiries lie in disjoint ranges, so restoring is idempotent. The rare original expiry that lies
//!   in a deferred range is written unchanged and listed in the marker.
//! - The set [`MARKER_KEY`] exists in database 0 while the target has deferred expiries.
//!
//! Called by: the AOF replay and the live import. An RDB file and a scan copy states, not commands, and need none of this.

mod commands;
mod restore;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use quorate_commands::rdb::{self, kind};
use quorate_keyspace::Millis;

pub use self::restore::restore_expiries;
pub(crate) use self::restore::{KeyExpiries, restore};
use crate::rdb::{FIELD_EXPIRES_MAX, decode};
use crate::{Connection, Error};

/// Starts with the name of the progress key, so the verification skips it.
pub(crate) const MARKER_KEY: &[u8] = b"quorate:import:progress:deferred";

/// What to do about an import that stopped with deferred expiries.
pub(crate) const ADVICE: &str = "imported keys do not expire until that import completes; to use the data as it is, \
                                 run `quorate import --restore-expiries --to ADDRESS`";

/// Members of the marker. Every other member is an original expiry inside a deferred range.
const HAS_KEYS: &str = "keys";
const HAS_FIELDS: &str = "fields";
const RESTORING: &str = "restoring";

/// The owner of an expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Key,
    Field,
}

impl Scope {
    /// The offset that is added to an expiry, in milliseconds: a whole number of seconds.
    const fn offset(self) -> i64 {
        match self {
            Scope::Key => 7_000_000_000_000_000_000,
            Scope::Field => 35_000_000_000_000,
        }
    }

    /// Expiries from this time on are too far away to need deferring. For fields it is the year 3079.
    const fn horizon(self) -> i64 {
        match self {
            Scope::Key => 1_000_000_000_000_000_000,
            Scope::Field => 35_000_000_000_000,
        }
    }

    /// The expiry that the target gets for one of the source.
    pub(crate) fn deferred(self, at: i64) -> i64 {
        match self {
            _ if at < self.horizon() => at.max(0) + self.offset(),
            Scope::Key => at,
            Scope::Field => at.min(FIELD_EXPIRES_MAX),
        }
    }

    fn is_in_deferred_range(self, at: i64) -> bool {
        (self.offset()..self.offset() + self.horizon()).contains(&at)
    }
}

const _: () = assert!(Scope::Field.offset() + Scope::Field.horizon() <= FIELD_EXPIRES_MAX);

/// The importer's copy of the marker.
#[derive(Debug, Clone, Default)]
pub(crate) struct Deferral {
    members: BTreeSet<String>,
    /// Members that the target does not have yet.
    unsaved: Vec<String>,
}

impl Deferral {
    /// Reads the marker that an earlier run or connection left. Selects database 0.
    pub(crate) fn load(target: &mut Connection) -> Result<Deferral, Error> {
        target.select(0)?;
        let reply = target.call(&[b"SMEMBERS", MARKER_KEY])?;
        let members = reply.as_array().unwrap_or_default().iter().filter_map(|member| member.as_str());
        Ok(Deferral { members: members.map(str::to_owned).collect(), unsaved: Vec::new() })
    }

    /// Whether any expiry has been deferred.
    pub(crate) fn is_active(&self) -> bool {
        !self.members.is_empty()
    }

    /// Whether an earlier run had begun to restore expiries, so that keys may have expired too early since.
    pub(crate) fn was_restoring(&self) -> bool {
        self.members.contains(RESTORING)
    }

    /// The expiry to write for one of the source.
    pub(crate) fn defer(&mut self, scope: Scope, at: i64) -> i64 {
        self.note_scope(scope);
        if scope.is_in_deferred_range(at) {
            self.note(&at.to_string());
        }
        scope.deferred(at)
    }

    /// The source's expiry for one in the target.
    pub(crate) fn original(&self, scope: Scope, at: i64) -> i64 {
        let is_deferred = scope.is_in_deferred_range(at) && !self.members.contains(&at.to_string());
        if is_deferred { at - scope.offset() } else { at }
    }

    /// A `DUMP` payload with its field expiries deferred; `None` if it has none. An invalid one is left to the target.
    pub(crate) fn defer_payload(&mut self, payload: &[u8]) -> Option<Vec<u8>> {
        if !(kind::HASH_METADATA_PRE_GA..=kind::HASH_LISTPACK_EX).contains(payload.first()?) {
            return None;
        }
        let mut value = decode(payload).ok()?;
        let hash = value.as_hash_mut()?;
        let expiring: Vec<_> =
            hash.iter_with_expiries().filter_map(|(field, _, at)| Some((field.to_vec(), at?))).collect();
        for (field, at) in expiring {
            hash.set_expires(&field, Some(Millis(self.defer(Scope::Field, at.0))));
        }
        Some(rdb::dump(&value))
    }

    /// The command that brings the marker up to date, if it is not. It runs in database 0.
    pub(crate) fn take_marker_update(&mut self) -> Option<Vec<Vec<u8>>> {
        if self.unsaved.is_empty() {
            return None;
        }
        let members = self.unsaved.drain(..).map(String::into_bytes);
        Some([b"SADD".to_vec(), MARKER_KEY.to_vec()].into_iter().chain(members).collect())
    }

    fn note_scope(&mut self, scope: Scope) {
        self.note(if scope == Scope::Key { HAS_KEYS } else { HAS_FIELDS });
    }

    fn note(&mut self, member: &str) {
        if !self.members.contains(member) {
            self.members.insert(member.to_owned());
            self.unsaved.push(member.to_owned());
        }
    }
}
