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
    Args, Command, Error, InMulti, InPlace, Route, SessionCommand, State, declares_no_writes,
};
use quorate_keyspace::Millis;
use quorate_resp::{Reply, Request};
use smallvec::SmallVec;

use super::admit::is_exec;
use super::answering::Asked;
use super::backend::Backend;
use super::blocking::may_wait;
use super::due::is_met;
use super::stats::StatsIndex;
use super::subscribe::is_answered_by_mail;
use super::{Flow, ReplyMode, Session};
use crate::requests::group::{Failure, Group, Slot};
use crate::state::reading::Reading;

/// Most requests that are executed together.
pub const GROUP_REQUESTS_MAX: usize = 1024;

/// Bytes of requests beyond which no more are executed together with them.
pub const GROUP_BYTES_MAX: usize = 1024 * 1024;

/// Bytes of replies beyond which they are written before more requests are executed.
pub const OUTPUT_BYTES_PAUSE: usize = 1024 * 1024;

/// Most reads that follow a write into its group. Their replies are made at apply and wait together.
pub const GROUP_READS_MAX: usize = 128;

/// How long reads of one connection may hold up apply before they give way.
const READ_SLICE: Duration = Duration::from_micros(200);

/// From this size on, a group's replies are passed on rather than copied behind the others.
const PIECE_BYTES_MIN: usize = 16 * 1024;

/// Requests with at most so many arguments need no allocation to be looked at.
pub(super) type ArgList<'a> = SmallVec<[&'a [u8]; 16]>;

/// How a request is answered whose group is refused.
enum Refusal {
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
    Again(Request),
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
        self.hear();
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
    fn hear(&mut self) {
        let notifications = &self.backend.front().notifications;
        let listens = self.tracking.is_some() || self.subscriber.is_some();
        if listens && self.pending.is_empty() && notifications.has_work() {
            notifications.catch_up(&self.tunables.output_limits);
            self.take_mail();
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
                Step::Again(request) => {
                    requests.push_front(request);
                    return Flow::More;
                }
                Step::Close => return Flow::Close,
            }
            let full = self.pending.len() >= GROUP_REQUESTS_MAX
                || self.pending_bytes >= GROUP_BYTES_MAX
                || self.pending_writes && self.pending_reads >= GROUP_READS_MAX
                || self.has_much_untold();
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
        if self.has_untold() && !self.joins_untold(&request) {
            let flow = Box::pin(self.tell_subscriptions(false)).await;
            if flow != Flow::Continue {
                return Step::Close;
            }
        }
        let command = match self.look_up(&request) {
            Ok(command) => command,
            Err(step) => return step,
        };
        let stats = self.stats_index(command);
        self.client.touch(self.now, stats);
        let mut writes = command.may_write() || is_exec(command) && self.multi.has(Command::may_write);
        let mut held = self.backend.front().pause.holds(writes);
        if held && writes {
            writes = self.changes_data(command, &request)
                || is_exec(command)
                    && self.multi.queued().any(|(command, request)| self.changes_data(command, request));
            held = self.backend.front().pause.holds(writes);
        }
        let queued = self.multi.is_open() && command.in_multi == InMulti::Queued;
        let waits = !queued && may_wait(command, &request);
        let route = command.route_of(request.args());
        if held || waits || !queued && self.must_wait_for_pending(route) {
            match self.flush().await {
                Flow::Continue => {}
                Flow::More => return Step::Again(request),
                Flow::Close => return Step::Close,
            }
        }
        if (waits || held) && self.output_bytes() > 0 {
            // Replies to what precedes it must not wait as well.
            return Step::Again(request);
        }
        if held {
            self.client.set_blocked(true);
            self.client.set_between_replies(true);
            Box::pin(self.backend.front().pause.wait(writes)).await;
            self.client.set_between_replies(false);
            self.client.set_blocked(false);
        }
        let silent = self.takes_no_reply();
        if queued {
            self.queue(command, &request, silent);
            return Step::Taken;
        }
        // A copy: who waits for long must not hold the buffer that the request came in.
        let request = if waits {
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
            Route::Session(SessionCommand::InPlace(InPlace::Select) | SessionCommand::Reset)
        );
        if !is_shown_after {
            self.show_to_monitors(command, &request);
        }
        match route {
            Route::Session(SessionCommand::Exec) => Box::pin(self.exec(command, request, style)).await,
            Route::Write(_) if waits => Box::pin(self.wait_for_turn(command, request, style)).await,
            Route::Read(_) if waits => Box::pin(self.wait_for_entries(command, &request, style)).await,
            Route::Read(_) => {
                self.note_tracked(std::iter::once((command, &request)));
                self.pending_reads += 1;
                self.pending_bytes += request.frame_bytes();
                let caller = self.caller(command);
                self.pending.push(Slot::Read { db: self.db, command, request, style, caller });
                Step::Taken
            }
            Route::Write(_) => {
                self.note_tracked(std::iter::once((command, &request)));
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
                    self.show_to_monitors(command, &request);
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
    fn look_up(&mut self, request: &Request) -> Result<&'static Command, Step> {
        let args: ArgList<'_> = request.args().collect();
        self.admit(Args::new(&args)).map_err(|refusal| {
            let Some(error) = refusal else { return Step::Close };
            let silent = self.takes_no_reply();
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
            Route::Session(SessionCommand::InPlace(_)) => false,
            Route::Session(_) => !self.pending.is_empty(),
            Route::Read(_) | Route::Container | Route::Unsupported => false,
        }
    }

    /// Whether the request that is taken gets no reply.
    fn takes_no_reply(&mut self) -> bool {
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
    pub(super) fn ready(&mut self, silent: bool, write: impl FnOnce(&mut Reply)) {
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
        if kind == SessionCommand::InPlace(InPlace::Cluster) {
            Box::pin(self.wait_for_topology(Args::new(&args))).await;
        } else if kind == SessionCommand::InPlace(InPlace::Select) {
            self.wait_for_database(Args::new(&args)).await;
        }
        let start = self.reply.len();
        let started = Instant::now();
        let result = match kind {
            SessionCommand::InPlace(kind) => self.answer(kind, Args::new(&args)).map(|()| Flow::Continue),
            kind => Box::pin(self.answer_in_turn(kind, Args::new(&args))).await,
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
            matches!(kind, SessionCommand::InPlace(InPlace::ClientReply) | SessionCommand::Reset) && !failed;
        if if switches { self.reply_mode != ReplyMode::On } else { silent } {
            self.reply.truncate(start);
        }
        self.queue_reply(start);
        if is_answered_by_mail(kind) {
            // Silence is for replies, errors among them, and not for what comes as mail.
            if silent && Box::pin(self.tell_subscriptions(true)).await == Flow::Close {
                return Flow::Close;
            }
            self.take_mail();
        }
        let took = started.elapsed();
        self.backend.front().stats.called(stats, took, failed);
        let args: ArgList<'_> = request.args().collect();
        let command = self.backend.front().stats.command(stats);
        // Who waits does not run.
        let ran = if may_wait(command, request) { Duration::ZERO } else { took };
        self.backend.front().note_if_slow(&self.client, command, ran, &args);
        flow
    }

    /// Executes everything that is pending, or as much as there is room for replies.
    pub(super) async fn flush(&mut self) -> Flow {
        if self.has_untold() {
            // Nothing else is pending beside them.
            return Box::pin(self.tell_subscriptions(false)).await;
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
            None if self.pending.iter().any(needs_barrier) => {
                let barrier = self.backend.barrier(self.read_mode).await;
                if barrier.is_ok() && self.meets_due(|state, by| is_met(&self.pending, state, by)) {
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
                let refusals = self.refusals();
                self.refuse(refusals, &text);
                Flow::Continue
            }
            Err(Failure::Unknown) => Flow::Close,
        }
    }

    /// Evaluates pending reads for a bounded time and as long as there is room; gives how many are done.
    fn read_slice(&mut self, now: Millis) -> usize {
        let mut done = 0;
        let Session { backend, pending, reply, seed, client, .. } = self;
        let asked = Asked::new(backend.front(), Some(client.handle()));
        let shown = backend.time();
        backend.with_state(|state| {
            let started = asked.last();
            let mut reading = Reading { state, now: now.max(state.clock), shown, seed, asked: &asked };
            while let Some(slot) = pending.get_mut(done) {
                reading.answer(slot, reply);
                done += 1;
                if asked.last() - started > READ_SLICE || reply.len() >= OUTPUT_BYTES_PAUSE {
                    break;
                }
            }
            asked.front.refresh(state);
        });
        done
    }

    async fn flush_group(&mut self) -> Flow {
        let refusals = self.refusals();
        if !self.backend.front().memory.fits_log(self.pending_bytes) {
            self.pending_settings = false;
            self.refuse(refusals, &Error::MemoryCeiling.to_string());
            return Flow::Continue;
        }
        let group = Group::of(self.client.handle(), std::mem::take(&mut self.pending));
        let settings = std::mem::take(&mut self.pending_settings);
        let flow = match self.backend.write(group).await {
            Ok(bytes) => {
                if bytes.len() >= PIECE_BYTES_MIN {
                    self.finish_piece();
                    self.output.push(bytes);
                } else {
                    self.reply.raw(&bytes);
                }
                Flow::Continue
            }
            Err(Failure::Refused(text)) => {
                self.refuse(refusals, &text);
                Flow::Continue
            }
            Err(Failure::Unknown) => Flow::Close,
        };
        if settings {
            self.take_settings(|_| ());
        }
        flow
    }

    /// How each of the pending is answered if they are refused.
    fn refusals(&self) -> Vec<Refusal> {
        let refusal = |slot: &Slot| match slot {
            Slot::Ready(bytes) => Some(Refusal::Ready(bytes.clone())),
            _ => slot.asked().map(|(command, style)| Refusal::Error(command, style.silent)),
        };
        self.pending.iter().filter_map(refusal).collect()
    }

    /// Answers an error to all that was asked; what needed no data keeps its reply.
    fn refuse(&mut self, refusals: Vec<Refusal>, text: &str) {
        let stats = &self.backend.front().stats;
        for refusal in refusals {
            match refusal {
                Refusal::Ready(bytes) => self.reply.raw(&bytes),
                Refusal::Error(command, silent) => {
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
    pub(super) fn take_settings<R>(&mut self, look: impl FnOnce(&State) -> R) -> R {
        let front = self.backend.front();
        let result = self.backend.with_state(|state| {
            front.refresh(state);
            look(state)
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
pub(super) fn needs_barrier(slot: &Slot) -> bool {
    let watches = matches!(slot, Slot::Transaction(transaction) if !transaction.watched.is_empty());
    watches || slot.runs(|command| !command.stateless)
}
