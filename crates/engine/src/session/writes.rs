//! Submits a connection's pending writes in groups, and collects their replies in the same order.
//!
//! ```text
//!   pending ─submit─► submitted: 3 2 1 ─collect─► output
//! ```
//!
//! See `docs/decisions/0054-connections-keep-submitting.md`.
//!
//! Invariants:
//! - A read runs in a group, or after all submitted groups and before the next one is submitted.
//! - The queue exceeds its bounds by at most one group. The session then waits, and so takes no further request.

use std::future::poll_fn;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;

use bytes::Bytes;
use quorate_commands::time::is_time;
use quorate_commands::{Command, Error};
use tokio::time::Instant;

use super::backend::{Admission, Backend, ReadMode};
use super::grouping::{Content, LargeWrites, Plan, is_plain_read};
use super::submitted::{Submitted, SubmittedGroup};
use super::unavailable::fallback_replies;
use super::{COUNTED_CHUNK_BYTES_MIN, Flow, GROUP_REQUESTS_MAX, Session};
use crate::clients::late_writes::rule::Arrival;
use crate::requests::group::{Failure, RequestGroup, count_classes};

impl<B: Backend> Session<B> {
    /// Returns whether requests may go ahead without the outcome of earlier ones. Near a limit, a deletion decides
    /// whether the next write is accepted, and a read must not fail with the write behind it.
    pub(super) fn may_overlap(&self) -> bool {
        self.backend.admission() == Admission::Open
            && self.backend.has_log_space()
            && self.backend.context().memory.fits_log(self.submitted.held_bytes() + self.pending.bytes())
            && !self.submitted.is_broken()
    }

    /// Submits the pending writes, so that at most reads and ready replies stay pending.
    pub(super) async fn submit_pending(&mut self) -> Flow {
        if self.idle_queries.is_some() {
            Box::pin(self.prepare_idle_times(self.pending.has_writes())).await;
        }
        let mut flow = Flow::Continue;
        while flow == Flow::Continue && self.pending.has_writes() {
            flow = self.submit_next().await;
            if flow == Flow::Continue && self.output.is_full() && !self.pending.is_empty() {
                flow = Flow::More;
            }
        }
        self.send_submitted().await;
        flow
    }

    async fn send_submitted(&mut self) {
        if self.submitted.take_unsent() {
            self.backend.send_submitted().await;
        }
    }

    /// Submits the next group, after whatever must finish before it.
    async fn submit_next(&mut self) -> Flow {
        let (leading, bytes_max) = (self.pending.leading_len(), self.reply_bytes_max());
        let is_no_op = self.predicts_no_ops(leading);
        // A submitted write can change the prediction. But logged no-ops must not keep all later ones in the log.
        let skips_log =
            is_no_op && self.submitted.groups().all(|group| group.is_no_op) && !self.is_behind_write(leading);
        let mut plan = self.plan_group(bytes_max);
        let is_first = leading == 0 && self.submitted.is_empty();
        let may_submit = is_first || self.may_overlap() && self.may_join(leading, plan);
        if skips_log || !may_submit {
            let flow = Box::pin(self.reply_without_log(skips_log)).await;
            if flow != Flow::Continue || self.pending.is_empty() {
                return flow;
            }
            plan = self.plan_group(bytes_max);
        }
        plan.reply_bytes = plan.reply_bytes.min(bytes_max);
        if self.submit(plan, is_no_op && !skips_log).await == Flow::Close {
            return Flow::Close;
        }
        self.client.is_backlogged.store(self.submitted.requests() >= GROUP_REQUESTS_MAX, Relaxed);
        let flow = self.collect(|queue| queue.is_full(bytes_max)).await;
        self.client.is_backlogged.store(false, Relaxed);
        flow
    }

    /// Returns whether the slots before the first write join its group. That saves the write a wait for the submitted
    /// groups, or for a read index. Large and unpredictable replies need the read path, which can pause between them.
    fn may_join(&self, leading: usize, plan: Plan) -> bool {
        let is_cheap = || {
            // The read path keeps `TIME` from exceeding the timestamp of the writes behind it, unless that costs a commit.
            let joins =
                |command: &Command| is_plain_read(command) || is_time(command) && !self.submitted.is_empty();
            let mut slots = self.pending.slots()[..leading].iter();
            plan.reply_bytes < self.output.allowance_bytes()
                && !slots.any(|slot| slot.any_command(|command| !joins(command)))
        };
        plan.content != Content::Nothing
            && (!self.submitted.is_empty() || self.read_mode == ReadMode::Index)
            && (leading == 0 || is_cheap())
    }

    /// Replies to everything before the first pending write, and `with_no_ops` to the writes that change nothing.
    async fn reply_without_log(&mut self, with_no_ops: bool) -> Flow {
        match self.flush_reads().await {
            Flow::Continue if self.output.is_full() => return Flow::More,
            Flow::Continue if with_no_ops => {}
            flow => return flow,
        }
        match self.reply_to_no_ops().await {
            Ok(()) => Flow::Continue,
            Err(failure) => self.fail_pending(self.pending.slots().len(), failure),
        }
    }

    async fn submit(&mut self, plan: Plan, is_no_op: bool) -> Flow {
        let changes_settings = self.pending.changes_settings();
        // A client that writes does not take this node for a replica.
        self.client.has_outage_role.store(false, Relaxed);
        let now = Instant::now();
        let arrival = self.pending.take_arrival(self.client.presence.arrival(now));
        let mut slots = self.pending.take(plan.slots);
        let fallbacks = fallback_replies(&slots);
        if plan.content == Content::Writes
            && self.submitted.is_empty()
            && !self.backend.context().memory.fits_log(plan.request_bytes)
        {
            self.reject_pending(fallbacks, &Error::MemoryCeiling.to_string());
            return Flow::Continue;
        }
        let group = SubmittedGroup {
            plan,
            large_writes: LargeWrites::of(&slots, plan.request_bytes),
            fallbacks,
            classes: count_classes(&slots),
            started: now,
            is_no_op,
            pushes_on_arrival: 0,
            pushes_in_log: self.mark_pushes(&mut slots),
            _expected_replies: (plan.reply_bytes >= COUNTED_CHUNK_BYTES_MIN)
                .then(|| self.client.memory.node.expect_replies(plan.reply_bytes)),
        };
        // A change of subscriptions overwrites nothing, so the rules for a client's late writes do not apply.
        let client = slots.iter().any(|slot| slot.command().is_some()).then(|| self.client.handle());
        let identity = self.login.identity().cloned();
        let arrival = if client.is_some() { arrival } else { Arrival::at(now) };
        match self
            .backend
            .submit(RequestGroup { client, identity, slots }, self.submitted.next_link(is_no_op), arrival)
            .await
        {
            Ok(receipt) => self.submitted.push(group, receipt),
            Err(failure) => {
                let flow = Box::pin(self.collect(|_| true)).await;
                return if flow == Flow::Close { flow } else { self.complete(group, Err(failure)) };
            }
        }
        // New settings and users apply to the next request.
        if changes_settings {
            let flow = Box::pin(self.collect(|_| true)).await;
            self.reload_settings();
            Box::pin(self.backend.context().key_accesses.caught_up()).await;
            return flow;
        }
        Flow::Continue
    }

    /// Outputs the replies of the groups that have completed, and waits for more while `must_wait` holds.
    pub(super) async fn collect(&mut self, must_wait: impl Fn(&Submitted) -> bool) -> Flow {
        if must_wait(&self.submitted) {
            self.send_submitted().await;
        }
        loop {
            let next = poll_fn(|context| match self.submitted.poll_next(context) {
                Poll::Pending if !must_wait(&self.submitted) => Poll::Ready(None),
                polled => polled,
            });
            let Some((group, outcome)) = next.await else { return Flow::Continue };
            self.send_submitted().await;
            let outcome = self.backend.acknowledge(outcome).await;
            if self.complete(group, outcome) == Flow::Close {
                // No reply may follow the missing one.
                self.submitted = Submitted::default();
                return Flow::Close;
            }
        }
    }

    fn complete(&mut self, mut group: SubmittedGroup, outcome: Result<Bytes, Failure>) -> Flow {
        self.backend.context().requests.record(&group.classes, group.started.elapsed());
        match outcome {
            Ok(replies) => {
                self.pending.record_reply_bytes(replies.len(), group.plan.reads);
                self.output_replies(&group, replies);
                self.confirm_login();
            }
            Err(failure) => {
                // The client must get the error before a later write runs.
                self.output.set_urgent();
                // Libraries subscribe once per connection, because Redis never rejects that.
                let subscribes = group.plan.content == Content::Subscriptions;
                if subscribes && let Failure::Refused(text) = &failure {
                    self.backend.context().stats.error(text.as_bytes());
                }
                if self.fail_group(std::mem::take(&mut group.fallbacks), failure) == Flow::Close || subscribes
                {
                    return Flow::Close;
                }
            }
        }
        self.take_pushes_until(group.pushes_on_arrival);
        Flow::Continue
    }
}
