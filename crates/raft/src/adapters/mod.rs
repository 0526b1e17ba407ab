//! Adapters: openraft's traits, implemented over our log, snapshots, state machine and transport.

pub(crate) mod commit_notices;
pub(crate) mod completions;
mod heartbeat;
pub(crate) mod log;
pub(crate) mod machine;
pub(crate) mod network;
pub(crate) mod outflow;
pub(crate) mod replay;
pub(crate) mod runtime;
pub(crate) mod service;
pub(crate) mod snapshot_transfer;
pub(crate) mod space;
pub(crate) mod standby;
pub(crate) mod tasks;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use parking_lot::Mutex;
use quorate_mutations::Mutation;
use quorate_storage::{Executor, LeaderId, Log, LogId, NodeId, SnapshotStore, Vote};
use tokio::{
    sync::{Notify, oneshot, watch},
    time::Instant,
};

use crate::{
    Fault, RaftOptions, SnapshotStats,
    protocol::{election_backoff, failure_detector, lease_holders},
};

pub(crate) type ORaft = openraft::Raft<crate::types::TypeConfig, machine::MachineStore>;

/// The state that the adapters of one node share.
pub(crate) struct Shared {
    pub(crate) node: NodeId,
    pub(crate) options: RaftOptions,
    pub(crate) log: Log,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) executor: Executor,
    pub(crate) votes: Mutex<Votes>,
    pub(crate) space: space::Space,
    /// The last vote that each peer has granted this node since it started.
    pub(crate) granted: Mutex<BTreeMap<NodeId, LeaderId>>,
    /// Peers whose last response reported a full disk.
    pub(crate) full_peers: Mutex<BTreeSet<NodeId>>,
    /// The first fault of the log or the machine.
    pub(crate) fault: Mutex<Option<Fault>>,
    /// The number of snapshots that found no disk space, and the last error.
    pub(crate) snapshot_failed: watch::Sender<(u64, String)>,
    /// Snapshot statistics, except `newest_ms`, which comes from the store.
    pub(crate) snapshot_stats: Mutex<SnapshotStats>,
    /// The estimated replay time of a restart.
    pub(crate) replay: Mutex<replay::ReplayTime>,
    pub(crate) commit_notices: commit_notices::CommitNotices,
    pub(crate) completions: completions::Completions,
    pub(crate) failure_detector: failure_detector::FailureDetector,
    pub(crate) election_backoff: election_backoff::ElectionBackoff,
    pub(crate) outflow: outflow::Outflow,
    pub(crate) standby: standby::Standby,
    /// Notified when entries or a vote have become durable.
    pub(crate) written: Notify,
    /// The last committed entry that was announced to a peer or applied here.
    pub(crate) committed: Mutex<Option<LogId>>,
    /// The last applied entry; openraft may learn of it later.
    pub(crate) applied: Mutex<Option<LogId>>,
    pub(crate) lease_holders: lease_holders::LeaseHolders,
    /// Peers reported this entry as committed at startup. This node votes for no candidate that lacks it.
    pub(crate) remembered: Option<LogId>,
    /// The same for an entry that this node may have lost with a corrupt record ([`crate::Raft::missing_entry`]).
    pub(crate) missing: Mutex<Option<LogId>>,
    /// The vote of the last leader whose port was found closed.
    pub(crate) down_leader: watch::Sender<Option<Vote>>,
}

/// After a lease promise, a node saves no vote for a candidate for this long.
pub(crate) const VOTE_EMBARGO: Duration = Duration::from_millis(200);

/// The last vote submitted to the log, and the last one fsynced.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Votes {
    pub(crate) submitted: Option<Vote>,
    pub(crate) durable: Option<Vote>,
    /// The end of the vote embargo.
    pub(crate) embargo_until: Option<Instant>,
}

impl Shared {
    pub(crate) fn new(
        node: NodeId,
        options: RaftOptions,
        log: Log,
        snapshots: SnapshotStore,
        executor: Executor,
        remembered: Option<LogId>,
    ) -> Self {
        let state = log.state();
        let (vote, last) = (state.vote, state.last.map_or(0, |last| last.index));
        Self {
            node,
            options,
            log,
            snapshots,
            executor,
            // Lease promises are not persisted. After a restart, assume that one is outstanding.
            votes: Mutex::new(Votes {
                submitted: vote,
                durable: vote,
                embargo_until: vote.map(|_| Instant::now() + VOTE_EMBARGO),
            }),
            space: space::Space::default(),
            granted: Mutex::default(),
            full_peers: Mutex::default(),
            fault: Mutex::default(),
            snapshot_failed: watch::Sender::default(),
            snapshot_stats: Mutex::default(),
            replay: Mutex::default(),
            commit_notices: commit_notices::CommitNotices::new(last),
            completions: completions::Completions::new(node),
            failure_detector: failure_detector::FailureDetector::default(),
            election_backoff: election_backoff::ElectionBackoff::default(),
            outflow: outflow::Outflow::default(),
            standby: standby::Standby::default(),
            written: Notify::new(),
            committed: Mutex::default(),
            applied: Mutex::default(),
            lease_holders: lease_holders::LeaseHolders::default(),
            remembered,
            missing: Mutex::default(),
            down_leader: watch::Sender::default(),
        }
    }

    /// Records the first fault; later ones follow from it.
    pub(crate) fn fault(&self, fault: Fault) {
        self.fault.lock().get_or_insert(fault);
    }

    pub(crate) fn snapshot_stats(&self) -> SnapshotStats {
        let newest_ms = self.snapshots.list().first().map_or(0, |newest| newest.manifest.created_ms);
        SnapshotStats { newest_ms, ..*self.snapshot_stats.lock() }
    }

    pub(crate) fn record_peer_disk(&self, peer: NodeId, is_full: bool) {
        let mut full = self.full_peers.lock();
        if is_full {
            full.insert(peer);
        } else if !full.is_empty() {
            full.remove(&peer);
        }
    }

    /// Records a committed entry. Must be called before a peer or client can learn of the commit from this node.
    pub(crate) fn record_committed(&self, id: Option<LogId>) {
        let mut committed = self.committed.lock();
        *committed = id.max(*committed);
    }

    pub(crate) fn committed_index(&self) -> u64 {
        self.committed.lock().map_or(0, |id| id.index)
    }

    /// Returns the durable vote, or `None` while another one is being written.
    pub(crate) fn durable_vote(&self) -> Option<Vote> {
        let votes = *self.votes.lock();
        votes.durable.filter(|durable| votes.submitted == Some(*durable))
    }

    pub(crate) fn is_durable_vote(&self, vote: Vote) -> bool {
        self.durable_vote() == Some(vote)
    }

    /// Records a heartbeat of this leader, which also proves that it is not down.
    pub(crate) fn record_heartbeat(&self, leader: Vote) {
        self.failure_detector.heartbeat(leader, &self.options);
        self.election_backoff.reset();
        self.down_leader.send_if_modified(|gone| gone.take().is_some());
    }

    /// Starts the vote embargo for this leader. Returns false unless it has this node's durable vote and no other is
    /// pending.
    pub(crate) fn promise(&self, vote: Vote) -> bool {
        let mut votes = self.votes.lock();
        let stands = vote.committed && votes.durable == Some(vote) && votes.submitted == votes.durable;
        if stands {
            votes.embargo_until = votes.embargo_until.max(Some(Instant::now() + VOTE_EMBARGO));
        }
        stands
    }

    /// Waits for the end of the vote embargo.
    pub(crate) async fn embargo_over(&self) {
        let until = self.votes.lock().embargo_until.filter(|_| !Mutation::PromiseBroken.is_on());
        if let Some(until) = until {
            tokio::time::sleep_until(until).await;
        }
    }

    /// Returns whether a candidate whose log ends at `last` has every entry that this node may have lost.
    pub(crate) fn may_lead(&self, last: Option<LogId>) -> bool {
        (last >= self.remembered || Mutation::RememberedIgnored.is_on()) && last >= *self.missing.lock()
    }

    /// Whether the log has this entry, or had it before it was purged.
    pub(crate) fn has_entry(&self, id: LogId) -> bool {
        self.log.log_id_at(id.index) == Some(id) || self.log.state().purged.is_some_and(|purged| purged >= id)
    }
}

/// Runs blocking work on tokio's blocking pool, or as the simulation's executor schedules it.
pub(crate) async fn blocking<T: Send + 'static>(
    executor: Executor,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    match executor {
        Executor::Inline => work(),
        Executor::Later(later) => {
            let (done, value) = oneshot::channel();
            later.run(Box::new(move || drop(done.send(work()))));
            // The sender is dropped only when the simulated process ends.
            let Ok(value) = value.await else { return std::future::pending().await };
            value
        }
        Executor::Thread => match tokio::task::spawn_blocking(work).await {
            Ok(value) => value,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // Only a runtime shutdown cancels it, and that ends this task too.
            Err(_) => std::future::pending().await,
        },
    }
}

#[cfg(test)]
mod tests;
