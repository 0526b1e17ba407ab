//! Read barriers: how a read on any node is linearizable (Raft thesis 6.4).
//!
//! A read that begins now must see every write that was acknowledged before now. So the node asks the
//! leader for its commit index, the leader makes sure with a quorum that it still leads, and the node
//! waits until it has applied that far. One barrier at a time is under way; all reads that arrive in the
//! meantime share the next one, because that one begins after they arrived. On a node that lags, a barrier that takes
//! long to apply is left to a task of its own, so that the next one can begin.
//!
//! What exists follows from the log up to that index. The answer also tells what time it is for the leader, so that a read
//! knows whether the log has yet to say that a key has expired. In a cluster with nodes of version 0.1.0 what exists
//! follows from that time as well: a key that was seen expired anywhere is expired everywhere after.
//!
//! With the mode `lease` a barrier also brings this node a lease, and until it is over reads need no barrier
//! (`quorate_raft::Raft::alone`). It is renewed while somebody reads. A lease also ends when the wall clock says so: on a
//! host that was suspended the monotonic clock has stood still, and the wall clock is set before programs go on. A wall
//! clock that is wrong can only end a lease early.
//!
//! Invariants: a waiter is only ever released by a barrier that began after the waiter arrived; none waits once the
//! task has ended.
//!
//! Called by: connection tasks (`wait`), its own task (`run`), the peer service on the leader (`answer`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_keyspace::Millis;
use quorate_mutations::Mutation;
use quorate_raft::{LeaderRejection, LeadershipAck, Lease, LeaseRead, NodeId, Raft};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::host::clock::{self, SharedClock};
use crate::membership::level::{EXPIRY_BY_LOG, LEASES};
use crate::replication::leader::Leader;
use crate::replication::peers::Peers;
use crate::requests::batcher::{NO_LEADER, STOPPING};
use crate::requests::coalesce;
use crate::requests::group::Failure;
use crate::state::shared::SharedState;

/// One try of a barrier waits this long for the leader's answer.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1500);
/// The pause after a try that failed, if the leadership does not change before.
const RETRY_BACKOFF: Duration = Duration::from_millis(10);
/// The reply to a read whose barrier the leader has confirmed, and this node has not applied in time.
pub(crate) const BEHIND: &str =
    "CLUSTERDOWN This node is too far behind the leader to reply in time; the command was not executed";

/// What a leader answers: apply this far, and what time it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReadIndex {
    /// The log index to have applied.
    pub(crate) index: u64,
    /// What the leader's clock showed. Where older nodes go by it: the least time to read at.
    pub(crate) time: Millis,
}

impl ReadIndex {
    /// 16 bytes: index, time, little-endian.
    pub(crate) fn encode(self) -> [u8; 16] {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&self.index.to_le_bytes());
        bytes[8..].copy_from_slice(&self.time.0.to_le_bytes());
        bytes
    }

    /// Reads what [`encode`](ReadIndex::encode) wrote.
    pub(crate) fn decode(bytes: &[u8]) -> Option<ReadIndex> {
        let (index, time) = bytes.split_first_chunk::<8>()?;
        let time = <[u8; 8]>::try_from(time).ok()?;
        Some(ReadIndex { index: u64::from_le_bytes(*index), time: Millis(i64::from_le_bytes(time)) })
    }
}

type PendingRead = (Instant, oneshot::Sender<Result<Millis, Failure>>);

/// This node's read barriers.
pub(crate) struct ReadIndexQueue {
    queue: Mutex<Queue>,
    wake: Notify,
    hold: Duration,
}

#[derive(Default)]
struct Queue {
    waiting: Vec<PendingRead>,
    /// Whether the next barrier is to bring a lease, even if nobody waits for it.
    wants_lease: bool,
    /// No barrier will ever begin again.
    closed: bool,
}

impl ReadIndexQueue {
    pub(crate) fn new(hold: Duration) -> Arc<ReadIndexQueue> {
        Arc::new(ReadIndexQueue { queue: Mutex::default(), wake: Notify::new(), hold })
    }

    /// Waits for a barrier that begins after this call; returns the least time to read at.
    ///
    /// # Errors
    /// No leader confirmed itself in time; the read is not answered from stale state.
    pub(crate) async fn wait(&self, wants_lease: bool) -> Result<Millis, Failure> {
        let (released, waiter) = oneshot::channel();
        let is_first = {
            let mut queue = self.queue.lock();
            if queue.closed {
                return Err(Failure::Refused(STOPPING.into()));
            }
            queue.wants_lease |= wants_lease;
            queue.waiting.push((Instant::now(), released));
            queue.waiting.len() == 1
        };
        if is_first {
            coalesce::after_all_ready(|| self.wake.notify_one()).await;
        }
        waiter.await.unwrap_or_else(|_| Err(Failure::Refused(STOPPING.into())))
    }

    /// Has the lease renewed, and waits for nothing.
    pub(crate) fn renew_lease(&self) {
        if !std::mem::replace(&mut self.queue.lock().wants_lease, true) {
            self.wake.notify_one();
        }
    }

    /// Runs until `stop`. Reads that wait then are refused, and those that come later.
    pub(crate) async fn run(&self, source: ReadIndexSource, stop: CancellationToken) {
        stop.run_until_cancelled(self.serve(source, &stop)).await;
        self.close();
    }

    /// Dropping a waiter refuses it.
    fn close(&self) {
        let mut queue = self.queue.lock();
        queue.closed = true;
        queue.waiting.clear();
    }

    async fn serve(&self, source: ReadIndexSource, stop: &CancellationToken) {
        let mut leadership = source.raft.leadership();
        loop {
            let (mut waiters, mut wants_lease) = self.take_waiting();
            if waiters.is_empty() && !wants_lease {
                self.wake.notified().await;
                continue;
            }
            loop {
                leadership.mark_unchanged();
                let (asked, mut confirmed) = (Instant::now(), None);
                let attempt = tokio::time::timeout(ATTEMPT_TIMEOUT, async {
                    let barrier = *confirmed.insert(source.request(wants_lease).await?);
                    Some(source.wait_applied(barrier, asked).await)
                });
                let reached = tokio::select! {
                    biased;
                    reached = attempt => reached.ok().flatten(),
                    // A leader that lost its power does not answer; its successor is asked at once.
                    Ok(()) = leadership.changed() => continue,
                };
                if let Some(time) = reached {
                    if Mutation::JoinedBarrier.is_on() {
                        waiters.append(&mut self.take_waiting().0);
                    }
                    for (_, waiter) in waiters.drain(..) {
                        let _gone = waiter.send(Ok(time));
                    }
                    break;
                }
                if let Some(barrier) = confirmed {
                    // A newer barrier would be further ahead still, and a node that lags would never reach one.
                    let lagging = release_late(source.clone(), barrier, asked, waiters, self.hold);
                    tokio::spawn(stop.clone().run_until_cancelled_owned(lagging));
                    break;
                }
                // The next try also serves those who came meanwhile: it begins after they did.
                let (mut more, want_lease) = self.take_waiting();
                waiters.append(&mut more);
                wants_lease |= want_lease;
                let now = Instant::now();
                let (late, patient): (Vec<_>, Vec<_>) =
                    waiters.into_iter().partition(|(since, _)| now - *since >= self.hold);
                for (_, waiter) in late {
                    let _gone = waiter.send(Err(Failure::Refused(NO_LEADER.into())));
                }
                waiters = patient;
                if waiters.is_empty() {
                    break;
                }
                tokio::select! {
                    // Once consensus has stopped nothing changes any more, and only the pause is left.
                    Ok(()) = leadership.changed() => {}
                    () = tokio::time::sleep(RETRY_BACKOFF) => {}
                }
            }
        }
    }

    /// A barrier begins for all who wait now; and whether it is to bring a lease.
    fn take_waiting(&self) -> (Vec<PendingRead>, bool) {
        let mut queue = self.queue.lock();
        (std::mem::take(&mut queue.waiting), std::mem::take(&mut queue.wants_lease))
    }
}

/// Releases waiters, oldest first, when their barrier has been applied, or rejects each after `hold`.
async fn release_late(
    source: ReadIndexSource,
    read_index: ReadIndex,
    requested: Instant,
    waiters: Vec<PendingRead>,
    hold: Duration,
) {
    for (since, waiter) in waiters {
        let reached = tokio::time::timeout(
            hold.saturating_sub(since.elapsed()),
            source.wait_applied(read_index, requested),
        );
        let _gone = waiter.send(reached.await.map_err(|_| Failure::Refused(BEHIND.into())));
    }
}

/// Where barriers come from.
#[derive(Clone)]
pub(crate) struct ReadIndexSource {
    pub(crate) raft: Raft,
    pub(crate) leader: Arc<Leader>,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) peers: Peers,
    /// Whether the last question for a lease is without an answer. Each comes with a promise to the leader, and if it has
    /// died, no other is elected before that is over.
    pub(crate) lease_unanswered: Arc<AtomicBool>,
    pub(crate) wall: Arc<SharedClock>,
    /// What the wall clock shows when this node's lease is over.
    pub(crate) lease_ends: Arc<AtomicI64>,
}

impl ReadIndexSource {
    /// What this node must have applied to answer a read alone that begins now, if it has a lease by both of its clocks.
    pub(crate) fn lease_read(&self) -> Option<LeaseRead> {
        // Read before the lease, and written after it: the end of a new one never prolongs an old one.
        let ends = self.lease_ends.load(Ordering::Acquire);
        self.raft.lease_read().filter(|_| self.wall.wall().0 < ends)
    }

    /// Waits until a barrier is applied here; returns the least time to read at.
    async fn wait_applied(&self, read_index: ReadIndex, requested: Instant) -> Millis {
        if !Mutation::ReadAhead.is_on() {
            self.shared.wait_applied(read_index.index).await;
        }
        let mut least = read_index.time;
        if self.shared.level() >= EXPIRY_BY_LOG {
            self.leader.time.record_leader_reading(read_index.time, requested);
            least = self.shared.clock();
        }
        if Mutation::EarlyExpiry.is_on() { clock::plus_grant(least) } else { least }
    }

    /// One barrier for which no client waits. It carries no support, which tells the leader so.
    pub(crate) async fn request_in_background(&self) -> Option<ReadIndex> {
        let leadership = *self.raft.leadership().borrow();
        if leadership.leader_is_me {
            return self.request(false).await;
        }
        self.peers.read_index(leadership.leader?, None, ATTEMPT_TIMEOUT).await.ok()
    }

    /// One barrier, from the node that leads, and a lease for this node, if it is to be had.
    pub(crate) async fn request(&self, wants_lease: bool) -> Option<ReadIndex> {
        let wants_lease = wants_lease && self.shared.level() >= LEASES;
        let leadership = *self.raft.leadership().borrow();
        let (requested, wall) = (Instant::now(), self.wall.wall());
        let (barrier, lease) = if leadership.leader_is_me {
            self.serve(None, wants_lease).await.ok()?
        } else {
            let leader = leadership.leader?;
            let may_promise = wants_lease && !self.lease_unanswered.load(Ordering::Relaxed);
            let answer = match if may_promise { self.raft.promise() } else { None } {
                Some(promise) => {
                    self.lease_unanswered.store(true, Ordering::Relaxed);
                    self.peers.lease(leader, promise, ATTEMPT_TIMEOUT).await.ok()?
                }
                None => (
                    self.peers.read_index(leader, self.raft.leadership_ack(), ATTEMPT_TIMEOUT).await.ok()?,
                    None,
                ),
            };
            self.lease_unanswered.store(false, Ordering::Relaxed);
            answer
        };
        if let Some(lease) = lease {
            self.raft.hold_lease(lease, requested);
            self.lease_ends
                .store(wall.0.saturating_add(lease.duration.as_millis() as i64), Ordering::Release);
        }
        Some(barrier)
    }

    /// The leader's answer to a node that asks for a barrier, and that may have given its support with it. Who wants a
    /// lease has given its promise.
    ///
    /// # Errors
    /// This node does not lead, or no quorum confirmed it.
    pub(crate) async fn serve(
        &self,
        requester: Option<(NodeId, LeadershipAck)>,
        wants_lease: bool,
    ) -> Result<(ReadIndex, Option<Lease>), LeaderRejection> {
        let term = self.raft.leadership().borrow().term;
        // Taken before a quorum is asked: a node that leads after this one has not told any time yet. Where the asker's
        // support makes the quorum it may have, but only to reads that were not done when this one began.
        let time = self
            .leader
            .read_index_time(term, &self.shared)
            .ok_or(LeaderRejection::Retry("the leader has not initialized cluster time yet"))?;
        let (index, lease) = if wants_lease {
            self.raft.lease(requester).await?
        } else {
            (self.raft.read_index_with(requester).await?, None)
        };
        Ok((ReadIndex { index, time }, lease))
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use quorate_storage::disk::sim::SimDisk;

    use super::*;
    use crate::host::clock::{SystemClock, WallClock};
    use crate::{Components, Membership, Node, NodeOptions};

    /// The system's clock, and the milliseconds for which the host was suspended.
    #[derive(Clone, Default)]
    struct Suspended(Arc<AtomicI64>);

    impl WallClock for Suspended {
        fn now(&self) -> Millis {
            Millis(SystemClock.now().0 + self.0.load(Ordering::Relaxed))
        }
    }

    /// A cluster of one.
    async fn start(clock: Suspended) -> (Node, ReadIndexSource) {
        let held = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = held.local_addr().expect("bound").to_string();
        drop(held);
        let membership = Membership::Static { number: 1, peers: [(1, address.clone())].into() };
        let disk = Arc::new(SimDisk::new(1));
        let components = Components { disk: Some(disk), clock: Box::new(clock), ..Components::real() };
        let node = Node::start(NodeOptions::new("", membership, address), components).await.expect("a node");
        node.serving().await.expect("it serves");
        let source = node.inner.running.get().expect("it serves").source.clone();
        (node, source)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_lease_does_not_outlast_a_host_that_was_suspended() {
        let clock = Suspended::default();
        let (node, source) = start(clock.clone()).await;
        // On a busy machine a lease may end by itself meanwhile, which shows nothing.
        let shown = async {
            loop {
                source.request(true).await;
                let had_lease = source.lease_read().is_some();
                clock.0.fetch_add(1_000, Ordering::Relaxed);
                assert_eq!(source.lease_read(), None);
                if had_lease && source.raft.lease_read().is_some() {
                    return;
                }
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), shown).await.expect("it gets a lease");
        node.kill().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn waiting_reads_are_rejected_when_the_node_stops() {
        let (node, source) = start(Suspended::default()).await;
        let (barriers, stop) = (ReadIndexQueue::new(Duration::from_secs(10)), CancellationToken::new());
        stop.cancel();
        let refused = Err(Failure::Refused(STOPPING.into()));
        // The first one waits before the task has run at all.
        let end =
            async { tokio::join!(barriers.wait(false), barriers.run(source, stop), barriers.wait(true)) };
        let ended = tokio::time::timeout(Duration::from_secs(30), end).await.expect("nobody waits for ever");
        assert_eq!(ended, (refused.clone(), (), refused), "one waited, and one comes too late");
        node.kill().await;
    }

    #[test]
    fn a_read_index_round_trips() {
        let barrier = ReadIndex { index: 7, time: Millis(-1) };
        assert_eq!(ReadIndex::decode(&barrier.encode()), Some(barrier));
        assert_eq!(ReadIndex::decode(&barrier.encode()[..15]), None);
    }
}
