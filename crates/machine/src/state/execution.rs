//! Executes the requests of a batch: each once, in order, by the same code on every node.
//!
//! A [`Batch`] is a cursor. The origin's frontend advances it with its clients' reply buffers, and may read the state
//! between two writes. It cannot skip, reorder or alter a request.
//!
//! Invariants: the state, the random numbers and the versions depend only on the batch. A transaction's requests all
//! run or none does, at one version.

use std::sync::Arc;
use std::{mem, slice, vec};

use quorate_commands::{
    Args, BlockContext, Error, Events, Flag, Principal, SHORT_WORK_BYTES_MAX, State, Ticket, Unblocker, User,
    Work, WriteContext, time, work_bytes,
};
use quorate_keyspace::{DbIndex, Millis, Rng, Version};
use quorate_mutations::Mutation;
use quorate_raft_types::NodeId;
use quorate_resp::Reply;

use super::cost::{evicts_much, expires_much, has_many_waiters};
use super::effects::{
    Audience, Effect, EntryStats, Frontend, WaiterEffects, Writer, emit_changes, emit_events,
};
use super::voter_memory::Report;
use super::{expiry, internal};
use crate::log::batch::{BatchItem, BatchRequest, DecodeError, Origin, POSITION_BITS, Requests, WatchedKey};

/// The identity of an admitted batch.
#[derive(Debug, Clone, Copy)]
pub struct BatchId {
    pub index: u64,
    pub origin: Origin,
    pub sequence: u64,
    pub seed: u64,
}

/// A batch that is being executed.
pub struct Batch<'a> {
    id: BatchId,
    state: &'a mut State,
    stats: &'a mut EntryStats,
    next: Option<Result<BatchItem<'a>, DecodeError>>,
    rest: Requests<'a>,
    /// The login of the current item.
    principal: Option<Principal<'a>>,
    /// The remaining writes of the current transaction.
    queued: vec::IntoIter<BatchRequest<'a>>,
    /// The memory in use before the batch.
    before_bytes: usize,
    /// The size to which the current request or transaction may grow the data.
    bytes_max: usize,
    rng: Rng,
    version: Version,
    events: Events,
    memory_reports: Vec<(NodeId, Report)>,
}

impl<'a> Batch<'a> {
    /// Runs a whole batch. Returns its reports on the memory of nodes.
    pub(super) fn run(
        id: BatchId,
        mut requests: Requests<'a>,
        state: &'a mut State,
        stats: &'a mut EntryStats,
        frontend: &mut impl Frontend,
    ) -> Result<Vec<(NodeId, Report)>, DecodeError> {
        // The classes are a replicated setting, because they affect when expired keys are removed.
        let mut events = Events::new(state.settings.events());
        let Audience { subscribers, replicas, .. } = frontend.audience();
        events.set_wants_messages(subscribers || replicas);
        let clock = state.clock;
        let mut batch = Batch {
            id,
            before_bytes: state.used_bytes(),
            state,
            stats,
            next: requests.next(),
            rest: requests,
            principal: None,
            queued: vec::IntoIter::default(),
            bytes_max: usize::MAX,
            rng: Rng::from_u64(id.seed),
            version: Version(id.index << POSITION_BITS),
            events,
            memory_reports: Vec::new(),
        };
        frontend.drive(&mut batch)?;
        while batch.next.is_some() {
            batch.run_next(frontend, &mut Reply::discarding(), |_, _, _, _| {})?;
        }
        batch.flush(frontend);
        assert!(batch.state.clock == clock, "cluster time does not change within an entry");
        Ok(batch.memory_reports)
    }

    pub fn id(&self) -> BatchId {
        self.id
    }

    pub fn state(&self) -> &State {
        self.state
    }

    /// Returns the next item, if there is a well-formed one.
    pub fn peek(&self) -> Option<&BatchItem<'a>> {
        self.next.as_ref()?.as_ref().ok()
    }

    /// Returns the number of items that have not run.
    pub fn remaining(&self) -> usize {
        usize::from(self.next.is_some()) + self.rest.remaining()
    }

    /// Returns the error for a batch that does not hold the expected item.
    pub fn malformed(&self) -> DecodeError {
        self.rest.malformed()
    }

    /// Runs the next item, and writes its reply.
    ///
    /// A transaction calls `in_transaction` before its first write: with `Ok(false)` if a watched key has changed, and
    /// with an error if it is aborted. The callback may interleave reads with [`Batch::run_queued`].
    pub fn run_next<F: Frontend>(
        &mut self,
        frontend: &mut F,
        reply: &mut Reply,
        in_transaction: impl FnOnce(&mut Self, &mut F, Result<bool, Error>, &mut Reply),
    ) -> Result<(), DecodeError> {
        self.principal = self.rest.principal();
        match mem::replace(&mut self.next, self.rest.next()).ok_or_else(|| self.malformed())?? {
            BatchItem::Request(request, deadline) => self.request(frontend, &request, deadline, reply),
            BatchItem::Unblock { ticket, how } => {
                self.flush(frontend);
                let was_blocked = self.unblocker(&mut WaiterEffects(frontend)).unblock(ticket, how);
                reply.integer(i64::from(was_blocked));
            }
            BatchItem::Internal(args) if let Some(name) = internal::killed_user(&args) => {
                let request: [&[u8]; 4] = [b"CLIENT", b"KILL", b"USER", name];
                match self.authorize(frontend, &BatchRequest::new(DbIndex::ZERO, None, request.into())) {
                    Ok(()) => {
                        self.state.users.end_logins(name);
                        reply.integer(self.state.users.version().cast_signed());
                    }
                    Err(error) => reply.error(&error.to_string()),
                }
            }
            BatchItem::Internal(args) => {
                self.version.0 += 1;
                self.flush(frontend);
                let (sender, sink) = (self.id.origin.node, &mut WaiterEffects(frontend));
                let report = internal::apply(&mut self.unblocker(sink), sender, &args, reply);
                self.memory_reports.extend(report);
            }
            BatchItem::Transaction { watched, requests } => {
                // One version is enough, because no `WATCH` can occur in between.
                self.version.0 += 1;
                let version = self.version;
                time::advance(self.state, self.state.clock);
                let runs = self.admit(frontend, &requests).map(|()| {
                    is_unchanged(self.state, self.state.clock, watched.iter().copied())
                        || Mutation::GivenUpElsewhere.is_on() && frontend.local_node().is_none()
                });
                if matches!(runs, Ok(true)) {
                    self.queued = requests.into_iter();
                }
                in_transaction(self, frontend, runs, reply);
                while self.run_queued(frontend, reply) {}
                assert!(self.version == version, "a transaction has one version");
                self.serve_waiters(frontend);
            }
        }
        Ok(())
    }

    /// Runs the next write of the current transaction. Returns false if there is none.
    pub fn run_queued(&mut self, frontend: &mut impl Frontend, reply: &mut Reply) -> bool {
        let Some(request) = self.queued.next() else { return false };
        let start = reply.len();
        if Mutation::WriteDropped.is_on() && self.id.index.is_multiple_of(8) {
            reply.integer(1);
        } else {
            let ticket = self.write(frontend, &request, None, reply);
            assert!(ticket.is_none(), "no command blocks inside a transaction");
        }
        self.emit_executed(frontend, &request, &reply.as_bytes()[start..]);
        true
    }

    /// Emits the pending invalidations and events, so that the next effect follows them.
    pub fn flush(&mut self, frontend: &mut impl Frontend) {
        if frontend.audience().trackers {
            emit_changes(frontend, self.state);
        }
        emit_events(frontend, self.state, &mut self.events);
    }

    /// Runs a request that may block. `deadline` is that of an earlier attempt.
    fn request(
        &mut self,
        frontend: &mut impl Frontend,
        request: &BatchRequest<'_>,
        deadline: Option<Option<Millis>>,
        reply: &mut Reply,
    ) {
        self.version.0 += 1;
        let start = reply.len();
        let Origin { node, incarnation } = self.id.origin;
        let block = BlockContext { node: node.0, incarnation, deadline };
        let ticket = match self.admit(frontend, slice::from_ref(request)) {
            Ok(()) => self.write(frontend, request, Some(block), reply),
            Err(error) => {
                reply.error(&error.to_string());
                None
            }
        };
        if let Some(ticket) = ticket {
            assert!(ticket.0 == self.version.0, "a blocked command has its request's version");
            frontend.emit(Effect::Blocked(ticket));
        } else if let Some(delivery) = self.state.deliveries.get(Ticket(self.version.0)) {
            frontend.emit(Effect::Popped(delivery));
        }
        self.serve_waiters(frontend);
        if ticket.is_none() {
            self.emit_executed(frontend, request, &reply.as_bytes()[start..]);
        }
    }

    fn emit_executed(&self, frontend: &mut impl Frontend, request: &BatchRequest<'_>, reply: &[u8]) {
        if let Some(command) = request.command {
            frontend.emit(Effect::Executed { state: self.state, command, args: &request.args, reply });
        }
    }

    /// Repeats the checks of a request or a whole transaction. Its node has admitted it against an earlier state.
    fn admit(&mut self, frontend: &mut impl Frontend, requests: &[BatchRequest<'_>]) -> Result<(), Error> {
        if self.principal.is_some_and(|principal| principal.version != self.state.users.version()) {
            requests.iter().try_for_each(|request| self.authorize(frontend, request))?;
        }
        self.evict_for(frontend, requests)
    }

    fn authorize(&self, frontend: &mut impl Frontend, request: &BatchRequest<'_>) -> Result<(), Error> {
        let Some((principal, command)) = self.principal.zip(request.command) else { return Ok(()) };
        let args = Args::new(&request.args);
        let Err(denial) = self.state.users.authorize(principal, command, args) else { return Ok(()) };
        frontend.emit(Effect::Denied { denial: &denial, command, args });
        Err(denial.error(command, args))
    }

    /// Makes room for these requests, and fails if they may add data and memory is full.
    fn evict_for<F: Frontend>(
        &mut self,
        frontend: &mut F,
        requests: &[BatchRequest<'_>],
    ) -> Result<(), Error> {
        let adds = |request: &&BatchRequest<'_>| {
            request.command.is_some_and(|command| command.flags.has(Flag::DenyOom))
        };
        let added = requests.iter().filter(adds).flat_map(|request| &request.args);
        let bytes: usize = added.map(|arg| arg.len() + State::ARGUMENT_BYTES).sum();
        let lacks_room = |state: &State| state.is_over_limit() || !state.fits_ceiling(bytes);
        let (has_room, has_trackers) = (!lacks_room(self.state), frontend.audience().trackers);
        // The previous request's events must precede this one's changes.
        if has_trackers && (!has_room || !self.events.is_empty()) {
            self.flush(frontend);
        }
        if has_room {
            self.bytes_max = self.state.bytes_max();
            return Ok(());
        }
        let Batch { state, stats, events, rng, version, before_bytes, .. } = self;
        if state.feature_level >= State::MEMORY_BUDGET && expiry::is_due(state) {
            let mut round = |state: &mut State| expiry::run_round(state, *version, events, stats, frontend);
            let has_more = F::run_step(expires_much(state), || round(state)) && lacks_room(state);
            F::run_step(has_more, || while lacks_room(state) && round(state) {});
        }
        let evicted = F::run_step(evicts_much(state, *before_bytes), || {
            state.make_room(*before_bytes, rng, *version, events)
        });
        frontend.written(state, Writer::Eviction);
        stats.evicted.add(&evicted);
        self.bytes_max = self.state.bytes_max();
        if has_trackers {
            frontend.emit(Effect::Evicted(self.state.keyspace.take_changes()));
        }
        match bytes {
            0 => Ok(()),
            _ if evicted.is_full => Err(Error::OutOfMemory),
            _ if !self.state.fits_ceiling(bytes) => Err(self.state.ceiling_error()),
            _ => Ok(()),
        }
    }

    /// Serves the waiters on keys that the last request has changed.
    fn serve_waiters<F: Frontend>(&mut self, frontend: &mut F) {
        if self.state.keyspace.has_ready_keys() {
            // The request's notifications must precede the waiters' replies.
            self.flush(frontend);
            let sink = &mut WaiterEffects(frontend);
            F::run_step(has_many_waiters(self.state), || self.unblocker(sink).serve_ready_keys());
        }
    }

    fn unblocker<'u, S>(&'u mut self, sink: &'u mut S) -> Unblocker<'u, S> {
        let Batch { state, version, rng, events, .. } = self;
        Unblocker { state, version: *version, rng, events, sink }
    }

    /// Runs one write, and returns its ticket if it blocks.
    fn write(
        &mut self,
        frontend: &mut impl Frontend,
        request: &BatchRequest<'_>,
        block: Option<BlockContext>,
        reply: &mut Reply,
    ) -> Option<Ticket> {
        let (db, args) = (request.db, Args::new(&request.args));
        self.stats.writes += 1;
        let Some(command) = request.command else {
            // The origin checked it against the same table, and a failure here happens on every node alike.
            let error = quorate_commands::resolve(args).err()?;
            reply.error(&error.to_string());
            return None;
        };
        let is_large =
            !command.is_bounded() && work_bytes(self.state, db, command, args) > SHORT_WORK_BYTES_MAX;
        if is_large {
            let has_large_value = self.state.keyspace.db(db).largest_entry_bytes() > SHORT_WORK_BYTES_MAX;
            // A command that is usually short may fill a gap here. A change in place needs no room, since the keyspace
            // has its own gate before a copy. Scripts are never held up.
            let adds_data = command.flags.has(Flag::DenyOom)
                && match command.cost.work {
                    Work::Values => has_large_value,
                    _ => command.cost.short_if.is_some_and(|is_short| !is_short(self.state, db, args)),
                };
            frontend.emit(Effect::LargeCommand { state: self.state, adds_data });
        }
        // Use the user's definition at this position in the log. A deleted user has no permissions.
        let name = self.principal.filter(|_| command.asks_user).map(|principal| principal.name);
        let user = request.user.or(name).and_then(|name| match self.state.users.get(name) {
            Some(user) if user.is_unrestricted() && request.user.is_none() => None,
            Some(user) => Some(Arc::clone(user)),
            None => Some(Arc::new(User::gone(name))),
        });
        let context = WriteContext {
            db,
            now: self.state.clock,
            version: self.version,
            rng: &mut self.rng,
            bytes_max: self.bytes_max,
            events: &mut self.events,
            node: frontend.local_node(),
            user: user.as_deref(),
        };
        let run = || quorate_commands::write_or_block(self.state, context, block, command, args, reply);
        let ticket = if is_large || command.runs_script {
            frontend.run_long_command(self.id.origin.node, command, args, run)
        } else {
            run()
        };
        frontend.written(self.state, Writer::Request { db, command, args: &request.args });
        if is_large {
            frontend.emit(Effect::LargeCommand { state: self.state, adds_data: false });
        }
        ticket
    }
}

/// Returns whether all watched keys still have their versions.
pub fn is_unchanged<'a>(
    state: &State,
    now: Millis,
    mut watched: impl Iterator<Item = WatchedKey<'a>>,
) -> bool {
    Mutation::WatchBlind.is_on()
        || watched.all(|(db, version, key)| state.keyspace.db(db).key_version(key, now) == version)
}
