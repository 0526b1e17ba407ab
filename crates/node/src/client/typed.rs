//! Typed calls: any command, with Rust values as its arguments and its reply.

mod args;
mod finite;
mod numbers;
pub(super) mod pairs;
mod replies;
#[cfg(test)]
mod tests;

use quorate_resp::Value;

use self::args::Arguments;
pub use self::args::{Command, ToArgs, ToCommands};
pub use self::replies::FromReply;
use super::transaction::Transaction;
use super::watch::Outcome;
use super::{CallError, CallErrorKind, Client, Watch, to_request};

const NO_CONFLICT: &str =
    "the attempt has returned `None` without a transaction; to finish without a write, return `Some`";
const COMMITTED: &str = "the attempt has returned `None` although its transaction has committed; return `None` only after a conflict";
const UNKNOWN: &str = "the attempt has returned `None` although its transaction may commit; return `None` only after a conflict";

/// A value that is stored as JSON. It is one argument, and converts from a string reply. JSON has no infinite or NaN floats,
/// so a call with one is rejected.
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
    /// reply's type, and use `()` to ignore it. If the arguments vary, build a [`Command`].
    ///
    /// A command that would change the mode of the connection is rejected: `MULTI`, `WATCH`, `SUBSCRIBE`, `MONITOR`,
    /// `CLIENT REPLY`, `CLIENT TRACKING`, `HELLO 2`, `RESET` and their like. The error names the method to use.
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
        self.execute_as(&Arguments::of(&command)?.slices()).await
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
    /// See [`CallErrorKind`]. As in Redis, a command that fails while the transaction runs does not stop the others. If one
    /// of them writes, that is [`CallErrorKind::HasWritten`].
    pub async fn atomic<T: FromReply>(&self, commands: impl ToCommands) -> Result<T, CallError> {
        let transaction = Transaction::of(&commands)?;
        transaction.convert(&self.connection.node, self.execute_transaction(&transaction).await?)
    }

    /// Runs an optimistic transaction: repeats `attempt` until it commits without a change of `keys` in between.
    ///
    /// Each attempt gets a [`Watch`] of the keys, reads what it needs, and returns the result of [`Watch::atomic`]. That is
    /// `None` after a conflict. To finish without a write, return `Some` or an error.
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
    /// [`CallErrorKind::Rejected`]. After a commit or another write it is [`CallErrorKind::HasWritten`], and after a transaction without a reply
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
        // All attempts have the same database and user, whatever other tasks do with this client.
        let profile = self.connection.lend().await.session().profile();
        let connection = self.connection.sibling(profile);
        loop {
            let watch = Watch::start(connection.lend().await, keys).await?;
            let outcome = watch.outcome.clone();
            if let Some(result) = attempt(watch).await? {
                return Ok(result);
            }
            let (kind, message) = match *outcome.lock() {
                Outcome::Conflict => continue,
                Outcome::Executed => (CallErrorKind::HasWritten, COMMITTED),
                Outcome::OtherWrite => (CallErrorKind::HasWritten, NO_CONFLICT),
                Outcome::Unknown => (CallErrorKind::UnknownOutcome, UNKNOWN),
                Outcome::Rejected | Outcome::NotSent => (CallErrorKind::Rejected, NO_CONFLICT),
            };
            return Err(CallError::new(kind, message).into());
        }
    }
}

impl Watch<'_> {
    /// Like [`Client::call`], for a read before the transaction. A write here is no part of the transaction: it runs at once,
    /// in every attempt, and is itself a conflict if it changes a watched key.
    ///
    /// # Errors
    /// See [`CallErrorKind`].
    pub async fn call<T: FromReply>(&mut self, command: impl ToArgs) -> Result<T, CallError> {
        let args = Arguments::of(&command)?;
        let args = args.slices();
        convert(&args, self.execute(&args).await?)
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
        mut self,
        transaction: &Transaction,
    ) -> Result<Option<T>, CallError> {
        let executed = self.finish(transaction).await?;
        executed.map(|executed| transaction.convert(self.loan.node(), executed)).transpose()
    }
}

#[inline]
pub(super) fn convert<T: FromReply>(command: &[&[u8]], reply: Value) -> Result<T, CallError> {
    let checked = if T::PAIRS { pairs::check::<T>(command, &reply) } else { Ok(()) };
    match checked {
        Ok(()) => T::from_owned(reply),
        Err(mismatch) => Err((mismatch, reply)),
    }
    .map_err(|(mismatch, reply)| mismatch.into_error(reply).in_command(command.first().copied()))
}

impl Transaction {
    pub(super) fn of(commands: &impl ToCommands) -> Result<Transaction, CallError> {
        let mut all = Vec::new();
        commands.add_to(&mut all)?;
        Transaction::new(all.iter().map(|command| to_request(command.slices())))
    }
}
