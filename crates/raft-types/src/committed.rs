//! Log entries as the state machine receives them.

use bytes::Bytes;

use crate::{Entry, EntryKind, FormatError, LogId, Members, membership};

/// A committed entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// Its position in the log.
    pub id: LogId,
    /// Its content.
    pub payload: Payload,
}

/// For tools that read a log without running Raft.
impl TryFrom<Entry> for Committed {
    type Error = FormatError;

    fn try_from(entry: Entry) -> Result<Self, FormatError> {
        Ok(Committed { id: entry.id, payload: Payload::try_from(entry)? })
    }
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// The no-op entry that starts a leader's term.
    Blank,
    /// A new membership.
    Members(Members),
    /// Proposed bytes, shared with the log and the network.
    Data(Bytes),
}

impl TryFrom<Entry> for Payload {
    type Error = FormatError;

    fn try_from(entry: Entry) -> Result<Self, FormatError> {
        match EntryKind::from_byte(entry.kind) {
            Some(EntryKind::Blank) => Ok(Payload::Blank),
            Some(EntryKind::Batch) => Ok(Payload::Data(entry.payload)),
            Some(EntryKind::Membership) => membership::decode(&entry.payload).map(Payload::Members),
            // Skipping it would make this node diverge.
            None => Err(FormatError {
                what: "a log entry",
                reason: format!("unknown kind {} of entry {}; upgrade this node", entry.kind, entry.id),
            }),
        }
    }
}
