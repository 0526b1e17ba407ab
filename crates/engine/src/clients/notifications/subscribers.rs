//! This node's Pub/Sub subscriptions, and the fan-out of messages to them. `super` handles ordering and locking.
//!
//! Invariants: the tables by name and by connection agree. A connection whose push queue is closed is in neither. The
//! logged counts of this node plus the unlogged deltas equal its subscriptions.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_commands::{Event, EventClasses, Message, SubscriptionKind, User, Users, pattern_matches};
use quorate_keyspace::Changes;
use quorate_mutations::Mutation;
use quorate_resp::{Protocol, Reply};

use super::{Author, Notification, Tracking};
use crate::clients::identity::Identity;
use crate::clients::memory::SharedPush;
use crate::clients::push_queue::OutputLimits;
use crate::clients::registry::ConnectedClient;

/// The subscribers of a channel or pattern, by client id.
type Listeners = BTreeMap<u64, Arc<ConnectedClient>>;

/// This node's subscriptions.
#[derive(Default)]
pub(crate) struct Subscribers {
    names: [HashMap<Bytes, Listeners>; 3],
    clients: HashMap<u64, [BTreeSet<Bytes>; 3]>,
    /// Deltas still to be added to the logged counts.
    unlogged: BTreeMap<(SubscriptionKind, Bytes), i64>,
    /// The logged counts may differ from the subscriptions.
    needs_recount: bool,
    /// The client that caused the next changes, for `NOLOOP`.
    author: Option<Author>,
    /// The users as of their last change.
    users: Users,
}

/// A message, encoded lazily once per protocol.
struct Encoded<'a> {
    parts: &'a [&'a [u8]],
    forms: [Option<SharedPush>; 2],
}

impl Subscribers {
    pub(super) fn set_users(&mut self, users: Users) {
        self.users = users;
    }

    /// Returns whether a login has ended, or has lost its access to one of these names.
    pub(crate) fn is_forbidden(&self, identity: &Identity, kind: SubscriptionKind, names: &[Bytes]) -> bool {
        let may_listen = |user: &Arc<User>| {
            names.iter().all(|name| user.may_listen(name, kind == SubscriptionKind::Pattern))
        };
        // The session can see a change a moment before this table does, and the change then checks the subscription.
        identity.version <= self.users.version() && !identity.user_in(&self.users).is_ok_and(may_listen)
    }

    /// Adds or removes subscriptions that a connection has logged, and pushes the confirmation to it.
    pub(crate) fn change(
        &mut self,
        client: &Arc<ConnectedClient>,
        kind: SubscriptionKind,
        added: bool,
        names: Vec<Bytes>,
        confirmation: Bytes,
        limits: &OutputLimits,
    ) {
        // If the client has disconnected since, undo whatever the log has just counted wrongly.
        let is_gone = client.is_push_queue_closed();
        let mut owed = Vec::new();
        for name in names {
            if added && is_gone {
                owed.push((kind, name, -1));
            } else if added {
                self.names[kind.index()]
                    .entry(name.clone())
                    .or_default()
                    .insert(client.id, Arc::clone(client));
                let bytes = name.len();
                if self.clients.entry(client.id).or_default()[kind.index()].insert(name) {
                    client.memory.subscription_bytes.fetch_add(bytes, Relaxed);
                }
            } else {
                self.unlink(client.id, kind, &name);
                let own = self.clients.get_mut(&client.id);
                let was_here = own.is_some_and(|own| own[kind.index()].remove(&name));
                if was_here {
                    client.memory.subscription_bytes.fetch_sub(name.len(), Relaxed);
                }
                // The disconnect has already subtracted this subscription.
                if is_gone && !was_here {
                    owed.push((kind, name, 1));
                }
            }
        }
        if is_gone {
            return self.add_unlogged(owed);
        }
        let own = self.clients.get(&client.id);
        client.set_subscription_counts(own.map_or([0; 3], |own| own.each_ref().map(BTreeSet::len)));
        if !confirmation.is_empty() {
            // A client that exceeds its output limit is disconnected and needs no confirmation.
            let _ = client.send(confirmation, limits);
        }
    }

    pub(super) fn any_subscription(
        &self,
        client: u64,
        mut predicate: impl FnMut(SubscriptionKind, &[u8]) -> bool,
    ) -> bool {
        let Some(own) = self.clients.get(&client) else { return false };
        SubscriptionKind::ALL
            .into_iter()
            .zip(own)
            .any(|(kind, names)| names.iter().any(|name| predicate(kind, name)))
    }

    /// Removes all subscriptions of a connection.
    pub(super) fn remove_client(&mut self, client: u64) {
        let Some(own) = self.clients.remove(&client) else { return };
        for (kind, names) in SubscriptionKind::ALL.into_iter().zip(own) {
            for name in names {
                self.unlink(client, kind, &name);
                self.add_unlogged(vec![(kind, name, -1)]);
            }
        }
    }

    fn unlink(&mut self, client: u64, kind: SubscriptionKind, name: &Bytes) {
        let names = &mut self.names[kind.index()];
        if let Some(listeners) = names.get_mut(name) {
            listeners.remove(&client);
            if listeners.is_empty() {
                names.remove(name);
            }
        }
    }

    pub(super) fn deliver(&mut self, notification: Notification, tracking: &Tracking, limits: &OutputLimits) {
        match notification {
            Notification::Message(message) => {
                if Mutation::MessageTwice.is_on() {
                    self.send(&message, limits);
                }
                self.send(&message, limits);
            }
            Notification::Event(event, to) => self.announce(&event, to, limits),
            Notification::Read(read) => tracking.record(&read),
            Notification::Changed(changes) => tracking.changed(&changes, self.author, limits),
            Notification::Evicted(changes) => tracking.changed(&changes, None, limits),
            Notification::Author(author) => self.author = author,
            Notification::Reply(client) => client.mark_reply(),
            Notification::Subscribers(change) => change(self, limits),
            Notification::LoggedCounts(counted) => self.recount(counted),
            Notification::Recount => self.needs_recount = true,
            Notification::Gap => {
                self.disconnect_all();
                tracking.changed(&Changes { all: true, keys: Vec::new() }, None, limits);
                self.needs_recount = true;
            }
        }
    }

    fn send(&self, message: &Message, limits: &OutputLimits) {
        let Message { shard, channel, payload } = message;
        let (kind, word): (_, &[u8]) = match shard {
            true => (SubscriptionKind::Shard, b"smessage"),
            false => (SubscriptionKind::Channel, b"message"),
        };
        if let Some(listeners) = self.names[kind.index()].get(channel) {
            Encoded::new(&[word, channel, payload]).send(listeners, limits);
        }
        if *shard {
            return;
        }
        for (pattern, listeners) in &self.names[SubscriptionKind::Pattern.index()] {
            if pattern_matches(pattern, channel) {
                Encoded::new(&[b"pmessage", pattern, channel, payload]).send(listeners, limits);
            }
        }
    }

    /// Sends a keyspace event to its two channels.
    fn announce(&self, event: &Event, to: EventClasses, limits: &OutputLimits) {
        let Event { name, db, key, .. } = event;
        let db = db.as_u8();
        let name = Bytes::from_static(name.as_bytes());
        if to.to_keyspace() {
            let channel = [format!("__keyspace@{db}__:").as_bytes(), key].concat().into();
            self.send(&Message { shard: false, channel, payload: name.clone() }, limits);
        }
        if to.to_keyevent() {
            let channel = [format!("__keyevent@{db}__:").as_bytes(), &name].concat().into();
            self.send(&Message { shard: false, channel, payload: key.clone() }, limits);
        }
    }

    /// Disconnects all subscribers: that is how they learn that they have missed messages.
    fn disconnect_all(&mut self) {
        let listeners: BTreeMap<_, _> = self.names.iter().flat_map(HashMap::values).flatten().collect();
        if !listeners.is_empty() {
            tracing::warn!(
                clients = listeners.len(),
                "disconnecting Pub/Sub subscribers: this node has missed messages"
            );
        }
        listeners.values().for_each(|client| client.kill());
    }

    /// Recomputes the unlogged deltas from the counts that the log has at this position.
    fn recount(&mut self, counted: Vec<(SubscriptionKind, Bytes, i64)>) {
        self.unlogged.clear();
        let mut lacking: BTreeMap<(SubscriptionKind, Bytes), i64> = BTreeMap::new();
        for (kind, names) in SubscriptionKind::ALL.into_iter().zip(&self.names) {
            for (name, listeners) in names {
                let count = i64::try_from(listeners.len()).unwrap_or(i64::MAX);
                lacking.insert((kind, name.clone()), count);
            }
        }
        for (kind, name, count) in counted {
            *lacking.entry((kind, name)).or_default() -= count;
        }
        self.add_unlogged(lacking.into_iter().map(|((kind, name), count)| (kind, name, count)).collect());
    }

    pub(super) fn take_recount(&mut self) -> bool {
        std::mem::take(&mut self.needs_recount)
    }

    pub(super) fn has_unlogged(&self) -> bool {
        !self.unlogged.is_empty()
    }

    pub(super) fn add_unlogged(&mut self, changes: Vec<(SubscriptionKind, Bytes, i64)>) {
        for (kind, name, by) in changes {
            let key = (kind, name);
            let owed = self.unlogged.get(&key).copied().unwrap_or(0) + by;
            if owed == 0 {
                self.unlogged.remove(&key);
            } else {
                self.unlogged.insert(key, owed);
            }
        }
    }

    pub(super) fn take_unlogged(&mut self, max: usize) -> Vec<(SubscriptionKind, Bytes, i64)> {
        let mut taken = Vec::new();
        while taken.len() < max
            && let Some(((kind, name), by)) = self.unlogged.pop_first()
        {
            taken.push((kind, name, by));
        }
        taken
    }
}

impl<'a> Encoded<'a> {
    fn new(parts: &'a [&'a [u8]]) -> Encoded<'a> {
        Encoded { parts, forms: [None, None] }
    }

    fn send(&mut self, listeners: &Listeners, limits: &OutputLimits) {
        for client in listeners.values() {
            // A client that is disconnected, for example by its output limit, unsubscribes itself.
            let _ = client.send_shared(self.form(client), limits);
        }
    }

    fn form(&mut self, client: &ConnectedClient) -> SharedPush {
        let (Encoded { parts, forms }, protocol) = (self, client.protocol());
        let form = &mut forms[usize::from(protocol == Protocol::Resp3)];
        let form = form.get_or_insert_with(|| {
            let mut reply = Reply::new(protocol);
            reply.push(parts.len());
            parts.iter().for_each(|part| reply.bulk(part));
            client.memory.node.share_push(reply.take())
        });
        form.clone()
    }
}
