//! Runs commands on a session without a connection: for the library's client, the admin API and tests.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use quorate_resp::{Request, Value};

use super::Node;
use crate::parts::Stage;
use crate::requests::coalesce;
use crate::session::{Backend, Flow, LOADING, Profile, ReadMode, Session};

/// Replaces `-LOADING`, which promises a network client that its server will be back.
pub const STOPPED: &str = "CLUSTERDOWN The node has stopped; the command was not executed";

/// The error of [`Node::execute`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExecuteError {
    /// The command received an error reply. The text starts with the Redis error code.
    #[error("{0}")]
    Reply(String),
    /// The command may have taken effect, or may still do so.
    #[error("the outcome of the command is unknown: it may or may not have been executed")]
    Unknown,
}

impl Node {
    /// Executes one command on a new session, which has all permissions, speaks RESP3 and starts in
    /// [`Node::linearizable_read_mode`]. If the future is dropped, the command runs once or not at all.
    ///
    /// # Errors
    /// See [`ExecuteError`].
    ///
    /// # Panics
    /// If there are no arguments.
    pub async fn execute(&self, args: &[impl AsRef<[u8]>]) -> Result<Value, ExecuteError> {
        assert!(!args.is_empty(), "a command has a name");
        self.execute_request(Request::from_args(args)).await
    }

    /// Boxed, so that the session is compiled only in this crate.
    fn execute_request(&self, request: Request) -> BoxFuture<'_, Result<Value, ExecuteError>> {
        Box::pin(async move {
            let (node, read_mode) = (Arc::new(self.clone()), self.linearizable_read_mode());
            let mut session = self.on_own_clock(|| Session::in_process(node, Profile::new(read_mode)));
            let mut output = BytesMut::new();
            // The session ends here in any case.
            let _ = session.execute_all(&mut [request].into(), &mut output).await;
            session.client().note_written(self);
            match Value::decode(&mut output) {
                Ok(Some(Value::Error(text))) => Err(self.execute_error(text)),
                Ok(Some(reply)) => Ok(reply),
                Ok(None) | Err(_) => Err(ExecuteError::Unknown),
            }
        })
    }

    /// Returns the node's default read mode, or `Index` in place of `Local`.
    pub fn linearizable_read_mode(&self) -> ReadMode {
        match self.read_mode() {
            ReadMode::Local => ReadMode::Index,
            linearizable => linearizable,
        }
    }

    pub(super) fn execute_error(&self, text: Bytes) -> ExecuteError {
        ExecuteError::Reply(String::from_utf8_lossy(&self.error_text(text)).into_owned())
    }

    /// Returns the text of an error reply for a caller in this process.
    pub fn error_text(&self, text: Bytes) -> Bytes {
        if text == LOADING && self.stage() == Stage::Ended { STOPPED.into() } else { text }
    }
}

impl Session<Node> {
    /// Executes all requests, and appends their replies to `output`. It may be polled on any runtime.
    pub async fn execute_all(&mut self, requests: &mut VecDeque<Request>, output: &mut BytesMut) -> Flow {
        let node = Arc::clone(self.backend());
        loop {
            let flow = {
                let mut execute = pin!(coalesce::skipping(self.execute(requests)));
                poll_fn(|context| node.on_own_clock(|| execute.as_mut().poll(context))).await
            };
            self.take_output().iter().for_each(|chunk| output.extend_from_slice(chunk));
            if flow != Flow::More {
                return flow;
            }
        }
    }
}
