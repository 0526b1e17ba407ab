//! Eviction at `maxmemory` or the memory ceiling: Redis' policies as a deterministic function of the replicated state.
//!
//! The apply task evicts before each command and at the end of each entry, with the entry's random seed. The node
//! rejects commands while nothing can be evicted, both before they enter the log and at apply. A read counts as an
//! access only once the node has logged it. See `docs/decisions/0010-eviction-at-apply.md`.
//!
//! Within an entry, at most one command exceeds the limit before eviction runs. After an entry, the data is within the
//! limit, or no larger than before, or the policy has no candidates left.

use quorate_keyspace::{AccessClock, Blob, DbIndex, Entry, Millis, Rng, Value, Version};

use crate::locks::hash::KEY as LOCKS_KEY;
use crate::{EventClass, Events, Settings, State};

/// The most keys that an entry evicts for excess that predates it; later entries continue. An entry always evicts
/// enough to offset its own growth.
const EVICTED_PER_ENTRY_MAX: u64 = 512;
/// The size of the eviction pool, as in Redis. The pool lasts for one eviction run.
const POOL_LEN: usize = 16;
/// How much a request, transaction or script may add before its `denyoom` commands fail. A quarter of `maxmemory`
/// applies instead if that is more.
const ADDED_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The result of [`State::evict`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Evicted {
    /// The number of evicted keys.
    pub keys: u64,
    /// Those among them that had no TTL.
    pub without_ttl: EvictedWithoutTtl,
    /// `maxmemory` is exceeded and no key can be evicted, so `denyoom` commands must be rejected.
    pub is_full: bool,
    /// Eviction must continue in the next entry.
    pub has_more: bool,
}

/// Evicted keys that had no TTL, for monitoring.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EvictedWithoutTtl {
    /// Their number.
    pub keys: u64,
    /// The lists and streams among them. These usually hold jobs, not cached values.
    pub queues: u64,
    /// The name of the last key.
    pub last_key: Option<Blob>,
    /// The name of the last list or stream.
    pub last_queue: Option<Blob>,
}

impl Evicted {
    /// Adds the keys of a later eviction, and takes over its flags.
    pub fn add(&mut self, later: &Evicted) {
        self.keys += later.keys;
        self.without_ttl.add(&later.without_ttl);
        (self.is_full, self.has_more) = (later.is_full, later.has_more);
    }
}

impl EvictedWithoutTtl {
    /// Adds the keys of a later eviction.
    pub fn add(&mut self, later: &EvictedWithoutTtl) {
        self.keys += later.keys;
        self.queues += later.queues;
        self.last_key = later.last_key.clone().or(self.last_key.take());
        self.last_queue = later.last_queue.clone().or(self.last_queue.take());
    }

    fn record(&mut self, key: Blob, value: &Value) {
        if matches!(value, Value::List(_) | Value::Stream(_)) {
            self.queues += 1;
            self.last_queue = Some(key.clone());
        }
        self.keys += 1;
        self.last_key = Some(key);
    }
}

/// The keys that a policy may evict.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Candidates {
    All,
    /// Keys with an expiry.
    Volatile,
}

/// The order in which a policy evicts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Strategy {
    Lru,
    Lfu,
    Random,
    /// Nearest expiry first, among a sample.
    Ttl,
}

impl State {
    /// Starts an entry: sets the feature level, advances cluster time (never backwards), and configures access tracking
    /// for the eviction policy.
    pub fn begin(&mut self, time: Millis, feature_level: u32) {
        self.feature_level = feature_level;
        self.clock = self.clock.max(time);
        self.keyspace.set_access_clock(access_clock(&self.settings, self.clock));
    }

    /// Returns the LRU or LFU clock at this time.
    pub fn access_clock(&self, now: Millis) -> AccessClock {
        access_clock(&self.settings, now)
    }

    /// Whether the data is beyond `maxmemory`, or beyond a ceiling at which the policy evicts.
    pub fn is_over_limit(&self) -> bool {
        self.eviction_limit().is_some_and(|limit| self.used_bytes() > limit)
    }

    /// Returns whichever limit comes first. Without a policy, only `maxmemory` counts here.
    fn eviction_limit(&self) -> Option<usize> {
        let maxmemory = Some(self.settings.maxmemory()).filter(|limit| *limit > 0);
        let evicts = self.feature_level >= State::MEMORY_BUDGET && policy(&self.settings).is_some();
        maxmemory.into_iter().chain(evicts.then(|| self.used_bytes_below_ceiling()).flatten()).min()
    }

    /// Whether eviction can make room below the ceiling.
    pub(crate) fn evicts_at_ceiling(&self) -> bool {
        self.feature_level >= State::MEMORY_BUDGET && self.has_candidates()
    }

    fn has_candidates(&self) -> bool {
        policy(&self.settings)
            .is_some_and(|(among, _)| self.keyspace.indexes().any(|db| self.candidates(db, among) > 0))
    }

    fn exceeds_maxmemory(&self) -> bool {
        let limit = self.settings.maxmemory();
        limit > 0 && self.used_bytes() > limit
    }

    /// Returns the memory use that a request, transaction or script starting now may reach. It runs atomically with
    /// eviction only before it, so without this bound it could add any multiple of the limit.
    pub fn bytes_max(&self) -> usize {
        match self.settings.maxmemory() {
            0 => usize::MAX,
            limit => limit.max(self.used_bytes()).saturating_add(ADDED_BYTES_MAX.max(limit / 4)),
        }
    }

    /// Whether `maxmemory` is exceeded and no key can be evicted.
    pub fn is_full(&self) -> bool {
        self.exceeds_maxmemory() && !self.has_candidates()
    }

    /// Whether the settings allow this key to be evicted, however much memory is free now.
    pub fn may_evict(&self, entry: &Entry) -> bool {
        // A pending entry may bring a ceiling, or the feature level from which it evicts.
        policy(&self.settings).is_some_and(|(among, _)| among == Candidates::All || entry.expires().is_some())
    }

    /// Evicts before a command, as Redis does, but only to offset this entry's growth so far. Older excess is left to
    /// [`State::evict`]. `before_bytes` is [`State::used_bytes`] before the entry.
    pub fn make_room(
        &mut self,
        before_bytes: usize,
        rng: &mut Rng,
        version: Version,
        events: &mut Events,
    ) -> Evicted {
        let mut evicted = self.perform_evictions(before_bytes, 0, rng, version, events);
        evicted.is_full |= evicted.has_more && self.is_full();
        evicted
    }

    /// Evicts at the end of an entry. `before_bytes` is [`State::used_bytes`] before the entry.
    pub fn evict(
        &mut self,
        before_bytes: usize,
        rng: &mut Rng,
        version: Version,
        events: &mut Events,
    ) -> Evicted {
        self.perform_evictions(before_bytes, EVICTED_PER_ENTRY_MAX, rng, version, events)
    }

    /// Evicts down to the limit. After `keys_max` keys, stops as soon as the use is at most `before_bytes`.
    fn perform_evictions(
        &mut self,
        before_bytes: usize,
        keys_max: u64,
        rng: &mut Rng,
        version: Version,
        events: &mut Events,
    ) -> Evicted {
        let mut evicted = Evicted::default();
        let Some(limit) = self.eviction_limit().filter(|limit| self.used_bytes() > *limit) else {
            return evicted;
        };
        let Some((among, strategy)) = policy(&self.settings) else {
            evicted.is_full = true;
            return evicted;
        };
        let mut pool = EvictionPool::default();
        loop {
            let bytes = self.used_bytes();
            if bytes <= limit {
                return evicted;
            }
            if evicted.keys >= keys_max && bytes <= before_bytes {
                evicted.has_more = true;
                return evicted;
            }
            let Some((db, key)) = self.choose(among, strategy, rng, &mut pool) else {
                evicted.is_full = self.exceeds_maxmemory();
                return evicted;
            };
            if let Some(entry) = self.keyspace.db_mut(db).remove(&key, self.clock, version) {
                events.notify(EventClass::Evicted, "evicted", db, &key);
                evicted.keys += 1;
                if entry.expires().is_none() {
                    evicted.without_ttl.record(key, entry.value());
                }
            } else {
                events.notify(EventClass::Expired, "expired", db, &key);
            }
        }
    }

    /// Chooses the next key to evict.
    fn choose(
        &self,
        among: Candidates,
        strategy: Strategy,
        rng: &mut Rng,
        pool: &mut EvictionPool,
    ) -> Option<(DbIndex, Blob)> {
        match strategy {
            Strategy::Ttl if self.feature_level < State::SAMPLED_TTL => {
                let soonest = |db| self.keyspace.db(db).first_expiry().map(|(at, key)| (*at, db, key));
                let (_, db, key) = self.keyspace.indexes().filter_map(soonest).min()?;
                Some((db, key.clone()))
            }
            Strategy::Lru | Strategy::Lfu | Strategy::Ttl => loop {
                // Redis' pool still holds the best keys of earlier runs. One more round makes up for that.
                if pool.stalest.is_empty() && self.feature_level >= State::WARM_POOL {
                    self.populate_pool(among, strategy, rng, pool);
                }
                self.populate_pool(among, strategy, rng, pool);
                let (_, db, key) = pool.stalest.pop()?;
                let db_keys = self.keyspace.db(db);
                // The pool may hold a key that has been evicted already.
                let found = db_keys.stored(&key);
                if found.is_some_and(|entry| among == Candidates::All || entry.expires().is_some()) {
                    return Some((db, key));
                }
            },
            Strategy::Random => {
                let len = |db: &DbIndex| self.candidates(*db, among);
                let total: usize = self.keyspace.indexes().map(|db| len(&db)).sum();
                let mut rank = if total == 0 { return None } else { rng.index(total) };
                let db = self.keyspace.indexes().find(|db| match rank.checked_sub(len(db)) {
                    Some(rest) => {
                        rank = rest;
                        false
                    }
                    None => true,
                })?;
                self.sample(db, among, rng).map(|(key, _)| (db, key.clone()))
            }
        }
    }

    /// Samples keys from each database into the eviction pool.
    fn populate_pool(&self, among: Candidates, strategy: Strategy, rng: &mut Rng, pool: &mut EvictionPool) {
        let clock = access_clock(&self.settings, self.clock);
        for db in self.keyspace.indexes().filter(|db| self.candidates(*db, among) > 0) {
            for _ in 0..self.settings.maxmemory_samples() {
                if let Some((key, entry)) = self.sample(db, among, rng) {
                    let staleness = match (strategy, entry.expires()) {
                        (Strategy::Ttl, Some(at)) => at.0.saturating_neg(),
                        _ => clock.staleness(entry.accessed()).into(),
                    };
                    pool.offer(staleness, db, key);
                }
            }
        }
    }

    fn candidates(&self, db: DbIndex, among: Candidates) -> usize {
        let keys = self.keyspace.db(db);
        let locks =
            || keys.stored(LOCKS_KEY).filter(|entry| among == Candidates::All || entry.expires().is_some());
        let kept = usize::from(self.keeps_locks_in(db) && locks().is_some());
        match among {
            Candidates::All => keys.len() - kept,
            Candidates::Volatile => keys.expiring_len() - kept,
        }
    }

    /// The database must have a candidate.
    fn sample(&self, db: DbIndex, among: Candidates, rng: &mut Rng) -> Option<(&Blob, &Entry)> {
        let sample = || match among {
            Candidates::All => self.keyspace.db(db).sample(rng),
            Candidates::Volatile => self.keyspace.db(db).sample_expiring(rng),
        };
        std::iter::from_fn(sample).find(|(key, _)| !(self.keeps_locks_in(db) && key[..] == *LOCKS_KEY))
    }

    fn keeps_locks_in(&self, db: DbIndex) -> bool {
        db == DbIndex::ZERO && (State::KEPT_LOCKS..State::LOCK_TABLE).contains(&self.feature_level)
    }
}

/// The best eviction candidates seen so far, the best last.
#[derive(Default)]
struct EvictionPool {
    stalest: Vec<(i64, DbIndex, Blob)>,
}

impl EvictionPool {
    fn offer(&mut self, staleness: i64, db: DbIndex, key: &Blob) {
        let index = self.stalest.partition_point(|(other, ..)| *other < staleness);
        let equal = self.stalest[index..].iter().take_while(|(other, ..)| *other == staleness);
        let is_known = equal.into_iter().any(|(_, other, name)| (*other, name) == (db, key));
        if is_known || (index == 0 && self.stalest.len() == POOL_LEN) {
            return;
        }
        self.stalest.insert(index, (staleness, db, key.clone()));
        if self.stalest.len() > POOL_LEN {
            self.stalest.remove(0);
        }
    }
}

/// Returns the LRU or LFU clock for these settings at this time.
pub(crate) fn access_clock(settings: &Settings, now: Millis) -> AccessClock {
    if is_lfu_policy(settings) {
        AccessClock::frequency(now, settings.lfu_log_factor(), settings.lfu_decay_time())
    } else {
        AccessClock::time(now)
    }
}

/// Whether reads must be recorded as accesses: under LRU and LFU, which evict at the memory ceiling even without
/// `maxmemory`.
pub fn tracks_reads(settings: &Settings) -> bool {
    matches!(policy(settings), Some((_, Strategy::Lru | Strategy::Lfu)))
}

pub(crate) fn is_lfu_policy(settings: &Settings) -> bool {
    matches!(policy(settings), Some((_, Strategy::Lfu)))
}

/// Whether there is a memory limit with an LRU or LFU policy.
pub(crate) fn evicts_by_access(settings: &Settings) -> bool {
    settings.maxmemory() > 0 && tracks_reads(settings)
}

/// Parses `maxmemory-policy`. Returns `None` for `noeviction`.
fn policy(settings: &Settings) -> Option<(Candidates, Strategy)> {
    Some(match settings.maxmemory_policy() {
        "volatile-lru" => (Candidates::Volatile, Strategy::Lru),
        "volatile-lfu" => (Candidates::Volatile, Strategy::Lfu),
        "volatile-random" => (Candidates::Volatile, Strategy::Random),
        "volatile-ttl" => (Candidates::Volatile, Strategy::Ttl),
        "allkeys-lru" => (Candidates::All, Strategy::Lru),
        "allkeys-lfu" => (Candidates::All, Strategy::Lfu),
        "allkeys-random" => (Candidates::All, Strategy::Random),
        "noeviction" => return None,
        other => unreachable!("{other} is not an eviction policy in the settings table"),
    })
}

#[cfg(test)]
mod tests;
