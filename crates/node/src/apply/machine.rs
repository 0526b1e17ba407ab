//! The replicated state machine: applies the log's entries to the state, in order.
//!
//! Invariants:
//! - The state is a pure function of the log. Replies are computed on every node, and kept only on the batch's origin.
//! - A batch takes effect exactly once ([`crate::log::origins`]).
//! - The write lock is held for one entry at a time. Replies are sent after it is released and the applied index is
//!   published.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_commands::{
    EventClass, Events, PendingDelivery, State, StateDecoder, StateEncoder, Unblocker, Waiter,
};
use quorate_keyspace::{Millis, Rng, Seed};
use quorate_mutations::Mutation;
use quorate_raft::{Capture, Committed, Fault, LogId, Members, NodeId, Payload, StateMachine};
use quorate_resp::Reply;

use crate::apply::divergence::Divergence;
use crate::apply::execution::{BatchEntry, Executed, LocalContext, last_version, run_batch};
use crate::apply::long_commands::{
    LARGE_BATCH_BYTES, evicts_much, expires_much, has_many_waiters, run_blocking_if, run_each,
};
use crate::apply::reclaim::Reclaimer;
pub(crate) use crate::apply::shared::{Replicated, SharedState};
use crate::clients::blocked::delivery_acks::PUT_BACK_TIMEOUT;
use crate::clients::blocked::{BlockedClients, UnblockContext};
use crate::clients::context::ServerContext;
use crate::clients::node_memory::Counted;
use crate::clients::notifications::Notification;
use crate::log::batch::{EntryData, Timestamp};
use crate::log::origins::{Order, Origins};
use crate::membership::level::MEMORY_CEILING;
use crate::membership::rules;
use crate::requests::batcher::Batcher;
use crate::state::voter_memory::VoterMemory;

/// The most due keys, and due hash fields, that one entry removes. The rest follow with later entries, and are
/// logically gone from the moment that they are due.
const EXPIRED_PER_ENTRY_MAX: usize = 512;
/// Separates the random numbers of eviction from those of the batch's commands.
const EVICTION_SEED: u64 = 0x6576_6963_7469_6f6e;
/// The same for waiters that are served outside commands.
const WAITERS_SEED: u64 = 0x7761_6974_6572_7321;
/// The format version of a snapshot's first block.
pub(crate) const HEAD_FORMAT: u8 = 1;

/// The writer of the shared state, driven by the apply task.
pub(crate) struct Machine {
    shared: Arc<SharedState>,
    pipeline: Arc<Batcher>,
    front: Arc<ServerContext>,
    waits: Arc<BlockedClients>,
    reclaimer: Reclaimer,
    divergence: Arc<Divergence>,
    /// The highest feature level that this node can apply.
    own_level: u32,
    /// The sink for the replies of other nodes' batches.
    discard: Reply,
}

impl Machine {
    pub(crate) fn new(
        shared: Arc<SharedState>,
        pipeline: Arc<Batcher>,
        front: Arc<ServerContext>,
        waits: Arc<BlockedClients>,
        reclaimer: Reclaimer,
        divergence: Arc<Divergence>,
        own_level: u32,
    ) -> Machine {
        let discard = Reply::discarding();
        Machine { shared, pipeline, front, waits, reclaimer, divergence, own_level, discard }
    }

    fn deliver(&self, effects: Vec<Notification>) {
        if self.front.replicas.has_subscribers() {
            self.front.replicas.record_messages(&effects);
        }
        self.front.notifications.enqueue(effects, || self.front.tunables().output_limits);
    }

    /// Returns whether any local connection subscribes or tracks keys.
    fn has_audience(&self) -> bool {
        self.front.notifications.has_listeners() || self.front.notifications.tracking.is_on()
    }

    fn apply_entry(&mut self, entry: Committed) -> Result<(), Fault> {
        match entry.payload {
            Payload::Blank => {}
            Payload::Members(members) => {
                let mut replicated = self.shared.write();
                for id in members.nodes.keys() {
                    let highest = replicated.highest_ids.entry(rules::number_of(*id)).or_insert(*id);
                    *highest = (*highest).max(*id);
                }
                let forgets = Mutation::MembersForgotten.is_on();
                replicated.origins.retain(|node| members.nodes.contains_key(&node) && !forgets);
                let is_member = |node| members.nodes.contains_key(&NodeId(node));
                replicated.state.subscriptions.retain(is_member);
                let (waits, pipeline) = (Arc::clone(&self.waits), Arc::clone(&self.pipeline));
                let mut serving = UnblockContext::new(&waits, pipeline.acks(), self.has_audience());
                let is_gone = |waiter: &Waiter| !members.nodes.contains_key(&NodeId(waiter.node));
                let stamp = Timestamp { time: replicated.state.clock, seed: 0 };
                let state = &mut replicated.state;
                self.service(state, entry.id, stamp, &mut serving, |service| service.remove_clients(is_gone));
                replicated.memory.set_members(&members);
                self.set_ceiling(&mut replicated);
                drop(replicated);
                self.deliver(std::mem::take(&mut serving.effects));
                serving.finish();
                *self.shared.members.lock() = members.nodes.into_keys().collect();
            }
            // Publishes the index itself, before any reply.
            Payload::Data(data) => return self.apply_data(entry.id, &data),
        }
        self.shared.note_proposer(entry.id.leader, false);
        let before = self.shared.applied.send_replace(entry.id.index);
        assert!(
            before < entry.id.index || entry.id.index == 0,
            "entries are applied in the order of the log"
        );
        Ok(())
    }

    fn apply_data(&mut self, id: LogId, data: &Bytes) -> Result<(), Fault> {
        let data =
            EntryData::decode(data).map_err(|error| Fault::new(format!("entry {}: {error}", id.index)))?;
        if let EntryData::Level(_, level) = data {
            self.check_level(level)?;
        }
        let (waits, pipeline) = (Arc::clone(&self.waits), Arc::clone(&self.pipeline));
        let mut serving = UnblockContext::new(&waits, pipeline.acks(), self.has_audience());
        let mut outbox = Vec::new();
        let mut result = Ok(Executed::default());
        let mut replicated = self.shared.write();
        let (stamp, is_check) = (data.timestamp(), matches!(data, EntryData::Check(_)));
        let before_bytes = self.begin(&mut replicated, id, stamp, &mut serving);
        match data {
            EntryData::Tick(_) | EntryData::Check(_) => {}
            // A raise that was proposed twice, or by a leader that has been replaced since, changes nothing.
            EntryData::Level(_, level) => replicated.level = replicated.level.max(level),
            EntryData::NodeTimedOut(_, silent) => {
                let is_silent = |waiter: &Waiter| {
                    waiter.node == silent.node.0 && waiter.incarnation <= silent.incarnation
                };
                let is_lost = |one: &PendingDelivery| {
                    one.node == silent.node.0 && one.incarnation <= silent.incarnation
                };
                // Put back all at once, to keep their order, and only when the node can no longer be writing any to a
                // client.
                let youngest = replicated.state.hand_overs.iter().filter(|one| is_lost(one));
                let youngest = youngest.map(|one| one.since.0).max().unwrap_or(i64::MAX);
                let is_over =
                    replicated.state.clock.0.saturating_sub(youngest) >= PUT_BACK_TIMEOUT.as_millis() as i64;
                self.service(&mut replicated.state, id, stamp, &mut serving, |service| {
                    service.remove_clients(is_silent);
                    if is_over {
                        service.end_unconfirmed(is_lost);
                    }
                });
            }
            EntryData::Batch { origin, sequence, requests, .. } => {
                let is_own = origin == self.pipeline.origin();
                match replicated.origins.admit(origin, sequence) {
                    Order::Next => {
                        assert!(replicated.origins.last(origin) == sequence, "a batch takes effect once");
                        if let Some(observe) = self.shared.batch_observer.get() {
                            observe(id.index, origin, sequence);
                        }
                        if sequence == 1 {
                            // The clients of the node's earlier incarnations are gone.
                            replicated.state.subscriptions.remove_node(origin.node.0);
                            // So are their waiters.
                            let is_gone = |waiter: &Waiter| {
                                waiter.node == origin.node.0 && waiter.incarnation < origin.incarnation
                            };
                            let is_lost = |one: &PendingDelivery| {
                                one.node == origin.node.0 && one.incarnation < origin.incarnation
                            };
                            let state = &mut replicated.state;
                            self.service(state, id, stamp, &mut serving, |service| {
                                service.remove_clients(is_gone);
                                service.end_unconfirmed(is_lost);
                                service.serve_ready_keys();
                            });
                        }
                        let groups = if is_own { self.pipeline.applied(sequence) } else { Vec::new() };
                        let entry = BatchEntry { index: id.index, stamp, origin, is_own, requests, groups };
                        let here = LocalContext {
                            node: self.pipeline.origin().node,
                            front: &self.front,
                            has_listeners: self.front.notifications.has_listeners()
                                || self.front.replicas.has_subscribers(),
                            has_trackers: self.front.notifications.tracking.is_on(),
                        };
                        result = run_batch(
                            &mut replicated.state,
                            entry,
                            &here,
                            &mut serving,
                            &mut outbox,
                            &mut self.discard,
                        );
                        if let Ok(Executed { memory_limit: Some(bytes), .. }) = result
                            && replicated.level >= MEMORY_CEILING
                        {
                            replicated.memory.set_limit(origin.node, bytes);
                        }
                    }
                    Order::Gap if is_own => self.pipeline.resend(),
                    Order::Gap | Order::Repeat | Order::Stale => {}
                }
            }
        }
        let takes_long = evicts_much(&replicated.state, before_bytes) || expires_much(&replicated.state);
        run_blocking_if(takes_long, || self.finish(&mut replicated, id, stamp, before_bytes, &mut serving));
        // An idle cluster may not apply another entry for a minute, and clients must see a raised level at once.
        if replicated.state.feature_level != replicated.level {
            replicated.state.feature_level = replicated.level;
            self.front.refresh(&replicated.state);
        }
        if is_check {
            let capture = self.front.memory.captures.count(1, replicated.state.capture());
            self.divergence.compute(id.index, capture, self.reclaimer.is_inline());
        }
        drop(replicated);
        let executed = result.map_err(|error| Fault::new(format!("entry {}: {error}", id.index)))?;
        self.shared.writes.fetch_add(executed.writes, Ordering::Relaxed);
        self.shared.evicted.fetch_add(executed.evicted, Ordering::Relaxed);
        self.deliver(std::mem::take(&mut serving.effects));
        self.shared.note_proposer(id.leader, true);
        // Publish before the replies: a `WAIT` right after a write must wait for this entry.
        let before = self.shared.applied.send_replace(id.index);
        assert!(before < id.index, "entries are applied in the order of the log");
        for (waiting, replies) in outbox {
            // A connection that is gone does not need its replies.
            let _gone = waiting.send(Ok(replies));
        }
        serving.finish();
        Ok(())
    }

    /// Fails if this binary does not support the cluster's feature level.
    fn check_level(&self, level: u32) -> Result<(), Fault> {
        let own = self.own_level;
        if level <= own {
            return Ok(());
        }
        Err(Fault::new(format!(
            "the cluster has feature level {level}, but this binary supports only up to {own}; start the \
             newer version again"
        )))
    }

    /// Begins an entry: advances the clock and times out waiters. Returns the memory in use.
    fn begin(
        &self,
        replicated: &mut Replicated,
        id: LogId,
        stamp: Timestamp,
        serving: &mut UnblockContext<'_>,
    ) -> usize {
        if !replicated.seeded {
            // The first timestamp seeds the hash maps, which are still empty.
            let mut rng = Rng::from_u64(stamp.seed);
            let mut seed = [0; 16];
            seed[..8].copy_from_slice(&rng.next_u64().to_le_bytes());
            seed[8..].copy_from_slice(&rng.next_u64().to_le_bytes());
            replicated.state = State::new(Seed(seed));
            replicated.seeded = true;
        }
        let before = replicated.state.clock;
        replicated.state.begin(stamp.time, replicated.level);
        assert!(replicated.state.clock >= before, "cluster time never decreases");
        // Checked under the lock: a tracking client that has read a key is registered by now.
        replicated.state.keyspace.track_changes(self.front.notifications.tracking.is_on());
        replicated.state.keyspace.feed_changes(self.front.replicas.has_subscribers());
        let before_bytes = replicated.state.used_bytes();
        self.waits.readers().sync_keys(&mut replicated.state.keyspace);
        let now = replicated.state.clock;
        if replicated.state.waiters.next_deadline().is_some_and(|next| next <= now) {
            self.service(&mut replicated.state, id, stamp, serving, |service| service.handle_timeouts(now));
        }
        before_bytes
    }

    /// Ends an entry: expires and evicts keys, serves the waiters on them, and passes large dropped values to the
    /// reclaimer.
    fn finish(
        &self,
        replicated: &mut Replicated,
        id: LogId,
        stamp: Timestamp,
        before_bytes: usize,
        serving: &mut UnblockContext<'_>,
    ) {
        let now = replicated.state.clock;
        let wanted = replicated.state.settings.events();
        let mut events = Events::new(wanted);
        let keyspace = &mut replicated.state.keyspace;
        let is_later = Mutation::LocalExpiry.is_on() && !self.pipeline.idle();
        let expire = || keyspace.remove_expired_keys(now, if is_later { 0 } else { EXPIRED_PER_ENTRY_MAX });
        let expired = self.front.monitor_latency("expire-cycle", expire);
        for gone in &expired {
            events.notify(EventClass::Expired, "expired", gone.db, &gone.key);
        }
        self.shared.expired.fetch_add(expired.len() as u64, Ordering::Relaxed);
        let keyspace = &mut replicated.state.keyspace;
        let expire = || keyspace.remove_expired_fields(now, last_version(id.index), EXPIRED_PER_ENTRY_MAX);
        for gone in &self.front.monitor_latency("expire-cycle", expire) {
            events.fields_expired(gone);
            self.front.stats.expired_fields.fetch_add(gone.fields as u64, Ordering::Relaxed);
        }
        let rng = &mut Rng::from_u64(stamp.seed ^ EVICTION_SEED);
        let evict = || replicated.state.evict(before_bytes, rng, last_version(id.index), &mut events);
        let evicted = self.front.monitor_latency("eviction-cycle", evict);
        let changes = replicated.state.keyspace.take_changes();
        if !changes.is_empty() {
            serving.effects.push(Notification::Changed(changes));
        }
        if !events.is_empty() && self.front.notifications.has_listeners() {
            serving
                .effects
                .extend(events.take().into_iter().map(|notice| Notification::from_notice(notice, wanted)));
        }
        self.shared.evicted.fetch_add(evicted.keys, Ordering::Relaxed);
        self.shared.out_of_memory.store(evicted.is_full, Ordering::Relaxed);
        self.shared.note_more_to_evict(evicted.has_more);
        // Later requests on this node must see the settings that this entry has changed.
        self.front.refresh(&replicated.state);
        if replicated.state.keyspace.has_ready_keys() {
            self.service(&mut replicated.state, id, stamp, serving, |service| service.serve_ready_keys());
        }
        if self.front.replicas.has_subscribers() {
            self.front.replicas.record_changes(&replicated.state.keyspace.take_feed_changes());
        }
        self.reclaimer.free(replicated.state.keyspace.take_garbage(), &self.front.memory.garbage);
        self.set_ceiling(replicated);
        self.shared.publish(replicated);
    }

    /// Sets the memory ceiling for the next entry. It follows from the replicated state alone, so a snapshot restores it.
    fn set_ceiling(&self, replicated: &mut Replicated) {
        replicated.state.memory = replicated.memory.ceiling(replicated.state.used_bytes());
        self.front.memory.publish(&replicated.state);
    }

    /// Operates on the waiters before or after an entry's requests.
    fn service<R>(
        &self,
        state: &mut State,
        id: LogId,
        stamp: Timestamp,
        serving: &mut UnblockContext<'_>,
        act: impl FnOnce(&mut Unblocker<'_, UnblockContext<'_>>) -> R,
    ) -> R {
        let mut events = Events::new(state.settings.events());
        let rng = &mut Rng::from_u64(stamp.seed ^ WAITERS_SEED);
        let version = last_version(id.index);
        let done = run_blocking_if(has_many_waiters(state), || {
            act(&mut Unblocker { state, version, rng, events: &mut events, sink: serving })
        });
        if !events.is_empty() && self.front.notifications.has_listeners() {
            let wanted = state.settings.events();
            serving
                .effects
                .extend(events.take().into_iter().map(|notice| Notification::from_notice(notice, wanted)));
        }
        done
    }
}

impl StateMachine for Machine {
    fn apply(&mut self, entries: Vec<Committed>) -> Result<(), Fault> {
        let is_large = |_: &Machine, entry: &Committed| matches!(&entry.payload, Payload::Data(data) if data.len() > LARGE_BATCH_BYTES);
        Arc::clone(&self.shared)
            .applying(|| run_each(self, entries.into_iter(), is_large, Machine::apply_entry))
    }

    fn capture(&mut self) -> Box<dyn Capture> {
        Box::new(self.shared.read(|replicated| Captured {
            head: Some(encode_head(replicated).into()),
            agreed: replicated.state.clock,
            state: self.front.memory.captures.count(1, replicated.state.capture().encode()),
        }))
    }

    fn install(
        &mut self,
        last: LogId,
        members: &Members,
        blocks: &mut dyn Iterator<Item = Result<Bytes, Fault>>,
    ) -> Result<(), Fault> {
        let head = blocks.next().ok_or_else(|| Fault::new("the snapshot is empty"))??;
        let damaged = || Fault::new("the snapshot header is corrupt");
        let mut replicated = decode_head(&head).ok_or_else(damaged)?;
        self.check_level(replicated.level)?;
        let own = replicated.origins.last(self.pipeline.origin());
        let load = || {
            self.front.release_memory();
            let mut decoder = StateDecoder::new();
            for block in blocks {
                decoder.push(&block?).map_err(Fault::new)?;
            }
            replicated.state = decoder.finish().map_err(Fault::new)?;
            replicated.state.feature_level = replicated.level;
            Ok::<_, Fault>(replicated)
        };
        {
            let old_dbs = self.shared.read(|old| old.state.keyspace.indexes_to_flush());
            let mut shared = self.shared.replace(load)?;
            shared.memory.set_members(members);
            self.set_ceiling(&mut shared);
            self.shared.publish(&shared);
            // Sessions use a copy of the settings and users.
            self.front.refresh(&shared.state);
            let State { waiters, hand_overs, keyspace, .. } = &mut shared.state;
            self.waits.on_snapshot_installed(self.pipeline.origin(), waiters, keyspace);
            self.pipeline.acks().on_snapshot_installed(hand_overs.iter());
            self.front.replicas.mark_all_dirty(old_dbs.into_iter().chain(keyspace.indexes_to_flush()));
        }
        self.pipeline.on_snapshot_installed(own);
        self.deliver(vec![Notification::Gap]);
        *self.shared.members.lock() = members.nodes.keys().copied().collect();
        self.shared.note_proposer(last.leader, false);
        self.shared.applied.send_replace(last.index);
        Ok(())
    }
}

/// Encodes a snapshot's first block: the replicated data outside `State`.
pub(crate) fn encode_head(replicated: &Replicated) -> Vec<u8> {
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

/// Decodes a snapshot's first block, with an empty `State`.
pub(crate) fn decode_head(head: &[u8]) -> Option<Replicated> {
    let (fixed, rest) = head.split_first_chunk::<4>()?;
    if fixed[0] != HEAD_FORMAT {
        return None;
    }
    let (origins, rest) = Origins::decode(rest)?;
    let (count, mut rest) = rest.split_first_chunk::<4>()?;
    let mut highest_ids = BTreeMap::new();
    for _ in 0..u32::from_le_bytes(*count) {
        let (id, after) = rest.split_first_chunk::<8>()?;
        let id = NodeId(u64::from_le_bytes(*id));
        highest_ids.insert(rules::number_of(id), id);
        rest = after;
    }
    let level = u16::from_le_bytes([fixed[2], fixed[3]]).into();
    let (seeded, memory) = (fixed[1] == 1, VoterMemory::decode(level, rest)?);
    Some(Replicated { state: State::new(Seed([0; 16])), origins, highest_ids, level, seeded, memory })
}

/// A snapshot being written: the machine's own head, then the state's blocks.
struct Captured {
    head: Option<Bytes>,
    agreed: Millis,
    state: Counted<StateEncoder>,
}

impl Capture for Captured {
    fn next_block(&mut self) -> Option<Bytes> {
        if let Some(head) = self.head.take() {
            return Some(head);
        }
        let mut block = Vec::new();
        self.state.value.next_block(&mut block).then(|| block.into())
    }

    fn cluster_time_ms(&self) -> u64 {
        self.agreed.0.unsigned_abs()
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::mpsc;
    use std::task::{Context, Wake, Waker};

    use parking_lot::Mutex;
    use quorate_commands::Settings;
    use quorate_keyspace::DbIndex;
    use quorate_resp::{Protocol, Request};

    use super::*;
    use crate::log::batch::{self, Origin};
    use crate::requests::batcher::Limits;
    use crate::requests::group::{Slot, Style};

    /// A waker that records the applied index at the moment that its reply arrives.
    struct Connection {
        shared: Arc<SharedState>,
        seen: Mutex<Option<u64>>,
    }

    impl Wake for Connection {
        fn wake(self: Arc<Self>) {
            *self.seen.lock() = Some(self.shared.applied());
        }
    }

    /// `WAIT` right after a write counts the copies of what is applied by then.
    #[test]
    fn a_client_that_has_its_reply_finds_its_write_applied() {
        let origin = Origin { node: NodeId(1), incarnation: 1 };
        let (shared, pipeline) = (SharedState::new(), Batcher::new(origin, Limits::default()));
        let front = Arc::new(ServerContext::new(Settings::default()));
        let (waits, divergence) = (Arc::default(), Arc::default());
        let parts = (shared.clone(), pipeline.clone());
        let mut machine = Machine::new(parts.0, parts.1, front, waits, Reclaimer::inline(), divergence, 0);

        let command = quorate_commands::lookup(b"set").expect("SET is in the table");
        let request = Request::from_args([&b"SET"[..], b"key", b"value"]);
        let style = Style { protocol: Protocol::Resp2, silent: false };
        let write = Slot::Write { db: DbIndex::default(), command, request, style, caller: None };
        let connection = Arc::new(Connection { shared, seen: Mutex::default() });
        let mut reply = pin!(pipeline.write(vec![write].into()));
        // First for other connections that are ready, then for the reply.
        for _ in 0..2 {
            let waker = Waker::from(connection.clone());
            assert!(reply.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        }

        let (carrier, sent) = mpsc::channel();
        pipeline.connect(Some(Box::new(carrier)));
        let mut data = sent.try_recv().expect("a batch");
        batch::set_timestamp(&mut data, Timestamp { time: Millis(1), seed: 1 }).expect("it is one");
        let entry = Committed { id: LogId::new(1, 1, 7), payload: Payload::Data(data.freeze()) };
        machine.apply(vec![entry]).expect("it is applied");
        assert_eq!(*connection.seen.lock(), Some(7));
    }
}
