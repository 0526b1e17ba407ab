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
use quorate_raft::{Alone, Lease, NodeId, Raft, Refused, Support};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::host::clock::{self, SharedClock};
use crate::membership::level::{READERS_LEVEL, STAMPS_DECIDE};
use crate::replication::leader::Leader;
use crate::replication::peers::Peers;
use crate::requests::group::Failure;
use crate::requests::pipeline::{NO_LEADER, STOPPING};
use crate::requests::together;
use crate::state::shared::SharedState;

/// One try of a barrier waits this long for the leader's answer.
const TRY_MAX: Duration = Duration::from_millis(1500);
/// The pause after a try that failed, if the leadership does not change before.
const PAUSE: Duration = Duration::from_millis(10);
/// The reply to a read whose barrier the leader has confirmed, and this node has not applied in time.
pub(crate) const BEHIND: &str =
    "CLUSTERDOWN This node is too far behind the leader to reply in time; the command was not executed";

/// What a leader answers: apply this far, and what time it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Barrier {
    /// The log index to have applied.
    pub(crate) index: u64,
    /// What the leader's clock showed. Where older nodes go by it: the least time to read at.
    pub(crate) time: Millis,
}

impl Barrier {
    /// 16 bytes: index, time, little-endian.
    pub(crate) fn encode(self) -> [u8; 16] {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&self.index.to_le_bytes());
        bytes[8..].copy_from_slice(&self.time.0.to_le_bytes());
        bytes
    }

    /// Reads what [`encode`](Barrier::encode) wrote.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Barrier> {
        let (index, time) = bytes.split_first_chunk::<8>()?;
        let time = <[u8; 8]>::try_from(time).ok()?;
        Some(Barrier { index: u64::from_le_bytes(*index), time: Millis(i64::from_le_bytes(time)) })
    }
}

type Waiter = (Instant, oneshot::Sender<Result<Millis, Failure>>);

/// This node's read barriers.
pub(crate) struct Barriers {
    queue: Mutex<Queue>,
    wake: Notify,
    hold: Duration,
}

#[derive(Default)]
struct Queue {
    waiting: Vec<Waiter>,
    /// Whether the next barrier is to bring a lease, even if nobody waits for it.
    wants_lease: bool,
    /// No barrier will ever begin again.
    closed: bool,
}

impl Barriers {
    pub(crate) fn new(hold: Duration) -> Arc<Barriers> {
        Arc::new(Barriers { queue: Mutex::default(), wake: Notify::new(), hold })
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
            together::after_all_ready(|| self.wake.notify_one()).await;
        }
        waiter.await.unwrap_or_else(|_| Err(Failure::Refused(STOPPING.into())))
    }

    /// Has the lease renewed, and waits for nothing.
    pub(crate) fn renew(&self) {
        if !std::mem::replace(&mut self.queue.lock().wants_lease, true) {
            self.wake.notify_one();
        }
    }

    /// Runs until `stop`. Reads that wait then are refused, and those that come later.
    pub(crate) async fn run(&self, source: Source, stop: CancellationToken) {
        stop.run_until_cancelled(self.serve(source, &stop)).await;
        self.close();
    }

    /// Dropping a waiter refuses it.
    fn close(&self) {
        let mut queue = self.queue.lock();
        queue.closed = true;
        queue.waiting.clear();
    }

    async fn serve(&self, source: Source, stop: &CancellationToken) {
        let mut leadership = source.raft.leadership();
        loop {
            let (mut waiters, mut wants_lease) = self.begin();
            if waiters.is_empty() && !wants_lease {
                self.wake.notified().await;
                continue;
            }
            loop {
                leadership.mark_unchanged();
                let (asked, mut confirmed) = (Instant::now(), None);
                let attempt = tokio::time::timeout(TRY_MAX, async {
                    let barrier = *confirmed.insert(source.ask(wants_lease).await?);
                    Some(source.reach(barrier, asked).await)
                });
                let reached = tokio::select! {
                    biased;
                    reached = attempt => reached.ok().flatten(),
                    // A leader that lost its power does not answer; its successor is asked at once.
                    Ok(()) = leadership.changed() => continue,
                };
                if let Some(time) = reached {
                    if Mutation::JoinedBarrier.is_on() {
                        waiters.append(&mut self.begin().0);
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
                let (mut more, want_lease) = self.begin();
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
                    () = tokio::time::sleep(PAUSE) => {}
                }
            }
        }
    }

    /// A barrier begins for all who wait now; and whether it is to bring a lease.
    fn begin(&self) -> (Vec<Waiter>, bool) {
        let mut queue = self.queue.lock();
        (std::mem::take(&mut queue.waiting), std::mem::take(&mut queue.wants_lease))
    }
}

/// Releases waiters, oldest first, when their barrier has been applied, or rejects each after `hold`.
async fn release_late(
    source: Source,
    barrier: Barrier,
    asked: Instant,
    waiters: Vec<Waiter>,
    hold: Duration,
) {
    for (since, waiter) in waiters {
        let reached =
            tokio::time::timeout(hold.saturating_sub(since.elapsed()), source.reach(barrier, asked));
        let _gone = waiter.send(reached.await.map_err(|_| Failure::Refused(BEHIND.into())));
    }
}

/// Where barriers come from.
#[derive(Clone)]
pub(crate) struct Source {
    pub(crate) raft: Raft,
    pub(crate) leader: Arc<Leader>,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) peers: Peers,
    /// Whether the last question for a lease is without an answer. Each comes with a promise to the leader, and if it has
    /// died, no other is elected before that is over.
    pub(crate) is_unanswered: Arc<AtomicBool>,
    pub(crate) wall: Arc<SharedClock>,
    /// What the wall clock shows when this node's lease is over.
    pub(crate) lease_ends: Arc<AtomicI64>,
}

impl Source {
    /// What this node must have applied to answer a read alone that begins now, if it has a lease by both of its clocks.
    pub(crate) fn alone(&self) -> Option<Alone> {
        // Read before the lease, and written after it: the end of a new one never prolongs an old one.
        let ends = self.lease_ends.load(Ordering::Acquire);
        self.raft.alone().filter(|_| self.wall.wall().0 < ends)
    }

    /// Waits until a barrier is applied here; returns the least time to read at.
    async fn reach(&self, barrier: Barrier, asked: Instant) -> Millis {
        if !Mutation::ReadAhead.is_on() {
            self.shared.wait_applied(barrier.index).await;
        }
        let mut least = barrier.time;
        if self.shared.level() >= STAMPS_DECIDE {
            self.leader.time.hear_leader(barrier.time, asked);
            least = self.shared.clock();
        }
        if Mutation::EarlyExpiry.is_on() { clock::plus_grant(least) } else { least }
    }

    /// One barrier for which no client waits. It carries no support, which tells the leader so.
    pub(crate) async fn ask_in_background(&self) -> Option<Barrier> {
        let leadership = *self.raft.leadership().borrow();
        if leadership.leader_is_me {
            return self.ask(false).await;
        }
        self.peers.read_barrier(leadership.leader?, None, TRY_MAX).await.ok()
    }

    /// One barrier, from the node that leads, and a lease for this node, if it is to be had.
    pub(crate) async fn ask(&self, wants_lease: bool) -> Option<Barrier> {
        let wants_lease = wants_lease && self.shared.level() >= READERS_LEVEL;
        let leadership = *self.raft.leadership().borrow();
        let (asked, wall) = (Instant::now(), self.wall.wall());
        let (barrier, lease) = if leadership.leader_is_me {
            self.answer(None, wants_lease).await.ok()?
        } else {
            let leader = leadership.leader?;
            let may_promise = wants_lease && !self.is_unanswered.load(Ordering::Relaxed);
            let answer = match if may_promise { self.raft.promise() } else { None } {
                Some(promise) => {
                    self.is_unanswered.store(true, Ordering::Relaxed);
                    self.peers.lease(leader, promise, TRY_MAX).await.ok()?
                }
                None => (self.peers.read_barrier(leader, self.raft.support(), TRY_MAX).await.ok()?, None),
            };
            self.is_unanswered.store(false, Ordering::Relaxed);
            answer
        };
        if let Some(lease) = lease {
            self.raft.hold(lease, asked);
            self.lease_ends.store(wall.0.saturating_add(lease.lasts.as_millis() as i64), Ordering::Release);
        }
        Some(barrier)
    }

    /// The leader's answer to a node that asks for a barrier, and that may have given its support with it. Who wants a
    /// lease has given its promise.
    ///
    /// # Errors
    /// This node does not lead, or no quorum confirmed it.
    pub(crate) async fn answer(
        &self,
        asker: Option<(NodeId, Support)>,
        wants_lease: bool,
    ) -> Result<(Barrier, Option<Lease>), Refused> {
        let term = self.raft.leadership().borrow().term;
        // Taken before a quorum is asked: a node that leads after this one has not told any time yet. Where the asker's
        // support makes the quorum it may have, but only to reads that were not done when this one began.
        let time = self
            .leader
            .barrier_time(term, &self.shared)
            .ok_or(Refused::Retry("the leader has not initialized cluster time yet"))?;
        let (index, lease) = if wants_lease {
            self.raft.lease(asker).await?
        } else {
            (self.raft.read_index_with(asker).await?, None)
        };
        Ok((Barrier { index, time }, lease))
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
    async fn start(clock: Suspended) -> (Node, Source) {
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
                source.ask(true).await;
                let had_lease = source.alone().is_some();
                clock.0.fetch_add(1_000, Ordering::Relaxed);
                assert_eq!(source.alone(), None);
                if had_lease && source.raft.alone().is_some() {
                    return;
                }
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), shown).await.expect("it gets a lease");
        node.kill().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn who_waits_when_the_node_ends_is_refused() {
        let (node, source) = start(Suspended::default()).await;
        let (barriers, stop) = (Barriers::new(Duration::from_secs(10)), CancellationToken::new());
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
    fn a_barrier_survives_the_wire() {
        let barrier = Barrier { index: 7, time: Millis(-1) };
        assert_eq!(Barrier::decode(&barrier.encode()), Some(barrier));
        assert_eq!(Barrier::decode(&barrier.encode()[..15]), None);
    }
}
