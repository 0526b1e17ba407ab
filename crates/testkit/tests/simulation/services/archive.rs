//! Restores from the simulated archive, and its invariants:
//!
//! - A restore equals the state that its cluster had at that entry.
//! - What the leader's status calls restorable can be restored.
//! - Only a rollback of all disks closes a branch.

use std::error::Error;
use std::sync::Arc;

use quorate_archive::{Archive, Plan, Target, Timeline};
use quorate_engine::Value;
use quorate_recovery::RestoreSource;
use quorate_recovery::replay::{Entry, LogId, Replay};
use quorate_server::ArchiveStatus;
use quorate_settings::ClusterId;
use quorate_storage::disk::sim::SimDisk;

use super::Site;
use super::disasters::Data;
use super::store::{Health, SimStore};
use crate::STACK_BYTES;
use crate::run::{RECOVERY_TIMEOUT, Run};

type Failure = Box<dyn Error + Send + Sync>;

/// Reads a copy of the archive. That takes no simulated time: it runs on a thread for which the simulation waits.
fn read<T: Send>(
    store: &SimStore,
    reading: impl AsyncFnOnce(Archive) -> Result<T, Failure> + Send,
) -> Result<T, Failure> {
    let archive = Archive::simulated(store.copy());
    let run = || {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
        runtime.block_on(reading(archive))
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, run)?;
        thread.join().expect("panics end the process")
    })
}

/// Replays a plan. `visit` sees the state after the snapshot and after each entry.
async fn replay(
    archive: &Archive,
    timeline: &Timeline,
    plan: &Plan,
    mut visit: impl FnMut(&Replay) -> Result<(), String>,
) -> Result<Replay, Failure> {
    let mut state = Replay::empty();
    if let Some(snapshot) = &plan.snapshot {
        let (mut parts, mut file) = (archive.read_snapshot(timeline, snapshot), Vec::new());
        while let Some(part) = parts.next().await? {
            file.extend_from_slice(&part);
        }
        state = Replay::load(&snapshot.name(), &mut file.as_slice())?;
        visit(&state)?;
    }
    let mut log = archive.read_log(timeline, plan.first, plan.last);
    while let Some(segment) = log.next().await? {
        for entry in segment.entries {
            let id = LogId::new(entry.term, entry.leader, entry.index);
            state.apply(&Entry { id, kind: entry.kind, payload: entry.data }, None)?;
            visit(&state)?;
        }
    }
    Ok(state)
}

/// Returns a source that restores the archive's latest state, as `restore-from` does. If it cannot choose among
/// the clusters, the operator names `production`.
pub(super) fn restore_source(site: &Site) -> RestoreSource {
    let (store, production, recovered) =
        (site.store.clone(), site.production.clone(), site.recovered.clone());
    Arc::new(move |stage, _report| {
        if let Some(backup) = &*recovered.lock() {
            return Ok(Some(stage.stage_copy(&mut backup.as_slice(), None)?));
        }
        if *store.health.lock() == Health::Down {
            return Err("the store is down".into());
        }
        let latest = read(&store, async |archive: Archive| {
            let catalog = archive.catalog().await?;
            if catalog.is_empty() {
                archive.confirm_empty().await?;
                return Ok(None);
            }
            let (timeline, plan) = match catalog.plan(None, Target::Latest) {
                Err(quorate_archive::Error::Ambiguous { .. }) => {
                    catalog.plan(production.lock().map(Into::into), Target::Latest)?
                }
                planned => planned?,
            };
            let (state, scratch) = (replay(&archive, timeline, &plan, |_| Ok(())).await?, SimDisk::new(0));
            let (file, _) = state.save_on(Arc::new(scratch.clone()))?;
            Ok(scratch.content(&file).map(|backup| (backup, plan.cluster)))
        })?;
        let Some((backup, parent)) = latest else { return Ok(None) };
        Ok(Some(stage.stage_copy(&mut backup.as_slice(), Some(parent))?))
    })
}

impl Run {
    /// Waits until the archive has all applied entries, and checks its invariants. Returns the id of the cluster's files.
    pub(super) fn check_archive(&mut self) -> Result<ClusterId, String> {
        let id = self.check_archived_states()?;
        match self.leader_archive_status().and_then(|(_, _, mut status)| status.rolled_back.pop()) {
            Some(branch) => Err(format!("the archive reports a rollback that did not happen: {branch:?}")),
            None => Ok(id),
        }
    }

    /// Returns whether the latest state of any cluster in the archive has this data.
    pub(super) fn is_in_archive(&self, data: &Data) -> Result<bool, String> {
        let found = read(&self.site().store, async |archive: Archive| {
            for timeline in archive.catalog().await?.timelines() {
                let Ok(plan) = timeline.plan(Target::Latest) else { continue };
                let state = replay(&archive, timeline, &plan, |_| Ok(())).await?;
                let has = |pair: &(Value, Value)| match pair {
                    (Value::Bulk(key), Value::Bulk(dump)) => {
                        state.data().get(0, key).is_some_and(|key| key.dump() == dump[..])
                    }
                    _ => false,
                };
                if data.iter().all(has) {
                    return Ok(true);
                }
            }
            Ok(false)
        });
        found.map_err(|error| format!("cannot read the archive: {error}"))
    }

    /// Returns the parent that a cluster has recorded in the archive.
    pub(super) fn archived_parent(&self, cluster: ClusterId) -> Result<Option<ClusterId>, String> {
        let parent =
            read(&self.site().store, async |archive: Archive| Ok(archive.timeline(cluster).await?.parent()));
        parent.map(|parent| parent.map(|parent| parent.cluster)).map_err(|error| error.to_string())
    }

    /// Like [`Run::check_archive`], but the archive may keep a closed branch.
    pub(super) fn check_archived_states(&mut self) -> Result<ClusterId, String> {
        let applied = self.invariants.applied_anywhere();
        let is_current = |status: ArchiveStatus| {
            status.error.is_none()
                && status.restorable.last().is_some_and(|range| range.last.index >= applied)
        };
        // Uploads back off while the store is down.
        self.until("the archive has all entries", 4 * RECOVERY_TIMEOUT, |run| {
            run.leader_archive_status().is_some_and(|(_, _, status)| is_current(status))
        })?;
        let (cluster, now_ms, status) = self.leader_archive_status().expect("it was just seen");
        *self.site().production.lock() = Some(cluster);
        let (digests, store) = (self.invariants.digests(), &self.site().store);
        let compare = |state: &Replay| {
            let index = state.next_index() - 1;
            match digests.get(&index).is_none_or(|digest| *digest == state.digest()) {
                true => Ok(()),
                false => Err(format!("a restore to entry {index} differs from the cluster's state")),
            }
        };
        let checked = read(store, async |archive: Archive| {
            let timeline = archive.timeline(cluster).await?;
            // Retention may be deleting the oldest files, of which the status learns afterwards.
            let oldest = timeline.ranges().first().map_or(u64::MAX, |range| range.first.index);
            let is_expired = |time_ms: i64| time_ms + super::RETENTION_MS <= now_ms;
            let ends = status.restorable.iter().flat_map(|range| [range.first, range.last]);
            let ends =
                ends.filter(|end| end.index >= oldest || !is_expired(end.time_ms)).map(|end| end.index);
            // The entry before each snapshot needs the whole log since the previous one.
            let is_restorable = |index: &u64| {
                status
                    .restorable
                    .iter()
                    .any(|range| (range.first.index.max(oldest)..=range.last.index).contains(index))
            };
            let inner = timeline.snapshots().iter().filter_map(|snapshot| snapshot.at.index.checked_sub(1));
            for index in ends.chain(inner.filter(is_restorable)) {
                let plan = timeline.plan(Target::Index(index))?;
                replay(&archive, &timeline, &plan, compare).await?;
            }
            Ok(())
        });
        checked.map_err(|error| format!("the archive does not hold what its status says: {error}"))?;
        Ok(cluster)
    }

    /// Returns the id of the cluster's files, and the time and the archive's status on the leader.
    fn leader_archive_status(&self) -> Option<(ClusterId, i64, ArchiveStatus)> {
        self.hosts.values().find_map(|host| {
            let services = host.services.lock().clone()?;
            let node = services.node();
            node.leadership()?.borrow().leader_is_me.then_some(())?;
            let status = services.archive_status()?;
            let id = status.cluster?;
            Some((id, node.cluster_time_ms(), status))
        })
    }
}
