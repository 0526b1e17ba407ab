//! The replication streams of a node by id: those in use, and those kept for a partial resync.
//!
//! At most [`DETACHED_MAX`] streams are kept, each for `repl-backlog-ttl`. A stream is attached to one connection at a
//! time, and only a new connection of the same replica can take it over.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::replica::Replica;
use super::stream::Stream;
use crate::clients::registry::ConnectedClient;

/// The most streams that are kept for disconnected replicas.
const DETACHED_MAX: usize = 16;
/// How long to wait for a killed connection to release its stream.
const DETACH_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct StreamTable {
    streams: Mutex<BTreeMap<String, StreamState>>,
    /// Signals that a connection has released its stream.
    detached: Notify,
    pub(crate) syncs: SyncCounts,
}

/// The `sync_*` counters of `INFO`.
#[derive(Debug, Default)]
pub(crate) struct SyncCounts {
    pub(crate) full: AtomicU64,
    pub(crate) partial_ok: AtomicU64,
    pub(crate) partial_err: AtomicU64,
}

#[derive(Debug)]
enum StreamState {
    Attached { client: Arc<ConnectedClient>, replica: Arc<Replica> },
    Detached { stream: Box<Stream>, since: Instant },
}

impl StreamTable {
    /// Returns the connected replicas, ordered by client id.
    pub(crate) fn replicas(&self) -> Vec<Arc<Replica>> {
        let streams = self.streams.lock();
        let mut attached: Vec<_> = streams
            .values()
            .filter_map(|place| match place {
                StreamState::Attached { client, replica } => Some((client.id, replica)),
                StreamState::Detached { .. } => None,
            })
            .collect();
        attached.sort_unstable_by_key(|(id, _)| *id);
        attached.into_iter().map(|(_, replica)| Arc::clone(replica)).collect()
    }

    pub(crate) fn attach(&self, stream: &Stream, client: &Arc<ConnectedClient>, replica: &Arc<Replica>) {
        let state = StreamState::Attached { client: Arc::clone(client), replica: Arc::clone(replica) };
        self.streams.lock().insert(stream.id.clone(), state);
    }

    /// Removes the stream of a replica that will need a full resync.
    pub(crate) fn remove(&self, id: &str) {
        self.streams.lock().remove(id);
        self.detached.notify_waiters();
    }

    /// Keeps the stream of a disconnected replica for a partial resync. Returns the time to pass to `expire`.
    pub(crate) fn detach(&self, stream: Stream) -> Instant {
        let since = Instant::now();
        let mut streams = self.streams.lock();
        streams.insert(stream.id.clone(), StreamState::Detached { stream: Box::new(stream), since });
        let detached_since = |place: &StreamState| match place {
            StreamState::Detached { since, .. } => Some(*since),
            StreamState::Attached { .. } => None,
        };
        if streams.values().filter(|place| detached_since(place).is_some()).count() > DETACHED_MAX {
            let longest =
                streams.iter().filter_map(|(id, place)| Some((detached_since(place)?, id.clone()))).min();
            longest.map(|(_, id)| streams.remove(&id));
        }
        drop(streams);
        self.detached.notify_waiters();
        since
    }

    /// Removes all detached streams, to free their memory. Their replicas will need a full resync.
    pub(crate) fn remove_detached(&self) {
        self.streams.lock().retain(|_, place| matches!(place, StreamState::Attached { .. }));
    }

    /// Disconnects the replicas whose feeds hold a capture. Returns whether there were any.
    pub(crate) fn disconnect_capture_holders(&self) -> bool {
        let mut any = false;
        for place in self.streams.lock().values() {
            if let StreamState::Attached { client, replica } = place
                && replica.holds_capture.load(Relaxed)
                && !client.is_killed()
            {
                tracing::warn!(replica = %client.origin.addr, "disconnecting a replica: its sync holds old values, and the node is at its memory limit");
                client.kill();
                any = true;
            }
        }
        any
    }

    /// Removes a stream if it has stayed detached since `detached_at`.
    pub(crate) fn expire(&self, id: &str, detached_at: Instant) {
        let mut streams = self.streams.lock();
        if matches!(streams.get(id), Some(StreamState::Detached { since, .. }) if *since == detached_at) {
            streams.remove(id);
        }
    }

    /// Takes the stream with this id, unless it is unknown or attached to another replica.
    pub(crate) async fn claim(&self, id: &str, replica: &Replica) -> Option<Stream> {
        let deadline = Instant::now() + DETACH_TIMEOUT;
        loop {
            let detached = self.detached.notified();
            {
                let mut streams = self.streams.lock();
                match streams.remove(id)? {
                    StreamState::Detached { stream, .. } => return Some(*stream),
                    StreamState::Attached { client, replica: known } => {
                        let is_same = known.is_same(replica);
                        if is_same {
                            // The replica's previous connection broke unnoticed.
                            client.kill();
                        }
                        streams.insert(id.to_owned(), StreamState::Attached { client, replica: known });
                        if !is_same {
                            return None;
                        }
                    }
                }
            }
            timeout_at(deadline, detached).await.ok()?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::RedisReplicas;
    use super::*;
    use crate::clients::registry::{ClientOrigin, ClientRegistry};

    fn stream(replicas: &Arc<RedisReplicas>) -> Stream {
        Stream::new(replicas.subscribe(), Default::default())
    }

    #[tokio::test]
    async fn a_replication_stream_survives_a_reconnect() {
        let replicas = Arc::<RedisReplicas>::default();
        let (table, registry) = (StreamTable::default(), Arc::<ClientRegistry>::default());
        let client = registry.register(ClientOrigin::default()).handle();
        let replica = Arc::new(Replica::new("a".to_owned(), 1));
        let stream = stream(&replicas);
        let id = stream.id.clone();
        table.attach(&stream, &client, &replica);
        assert_eq!(table.replicas().len(), 1);
        // Another server has a copy of the first one's data.
        assert!(table.claim(&id, &Replica::new("b".to_owned(), 1)).await.is_none());
        assert!(!client.is_killed());
        let again = Replica::new("a".to_owned(), 1);
        let (claimed, ()) = tokio::join!(table.claim(&id, &again), async {
            client.killed().await;
            table.detach(stream);
        });
        assert_eq!(claimed.expect("it was left to it").id, id);
        assert!(table.claim(&id, &again).await.is_none(), "it has it");
        assert!(table.replicas().is_empty());
    }

    #[test]
    fn a_detached_replication_stream_expires() {
        let replicas = Arc::<RedisReplicas>::default();
        let table = StreamTable::default();
        let first = stream(&replicas);
        let id = first.id.clone();
        let left = table.detach(first);
        table.expire(&id, left + Duration::from_secs(1));
        assert!(replicas.has_subscribers(), "the stream was detached at another time");
        table.expire(&id, left);
        assert!(!replicas.has_subscribers());
        for _ in 0..2 * DETACHED_MAX {
            table.detach(stream(&replicas));
        }
        assert_eq!(table.streams.lock().len(), DETACHED_MAX);
    }
}
