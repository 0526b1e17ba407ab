//! Messages: what happens at apply and connections of this node are to be told of.
//!
//! ```text
//!  apply ──► effects ──► queue ──► who listens? ──► mailboxes of connections
//!            (in the order of the log)      └─ counts that the log is owed ──► report ──► the log
//! ```
//!
//! For: `PUBLISH`, keyspace notifications, invalidations for clients' caches, and who is to be told on this node.
//! Leaves to others: the counts of the whole cluster (`quorate_commands`, in the replicated state), sessions and what
//! they answer (`session::subscribe`), mailboxes (`clients::mailbox`). See
//! `docs/decisions/0013-subscriptions-are-counted-in-the-log.md`.
//!
//! Invariants:
//! - Effects take place in the order in which apply made them: a subscriber gets what was sent after its
//!   subscription in the log, and nothing of before.
//! - Apply never waits for subscribers: it leaves its effects in the queue, and looks after them itself only where
//!   more than [`QUEUE_MAX`] wait.
//!
//! Called by: the apply task (`deliver`), `ServerContext::carry_messages` (`work`), sessions (their own subscriptions).

pub(crate) mod counts;
pub(crate) mod monitors;
pub(crate) mod outbox;
mod subscribers;
pub(crate) mod tracking;

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_commands::{Event, EventClasses, Message, PubsubEvent, SubscriptionKind};
use quorate_keyspace::Changes;
use quorate_mutations::Mutation;
use tokio::sync::Notify;

use self::monitors::Monitors;
pub(crate) use self::subscribers::Subscribers;
pub(crate) use self::tracking::{Tracker, Tracking};
use crate::clients::push_queue::OutputLimits;
use crate::clients::registry::{ClientRegistry, ConnectedClient};

/// Effects that wait before apply looks after them itself.
const QUEUE_MAX: usize = 64 * 1024;

/// Effects that are looked after before other tasks may run.
const DELIVERY_BATCH_MAX: usize = 256;

/// A change of who listens to what.
pub(crate) type SubscribersChange = Box<dyn FnOnce(&mut Subscribers, &OutputLimits) + Send>;

/// What an [`Action`] does.
type Run = Box<dyn FnOnce(&mut Vec<Notification>) + Send + Sync>;

/// What apply leaves to be done on this node alone.
pub(crate) enum Notification {
    /// A client has sent a message.
    Message(Message),
    /// A key was changed; its subscribers are told on these channels.
    Event(Event, EventClasses),
    /// Keys were changed.
    Changed(Changes),
    /// Keys have made room for what follows. That is nobody's work: its author is told of them as well.
    Evicted(Changes),
    /// What follows is the work of this client, which may not want to be told of it.
    Author(Option<u64>),
    /// A client that has waited is answered: what follows is to reach it behind that reply.
    Reply(Arc<ConnectedClient>),
    /// The subscribers change, at this place among the notices.
    Subscribers(SubscribersChange),
    /// What the log has this node's subscriptions down as.
    LoggedCounts(Vec<(SubscriptionKind, Bytes, i64)>),
    /// What the log counts for this node may differ from what there is.
    Recount,
    /// Entries were skipped, so messages may have been missed.
    Gap,
}

impl Notification {
    /// The effect of a notice while these classes of events are wanted.
    pub(crate) fn from_notice(notice: PubsubEvent, wanted: EventClasses) -> Notification {
        match notice {
            PubsubEvent::Message(message) => Notification::Message(message),
            PubsubEvent::Event(event) => Notification::Event(event, wanted),
        }
    }
}

/// What is to be done at apply, at a request's place, on the node that took the request.
pub(crate) struct Action(Option<Run>);

impl Action {
    pub(crate) fn new(run: impl FnOnce(&mut Vec<Notification>) + Send + Sync + 'static) -> Action {
        Action(Some(Box::new(run)))
    }

    /// Does it, once.
    pub(crate) fn run(&mut self, effects: &mut Vec<Notification>) {
        if let Some(run) = self.0.take() {
            run(effects);
        }
    }
}

impl fmt::Debug for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Action")
    }
}

/// A node's effects under way, and its listeners.
#[derive(Default)]
pub(crate) struct Notifications {
    /// Which clients keep which keys.
    pub(crate) tracking: Tracking,
    /// Who watches commands.
    pub(crate) monitors: Monitors,
    queue: Mutex<VecDeque<Notification>>,
    /// Effects that have not taken place.
    undelivered: AtomicUsize,
    subscribers: Mutex<Subscribers>,
    /// Connections that are subscribed or about to be.
    listeners: AtomicUsize,
    arrived: Notify,
    counts_changed: Notify,
    /// The log's counts may differ from what there is.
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
        Notifications { tracking: Tracking::new(clients), monitors, ..Notifications::default() }
    }

    /// Whether any connection here is to be told of messages. Set before a subscription enters the log.
    pub(crate) fn has_listeners(&self) -> bool {
        self.listeners.load(Ordering::Acquire) > 0
    }

    /// A connection is about to subscribe for the first time.
    pub(crate) fn add_listener(&self) {
        self.listeners.fetch_add(1, Ordering::AcqRel);
    }

    /// A connection that has entered is gone, or is subscribed to nothing any more.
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

    /// Whether any subscription of a connection is such a one.
    pub(crate) fn any_subscription(
        &self,
        client: u64,
        predicate: impl FnMut(SubscriptionKind, &[u8]) -> bool,
    ) -> bool {
        self.subscribers.lock().any_subscription(client, predicate)
    }

    /// Takes over what apply has left. Never waits for anybody to read.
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
        let waiting = {
            let mut queue = self.queue.lock();
            self.undelivered.fetch_add(notifications.len(), Ordering::AcqRel);
            queue.extend(notifications);
            queue.len()
        };
        if waiting > QUEUE_MAX {
            let limits = limits();
            while self.deliver_batch(&limits) {}
        } else {
            self.arrived.notify_one();
        }
    }

    /// Waits until there may be work.
    pub(crate) async fn arrived(&self) {
        self.arrived.notified().await;
    }

    /// Whether effects have not taken place yet, those that somebody else is at included.
    pub(crate) fn has_undelivered(&self) -> bool {
        self.undelivered.load(Ordering::Acquire) > 0
    }

    /// Sees to it that all that apply has left by now has taken place.
    pub(crate) fn catch_up(&self, limits: &OutputLimits) {
        // The task that is at an effect holds the subscribers until it has taken place.
        while self.has_undelivered() && self.deliver_batch(limits) {}
    }

    /// Looks after some effects, in order, on any task; whether there are more.
    pub(crate) fn deliver_batch(&self, limits: &OutputLimits) -> bool {
        let mut subscribers = self.subscribers.lock();
        for _ in 0..DELIVERY_BATCH_MAX {
            // The task that holds the subscribers takes the next effect, so that the order is kept.
            let Some(effect) = self.queue.lock().pop_front() else { break };
            subscribers.deliver(effect, &self.tracking, limits);
            self.undelivered.fetch_sub(1, Ordering::AcqRel);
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

    /// What the log is told of next: changes of counts, as they are to be added.
    pub(crate) fn take_unlogged(&self, max: usize) -> Vec<(SubscriptionKind, Bytes, i64)> {
        self.subscribers.lock().take_unlogged(max)
    }

    /// The log could not be told.
    pub(crate) fn restore_unlogged(&self, owed: Vec<(SubscriptionKind, Bytes, i64)>) {
        self.subscribers.lock().add_unlogged(owed);
    }

    /// Nobody knows whether the log has been told of some change.
    pub(crate) fn request_recount(&self) {
        self.needs_recount.store(true, Ordering::Release);
        self.counts_changed.notify_one();
    }

    /// Whether the log is to be asked what it has; once.
    pub(crate) fn take_recount(&self) -> bool {
        self.needs_recount.swap(false, Ordering::AcqRel)
    }

    /// Waits until nothing is left to be done.
    pub(crate) async fn drained(&self) {
        loop {
            {
                // The task that has taken the last effect holds the subscribers until it is done.
                let _held = self.subscribers.lock();
                if self.queue.lock().is_empty() {
                    return;
                }
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Waits until the log may have to be told something.
    pub(crate) async fn counts_changed(&self) {
        self.counts_changed.notified().await;
    }
}
