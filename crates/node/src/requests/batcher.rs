//! The origin's side of the path of a write: groups wait here, become batches, and get their replies.
//!
//! ```text
//! write(group) ─► waiting ─seal─► open: 5 6 7 ─send─► leader (this node or another)
//!                                  ▲   │
//!        resend from the lowest ───┘   └─► apply(5): replies of all its groups
//! ```
//!
//! While a batch is in flight the next one fills, so a single client waits for nothing and a busy node
//! amortises everything. A second one goes out beside it when as much waits as is in flight, because a round is
//! mostly waiting: for disks, for other nodes, for threads to wake. A first group waits for those of all connections
//! that are ready as well ([`crate::requests::together`]).
//!
//! An open batch is resent, under its number, to the node that leads, until this node has applied it; the replicated
//! table of origins lets it through once ([`crate::log::origins`]). That it takes long is no reason to send it again:
//! the node that has it says so if it does not get into the log, or the way to it breaks.
//!
//! What it leaves to others: stamps and proposals ([`crate::replication::leader`]), execution
//! ([`crate::state::machine`]).
//!
//! Invariants: sequence numbers are given when a batch is sealed, which happens only when there is a leader to send it
//! to; so what still waits has never entered a log and may be refused, and what is open may take effect at any time and
//! is never refused, as an error would be a lie. Batches close in the order of their numbers. All queues are bounded by
//! [`Limits`]. Where an assertion on them fails, on whatever task, the lock is poisoned: the driver's next look ends the
//! node.
//!
//! Called by: connection tasks (`write`), the apply task (`applied`, `overtaken`), its own driver task
//! (leader changes, timeouts, resends). `pump` runs on whichever of them has a reason to send.

use std::collections::VecDeque;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_mutations::Mutation;
use quorate_resp::Request;
use quorate_settings as settings;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::clients::blocked::delivery_acks::DeliveryAcks;
use crate::log::batch::{BatchBuilder, Origin, REQUESTS_MAX};
use crate::requests::coalesce;
use crate::requests::group::{Failure, RequestGroup, Slot};

/// Bounds of the origin's queues.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Batches sent and not yet applied here.
    pub batches_in_flight_max: usize,
    /// A batch of this many bytes is sealed beside any number in flight.
    pub batch_bytes_eager: usize,
    /// No batch grows beyond this, but for a single larger group.
    pub batch_bytes_max: usize,
    /// No batch holds more groups than this.
    pub batch_groups_max: usize,
    /// Bytes of requests that wait to be sealed; beyond it a connection waits with its group in hand.
    pub waiting_bytes_max: usize,
    /// A larger group is refused: it would not fit into a message between nodes.
    pub group_bytes_max: usize,
    /// How long a request waits for a leader before it is refused, and how long an open one waits for its
    /// outcome before its connection is closed.
    pub hold: Duration,
}

/// Bytes of the largest group that nodes send each other, unless told otherwise: as many as a batch may be allowed.
pub(crate) const MESSAGE_BYTES_MAX: usize = settings::BATCH_BYTES_MAX.allowed.max as usize;

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            batches_in_flight_max: settings::BATCHES_IN_FLIGHT_MAX.default_len(),
            batch_bytes_eager: 16 << 10,
            batch_bytes_max: settings::BATCH_BYTES_MAX.default_len(),
            batch_groups_max: settings::BATCH_REQUESTS_MAX.default_len(),
            waiting_bytes_max: settings::HOLD_BYTES_MAX.default_len(),
            group_bytes_max: MESSAGE_BYTES_MAX,
            hold: settings::HOLD_MAX.default_duration(),
        }
    }
}

/// A batch goes out beside others when it holds as many groups as they do together, and at least this many: a smaller
/// one costs more than it brings.
const CONCURRENT_GROUPS_MIN: usize = 4;

/// The reply to a request that never entered the log for want of a leader. Clients retry it.
pub(crate) const NO_LEADER: &str =
    "CLUSTERDOWN No leader could be reached in time; the command was not executed";
/// The reply to a request that could not even be queued.
pub(crate) const OVERLOADED: &str =
    "CLUSTERDOWN Too many requests are queued (hold-bytes-max); the command was not executed";
/// The reply to a request that no other node could be sent.
pub(crate) const TOO_LARGE: &str =
    "ERR The request exceeds the maximum size of a log entry; the command was not executed";
/// The reply to a request that would fill the disk for good.
const TOO_LARGE_FOR_DISK: &str =
    "MISCONF The request is too large for the free disk space of this node; the command was not executed";
/// The reply while the node stops.
pub(crate) const STOPPING: &str = "CLUSTERDOWN The node is stopping; the command was not executed";

/// Where a batch goes: the leader, by whatever way reaches it. Sending never blocks.
pub(crate) trait LeaderLink: Send {
    /// Sends a sealed batch; batches arrive in the order in which they were sent. `false`: the way is
    /// closed, and the driver looks for another.
    fn send(&mut self, data: BytesMut) -> bool;
}

/// A group and the connection that waits for its replies.
#[derive(Debug)]
pub(crate) struct PendingGroup {
    pub(crate) group: RequestGroup,
    pub(crate) reply: oneshot::Sender<Result<Bytes, Failure>>,
    bytes: usize,
    since: Instant,
}

impl PendingGroup {
    pub(crate) fn new(
        group: RequestGroup,
        bytes: usize,
    ) -> (PendingGroup, oneshot::Receiver<Result<Bytes, Failure>>) {
        let (reply, replies) = oneshot::channel();
        (PendingGroup { group, reply, bytes, since: Instant::now() }, replies)
    }
}

/// A batch from when it has its number until it is applied here. Its slots are kept, and written out whenever it is sent.
#[derive(Debug)]
struct InFlightBatch {
    sequence: u64,
    groups: Vec<PendingGroup>,
    /// What the log is told along with them; no slot is for it.
    acks: Option<Request>,
    /// The batch once nobody waits for it any more.
    orphaned: Option<Bytes>,
    sealed: Instant,
    /// How long the node has been busy since then. That time does not count against [`Limits::hold`].
    busy: Duration,
}

impl InFlightBatch {
    fn data(&self, origin: Origin) -> BytesMut {
        if let Some(data) = &self.orphaned {
            return BytesMut::from(&data[..]);
        }
        // It gets all its room at once: what a buffer grows by stays in the log's memory.
        let bytes: usize = self.groups.iter().map(|handed| handed.bytes).sum();
        let mut batch = BatchBuilder::with_capacity(bytes + 64);
        for slot in self.groups.iter().flat_map(|handed| &handed.group.slots) {
            slot.encode(&mut batch);
        }
        if let Some(receipts) = &self.acks {
            batch.push_internal(receipts.args());
        }
        batch.seal(origin, self.sequence)
    }
}

struct Inner {
    queued: VecDeque<PendingGroup>,
    queued_bytes: usize,
    /// A connection lets the others that are ready add their groups, and pumps after them.
    is_coalescing: bool,
    in_flight: VecDeque<InFlightBatch>,
    /// How many of `open`, from the front, went over the present carrier.
    sent: usize,
    sequence: u64,
    link: Option<Box<dyn LeaderLink>>,
    /// Set when the node stops or can take no more writes: new groups are refused with this text.
    rejection: Option<&'static str>,
    /// A larger group does not fit on this node's disk.
    storable_bytes: u64,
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

/// The origin's queues.
pub(crate) struct Batcher {
    origin: Origin,
    limits: Limits,
    /// What the log is to be told of this node's clients goes with the next batch.
    acks: DeliveryAcks,
    inner: Mutex<Inner>,
    /// Wakes the driver: the carrier broke, a batch was refused or skipped.
    resend_needed: Notify,
    /// Wakes the driver: there is a request whose time it has to watch.
    activated: Notify,
    /// Wakes connections that wait for room.
    space_freed: Notify,
}

impl Batcher {
    pub(crate) fn new(origin: Origin, mut limits: Limits) -> Arc<Batcher> {
        // A batch is sent as one message, like the largest group.
        limits.batch_bytes_max = limits.batch_bytes_max.min(limits.group_bytes_max);
        let inner = Inner {
            queued: VecDeque::new(),
            queued_bytes: 0,
            is_coalescing: false,
            in_flight: VecDeque::new(),
            sent: 0,
            sequence: 0,
            link: None,
            rejection: None,
            storable_bytes: u64::MAX,
        };
        Arc::new(Batcher {
            origin,
            limits,
            acks: DeliveryAcks::new(origin),
            inner: Mutex::new(inner),
            resend_needed: Notify::new(),
            activated: Notify::new(),
            space_freed: Notify::new(),
        })
    }

    pub(crate) fn origin(&self) -> Origin {
        self.origin
    }

    pub(crate) fn acks(&self) -> &DeliveryAcks {
        &self.acks
    }

    pub(crate) fn gauges(&self) -> Gauges {
        let inner = self.lock();
        Gauges { waiting: inner.queued.len(), waiting_bytes: inner.queued_bytes, open: inner.in_flight.len() }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("the queue lock is not poisoned")
    }

    /// Takes a group, and returns its replies when this node has applied it.
    ///
    /// # Errors
    /// See [`Failure`]: refused means never executed, unknown means that nothing true can be said.
    pub(crate) async fn write(&self, group: RequestGroup) -> Result<Bytes, Failure> {
        let bytes: usize = group.slots.iter().map(Slot::bytes).sum();
        if bytes > self.limits.group_bytes_max {
            return Err(Failure::Refused(TOO_LARGE.into()));
        }
        let (pending, replies) = PendingGroup::new(group, bytes);
        let since = pending.since;
        let gathers = loop {
            let space_freed = self.space_freed.notified();
            {
                let mut inner = self.lock();
                if let Some(refusal) = inner.rejection {
                    return Err(Failure::Refused(refusal.into()));
                }
                if bytes as u64 > inner.storable_bytes {
                    return Err(Failure::Refused(TOO_LARGE_FOR_DISK.into()));
                }
                // A lone group larger than the bound still passes when nothing else waits.
                if inner.queued.is_empty() || inner.queued_bytes + bytes <= self.limits.waiting_bytes_max {
                    if inner.queued.is_empty() && inner.in_flight.is_empty() {
                        self.activated.notify_one();
                    }
                    inner.queued.push_back(pending);
                    inner.queued_bytes += bytes;
                    let is_much = inner.queued_bytes >= self.limits.batch_bytes_eager;
                    if is_much {
                        self.flush(&mut inner, Instant::now());
                    }
                    break !is_much && !mem::replace(&mut inner.is_coalescing, true);
                }
            }
            if tokio::time::timeout_at(since + self.limits.hold, space_freed).await.is_err() {
                return Err(Failure::Refused(OVERLOADED.into()));
            }
        };
        if gathers {
            coalesce::after_all_ready(|| {
                let mut inner = self.lock();
                inner.is_coalescing = false;
                self.flush(&mut inner, Instant::now());
            })
            .await;
        }
        replies.await.unwrap_or(Err(Failure::Unknown))
    }

    /// Seals and sends as much as the bounds allow.
    fn flush(&self, inner: &mut Inner, now: Instant) {
        if inner.link.is_none() {
            return;
        }
        while inner.in_flight.len() < self.limits.batches_in_flight_max && self.should_seal(inner) {
            self.seal(inner, now);
        }
        while inner.sent < inner.in_flight.len() {
            let data = inner.in_flight[inner.sent].data(self.origin);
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

    fn should_seal(&self, inner: &Inner) -> bool {
        let in_flight: usize = inner.in_flight.iter().map(|open| open.groups.len()).sum();
        let enough = if inner.in_flight.is_empty() { 1 } else { in_flight.max(CONCURRENT_GROUPS_MIN) };
        inner.queued.len() >= enough || inner.queued_bytes >= self.limits.batch_bytes_eager
    }

    /// Makes a batch of those that have waited longest, up to the bounds. One group may be larger than a batch.
    fn seal(&self, inner: &mut Inner, now: Instant) {
        assert!(inner.link.is_some(), "a batch gets a sequence number only when it has a destination");
        let (mut groups, mut bytes, mut requests) = (Vec::new(), 0, 0);
        while let Some(next) = inner.queued.pop_front_if(|next| {
            // One version more is for what the node itself has to say.
            let has_room = bytes + next.bytes <= self.limits.batch_bytes_max
                && groups.len() < self.limits.batch_groups_max
                && requests + next.group.slots.len() < REQUESTS_MAX;
            has_room || groups.is_empty()
        }) {
            bytes += next.bytes;
            requests += next.group.slots.len();
            groups.push(next);
        }
        assert!(!groups.is_empty(), "a batch is not empty");
        assert!(requests < REQUESTS_MAX, "the versions of a batch fit into its entry");
        assert!(inner.queued_bytes >= bytes, "queued bytes were accounted for");
        inner.queued_bytes -= bytes;
        self.space_freed.notify_waiters();
        let last = inner.in_flight.back().map_or(inner.sequence, |open| open.sequence);
        assert!(last == inner.sequence, "batch sequence numbers have no gaps");
        inner.sequence += 1;
        let (sequence, acks) = (inner.sequence, self.acks.take());
        inner.in_flight.push_back(InFlightBatch {
            sequence,
            groups,
            acks,
            orphaned: None,
            sealed: now,
            busy: Duration::ZERO,
        });
    }

    /// A batch of ours is being applied: its groups, to be answered. The next batch goes out at once.
    pub(crate) fn applied(&self, sequence: u64) -> Vec<PendingGroup> {
        let mut inner = self.lock();
        let Some(mut open) = inner.in_flight.pop_front_if(|open| open.sequence == sequence) else {
            assert!(
                inner.in_flight.front().is_none_or(|open| open.sequence > sequence),
                "batches complete in order"
            );
            return Vec::new();
        };
        inner.sent = inner.sent.saturating_sub(1);
        self.acks.on_batch_applied(open.sealed);
        self.flush(&mut inner, Instant::now());
        if Mutation::RepliesSwapped.is_on() {
            open.groups.reverse();
        }
        open.groups
    }

    /// A snapshot brought batches of ours up to `last` to effect: the outcome is known, the replies are not.
    pub(crate) fn on_snapshot_installed(&self, last: u64) {
        let mut inner = self.lock();
        while let Some(open) = inner.in_flight.pop_front_if(|open| open.sequence <= last) {
            inner.sent = inner.sent.saturating_sub(1);
            fail(open.groups, &Failure::Unknown);
        }
        self.flush(&mut inner, Instant::now());
    }

    /// From now on batches go over `carrier`, everything open first.
    pub(crate) fn connect(&self, link: Option<Box<dyn LeaderLink>>) {
        let mut inner = self.lock();
        inner.link = link;
        inner.sent = 0;
        self.flush(&mut inner, Instant::now());
    }

    /// The leader did not take a batch, the way to it broke, or a batch was skipped for an earlier one that
    /// is missing: the driver sends everything open again. Takes no lock, since a carrier may call it.
    pub(crate) fn resend(&self) {
        self.resend_needed.notify_one();
    }

    /// When the oldest batch was sealed that this node has not applied yet.
    pub(crate) fn oldest_batch(&self) -> Option<Instant> {
        // Health checks run on other tasks, and must still reply after an assertion on the queues has failed.
        self.inner.lock().ok()?.in_flight.front().map(|open| open.sealed)
    }

    /// Whether the driver has to find a carrier.
    pub(crate) fn disconnected(&self) -> bool {
        self.inner.lock().ok().is_none_or(|inner| inner.link.is_none())
    }

    /// Waits until a carrier breaks or a batch is refused.
    pub(crate) async fn resend_needed(&self) {
        self.resend_needed.notified().await;
    }

    /// Waits until a group has come to a pipeline that was idle.
    pub(crate) async fn activated(&self) {
        self.activated.notified().await;
    }

    /// Refuses new groups with this text, or takes them again.
    pub(crate) fn set_rejection(&self, rejection: Option<&'static str>) {
        let mut inner = self.lock();
        inner.rejection = rejection;
        if let Some(text) = rejection {
            inner.queued_bytes = 0;
            for waiting in inner.queued.drain(..) {
                let _gone = waiting.reply.send(Err(Failure::Refused(text.into())));
            }
            self.space_freed.notify_waiters();
        }
    }

    /// Rejects groups above this size from now on, if they are larger than an ordinary batch.
    pub(crate) fn set_storable_bytes(&self, bytes: u64) {
        self.lock().storable_bytes = bytes.max(self.limits.batch_bytes_max as u64);
    }

    /// The node has spent `time` on a long entry. The outcome of the open batches is only delayed by that, not unknown, so
    /// their clients keep waiting.
    pub(crate) fn note_busy(&self, time: Duration) {
        self.lock().in_flight.iter_mut().for_each(|open| open.busy += time);
    }

    /// Ends what has waited too long.
    pub(crate) fn expire(&self, now: Instant) {
        let mut inner = self.lock();
        while let Some(waiting) = inner.queued.pop_front_if(|waiting| now - waiting.since >= self.limits.hold)
        {
            inner.queued_bytes -= waiting.bytes;
            let _gone = waiting.reply.send(Err(Failure::Refused(NO_LEADER.into())));
        }
        for open in &mut inner.in_flight {
            if now - open.sealed < self.limits.hold.saturating_add(open.busy) {
                continue;
            }
            // The batch itself stays open: numbers have no gaps. Only nobody waits any more.
            if open.orphaned.is_none() {
                open.orphaned = Some(open.data(self.origin).freeze());
                fail(mem::take(&mut open.groups), &Failure::Unknown);
            }
        }
        drop(inner);
        self.space_freed.notify_waiters();
    }

    /// Whether nothing waits and nothing is open: a drained node may stop.
    pub(crate) fn idle(&self) -> bool {
        let inner = self.lock();
        inner.queued.is_empty() && inner.in_flight.is_empty() && self.acks.is_empty()
    }

    /// The node stops: what waits is refused, what is open is unknown.
    pub(crate) fn close(&self) {
        // Those that wait are told, whatever has gone wrong.
        self.inner.clear_poison();
        self.set_rejection(Some(STOPPING));
        let mut inner = self.lock();
        inner.link = None;
        inner.sent = 0;
        for open in inner.in_flight.drain(..) {
            fail(open.groups, &Failure::Unknown);
        }
    }
}

fn fail(groups: Vec<PendingGroup>, failure: &Failure) {
    for handed in groups {
        let refused = Mutation::FalseRefusal.is_on().then(|| Failure::Refused(NO_LEADER.into()));
        let _gone = handed.reply.send(Err(refused.unwrap_or_else(|| failure.clone())));
    }
}

#[cfg(test)]
mod tests;
