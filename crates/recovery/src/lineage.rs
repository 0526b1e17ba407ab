//! The origin of a restored cluster.

use std::fmt;

use quorate_keyspace::Seed;
use quorate_raft_types::{Members, membership};
use quorate_settings::{ClusterId, id_as_number};
use quorate_storage::Manifest;
use serde::{Deserialize, Serialize};

/// The label with which the members in a backup name its cluster. Every version reads such a file.
const CLUSTER_LABEL: &str = "cluster";

/// The state from which a restored cluster started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Lineage {
    /// The cluster whose archive or data directory was restored; `None` for another backup file.
    #[serde(default, with = "id_as_number")]
    pub parent: Option<ClusterId>,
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

/// Returns the fingerprint of a restore of the state that `name` identifies.
pub(crate) fn fingerprint(name: &str, users: bool, settings: bool) -> u64 {
    // Any fixed seed will do: this is a checksum, not a hash table.
    Seed(*b"quorate restored").hash(format!("{name} {users} {settings}").as_bytes())
}

/// Records in the members of a backup which cluster it comes from.
pub(crate) fn set_parent(members: &mut Members, cluster: ClusterId) {
    for node in members.nodes.values_mut() {
        node.labels.push((CLUSTER_LABEL.to_owned(), cluster.to_string()));
    }
}

/// Returns the cluster that a backup names.
pub(crate) fn parent_of(backup: &Manifest) -> Option<ClusterId> {
    let (_, members) = membership::decode_stored(&backup.membership).ok()?;
    let (_, id) = members.nodes.values().next()?.labels.iter().rfind(|(name, _)| name == CLUSTER_LABEL)?;
    id.parse().ok()
}
