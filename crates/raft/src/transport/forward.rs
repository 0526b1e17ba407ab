//! The ordered stream that forwards a node's batches to the leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use quorate_storage::NodeId;
use tokio::sync::{Mutex, mpsc};

use super::{CallError, Link};
use crate::wire::frame::{Class, Frame, Received};

/// The sending side of a forward stream. Clones share the order of the stream.
#[derive(Clone)]
pub struct ForwardSender {
    link: Link,
    /// The next sequence number. It stays locked during a send, so that numbers match the order on the wire.
    next: Arc<Mutex<u64>>,
}

/// The responses of a forward stream.
pub struct ForwardResponses {
    responses: mpsc::Receiver<Received>,
    /// Keeps the connection open.
    _link: Link,
}

/// Keeps the order of a peer's batches across its streams. A batch that was delayed on an old stream must not land
/// between the resent ones: it may hold a write whose predecessor they leave out.
#[derive(Default)]
pub(super) struct Fence {
    accepted: AtomicU64,
    /// The newest connection of each peer that has delivered a batch.
    newest: parking_lot::Mutex<BTreeMap<NodeId, u64>>,
}

impl Fence {
    /// Numbers an incoming connection, before its handshake.
    pub(super) fn next_connection(&self) -> u64 {
        self.accepted.fetch_add(1, Relaxed)
    }

    /// Runs `deliver`, unless a newer connection of the peer has delivered a batch.
    pub(super) fn pass(&self, peer: NodeId, connection: u64, deliver: impl FnOnce()) {
        let mut all = self.newest.lock();
        let newest = all.entry(peer).or_default();
        if connection >= *newest {
            *newest = connection;
            deliver();
        }
    }
}

pub(super) fn stream(link: Link, responses: mpsc::Receiver<Received>) -> (ForwardSender, ForwardResponses) {
    let sender = ForwardSender { link: link.clone(), next: Arc::new(Mutex::new(1)) };
    (sender, ForwardResponses { responses, _link: link })
}

impl ForwardSender {
    /// Sends `head` and `tail` as one message without copying, and waits if the queue is full. Returns the sequence
    /// number, starting at 1, that the response will carry.
    ///
    /// # Errors
    /// [`CallError::Broken`] once the connection broke: the node resends its open batches on a new stream.
    pub async fn send(&self, head: Bytes, tail: Bytes) -> Result<u64, CallError> {
        let mut next = self.next.lock().await;
        self.link.send(message(*next, vec![head, tail])).await?;
        *next += 1;
        Ok(*next - 1)
    }

    /// Sends a message from the calling thread. Returns its sequence number, or `None` if it would have to wait.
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
}

impl ForwardResponses {
    /// Returns the next response with its sequence number; `None` once the connection broke. Cancel-safe.
    pub async fn next(&mut self) -> Option<(u64, Bytes)> {
        let received = self.responses.recv().await?;
        Some((received.id, received.body.freeze()))
    }
}

fn message(id: u64, body: Vec<Bytes>) -> Frame {
    Frame { class: Class::Request, kind: 0, id, body }
}
