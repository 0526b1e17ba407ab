//! The replicated state, the steps by which one entry changes it, and its part of a snapshot.
//!
//! Invariants: the state is a pure function of the log, and a batch takes effect exactly once
//! ([`crate::log::origins`]).

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_commands::{Events, Evicted, PendingDelivery, State, Unblocker, locks, time, tracks_reads};
use quorate_keyspace::{Rng, Seed, Version};
use quorate_mutations::Mutation;
use quorate_raft_types::{Members, NodeId};

use super::cost::{evicts_much, expires_much, has_many_waiters};
use super::effects::{Effect, EntryStats, Frontend, WaiterEffects, Writer, emit_changes, emit_events};
use super::execution::{Batch, BatchId};
use super::expiry;
use super::voter_memory::VoterMemory;
use crate::ids;
use crate::level::LEVEL;
use crate::log::batch::{DecodeError, EntryData, Origin, POSITION_BITS, Requests, Timestamp};
use crate::log::origins::{Order, Origins};

/// An unreachable node's pending deliveries are put back when the newest is this old, in cluster time.
pub const PUT_BACK_TIMEOUT: Duration = Duration::from_secs(3);
/// The rounds of expiry and eviction in a tick, which has no requests to delay. Other entries have one round.
const ROUNDS_PER_TICK_MAX: usize = 8;
/// Separates the random numbers of eviction from those of the batch's commands.
const EVICTION_SEED: u64 = 0x6576_6963_7469_6f6e;
/// The same for waiters that are served outside commands.
const WAITERS_SEED: u64 = 0x7761_6974_6572_7321;
/// The format version of a snapshot's first block.
pub const HEAD_FORMAT: u8 = 1;

/// Everything that is replicated.
#[derive(Debug)]
pub struct Replicated {
    pub state: State,
    pub origins: Origins,
    /// The highest id that each node number ever had.
    pub highest_ids: BTreeMap<u32, NodeId>,
    /// The cluster's feature level ([`crate::level`]).
    pub level: u32,
    /// Whether the first timestamp has seeded the hash maps.
    pub seeded: bool,
    /// The memory limits of the members.
    pub memory: VoterMemory,
    /// The last entry that has changed this state, or a later one that it includes. The node sets it after a snapshot.
    pub index: u64,
}

impl Default for Replicated {
    fn default() -> Replicated {
        Replicated::new()
    }
}

impl Replicated {
    pub fn new() -> Replicated {
        let mut state = State::new(Seed([0; 16]));
        state.feature_level = 0;
        Replicated {
            state,
            origins: Origins::default(),
            highest_ids: BTreeMap::new(),
            level: 0,
            seeded: false,
            memory: VoterMemory::default(),
            index: 0,
        }
    }

    /// Applies the data entry at `index`. An error is fatal, because the log's checksums matched.
    pub fn apply<F: Frontend>(
        &mut self,
        index: u64,
        data: EntryData<'_>,
        frontend: &mut F,
    ) -> Result<(), DecodeError> {
        let (timestamp, is_check) = (data.timestamp(), matches!(data, EntryData::Check(_)));
        let is_tick = matches!(data, EntryData::Tick(_)) && self.level >= State::MEMORY_BUDGET;
        let last_time = self.state.clock;
        let mut entry = Entry::new(self, index, timestamp.seed, frontend);
        let before_bytes = entry.begin(timestamp);
        match data {
            EntryData::Tick(_) | EntryData::Check(_) => {}
            EntryData::Level(_, level) => entry.raise_level(level),
            EntryData::LossReport(_) => {
                let State { settings, clock, feature_level, .. } = &mut entry.replicated.state;
                let uncleared = settings.loss_report().filter(|_| *feature_level >= State::EARLIEST_LOSS);
                settings.report_loss(uncleared.map_or(last_time, |(after, _)| after), *clock);
            }
            EntryData::NodeTimedOut(_, origin) => entry.time_out_node(origin),
            EntryData::Batch { origin, sequence, deadline: Some(deadline), .. }
                if deadline < timestamp.time && !Mutation::DeadlineIgnored.is_on() =>
            {
                if entry.replicated.origins.last(origin) < sequence {
                    entry.frontend.emit(Effect::BatchSkipped(origin));
                }
            }
            EntryData::Batch { origin, sequence, requests, .. } => entry.batch(origin, sequence, requests)?,
        }
        let state = &entry.replicated.state;
        let takes_long = evicts_much(state, before_bytes) || expires_much(state);
        F::run_step(takes_long, || entry.finish(before_bytes, if is_tick { ROUNDS_PER_TICK_MAX } else { 1 }));
        // An idle cluster may not apply another entry for a minute, and clients must see a raised level at once.
        if self.state.feature_level != self.level {
            self.state.feature_level = self.level;
            frontend.emit(Effect::Settings(&self.state));
        }
        if is_check {
            frontend.emit(Effect::StateCheck(&self.state));
        }
        Ok(())
    }

    /// Applies the membership entry at `index`: forgets the nodes that have left, and their clients.
    pub fn apply_members(&mut self, index: u64, members: &Members, frontend: &mut impl Frontend) {
        for id in members.nodes.keys() {
            let highest = self.highest_ids.entry(ids::number_of(*id)).or_insert(*id);
            *highest = (*highest).max(*id);
        }
        let is_member = |node| members.nodes.contains_key(&NodeId(node));
        self.origins.retain(|node| is_member(node.0) && !Mutation::MembersForgotten.is_on());
        self.state.subscriptions.retain(is_member);
        Entry::new(self, index, 0, frontend)
            .unblock(|unblocker| unblocker.remove_clients(|waiter| !is_member(waiter.node)));
        self.set_members(members);
    }

    /// Sets the members whose memory limits count, after a membership entry or a snapshot.
    pub fn set_members(&mut self, members: &Members) {
        self.memory.set_members(members);
        self.set_ceiling();
    }

    /// Sets the memory ceiling for the next entry. It follows from the replicated state alone, so a snapshot restores it.
    fn set_ceiling(&mut self) {
        self.state.memory = self.memory.ceiling(self.state.used_bytes());
    }
}

/// An entry that is being applied.
struct Entry<'a, F> {
    replicated: &'a mut Replicated,
    frontend: &'a mut F,
    index: u64,
    seed: u64,
    stats: EntryStats,
    /// Whether the eviction policy before the entry was LRU or LFU.
    tracked_reads: bool,
}

impl<'a, F: Frontend> Entry<'a, F> {
    fn new(replicated: &'a mut Replicated, index: u64, seed: u64, frontend: &'a mut F) -> Self {
        replicated.index = index;
        let tracked_reads = tracks_reads(&replicated.state.settings);
        Entry { replicated, frontend, index, seed, stats: EntryStats::default(), tracked_reads }
    }

    /// Returns the version of the changes that no request makes.
    fn last_version(&self) -> Version {
        Version((self.index << POSITION_BITS) | ((1 << POSITION_BITS) - 1))
    }

    /// Advances the clock and times out waiters. Returns the memory in use.
    fn begin(&mut self, timestamp: Timestamp) -> usize {
        let Replicated { state, seeded, level, .. } = self.replicated;
        if !std::mem::replace(seeded, true) {
            // The first timestamp seeds the hash maps, which are still empty.
            let mut rng = Rng::from_u64(timestamp.seed);
            let mut seed = [0; 16];
            seed[..8].copy_from_slice(&rng.next_u64().to_le_bytes());
            seed[8..].copy_from_slice(&rng.next_u64().to_le_bytes());
            *state = State::new(Seed(seed));
        }
        let before = state.clock;
        state.begin(timestamp.time, *level);
        time::begin_entry(state, timestamp.micros());
        let (now, audience) = (state.clock, self.frontend.audience());
        assert!(now >= before, "cluster time never decreases");
        state.keyspace.track_changes(audience.trackers);
        state.keyspace.feed_changes(audience.replicas);
        state.remove_expired_locks();
        let before_bytes = state.used_bytes();
        self.frontend.prepare_keyspace(&mut state.keyspace);
        if state.waiters.next_deadline().is_some_and(|next| next <= now) {
            self.unblock(|unblocker| unblocker.handle_timeouts(now));
        }
        before_bytes
    }

    /// A raise that was proposed twice, or by a leader that has been replaced since, changes nothing.
    fn raise_level(&mut self, level: u32) {
        if self.replicated.level < State::LOCK_TABLE && level >= State::LOCK_TABLE {
            let (version, state) = (self.last_version(), &mut self.replicated.state);
            locks::hash::move_to_table(state, version);
            // Like an expired key, the hash is nothing that an undo should restore.
            self.frontend.written(state, Writer::Expiry);
        }
        if level >= State::JUDGED_REQUESTS {
            self.replicated.state.upgrade_users();
        }
        self.replicated.level = self.replicated.level.max(level);
    }

    /// Removes the waiters of an unreachable node, and ends its pending deliveries.
    fn time_out_node(&mut self, origin: Origin) {
        let is_gone = |node, incarnation| node == origin.node.0 && incarnation <= origin.incarnation;
        let is_lost = |delivery: &PendingDelivery| is_gone(delivery.node, delivery.incarnation);
        // Put back all at once, to keep their order, and only when the node can no longer be writing any to a client.
        let State { deliveries, clock, .. } = &self.replicated.state;
        let newest = deliveries.iter().filter(|delivery| is_lost(delivery)).map(|lost| lost.since.0).max();
        let is_over =
            clock.0.saturating_sub(newest.unwrap_or(i64::MAX)) >= PUT_BACK_TIMEOUT.as_millis() as i64;
        self.unblock(|unblocker| {
            unblocker.remove_clients(|waiter| is_gone(waiter.node, waiter.incarnation));
            if is_over {
                unblocker.end_unconfirmed(is_lost);
            }
        });
    }

    /// Runs a batch if it is the next of its origin.
    fn batch(&mut self, origin: Origin, sequence: u64, requests: Requests<'_>) -> Result<(), DecodeError> {
        let order = self.replicated.origins.admit(origin, sequence);
        if order == Order::Gap {
            self.frontend.emit(Effect::BatchSkipped(origin));
        }
        if order != Order::Next {
            return Ok(());
        }
        assert!(self.replicated.origins.last(origin) == sequence, "a batch takes effect once");
        if sequence == 1 {
            self.forget_earlier_incarnations(origin);
        }
        let id = BatchId { index: self.index, origin, sequence, seed: self.seed };
        let Replicated { state, level, memory, .. } = self.replicated;
        let reports = Batch::run(id, requests, state, &mut self.stats, self.frontend)?;
        reports.iter().for_each(|(node, report)| memory.apply(*level, *node, *report));
        if !reports.is_empty() && *level >= State::MEMORY_BUDGET {
            // This entry starts to evict down to a lowered ceiling, and ticks continue.
            self.replicated.set_ceiling();
        }
        Ok(())
    }

    /// Removes the subscriptions, waiters and pending deliveries that a node had before it restarted.
    fn forget_earlier_incarnations(&mut self, origin: Origin) {
        self.replicated.state.subscriptions.remove_node(origin.node.0);
        let is_gone = |node, incarnation| node == origin.node.0 && incarnation < origin.incarnation;
        self.unblock(|unblocker| {
            unblocker.remove_clients(|waiter| is_gone(waiter.node, waiter.incarnation));
            unblocker.end_unconfirmed(|delivery| is_gone(delivery.node, delivery.incarnation));
            unblocker.serve_ready_keys();
        });
    }

    /// Expires and evicts keys, serves the waiters on them, and emits the effects of the entry as a whole.
    fn finish(mut self, before_bytes: usize, rounds: usize) {
        let rng = &mut Rng::from_u64(self.seed ^ EVICTION_SEED);
        if self.expire_and_evict(before_bytes, rng) && rounds > 1 {
            F::run_step(true, || (1..rounds).all(|_| self.expire_and_evict(before_bytes, rng)));
        }
        self.frontend.emit(Effect::Settings(&self.replicated.state));
        self.frontend.emit(Effect::Stats(std::mem::take(&mut self.stats)));
        if self.replicated.state.keyspace.has_ready_keys() {
            self.unblock(|unblocker| unblocker.serve_ready_keys());
        }
        let keyspace = &mut self.replicated.state.keyspace;
        if self.frontend.audience().replicas {
            self.frontend.emit(Effect::ReplicaFeed(keyspace.take_feed_changes()));
        }
        self.frontend.emit(Effect::Garbage(keyspace.take_garbage()));
        self.replicated.set_ceiling();
    }

    /// Runs one round of expiry and eviction. Returns whether work remains.
    fn expire_and_evict(&mut self, before_bytes: usize, rng: &mut Rng) -> bool {
        let (version, state, frontend) =
            (self.last_version(), &mut self.replicated.state, &mut *self.frontend);
        let mut events = Events::new(state.settings.events());
        let is_due = expiry::run_round(state, version, &mut events, &mut self.stats, frontend)
            && expiry::is_due(state);
        // While keys are due, no live key is evicted and memory is not full.
        let evicted = if is_due && state.feature_level >= State::MEMORY_BUDGET {
            Evicted::default()
        } else if !self.tracked_reads
            && tracks_reads(&state.settings)
            && state.feature_level >= State::EARLIER_READS
        {
            // The access times know no reads yet. Older excess waits until the nodes have reported theirs.
            state.make_room(before_bytes, rng, version, &mut events)
        } else {
            frontend.measure("eviction-cycle", || state.evict(before_bytes, rng, version, &mut events))
        };
        frontend.written(state, Writer::Eviction);
        self.stats.evicted.add(&evicted);
        emit_changes(frontend, state);
        emit_events(frontend, state, &mut events);
        is_due || evicted.has_more
    }

    /// Operates on the waiters outside a batch's requests.
    fn unblock(&mut self, operation: impl FnOnce(&mut Unblocker<'_, WaiterEffects<'_, F>>)) {
        let (version, state) = (self.last_version(), &mut self.replicated.state);
        let events = &mut Events::new(state.settings.events());
        let (rng, sink) =
            (&mut Rng::from_u64(self.seed ^ WAITERS_SEED), &mut WaiterEffects(&mut *self.frontend));
        F::run_step(has_many_waiters(state), || {
            operation(&mut Unblocker { state, version, rng, events, sink })
        });
        emit_events(self.frontend, state, events);
    }
}

/// Encodes a snapshot's first block: the replicated data outside `State`.
pub fn encode_head(replicated: &Replicated) -> Vec<u8> {
    let mut head = vec![HEAD_FORMAT, u8::from(replicated.seeded)];
    head.extend_from_slice(&u16::try_from(replicated.level).unwrap_or(u16::MAX).to_le_bytes());
    let origins =
        if Mutation::SnapshotWithoutOrigins.is_on() { &Origins::default() } else { &replicated.origins };
    origins.encode(&mut head);
    head.extend_from_slice(&u32::try_from(replicated.highest_ids.len()).unwrap_or(u32::MAX).to_le_bytes());
    for id in replicated.highest_ids.values() {
        head.extend_from_slice(&id.0.to_le_bytes());
    }
    replicated.memory.encode(replicated.level, &mut head);
    head
}

/// Why a snapshot's first block cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HeadError {
    #[error(
        "the snapshot has feature level {0}, but this binary supports only up to {LEVEL}; use a newer binary"
    )]
    FeatureLevel(u32),
    #[error(
        "the snapshot header has version {0}, but this binary supports only up to {HEAD_FORMAT}; use a newer binary"
    )]
    Format(u8),
    #[error("the snapshot header is corrupt")]
    Corrupt,
}

/// Decodes a snapshot's first block, with an empty `State`.
///
/// The feature level is checked first, because a newer level may change everything after it.
pub fn decode_head(head: &[u8]) -> Result<Replicated, HeadError> {
    let (&[format, seeded, low, high], rest) = head.split_first_chunk().ok_or(HeadError::Corrupt)?;
    let level = u16::from_le_bytes([low, high]).into();
    match format {
        _ if level > LEVEL => Err(HeadError::FeatureLevel(level)),
        HEAD_FORMAT => decode_tables(level, seeded == 1, rest).ok_or(HeadError::Corrupt),
        0 => Err(HeadError::Corrupt),
        _ => Err(HeadError::Format(format)),
    }
}

fn decode_tables(level: u32, seeded: bool, rest: &[u8]) -> Option<Replicated> {
    let (origins, rest) = Origins::decode(rest)?;
    let (count, mut rest) = rest.split_first_chunk::<4>()?;
    let mut highest_ids = BTreeMap::new();
    for _ in 0..u32::from_le_bytes(*count) {
        let (id, after) = rest.split_first_chunk::<8>()?;
        let id = NodeId(u64::from_le_bytes(*id));
        highest_ids.insert(ids::number_of(id), id);
        rest = after;
    }
    let memory = VoterMemory::decode(level, rest)?;
    Some(Replicated {
        state: State::new(Seed([0; 16])),
        origins,
        highest_ids,
        level,
        seeded,
        memory,
        index: 0,
    })
}
