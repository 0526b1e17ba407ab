//! The ledger: a second, independent memory of what must never go back.
//!
//! It mirrors the identity, each saved vote and, now and then, a committed position of the log; at start the log is
//! compared with it. A log that is *older* was rolled back (a restored image, a lost disk), and its node must not vote
//! with a forgotten vote.
//!
//! It lives in sled, through [`SledStore`], and may be lost: a ledger that is missing, corrupt or behind is recreated.
//! After an I/O error, the next write reopens the database.
//! Invariant: it is written *after* the log or the file that it mirrors is durable, so it can never be ahead of them
//! unless they went back.
//!
//! Tasks that may block call it: a call takes one sync. With [`Ledger::off`] every call does nothing.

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

/// A larger database is rewritten at open, since sled gives no room back.
const DATABASE_BYTES_MAX: u64 = 64 << 20;

const LEDGER: Kind = Kind { magic: b"QRLEDGER", version: 1 };
const KEY_IDENTITY: &[u8] = b"I";
const KEY_VOTE: &[u8] = b"V";
const KEY_POSITION: &[u8] = b"P";

/// What the comparison of log and ledger said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LedgerCheck {
    /// They agree.
    Consistent,
    /// The ledger was missing or damaged, and was made anew from what is there. The node goes on.
    Rebuilt(String),
    /// The log is purged further than the newest snapshot reaches: this node has lost state, and must rejoin.
    SnapshotLost {
        /// Entries up to here are gone from the log.
        purged: LogId,
        /// The newest snapshot ends here.
        snapshot: Option<LogId>,
    },
    /// The log is older than the ledger: this node must not vote, and must rejoin.
    LogRolledBack {
        /// The vote and position that the ledger remembers.
        ledger: (Option<Vote>, Option<LogId>),
        /// What the log holds.
        log: (Option<Vote>, Option<LogId>),
    },
}

/// The node's ledger. A cheap handle; calls block for some milliseconds.
#[derive(Clone, Debug)]
pub struct Ledger {
    store: Option<Arc<SledStore>>,
}

impl Ledger {
    /// A ledger that remembers nothing, for simulation.
    #[must_use]
    pub fn off() -> Self {
        Self { store: None }
    }

    /// Opens the ledger in the folder `ledger` of the data directory; the text says why it had to begin anew.
    /// A damaged one is set aside as `ledger.bad`. If even a new one cannot be made, the node goes on without.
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

    /// Compares the recovered log with the ledger. What the newest snapshot covers is not missed in the log: a crash may
    /// have come between the two.
    ///
    /// # Errors
    /// If the ledger cannot be read.
    pub fn check(&self, recovered: &Recovered, snapshot: Option<LogId>) -> Result<LedgerCheck, Error> {
        let ledger = (self.vote()?, self.position()?);
        let log = (recovered.state.vote, recovered.state.last);
        // `None` is less than everything.
        if ledger.0 > log.0 || ledger.1 > log.1.max(snapshot) {
            return Ok(LedgerCheck::LogRolledBack { ledger, log });
        }
        Ok(LedgerCheck::Consistent)
    }

    /// The vote that the ledger remembers.
    pub fn vote(&self) -> Result<Option<Vote>, Error> {
        let vote: Option<VoteV1> = self.get(KEY_VOTE)?;
        Ok(vote.map(codec::vote_from_v1))
    }

    /// The committed position that the ledger remembers.
    pub fn position(&self) -> Result<Option<LogId>, Error> {
        let position: Option<LogIdV1> = self.get(KEY_POSITION)?;
        Ok(position.map(codec::log_id_from_v1))
    }

    /// The identity that the ledger remembers.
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

    /// Remembers a vote that the log has made durable.
    pub fn record_vote(&self, vote: Vote) -> Result<(), Error> {
        self.set(KEY_VOTE, &codec::vote_to_v1(vote))
    }

    /// Remembers a position that is durable, in the log or in a snapshot, *and committed*, so that it can never be
    /// truncated.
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
fn open_compact(folder: &Path) -> Result<(SledStore, Opened), Error> {
    let (store, found) = SledStore::open(folder)?;
    if store.read(DurableSled::file_bytes)? > DATABASE_BYTES_MAX {
        // Every key starts with an ASCII character.
        match store.rewrite(|db, copy| db.copy_to(copy, &[], &[u8::MAX])) {
            Ok(()) | Err(Error::DiskFull { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok((store, found))
}

/// Gives the folder the ending `.bad`, in place of an earlier one.
fn quarantine(dir: &Path) -> Result<(), Error> {
    let aside: PathBuf = dir.with_extension("bad");
    remove_dir_if_exists(&aside)
        .and_then(|()| fs::rename(dir, &aside))
        .map_err(|error| Error::io("quarantine", "ledger", error))
}
