//! Keeps the payloads of committed entries in the log until they are applied.
//!
//! openraft collects all entries of a commit, and up to 1,024 more, before it passes them to the state machine. It does
//! not limit their size. So it gets them [without their data](strip), and apply [reads that](Payloads) in bounded steps.
//! Memberships stay, because openraft returns them to the caller of a change.
//!
//! Invariant: an entry is still in the log when it is applied. Committed entries are never truncated, and openraft
//! purges only what a snapshot of the state machine covers.

use bytes::Bytes;
use openraft::EntryPayload;
use quorate_storage::Entry;

use super::Storage;
use crate::{
    Fault,
    types::{self, Data, OEntry},
};

/// The most entries in one read of the log.
pub(super) const READ_ENTRIES_MAX: u64 = 4096;

/// Removes the data of an entry.
pub(super) fn strip(mut entry: OEntry) -> OEntry {
    if let EntryPayload::Normal(Data(data)) = &mut entry.payload {
        *data = Bytes::new();
    }
    entry
}

/// Restores the data of consecutive entries.
pub(super) struct Payloads {
    /// How many entries are expected, which limits the read-ahead.
    expected: u64,
    /// The rest of the last read.
    step: std::vec::IntoIter<Entry>,
}

impl Payloads {
    pub(super) fn new(expected: usize) -> Self {
        Self { expected: expected as u64, step: Vec::new().into_iter() }
    }

    /// Returns the entry with its data.
    pub(super) fn restore(&mut self, storage: &Storage, mut entry: OEntry) -> Result<OEntry, Fault> {
        let (id, count) = (types::log_id(&entry.log_id), self.expected.clamp(1, READ_ENTRIES_MAX));
        self.expected = self.expected.saturating_sub(1);
        let mut stored = self.step.next();
        if let EntryPayload::Normal(Data(data)) = &mut entry.payload
            && data.is_empty()
        {
            if stored.is_none() {
                let step = storage.log.read(id.index..id.index + count, storage.options.append_bytes_max);
                self.step = step.map_err(Fault::new)?.into_iter();
                stored = self.step.next();
            }
            let missing = || Fault::new(format!("entry {id} is committed, but is missing from the log"));
            *data = stored.filter(|stored| stored.id == id).ok_or_else(missing)?.payload;
        }
        Ok(entry)
    }
}
