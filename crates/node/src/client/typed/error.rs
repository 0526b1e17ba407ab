//! The error of typed calls, which says what the application can do next.

use quorate_engine::session::REMOVED;
use quorate_engine::{STOPPED, STOPPING};

use super::replies::Mismatch;
use crate::client::ClientError;

/// The codes with which a node rejects a command for the time being.
const TEMPORARY_CODES: [&str; 5] = ["BUSY", "CLUSTERDOWN", "LOADING", "OOM", "MISCONF"];

/// The error of a typed call. Its [kind](CallError::kind) says whether the call has taken effect, and what to do.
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
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct CallError {
    kind: CallErrorKind,
    code: Option<String>,
    message: String,
}

/// What a [`CallError`] means for the application.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CallErrorKind {
    /// Nothing was executed, and a later attempt may succeed: the node is starting, has no quorum, runs a long script, or
    /// lacks memory or disk space. It may already have waited for `hold-max`.
    Retry,
    /// Nothing was changed, and the same call would fail again: a wrong argument, a key of another type, or a script's error.
    Rejected,
    /// The call may have taken effect, or may still do so. Repeat it only if it is idempotent.
    UnknownOutcome,
    /// A script has failed after a write, or a command of a transaction has failed while the others ran. Any writes stay.
    HasWritten,
    /// The call has taken effect, but its reply does not convert to the requested type.
    Conversion,
    /// Nothing was executed, because the lock is no longer held.
    LockLost,
    /// Nothing was executed, and this node will not serve again: it has stopped, has failed or was removed.
    Stopped,
}

impl CallError {
    /// Returns what the error means for the application.
    pub fn kind(&self) -> CallErrorKind {
        self.kind
    }

    /// Returns the code of an error reply, such as `WRONGTYPE`. Match on the code, never on the message.
    pub fn code(&self) -> Option<&str> {
        self.code.as_deref()
    }

    pub(crate) fn new(kind: CallErrorKind, message: String) -> CallError {
        CallError { kind, code: None, message }
    }

    pub(crate) fn of(command: &str, error: ClientError) -> CallError {
        let error = CallError::from(error);
        CallError { message: format!("{command}: {}", error.message), ..error }
    }

    pub(super) fn after_write(command: &str, text: &[u8]) -> CallError {
        CallError { kind: CallErrorKind::HasWritten, ..CallError::of(command, ClientError::reply(text)) }
    }

    pub(super) fn mismatch(command: &str, Mismatch { expected, found, .. }: &Mismatch) -> CallError {
        let message = format!(
            "{command}: cannot convert the reply: expected {}, found {found}",
            without_paths(expected)
        );
        CallError::new(CallErrorKind::Conversion, message)
    }
}

/// Lets `?` mix typed calls with the other methods of a client.
impl From<ClientError> for CallError {
    fn from(error: ClientError) -> CallError {
        let kind = match &error {
            ClientError::Unknown => CallErrorKind::UnknownOutcome,
            ClientError::Type(_) => CallErrorKind::Conversion,
            ClientError::Reply(_) if !error.had_no_effect() => CallErrorKind::HasWritten,
            ClientError::Reply(text)
                if [STOPPED, STOPPING, REMOVED].iter().any(|end| text.starts_with(end)) =>
            {
                CallErrorKind::Stopped
            }
            ClientError::Reply(_) if error.code().is_some_and(|code| TEMPORARY_CODES.contains(&code)) => {
                CallErrorKind::Retry
            }
            ClientError::Reply(_) => CallErrorKind::Rejected,
        };
        CallError { kind, code: error.code().map(str::to_owned), message: error.to_string() }
    }
}

/// Shortens `alloc::vec::Vec<alloc::string::String>` to `Vec<String>`.
fn without_paths(name: &str) -> String {
    let is_path = |char: char| char.is_alphanumeric() || char == '_';
    let mut parts = Vec::from_iter(name.split("::"));
    let last = parts.pop().unwrap_or_default();
    parts.into_iter().map(|part| part.trim_end_matches(is_path)).chain([last]).collect()
}
