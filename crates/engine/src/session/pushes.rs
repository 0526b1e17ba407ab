//! Orders push messages among the replies of a connection.
//!
//! A push is written after every reply that was produced before it was taken from [`crate::clients::push_queue`]. While
//! groups are submitted, pushes are taken only between their replies, up to a recorded position of that queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;

use super::Session;
use super::backend::Backend;
use super::grouping::Content;
use super::submitted::SubmittedGroup;
use crate::clients::notifications::{Action, Notification};
use crate::requests::group::{Act, Slot};

/// The pushes that an idle connection takes at a time.
const TAKE_BYTES_MAX: usize = 256 * 1024;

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

    /// Outputs the pushes of all applied entries, before the connection ends, or changes its protocol or subscriptions.
    pub(super) fn finish_pushes(&mut self) {
        self.drain_pushes();
        self.take_pushes();
    }

    /// Ends a group with an action that records how many pushes precede that position in the log.
    pub(super) fn mark_pushes(&self, slots: &mut Vec<Slot>) -> Option<Arc<AtomicU64>> {
        let mark: Arc<AtomicU64> = self.listens().then(Arc::default)?;
        let (client, end) = (self.client.handle(), Arc::clone(&mark));
        slots.push(Slot::Act(Act(Action::new(move |effects| {
            effects.push(Notification::Subscribers(Box::new(move |_, _| {
                end.store(client.push_queue.end(), Relaxed)
            })));
        }))));
        Some(mark)
    }

    /// Outputs the pushes that belong between a group's replies and the next ones.
    pub(super) fn take_pushes_behind(&mut self, group: &SubmittedGroup) {
        let mut end = group.pushes_on_arrival;
        // An invalidation can end the tracking of a key that a later group has read already, and must follow that value.
        let is_in_log_order = || {
            group.plan.content == Content::Subscriptions
                || self.has_outstanding() && !self.submitted.groups().any(|later| later.tracks_keys)
        };
        if let Some(mark) = group.pushes_in_log.as_ref().filter(|_| is_in_log_order()) {
            self.backend.context().notifications.catch_up(&self.tunables.output_limits);
            end = end.max(mark.load(Relaxed));
        }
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
