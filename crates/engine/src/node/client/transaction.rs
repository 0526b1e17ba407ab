//! Transactions of the in-process client: `MULTI` … `EXEC` and `WATCH`.
//!
//! Dropping a [`Watch`] drops its session, so no watched key is left behind.

use std::collections::VecDeque;

use quorate_resp::{Request, Value};
use tokio::sync::MutexGuard;

use super::{Client, ClientError, execute_one, round_trip};
use crate::node::Node;
use crate::session::Session;

/// An optimistic transaction, started by [`Client::watch`]. Its commands run on one connection until
/// [`Watch::commit`].
pub struct Watch<'a> {
    /// `None` once its outcome is unknown.
    session: MutexGuard<'a, Option<Session<Node>>>,
    /// Set after `EXEC`, which unwatches the keys.
    is_committed: bool,
}

impl std::fmt::Debug for Watch<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}

impl Client {
    /// Executes commands atomically (`MULTI` … `EXEC`) and returns their replies. An individual reply may be an
    /// error, which does not stop the other commands.
    ///
    /// # Errors
    /// See [`ClientError`]. After an error reply, no command was executed.
    pub async fn transaction<C, A>(&self, commands: C) -> Result<Vec<Value>, ClientError>
    where
        C: IntoIterator<Item: IntoIterator<Item = A>>,
        A: AsRef<[u8]>,
    {
        let mut session = self.lock_session().await;
        run(&mut session, commands).await?.ok_or(ClientError::Type("an array, because no key is watched"))
    }

    /// Watches keys (`WATCH`): [`Watch::commit`] does nothing if any of them is modified in the meantime, through
    /// any node. Other users of this client wait until then; clones do not.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn watch<A: AsRef<[u8]>>(&self, keys: &[A]) -> Result<Watch<'_>, ClientError> {
        let mut watch = Watch { session: self.lock_session().await, is_committed: false };
        let args: Vec<&[u8]> =
            std::iter::once(b"WATCH".as_slice()).chain(keys.iter().map(AsRef::as_ref)).collect();
        watch.execute(&args).await?;
        Ok(watch)
    }
}

impl Watch<'_> {
    /// Executes a command before the transaction, typically a read.
    ///
    /// # Errors
    /// See [`ClientError`]. An error reply is returned as [`ClientError::Reply`].
    pub async fn execute<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Value, ClientError> {
        execute_one(&mut self.session, Request::from_args(args)).await
    }

    /// Executes commands atomically if no watched key was modified. Otherwise executes nothing and returns `None`.
    ///
    /// # Errors
    /// See [`ClientError`]. After an error reply, no command was executed.
    pub async fn commit<C, A>(mut self, commands: C) -> Result<Option<Vec<Value>>, ClientError>
    where
        C: IntoIterator<Item: IntoIterator<Item = A>>,
        A: AsRef<[u8]>,
    {
        let result = run(&mut self.session, commands).await;
        self.is_committed = true;
        result
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        if !self.is_committed {
            *self.session = None;
        }
    }
}

async fn run<C, A>(
    session: &mut Option<Session<Node>>,
    commands: C,
) -> Result<Option<Vec<Value>>, ClientError>
where
    C: IntoIterator<Item: IntoIterator<Item = A>>,
    A: AsRef<[u8]>,
{
    let mut requests = VecDeque::from([Request::from_args(["MULTI"])]);
    requests.extend(commands.into_iter().map(Request::from_args));
    requests.push_back(Request::from_args(["EXEC"]));
    let replies = round_trip(session, requests).await?;
    // Report the first error: that of EXEC only says that an earlier command failed.
    let first_error = replies.iter().find_map(|reply| match reply {
        Value::Error(text) => Some(ClientError::reply(text)),
        _ => None,
    });
    match (first_error, replies.into_iter().last()) {
        (Some(error), _) => Err(error),
        (None, Some(Value::Array(replies))) => Ok(Some(replies)),
        (None, _) => Ok(None),
    }
}
