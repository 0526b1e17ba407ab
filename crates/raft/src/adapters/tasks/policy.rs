//! The task that triggers snapshots and log purges, and makes an unfit leader step down.
//!
//! A snapshot is due when the log since the last one exceeds both a fixed size and a share of that snapshot, which
//! bounds write amplification; or when replaying that log would make a restart slow. Some covered entries are kept for
//! lagging followers; one that lags further gets the snapshot. More are kept for the archive and after a flush
//! ([`holds`]).
//!
//! A snapshot that is due waits for this node's [turn](crate::protocol::snapshot_turns), and is then paced. Both end once
//! it is overdue.
//!
//! Free space overrides these rules ([`reclaim`], [`followers`]). The task reserves space for the next snapshot, which
//! the log cannot use. It runs on a timer, and whenever a share of the remaining space has been appended. On a full
//! disk it lends that space to the log, for deletions ([`lender`]).
//!
//! A leader that is no longer a voter, or whose disk is full, transfers leadership.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use openraft::{async_runtime::WatchReceiver as _, errors::Fatal};
use quorate_mutations::Mutation;
use quorate_storage::{LogState, NodeId, SnapshotInfo};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::{
    followers::Followers,
    lender::Lender,
    reclaim::{Reclaimer, Usage},
};
use crate::{
    AlignedTicker,
    adapters::{Consensus, Storage, blocking},
    types::TypeConfig,
};

mod followers;
mod holds;
mod lender;
mod reclaim;

/// Between two measurements while space is being freed.
const RECLAIM_INTERVAL: Duration = Duration::from_millis(20);
/// Between two measurements while the disk is full.
const FULL_INTERVAL: Duration = Duration::from_millis(200);
/// The volume is measured again when this fraction of the writable bytes has been appended.
const MEASUREMENTS_MIN: u64 = 16;
/// The same in bytes, at most: other processes may take the space.
const UNMEASURED_BYTES_MAX: u64 = 4 << 20;
/// A snapshot is overdue at this multiple of the log at which it is due.
const OVERDUE_FACTOR: u32 = 2;
/// Proposals wait when this many bytes of entries wait in memory for disk space.
const WAITING_BYTES_MAX: u64 = 32 << 20;

pub(crate) async fn run(raft: Arc<Consensus>, ticker: AlignedTicker, stopped: CancellationToken) {
    let storage = Arc::clone(&raft.storage);
    let mut ticks = ticker.every(storage.options.policy_interval);
    let mut policy = Policy {
        raft,
        reclaimer: Reclaimer::default(),
        followers: Followers::default(),
        lender: Lender::default(),
        full: None,
        purge_requested: None,
    };
    let running = async {
        let mut recheck = None;
        loop {
            let is_tick = tokio::select! {
                biased;
                _ = ticks.tick() => true,
                () = storage.space.wake.notified() => false,
                () = sleep(recheck.unwrap_or_default()), if recheck.is_some() => false,
            };
            let Ok(next) = policy.step(is_tick).await else { return };
            recheck = next;
        }
    };
    stopped.run_until_cancelled(running).await;
    storage.space.set_paused(false);
}

struct Policy {
    raft: Arc<Consensus>,
    reclaimer: Reclaimer,
    followers: Followers,
    lender: Lender,
    /// Since when the disk is full, and the end of the log then.
    full: Option<(Instant, u64)>,
    /// The last purge that was requested, and when.
    purge_requested: Option<(u64, Instant)>,
}

impl Policy {
    /// Measures and acts once. Returns how soon to do so again, if before the next tick.
    async fn step(&mut self, is_tick: bool) -> Result<Option<Duration>, Fatal<TypeConfig>> {
        let (storage, now) = (Arc::clone(&self.raft.storage), Instant::now());
        let (applied, covered, is_voter) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let mut voters = metrics.committed_membership_config.voter_ids().peekable();
            // No voter is known before the first membership is committed.
            let is_voter = voters.peek().is_none() || voters.any(|id| id == self.raft.node.0);
            // openraft's applied index may lag.
            let applied =
                metrics.last_applied.map(|id| id.index).max(storage.applied.lock().map(|id| id.index));
            (applied, metrics.snapshot.map(|id| id.index), is_voter)
        };
        let log = storage.log.state();
        let usage = measure(&storage, &log, applied, &self.lender);
        let is_overdue = is_snapshot_due(&storage, &usage, OVERDUE_FACTOR);
        let is_turn = is_tick && self.is_turn(&usage, applied, now);
        let is_due = is_turn || is_tick && (is_overdue || self.is_purge_stranded(&log, now));
        let snapshots = self.reclaimer.update(&usage, is_due, now);
        let is_urgent = is_overdue || usage.is_short();
        if snapshots || is_urgent {
            storage.is_snapshot_paced.store(is_turn && !is_urgent, Relaxed);
        }
        let is_full = self.reclaimer.is_full() || Mutation::FreeSpaceIgnored.is_on() && log.disk_full;
        let unmeasured_max = self.publish(&usage, &log, is_full, now);

        // After `covered` was read: the hold on a flush precedes every snapshot that includes the flush.
        let held = holds::first_held(&storage, &usage, &log);
        if is_tick || usage.is_short() {
            delete_unneeded_snapshots(&storage, &usage, applied).await;
        }
        if snapshots {
            self.raft.trigger().snapshot().await?;
        }
        if let Some(covered) = covered.filter(|_| is_tick || usage.is_short()) {
            self.purge(&usage, &log, covered, held, now).await?;
        }
        match self.full {
            // Transfer only to a node that has written what this one could not, and only after peers have had time to
            // report a full disk: once a transfer has begun, the leader stops serving reads too.
            Some((since, last))
                if now - since >= storage.options.election_max && self.can_others_commit(last) =>
            {
                self.raft.transfer_to_best_voter(last).await;
            }
            None if is_tick && !is_voter => {
                self.raft.transfer_to_best_voter(0).await;
            }
            _ => {}
        }
        // The space that a hold keeps is not about to be freed.
        let is_holding = held.zip(covered).is_some_and(|(held, covered)| held <= covered);
        let is_reclaiming = snapshots || usage.is_snapshot_running || usage.is_freeing && !is_holding;
        let is_busy =
            usage.is_exhausted() || usage.is_short() && is_reclaiming || log.unsynced_bytes > unmeasured_max;
        Ok(if is_full { Some(FULL_INTERVAL) } else { is_busy.then_some(RECLAIM_INTERVAL) })
    }

    /// Whether a snapshot is due, and it is this node's turn.
    fn is_turn(&self, usage: &Usage, applied: Option<u64>, now: Instant) -> bool {
        let storage = &self.raft.storage;
        let is_waiting = !usage.is_snapshot_running && is_snapshot_due(storage, usage, 1);
        let mut turns = storage.snapshot_turns.lock();
        let is_turn = is_waiting && turns.wait(self.raft.node, applied.unwrap_or(0), now.into_std());
        // A node whose snapshot does not start goes to the end of the queue.
        if is_turn || !is_waiting {
            turns.leave();
        }
        is_turn
    }

    /// Whether a quorum of other voters has free space and the entry at `index`. Without one a successor could not commit
    /// its first entry, and so could not serve reads.
    fn can_others_commit(&self, index: u64) -> bool {
        let metrics = self.raft.current_metrics();
        let can_write = |node: &NodeId| {
            let matched = metrics.matched(*node);
            *node != metrics.node
                && !metrics.full_peers.contains(node)
                && matched.is_some_and(|id| id.index >= index)
        };
        let voters: Vec<NodeId> = self.raft.voter_ids().map(NodeId).collect();
        voters.iter().filter(|voter| can_write(voter)).count() > voters.len() / 2
    }

    /// Whether a purge that openraft postponed while this node led is still open. Only a new snapshot resumes it.
    fn is_purge_stranded(&self, log: &LogState, now: Instant) -> bool {
        let is_open = |(upto, requested): (u64, Instant)| {
            log.purged.is_none_or(|purged| purged.index < upto)
                && now - requested >= self.raft.options.election_max
        };
        self.purge_requested.is_some_and(is_open) && !self.raft.metrics().borrow_watched().state.is_leader()
    }

    /// Publishes the state of the disk. Returns the bytes that may be appended before the next measurement.
    fn publish(&mut self, usage: &Usage, log: &LogState, is_full: bool, now: Instant) -> u64 {
        let unmeasured_max =
            (usage.writable_bytes.max(usage.low_water_bytes) / MEASUREMENTS_MIN).min(UNMEASURED_BYTES_MAX);
        // The capacity of an empty log. An entry needs its size twice: in the log, and in the snapshot that purges it.
        let capacity = usage.writable_bytes.saturating_add(2 * usage.log_bytes + usage.older_snapshot_bytes);
        self.raft.storage.space.measured(is_full, unmeasured_max, capacity / 2);
        self.raft
            .storage
            .space
            .set_paused(usage.is_waiting && !is_full && log.unsynced_bytes > WAITING_BYTES_MAX);
        self.raft.storage.space.is_short.store(usage.is_short(), Relaxed);
        let Usage { free_bytes, reserved_bytes, log_bytes, .. } = *usage;
        let lending = &self.raft.storage.space.lending;
        *lending.full_disk.lock() = self.lender.update(usage, is_full, lending.is_allowed.load(Relaxed), now);
        lending.measures_snapshots.store(is_full || free_bytes < reserved_bytes, Relaxed);
        if is_full && self.full.is_none() {
            tracing::warn!(
                free_bytes,
                reserved_bytes,
                log_bytes,
                "no disk space for the log; writes that add data are rejected until you free space in data-dir, \
                 grow its volume, or run quorate backup and delete data"
            );
            self.full = Some((now, log.last.map_or(0, |last| last.index)));
        } else if !is_full && self.full.take().is_some() {
            tracing::info!(free_bytes, "the log has free space again; writes resume");
        }
        unmeasured_max
    }

    /// Purges the entries up to `covered`, except those kept for followers and those from `held` on.
    async fn purge(
        &mut self,
        usage: &Usage,
        log: &LogState,
        covered: u64,
        held: Option<u64>,
        now: Instant,
    ) -> Result<(), Fatal<TypeConfig>> {
        let storage = &self.raft.storage;
        let Some(covered) = held.unwrap_or(u64::MAX).min(covered + 1).checked_sub(1) else { return Ok(()) };
        let mut upto =
            storage.log.index_before(storage.options.keep_log_bytes).map(|index| index.min(covered));
        let mut abandoned = Vec::new();
        if usage.is_short() {
            let waited = usage.is_exhausted().then(|| self.reclaimer.waited(now));
            let plan = self.followers.plan(&self.raft.current_metrics(), covered, waited, now);
            (upto, abandoned) = (upto.max(Some(plan.upto)), plan.abandoned);
        }
        let Some(upto) = upto.filter(|upto| log.purged.is_none_or(|purged| purged.index < *upto)) else {
            return Ok(());
        };
        if self.purge_requested.is_none_or(|(requested, _)| requested < upto) {
            self.purge_requested = Some((upto, now));
            return self.raft.trigger().purge_log(upto).await;
        }
        // openraft has postponed the purge.
        for follower in abandoned {
            self.raft.replication.traffic.close_streams(|peer| peer == follower);
        }
        Ok(())
    }
}

/// Sets the log's reserve, and measures.
fn measure(storage: &Storage, log: &LogState, applied: Option<u64>, lender: &Lender) -> Usage {
    // Before the list: a snapshot that finishes in between must not be missed by both.
    let stats = *storage.snapshot_stats.lock();
    let snapshots = storage.snapshots.list();
    let newest = snapshots.first().and_then(|info| info.manifest.last_log_id).map(|id| id.index);
    let mut usage = Usage {
        free_bytes: u64::MAX,
        writable_bytes: u64::MAX,
        log_bytes: log.bytes,
        uncovered_bytes: storage.log.bytes_after(newest).saturating_sub(log.unsynced_bytes),
        older_snapshot_bytes: snapshots.iter().skip(1).map(|info| info.file_bytes).sum(),
        failed_writes: storage.log.metrics().disk_full.load(Relaxed),
        unsynced_bytes: log.unsynced_bytes,
        is_behind: applied > log.durable.map(|id| id.index),
        data_bytes: storage.space.lending.data_bytes.load(Relaxed),
        has_new_state: applied > newest,
        is_snapshot_running: stats.is_running,
        snapshots_written: stats.written,
        snapshots_failed: storage.snapshot_failed.borrow().0,
        ..Usage::default()
    };
    if Mutation::FreeSpaceIgnored.is_on() {
        return usage;
    }
    usage.is_waiting = log.disk_full;
    // A purge beyond the durable entries stays pending while the log waits, though its space is free already.
    let is_purging = storage.space.pending_purges.load(Relaxed) > 0 && !log.disk_full;
    usage.is_freeing = is_purging || newest > log.purged.map(|id| id.index) || snapshots.len() > 1;
    // The data has grown by at most the log since the last snapshot, commands such as `SETBIT` aside.
    let next_snapshot = newest_bytes(&snapshots) + usage.uncovered_bytes;
    let (written, inbound) =
        (storage.snapshots.unfinished_bytes(), storage.space.inbound.missing_bytes(applied));
    let still_needed = |snapshot_bytes: u64| snapshot_bytes.saturating_sub(written).max(inbound);
    usage.reserved_bytes = still_needed(next_snapshot);
    let claimed_bytes = still_needed(storage.space.lending.snapshot_bytes.load(Relaxed));
    storage.instruments.reserved_bytes.store(usage.reserved_bytes, Relaxed);
    match storage
        .log
        .reserve_and_lend(usage.reserved_bytes, lender.kept_bytes(usage.reserved_bytes, claimed_bytes))
    {
        Ok(space) => {
            (usage.free_bytes, usage.borrowable_bytes) = (space.free_bytes, space.borrowable_bytes);
            usage.writable_bytes = space.writable_bytes.saturating_sub(lender.debt_bytes(&usage));
            usage.low_water_bytes = space.low_water_bytes;
        }
        // A log that finds no space still reports it.
        Err(error) => tracing::debug!(%error, "cannot measure the free disk space"),
    }
    usage
}

fn newest_bytes(snapshots: &[SnapshotInfo]) -> u64 {
    snapshots.first().map_or(0, |info| info.file_bytes)
}

/// Whether the log since the last snapshot is `times` what makes another one due.
fn is_snapshot_due(storage: &Storage, usage: &Usage, times: u32) -> bool {
    let options = &storage.options;
    let share = newest_bytes(&storage.snapshots.list()).saturating_mul(options.snapshot_log_percent) / 100;
    storage.replay.lock().is_long(options.snapshot_replay_max, times)
        || usage.uncovered_bytes > options.snapshot_log_bytes.max(share).saturating_mul(times.into())
}

/// Deletes the snapshots whose holds have ended. While space is short, also deletes all others but the newest, and what
/// an abandoned transfer left behind.
async fn delete_unneeded_snapshots(storage: &Storage, usage: &Usage, applied: Option<u64>) {
    let kept = if usage.is_short() { 1 } else { storage.options.snapshots_kept };
    // A running one opens its file after it has published it, and may be older than a received one.
    let has_older =
        usage.older_snapshot_bytes > 0 && !usage.is_snapshot_running && storage.snapshots.has_older(kept);
    let has_partial = usage.is_short() && storage.space.inbound.abandon(applied);
    if !has_older && !has_partial {
        return;
    }
    let store = storage.snapshots.clone();
    let delete = move || {
        if has_partial {
            store.delete_partial(None)?;
        }
        if has_older { store.delete_older(kept).map(drop) } else { Ok(()) }
    };
    if let Err(error) = blocking(storage.executor, delete).await {
        tracing::warn!(%error, "cannot remove old snapshots");
    }
}
