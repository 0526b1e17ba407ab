//! The output of the state machine: the effects of an entry, and the [`Frontend`] that receives them.
//!
//! Effects are emitted in order while the entry is applied, and borrow from it, so they cost no allocation.
//!
//! Invariant: nothing that a frontend does or returns changes the replicated state.

use std::sync::Arc;

use quorate_commands::{
    Args, Command, Denial, EventClasses, Events, Evicted, LocalNode, PendingDelivery, PubsubEvent, State,
    Ticket, UnblockOutcome, UnblockSink, Waiter,
};
use quorate_keyspace::{Changes, DbIndex, Garbage, Keyspace};
use quorate_raft_types::NodeId;
use quorate_resp::Protocol;

use super::execution::Batch;
use crate::log::batch::{DecodeError, Origin};

/// A consequence of an entry for the world outside the replicated state.
pub enum Effect<'a> {
    /// A write has run without blocking, and has left this state.
    Executed { state: &'a State, command: &'static Command, args: &'a [&'a [u8]], reply: &'a [u8] },
    /// The users at this position do not let a request run.
    Denied { denial: &'a Denial, command: &'static Command, args: Args<'a> },
    /// The current request has blocked.
    Blocked(Ticket),
    /// The current request has popped an element without blocking.
    Popped(&'a PendingDelivery),
    /// The waiter of the next [`Effect::Unblocked`] has popped an element.
    PoppedForWaiter(&'a PendingDelivery),
    /// A waiter was served, has timed out or was removed.
    Unblocked { ticket: Ticket, waiter: &'a Waiter, outcome: UnblockOutcome },
    /// A key on which a client is blocked has changed.
    KeyReady(DbIndex, &'a Arc<[u8]>),
    /// Pub/Sub messages and keyspace events, with the event classes that select their channels.
    Published(Vec<PubsubEvent>, EventClasses),
    /// Keys have changed, for tracking clients.
    Invalidated(Changes),
    /// Keys were evicted for the next request, for tracking clients.
    Evicted(Changes),
    /// All keys that the entry has changed, for Redis replicas.
    ReplicaFeed(Vec<(DbIndex, Changes)>),
    /// A node has requested its subscription counts in this state.
    SubscriptionCounts(NodeId, &'a State),
    /// The subscription counts of a node were removed, because it seemed unreachable.
    SubscriptionsRemoved(NodeId),
    /// A batch was skipped because it is late or an earlier one is missing, so its origin must resend.
    BatchSkipped(Origin),
    /// The settings, the users or the feature level may have changed.
    Settings(&'a State),
    /// Precedes and follows a command that may allocate much. `adds_data`: it is about to store a large value.
    LargeCommand { state: &'a State, adds_data: bool },
    /// Large removed values, which are best dropped on another thread.
    Garbage(Vec<Garbage>),
    /// The leader has requested a digest of this state.
    StateCheck(&'a State),
    /// The entry's counters.
    Stats(EntryStats),
}

/// A part of an entry that may have changed keys.
pub enum Writer<'a> {
    /// A request of the batch, or of a transaction in it.
    Request {
        db: DbIndex,
        command: &'static Command,
        args: &'a [&'a [u8]],
    },
    /// A blocked request that has run again.
    Waiter {
        waiter: &'a Waiter,
        command: &'static Command,
        args: &'a [&'a [u8]],
    },
    /// Undelivered elements were put back.
    PutBack,
    Expiry,
    Eviction,
}

/// The counters of one entry.
#[derive(Debug, Default)]
pub struct EntryStats {
    pub writes: u64,
    pub expired_keys: u64,
    pub expired_fields: u64,
    pub evicted: Evicted,
}

/// The kinds of clients that a frontend has. The state machine collects no effects for the others.
#[derive(Debug, Clone, Copy, Default)]
pub struct Audience {
    pub subscribers: bool,
    pub trackers: bool,
    pub replicas: bool,
}

/// The node on which an entry is applied. The defaults are those of a node without clients.
pub trait Frontend: Sized {
    /// Receives the next effect.
    fn emit(&mut self, effect: Effect<'_>);

    /// Returns the same audience throughout an entry.
    fn audience(&self) -> Audience;

    /// Steps through an admitted batch, to collect its replies and to run local reads between its writes. The state
    /// machine runs the remaining items afterwards, and discards their replies.
    fn drive(&mut self, _batch: &mut Batch<'_>) -> Result<(), DecodeError> {
        Ok(())
    }

    /// Returns the node as the current command sees it, if a local client waits for the reply.
    fn local_node(&self) -> Option<&dyn LocalNode> {
        None
    }

    /// Returns the protocol in which to encode a waiter's reply, or `None` to discard the reply.
    fn waiter_protocol(&self, _ticket: Ticket) -> Option<Protocol> {
        None
    }

    /// Sets what is local to this node before an entry: further keys for which to emit [`Effect::KeyReady`], and the
    /// gate for copies.
    fn prepare_keyspace(&self, _keyspace: &mut Keyspace) {}

    /// Follows every change of keys, so that a replay can take the records of changed keys and attribute them.
    fn written(&mut self, _state: &mut State, _writer: Writer<'_>) {}

    /// Runs a step, which must not hold up other tasks if it `takes_long`.
    fn run_step<R>(_takes_long: bool, step: impl FnOnce() -> R) -> R {
        step()
    }

    /// Runs a step that the latency monitor knows as `event`.
    fn measure<R>(&self, _event: &'static str, step: impl FnOnce() -> R) -> R {
        step()
    }

    /// Runs a script or another command that may take long, which a client of node `origin` has sent.
    fn run_long_command<R>(
        &self,
        _origin: NodeId,
        _command: &'static Command,
        _args: Args<'_>,
        run: impl FnOnce() -> R,
    ) -> R {
        run()
    }

    /// Returns whether the node has no writes in flight. Only the deliberate bug `LocalExpiry` depends on it.
    fn is_idle(&self) -> bool {
        true
    }
}

/// Emits the keys that have changed since the last call.
pub(super) fn emit_changes(frontend: &mut impl Frontend, state: &mut State) {
    let changes = state.keyspace.take_changes();
    if !changes.is_empty() {
        frontend.emit(Effect::Invalidated(changes));
    }
}

/// Emits the collected messages and keyspace events.
pub(super) fn emit_events(frontend: &mut impl Frontend, state: &State, events: &mut Events) {
    if !events.is_empty() {
        frontend.emit(Effect::Published(events.take(), state.settings.events()));
    }
}

/// Turns the callbacks of [`quorate_commands::Unblocker`] into effects.
pub(super) struct WaiterEffects<'a, F>(pub(super) &'a mut F);

impl<F: Frontend> UnblockSink for WaiterEffects<'_, F> {
    fn protocol(&self, ticket: Ticket) -> Option<Protocol> {
        self.0.waiter_protocol(ticket)
    }

    fn key_ready(&mut self, db: DbIndex, key: &Arc<[u8]>) {
        self.0.emit(Effect::KeyReady(db, key));
    }

    fn delivery_pending(&mut self, delivery: &PendingDelivery) {
        self.0.emit(Effect::PoppedForWaiter(delivery));
    }

    fn retried(&mut self, state: &mut State, waiter: &Waiter, command: &'static Command, args: Args<'_>) {
        self.0.written(state, Writer::Waiter { waiter, command, args: args.as_slice() });
    }

    fn was_put_back(&mut self, state: &mut State) {
        self.0.written(state, Writer::PutBack);
    }

    fn unblocked(&mut self, ticket: Ticket, waiter: &Waiter, outcome: UnblockOutcome) {
        self.0.emit(Effect::Unblocked { ticket, waiter, outcome });
    }
}
