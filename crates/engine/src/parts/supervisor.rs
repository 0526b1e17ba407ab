//! Every way in which a node ends: a shutdown, the exit of a critical task, its removal, and data that must not be used.
//!
//! Except after a shutdown, the process keeps running, to report the cause.

use std::sync::Arc;

use super::{Clients, Error, Lifecycle, Replication, ReplicationCell, Storage, Tasks, Telemetry, Transition};
use crate::clients::notifications::Notification;
use crate::replication::peers::Peers;

pub(crate) struct Supervisor {
    pub(crate) peers: Peers,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) clients: Arc<Clients>,
    pub(crate) storage: Arc<Storage>,
    pub(crate) telemetry: Arc<Telemetry>,
    pub(crate) replication: ReplicationCell,
    pub(crate) tasks: Tasks,
}

impl Supervisor {
    /// Stops the node when a critical task exits.
    pub(crate) async fn run(&self) {
        let ended = tokio::select! {
            // Check the stop first: a normal shutdown also ends the tasks.
            biased;
            () = self.tasks.stop.cancelled() => return,
            ended = self.tasks.critical.ended() => ended,
        };
        // Most tasks exit because Raft has stopped, so prefer Raft's error.
        let error = match self.replication.get().and_then(|replication| replication.raft.metrics().error) {
            Some(error) => Error::Raft(Arc::new(quorate_raft::Error::Stopped(error))),
            None => Error::System {
                what: "a critical task exited unexpectedly",
                source: Arc::new(std::io::Error::other(ended)),
            },
        };
        self.fail(error).await;
    }

    /// Starts a critical task that exits when Raft has stopped by itself.
    pub(crate) fn start_raft_watch(&self, replication: &Replication) {
        let mut metrics = replication.raft.metrics_watch();
        self.tasks.critical.spawn("consensus", async move {
            // The channel closes if Raft stops without reporting an error.
            let _ = metrics.wait_for(|metrics| metrics.error.is_some()).await;
        });
    }

    /// Stops the node without waiting for open requests, and closes its files.
    pub(crate) async fn shut_down(&self) {
        self.close_batcher();
        self.clients.blocked.close();
        self.stop_tasks().await;
        self.telemetry.notify_peers_of_loss().await;
        self.peers.transport().shutdown().await;
        self.tasks.tracker.close();
        self.tasks.tracker.wait().await;
        self.storage.close();
        self.lifecycle.advance(Transition::Stopped);
    }

    /// Stops the node because of `error`.
    pub(crate) async fn fail(&self, error: Error) {
        tracing::error!(%error, "fatal error; stopping the node");
        self.lifecycle.advance(Transition::Failed(error));
        self.clients.blocked.close();
        self.close_batcher();
        self.stop_tasks().await;
        self.telemetry.notify_peers_of_loss().await;
        self.peers.transport().shutdown().await;
    }

    /// Stops all participation in the cluster.
    pub(super) async fn stop_as_removed(&self, index: u64) {
        let Clients { context, blocked, .. } = &*self.clients;
        self.lifecycle.advance(Transition::Removed { index });
        // No message and no element will arrive any more, and only a disconnect can tell their clients so.
        context.notifications.enqueue(vec![Notification::Gap], || context.tunables().output_limits);
        blocked.close();
        self.close_batcher();
        self.stop_tasks().await;
        self.peers.transport().shutdown().await;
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
        self.close_batcher();
        self.stop_tasks().await;
        self.storage.quarantine(reason);
    }

    fn close_batcher(&self) {
        if let Some(replication) = self.replication.get() {
            replication.batcher.close();
        }
    }

    async fn stop_tasks(&self) {
        self.tasks.stop.cancel();
        if let Some(replication) = self.replication.get() {
            replication.shut_down_raft().await;
        }
    }
}
