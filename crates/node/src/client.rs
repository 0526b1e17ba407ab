//! The in-process client: a session without a socket.
//!
//! It has the same guarantees as a network connection (`docs/consistency.md`).

mod connection;
mod lock;
mod pipelining;
mod round_trip;
mod subscription;
mod transaction;
mod typed;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_resp::{Request, Value};

use self::connection::Connection;
pub use self::lock::Lock;
pub(crate) use self::lock::LockQueues;
pub use self::subscription::{Message, Subscription, SubscriptionError};
pub use self::transaction::Watch;
pub use self::typed::{CallError, CallErrorKind, FromReply, Json, ToArgs, ToCommands};
use crate::Node;

/// Ends the text of an error after which writes remain. [`ClientError`] has no variant for that.
const PARTIAL_EFFECT: &str = " (some writes have taken effect)";

/// A read with more arguments is copied into a request.
const DIRECT_ARGS_MAX: usize = 16;

/// The error of the methods of a [`Client`] that are not typed calls. It converts to a [`CallError`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// The command received an error reply. The text starts with the Redis error code.
    ///
    /// The command had no effect, unless it is a script that failed after a write: see [`ClientError::had_no_effect`].
    #[error("{0}")]
    Reply(String),
    /// The outcome is unknown: the command may have taken effect, or may still do so.
    #[error("the outcome of the command is unknown: it may or may not have been executed")]
    Unknown,
    /// The reply has an unexpected type. The field describes the expected type.
    #[error("unexpected reply type: expected {0}")]
    Type(&'static str),
}

impl ClientError {
    fn reply(text: &[u8]) -> ClientError {
        ClientError::Reply(String::from_utf8_lossy(text).into_owned())
    }

    /// Returns the Redis error code, such as `ERR` or `OOM`. Match on the code, never on the message after it.
    pub fn code(&self) -> Option<&str> {
        let ClientError::Reply(text) = self else { return None };
        text.split(' ').next()
    }

    /// Returns whether the command can be retried without the risk of executing it twice.
    ///
    /// That is false for a script that has raised an error after a write command, as a failed `redis.call` does. As in
    /// Redis, its writes stay.
    ///
    /// It is true for every error that a script *returns*, from `redis.error_reply` or `redis.pcall`, even after a write.
    /// Such an error is the script's result, and keeps its exact text. Handle it before you call this method, or use
    /// [`Client::call`], whose error tells.
    pub fn had_no_effect(&self) -> bool {
        matches!(self, ClientError::Reply(text) if !text.ends_with(PARTIAL_EFFECT))
    }
}

/// An in-process connection to a node, with the same guarantees as a network connection.
///
/// Each clone is a new connection, which starts in database 0.
///
/// Tasks can share one client. Its commands run in the order of their first polls, and concurrent ones are pipelined. A
/// blocking command or a [`Watch`] makes the later ones wait. If pipelined writes are rejected or have an unknown outcome,
/// the reads between them are repeated, and may see any of those writes that has run.
///
/// It starts in the node's read mode if that is `index` or `lease`, and otherwise in `index`: its reads are
/// linearizable unless it sends `CLIENT READMODE LOCAL`.
///
/// ```no_run
/// # async fn run(node: quorate::Node) -> Result<(), quorate::CallError> {
/// let client = node.client();
/// let visits: u64 = client.call(("INCR", "visits")).await?;
/// let fields: std::collections::HashMap<String, String> = client.call(("HGETALL", "user:7")).await?;
/// # Ok(()) }
/// ```
///
/// # Cancellation
/// Every future may be dropped, or left unpolled, at any point.
///
/// - The outcome of a dropped command is unknown: it runs once or not at all. The client keeps its database, read mode, user
///   and name.
/// - A command that is not being polled may still run. It delays no other command, unless it is a blocking command or
///   [`Client::watch`]: those delay the later commands of the same client.
pub struct Client {
    connection: Arc<Connection>,
}

impl Clone for Client {
    fn clone(&self) -> Client {
        Client { connection: self.connection.sibling(None) }
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

impl Client {
    pub(crate) fn new(node: &Node) -> Client {
        let (engine, lock_queues) = (Arc::new(node.engine.clone()), node.frontends.lock_queues.clone());
        Client { connection: Connection::new(engine, lock_queues, node.engine.linearizable_read_mode()) }
    }

    /// Executes any Redis command. It returns no push messages: use [`Client::subscribe`] for Pub/Sub.
    ///
    /// # Errors
    /// See [`ClientError`]. An error reply is returned as [`ClientError::Reply`].
    pub async fn execute<A: AsRef<[u8]>>(&self, args: &[A]) -> Result<Value, ClientError> {
        into_result(self.reply_to(args).await?)
    }

    #[inline]
    async fn reply_to<A: AsRef<[u8]>>(&self, args: &[A]) -> Result<Value, ClientError> {
        let Some(reply) = self.read_directly(args) else {
            return self.connection.call(vec![to_request(args)]).await?.pop().ok_or(ClientError::Unknown);
        };
        // A loop of reads that never wait must not starve the application's other tasks.
        tokio::task::coop::consume_budget().await;
        Ok(reply)
    }

    fn read_directly<A: AsRef<[u8]>>(&self, args: &[A]) -> Option<Value> {
        let mut borrowed: [&[u8]; DIRECT_ARGS_MAX] = Default::default();
        let borrowed = borrowed.get_mut(..args.len())?;
        borrowed.iter_mut().zip(args).for_each(|(borrowed, arg)| *borrowed = arg.as_ref());
        self.connection.read_directly(borrowed)
    }

    /// Returns the string value of a key (`GET`).
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, ClientError> {
        match self.execute(&[b"GET", key.as_ref()]).await? {
            Value::Bulk(bytes) => Ok(Some(bytes)),
            Value::Null => Ok(None),
            _ => Err(ClientError::Type("a string")),
        }
    }

    /// Sets a key to a string (`SET`).
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn set(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), ClientError> {
        self.execute(&[b"SET", key.as_ref(), value.as_ref()]).await.map(drop)
    }

    /// Sets a key to a string with a time to live.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn set_for(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<(), ClientError> {
        let millis = ttl.as_millis().to_string();
        self.execute(&[b"SET", key.as_ref(), value.as_ref(), b"PX", millis.as_bytes()]).await.map(drop)
    }

    /// Increments the integer at a key and returns the new value (`INCRBY`).
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn incr(&self, key: impl AsRef<[u8]>, by: i64) -> Result<i64, ClientError> {
        let by = by.to_string();
        match self.execute(&[b"INCRBY", key.as_ref(), by.as_bytes()]).await? {
            Value::Integer(value) => Ok(value),
            _ => Err(ClientError::Type("an integer")),
        }
    }

    /// Pops the first element of the first non-empty list, blocking up to the timeout (`BLPOP`). Returns the key
    /// and the element, or `None` on timeout.
    ///
    /// Blocked clients are served in FIFO order across the cluster. Other commands on this client wait meanwhile;
    /// use a clone to run them concurrently. Dropping the future cancels the wait, and an element that was popped
    /// for it is put back. While the future is not polled, such an element stays reserved for it.
    ///
    /// Delivery is at least once: if this node fails just after the call has returned, another client may get the same
    /// element. So make consumers idempotent.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn blpop(
        &self,
        keys: &[impl AsRef<[u8]>],
        wait: Option<Duration>,
    ) -> Result<Option<(Bytes, Bytes)>, ClientError> {
        // In Redis a timeout of zero means forever, so round a zero duration up.
        let seconds = wait.map_or(0.0, |wait| wait.as_secs_f64().max(0.001)).to_string();
        let mut args: Vec<&[u8]> = vec![b"BLPOP"];
        args.extend(keys.iter().map(AsRef::as_ref));
        args.push(seconds.as_bytes());
        match self.execute(&args).await? {
            Value::Null => Ok(None),
            Value::Array(parts) => match <[Value; 2]>::try_from(parts) {
                Ok([Value::Bulk(key), Value::Bulk(element)]) => Ok(Some((key, element))),
                _ => Err(ClientError::Type("a key and a list element")),
            },
            _ => Err(ClientError::Type("a key and a list element")),
        }
    }

    /// Deletes a key and returns whether it existed (`DEL`).
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn del(&self, key: impl AsRef<[u8]>) -> Result<bool, ClientError> {
        match self.execute(&[b"DEL", key.as_ref()]).await? {
            Value::Integer(removed) => Ok(removed > 0),
            _ => Err(ClientError::Type("an integer")),
        }
    }
}

/// A command without a name gets the error of an unknown one. The decoder passes no such request to a session.
fn to_request(args: impl IntoIterator<Item: AsRef<[u8]>>) -> Request {
    let request = Request::from_args(args);
    if request.is_empty() { Request::from_args([""]) } else { request }
}

fn only_reply(mut replies: Vec<Value>) -> Result<Value, ClientError> {
    into_result(replies.pop().ok_or(ClientError::Unknown)?)
}

#[inline]
fn into_result(reply: Value) -> Result<Value, ClientError> {
    match reply {
        Value::Error(text) => Err(ClientError::reply(&text)),
        value => {
            error_after_write(&value).map_or(Ok(()), |text| Err(ClientError::reply(text))).map(|()| value)
        }
    }
}

/// Marks the error that a script has returned after a write. Its text is the application's, and must not change.
fn mark_after_write(text: Bytes) -> Value {
    Value::Attributed { attributes: Vec::new(), value: Box::new(Value::Error(text)) }
}

#[inline]
fn error_after_write(reply: &Value) -> Option<&[u8]> {
    let Value::Attributed { value, .. } = reply else { return None };
    value.as_error()
}
