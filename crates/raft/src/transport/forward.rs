//! The ordered stream of a node's batches to the leader.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{Mutex, mpsc};

use super::{CallError, Link};
use crate::wire::frame::{Class, Frame, Received};

/// The sending side of a forward stream. Clones share the order of the stream.
#[derive(Clone)]
pub struct ForwardSender {
    link: Link,
    /// The number of the next message; held while it is sent, so that numbers and order agree.
    next: Arc<Mutex<u64>>,
}

/// The answers of a forward stream.
pub struct ForwardResponses {
    answers: mpsc::Receiver<Received>,
    /// Keeps the connection while somebody waits for answers.
    _link: Link,
}

pub(super) fn stream(link: Link, answers: mpsc::Receiver<Received>) -> (ForwardSender, ForwardResponses) {
    let sender = ForwardSender { link: link.clone(), next: Arc::new(Mutex::new(1)) };
    (sender, ForwardResponses { answers, _link: link })
}

impl ForwardSender {
    /// Sends a message of two parts, one after the other without copying; waits while too many others do.
    /// Returns the number of the message on this stream, from 1, which its answer carries.
    ///
    /// # Errors
    /// [`CallError::Broken`] once the connection broke: the node resends everything open on a new stream.
    pub async fn send(&self, head: Bytes, tail: Bytes) -> Result<u64, CallError> {
        let mut next = self.next.lock().await;
        self.link.send(message(*next, vec![head, tail])).await?;
        *next += 1;
        Ok(*next - 1)
    }

    /// Sends a message at once, on this thread. Returns its number, or `None` where it would have to wait.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub fn try_send(&self, body: Bytes) -> Result<Option<u64>, CallError> {
        let Ok(mut next) = self.next.try_lock() else { return Ok(None) };
        if self.link.try_send(message(*next, vec![body]))?.is_err() {
            return Ok(None);
        }
        *next += 1;
        Ok(Some(*next - 1))
    }

    /// Whether the connection broke.
    #[must_use]
    pub fn is_broken(&self) -> bool {
        self.link.is_broken()
    }

    /// Returns when the connection broke.
    pub async fn broken(&self) {
        self.link.broken().await;
    }
}

impl ForwardResponses {
    /// The next answer, as the peer gave them: the number of the message, and the answer's bytes.
    /// `None` once the connection broke. Cancelling loses nothing.
    pub async fn next(&mut self) -> Option<(u64, Bytes)> {
        let received = self.answers.recv().await?;
        Some((received.id, received.body.freeze()))
    }
}

fn message(id: u64, body: Vec<Bytes>) -> Frame {
    Frame { class: Class::Request, kind: 0, id, body }
}
