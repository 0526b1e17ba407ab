//! Delivers the effects of one entry to this node's clients, and runs their request groups alongside the batch.
//!
//! Under the state lock, an effect at most updates a table that must stay consistent with the state: blocked clients,
//! pending deliveries, the replica feed, the sessions' copy of the settings. Whatever wakes a client is buffered until
//! the lock is released, and then leaves in this order:
//!
//! 1. Notifications, so that a woken client finds every push that precedes its reply.
//! 2. The applied index, because a `WAIT` right after a write must wait for this entry.
//! 3. The replies of request groups.
//! 4. The wake-ups of blocked clients.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_commands::{Args, Command, LocalNode, PubsubEvent, State, Ticket};
use quorate_keyspace::Keyspace;
use quorate_mutations::Mutation;
use quorate_raft::NodeId;
use quorate_resp::{Protocol, Reply};
use tokio::sync::oneshot;

use super::applier::Applier;
use super::long_commands::{group_takes_long, run_blocking, run_each};
use super::reading::ReadContext;
use crate::clients::audit;
use crate::clients::blocked::UnblockContext;
use crate::clients::call_stats::CallContext;
use crate::clients::identity::Identity;
use crate::clients::key_access::CatchUp;
use crate::clients::notifications::Notification;
use crate::clients::registry::ConnectedClient;
use crate::clients::request_stats::{GroupSummary, WriteTimes};
use crate::requests::batcher::PendingGroup;
use crate::requests::group::{BlockedClientHandle, Failure, Slot, Style, summarize};
use quorate_machine::log::batch::DecodeError;
use quorate_machine::state::cost::item_takes_long;
use quorate_machine::state::effects::{Audience, Effect, Frontend};
use quorate_machine::state::execution::{Batch, BatchId};

/// This node's clients, during one entry.
pub(super) struct ClientFrontend<'a> {
    node: &'a Applier,
    index: u64,
    audience: Audience,
    /// Whether the entry is a batch of this incarnation.
    is_own: bool,
    /// Whether a request group waits for the reply of the current item.
    is_awaited: bool,
    /// The client of the current request, if that may block.
    handle: Option<(BlockedClientHandle, Style)>,
    calls: CallContext<'a>,
    /// The login of the current group.
    identity: Option<Arc<Identity>>,
    /// Reads have their own seed, because they run only on this node.
    read_seed: u64,
    notifications: Vec<Notification>,
    replies: Vec<(oneshot::Sender<Result<Bytes, Failure>>, Bytes)>,
    /// The size of `replies`.
    reply_bytes: usize,
    wakes: UnblockContext<'a>,
    slowest: Option<SlowestGroup>,
}

/// The group that represents its batch among the slow requests: the one that queued and ran longest.
struct SlowestGroup {
    client: Arc<ConnectedClient>,
    summary: GroupSummary,
    queued: Instant,
    own_time: Duration,
}

impl<'a> ClientFrontend<'a> {
    /// Must be called with the state locked: a tracking client that has read a key is registered by then.
    pub(super) fn new(node: &'a Applier, index: u64) -> Self {
        let audience = Audience {
            subscribers: node.context.notifications.has_listeners(),
            trackers: node.context.notifications.tracking.is_on(),
            replicas: node.context.replicas.has_subscribers(),
        };
        let has_pushes = audience.subscribers || audience.trackers;
        ClientFrontend {
            node,
            index,
            audience,
            is_own: false,
            is_awaited: false,
            handle: None,
            calls: CallContext::in_log(&node.context),
            identity: None,
            read_seed: 0,
            notifications: Vec::new(),
            replies: Vec::new(),
            reply_bytes: 0,
            wakes: UnblockContext::new(&node.blocked, node.batcher.acks(), has_pushes),
            slowest: None,
        }
    }

    /// Delivers the buffered effects, once the state is unlocked.
    pub(super) fn deliver(self, publish_index: impl FnOnce()) {
        self.node.notify(self.notifications);
        publish_index();
        for (client, replies) in self.replies {
            // A closed connection needs no replies.
            let _ = client.send(Ok(replies));
        }
        self.wakes.finish();
    }

    /// Runs a group: its writes from the batch, and the rest in their positions between them.
    fn run_group(&mut self, batch: &mut Batch<'_>, pending: PendingGroup) -> Result<(), DecodeError> {
        let memory = &self.node.context.memory;
        let (summary, began) = (summarize(&pending.group.slots), self.calls.last_end());
        (self.calls.client, self.identity) = (pending.group.client, pending.group.identity);
        let (mut replies, mut discard) = (Reply::new(Protocol::Resp2), Reply::discarding());
        let mut is_whole = true;
        // Replies to the remaining groups of an evicted client would take the memory that its eviction has freed.
        let is_evicted = self.calls.client.as_ref().is_some_and(|client| client.is_evicted());
        for mut slot in pending.group.slots {
            let is_silent = slot.style().is_some_and(|style| style.silent);
            let reply = if is_silent || is_evicted || !is_whole { &mut discard } else { &mut replies };
            if slot.is_logged() {
                let bytes_max = memory.write_reply_bytes_max(batch.state(), reply.len());
                let mut result = Ok(());
                is_whole &=
                    reply.bounded(bytes_max, |reply| result = self.run_write(batch, slot, reply)).is_some();
                result?;
            } else if let Slot::Act(act) = &mut slot {
                self.flush_effects(batch);
                act.0.run(&mut self.notifications, replies.len());
                if Mutation::TrackedEarly.is_on()
                    && let Some(Notification::Read(read)) =
                        self.notifications.pop_if(|last| matches!(last, Notification::Read(_)))
                {
                    self.node.context.notifications.tracking.record(&read);
                }
            } else {
                self.reads(batch.state()).run_slot(&mut slot, reply);
            }
        }
        if self.audience.trackers {
            self.flush_effects(batch);
            self.notifications.push(Notification::Author(None));
        }
        let own_time = (pending.sealed - pending.arrival.since) + (self.calls.last_end() - began);
        let replies = match &self.calls.client {
            Some(client)
                if is_evicted || !is_whole || !client.admit_replies(replies.len(), self.reply_bytes) =>
            {
                None
            }
            Some(client) => Some(client.take_chunk(&mut replies, true)),
            None => is_whole.then(|| replies.take()),
        };
        if let (Some(client), Some(summary)) = (self.calls.client.take(), summary)
            && self.slowest.as_ref().is_none_or(|slowest| slowest.own_time < own_time)
        {
            self.slowest =
                Some(SlowestGroup { client, summary, queued: pending.arrival.since.into_std(), own_time });
        }
        if let Some(replies) = replies {
            self.reply_bytes += replies.len();
            self.replies.push((pending.reply, memory.count_replies(replies)));
        } else if !is_whole {
            // Dropping the sender makes the outcome unknown to the client.
            tracing::warn!(
                "closing a connection: the replies to its writes exceed the memory ceiling; the writes have taken effect"
            );
        }
        Ok(())
    }

    /// Queues the notifications of all requests so far.
    fn flush_effects(&mut self, batch: &mut Batch<'_>) {
        self.notify_script_reads();
        batch.flush(self);
    }

    /// A script may change the keys that it has read, so this precedes every invalidation.
    fn notify_script_reads(&mut self) {
        self.notifications.extend(self.calls.take_script_reads().map(Notification::Read));
    }

    /// Records the latency of a batch of this node whose groups have run.
    fn record_batch(&mut self, sealed: Instant, applying: Instant) {
        let (context, applied) = (&self.node.context, self.calls.last_end());
        context.requests.commit.record(applying - sealed);
        if let Some(SlowestGroup { client, summary, queued, .. }) = self.slowest.take()
            && context.is_slow_request(applied - queued)
        {
            let times = WriteTimes { queued, sealed, applying, applied };
            context.requests.slow_write(&client, summary, self.index, times);
        }
    }

    /// Runs the batch's next item, which was encoded from `slot`.
    fn run_write(&mut self, batch: &mut Batch<'_>, slot: Slot, reply: &mut Reply) -> Result<(), DecodeError> {
        if !batch.peek().is_some_and(|item| slot.encodes_to(item)) {
            return Err(batch.malformed());
        }
        let (start, began) = (reply.len(), self.calls.last_end());
        if let Some(style) = slot.style() {
            reply.set_protocol(style.protocol);
        }
        match slot {
            Slot::Transaction(transaction) => batch.run_next(self, reply, |batch, this, runs, reply| {
                this.calls.has_own_time = true;
                match runs {
                    Err(error) => transaction.write_abort(&error, reply),
                    Ok(runs) => transaction.write_reply(runs, reply, |queued, args, reply| {
                        if queued.command.is_write() {
                            batch.run_queued(this, reply);
                        } else {
                            this.reads(batch.state()).read(queued.db, queued.command, args, reply);
                        }
                    }),
                }
                this.calls.has_own_time = false;
                let took = this.calls.last_end().saturating_duration_since(began);
                this.calls.count(transaction.command, took, &reply.as_bytes()[start..]);
            })?,
            Slot::Write { command, request, .. } => {
                batch.run_next(self, reply, |_, _, _, _| {})?;
                command.restore_passwords(&request, reply, start);
            }
            slot => {
                if let Slot::Wait { handle, style, .. } = slot {
                    self.handle = Some((handle, style));
                }
                batch.run_next(self, reply, |_, _, _, _| {})?;
                self.handle = None;
            }
        }
        Ok(())
    }

    fn reads<'r>(&'r mut self, state: &'r State) -> ReadContext<'r> {
        let (now, seed) = (state.clock, &mut self.read_seed);
        ReadContext { state, now, shown: now, seed, calls: &self.calls, identity: self.identity.as_deref() }
    }

    /// Records a write of this node in the audit trail and, if its client still waits, in the statistics.
    fn record_write(&self, state: &State, command: &'static Command, args: &[&[u8]], reply: &[u8]) {
        if command.changes_settings() {
            // A request that changes the slow log's threshold is measured against the new one.
            if command.parent == Some("config") {
                self.node.context.refresh(state);
            }
            audit::change(self.calls.client.as_deref(), command, args, reply);
        }
        self.calls.record_call(command, args, reply);
    }
}

impl Frontend for ClientFrontend<'_> {
    #[inline]
    fn emit(&mut self, effect: Effect<'_>) {
        let Applier { context, shared, batcher, blocked, reclaimer, divergence, .. } = self.node;
        let me = batcher.origin();
        match effect {
            Effect::Executed { state, command, args, reply } if self.is_own => {
                self.record_write(state, command, args, reply);
            }
            Effect::Blocked(ticket) if self.is_own => blocked.register(ticket, self.handle.take()),
            Effect::Popped(delivery) if self.is_own => {
                self.wakes.served_immediately(delivery, self.handle.take().map(|(handle, _)| handle));
            }
            Effect::PoppedForWaiter(delivery) => self.wakes.delivery_pending(delivery),
            Effect::Unblocked { ticket, waiter, outcome } => {
                // The request's own changes have been emitted, and those that follow are the waiter's.
                self.notifications.extend(self.audience.trackers.then_some(Notification::Author(None)));
                self.notifications.extend(self.wakes.unblocked(ticket, waiter, outcome));
            }
            Effect::KeyReady(db, key) => self.wakes.key_ready(db, key),
            Effect::Published(events, classes) => {
                let Audience { subscribers, replicas, .. } = self.audience;
                self.notifications.extend(events.into_iter().filter_map(|event| match event {
                    PubsubEvent::Message(message) => {
                        (subscribers || replicas).then_some(Notification::Message(message))
                    }
                    PubsubEvent::Event(event) => subscribers.then_some(Notification::Event(event, classes)),
                }));
            }
            Effect::Invalidated(changes) => {
                self.notify_script_reads();
                self.notifications.push(Notification::Changed(changes));
            }
            Effect::Evicted(changes) => {
                self.notify_script_reads();
                self.notifications.push(Notification::Evicted(changes));
            }
            Effect::ReplicaFeed(changes) => context.replicas.record_changes(&changes),
            Effect::SubscriptionCounts(node, state) if node == me.node => {
                self.notifications.push(Notification::logged_counts(state, node));
            }
            Effect::SubscriptionsRemoved(node) if node == me.node => {
                self.notifications.push(Notification::Recount)
            }
            Effect::BatchSkipped(origin) if origin == me => batcher.resend(),
            Effect::Denied { denial, command, args } => self.calls.record_denial(denial, command, args),
            Effect::Settings(state) => {
                batcher.set_level(state.feature_level);
                context.refresh(state);
            }
            Effect::LargeCommand { state, adds_data } => {
                self.node.memory_gate.around_large_command(state, adds_data);
            }
            Effect::Garbage(values) => reclaimer.free(values, &context.memory.garbage),
            Effect::StateCheck(state) => {
                let capture = context.memory.captures.count(1, state.capture());
                divergence.compute(self.index, capture, reclaimer.is_inline());
            }
            Effect::Stats(mut stats) => {
                if stats.evicted.has_more {
                    stats.evicted.has_more = *context.key_accesses.catch_up.borrow() != CatchUp::Reporting;
                }
                if stats.expired_fields > 0 {
                    context.stats.expired_fields.fetch_add(stats.expired_fields, Relaxed);
                }
                shared.record_stats(&stats);
            }
            // These concern another node.
            Effect::Executed { .. }
            | Effect::Blocked(_)
            | Effect::Popped(_)
            | Effect::SubscriptionCounts(..)
            | Effect::SubscriptionsRemoved(_)
            | Effect::BatchSkipped(_) => {}
        }
    }

    fn audience(&self) -> Audience {
        self.audience
    }

    fn drive(&mut self, batch: &mut Batch<'_>) -> Result<(), DecodeError> {
        let (node, BatchId { index, origin, sequence, seed }) = (self.node, batch.id());
        if let Some(observe) = &node.shared.batch_observer {
            observe(index, (origin.node.0, origin.incarnation), sequence);
        }
        if origin == node.batcher.origin() {
            let groups = node.batcher.applied(sequence, batch.remaining());
            let sealed = groups.first().map(|group| group.sealed.into_std());
            // The first request's duration starts here.
            self.calls = CallContext::in_log(&node.context);
            (self.is_own, self.is_awaited, self.read_seed) = (true, true, seed ^ index);
            let applying = self.calls.last_end();
            let takes_long =
                |batch: &Batch<'_>, pending: &PendingGroup| group_takes_long(batch.state(), &pending.group);
            run_each(batch, groups.into_iter(), takes_long, |batch, pending| self.run_group(batch, pending))?;
            self.is_awaited = false;
            if let Some(sealed) = sealed {
                self.record_batch(sealed, applying);
            }
        }
        // The requests of other nodes, and those whose clients have stopped waiting.
        let (items, discard) = (0..batch.remaining(), &mut Reply::discarding());
        let takes_long = |batch: &Batch<'_>, _: &usize| {
            batch.peek().is_some_and(|item| item_takes_long(batch.state(), item))
        };
        run_each(batch, items, takes_long, |batch, _| batch.run_next(self, discard, |_, _, _, _| {}))
    }

    fn local_node(&self) -> Option<&dyn LocalNode> {
        self.is_awaited.then_some(&self.calls as &dyn LocalNode)
    }

    fn waiter_protocol(&self, ticket: Ticket) -> Option<Protocol> {
        self.node.blocked.protocol(ticket)
    }

    fn prepare_keyspace(&self, keyspace: &mut Keyspace) {
        // No capture can begin during the entry.
        let is_captured = self.node.context.memory.captures.get() > 0;
        keyspace.set_copy_gate(is_captured.then(|| self.node.memory_gate.clone() as _));
        self.node.blocked.readers().sync_keys(keyspace);
    }

    fn run_step<R>(takes_long: bool, step: impl FnOnce() -> R) -> R {
        if takes_long { run_blocking(step) } else { step() }
    }

    fn measure<R>(&self, event: &'static str, step: impl FnOnce() -> R) -> R {
        self.node.context.monitor_latency(event, step)
    }

    fn run_long_command<R>(
        &self,
        origin: NodeId,
        command: &'static Command,
        args: Args<'_>,
        run: impl FnOnce() -> R,
    ) -> R {
        let client = self.calls.client.clone();
        let _guard = self.node.context.long_commands.list(command, args, client, Some(origin));
        run()
    }

    fn is_idle(&self) -> bool {
        self.node.batcher.idle()
    }
}
