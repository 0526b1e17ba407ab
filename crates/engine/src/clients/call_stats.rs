//! Per-call bookkeeping: command statistics, the slow log and the latency monitor.
//!
//! For commands called by scripts, it also handles log lines, client-side caching and `MONITOR`.
//!
//! Only the node that received the command counts and logs it, and none of this affects the replicated state. Called by
//! the apply task for writes, and by connection tasks for reads.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_commands::{
    AclDenied, Args, CallOutcome, Command, Denial, Flag, LocalNode, LogLevel, Lookups, Settings, User,
};
use quorate_keyspace::{DbIndex, Millis, Version};

use super::acl_log::Context;
use super::context::ServerContext;
use super::latency;
use super::notifications::monitors::{self, Issuer};
use super::notifications::tracking::{TrackedRead, read_keys};
use super::registry::ConnectedClient;
use super::stats::{StatsIndex, Unsettled};
use crate::metrics::{IncidentKind, Outcomes};

/// Longer log lines of scripts are truncated, as in Redis.
const LINE_BYTES_MAX: usize = 1024;

/// The node-local context in which consecutive requests of one client run.
#[derive(Debug)]
pub(crate) struct CallContext<'a> {
    pub(crate) context: &'a ServerContext,
    /// The caller, if it is connected to this node.
    pub(crate) client: Option<Arc<ConnectedClient>>,
    /// When the previous request ended.
    last_end: Cell<Instant>,
    /// Caches the previous lookup, since consecutive requests usually have the same command.
    cached_index: Cell<Option<(&'static Command, StatsIndex)>>,
    /// Whether the request's error was already counted when its script received it.
    is_error_counted: Cell<bool>,
    /// The cause, if the request was aborted or denied while it ran. A script can handle a denial, and still succeed.
    obstacle: Cell<Option<&'static str>>,
    /// Whether the request's script has written.
    has_script_written: Cell<bool>,
    /// Successful requests, which are added to the node's count at the end.
    successes: Cell<u64>,
    /// Where direct reads are counted.
    unsettled: Option<&'a Unsettled>,
    /// Whether the requests run at their position in the log.
    is_in_log: bool,
    /// Whether they are part of a transaction in the log, which has its own time.
    pub(crate) has_own_time: bool,
    /// In the log, the keys that a tracking client's script has read.
    script_reads: RefCell<Option<Box<TrackedRead>>>,
}

impl Drop for CallContext<'_> {
    fn drop(&mut self) {
        if self.successes.get() > 0 {
            self.context.clients.outcomes.add_successes(self.successes.get());
        }
    }
}

impl<'a> CallContext<'a> {
    pub(crate) fn new(context: &'a ServerContext, client: Option<Arc<ConnectedClient>>) -> CallContext<'a> {
        CallContext::starting(context, client, Instant::now(), None)
    }

    /// Returns the context of direct reads, whose caller times them with [`CallContext::record_timed_call`].
    #[inline]
    pub(crate) fn direct(
        context: &'a ServerContext,
        client: Arc<ConnectedClient>,
        now: Instant,
    ) -> CallContext<'a> {
        CallContext::starting(context, Some(client), now, Some(context.stats.unsettled()))
    }

    #[inline]
    fn starting(
        context: &'a ServerContext,
        client: Option<Arc<ConnectedClient>>,
        now: Instant,
        unsettled: Option<&'a Unsettled>,
    ) -> CallContext<'a> {
        CallContext {
            context,
            client,
            unsettled,
            last_end: Cell::new(now),
            cached_index: Cell::new(None),
            is_error_counted: Cell::new(false),
            obstacle: Cell::new(None),
            has_script_written: Cell::new(false),
            successes: Cell::new(0),
            is_in_log: false,
            has_own_time: false,
            script_reads: RefCell::new(None),
        }
    }

    /// Returns the context of the apply task, which must call [`CallContext::take_script_reads`].
    pub(crate) fn in_log(context: &'a ServerContext) -> CallContext<'a> {
        let mut calls = CallContext::new(context, None);
        calls.is_in_log = true;
        calls
    }

    /// Takes the keys that must be tracked for the scripts since the last call.
    pub(crate) fn take_script_reads(&mut self) -> Option<Box<TrackedRead>> {
        self.script_reads.get_mut().take()
    }

    fn track_script_read(&self, client: &ConnectedClient, keys: Vec<Bytes>) {
        let tunables = self.context.tunables();
        let (keys_max, limits) = (tunables.tracked_keys_max, tunables.output_limits);
        if !self.is_in_log {
            return self.context.notifications.tracking.remember(client.id, &keys, keys_max, &limits);
        }
        let mut reads = self.script_reads.borrow_mut();
        reads
            .get_or_insert_with(|| Box::new(TrackedRead::new(client.id, Vec::new(), keys_max, limits)))
            .extend(keys, client.memory.node.common_bytes_max());
    }

    #[inline]
    pub(crate) fn is_direct(&self) -> bool {
        self.unsettled.is_some()
    }

    /// Returns the counters for the requests' lookups.
    #[inline]
    pub(crate) fn lookups(&self) -> &'a Lookups {
        self.unsettled.map_or(&self.context.stats.lookups, |unsettled| &unsettled.lookups)
    }

    /// Returns when the previous request ended.
    pub(crate) fn last_end(&self) -> Instant {
        self.last_end.get()
    }

    /// Records a request that ran from the end of the previous one until now, in the statistics and the slow log.
    pub(crate) fn record_call(&self, command: &'static Command, args: &[&[u8]], reply: &[u8]) {
        let has_script_written = self.has_script_written.take();
        let Some(client) = &self.client else { return };
        if has_script_written && let Some(error) = error_text(reply) {
            client.partial_scripts.record(error);
        }
        let now = Instant::now();
        let took = now.saturating_duration_since(self.last_end.replace(now));
        self.count(command, took, reply);
        self.context.record_if_slow(client, command, took, args);
    }

    /// Like [`CallContext::record_call`], for a command that is no script.
    #[inline]
    pub(crate) fn record_timed_call(&self, index: StatsIndex, args: &[&[u8]], took: Duration, reply: &[u8]) {
        let command = self.context.stats.command(index);
        self.cached_index.set(Some((command, index)));
        self.count(command, took, reply);
        self.client.iter().for_each(|client| self.context.record_if_slow(client, command, took, args));
    }

    /// Records that the users at a request's position do not let it run.
    #[cold]
    pub(crate) fn record_denial(&self, denial: &Denial, command: &'static Command, args: Args<'_>) {
        let Some(client) = &self.client else { return };
        match denial {
            Denial::NeedsLogin => self.obstacle.set(Some("NOAUTH")),
            // A library reconnects after a close, but would pass the error on.
            Denial::Revoked if !client.is_direct_caller() => {
                client.end_login();
                client.kill();
            }
            Denial::Revoked => self.obstacle.set(Some("NOPERM")),
            Denial::Forbidden(user, denied) => {
                self.log_denial_in(Context::Toplevel, user, *denied, command, args)
            }
        }
    }

    fn log_denial_in(
        &self,
        context: Context,
        user: &User,
        denied: AclDenied,
        command: &'static Command,
        args: Args<'_>,
    ) {
        self.obstacle.set(Some("NOPERM"));
        let client = self.client.as_ref().map(|client| client.line(&self.context.stats).to_string());
        self.context.record_denial(context, user.name(), denied, command, args, client.unwrap_or_default());
    }

    /// Counts a call and its error reply, if any.
    pub(crate) fn count(&self, command: &'static Command, took: Duration, reply: &[u8]) {
        let obstacle = self.obstacle.take();
        let Some(client) = &self.client else { return };
        let stats = &self.context.stats;
        let index = match self.cached_index.get() {
            Some((last, index)) if std::ptr::eq(last, command) => index,
            _ => stats.index(command),
        };
        self.cached_index.set(Some((command, index)));
        let error = error_text(reply);
        if error.is_some() || !self.unsettled.is_some_and(|unsettled| unsettled.try_count(index, took)) {
            stats.called(index, took, error.is_some());
        }
        let is_counted = self.is_error_counted.take();
        let failure =
            error.and_then(|text| obstacle.or_else(|| super::outcomes::execution_failure(command, text)));
        match error.filter(|_| !is_counted) {
            Some(text) if failure.is_some() => stats.error(text),
            Some(text) => stats.ordinary_error(text),
            None => {}
        }
        match failure {
            Some(cause) => self.context.clients.outcomes.record_request(client, cause),
            None => self.successes.set(self.successes.get() + u64::from(client.note_success(command))),
        }
    }
}

/// Returns the text of an error reply, or `None` for other replies.
pub(crate) fn error_text(reply: &[u8]) -> Option<&[u8]> {
    reply.strip_prefix(b"-").map(|text| text.trim_ascii_end())
}

impl ServerContext {
    /// Runs background work, and reports its duration to the latency monitor if it reaches the threshold.
    pub(crate) fn monitor_latency<T>(&self, event: &'static str, run: impl FnOnce() -> T) -> T {
        let Some(threshold) = self.tunables().latency_threshold else { return run() };
        let started = Instant::now();
        let result = run();
        let took = started.elapsed();
        if took >= threshold {
            self.latency_monitor.record(event, took);
        }
        result
    }

    /// Returns whether a request with this latency belongs among the node's slow requests.
    #[inline]
    pub(crate) fn is_slow_request(&self, took: Duration) -> bool {
        self.is_slow(took) && self.tunables().slow.is_some_and(|slow| took >= slow)
    }

    /// Records a request in the latency monitor and the slow log, if it reaches their thresholds.
    #[inline]
    pub(crate) fn record_if_slow(
        &self,
        client: &ConnectedClient,
        command: &Command,
        took: Duration,
        args: &[&[u8]],
    ) {
        if took >= Duration::from_millis(IncidentKind::SLOW_COMMAND_MS) || self.is_slow(took) {
            self.record_slow(client, command, took, args);
        }
    }

    #[cold]
    fn record_slow(&self, client: &ConnectedClient, command: &Command, took: Duration, args: &[&[u8]]) {
        self.clients.incidents.record_call(client, command, took, args);
        if !self.is_slow(took) {
            return;
        }
        let tunables = self.tunables();
        if tunables.latency_threshold.is_some_and(|least| took >= least) {
            self.latency_monitor.record(latency::event_of(command), took);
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

    fn recall_password(&self, stored: &str) -> Option<String> {
        self.context.passwords.recall(stored)
    }

    fn counts_accesses(&self) -> bool {
        !self.client.as_ref().is_some_and(|client| client.no_touch.load(Relaxed))
    }

    fn record_access(&self, db: DbIndex, key: &[u8]) {
        self.context.key_accesses.push(db, key);
    }

    fn forgotten_reads(&self) -> Option<(Version, Millis)> {
        *self.context.key_accesses.forgotten.lock()
    }

    fn report_time(&self, least: i64) -> i64 {
        match self.is_in_log {
            true if self.has_own_time => least,
            // The writes behind it in the same entry must not seem earlier.
            true => self.context.time.next(least),
            false => self.context.time.now(least),
        }
    }

    fn call(&self, command: &'static Command, run: &mut dyn FnMut() -> CallOutcome) {
        let (stats, start) = (&self.context.stats, Instant::now());
        let outcome = run();
        if outcome == CallOutcome::Done && command.is_write() {
            self.has_script_written.set(true);
        }
        match outcome {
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
                self.track_script_read(client, keys);
            }
        }
    }

    fn count_error(&self, text: &[u8]) {
        self.context.stats.error(text);
    }

    fn error_propagated(&self) {
        self.is_error_counted.set(true);
    }

    fn script_aborted(&self) {
        self.obstacle.set(Some(Outcomes::SCRIPT_ABORTED));
        self.context.requests.script_aborts.fetch_add(1, Relaxed);
    }

    fn script_rolled_back(&self) {
        self.has_script_written.set(false);
    }

    fn log_denial(&self, user: &User, denied: AclDenied, command: &'static Command, args: Args<'_>) {
        self.log_denial_in(Context::Lua, user, denied, command, args);
    }

    fn log(&self, level: LogLevel, line: &[u8]) {
        // Escaped, so that a script cannot forge log lines.
        let line = line.get(..LINE_BYTES_MAX).unwrap_or(line).escape_ascii();
        match level {
            LogLevel::Debug => tracing::trace!(target: "script", "{line}"),
            LogLevel::Verbose => tracing::debug!(target: "script", "{line}"),
            LogLevel::Notice => tracing::info!(target: "script", "{line}"),
            LogLevel::Warning => tracing::warn!(target: "script", "{line}"),
        }
    }
}
