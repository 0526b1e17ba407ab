//! The adapter between Raft's apply task and the state machine.
//!
//! It takes the write lock for one entry at a time, applies the entry, releases the lock, and delivers the effects
//! ([`super::frontend`]). It also captures and installs snapshots.

use std::sync::Arc;

use bytes::Bytes;
use quorate_commands::{State, StateDecoder, StateEncoder};
use quorate_keyspace::Millis;
use quorate_raft::{Capture, Committed, Fault, LogId, Members, Payload, StateMachine};
use tokio::time::Instant;

use super::divergence::Divergence;
use super::durability::Configuration;
use super::flush_holds::FlushHolds;
use super::frontend::ClientFrontend;
use super::long_commands::run_each;
use super::memory_gate::MemoryGate;
use super::reclaim::Reclaimer;
use super::shared::SharedState;
use crate::clients::blocked::BlockedClients;
use crate::clients::context::ServerContext;
use crate::clients::memory::Counted;
use crate::clients::notifications::Notification;
use crate::requests::batcher::Batcher;
use quorate_machine::level::LEVEL;
use quorate_machine::log::batch::{DecodeError, EntryData};
use quorate_machine::state::cost::LARGE_BATCH_BYTES;
use quorate_machine::state::machine::{decode_head, encode_head};

/// Why an entry or a snapshot cannot be applied. The node stops.
#[derive(Debug, thiserror::Error)]
enum ApplyError {
    #[error("entry {0}: {1}")]
    Entry(u64, DecodeError),
    #[error(
        "the cluster has feature level {level}, but this binary supports only up to {own}; start the newer version again"
    )]
    FeatureLevel { level: u32, own: u32 },
    #[error("the snapshot is empty")]
    EmptySnapshot,
}

/// The only writer of the shared state, and the parts of the node that receive its effects.
pub(crate) struct Applier {
    pub(crate) shared: Arc<SharedState>,
    pub(crate) batcher: Arc<Batcher>,
    pub(crate) context: Arc<ServerContext>,
    pub(crate) blocked: Arc<BlockedClients>,
    pub(crate) reclaimer: Reclaimer,
    pub(crate) memory_gate: Arc<MemoryGate>,
    pub(crate) divergence: Arc<Divergence>,
    /// `None` without a data directory.
    pub(crate) flush_holds: Option<FlushHolds>,
    /// The highest feature level that this node can apply.
    pub(crate) own_level: u32,
}

impl Applier {
    /// Creates an applier that starts no threads and belongs to no cluster.
    pub(crate) fn standalone(
        shared: Arc<SharedState>,
        batcher: Arc<Batcher>,
        context: Arc<ServerContext>,
    ) -> Self {
        let (blocked, divergence) = (Arc::default(), Arc::default());
        Applier {
            shared,
            batcher,
            memory_gate: MemoryGate::new(context.clone()),
            context,
            blocked,
            reclaimer: Reclaimer::inline(),
            divergence,
            flush_holds: None,
            own_level: LEVEL,
        }
    }

    fn apply_entry(&self, Committed { id, payload }: Committed) -> Result<(), ApplyError> {
        if let Some(observe) = &self.shared.entry_observer {
            let voters = match &payload {
                Payload::Members(members) => Some(members.voter_ids().iter().map(|voter| voter.0).collect()),
                Payload::Blank | Payload::Data(_) => None,
            };
            observe(id, voters);
        }
        match payload {
            Payload::Blank => self.shared.publish_index(id, false),
            Payload::Members(members) => {
                let mut replicated = self.shared.write();
                let mut frontend = ClientFrontend::new(self, id.index);
                replicated.apply_members(id.index, &members, &mut frontend);
                self.context.memory.publish(&replicated.state);
                let highest_ids = replicated.highest_ids.clone();
                drop(replicated);
                // The entry has no replies, so its index can follow the wake-ups and the members.
                frontend.deliver(|| {});
                self.shared.publish_members(&members, highest_ids);
                self.shared.publish_index(id, false);
            }
            Payload::Data(data) => {
                let malformed = |error| ApplyError::Entry(id.index, error);
                let data = EntryData::decode(&data).map_err(malformed)?;
                if let EntryData::Level(_, level) = data {
                    self.check_level(level)?;
                }
                self.memory_gate.before_entry(&self.shared);
                let (mut replicated, locked) = (self.shared.write(), Instant::now());
                let mut frontend = ClientFrontend::new(self, id.index);
                let flushed_keys = replicated.state.keyspace.flushed_keys();
                let before = Configuration::of(&replicated.state);
                replicated.apply(id.index, data, &mut frontend).map_err(malformed)?;
                self.shared.durability.record_entry(id.index, &before, &replicated.state);
                if replicated.state.keyspace.flushed_keys() > flushed_keys
                    && let Some(holds) = &self.flush_holds
                {
                    holds.hold(id.index, replicated.state.clock);
                }
                self.context.memory.publish(&replicated.state);
                self.shared.publish(&replicated);
                self.shared.unlock(replicated, locked);
                frontend.deliver(|| self.shared.publish_index(id, true));
            }
        }
        Ok(())
    }

    /// Queues notifications for Redis replicas and local clients.
    pub(super) fn notify(&self, notifications: Vec<Notification>) {
        if self.context.replicas.has_subscribers() {
            self.context.replicas.record_messages(&notifications);
        }
        self.context.notifications.enqueue(notifications, || self.context.tunables().output_limits);
    }

    /// Fails if this binary does not support the cluster's feature level.
    fn check_level(&self, level: u32) -> Result<(), ApplyError> {
        if level <= self.own_level {
            Ok(())
        } else {
            Err(ApplyError::FeatureLevel { level, own: self.own_level })
        }
    }
}

impl StateMachine for Applier {
    fn apply(&mut self, entries: Vec<Committed>) -> Result<(), Fault> {
        let is_large = |(): &(), entry: &Committed| match &entry.payload {
            Payload::Data(data) => data.len() > LARGE_BATCH_BYTES,
            Payload::Blank | Payload::Members(_) => false,
        };
        let apply = || run_each(&mut (), entries.into_iter(), is_large, |(), entry| self.apply_entry(entry));
        self.shared.applying(apply).map_err(Fault::new)?;
        if let Some(holds) = &self.flush_holds {
            holds.expire(self.shared.clock());
        }
        Ok(())
    }

    fn capture(&mut self) -> Box<dyn Capture> {
        Box::new(self.shared.read(|replicated| Captured {
            head: Some(encode_head(replicated).into()),
            time: replicated.state.clock,
            context: self.context.clone(),
            state: self.context.memory.captures.count(1, replicated.state.encode_live()),
        }))
    }

    fn install(
        &mut self,
        last: LogId,
        members: &Members,
        blocks: &mut dyn Iterator<Item = Result<Bytes, Fault>>,
    ) -> Result<(), Fault> {
        let head = blocks.next().ok_or_else(|| Fault::new(ApplyError::EmptySnapshot))??;
        let mut replicated = decode_head(&head).map_err(Fault::new)?;
        self.check_level(replicated.level).map_err(Fault::new)?;
        let last_own_batch = replicated.origins.last(self.batcher.origin());
        let load = || {
            self.context.release_memory();
            self.context.memory.use_data_arena();
            let mut decoder = StateDecoder::new();
            for block in blocks {
                decoder.push(&block?).map_err(Fault::new)?;
            }
            replicated.state = decoder.finish().map_err(Fault::new)?;
            replicated.state.feature_level = replicated.level;
            replicated.index = last.index;
            replicated.set_members(members);
            Ok::<_, Fault>(replicated)
        };
        self.memory_gate.before_replacing_state();
        let old_dbs = self.shared.read(|old| old.state.keyspace.indexes_to_flush());
        self.shared.replace(load, |replicated| {
            self.context.memory.publish(&replicated.state);
            self.shared.publish(replicated);
            self.shared.publish_members(members, replicated.highest_ids.clone());
            self.shared.durability.publish(&replicated.state.settings);
            self.batcher.set_level(replicated.level);
            // Sessions use a copy of the settings and users.
            self.context.refresh(&replicated.state);
            let State { waiters, deliveries, keyspace, .. } = &mut replicated.state;
            self.blocked.on_snapshot_installed(self.batcher.origin(), waiters, keyspace);
            self.batcher.acks().on_snapshot_installed(deliveries.iter());
            self.context.replicas.mark_all_dirty(old_dbs.into_iter().chain(keyspace.indexes_to_flush()));
        })?;
        self.batcher.on_snapshot_installed(last_own_batch);
        self.notify(vec![Notification::Gap]);
        self.shared.note_proposer(last.leader, false);
        self.shared.set_applied(last.index);
        Ok(())
    }
}

/// A snapshot being written: the machine's own head, then the state's blocks.
struct Captured {
    head: Option<Bytes>,
    time: Millis,
    context: Arc<ServerContext>,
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
        self.time.0.unsigned_abs()
    }

    fn is_urgent(&self) -> bool {
        self.context.memory.is_headroom_half_used()
    }
}
