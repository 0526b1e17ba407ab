//! Reads that meet a key whose time has come, while the log has yet to say so.
//!
//! Stamps in the log decide what exists, and the next one may be some milliseconds away. A client that has counted the time
//! of its key looks for it at that very moment. So such a read has the log stamped first, and finds the key gone. All other
//! reads go on at once: at most they look up when their keys expire.
//!
//! What it leaves to others: what time it is ([`crate::replication::cluster_clock`]), and what exists (the state's clock). A
//! local read takes what has been applied.
//!
//! Called by: connection tasks, behind the barrier of a read.

use quorate_commands::{Args, Command, State};
use quorate_keyspace::{DbIndex, Millis};
use quorate_mutations::Mutation;
use quorate_resp::Request;

use super::Session;
use super::backend::{Backend, ReadMode};
use super::execute::ArgList;
use crate::requests::group::Slot;

impl<B: Backend> Session<B> {
    /// Behind a barrier: whether a read is to have the log [stamped](Backend::stamp) first. `is_met` tells whether it meets
    /// anything that exists and is due by then.
    pub(super) fn needs_timestamp(&self, touches_due: impl FnOnce(&State, Millis) -> bool) -> bool {
        let is_local = self.read_mode == ReadMode::Local || Mutation::TimeBackwards.is_on();
        let by = if is_local { None } else { self.backend.due_by() };
        by.is_some_and(|by| self.backend.with_state(|state| touches_due(state, by)))
    }
}

/// Whether any of these reads meets something that exists and is due by then.
pub(super) fn any_reads_due_key(slots: &[Slot], state: &State, by: Millis) -> bool {
    slots.iter().any(|slot| match slot {
        Slot::Read { db, command, request, .. } => reads_due_key(*db, command, request, state, by),
        Slot::Transaction(transaction) => {
            let mut watched = transaction.watched.iter();
            let mut queued = transaction.commands.iter();
            watched.any(|watched| is_due(state, watched.db, &watched.key, by))
                || queued.any(|queued| reads_due_key(queued.db, queued.command, &queued.request, state, by))
        }
        _ => false,
    })
}

/// Whether a command reads something that is due.
pub(super) fn reads_due_key(
    db: DbIndex,
    command: &Command,
    request: &Request,
    state: &State,
    by: Millis,
) -> bool {
    if command.stateless {
        return false;
    }
    let args: ArgList<'_> = request.args().collect();
    let args = Args::new(&args);
    let keys = quorate_commands::keys(command, args).unwrap_or_default();
    if keys.is_empty() || command.runs_script {
        // It may look at any key.
        return state.keyspace.next_expiry().is_some_and(|next| next <= by) && state.clock < by;
    }
    keys.iter().any(|key| is_due(state, db, &args[key.index], by))
}

/// Whether the key exists, and it or a field of it is due by then.
pub(super) fn is_due(state: &State, db: DbIndex, key: &[u8], by: Millis) -> bool {
    state.keyspace.db(db).stored(key).is_some_and(|entry| entry.expires_between(state.clock, by))
}
