//! Transactions of the in-process client: `MULTI` … `EXEC` and `WATCH`.
//!
//! Dropping a [`Watch`] leaves no watched key behind.

use std::marker::PhantomData;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_resp::{Request, Value};

use super::connection::{Connection, Turn};
use super::{Client, ClientError, PARTIAL_EFFECT, only_reply, to_request};

/// An optimistic transaction, from [`Client::optimistic`] or [`Client::watch`].
///
/// Read with [`Watch::call`], and commit with [`Watch::atomic`]. After [`Client::watch`], the other calls of that client
/// wait until then.
///
/// # Cancellation
/// The outcome of a dropped call is unknown. After an unknown outcome, the later calls of this watch run nothing, and fail
/// with [`ClientError::Unknown`].
pub struct Watch<'a> {
    turn: Turn,
    /// The id of the session that watches the keys. An unknown outcome replaces the session.
    session_id: u64,
    pub(super) outcome: Arc<Mutex<Outcome>>,
    client: PhantomData<&'a Client>,
}

/// What the transaction has done.
#[derive(Debug, Clone, Copy, Default)]
pub(super) enum Outcome {
    #[default]
    NotSent,
    Unknown,
    Executed,
    Conflict,
    Rejected,
}

impl Outcome {
    fn of(replies: &[Value]) -> Outcome {
        let has_run = |reply: &Value| reply.as_error().is_none() && reply.as_str() != Some("QUEUED");
        match replies {
            [.., Value::Array(_)] => Outcome::Executed,
            // After a rejected `MULTI`, the commands run one by one.
            [Value::Error(_), commands @ .., _] if commands.iter().any(has_run) => Outcome::Executed,
            [.., Value::Error(_)] => Outcome::Rejected,
            _ => Outcome::Conflict,
        }
    }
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
        let requests = transaction_requests(commands);
        let replies = transaction_result(self.connection.call(requests).await?)?;
        replies.ok_or(ClientError::Type("an array, because no key is watched"))
    }

    /// Watches keys (`WATCH`): [`Watch::commit`] does nothing if any of them is modified in the meantime, through
    /// any node. Other users of this client wait until then; clones do not.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn watch<A: AsRef<[u8]>>(&self, keys: &[A]) -> Result<Watch<'_>, ClientError> {
        Watch::start(&self.connection, keys).await
    }
}

impl Watch<'_> {
    pub(super) async fn start<A: AsRef<[u8]>>(
        connection: &Arc<Connection>,
        keys: &[A],
    ) -> Result<Self, ClientError> {
        let mut turn = connection.turn().await;
        let session_id = turn.session().client().id;
        let mut watch = Watch { turn, session_id, outcome: Arc::default(), client: PhantomData };
        let args: Vec<&[u8]> =
            std::iter::once(b"WATCH".as_slice()).chain(keys.iter().map(AsRef::as_ref)).collect();
        watch.execute(&args).await?;
        Ok(watch)
    }

    /// Executes a command before the transaction, typically a read.
    ///
    /// # Errors
    /// See [`ClientError`]. An error reply is returned as [`ClientError::Reply`].
    pub async fn execute<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Value, ClientError> {
        only_reply(self.round_trip(vec![to_request(args)]).await?)
    }

    /// Executes commands atomically if no watched key was modified. Otherwise executes nothing and returns `None`.
    ///
    /// # Errors
    /// See [`ClientError`]. After an error reply, no command was executed.
    pub async fn commit<C, A>(self, commands: C) -> Result<Option<Vec<Value>>, ClientError>
    where
        C: IntoIterator<Item: IntoIterator<Item = A>>,
        A: AsRef<[u8]>,
    {
        let requests = transaction_requests(commands);
        transaction_result(self.finish(requests).await?)
    }

    /// Runs requests that end with `EXEC`.
    pub(super) async fn finish(mut self, requests: Vec<Request>) -> Result<Vec<Value>, ClientError> {
        *self.outcome.lock() = Outcome::Unknown;
        let replies = self.round_trip(requests).await?;
        *self.outcome.lock() = Outcome::of(&replies);
        Ok(replies)
    }

    pub(super) async fn round_trip(&mut self, requests: Vec<Request>) -> Result<Vec<Value>, ClientError> {
        if self.turn.session().client().id != self.session_id {
            return Err(ClientError::Unknown);
        }
        self.turn.round_trip(requests.into()).await
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        // Otherwise `EXEC` has unwatched the keys.
        if matches!(*self.outcome.lock(), Outcome::NotSent | Outcome::Unknown) {
            let session = self.turn.session();
            session.leave();
            session.reopen();
        }
    }
}

fn transaction_requests(commands: impl IntoIterator<Item: IntoIterator<Item: AsRef<[u8]>>>) -> Vec<Request> {
    let mut requests = vec![Request::from_args(["MULTI"])];
    requests.extend(commands.into_iter().map(to_request));
    requests.push(Request::from_args(["EXEC"]));
    requests
}

pub(super) fn transaction_result(mut replies: Vec<Value>) -> Result<Option<Vec<Value>>, ClientError> {
    // Report the first error: that of EXEC only says that an earlier command failed.
    let first_error = replies.iter().find_map(Value::as_error).map(ClientError::reply);
    let is_executed = matches!(Outcome::of(&replies), Outcome::Executed);
    match (first_error, replies.pop()) {
        // The error of a `MULTI`, nested or not, stops no command.
        (Some(error), _) if is_executed => Err(ClientError::Reply(format!("{error}{PARTIAL_EFFECT}"))),
        (Some(error), _) => Err(error),
        (None, Some(Value::Array(replies))) => Ok(Some(replies)),
        (None, _) => Ok(None),
    }
}
