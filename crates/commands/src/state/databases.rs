//! The setting `databases`: which database numbers are valid, and when the number may change.
//!
//! Invariant: a database at or above the setting has no keys, blocked clients or pending deliveries. A connection that
//! selected such a database before the setting was lowered reads it as empty, and its writes fail.

use quorate_keyspace::{DATABASES_MAX, DbIndex};

use crate::settings::{ValueError, rejected};
use crate::{Error, Settings, State};

impl Settings {
    /// The database with this number.
    ///
    /// # Errors
    /// The number is negative, or not below the setting `databases`.
    pub fn database(&self, number: i64) -> Result<DbIndex, Error> {
        DbIndex::new(number).filter(|db| db.index() < self.databases()).ok_or(Error::DbOutOfRange)
    }
}

impl State {
    /// Checks that `databases` may be set to `count`.
    pub(super) fn check_databases(&self, count: usize) -> Result<(), Error> {
        if count > DATABASES_MAX {
            return Err(rejected(b"databases", ValueError::OutOfRange { min: 1, max: DATABASES_MAX as i64 }));
        }
        if count >= self.settings.databases() {
            return Ok(());
        }
        let with_keys = self.keyspace.dbs().filter(|(_, db)| !db.is_empty()).map(|(index, _)| index);
        let with_clients = self.waiters.iter().map(|(_, waiter)| waiter.db);
        let with_deliveries = self.deliveries.iter().map(|delivery| delivery.db);
        match with_keys.chain(with_clients).chain(with_deliveries).max() {
            Some(db) if db.index() >= count => {
                let reason = format!(
                    "database {db} has keys or blocked clients; disconnect its clients, and move its keys or run quorate \
                     backup and flush it"
                );
                Err(rejected(b"databases", reason))
            }
            _ => Ok(()),
        }
    }
}
