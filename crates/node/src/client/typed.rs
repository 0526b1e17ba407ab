//! Typed calls: any command, with Rust values as its arguments and its reply.

mod args;
mod error;
mod replies;
#[cfg(test)]
mod tests;

use quorate_resp::{Request, Value};

use self::args::Arguments;
pub use self::args::{ToArgs, ToCommands};
pub use self::error::{CallError, CallErrorKind};
pub use self::replies::FromReply;
use super::transaction::{Outcome, transaction_result};
use super::{Client, ClientError, Watch, to_request};

const NO_CONFLICT: &str =
    "the attempt has returned `None` without a transaction; to finish without a write, return `Some`";
const COMMITTED: &str = "the attempt has returned `None` although its transaction has committed; return `None` only after a conflict";
const UNKNOWN: &str = "the attempt has returned `None` although its transaction may commit; return `None` only after a conflict";

/// A value that is stored as JSON. It is one argument, and converts from a string reply.
///
/// ```no_run
/// use quorate::Json;
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Session {
///     user: String,
/// }
///
/// # async fn run(client: quorate::Client) -> Result<(), quorate::CallError> {
/// let session = Session { user: "ada".into() };
/// let () = client.call(("SET", "session:7", Json(&session), "EX", 3600)).await?;
/// let found: Option<Json<Session>> = client.call(("GET", "session:7")).await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Json<T>(pub T);

impl Client {
    /// Executes any Redis command, and converts its reply.
    ///
    /// The command is a tuple of its name and its arguments. [`ToArgs`] and [`FromReply`] list the types. Always name the
    /// reply's type, and use `()` to ignore it.
    ///
    /// ```no_run
    /// # async fn run(client: quorate::Client) -> Result<(), quorate::CallError> {
    /// let () = client.call(("ZADD", "scores", 7.5, "ada")).await?;
    /// let best: Vec<(String, f64)> = client.call(("ZRANGE", "scores", 0, 9, "REV", "WITHSCORES")).await?;
    /// let is_new: bool = client.call(("SET", "owner", "ada", "NX")).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`CallErrorKind`].
    pub async fn call<T: FromReply>(&self, command: impl ToArgs) -> Result<T, CallError> {
        let args = Arguments::of(&command)?;
        let reply = self.reply_to(&args.slices()).await;
        convert(&args, reply)
    }

    /// Executes commands as one transaction (`MULTI` … `EXEC`), and converts the list of their replies. That is a list even
    /// for one command, so its type is `(T,)`.
    ///
    /// ```no_run
    /// # async fn run(client: quorate::Client) -> Result<(), quorate::CallError> {
    /// let (visits, ()): (u64, ()) = client.atomic((("INCR", "visits"), ("EXPIRE", "visits", 60))).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`CallErrorKind`]. As in Redis, a command that fails while the transaction runs does not stop the others. That is
    /// [`CallErrorKind::HasWritten`].
    pub async fn atomic<T: FromReply>(&self, commands: impl ToCommands) -> Result<T, CallError> {
        let transaction = Transaction::of(&commands)?;
        let replies = self.connection.call(transaction.requests()).await;
        // Only `WATCH` as a command of its own can abort it.
        transaction.convert(replies)?.ok_or_else(|| {
            CallError::new(
                CallErrorKind::Rejected,
                "EXEC: a key that this client watches has been modified".into(),
            )
        })
    }

    /// Runs an optimistic transaction: repeats `attempt` until it commits without a change of `keys` in between.
    ///
    /// Each attempt gets a [`Watch`] of the keys, reads what it needs, and returns the result of [`Watch::atomic`]. That is
    /// `None` after a conflict. To finish without a write, return `Some` or an error. The attempts have a connection of their
    /// own, with this client's database and user, so the client stays usable.
    ///
    /// ```no_run
    /// # async fn run(client: quorate::Client) -> Result<(), quorate::CallError> {
    /// let doubled: i64 = client
    ///     .optimistic(&["balance"], |mut watch| async move {
    ///         let Some(balance): Option<i64> = watch.call(("GET", "balance")).await? else {
    ///             return Ok(Some(0));
    ///         };
    ///         let committed = watch.atomic::<()>([("SET", "balance", balance * 2)]).await;
    ///         committed.map(|committed| committed.map(|()| balance * 2))
    ///     })
    ///     .await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The first error of an attempt, or of its `WATCH`. An attempt that returns `None` without a transaction is
    /// [`CallErrorKind::Rejected`]. After a commit it is [`CallErrorKind::HasWritten`], and after a transaction without a reply
    /// [`CallErrorKind::UnknownOutcome`].
    pub async fn optimistic<T, E, F>(
        &self,
        keys: &[impl AsRef<[u8]>],
        mut attempt: impl FnMut(Watch<'static>) -> F,
    ) -> Result<T, E>
    where
        E: From<CallError>,
        F: Future<Output = Result<Option<T>, E>>,
    {
        let session = self.connection.turn().await.session().sibling();
        let connection = self.connection.sibling(Some(session));
        loop {
            let watch =
                Watch::start(&connection, keys).await.map_err(|error| CallError::of("WATCH", error))?;
            let outcome = watch.outcome.clone();
            if let Some(result) = attempt(watch).await? {
                return Ok(result);
            }
            let (kind, message) = match *outcome.lock() {
                Outcome::Conflict => continue,
                Outcome::Executed => (CallErrorKind::HasWritten, COMMITTED),
                Outcome::Unknown => (CallErrorKind::UnknownOutcome, UNKNOWN),
                Outcome::Rejected | Outcome::NotSent => (CallErrorKind::Rejected, NO_CONFLICT),
            };
            return Err(CallError::new(kind, message.into()).into());
        }
    }
}

impl Watch<'_> {
    /// Like [`Client::call`], for a command before the transaction, typically a read.
    ///
    /// # Errors
    /// See [`CallErrorKind`].
    pub async fn call<T: FromReply>(&mut self, command: impl ToArgs) -> Result<T, CallError> {
        let args = Arguments::of(&command)?;
        let replies = self.round_trip(vec![to_request(args.slices())]).await;
        convert(&args, replies.and_then(|mut replies| replies.pop().ok_or(ClientError::Unknown)))
    }

    /// Like [`Client::atomic`], if no watched key was modified. Otherwise executes nothing, and returns `None`.
    ///
    /// # Errors
    /// See [`CallErrorKind`].
    pub async fn atomic<T: FromReply>(self, commands: impl ToCommands) -> Result<Option<T>, CallError> {
        let transaction = Transaction::of(&commands)?;
        self.commit_typed(&transaction).await
    }

    pub(super) async fn commit_typed<T: FromReply>(
        self,
        transaction: &Transaction,
    ) -> Result<Option<T>, CallError> {
        transaction.convert(self.finish(transaction.requests()).await)
    }
}

#[inline]
fn convert<T: FromReply>(command: &Arguments, reply: Result<Value, ClientError>) -> Result<T, CallError> {
    match reply {
        Ok(Value::Error(text)) => Err(CallError::of(&command.name(), ClientError::reply(&text))),
        Ok(reply) => match super::error_after_write(&reply) {
            Some(text) => Err(CallError::after_write(&command.name(), text)),
            None => T::from_reply(reply).map_err(|mismatch| CallError::mismatch(&command.name(), &mismatch)),
        },
        Err(error) => Err(CallError::of(&command.name(), error)),
    }
}

/// The commands of a typed transaction.
pub(super) struct Transaction(Vec<Arguments>);

impl Transaction {
    pub(super) fn of(commands: &impl ToCommands) -> Result<Transaction, CallError> {
        let mut all = Vec::new();
        commands.add_to(&mut all)?;
        // These would end the transaction early, or be rejected without aborting it.
        let is_control =
            |name: &String| ["MULTI", "EXEC", "DISCARD", "WATCH", "RESET", "QUIT"].contains(&name.as_str());
        match all.iter().map(Arguments::name).find(is_control) {
            Some(name) => {
                Err(CallError::new(CallErrorKind::Rejected, format!("{name}: not allowed in a transaction")))
            }
            None => Ok(Transaction(all)),
        }
    }

    fn requests(&self) -> Vec<Request> {
        let commands = self.0.iter().map(|command| to_request(command.slices()));
        [to_request(["MULTI"])].into_iter().chain(commands).chain([to_request(["EXEC"])]).collect()
    }

    /// Returns `None` if a watched key was modified.
    fn convert<T: FromReply>(
        &self,
        replies: Result<Vec<Value>, ClientError>,
    ) -> Result<Option<T>, CallError> {
        let name = |position: Option<usize>| {
            self.0.get(position.unwrap_or(usize::MAX)).map_or("EXEC".into(), Arguments::name)
        };
        let replies = replies.map_err(|error| CallError::of("EXEC", error))?;
        let rejected = replies.iter().position(|reply| reply.as_error().is_some());
        let results = transaction_result(replies).map_err(|error| {
            CallError::of(&name(rejected.and_then(|position| position.checked_sub(1))), error)
        })?;
        let Some(results) = results else { return Ok(None) };
        if let Some((position, text)) =
            (0..).zip(&results).find_map(|(at, result)| Some((at, result.as_error()?)))
        {
            return Err(CallError::after_write(&name(Some(position)), text));
        }
        let converted = T::from_reply(Value::Array(results));
        converted.map(Some).map_err(|mismatch| CallError::mismatch(&name(mismatch.position), &mismatch))
    }
}
