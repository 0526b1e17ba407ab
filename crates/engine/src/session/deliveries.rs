//! A connection's pending deliveries: the elements that its blocking commands have popped.
//!
//! Invariant: an element is put back unless its reply was written.

use std::sync::Arc;

use quorate_commands::Ticket;
use quorate_keyspace::Millis;

use super::backend::Backend;
use super::{ConnectedClient, Registration};

/// Allocates nothing until the first pending delivery.
#[derive(Debug)]
pub(super) struct Deliveries<B: Backend>(Option<Box<UnflushedDeliveries<B>>>);

impl<B: Backend> Deliveries<B> {
    pub(super) fn new() -> Deliveries<B> {
        Deliveries(None)
    }

    /// Claims the pending delivery of a reply, if any. An error means that the element may have gone to another
    /// client, and that this one must block again until the given deadline.
    pub(super) async fn claim(
        &mut self,
        backend: &Arc<B>,
        client: &Registration,
    ) -> Result<(), Option<Millis>> {
        let Some(ticket) = client.blocking.take_served() else { return Ok(()) };
        // From here on, the element is put back if the session ends.
        let unflushed = self.0.get_or_insert_with(|| {
            let (backend, client) = (Arc::clone(backend), client.handle());
            Box::new(UnflushedDeliveries { backend, client, buffered: Vec::new() })
        });
        unflushed.buffered.push(ticket);
        let claimed = backend.claim(ticket).await;
        if claimed.is_err() {
            unflushed.buffered.pop();
        }
        claimed
    }

    /// Moves the deliveries to the connection, when the session's output is taken for writing.
    pub(super) fn mark_writing(&mut self) {
        if let Some(unflushed) = self.0.as_deref_mut().filter(|unflushed| !unflushed.buffered.is_empty()) {
            unflushed.client.blocking.add_unwritten(&mut unflushed.buffered);
        }
    }
}

/// The pending deliveries whose replies the session has but has not yet written. Dropping it puts their elements back.
#[derive(Debug)]
struct UnflushedDeliveries<B: Backend> {
    backend: Arc<B>,
    client: Arc<ConnectedClient>,
    /// The deliveries whose replies are still in the session's buffer.
    buffered: Vec<Ticket>,
}

impl<B: Backend> Drop for UnflushedDeliveries<B> {
    fn drop(&mut self) {
        // Replies that have left the session may have reached the client in part; the others certainly have not.
        let is_received = self.backend.context().tunables().settings().delivers_at_most_once();
        self.client.settle_all(&*self.backend, is_received);
        self.buffered.drain(..).for_each(|ticket| self.backend.settle(ticket, false));
    }
}

impl ConnectedClient {
    /// Returns whether the output being written has pending deliveries, which are put back if the client is gone.
    pub fn has_unwritten(&self) -> bool {
        self.blocking.has_unwritten()
    }

    /// Like `has_unwritten`, but only if the client had to block. Such a client counts as gone once its input has
    /// ended.
    pub fn has_waited_for_unwritten(&self) -> bool {
        self.blocking.has_waited_for_unwritten()
    }

    /// Acknowledges the pending deliveries, after all output taken from the session has been written.
    pub fn note_written(&self, backend: &impl Backend) {
        if self.has_unwritten() {
            self.settle_all(backend, true);
        }
    }

    fn settle_all(&self, backend: &impl Backend, is_received: bool) {
        self.blocking.take_unwritten().into_iter().for_each(|ticket| backend.settle(ticket, is_received));
    }
}
