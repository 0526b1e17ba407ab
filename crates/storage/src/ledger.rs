//! The ledger: an independent second record of a node's durable state, which detects a rolled-back log.
//!
//! It mirrors the identity, each fsynced vote and, periodically, a committed log position. At startup the log is
//! compared with it. A log that is *behind* the ledger was rolled back (a restored image, a lost disk). That node must
//! not vote, because it may have forgotten a vote or an acknowledged entry.
//!
//! Invariant: the ledger is written only *after* the mirrored data is durable, so only a rollback can put it ahead.
//!
//! The ledger is a [`SledStore`], and losing it is harmless: a missing or corrupt one is recreated, and a stale one
//! catches up. After an I/O error, the next write reopens the database. Each write blocks for one fsync. With
//! [`Ledger::off`] every call is a no-op.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::{
    codec::{self, Kind, LogIdV1, VoteV1},
    durable_sled::{Changes, DurableSled, Opened},
    error::Error,
    id::{LogId, Vote},
    identity::Identity,
    log::Recovered,
    sled_store::{SledStore, remove_dir_if_exists},
};

/// A larger database is compacted when opened, because sled never shrinks its file.
const DATABASE_BYTES_MAX: u64 = 64 << 20;

const LEDGER: Kind = Kind { magic: b"QRLEDGER", version: 1 };
const KEY_IDENTITY: &[u8] = b"I";
const KEY_VOTE: &[u8] = b"V";
const KEY_POSITION: &[u8] = b"P";

/// The result of comparing the log with the ledger at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LedgerCheck {
    /// The log is not behind the ledger.
    Consistent,
    /// The ledger was missing or corrupt, and was recreated. The node continues.
    Rebuilt(String),
    /// The log is purged beyond the newest snapshot: this node has lost state, and must rejoin.
    SnapshotLost {
        /// Entries up to here are gone from the log.
        purged: LogId,
        /// The newest snapshot ends here.
        snapshot: Option<LogId>,
    },
    /// The log is older than the ledger: this node must not vote, and must rejoin.
    LogRolledBack {
        /// The vote and position in the ledger.
        ledger: (Option<Vote>, Option<LogId>),
        /// The vote and last entry in the log.
        log: (Option<Vote>, Option<LogId>),
    },
}

/// The node's ledger. A cheap handle; calls block for some milliseconds.
#[derive(Clone, Debug)]
pub struct Ledger {
    store: Option<Arc<SledStore>>,
}

impl Ledger {
    /// Returns a ledger that stores nothing, for simulation.
    #[must_use]
    pub fn off() -> Self {
        Self { store: None }
    }

    /// Opens `ledger/` in the data directory. Also returns the reason if it had to be recreated. A corrupt ledger is
    /// quarantined as `ledger.bad`. If a new one cannot be created, the node runs without a ledger.
    pub(crate) fn open(data_dir: &Path) -> (Self, Option<String>) {
        let dir = data_dir.join("ledger");
        let (opened, reason) = match open_compact(&dir) {
            Ok((store, Opened::Existing)) => return Self::with(store, None),
            Ok((store, Opened::New)) => return Self::with(store, Some("the ledger was missing".into())),
            Err(error @ Error::DiskFull { .. }) => {
                (Err(error), "not enough disk space to open the ledger".to_owned())
            }
            Err(error) => {
                tracing::warn!(%error, "the ledger is corrupt; quarantining and recreating it");
                (quarantine(&dir).and_then(|()| SledStore::open(&dir)), error.to_string())
            }
        };
        match opened {
            Ok((store, _)) => Self::with(store, Some(reason)),
            Err(error) => {
                tracing::error!(%error, "cannot create the ledger; continuing without it");
                (Self::off(), Some(reason))
            }
        }
    }

    fn with(store: SledStore, reason: Option<String>) -> (Self, Option<String>) {
        (Self { store: Some(Arc::new(store)) }, reason)
    }

    /// Compares the recovered log with the ledger. Entries covered by the newest snapshot do not count as missing: the
    /// node may have crashed between installing the snapshot and purging the log.
    ///
    /// # Errors
    /// The ledger cannot be read.
    pub fn check(&self, recovered: &Recovered, snapshot: Option<LogId>) -> Result<LedgerCheck, Error> {
        let ledger = (self.vote()?, self.position()?);
        let log = (recovered.state.vote, recovered.state.last);
        // `None` is less than everything.
        if ledger.0 > log.0 || ledger.1 > log.1.max(snapshot) {
            return Ok(LedgerCheck::LogRolledBack { ledger, log });
        }
        Ok(LedgerCheck::Consistent)
    }

    /// Returns the recorded vote.
    pub fn vote(&self) -> Result<Option<Vote>, Error> {
        let vote: Option<VoteV1> = self.get(KEY_VOTE)?;
        Ok(vote.map(codec::vote_from_v1))
    }

    /// Returns the recorded committed position.
    pub fn position(&self) -> Result<Option<LogId>, Error> {
        let position: Option<LogIdV1> = self.get(KEY_POSITION)?;
        Ok(position.map(codec::log_id_from_v1))
    }

    /// Returns the recorded identity.
    pub fn identity(&self) -> Result<Option<Identity>, Error> {
        let Some(store) = &self.store else { return Ok(None) };
        store.read(|db| db.get(KEY_IDENTITY))?.map(|bytes| Identity::decode(&bytes, "ledger")).transpose()
    }

    /// Mirrors the identity.
    pub fn record_identity(&self, identity: &Identity) -> Result<(), Error> {
        let Some(store) = &self.store else { return Ok(()) };
        let mut changes = Changes::new();
        changes.set(KEY_IDENTITY, &identity.encode()?);
        store.commit(changes)
    }

    /// Records a vote. Call it only after the log has fsynced the vote.
    pub fn record_vote(&self, vote: Vote) -> Result<(), Error> {
        self.set(KEY_VOTE, &codec::vote_to_v1(vote))
    }

    /// Records a log position. It must be durable (in the log or a snapshot) *and committed*, so it is never truncated.
    pub fn checkpoint(&self, position: LogId) -> Result<(), Error> {
        self.set(KEY_POSITION, &codec::log_id_to_v1(position))
    }

    fn get<T: bincode::Decode<()>>(&self, key: &[u8]) -> Result<Option<T>, Error> {
        let Some(store) = &self.store else { return Ok(None) };
        store.read(|db| db.get(key))?.map(|bytes| codec::decode(LEDGER, &bytes, "ledger")).transpose()
    }

    fn set<T: bincode::Encode>(&self, key: &[u8], value: &T) -> Result<(), Error> {
        let Some(store) = &self.store else { return Ok(()) };
        let mut changes = Changes::new();
        changes.set(key, &codec::encode(LEDGER, value)?);
        store.commit(changes)
    }
}

/// Opens the database, rewritten first if it has grown too large.
fn open_compact(dir: &Path) -> Result<(SledStore, Opened), Error> {
    let (store, found) = SledStore::open(dir)?;
    if store.read(DurableSled::file_bytes)? > DATABASE_BYTES_MAX {
        // Every key starts with an ASCII character.
        match store.rewrite(|db, copy| db.copy_to(copy, &[], &[u8::MAX])) {
            Ok(()) | Err(Error::DiskFull { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok((store, found))
}

/// Renames the directory to `*.bad`, replacing an earlier one.
fn quarantine(dir: &Path) -> Result<(), Error> {
    let aside: PathBuf = dir.with_extension("bad");
    remove_dir_if_exists(&aside)
        .and_then(|()| fs::rename(dir, &aside))
        .map_err(|error| Error::io("quarantine", "ledger", error))
}
