//! Tracks how far other nodes have fsynced the log, for `WAIT` and `WAITAOF`.
//!
//! Invariants: at most one long-polling RPC per node is in flight, however many clients wait, and none while no client
//! waits. It queries the lowest awaited index, so no client waits for another's. A node's known index never decreases.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_raft::NodeId;
use tokio::sync::watch;

const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The durable index of each other node.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    nodes: Mutex<BTreeMap<NodeId, Arc<PeerProgress>>>,
}

/// One node's durable index, and the indexes that clients wait for.
#[derive(Debug, Default)]
struct PeerProgress {
    durable: watch::Sender<u64>,
    wanted: Mutex<Wanted>,
}

#[derive(Debug, Default)]
struct Wanted {
    /// The number of waiting clients per index.
    indexes: BTreeMap<u64, usize>,
    /// A task is polling the node.
    is_polling: bool,
}

/// A client's registration for an index. Dropping it unregisters the client.
struct WaitGuard {
    follower: Arc<PeerProgress>,
    index: u64,
}

impl Drop for WaitGuard {
    fn drop(&mut self) {
        let mut wanted = self.follower.wanted.lock();
        if let Some(count) = wanted.indexes.get_mut(&self.index) {
            *count -= 1;
            if *count == 0 {
                wanted.indexes.remove(&self.index);
            }
        }
    }
}

impl Progress {
    /// The last entry that a node is known to have on its disk.
    pub(crate) fn durable(&self, node: NodeId) -> u64 {
        self.nodes.lock().get(&node).map_or(0, |follower| *follower.durable.borrow())
    }

    /// Waits until a node has fsynced `index`. `spawn` starts the task that polls the node with `query`, which returns
    /// the node's durable index, or a lower one after a timeout.
    pub(crate) async fn wait_durable<A, F>(
        &self,
        node: NodeId,
        index: u64,
        query: A,
        spawn: impl FnOnce(futures_util::future::BoxFuture<'static, ()>),
    ) where
        A: Fn(u64) -> F + Send + Sync + 'static,
        F: Future<Output = Option<u64>> + Send + 'static,
    {
        let follower = Arc::clone(self.nodes.lock().entry(node).or_default());
        if *follower.durable.borrow() >= index {
            return;
        }
        let mut durable = follower.durable.subscribe();
        let _guard = follower.register(index, |follower| spawn(Box::pin(follower.poll(query))));
        // The sender lives in the follower, which `_waiting` holds.
        let _ = durable.wait_for(|durable| *durable >= index).await;
    }

    /// Forgets nodes that are no longer members.
    pub(crate) fn retain(&self, is_member: impl Fn(NodeId) -> bool) {
        self.nodes.lock().retain(|node, _| is_member(*node));
    }
}

impl PeerProgress {
    fn register(self: &Arc<PeerProgress>, index: u64, start: impl FnOnce(Arc<PeerProgress>)) -> WaitGuard {
        let mut wanted = self.wanted.lock();
        *wanted.indexes.entry(index).or_default() += 1;
        let starts = !std::mem::replace(&mut wanted.is_polling, true);
        drop(wanted);
        if starts {
            start(Arc::clone(self));
        }
        WaitGuard { follower: Arc::clone(self), index }
    }

    /// Polls the node until no client waits for it.
    async fn poll<A, F>(self: Arc<PeerProgress>, query: A)
    where
        A: Fn(u64) -> F + Send + Sync + 'static,
        F: Future<Output = Option<u64>> + Send + 'static,
    {
        while let Some(index) = self.next() {
            match query(index).await {
                Some(reached) => {
                    self.durable.send_if_modified(|durable| {
                        let is_news = reached > *durable;
                        *durable = reached.max(*durable);
                        is_news
                    });
                }
                None => tokio::time::sleep(RETRY_BACKOFF).await,
            }
        }
    }

    /// Returns the lowest awaited index. With none, polling ends.
    fn next(&self) -> Option<u64> {
        let mut wanted = self.wanted.lock();
        let behind = Bound::Excluded(*self.durable.borrow());
        let next = wanted.indexes.range((behind, Bound::Unbounded)).next().map(|(index, _)| *index);
        wanted.is_polling = next.is_some();
        next
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    use futures_util::FutureExt;
    use tokio::sync::mpsc;

    use super::*;

    const NODE: NodeId = NodeId(2);

    /// A node whose responses the test supplies.
    struct FakePeer {
        queries: mpsc::UnboundedSender<(u64, tokio::sync::oneshot::Sender<Option<u64>>)>,
        tasks: AtomicUsize,
    }

    impl FakePeer {
        async fn reached(self: &Arc<FakePeer>, progress: &Progress, index: u64) {
            let peer = Arc::clone(self);
            let query = move |index| {
                let (responder, response) = tokio::sync::oneshot::channel();
                peer.queries.send((index, responder)).expect("the test lives on");
                response.map(Result::unwrap_or_default)
            };
            let spawn = |task| {
                self.tasks.fetch_add(1, SeqCst);
                tokio::spawn(task);
            };
            progress.wait_durable(NODE, index, query, spawn).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_is_polled_once_at_a_time_and_only_while_clients_wait() {
        let progress = Arc::new(Progress::default());
        let (queries, mut received) = mpsc::unbounded_channel();
        let node = Arc::new(FakePeer { queries, tasks: AtomicUsize::new(0) });
        let waits = |index: u64| {
            let (progress, node) = (Arc::clone(&progress), Arc::clone(&node));
            tokio::spawn(async move { node.reached(&progress, index).await })
        };
        let seven = waits(7);
        let (index, responder) = received.recv().await.expect("a query");
        let others: Vec<_> = [9, 7, 8].map(waits).into_iter().collect();
        tokio::task::yield_now().await;
        assert_eq!((index, received.try_recv().is_err()), (7, true), "one at a time");
        responder.send(Some(8)).expect("it listens");
        seven.await.expect("it ends");
        let (index, responder) = received.recv().await.expect("a query");
        assert_eq!((index, progress.durable(NODE)), (9, 8));
        // A failed query, a response without progress, and finally one with progress.
        responder.send(None).expect("it listens");
        received.recv().await.expect("a query").1.send(Some(3)).expect("it listens");
        assert_eq!(progress.durable(NODE), 8, "what is known does not go back");
        received.recv().await.expect("a query").1.send(Some(12)).expect("it listens");
        for other in others {
            other.await.expect("it ends");
        }
        node.reached(&progress, 11).now_or_never().expect("that is known");
        assert!(received.try_recv().is_err());
        // Polling stops while no client waits.
        assert_eq!(node.tasks.load(SeqCst), 1);
        let gone = waits(20);
        let (_, responder) = received.recv().await.expect("a query");
        gone.abort();
        assert!(gone.await.is_err());
        responder.send(Some(12)).expect("it listens");
        tokio::time::sleep(RETRY_BACKOFF * 2).await;
        assert!(received.try_recv().is_err(), "no query is sent for a client that has left");
        progress.retain(|_| false);
        assert_eq!((progress.durable(NODE), node.tasks.load(SeqCst)), (0, 2));
    }
}
