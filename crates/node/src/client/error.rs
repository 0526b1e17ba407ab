//! The error of all calls, which says what the application can do next.

use std::fmt;

use bytes::Bytes;
use quorate_engine::{ExecuteError, Node};
use quorate_resp::Value;

/// The codes with which a node rejects a command for the time being.
const TEMPORARY_CODES: [&str; 5] = ["BUSY", "CLUSTERDOWN", "LOADING", "OOM", "MISCONF"];
/// Precedes the cause of a transaction's rejection.
const ABORT_PREFIX: &[u8] = b"EXECABORT Transaction discarded because of: ";
/// A message quotes this much of a command's name.
const NAME_BYTES_MAX: usize = 32;

/// The error of a client, a watch, a lock or a subscription. Its [kind](CallError::kind) says whether the call has taken
/// effect, and what to do.
///
/// ```no_run
/// use quorate::CallErrorKind;
///
/// # async fn run(client: quorate::Client) -> Result<u64, quorate::CallError> {
/// loop {
///     match client.call(("INCR", "orders")).await {
///         Err(error) if error.kind() == CallErrorKind::Retry => {
///             tokio::time::sleep(std::time::Duration::from_millis(100)).await;
///         }
///         result => return result,
///     }
/// }
/// # }
/// ```
#[derive(Clone, thiserror::Error)]
#[error("{}", .0.message)]
pub struct CallError(Box<Details>);

#[derive(Clone)]
struct Details {
    kind: CallErrorKind,
    code: Option<String>,
    message: String,
    reply: Option<Value>,
}

/// What a [`CallError`] means for the application.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CallErrorKind {
    /// Nothing was changed, and a later attempt may succeed: the node is starting, has no quorum, runs a long script, or
    /// lacks memory or disk space. It may already have waited for `hold-max`.
    Retry,
    /// Nothing was changed, and the same call would fail again: a wrong argument, a key of another type, a missing
    /// permission, or a script's error.
    Rejected,
    /// The call may have taken effect, or may still do so. Repeat it only if it is idempotent.
    UnknownOutcome,
    /// A script has failed after a write, or a command of a transaction has failed while a write ran. The writes stay.
    HasWritten,
    /// The call has taken effect, but its reply does not convert to the requested type. [`CallError::reply`] has it.
    Conversion,
    /// The lock is no longer held, so the call has changed nothing.
    LockLost,
    /// Nothing was changed, and this node will not serve again: it is stopping, has stopped, has failed or was removed.
    Stopped,
    /// A subscription has ended, and may have missed messages: the unread ones exceeded `client-output-buffer-limit` or the
    /// clients' memory, the node caught up from a snapshot, its user lost the permission, or `CLIENT KILL` ended it.
    /// Subscribe again, then reload the data that the messages describe.
    Gap,
}

impl CallError {
    /// Returns what the error means for the application.
    pub fn kind(&self) -> CallErrorKind {
        self.0.kind
    }

    /// Returns the code of an error reply, such as `WRONGTYPE`. Match on the code, never on the message.
    pub fn code(&self) -> Option<&str> {
        self.0.code.as_deref()
    }

    /// Returns the reply, if there was one: the value that did not convert, the error with its exact text, or the list of
    /// replies of a transaction that has run. Of these, `Display` and `Debug` show only an error's text, which may quote an
    /// argument, as in Redis.
    pub fn reply(&self) -> Option<&Value> {
        self.0.reply.as_ref()
    }

    pub(super) fn new(kind: CallErrorKind, message: impl Into<String>) -> CallError {
        CallError(Box::new(Details { kind, code: None, message: message.into(), reply: None }))
    }

    /// A call that has changed nothing, and may succeed later unless the node has left.
    pub(super) fn temporary(node: &Node, message: impl Into<String>) -> CallError {
        CallError::new(if node.has_left() { CallErrorKind::Stopped } else { CallErrorKind::Retry }, message)
    }

    /// An error reply.
    pub(super) fn of_reply(node: &Node, text: Bytes, has_written: bool) -> CallError {
        let cause = String::from_utf8_lossy(text.strip_prefix(ABORT_PREFIX).unwrap_or(&text));
        let code = cause.split(' ').next().unwrap_or_default();
        let mut error = if has_written {
            CallError::new(CallErrorKind::HasWritten, format!("{cause} (some writes have taken effect)"))
        } else if TEMPORARY_CODES.contains(&code) {
            CallError::temporary(node, &*cause)
        } else {
            CallError::new(CallErrorKind::Rejected, &*cause)
        };
        error.0.code = Some(code.to_owned());
        error.with_reply(Value::Error(text))
    }

    /// A call without a reply.
    pub(super) fn unanswered(node: &Node, may_have_written: bool) -> CallError {
        match may_have_written {
            true => CallError::new(CallErrorKind::UnknownOutcome, ExecuteError::Unknown.to_string()),
            false => {
                let cause = node
                    .on_own_clock(|| node.readiness())
                    .err()
                    .map_or_else(String::new, |cause| format!(": {cause}"));
                CallError::temporary(
                    node,
                    format!("the call was interrupted, and has changed nothing{cause}"),
                )
            }
        }
    }

    pub(super) fn with_reply(mut self, reply: Value) -> CallError {
        self.0.reply = Some(reply);
        self
    }

    /// Starts the message with a command's name.
    pub(super) fn in_command(mut self, name: Option<&[u8]>) -> CallError {
        let name = name.unwrap_or_default();
        let name = String::from_utf8_lossy(&name[..name.len().min(NAME_BYTES_MAX)]).to_uppercase();
        self.0.message = format!("{name}: {}", self.0.message);
        self
    }
}

/// Omits the reply, which may be secret.
impl fmt::Debug for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Details { kind, code, message, reply: _ } = &*self.0;
        let mut shown = f.debug_struct("CallError");
        shown.field("kind", kind).field("code", code).field("message", message).finish_non_exhaustive()
    }
}

/// Compares the kinds and the messages.
impl PartialEq for CallError {
    fn eq(&self, other: &CallError) -> bool {
        (self.0.kind, &self.0.message) == (other.0.kind, &other.0.message)
    }
}

impl Eq for CallError {}
