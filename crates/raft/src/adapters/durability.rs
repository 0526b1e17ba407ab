//! The state of `acknowledge = memory`: locks and wake-ups around the [memory rule](crate::protocol::memory_rule), the
//! [marker](crate::protocol::doubt) and the [commit index](crate::protocol::commit_index).
//!
//! Locking: `rule` before `commit`.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use parking_lot::Mutex;
use quorate_mutations::Mutation;
use quorate_storage::{LeaderId, Log, LogId, NodeId};
use tokio::sync::Notify;

use super::now;
use crate::{
    Instruments,
    protocol::{
        commit_index::CommitIndex,
        doubt::{Doubt, Marker, VoterState},
        memory_rule::{Confirmation, MemoryRule},
    },
};

#[derive(Default)]
pub(crate) struct Durability {
    /// Whether the setting that this node has applied is `memory`.
    is_enabled: Arc<AtomicBool>,
    instruments: Arc<Instruments>,
    pub(crate) marker: Mutex<Marker>,
    /// Wakes the task that writes the marker.
    pub(super) marker_wanted: Notify,
    /// Wakes the votes that wait for the marker.
    pub(super) marker_changed: Notify,
    pub(super) rule: Mutex<MemoryRule>,
    released: Arc<Notify>,
    commit: Mutex<CommitIndex>,
    durable_advanced: Notify,
}

/// Entries that the memory rule has just committed. Dropping this wakes the replication streams, which report them.
pub(super) struct Release {
    /// The last of these entries.
    pub(super) index: u64,
    streams: Arc<Notify>,
}

impl Drop for Release {
    fn drop(&mut self) {
        self.streams.notify_waiters();
    }
}

impl Durability {
    pub(crate) fn new(is_enabled: Arc<AtomicBool>, marker: Marker, instruments: Arc<Instruments>) -> Self {
        Self { is_enabled, instruments, marker: Mutex::new(marker), ..Self::default() }
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Acquire)
    }

    pub(crate) fn doubt(&self) -> Doubt {
        self.marker.lock().doubt()
    }

    pub(crate) fn end_doubt(&self) {
        self.marker.lock().end_doubt();
        self.marker_changed.notify_waiters();
    }

    pub(super) fn voter_state(&self) -> VoterState {
        let marker = self.marker.lock();
        VoterState { doubt: marker.doubt(), forced: marker.forced() }
    }

    /// Returns what this node can confirm about entries that are queued in its log, and requests the marker.
    pub(super) fn hold(&self) -> Confirmation {
        if !self.is_enabled() {
            return Confirmation::Received;
        }
        let mut marker = self.marker.lock();
        marker.want(now());
        if Mutation::MarkerSkipped.is_on() || marker.counts() {
            return Confirmation::Held;
        }
        if !marker.is_present() {
            self.marker_wanted.notify_one();
        }
        Confirmation::Received
    }

    /// On the leader: changes the rule's state, and publishes what follows.
    pub(super) fn update(&self, change: impl FnOnce(&mut MemoryRule)) -> Option<Release> {
        let mut rule = self.rule.lock();
        let (leader, before) = (rule.leader(), rule.indexes());
        change(&mut rule);
        let (released, durable) = rule.indexes();
        assert!((rule.leader(), released) >= (leader, before.0), "a leader never takes back a release");
        assert!((rule.leader(), durable) >= (leader, before.1), "a leader's durable index never decreases");
        if (released, durable) == before {
            return None;
        }
        // With `rule` still locked: no stream may report a release before the commit index knows of it.
        self.learn(rule.leader(), released, durable);
        drop(rule);
        let count = released.saturating_sub(before.0.max(durable));
        self.instruments.memory_commits.fetch_add(count, Ordering::Relaxed);
        (count > 0).then(|| Release { index: released, streams: Arc::clone(&self.released) })
    }

    /// On the leader: records what `node` has confirmed.
    pub(super) fn confirm(
        &self,
        leader: LeaderId,
        node: NodeId,
        id: LogId,
        what: Confirmation,
    ) -> Option<Release> {
        self.update(|rule| rule.confirm(leader, node, id, what, now()))
    }

    /// Waits until the memory rule has committed an entry after `index`, and returns the last one.
    pub(super) async fn released_after(&self, leader: LeaderId, index: u64) -> u64 {
        loop {
            let changed = self.released.notified();
            let released = self.rule.lock().released(leader);
            if released > index {
                return released;
            }
            changed.await;
        }
    }

    /// Must be called before openraft learns of a released entry.
    pub(super) fn assert_knows_release(&self, index: u64) {
        self.commit.lock().assert_knows_release(index);
    }

    /// Returns the last entry that `node` has on disk, given the last one that openraft counts for it.
    pub(super) fn on_disk(&self, leader: LeaderId, node: NodeId, matched: Option<LogId>) -> Option<LogId> {
        let rule = self.rule.lock();
        let released = rule.released(leader);
        let may_be_in_memory = released > 0 && matched.is_some_and(|id| id.index <= released);
        if may_be_in_memory { matched.min(rule.durable_on(leader, node)) } else { matched }
    }

    fn change_commit<T>(&self, change: impl FnOnce(&mut CommitIndex) -> T) -> T {
        let mut commit = self.commit.lock();
        let (committed, before) = (commit.committed(), commit.lagging());
        let result = change(&mut commit);
        assert!(commit.committed() >= committed, "the commit index never decreases");
        assert!(
            commit.lagging().is_none_or(|after| Some(after) >= before),
            "the durable commit index never decreases"
        );
        let has_advanced = before.is_some() && commit.lagging() != before;
        drop(commit);
        if has_advanced {
            self.durable_advanced.notify_waiters();
        }
        result
    }

    /// Records a committed entry. Must be called before a peer or client can learn of the commit from this node.
    pub(super) fn record_committed(&self, id: Option<LogId>) {
        if let Some(id) = id {
            self.change_commit(|commit| commit.record(id));
        }
    }

    /// Records a leader's commit index and durable commit index. Must be called before openraft learns of them.
    pub(super) fn learn(&self, leader: LeaderId, committed: u64, durable: u64) {
        self.change_commit(|commit| commit.learn(leader, committed, durable));
    }

    pub(crate) fn committed(&self) -> Option<LogId> {
        self.commit.lock().committed()
    }

    /// Returns whether a current leader whose log has these entries has replaced one that is committed here.
    pub(crate) fn is_contradicted_by(&self, mut ids: impl Iterator<Item = LogId>) -> bool {
        let commit = self.commit.lock();
        ids.any(|id| commit.is_contradicted_by(id))
    }

    /// Returns how far the committed entries up to `index` are on a majority of disks.
    pub(super) fn durable_index(&self, index: u64) -> u64 {
        self.change_commit(|commit| commit.durable_part(index))
    }

    /// Returns the last entry up to the committed `id` that is on a majority of disks.
    pub(crate) fn durable_part(&self, log: &Log, id: LogId) -> Option<LogId> {
        let index = self.durable_index(id.index);
        if index == id.index { Some(id) } else { log.log_id_at(index) }
    }

    /// Waits until the committed entry at `index` is on a majority of disks.
    pub(crate) async fn wait_durable(&self, index: u64) {
        loop {
            let advanced = self.durable_advanced.notified();
            if self.durable_index(index) == index {
                return;
            }
            advanced.await;
        }
    }
}
