//! Orders push messages among the replies of a connection.
//!
//! A push is written after every reply that was produced before it was taken from [`crate::clients::push_queue`]. While
//! groups are submitted, pushes are taken only between their replies, up to a recorded position of that queue.
//!
//! As in Redis, an invalidation directly follows the reply to the write that has caused it, in the same output. A client
//! may use its cache as soon as it has that reply.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_mutations::Mutation;

use super::Session;
use super::backend::Backend;
use super::grouping::Content;
use super::submitted::SubmittedGroup;
use crate::clients::notifications::{Action, Notification};
use crate::requests::group::{Act, Slot};

/// The pushes that an idle connection takes at a time.
const TAKE_BYTES_MAX: usize = 256 * 1024;

/// Where pushes belong among the replies of a group, once it is applied and its notifications are delivered.
#[derive(Debug, Default)]
pub(super) struct PushMarks(Mutex<Vec<PushMark>>);

#[derive(Debug)]
struct PushMark {
    /// The size of the replies before this position in the log.
    reply_bytes: usize,
    /// The end of the push queue there.
    end: u64,
}

impl<B: Backend> Session<B> {
    fn listens(&self) -> bool {
        self.tracking.is_on() || self.subscriptions.listens()
    }

    /// Places the pushes of all applied entries before the replies to the client's next requests. So the push for any
    /// acknowledged write precedes the replies that follow.
    pub(super) fn drain_pushes(&mut self) {
        let notifications = &self.backend.context().notifications;
        if self.listens() && !self.pending.is_deferred() && notifications.has_undelivered() {
            notifications.catch_up(&self.tunables.output_limits);
            self.take_pushes();
        }
        if self.client.has_pushes() {
            self.submitted.append_pushes(self.client.push_queue.end());
        }
    }

    /// Outputs the pushes of all applied entries, unless they must wait for the replies to submitted groups.
    pub(super) fn finish_pushes(&mut self) {
        self.drain_pushes();
        self.take_pushes();
    }

    /// Adds actions that record how many pushes precede the end of a group, and for a tracking client that of each write.
    pub(super) fn mark_pushes(&self, slots: &mut Vec<Slot>) -> Option<Arc<PushMarks>> {
        let marks: Arc<PushMarks> = self.listens().then(Arc::default)?;
        if self.tracking.is_on() {
            if Mutation::InvalidationDelayed.is_on() && slots.iter().any(|slot| slot.command().is_some()) {
                return None;
            }
            for slot in std::mem::take(slots) {
                if slots.last().is_some_and(Slot::is_logged) {
                    slots.push(self.mark(&marks));
                }
                slots.push(slot);
            }
        }
        slots.push(self.mark(&marks));
        Some(marks)
    }

    fn mark(&self, marks: &Arc<PushMarks>) -> Slot {
        let (client, marks) = (self.client.handle(), Arc::clone(marks));
        Slot::Act(Act(Action::new(move |effects, reply_bytes| {
            effects.push(Notification::Subscribers(Box::new(move |_, _| {
                if client.has_pushes() {
                    marks.0.lock().push(PushMark { reply_bytes, end: client.push_queue.end() });
                }
            })));
        })))
    }

    /// Outputs the replies of a group, with the pushes of its positions in the log.
    pub(super) fn output_replies(&mut self, group: &SubmittedGroup, mut replies: Bytes) {
        // Otherwise the connection takes the pushes at its own pace, while they stay shared with other subscribers.
        let needs_order = || {
            self.tracking.is_on() || group.plan.content == Content::Subscriptions || self.has_outstanding()
        };
        if let Some(marks) = group.pushes_in_log.as_ref().filter(|_| needs_order()) {
            self.backend.context().notifications.catch_up(&self.tunables.output_limits);
            let (marks, total_bytes) = (std::mem::take(&mut *marks.0.lock()), replies.len());
            for PushMark { reply_bytes, end } in marks {
                let earlier = replies.split_to(reply_bytes.saturating_sub(total_bytes - replies.len()));
                self.output.append(earlier, &self.client, self.backend.context());
                self.take_pushes_until(end);
            }
        }
        self.output.append(replies, &self.client, self.backend.context());
    }

    /// Outputs the pushes before an earlier end of their queue.
    pub(super) fn take_pushes_until(&mut self, end: u64) {
        if end > 0 {
            let pushes = self.client.push_queue.take_until(end);
            self.append_pushes(pushes);
        }
    }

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

    /// Appends the queued pushes to the output, unless they must wait for the replies to submitted groups.
    pub fn take_pushes(&mut self) {
        if !self.client.has_pushes() || !self.submitted.is_empty() {
            return;
        }
        let pushes = self.client.push_queue.take(usize::MAX);
        self.append_pushes(pushes);
    }

    /// Like [`Session::take_pushes`], but takes only enough for a write. The rest stay shared with other subscribers.
    pub fn take_some_pushes(&mut self) {
        if !self.submitted.is_empty() {
            return;
        }
        self.output.renew_allowance(&self.client);
        let pushes = self.client.push_queue.take(self.output.allowance_bytes().min(TAKE_BYTES_MAX));
        self.append_pushes(pushes);
    }

    fn append_pushes(&mut self, pushes: Vec<Bytes>) {
        self.output.append_pushes(pushes, &self.client, self.backend.context());
    }
}
