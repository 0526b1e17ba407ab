//! From requests to replies: what is executed together, and in which order.
//!
//! Requests are taken in order and kept as *pending* for as long as they can go together:
//!
//! ```text
//!   GET GET GET │ SET GET PING INCR │ INFO
//!   one barrier │ one group         │ executed once everything before it is
//! ```
//!
//! Leading reads share one barrier and are evaluated here; from the first write on, writes and reads are one group. A
//! transaction goes along as one write or one read. Commands of the session that do not look at data take their place
//! among the pending as a ready reply; the others wait for what precedes them.
//!
//! Invariant: `pending` holds reads and ready replies only, or at least one write (`pending_writes`).

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_commands::{
    Args, Command, Error, ImmediateCommand, InMulti, Route, SessionCommand, State, declares_no_writes,
};
use quorate_keyspace::Millis;
use quorate_resp::{Reply, Request};
use smallvec::SmallVec;

use super::admit::is_exec;
use super::backend::Backend;
use super::blocking::may_block;
use super::call_stats::CallContext;
use super::expiry_check::any_reads_due_key;
use super::stats::StatsIndex;
use super::subscribe::is_answered_by_push;
use super::{Flow, ReplyMode, Session};
use crate::requests::group::{Failure, RequestGroup, Slot};
use crate::state::reading::ReadContext;

/// Most requests that are executed together.
pub const GROUP_REQUESTS_MAX: usize = 1024;

/// Bytes of requests beyond which no more are executed together with them.
pub const GROUP_BYTES_MAX: usize = 1024 * 1024;

/// Bytes of replies beyond which they are written before more requests are executed.
pub const OUTPUT_BYTES_PAUSE: usize = 1024 * 1024;

/// Most reads that follow a write into its group. Their replies are made at apply and wait together.
pub const GROUP_READS_MAX: usize = 128;

/// How long reads of one connection may hold up apply before they give way.
const READ_SLICE_DURATION: Duration = Duration::from_micros(200);

/// From this size on, a group's replies are passed on rather than copied behind the others.
const CHUNK_BYTES_MIN: usize = 16 * 1024;

/// Requests with at most so many arguments need no allocation to be looked at.
pub(super) type ArgList<'a> = SmallVec<[&'a [u8]; 16]>;

/// How a request is answered whose group is refused.
enum FallbackReply {
    /// As it was.
    Ready(Bytes),
    /// With an error, unless the client wants no reply.
    Error(&'static Command, bool),
}

/// What became of a request.
pub(super) enum Step {
    /// It is answered or pending.
    Taken,
    /// There was no room to execute what precedes it; it is to be taken again.
    Retry(Request),
    /// The connection is to be closed.
    Close,
}

impl<B: Backend> Session<B> {
    /// Executes requests in order, and adds their replies to the output.
    ///
    /// Returns [`Flow::More`] before all are executed if much output has gathered. The future may be dropped,
    /// but the session must be dropped with it then.
    pub async fn execute(&mut self, requests: &mut VecDeque<Request>) -> Flow {
        self.client.set_executing(true);
        self.refresh();
        self.now = Instant::now();
        self.drain_pushes();
        let mut flow = self.execute_some(requests).await;
        self.client.set_executing(false);
        if self.client.is_revoked() {
            flow = Flow::Close;
        }
        if flow == Flow::Close {
            self.client.closing.store(true, Relaxed);
            requests.clear();
        }
        flow
    }

    /// A client that is told of changes hears of all that this node has applied before it asks again: a write that any
    /// client has been answered comes before the replies that follow.
    fn drain_pushes(&mut self) {
        let notifications = &self.backend.front().notifications;
        let listens = self.tracking.is_some() || self.subscriber.is_some();
        if listens && self.pending.is_empty() && notifications.has_undelivered() {
            notifications.catch_up(&self.tunables.output_limits);
            self.take_pushes();
        }
    }

    async fn execute_some(&mut self, requests: &mut VecDeque<Request>) -> Flow {
        if self.reading_at.is_some() {
            let flow = self.flush().await;
            if flow != Flow::Continue {
                return flow;
            }
        }
        while let Some(request) = requests.pop_front() {
            match self.step(request).await {
                Step::Taken => {}
                Step::Retry(request) => {
                    requests.push_front(request);
                    return Flow::More;
                }
                Step::Close => return Flow::Close,
            }
            let full = self.pending.len() >= GROUP_REQUESTS_MAX
                || self.pending_bytes >= GROUP_BYTES_MAX
                || self.pending_writes && self.pending_reads >= GROUP_READS_MAX
                || self.subscription_backlog_full();
            // What changes settings or users may change what the next request may do.
            if full || self.pending_settings {
                let flow = self.flush().await;
                if flow != Flow::Continue {
                    return flow;
                }
            }
            if self.client.is_revoked() {
                return Flow::Close;
            }
            if self.output_bytes() >= OUTPUT_BYTES_PAUSE && !requests.is_empty() {
                let flow = self.flush().await;
                return if flow == Flow::Continue { Flow::More } else { flow };
            }
        }
        self.flush().await
    }

    /// Takes one request: keeps it as pending, or answers it.
    ///
    /// What few connections wait for is boxed, or every connection would have room for it all the time.
    async fn step(&mut self, request: Request) -> Step {
        if self.has_unlogged_subscriptions() && !self.can_join_unlogged(&request) {
            let flow = Box::pin(self.log_subscriptions(false)).await;
            if flow != Flow::Continue {
                return Step::Close;
            }
        }
        let command = match self.resolve_command(&request) {
            Ok(command) => command,
            Err(step) => return step,
        };
        let stats = self.stats_index(command);
        self.client.touch(self.now, stats);
        let mut writes = command.may_write() || is_exec(command) && self.multi.has(Command::may_write);
        let mut is_paused = self.backend.front().pause.holds(writes);
        if is_paused && writes {
            writes = self.changes_data(command, &request)
                || is_exec(command)
                    && self.multi.queued().any(|(command, request)| self.changes_data(command, request));
            is_paused = self.backend.front().pause.holds(writes);
        }
        let queued = self.multi.is_open() && command.in_multi == InMulti::Queued;
        let blocks = !queued && may_block(command, &request);
        let route = command.route_of(request.args());
        if is_paused || blocks || !queued && self.must_wait_for_pending(route) {
            match self.flush().await {
                Flow::Continue => {}
                Flow::More => return Step::Retry(request),
                Flow::Close => return Step::Close,
            }
        }
        if (blocks || is_paused) && self.output_bytes() > 0 {
            // Replies to what precedes it must not wait as well.
            return Step::Retry(request);
        }
        if is_paused {
            self.client.set_blocked(true);
            self.client.set_between_replies(true);
            Box::pin(self.backend.front().pause.wait(writes)).await;
            self.client.set_between_replies(false);
            self.client.set_blocked(false);
        }
        let silent = self.take_silent();
        if queued {
            self.queue(command, &request, silent);
            return Step::Taken;
        }
        // A copy: who waits for long must not hold the buffer that the request came in.
        let request = if blocks {
            let copy = Request::from_args(request.args());
            drop(request);
            copy
        } else {
            request
        };
        let style = self.style(silent);
        // A change of database is shown with the new one, once it is made; and who watches no more does not see why.
        let is_shown_after = matches!(
            command.route,
            Route::Session(SessionCommand::Immediate(ImmediateCommand::Select) | SessionCommand::Reset)
        );
        if !is_shown_after {
            self.feed_monitors(command, &request);
        }
        match route {
            Route::Session(SessionCommand::Exec) => Box::pin(self.exec(command, request, style)).await,
            Route::Write(_) if blocks => Box::pin(self.execute_blocking_write(command, request, style)).await,
            Route::Read(_) if blocks => Box::pin(self.execute_blocking_read(command, &request, style)).await,
            Route::Read(_) => {
                self.push_tracking_slots(std::iter::once((command, &request)));
                self.pending_reads += 1;
                self.pending_bytes += request.frame_bytes();
                let caller = self.caller(command);
                self.pending.push(Slot::Read { db: self.db, command, request, style, caller });
                Step::Taken
            }
            Route::Write(_) => {
                self.push_tracking_slots(std::iter::once((command, &request)));
                self.pending_writes = true;
                self.pending_settings |= command.changes_settings();
                self.pending_bytes += request.frame_bytes();
                let caller = self.caller(command);
                self.pending.push(Slot::Write { db: self.db, command, request, style, caller });
                Step::Taken
            }
            Route::Session(kind) => {
                let flow = self.session_command(kind, stats, &request, silent).await;
                if is_shown_after {
                    self.feed_monitors(command, &request);
                }
                match flow {
                    Flow::Close => Step::Close,
                    Flow::Continue | Flow::More => Step::Taken,
                }
            }
            Route::Container | Route::Unsupported => {
                let error = Error::Unsupported(command.full_name());
                let args: ArgList<'_> = request.args().collect();
                self.reject(Args::new(&args), &error, silent);
                Step::Taken
            }
        }
    }

    /// Whether a request may write, as a pause asks: a script may have said that it does not.
    fn changes_data(&self, command: &Command, request: &Request) -> bool {
        let declares_none = || {
            let args: ArgList<'_> = request.args().collect();
            self.backend.with_state(|state| declares_no_writes(state, Args::new(&args)))
        };
        command.may_write() && !(command.runs_script && declares_none())
    }

    /// The command that a request may run; else what became of it.
    fn resolve_command(&mut self, request: &Request) -> Result<&'static Command, Step> {
        let args: ArgList<'_> = request.args().collect();
        self.admit(Args::new(&args)).map_err(|rejection| {
            let Some(error) = rejection else { return Step::Close };
            let silent = self.take_silent();
            self.reject(Args::new(&args), &error, silent);
            Step::Taken
        })
    }

    /// Whether a command cannot go together with what is pending.
    fn must_wait_for_pending(&self, route: Route) -> bool {
        match route {
            Route::Session(SessionCommand::Exec) => {
                (self.multi.needs_session() || self.restricted) && !self.pending.is_empty()
                    || self.multi.has(Command::is_write) && !self.pending_writes && self.pending_reads > 0
            }
            // Reads before the first write need no place in the log.
            Route::Write(_) => !self.pending_writes && self.pending_reads > 0,
            Route::Session(SessionCommand::Immediate(_)) => false,
            Route::Session(_) => !self.pending.is_empty(),
            Route::Read(_) | Route::Container | Route::Unsupported => false,
        }
    }

    /// Whether the request that is taken gets no reply.
    fn take_silent(&mut self) -> bool {
        match self.reply_mode {
            ReplyMode::On => false,
            ReplyMode::Skip => {
                self.reply_mode = ReplyMode::On;
                true
            }
            ReplyMode::Off => true,
        }
    }

    /// Writes a reply in its place: at once, or behind what is pending.
    pub(super) fn write_reply(&mut self, silent: bool, write: impl FnOnce(&mut Reply)) {
        if silent {
            return;
        }
        let start = self.reply.len();
        write(&mut self.reply);
        self.queue_reply(start);
    }

    /// Moves what was written from `start` on behind what is pending.
    fn queue_reply(&mut self, start: usize) {
        if !self.pending.is_empty() {
            let bytes = Bytes::copy_from_slice(&self.reply.as_bytes()[start..]);
            self.reply.truncate(start);
            self.pending.push(Slot::Ready(bytes));
        }
    }

    pub(super) async fn session_command(
        &mut self,
        kind: SessionCommand,
        stats: StatsIndex,
        request: &Request,
        silent: bool,
    ) -> Flow {
        let args: ArgList<'_> = request.args().collect();
        if kind == SessionCommand::Immediate(ImmediateCommand::Cluster) {
            Box::pin(self.wait_for_topology(Args::new(&args))).await;
        } else if kind == SessionCommand::Immediate(ImmediateCommand::Select) {
            self.wait_for_database(Args::new(&args)).await;
        }
        let start = self.reply.len();
        let started = Instant::now();
        let result = match kind {
            SessionCommand::Immediate(kind) => {
                self.run_in_place(kind, Args::new(&args)).map(|()| Flow::Continue)
            }
            kind => Box::pin(self.run_in_order(kind, Args::new(&args))).await,
        };
        let (flow, failed) = match result {
            Ok(flow) => (flow, false),
            Err(error) => {
                self.reply.truncate(start);
                let text = error.to_string();
                self.backend.front().stats.error(text.as_bytes());
                self.reply.error(&text);
                (Flow::Continue, true)
            }
        };
        // What switches replies on or off holds for its own reply as well.
        let switches =
            matches!(kind, SessionCommand::Immediate(ImmediateCommand::ClientReply) | SessionCommand::Reset)
                && !failed;
        if if switches { self.reply_mode != ReplyMode::On } else { silent } {
            self.reply.truncate(start);
        }
        self.queue_reply(start);
        if is_answered_by_push(kind) {
            // Silence is for replies, errors among them, and not for what comes as mail.
            if silent && Box::pin(self.log_subscriptions(true)).await == Flow::Close {
                return Flow::Close;
            }
            self.take_pushes();
        }
        let took = started.elapsed();
        self.backend.front().stats.called(stats, took, failed);
        let args: ArgList<'_> = request.args().collect();
        let command = self.backend.front().stats.command(stats);
        // Who waits does not run.
        let ran = if may_block(command, request) { Duration::ZERO } else { took };
        self.backend.front().record_if_slow(&self.client, command, ran, &args);
        flow
    }

    /// Executes everything that is pending, or as much as there is room for replies.
    pub(super) async fn flush(&mut self) -> Flow {
        if self.has_unlogged_subscriptions() {
            // Nothing else is pending beside them.
            return Box::pin(self.log_subscriptions(false)).await;
        }
        if self.pending.is_empty() {
            return Flow::Continue;
        }
        let flow = if self.pending_writes { self.flush_group().await } else { self.flush_reads().await };
        if flow == Flow::Continue {
            self.pending.clear();
            self.pending_bytes = 0;
            self.pending_reads = 0;
            self.pending_writes = false;
        }
        flow
    }

    async fn flush_reads(&mut self) -> Flow {
        let barrier = match self.reading_at.take() {
            Some(now) => Ok(now),
            None if self.pending.iter().any(needs_read_index) => {
                let barrier = self.backend.barrier(self.read_mode).await;
                if barrier.is_ok()
                    && self.needs_timestamp(|state, by| any_reads_due_key(&self.pending, state, by))
                {
                    self.backend.stamp().await;
                }
                barrier
            }
            None => Ok(Millis(0)),
        };
        match barrier {
            Ok(now) => loop {
                let done = self.read_slice(now);
                self.pending.drain(..done);
                if self.pending.is_empty() {
                    return Flow::Continue;
                }
                if self.output_bytes() >= OUTPUT_BYTES_PAUSE {
                    self.reading_at = Some(now);
                    return Flow::More;
                }
                tokio::task::yield_now().await;
            },
            Err(Failure::Refused(text)) => {
                let fallbacks = self.fallback_replies();
                self.reject_pending(fallbacks, &text);
                Flow::Continue
            }
            Err(Failure::Unknown) => Flow::Close,
        }
    }

    /// Evaluates pending reads for a bounded time and as long as there is room; gives how many are done.
    fn read_slice(&mut self, now: Millis) -> usize {
        let mut done = 0;
        let Session { backend, pending, reply, seed, client, .. } = self;
        let call = CallContext::new(backend.front(), Some(client.handle()));
        let shown = backend.time();
        backend.with_state(|state| {
            let started = call.last_end();
            let mut reading = ReadContext { state, now: now.max(state.clock), shown, seed, asked: &call };
            while let Some(slot) = pending.get_mut(done) {
                reading.run_slot(slot, reply);
                done += 1;
                if call.last_end() - started > READ_SLICE_DURATION || reply.len() >= OUTPUT_BYTES_PAUSE {
                    break;
                }
            }
            call.context.refresh(state);
        });
        done
    }

    async fn flush_group(&mut self) -> Flow {
        let fallbacks = self.fallback_replies();
        if !self.backend.front().memory.fits_log(self.pending_bytes) {
            self.pending_settings = false;
            self.reject_pending(fallbacks, &Error::MemoryCeiling.to_string());
            return Flow::Continue;
        }
        let group = RequestGroup::of(self.client.handle(), std::mem::take(&mut self.pending));
        let settings = std::mem::take(&mut self.pending_settings);
        let flow = match self.backend.write(group).await {
            Ok(bytes) => {
                if bytes.len() >= CHUNK_BYTES_MIN {
                    self.finish_chunk();
                    self.output.push(bytes);
                } else {
                    self.reply.raw(&bytes);
                }
                Flow::Continue
            }
            Err(Failure::Refused(text)) => {
                self.reject_pending(fallbacks, &text);
                Flow::Continue
            }
            Err(Failure::Unknown) => Flow::Close,
        };
        if settings {
            self.reload_settings(|_| ());
        }
        flow
    }

    /// How each of the pending is answered if they are refused.
    fn fallback_replies(&self) -> Vec<FallbackReply> {
        let fallback = |slot: &Slot| match slot {
            Slot::Ready(bytes) => Some(FallbackReply::Ready(bytes.clone())),
            _ => slot.command().map(|(command, style)| FallbackReply::Error(command, style.silent)),
        };
        self.pending.iter().filter_map(fallback).collect()
    }

    /// Answers an error to all that was asked; what needed no data keeps its reply.
    fn reject_pending(&mut self, fallbacks: Vec<FallbackReply>, text: &str) {
        let stats = &self.backend.front().stats;
        for fallback in fallbacks {
            match fallback {
                FallbackReply::Ready(bytes) => self.reply.raw(&bytes),
                FallbackReply::Error(command, silent) => {
                    stats.rejected(command);
                    stats.error(text.as_bytes());
                    if !silent {
                        self.reply.error(text);
                    }
                }
            }
        }
    }

    /// Looks at the state as it is, and takes over its settings.
    pub(super) fn reload_settings<R>(&mut self, f: impl FnOnce(&State) -> R) -> R {
        let front = self.backend.front();
        let result = self.backend.with_state(|state| {
            front.refresh(state);
            f(state)
        });
        self.refresh();
        result
    }

    /// Most requests of a connection are of the same kind as the one before.
    pub(super) fn stats_index(&mut self, command: &'static Command) -> StatsIndex {
        match self.last_command {
            Some((last, index)) if std::ptr::eq(last, command) => index,
            _ => {
                let index = self.backend.front().stats.index(command);
                self.last_command = Some((command, index));
                index
            }
        }
    }
}

/// Commands that tell of the program and not of data need no barrier.
pub(super) fn needs_read_index(slot: &Slot) -> bool {
    let watches = matches!(slot, Slot::Transaction(transaction) if !transaction.watched.is_empty());
    watches || slot.any_command(|command| !command.stateless)
}
