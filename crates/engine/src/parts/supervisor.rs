//! Every way in which a node ends: a shutdown, the exit of a critical task, its removal, a take-over, and data that must
//! not be used.
//!
//! Except after a shutdown, the process keeps running, to report the cause.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_raft::Raft;
use tokio::time::Instant;

use super::{
    ClusterCell, Common, Error, Lifecycle, Phase, ReplicationCell, Stage, Storage, Tasks, Telemetry,
    Transition,
};
use crate::clients::blocked::BlockedClients;
use crate::clients::notifications::Notification;
use crate::membership::admin::Call;
use crate::replication::peers::Peers;
use crate::session::ServerContext;

/// How long a graceful shutdown waits for the submitted writes once it takes no further ones. With the default `drain-max`,
/// it still ends well within the 30 s that the packaged supervisors allow.
const LAST_WRITES_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a graceful shutdown waits for the library to cancel its tasks and to release their locks.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(2);

pub(crate) struct Supervisor {
    context: Arc<ServerContext>,
    peers: Peers,
    blocked: Arc<BlockedClients>,
    tasks: Tasks,
    lifecycle: Arc<Lifecycle>,
    storage: Arc<Storage>,
    replication: ReplicationCell,
    cluster: ClusterCell,
    telemetry: Arc<Telemetry>,
    /// Shared by all callers of [`Supervisor::finish_writes`], so that their waits do not add up.
    last_writes_deadline: OnceLock<Instant>,
}

impl Supervisor {
    pub(crate) fn new(
        common: &Common,
        tasks: &Tasks,
        lifecycle: &Arc<Lifecycle>,
        storage: &Arc<Storage>,
        replication: &ReplicationCell,
        cluster: &ClusterCell,
        telemetry: &Arc<Telemetry>,
    ) -> Supervisor {
        Supervisor {
            context: common.context.clone(),
            peers: common.peers.clone(),
            blocked: common.blocked.clone(),
            tasks: tasks.clone(),
            lifecycle: lifecycle.clone(),
            storage: storage.clone(),
            replication: replication.clone(),
            cluster: cluster.clone(),
            telemetry: telemetry.clone(),
            last_writes_deadline: OnceLock::new(),
        }
    }

    /// Stops the node when a critical task exits.
    pub(crate) async fn run(&self) {
        let ended = tokio::select! {
            // Check the stop first: a normal shutdown also ends the tasks.
            biased;
            () = self.tasks.stopping() => return,
            ended = self.tasks.critical().ended() => ended,
        };
        // Most tasks exit because Raft has stopped, so prefer Raft's error.
        let error = match self.replication.get().and_then(|replication| replication.raft().metrics().error) {
            Some(error) => Error::Raft(Arc::new(quorate_raft::Error::Stopped(error))),
            None => Error::system("a critical task exited unexpectedly", std::io::Error::other(ended)),
        };
        self.fail(error).await;
    }

    /// Starts a critical task that exits when Raft has stopped by itself.
    pub(crate) fn start_raft_watch(&self, raft: &Raft) {
        let mut metrics = raft.metrics_watch();
        self.tasks.critical().spawn("consensus", async move {
            // The channel closes if Raft stops without reporting an error.
            let _ = metrics.wait_for(|metrics| metrics.error.is_some()).await;
        });
    }

    /// Transfers leadership, and refuses new connections even if no other node could take over.
    pub(crate) async fn drain(&self) {
        let running = self.replication.get().filter(|_| self.lifecycle.stage() != Stage::Ended);
        if let Some((replication, cluster)) = running.zip(self.cluster.get()) {
            // Without a successor, the other nodes elect a leader, which only takes longer.
            let drain = Call::Drain { node: replication.identity().node.0, on: true };
            let _ = cluster.call(drain).await;
        }
        self.lifecycle.set_draining(true);
    }

    /// Drains the node, serves open requests for up to `drain_max`, finishes the submitted writes, and shuts down.
    pub(crate) async fn stop(&self, drain_max: Duration) {
        if matches!(self.lifecycle.stage(), Stage::Ended | Stage::Removed) {
            // Its Raft has stopped, so it has no leadership to transfer and no requests to finish.
            return self.shut_down().await;
        }
        self.tasks.leave();
        // The locks would otherwise stay held for their TTL.
        let _ = tokio::time::timeout(RELEASE_TIMEOUT.min(drain_max), self.tasks.wait_for_last_writes()).await;
        self.lifecycle.set_draining(true);
        self.drain().await;
        if let Some(replication) = self.replication.get() {
            // A starting node has only its own requests, which may be waiting for a quorum.
            let is_starting = matches!(*self.lifecycle.phase(), Phase::Starting(_));
            let deadline = Instant::now() + if is_starting { Duration::ZERO } else { drain_max };
            // Disconnect blocked clients, so that no more elements are popped for them.
            self.blocked.dismiss();
            while !(self.blocked.is_empty() && replication.is_drained()) && Instant::now() < deadline {
                tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
            }
            if !is_starting {
                self.finish_writes().await;
            }
        }
        self.shut_down().await;
    }

    /// Takes no further write from any client, and waits for the submitted ones while the cluster can commit them.
    pub(crate) async fn finish_writes(&self) {
        self.context.clients.close();
        let Some(replication) = self.replication.get() else { return };
        let deadline = *self.last_writes_deadline.get_or_init(|| Instant::now() + LAST_WRITES_TIMEOUT);
        while !replication.is_drained() && replication.has_quorum() && Instant::now() < deadline {
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
    }

    /// Stops the node without waiting for open requests, and closes its files.
    pub(crate) async fn shut_down(&self) {
        self.close_writes();
        self.blocked.close();
        self.stop_tasks().await;
        self.telemetry.notify_peers_of_loss().await;
        self.peers.transport().shutdown().await;
        self.tasks.join().await;
        self.storage.close();
        self.lifecycle.advance(Transition::Stopped);
    }

    /// Stops the node because of `error`.
    pub(crate) async fn fail(&self, error: Error) {
        tracing::error!(%error, "fatal error; stopping the node");
        self.lifecycle.advance(Transition::Failed(error));
        self.blocked.close();
        self.close_writes();
        self.stop_tasks().await;
        self.telemetry.notify_peers_of_loss().await;
        self.peers.transport().shutdown().await;
    }

    /// Stops all participation in the cluster.
    pub(super) async fn stop_as_removed(&self, index: u64) {
        self.stop_serving(Transition::Removed { index });
        self.stop_tasks().await;
        self.peers.transport().shutdown().await;
    }

    /// Takes no further request from this moment on.
    pub(super) fn stop_serving(&self, transition: Transition) {
        let Supervisor { context, blocked, .. } = self;
        self.lifecycle.advance(transition);
        self.tasks.leave();
        // The task that publishes outages stops too.
        context.outage.set_final();
        context.clients.disconnect_listeners();
        // No message and no element will arrive any more, also for in-process callers.
        context.notifications.enqueue(vec![Notification::Gap], || context.tunables().output_limits);
        blocked.close();
        self.close_writes();
    }

    pub(super) async fn stop_as_diverged(&self, index: u64) {
        tracing::error!(
            index,
            "the state of this node diverged from the majority; stopping. After a restart it rejoins as a new member"
        );
        let reason = format!("the state diverged from the other nodes at entry {index}");
        self.stop_and_quarantine(Error::Diverged { index }, &reason).await;
    }

    /// Stops serving at once, and quarantines the data so that a restart joins as a new member.
    pub(super) async fn stop_and_quarantine(&self, error: Error, reason: &str) {
        self.lifecycle.advance(Transition::Failed(error));
        self.close_writes();
        self.stop_tasks().await;
        self.storage.quarantine(reason);
    }

    fn close_writes(&self) {
        if let Some(replication) = self.replication.get() {
            replication.close_writes();
        }
    }

    /// Stops Raft and all other tasks.
    pub(super) async fn stop_tasks(&self) {
        self.tasks.stop();
        if let Some(replication) = self.replication.get() {
            replication.shut_down_raft().await;
        }
    }
}
