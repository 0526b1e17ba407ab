//! The session's side of transactions: `MULTI`, `EXEC`, `DISCARD`, `WATCH` and `UNWATCH`.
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
//! - No queued command takes effect before `EXEC`, or at all if the transaction is aborted or discarded. `EXEC`,
//!   `DISCARD`, `RESET` and a disconnect clear the queue and the watched keys.
//! - Session commands (`PING`, `CLIENT SETNAME`, `INFO` …) run after the data commands, and only if those ran. `SELECT`
//!   and `HELLO` still apply to the commands queued after them.
//! - The queue is bounded by `client-query-buffer-limit`, as in Redis, and by [`TRANSACTION_BYTES_MAX`].

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_commands::{Args, Command, Error, ImmediateCommand, Route, SessionCommand};
use quorate_keyspace::{DbIndex, Millis, Version};
use quorate_resp::{Protocol, Reply, Request, parse_i64};

use super::backend::Backend;
use super::call_stats::CallContext;
use super::execute::{GROUP_BYTES_MAX, Step, needs_read_index};
use super::expiry_check::{any_reads_due_key, is_due};
use super::stats::StatsIndex;
use super::unavailable::Failed;
use super::{Flow, Session, replies, signed};
use crate::apply::reading::ReadContext;
use crate::requests::batcher::MESSAGE_BYTES_MAX;
use crate::requests::group::{Failure, Queued, RequestGroup, Slot, Style, Transaction, Watched};

/// The most bytes of commands and watched keys in one transaction, regardless of `client-query-buffer-limit`. A
/// transaction is one log entry, and a much larger one would occupy nodes, links and disks long enough to cause an
/// election.
pub const TRANSACTION_BYTES_MAX: usize = 256 * 1024 * 1024;
const _: () = assert!(TRANSACTION_BYTES_MAX + 2 * GROUP_BYTES_MAX <= MESSAGE_BYTES_MAX);

/// The overhead per queued command or watched key.
const ENTRY_BYTES: usize = 64;

const NESTED: &str = "ERR MULTI calls can not be nested";
const WATCH_INSIDE: &str = "ERR WATCH inside MULTI is not allowed";
const EXEC_WITHOUT: &str = "ERR EXEC without MULTI";
const DISCARD_WITHOUT: &str = "ERR DISCARD without MULTI";
const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";

/// A connection's transaction state.
#[derive(Debug, Default)]
pub(super) struct Multi {
    open: bool,
    /// A command could not be queued, so `EXEC` aborts.
    is_aborted: bool,
    queue: Vec<(&'static Command, Request)>,
    watched: BTreeMap<(DbIndex, Bytes), Version>,
    bytes: usize,
    /// The session is running the transaction's session commands.
    running: bool,
}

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

impl Multi {
    /// Whether commands are queued now.
    pub(super) fn is_open(&self) -> bool {
        self.open
    }

    /// Returns whether `EXEC` is running, so that commands must not block.
    pub(super) fn is_running(&self) -> bool {
        self.running
    }

    pub(super) fn queued(&self) -> impl Iterator<Item = (&'static Command, &Request)> {
        self.queue.iter().map(|(command, request)| (*command, request))
    }

    /// Returns whether any queued command matches.
    pub(super) fn has(&self, predicate: impl Fn(&Command) -> bool) -> bool {
        self.queue.iter().any(|(command, _)| predicate(command))
    }

    /// Returns whether the queue has a session command.
    pub(super) fn needs_session(&self) -> bool {
        self.has(|command| matches!(command.route, Route::Session(_)))
    }

    /// Makes `EXEC` abort, because a command could not be queued.
    pub(super) fn abort(&mut self) {
        if self.open {
            self.is_aborted = true;
            self.queue = Vec::new();
        }
    }

    /// Accounts for a command or a watched key, unless that exceeds `limit` or [`TRANSACTION_BYTES_MAX`].
    fn grow(&mut self, bytes: usize, limit: usize) -> Result<(), Error> {
        let bytes = self.bytes.saturating_add(bytes + ENTRY_BYTES);
        let bytes_max = limit.min(TRANSACTION_BYTES_MAX);
        if bytes > bytes_max {
            // `quorate import` of every released version matches the words "too large together": keep them.
            let why =
                if limit == bytes_max { "client-query-buffer-limit" } else { "the log entry size limit" };
            return Err(Error::text(format!(
                "ERR The transaction's commands and watched keys are too large together: {why} allows {bytes_max} bytes"
            )));
        }
        self.bytes = bytes;
        Ok(())
    }
}

impl<B: Backend> Session<B> {
    pub(super) fn multi(&mut self) -> Result<(), Error> {
        if self.multi.open {
            return Err(Error::text(NESTED));
        }
        self.multi.open = true;
        self.publish_queue_size();
        self.reply.ok();
        Ok(())
    }

    pub(super) fn discard_on_request(&mut self) -> Result<(), Error> {
        if !self.multi.open {
            return Err(Error::text(DISCARD_WITHOUT));
        }
        self.discard();
        self.reply.ok();
        Ok(())
    }

    /// Clears the queue and the watched keys.
    pub(super) fn discard(&mut self) {
        self.multi = Multi::default();
        self.publish_queue_size();
    }

    pub(super) fn unwatch(&mut self) -> Result<(), Error> {
        // Within `EXEC`, the watched keys have already been checked.
        if !self.multi.running {
            self.multi.watched.clear();
            self.multi.bytes = 0;
            self.publish_queue_size();
        }
        self.reply.ok();
        Ok(())
    }

    pub(super) async fn watch(&mut self, args: Args<'_>) -> Result<(), Failed> {
        if self.multi.open {
            return Err(Error::text(WATCH_INSIDE).into());
        }
        let now = self.backend.confirm_read(self.read_mode).await?;
        // A key that has already expired is watched as missing, so its removal does not count as a change.
        if self.needs_timestamp(|state, by| args.from(1).iter().any(|key| is_due(state, self.db, key, by))) {
            self.backend.commit_tick().await;
        }
        let limit = self.tunables.request_bytes_max;
        let Session { backend, multi, db, lock_wait, .. } = self;
        let locking = Instant::now();
        let result = backend.with_state(|state| {
            *lock_wait = locking.elapsed();
            for key in args.from(1) {
                let db_key = (*db, Bytes::copy_from_slice(key));
                // A key that is watched already keeps its older version.
                if !multi.watched.contains_key(&db_key) {
                    multi.grow(key.len(), limit)?;
                    let version = state.keyspace.db(*db).key_version(key, now.max(state.clock));
                    multi.watched.insert(db_key, version);
                }
            }
            Ok(())
        });
        self.publish_queue_size();
        result.map(|()| self.reply.ok())
    }

    /// Queues a command of an open transaction.
    pub(super) fn queue(&mut self, command: &'static Command, request: &Request, silent: bool) {
        if !self.multi.is_aborted {
            let bytes = request.args().map(|arg| arg.len() + size_of::<u32>()).sum();
            let fits = self.backend.context().memory.fits_log(self.multi.bytes + bytes);
            let grown = if fits {
                self.multi.grow(bytes, self.tunables.request_bytes_max)
            } else {
                Err(Error::MemoryCeiling)
            };
            if let Err(error) = grown {
                let args: Vec<&[u8]> = request.args().collect();
                return self.reject(Args::new(&args), &error, silent);
            }
            // Copy the request, so that the queue does not pin the input buffer.
            self.multi.queue.push((command, Request::from_args(request.args())));
            self.publish_queue_size();
        }
        self.write_reply(silent, |reply| reply.simple("QUEUED"));
    }

    /// Runs the transaction, or adds it to the pending requests.
    pub(super) async fn exec(&mut self, command: &'static Command, request: Request, style: Style) -> Step {
        let error = match (self.multi.open, self.multi.is_aborted) {
            (false, _) => Some(EXEC_WITHOUT),
            (true, true) => Some(ABORTED),
            (true, false) => None,
        };
        if let Some(text) = error {
            let context = self.backend.context();
            context.count_error(&self.client, command, text.as_bytes());
            context.stats.called(context.stats.index(command), Duration::ZERO, true);
            if self.multi.open {
                self.discard();
            }
            self.write_reply(style.silent, |reply| reply.error(text));
            return Step::Taken;
        }
        drop(request);
        let multi = std::mem::take(&mut self.multi);
        self.publish_queue_size();
        let (transaction, parts) = self.split_queue(command, multi, style);
        self.push_tracking_slots(transaction.commands.iter().map(|queued| (queued.command, &queued.request)));
        if transaction.commands.len() < parts.len() {
            return self.execute_alone(transaction, parts).await.into();
        }
        if transaction.writes() {
            self.pending_writes = true;
            self.pending_settings |= transaction.changes_settings();
        } else {
            self.pending_reads += transaction.commands.len();
        }
        self.pending_bytes += transaction.bytes();
        self.pending.push(Slot::Transaction(Box::new(transaction)));
        Step::Taken
    }

    /// Splits the queue into a transaction of its data commands, and the order of all replies.
    fn split_queue(&self, command: &'static Command, multi: Multi, style: Style) -> (Transaction, Vec<Part>) {
        let stats = &self.backend.context().stats;
        let (mut db, mut protocol) = (self.db, style.protocol);
        let elements = multi.queue.len();
        let (mut commands, mut parts) = (Vec::new(), Vec::new());
        let mut asks_user = false;
        for (command, request) in multi.queue {
            if self.restricted {
                let args: Vec<&[u8]> = request.args().collect();
                // Permissions may have changed since the command was queued.
                if let Err(error) = self.check_queued(command, Args::new(&args)) {
                    parts.push(Part::Denied(command, error));
                    continue;
                }
            }
            asks_user |= command.asks_user;
            match command.route {
                Route::Session(kind) => {
                    if kind == SessionCommand::Immediate(ImmediateCommand::Select) {
                        let number = parse_i64(request.arg(1));
                        // Decided here: the transaction itself may raise `databases` before `SELECT` is answered.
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
        let watched = multi.watched.into_iter().map(|((db, key), version)| Watched { db, key, version });
        let caller = asks_user.then(|| self.caller_of_transaction()).flatten();
        (Transaction { command, watched: watched.collect(), commands, elements, style, caller }, parts)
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
        let start = self.reply.len();
        let flow = match replies::elements(&replies) {
            Some(elements) => {
                self.reply.raw(&replies[..replies.len() - elements.len()]);
                self.merge_replies(parts, elements).await
            }
            None => {
                self.reply.raw(&replies);
                Flow::Continue
            }
        };
        if style.silent {
            self.reply.truncate(start);
        }
        flow
    }

    /// Runs the session commands, and merges their replies with those of the data commands.
    async fn merge_replies(&mut self, parts: Vec<Part>, mut replies: &[u8]) -> Flow {
        let mut flow = Flow::Continue;
        self.multi.running = true;
        for part in parts {
            match part {
                Part::Data => {
                    let (reply, rest) = replies::split_first(replies).unwrap_or_default();
                    replies = rest;
                    self.reply.raw(reply);
                }
                Part::Denied(command, error) => {
                    let (context, text) = (self.backend.context(), error.to_string());
                    context.stats.rejected(command);
                    context.count_error(&self.client, command, text.as_bytes());
                    self.reply.error(&text);
                }
                Part::Session { kind, stats, request } => {
                    let start = self.reply.len();
                    let done = self.session_command(kind, stats, &request, false).await;
                    // Subscriptions are confirmed within the transaction's reply, not after it.
                    if done == Flow::Close || self.log_subscriptions().await == Flow::Close {
                        flow = Flow::Close;
                    }
                    // A command that turns replies off still needs an element in this reply.
                    if self.reply.len() == start {
                        self.reply.ok();
                    }
                }
            }
        }
        self.multi.running = false;
        flow
    }

    /// Runs the transaction's data commands and returns their reply.
    async fn run_data_commands(&mut self, transaction: Transaction) -> Result<Bytes, Failure> {
        // Only the transaction's tracking slots can be pending.
        let mut group = std::mem::take(&mut self.pending);
        group.push(Slot::Transaction(Box::new(transaction)));
        if group.iter().any(Slot::is_logged) {
            return self.backend.write(RequestGroup::of(self.client.handle(), group)).await;
        }
        let is_data_read = group.iter().any(needs_read_index);
        let now = if is_data_read { self.backend.confirm_read(self.read_mode).await? } else { Millis(0) };
        if is_data_read && self.needs_timestamp(|state, by| any_reads_due_key(&group, state, by)) {
            self.backend.commit_tick().await;
        }
        let Session { backend, client, seed, reply, .. } = self;
        let mut reply = Reply::new(reply.protocol());
        let call = CallContext::new(backend.context(), Some(client.handle()));
        let shown = backend.time();
        backend.with_state(|state| {
            let mut reading = ReadContext { state, now: now.max(state.clock), shown, seed, asked: &call };
            group.iter_mut().for_each(|slot| reading.run_slot(slot, &mut reply));
        });
        Ok(reply.take())
    }

    /// Publishes the size of the transaction for `CLIENT LIST`.
    fn publish_queue_size(&self) {
        let Multi { open, queue, watched, bytes, .. } = &self.multi;
        let queued = if *open { signed(queue.len()) } else { -1 };
        self.client.queued.store(queued, Relaxed);
        self.client.watched_keys.store(watched.len(), Relaxed);
        self.client.queued_bytes.store(*bytes, Relaxed);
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
