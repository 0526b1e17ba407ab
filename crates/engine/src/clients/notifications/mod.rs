//! Delivery of Pub/Sub messages, keyspace notifications and tracking invalidations to this node's clients.
//!
//! ```text
//! apply ──► notifications ──► queue ──► subscribers ──► push queues of connections
//!           (in log order)                   └─ unlogged subscription counts ──► the log
//! ```
//!
//! Cluster-wide subscription counts are replicated state (`quorate_commands`); sessions send their own replies
//! (`session::subscribe`). See `docs/decisions/0013-subscriptions-are-counted-in-the-log.md`.
//!
//! Invariants:
//! - Notifications are delivered in log order: a subscriber gets exactly the messages that follow its subscription in
//!   the log.
//! - The apply task never waits for subscribers. It only queues notifications, and drains the queue itself once more
//!   than [`QUEUE_MAX`] are waiting, or their size passes a part of the clients' share of memory.

pub(crate) mod monitors;
pub(crate) mod outbox;
mod pending_channels;
mod subscribers;
pub(crate) mod tracking;

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_commands::{Event, EventClasses, Message, State, SubscriptionKind, Users};
use quorate_keyspace::Changes;
use quorate_mutations::Mutation;
use quorate_raft::NodeId;
use tokio::sync::Notify;

use self::monitors::Monitors;
use self::pending_channels::PendingChannels;
pub(crate) use self::subscribers::Subscribers;
pub(crate) use self::tracking::{Author, TrackedRead, Tracker, Tracking};
use crate::clients::memory::{Charge, ClientMemory};
use crate::clients::push_queue::OutputLimits;
use crate::clients::registry::{ClientRegistry, ConnectedClient};

/// The queue length above which the apply task drains the queue itself.
const QUEUE_MAX: usize = 64 * 1024;

/// Notifications delivered before yielding to other tasks.
const DELIVERY_BATCH_MAX: usize = 256;

/// A change to the local subscriptions.
pub(crate) type SubscribersChange = Box<dyn FnOnce(&mut Subscribers, &OutputLimits) + Send>;

/// The closure of an [`Action`].
type Run = Box<dyn FnOnce(&mut Vec<Notification>, usize) + Send + Sync>;

/// An event for this node's clients that results from applying an entry.
pub(crate) enum Notification {
    /// A published message.
    Message(Message),
    /// A keyspace event, and the event classes that select its channels.
    Event(Event, EventClasses),
    /// A tracking client has read keys, so only the following changes end their tracking.
    Read(Box<TrackedRead>),
    /// Keys were changed.
    Changed(Changes),
    /// Keys were evicted for the next command. An eviction has no author, so `NOLOOP` does not suppress it.
    Evicted(Changes),
    /// The client that caused the following changes, for `NOLOOP`.
    Author(Option<Author>),
    /// A blocked client was served: the following pushes must reach it after its reply.
    Reply(Arc<ConnectedClient>),
    /// Changes the local subscriptions at this position in the stream.
    Subscribers(SubscribersChange),
    /// This node's subscription counts, as the log has them.
    LoggedCounts(Vec<(SubscriptionKind, Bytes, i64)>),
    /// The logged counts of this node may be wrong, and must be compared with its subscriptions.
    Recount,
    /// Entries were skipped, so messages may have been missed.
    Gap,
}

impl Notification {
    /// The memory that it holds while it is queued.
    fn bytes(&self) -> usize {
        let content = match self {
            Notification::Message(message) => message.channel.len() + message.payload.len(),
            Notification::Event(event, _) => event.key.len(),
            Notification::Changed(changes) | Notification::Evicted(changes) => {
                changes.keys.iter().map(|key| key.len() + size_of::<Box<[u8]>>()).sum()
            }
            Notification::Read(read) => read.bytes(),
            _ => 0,
        };
        content + size_of::<Notification>()
    }

    /// Reads a node's subscription counts from the replicated state.
    pub(crate) fn logged_counts(state: &State, node: NodeId) -> Notification {
        let all = SubscriptionKind::ALL.into_iter().flat_map(|kind| {
            let own = state.subscriptions.of_node(kind, node.0);
            own.map(move |(name, count)| (kind, name.clone(), i64::from(count)))
        });
        Notification::LoggedCounts(all.collect())
    }
}

/// A callback that runs when a request is applied, only on the node that received the request. It gets the size of its
/// group's replies so far.
pub(crate) struct Action(Option<Run>);

impl Action {
    pub(crate) fn new(run: impl FnOnce(&mut Vec<Notification>, usize) + Send + Sync + 'static) -> Action {
        Action(Some(Box::new(run)))
    }

    /// Runs the callback, at most once.
    pub(crate) fn run(&mut self, effects: &mut Vec<Notification>, reply_bytes: usize) {
        if let Some(run) = self.0.take() {
            run(effects, reply_bytes);
        }
    }
}

impl fmt::Debug for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Action")
    }
}

/// A node's queued notifications and their recipients.
#[derive(Default)]
pub(crate) struct Notifications {
    pub(crate) tracking: Tracking,
    pub(crate) monitors: Monitors,
    pub(crate) pending_channels: Arc<PendingChannels>,
    queue: Mutex<VecDeque<Notification>>,
    /// The size of the undelivered notifications.
    bytes: Mutex<Charge>,
    memory: Arc<ClientMemory>,
    /// Notifications that are queued or being delivered.
    undelivered: AtomicUsize,
    subscribers: Mutex<Subscribers>,
    /// Connections that are subscribed or about to be.
    listeners: AtomicUsize,
    arrived: Notify,
    counts_changed: Notify,
    /// The logged counts may differ from the local subscriptions.
    needs_recount: AtomicBool,
}

impl fmt::Debug for Notifications {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Notifications").field("listeners", &self.listeners).finish_non_exhaustive()
    }
}

impl Notifications {
    pub(crate) fn new(clients: Arc<ClientRegistry>) -> Notifications {
        let monitors = Monitors::new(Arc::clone(&clients));
        let memory = Arc::clone(&clients.memory);
        let bytes = Mutex::new(memory.charge_common(0));
        Notifications {
            tracking: Tracking::new(clients),
            monitors,
            bytes,
            memory,
            ..Notifications::default()
        }
    }

    /// Returns whether any local connection wants messages. True before its subscription enters the log.
    pub(crate) fn has_listeners(&self) -> bool {
        self.listeners.load(Ordering::Acquire) > 0
    }

    /// Counts a connection that is about to subscribe for the first time.
    pub(crate) fn add_listener(&self) {
        self.listeners.fetch_add(1, Ordering::AcqRel);
    }

    /// Removes a listener that has disconnected or has no subscriptions left.
    pub(crate) fn remove_listener(&self, client: u64) {
        let owes = {
            let mut subscribers = self.subscribers.lock();
            subscribers.remove_client(client);
            subscribers.has_unlogged()
        };
        self.listeners.fetch_sub(1, Ordering::AcqRel);
        if owes {
            self.counts_changed.notify_one();
        }
    }

    /// Sets the users against which subscriptions are checked when they are registered.
    pub(crate) fn set_users(&self, users: &Users) {
        self.subscribers.lock().set_users(users.clone());
    }

    /// Returns whether any subscription of `client` satisfies the predicate.
    pub(crate) fn any_subscription(
        &self,
        client: u64,
        predicate: impl FnMut(SubscriptionKind, &[u8]) -> bool,
    ) -> bool {
        self.subscribers.lock().any_subscription(client, predicate)
    }

    /// Queues an entry's notifications. Never waits for a client to read.
    pub(crate) fn enqueue(
        &self,
        mut notifications: Vec<Notification>,
        limits: impl FnOnce() -> OutputLimits,
    ) {
        if Mutation::MessagesReversed.is_on() {
            notifications.reverse();
        }
        if notifications.is_empty() {
            return;
        }
        let bytes = {
            let mut charge = self.bytes.lock();
            let bytes = charge.get() + notifications.iter().map(Notification::bytes).sum::<usize>();
            charge.set(bytes);
            bytes
        };
        let waiting = {
            let mut queue = self.queue.lock();
            self.undelivered.fetch_add(notifications.len(), Ordering::AcqRel);
            queue.extend(notifications);
            queue.len()
        };
        if waiting > QUEUE_MAX || bytes > self.memory.common_bytes_max() {
            let limits = limits();
            while self.deliver_batch(&limits) {}
        } else {
            self.arrived.notify_one();
        }
    }

    /// Waits until notifications may be queued.
    pub(crate) async fn arrived(&self) {
        self.arrived.notified().await;
    }

    /// Returns whether any notification is undelivered, including one that another task is delivering.
    pub(crate) fn has_undelivered(&self) -> bool {
        self.undelivered.load(Ordering::Acquire) > 0
    }

    /// Delivers all notifications queued so far.
    pub(crate) fn catch_up(&self, limits: &OutputLimits) {
        // A task that is delivering a notification holds the subscribers' lock until it is done.
        while self.has_undelivered() && self.deliver_batch(limits) {}
    }

    /// Delivers a batch of notifications in order, on any task. Returns whether more are queued.
    pub(crate) fn deliver_batch(&self, limits: &OutputLimits) -> bool {
        let mut subscribers = self.subscribers.lock();
        let mut delivered_bytes = 0;
        for _ in 0..DELIVERY_BATCH_MAX {
            // Pop under the subscribers' lock, to preserve the order.
            let Some(effect) = self.queue.lock().pop_front() else { break };
            delivered_bytes += effect.bytes();
            subscribers.deliver(effect, &self.tracking, limits);
            self.undelivered.fetch_sub(1, Ordering::AcqRel);
        }
        if delivered_bytes > 0 {
            let mut charge = self.bytes.lock();
            let bytes = charge.get() - delivered_bytes;
            charge.set(bytes);
        }
        let (owes, doubtful) = (subscribers.has_unlogged(), subscribers.take_recount());
        drop(subscribers);
        if doubtful {
            self.request_recount();
        } else if owes {
            self.counts_changed.notify_one();
        }
        !self.queue.lock().is_empty()
    }

    /// Takes up to `max` count deltas to write to the log.
    pub(crate) fn take_unlogged(&self, max: usize) -> Vec<(SubscriptionKind, Bytes, i64)> {
        self.subscribers.lock().take_unlogged(max)
    }

    /// Puts back deltas whose write was rejected.
    pub(crate) fn restore_unlogged(&self, owed: Vec<(SubscriptionKind, Bytes, i64)>) {
        self.subscribers.lock().add_unlogged(owed);
    }

    /// Schedules a recount, because the outcome of writing a delta is unknown.
    pub(crate) fn request_recount(&self) {
        self.needs_recount.store(true, Ordering::Release);
        self.counts_changed.notify_one();
    }

    /// Returns whether a recount is due, and clears the flag.
    pub(crate) fn take_recount(&self) -> bool {
        self.needs_recount.swap(false, Ordering::AcqRel)
    }

    /// Waits until all notifications are delivered.
    pub(crate) async fn drained(&self) {
        loop {
            {
                // The task that popped the last notification holds this lock until it has delivered it.
                let _guard = self.subscribers.lock();
                if self.queue.lock().is_empty() {
                    return;
                }
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Waits until there may be deltas to log, or a recount is due.
    pub(crate) async fn counts_changed(&self) {
        self.counts_changed.notified().await;
    }
}
