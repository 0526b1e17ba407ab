//! `SUBSCRIBE`, `PSUBSCRIBE`, `SSUBSCRIBE` and their `UNSUBSCRIBE` counterparts.
//!
//! ```text
//!  SUBSCRIBE a, SUBSCRIBE b, … ─► counted in the log ─► at that position: registered, and confirmed by a push
//! ```
//!
//! A confirmation is queued among the messages at the position where the subscription begins or ends. Closing a
//! connection removes its subscriptions.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use quorate_commands::{
    Args, Command, Error, Route, SUBSCRIPTION_BYTES_MAX, SessionCommand, SubscriptionKind,
};
use quorate_resp::{Protocol, Reply, Request};

use super::backend::{Admission, Backend};
use super::{Flow, OutputLimits, Registration, Session};
use crate::clients::notifications::{Action, Notification, Notifications, Subscribers};
use crate::requests::group::{Act, Failure, Slot};
use quorate_machine::state::internal;

/// The most subscriptions per connection, of all kinds together.
const SUBSCRIPTIONS_MAX: usize = 1024 * 1024;

/// The most commands that are written to the log together.
const UNLOGGED_CHANGES_MAX: usize = 1024;

const TOO_LONG: &str = "ERR The channel name or pattern is too long";
const TOO_MANY: &str =
    "ERR Too many subscriptions on this connection; unsubscribe, or use another connection";

/// A connection's subscriptions, with their changes that are not logged yet.
#[derive(Debug, Default)]
pub(super) struct Subscriptions(Option<Subscriber>);

/// The state while there is a subscription or an unlogged change. Dropping it removes the subscriptions.
#[derive(Debug)]
struct Subscriber {
    names: [BTreeSet<Bytes>; 3],
    /// Changes not yet written to the log. They are batched, because a reconnecting client may send thousands of
    /// single-channel commands.
    unlogged: Vec<Change>,
    client: u64,
    notifications: Arc<Notifications>,
}

/// The subscription changes of one command.
#[derive(Debug)]
struct Change {
    kind: SubscriptionKind,
    adds: bool,
    /// The names that were actually added or removed.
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

    /// Reverts the last change, which is not in the log.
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

/// Forces a check of the replicated subscription counts if it is dropped before the change was registered.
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

/// Returns whether a command replies with pushes.
pub(super) fn replies_by_push(command: SessionCommand) -> bool {
    matches!(command, SessionCommand::Subscribe(_) | SessionCommand::Unsubscribe(_))
}

/// Returns the first element of a confirmation.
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
    /// Returns whether the connection is in RESP2's subscribed mode.
    pub(super) fn is_in_subscribed_mode(&self) -> bool {
        self.protocol() == Protocol::Resp2 && !self.subscriptions.is_empty()
    }

    /// Rejects a command that is not allowed in RESP2's subscribed mode.
    pub(super) fn check_subscribed_mode(&self, command: &Command) -> Result<(), Error> {
        if command.while_subscribed || !self.is_in_subscribed_mode() {
            return Ok(());
        }
        let name = command.full_name();
        Err(Error::text(format!(
            "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
        )))
    }

    /// Returns whether a request can join the unlogged changes. One that may be rejected cannot, because its error must
    /// follow their confirmations.
    pub(super) fn can_join_unlogged(&self, request: &Request) -> bool {
        let args: Vec<&[u8]> = request.args().collect();
        let is_subscription =
            |command: &Command| matches!(command.route, Route::Session(kind) if replies_by_push(kind));
        let len = self.subscriptions.len() + args.len();
        self.backend.admission() == Admission::Open
            && len <= SUBSCRIPTIONS_MAX
            && args.iter().all(|name| name.len() <= SUBSCRIPTION_BYTES_MAX)
            && quorate_commands::resolve(Args::new(&args))
                .is_ok_and(|command| is_subscription(command) && self.is_permitted(command, request))
    }

    /// Subscribes or unsubscribes. The confirmations are pushed once the change, and any that join it, are logged.
    pub(super) fn change_subscriptions(
        &mut self,
        kind: SubscriptionKind,
        adds: bool,
        args: Args<'_>,
    ) -> Result<(), Error> {
        let (protocol, notifications) = (self.protocol(), &self.backend.context().notifications);
        self.subscriptions.change(kind, adds, args, protocol, self.client.id, notifications)
    }

    /// Logs the changes, and adds their confirmations to the output.
    pub(super) async fn log_subscriptions(&mut self) -> Flow {
        if !self.subscriptions.has_unlogged() {
            return Flow::Continue;
        }
        let flow = self.subscriptions.log(&*self.backend, &self.client).await;
        self.take_pushes();
        flow
    }
}

impl Subscriptions {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    fn len(&self) -> usize {
        self.0.as_ref().map_or(0, Subscriber::len)
    }

    /// Returns whether changes wait to be logged. Other commands must wait for them.
    #[inline]
    pub(super) fn has_unlogged(&self) -> bool {
        self.0.as_ref().is_some_and(|subscriber| !subscriber.unlogged.is_empty())
    }

    #[inline]
    pub(super) fn is_backlog_full(&self) -> bool {
        self.0.as_ref().is_some_and(|subscriber| subscriber.unlogged.len() >= UNLOGGED_CHANGES_MAX)
    }

    /// Removes all subscriptions from this node. The log is updated later.
    pub(super) fn clear(&mut self) {
        self.0 = None;
    }

    fn change(
        &mut self,
        kind: SubscriptionKind,
        adds: bool,
        args: Args<'_>,
        protocol: Protocol,
        client: u64,
        notifications: &Arc<Notifications>,
    ) -> Result<(), Error> {
        let mut own = match self.0.take() {
            Some(subscriber) => subscriber,
            None => Subscriber::new(client, notifications),
        };
        let (names, confirmation) = apply_change(&mut own, kind, adds, args, protocol);
        let error = names.iter().any(|name| name.len() > SUBSCRIPTION_BYTES_MAX && adds).then_some(TOO_LONG);
        let error = error.or((own.len() > SUBSCRIPTIONS_MAX).then_some(TOO_MANY)).map(Error::text);
        let change = Change { kind, adds, names, confirmation };
        match error {
            Some(_) => own.undo(change),
            None => own.unlogged.push(change),
        }
        self.store(own);
        error.map_or(Ok(()), Err)
    }

    fn store(&mut self, own: Subscriber) {
        self.0 = (own.len() > 0 || !own.unlogged.is_empty()).then_some(own);
    }

    /// Logs and registers the changes in one request, and queues their confirmations. Closes the connection if that
    /// fails: libraries subscribe once per connection, because Redis never rejects that.
    async fn log(&mut self, backend: &impl Backend, client: &Registration) -> Flow {
        let Some(mut own) = self.0.take() else { return Flow::Continue };
        let changes = std::mem::take(&mut own.unlogged);
        let context = backend.context();
        let notifications = Arc::clone(&context.notifications);
        let counts: Vec<_> = changes
            .iter()
            .flat_map(|change| {
                let by = if change.adds { 1 } else { -1 };
                change.names.iter().map(move |name| (change.kind, name.clone(), by))
            })
            .collect();
        let client = client.handle();
        let enter = move |subscribers: &mut Subscribers, limits: &OutputLimits| {
            for Change { kind, adds, names, confirmation } in changes {
                subscribers.change(&client, kind, adds, names, confirmation, limits);
            }
        };
        let result = if counts.is_empty() {
            notifications.enqueue(vec![Notification::Subscribers(Box::new(enter))], || {
                context.tunables().output_limits
            });
            Ok(Bytes::new())
        } else {
            let guard = RecountGuard(Some(Arc::clone(&notifications)));
            let action = Action::new(move |effects| {
                guard.disarm();
                effects.push(Notification::Subscribers(Box::new(enter)));
            });
            let group = vec![Slot::Internal(internal::count_subscriptions(&counts)), Slot::Act(Act(action))];
            backend.write(group.into()).await
        };
        let flow = match result {
            Ok(_) => {
                // Any task may deliver the applied effects. Afterwards, the confirmations are in the push queue.
                while notifications.deliver_batch(&context.tunables().output_limits) {}
                Flow::Continue
            }
            Err(Failure::Refused(text)) => {
                context.stats.error(text.as_bytes());
                Flow::Close
            }
            Err(Failure::Unknown) => Flow::Close,
        };
        self.store(own);
        flow
    }

    /// Removes all subscriptions without confirmations. Once this returns, no node counts them.
    pub(super) async fn unsubscribe_silently(
        &mut self,
        backend: &impl Backend,
        client: &Registration,
    ) -> Flow {
        let Some(mut own) = self.0.take() else { return Flow::Continue };
        let context = backend.context();
        let notifications = Arc::clone(&context.notifications);
        let client = client.handle();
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
        let group = vec![Slot::Internal(internal::count_subscriptions(&counts)), Slot::Act(Act(action))];
        match backend.write(group.into()).await {
            Ok(_) => {
                while notifications.deliver_batch(&context.tunables().output_limits) {}
                Flow::Continue
            }
            // Dropping the subscriber removes its registrations, and the log is updated later.
            Err(Failure::Refused(_)) => Flow::Continue,
            Err(Failure::Unknown) => Flow::Close,
        }
    }
}

/// Updates a connection's subscriptions. Returns the names that changed, and the confirmations.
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
    let mut confirm = |own: &Subscriber, name: Option<&[u8]>| {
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
        confirm(own, Some(&name));
        if has_changed {
            changed.push(name);
        }
    }
    if none {
        confirm(own, None);
    }
    (changed, reply.take())
}
