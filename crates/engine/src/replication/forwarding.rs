//! The forwarder task: keeps the batcher connected to the current leader, and enforces its timeouts.
//!
//! Invariant: there is at most one link to a leader, and all batches in flight are resent over each new one.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use quorate_keyspace::Millis;
use quorate_raft::transport::ForwardSender;
use quorate_raft::{Leadership, NodeId, Raft};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use crate::apply::shared::SharedState;
use crate::replication::full_disks::Observed;
use crate::replication::leader::{Leader, Proposal};
use crate::replication::peers::Peers;
use crate::requests::batcher::{Batcher, LeaderLink};

/// How often timeouts are checked and a missing link is retried.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The pause before resending after a rejection.
const RESEND_BACKOFF: Duration = Duration::from_millis(5);

pub(crate) struct Forwarder {
    pub(crate) peers: Peers,
    pub(crate) batcher: Arc<Batcher>,
    pub(crate) raft: Raft,
    pub(crate) leader: Arc<Leader>,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) heartbeat: Duration,
    pub(crate) election: Duration,
}

impl Forwarder {
    /// Runs until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let polling = stop.run_until_cancelled(self.poll());
        tokio::join!(self.connect(stop.clone()), polling);
    }

    /// Expires requests and watches the disks, independently of connection attempts.
    async fn poll(&self) {
        let mut metrics = self.raft.metrics_watch();
        loop {
            self.batcher.expire(Instant::now());
            self.check_link();
            let is_short = self.check_disk_space();
            let slept = Instant::now();
            tokio::time::sleep(POLL_INTERVAL).await;
            if self.shared.is_busy() {
                self.batcher.note_busy(slept.elapsed());
            }
            if !is_short && self.batcher.idle() {
                tokio::select! {
                    () = self.batcher.activated() => {}
                    // Other nodes' writes fill the disks too.
                    Ok(()) = metrics.changed() => {}
                    () = self.peers.disks.reported() => {}
                }
            }
        }
    }

    /// Acts once two of the leader's heartbeats are missing.
    fn check_link(&self) {
        let Some(elapsed) = self.raft.since_leader_message() else { return };
        let timeout = 2 * self.heartbeat.max(POLL_INTERVAL);
        if elapsed < timeout {
            return;
        }
        let now = Instant::now();
        // An idle leader sends four in each election timeout, and a batch does not bring the next one forward. So a
        // shorter gap counts only for batches that the leader has not replicated to this node.
        let is_stalled = elapsed >= self.election / 2;
        if is_stalled {
            self.batcher.note_stall(now - timeout);
        }
        self.batcher.withdraw_abandoned(now - timeout, (!is_stalled).then(|| now - elapsed));
    }

    async fn connect(&self, stop: CancellationToken) {
        stop.run_until_cancelled(self.shared.wait_for_level(quorate_machine::level::MIN)).await;
        let mut leadership = self.raft.leadership();
        let mut retry = tokio::time::interval(POLL_INTERVAL);
        retry.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Cancels the tasks of the current link.
        let mut link = stop.child_token();
        leadership.mark_changed();
        loop {
            let mut pause = false;
            tokio::select! {
                () = stop.cancelled() => return,
                changed = leadership.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    link.cancel();
                }
                () = self.batcher.resend_needed() => {
                    link.cancel();
                    pause = true;
                }
                _ = retry.tick(), if self.batcher.disconnected() => {}
            }
            if pause {
                tokio::time::sleep(RESEND_BACKOFF).await;
            }
            link.cancel();
            link = stop.child_token();
            let now = *leadership.borrow_and_update();
            let carrier = tokio::select! {
                carrier = self.open_link(now, &link) => carrier,
                // A connection attempt to a host without power hangs, and must not delay the link to a new leader.
                changed = leadership.changed() => {
                    if changed.is_ok() {
                        leadership.mark_changed();
                    }
                    None
                }
            };
            self.batcher.connect(carrier);
        }
    }

    /// Rejects writes that add data while disks are full, and accepts them again once there is space. Returns whether
    /// any member is short of space.
    fn check_disk_space(&self) -> bool {
        let (metrics, members) = (self.raft.metrics(), self.raft.members());
        self.batcher.set_storable_bytes(metrics.entry_bytes_max.unwrap_or(u64::MAX));
        let others = members.nodes.keys().copied().filter(|node| self.peers.is_alive(*node));
        let decision = self.peers.disks.decide(&Observed {
            me: metrics.node,
            own_disk: self.raft.full_disk(),
            stored_bytes: metrics.log_bytes + self.shared.memory_bytes(),
            is_quorum_full: metrics.is_full(&members),
            members: &members,
            responsive: others.chain([metrics.node]).collect(),
        });
        self.batcher.set_spare_bytes(decision.spare);
        self.raft.allow_lending(decision.allows_lending);
        self.raft.set_data_bytes(self.shared.memory_bytes());
        decision.is_unsettled
    }

    async fn open_link(
        &self,
        leadership: Leadership,
        link: &CancellationToken,
    ) -> Option<Box<dyn LeaderLink>> {
        let leader = leadership.leader?;
        let route = if leadership.leader_is_me {
            Route::Local(self.batcher.clone())
        } else {
            Route::Remote(self.open_stream(leader, link).await?)
        };
        Some(Box::new(Link { route, leader: self.leader.clone(), shared: self.shared.clone() }))
    }

    /// Opens a forwarding stream to a remote leader, with a task that listens for rejections.
    async fn open_stream(&self, leader: NodeId, link: &CancellationToken) -> Option<ForwardSender> {
        let connected = tokio::select! {
            () = link.cancelled() => return None,
            connected = self.peers.transport().forward(leader) => connected,
        };
        let (sender, mut replies) = match connected {
            Ok(stream) => stream,
            Err(error) => {
                tracing::debug!(%leader, %error, "cannot reach the leader");
                return None;
            }
        };
        let (batcher, ended) = (self.batcher.clone(), link.clone());
        tokio::spawn(async move {
            let listening = async {
                // The leader replies only to a batch that it rejects. If the stream ends, the leader is gone.
                replies.next().await;
                batcher.resend();
            };
            ended.run_until_cancelled(listening).await;
        });
        Some(sender)
    }
}

struct Link {
    route: Route,
    /// This node's leader task, which also keeps its cluster time.
    leader: Arc<Leader>,
    shared: Arc<SharedState>,
}

enum Route {
    /// This node is the leader. The batcher learns of rejections.
    Local(Arc<Batcher>),
    /// A batch is sent to another node on the thread that sealed it.
    Remote(ForwardSender),
}

impl LeaderLink for Link {
    fn send(&mut self, data: BytesMut) -> bool {
        match &mut self.route {
            Route::Local(batcher) => {
                let batcher = batcher.clone();
                self.leader.propose(Proposal { data, on_rejected: Box::new(move |_| batcher.resend()) });
                true
            }
            Route::Remote(sender) => matches!(sender.try_send(data.freeze()), Ok(Some(_))),
        }
    }

    fn time(&self) -> Option<Millis> {
        // A time that is too early only costs a resend, by when this node has seen a current timestamp.
        let applied = self.shared.clock();
        Some(self.leader.time.estimate().map_or(applied, |estimate| estimate.max(applied)))
    }
}
