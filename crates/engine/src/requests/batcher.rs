//! The batcher: merges the request groups of all connections into batches, and tracks each batch until it is applied.
//!
//! ```text
//! write(group) ─► queued ─seal─► in flight: 5 6 7 ─send─► leader (this node or another)
//!                                    ▲   │
//!          resend from the oldest ───┘   └─► apply(5): replies of all its groups
//! ```
//!
//! The next batch fills while one is in flight, so a single client never waits and a busy node amortises each round
//! (group commit). A round is mostly waiting for disks, peers and threads, so a further batch is sent as soon as the
//! queue is as large as everything in flight, or at once if rounds are slow and writers few
//! ([`crate::requests::pacing`]). The first group also waits for all other ready connections
//! ([`crate::requests::coalesce`]).
//!
//! A batch in flight is resent, under the same number, to each new leader until this node has applied it. The
//! replicated table of origins admits it once ([`quorate_machine::log::origins`]). Slowness alone causes no resend: either the
//! leader reports a rejection, the link breaks, or a copy has missed its deadline ([`in_flight`]).
//!
//! Invariants:
//! - A batch gets its sequence number when it is sealed, which happens only while there is a link to a leader. So a
//!   queued group has never entered a log and may be rejected. A group in flight is rejected only once a copy
//!   without it is applied.
//! - No group is sent later than [`Limits::hold`] after its arrival, apart from the time of long commands. No copy is
//!   valid for longer than that.
//! - Every group that is given up for its age or its client's departure is counted ([`pending`]).
//! - Groups enter the log in their order of submission, and none follows a dropped one of its [chain](super::chain).
//! - Batches complete in sequence order, and [`Limits`] bounds all queues.
//! - A failed assertion on any task poisons the lock, and the forwarder's next poll then stops the node.

mod in_flight;
mod limits;
mod pending;
mod submission;

use std::collections::VecDeque;
use std::mem;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::BytesMut;
use quorate_keyspace::Millis;
use quorate_mutations::Mutation;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::in_flight::InFlightBatch;
pub use self::limits::Limits;
pub(crate) use self::limits::MESSAGE_BYTES_MAX;
use self::pending::LateWrites;
pub(crate) use self::pending::PendingGroup;
use crate::clients::blocked::delivery_acks::DeliveryAcks;
use crate::clients::late_writes::rule::Rule;
use crate::clients::registry::ClientRegistry;
use crate::requests::disk_admission::{DiskAdmission, SpareBytes};
use crate::requests::group::Failure;
use crate::requests::pacing::Pacing;
use quorate_machine::log::batch::{self, Origin, REQUESTS_MAX};
use quorate_machine::log::origins::Origins;

/// The reply to a request that never entered the log because there was no leader. Clients retry it.
pub(crate) const NO_LEADER: &str =
    "CLUSTERDOWN No leader could be reached in time; the command was not executed";
/// The reply to a request that has waited for `hold-max`, although there may be a leader.
pub(crate) const TIMED_OUT: &str =
    "CLUSTERDOWN The request could not be replicated within hold-max; the command was not executed";
/// The reply to a write that was dropped after its client had closed its side.
pub(crate) const ABANDONED: &str =
    "CLUSTERDOWN The client closed the connection while this node was stalled; the command was not executed";
/// The reply to a request that could not even be queued.
pub(crate) const OVERLOADED: &str =
    "CLUSTERDOWN Too many requests are queued (hold-bytes-max); the command was not executed";
/// The reply to a request that is too large to send to another node.
pub(crate) const TOO_LARGE: &str =
    "ERR The request exceeds the maximum size of a log entry; the command was not executed";
/// The reply to a request that would fill the disk for good.
const TOO_LARGE_FOR_DISK: &str =
    "MISCONF The request is too large for the free disk space of this node; the command was not executed";
/// The reply while the node stops.
pub const STOPPING: &str = "CLUSTERDOWN The node is stopping; the command was not executed";

/// A non-blocking link to the leader.
pub(crate) trait LeaderLink: Send {
    /// Sends a sealed batch, in order. Returns `false` if the link is closed; the forwarder then opens another.
    fn send(&mut self, data: BytesMut) -> bool;

    /// Returns the cluster time, for deadlines. A link that cannot delay a batch needs none.
    fn time(&self) -> Option<Millis> {
        None
    }
}

struct Inner {
    queued: VecDeque<PendingGroup>,
    queued_bytes: usize,
    /// A connection has yielded so that other ready ones can add their groups, and will flush afterwards.
    is_coalescing: bool,
    in_flight: VecDeque<InFlightBatch>,
    /// No further batch is sealed while this many bytes are in flight.
    in_flight_bytes_max: usize,
    pacing: Pacing,
    /// How long the last batch took from sealing to applying.
    last_round: Duration,
    /// How many batches at the front of `in_flight` were sent over the current link.
    sent: usize,
    sequence: u64,
    link: Option<Box<dyn LeaderLink>>,
    /// Since when there has been no link.
    unlinked_since: Option<Instant>,
    /// The node is stopping, and rejects new groups.
    is_closed: bool,
    disk: DiskAdmission,
    /// A larger group does not fit on this node's disk.
    storable_bytes: u64,
}

impl Inner {
    fn timeout_error(&self) -> &'static str {
        if self.link.is_some() { TIMED_OUT } else { NO_LEADER }
    }

    fn bytes_in_flight(&self) -> usize {
        self.in_flight.iter().map(|open| open.bytes).sum()
    }

    /// Returns the error reply for a group that may not be queued.
    fn rejection(&self, pending: &PendingGroup) -> Option<&'static str> {
        let own =
            if self.is_closed { Some(STOPPING) } else { self.disk.rejection(pending.claim(), pending.bytes) };
        own.or_else(|| pending.link.earlier_error())
    }

    fn groups_in_flight(&self) -> usize {
        self.in_flight.iter().map(|open| open.groups.len()).sum()
    }
}

/// Counters for metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Gauges {
    /// Groups that wait to be sealed.
    pub waiting: usize,
    /// Bytes that wait to be sealed.
    pub waiting_bytes: usize,
    /// Batches in flight.
    pub open: usize,
}

/// A node's queued groups and batches in flight.
pub(crate) struct Batcher {
    origin: Origin,
    limits: Limits,
    late: LateWrites,
    acks: DeliveryAcks,
    /// The applied feature level, which decides how requests are encoded.
    level: AtomicU32,
    inner: Mutex<Inner>,
    /// Wakes the forwarder: the link broke, or a batch was rejected or skipped.
    resend_needed: Notify,
    /// Wakes the forwarder: there is a request whose timeout it must watch.
    activated: Notify,
    /// Wakes connections that wait for space in the queue.
    space_freed: Notify,
}

impl Batcher {
    /// The writes of a client that has left without waiting survive a stall of up to `failover_max`.
    pub(crate) fn new(
        origin: Origin,
        mut limits: Limits,
        clients: Arc<ClientRegistry>,
        failover_max: Duration,
    ) -> Arc<Batcher> {
        // A batch is sent as one message, like the largest group.
        limits.batch_bytes_max = limits.batch_bytes_max.min(limits.group_bytes_max);
        let inner = Inner {
            queued: VecDeque::new(),
            queued_bytes: 0,
            is_coalescing: false,
            in_flight: VecDeque::new(),
            in_flight_bytes_max: usize::MAX,
            pacing: Pacing::default(),
            last_round: Duration::ZERO,
            sent: 0,
            sequence: 0,
            link: None,
            unlinked_since: None,
            is_closed: false,
            disk: DiskAdmission::default(),
            storable_bytes: u64::MAX,
        };
        Arc::new(Batcher {
            origin,
            late: LateWrites { clients, rule: Rule::new(limits.hold, failover_max) },
            limits,
            acks: DeliveryAcks::new(origin),
            level: AtomicU32::new(0),
            inner: Mutex::new(inner),
            resend_needed: Notify::new(),
            activated: Notify::new(),
            space_freed: Notify::new(),
        })
    }

    /// Creates the batcher of a node that belongs to no cluster.
    pub(crate) fn standalone(origin: Origin, clients: Arc<ClientRegistry>) -> Arc<Batcher> {
        Batcher::new(origin, Limits::default(), clients, Duration::MAX)
    }

    pub(crate) fn origin(&self) -> Origin {
        self.origin
    }

    pub(crate) fn set_level(&self, level: u32) {
        self.level.store(level, Relaxed);
    }

    pub(crate) fn acks(&self) -> &DeliveryAcks {
        &self.acks
    }

    pub(crate) fn gauges(&self) -> Gauges {
        let inner = self.lock();
        Gauges { waiting: inner.queued.len(), waiting_bytes: inner.queued_bytes, open: inner.in_flight.len() }
    }

    /// Limits the bytes in flight, which every node holds a copy of. One batch of any size still passes.
    pub(crate) fn set_in_flight_bytes_max(&self, bytes: usize) {
        self.lock().in_flight_bytes_max = bytes.max(1);
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("the queue lock is not poisoned")
    }

    /// Seals and sends as many batches as the limits allow. Runs on whichever task has a reason to send.
    fn flush(&self, inner: &mut Inner, now: Instant) {
        if inner.link.is_none() {
            return;
        }
        while inner.in_flight.len() < self.limits.batches_in_flight_max && self.should_seal(inner) {
            self.seal(inner, now);
        }
        while inner.sent < inner.in_flight.len() {
            let data = self.next_copy(inner);
            if !inner.link.as_mut().is_some_and(|carrier| carrier.send(data)) {
                inner.link = None;
                return self.resend();
            }
            inner.sent += 1;
        }
        assert!(
            inner.in_flight.len() <= self.limits.batches_in_flight_max,
            "the number of batches in flight is bounded"
        );
    }

    /// Serialises the first batch that was not sent over the current link.
    fn next_copy(&self, inner: &mut Inner) -> BytesMut {
        // In this order, a stall between the two readings cannot give old requests a new deadline.
        let (time, now) = (inner.link.as_ref().and_then(|link| link.time()), Instant::now());
        let bytes_in_flight = inner.bytes_in_flight();
        let open = &mut inner.in_flight[inner.sent];
        let (mut data, has_command) = open.copy(self.origin, self.level.load(Relaxed), now, &self.late);
        if let Some(time) = time.filter(|_| has_command) {
            let validity = self.late.rule.validity(inner.last_round.max(now - open.sealed), bytes_in_flight);
            batch::set_deadline(&mut data, Millis(time.0.saturating_add(validity.as_millis() as i64)));
        }
        data
    }

    fn should_seal(&self, inner: &Inner) -> bool {
        let is_enough = if inner.in_flight.is_empty() {
            !inner.queued.is_empty()
        } else {
            inner.pacing.should_overlap(inner.queued.len(), inner.groups_in_flight())
        };
        (is_enough || inner.queued_bytes >= self.limits.batch_bytes_eager)
            && inner.bytes_in_flight() < inner.in_flight_bytes_max
    }

    /// Seals the oldest queued groups into a batch, up to the limits. A single group may exceed them.
    fn seal(&self, inner: &mut Inner, now: Instant) {
        assert!(inner.link.is_some(), "a batch gets a sequence number only when it has a destination");
        let (mut groups, mut bytes, mut requests) = (Vec::new(), 0, 0);
        while let Some(next) = inner.queued.pop_front_if(|next| {
            // One version is reserved for the delivery acks.
            let has_room = bytes + next.bytes <= self.limits.batch_bytes_max
                && groups.len() < self.limits.batch_groups_max
                && requests + next.group.slots.len() < REQUESTS_MAX;
            has_room || groups.is_empty()
        }) {
            bytes += next.bytes;
            requests += next.group.slots.len();
            groups.push(PendingGroup { sealed: now, ..next });
        }
        assert!(!groups.is_empty(), "a batch is not empty");
        assert!(requests < REQUESTS_MAX, "the versions of a batch fit into its entry");
        assert!(inner.queued_bytes >= bytes, "queued bytes were accounted for");
        inner.queued_bytes -= bytes;
        self.space_freed.notify_waiters();
        let last = inner.in_flight.back().map_or(inner.sequence, |open| open.sequence);
        assert!(last == inner.sequence, "batch sequence numbers have no gaps");
        inner.sequence += 1;
        inner.in_flight.push_back(InFlightBatch::new(inner.sequence, groups, bytes, self.acks.take(), now));
    }

    /// Completes a batch of which a copy with this many items is being applied, and returns the groups in that copy. The
    /// next batch is sent at once.
    pub(crate) fn applied(&self, sequence: u64, items: usize) -> Vec<PendingGroup> {
        let mut inner = self.lock();
        let Some(open) = inner.in_flight.pop_front_if(|open| open.sequence == sequence) else {
            assert!(
                inner.in_flight.front().is_none_or(|open| open.sequence > sequence),
                "batches complete in order"
            );
            return Vec::new();
        };
        inner.sent = inner.sent.saturating_sub(1);
        self.acks.on_batch_applied(open.sealed);
        let now = Instant::now();
        let outstanding = open.groups.len() + inner.groups_in_flight() + inner.queued.len();
        inner.pacing.record_round(now - open.sealed, outstanding);
        inner.last_round = now - open.sealed;
        self.flush(&mut inner, now);
        drop(inner);
        let mut groups = open.complete(items, &self.late);
        if Mutation::RepliesSwapped.is_on() {
            groups.reverse();
        }
        groups
    }

    /// Fails the batches up to `last`, which an installed snapshot contains: they took effect, but their replies are
    /// lost.
    pub(crate) fn on_snapshot_installed(&self, last: u64) {
        let mut inner = self.lock();
        while let Some(open) = inner.in_flight.pop_front_if(|open| open.sequence <= last) {
            inner.sent = inner.sent.saturating_sub(1);
            fail(open.groups, &Failure::Unknown);
        }
        self.flush(&mut inner, Instant::now());
    }

    /// Switches to another link, and resends all batches in flight over it.
    pub(crate) fn connect(&self, link: Option<Box<dyn LeaderLink>>) {
        let mut inner = self.lock();
        let now = Instant::now();
        // The last link may have carried nothing since the oldest batch was sent.
        let unanswered = inner.in_flight.front().map(|open| (open.sealed + open.busy).min(now));
        let start = inner.unlinked_since.into_iter().chain(unanswered).min();
        start.inspect(|start| self.late.clients.stalls.record(*start));
        inner.unlinked_since = link.is_none().then_some(now);
        inner.link = link;
        inner.sent = 0;
        self.flush(&mut inner, now);
    }

    /// Records a stall from `start` until now.
    pub(crate) fn note_stall(&self, start: Instant) {
        self.late.clients.stalls.record(start);
    }

    /// Nothing has arrived from the leader since `start`. If a client has timed out on an older write, which may still
    /// be in the link's socket, this closes the link and so discards that copy. Batches from before
    /// `delivered` are taken to have left the socket.
    pub(crate) fn withdraw_abandoned(&self, start: Instant, delivered: Option<Instant>) {
        let inner = self.lock();
        let sent = inner
            .in_flight
            .iter()
            .take(inner.sent)
            .filter(|open| (delivered..=Some(start)).contains(&Some(open.sealed)));
        if sent
            .flat_map(|open| &open.groups)
            .any(|pending| pending.missing_from.is_none() && pending.has_timed_out())
        {
            drop(inner);
            self.note_stall(start);
            self.connect(None);
            self.resend();
        }
    }

    /// Has the forwarder resend all batches in flight, after a rejection, a broken link or a gap in the sequence. Takes
    /// no lock, because a link may call it.
    pub(crate) fn resend(&self) {
        self.resend_needed.notify_one();
    }

    /// Returns whether `origins` has admitted batches of this or a later incarnation that this batcher has not sealed.
    /// All its own would then be skipped.
    pub(crate) fn is_superseded(&self, origins: &Origins) -> bool {
        origins.incarnation(self.origin.node) > self.origin.incarnation
            || origins.last(self.origin) > self.lock().sequence
    }

    /// Returns when the oldest batch in flight was sealed.
    pub(crate) fn oldest_batch(&self) -> Option<Instant> {
        // Health checks run on other tasks, and must still reply after an assertion on the queues has failed.
        self.inner.lock().ok()?.in_flight.front().map(|open| open.sealed)
    }

    /// Returns whether there is no link to a leader.
    pub(crate) fn disconnected(&self) -> bool {
        self.inner.lock().ok().is_none_or(|inner| inner.link.is_none())
    }

    /// Waits until a link breaks or a batch is rejected.
    pub(crate) async fn resend_needed(&self) {
        self.resend_needed.notified().await;
    }

    /// Waits until a group arrives at an idle batcher.
    pub(crate) async fn activated(&self) {
        self.activated.notified().await;
    }

    /// Limits queued and new groups to those that may use the last disk space, or with `None` admits all again.
    pub(crate) fn set_spare_bytes(&self, spare: Option<SpareBytes>) {
        let mut inner = self.lock();
        inner.disk.update(spare);
        if spare.is_some() {
            self.reject_queued(&mut inner);
        }
    }

    /// Rejects the queued groups that would no longer be admitted.
    fn reject_queued(&self, inner: &mut Inner) {
        for waiting in mem::take(&mut inner.queued) {
            match inner.rejection(&waiting) {
                None => inner.queued.push_back(waiting),
                Some(text) => {
                    inner.queued_bytes = inner.queued_bytes.saturating_sub(waiting.bytes);
                    waiting.reject(text);
                }
            }
        }
        self.space_freed.notify_waiters();
    }

    /// Rejects groups above this size from now on, if they are larger than an ordinary batch.
    pub(crate) fn set_storable_bytes(&self, bytes: u64) {
        self.lock().storable_bytes = bytes.max(self.limits.batch_bytes_max as u64);
    }

    /// Records that the node spent `time` on a long entry. That delays the writes of all nodes alike, so their
    /// clients keep waiting.
    pub(crate) fn note_busy(&self, time: Duration) {
        let Inner { queued, in_flight, .. } = &mut *self.lock();
        in_flight.iter_mut().for_each(|open| open.busy += time);
        let sealed = in_flight.iter_mut().flat_map(|open| &mut open.groups);
        sealed.chain(queued).for_each(|pending| pending.busy += time);
    }

    /// Fails the groups that have waited for longer than [`Limits::hold`], and the queued ones behind them in their chains.
    pub(crate) fn expire(&self, now: Instant) {
        let mut inner = self.lock();
        let is_due = |waiting: &mut PendingGroup| self.late.wait(waiting, now).age() >= self.limits.hold;
        while let Some(waiting) = inner.queued.pop_front_if(is_due) {
            inner.queued_bytes -= waiting.bytes;
            self.late.reject(waiting, inner.timeout_error());
        }
        inner.in_flight.iter_mut().for_each(|open| open.expire(now, self.limits.hold, &self.late));
        for waiting in mem::take(&mut inner.queued) {
            match waiting.link.earlier_error() {
                None => inner.queued.push_back(waiting),
                Some(why) => {
                    inner.queued_bytes -= waiting.bytes;
                    self.late.reject(waiting, why);
                }
            }
        }
        drop(inner);
        self.space_freed.notify_waiters();
    }

    /// Ends the writes of all connections, because the node is out. Queued ones are rejected. The outcome of those in flight
    /// is unknown, so their connections are closed.
    pub(crate) fn interrupt(&self) {
        let mut inner = self.lock();
        for waiting in mem::take(&mut inner.queued) {
            if waiting.connection().is_some() {
                inner.queued_bytes -= waiting.bytes;
                self.late.reject(waiting, inner.timeout_error());
            } else {
                inner.queued.push_back(waiting);
            }
        }
        let in_flight = inner.in_flight.iter().flat_map(|open| &open.groups);
        in_flight.filter_map(PendingGroup::connection).for_each(|client| client.kill());
        drop(inner);
        self.space_freed.notify_waiters();
    }

    /// Returns whether the node may stop. Reports do not count: the last node of a cluster could never commit them.
    pub(crate) fn is_drained(&self) -> bool {
        let inner = self.lock();
        inner.queued.iter().all(PendingGroup::is_report)
            && inner.in_flight.iter().all(|open| open.has_only_reports)
            && self.acks.is_empty()
    }

    /// Returns whether nothing is queued or in flight.
    pub(crate) fn idle(&self) -> bool {
        let inner = self.lock();
        inner.queued.is_empty() && inner.in_flight.is_empty() && self.acks.is_empty()
    }

    /// Shuts down: queued groups are rejected, and those in flight have an unknown outcome.
    pub(crate) fn close(&self) {
        // Waiting clients must get a reply even after a failed assertion.
        self.inner.clear_poison();
        let mut inner = self.lock();
        inner.is_closed = true;
        self.reject_queued(&mut inner);
        inner.link = None;
        inner.sent = 0;
        for open in inner.in_flight.drain(..) {
            fail(open.groups, &Failure::Unknown);
        }
    }
}

fn fail(groups: Vec<PendingGroup>, failure: &Failure) {
    for pending in groups {
        let refused = Mutation::FalseRefusal.is_on().then(|| Failure::Refused(NO_LEADER.into()));
        let _ = pending.reply.send(Err(refused.unwrap_or_else(|| failure.clone())));
    }
}

#[cfg(test)]
mod tests;
