//! `SUBSCRIBE PSUBSCRIBE SSUBSCRIBE` and their counterparts.
//!
//! ```text
//!  SUBSCRIBE a, SUBSCRIBE b, … ─► counted in the log ─► at that place: entered among the subscribers, and said so in the mailbox
//! ```
//!
//! For: what a connection is subscribed to, and the answers. Leaves to others: counting and sending
//! (`crate::clients::notifications`). Invariants: an answer stands in the mailbox among the messages, at the place
//! where the subscription begins or ends; a connection that ends takes its subscriptions with it.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use quorate_commands::{
    Args, Command, Error, Route, SUBSCRIPTION_BYTES_MAX, SessionCommand, SubscriptionKind,
};
use quorate_resp::{Protocol, Reply, Request};

use super::backend::{Admission, Backend};
use super::{Flow, OutputLimits, ReplyMode, Session};
use crate::clients::notifications::{Action, Notification, Notifications, Subscribers, counts};
use crate::requests::group::{Act, Failure, Slot};

/// Subscriptions of one connection at most, of all kinds together.
const SUBSCRIPTIONS_MAX: usize = 1024 * 1024;

/// Commands that the log is told of together.
const UNLOGGED_CHANGES_MAX: usize = 1024;

const TOO_LONG: &str = "ERR The channel name or pattern is too long";
const TOO_MANY: &str =
    "ERR Too many subscriptions on this connection; unsubscribe, or use another connection";

/// What a connection is subscribed to. Its end is the end of that.
#[derive(Debug)]
pub(super) struct Subscriber {
    names: [BTreeSet<Bytes>; 3],
    /// What the log is to be told of next: a client that comes back subscribes to thousands of channels, with a command
    /// for each.
    unlogged: Vec<Change>,
    client: u64,
    notifications: Arc<Notifications>,
}

/// What one command changes.
#[derive(Debug, Clone)]
struct Change {
    kind: SubscriptionKind,
    adds: bool,
    /// Those that it is news for.
    names: Vec<Bytes>,
    confirmation: Bytes,
}

impl Subscriber {
    fn new(client: u64, notifications: &Arc<Notifications>) -> Subscriber {
        notifications.add_listener();
        Subscriber {
            names: Default::default(),
            unlogged: Vec::new(),
            client,
            notifications: Arc::clone(notifications),
        }
    }

    fn len(&self) -> usize {
        self.names.iter().map(BTreeSet::len).sum()
    }

    /// Takes back the last change, which the log does not know of.
    fn undo(&mut self, change: Change) {
        let set = &mut self.names[change.kind.index()];
        for name in change.names {
            if change.adds {
                set.remove(&name);
            } else {
                set.insert(name);
            }
        }
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.notifications.remove_listener(self.client);
    }
}

/// Sees to it that the log's counts are looked at if nobody comes to enter what it has counted.
struct RecountGuard(Option<Arc<Notifications>>);

impl RecountGuard {
    fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for RecountGuard {
    fn drop(&mut self) {
        if let Some(notifications) = self.0.take() {
            notifications.request_recount();
        }
    }
}

/// Whether a command's answers are mail.
pub(super) fn is_answered_by_push(command: SessionCommand) -> bool {
    matches!(command, SessionCommand::Subscribe(_) | SessionCommand::Unsubscribe(_))
}

/// The word in the answers to a command.
fn confirmation_kind(kind: SubscriptionKind, adds: bool) -> &'static str {
    match (kind, adds) {
        (SubscriptionKind::Channel, true) => "subscribe",
        (SubscriptionKind::Channel, false) => "unsubscribe",
        (SubscriptionKind::Pattern, true) => "psubscribe",
        (SubscriptionKind::Pattern, false) => "punsubscribe",
        (SubscriptionKind::Shard, true) => "ssubscribe",
        (SubscriptionKind::Shard, false) => "sunsubscribe",
    }
}

impl<B: Backend> Session<B> {
    /// Whether only commands about subscriptions may run.
    pub(super) fn is_in_subscribed_mode(&self) -> bool {
        self.protocol() == Protocol::Resp2 && self.subscriber.is_some()
    }

    /// Refuses a command that does not go with subscriptions in RESP2.
    pub(super) fn check_subscribed_mode(&self, command: &Command) -> Result<(), Error> {
        if command.while_subscribed || !self.is_in_subscribed_mode() {
            return Ok(());
        }
        let name = command.full_name();
        Err(Error::text(format!(
            "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
        )))
    }

    /// Whether the log is still to be told of subscriptions, which other commands wait for.
    pub(super) fn has_unlogged_subscriptions(&self) -> bool {
        self.subscriber.as_ref().is_some_and(|subscriber| !subscriber.unlogged.is_empty())
    }

    /// Whether that is as much as it is told of at a time.
    pub(super) fn subscription_backlog_full(&self) -> bool {
        self.subscriber.as_ref().is_some_and(|subscriber| subscriber.unlogged.len() >= UNLOGGED_CHANGES_MAX)
    }

    /// Whether a request can go together with those that the log is still to be told of. One that may be refused
    /// cannot: its error has its place behind their answers.
    pub(super) fn can_join_unlogged(&self, request: &Request) -> bool {
        let args: Vec<&[u8]> = request.args().collect();
        let is_subscription =
            |command: &Command| matches!(command.route, Route::Session(kind) if is_answered_by_push(kind));
        let len = self.subscriber.as_ref().map_or(0, Subscriber::len) + args.len();
        !self.restricted
            && self.backend.admission() == Admission::Open
            && len <= SUBSCRIPTIONS_MAX
            && args.iter().all(|name| name.len() <= SUBSCRIPTION_BYTES_MAX)
            && quorate_commands::resolve(Args::new(&args)).is_ok_and(is_subscription)
    }

    /// Subscribes or unsubscribes; the answers come as mail, once the log has been told of it and of those that follow.
    pub(super) fn change_subscriptions(
        &mut self,
        kind: SubscriptionKind,
        adds: bool,
        args: Args<'_>,
    ) -> Result<Flow, Error> {
        let notifications = &self.backend.front().notifications;
        let mut own = match self.subscriber.take() {
            Some(subscriber) => subscriber,
            None => Subscriber::new(self.client.id, notifications),
        };
        let (names, answer) = apply_change(&mut own, kind, adds, args, self.protocol());
        let error = names.iter().any(|name| name.len() > SUBSCRIPTION_BYTES_MAX && adds).then_some(TOO_LONG);
        let error = error.or((own.len() > SUBSCRIPTIONS_MAX).then_some(TOO_MANY)).map(Error::text);
        let change = Change { kind, adds, names, confirmation: answer };
        match error {
            Some(_) => own.undo(change),
            None => own.unlogged.push(change),
        }
        self.store_subscriber(own);
        error.map_or(Ok(Flow::Continue), Err)
    }

    fn store_subscriber(&mut self, own: Subscriber) {
        self.subscriber = (own.len() > 0 || !own.unlogged.is_empty()).then_some(own);
    }

    /// Has the changes counted and entered, all in one request; the answers are in the output after that.
    pub(super) async fn log_subscriptions(&mut self, silent: bool) -> Flow {
        let Some(mut own) = self.subscriber.take() else { return Flow::Continue };
        let changes = std::mem::take(&mut own.unlogged);
        if changes.is_empty() {
            self.store_subscriber(own);
            return Flow::Continue;
        }
        let front = self.backend.front();
        let notifications = Arc::clone(&front.notifications);
        let counts: Vec<_> = changes
            .iter()
            .flat_map(|change| {
                let by = if change.adds { 1 } else { -1 };
                change.names.iter().map(move |name| (change.kind, name.clone(), by))
            })
            .collect();
        let (client, entered) = (self.client.handle(), changes.clone());
        let enter = move |subscribers: &mut Subscribers, limits: &OutputLimits| {
            for Change { kind, adds, names, confirmation: answer } in entered {
                subscribers.change(&client, kind, adds, names, answer, limits);
            }
        };
        let result = if counts.is_empty() {
            notifications
                .enqueue(vec![Notification::Subscribers(Box::new(enter))], || front.tunables().output_limits);
            Ok(Bytes::new())
        } else {
            let guard = RecountGuard(Some(Arc::clone(&notifications)));
            let action = Action::new(move |effects| {
                guard.disarm();
                effects.push(Notification::Subscribers(Box::new(enter)));
            });
            let group = vec![Slot::Internal(counts::count(&counts)), Slot::Act(Act(action))];
            self.backend.write(group.into()).await
        };
        let flow = match result {
            Ok(_) => {
                // What apply has left is done by the task that comes first; the answers are in the mailbox after that.
                while notifications.deliver_batch(&front.tunables().output_limits) {}
                Flow::Continue
            }
            Err(Failure::Refused(text)) => {
                for change in changes.into_iter().rev() {
                    own.undo(change);
                    front.stats.error(text.as_bytes());
                    if !silent && self.reply_mode != ReplyMode::Off {
                        self.reply.error(&text);
                    }
                }
                Flow::Continue
            }
            Err(Failure::Unknown) => Flow::Close,
        };
        self.store_subscriber(own);
        self.take_pushes();
        flow
    }

    /// Ends all subscriptions, so that nobody counts them once that is answered; no word of it to the connection.
    pub(super) async fn unsubscribe_silently(&mut self) -> Flow {
        let Some(mut own) = self.subscriber.take() else { return Flow::Continue };
        let front = self.backend.front();
        let notifications = Arc::clone(&front.notifications);
        let client = self.client.handle();
        let names = std::mem::take(&mut own.names);
        let counts: Vec<_> = SubscriptionKind::ALL
            .into_iter()
            .zip(&names)
            .flat_map(|(kind, names)| names.iter().map(move |name| (kind, name.clone(), -1)))
            .collect();
        let guard = RecountGuard(Some(Arc::clone(&notifications)));
        let action = Action::new(move |effects| {
            guard.disarm();
            effects.push(Notification::Subscribers(Box::new(move |subscribers, limits| {
                for (kind, names) in SubscriptionKind::ALL.into_iter().zip(names) {
                    subscribers.change(
                        &client,
                        kind,
                        false,
                        names.into_iter().collect(),
                        Bytes::new(),
                        limits,
                    );
                }
            })));
        });
        let group = vec![Slot::Internal(counts::count(&counts)), Slot::Act(Act(action))];
        match self.backend.write(group.into()).await {
            Ok(_) => {
                while notifications.deliver_batch(&front.tunables().output_limits) {}
                Flow::Continue
            }
            // What is still entered leaves with the subscriber, and the log is told later.
            Err(Failure::Refused(_)) => Flow::Continue,
            Err(Failure::Unknown) => Flow::Close,
        }
    }
}

/// Changes what a connection is subscribed to; the names that this is news for, and the answers.
fn apply_change(
    own: &mut Subscriber,
    kind: SubscriptionKind,
    adds: bool,
    args: Args<'_>,
    protocol: Protocol,
) -> (Vec<Bytes>, Bytes) {
    let mut reply = Reply::new(protocol);
    let mut changed = Vec::new();
    let mut names: Vec<Bytes> = args.from(1).iter().map(|name| Bytes::copy_from_slice(name)).collect();
    if names.is_empty() {
        names.extend(own.names[kind.index()].iter().cloned());
    }
    let none = names.is_empty();
    let mut answer = |own: &Subscriber, name: Option<&[u8]>| {
        let [channels, patterns, shards] = own.names.each_ref().map(BTreeSet::len);
        let count = if kind == SubscriptionKind::Shard { shards } else { channels + patterns };
        reply.push(3);
        reply.bulk(confirmation_kind(kind, adds).as_bytes());
        reply.bulk_or_null(name);
        reply.count(count);
    };
    for name in names {
        let set = &mut own.names[kind.index()];
        let has_changed = if adds { set.insert(name.clone()) } else { set.remove(&name) };
        answer(own, Some(&name));
        if has_changed {
            changed.push(name);
        }
    }
    if none {
        answer(own, None);
    }
    (changed, reply.take())
}
