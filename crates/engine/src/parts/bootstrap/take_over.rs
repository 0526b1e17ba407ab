//! The steps of a take-over that a node takes before Raft starts. Each is repeated after a crash.
//!
//! | step | action |
//! |---|---|
//! | frozen | It reports the end of its log. The founder writes the successor's first snapshot, and decides. |
//! | forming | It quarantines its data, and takes its identity in the successor. The founder installs the snapshot. |
//! | fenced | It lists its stranded writes, and waits for an operator. |
//! | rejoining | It quarantines its data, and joins the successor. |
//!
//! Invariants: no data is deleted. A node takes its first id in the successor only once: the record notes that before
//! the node sends anything under it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use quorate_mutations::Mutation;
use quorate_raft::{NodeId, ServiceError};
use quorate_recovery::FirstSnapshot;
use quorate_recovery::replay::Replay;
use quorate_recovery::take_over::{self, LocalCopy};
use quorate_settings::ClusterId;
use quorate_storage::{DataDir, DirLock, Disk, Identity, TakeOverFiles};

use super::Bootstrap;
use crate::clients::outage::Outage;
use crate::cluster::formation::{self, Membership, Newcomer};
use crate::membership::rules;
use crate::membership::take_over::{
    Attempt, Choice, Decision, Fence, LogEnd, Plan, Reply, Step, StrandedKey, StrandedWrites, Survivor,
};
use crate::parts::take_over::describe;
use crate::parts::{ArchivePart, Error};
use crate::services::restore::Restore;

/// How often a frozen node asks the other survivors, and a rejoining one the successor.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const JOIN_BACKOFF: Duration = Duration::from_millis(500);
/// The stranded keys that are listed, and their total size. The response must fit the limit of the command line.
const STRANDED_KEYS_MAX: usize = 100_000;
const STRANDED_BYTES_MAX: usize = 4 << 20;

fn storage(error: quorate_storage::Error) -> Error {
    Error::Storage(Arc::new(error))
}

impl Bootstrap {
    /// Works through the steps in the node's record, until it may start.
    pub(crate) async fn finish_take_over(&self, restore: &Restore) -> Result<(), Error> {
        let (take_over, disk) = (&self.take_over, &restore.disk);
        DataDir::finish_quarantine(disk.as_ref()).map_err(storage)?;
        loop {
            let cluster = take_over.load(disk).map_err(storage)?;
            let record = take_over.record().borrow().clone();
            let Some(step) = record.step(cluster) else { break };
            self.lifecycle.report_startup(describe(step));
            // The task that publishes outages starts with Raft.
            if take_over.is_fenced() {
                self.context.outage.set_stage(Outage::Enforced);
            }
            match step {
                Step::Frozen(attempt) => self.wait_for_decision(attempt, restore).await?,
                Step::Forming(plan, decision) => self.move_to_successor(plan, decision, cluster, restore)?,
                Step::Fenced(fence) => self.wait_for_operator(fence, cluster, restore).await?,
                Step::Rejoining(_) => {
                    self.rejoin(record.leaving.unwrap_or(ClusterId::NONE), cluster, restore).await?
                }
            }
        }
        self.context.outage.set_stage(Outage::None);
        if *take_over.record().borrow() != Default::default() {
            // Another process on this directory may be using them.
            let _lock = DirLock::take(disk.as_ref()).map_err(storage)?;
            TakeOverFiles::of(disk).discard_copies().map_err(storage)?;
        }
        take_over.release();
        Ok(())
    }

    fn open_own(&self, disk: &Arc<dyn Disk>) -> Result<DataDir, Error> {
        let identity = Identity::load(disk.as_ref()).map_err(storage)?;
        self.open(disk, identity.map_or(NodeId(0), |identity| identity.node_id), None)
    }

    /// Returns once the plan is decided or abandoned.
    async fn wait_for_decision(&self, attempt: &Attempt, restore: &Restore) -> Result<(), Error> {
        let (take_over, plan) = (&self.take_over, &attempt.plan);
        let directory = self.open_own(&restore.disk)?;
        let (copy, me) = (LocalCopy::of(&directory), rules::number_of(directory.identity.node_id));
        let end = LogEnd::from(copy.end(Some(attempt.committed.into())));
        take_over.change(|record| record.report(end)).map_err(storage)?;

        let mut record = take_over.record();
        let ended = record.wait_for(|record| {
            !matches!(record.step(plan.parent), Some(Step::Frozen(own)) if own.plan.successor == plan.successor)
        });
        let outcome = tokio::select! {
            biased;
            _ = async { ended.await.is_ok() } => None,
            outcome = self.found(plan, me, &copy, restore) => Some(outcome),
        };
        match outcome {
            Some(Ok(decision)) => take_over.change(|record| record.decide(plan.successor, decision)),
            Some(Err(why)) => take_over.change(|record| record.abandon(plan, why.to_string())),
            None => Ok(()),
        }
        .map_err(storage)?;
        let abandoned = take_over.record().borrow().abandoned.last().cloned();
        if let Some(abandoned) = abandoned.filter(|last| last.successor == plan.successor) {
            tracing::warn!(reason = abandoned.reason, "the take-over is aborted");
        }
        directory.log.close().map_err(storage)
    }

    /// Polls the survivors. Returns only on the founder, or if the plan has become impossible.
    async fn found(
        &self,
        plan: &Plan,
        me: u32,
        copy: &LocalCopy,
        restore: &Restore,
    ) -> Result<Decision, ServiceError> {
        let choice = loop {
            let mut ends = self.wait_for_survivors(plan, me).await?;
            ends.retain(|number, _| *number == me || !Mutation::EverySurvivorFounds.is_on());
            let choice = plan.choose(&ends);
            if choice.founder == me {
                break choice;
            }
            self.report(&format!("node {} prepares the data", choice.founder));
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        self.report(if choice.is_from_archive {
            "replaying the archive"
        } else {
            "replaying this node's log"
        });
        let lineage = self.write_first_snapshot(plan, &choice, copy, restore).await;
        restore.node.release_memory();
        let lineage = lineage.map_err(|error| format!("node {me} cannot prepare the data: {error}"))?;
        // That may have taken minutes.
        self.wait_for_survivors(plan, me).await?;
        if !Mutation::ReturnOverlooked.is_on() {
            self.check_still_lost(plan, &choice).await?;
        }
        Ok(Decision { founder: me, lineage, source: choice.source })
    }

    fn report(&self, progress: &str) {
        self.lifecycle.report_startup(format!("{}: {progress}", describe(Step::Frozen(&Attempt::default()))));
    }

    /// Waits until all survivors are frozen, and returns the ends of their logs.
    async fn wait_for_survivors(&self, plan: &Plan, me: u32) -> Result<BTreeMap<u32, LogEnd>, ServiceError> {
        let others = || plan.survivors.iter().filter(|(number, _)| **number != me);
        loop {
            let addresses = Vec::from_iter(others().map(|(_, host)| host.addresses.peer.clone()));
            let replies = self.take_over.meet(&addresses).await;
            let own = Reply::Standing(Box::new(self.take_over.standing()));
            let (mut ends, mut missing) = (BTreeMap::new(), Vec::new());
            for (number, reply) in others().map(|(number, _)| *number).zip(replies).chain([(me, own)]) {
                let theirs = match reply {
                    Reply::Standing(theirs) => theirs,
                    Reply::Unable | Reply::Unreachable(_) => Box::default(),
                };
                if theirs.number != 0 && ![plan.parent, plan.successor].contains(&theirs.cluster) {
                    return Err(format!("node {number} no longer has its data").into());
                }
                match theirs
                    .attempt
                    .filter(|one| one.plan.successor == plan.successor)
                    .and_then(|one| one.end)
                {
                    Some(end) => drop(ends.insert(number, end)),
                    None => missing.push(format!("node {number}")),
                }
            }
            if missing.is_empty() {
                return Ok(ends);
            }
            self.report(&format!(
                "waiting for {}; `quorate cluster take-over --abort` gives up",
                missing.join(", ")
            ));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn check_still_lost(&self, plan: &Plan, choice: &Choice) -> Result<(), ServiceError> {
        let addresses = Vec::from_iter(plan.lost.values().map(|host| host.addresses.peer.clone()));
        let archived = async {
            plan.archive.as_ref()?;
            self.take_over.archive_end(plan.parent).await.ok()?
        };
        let (replies, archived) = tokio::join!(biased; self.take_over.meet_briefly(&addresses), archived);
        let is_reversal = self.take_over.standing().fence.is_some();
        for (number, reply) in plan.lost.keys().zip(replies) {
            match reply {
                Reply::Standing(theirs)
                    if theirs.is_serving && theirs.replaces(plan.parent) && !is_reversal =>
                {
                    return Err(
                        format!("node {number} serves in a cluster that has already taken over").into()
                    );
                }
                Reply::Standing(theirs) if theirs.cluster != plan.parent => {}
                Reply::Unreachable(_) => {}
                Reply::Standing(_) | Reply::Unable => {
                    return Err(format!("node {number} is reachable again").into());
                }
            }
        }
        match archived.filter(|end| end.last.index > choice.source.last().index) {
            Some(_) => Err("the old cluster has archived further writes".into()),
            None => Ok(()),
        }
    }

    async fn write_first_snapshot(
        &self,
        plan: &Plan,
        choice: &Choice,
        copy: &LocalCopy,
        restore: &Restore,
    ) -> Result<quorate_recovery::Lineage, ServiceError> {
        let (files, last) = (TakeOverFiles::of(&restore.disk), choice.source.last());
        let state = if choice.is_from_archive {
            self.replay_archive(plan.parent, last.index, restore).await?
        } else {
            let copy = copy.clone();
            restore.detached(move || copy.replay()).await??
        };
        let reached = state.last().unwrap_or_default();
        if reached.index != last.index || !choice.is_from_archive && reached != last.into() {
            return Err(format!("the copy ends at entry {}, and not at {last}", reached.index).into());
        }
        let (parent, members, snapshots) =
            (plan.parent, plan.members(&choice.voters), copy.snapshots().clone());
        let write = move || FirstSnapshot::of_take_over(state, parent, &members, &snapshots, &files);
        Ok(restore.detached(write).await??)
    }

    async fn replay_archive(
        &self,
        cluster: ClusterId,
        last: u64,
        restore: &Restore,
    ) -> Result<Replay, ServiceError> {
        let archive = self.config.archive.as_ref().ok_or("the setting archive was removed")?;
        let files = TakeOverFiles::of(&restore.disk);
        let (mut parts, mut downloaded, mut state) = (archive.read(cluster, last), 0, None);
        loop {
            let (files, offset) = (files.clone(), downloaded);
            let entries = match parts.next().await.transpose()? {
                Some(ArchivePart::Snapshot(part)) => {
                    downloaded += part.len() as u64;
                    restore.detached(move || files.write_download(offset, &part)).await??;
                    continue;
                }
                Some(ArchivePart::Entries(entries)) => Some(entries),
                None => None,
            };
            let (is_last, known) = (entries.is_none(), state.take());
            let apply = move || -> Result<Replay, ServiceError> {
                let mut state = match known {
                    Some(state) => state,
                    None => take_over::load((offset > 0).then(|| files.open_download()).transpose()?)?,
                };
                entries.iter().flatten().try_for_each(|entry| state.apply(entry, None))?;
                Ok(state)
            };
            let applied = restore.detached(apply).await??;
            if is_last {
                return Ok(applied);
            }
            state = Some(applied);
        }
    }

    /// `cluster` is that of the data directory, or `NONE`.
    fn move_to_successor(
        &self,
        plan: &Plan,
        decision: &Decision,
        cluster: ClusterId,
        restore: &Restore,
    ) -> Result<(), Error> {
        let disk = &restore.disk;
        if cluster != plan.successor {
            let lock = DirLock::take(disk.as_ref()).map_err(storage)?;
            if cluster != ClusterId::NONE {
                let why = format!("cluster {} has taken over from this one", plan.successor);
                DataDir::quarantine(disk.as_ref(), &why).map_err(storage)?;
            }
            let number = self.take_over.standing().number;
            let mut directory = self.open(disk, rules::first_id(number), Some(lock))?;
            if number == decision.founder && directory.snapshots.list().is_empty() {
                TakeOverFiles::of(disk).install_state(&directory.snapshots).map_err(storage)?;
            }
            restore.store_lineage(Some(decision.lineage)).map_err(storage)?;
            directory.set_cluster_id(plan.successor).map_err(storage)?;
            directory.log.close().map_err(storage)?;
        }
        tracing::warn!(
            cluster = plan.successor.to_string(),
            "took over from the state at {}",
            decision.lineage
        );
        self.take_over.load(disk).map_err(storage)?;
        let formed = |attempt: &mut Attempt| attempt.is_formed = true;
        self.take_over.change(|record| record.attempt.iter_mut().for_each(formed)).map_err(storage)
    }

    /// Returns once the fence has changed, or an operator has acted.
    async fn wait_for_operator(
        &self,
        fence: &Fence,
        cluster: ClusterId,
        restore: &Restore,
    ) -> Result<(), Error> {
        let take_over = &self.take_over;
        let directory = self.open_own(&restore.disk)?;
        let (copy, node, known) = (LocalCopy::of(&directory), directory.identity.node_id, fence.clone());
        let inspected = restore.detached(move || inspect(&copy, node, &known, cluster)).await;
        restore.node.release_memory();
        let inspected = inspected.unwrap_or_else(|error| Err(error.into()));
        take_over.set_inspection(Some(inspected.map_err(|error| error.to_string())));
        let mut record = take_over.record();
        let _ = record.wait_for(|record| record.step(cluster) != Some(Step::Fenced(fence))).await;
        take_over.set_inspection(None);
        directory.log.close().map_err(storage)
    }

    /// Leaves the cluster `former`. `cluster` is that of the data directory, or `NONE`.
    async fn rejoin(&self, former: ClusterId, cluster: ClusterId, restore: &Restore) -> Result<(), Error> {
        let (take_over, disk) = (&self.take_over, &restore.disk);
        if cluster == former || cluster == ClusterId::NONE {
            let lock = DirLock::take(disk.as_ref()).map_err(storage)?;
            if cluster == former {
                let why = "another cluster has taken over from this one, and may lack its last writes";
                DataDir::quarantine(disk.as_ref(), why).map_err(storage)?;
            }
            let joined = loop {
                if let Some(joined) = self.join_successor(former).await {
                    break joined;
                }
                tokio::time::sleep(JOIN_BACKOFF).await;
            };
            let mut directory = self.open(disk, joined.node_id, Some(lock))?;
            restore.store_lineage(joined.lineage).map_err(storage)?;
            directory.set_cluster_id(joined.cluster_id).map_err(storage)?;
            directory.log.close().map_err(storage)?;
        }
        take_over.load(disk).map_err(storage)?;
        take_over.change(|record| record.leaving = None).map_err(storage)
    }

    /// The settings may name nodes of the old cluster that are not fenced yet.
    async fn join_successor(&self, former: ClusterId) -> Option<formation::AssignedIdentity> {
        let own = self.take_over.standing();
        let fence = own.fence?;
        let replies = fence.addresses.iter().zip(self.take_over.meet(&fence.addresses).await);
        let is_successor = |reply: &Reply| matches!(reply, Reply::Standing(theirs) if theirs.is_serving && theirs.replaces(former));
        let through = Vec::from_iter(
            replies.filter(|(_, reply)| is_successor(reply)).map(|(address, _)| address.clone()),
        );
        let config = &self.config;
        let newcomer = Newcomer {
            membership: &Membership::Join { through: through.clone(), number: Some(own.number) },
            addresses: &config.announce,
            feature_level: config.feature_level,
            requested: None,
        };
        let mut report =
            |why| self.lifecycle.report_startup(format!("{}: {why}", describe(Step::Rejoining(&fence))));
        formation::join(&self.peers, &through, Some(own.number), &newcomer, &mut report).await
    }
}

/// Replays a fenced node's log, to find its members and the writes that the successor lacks.
fn inspect(
    copy: &LocalCopy,
    node: NodeId,
    fence: &Fence,
    cluster: ClusterId,
) -> Result<(Survivor, StrandedWrites), ServiceError> {
    let branch = fence.of(cluster).ok_or("the node is not fenced")?;
    let (included, last) = (&branch.included, branch.included.last().index);
    let is_stranded = |index: &u64| copy.log_id_at(*index).is_some_and(|id| !included.has(id.into()));
    let first = (included.committed.index.saturating_add(1)..=last).find(is_stranded);
    let (state, changed) = copy.replay_changes(first.unwrap_or(last.saturating_add(1)))?;
    let survivor = Survivor {
        node: node.0,
        end: copy.end(None).into(),
        time_ms: state.time_ms().cast_signed(),
        level: state.feature_level(),
        ..Survivor::of(&state.members())
    };
    let mut bytes = 0;
    let listed = changed.keys.iter().take(STRANDED_KEYS_MAX).map_while(|((db, key), writes)| {
        let key = key.escape_ascii().to_string();
        bytes += key.len();
        (bytes <= STRANDED_BYTES_MAX).then(|| StrandedKey { db: (*db).into(), key, writes: *writes })
    });
    let stranded = StrandedWrites {
        successor: fence.successor,
        after_ms: branch.missing_after_ms,
        key_count: changed.keys.len() as u64,
        keys: listed.collect(),
        replaced_databases: changed.replaced_dbs.iter().map(|db| (*db).into()).collect(),
        complete_from_ms: changed.complete_from_ms.map(u64::cast_signed),
    };
    Ok((survivor, stranded))
}
