//! The task that runs the leader's [watchdog](crate::protocol::watchdog).

use std::{collections::BTreeSet, pin::pin, sync::Arc};

use futures_util::future::join_all;
use quorate_mutations::Mutation;
use quorate_storage::NodeId;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::{
    Leadership, Members, Transport,
    adapters::Consensus,
    protocol::watchdog::{
        Detector, HungDisk, REPEATED_SUSPENSION_FACTOR, SUSPENSION_FACTOR, SlowDisk, Stall, View,
    },
    transport::Path,
};

/// The parts of consensus that the watchdog uses.
pub(crate) struct Watchdog {
    pub(crate) raft: Arc<Consensus>,
    pub(crate) transport: Transport,
    pub(crate) members: watch::Receiver<Arc<Members>>,
}

impl Watchdog {
    /// Runs until it is dropped, or Raft has stopped.
    pub(crate) async fn run(self, mut leadership: watch::Receiver<Leadership>) {
        let mut suspended_at = None;
        loop {
            let leads = leadership.borrow_and_update().leader_is_me && !Mutation::StalledLeaderStays.is_on();
            tokio::select! {
                biased;
                changed = leadership.changed() => if changed.is_err() { return },
                () = self.watch_term(&mut suspended_at), if leads => {}
            }
        }
    }

    /// `suspended_at` is the commit index at the last suspension, in any term.
    async fn watch_term(&self, suspended_at: &mut Option<u64>) {
        let election = self.raft.options.election_max;
        let mut ticks = self.transport.ticker().every(election);
        let (mut detector, mut disk) = (Detector::default(), HungDisk::default());
        let mut slow_disk = SlowDisk::default();
        let mut probe = pin!(self.probe_after_timeout());
        let (mut logged_stall, mut logged_lossy) = (None, BTreeSet::new());
        loop {
            let stall = tokio::select! {
                biased;
                lossy = &mut probe => {
                    probe.set(self.probe_after_timeout());
                    for node in lossy.difference(&logged_lossy) {
                        tracing::warn!(%node, "large packets to or from a peer are lost; check the MTU along the path");
                    }
                    logged_lossy = lossy;
                    self.members().is_quorum(&logged_lossy).then_some(Stall::LargePackets)
                }
                _ = ticks.tick() => {
                    let view = self.view();
                    // The followers commit without this node, but it holds their entries in memory and cannot snapshot.
                    if let Some((unwritten, since)) = disk.observe(&view, election)
                        && self.raft.transfer_to_best_voter(unwritten).await
                    {
                        tracing::warn!(?since, "the leader's disk does not complete its writes; transferring leadership");
                    }
                    self.check_backlog(&mut slow_disk, &view).await;
                    detector.observe(&view, &self.members(), self.raft.node, election)
                }
            };
            let Some(stall) = stall else { continue };
            // A stall that lasts is logged once.
            let committed = self.raft.replication.committed_index();
            let episode = Some((stall, committed));
            if std::mem::replace(&mut logged_stall, episode) != episode {
                tracing::warn!(cause = %stall, "the leader cannot commit; suspending heartbeats so that another node can be elected");
            }
            let is_repeated = suspended_at.replace(committed) == Some(committed);
            self.suspend(stall, is_repeated).await;
            detector = Detector::default();
        }
    }

    /// Transfers leadership if this node's disk limits the writes of the cluster.
    async fn check_backlog(&self, slow_disk: &mut SlowDisk, view: &View) {
        let log = self.raft.storage.log.state();
        // A full disk is the policy task's concern.
        let is_full = self.raft.is_backlog_full() && !log.disk_full;
        if let Some(last) = slow_disk.observe(view, is_full, self.raft.options.election_max)
            && self.raft.transfer_to_best_voter(last).await
        {
            tracing::warn!(
                node = %self.raft.node,
                unwritten_bytes = log.unsynced_bytes,
                "the leader's disk is too slow for the write rate, and other voters keep up; transferring leadership"
            );
        }
    }

    fn members(&self) -> Arc<Members> {
        Arc::clone(&self.members.borrow())
    }

    fn view(&self) -> View {
        // A connection that stalls again and again breaks within every such window.
        let window = self.transport.idle_timeout() * 2;
        let is_flowing = |voter| self.raft.replication.traffic.is_flowing(voter, window);
        View::new(&self.raft.current_metrics(), &self.members(), self.raft.options.election_max, is_flowing)
    }

    /// Withholds all messages from the responsive voters, until the stall has ended or they have had time to elect.
    async fn suspend(&self, stall: Stall, is_repeated: bool) {
        let (options, before) = (&self.raft.options, self.view());
        let _suspension = self.raft.replication.traffic.suspend(&before.responsive);
        let can_elect = self.members().is_quorum(&before.responsive);
        let factor = if is_repeated && can_elect { REPEATED_SUSPENSION_FACTOR } else { SUSPENSION_FACTOR };
        let deadline = Instant::now() + options.election_max * factor;
        while Instant::now() < deadline {
            sleep(options.heartbeat).await;
            if self.view().has_recovered(stall, &before) {
                return;
            }
        }
    }

    /// The leader's log shows nothing of batches that never reach it. So when a connection that forwards them times out,
    /// this probes the other voters, and returns those with which only small packets pass.
    async fn probe_after_timeout(&self) -> BTreeSet<NodeId> {
        // The transport outlives this task.
        let _ = self.transport.forward_timeouts().changed().await;
        let others = self.members().other_voters(self.raft.node);
        let probes = others.map(|voter| async move { (voter, self.transport.probe(voter).await) });
        let paths = join_all(probes).await.into_iter();
        paths.filter(|(_, path)| *path == Path::DropsLargePackets).map(|(voter, _)| voter).collect()
    }
}
