//! Whose the streams are: of replicas that are sent them, and of those whose connections broke and that may come back.
//!
//! For: `PSYNC` with an id. Leaves to others: the streams themselves (`stream`).
//! Invariants: at most [`AWAY_MAX`] streams wait for their replicas, each as long as `repl-backlog-ttl` says; a stream
//! is sent to one connection at a time, and only a connection of the same server takes it from another.
//! Called by: feeds, and connections that ask for a stream.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::replica::Replica;
use super::stream::Stream;
use crate::clients::registry::ConnectedClient;

/// Streams that wait for their replicas.
const DETACHED_MAX: usize = 16;
/// How long a connection that is told to end may take to leave its stream to the next one.
const DETACH_TIMEOUT: Duration = Duration::from_secs(5);

/// The streams of a node.
#[derive(Debug, Default)]
pub(crate) struct StreamTable {
    streams: Mutex<BTreeMap<String, StreamState>>,
    /// Someone has left.
    detached: Notify,
    /// How replicas began.
    pub(crate) syncs: SyncCounts,
}

/// How often replicas began in either way.
#[derive(Debug, Default)]
pub(crate) struct SyncCounts {
    /// With a copy.
    pub(crate) full: AtomicU64,
    /// Where they were.
    pub(crate) partial_ok: AtomicU64,
    /// With a copy, having asked to go on.
    pub(crate) partial_err: AtomicU64,
}

#[derive(Debug)]
enum StreamState {
    Attached { client: Arc<ConnectedClient>, replica: Arc<Replica> },
    Detached { stream: Box<Stream>, since: Instant },
}

impl StreamTable {
    /// The replicas that are sent streams, in the order of their connections.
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

    /// A connection is sent a stream from here on.
    pub(crate) fn attach(&self, stream: &Stream, client: &Arc<ConnectedClient>, replica: &Arc<Replica>) {
        let state = StreamState::Attached { client: Arc::clone(client), replica: Arc::clone(replica) };
        self.streams.lock().insert(stream.id.clone(), state);
    }

    /// A connection is gone whose replica has to begin anew.
    pub(crate) fn remove(&self, id: &str) {
        self.streams.lock().remove(id);
        self.detached.notify_waiters();
    }

    /// A connection is gone whose replica may come back; since when that is.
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

    /// Forgets a stream, if its replica has been away ever since.
    pub(crate) fn expire(&self, id: &str, detached_at: Instant) {
        let mut streams = self.streams.lock();
        if matches!(streams.get(id), Some(StreamState::Detached { since, .. }) if *since == detached_at) {
            streams.remove(id);
        }
    }

    /// The stream of that id, if it is there and nobody else has it.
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
                            // Its last connection has broken, and we have not noticed.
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
    async fn a_stream_goes_from_one_connection_of_a_replica_to_the_next() {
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
    fn a_stream_waits_for_its_replica_but_not_for_ever() {
        let replicas = Arc::<RedisReplicas>::default();
        let table = StreamTable::default();
        let first = stream(&replicas);
        let id = first.id.clone();
        let left = table.detach(first);
        table.expire(&id, left + Duration::from_secs(1));
        assert!(replicas.has_subscribers(), "it has come and gone since");
        table.expire(&id, left);
        assert!(!replicas.has_subscribers());
        for _ in 0..2 * DETACHED_MAX {
            table.detach(stream(&replicas));
        }
        assert_eq!(table.streams.lock().len(), DETACHED_MAX);
    }
}
