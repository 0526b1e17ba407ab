//! Orders push messages among the replies of a connection.
//!
//! A push is written after every reply that was produced before it was taken from [`crate::clients::push_queue`].

use bytes::Bytes;

use super::Session;
use super::backend::Backend;

/// The pushes that an idle connection takes at a time.
const TAKE_BYTES_MAX: usize = 256 * 1024;

impl<B: Backend> Session<B> {
    /// Delivers all applied effects, and outputs the pushes that precede the reply of an unblocked request.
    pub(super) fn take_pushes_before_reply(&mut self) {
        self.backend.context().notifications.catch_up(&self.tunables.output_limits);
        let early = self.client.push_queue.take_before_mark(usize::MAX);
        self.append_pushes(early);
        self.client.push_queue.take_mark();
    }

    /// Delivers all applied effects, and returns the number of queued pushes.
    pub(super) fn queued_push_count(&mut self) -> usize {
        self.backend.context().notifications.catch_up(&self.tunables.output_limits);
        self.client.push_queue.chunk_count()
    }

    /// Inserts `count` queued pushes before the reply that begins at `start`.
    pub(super) fn insert_pushes(&mut self, start: usize, count: usize) {
        if count == 0 {
            return;
        }
        let reply = self.output.split_off(start);
        let early = self.client.push_queue.take_before_mark(count);
        self.append_pushes(early);
        self.output.reply.raw(&reply);
    }

    /// Appends the queued pushes to the output. No request may be in progress.
    pub fn take_pushes(&mut self) {
        if !self.client.has_pushes() {
            return;
        }
        let pushes = self.client.push_queue.take(usize::MAX);
        self.append_pushes(pushes);
    }

    /// Like [`Session::take_pushes`], but takes only enough for a write. The rest stay shared with other subscribers.
    pub fn take_some_pushes(&mut self) {
        self.output.renew_allowance(&self.client);
        let pushes = self.client.push_queue.take(self.output.allowance_bytes().min(TAKE_BYTES_MAX));
        self.append_pushes(pushes);
    }

    fn append_pushes(&mut self, pushes: Vec<Bytes>) {
        self.output.append_pushes(pushes, &self.client, self.backend.context());
    }
}
