//! Transactions of the in-process client: `MULTI` … `EXEC`, and what their replies mean.

use quorate_engine::Node;
use quorate_resp::{Request, Value};

use super::modes::{self, Place};
use super::round_trip::Reply;
use super::typed::pairs;
use super::{CallError, Client, FromReply, to_request};

impl Client {
    /// Executes commands atomically (`MULTI` … `EXEC`) and returns their replies. An individual reply may be an
    /// error, which does not stop the other commands. [`Client::atomic`] reports those too.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn transaction<C, A>(&self, commands: C) -> Result<Vec<Value>, CallError>
    where
        C: IntoIterator<Item: IntoIterator<Item = A>>,
        A: AsRef<[u8]>,
    {
        let transaction = Transaction::new(commands.into_iter().map(to_request))?;
        Ok(self.execute_transaction(&transaction).await?.replies)
    }

    pub(super) async fn execute_transaction(&self, transaction: &Transaction) -> Result<Executed, CallError> {
        let replies = self.connection.call(transaction.requests()).await;
        let executed = transaction.outcome(&self.connection.node, replies)?;
        Ok(executed.expect("a client's own session watches no key"))
    }
}

/// The commands between `MULTI` and `EXEC`.
pub(super) struct Transaction(Vec<Request>);

/// The result of a transaction that has run.
pub(super) struct Executed {
    pub(super) replies: Vec<Value>,
    has_partial_script: bool,
}

impl Transaction {
    pub(super) fn new(commands: impl Iterator<Item = Request>) -> Result<Transaction, CallError> {
        let checked = commands.map(|request| modes::check(&request, Place::Client).map(|()| request));
        checked.collect::<Result<_, _>>().map(Transaction)
    }

    pub(super) fn requests(&self) -> Vec<Request> {
        let commands = self.0.iter().cloned();
        [to_request(["MULTI"])].into_iter().chain(commands).chain([to_request(["EXEC"])]).collect()
    }

    /// Takes the replies to [`Transaction::requests`]. Returns `None` if a watched key was modified.
    pub(super) fn outcome(
        &self,
        node: &Node,
        replies: Option<Vec<Reply>>,
    ) -> Result<Option<Executed>, CallError> {
        let Some(replies) = replies else {
            let may_have_written = self.0.iter().any(modes::may_write);
            return Err(CallError::unanswered(node, may_have_written).in_command(Some(b"EXEC")));
        };
        // The first error is the cause: that of `EXEC` may only say that an earlier command has failed.
        for (position, Reply { value, has_partial_script }) in replies.into_iter().enumerate() {
            match value {
                Value::Error(text) => {
                    let name = position.checked_sub(1).map_or(Some(&b"MULTI"[..]), |at| self.name(Some(at)));
                    return Err(CallError::of_reply(node, text, false).in_command(name));
                }
                Value::Array(replies) => return Ok(Some(Executed { replies, has_partial_script })),
                _ => {}
            }
        }
        Ok(None)
    }

    /// Converts the list of replies, unless a command has failed.
    pub(super) fn convert<T: FromReply>(&self, node: &Node, executed: Executed) -> Result<T, CallError> {
        let Executed { replies, has_partial_script } = executed;
        if let Some(position) = replies.iter().position(|reply| reply.as_error().is_some())
            && let Value::Error(text) = &replies[position]
        {
            let mut commands = self.0.iter().zip(&replies);
            let has_written = has_partial_script
                || commands.any(|(request, reply)| reply.as_error().is_none() && modes::may_write(request));
            let error = CallError::of_reply(node, text.clone(), has_written);
            return Err(error.in_command(self.name(Some(position))).with_reply(Value::Array(replies)));
        }
        let checked = (0..)
            .zip(self.0.iter().zip(&replies))
            .filter(|(at, _)| T::has_pairs_at(*at))
            .try_for_each(|(at, (request, reply))| {
                pairs::check::<T>(&[request.arg(0)], reply).map_err(|mismatch| (at, mismatch))
            });
        if let Err((position, mismatch)) = checked {
            return Err(mismatch.into_error(Value::Array(replies)).in_command(self.name(Some(position))));
        }
        T::from_owned(Value::Array(replies)).map_err(|(mismatch, reply)| {
            let name = self.name(mismatch.position);
            mismatch.into_error(reply).in_command(name)
        })
    }

    fn name(&self, position: Option<usize>) -> Option<&[u8]> {
        position.and_then(|position| self.0.get(position)).map_or(Some(b"EXEC"), |request| request.get(0))
    }
}
