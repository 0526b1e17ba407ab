//! Writes that change nothing, such as the pop of an empty queue, are served like reads.
//!
//! If the local state predicts no change, the session confirms the state as for a linearizable read, and checks again.
//! Whatever fails either check goes through the log, so a real write pays no extra round trip unless the prediction was
//! stale.

use std::time::Instant;

use quorate_commands::{Args, Command, LocalNode, Read, ReplyTime, try_no_op};
use quorate_keyspace::Millis;
use quorate_mutations::Mutation;
use quorate_resp::Request;

use super::Session;
use super::backend::Backend;
use super::call_stats::CallContext;
use super::execute::ArgList;
use super::expiry_check::reads_due_key;
use crate::apply::reading::authorize;
use crate::requests::group::{Failure, Slot, count_classes};

/// A longer pipeline goes through the log, where its requests share one entry.
const REQUESTS_MAX: usize = 16;
const BYTES_MAX: usize = 64 * 1024;
/// After this many failed predictions in a row, the pause between two attempts no longer doubles.
const MISSES_MAX: u8 = 6;
/// A stale prediction adds this much to the contention, and a correct one takes 1 from it.
const STALE_WEIGHT: u8 = 16;
/// Above this contention, a stale prediction is followed by [`CONTENDED_SKIPS`] requests without one.
const CONTENTION_MAX: u8 = 3 * STALE_WEIGHT;
const CONTENDED_SKIPS: u8 = 128;

/// Spares the commands and scripts of a connection that keep writing most of the predictions.
#[derive(Debug, Default)]
pub(super) struct Backoffs(Box<[Backoff; 16]>);

#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Backoff {
    misses: u8,
    skips: u8,
    contention: u8,
}

impl Backoffs {
    pub(super) fn of(&mut self, command: &Command, request: &Request) -> &mut Backoff {
        let script = request.args().nth(1).filter(|_| command.runs_script).unwrap_or_default();
        // `SET` with options is not `SET` without.
        let first = script.len() + if command.runs_script { 0 } else { request.args().count() };
        let bytes = command.name.as_bytes().iter().chain(script.iter().rev().take(8));
        let hash = bytes.fold(first, |hash, byte| hash.wrapping_mul(31).wrapping_add(usize::from(*byte)));
        &mut self.0[hash % self.0.len()]
    }

    /// Runs the trial of a read-only script, unless its last ones have failed. Returns whether it has succeeded.
    pub(super) fn try_read(&mut self, slot: &Slot, trial: impl FnOnce() -> bool) -> bool {
        let Slot::Read { command, request, .. } = slot else { return false };
        let backoff = self.of(command, request);
        if request.frame_bytes() > BYTES_MAX || !backoff.is_due() {
            return false;
        }
        let is_hit = trial();
        backoff.record(is_hit);
        is_hit
    }
}

impl Backoff {
    fn is_due(&mut self) -> bool {
        let is_due = self.skips == 0;
        self.skips = self.skips.saturating_sub(1);
        is_due
    }

    fn record(&mut self, is_hit: bool) {
        self.misses = if is_hit { 0 } else { (self.misses + 1).min(MISSES_MAX) };
        self.skips = (1 << self.misses.saturating_sub(1)) - 1;
    }

    /// A lock that keeps changing hands does so sooner in the log, where a request can follow the release in one entry.
    fn record_confirmation(&mut self, is_stale: bool) {
        if !is_stale {
            self.contention = self.contention.saturating_sub(1);
        } else if self.contention + STALE_WEIGHT > CONTENTION_MAX {
            self.skips = CONTENDED_SKIPS;
        } else {
            self.contention += STALE_WEIGHT;
        }
    }
}

impl<B: Backend> Session<B> {
    /// Returns whether the pending requests from `first` on would all change nothing in the local state.
    pub(super) fn predicts_no_ops(&mut self, first: usize) -> bool {
        let is_candidate = |slot: &Slot| match slot {
            Slot::Write { command, .. } => command.no_op.is_some(),
            _ => false,
        };
        let count = self.pending.slots().len() - first;
        let is_possible = count <= REQUESTS_MAX
            && self.pending.bytes() <= BYTES_MAX
            && self.pending.slots()[first..].iter().all(is_candidate);
        if !is_possible || !self.pending.backoff(first).is_some_and(Backoff::is_due) {
            return false;
        }
        let is_hit = self.run_no_ops(first, None) == count;
        if let Some(backoff) = self.pending.backoff(first) {
            backoff.record(is_hit);
        }
        is_hit
    }

    /// Returns whether another connection has submitted a write to a key of the pending requests from `first` on. They
    /// would overtake it on the read path.
    pub(super) fn is_behind_write(&self, first: usize) -> bool {
        let mut keys = ArgList::new();
        for slot in &self.pending.slots()[first..] {
            let Slot::Write { command, request, .. } = slot else { continue };
            let args: ArgList<'_> = request.args().collect();
            keys.extend(
                quorate_commands::keys(command, Args::new(&args))
                    .unwrap_or_default()
                    .iter()
                    .map(|key| args[key.index]),
            );
        }
        !keys.is_empty() && self.backend.is_writing_to(&keys)
    }

    /// Confirms the local state, and replies to the pending requests up to the first that changes something.
    pub(super) async fn reply_to_no_ops(&mut self) -> Result<(), Failure> {
        let started = Instant::now();
        self.pending.begin_wait(self.client.presence.arrival(tokio::time::Instant::now()));
        // A write is linearizable in every read mode.
        let mode = self.linearizable_mode();
        let now = match Mutation::NoOpUnconfirmed.is_on() {
            true => Millis(0),
            false => self.backend.confirm_reads(mode, self.caller(), self.pending.slots()).await?,
        };
        let done = self.run_no_ops(0, Some(now));
        let (completed, stale) = self.pending.slots().split_at(done);
        self.backend.context().requests.record(&count_classes(completed), started.elapsed());
        let is_stale = !stale.is_empty();
        if let Some(backoff) = self.pending.backoff(0) {
            backoff.record_confirmation(is_stale);
        }
        self.pending.remove_completed(done);
        Ok(())
    }

    /// Returns how many pending requests from `first` on change nothing. Given the time of a confirmation, also replies.
    fn run_no_ops(&mut self, first: usize, confirmed: Option<Millis>) -> usize {
        let Session { backend, pending, output, seed, client, login, .. } = self;
        let reply = &mut output.reply;
        let (context, shown, due_by) = (backend.context(), backend.time(), backend.due_by());
        // A script that is abandoned would show its commands twice.
        let is_monitored = !context.notifications.monitors.is_empty();
        let done = backend.try_with_state(|state| {
            let call = confirmed.map(|_| CallContext::new(context, Some(client.handle())));
            let now = confirmed.map_or(state.clock, |now| now.max(state.clock));
            let is_no_op = |slot: &&Slot| {
                let Slot::Write { db, command, request, style } = slot else { return false };
                let (args, start): (ArgList<'_>, _) = (request.args().collect(), reply.len());
                let identity = login.identity().map(|identity| &**identity);
                // A denial comes from the log.
                let Ok(user) = authorize(state, identity, command, Args::new(&args)) else { return false };
                // The log would bring a timestamp that expires the key.
                let is_due = due_by.is_some_and(|by| reads_due_key(*db, command, request, state, by));
                if is_due || is_monitored && command.runs_script {
                    return false;
                }
                *seed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
                let read = Read {
                    reply_time: ReplyTime::new(shown, now),
                    seed: *seed,
                    node: call.as_ref().map(|call| call as &dyn LocalNode),
                    user,
                    ..Read::new(state, *db, now)
                };
                reply.set_protocol(style.protocol);
                let is_no_op = try_no_op(&read, command, Args::new(&args), reply);
                if let Some(call) = call.as_ref().filter(|_| is_no_op) {
                    call.record_call(command, &args, &reply.as_bytes()[start..]);
                }
                if call.is_none() || style.silent {
                    reply.truncate(start);
                }
                is_no_op
            };
            pending.slots()[first..].iter().take_while(is_no_op).count()
        });
        done.unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many of 1,000 requests get a prediction, if every `period`th prediction is stale.
    fn predictions(period: usize) -> usize {
        let (mut backoff, mut count) = (Backoff::default(), 0);
        for _ in 0..1000 {
            if backoff.is_due() {
                count += 1;
                backoff.record(true);
                backoff.record_confirmation(count % period == 0);
            }
        }
        count
    }

    #[test]
    fn only_frequent_stale_predictions_send_requests_to_the_log() {
        assert_eq!(predictions(20), 1000);
        assert!(predictions(4) < 60, "{}", predictions(4));
    }
}
