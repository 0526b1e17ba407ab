//! The footprint of a log entry: which keys it can change, judged before it is applied. Lease reads use it to skip
//! pending entries.
//!
//! An entry changes a key in one of three ways:
//! - A request names the key. Only the name counts, in any database, because `MOVE` and `COPY` write to another one.
//! - It does something whose keys are unknown: a flush, a change of settings, users or members, or the return of pending
//!   deliveries. Its footprint is then [everything](Footprint::Everything).
//! - Depending on the state ([`exposure`]): its timestamp expires the key, a script writes it, it evicts the key, or it
//!   serves a blocked client that names the key.
//!
//! Invariant: every answer errs on the side of a change. What is not known to be harmless can change everything.

use std::hash::{DefaultHasher, Hasher};

use quorate_commands::{Args, Command, Flag, KeyPositions, State, locks};
use quorate_keyspace::{DbIndex, Millis};
use quorate_mutations::Mutation;
use quorate_raft_types::Payload;

use super::internal;
use crate::log::batch::{BatchItem, BatchRequest, EntryData};

/// The keys that an entry can change, apart from side effects.
#[derive(Debug)]
pub enum Footprint {
    Keys {
        /// The sorted hashes of the names. A collision only makes a read wait.
        hashes: Vec<u64>,
        /// The entry's timestamp.
        time: Millis,
        runs_script: bool,
    },
    Everything,
}

/// What pending entries do apart from changing the keys that they name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SideEffects {
    /// Their latest timestamp.
    pub time: Millis,
    pub runs_script: bool,
}

/// Whether side effects change a key. The greatest applies to several keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exposure {
    Unaffected,
    /// Only a [dry run](super::dry_run) can tell.
    Unknown,
    Expires,
}

impl Footprint {
    pub fn of(payload: &Payload) -> Footprint {
        match payload {
            Payload::Blank => {
                Footprint::Keys { hashes: Vec::new(), time: Millis(i64::MIN), runs_script: false }
            }
            Payload::Members(_) => Footprint::Everything,
            Payload::Data(data) => Footprint::of_data(data).unwrap_or(Footprint::Everything),
        }
    }

    fn of_data(data: &[u8]) -> Option<Footprint> {
        let entry = EntryData::decode(data).ok()?;
        let (time, mut hashes, mut runs_script) = (entry.timestamp().time, Vec::new(), false);
        match entry {
            EntryData::Tick(_) | EntryData::Check(_) => {}
            // Like a node timeout, the first batch after a restart returns the node's pending deliveries.
            EntryData::Batch { sequence: 1, .. }
            | EntryData::NodeTimedOut(..)
            | EntryData::Level(..)
            | EntryData::LossReport(_) => {
                return None;
            }
            EntryData::Batch { requests, .. } => {
                for item in requests {
                    runs_script |= add_item(&item.ok()?, &mut hashes)?;
                }
            }
        }
        hashes.sort_unstable();
        Some(Footprint::Keys { hashes, time, runs_script })
    }
}

/// Adds the keys of an item, and returns whether it runs a script. `None` if its other keys are unknown.
fn add_item(item: &BatchItem<'_>, hashes: &mut Vec<u64>) -> Option<bool> {
    match item {
        BatchItem::Request(request, _) => add_request(request, hashes),
        BatchItem::Transaction { requests, .. } => {
            requests.iter().try_fold(false, |earlier, request| Some(earlier | add_request(request, hashes)?))
        }
        BatchItem::Internal(args) if let Some(request) = internal::lock_request(args) => {
            hashes.push(hash(&locks::guard_key(request.name)));
            Some(false)
        }
        BatchItem::Internal(args) => internal::leaves_keys_unchanged(args).then_some(false),
        BatchItem::Unblock { .. } => Some(false),
    }
}

fn add_request(request: &BatchRequest<'_>, hashes: &mut Vec<u64>) -> Option<bool> {
    let command = request.command?;
    if !command.flags.has(Flag::Pubsub) && !command.runs_script {
        let keys = named_keys(command, &request.args)?;
        hashes.extend(keys.iter().map(|key| hash(request.args[key.index])));
    }
    Some(command.runs_script)
}

/// Returns the keys that a request accesses, or `None` if its arguments do not determine them.
pub fn named_keys(command: &Command, args: &[&[u8]]) -> Option<KeyPositions> {
    if command.runs_script || command.asks_user {
        return None;
    }
    let args = Args::new(args);
    let mut keys = quorate_commands::keys(command, args)?;
    if let Some(parsed_keys) = command.parsed_keys {
        keys.extend(parsed_keys(args));
    }
    (!keys.is_empty()).then_some(keys)
}

pub fn hash(key: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    hasher.finish()
}

/// Returns the side effects of the entries, provided that no footprint includes a key with one of these hashes.
pub fn side_effects_if_disjoint<'a>(
    footprints: impl IntoIterator<Item = &'a Footprint>,
    keys: &[u64],
) -> Option<SideEffects> {
    let mut all = SideEffects { time: Millis(i64::MIN), runs_script: false };
    for footprint in footprints {
        let Footprint::Keys { hashes, time, runs_script } = footprint else { return None };
        if includes_any(hashes, keys) && !Mutation::PendingWriteIgnored.is_on() {
            return None;
        }
        all = SideEffects { time: all.time.max(*time), runs_script: all.runs_script | runs_script };
    }
    Some(all)
}

/// Whether one of `keys` is among the `sorted` hashes.
pub fn includes_any(sorted: &[u64], keys: &[u64]) -> bool {
    keys.iter().any(|key| sorted.binary_search(key).is_ok())
}

/// Returns whether a key changes through entries that follow `state` and do not include it in their footprints.
pub fn exposure(state: &State, db: DbIndex, key: &[u8], effects: SideEffects) -> Exposure {
    let entry = state.keyspace.db(db).get(key, state.clock);
    if entry.is_some_and(|entry| entry.expires_between(state.clock, effects.time)) {
        Exposure::Expires
    } else if effects.runs_script
        || entry.is_some_and(|entry| state.may_evict(entry))
        || state.waiters.may_change(key, entry)
    {
        Exposure::Unknown
    } else {
        Exposure::Unaffected
    }
}
