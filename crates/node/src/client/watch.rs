//! Optimistic transactions: `WATCH`, on a session that the client has lent.
//!
//! Invariant: a session that may still watch a key never returns to its client.

use std::marker::PhantomData;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_engine::group::Watched;
use quorate_resp::Value;

use super::connection::Loan;
use super::modes::{self, Place};
use super::round_trip::{Reply, only_reply};
use super::transaction::{Executed, Transaction};
use super::{CallError, CallErrorKind, Client, to_request};

const INTERRUPTED: &str =
    "not executed, because an earlier call of this watch was interrupted; start a new watch";

/// An optimistic transaction, from [`Client::optimistic`] or [`Client::watch`].
///
/// Read with [`Watch::call`], and commit with [`Watch::atomic`]. It has a connection of its own, with its client's database
/// and user, so the client stays usable.
///
/// # Cancellation
/// The outcome of a dropped call is unknown. After an unknown outcome, the later calls of this watch run nothing, and are
/// [rejected](CallErrorKind::Rejected).
pub struct Watch<'a> {
    pub(super) loan: Loan,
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
    /// It was not sent, but another command may have written.
    OtherWrite,
    Unknown,
    Executed,
    Conflict,
    Rejected,
}

impl std::fmt::Debug for Watch<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}

impl Client {
    /// Watches keys (`WATCH`): [`Watch::atomic`] and [`Watch::commit`] do nothing if any of them is modified in the
    /// meantime, through any node.
    ///
    /// # Errors
    /// See [`CallErrorKind`].
    pub async fn watch<A: AsRef<[u8]>>(&self, keys: &[A]) -> Result<Watch<'_>, CallError> {
        Watch::start(self.connection.lend().await, keys).await
    }
}

impl Watch<'_> {
    fn new(mut loan: Loan) -> Self {
        let session_id = loan.session().client().id;
        Watch { loan, session_id, outcome: Arc::default(), client: PhantomData }
    }

    pub(super) async fn start<A: AsRef<[u8]>>(loan: Loan, keys: &[A]) -> Result<Self, CallError> {
        let mut watch = Watch::new(loan);
        let args = Vec::from_iter(std::iter::once(&b"WATCH"[..]).chain(keys.iter().map(AsRef::as_ref)));
        watch.execute(&args).await?;
        Ok(watch)
    }

    pub(super) fn at_version(mut loan: Loan, watched: Watched) -> Self {
        loan.session().watch_version(watched);
        Watch::new(loan)
    }

    /// Like [`Watch::call`], with strings as the arguments, and without a conversion of the reply.
    ///
    /// # Errors
    /// See [`CallErrorKind`].
    pub async fn execute<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Value, CallError> {
        let request = to_request(args);
        modes::check(&request, Place::Watch)?;
        self.check_session()?;
        if modes::may_write(&request) {
            *self.outcome.lock() = Outcome::OtherWrite;
        }
        let replies = self.loan.round_trip(vec![request]).await;
        only_reply(self.loan.node(), args, replies)
    }

    /// Like [`Client::transaction`], if no watched key was modified. Otherwise executes nothing and returns `None`.
    ///
    /// # Errors
    /// See [`CallErrorKind`].
    pub async fn commit<C, A>(mut self, commands: C) -> Result<Option<Vec<Value>>, CallError>
    where
        C: IntoIterator<Item: IntoIterator<Item = A>>,
        A: AsRef<[u8]>,
    {
        let transaction = Transaction::new(commands.into_iter().map(to_request))?;
        Ok(self.finish(&transaction).await?.map(|executed| executed.replies))
    }

    pub(super) async fn finish(&mut self, transaction: &Transaction) -> Result<Option<Executed>, CallError> {
        self.check_session()?;
        *self.outcome.lock() = Outcome::Unknown;
        let replies = self.loan.round_trip(transaction.requests()).await;
        *self.outcome.lock() = match replies.as_deref() {
            None => Outcome::Unknown,
            Some([.., Reply { value: Value::Array(_), .. }]) => Outcome::Executed,
            Some([.., Reply { value: Value::Error(_), .. }]) => Outcome::Rejected,
            Some(_) => Outcome::Conflict,
        };
        transaction.outcome(self.loan.node(), replies)
    }

    fn check_session(&mut self) -> Result<(), CallError> {
        match self.loan.session().client().id == self.session_id {
            true => Ok(()),
            false if self.loan.node().has_left() => Err(CallError::new(CallErrorKind::Stopped, INTERRUPTED)),
            false => Err(CallError::new(CallErrorKind::Rejected, INTERRUPTED)),
        }
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        // Otherwise `EXEC` has unwatched the keys.
        if matches!(*self.outcome.lock(), Outcome::NotSent | Outcome::OtherWrite | Outcome::Unknown) {
            self.loan.close();
        }
    }
}
