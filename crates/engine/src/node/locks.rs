//! The node's side of the library's locks ([`quorate_commands::locks`]).
//!
//! A lock request belongs to no client, so neither permissions, nor `CLIENT PAUSE`, nor a memory limit can hold it up.

use bytes::{Bytes, BytesMut};
use quorate_commands::locks::{LockRequest, guard_key, hash};
use quorate_commands::{State, lookup};
use quorate_keyspace::DbIndex;
use quorate_machine::state::internal;
use quorate_resp::{Protocol, Value};

use super::Node;
use super::in_process::ExecuteError;
use crate::requests::group::{Failure, Queued, Slot, Style, Transaction, Watched};
use crate::session::Backend;

impl Node {
    /// Applies a lock request, and returns the result of its action. It must run on the node's runtime.
    ///
    /// # Errors
    /// See [`ExecuteError`].
    pub async fn change_lock(&self, request: LockRequest<'_>) -> Result<i64, ExecuteError> {
        let shared = &self.inner.common.shared;
        loop {
            let script = match shared.level() < State::LOCK_TABLE {
                true => shared.read_async(|replicated| script(&replicated.state, request)).await,
                false => None,
            };
            let slot = script.unwrap_or_else(|| Slot::Internal(internal::change_lock(request)));
            let reply = self.write(vec![slot].into()).await.map_err(|failure| match failure {
                Failure::Refused(text) => self.execute_error(text.into()),
                Failure::Unknown => ExecuteError::Unknown,
            })?;
            let reply = match Value::decode(&mut BytesMut::from(reply)) {
                Ok(Some(Value::Array(mut replies))) => replies.pop(),
                reply => reply.ok().flatten(),
            };
            match reply {
                Some(Value::Integer(result)) => return Ok(result),
                Some(Value::Error(text)) => return Err(self.execute_error(text)),
                // The script has not run, because the locks may have moved.
                Some(Value::Null) => {}
                _ => return Err(ExecuteError::Unknown),
            }
        }
    }

    /// Returns the condition under which a transaction commits only before the lock's next acquisition, or `None` if
    /// `holder` no longer has the lock.
    ///
    /// # Errors
    /// A client has created the key that stands for the lock.
    pub async fn lock_guard(&self, name: &[u8], holder: &[u8]) -> Result<Option<Watched>, ExecuteError> {
        let guard = |state: &State| {
            let key = guard_key(name);
            if state.keyspace.db(DbIndex::ZERO).contains(&key, state.clock) {
                let key = key.escape_ascii();
                return Err(ExecuteError::Reply(format!(
                    "ERR the key {key} is reserved for the lock; rename it"
                )));
            }
            Ok((state.lock_holder(name) == Some(holder)).then(|| watch(state, key.into())))
        };
        self.inner.common.shared.read_async(|replicated| guard(&replicated.state)).await
    }
}

/// Returns the request as a script that runs only while the locks are in their hash, or `None` if they have moved.
fn script(state: &State, request: LockRequest<'_>) -> Option<Slot> {
    if state.feature_level >= State::LOCK_TABLE {
        return None;
    }
    let [exec, eval] =
        [b"EXEC", b"EVAL"].map(|name| lookup(name).expect("the command is in the command table"));
    let style = Style { protocol: Protocol::Resp2, silent: false };
    let script =
        Queued { db: DbIndex::ZERO, command: eval, request: hash::script(request), protocol: style.protocol };
    Some(Slot::Transaction(Box::new(Transaction {
        command: exec,
        watched: vec![watch(state, hash::MOVED_KEY.into())],
        commands: vec![script],
        elements: 1,
        style,
    })))
}

fn watch(state: &State, key: Bytes) -> Watched {
    let version = state.keyspace.db(DbIndex::ZERO).key_version(&key, state.clock);
    Watched { db: DbIndex::ZERO, key, version }
}
