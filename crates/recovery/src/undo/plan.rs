//! The plan of an undo: the keys to bring back, and what has happened to each of them since.
//!
//! Invariants:
//! - A key's fate follows from the log alone, even after this undo has restored it. So a second run resumes the first,
//!   and a request with an unknown outcome can be repeated.
//! - A key is sent with its `WATCH` version at a position up to which nobody has written it.

use std::collections::{BTreeSet, VecDeque};
use std::mem;

use bytes::Bytes;
use quorate_commands::{State, glob, rdb};
use quorate_keyspace::{Blob, DbIndex, Entry, Millis};

use super::restore::{KeyRestore, REQUEST_BYTES_MAX};
use crate::replay::{Call, Cause, Data, Dataset, Observer, OwnedCall, Position, Step};

/// The size of a request, unless it holds a single larger key.
const BATCH_BYTES_MAX: usize = 2 << 20;
/// How far ahead the setting `undo-until` is set. It is renewed when half of that is left, which leaves a request in
/// flight more time than the admin API allows it.
const GUARD_MS: i64 = 150_000;
/// The commands that count as a write even if their key does not exist, as they do for `undo-until`.
const DELETES: [&str; 3] = ["del", "unlink", "getdel"];

/// The keys that an undo may touch.
#[derive(Debug, Clone, Default)]
pub struct Scope {
    /// A glob pattern, as for `KEYS`.
    pub pattern: Option<Vec<u8>>,
    /// One database.
    pub db: Option<u8>,
}

impl Scope {
    /// Returns whether it has no filter.
    #[must_use]
    pub fn is_everything(&self) -> bool {
        self.db.is_none() && self.pattern.is_none()
    }

    /// Returns whether it includes any key that a database has.
    #[must_use]
    pub fn includes_any(&self, data: &Dataset, db: u8) -> bool {
        self.db.is_none_or(|only| only == db) && data.keys_in(db).any(|key| self.includes(db, key.name))
    }

    fn includes(&self, db: u8, key: &[u8]) -> bool {
        self.db.is_none_or(|only| only == db)
            && self.pattern.as_ref().is_none_or(|only| glob::matches(only, key))
    }
}

/// The request that is undone.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Target {
    /// Its position in the log.
    pub position: Position,
    /// Its cluster time, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The number of the node that received it.
    pub node: Option<u32>,
    /// The command's name, or `EXEC` for a transaction.
    pub command: String,
}

/// What an undo does with a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It still has the wanted value.
    Unchanged,
    /// It is to be restored.
    Pending,
    /// It was written since, and is left alone.
    Written,
    /// Its expiry time has passed.
    Expired,
    /// It has been restored, by this run or an earlier one.
    Restored,
    /// It has been restored, although a write that `WATCH` does not notice came just before.
    Raced,
    /// The cluster rejected it.
    Failed,
}

/// A key as it is to be restored.
#[derive(Debug)]
pub struct PlannedKey {
    db: u8,
    name: Blob,
    entry: Entry,
    fate: Fate,
}

impl PlannedKey {
    /// Returns its database.
    #[must_use]
    pub fn db(&self) -> u8 {
        self.db
    }

    /// Returns its name.
    #[must_use]
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Returns what the undo does with it.
    #[must_use]
    pub fn fate(&self) -> Fate {
        self.fate
    }

    /// Returns the reply to `TYPE`.
    #[must_use]
    pub fn type_name(&self) -> &'static str {
        self.entry.value().type_name()
    }

    /// Returns its expiry time, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn expires_ms(&self) -> Option<i64> {
        self.entry.expires().map(|at| at.0)
    }

    /// Returns about how much memory it takes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.entry.accounted_bytes(self.name.len())
    }
}

/// One request to `POST /v1/undo`.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Batch {
    /// The request's body.
    pub body: Vec<u8>,
    /// The positions of its keys in [`Plan::keys`].
    pub keys: Vec<usize>,
}

#[derive(Debug)]
enum Phase {
    /// The replay has not reached the request that is undone.
    BeforeRequest(Position),
    /// The replay has not reached the state that is wanted.
    BeforeState(Position),
    /// The request is running.
    Running { position: Position, before: Dataset, keys: Vec<(u8, Blob)>, dbs: BTreeSet<u8> },
    /// The keys are known, and later writes change their fates.
    Watching,
    /// The keys are being restored.
    Restoring { overwrites: bool },
}

/// The keys of an undo. It must observe every entry after its starting point.
#[derive(Debug)]
pub struct Plan {
    scope: Scope,
    phase: Phase,
    missed: Option<Position>,
    target: Option<Target>,
    /// Sorted by database and name.
    keys: Vec<PlannedKey>,
    /// The keys that have yet to be sent. Some may have been written meanwhile.
    queue: VecDeque<usize>,
}

impl Plan {
    /// Plans to bring back the keys that the request at `position` removes or changes. The replay must not have reached
    /// it.
    #[must_use]
    pub fn for_request(position: Position, scope: Scope) -> Plan {
        Plan::new(Phase::BeforeRequest(position), scope)
    }

    /// Plans to bring back the keys as they are in `data`, if they are removed afterwards.
    #[must_use]
    pub fn for_state(data: Data<'_>, scope: Scope) -> Plan {
        let mut plan = Plan::new(Phase::Watching, scope);
        plan.select_state(data);
        plan
    }

    /// As [`Plan::for_state`], for the state before a request that the replay has not reached.
    #[must_use]
    pub fn for_state_before(position: Position, scope: Scope) -> Plan {
        Plan::new(Phase::BeforeState(position), scope)
    }

    fn new(phase: Phase, scope: Scope) -> Plan {
        let missed = match phase {
            Phase::BeforeRequest(position) | Phase::BeforeState(position) => Some(position),
            _ => None,
        };
        Plan { scope, phase, missed, target: None, keys: Vec::new(), queue: VecDeque::new() }
    }

    /// Returns the plan's position, as long as the replay has found no command there.
    #[must_use]
    pub fn missed_position(&self) -> Option<Position> {
        self.missed
    }

    /// Returns the request that is undone, if the plan is for one.
    #[must_use]
    pub fn target(&self) -> Option<&Target> {
        self.target.as_ref()
    }

    /// Returns the keys, sorted by database and name.
    #[must_use]
    pub fn keys(&self) -> &[PlannedKey] {
        &self.keys
    }

    /// Returns the number of keys that have yet to be sent.
    #[must_use]
    pub fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Completes the plan for a preview at this cluster time. On an idle cluster, the last entry's time is much older.
    pub fn review(&mut self, now_ms: u64) {
        self.finish_request();
        let now = Millis(i64::try_from(now_ms).unwrap_or(i64::MAX));
        for key in &mut self.keys {
            if key.fate != Fate::Restored && key.entry.is_expired(now) {
                key.fate = Fate::Expired;
            }
        }
    }

    /// Returns by how many bytes the pending keys would exceed `maxmemory`, if they would.
    #[must_use]
    pub fn bytes_over_limit(&self, data: Data<'_>) -> Option<usize> {
        let is_added = |key: &&PlannedKey| key.fate == Fate::Pending && data.get(key.db, &key.name).is_none();
        let added: usize = self.keys.iter().filter(is_added).map(PlannedKey::bytes).sum();
        let limit = data.0.settings.maxmemory();
        (data.0.used_bytes() + added).checked_sub(limit).filter(|_| limit > 0 && added > 0)
    }

    /// Queues the pending keys. With `overwrites`, written keys are restored too, and no key has a condition.
    pub fn start(&mut self, overwrites: bool) {
        self.finish_request();
        self.phase = Phase::Restoring { overwrites };
        for (i, key) in self.keys.iter_mut().enumerate() {
            if key.fate == Fate::Pending || overwrites && key.fate == Fate::Written {
                key.fate = Fate::Pending;
                self.queue.push_back(i);
            }
        }
    }

    /// Returns the value that the setting `undo-until` needs before the next batch is built, if it needs one.
    #[must_use]
    pub fn guard_to_set(&self, data: Data<'_>) -> Option<i64> {
        let State { settings, clock, .. } = data.0;
        (!self.overwrites() && settings.undo_until().since(*clock) < GUARD_MS / 2)
            .then(|| clock.0.saturating_add(GUARD_MS))
    }

    /// Takes up to `keys_max` keys from the queue, with their versions in `data`. A key that is too large for a request
    /// is returned as an error.
    ///
    /// # Errors
    /// The position of that key in [`Plan::keys`]. It has failed.
    pub fn next_batch(&mut self, data: Data<'_>, keys_max: usize) -> Result<Batch, usize> {
        let (mut batch, now, overwrites) = (Batch::default(), data.0.clock, self.overwrites());
        while batch.keys.len() < keys_max
            && let Some(i) = self.queue.pop_front()
        {
            let key = &mut self.keys[i];
            if key.fate == Fate::Pending && key.entry.is_expired(now) {
                key.fate = Fate::Expired;
            }
            if key.fate != Fate::Pending {
                continue;
            }
            let db = data.0.keyspace.db(DbIndex::new(key.db.into()).expect("every byte is a database index"));
            let restore = KeyRestore {
                db: key.db,
                key: Bytes::copy_from_slice(&key.name),
                version: (!overwrites).then(|| db.key_version(&key.name, now).0),
                expires_ms: key.expires_ms().unwrap_or(0),
                payload: rdb::dump(key.entry.value()).into(),
            };
            let bytes = restore.key.len() + restore.payload.len();
            if !batch.keys.is_empty() && batch.body.len() + bytes > BATCH_BYTES_MAX {
                self.queue.push_front(i);
                break;
            }
            restore.encode(&mut batch.body);
            if batch.body.len() > REQUEST_BYTES_MAX {
                key.fate = Fate::Failed;
                return Err(i);
            }
            batch.keys.push(i);
        }
        Ok(batch)
    }

    /// Gives up on a key, by its position in [`Plan::keys`].
    pub fn fail(&mut self, key: usize) {
        self.keys[key].fate = Fate::Failed;
    }

    /// Queues the keys of a batch again that are still pending, and returns their number.
    pub fn finish_batch(&mut self, batch: &Batch) -> usize {
        let queued = self.queue.len();
        self.queue.extend(batch.keys.iter().filter(|i| self.keys[**i].fate == Fate::Pending));
        self.queue.len() - queued
    }

    fn overwrites(&self) -> bool {
        matches!(self.phase, Phase::Restoring { overwrites: true })
    }

    /// Selects the keys that the request has changed, once it has run.
    fn finish_request(&mut self) {
        if matches!(self.phase, Phase::Running { .. })
            && let Phase::Running { before, keys, dbs, .. } = mem::replace(&mut self.phase, Phase::Watching)
        {
            self.select(&before, &dbs, &keys, Fate::Pending);
        }
    }

    fn select_state(&mut self, data: Data<'_>) {
        self.select(&data.capture(), &(0..=u8::MAX).collect(), &[], Fate::Unchanged);
    }

    /// Selects all keys of `dbs`, and the `named` ones, if they exist in `before`.
    fn select(&mut self, before: &Dataset, dbs: &BTreeSet<u8>, named: &[(u8, Blob)], fate: Fate) {
        let whole = (!dbs.is_empty()).then(|| before.keys().filter(|key| dbs.contains(&key.db)));
        let named = named.iter().filter_map(|(db, name)| before.get(*db, name));
        let keys =
            whole.into_iter().flatten().chain(named).filter(|key| self.scope.includes(key.db, key.name));
        self.keys = keys
            .map(|key| PlannedKey { db: key.db, name: key.name.into(), entry: key.entry.clone(), fate })
            .collect();
        self.keys.sort_unstable_by(|a, b| (a.db, &a.name).cmp(&(b.db, &b.name)));
        self.keys.dedup_by(|a, b| (a.db, &a.name) == (b.db, &b.name));
    }

    fn find(&self, db: u8, name: &[u8]) -> Option<usize> {
        self.keys.binary_search_by(|key| (key.db, key.name()).cmp(&(db, name))).ok()
    }

    /// Records a step that follows the starting point.
    fn record(&mut self, step: &Step<'_>, after: Data<'_>) {
        let (call, script_calls) = match step.cause {
            // A key that was to be restored has its own expiry time.
            Cause::Expiry => return,
            Cause::Command { call, script_calls, .. } => (Some(call), script_calls),
            Cause::Unblocked(_) | Cause::PutBack | Cause::Eviction => (None, &[][..]),
        };
        let calls = call.into_iter().chain(script_calls.iter().map(OwnedCall::as_call));
        let deletes = calls.filter(|call| DELETES.contains(&call.command.name));
        let deleted = deletes.flat_map(|call| call.written_keys().into_iter().map(move |key| (call.db, key)));
        let written = step.changed_keys().chain(deleted);
        let mut written: Vec<_> = written.filter_map(|(db, name)| self.find(db, name)).collect();
        for db in step.replaced_dbs() {
            // A later flush changes nothing for a key that is still missing.
            let is_written = |(_, key): &(usize, &PlannedKey)| {
                key.db == db && (key.fate != Fate::Pending || after.get(db, &key.name).is_some())
            };
            written.extend(self.keys.iter().enumerate().filter(is_written).map(|(i, _)| i));
        }
        written.sort_unstable();
        written.dedup();
        for i in written {
            let key = &self.keys[i];
            let change = if call.is_some_and(|call| restores(call, key)) {
                Change::Restored
            } else if after.get(key.db, &key.name).is_some() {
                Change::Written
            } else if matches!(step.cause, Cause::Eviction) {
                Change::Evicted
            } else {
                Change::Removed
            };
            self.keys[i].fate = next_fate(&self.phase, key.fate, change);
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Change {
    /// The key has the wanted value again.
    Restored,
    Written,
    Removed,
    Evicted,
}

fn restores(call: Call<'_>, key: &PlannedKey) -> bool {
    call.command.name == "restore"
        && call.args().get(3).is_some_and(|payload| **payload == *rdb::dump(key.entry.value()))
}

fn next_fate(phase: &Phase, fate: Fate, change: Change) -> Fate {
    match (phase, fate, change) {
        (Phase::Restoring { .. }, Fate::Pending, Change::Restored) => Fate::Restored,
        (Phase::Restoring { .. }, Fate::Written, Change::Restored) => Fate::Raced,
        (Phase::Restoring { overwrites: false }, Fate::Pending, Change::Written | Change::Removed) => {
            Fate::Written
        }
        // The preview has fixed the set of keys.
        (Phase::Restoring { .. }, ..) | (_, Fate::Expired, _) => fate,
        (_, _, Change::Restored) => Fate::Restored,
        (_, Fate::Unchanged, Change::Removed | Change::Evicted) => Fate::Pending,
        (_, _, Change::Evicted) => fate,
        (_, _, Change::Written | Change::Removed) => Fate::Written,
    }
}

impl Observer for Plan {
    fn before_request(&mut self, position: Position, data: Data<'_>) {
        self.finish_request();
        match self.phase {
            Phase::BeforeRequest(wanted) if wanted == position => {
                self.phase = Phase::Running {
                    position,
                    before: data.capture(),
                    keys: Vec::new(),
                    dbs: BTreeSet::new(),
                };
            }
            Phase::BeforeState(wanted) if wanted == position => {
                (self.phase, self.missed) = (Phase::Watching, None);
                self.select_state(data);
            }
            _ => {}
        }
    }

    fn step(&mut self, step: &Step<'_>, after: Data<'_>) {
        match (&mut self.phase, step.cause) {
            (Phase::BeforeRequest(_) | Phase::BeforeState(_), _) => {}
            (Phase::Running { position, keys, dbs, .. }, Cause::Command { call, in_transaction, .. }) => {
                let command = if in_transaction { "EXEC".to_owned() } else { call.name() };
                self.target =
                    Some(Target { position: *position, time_ms: step.time_ms, node: step.node, command });
                self.missed = None;
                keys.extend(step.changed_keys().map(|(db, key)| (db, Blob::new(key))));
                dbs.extend(step.replaced_dbs());
            }
            // An eviction precedes the request, and is not part of it.
            (Phase::Running { .. }, Cause::Eviction) => {}
            _ => {
                self.finish_request();
                self.record(step, after);
            }
        }
    }
}
