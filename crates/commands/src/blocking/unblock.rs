//! Serves, times out and unblocks blocked clients at apply. [`UnblockSink`] wakes the local ones.
//!
//! A blocked request ends exactly once, with one reply or none. Serving a client can make another key ready (`BLMOVE`);
//! [`Unblocker::serve_ready_keys`] handles that too before it returns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_keyspace::{DbIndex, Millis, Rng, Scope, Value, Version};
use quorate_resp::{Protocol, Reply};

use super::{BlockState, BlockType, PendingDelivery, Ticket, Waiter};
use crate::{Args, Command, Events, State, Write};

/// Receives the outcomes for this node's blocked clients.
pub trait UnblockSink {
    /// Returns the blocked client's protocol, or `None` if it is on another node or has disconnected.
    fn protocol(&self, ticket: Ticket) -> Option<Protocol>;

    /// A key with blocked clients has changed.
    fn key_ready(&mut self, db: DbIndex, key: &Arc<[u8]>);

    /// The reply that follows carries popped data, which is put back if the client does not receive it.
    fn delivery_pending(&mut self, _delivery: &PendingDelivery) {}

    /// A blocked request has run again. The sink may take the records of changed keys, but must not change the state.
    fn retried(&mut self, _state: &mut State, _waiter: &Waiter, _command: &'static Command, _args: Args<'_>) {
    }

    /// Undelivered data was put back. The sink may use the state as in [`UnblockSink::retried`].
    fn was_put_back(&mut self, _state: &mut State) {}

    /// A request is no longer blocked.
    fn unblocked(&mut self, ticket: Ticket, waiter: &Waiter, outcome: UnblockOutcome);
}

/// The error reply for `CLIENT UNBLOCK … ERROR`.
pub const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

/// How a blocked request ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UnblockOutcome {
    /// With this reply, which is empty unless the client is on this node.
    Reply(Bytes),
    /// Without a reply. Nothing was popped, so a client that is still connected may block again.
    Lost,
}

/// The reason for unblocking a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unblock {
    /// Reply as on a timeout.
    Timeout,
    /// Reply with an error.
    Error,
    /// The client has disconnected.
    Gone,
}

impl Unblock {
    /// All variants, in the order of their encoding in a batch.
    pub const ALL: [Unblock; 3] = [Unblock::Timeout, Unblock::Error, Unblock::Gone];
}

/// Serves and unblocks clients at one log position.
#[derive(Debug)]
pub struct Unblocker<'a, D> {
    /// The replicated state.
    pub state: &'a mut State,
    /// The version given to changed keys.
    pub version: Version,
    /// The batch's random number generator.
    pub rng: &'a mut Rng,
    /// Collects keyspace notifications.
    pub events: &'a mut Events,
    /// Receives the replies.
    pub sink: &'a mut D,
}

impl<D: UnblockSink> Unblocker<'_, D> {
    /// Serves the clients blocked on keys that have changed, like Redis' `handleClientsBlockedOnKeys`. Call it after
    /// each request; a transaction or script counts as one.
    pub fn serve_ready_keys(&mut self) {
        loop {
            let mut served = None;
            while let Some(db) = self.state.keyspace.next_ready_db(served) {
                served = Some(db);
                for key in self.state.keyspace.db_mut(db).take_ready_keys() {
                    self.sink.key_ready(db, &key);
                    self.serve_key(db, &key);
                }
            }
            if served.is_none() {
                return;
            }
        }
    }

    fn serve_key(&mut self, db: DbIndex, key: &Arc<[u8]>) {
        for kind in BlockType::ALL {
            if kind == BlockType::Group && self.state.feature_level >= State::READY_GROUPS {
                self.serve_groups(db, key);
                continue;
            }
            let mut after = Ticket(0);
            while let Some(ticket) = self.state.waiters.next(db, key, kind, after) {
                if !self.can_serve(db, key, kind) {
                    break;
                }
                self.retry(ticket);
                after = ticket;
            }
        }
    }

    /// Serves the consumers of a stream in ticket order, but passes over a whole group once it has nothing to deliver.
    /// Entries that become idle are left to the periodic retries.
    fn serve_groups(&mut self, db: DbIndex, key: &Arc<[u8]>) {
        let mut heads: BTreeMap<Ticket, Arc<[u8]>> =
            self.state.waiters.first_of_groups(db, key).into_iter().collect();
        while let Some((ticket, group)) = heads.pop_first() {
            if self.can_serve_group(db, key, &group) {
                self.retry(ticket);
                heads.extend(
                    self.state.waiters.next_of_group(db, key, &group, ticket).map(|next| (next, group)),
                );
            } else {
                self.pass_over(db, key, &group, ticket);
            }
        }
    }

    /// Has the effect of retrying a group's consumers, from the ticket `first` on, when they would find nothing: each
    /// counts as seen in all of its streams, so that its `idle` time restarts.
    fn pass_over(&mut self, db: DbIndex, key: &Arc<[u8]>, group: &Arc<[u8]>, first: Ticket) {
        let State { waiters, keyspace, clock, .. } = &mut *self.state;
        let mut by_stream: BTreeMap<&[u8], Vec<(Ticket, &[u8])>> = BTreeMap::new();
        for (ticket, consumer) in waiters.consumers(db, key, group, first).skip(1) {
            for stream in consumer.streams() {
                by_stream.entry(stream).or_default().push((ticket, &consumer.name));
            }
        }
        // A retry reports the changed keys, and creates its consumer again if that was deleted.
        let mut retried = BTreeSet::from([first]);
        let db = keyspace.db_mut(db);
        for (key, consumers) in by_stream {
            let entry = db.get(key, *clock).filter(|entry| entry.value().as_stream().is_some());
            let Some(version) = entry.map(quorate_keyspace::Entry::version) else { continue };
            let mut entry =
                db.get_mut_without_wakeup(key, Scope::Value, *clock, version).expect("the stream was found");
            let stream = entry.value_mut().as_stream_mut().expect("the type was checked");
            stream.change_group(group, |_, group| {
                let deleted = consumers.iter().filter(|(_, name)| !group.mark_seen(name, *clock));
                retried.extend(deleted.map(|(ticket, _)| *ticket));
            });
        }
        for ticket in retried {
            self.retry(ticket);
        }
    }

    /// Whether a consumer group has new entries, or is gone.
    fn can_serve_group(&self, db: DbIndex, key: &[u8], name: &[u8]) -> bool {
        let entry = self.state.keyspace.db(db).get(key, self.state.clock);
        let stream = entry.and_then(|entry| entry.value().as_stream());
        stream.is_none_or(|stream| stream.group(name).is_none_or(|group| group.has_new(stream.entries())))
    }

    /// Whether the key's current value can unblock clients of this type.
    fn can_serve(&self, db: DbIndex, key: &[u8], kind: BlockType) -> bool {
        let entry = self.state.keyspace.db(db).get(key, self.state.clock);
        match (kind, entry.map(quorate_keyspace::Entry::value)) {
            // Stream readers must also learn that their stream is gone.
            (BlockType::Group, _) => true,
            (BlockType::List, Some(value)) => matches!(value, Value::List(_)),
            (BlockType::SortedSet, Some(value)) => matches!(value, Value::SortedSet(_)),
            (BlockType::List | BlockType::SortedSet, None) => false,
        }
    }

    fn retry(&mut self, ticket: Ticket) {
        let waiter = Arc::clone(self.state.waiters.get(ticket).expect("the blocked client was just found"));
        let mut reply = self.reply(ticket);
        let args: Vec<&[u8]> = waiter.request.args().collect();
        let args = Args::new(&args);
        let Ok(command) = crate::resolve(args) else {
            unreachable!("a blocked command was validated when it first ran, or by the snapshot decoder")
        };
        let Unblocker { state, version, rng, events, .. } = self;
        let now = state.clock;
        let block_state = BlockState::Retrying(ticket);
        let (db, version) = (waiter.db, *version);
        let (bytes_max, node, user) = (usize::MAX, None, None);
        let mut write = Write {
            state,
            db,
            now,
            version,
            rng,
            bytes_max,
            events,
            block_state,
            accesses: None,
            node,
            user,
        };
        if let Err(error) = write.run(command, args, &mut reply) {
            reply.error(&error.to_string());
        }
        let is_blocked = matches!(write.block_state, BlockState::Blocked(_));
        self.sink.retried(self.state, &waiter, command, args);
        if !is_blocked {
            if let Some(delivery) = self.state.deliveries.get(ticket) {
                self.sink.delivery_pending(delivery);
            }
            self.end(ticket, UnblockOutcome::Reply(reply.take()));
        }
    }

    /// Retries the requests whose periodic retry is due, then times out those past their deadline.
    pub fn handle_timeouts(&mut self, now: Millis) {
        for ticket in self.state.waiters.take_due_retries(now) {
            // Retrying one request never unblocks another, so every ticket is still valid.
            self.retry(ticket);
        }
        while let Some(ticket) = self.state.waiters.overdue(now) {
            self.unblock(ticket, Unblock::Timeout);
        }
    }

    /// Unblocks a client. Returns `false` if it was not blocked.
    pub fn unblock(&mut self, ticket: Ticket, how: Unblock) -> bool {
        let mut reply = self.reply(ticket);
        match how {
            Unblock::Timeout => reply.null_array(),
            Unblock::Error => reply.error(UNBLOCKED),
            Unblock::Gone => return self.end(ticket, UnblockOutcome::Lost),
        }
        self.end(ticket, UnblockOutcome::Reply(reply.take()))
    }

    /// Removes the blocked clients of nodes that are unreachable or have restarted.
    pub fn remove_clients(&mut self, is_gone: impl Fn(&Waiter) -> bool) {
        let gone: Vec<Ticket> = self
            .state
            .waiters
            .iter()
            .filter(|(_, waiter)| is_gone(waiter))
            .map(|(ticket, _)| ticket)
            .collect();
        for ticket in gone {
            self.end(ticket, UnblockOutcome::Lost);
        }
    }

    /// Completes the pending deliveries that clients have received.
    pub fn ack_deliveries(&mut self, tickets: impl Iterator<Item = Ticket>) {
        tickets.for_each(|ticket| drop(self.state.deliveries.remove(ticket)));
    }

    /// Renews pending deliveries: their node is alive and about to send the replies.
    pub fn renew_deliveries(&mut self, tickets: impl Iterator<Item = Ticket>) {
        let now = self.state.clock;
        tickets.for_each(|ticket| self.state.deliveries.renew(ticket, now));
    }

    /// Puts undelivered data back, newest first. The caller must then serve the ready keys.
    pub fn put_back(&mut self, is_lost: impl Fn(&PendingDelivery) -> bool) {
        let lost = self.state.deliveries.remove_where(is_lost);
        if lost.is_empty() {
            return;
        }
        let Unblocker { state, version, rng, events, .. } = self;
        put_back(state, *version, rng, events, &lost);
        self.sink.was_put_back(self.state);
    }

    /// Ends pending deliveries whose node can no longer report the outcome, as `blocking-pop-delivery` says.
    pub fn end_unconfirmed(&mut self, is_unconfirmed: impl Fn(&PendingDelivery) -> bool) {
        if self.state.settings.delivers_at_most_once() {
            self.state.deliveries.remove_where(is_unconfirmed);
        } else {
            self.put_back(is_unconfirmed);
        }
    }

    fn end(&mut self, ticket: Ticket, outcome: UnblockOutcome) -> bool {
        let State { waiters, keyspace, .. } = &mut *self.state;
        let Some(waiter) = waiters.remove(keyspace, ticket) else { return false };
        self.sink.unblocked(ticket, &waiter, outcome);
        true
    }

    fn reply(&self, ticket: Ticket) -> Reply {
        self.sink.protocol(ticket).map_or_else(Reply::discarding, Reply::new)
    }
}

fn put_back(
    state: &mut State,
    version: Version,
    rng: &mut Rng,
    events: &mut Events,
    lost: &[Arc<PendingDelivery>],
) {
    let (now, bytes_max, block_state) = (state.clock, usize::MAX, BlockState::Forbidden);
    let (db, node, user) = (DbIndex::ZERO, None, None);
    let mut write =
        Write { state, db, now, version, rng, bytes_max, events, block_state, accesses: None, node, user };
    lost.iter().for_each(|lost| write.put_back(lost.db, &lost.popped));
}

impl State {
    /// Ends all pending deliveries, as [`Unblocker::end_unconfirmed`] does.
    pub(crate) fn put_back_all(&mut self) {
        let lost = self.deliveries.remove_where(|_| true);
        if self.settings.delivers_at_most_once() {
            return;
        }
        let mut events = Events::new(self.settings.events());
        put_back(self, Version(0), &mut Rng::from_u64(0), &mut events, &lost);
    }
}
