//! The frontend of a replay. It has no clients, and reports each change of keys to the observer.
//!
//! It enables the records of the Redis replica feed, and takes them after every step instead of after every entry.

use std::cell::RefCell;

use quorate_commands::{AclDenied, Args, CallOutcome, Command, LocalNode, LogLevel, Settings, State, User};
use quorate_keyspace::DbIndex;
use quorate_raft_types::NodeId;
use quorate_resp::Reply;

use super::{Call, Cause, Data, Observer, OwnedCall, Position, Step};
use quorate_machine::ids::number_of;
use quorate_machine::log::batch::{BatchItem, DecodeError};
use quorate_machine::state::effects::{Audience, Effect, Frontend, Writer};
use quorate_machine::state::execution::Batch;

/// The observer, during one entry.
pub(super) struct ReplayFrontend<'a, 'o> {
    observer: Option<&'o mut dyn Observer>,
    script_calls: &'a ScriptCalls,
    position: Position,
    origin: Option<NodeId>,
    in_transaction: bool,
    /// The keyspace's count after the last step.
    flushed_keys: u64,
}

impl<'a, 'o> ReplayFrontend<'a, 'o> {
    pub(super) fn new(
        index: u64,
        state: &State,
        observer: Option<&'o mut dyn Observer>,
        script_calls: &'a ScriptCalls,
    ) -> Self {
        ReplayFrontend {
            observer,
            script_calls,
            position: Position { index, request: 0 },
            origin: None,
            in_transaction: false,
            flushed_keys: state.keyspace.flushed_keys(),
        }
    }
}

impl Frontend for ReplayFrontend<'_, '_> {
    fn emit(&mut self, effect: Effect<'_>) {
        if let Effect::ReplicaFeed(changes) = effect {
            debug_assert!(changes.is_empty(), "every change of a key is reported to the observer");
        }
    }

    fn audience(&self) -> Audience {
        Audience { replicas: self.observer.is_some(), ..Audience::default() }
    }

    fn drive(&mut self, batch: &mut Batch<'_>) -> Result<(), DecodeError> {
        self.origin = Some(batch.id().origin.node);
        while batch.remaining() > 0 {
            if let Some(observer) = &mut self.observer {
                observer.before_request(self.position, Data(batch.state()));
            }
            self.in_transaction = matches!(batch.peek(), Some(BatchItem::Transaction { .. }));
            batch.run_next(self, &mut Reply::discarding(), |_, _, _, _| {})?;
            self.position.request += 1;
        }
        Ok(())
    }

    fn local_node(&self) -> Option<&dyn LocalNode> {
        self.observer.is_some().then_some(self.script_calls as &dyn LocalNode)
    }

    fn written(&mut self, state: &mut State, writer: Writer<'_>) {
        let Some(observer) = &mut self.observer else { return };
        let changes = &state.keyspace.take_feed_changes();
        let script_calls = &self.script_calls.done.take();
        let (cause, node) = match writer {
            Writer::Request { db, command, args } => {
                let (call, in_transaction) = (Call::new(db, command, args), self.in_transaction);
                (Cause::Command { call, in_transaction, script_calls }, self.origin)
            }
            _ if changes.is_empty() => return,
            Writer::Waiter { waiter, command, args } => {
                (Cause::Unblocked(Call::new(waiter.db, command, args)), Some(NodeId(waiter.node)))
            }
            Writer::PutBack => (Cause::PutBack, None),
            Writer::Expiry => (Cause::Expiry, None),
            Writer::Eviction => (Cause::Eviction, None),
        };
        let flushed_before = std::mem::replace(&mut self.flushed_keys, state.keyspace.flushed_keys());
        let after = Data(state);
        let step = Step {
            position: self.position,
            time_ms: after.time_ms(),
            node: node.map(number_of),
            cause,
            flushed_keys: self.flushed_keys - flushed_before,
            changes,
        };
        observer.step(&step, after);
    }
}

/// Collects the writes of the current script. The script's step budget bounds their number.
#[derive(Debug, Default)]
pub(super) struct ScriptCalls {
    running: RefCell<Option<OwnedCall>>,
    done: RefCell<Vec<OwnedCall>>,
    settings: Settings,
}

impl LocalNode for ScriptCalls {
    fn settings(&self) -> &Settings {
        &self.settings
    }

    fn before_call(&self, db: DbIndex, command: &'static Command, args: Args<'_>) {
        self.running.replace(command.is_write().then(|| OwnedCall::new(db, command, args)));
    }

    fn call(&self, _: &'static Command, run: &mut dyn FnMut() -> CallOutcome) {
        let call = self.running.take();
        if run() == CallOutcome::Done {
            self.done.borrow_mut().extend(call);
        }
    }

    fn count_error(&self, _: &[u8]) {}

    fn error_propagated(&self) {}

    fn log_denial(&self, _: &User, _: AclDenied, _: &'static Command, _: Args<'_>) {}

    fn log(&self, _: LogLevel, _: &[u8]) {}
}
