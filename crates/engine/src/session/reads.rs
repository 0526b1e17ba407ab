//! Evaluates a connection's pending reads on its own task, after their read index.
//!
//! A script gets a trial on the connection's thread. If that does not complete it, it waits for one of the
//! [script threads](crate::clients::script_threads).

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_keyspace::Millis;

use super::backend::{Backend, ReadMode};
use super::call_stats::CallContext;
use super::expiry_check::any_reads_due_key;
use super::{COUNTED_CHUNK_BYTES_MIN, ConnectedClient, Flow, ServerContext, Session};
use crate::apply::long_commands::run_blocking;
use crate::apply::reading::ReadContext;
use crate::clients::late_writes::rule::WAIT_MIN;
use crate::clients::request_stats::{ClassCounts, GroupSummary};
use crate::requests::group::{Slot, count_classes, summarize};

/// How long one connection's reads may hold the state lock before they yield to apply.
pub(super) const READ_SLICE_DURATION: Duration = Duration::from_micros(200);

impl<B: Backend> Session<B> {
    /// Replies to the submitted groups, and then to the pending requests up to the first write.
    pub(super) async fn flush_reads(&mut self) -> Flow {
        if !self.submitted.is_empty() && self.collect(|_| true).await == Flow::Close {
            return Flow::Close;
        }
        let deferred_at = self.pending.resume();
        self.output_ready_replies();
        let reads = &self.pending.slots()[..self.pending.leading_len()];
        if reads.is_empty() {
            return Flow::Continue;
        }
        let started = Instant::now();
        let read_index = match deferred_at {
            Some(now) => Ok(now),
            None if reads.iter().any(needs_read_index) => {
                let read_index = self.backend.confirm_reads(self.read_mode, self.caller(), reads).await;
                if read_index.is_ok()
                    && (self.overtakes_subscription(reads)
                        || self.needs_timestamp(|state, by| any_reads_due_key(reads, state, by)))
                {
                    self.backend.commit_tick().await;
                }
                if read_index.is_ok() && self.read_mode != ReadMode::Local {
                    self.confirm_login();
                }
                read_index
            }
            None => Ok(Millis(0)),
        };
        match read_index {
            Ok(now) => loop {
                self.backend.wait_to_read().await;
                // An in-process client runs on its caller's thread, which may not be allowed to hand over its tasks.
                let done = match self.read_slice(now, started, self.login.is_direct_caller()) {
                    0 => Box::pin(self.read_slice_on_script_thread(now, started)).await,
                    done => done,
                };
                self.pending.remove_completed(done);
                if self.pending.leading_len() == 0 {
                    return Flow::Continue;
                }
                if self.output.is_full() {
                    self.pending.defer(now);
                    return Flow::More;
                }
                // Other connections run next, and their allowance depends on these replies being counted.
                if self.output.reply.len() >= COUNTED_CHUNK_BYTES_MIN {
                    self.output.finish_chunk(&self.client, self.backend.context());
                }
                tokio::task::yield_now().await;
            },
            Err(failure) => self.fail_pending(self.pending.leading_len(), failure),
        }
    }

    /// Outputs the ready replies at the front of the pending requests. They need no state lock.
    fn output_ready_replies(&mut self) {
        let mut done = 0;
        while let Some(Slot::Ready(reply)) = self.pending.slots().get(done) {
            self.output.reply.raw(reply);
            done += 1;
        }
        if done > 0 {
            self.pending.remove_completed(done);
        }
    }

    async fn read_slice_on_script_thread(&mut self, now: Millis, since: Instant) -> usize {
        let backend = Arc::clone(&self.backend);
        let permit = backend.context().script_threads.acquire().await;
        run_blocking(|| permit.run(|| self.read_slice(now, since, true)))
    }

    /// Evaluates pending reads until the time slice or the output limit is reached. Returns how many it completed.
    /// Their latency counts from `since`. Unless it `may_block`, it stops before a script that may be long.
    fn read_slice(&mut self, now: Millis, since: Instant, may_block: bool) -> usize {
        self.output.renew_allowance(&self.client);
        let (mut done, reads) = (0, self.pending.leading_len());
        let bytes_max =
            self.output.allowance_bytes().saturating_sub(self.output_bytes() - self.output.reply.len());
        let Session { backend, pending, output, seed, client, login, .. } = self;
        let ((pending, backoffs), reply) = (pending.slots_and_backoffs(), &mut output.reply);
        let shown = backend.time();
        let (started, ended) = backend.with_state(|state| {
            // Created under the lock, so that the wait for it is not execution time.
            let call = CallContext::new(backend.context(), Some(client.handle()));
            let started = call.last_end();
            let identity = login.identity().map(Arc::as_ref);
            let mut reading =
                ReadContext { state, now: now.max(state.clock), shown, seed, calls: &call, identity };
            while let Some(slot) = pending[..reads].get_mut(done) {
                if may_block || !slot.any_command(|command| command.runs_script) {
                    reading.run_slot(slot, reply);
                } else if !backoffs.try_read(slot, || reading.try_script(slot, reply)) {
                    break;
                }
                done += 1;
                let is_over = call.last_end() - started > READ_SLICE_DURATION || reply.len() >= bytes_max;
                // No invalidation may come between the tracking of a key and its value.
                if is_over && !matches!(slot, Slot::Act(_)) {
                    break;
                }
            }
            call.context.refresh(state);
            (started, call.last_end())
        });
        let slots = &pending[..done];
        record_reads(
            backend.context(),
            client,
            &count_classes(slots),
            || summarize(slots),
            ended - since,
            [since, started, ended],
        );
        done
    }
}

/// Records reads that have completed together: their latency, and when they began to wait, began to run, and ended.
#[inline]
pub(super) fn record_reads(
    context: &ServerContext,
    client: &ConnectedClient,
    classes: &ClassCounts,
    summary: impl FnOnce() -> Option<GroupSummary>,
    took: Duration,
    times @ [_, started, ended]: [Instant; 3],
) {
    context.requests.record(classes, took);
    if took >= WAIT_MIN {
        client.presence.note_reads(ended - started);
    }
    if context.is_slow_request(took)
        && let Some(summary) = summary()
    {
        context.requests.slow_read(client, summary, times);
    }
}

/// Returns whether a slot needs a read index. Stateless commands do not.
pub(super) fn needs_read_index(slot: &Slot) -> bool {
    let watches = matches!(slot, Slot::Transaction(transaction) if !transaction.watched.is_empty());
    watches || slot.any_command(|command| !command.stateless)
}
