//! openraft's state machine over the node's [`StateMachine`], and the writing of snapshots.
//!
//! The state machine is not durable: at startup [`MachineStore::restore`] installs the latest snapshot and replays the
//! committed log. A snapshot is captured on the apply path in O(1) and written by another task. It is fsynced and
//! renamed, and its directory fsynced, before openraft learns of it, so the log is never purged too early.
//!
//! A snapshot that may not fit is measured first, from a second capture. Writing it would take the last free space from
//! the log, only to fail.

use std::{
    future::poll_fn,
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::Poll,
    time::Duration,
};

use futures_util::{FutureExt, Stream, StreamExt};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot,
    storage::{EntryResponder, RaftStateMachine},
};
use parking_lot::Mutex;
use quorate_mutations::Mutation;
use quorate_storage::{ErrorKind, SnapshotInfo, SnapshotReader, SnapshotStore, missing_file};
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, timeout},
};

use super::{Replication, Storage, blocking, payloads::Payloads, runtime, snapshot_pacing::Pacer};
use crate::{
    Capture, CapturedSnapshot, Committed, Fault, Members, Payload, StateMachine,
    types::{self, Data, OEntry, OLogId, OSnapshotMeta, OStoredMembership, TypeConfig},
    wire::membership,
};

/// The most entries in one call of `apply`.
const CHUNK_ENTRIES_MAX: usize = 1024;
/// Entries replayed at startup before yielding to other tasks, such as the one that stops the node.
const REPLAY_ENTRIES_MAX: u64 = 64;
/// How often a snapshot that waits for a majority of disks checks the free space.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Upper bound of the bytes of a snapshot file per block, and for its manifest.
const BLOCK_OVERHEAD_BYTES: u64 = 16;
const MANIFEST_BYTES: u64 = 4096;

/// A complete snapshot, open for reading. `None` is a placeholder for a snapshot that openraft will ignore.
pub(crate) struct SnapshotFile(pub(crate) Option<SnapshotReader>);

pub(crate) type OSnapshot = Snapshot<types::OLeaderId, types::OMembership, SnapshotFile>;

/// The replicated state, type-erased.
pub(crate) type Machine = Arc<Mutex<dyn StateMachine>>;

/// The state machine as openraft sees it.
pub(crate) struct MachineStore {
    storage: Arc<Storage>,
    replication: Arc<Replication>,
    machine: Machine,
    applied: Option<OLogId>,
    membership: OStoredMembership,
    /// False only in openraft's test suite, which applies entries with gaps.
    pub(crate) rejects_gaps: bool,
}

impl MachineStore {
    pub(crate) fn new(storage: &Arc<Storage>, replication: &Arc<Replication>, machine: Machine) -> Self {
        let (storage, replication, membership) =
            (storage.clone(), replication.clone(), OStoredMembership::default());
        Self { storage, replication, machine, applied: None, membership, rejects_gaps: true }
    }

    /// Advances the applied position. Fails on a gap, because skipping an entry would make this node diverge.
    fn advance(&mut self, entry: OEntry) -> Result<Committed, Fault> {
        let id = types::log_id(&entry.log_id);
        if let Some(applied) =
            self.applied.filter(|applied| self.rejects_gaps && applied.index + 1 != id.index)
        {
            return Err(Fault::new(format!("entry {id} cannot be applied after {applied}")));
        }
        self.applied = Some(entry.log_id);
        if let EntryPayload::Membership(membership) = &entry.payload {
            self.membership = OStoredMembership::new(Some(entry.log_id), membership.clone());
        }
        Ok(committed(entry))
    }

    /// Installs the latest snapshot and applies the entries that the log knows to be committed. openraft would do the same,
    /// but it reads a fixed number of entries of any size at once, and cannot be cancelled meanwhile.
    ///
    /// # Errors
    /// Corruption, or a fault of the machine.
    pub(crate) async fn restore(&mut self) -> Result<(), Fault> {
        let storage = Arc::clone(&self.storage);
        let fault = |error: io::Error| storage.fault.lock().clone().unwrap_or_else(|| Fault::new(error));
        if let Some(reader) = storage.snapshots.latest().map_err(Fault::new)? {
            let Snapshot { meta, snapshot } = open_snapshot(reader).map_err(fault)?;
            if meta.last_log_id.is_some() {
                self.install_snapshot(&meta, snapshot).await.map_err(fault)?;
            }
        }
        let end = storage.log.state().committed.map_or(0, |committed| committed.index + 1);
        loop {
            let next = self.applied.map_or(0, |applied| applied.index + 1);
            if next >= end {
                return Ok(());
            }
            let entries = storage
                .log
                .read(next..end.min(next + REPLAY_ENTRIES_MAX), storage.options.append_bytes_max)
                .map_err(Fault::new)?;
            if entries.first().is_none_or(|first| first.id.index != next) {
                return Err(Fault::new(format!(
                    "entry {next} is committed, but is missing from both the log and the snapshots"
                )));
            }
            let entries =
                entries.into_iter().map(|entry| Ok((types::o_entry(entry).map_err(io::Error::other)?, None)));
            self.apply(futures_util::stream::iter(entries)).await.map_err(fault)?;
            tokio::task::yield_now().await;
        }
    }

    /// Captures the applied state for a stream. `None` if nothing is applied.
    pub(crate) fn capture_snapshot(&mut self, permit: OwnedSemaphorePermit) -> Option<CapturedSnapshot> {
        let last = types::log_id(self.applied.as_ref()?);
        let capture = self.machine.lock().capture();
        Some(CapturedSnapshot::new(capture, last, encode_membership(&self.membership).into(), permit))
    }

    fn builder(&mut self) -> SnapshotBuilder {
        let capture = self.applied.is_some().then(|| self.machine.lock().capture());
        let measures = capture.is_some() && self.storage.space.lending.measures_snapshots.load(Relaxed);
        SnapshotBuilder {
            storage: Arc::clone(&self.storage),
            replication: Arc::clone(&self.replication),
            capture: Mutex::new(capture),
            to_measure: Mutex::new(measures.then(|| self.machine.lock().capture())),
            apply_time: self.storage.replay.lock().total(),
            last: self.applied,
            membership: self.membership.clone(),
        }
    }
}

impl RaftStateMachine<TypeConfig> for MachineStore {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<OLogId>, OStoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        if self.replication.commit_notices.has_eager_follower(|_| true) {
            // Let the commit notice go out first, so that leader and follower apply in parallel.
            yield_to_ready_tasks().await;
        }
        let mut payloads = Payloads::new(entries.size_hint().0);
        let mut entries = entries.fuse();
        let mut is_all_data = true;
        while let Some(first) = entries.next().await {
            let (mut committed, mut responders, mut bytes) = (Vec::new(), Vec::new(), 0);
            let ready = std::iter::from_fn(|| entries.next().now_or_never().flatten());
            for item in std::iter::once(first).chain(ready).take(CHUNK_ENTRIES_MAX) {
                let (entry, responder) =
                    item.map_err(|error| self.storage.fail(Fault::new(error.to_string())))?;
                let entry =
                    payloads.restore(&self.storage, entry).map_err(|fault| self.storage.fail(fault))?;
                if let EntryPayload::Normal(Data(data)) = &entry.payload {
                    bytes += data.len();
                }
                committed.push(self.advance(entry).map_err(|fault| self.storage.fail(fault))?);
                responders.extend(responder);
                if bytes >= self.storage.options.append_bytes_max {
                    break;
                }
            }
            is_all_data &= committed.iter().all(|entry| matches!(entry.payload, Payload::Data(_)));
            let last = committed.last().map(|entry| entry.id);
            self.replication.record_committed(last);
            let started = Instant::now();
            let applied = self.machine.lock().apply(committed);
            applied.map_err(|fault| self.storage.fail(fault))?;
            let took = started.elapsed();
            self.storage.replay.lock().applied(took);
            self.storage.instruments.apply.record(took);
            *self.storage.applied.lock() = last;
            self.storage.backlog.applied.notify_waiters();
            for responder in responders {
                responder.send(());
            }
        }
        // openraft notifies its core next. That is not urgent: the state machine has already woken the clients.
        runtime::defer_wakeup(u8::from(is_all_data));
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Self::SnapshotBuilder> {
        Some(self.builder())
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        self.builder()
    }

    async fn install_snapshot(
        &mut self,
        meta: &OSnapshotMeta,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        let (Some(last), Some(reader)) = (meta.last_log_id, snapshot.0) else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the snapshot to install is empty"));
        };
        // After a restart, a peer may query the commit index before anything but this snapshot is applied.
        self.replication.record_committed(Some(types::log_id(&last)));
        let members = types::members(meta.last_membership.membership());
        let machine = Arc::clone(&self.machine);
        let store = self.storage.snapshots.clone();
        let install = move || {
            adopt(&store, &reader).map_err(Fault::new)?;
            install(&machine, types::log_id(&last), &members, reader)
        };
        let started = Instant::now();
        blocking(self.storage.executor, install).await.map_err(|fault| self.storage.fail(fault))?;
        self.storage.instruments.snapshot_install.record(started.elapsed());
        self.applied = Some(last);
        self.membership = meta.last_membership.clone();
        let mut replay = self.storage.replay.lock();
        let so_far = replay.total();
        replay.covered(so_far, Duration::ZERO);
        drop(replay);
        tracing::info!(%last, "snapshot installed");
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<OSnapshot>, io::Error> {
        let reader = self.storage.snapshots.latest().map_err(io::Error::other)?;
        reader.map(open_snapshot).transpose()
    }
}

/// Converts an entry for the state machine.
fn committed(entry: OEntry) -> Committed {
    let payload = match entry.payload {
        EntryPayload::Blank => Payload::Blank,
        EntryPayload::Normal(Data(bytes)) => Payload::Data(bytes),
        EntryPayload::Membership(membership) => Payload::Members(types::members(&membership)),
    };
    Committed { id: types::log_id(&entry.log_id), payload }
}

/// Yields to the ready tasks. Unlike tokio's `yield_now`, it does not poll the I/O driver.
async fn yield_to_ready_tasks() {
    let mut has_waited = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Bytes per read when a snapshot is copied.
const COPY_BYTES: usize = 1 << 20;

/// Copies the snapshot durably into this node's store, unless it is there already, as one received from a peer is.
fn adopt(store: &SnapshotStore, reader: &SnapshotReader) -> Result<(), quorate_storage::Error> {
    let info = reader.info();
    if store.list().iter().any(|known| known.id == info.id) {
        return Ok(());
    }
    let mut receiver = store.receive(&info.id, info.file_bytes)?;
    while receiver.offset() < info.file_bytes {
        let offset = receiver.offset();
        receiver.write_at(offset, &reader.read_at(offset, COPY_BYTES)?)?;
    }
    receiver.finish().map(drop)
}

fn install(
    machine: &Mutex<dyn StateMachine>,
    last: quorate_storage::LogId,
    members: &Members,
    mut reader: SnapshotReader,
) -> Result<(), Fault> {
    let mut failed = None;
    let mut blocks = std::iter::from_fn(|| match reader.next_block() {
        Ok(block) => block.map(Ok),
        Err(error) => {
            failed = Some(error.to_string());
            Some(Err(Fault::new(error)))
        }
    })
    .fuse();
    machine.lock().install(last, members, &mut blocks)?;
    // The install is incomplete if the state machine ignored a failed read or stopped early.
    let rest = blocks.next().is_some();
    match failed {
        Some(reason) => Err(Fault::new(reason)),
        None if rest => Err(Fault::new("the state machine did not read the whole snapshot")),
        None => Ok(()),
    }
}

/// Converts a snapshot for openraft.
pub(crate) fn open_snapshot(reader: SnapshotReader) -> Result<OSnapshot, io::Error> {
    let meta = meta_of(reader.info())?;
    Ok(Snapshot { meta, snapshot: SnapshotFile(Some(reader)) })
}

fn meta_of(info: &SnapshotInfo) -> Result<OSnapshotMeta, io::Error> {
    let (log_id, members) = membership::decode_stored(&info.manifest.membership).map_err(io::Error::other)?;
    let membership = types::o_membership(&members).map_err(io::Error::other)?;
    Ok(OSnapshotMeta {
        last_log_id: info.manifest.last_log_id.map(types::o_log_id),
        last_membership: OStoredMembership::new(log_id.map(types::o_log_id), membership),
    })
}

/// Writes one capture to the store.
pub(crate) struct SnapshotBuilder {
    storage: Arc<Storage>,
    replication: Arc<Replication>,
    /// The lock only makes it `Sync`, as openraft requires.
    capture: Mutex<Option<Box<dyn Capture>>>,
    /// A second capture of the same state, if the snapshot may not fit.
    to_measure: Mutex<Option<Box<dyn Capture>>>,
    /// Total apply time up to this capture.
    apply_time: Duration,
    last: Option<OLogId>,
    membership: OStoredMembership,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<OSnapshot, io::Error> {
        let Some(capture) = self.capture.lock().take() else { return Ok(empty_snapshot()) };
        let last = self.last.as_ref().map(types::log_id);
        let (membership, to_measure) = (encode_membership(&self.membership), self.to_measure.lock().take());
        let (storage, replication) = (Arc::clone(&self.storage), Arc::clone(&self.replication));
        self.storage.snapshot_stats.lock().is_running = true;
        let durable = wait_until_durable(&storage, &replication, last.map_or(0, |last| last.index));
        if storage.stopped.run_until_cancelled(durable).await.is_none() {
            return Ok(empty_snapshot());
        }
        let started = Instant::now();
        let write = move || {
            let claimed = to_measure.map_or(Ok(()), |capture| claim_space(&storage, capture));
            let written = claimed.and_then(|()| write(&storage, &replication, capture, last, membership));
            written.map_err(|error| {
                let has_lost_files =
                    error.is_missing_file() || missing_file(&storage.log, &storage.snapshots).is_some();
                (error, has_lost_files)
            })
        };
        let written = blocking(self.storage.executor, write).await;
        self.storage.space.lending.snapshot_bytes.store(0, Relaxed);
        {
            let mut stats = self.storage.snapshot_stats.lock();
            stats.is_running = false;
            stats.has_failed = written.is_err();
            stats.written += u64::from(written.is_ok());
        }
        match written {
            Ok((reader, paused)) => {
                let took = started.elapsed();
                self.storage.replay.lock().covered(self.apply_time, took.saturating_sub(paused));
                self.storage.instruments.snapshot_write.record(took);
                open_snapshot(reader)
            }
            // Not a fault: the log still has everything, or else only this process has.
            Err((error, has_lost_files)) if error.kind() == ErrorKind::DiskFull || has_lost_files => {
                if error.kind() == ErrorKind::DiskFull {
                    tracing::warn!(%error, "not enough disk space for a snapshot; free space in data-dir, grow its volume, or run quorate backup and delete data");
                } else {
                    tracing::warn!(%error, "cannot write a snapshot, because files in data-dir were deleted or moved");
                }
                self.storage.snapshot_failed.send_modify(|(count, reason)| {
                    *count += 1;
                    *reason = error.to_string();
                });
                // openraft ignores a snapshot older than its current one.
                Ok(empty_snapshot())
            }
            Err((error, _)) => Err(self.storage.fail(Fault::new(error))),
        }
    }
}

/// Waits until the entries of a snapshot are on a majority of disks, or space is short: on full disks only the snapshot
/// frees the space for them. Such a snapshot survives a crash of all voters, unless its node is absent at an accepted loss.
async fn wait_until_durable(storage: &Storage, replication: &Replication, index: u64) {
    while timeout(SPACE_CHECK_INTERVAL, replication.durability.wait_durable(index)).await.is_err() {
        if storage.space.is_short.load(Relaxed) || storage.log.state().disk_full {
            return;
        }
    }
}

fn encode_membership(stored: &OStoredMembership) -> Vec<u8> {
    membership::encode_stored(
        stored.log_id().as_ref().map(types::log_id),
        &types::members(stored.membership()),
    )
}

/// Measures a snapshot. If it fits, the log stops borrowing the space for it.
fn claim_space(storage: &Storage, mut capture: Box<dyn Capture>) -> Result<(), quorate_storage::Error> {
    let blocks = std::iter::from_fn(|| capture.next_block());
    let bytes = MANIFEST_BYTES + blocks.map(|block| block.len() as u64 + BLOCK_OVERHEAD_BYTES).sum::<u64>();
    storage.snapshots.check_space(bytes)?;
    storage.space.lending.snapshot_bytes.store(bytes, Relaxed);
    storage.space.wake.notify_one();
    Ok(())
}

fn empty_snapshot() -> OSnapshot {
    Snapshot { meta: OSnapshotMeta::default(), snapshot: SnapshotFile(None) }
}

/// Returns the snapshot, and for how long it was paused.
fn write(
    storage: &Storage,
    replication: &Replication,
    mut capture: Box<dyn Capture>,
    last: Option<quorate_storage::LogId>,
    membership: Vec<u8>,
) -> Result<(SnapshotReader, Duration), quorate_storage::Error> {
    let (mut writer, mut pacer) = (storage.snapshots.create()?, Pacer::new(storage));
    while let Some(block) = capture.next_block() {
        writer.write_block(&block)?;
        pacer.pace(&mut writer, &*capture, block.len())?;
    }
    let cluster_time_ms = capture.cluster_time_ms();
    // The capture holds memory that the state machine has since replaced.
    drop(capture);
    let last = if Mutation::SnapshotAhead.is_on() { replication.committed() } else { last };
    let info = writer.finish(last, membership.into(), cluster_time_ms)?;
    let reader = storage.snapshots.open_snapshot(&info.id)?;
    storage.snapshots.delete_older(storage.options.snapshots_kept)?;
    tracing::info!(id = %info.id, bytes = info.file_bytes, "snapshot written");
    Ok((reader, pacer.paused))
}
