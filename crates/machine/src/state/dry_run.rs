//! Dry runs: which keys pending entries change, found by applying them to a fork of the state.
//!
//! A [footprint](super::footprint) cannot tell which keys a script writes, which are evicted, or which a blocked client
//! changes. But an entry carries its time and its seed, so it does the same on a fork as when it is applied.
//!
//! Invariants: the state does not change. A result is exact; a run that would take long has none.

use quorate_mutations::Mutation;
use quorate_raft_types::{LogId, Payload};

use super::effects::{Audience, Effect, Frontend};
use super::footprint::hash;
use super::machine::Replicated;
use crate::log::batch::EntryData;

/// Beyond these bounds a read index is cheaper, and does not hold up apply.
pub const BYTES_MAX: usize = 16 << 10;
const WRITES_MAX: usize = 16;
const CHANGES_MAX: usize = 256;

/// Collects the hashes of the changed keys, as a Redis replica learns of them. `None` if all may have changed.
struct ChangedKeys(Option<Vec<u64>>);

impl Frontend for ChangedKeys {
    fn emit(&mut self, effect: Effect<'_>) {
        let Effect::ReplicaFeed(dbs) = effect else { return };
        for (_, changes) in dbs {
            match &mut self.0 {
                Some(hashes) if !changes.all => hashes.extend(changes.keys.iter().map(|key| hash(key))),
                _ => self.0 = None,
            }
        }
    }

    fn audience(&self) -> Audience {
        Audience { replicas: true, ..Audience::default() }
    }
}

/// Returns the sorted hashes of the keys that `entries` change, in any database.
///
/// `entries` are consecutive, and include every one after the state that is not blank. Their footprints must not be
/// [everything](super::footprint::Footprint::Everything), because only changes of keys are noticed.
pub fn changed_keys(replicated: &Replicated, entries: &[(LogId, Payload)]) -> Option<Vec<u64>> {
    let (mut decoded, mut bytes, mut writes) = (Vec::new(), 0, 0);
    for (id, payload) in entries.iter().filter(|(id, _)| id.index > replicated.index) {
        let data = match payload {
            Payload::Blank => continue,
            Payload::Members(_) => return None,
            Payload::Data(data) => data,
        };
        let entry = EntryData::decode(data).ok()?;
        bytes += data.len();
        writes += if let EntryData::Batch { requests, .. } = &entry { requests.remaining() } else { 1 };
        decoded.push((id.index, entry));
    }
    if bytes > BYTES_MAX || writes > WRITES_MAX {
        return None;
    }
    let (mut fork, mut changed) = (replicated.fork()?, ChangedKeys(Some(Vec::new())));
    for (index, entry) in decoded {
        fork.apply(index, entry, &mut changed).ok()?;
        if !fork.state.keyspace.is_intact_fork() || changed.0.as_ref()?.len() > CHANGES_MAX {
            return None;
        }
    }
    let mut hashes = if Mutation::DryRunIgnored.is_on() { Vec::new() } else { changed.0? };
    hashes.sort_unstable();
    Some(hashes)
}

impl Replicated {
    pub(super) fn fork(&self) -> Option<Replicated> {
        Some(Replicated {
            state: self.state.fork()?,
            origins: self.origins.clone(),
            highest_ids: self.highest_ids.clone(),
            memory: self.memory.clone(),
            ..*self
        })
    }
}
