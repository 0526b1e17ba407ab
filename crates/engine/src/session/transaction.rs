//! The session's side of transactions: `WATCH`, queueing, and `EXEC`. [`super::multi`] holds their state.
//!
//! ```text
//! WATCH ─► key versions ─┐
//! MULTI ─► queue ────────┴─ EXEC ─┬─ only data commands ────► one pending slot
//!                                 └─ session commands too ──► runs alone: data commands, then session commands
//! ```
//!
//! [`crate::requests::transaction`] checks the watched keys and runs the data commands.
//!
//! Invariants:
//! - No queued command takes effect before `EXEC`, or at all if the transaction is aborted or discarded.
//! - Session commands (`CLIENT SETNAME`, `INFO` …) run after the data commands, and only if those ran. `SELECT`
//!   and `HELLO` still apply to the commands queued after them.

use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_commands::{Args, Command, Error, ImmediateCommand, Route, SessionCommand};
use quorate_keyspace::{DbIndex, Millis};
use quorate_resp::{Protocol, Reply, Request, parse_i64};

use super::backend::Backend;
use super::call_stats::CallContext;
use super::execute::Step;
use super::expiry_check::{any_reads_due_key, is_due};
use super::reads::needs_read_index;
use super::stats::StatsIndex;
use super::unavailable::Failed;
use super::{Flow, Session, replies};
use crate::apply::long_commands::run_blocking;
use crate::apply::reading::ReadContext;
use crate::requests::group::{Failure, Queued, Slot, Style, Transaction};

const WATCH_INSIDE: &str = "ERR WATCH inside MULTI is not allowed";

/// The source of one element of `EXEC`'s reply: a session command, or the next reply of a data command.
enum Part {
    Session {
        kind: SessionCommand,
        stats: StatsIndex,
        request: Request,
    },
    Data,
    /// The user has lost the permission, or the command selects a database that does not exist.
    Denied(&'static Command, Error),
}

impl<B: Backend> Session<B> {
    pub(super) async fn watch(&mut self, args: Args<'_>) -> Result<(), Failed> {
        if self.multi.is_open() {
            return Err(Error::text(WATCH_INSIDE).into());
        }
        let now = self.confirm_command(self.read_mode, args).await?;
        // A key that has already expired is watched as missing, so its removal does not count as a change.
        if self.needs_timestamp(|state, by| args.from(1).iter().any(|key| is_due(state, self.db, key, by))) {
            self.backend.commit_tick().await;
        }
        let limit = self.tunables.request_bytes_max;
        let locking = Instant::now();
        self.backend.with_state(|state| {
            self.meter.record_lock_wait(locking.elapsed());
            let version_of = |key: &[u8]| state.keyspace.db(self.db).key_version(key, now.max(state.clock));
            self.multi.watch(&self.client, self.db, args.from(1), limit, version_of)
        })?;
        self.output.reply.ok();
        Ok(())
    }

    /// Queues a command of an open transaction.
    pub(super) fn queue(&mut self, command: &'static Command, request: &Request, silent: bool) {
        let (context, limit) = (self.backend.context(), self.tunables.request_bytes_max);
        match self.multi.push(&self.client, context, command, request, limit) {
            Ok(()) => self.write_reply(silent, |reply| reply.simple("QUEUED")),
            Err(error) => {
                let args: Vec<&[u8]> = request.args().collect();
                self.reject(Args::new(&args), &error, silent);
            }
        }
    }

    /// Runs the transaction, or adds it to the pending requests.
    pub(super) async fn exec(&mut self, command: &'static Command, request: Request, style: Style) -> Step {
        if let Some(text) = self.multi.exec_error() {
            let context = self.backend.context();
            context.count_error(&self.client, command, text.as_bytes());
            context.stats.called(context.stats.index(command), Duration::ZERO, true);
            if self.multi.is_open() {
                self.multi.clear(&self.client);
            }
            self.write_reply(style.silent, |reply| reply.error(text));
            return Step::Taken;
        }
        drop(request);
        let (transaction, parts) = self.take_transaction(command, style);
        self.push_tracking_slots(transaction.commands.iter().map(|queued| (queued.command, &queued.request)));
        if transaction.commands.len() < parts.len() {
            return self.execute_alone(transaction, parts).await.into();
        }
        self.pending.push(Slot::Transaction(Box::new(transaction)));
        Step::Taken
    }

    /// Returns whether the open transaction has commands that only the session can run. Among writes, `PING` and `ECHO`
    /// run like reads.
    pub(super) fn transaction_needs_session(&self) -> bool {
        use ImmediateCommand::{Echo, Ping};
        let is_among_writes = self.has_outstanding_writes() || self.multi.has(Command::is_write);
        self.multi.has(|command| match command.route {
            Route::Session(SessionCommand::Immediate(Ping | Echo)) => !is_among_writes,
            route => matches!(route, Route::Session(_)),
        })
    }

    /// Takes the queue, and splits it into a transaction of its data commands, and the order of all replies.
    fn take_transaction(&mut self, command: &'static Command, style: Style) -> (Transaction, Vec<Part>) {
        let needs_session = self.transaction_needs_session();
        let (queue, watched) = self.multi.take(&self.client);
        let stats = &self.backend.context().stats;
        let (mut db, mut protocol) = (self.db, style.protocol);
        let elements = queue.len();
        let (mut commands, mut parts) = (Vec::new(), Vec::new());
        for (command, request) in queue {
            if self.login.is_restricted() {
                let args: Vec<&[u8]> = request.args().collect();
                // Permissions may have changed since the command was queued.
                if let Err(error) = self.check_queued(command, Args::new(&args)) {
                    parts.push(Part::Denied(command, error));
                    continue;
                }
            }
            match command.route {
                Route::Session(kind) if needs_session => {
                    if kind == SessionCommand::Immediate(ImmediateCommand::Select) {
                        let number = parse_i64(request.arg(1));
                        // Decided here: the transaction itself may raise `databases` before `SELECT` gets its reply.
                        if number.is_some_and(|number| self.is_above_databases(number)) {
                            parts.push(Part::Denied(command, Error::DbOutOfRange));
                            continue;
                        }
                        db = number.and_then(DbIndex::new).unwrap_or(db);
                    } else if kind == SessionCommand::Hello {
                        protocol = chosen_protocol(&request).unwrap_or(protocol);
                    }
                    parts.push(Part::Session { kind, stats: stats.index(command), request });
                }
                _ => {
                    parts.push(Part::Data);
                    commands.push(Queued { db, command, request, protocol });
                }
            }
        }
        for Queued { db, command, request, .. } in &commands {
            self.note_idle_query(*db, command, request);
        }
        (Transaction { command, watched, commands, elements, style }, parts)
    }

    /// Runs a transaction that has session commands. No other request is pending.
    async fn execute_alone(&mut self, transaction: Transaction, parts: Vec<Part>) -> Flow {
        let style = transaction.style;
        let (exec, settings) = (transaction.command, transaction.changes_settings());
        // The data replies are needed even if the client wants none: they show whether the rest must run.
        let with_reply = Style { silent: false, ..style };
        let result = self.run_data_commands(Transaction { style: with_reply, ..transaction }).await;
        if settings {
            self.reload_settings();
        }
        let replies = match result {
            Ok(replies) => replies,
            Err(failure) => return self.fail_request(exec, style, failure),
        };
        let start = self.output.reply.len();
        let flow = match replies::elements(&replies) {
            Some(elements) => {
                self.output.reply.raw(&replies[..replies.len() - elements.len()]);
                self.merge_replies(parts, elements).await
            }
            None => {
                self.output.reply.raw(&replies);
                Flow::Continue
            }
        };
        if style.silent {
            self.output.reply.truncate(start);
        }
        flow
    }

    /// Runs the session commands, and merges their replies with those of the data commands.
    async fn merge_replies(&mut self, parts: Vec<Part>, mut replies: &[u8]) -> Flow {
        let mut flow = Flow::Continue;
        self.multi.set_running(true);
        for part in parts {
            match part {
                Part::Data => {
                    let (reply, rest) = replies::split_first(replies).unwrap_or_default();
                    replies = rest;
                    self.output.reply.raw(reply);
                }
                Part::Denied(command, error) => {
                    let (context, text) = (self.backend.context(), error.to_string());
                    context.stats.rejected(command);
                    context.count_error(&self.client, command, text.as_bytes());
                    self.output.reply.error(&text);
                }
                Part::Session { kind, stats, request } => {
                    let start = self.output.reply.len();
                    let done = self.session_command(kind, stats, &request, false).await;
                    // Subscriptions are confirmed within the transaction's reply, not after it.
                    if done == Flow::Close || self.flush().await == Flow::Close {
                        flow = Flow::Close;
                    }
                    // A command that turns replies off still needs an element in this reply.
                    if self.output.reply.len() == start {
                        self.output.reply.ok();
                    }
                }
            }
        }
        self.multi.set_running(false);
        flow
    }

    /// Runs the transaction's data commands and returns their reply.
    async fn run_data_commands(&mut self, transaction: Transaction) -> Result<Bytes, Failure> {
        // Only the transaction's tracking slots can be pending.
        let mut group = self.pending.take(self.pending.slots().len());
        group.push(Slot::Transaction(Box::new(transaction)));
        let is_logged = group.iter().any(Slot::is_logged);
        self.prepare_idle_times(is_logged).await;
        if is_logged {
            return self.backend.write(self.group(group)).await;
        }
        let is_data_read = group.iter().any(needs_read_index);
        let now = if is_data_read {
            self.backend.confirm_read(self.read_mode, self.caller()).await?
        } else {
            Millis(0)
        };
        if is_data_read && self.needs_timestamp(|state, by| any_reads_due_key(&group, state, by)) {
            self.backend.commit_tick().await;
        }
        let needs_thread = !self.login.is_direct_caller()
            && group.iter().any(|slot| slot.any_command(|command| command.runs_script));
        let Session { backend, client, seed, output, login, .. } = self;
        let permit = if needs_thread { Some(backend.context().script_threads.acquire().await) } else { None };
        backend.wait_to_read().await;
        let mut reply = Reply::new(output.reply.protocol());
        let call = CallContext::new(backend.context(), Some(client.handle()));
        let shown = backend.time();
        let identity = login.identity().map(|identity| &**identity);
        let mut read = || {
            backend.with_state(|state| {
                let mut reading =
                    ReadContext { state, now: now.max(state.clock), shown, seed, calls: &call, identity };
                group.iter_mut().for_each(|slot| reading.run_slot(slot, &mut reply));
            })
        };
        match permit {
            Some(permit) => run_blocking(|| permit.run(read)),
            None => read(),
        }
        Ok(reply.take())
    }
}

/// The protocol that a `HELLO` without further options switches to.
fn chosen_protocol(hello: &Request) -> Option<Protocol> {
    match (hello.len(), hello.arg(1)) {
        (2, b"2") => Some(Protocol::Resp2),
        (2, b"3") => Some(Protocol::Resp3),
        _ => None,
    }
}
