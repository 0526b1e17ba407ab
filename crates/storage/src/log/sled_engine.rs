//! The second engine: the log in a sled database. Experimental, several times slower.
//!
//! It shows that the engine interface fits a second format, and is for users who want a database instead of segments.
//!
//! | key | value |
//! |---|---|
//! | `e`, index (8, big-endian), piece (4, big-endian) | a piece of the entry; all pieces together: CRC-32C of the rest (4), term (8), node (8), kind (1), payload |
//! | `v` | vote: term, node, committed (8 each) |
//! | `c`, `p` | committed and purged position: term, node, index (8 each) |
//!
//! A commit group is one atomic batch of [`SledStore`].
//!
//! Removing keys takes space and returns none to the file system. So while free space is short, a purge rewrites the
//! database without the purged entries. If that does not fit or is not worth it yet, the purge is deferred: a restart
//! then finds the purged entries again, which is harmless.
//!
//! After an I/O error the database is reopened, checked against what was acknowledged, and the commit group is written
//! again.

use std::{ops::Range, path::Path, sync::Arc};

use bytes::Bytes;

use self::space::{AMPLIFICATION, FreeSpace, SledSpace};
use super::{LogEngine, LogReader, Record, engine::Recovery, space::Allocator, view::LogView};
use crate::{
    codec::{log_id_at, u64_at},
    crc::crc32c,
    disk::Disk,
    durable_sled::{Changes, DurableSled, Opened},
    error::Error,
    id::{Entry, LogId, Vote},
    sled_store::{OPEN_BYTES, SledStore},
};

mod space;

pub(crate) const DIR: &str = "log-sled";
const KEY_VOTE: &[u8] = b"v";
const KEY_COMMITTED: &[u8] = b"c";
const KEY_PURGED: &[u8] = b"p";
const ENTRY_HEADER_BYTES: usize = 21;

/// Bytes of entries that recovery holds in memory at a time.
const RECOVERY_BYTES_MAX: usize = 4 << 20;
/// Bytes of entries that are accepted beyond the limit of the free space, for the first entries of a new leader.
const OVERDRAFT_BYTES: u64 = 64 << 10;

/// The log in a sled database.
pub(super) struct SledEngine {
    store: Arc<SledStore>,
    space: Arc<SledSpace>,
    /// The entries that were reported as durable.
    view: LogView,
    vote: Option<Vote>,
    /// The purged position in the database; behind that of `view` while a purge is deferred.
    stored_purged: Option<LogId>,
    /// After a failed write: the lowest index that it may have changed, and the position that it may have purged.
    failed: Option<(u64, Option<LogId>)>,
    has_ballast: bool,
    overdraft_bytes: u64,
}

/// The net effect of a commit group.
#[derive(Default)]
struct Update<'a> {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    /// Stored entries from this index on are removed.
    cut: Option<u64>,
    entries: Vec<&'a Entry>,
}

impl<'a> Update<'a> {
    fn of(commit_group: &[&'a Record], purged: Option<LogId>) -> Self {
        let mut update = Self { purged, ..Self::default() };
        for record in commit_group {
            match record {
                Record::Entry(entry) => update.entries.push(entry),
                Record::Vote(vote) => update.vote = Some(*vote),
                Record::Committed(id) => update.committed = Some(*id),
                Record::Truncate(last) => {
                    let next = index_after(*last);
                    update.cut = Some(update.cut.map_or(next, |cut| cut.min(next)));
                    update.entries.retain(|entry| entry.id.index < next);
                }
                Record::Purge(upto) if upto.index >= index_after(update.purged) => {
                    update.purged = Some(*upto);
                    update.entries.retain(|entry| entry.id.index > upto.index);
                }
                Record::Purge(_) => {}
            }
        }
        update
    }

    fn entry_bytes(&self) -> u64 {
        self.entries.iter().map(|entry| entry.bytes() as u64).sum()
    }

    /// Adds the keys that it sets; they override earlier removals in `changes`.
    fn set_keys(&self, changes: &mut Changes) {
        for entry in &self.entries {
            changes.set_split(&entry_key(entry.id.index), &encode_entry(entry));
        }
        if let Some(vote) = self.vote {
            let id = LogId { leader: vote.leader, index: u64::from(vote.committed) };
            changes.set(KEY_VOTE, &encode_log_id(id));
        }
        if let Some(id) = self.committed {
            changes.set(KEY_COMMITTED, &encode_log_id(id));
        }
    }
}

impl SledEngine {
    pub(super) fn open(disk: &Arc<dyn Disk>, data_dir: &Path) -> Result<(Self, Recovery), Error> {
        let space = Arc::new(SledSpace::new(Arc::clone(disk)));
        // Opening may need its space. The first write creates it again.
        space.release_ballast();
        let (store, found) = SledStore::open(&data_dir.join(DIR))?;
        let recovery = Recovery { is_new: found == Opened::New, ..store.read(recover)? };
        let engine = Self {
            store: Arc::new(store),
            space,
            view: recovery.view.clone(),
            vote: recovery.vote,
            stored_purged: recovery.view.purged(),
            failed: None,
            has_ballast: false,
            overdraft_bytes: 0,
        };
        Ok((engine, recovery))
    }

    fn try_write(&mut self, commit_group: &[&Record]) -> Result<(), Error> {
        self.manage_ballast()?;
        self.repair()?;
        let update = Update::of(commit_group, self.view.purged());
        self.admit(update.entry_bytes())?;
        let end = self.view.indexes().end;
        let kept_end = update.cut.map_or(end, |cut| cut.min(end));
        let free = self.space.free()?;
        let is_purging = update.purged != self.stored_purged;
        let is_short = is_purging && free.unreserved < self.file_bytes()?.saturating_mul(AMPLIFICATION);
        // The next entry will not follow the stored ones, so the purge cannot be deferred.
        let leaves_gap = index_after(update.purged) > kept_end;
        let result = if is_short && (leaves_gap || self.is_worth_rewriting(&update, free)?) {
            self.rewrite(&update)
        } else {
            self.commit(&update, is_purging && !is_short)
        };
        result.inspect_err(|_| self.failed = Some((kept_end, update.purged)))?;
        self.vote = update.vote.or(self.vote);
        self.view.truncate(kept_end);
        if let Some(purged) = update.purged {
            self.view.purge(purged);
        }
        update.entries.iter().for_each(|entry| self.view.push(entry));
        Ok(())
    }

    fn manage_ballast(&mut self) -> Result<(), Error> {
        let free = self.space.free()?;
        if self.has_ballast && free.total < OPEN_BYTES {
            self.space.release_ballast();
            self.has_ballast = false;
        } else if !self.has_ballast && free.writable() > 0 {
            self.has_ballast = self.space.create_ballast();
        }
        Ok(())
    }

    /// Checks that entries of this size fit, after a rewrite if that helps.
    fn admit(&mut self, bytes: u64) -> Result<(), Error> {
        let mut free = self.space.free()?;
        let nothing = Update::of(&[], self.view.purged());
        if bytes > free.writable() && self.is_worth_rewriting(&nothing, free)? {
            self.rewrite(&nothing).inspect_err(|_| self.failed = Some((self.view.indexes().end, None)))?;
            free = self.space.free()?;
        }
        if free.admissible() > 0 && bytes <= free.admissible() {
            self.overdraft_bytes = 0;
            return Ok(());
        }
        if self.overdraft_bytes + bytes > OVERDRAFT_BYTES {
            return Err(Error::DiskFull { what: "the sled log", needed_bytes: bytes * AMPLIFICATION });
        }
        self.space.check_small_write()?;
        self.overdraft_bytes += bytes;
        Ok(())
    }

    fn file_bytes(&self) -> Result<u64, Error> {
        self.store.read(DurableSled::file_bytes)
    }

    /// Whether a rewrite fits into the free space and at least halves the file.
    fn is_worth_rewriting(&self, update: &Update<'_>, free: FreeSpace) -> Result<bool, Error> {
        let live = self.view.bytes_from(index_after(update.purged)) + update.entry_bytes();
        let needed = live * AMPLIFICATION + OPEN_BYTES;
        // An empty database is small enough to come out of the reserve.
        let available = if live == 0 { free.total } else { free.usable };
        Ok(needed <= available && 2 * needed <= self.file_bytes()?)
    }

    /// Applies the update to the database, its purge only if `purges`.
    fn commit(&mut self, update: &Update<'_>, purges: bool) -> Result<(), Error> {
        let mut changes = Changes::new();
        let purged = update.purged.filter(|_| purges);
        if let Some(upto) = purged {
            changes.set(KEY_PURGED, &encode_log_id(upto));
            self.remove_entries(0..index_after(purged), &mut changes)?;
        }
        if let Some(cut) = update.cut {
            self.remove_entries(cut..u64::MAX, &mut changes)?;
        }
        update.set_keys(&mut changes);
        self.store.commit(changes)?;
        self.stored_purged = purged.or(self.stored_purged);
        Ok(())
    }

    /// Applies the update by replacing the database.
    fn rewrite(&mut self, update: &Update<'_>) -> Result<(), Error> {
        self.store.rewrite(|db, copy| {
            let (start, end) = (index_after(update.purged), update.cut.unwrap_or(u64::MAX));
            db.copy_to(copy, &entry_key(start), &entry_key(end))?;
            let mut changes = Changes::new();
            for key in [KEY_VOTE, KEY_COMMITTED] {
                db.get(key)?.inspect(|value| changes.set(key, value));
            }
            update.purged.inspect(|upto| changes.set(KEY_PURGED, &encode_log_id(*upto)));
            update.set_keys(&mut changes);
            copy.commit(changes)
        })?;
        self.stored_purged = update.purged;
        Ok(())
    }

    /// After a failed write: reopens the database, checks it, and removes the entries that were never acknowledged.
    fn repair(&mut self) -> Result<(), Error> {
        let Some((kept_end, purged)) = self.failed else { return Ok(()) };
        self.store.repair()?;
        // sled recovers a prefix of its commits, so checking the last vote and the last entry is enough.
        let first = self.view.indexes().start.max(index_after(purged));
        let last = kept_end.checked_sub(1).filter(|last| *last >= first);
        let is_complete = self.store.read(|db| {
            let Some(last) = last else { return Ok(true) };
            Ok(read_entries(db, last..kept_end, 0)?.first().map(|entry| entry.id)
                == self.view.log_id_at(last))
        })?;
        if !is_complete || self.store.read(stored_vote)? < self.vote {
            return Err(Error::corrupt(DIR, kept_end, "acknowledged writes are missing after an I/O error"));
        }
        let mut changes = Changes::new();
        self.remove_entries(self.view.indexes().end..u64::MAX, &mut changes)?;
        self.store.commit(changes)?;
        self.failed = None;
        Ok(())
    }

    /// Adds the removal of all keys of the entries in `range` to `changes`.
    fn remove_entries(&self, range: Range<u64>, changes: &mut Changes) -> Result<(), Error> {
        self.store.read(|db| {
            db.for_each(&entry_key(range.start), &entry_key(range.end), |key, _| {
                changes.remove(key);
                true
            })
        })
    }
}

impl LogEngine for SledEngine {
    fn write(&mut self, commit_group: &[&Record]) -> Result<(), Error> {
        let was_healthy = self.failed.is_none();
        match self.try_write(commit_group) {
            // Reopen at once: a failed database may fail reads as well.
            Err(error) if was_healthy && self.failed.is_some() => {
                tracing::warn!(%error, "a write to the sled log failed; reopening the database");
                self.try_write(commit_group)
            }
            result => result,
        }
    }

    fn reader(&self) -> Arc<dyn LogReader> {
        Arc::new(SledReader { store: Arc::clone(&self.store) })
    }

    fn allocator(&self) -> Arc<dyn Allocator> {
        Arc::clone(&self.space) as _
    }
}

struct SledReader {
    store: Arc<SledStore>,
}

impl LogReader for SledReader {
    fn missing_file(&self, _disk: &dyn Disk) -> Option<String> {
        self.store.is_unlinked().then(|| format!("{DIR}/db"))
    }

    fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, Error> {
        self.store.read(|db| read_entries(db, range, bytes_max))
    }
}

fn index_after(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index.saturating_add(1))
}

fn stored_id(db: &DurableSled, key: &[u8]) -> Result<Option<LogId>, Error> {
    Ok(db.get(key)?.and_then(|value| log_id_at(&value, 0)))
}

fn stored_vote(db: &DurableSled) -> Result<Option<Vote>, Error> {
    Ok(stored_id(db, KEY_VOTE)?.map(|id| Vote { leader: id.leader, committed: id.index != 0 }))
}

fn recover(db: &DurableSled) -> Result<Recovery, Error> {
    let mut recovery = Recovery::default();
    (recovery.committed, recovery.vote) = (stored_id(db, KEY_COMMITTED)?, stored_vote(db)?);
    if let Some(purged) = stored_id(db, KEY_PURGED)? {
        recovery.view.purge(purged);
    }
    let mut next = 0;
    loop {
        let entries = read_entries(db, next..u64::MAX, RECOVERY_BYTES_MAX)?;
        let Some(last) = entries.last() else { return Ok(recovery) };
        next = index_after(Some(last.id));
        for entry in entries {
            if recovery.view.next_index().is_some_and(|expected| expected != entry.id.index) {
                return Err(Error::corrupt(DIR, entry.id.index, "entries are missing before this index"));
            }
            recovery.view.push(&entry);
        }
    }
}

fn read_entries(store: &DurableSled, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, Error> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    let mut current: Option<(u64, Vec<u8>)> = None;
    let mut corrupt_index = None;
    // Takes a whole entry; false once there are enough.
    let mut take = |index: u64, value: Vec<u8>| match decode_entry(index, value) {
        Some(entry) => {
            bytes += entry.bytes();
            let fits = entries.is_empty() || bytes <= bytes_max;
            if fits {
                entries.push(entry);
            }
            fits
        }
        None => {
            corrupt_index = Some(index);
            false
        }
    };
    store.for_each(&entry_key(range.start), &entry_key(range.end), |key, piece| {
        let Some(index) =
            key.get(1..).and_then(|key| key.first_chunk()).map(|index| u64::from_be_bytes(*index))
        else {
            return true;
        };
        match &mut current {
            Some((open, value)) if *open == index => value.extend_from_slice(piece),
            _ => {
                if let Some((index, value)) = current.replace((index, piece.to_vec()))
                    && !take(index, value)
                {
                    current = None;
                    return false;
                }
            }
        }
        true
    })?;
    if let Some((index, value)) = current {
        take(index, value);
    }
    match corrupt_index {
        Some(index) => Err(Error::corrupt(DIR, index, "the entry at this index is corrupt")),
        None => Ok(entries),
    }
}

fn entry_key(index: u64) -> Vec<u8> {
    [b"e".as_slice(), &index.to_be_bytes()].concat()
}

fn encode_entry(entry: &Entry) -> Vec<u8> {
    let mut value = vec![0; 4];
    value.extend_from_slice(&entry.id.leader.term.to_le_bytes());
    value.extend_from_slice(&entry.id.leader.node.to_le_bytes());
    value.push(entry.kind);
    value.extend_from_slice(&entry.payload);
    let crc = crc32c(value.get(4..).unwrap_or_default());
    for (to, from) in value.iter_mut().zip(crc.to_le_bytes()) {
        *to = from;
    }
    value
}

fn decode_entry(index: u64, value: Vec<u8>) -> Option<Entry> {
    let (crc, rest) = value.split_first_chunk()?;
    if u32::from_le_bytes(*crc) != crc32c(rest) {
        return None;
    }
    let (term, node, kind) = (u64_at(rest, 0)?, u64_at(rest, 8)?, *rest.get(16)?);
    let payload = Bytes::from(value).slice(ENTRY_HEADER_BYTES..);
    Some(Entry { id: LogId::new(term, node, index), kind, payload })
}

fn encode_log_id(id: LogId) -> Vec<u8> {
    [id.leader.term, id.leader.node, id.index].iter().flat_map(|field| field.to_le_bytes()).collect()
}

#[cfg(test)]
mod fuzzing {
    use quorate_fuzzing::Parser;

    use super::*;

    /// Checks that a value with a corrected checksum round-trips as an entry and as a log id.
    fn value(bytes: &[u8]) -> bool {
        if let Some(id) = log_id_at(bytes, 0) {
            assert!(bytes.starts_with(&encode_log_id(id)));
        }
        let sealed = [&crc32c(bytes).to_le_bytes(), bytes].concat();
        decode_entry(7, sealed.clone()).inspect(|entry| assert_eq!(encode_entry(entry), sealed)).is_some()
    }

    #[test]
    fn any_value() {
        let entry = Entry { id: LogId::new(3, 2, 7), kind: 1, payload: Bytes::from_static(b"some data") };
        Parser::new("storage-sled", value, vec![encode_entry(&entry).split_off(4)]).fuzz(1000);
    }
}
