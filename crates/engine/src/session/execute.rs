//! Request execution: groups a connection's pipelined requests, and keeps their replies in order.
//!
//! Requests stay *pending* until the input is used up, or a limit is reached:
//!
//! ```text
//!   GET SET GET PING INCR │ INFO                            │ GET GET
//!   one group             │ runs after everything before it │ one read index
//! ```
//!
//! Writes are then [submitted](super::writes) with the requests around them, and the session takes new input while they
//! commit. Reads without a write wait for the submitted groups, and are [evaluated here](super::reads). A transaction
//! counts as one write or one read. A session command that needs no data joins the pending requests as a ready reply;
//! any other waits for all earlier requests.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use quorate_commands::time::is_time;
use quorate_commands::{
    Args, Command, Error, ImmediateCommand, InMulti, Route, SessionCommand, declares_no_writes,
};
use quorate_resp::{Reply, Request};
use smallvec::SmallVec;

use super::admit::is_exec;
use super::backend::Backend;
use super::blocking::may_block;
use super::call_meter::timing_waits;
use super::catch_up::{CatchUp, Patience};
use super::stats::StatsIndex;
use super::unavailable::{Failed, Rejection};
use super::{Flow, Session};
use crate::clients::blocked::Blocked;
use crate::requests::group::Slot;

/// The most requests in one group.
pub const GROUP_REQUESTS_MAX: usize = 1024;

/// A group is closed once its requests reach this size.
pub const GROUP_BYTES_MAX: usize = 1024 * 1024;

/// Execution pauses until the output is written once it reaches this size, or less if memory is short.
pub const OUTPUT_BYTES_PAUSE: usize = 1024 * 1024;

/// The most reads that join a write's group. Their replies are produced at apply and buffered together.
pub const GROUP_READS_MAX: usize = 128;

/// The arguments of a request, without allocation in the common case.
pub(super) type ArgList<'a> = SmallVec<&'a [u8], 16>;

/// The outcome of processing one request.
pub(super) enum Step {
    /// It has a reply, or is pending.
    Taken,
    /// The output must be written first. Retry the request afterwards.
    Retry(Request),
    /// The connection is to be closed.
    Close,
}

/// The outcome of a request's admission.
enum Resolved {
    Command(&'static Command),
    NeedsCurrentUsers(Patience),
    /// Earlier writes may free the memory that it needs, its rejection may close the connection, or an outage has a backoff.
    MustWait,
    Rejected(Step),
}

impl From<Flow> for Step {
    fn from(flow: Flow) -> Step {
        match flow {
            Flow::Close => Step::Close,
            Flow::Continue | Flow::More => Step::Taken,
        }
    }
}

/// As in Redis, these leave `CLIENT CACHING` to the next request.
fn is_client_command(request: &Request) -> bool {
    request.args().next().is_some_and(|name| name.eq_ignore_ascii_case(b"CLIENT"))
}

impl<B: Backend> Session<B> {
    /// Executes requests in order, and adds their replies to the output.
    ///
    /// Returns [`Flow::More`] before all are executed if much output has gathered. The future may be dropped,
    /// but the session must be dropped with it then.
    pub async fn execute(&mut self, requests: &mut VecDeque<Request>) -> Flow {
        self.execute_until_input(requests, self.backend.now(), None).await
    }

    /// Like [`Session::execute`]. Given `has_input`, it returns without waiting for all writes: once it is polled with
    /// that flag set, or has the replies to a group. Call it again while [`Session::has_outstanding`] holds.
    pub async fn execute_until_input(
        &mut self,
        requests: &mut VecDeque<Request>,
        arrival: tokio::time::Instant,
        has_input: Option<&AtomicBool>,
    ) -> Flow {
        self.client.set_executing(true);
        self.catch_up = CatchUp::NotTried;
        self.refresh();
        self.meter.record_arrival(arrival);
        self.output.renew_allowance(&self.client);
        self.drain_pushes();
        let completed = self.submitted.completed();
        let mut flow = self.execute_some(requests).await;
        if flow == Flow::Continue {
            flow = match has_input.filter(|_| !self.submitted.is_empty()) {
                Some(flag) => {
                    self.collect(|queue| queue.completed() == completed && !flag.load(Relaxed)).await
                }
                None => self.flush_reads().await,
            };
        }
        self.client.set_executing(false);
        if flow == Flow::Close || self.client.is_revoked() {
            // The submitted writes run in any case, and so get their replies.
            let _ = Box::pin(self.collect(|_| true)).await;
            self.client.closing.store(true, Relaxed);
            requests.clear();
            return Flow::Close;
        }
        if self.subscriptions.is_empty() && !self.has_outstanding() {
            self.subscriptions.clear();
        }
        flow
    }

    /// Returns whether accepted requests have no reply yet.
    pub fn has_outstanding(&self) -> bool {
        !(self.pending.is_empty() && self.submitted.is_empty())
    }

    /// Returns how many accepted requests have no reply yet. Other clients wait behind them, and their replies must fit
    /// into memory together, so the caller passes only as many further ones as keep them within one group.
    pub fn outstanding_requests(&self) -> usize {
        self.submitted.requests() + self.pending.slots().len()
    }

    pub(super) fn has_outstanding_writes(&self) -> bool {
        self.pending.has_writes() || !self.submitted.is_empty()
    }

    /// Accepts requests, and submits their writes.
    async fn execute_some(&mut self, requests: &mut VecDeque<Request>) -> Flow {
        let must_wait = !(requests.is_empty() || self.submitted.is_empty() || self.may_overlap());
        if must_wait || self.pending.is_deferred() {
            let flow = Box::pin(self.flush_reads()).await;
            if flow != Flow::Continue {
                return flow;
            }
        }
        // Whether a request may wait before it is rejected, for memory or for an outage's backoff. That happens once per
        // group, or a full node would take a commit for each write that it rejects.
        let mut may_wait = true;
        loop {
            let pauses = self.output.is_full() && !requests.is_empty();
            if requests.is_empty() || pauses || self.pending.is_full() || self.pending.changes_settings() {
                let mut flow = self.submit_pending().await;
                if flow == Flow::Continue && self.pending.is_full() {
                    flow = self.flush_reads().await;
                }
                if flow != Flow::Continue {
                    return flow;
                }
                if self.output.is_full() && !requests.is_empty() {
                    return Flow::More;
                }
                may_wait = true;
            }
            if self.client.is_revoked() || self.must_disconnect() && !requests.is_empty() {
                return Flow::Close;
            }
            let Some(request) = requests.pop_front() else { return Flow::Continue };
            match self.step(request, &mut may_wait).await {
                // A write that has run alone, such as `BLPOP`, needs its invalidations too.
                Step::Taken if self.tracking.is_on() && !self.has_outstanding() => self.finish_pushes(),
                Step::Taken => {}
                Step::Retry(request) => {
                    requests.push_front(request);
                    return Flow::More;
                }
                Step::Close => return Flow::Close,
            }
        }
    }

    /// Processes one request: adds it to the pending ones, or replies to it.
    ///
    /// Rare futures are boxed, so that they do not enlarge every connection's task.
    async fn step(&mut self, request: Request, may_wait: &mut bool) -> Step {
        if (self.login.awaits_startup() || self.login.is_protected())
            && Box::pin(self.await_start(&request)).await == Flow::Close
        {
            return Step::Close;
        }
        let command = loop {
            match self.resolve_command(&request, *may_wait) {
                Resolved::Command(command) => break command,
                Resolved::NeedsCurrentUsers(patience) => {
                    Box::pin(self.catch_up(patience)).await;
                    if self.client.is_revoked() {
                        return Step::Close;
                    }
                }
                Resolved::MustWait => match Box::pin(self.flush()).await {
                    Flow::Continue => {
                        Box::pin(self.back_off()).await;
                        *may_wait = false;
                    }
                    Flow::More => return Step::Retry(request),
                    Flow::Close => return Step::Close,
                },
                Resolved::Rejected(step) => return step,
            }
        };
        let stats = self.meter.start(command, &self.client, &self.backend.context().stats);
        let mut writes = command.may_write() || is_exec(command) && self.multi.has(Command::may_write);
        let mut is_paused = self.backend.context().pause.holds(writes);
        if is_paused && writes {
            self.backend.wait_to_read().await;
            writes = self.changes_data(command, &request)
                || is_exec(command)
                    && self.multi.queued().any(|(command, request)| self.changes_data(command, request));
            is_paused = self.backend.context().pause.holds(writes);
        }
        let queued = self.multi.is_open() && command.in_multi == InMulti::Queued;
        let blocks = !queued && may_block(command, &request);
        let route = command.route_of(request.args());
        if self.has_outstanding() && (is_paused || blocks || !queued && self.must_wait(route)) {
            // The replies to earlier input must not wait for a command that may be slow. But writing them to a client
            // that has left would end the connection before its remaining requests.
            let has_earlier_input = !self.submitted.is_empty();
            match Box::pin(self.flush()).await {
                Flow::Continue
                    if !self.output.is_full()
                        && (!has_earlier_input || self.client.input_ended.load(Relaxed)) => {}
                Flow::Continue | Flow::More => return Step::Retry(request),
                Flow::Close => return Step::Close,
            }
        }
        if (blocks || is_paused) && self.output_bytes() > 0 {
            // Write the earlier replies first, so that they are not delayed too.
            return Step::Retry(request);
        }
        if is_paused {
            self.client.begin_blocking(Blocked::Locally);
            let context = self.backend.context();
            Box::pin(context.pause.hold(writes, &self.client, &context.clients.incidents)).await;
            self.client.end_blocking();
        }
        self.backend.context().key_sampler.observe(&self.client, self.db, command, request.args());
        if command.changes_settings() {
            command
                .password_arguments(&request)
                .for_each(|text| self.backend.context().passwords.remember(text));
        }
        let silent = self.output.take_silent();
        if queued {
            self.queue(command, &request, silent);
            return Step::Taken;
        }
        self.note_idle_query(self.db, command, &request);
        *may_wait = *may_wait || self.renews_memory_wait(command, route);
        // Copy the request, so that a blocked client does not pin the input buffer.
        let request = if blocks {
            let copy = Request::from_args(request.args());
            drop(request);
            copy
        } else {
            request
        };
        let style = self.style(silent);
        // Feed `SELECT` and `RESET` to `MONITOR` after they run: `SELECT` must show the new database, and a monitor
        // must not see its own `RESET`.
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
            Route::Read(_) if self.is_for_monitor(command) => {
                self.config_get_locally(&request, stats, silent);
                Step::Taken
            }
            Route::Read(_) => {
                self.push_tracking_slots(std::iter::once((command, &request)));
                self.pending.push(Slot::Read { db: self.db, command, request, style });
                Step::Taken
            }
            Route::Write(_) => {
                self.push_tracking_slots(std::iter::once((command, &request)));
                self.pending.push(Slot::Write { db: self.db, command, request, style });
                Step::Taken
            }
            Route::Session(kind) => {
                use SessionCommand::{Hello, Quit, Subscribe, Unsubscribe};
                if matches!(kind, Hello | Quit | Subscribe(_) | Unsubscribe(_))
                    && !self.has_outstanding_writes()
                {
                    self.finish_pushes();
                }
                let flow = self.session_command(kind, stats, &request, silent).await;
                if self.tracking.is_on() && !self.multi.is_open() && !is_client_command(&request) {
                    self.tracking.end_caching_choice();
                }
                if is_shown_after {
                    self.feed_monitors(command, &request);
                }
                flow.into()
            }
            Route::Container | Route::Unsupported => {
                let error = Error::Unsupported(command.full_name());
                let args: ArgList<'_> = request.args().collect();
                self.reject(Args::new(&args), &error, silent);
                Step::Taken
            }
        }
    }

    pub(super) fn push_tracking_slots<'r>(
        &mut self,
        requests: impl Iterator<Item = (&'static Command, &'r Request)>,
    ) {
        if self.tracking.is_on() {
            self.tracking.push_slots(requests, &mut self.pending, &self.client, &self.tunables);
        }
    }

    /// Returns whether `CLIENT PAUSE WRITE` applies to a request. A script may declare that it does not write.
    fn changes_data(&self, command: &Command, request: &Request) -> bool {
        let declares_none = || {
            let args: ArgList<'_> = request.args().collect();
            self.backend.with_state(|state| declares_no_writes(state, Args::new(&args)))
        };
        command.may_write() && !(command.runs_script && declares_none())
    }

    /// Admits or rejects a request, unless it must wait first.
    fn resolve_command(&mut self, request: &Request, may_wait: bool) -> Resolved {
        let args: ArgList<'_> = request.args().collect();
        match self.admit(Args::new(&args)) {
            Ok(command) => Resolved::Command(command),
            Err(Rejection::Outdated(patience)) => Resolved::NeedsCurrentUsers(patience),
            Err(Rejection::Error(Error::OutOfMemory)) if may_wait && self.has_outstanding_writes() => {
                Resolved::MustWait
            }
            Err(Rejection::Unavailable(..)) if self.has_outstanding() || may_wait && self.has_backoff() => {
                Resolved::MustWait
            }
            Err(rejection) => Resolved::Rejected(self.reply_to_rejection(Args::new(&args), rejection)),
        }
    }

    /// Returns whether a write behind this command must get the memory that the writes before it free. In Redis it always
    /// does. That can take a commit, so it holds only behind commands that seldom alternate with writes.
    fn renews_memory_wait(&self, command: &Command, route: Route) -> bool {
        match route {
            // Those writes have already completed.
            _ if self.must_wait(route) => false,
            Route::Session(SessionCommand::Exec) => {
                self.login.is_restricted()
                    || self.multi.has(|queued| matches!(queued.route, Route::Session(_)))
            }
            Route::Session(kind) => !matches!(kind, SessionCommand::Immediate(_)),
            _ => is_time(command),
        }
    }

    /// Returns whether all earlier requests must complete before this command. `tests/commits.rs` has the reasons.
    fn must_wait(&self, route: Route) -> bool {
        use SessionCommand as Kind;
        let Route::Session(kind) = route else { return false };
        match kind {
            Kind::Exec => {
                self.transaction_needs_session()
                    || self.multi.queued().any(|(command, request)| !self.is_permitted(command, request))
            }
            Kind::Immediate(_)
            | Kind::Subscribe(_)
            | Kind::Unsubscribe(_)
            | Kind::AclCat
            | Kind::AclGenpass
            | Kind::MemoryDoctor
            | Kind::MemoryMallocStats
            | Kind::MemoryPurge => false,
            _ => true,
        }
    }

    /// Writes a reply in order: directly, or after the pending requests.
    pub(super) fn write_reply(&mut self, silent: bool, write: impl FnOnce(&mut Reply)) {
        if silent {
            return;
        }
        let start = self.output.reply.len();
        write(&mut self.output.reply);
        self.queue_reply(start);
    }

    /// Moves the reply bytes from `start` on behind the pending requests.
    fn queue_reply(&mut self, start: usize) {
        if self.has_outstanding() && self.output.reply.len() > start {
            self.pending.push(Slot::Ready(self.output.split_off(start)));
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
        let start = self.output.reply.len();
        let started = Instant::now();
        let mut waited = Duration::ZERO;
        let result = match kind {
            SessionCommand::Immediate(kind) => {
                self.run_in_place(kind, Args::new(&args)).map(|()| Flow::Continue).map_err(Failed::Error)
            }
            // Redis executes nothing else during these, so their waits are part of their execution.
            SessionCommand::Debug | SessionCommand::Migrate | SessionCommand::Save => {
                Box::pin(self.run_in_order(kind, Args::new(&args))).await
            }
            kind => timing_waits(Box::pin(self.run_in_order(kind, Args::new(&args))), &mut waited).await,
        };
        let command = self.backend.context().stats.command(stats);
        let (flow, failed) = match result {
            Ok(flow) => (flow, false),
            Err(failed) => {
                self.output.reply.truncate(start);
                (self.reply_to_failure(command, silent, failed), true)
            }
        };
        // A command that changes the reply mode is itself subject to the new mode.
        let switches =
            matches!(kind, SessionCommand::Immediate(ImmediateCommand::ClientReply) | SessionCommand::Reset)
                && !failed;
        if if switches { self.output.is_silent() } else { silent } {
            self.output.reply.truncate(start);
        }
        self.queue_reply(start);
        // Statistics and the slow log show execution time, without waits for the cluster or for other clients.
        let took = self.meter.finish(started, waited);
        self.backend.context().stats.called(stats, took, failed);
        let args: ArgList<'_> = request.args().collect();
        self.backend.context().record_if_slow(&self.client, command, took, &args);
        flow
    }

    /// Completes all accepted requests, or as many as the output buffer allows.
    pub(super) async fn flush(&mut self) -> Flow {
        match self.submit_pending().await {
            Flow::Continue => self.flush_reads().await,
            flow => flow,
        }
    }

    /// Refreshes the session's settings and users from the applied state.
    pub(super) fn reload_settings(&mut self) {
        self.backend.refresh_context();
        self.refresh();
    }
}
