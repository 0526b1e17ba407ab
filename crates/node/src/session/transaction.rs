//! `MULTI EXEC DISCARD WATCH UNWATCH`: what a connection remembers until it runs a transaction.
//!
//! ```text
//! WATCH ─► versions of keys ─┐
//! MULTI ─► queue ────────────┴─ EXEC ─┬─ data alone ─────► a slot among the pending
//!                                     └─ others as well ─► alone: data first, then the session's own commands
//! ```
//!
//! For: the queue, the watched keys, and the reply of `EXEC` where the session itself answers a part of it.
//! Leaves to others: whether the watched keys have changed, and running what is about data
//! ([`crate::requests::transaction`]).
//!
//! Invariants:
//! - Nothing of a queue takes effect before `EXEC`; a refused or discarded queue never does. `EXEC`, `DISCARD`,
//!   `RESET` and the end of the connection forget queue and watched keys.
//! - Commands of the session (`PING`, `CLIENT SETNAME`, `INFO` …) run after those about data, if these ran; `SELECT`
//!   and `HELLO` hold for what is queued behind them all the same.
//! - What is remembered is bounded by `client-query-buffer-limit`, as in Redis, and by [`TRANSACTION_BYTES_MAX`].

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use quorate_commands::{Args, Command, Error, ImmediateCommand, Route, SessionCommand};
use quorate_keyspace::{DbIndex, Millis, Version};
use quorate_resp::{Protocol, Reply, Request, parse_i64};

use super::backend::Backend;
use super::call_stats::CallContext;
use super::execute::{GROUP_BYTES_MAX, Step, needs_read_index};
use super::expiry_check::{any_reads_due_key, is_due};
use super::stats::StatsIndex;
use super::{Flow, Session, replies};
use crate::requests::batcher::MESSAGE_BYTES_MAX;
use crate::requests::group::{Failure, Queued, RequestGroup, Slot, Style, Transaction, Watched};
use crate::state::reading::ReadContext;

/// Bytes of commands and watched keys that one transaction may hold, whatever `client-query-buffer-limit` says. It is
/// one entry of the log: one that is much larger keeps nodes, their links and their disks busy for so long that it
/// costs the leader its leadership.
pub const TRANSACTION_BYTES_MAX: usize = 256 * 1024 * 1024;
const _: () = assert!(TRANSACTION_BYTES_MAX + 2 * GROUP_BYTES_MAX <= MESSAGE_BYTES_MAX);

/// What a queued command or a watched key takes beyond its own bytes.
const ENTRY_BYTES: usize = 64;

const NESTED: &str = "ERR MULTI calls can not be nested";
const WATCH_INSIDE: &str = "ERR WATCH inside MULTI is not allowed";
const EXEC_WITHOUT: &str = "ERR EXEC without MULTI";
const DISCARD_WITHOUT: &str = "ERR DISCARD without MULTI";
const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";

/// What a connection remembers for its next `EXEC`.
#[derive(Debug, Default)]
pub(super) struct Multi {
    open: bool,
    /// A command could not be queued: `EXEC` runs nothing.
    is_aborted: bool,
    queue: Vec<(&'static Command, Request)>,
    watched: BTreeMap<(DbIndex, Bytes), Version>,
    bytes: usize,
    /// The session answers its own part of a transaction.
    running: bool,
}

/// A command of a transaction that the session answers itself, or a gap for the next reply about data.
enum Part {
    Session {
        kind: SessionCommand,
        stats: StatsIndex,
        request: Request,
    },
    Data,
    /// Its user may not run it any more, or it selects a database that does not exist.
    Denied(&'static Command, Error),
}

impl Multi {
    /// Whether commands are queued now.
    pub(super) fn is_open(&self) -> bool {
        self.open
    }

    /// Whether a transaction is being answered: its commands must not wait.
    pub(super) fn is_running(&self) -> bool {
        self.running
    }

    /// The commands that are queued.
    pub(super) fn queued(&self) -> impl Iterator<Item = (&'static Command, &Request)> {
        self.queue.iter().map(|(command, request)| (*command, request))
    }

    /// Whether any queued command is such a one.
    pub(super) fn has(&self, predicate: impl Fn(&Command) -> bool) -> bool {
        self.queue.iter().any(|(command, _)| predicate(command))
    }

    /// Whether the session itself has to answer a part of the queue.
    pub(super) fn needs_session(&self) -> bool {
        self.has(|command| matches!(command.route, Route::Session(_)))
    }

    /// A command could not be queued.
    pub(super) fn abort(&mut self) {
        if self.open {
            self.is_aborted = true;
            self.queue = Vec::new();
        }
    }

    /// Counts a command or a watched key.
    ///
    /// # Errors
    /// It is too much: `limit` is the setting that says so, if it is below what nodes can send each other.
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

    /// Forgets the queue and the watched keys.
    pub(super) fn discard(&mut self) {
        self.multi = Multi::default();
        self.publish_queue_size();
    }

    pub(super) fn unwatch(&mut self) -> Result<(), Error> {
        // Within a transaction it would come too late to change anything.
        if !self.multi.running {
            self.multi.watched.clear();
            self.multi.bytes = 0;
            self.publish_queue_size();
        }
        self.reply.ok();
        Ok(())
    }

    pub(super) async fn watch(&mut self, args: Args<'_>) -> Result<(), Error> {
        if self.multi.open {
            return Err(Error::text(WATCH_INSIDE));
        }
        let now = match self.backend.barrier(self.read_mode).await {
            Ok(now) => now,
            Err(Failure::Refused(text)) => return Err(Error::text(text)),
            Err(Failure::Unknown) => return Err(Error::text("CLUSTERDOWN The cluster is down")),
        };
        // What has expired by now is watched as missing, and its removal is no change.
        if self.needs_timestamp(|state, by| args.from(1).iter().any(|key| is_due(state, self.db, key, by))) {
            self.backend.stamp().await;
        }
        let limit = self.tunables.request_bytes_max;
        let Session { backend, multi, db, .. } = self;
        let result = backend.with_state(|state| {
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
            let fits = self.backend.front().memory.fits_log(self.multi.bytes + bytes);
            let grown = if fits {
                self.multi.grow(bytes, self.tunables.request_bytes_max)
            } else {
                Err(Error::MemoryCeiling)
            };
            if let Err(error) = grown {
                let args: Vec<&[u8]> = request.args().collect();
                return self.reject(Args::new(&args), &error, silent);
            }
            // A copy: what is kept must not hold the buffer that it came in.
            self.multi.queue.push((command, Request::from_args(request.args())));
            self.publish_queue_size();
        }
        self.write_reply(silent, |reply| reply.simple("QUEUED"));
    }

    /// Runs the queue, or has it run with what is pending.
    pub(super) async fn exec(&mut self, command: &'static Command, request: Request, style: Style) -> Step {
        let error = match (self.multi.open, self.multi.is_aborted) {
            (false, _) => Some(EXEC_WITHOUT),
            (true, true) => Some(ABORTED),
            (true, false) => None,
        };
        if let Some(text) = error {
            let front = self.backend.front();
            front.stats.error(text.as_bytes());
            front.stats.called(front.stats.index(command), Duration::ZERO, true);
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
            return match self.execute_alone(transaction, parts).await {
                Flow::Close => Step::Close,
                Flow::Continue | Flow::More => Step::Taken,
            };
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

    /// The part of a queue that is about data, and the order of all.
    fn split_queue(&self, command: &'static Command, multi: Multi, style: Style) -> (Transaction, Vec<Part>) {
        let stats = &self.backend.front().stats;
        let (mut db, mut protocol) = (self.db, style.protocol);
        let elements = multi.queue.len();
        let (mut commands, mut parts) = (Vec::new(), Vec::new());
        let mut asks_user = false;
        for (command, request) in multi.queue {
            if self.restricted {
                let args: Vec<&[u8]> = request.args().collect();
                // What the user may do can have changed since it was queued.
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

    /// Runs a transaction that the session answers a part of; nothing is pending.
    async fn execute_alone(&mut self, transaction: Transaction, parts: Vec<Part>) -> Flow {
        let style = transaction.style;
        let (exec, settings) = (transaction.command, transaction.changes_settings());
        // The data's replies are wanted even if the client is not: they tell whether the rest is to run.
        let with_reply = Style { silent: false, ..style };
        let result = self.run_data_commands(Transaction { style: with_reply, ..transaction }).await;
        if settings {
            self.reload_settings(|_| ());
        }
        let replies = match result {
            Ok(replies) => replies,
            Err(Failure::Unknown) => return Flow::Close,
            Err(Failure::Refused(text)) => {
                let stats = &self.backend.front().stats;
                stats.rejected(exec);
                stats.error(text.as_bytes());
                self.write_reply(style.silent, |reply| reply.error(&text));
                return Flow::Continue;
            }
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

    /// Writes the elements of a transaction's reply, those of the session's own commands in their places.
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
                    let (stats, text) = (&self.backend.front().stats, error.to_string());
                    stats.rejected(command);
                    stats.error(text.as_bytes());
                    self.reply.error(&text);
                }
                Part::Session { kind, stats, request } => {
                    let start = self.reply.len();
                    let done = self.session_command(kind, stats, &request, false).await;
                    // What it is subscribed to is answered here, and not behind the transaction.
                    if done == Flow::Close || self.log_subscriptions(false).await == Flow::Close {
                        flow = Flow::Close;
                    }
                    // What turns replies off still has its place in the reply that is being written.
                    if self.reply.len() == start {
                        self.reply.ok();
                    }
                }
            }
        }
        self.multi.running = false;
        flow
    }

    /// Runs the part of a transaction that is about data; its reply.
    async fn run_data_commands(&mut self, transaction: Transaction) -> Result<Bytes, Failure> {
        // What it has to remember, if anything: nothing else is pending.
        let mut group = std::mem::take(&mut self.pending);
        group.push(Slot::Transaction(Box::new(transaction)));
        if group.iter().any(Slot::is_logged) {
            return self.backend.write(RequestGroup::of(self.client.handle(), group)).await;
        }
        let is_data_read = group.iter().any(needs_read_index);
        let now = if is_data_read { self.backend.barrier(self.read_mode).await? } else { Millis(0) };
        if is_data_read && self.needs_timestamp(|state, by| any_reads_due_key(&group, state, by)) {
            self.backend.stamp().await;
        }
        let Session { backend, client, seed, reply, .. } = self;
        let mut reply = Reply::new(reply.protocol());
        let call = CallContext::new(backend.front(), Some(client.handle()));
        let shown = backend.time();
        backend.with_state(|state| {
            let mut reading = ReadContext { state, now: now.max(state.clock), shown, seed, asked: &call };
            group.iter_mut().for_each(|slot| reading.run_slot(slot, &mut reply));
        });
        Ok(reply.take())
    }

    /// Shows others how much is queued.
    fn publish_queue_size(&self) {
        let Multi { open, queue, watched, bytes, .. } = &self.multi;
        let queued = if *open { i64::try_from(queue.len()).unwrap_or(i64::MAX) } else { -1 };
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
