//! Snapshot transfer (InstallSnapshot): begin, chunks from the receiver's offset, end.
//!
//! The file is sent verbatim, so an interrupted transfer can resume, even from another leader that has the same
//! snapshot. Each chunk is covered by its frame's checksum, and the file has its own.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use openraft::{
    async_runtime::WatchReceiver as _,
    errors::{NetworkError, StreamingError, Unreachable},
    raft::SnapshotResponse,
};
use quorate_storage::{Executor, NodeId, SnapshotId, SnapshotReader, SnapshotReceiver};
use tokio::{
    sync::{Mutex, RwLock},
    time::{Instant, sleep_until},
};

use super::{
    Consensus, blocking,
    completions::Delivered,
    machine::{self, OSnapshot},
    network::{Client, rpc_error},
};
use crate::{
    CallError, Channel,
    transport::{Link, RequestError, ServiceError},
    types::{self, OVote, TypeConfig},
    wire::message::{self, BeginResponse, SnapshotBegin},
};

type Sent = Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>>;

fn streaming(error: CallError) -> StreamingError<TypeConfig> {
    rpc_error(error).into()
}

fn unreadable(error: impl std::fmt::Display) -> StreamingError<TypeConfig> {
    StreamingError::Unreachable(Unreachable::from_string(error))
}

/// Sends a snapshot to the client's peer.
pub(super) async fn send(client: &Client, vote: OVote, snapshot: OSnapshot) -> Sent {
    let Some(reader) = snapshot.snapshot.0 else {
        return Err(unreadable("there is no snapshot to send"));
    };
    let options = &client.network.options;
    let info = reader.info();
    let begin = SnapshotBegin {
        vote,
        last: snapshot.meta.last_log_id,
        total_bytes: info.file_bytes,
        name: info.id.as_str().to_owned(),
    };
    let total_bytes = info.file_bytes;
    let link = client.network.transport.link(client.target, Channel::Snapshot).await.map_err(streaming)?;
    let call = |kind, body: Vec<Bytes>, timeout| {
        let link: Link = link.clone();
        async move { link.call(kind, body, timeout).await.map_err(streaming) }
    };
    let response =
        call(message::SNAPSHOT_BEGIN, vec![message::encode_begin(&begin)], options.snapshot_chunk_timeout)
            .await?;
    let response = message::decode_begin_response(response).map_err(unreadable)?;
    let Some(mut offset) = response.offset else { return Ok(SnapshotResponse::new(response.vote)) };
    tracing::info!(target = %client.target, snapshot = begin.name, total_bytes, offset, "sending a snapshot");

    let mut throttle = Throttle::new(options.snapshot_bytes_per_second);
    let reader = Arc::new(reader);
    while offset < total_bytes {
        let chunk =
            read(client.network.storage.executor, &reader, offset, options.snapshot_chunk_bytes).await?;
        throttle.wait(chunk.len() as u64).await;
        let body = vec![message::encode_offset(offset), chunk];
        let response = call(message::SNAPSHOT_CHUNK, body, options.snapshot_chunk_timeout).await?;
        let (next, _) = message::decode_offset(response).map_err(unreadable)?;
        if next <= offset {
            return Err(unreadable(format!("the peer did not accept the snapshot beyond byte {offset}")));
        }
        offset = next;
    }
    // The install can take minutes, and a snapshot that is deleted meanwhile must free its disk space.
    drop(reader);
    let end = vec![message::encode_plain_vote(&vote)];
    let response = call(message::SNAPSHOT_END, end, options.snapshot_install_timeout).await?;
    let vote = message::decode_plain_vote(response).map_err(unreadable)?;
    Ok(SnapshotResponse::new(vote))
}

async fn read(
    executor: Executor,
    reader: &Arc<SnapshotReader>,
    offset: u64,
    bytes: usize,
) -> Result<Bytes, StreamingError<TypeConfig>> {
    let reader = Arc::clone(reader);
    let chunk = blocking(executor, move || reader.read_at(offset, bytes)).await.map_err(unreadable)?;
    if chunk.is_empty() {
        return Err(StreamingError::Network(NetworkError::from_string(
            "the snapshot is shorter than its declared size",
        )));
    }
    Ok(chunk)
}

/// Limits the average transfer rate.
struct Throttle {
    bytes_per_second: u64,
    since: Instant,
    bytes: u64,
}

impl Throttle {
    fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, since: Instant::now(), bytes: 0 }
    }

    async fn wait(&mut self, bytes: u64) {
        if self.bytes_per_second > 0 {
            let due = Duration::from_secs_f64(self.bytes as f64 / self.bytes_per_second as f64);
            sleep_until(self.since + due).await;
            self.bytes += bytes;
        }
    }
}

/// A transfer is abandoned when its sender has sent nothing for this long.
const SENDER_TIMEOUT: Duration = Duration::from_secs(60);

/// The snapshot that is being received. One at a time: a new begin replaces an older transfer.
#[derive(Default)]
pub(crate) struct Inbound {
    current: Mutex<Option<Current>>,
    /// Held for reading during each step of a transfer.
    steps: RwLock<()>,
    progress: parking_lot::Mutex<Progress>,
}

struct Current {
    from: NodeId,
    receiver: SnapshotReceiver,
}

struct Progress {
    /// Index of the last entry in the snapshot.
    last: u64,
    total_bytes: u64,
    received_bytes: u64,
    /// When the sender was last active; `None` if no partial snapshot is on disk or expected.
    active: Option<Instant>,
}

impl Default for Progress {
    /// An earlier process may have left a partial snapshot.
    fn default() -> Self {
        Self { last: u64::MAX, total_bytes: 0, received_bytes: 0, active: Some(Instant::now()) }
    }
}

impl Progress {
    fn is_obsolete(&self, applied: Option<u64>) -> bool {
        self.active.is_some_and(|active| applied >= Some(self.last) || active.elapsed() >= SENDER_TIMEOUT)
    }
}

impl Inbound {
    /// Disk space that the rest of the snapshot needs.
    pub(crate) fn missing_bytes(&self, applied: Option<u64>) -> u64 {
        let progress = self.progress.lock();
        let is_expected = progress.active.is_some() && !progress.is_obsolete(applied);
        if is_expected { progress.total_bytes.saturating_sub(progress.received_bytes) } else { 0 }
    }

    /// Ends a transfer that is no longer needed or has lost its sender. True if its part is to be deleted.
    pub(crate) fn abandon(&self, applied: Option<u64>) -> bool {
        let (Ok(_idle), Ok(mut current)) = (self.steps.try_write(), self.current.try_lock()) else {
            return false;
        };
        let mut progress = self.progress.lock();
        let is_obsolete = progress.is_obsolete(applied);
        if is_obsolete {
            (*current, progress.active) = (None, None);
        }
        is_obsolete
    }

    fn received(&self, bytes: u64) {
        let mut progress = self.progress.lock();
        (progress.received_bytes, progress.active) = (bytes, Some(Instant::now()));
    }
}

/// Handles one message of an incoming transfer.
pub(super) async fn receive(
    raft: &Consensus,
    from: NodeId,
    kind: u8,
    body: Bytes,
) -> Result<Bytes, ServiceError> {
    let delivered = raft.replication.completions.deliver_eagerly();
    let inbound = &raft.storage.space.inbound;
    let _guard = inbound.steps.read().await;
    match kind {
        message::SNAPSHOT_BEGIN => inbound.begin(raft, from, body).await,
        message::SNAPSHOT_CHUNK => inbound.chunk(raft.storage.executor, from, body).await,
        message::SNAPSHOT_END => inbound.end(raft, delivered, from, body).await,
        _ => Err(RequestError::UnknownSnapshotKind(kind).into()),
    }
}

impl Inbound {
    async fn begin(&self, raft: &Consensus, from: NodeId, body: Bytes) -> Result<Bytes, ServiceError> {
        let begin = message::decode_begin(body)?;
        let mut current = self.current.lock().await;
        *current = None;
        let mine = raft.metrics().borrow_watched().snapshot;
        let log = raft.storage.log.state();
        let vote = types::o_vote(log.vote.unwrap_or_default());
        if begin.last.is_none() || mine.map(|id| id.index) >= begin.last.map(|id| id.index) {
            return Ok(message::encode_begin_response(&BeginResponse { vote, offset: None }));
        }
        // The entries of the snapshot may be waiting for the disk. openraft would then ignore it, and respond only once
        // they are written. On a full disk that would block the next snapshot, which can replace them.
        let last = begin.last.as_ref().map(types::log_id);
        if log.durable < last && last.is_some_and(|last| raft.storage.has_entry(last)) {
            return Err(RequestError::UnwrittenEntries.into());
        }
        let id = SnapshotId::parse(&begin.name)?;
        // The policy task frees the space for it. If that takes a moment, the leader's next attempt succeeds.
        let (last, active) = (last.map_or(0, |id| id.index), Some(Instant::now()));
        *self.progress.lock() = Progress { last, total_bytes: begin.total_bytes, received_bytes: 0, active };
        raft.storage.space.wake.notify_one();
        let store = raft.storage.snapshots.clone();
        let open = move || store.receive(&id, begin.total_bytes);
        let receiver = blocking(raft.storage.executor, open).await?;
        let offset = receiver.offset();
        self.received(offset);
        tracing::info!(%from, snapshot = begin.name, offset, total_bytes = begin.total_bytes, "receiving a snapshot");
        *current = Some(Current { from, receiver });
        Ok(message::encode_begin_response(&BeginResponse { vote, offset: Some(offset) }))
    }

    async fn take(&self, from: NodeId) -> Result<SnapshotReceiver, RequestError> {
        let mut current = self.current.lock().await;
        match current.take() {
            Some(taken) if taken.from == from => Ok(taken.receiver),
            other => {
                *current = other;
                Err(RequestError::NoTransfer)
            }
        }
    }

    async fn chunk(&self, executor: Executor, from: NodeId, body: Bytes) -> Result<Bytes, ServiceError> {
        let (offset, bytes) = message::decode_offset(body)?;
        let mut receiver = self.take(from).await?;
        let write = move || {
            let next = receiver.write_at(offset, &bytes);
            (receiver, next)
        };
        let (receiver, next) = blocking(executor, write).await;
        self.received(receiver.offset());
        let mut current = self.current.lock().await;
        if current.is_none() {
            *current = Some(Current { from, receiver });
        }
        Ok(message::encode_offset(next?))
    }

    async fn end(
        &self,
        raft: &Consensus,
        delivered: Delivered,
        from: NodeId,
        body: Bytes,
    ) -> Result<Bytes, ServiceError> {
        let vote = message::decode_plain_vote(body)?;
        let receiver = self.take(from).await?;
        let store = raft.storage.snapshots.clone();
        let finish = move || {
            let info = receiver.finish()?;
            store.open_snapshot(&info.id)
        };
        let reader = blocking(raft.storage.executor, finish).await?;
        let snapshot = machine::open_snapshot(reader)?;
        let response = raft.install_full_snapshot(delivered, vote, snapshot).await?;
        let (store, kept) = (raft.storage.snapshots.clone(), raft.options.snapshots_kept);
        if let Err(error) = blocking(raft.storage.executor, move || store.delete_older(kept)).await {
            tracing::warn!(%error, "cannot remove old snapshots");
        }
        Ok(message::encode_plain_vote(&response.vote))
    }
}
