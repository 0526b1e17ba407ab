//! The read index (Raft's ReadIndex, thesis section 6.4) and read leases: linearizable reads on any node.
//!
//! A read must see every write that was acknowledged before it began. So the node requests the leader's commit index,
//! the leader confirms its leadership with a quorum, and the node waits until it has applied that index. One request is
//! in flight at a time. Reads that arrive meanwhile share the next one, which starts after they arrived. If a lagging
//! node is slow to apply an index, a separate task waits for it, so that the next request can start.
//!
//! The response also carries the leader's cluster time, so that a read can check whether the log has yet to expire a
//! key.
//!
//! # Leases
//!
//! In read mode `lease`, the request also applies for a lease, which is renewed while clients read. While it lasts, reads
//! skip the request. `quorate_raft` provides two guarantees, given that monotonic clock rates differ by at most 1/8:
//! - No other leader is elected during the lease. The quorum that confirmed the leader has promised not to vote for a
//!   time that is longer than the lease.
//! - The leader commits no entry that a follower with a lease has not received.
//!
//! So every acknowledged write is already in the holder's log, and a read is linearizable once the holder has applied
//! all that it has received (on the leader: all that is committed), or if the rest [cannot change its
//! keys](super::lease_reads). This module adds the holder's side:
//! - The lease is counted from *before* the request was sent, so before any promise was made, and it ends before they
//!   do.
//! - The lease also ends by the wall clock. The monotonic clock stops while a host is suspended, but the wall clock is
//!   set before processes resume. A wrong wall clock can only end a lease early, because both clocks must agree that it
//!   lasts.
//!
//! `crates/raft/src/protocol/lease.rs` has the full argument.
//!
//! Invariants: a read is only released by a request that started after the read arrived. No read is left waiting once
//! the task has ended.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_keyspace::Millis;
use quorate_mutations::Mutation;
use quorate_raft::{LeaderRejection, LeadershipAck, Lease, LeaseRead, NodeId, Raft};
use quorate_storage::LatencyHistogram;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::apply::shared::SharedState;
use crate::clients::context::ServerContext;
use crate::clients::outage::Caller;
use crate::host::clock::SharedClock;
use crate::replication::leader::Leader;
use crate::replication::lease_reads::LeaseReads;
use crate::replication::peers::Peers;
use crate::requests::batcher::{NO_LEADER, STOPPING};
use crate::requests::coalesce;
use crate::requests::group::Failure;

/// How long one attempt waits for the leader's response.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1500);
/// The pause after a failed attempt, unless the leader changes first.
const RETRY_BACKOFF: Duration = Duration::from_millis(10);
/// How often the reads on a lagging node check whether it still works towards their index.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// The reply to a read whose confirmed read index this node has not applied in time.
pub(crate) const BEHIND: &str =
    "CLUSTERDOWN This node is too far behind the leader to reply in time; the command was not executed";

/// The leader's response to a read index request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReadIndex {
    /// The log index to apply before reading.
    pub(crate) index: u64,
    /// The leader's cluster time.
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

    pub(crate) fn decode(bytes: &[u8]) -> Option<ReadIndex> {
        let (index, time) = bytes.split_first_chunk::<8>()?;
        let time = <[u8; 8]>::try_from(time).ok()?;
        Some(ReadIndex { index: u64::from_le_bytes(*index), time: Millis(i64::from_le_bytes(time)) })
    }
}

struct PendingRead {
    arrival: Instant,
    caller: Caller,
    release: oneshot::Sender<Result<Millis, Failure>>,
}

impl PendingRead {
    fn is_interrupted(&self, context: &ServerContext) -> bool {
        self.caller == Caller::Remote && context.outage.interrupts(self.arrival)
    }

    fn end(self, outcome: Result<Millis, Failure>) {
        // The reader may have left.
        let _ = self.release.send(outcome);
    }
}

/// Batches this node's reads into read index requests.
pub(crate) struct ReadIndexQueue {
    queue: Mutex<Queue>,
    wake: Notify,
    hold: Duration,
    context: Arc<ServerContext>,
    /// From each request for a read index until that index is applied.
    pub(crate) latency: LatencyHistogram,
}

#[derive(Default)]
struct Queue {
    waiting: Vec<PendingRead>,
    /// Whether the next request applies for a lease, even if no read is waiting.
    wants_lease: bool,
    /// The task has ended.
    closed: bool,
}

impl ReadIndexQueue {
    pub(crate) fn new(hold: Duration, context: Arc<ServerContext>) -> Arc<ReadIndexQueue> {
        Arc::new(ReadIndexQueue {
            queue: Mutex::default(),
            wake: Notify::new(),
            hold,
            context,
            latency: LatencyHistogram::default(),
        })
    }

    /// Waits until a read index requested after this call is applied. Returns the earliest time to read at.
    ///
    /// # Errors
    /// No leader confirmed its leadership in time. The read is never served from stale state.
    pub(crate) async fn wait(&self, wants_lease: bool, caller: Caller) -> Result<Millis, Failure> {
        let (release, waiter) = oneshot::channel();
        let is_first = {
            let mut queue = self.queue.lock();
            if queue.closed {
                return Err(Failure::Refused(STOPPING.into()));
            }
            queue.wants_lease |= wants_lease;
            queue.waiting.push(PendingRead { arrival: Instant::now(), caller, release });
            queue.waiting.len() == 1
        };
        if is_first {
            coalesce::after_all_ready(|| self.wake.notify_one()).await;
        }
        waiter.await.unwrap_or_else(|_| Err(Failure::Refused(STOPPING.into())))
    }

    /// Schedules a renewal of the lease, without waiting for it.
    pub(crate) fn renew_lease(&self) {
        if !std::mem::replace(&mut self.queue.lock().wants_lease, true) {
            self.wake.notify_one();
        }
    }

    /// Runs until `stop`, then rejects all waiting and later reads.
    pub(crate) async fn run(&self, source: ReadIndexSource, stop: CancellationToken) {
        stop.run_until_cancelled(self.serve(source, &stop)).await;
        self.close();
    }

    /// Dropping a read's sender rejects it.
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
                let (requested, mut confirmed) = (Instant::now(), None);
                let attempt = tokio::time::timeout(ATTEMPT_TIMEOUT, async {
                    if !source.shared.has_serving_level() {
                        return None;
                    }
                    let read_index = *confirmed.insert(source.request(wants_lease).await?);
                    Some(source.wait_applied(read_index, requested).await)
                });
                let reached = tokio::select! {
                    biased;
                    reached = attempt => reached.ok().flatten(),
                    // A leader that lost power never responds, so retry on its successor at once.
                    Ok(()) = leadership.changed() => continue,
                };
                if confirmed.is_some() {
                    self.latency.record(requested.elapsed());
                }
                if let Some(time) = reached {
                    if Mutation::JoinedReadIndex.is_on() {
                        waiters.append(&mut self.take_waiting().0);
                    }
                    waiters.drain(..).for_each(|read| read.end(Ok(time)));
                    break;
                }
                if let Some(read_index) = confirmed {
                    // Keep this index: a newer one would be further ahead, and a lagging node would never reach any.
                    let lagging =
                        LateReads { source: source.clone(), context: self.context.clone(), hold: self.hold }
                            .release(read_index, requested, waiters);
                    tokio::spawn(stop.clone().run_until_cancelled_owned(lagging));
                    break;
                }
                // The next attempt also serves the reads that arrived meanwhile, because it starts after them.
                let (mut more, want_lease) = self.take_waiting();
                waiters.append(&mut more);
                wants_lease |= want_lease;
                let now = Instant::now();
                let is_late = |read: &mut PendingRead| {
                    now - read.arrival >= self.hold || read.is_interrupted(&self.context)
                };
                waiters
                    .extract_if(.., is_late)
                    .for_each(|read| read.end(Err(Failure::Refused(NO_LEADER.into()))));
                if waiters.is_empty() {
                    break;
                }
                tokio::select! {
                    // Once consensus has stopped, only the backoff can fire.
                    Ok(()) = leadership.changed() => {}
                    () = tokio::time::sleep(RETRY_BACKOFF) => {}
                }
            }
        }
    }

    /// Takes the waiting reads for a new request, and whether it should apply for a lease.
    fn take_waiting(&self) -> (Vec<PendingRead>, bool) {
        let mut queue = self.queue.lock();
        (std::mem::take(&mut queue.waiting), std::mem::take(&mut queue.wants_lease))
    }
}

/// The wait of reads whose index is confirmed, and which this node is slow to apply.
struct LateReads {
    source: ReadIndexSource,
    context: Arc<ServerContext>,
    hold: Duration,
}

impl LateReads {
    /// Releases reads, oldest first, once their index is applied. Rejects each after `hold`, unless it only waits its turn.
    async fn release(self, read_index: ReadIndex, requested: Instant, mut waiters: Vec<PendingRead>) {
        let mut reached = std::pin::pin!(self.source.wait_applied(read_index, requested));
        while !waiters.is_empty() {
            let applied = self.source.shared.applied();
            if let Ok(time) = tokio::time::timeout(PROGRESS_INTERVAL, &mut reached).await {
                return waiters.into_iter().for_each(|read| read.end(Ok(time)));
            }
            let is_working = self.is_working_towards(read_index.index, applied);
            let is_late = |read: &mut PendingRead| {
                !is_working && read.arrival.elapsed() >= self.hold || read.is_interrupted(&self.context)
            };
            waiters.extract_if(.., is_late).for_each(|read| read.end(Err(Failure::Refused(BEHIND.into()))));
        }
    }

    /// Whether the node has all entries up to `index`, and runs their commands, of which none is long. Redis too lets a read
    /// wait behind any number of those, and workers exit at `-BUSY`. `applied` is the index at the previous check.
    fn is_working_towards(&self, index: u64, applied: u64) -> bool {
        let ReadIndexSource { raft, shared, .. } = &self.source;
        let longest = self.context.long_commands.longest();
        raft.metrics().committed.is_some_and(|committed| committed.index >= index)
            && (shared.is_busy() || shared.applied() > applied)
            && !self.context.memory.pauses.is_paused()
            && longest.is_none_or(|command| Duration::from_millis(command.running_ms) < self.hold / 2)
    }
}

/// Requests read indexes and leases from the leader, and serves them on the leader.
#[derive(Clone)]
pub(crate) struct ReadIndexSource {
    pub(crate) raft: Raft,
    pub(crate) leader: Arc<Leader>,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) peers: Peers,
    /// Whether the last lease request is unanswered. Each request carries a promise not to vote, so repeating it to a
    /// dead leader would keep delaying the election.
    lease_unanswered: Arc<AtomicBool>,
    pub(crate) wall: Arc<SharedClock>,
    /// The wall-clock time at which this node's lease ends.
    lease_ends: Arc<AtomicI64>,
    pub(crate) lease_reads: Arc<LeaseReads>,
}

impl ReadIndexSource {
    pub(crate) fn new(
        raft: Raft,
        leader: Arc<Leader>,
        shared: Arc<SharedState>,
        peers: Peers,
        wall: Arc<SharedClock>,
    ) -> ReadIndexSource {
        ReadIndexSource {
            raft,
            leader,
            shared,
            peers,
            wall,
            lease_unanswered: Arc::default(),
            lease_ends: Arc::default(),
            lease_reads: Arc::default(),
        }
    }

    /// Returns the condition for a local read that starts now, if the lease is valid by both clocks.
    pub(crate) fn lease_read(&self, now: Instant) -> Option<LeaseRead> {
        // Loaded before the lease and stored after it, so that a new lease's end never extends an old lease.
        let ends = self.lease_ends.load(Ordering::Acquire);
        self.raft.lease_read_at(now).filter(|_| self.wall.wall().0 < ends)
    }

    /// Waits until a read index is applied. Returns the earliest time to read at.
    async fn wait_applied(&self, read_index: ReadIndex, requested: Instant) -> Millis {
        if !Mutation::ReadAhead.is_on() {
            self.shared.wait_applied(read_index.index).await;
        }
        self.leader.time.record_leader_reading(read_index.time, requested);
        Millis(self.shared.clock().0 + if Mutation::EarlyExpiry.is_on() { 450 } else { 0 })
    }

    /// Requests a read index that no client waits for. The leader recognises it by the missing leadership ack.
    pub(crate) async fn request_in_background(&self) -> Option<ReadIndex> {
        let leadership = *self.raft.leadership().borrow();
        if leadership.leader_is_me {
            return self.request(false).await;
        }
        self.peers.read_index(leadership.leader?, None, ATTEMPT_TIMEOUT).await.ok()
    }

    /// Requests a read index from the leader, and a lease if wanted and available.
    pub(crate) async fn request(&self, wants_lease: bool) -> Option<ReadIndex> {
        let leadership = *self.raft.leadership().borrow();
        let (requested, wall) = (Instant::now(), self.wall.wall());
        let (read_index, lease) = if leadership.leader_is_me {
            self.serve(None, wants_lease).await.ok()?
        } else {
            let leader = leadership.leader?;
            let may_promise = wants_lease && !self.lease_unanswered.load(Ordering::Relaxed);
            let promise = if may_promise { self.raft.promise() } else { None };
            let ack = promise.or_else(|| self.raft.leadership_ack());
            let granted = match promise {
                Some(promise) => {
                    self.lease_unanswered.store(true, Ordering::Relaxed);
                    self.peers.lease(leader, promise, ATTEMPT_TIMEOUT).await.ok()?
                }
                None => (self.peers.read_index(leader, ack, ATTEMPT_TIMEOUT).await.ok()?, None),
            };
            self.lease_unanswered.store(false, Ordering::Relaxed);
            self.raft.may_read_at(ack, granted.0.index).then_some(granted)?
        };
        if let Some(lease) = lease {
            self.raft.hold_lease(lease, requested);
            self.lease_ends
                .store(wall.0.saturating_add(lease.duration.as_millis() as i64), Ordering::Release);
        }
        Some(read_index)
    }

    /// Serves a read index request on the leader. `requester` carries a follower's leadership ack, which for a lease is
    /// also its promise not to vote.
    ///
    /// # Errors
    /// This node is not the leader, or no quorum confirmed it.
    pub(crate) async fn serve(
        &self,
        requester: Option<(NodeId, LeadershipAck)>,
        wants_lease: bool,
    ) -> Result<(ReadIndex, Option<Lease>), LeaderRejection> {
        let term = self.raft.leadership().borrow().term;
        // Read before the quorum confirms, so no later leader has published a time yet. If the requester's ack
        // completes the quorum, one may have, but only to reads that are concurrent with this one.
        let time = self
            .leader
            .time
            .read_index_time(term, self.shared.clock())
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
    use super::*;
    use crate::Node;
    use crate::cluster::tests::single_node;
    use crate::host::clock::{SystemClock, WallClock};

    /// The system clock plus the milliseconds for which the host was suspended.
    #[derive(Clone, Default)]
    struct Suspended(Arc<AtomicI64>);

    impl WallClock for Suspended {
        fn now(&self) -> Millis {
            Millis(SystemClock.now().0 + self.0.load(Ordering::Relaxed))
        }
    }

    /// A cluster of one.
    async fn start(clock: Suspended) -> (Node, ReadIndexSource) {
        let node = single_node(clock).await;
        let source = node.inner.replication.get().expect("it serves").read_index_source();
        (node, source)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_lease_does_not_outlast_a_host_that_was_suspended() {
        let clock = Suspended::default();
        let (node, source) = start(clock.clone()).await;
        // On a busy machine the lease may expire by itself, which proves nothing; then retry.
        let shown = async {
            loop {
                source.request(true).await;
                let had_lease = source.lease_read(Instant::now()).is_some();
                clock.0.fetch_add(1_000, Ordering::Relaxed);
                assert_eq!(source.lease_read(Instant::now()), None);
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
        let (queue, stop) = (
            ReadIndexQueue::new(Duration::from_secs(10), Arc::new(ServerContext::new(Default::default()))),
            CancellationToken::new(),
        );
        stop.cancel();
        let refused = Err(Failure::Refused(STOPPING.into()));
        // The first one waits before the task has run at all.
        let end = async {
            tokio::join!(
                queue.wait(false, Caller::Remote),
                queue.run(source, stop),
                queue.wait(true, Caller::Remote)
            )
        };
        let ended = tokio::time::timeout(Duration::from_secs(30), end).await.expect("nobody waits for ever");
        assert_eq!(ended, (refused.clone(), (), refused), "one waited, and one comes too late");
        node.kill().await;
    }

    #[test]
    fn a_read_index_round_trips() {
        let read_index = ReadIndex { index: 7, time: Millis(-1) };
        assert_eq!(ReadIndex::decode(&read_index.encode()), Some(read_index));
        assert_eq!(ReadIndex::decode(&read_index.encode()[..15]), None);
    }
}
