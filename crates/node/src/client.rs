//! The in-process client: a session without a socket.
//!
//! It has the same guarantees as a network connection (`docs/consistency.md`).

mod connection;
mod error;
mod lock;
mod modes;
mod pipelining;
mod round_trip;
mod subscription;
mod transaction;
mod typed;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_engine::session::Profile;
use quorate_resp::{Request, Value};

use self::connection::Connection;
pub use self::error::{CallError, CallErrorKind};
pub use self::lock::Lock;
pub(crate) use self::lock::LockQueues;
use self::modes::Place;
use self::round_trip::only_reply;
pub use self::subscription::{Message, Subscription};
use self::typed::convert;
pub use self::typed::{Command, FromReply, Json, ToArgs, ToCommands};
pub use self::watch::Watch;
use crate::Node;

/// A read with more arguments is copied into a request.
const DIRECT_ARGS_MAX: usize = 16;
/// A longer timeout, such as `Duration::MAX`, is none.
const BLOCK_TIMEOUT_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);

/// An in-process connection to a node, with the same guarantees as a network connection.
///
/// Tasks can share one client. Its commands run in the order of their first polls, and concurrent ones are pipelined. A
/// blocking command or a [`Watch`] starts after the earlier calls, and no later call waits for it. If pipelined writes are
/// rejected or have an unknown outcome, the reads between them are repeated, and may see any of those writes that has run.
///
/// It starts in database 0 and with all permissions, which `SELECT` and `AUTH` change. Each clone is a new connection that
/// starts with this client's database and user, and so are its locks and subscriptions.
///
/// A client or a clone starts in the node's read mode if that is `index` or `lease`, and otherwise in `index`: its reads are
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
/// - A command that is not being polled may still run. It delays no other command.
pub struct Client {
    connection: Arc<Connection>,
}

impl Clone for Client {
    fn clone(&self) -> Client {
        Client { connection: self.connection.sibling(self.profile_for_clone()) }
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
        let profile = Profile::new(engine.linearizable_read_mode());
        Client { connection: Connection::new(engine, lock_queues, node.owner.clone(), profile) }
    }

    fn profile_for_clone(&self) -> Profile {
        self.connection.profile().for_clone(self.connection.node.linearizable_read_mode())
    }

    /// Like [`Client::call`], with strings as the arguments, and without a conversion of the reply.
    ///
    /// # Errors
    /// See [`CallErrorKind`].
    #[inline]
    pub async fn execute<A: AsRef<[u8]>>(&self, args: &[A]) -> Result<Value, CallError> {
        let node = &self.connection.node;
        let Some(reply) = self.read_directly(args) else {
            let request = to_request(args);
            modes::check(&request, Place::Client)?;
            return only_reply(node, args, self.connection.call(vec![request]).await);
        };
        // A loop of reads that never wait must not starve the application's other tasks.
        tokio::task::coop::consume_budget().await;
        match reply {
            Value::Error(text) => {
                Err(CallError::of_reply(node, text, false).in_command(args.first().map(AsRef::as_ref)))
            }
            reply => Ok(reply),
        }
    }

    #[inline]
    async fn execute_as<T: FromReply>(&self, args: &[&[u8]]) -> Result<T, CallError> {
        convert(args, self.execute(args).await?)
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
    /// See [`CallErrorKind`].
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, CallError> {
        self.execute_as(&[b"GET", key.as_ref()]).await
    }

    /// Sets a key to a string (`SET`).
    ///
    /// # Errors
    /// See [`CallErrorKind`].
    pub async fn set(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), CallError> {
        self.execute_as(&[b"SET", key.as_ref(), value.as_ref()]).await
    }

    /// Sets a key to a string with a time to live.
    ///
    /// # Errors
    /// See [`CallErrorKind`].
    pub async fn set_for(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<(), CallError> {
        // Rounded up, because zero is an error.
        let millis = ttl.as_nanos().div_ceil(1_000_000).to_string();
        self.execute_as(&[b"SET", key.as_ref(), value.as_ref(), b"PX", millis.as_bytes()]).await
    }

    /// Increments the integer at a key and returns the new value (`INCRBY`).
    ///
    /// # Errors
    /// See [`CallErrorKind`].
    pub async fn incr(&self, key: impl AsRef<[u8]>, by: i64) -> Result<i64, CallError> {
        let by = by.to_string();
        self.execute_as(&[b"INCRBY", key.as_ref(), by.as_bytes()]).await
    }

    /// Pops the first element of the first non-empty list, blocking up to the timeout (`BLPOP`). Returns the key
    /// and the element, or `None` on timeout. Only a quorum can report that, so without one the call fails after `hold-max` more.
    ///
    /// Blocked clients are served in FIFO order across the cluster. Dropping the future cancels the wait, and an
    /// element that was popped for it is put back. While the future is not polled, such an element stays reserved for it.
    ///
    /// Delivery is at least once: if this node fails just after the call has returned, another client may get the same
    /// element. So make consumers idempotent.
    ///
    /// # Errors
    /// See [`CallErrorKind`].
    pub async fn blpop(
        &self,
        keys: &[impl AsRef<[u8]>],
        wait: Option<Duration>,
    ) -> Result<Option<(Bytes, Bytes)>, CallError> {
        // In Redis a timeout of zero means forever, so round a zero duration up.
        let wait = wait.filter(|wait| *wait < BLOCK_TIMEOUT_MAX);
        let seconds = wait.map_or(0.0, |wait| wait.as_secs_f64().max(0.001)).to_string();
        let mut args: Vec<&[u8]> = vec![b"BLPOP"];
        args.extend(keys.iter().map(AsRef::as_ref));
        args.push(seconds.as_bytes());
        self.execute_as(&args).await
    }

    /// Deletes a key and returns whether it existed (`DEL`).
    ///
    /// # Errors
    /// See [`CallErrorKind`].
    pub async fn del(&self, key: impl AsRef<[u8]>) -> Result<bool, CallError> {
        self.execute_as(&[b"DEL", key.as_ref()]).await
    }
}

/// A command without a name gets the error of an unknown one. The decoder passes no such request to a session.
fn to_request(args: impl IntoIterator<Item: AsRef<[u8]>>) -> Request {
    let request = Request::from_args(args);
    if request.is_empty() { Request::from_args([""]) } else { request }
}
