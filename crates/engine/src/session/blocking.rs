//! The session's side of blocking commands, and `CLIENT UNBLOCK`.
//!
//! `BLPOP` and similar commands block in the replicated state, in one cluster-wide order. `XREAD BLOCK` blocks only on
//! this node. The registry that wakes blocked clients is in [`crate::clients::blocked`].
//!
//! Invariants:
//! - A blocking request runs alone, after the replies to all earlier requests have been taken.
//! - A session that is dropped while blocked cancels its request in the log. [`super::deliveries`] puts back an
//!   element that was popped for it.
//! - A blocked client receives pushes at once. Pushes from log positions before its wake-up precede its reply.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::OptionFuture;
use quorate_commands::{Args, Command, Error, Read, Ticket, UNBLOCKED, Unblock};
use quorate_keyspace::Millis;
use quorate_resp::{Protocol, Request};
use tokio::sync::oneshot;

use super::backend::Backend;
use super::call_stats::{CallContext, error_text};
use super::execute::Step;
use super::expiry_check::reads_due_key;
use super::registry::ConnectedClient;
use super::{Flow, Session, remote_clients};
use crate::apply::reading::ReadContext;
use crate::clients::blocked::Blocked;
use crate::clients::outage::Outage;
use crate::requests::batcher::STOPPING;
use crate::requests::group::{BlockedClientHandle, Failure, Slot, Style, Wake};

/// Longer timeouts are treated as infinite.
pub(super) const BLOCK_TIMEOUT_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);
const OUTAGE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns whether a request may block. Stream reads do so only with the `BLOCK` option.
pub(super) fn may_block(command: &Command, request: &Request) -> bool {
    command.waits.is_possible() && {
        let args: Vec<&[u8]> = request.args().collect();
        command.waits.applies_to(Args::new(&args))
    }
}

/// Covers a replicated blocking request from before its submission to its end. Dropping it cancels the request.
struct ReplicatedBlockGuard<B: Backend> {
    backend: Arc<B>,
    client: Arc<ConnectedClient>,
    wake: Option<oneshot::Receiver<Wake>>,
}

impl<B: Backend> Drop for ReplicatedBlockGuard<B> {
    fn drop(&mut self) {
        // Close the channel before reading the ticket. The apply task uses the opposite order.
        self.wake = None;
        if let Some(ticket) = self.client.blocking.take_waiter() {
            self.backend.abandon(ticket);
        }
        if let Some(delivery) = self.client.blocking.take_served() {
            self.backend.settle(delivery, false);
        }
    }
}

/// Covers a request that is blocked only on this node.
pub(super) struct LocalBlockGuard<'a> {
    client: &'a ConnectedClient,
    unblocked: oneshot::Receiver<Unblock>,
}

impl<'a> LocalBlockGuard<'a> {
    pub(super) fn new(client: &'a ConnectedClient) -> LocalBlockGuard<'a> {
        let unblocked = client.blocking.accept_unblock();
        client.begin_blocking(Blocked::Locally);
        LocalBlockGuard { client, unblocked }
    }

    /// Resolves on `CLIENT UNBLOCK`.
    pub(super) async fn unblocked(&mut self) -> Unblock {
        match (&mut self.unblocked).await {
            Ok(how) => how,
            // Unreachable: the registry holds the sender as long as this guard lives.
            Err(_) => std::future::pending().await,
        }
    }

    /// Stops accepting `CLIENT UNBLOCK`. Returns an unblock that has just won the race: its caller got the reply 1.
    pub(super) async fn finish(&mut self) -> Option<Unblock> {
        if self.client.blocking.stop_accepting_unblock() {
            return None;
        }
        (&mut self.unblocked).await.ok()
    }
}

impl Drop for LocalBlockGuard<'_> {
    fn drop(&mut self) {
        self.client.end_blocking();
        self.client.blocking.stop_accepting_unblock();
    }
}

impl<B: Backend> Session<B> {
    /// Executes a request that may block in the replicated state.
    pub(super) async fn execute_blocking_write(
        &mut self,
        command: &'static Command,
        request: Request,
        style: Style,
    ) -> Step {
        let (mut deadline, mut has_waited) = (None, false);
        let reply = loop {
            let (wake, woken) = oneshot::channel();
            let client = self.client.handle();
            let mut guard = ReplicatedBlockGuard {
                backend: Arc::clone(&self.backend),
                client: Arc::clone(&client),
                wake: Some(woken),
            };
            let slot = Slot::Wait {
                db: self.db,
                command,
                request: request.clone(),
                style,
                handle: BlockedClientHandle { deadline, client, wake },
            };
            let output = match self.backend.write(self.group(vec![slot])).await {
                Ok(reply) if !reply.is_empty() => reply,
                Ok(_) => {
                    has_waited = true;
                    match self.wait_for_wake(&mut guard, command, &request).await {
                        Some(Wake::Reply { reply, is_marked }) => {
                            if is_marked {
                                self.take_pushes_before_reply();
                            }
                            self.count_blocked_call(command, &request, &reply);
                            reply
                        }
                        // The client wants no reply, so the outcome does not matter.
                        None if style.silent => Bytes::new(),
                        Some(Wake::Lost { deadline: until }) => {
                            deadline = Some(until);
                            continue;
                        }
                        Some(Wake::Dismissed) if self.login.is_direct_caller() => {
                            format!("-{STOPPING}\r\n").into()
                        }
                        Some(Wake::Dismissed | Wake::Unknown) | None => return Step::Close,
                    }
                }
                Err(failure) => return self.fail_request(command, style, failure).into(),
            };
            if self.withholds_delivery(command) {
                return Step::Close;
            }
            // Its element was popped at a later position than the one that has judged it. The guard puts that back.
            if has_waited && self.client.blocking.is_served() {
                match self.recheck_permission(command, &request) {
                    // Its login has ended.
                    _ if self.client.is_push_queue_closed() => return Step::Close,
                    Some(_) if style.silent => break Bytes::new(),
                    Some(denied) => break format!("-{denied}\r\n").into(),
                    None => {}
                }
            }
            match self.deliveries.claim(&self.backend, &self.client).await {
                Ok(()) => break output,
                // The client has been blocked for seconds, and may have disconnected meanwhile.
                Err(until) => (deadline, has_waited) = (Some(until), true),
            }
        };
        self.client.blocking.note_reply(has_waited);
        self.output.reply.raw(&reply);
        Step::Taken
    }

    /// Returns whether an element that was popped for the client goes back instead. A stopping node has closed the
    /// worker's other connections, and Celery, for one, then discards the job. With at-most-once delivery, the element
    /// would be lost if the node stopped before its return had committed. A stream's entries cannot always be returned.
    fn withholds_delivery(&self, command: &Command) -> bool {
        self.backend.is_stopping()
            && command.name != "xreadgroup"
            && self.client.blocking.is_served()
            && !self.login.is_direct_caller()
            && !self.tunables.settings().delivers_at_most_once()
    }

    /// Counts a request that was blocked, with zero execution time. One that did not block is counted at apply.
    fn count_blocked_call(&self, command: &'static Command, request: &Request, reply: &[u8]) {
        let call = CallContext::new(self.backend.context(), Some(self.client.handle()));
        call.count(command, Duration::ZERO, reply);
        let args: Vec<&[u8]> = request.args().collect();
        call.context.record_if_slow(&self.client, command, Duration::ZERO, &args);
    }

    /// Waits until the blocked client is woken. Returns `None` if no wake-up will come.
    async fn wait_for_wake(
        &mut self,
        guard: &mut ReplicatedBlockGuard<B>,
        command: &'static Command,
        request: &Request,
    ) -> Option<Wake> {
        let woken = guard.wake.as_mut()?;
        match woken.try_recv() {
            Ok(wake) => return Some(wake),
            Err(oneshot::error::TryRecvError::Closed) => return None,
            Err(oneshot::error::TryRecvError::Empty) => {}
        }
        if self.client.input_ended.load(Relaxed) {
            return Some(Wake::Unknown);
        }
        let client = self.client.handle();
        client.begin_blocking(Blocked::InLog);
        let mut denied = None;
        // An outage disconnects every other client. Boxed, so that it does not enlarge their tasks.
        let ticket = client.blocking.waiter().filter(|_| self.login.is_direct_caller());
        let mut overdue =
            OptionFuture::from(ticket.map(|ticket| Box::pin(overdue(self.backend.clone(), ticket))));
        let wake = loop {
            tokio::select! {
                biased;
                wake = &mut *woken => break wake.ok(),
                _ = &mut overdue, if ticket.is_some() => break None,
                () = client.permissions_changed.notified(), if denied.is_none() => {}
            }
            denied = self.recheck_permission(command, request);
            if denied.is_some()
                && let Some(ticket) = client.blocking.waiter()
            {
                let (how, style) = (Unblock::Error, self.style(false));
                let slot = Slot::Unblock { ticket, how, style };
                // If this write fails, the client stays blocked.
                let _ = self.backend.write(vec![slot].into()).await;
            }
        };
        client.end_blocking();
        match (wake, denied) {
            (Some(Wake::Reply { reply, is_marked }), Some(denied)) if error_text(&reply).is_some() => {
                Some(Wake::Reply { reply: format!("-{denied}\r\n").into(), is_marked })
            }
            (wake, _) => wake,
        }
    }

    /// Checks the request against the user's current permissions.
    fn recheck_permission(&mut self, command: &'static Command, request: &Request) -> Option<Error> {
        self.refresh();
        let args: Vec<&[u8]> = request.args().collect();
        self.check_permission(command, Args::new(&args)).err()
    }

    /// Executes a read that blocks until there is data (`XREAD BLOCK`).
    pub(super) async fn execute_blocking_read(
        &mut self,
        command: &'static Command,
        request: &Request,
        style: Style,
    ) -> Step {
        let now = match self.backend.confirm_read(self.read_mode, self.caller()).await {
            Ok(now) => now,
            Err(failure) => return self.fail_request(command, style, failure).into(),
        };
        if self.needs_timestamp(|state, by| reads_due_key(self.db, command, request, state, by)) {
            self.backend.commit_tick().await;
        }
        let start = self.output.reply.len();
        let tracked = self.tracking.keys_to_track(command, request);
        let args: Vec<&[u8]> = request.args().collect();
        let wait = quorate_commands::xread_block(Args::new(&args));
        let keys = wait.as_ref().map_or(&[][..], |wait| &args[wait.keys.clone()]);
        // Register before the first read, so that no change is missed: see `clients::blocked::readers`.
        let reader = self.backend.wait_for(self.db, keys.iter().copied());
        let resolved = self.backend.with_state(|state| {
            let (db, now, seed) = (self.db, now.max(state.clock), self.seed);
            let read = Read { seed, ..Read::new(state, db, now) };
            quorate_commands::resolve_last_ids(&read, Args::new(&args))
        });
        let request = resolved.as_ref().unwrap_or(request);
        let mut earlier_pushes = 0;
        if self.try_read(command, request, style, now, &tracked) == ReadOutcome::Empty
            && let Some(wait) = wait
        {
            if self.client.input_ended.load(Relaxed) {
                return Step::Close;
            }
            let client = self.client.handle();
            let mut guard = LocalBlockGuard::new(&client);
            let timeout = Duration::from_millis(wait.timeout_millis).min(BLOCK_TIMEOUT_MAX);
            let timeout = if timeout.is_zero() { BLOCK_TIMEOUT_MAX } else { timeout };
            let until = tokio::time::Instant::now() + timeout;
            loop {
                let ended = tokio::select! {
                    () = reader.changed() => None,
                    () = tokio::time::sleep_until(until) => guard.finish().await.or(Some(Unblock::Timeout)),
                    how = guard.unblocked() => Some(how),
                    () = client.permissions_changed.notified() => {
                        let Some(denied) = self.recheck_permission(command, request) else { continue };
                        self.output.reply.set_protocol(style.protocol);
                        break self.output.reply.error(&denied.to_string());
                    }
                };
                if ended.is_none() {
                    self.backend.wait_to_read().await;
                }
                if self.backend.is_stopping() {
                    return Step::Close;
                }
                self.output.reply.set_protocol(style.protocol);
                // Pushes applied so far precede the reply, and later ones follow it. So the invalidation of a key that
                // changes after this read arrives after the value.
                earlier_pushes = self.queued_push_count();
                let before = self.output.reply.len();
                let ended = match ended {
                    None => match self.try_read(command, request, style, Millis(0), &tracked) {
                        ReadOutcome::Empty => continue,
                        ReadOutcome::Replied => guard.finish().await,
                    },
                    ended => ended,
                };
                if ended.is_some() {
                    self.output.reply.truncate(before);
                }
                break match ended {
                    None => {}
                    Some(Unblock::Error) => self.output.reply.error(UNBLOCKED),
                    Some(Unblock::Timeout | Unblock::Gone) => self.output.reply.null_array(),
                };
            }
        }
        if style.silent {
            self.output.reply.truncate(start);
        }
        self.insert_pushes(start, earlier_pushes);
        Step::Taken
    }

    /// Runs a read once, and tracks the keys in `tracked`. Discards the reply if it has no data.
    fn try_read(
        &mut self,
        command: &'static Command,
        request: &Request,
        style: Style,
        now: Millis,
        tracked: &[Bytes],
    ) -> ReadOutcome {
        let Session { backend, client, output, seed, db, tunables, login, .. } = self;
        let reply = &mut output.reply;
        let start = reply.len();
        let call = CallContext::new(backend.context(), Some(client.handle()));
        let args: Vec<&[u8]> = request.args().collect();
        let shown = backend.time();
        backend.with_state(|state| {
            if !tracked.is_empty() {
                let (keys_max, limits) = (tunables.tracked_keys_max, &tunables.output_limits);
                call.context.notifications.tracking.remember(client.id, tracked, keys_max, limits);
            }
            reply.set_protocol(style.protocol);
            let identity = login.identity().map(Arc::as_ref);
            let mut reading =
                ReadContext { state, now: now.max(state.clock), shown, seed, calls: &call, identity };
            reading.read_uncounted(*db, command, Args::new(&args), reply);
        });
        let written = &reply.as_bytes()[start..];
        // A key of the wrong type is an error at first. Once the client is blocked, it counts as an empty stream.
        let is_error = error_text(written).is_some();
        let is_empty = matches!(written, b"*-1\r\n" | b"_\r\n") || is_error && now == Millis(0);
        if is_empty {
            reply.truncate(start);
            return ReadOutcome::Empty;
        }
        call.record_call(command, &args, written);
        ReadOutcome::Replied
    }

    /// `CLIENT UNBLOCK id [TIMEOUT|ERROR]`
    pub(super) async fn client_unblock(&mut self, args: Args<'_>) -> Result<Flow, Error> {
        let (id, how) = parse_unblock(args)?;
        let ended = if self.backend.context().clients.remote_node_of(id).is_some() {
            Ok(self.backend.query_other_nodes(Some(id), remote_clients::encode(args.from(0))).await.sum)
        } else {
            unblock(&*self.backend, id, how).await
        };
        match ended {
            Ok(ended) => self.output.reply.integer(ended),
            Err(Failure::Refused(text)) => return Err(Error::text(text)),
            Err(Failure::Unknown) => return Ok(Flow::Close),
        }
        Ok(Flow::Continue)
    }
}

/// Resolves once a waiter's timeout has passed, and an outage has kept the log from reporting that for `hold-max`.
async fn overdue<B: Backend>(backend: Arc<B>, ticket: Ticket) {
    backend.wait_to_read().await;
    let left_ms = backend
        .with_state(|state| Some(state.waiters.get(ticket)?.deadline?.0.saturating_sub(state.clock.0)));
    let Some(left_ms) = left_ms else { return std::future::pending().await };
    tokio::time::sleep(Duration::from_millis(left_ms.max(0).unsigned_abs()).min(BLOCK_TIMEOUT_MAX)).await;
    while !(backend.context().outage.stage() == Outage::Enforced && backend.is_out()) {
        tokio::time::sleep(OUTAGE_POLL_INTERVAL).await;
    }
}

fn parse_unblock(args: Args<'_>) -> Result<(u64, Unblock), Error> {
    if args.len() > 4 {
        return Err(Error::Syntax);
    }
    let how = match args.len() {
        4 if args.is(3, "ERROR") => Unblock::Error,
        4 if !args.is(3, "TIMEOUT") => {
            return Err(Error::text("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"));
        }
        _ => Unblock::Timeout,
    };
    Ok((u64::try_from(args.integer(2)?).unwrap_or(0), how))
}

/// Unblocks a client of this node. Returns 1, or 0 if it was not blocked.
async fn unblock<B: Backend>(backend: &B, id: u64, how: Unblock) -> Result<i64, Failure> {
    let Some(client) = backend.context().clients.get(id) else { return Ok(0) };
    let Some(ticket) = client.blocking.waiter() else {
        return Ok(i64::from(client.blocking.unblock_locally(how)));
    };
    let style = Style { protocol: Protocol::Resp2, silent: false };
    let slot = Slot::Unblock { ticket, how, style };
    let reply = backend.write(vec![slot].into()).await?;
    Ok(i64::from(&reply[..] == b":1\r\n"))
}

/// Runs [`unblock`] on behalf of another node.
pub(super) async fn unblock_for_peer<B: Backend>(backend: &B, args: Args<'_>) -> i64 {
    let Ok((id, how)) = parse_unblock(args) else { return 0 };
    unblock(backend, id, how).await.unwrap_or(0)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReadOutcome {
    Replied,
    Empty,
}
