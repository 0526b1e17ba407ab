//! Where mail stands among the replies of a connection.
//!
//! For: taking it from the mailbox at the right place. Leaves to others: who sends it, and its bounds
//! ([`crate::clients::mailbox`]).
//! Invariant: mail leaves behind every reply that was made before the mail was taken.

use bytes::Bytes;

use super::backend::Backend;
use super::{REPLY_CAPACITY_MAX, Session};

/// Beyond this size a piece is passed on rather than copied behind others.
const CHUNK_BYTES_MIN: usize = 4096;

impl<B: Backend> Session<B> {
    /// Puts the mail that comes before the reply to the request that has waited where it belongs. All that this node
    /// has applied is in the mailbox after that.
    pub(super) fn take_pushes_before_reply(&mut self) {
        self.backend.front().notifications.catch_up(&self.tunables.output_limits);
        let early = self.client.push_queue.take_before_mark(usize::MAX);
        self.append_pushes(early);
        self.client.push_queue.take_mark();
    }

    /// How much mail there is, all that this node has applied included.
    pub(super) fn queued_push_count(&mut self) -> usize {
        self.backend.front().notifications.catch_up(&self.tunables.output_limits);
        self.client.push_queue.chunk_count()
    }

    /// Puts so many pieces of mail before what has been written since `start`, a reply.
    pub(super) fn insert_pushes(&mut self, start: usize, count: usize) {
        if count == 0 {
            return;
        }
        let reply = Bytes::copy_from_slice(&self.reply.as_bytes()[start..]);
        self.reply.truncate(start);
        let early = self.client.push_queue.take_before_mark(count);
        self.append_pushes(early);
        self.reply.raw(&reply);
    }

    /// Puts the mail that waits behind the replies made so far. Not to be called with requests under way.
    pub fn take_pushes(&mut self) {
        if !self.client.has_pushes() {
            return;
        }
        let pushes = self.client.push_queue.take();
        self.append_pushes(pushes);
    }

    fn append_pushes(&mut self, pushes: Vec<Bytes>) {
        for chunk in pushes {
            if chunk.len() >= CHUNK_BYTES_MIN {
                self.finish_chunk();
                self.output.push(chunk);
                continue;
            }
            self.reply.raw(&chunk);
            if self.reply.len() >= REPLY_CAPACITY_MAX / 2 {
                self.finish_chunk();
            }
        }
    }
}
