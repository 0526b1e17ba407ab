//! Eviction: what goes when the data has outgrown `maxmemory`, and the noting of uses that it goes by.
//!
//! For: the policies of Redis as a function of the replicated state, decided before each command and at the end of
//! each log entry, on every node alike. Leaves to others: refusing commands while nothing can be evicted (the node,
//! before they enter the log and again when they are applied), and telling the log of reads (the node; a read that no
//! entry tells of is no use). See `docs/decisions/0010-eviction-at-apply.md`.
//!
//! Invariants: within an entry, no more than one command adds data beyond the limit before room is made for it; after
//! an entry the data is within the limit, or no larger than before the entry, or nothing is there that the policy would
//! give up; all chance comes from the entry's stamp.
//! Called by: the apply task.

use quorate_keyspace::{AccessClock, Blob, DbIndex, Entry, Millis, Rng, Version};

use crate::{EventClass, Events, Settings, State};

/// Keys that one entry evicts at most for what was there before it; the next entries go on. What the entry itself
/// has added is made up for whatever it takes.
const EVICTED_PER_ENTRY_MAX: u64 = 512;
/// Candidates that are remembered from one choice to the next within an entry, as in Redis.
const POOL_LEN: usize = 16;
/// Bytes that a request, a transaction or a script may add before its commands that add data are refused; a quarter of
/// the limit where that is more.
const ADDED_BYTES_MAX: usize = 256 * 1024 * 1024;

/// What [`State::evict`] did.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Evicted {
    /// Keys that went.
    pub keys: u64,
    /// Whether the limit is exceeded and nothing is left that could go: commands that add data are to be refused.
    pub is_full: bool,
    /// Whether more is to go with the next entry.
    pub has_more: bool,
}

/// Which keys may go.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Candidates {
    All,
    /// Those that have an expiry.
    Volatile,
}

/// Which of them goes first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Strategy {
    /// The one that was not used for the longest time.
    Lru,
    /// The one that is used least often.
    Lfu,
    Random,
    /// The one that expires first.
    Ttl,
}

impl State {
    /// Begins an entry: moves the agreed time, which never runs backwards, has uses of keys noted as the eviction
    /// policy wants it, and does from now on what the cluster's feature level brings.
    pub fn begin(&mut self, time: Millis, feature_level: u32) {
        self.feature_level = feature_level;
        self.clock = self.clock.max(time);
        self.keyspace.set_access_clock(access_clock(&self.settings, self.clock));
    }

    /// How uses of keys are read at this time.
    pub fn access_clock(&self, now: Millis) -> AccessClock {
        access_clock(&self.settings, now)
    }

    /// Whether the data is beyond the memory limit.
    pub fn is_over_limit(&self) -> bool {
        let limit = self.settings.maxmemory();
        limit > 0 && self.used_bytes() > limit
    }

    /// What the data may grow to by a request, a transaction or a script that begins now. Room is made before it only,
    /// so that it runs as a whole, and its commands could add any multiple of the limit.
    pub fn bytes_max(&self) -> usize {
        match self.settings.maxmemory() {
            0 => usize::MAX,
            limit => limit.max(self.used_bytes()).saturating_add(ADDED_BYTES_MAX.max(limit / 4)),
        }
    }

    /// Whether the data is beyond the memory limit, and nothing is left that could go: what adds data is refused.
    pub fn is_full(&self) -> bool {
        if !self.is_over_limit() {
            return false;
        }
        match policy(&self.settings) {
            None => true,
            Some((among, _)) => self.keyspace.indexes().all(|db| self.candidates(db, among) == 0),
        }
    }

    /// Makes room before a command, as Redis does: for what the entry has added so far, while what was there before it is
    /// left to its end. `before_bytes` is [`State::used_bytes`] before the entry.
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

    /// Ends an entry: evicts what the limit asks for. `before_bytes` is [`State::used_bytes`] before the entry.
    pub fn evict(
        &mut self,
        before_bytes: usize,
        rng: &mut Rng,
        version: Version,
        events: &mut Events,
    ) -> Evicted {
        self.perform_evictions(before_bytes, EVICTED_PER_ENTRY_MAX, rng, version, events)
    }

    /// Evicts until the limit is kept; beyond so many keys only until no more is there than before.
    fn perform_evictions(
        &mut self,
        before_bytes: usize,
        keys_max: u64,
        rng: &mut Rng,
        version: Version,
        events: &mut Events,
    ) -> Evicted {
        let mut evicted = Evicted::default();
        let limit = self.settings.maxmemory();
        if limit == 0 || self.used_bytes() <= limit {
            return evicted;
        }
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
                evicted.is_full = true;
                return evicted;
            };
            if self.keyspace.db_mut(db).remove(&key, self.clock, version).is_some() {
                events.notify(EventClass::Evicted, "evicted", db, &key);
                evicted.keys += 1;
            } else {
                events.notify(EventClass::Expired, "expired", db, &key);
            }
        }
    }

    /// The next key to go.
    fn choose(
        &self,
        among: Candidates,
        strategy: Strategy,
        rng: &mut Rng,
        pool: &mut EvictionPool,
    ) -> Option<(DbIndex, Blob)> {
        match strategy {
            Strategy::Lru | Strategy::Lfu => loop {
                self.populate_pool(among, rng, pool);
                let (_, db, key) = pool.stalest.pop()?;
                let db_keys = self.keyspace.db(db);
                // It may have been there twice.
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
            Strategy::Ttl => {
                let soonest = |db| self.keyspace.db(db).first_expiry().map(|(at, key)| (*at, db, key));
                let (_, db, key) = self.keyspace.indexes().filter_map(soonest).min()?;
                Some((db, key.clone()))
            }
        }
    }

    /// Looks at a few keys of each database, and remembers the stalest.
    fn populate_pool(&self, among: Candidates, rng: &mut Rng, pool: &mut EvictionPool) {
        let clock = access_clock(&self.settings, self.clock);
        for db in self.keyspace.indexes().filter(|db| self.candidates(*db, among) > 0) {
            for _ in 0..self.settings.maxmemory_samples() {
                if let Some((key, entry)) = self.sample(db, among, rng) {
                    pool.offer(clock.staleness(entry.accessed()), db, key);
                }
            }
        }
    }

    fn candidates(&self, db: DbIndex, among: Candidates) -> usize {
        match among {
            Candidates::All => self.keyspace.db(db).len(),
            Candidates::Volatile => self.keyspace.db(db).expiring_len(),
        }
    }

    fn sample(&self, db: DbIndex, among: Candidates, rng: &mut Rng) -> Option<(&Blob, &Entry)> {
        match among {
            Candidates::All => self.keyspace.db(db).sample(rng),
            Candidates::Volatile => self.keyspace.db(db).sample_expiring(rng),
        }
    }
}

/// The stalest keys that were seen, the stalest last.
#[derive(Default)]
struct EvictionPool {
    stalest: Vec<(u32, DbIndex, Blob)>,
}

impl EvictionPool {
    fn offer(&mut self, staleness: u32, db: DbIndex, key: &Blob) {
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

/// How uses of keys are noted and read under these settings, at this time.
pub(crate) fn access_clock(settings: &Settings, now: Millis) -> AccessClock {
    if is_lfu_policy(settings) {
        AccessClock::frequency(now, settings.lfu_log_factor(), settings.lfu_decay_time())
    } else {
        AccessClock::time(now)
    }
}

/// Whether reads are worth noting: the policy goes by uses, and there is a limit. How often keys are used is asked for
/// without a limit as well, by `redis-cli --hotkeys`.
pub fn tracks_reads(settings: &Settings) -> bool {
    is_lfu_policy(settings) || evicts_by_access(settings)
}

/// Whether the policy is one of those that go by how often keys are used.
pub(crate) fn is_lfu_policy(settings: &Settings) -> bool {
    matches!(policy(settings), Some((_, Strategy::Lfu)))
}

/// Whether there is a memory limit, at which uses of keys decide which of them go.
pub(crate) fn evicts_by_access(settings: &Settings) -> bool {
    settings.maxmemory() > 0 && matches!(policy(settings), Some((_, Strategy::Lru | Strategy::Lfu)))
}

/// What goes at the memory limit; `None` where nothing does.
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
