//! What commands see of this node while it answers, and what it keeps of a client's request besides its reply.
//!
//! For: counting each request where it runs, with its own time, and noting what took long; the counters of commands that
//! scripts call, the lines that they write to the log, the keys that they read for clients that track, what monitors see
//! of them.
//! Leaves to others: the counters (`stats`), who tracks and who watches (`notifications`), the slow log (`slowlog`).
//! Invariant: only the node whose client asked counts and logs, and nothing of it reaches the state.
//!
//! Called by: the apply task, and connection tasks for what only reads.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_commands::{AclDenied, Args, CallOutcome, Command, Flag, LocalNode, LogLevel, Settings, User};
use quorate_keyspace::DbIndex;

use super::acl_log::Context;
use super::context::ServerContext;
use super::latency;
use super::notifications::monitors::{self, Issuer};
use super::notifications::tracking::read_keys;
use super::registry::ConnectedClient;
use super::stats::StatsIndex;

/// Longest line of a script that is logged, in bytes, as in Redis.
const LINE_BYTES_MAX: usize = 1024;

/// The node as the requests of one client see it, one after the other.
#[derive(Debug)]
pub(crate) struct CallContext<'a> {
    pub(crate) context: &'a ServerContext,
    /// Who asks, if a client of this node does.
    pub(crate) client: Option<Arc<ConnectedClient>>,
    /// When the last request ended.
    last_end: Cell<Instant>,
    /// Most requests are of the same kind as the one before.
    cached_index: Cell<Option<(&'static Command, StatsIndex)>>,
    /// Whether the error that the request is answered with was counted when its script got it.
    is_error_counted: Cell<bool>,
}

impl<'a> CallContext<'a> {
    pub(crate) fn new(context: &'a ServerContext, client: Option<Arc<ConnectedClient>>) -> CallContext<'a> {
        CallContext {
            context,
            client,
            last_end: Cell::new(Instant::now()),
            cached_index: Cell::new(None),
            is_error_counted: Cell::new(false),
        }
    }

    /// When the last request ended.
    pub(crate) fn last_end(&self) -> Instant {
        self.last_end.get()
    }

    /// A request has run since the last one: counts it, and notes it if it took long.
    pub(crate) fn record_call(&self, command: &'static Command, args: &[&[u8]], reply: &[u8]) {
        let Some(client) = &self.client else { return };
        let now = Instant::now();
        let took = now.saturating_duration_since(self.last_end.replace(now));
        self.count(command, took, reply);
        self.context.record_if_slow(client, command, took, args);
    }

    /// Counts a request that ran for so long, and its error if it was answered with one.
    pub(crate) fn count(&self, command: &'static Command, took: Duration, reply: &[u8]) {
        if self.client.is_none() {
            return;
        }
        let stats = &self.context.stats;
        let index = match self.cached_index.get() {
            Some((last, index)) if std::ptr::eq(last, command) => index,
            _ => stats.index(command),
        };
        self.cached_index.set(Some((command, index)));
        let error = error_text(reply);
        stats.called(index, took, error.is_some());
        let is_counted = self.is_error_counted.take();
        if let Some(text) = error.filter(|_| !is_counted) {
            stats.error(text);
        }
    }
}

/// The text of an error reply, or nothing if it is none.
pub(crate) fn error_text(reply: &[u8]) -> Option<&[u8]> {
    reply.strip_prefix(b"-").map(|text| text.trim_ascii_end())
}

impl ServerContext {
    /// Runs a piece of housekeeping; notes a delay where it takes long, and delays are watched.
    pub(crate) fn monitor_latency<T>(&self, event: &'static str, run: impl FnOnce() -> T) -> T {
        let Some(threshold) = self.tunables().delay_min else { return run() };
        let started = Instant::now();
        let result = run();
        let took = started.elapsed();
        if took >= threshold {
            self.delays.record(event, took);
        }
        result
    }

    /// Notes a request that took long to run, where that is to be noted.
    pub(crate) fn record_if_slow(
        &self,
        client: &ConnectedClient,
        command: &Command,
        took: Duration,
        args: &[&[u8]],
    ) {
        if !self.is_slow(took) {
            return;
        }
        let tunables = self.tunables();
        if tunables.delay_min.is_some_and(|least| took >= least) {
            self.delays.record(latency::event_of(command), took);
        }
        let is_slow = tunables.slow.is_some_and(|slow| took >= slow);
        if is_slow && !command.flags.has(Flag::SkipSlowlog) {
            let args = command.hidden.apply(Args::new(args));
            let (addr, name) = (&client.origin.addr, client.name());
            self.slowlog.note(tunables.slow_entries_max, took, args.into_iter(), addr, name);
        }
    }
}

impl LocalNode for CallContext<'_> {
    fn settings(&self) -> &Settings {
        &self.context.node_settings
    }

    fn client_capacity(&self) -> usize {
        self.context.client_capacity()
    }

    fn log_level(&self) -> Option<&'static str> {
        self.context.log().map(|log| log.level())
    }

    fn call(&self, command: &'static Command, run: &mut dyn FnMut() -> CallOutcome) {
        let (stats, start) = (&self.context.stats, Instant::now());
        match run() {
            CallOutcome::Rejected => stats.rejected(command),
            called => stats.called(stats.index(command), start.elapsed(), called == CallOutcome::Failed),
        }
    }

    fn before_call(&self, db: DbIndex, command: &'static Command, args: Args<'_>) {
        let ServerContext { notifications, .. } = self.context;
        if !notifications.monitors.is_empty()
            && monitors::may_show(command)
            && !command.flags.has(Flag::SkipMonitor)
        {
            let line = monitors::line(db, Issuer::Script, command, args.from(0));
            notifications.monitors.feed(&line, &self.context.tunables().output_limits);
        }
        let Some(client) = self.client.as_deref() else { return };
        if client.tracks_script_reads.load(Relaxed) {
            let keys: Vec<Bytes> = read_keys(command, args);
            if !keys.is_empty() {
                let tunables = self.context.tunables();
                notifications.tracking.remember(
                    client.id,
                    &keys,
                    tunables.tracked_keys_max,
                    &tunables.output_limits,
                );
            }
        }
    }

    fn count_error(&self, text: &[u8]) {
        self.context.stats.error(text);
    }

    fn error_propagated(&self) {
        self.is_error_counted.set(true);
    }

    fn log_denial(&self, user: &User, denied: AclDenied, command: &'static Command, args: Args<'_>) {
        let client = self.client.as_ref().map(|client| client.line(&self.context.stats).to_string());
        self.context.record_denial(
            Context::Lua,
            user.name(),
            denied,
            command,
            args,
            client.unwrap_or_default(),
        );
    }

    fn log(&self, level: LogLevel, line: &[u8]) {
        // Escaped: a script must not forge lines.
        let line = line.get(..LINE_BYTES_MAX).unwrap_or(line).escape_ascii();
        match level {
            LogLevel::Debug => tracing::trace!(target: "script", "{line}"),
            LogLevel::Verbose => tracing::debug!(target: "script", "{line}"),
            LogLevel::Notice => tracing::info!(target: "script", "{line}"),
            LogLevel::Warning => tracing::warn!(target: "script", "{line}"),
        }
    }
}
