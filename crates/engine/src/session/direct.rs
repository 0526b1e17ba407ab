//! Direct reads: simple reads that need no wait are evaluated where they are parsed, without a copy, a slot or a future.
//!
//! A request is direct only if [the general path](super::execute) would do nothing else for it. So this module replies to no
//! rejection, and has no feature of its own: it stops at the first request that needs one, and leaves that unchanged.
//! See `docs/decisions/0057-direct-reads.md`.

use std::time::Duration;

use quorate_commands::{Args, Command, Flag, ImmediateCommand, Route, SessionCommand, idle_time};
use quorate_resp::{BorrowedRequests, Value};
use tokio::time::Instant;

use super::backend::{Backend, ReadTimes};
use super::call_stats::CallContext;
use super::expiry_check::touches_due_key;
use super::grouping::is_plain_read;
use super::login::Login;
use super::reads::{READ_SLICE_DURATION, record_reads};
use super::{COUNTED_CHUNK_BYTES_MIN, OUTPUT_BYTES_UNCOUNTED, Session};
use crate::apply::reading::ReadContext;
use crate::clients::request_stats::{Class, ClassCounts, GroupSummary};

/// The result of [`Session::execute_directly`].
#[derive(Debug, Clone, Copy, Default)]
pub struct DirectProgress {
    /// The bytes of the requests that have their replies.
    pub input_bytes: usize,
    /// They have used up the connection's time slice, so other connections must run next.
    pub must_yield: bool,
}

/// A cursor over requests.
trait Requests {
    fn current(&self) -> Option<&[&[u8]]>;
    fn advance(&mut self);
}

impl Requests for BorrowedRequests<'_> {
    #[inline]
    fn current(&self) -> Option<&[&[u8]]> {
        BorrowedRequests::current(self)
    }

    #[inline]
    fn advance(&mut self) {
        BorrowedRequests::advance(self);
    }
}

impl Requests for Option<&[&[u8]]> {
    #[inline]
    fn current(&self) -> Option<&[&[u8]]> {
        *self
    }

    #[inline]
    fn advance(&mut self) {
        *self = None;
    }
}

impl<B: Backend> Session<B> {
    /// Replies to the direct requests at the start of `input`, all of which was received by `arrival`.
    pub fn execute_directly(&mut self, input: &[u8], arrival: Instant) -> DirectProgress {
        if !self.accepts_direct_requests() {
            return DirectProgress::default();
        }
        let mut requests = BorrowedRequests::new(input, self.limits());
        requests.advance();
        let must_yield = self.run_directly(&mut requests, arrival);
        // Other connections may run next, and their allowance depends on these replies being counted.
        if self.output.reply.len() >= COUNTED_CHUNK_BYTES_MIN {
            self.output.finish_chunk(&self.client, self.backend.context());
        }
        DirectProgress { input_bytes: input.len() - requests.remaining_bytes(), must_yield }
    }

    /// Returns the output if it is too small to count against any limit, so that it can be written from where it is.
    pub fn small_output(&self) -> Option<&[u8]> {
        self.output
            .buffered()
            .filter(|bytes| bytes.len() < COUNTED_CHUNK_BYTES_MIN.min(OUTPUT_BYTES_UNCOUNTED))
    }

    /// Removes the written part of the [small output](Session::small_output).
    pub fn discard_output(&mut self, bytes: usize) {
        self.output.discard(bytes);
    }

    /// Returns the reply to an in-process request, if that is direct.
    pub fn call_directly(&mut self, args: &[&[u8]]) -> Option<Value> {
        if args.is_empty() || !self.accepts_direct_requests() {
            return None;
        }
        let mut request = Some(args);
        self.run_directly(&mut request, self.backend.now());
        let reply = request.is_none().then(|| quorate_resp::decode_copy(self.output.reply.as_bytes()));
        self.output.discard(usize::MAX);
        Some(reply?.expect("a read has one reply"))
    }

    /// Returns whether no feature of the connection or of the node concerns the next reads.
    #[inline]
    fn accepts_direct_requests(&mut self) -> bool {
        self.refresh();
        // Without `..`, so that nobody adds a part without deciding whether it rules direct reads out.
        let Session {
            backend,
            client,
            login,
            multi,
            output,
            db: _,
            // These need the general path.
            pending,
            submitted,
            subscriptions,
            tracking,
            // These matter only to other commands, or together with one of the above.
            monitor: _,
            handshake: _,
            deliveries: _,
            idle_queries: _,
            read_mode: _,
            catch_up: _,
            tunables,
            seed: _,
            meter: _,
        } = &*self;
        let context = backend.context();
        pending.is_empty()
            && submitted.is_empty()
            && output.buffered().is_some_and(<[u8]>::is_empty)
            && !(login.is_pending() || login.is_protected() || login.must_authenticate(tunables))
            && !(multi.is_open() || output.is_silent() || tracking.is_on() || subscriptions.listens())
            && !(client.has_pushes() || client.is_revoked() || context.clients.is_closing())
            && context.notifications.monitors.is_empty()
            && context.notifications.pending_channels.is_empty()
            && !context.pause.holds(false)
            && backend.admission().is_serving()
    }

    /// Advances past the direct requests. Returns whether it has stopped at the end of its time slice.
    fn run_directly(&mut self, requests: &mut impl Requests, arrival: Instant) -> bool {
        self.meter.record_arrival(arrival);
        let mut slice = Slice { arrival, last_end: arrival, spent: Duration::ZERO, is_over: false };
        let mut next = direct_command(&self.login, requests);
        while let Some(command) = next.take().filter(|_| !slice.is_over) {
            next = match command.route {
                Route::Session(SessionCommand::Immediate(kind)) => {
                    self.run_immediately(command, kind, requests, &mut slice)
                }
                _ => self.run_reads(command, requests, &mut slice),
            };
        }
        slice.spent > READ_SLICE_DURATION
    }

    /// Runs a command that needs no data. Returns the next command, if that is direct.
    fn run_immediately(
        &mut self,
        command: &'static Command,
        kind: ImmediateCommand,
        requests: &mut impl Requests,
        slice: &mut Slice,
    ) -> Option<&'static Command> {
        let args = requests.current()?;
        self.run_in_place(kind, Args::new(args)).ok()?;
        let context = self.backend.context();
        let index = self.meter.start(command, &self.client, &context.stats);
        context.key_sampler.observe(&self.client, self.db, command, args.iter().copied());
        let took = slice.end_call(self.backend.now(), self.output.reply.len());
        context.stats.called(index, took, false);
        context.record_if_slow(&self.client, command, took, args);
        requests.advance();
        direct_command(&self.login, requests)
    }

    /// Runs consecutive reads under one confirmation. Returns the next command, if that is direct and no read.
    fn run_reads(
        &mut self,
        first: &'static Command,
        requests: &mut impl Requests,
        slice: &mut Slice,
    ) -> Option<&'static Command> {
        let Session { backend, client, login, output, seed, meter, db, read_mode, .. } = self;
        let (context, reply, started, mut next) =
            (backend.context(), &mut output.reply, slice.last_end, Some(first));
        let spent_before = slice.spent;
        let done = backend.read_directly(*read_mode, slice.arrival, |state, ReadTimes { shown, due_by }| {
            let calls = CallContext::direct(context, client.handle(), started.into_std());
            let identity = login.identity().map(|identity| &**identity);
            let mut reading = ReadContext { state, now: state.clock, shown, seed, calls: &calls, identity };
            let mut done = 0;
            while let Some((command, args)) = next.filter(|next| is_read(next)).zip(requests.current()) {
                if slice.is_over
                    || due_by.is_some_and(|by| touches_due_key(*db, command, Args::new(args), state, by))
                {
                    break;
                }
                let index = meter.start(command, client, &context.stats);
                context.key_sampler.observe(client, *db, command, args.iter().copied());
                let start = reply.len();
                reading.read_uncounted(*db, command, Args::new(args), reply);
                let took = slice.end_call(backend.now(), reply.len());
                calls.record_timed_call(index, args, took, &reply.as_bytes()[start..]);
                done += 1;
                requests.advance();
                next = direct_command(login, requests);
            }
            done
        });
        if done > 0 {
            let summary = || Some(GroupSummary { command: first, commands: done });
            let times = [started, started, slice.last_end].map(Instant::into_std);
            record_reads(
                context,
                client,
                &ClassCounts::of(Class::Read, done as u64),
                summary,
                slice.spent - spent_before,
                times,
            );
        }
        next.filter(|next| !is_read(next))
    }
}

/// The time and the output that one wake-up may spend on direct requests.
struct Slice {
    arrival: Instant,
    last_end: Instant,
    spent: Duration,
    is_over: bool,
}

impl Slice {
    /// Ends a call, and returns how long it took.
    #[inline]
    fn end_call(&mut self, now: Instant, output_bytes: usize) -> Duration {
        let took = now - std::mem::replace(&mut self.last_end, now);
        self.spent += took;
        self.is_over = self.spent > READ_SLICE_DURATION || output_bytes >= COUNTED_CHUNK_BYTES_MIN;
        took
    }
}

#[inline]
fn is_read(command: &Command) -> bool {
    matches!(command.route, Route::Read(_))
}

/// Returns the command of the current request, if it may be direct.
#[inline]
fn direct_command(login: &Login, requests: &impl Requests) -> Option<&'static Command> {
    let args = Args::new(requests.current()?);
    let command = quorate_commands::resolve(args).ok()?;
    let is_simple = match command.route {
        Route::Read(_) => {
            is_plain_read(command)
                && !(command.may_write() || command.flags.has(Flag::DenyOom) || command.waits.is_possible())
                && !(command.own_route.is_some() || idle_time::is_query(command))
        }
        Route::Session(SessionCommand::Immediate(ImmediateCommand::Ping | ImmediateCommand::Echo)) => true,
        _ => false,
    };
    (is_simple && (!login.is_restricted() || login.user().check(command, args).is_ok())).then_some(command)
}
