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
use quorate_commands::{Args, Command, Error, SUBSCRIPTION_BYTES_MAX, SubscriptionKind};
use quorate_resp::{Protocol, Reply, Request};
use smallvec::SmallVec;

use super::backend::{Backend, ReadMode};
use super::{Flow, Registration, Session};
use crate::clients::identity::Identity;
use crate::clients::notifications::{Action, Notification, Notifications};
use crate::requests::group::{Act, Failure, Slot};
use quorate_machine::state::internal;

/// The most subscriptions per connection, of all kinds together.
const SUBSCRIPTIONS_MAX: usize = 1024 * 1024;

/// The room that a confirmation needs besides its name.
const CONFIRMATION_BYTES: usize = 48;

const TOO_LONG: &str = "ERR The channel name or pattern is too long";
const TOO_MANY: &str =
    "ERR Too many subscriptions on this connection; unsubscribe, or use another connection";

/// A connection's subscriptions, including the changes that are not applied yet.
#[derive(Debug, Default)]
pub(super) struct Subscriptions(Option<Subscriber>);

/// The state while there is a subscription or an outstanding change. Dropping it removes the subscriptions.
#[derive(Debug)]
struct Subscriber {
    names: [BTreeSet<Bytes>; 3],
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
        Subscriber { names: Default::default(), client, notifications: Arc::clone(notifications) }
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

    /// Returns whether these reads name the channel of a subscription that is not applied yet, and so must wait for it.
    #[inline]
    pub(super) fn overtakes_subscription(&self, reads: &[Slot]) -> bool {
        let pending = &self.backend.context().notifications.pending_channels;
        let names_any = |request: &Request| pending.has_any(request.args().skip(1));
        !pending.is_empty()
            && self.read_mode != ReadMode::Local
            && reads.iter().any(|slot| match slot {
                Slot::Read { request, .. } => names_any(request),
                Slot::Transaction(transaction) => {
                    transaction.commands.iter().any(|queued| names_any(&queued.request))
                }
                _ => false,
            })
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

    /// Subscribes or unsubscribes. The change joins the pending requests, and is confirmed once it is applied.
    pub(super) fn change_subscriptions(
        &mut self,
        kind: SubscriptionKind,
        adds: bool,
        args: Args<'_>,
    ) -> Result<(), Error> {
        // Even a confirmation without a change must follow the messages of earlier writes.
        let needs_position = self.subscriptions.listens() && self.has_outstanding_writes();
        let (protocol, notifications) = (self.protocol(), &self.backend.context().notifications);
        let own = self.subscriptions.0.get_or_insert_with(|| Subscriber::new(self.client.id, notifications));
        let (names, confirmation) = apply_change(own, kind, adds, args, protocol);
        let error = names.iter().any(|name| name.len() > SUBSCRIPTION_BYTES_MAX && adds).then_some(TOO_LONG);
        let change = Change { kind, adds, names, confirmation };
        if let Some(error) = error.or((own.len() > SUBSCRIPTIONS_MAX).then_some(TOO_MANY)) {
            own.undo(change);
            return Err(Error::text(error));
        }
        if change.names.is_empty() && !needs_position {
            self.pending.push(Slot::Ready(change.confirmation));
        } else {
            change
                .into_slots(&self.client, self.login.identity().cloned(), notifications)
                .into_iter()
                .for_each(|slot| self.pending.push(slot));
        }
        Ok(())
    }
}

impl Change {
    /// Returns the slots that register the change on this node, and count it in the log.
    fn into_slots(
        self,
        client: &Registration,
        identity: Option<Arc<Identity>>,
        notifications: &Arc<Notifications>,
    ) -> [Slot; 2] {
        let Change { kind, adds, names, confirmation } = self;
        let counts: SmallVec<_, 1> =
            names.iter().map(|name| (kind, name.clone(), if adds { 1 } else { -1 })).collect();
        let (client, guard) = (client.handle(), RecountGuard(Some(Arc::clone(notifications))));
        let pending = adds.then(|| notifications.pending_channels.add(names.clone()));
        let register = Action::new(move |effects, _| {
            guard.disarm();
            drop(pending);
            effects.push(Notification::Subscribers(Box::new(move |subscribers, limits| {
                // The user may have changed while the subscription was committing.
                if adds && identity.is_some_and(|identity| subscribers.is_forbidden(&identity, kind, &names))
                {
                    client.end_login();
                }
                subscribers.change(&client, kind, adds, names, confirmation, limits);
            })));
        });
        [Slot::Act(Act(register)), Slot::Internal(internal::count_subscriptions(&counts))]
    }
}

impl Subscriptions {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.as_ref().is_none_or(|own| own.len() == 0)
    }

    /// Returns whether messages can arrive: the last `UNSUBSCRIBE` may not be applied yet.
    #[inline]
    pub(super) fn listens(&self) -> bool {
        self.0.is_some()
    }

    /// Removes all subscriptions from this node. The log is updated later.
    pub(super) fn clear(&mut self) {
        self.0 = None;
    }

    /// Removes all subscriptions without confirmations. Once this returns, no node counts them.
    pub(super) async fn unsubscribe_silently(
        &mut self,
        backend: &impl Backend,
        client: &Registration,
    ) -> Flow {
        let Some(mut own) = self.0.take().filter(|own| own.len() > 0) else { return Flow::Continue };
        let context = backend.context();
        let all = SubscriptionKind::ALL.into_iter().zip(std::mem::take(&mut own.names));
        let slots = all.filter(|(_, names)| !names.is_empty()).flat_map(|(kind, names)| {
            let change =
                Change { kind, adds: false, names: names.into_iter().collect(), confirmation: Bytes::new() };
            change.into_slots(client, None, &context.notifications)
        });
        let slots: Vec<_> = slots.collect();
        match backend.write(slots.into()).await {
            Ok(_) => {
                context.notifications.catch_up(&context.tunables().output_limits);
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
    let mut names: Vec<Bytes> = args.from(1).iter().map(|name| Bytes::copy_from_slice(name)).collect();
    if names.is_empty() {
        names.extend(own.names[kind.index()].iter().cloned());
    }
    let none = names.is_empty();
    let bytes = names.iter().map(|name| name.len() + CONFIRMATION_BYTES).sum();
    let mut reply = Reply::with_capacity(protocol, bytes);
    let mut confirm = |own: &Subscriber, name: Option<&[u8]>| {
        let [channels, patterns, shards] = own.names.each_ref().map(BTreeSet::len);
        let count = if kind == SubscriptionKind::Shard { shards } else { channels + patterns };
        reply.push(3);
        reply.bulk(confirmation_kind(kind, adds).as_bytes());
        reply.bulk_or_null(name);
        reply.count(count);
    };
    names.retain(|name| {
        let set = &mut own.names[kind.index()];
        let has_changed = if adds { set.insert(name.clone()) } else { set.remove(name) };
        confirm(own, Some(name));
        has_changed
    });
    names.shrink_to_fit();
    if none {
        confirm(own, None);
    }
    (names, reply.take())
}
