//! The origin of a restored cluster.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The state from which a restored cluster started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Lineage {
    /// The cluster whose archive was restored; `None` for a backup file.
    pub parent: Option<u128>,
    /// The branch point: the last entry of the parent that the state includes completely. If it also includes a part of
    /// the next entry, the new cluster's first snapshot has that entry's index.
    pub index: u64,
    /// The cluster time of the state, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Identifies the state, together with the options of the restore.
    pub fingerprint: u64,
}

impl fmt::Display for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {} (fingerprint {:016x})", self.index, self.fingerprint)
    }
}

impl From<quorate_storage::Lineage> for Lineage {
    fn from(stored: quorate_storage::Lineage) -> Self {
        let quorate_storage::Lineage { parent, index, time_ms, fingerprint } = stored;
        Self { parent, index, time_ms, fingerprint }
    }
}

impl From<Lineage> for quorate_storage::Lineage {
    fn from(Lineage { parent, index, time_ms, fingerprint }: Lineage) -> Self {
        Self { parent, index, time_ms, fingerprint }
    }
}
