//! The first steps of a start: the data directory, the node's identity, and the cluster's first membership.
//!
//! Nothing is sent under an identity until that identity is durable. A log that was rolled back is quarantined, and its
//! node rejoins as a new member instead of voting. See also [`crate::cluster::formation`].

mod take_over;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_machine::level;
use quorate_raft::{LeaderId, LogId, NodeId, PeerIdentity, Raft, Vote};
use quorate_service::Blocking;
use quorate_settings::ClusterId;
use quorate_storage::{DataDir, DataDirOptions, DirLock, Disk, Identity, LogOptions, RealDisk, WhenFull};
use tokio::sync::{mpsc, oneshot};

use super::{Common, Error, Lifecycle, Memory, NodeConfig, Stage, Storage, TakeOver, Transition};
use crate::cluster::directory_check::{self, CheckResult};
use crate::cluster::formation::{self, AssignedIdentity, FormRequest, Membership, Newcomer};
use crate::cluster::older_cluster;
use crate::membership::{growth, rules};
use crate::replication::peers::Peers;
use crate::services::restore::{PendingRestore, Restore};
use crate::session::ServerContext;

fn identity_of(directory: &DataDir) -> PeerIdentity {
    PeerIdentity {
        cluster: directory.identity.cluster_id.unwrap_or(ClusterId::NONE),
        node: directory.identity.node_id,
        incarnation: directory.identity.incarnation,
    }
}

/// Returns the last entry and the term that the data directory holds.
fn position_of(directory: &DataDir) -> directory_check::LocalLog {
    let log = directory.log.state();
    let covered = directory.snapshots.list().into_iter().filter_map(|info| info.manifest.last_log_id).max();
    // A corrupt last commit group is fetched again, which needs no new identity.
    let corrupt = directory.corrupt_tail.as_ref().and_then(|tail| tail.last);
    directory_check::LocalLog {
        last: log.last.max(covered).max(corrupt).unwrap_or_default(),
        term: log.vote.map_or(0, |vote| vote.leader.term),
    }
}

/// Restores and fsyncs a vote that peers remember but the log has lost. Voting again in that term could elect two
/// leaders.
async fn restore_vote(directory: &DataDir, leader: LeaderId) -> Result<(), Arc<quorate_storage::Error>> {
    let own = directory.log.state().vote.map(|vote| vote.leader).unwrap_or_default();
    if leader <= own {
        return Ok(());
    }
    tracing::warn!(
        term = leader.term,
        node = leader.node,
        "the log has lost a vote of this node; restoring it"
    );
    let (done, saved) = oneshot::channel();
    let on_saved = move |result| {
        let _ = done.send(result);
    };
    directory.log.save_vote(Vote { leader, committed: false }, on_saved);
    // If the log was closed meanwhile, the node stops anyway.
    saved.await.unwrap_or(Ok(()))
}

/// Gives a starting node its data directory, its identity and its first membership.
pub(crate) struct Bootstrap {
    /// The FORM of a peer.
    formed: mpsc::Receiver<FormRequest>,
    config: Arc<NodeConfig>,
    context: Arc<ServerContext>,
    peers: Peers,
    lifecycle: Arc<Lifecycle>,
    storage: Arc<Storage>,
    memory: Arc<Memory>,
    take_over: Arc<TakeOver>,
}

impl Bootstrap {
    pub(crate) fn new(
        common: &Common,
        lifecycle: &Arc<Lifecycle>,
        storage: &Arc<Storage>,
        memory: &Arc<Memory>,
        take_over: &Arc<TakeOver>,
        formed: mpsc::Receiver<FormRequest>,
    ) -> Bootstrap {
        Bootstrap {
            formed,
            config: common.config.clone(),
            context: common.context.clone(),
            peers: common.peers.clone(),
            lifecycle: lifecycle.clone(),
            storage: storage.clone(),
            memory: memory.clone(),
            take_over: take_over.clone(),
        }
    }

    /// Fails if the configured peers belong to an [older cluster](older_cluster). It writes nothing.
    pub(crate) async fn check_peer_versions(&self, blocking: Blocking) -> Result<(), Error> {
        if self.config.acts_as_older_release() {
            return Ok(());
        }
        let addresses = match &self.config.membership {
            Membership::Static { number, peers } => peers
                .iter()
                .filter(|(other, _)| *other != number)
                .map(|(_, address)| address.clone())
                .collect(),
            Membership::Join { through, .. } => through.clone(),
        };
        let survey = older_cluster::survey(&self.peers, &addresses).await;
        let Some(older) = survey.older_unless_stray() else { return Ok(()) };
        let dir = self.config.data_dir.clone();
        let stored = blocking.run(move || quorate_recovery::stored_feature_level(&dir)).await;
        if stored.is_ok_and(|level| level >= level::MIN) { Ok(()) } else { Err(older.into()) }
    }

    /// Returns the node's disk, and creates the data directory if that is a real one.
    pub(crate) fn open_disk(&self) -> Result<Arc<dyn Disk>, Error> {
        let dir = &self.config.data_dir;
        let failed = |error: io::Error| {
            let with_path = io::Error::new(error.kind(), format!("{}: {error}", dir.display()));
            Error::system("cannot create the data directory", with_path)
        };
        let disk: Arc<dyn Disk> = match &self.config.disk {
            Some(disk) => disk.clone(),
            None => Arc::new(RealDisk::new(dir).map_err(failed)?),
        };
        Ok(self.storage.attach(disk))
    }

    /// Opens the data directory, first forming or joining a cluster if it has no identity. Also returns the last entry
    /// that peers remember this node to have had. It follows [`Self::finish_take_over`].
    pub(crate) async fn open_data_dir(
        &mut self,
        disk: &Arc<dyn Disk>,
        restore: &Restore,
    ) -> Result<(DataDir, Option<LogId>), Error> {
        let storage = |error| Error::Storage(Arc::new(error));
        if quorate_storage::has_orphaned_files(disk.as_ref()).map_err(storage)? {
            let why =
                "the data directory was emptied while the node ran, and has only the files written since";
            tracing::error!(%why, "the log was rolled back; quarantining the data and rejoining as a new member");
            DataDir::quarantine(disk.as_ref(), why).map_err(storage)?;
        }
        let known = Identity::load(disk.as_ref()).map_err(storage)?;
        if let Some(identity) = known.filter(|identity| identity.cluster_id.is_some()) {
            let directory = self.open(disk, identity.node_id, None)?;
            let recalled = match directory.data_loss() {
                Some(why) => CheckResult { lost: Some(why), ..CheckResult::default() },
                None => {
                    let report = |why| self.lifecycle.report_startup(why);
                    let (me, log) = (identity_of(&directory), position_of(&directory));
                    let checked =
                        directory_check::check(&self.config.membership, &self.peers, me, log, report);
                    checked
                        .await
                        .map_err(|error| Error::system("another process is running as this node", error))?
                }
            };
            let Some(why) = recalled.lost else {
                let corrupt = directory.corrupt_tail.as_ref().and_then(|tail| tail.vote).unwrap_or_default();
                restore.load_lineage().map_err(storage)?;
                restore_vote(&directory, recalled.vote.max(corrupt.leader)).await.map_err(Error::Storage)?;
                self.peers.transport().set_identity(identity_of(&directory));
                return Ok((directory, recalled.committed));
            };
            // The data is older than what this node has acknowledged, so it must not vote with it.
            tracing::error!(%why, "the log was rolled back; quarantining the data and rejoining as a new member");
            drop(directory);
            DataDir::quarantine(disk.as_ref(), &why).map_err(storage)?;
        }
        if self.config.membership.has_no_addresses() {
            // It would wait forever, since no other node knows of it either.
            let why = "the data directory holds no cluster data, and neither peers nor join addresses are configured";
            return Err(Error::system(
                "this node has no cluster",
                io::Error::new(io::ErrorKind::InvalidInput, why),
            ));
        }
        // The lock keeps `quorate restore` from staging a state that this node would not notice.
        let lock =
            restore.is_possible().then(|| DirLock::take(disk.as_ref())).transpose().map_err(storage)?;
        let pending = restore.pending(lock.as_ref())?;
        // From here on, others may take this node into a new cluster, unless it belonged to one that may still hold its
        // data.
        let may_form = !DataDir::has_quarantine(disk.as_ref());
        self.lifecycle.advance(Transition::FoundNoCluster { may_form });
        let (found, durable) = self.find_cluster(may_form, pending).await;
        let mut directory = self.open(disk, found.node_id, lock)?;
        restore.store_lineage(found.lineage).map_err(storage)?;
        directory.set_cluster_id(found.cluster_id).map_err(storage)?;
        self.peers.transport().set_identity(identity_of(&directory));
        if let Some(durable) = durable {
            // If the forming node has stopped waiting, it retries.
            let _ = durable.send(());
        }
        Ok((directory, None))
    }

    fn open(&self, disk: &Arc<dyn Disk>, node_id: NodeId, lock: Option<DirLock>) -> Result<DataDir, Error> {
        let (budget, defaults) = (self.memory.budget(), LogOptions::default());
        let options = DataDirOptions {
            node_id,
            log: LogOptions {
                segment_bytes: self.config.segment_bytes,
                when_full: WhenFull::Wait,
                recent_bytes_max: budget.log_cache_bytes(),
                // The backlog fills again while its other half is written.
                commit_group_bytes_max: defaults.commit_group_bytes_max.min(budget.log_backlog_bytes() / 2),
                // With an injected disk, all randomness must come from the injected seeds.
                salt_seed: self.config.disk.is_some().then(|| (self.config.seeds)()),
                ..defaults
            },
            engine: self.config.log_engine,
            executor: self.config.executor,
            ledger: self.config.disk.is_none(),
        };
        let opened = match lock {
            Some(lock) => DataDir::open_locked(disk.clone(), options, lock),
            None => DataDir::open(disk.clone(), options),
        };
        opened.map_err(|error| Error::Storage(Arc::new(error)))
    }

    /// Forms or joins a cluster. The caller must signal the returned sender once the identity is durable.
    async fn find_cluster(
        &mut self,
        may_form: bool,
        mut restore: PendingRestore<'_>,
    ) -> (AssignedIdentity, Option<oneshot::Sender<()>>) {
        let Bootstrap { formed, config, peers, lifecycle, .. } = self;
        let drawn = ClusterId::random(&*config.seeds);
        let newcomer = Newcomer {
            membership: &config.membership,
            addresses: &config.announce,
            feature_level: config.feature_level,
            requested: restore.requested,
        };
        let mut last = String::new();
        let report = |why: String| {
            if why != last {
                last.clone_from(&why);
                lifecycle.report_startup(why);
            }
        };
        formation::obtain_identity(&newcomer, peers, may_form.then_some(drawn), &mut restore, formed, report)
            .await
    }

    /// The node with the lowest number writes the first membership; every node waits until it is a member.
    pub(crate) async fn form_or_wait(&self, raft: &Raft) -> Result<(), Error> {
        let config = &self.config;
        let cluster = self.peers.transport().identity().cluster;
        let mut members = raft.members_watch();
        // A node with a log reports its members shortly. It must not form the cluster again: a peer that has lost its
        // disk would get its old id back and forget its vote.
        let has_log = self.storage.has_log();
        // Until then it is still recovering: its members are unknown, not empty.
        if !has_log || self.lifecycle.stage() != Stage::Recovering {
            self.lifecycle.advance(Transition::RaftStarted);
        }
        // A restored cluster forms with a snapshot, never with an empty state.
        let is_restored = self.peers.restore_status().lineage.is_some();
        while raft.members().nodes.is_empty() {
            if !has_log
                && !is_restored
                && let Membership::Static { number, peers } = &config.membership
                && formation::is_founder(*number, peers)
                && self.peers.transport().identity().node == rules::first_id(*number)
                && let Some(mut first) =
                    formation::first_members(*number, peers, &self.peers, cluster, &config.announce).await
            {
                let founder = first.get_mut(&rules::first_id(*number)).expect("the founder is a member");
                *founder = growth::with_growth(founder.clone(), self.config.grows);
                match raft.initialize(first).await {
                    Ok(()) | Err(quorate_raft::Error::AlreadyFormed) => {}
                    Err(error) => return Err(Error::Raft(Arc::new(error))),
                }
            }
            self.lifecycle.report_startup("waiting for contact with the cluster".into());
            tokio::select! {
                Ok(()) = members.changed() => {}
                () = tokio::time::sleep(Duration::from_millis(200)) => {}
            }
        }
        self.lifecycle.advance(Transition::RaftStarted);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_storage::Executor;
    use quorate_storage::disk::sim::SimDisk;

    use super::*;

    #[tokio::test]
    async fn a_vote_that_peers_remember_is_restored() {
        let options = DataDirOptions { executor: Executor::Inline, ..DataDirOptions::new(NodeId(3)) };
        let directory = DataDir::open(Arc::new(SimDisk::new(1)), options).expect("a directory");
        let vote = |term, node| LeaderId { term, node };
        for (remembered, expected) in [
            (vote(0, 0), None),
            (vote(5, 2), Some(vote(5, 2))),
            // An older vote changes nothing.
            (vote(5, 1), Some(vote(5, 2))),
            (vote(6, 3), Some(vote(6, 3))),
        ] {
            restore_vote(&directory, remembered).await.expect("it is written");
            let known = directory.log.state().vote;
            assert_eq!(
                known.map(|known| (known.leader, known.committed)),
                expected.map(|vote| (vote, false))
            );
        }
    }
}
