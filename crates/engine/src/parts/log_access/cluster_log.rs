//! Access to the snapshots and the committed log of the whole cluster, through any one node.
//!
//! A committed entry is the same on every node, and a snapshot's id includes its checksums. So a request names no node:
//! the node that receives it replies from its own files, or else relays it over the peer port. That makes downloads work
//! through a load balancer, and lets a replay reach as far back as any node does.
//!
//! Called by: the admin API. A member that is down counts as having nothing.

mod entries;
mod relayed_files;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_raft::{Channel, NodeId, Peer};
use quorate_settings::ClusterId;
use serde::{Deserialize, Serialize};

pub use self::entries::{MalformedEntries, decode_entries, encode_entries};
pub(crate) use self::relayed_files::RelayedFiles;
use super::LogAccess;
use super::backup::BackupFile;
use crate::membership::admin::{Backup, Refusal, RefusalKind};
use crate::membership::rules::{reject, unavailable};
use crate::replication::peers::{LOG_QUERY, Peers, decode_u64, json, parse};

/// The size of one read of the log, unless its first entry is larger.
const ENTRIES_BYTES_MAX: usize = 4 << 20;
/// The size of one read of a snapshot.
const CHUNK_BYTES_MAX: usize = 1 << 20;
/// How long a peer may take to read from its disk.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a peer may take to reply from memory, and an unresponsive peer to reply at all.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// The first byte of a peer's response.
const DATA: u8 = 0;
const REJECTED: u8 = 1;

/// The committed entries that can be read, and the snapshots from which they continue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct LogRange {
    /// The cluster's id in hexadecimal.
    #[cfg_attr(feature = "openapi", schema(required))]
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub cluster: ClusterId,
    /// The first entry. From 0, a replay needs no snapshot. It is `last + 1` if only a snapshot is left.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub first: u64,
    /// The index of the last entry. It includes every write that was acknowledged before the request.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub last: u64,
    /// The current cluster time, in milliseconds since the Unix epoch.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub time_ms: u64,
    /// The snapshots from which the log continues, oldest first. `GET /v1/backups/{id}` serves them.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub snapshots: Vec<Backup>,
}

impl LogRange {
    /// Extends the range backwards with those of other nodes, and keeps one snapshot for each usable index.
    fn extend(mut self, mut others: Vec<LogRange>) -> LogRange {
        others.sort_by_key(|other| std::cmp::Reverse(other.last));
        for other in others {
            if other.last.saturating_add(1) >= self.first {
                self.first = self.first.min(other.first);
            }
            self.snapshots.extend(other.snapshots);
        }
        let usable = self.first.saturating_sub(1)..=self.last;
        self.snapshots.retain(|snapshot| usable.contains(&snapshot.index));
        // The sort is stable, so this node's own snapshot is preferred.
        self.snapshots.sort_by_key(|snapshot| snapshot.index);
        self.snapshots.dedup_by_key(|snapshot| snapshot.index);
        self
    }
}

/// A request to a peer.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "query")]
enum Query {
    /// Its own [`LogRange`], as JSON.
    Range,
    /// Encoded entries.
    Entries { from: u64 },
    /// A snapshot's length, as a `u64`.
    Open { id: String },
    /// A chunk of a snapshot.
    Read { id: String, offset: u64 },
}

/// An open snapshot file of this node or of another.
pub struct SnapshotFile {
    bytes: u64,
    location: Location,
}

enum Location {
    Local(Arc<BackupFile>),
    Remote { peers: Peers, peer: NodeId, id: String },
}

impl SnapshotFile {
    /// Returns the file's length.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Reads a chunk at an offset. It is empty at the end of the file.
    ///
    /// # Errors
    /// The disk fails, or the other node is no longer reachable.
    pub async fn read_at(&self, offset: u64) -> Result<Bytes, Refusal> {
        match &self.location {
            _ if offset >= self.bytes => Ok(Bytes::new()),
            Location::Local(file) => read_chunk(Arc::clone(file), offset).await,
            Location::Remote { peers, peer, id } => {
                query_peer(peers, *peer, &Query::Read { id: id.clone(), offset }).await
            }
        }
    }
}

impl LogAccess {
    pub(crate) async fn log_range(&self) -> Result<LogRange, Refusal> {
        self.sync_applied().await?;
        let own = self.own_log_range()?;
        let others =
            self.other_members().into_iter().map(|peer| query_peer(&self.peers, peer, &Query::Range));
        let others = join_all(others).await.into_iter().filter_map(|range| parse(&range.ok()?).ok());
        Ok(own.extend(others.collect()))
    }

    pub(crate) async fn log_entries(self: &Arc<Self>, from: u64) -> Result<Bytes, Refusal> {
        if from >= self.retained()?.entries.end {
            self.sync_applied().await?;
        }
        match self.own_log_entries(from).await {
            Err(refusal) if refusal.kind == RefusalKind::NotFound => {
                let missing = format!("entry {from} is no longer in the log of any reachable node");
                Ok(self.query_any_peer(&Query::Entries { from }, missing).await?.1)
            }
            result => result,
        }
    }

    pub(crate) async fn find_snapshot(&self, id: String) -> Result<SnapshotFile, Refusal> {
        match self.open_backup(&id) {
            Ok(file) => Ok(SnapshotFile { bytes: file.bytes(), location: Location::Local(Arc::new(file)) }),
            Err(refusal) if refusal.kind == RefusalKind::NotFound => {
                let missing =
                    format!("no reachable node has the snapshot {id:?}; nodes delete older snapshots");
                let (peer, bytes) = self.query_any_peer(&Query::Open { id: id.clone() }, missing).await?;
                let bytes = decode_u64(&bytes).ok_or_else(|| malformed(peer))?;
                Ok(SnapshotFile { bytes, location: Location::Remote { peers: self.peers.clone(), peer, id } })
            }
            Err(refusal) => Err(refusal),
        }
    }

    fn own_log_range(&self) -> Result<LogRange, Refusal> {
        let retained = self.retained()?;
        let now_ms = self.replication.get().map_or(0, |replication| replication.time_ms());
        let snapshots = retained.snapshots.into_iter().map(|snapshot| Backup {
            id: snapshot.id,
            index: snapshot.index,
            time_ms: snapshot.time_ms.max(0) as u64,
            bytes: snapshot.bytes,
        });
        Ok(LogRange {
            cluster: retained.cluster,
            first: retained.entries.start,
            last: retained.entries.end.saturating_sub(1),
            time_ms: now_ms.max(retained.time_ms).max(0) as u64,
            snapshots: snapshots.collect(),
        })
    }

    async fn own_log_entries(self: &Arc<Self>, from: u64) -> Result<Bytes, Refusal> {
        let this = self.clone();
        blocking(move || Ok(encode_entries(&this.read_log(from..u64::MAX, ENTRIES_BYTES_MAX)?).into())).await
    }

    /// Returns the other members, responsive ones first.
    fn other_members(&self) -> Vec<NodeId> {
        let Some(replication) = self.replication.get() else { return Vec::new() };
        let mut members: Vec<_> = replication.raft().members().nodes.into_keys().collect();
        members.retain(|member| *member != replication.identity().node);
        members.sort_by_key(|member| !self.peers.is_alive(*member));
        members
    }

    /// Returns the first peer that has data for a query, and the data.
    async fn query_any_peer(&self, query: &Query, missing: String) -> Result<(NodeId, Bytes), Refusal> {
        let mut failure = reject(RefusalKind::NotFound, missing);
        for peer in self.other_members() {
            match query_peer(&self.peers, peer, query).await {
                Ok(data) if !data.is_empty() => return Ok((peer, data)),
                // A retry may succeed, so do not report the data as gone.
                Err(refusal) if refusal.kind != RefusalKind::NotFound && self.peers.is_alive(peer) => {
                    failure = refusal;
                }
                Ok(_) | Err(_) => {}
            }
        }
        Err(failure)
    }

    /// Replies to a peer's query from this node's own files.
    pub(crate) async fn serve(self: &Arc<Self>, from: Peer, body: &[u8]) -> Bytes {
        match self.reply(from, body).await {
            Ok(data) => [&[DATA][..], &data[..]].concat().into(),
            Err(refusal) => [&[REJECTED][..], &json(&refusal)[..]].concat().into(),
        }
    }

    async fn reply(self: &Arc<Self>, from: Peer, body: &[u8]) -> Result<Bytes, Refusal> {
        // The admin channel is also open to nodes that have yet to join.
        let is_ours = from.identity.cluster == self.peers.transport().identity().cluster;
        if !is_ours || !self.other_members().contains(&from.identity.node) {
            return Err(unavailable("only members of the cluster can read its log"));
        }
        let query = parse(body).map_err(|_| reject(RefusalKind::NotFound, "unknown log query"))?;
        match query {
            Query::Range => Ok(json(&self.own_log_range()?)),
            Query::Entries { from } => self.own_log_entries(from).await,
            Query::Open { id } => Ok(Bytes::copy_from_slice(&self.open_relayed(id)?.bytes().to_le_bytes())),
            Query::Read { id, offset } => read_chunk(self.open_relayed(id)?, offset).await,
        }
    }
}

async fn query_peer(peers: &Peers, peer: NodeId, query: &Query) -> Result<Bytes, Refusal> {
    let may_read = !matches!(query, Query::Range) && peers.is_alive(peer);
    let timeout = if may_read { READ_TIMEOUT } else { QUERY_TIMEOUT };
    let response = peers.transport().call(peer, Channel::Admin, LOG_QUERY, json(query), timeout).await;
    let response = response.map_err(|error| {
        reject(RefusalKind::Unavailable, format!("cannot read from node {peer}: {error}"))
    })?;
    match response.split_first() {
        Some((&DATA, _)) => Ok(response.slice(1..)),
        Some((&REJECTED, refusal)) => Err(parse(refusal).unwrap_or_else(|_| malformed(peer))),
        _ => Err(malformed(peer)),
    }
}

async fn read_chunk(file: Arc<BackupFile>, offset: u64) -> Result<Bytes, Refusal> {
    let failed = |error| reject(RefusalKind::Internal, format!("cannot read the snapshot: {error}"));
    blocking(move || file.read_at(offset, CHUNK_BYTES_MAX).map_err(failed)).await
}

async fn blocking(read: impl FnOnce() -> Result<Bytes, Refusal> + Send + 'static) -> Result<Bytes, Refusal> {
    let stopping = |_| Err(unavailable("the node is stopping"));
    tokio::task::spawn_blocking(read).await.unwrap_or_else(stopping)
}

fn malformed(peer: NodeId) -> Refusal {
    reject(RefusalKind::Internal, format!("the response of node {peer} is malformed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(first: u64, last: u64, snapshots: &[u64]) -> LogRange {
        let snapshot = |&index: &u64| Backup { id: format!("{first}"), index, time_ms: 0, bytes: 0 };
        LogRange { first, last, snapshots: snapshots.iter().map(snapshot).collect(), ..LogRange::default() }
    }

    #[test]
    fn other_nodes_extend_the_range_backwards_without_a_gap() {
        let others = vec![range(0, 8, &[5]), range(10, 29, &[7, 9]), range(30, 105, &[60, 103])];
        let merged = range(50, 100, &[60]).extend(others);
        assert_eq!((merged.first, merged.last), (10, 100), "entry 9 is in no log");
        let snapshots: Vec<_> = merged.snapshots.iter().map(|found| (found.index, &*found.id)).collect();
        assert_eq!(snapshots, [(9, "10"), (60, "50")]);
    }
}
