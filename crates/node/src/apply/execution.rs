//! Executes the requests of a batch: each once, in order, identically on every node.
//!
//! Every node, the origin included, executes the requests as the log has them. On the origin, the slots of the batch's
//! groups say how to encode each reply, and reads that follow writes are evaluated in their positions. Other nodes
//! discard the replies and never see those reads.
//!
//! Invariants: the state, the random numbers and the versions depend only on the batch, never on the slots. A
//! transaction's requests all run or none does, at one version.

use std::slice;
use std::sync::Arc;

use bytes::Bytes;
use quorate_commands::{
    Args, BlockContext, Command, Error, Events, Flag, LocalNode, SHORT_WORK_BYTES_MAX, State, Ticket,
    Unblocker, User, Work, WriteContext, work_bytes,
};
use quorate_keyspace::{DbIndex, Millis, Rng, Version};
use quorate_mutations::Mutation;
use quorate_raft::NodeId;
use quorate_resp::{Protocol, Reply};
use tokio::sync::oneshot;

use crate::apply::first_password;
use crate::apply::long_commands::{
    evicts_much, group_takes_long, has_many_waiters, item_takes_long, run_blocking_if, run_each,
};
use crate::apply::reading::ReadContext;
use crate::clients::audit;
use crate::clients::blocked::{UnblockContext, delivery_acks};
use crate::clients::call_stats::CallContext;
use crate::clients::context::ServerContext;
use crate::clients::notifications::{Notification, counts};
use crate::log::batch::{
    BatchItem, BatchRequest, DecodeError, Origin, POSITION_BITS, Requests, Timestamp, WatchedKey,
};
use crate::requests::batcher::PendingGroup;
use crate::requests::group::{BlockedClientHandle, Failure, RequestGroup, Slot, Style};
use crate::requests::transaction::{Transaction, is_unchanged};
use crate::state::voter_memory;

/// The most memory that a stored argument takes beyond its bytes.
const ARGUMENT_BYTES: usize = 64;

/// Replies to send once the lock is released.
pub(crate) type Outbox = Vec<(oneshot::Sender<Result<Bytes, Failure>>, Bytes)>;

/// Returns the version of the work at the end of an entry, after its requests.
pub(crate) fn last_version(index: u64) -> Version {
    Version((index << POSITION_BITS) | ((1 << POSITION_BITS) - 1))
}

/// An admitted batch, and on its origin the groups that wait for its replies.
pub(crate) struct BatchEntry<'a> {
    pub(crate) index: u64,
    pub(crate) stamp: Timestamp,
    pub(crate) origin: Origin,
    /// Whether the origin is this incarnation of this node.
    pub(crate) is_own: bool,
    pub(crate) requests: Requests<'a>,
    pub(crate) groups: Vec<PendingGroup>,
}

/// The local context of a batch. It affects replies and notifications, but never the state.
pub(crate) struct LocalContext<'a> {
    pub(crate) node: NodeId,
    pub(crate) front: &'a ServerContext,
    /// Whether any local connection wants messages.
    pub(crate) has_listeners: bool,
    /// Whether any local connection tracks keys.
    pub(crate) has_trackers: bool,
}

/// The outcome of a batch.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Executed {
    /// Write commands.
    pub(crate) writes: u64,
    /// Keys evicted between its requests.
    pub(crate) evicted: u64,
    /// The memory limit that the origin has reported: see [`voter_memory::reported`].
    pub(crate) memory_limit: Option<u64>,
}

/// Runs a batch.
///
/// # Errors
/// The entry is malformed, or does not match the sealed slots. This is fatal, because the log's checksums matched.
pub(crate) fn run_batch(
    state: &mut State,
    entry: BatchEntry<'_>,
    here: &LocalContext<'_>,
    serving: &mut UnblockContext<'_>,
    outbox: &mut Outbox,
    discard: &mut Reply,
) -> Result<Executed, DecodeError> {
    let BatchEntry { index, stamp, origin, is_own, mut requests, groups } = entry;
    let clock = state.clock;
    // A replicated setting: a class that is wanted changes when expired keys go physically.
    let mut events = Events::new(state.settings.events());
    events.set_wants_messages(here.has_listeners);
    let mut run = Run {
        before_bytes: state.used_bytes(),
        bytes_max: usize::MAX,
        state,
        rng: Rng::from_u64(stamp.seed),
        version: Version(index << POSITION_BITS),
        events,
        executed: Executed::default(),
        asked: CallContext::new(here.front, None),
        origin,
        is_own,
        serving,
        here,
        // Reads have their own seed, because they run only on this node.
        read_seed: stamp.seed ^ index,
    };
    let is_long = |run: &Run<'_, '_>, handed: &PendingGroup| group_takes_long(run.state, &handed.group);
    run_each(&mut run, groups.into_iter(), is_long, |run, handed| -> Result<(), DecodeError> {
        // Without replies the sender is dropped: the outcome is unknown to the client, and its connection is closed.
        if let Some(replies) = run.group(handed.group, &mut requests, discard)? {
            outbox.push((handed.reply, here.front.memory.count_replies(replies)));
        }
        Ok(())
    })?;
    // The requests of other nodes, and those whose clients have stopped waiting.
    let is_long = |run: &Run<'_, '_>, item: &Result<BatchItem<'_>, _>| {
        item.as_ref().is_ok_and(|item| item_takes_long(run.state, item))
    };
    run_each(&mut run, requests, is_long, |run, item| -> Result<(), DecodeError> {
        run.item(item?, None, discard);
        Ok(())
    })?;
    run.collect();
    assert!(run.state.clock == clock, "cluster time does not change within an entry");
    Ok(run.executed)
}

/// The context shared by the requests of one batch.
struct Run<'a, 'd> {
    state: &'a mut State,
    /// The memory in use before the batch.
    before_bytes: usize,
    /// The size to which the current request or transaction may grow the data.
    bytes_max: usize,
    rng: Rng,
    version: Version,
    events: Events,
    executed: Executed,
    asked: CallContext<'a>,
    origin: Origin,
    is_own: bool,
    serving: &'a mut UnblockContext<'d>,
    here: &'a LocalContext<'a>,
    read_seed: u64,
}

impl<'d> Run<'_, 'd> {
    /// Runs a group's part of the batch and returns its replies, or `None` if those of its writes are too large.
    fn group(
        &mut self,
        group: RequestGroup,
        requests: &mut Requests<'_>,
        discard: &mut Reply,
    ) -> Result<Option<Bytes>, DecodeError> {
        self.asked.client = group.client;
        let mut replies = Reply::new(Protocol::Resp2);
        let mut is_whole = true;
        for mut slot in group.slots {
            let is_silent = slot.command().is_some_and(|(_, style)| style.silent);
            let reply = if is_silent || !is_whole { &mut *discard } else { &mut replies };
            if slot.is_logged() {
                let item = requests.next().transpose()?;
                let bytes_max = self.here.front.memory.write_reply_bytes_max(self.state, reply.len());
                let mut is_its = false;
                let run =
                    |reply: &mut Reply| is_its = item.is_some_and(|item| self.item(item, Some(slot), reply));
                is_whole &= reply.bounded(bytes_max, run).is_some();
                if !is_its {
                    return Err(requests.malformed());
                }
            } else if let Slot::Act(act) = &mut slot {
                self.collect();
                act.0.run(&mut self.serving.effects);
            } else {
                self.reading().run_slot(&mut slot, reply);
            }
        }
        if self.here.has_trackers {
            self.collect();
            self.serving.effects.push(Notification::Author(None));
        }
        self.asked.client = None;
        if !is_whole {
            tracing::warn!(
                "closing a connection: the replies to its writes exceed the memory ceiling; the writes have taken effect"
            );
        }
        Ok(is_whole.then(|| replies.take()))
    }

    /// Runs one item, and on its origin replies as its slot says. Returns false if the slot does not match the item.
    fn item(&mut self, item: BatchItem<'_>, slot: Option<Slot>, reply: &mut Reply) -> bool {
        let is_answered = slot.is_some();
        match (item, slot) {
            (BatchItem::Request(request, deadline), slot) => {
                let (start, mut sent) = (reply.len(), None);
                let seat = match slot {
                    None => None,
                    Some(Slot::Write { style, command, request, .. }) => {
                        reply.set_protocol(style.protocol);
                        sent = Some((command, request));
                        None
                    }
                    Some(Slot::Wait { style, seat, .. }) => {
                        reply.set_protocol(style.protocol);
                        Some((seat, style))
                    }
                    Some(_) => return false,
                };
                self.request(&request, deadline, seat, is_answered, reply);
                if let Some((command, sent)) = sent {
                    command.restore_passwords(&sent, reply, start);
                }
            }
            (BatchItem::Unblock { ticket, how }, None) => {
                self.collect();
                self.service().unblock(ticket, how);
            }
            (BatchItem::Unblock { ticket, how }, Some(Slot::Unblock { style, .. })) => {
                self.collect();
                let ended = self.service().unblock(ticket, how);
                if !style.silent {
                    reply.integer(i64::from(ended));
                }
            }
            (BatchItem::Internal(args), None | Some(Slot::Internal(_))) => self.internal(&args),
            (BatchItem::Transaction { watched, requests }, None) => {
                if self.begins_transaction(&requests).is_ok()
                    && (self.is_unchanged(&watched) || Mutation::GivenUpElsewhere.is_on())
                {
                    for request in &requests {
                        self.write_at_once(request, false, reply);
                    }
                }
                self.serve();
            }
            (BatchItem::Transaction { watched, requests }, Some(Slot::Transaction(transaction))) => {
                let writes = transaction.commands.iter().filter(|queued| queued.command.is_write());
                if writes.count() != requests.len() {
                    return false;
                }
                self.transaction(&transaction, &watched, &requests, reply);
            }
            _ => return false,
        }
        true
    }

    /// Moves pending changes and events to the notifications, so that the next notification follows them.
    fn collect(&mut self) {
        if self.here.has_trackers {
            let changes = self.state.keyspace.take_changes();
            if !changes.is_empty() {
                self.serving.effects.push(Notification::Changed(changes));
            }
        }
        if self.events.is_empty() {
            return;
        }
        let notices = self.events.take();
        if self.here.has_listeners {
            let wanted = self.state.settings.events();
            self.serving
                .effects
                .extend(notices.into_iter().map(|notice| Notification::from_notice(notice, wanted)));
        }
    }

    fn internal(&mut self, args: &[&[u8]]) {
        self.version.0 += 1;
        self.collect();
        let origin = self.origin;
        if let Some(bytes) = voter_memory::reported(args) {
            self.executed.memory_limit = Some(bytes);
        } else if !delivery_acks::apply(&mut self.service(), origin, args)
            && !first_password::apply(self.state, args)
        {
            counts::apply(self.state, self.origin, self.here.node, args, &mut self.serving.effects);
        }
    }

    fn transaction(
        &mut self,
        transaction: &Transaction,
        watched: &[WatchedKey<'_>],
        requests: &[BatchRequest<'_>],
        reply: &mut Reply,
    ) {
        let (start, began) = (reply.len(), self.asked.last_end());
        let room = self.begins_transaction(requests);
        let version = self.version;
        if let Err(error) = room {
            transaction.write_abort(&error, reply);
        } else {
            let mut requests = requests.iter();
            let unchanged = self.is_unchanged(watched);
            transaction.write_reply(unchanged, reply, |queued, args, reply| {
                if queued.command.is_write() {
                    let (start, request) = (reply.len(), requests.next());
                    let request = request.expect("there are as many requests as writes");
                    self.write_at_once(request, true, reply);
                    self.ran(queued.command, args.from(0), &reply.as_bytes()[start..]);
                } else {
                    self.reading().read(queued.db, transaction.user_of(queued), queued.command, args, reply);
                }
            });
        }
        assert!(self.version == version, "a transaction has one version");
        let took = self.asked.last_end().saturating_duration_since(began);
        self.asked.count(transaction.command, took, &reply.as_bytes()[start..]);
        self.serve();
    }

    /// Begins a transaction, or fails for lack of memory. It has one version, because no `WATCH` can occur in between.
    fn begins_transaction(&mut self, requests: &[BatchRequest<'_>]) -> Result<(), Error> {
        self.version.0 += 1;
        self.make_room_for(requests)
    }

    /// Evicts before a request or a whole transaction, and fails if it may add data and memory is full. It was admitted
    /// against an earlier state, and other entries may have been applied since.
    fn make_room_for(&mut self, requests: &[BatchRequest<'_>]) -> Result<(), Error> {
        let tells = self.here.has_trackers && self.state.is_over_limit();
        // The previous request's events must precede this one's changes.
        if tells || self.here.has_trackers && !self.events.is_empty() {
            self.collect();
        }
        let evicted = run_blocking_if(evicts_much(self.state, self.before_bytes), || {
            self.state.make_room(self.before_bytes, &mut self.rng, self.version, &mut self.events)
        });
        self.executed.evicted += evicted.keys;
        self.bytes_max = self.state.bytes_max();
        if tells {
            self.serving.effects.push(Notification::Evicted(self.state.keyspace.take_changes()));
        }
        let adds = |request: &&BatchRequest<'_>| {
            request.command.is_some_and(|command| command.flags.has(Flag::DenyOom))
        };
        let added = requests.iter().filter(adds).flat_map(|request| &request.args);
        match added.map(|arg| arg.len() + ARGUMENT_BYTES).sum() {
            0 => Ok(()),
            _ if evicted.is_full => Err(Error::OutOfMemory),
            bytes if !self.state.fits_ceiling(bytes) => Err(Error::MemoryCeiling),
            _ => Ok(()),
        }
    }

    fn is_unchanged(&self, watched: &[WatchedKey<'_>]) -> bool {
        is_unchanged(self.state, self.state.clock, watched.iter().copied())
    }

    fn reading(&mut self) -> ReadContext<'_> {
        let (state, seed, asked) = (&*self.state, &mut self.read_seed, &self.asked);
        ReadContext { state, now: state.clock, shown: state.clock, seed, asked }
    }

    /// Runs a request that may block. `deadline` is that of an earlier attempt, and `seat` is set if its client is
    /// local.
    fn request(
        &mut self,
        request: &BatchRequest<'_>,
        deadline: Option<Option<Millis>>,
        seat: Option<(BlockedClientHandle, Style)>,
        is_answered: bool,
        reply: &mut Reply,
    ) {
        self.version.0 += 1;
        let start = reply.len();
        let Origin { node, incarnation } = self.origin;
        let wait = BlockContext { node: node.0, incarnation, deadline };
        let ticket = match self.make_room_for(slice::from_ref(request)) {
            Ok(()) => self.write(request, Some(wait), is_answered, reply),
            Err(error) => {
                reply.error(&error.to_string());
                None
            }
        };
        assert!(
            ticket.is_none_or(|ticket| ticket.0 == self.version.0),
            "a blocked command has its request's version"
        );
        if self.is_own {
            match (ticket, self.state.hand_overs.get(Ticket(self.version.0))) {
                (Some(ticket), _) => self.serving.waits.register(ticket, seat),
                (None, Some(given)) => self.serving.served_immediately(given, seat.map(|(seat, _)| seat)),
                (None, None) => {}
            }
        }
        self.serve();
        // A blocked request is counted when it is unblocked.
        if let (None, true, Some(command)) = (ticket, is_answered, request.command) {
            self.ran(command, &request.args, &reply.as_bytes()[start..]);
        }
    }

    /// Records a request of a local client.
    fn ran(&mut self, command: &'static Command, args: &[&[u8]], reply: &[u8]) {
        if command.changes_settings() {
            // A request that changes the slow log's threshold is measured against the new one.
            self.here.front.refresh(self.state);
            audit::change(self.asked.client.as_deref(), command, args, reply);
        }
        self.asked.record_call(command, args, reply);
    }

    /// Serves the waiters on keys that the last request has changed.
    fn serve(&mut self) {
        if self.state.keyspace.has_ready_keys() {
            // The request's notifications must precede the waiters' replies.
            self.collect();
            run_blocking_if(has_many_waiters(self.state), || self.service().serve_ready_keys());
        }
    }

    fn service(&mut self) -> Unblocker<'_, UnblockContext<'d>> {
        Unblocker {
            state: self.state,
            version: self.version,
            rng: &mut self.rng,
            events: &mut self.events,
            sink: self.serving,
        }
    }

    /// Runs a write of a transaction.
    fn write_at_once(&mut self, request: &BatchRequest<'_>, is_answered: bool, reply: &mut Reply) {
        if Mutation::WriteDropped.is_on() && (self.version.0 >> POSITION_BITS).is_multiple_of(8) {
            return reply.integer(1);
        }
        let waits = self.write(request, None, is_answered, reply);
        assert!(waits.is_none(), "no command blocks inside a transaction");
    }

    /// Frees memory that the ceiling does not count, before a command that may allocate much.
    fn make_room_in_process(&self, db: DbIndex, command: &Command) {
        let front = self.here.front;
        let has_large_value = self.state.keyspace.db(db).largest_entry_bytes() > SHORT_WORK_BYTES_MAX;
        // A command that is usually short is long here because of its offset or its value. Scripts are never held up.
        let may_copy = command.flags.has(Flag::DenyOom)
            && (command.cost.short_if.is_some() || has_large_value && command.cost.work == Work::Values);
        front.memory.reclaim(self.state, may_copy, || front.release_memory());
    }

    /// Runs one write, and returns its ticket if it blocks.
    fn write(
        &mut self,
        request: &BatchRequest<'_>,
        wait: Option<BlockContext>,
        is_answered: bool,
        reply: &mut Reply,
    ) -> Option<Ticket> {
        let args = Args::new(&request.args);
        self.executed.writes += 1;
        let Some(command) = request.command else {
            // The origin checked it against the same table, and a failure here happens on every node alike.
            let error = quorate_commands::resolve(args).err()?;
            reply.error(&error.to_string());
            return None;
        };
        if self.is_own && !is_answered && command.changes_settings() {
            audit::change(None, command, &request.args, &[]);
        }
        let may_allocate_much =
            !command.is_bounded() && work_bytes(self.state, request.db, command, args) > SHORT_WORK_BYTES_MAX;
        if may_allocate_much {
            self.make_room_in_process(request.db, command);
        }
        // Use the user's definition at this position in the log. A deleted user has no permissions.
        let user = request.user.map(|name| match self.state.users.get(name) {
            Some(user) => Arc::clone(user),
            None => Arc::new(User::gone(name)),
        });
        let context = WriteContext {
            db: request.db,
            now: self.state.clock,
            version: self.version,
            rng: &mut self.rng,
            bytes_max: self.bytes_max,
            events: &mut self.events,
            node: is_answered.then_some(&self.asked as &dyn LocalNode),
            user: user.as_deref(),
        };
        let ticket = quorate_commands::write_or_block(self.state, context, wait, command, args, reply);
        if may_allocate_much {
            let front = self.here.front;
            front.memory.reclaim(self.state, false, || front.release_memory());
        }
        ticket
    }
}

#[cfg(test)]
mod tests;
