//! The connection of an in-process client: one session, and the queue of calls that share it.
//!
//! ```text
//! call ─► queue ─┬─► a pipeline of the first calls, which every waiting call polls ─► each call's replies
//!                └─► an exclusive turn, for a blocking command or a `Watch`
//! ```
//!
//! The connection has no task, so a read that need not wait completes on its caller's thread. If no other call is
//! outstanding, such a read skips the queue too.
//!
//! Invariants:
//! - Calls run in the order of their first polls. A read that has failed with a write is repeated, before all queued calls.
//! - Unless it is exclusive, a call that is not being polled delays no other call.
//! - A call behind a queued exclusive call waits at its own gate, so that a turn does not wake the whole queue.
//! - A pipeline is dropped with the last of its calls.
//! - No future is polled or dropped, and no waker is called, under the lock.

use std::collections::VecDeque;
use std::mem::DropGuard;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_engine::Node;
use quorate_engine::session::{Backend, ReadMode, Session};
use quorate_resp::{Request, Value};
use smallvec::SmallVec;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Notify, oneshot};
use tokio::task::coop;
use tokio_util::sync::CancellationToken;

use super::pipelining::{Kind, Shape};
use super::round_trip::{round_trip, unshare};
use super::{ClientError, LockQueues};

pub(super) struct Connection {
    pub(super) node: Arc<Node>,
    /// Shared by all clients of the node.
    pub(super) lock_queues: Arc<LockQueues>,
    /// The read mode of a new session.
    pub(super) read_mode: ReadMode,
    state: Mutex<State>,
    changed: Arc<Signal>,
}

#[derive(Default)]
struct State {
    /// `None` before the first call, and during a turn.
    session: Option<Box<Session<Node>>>,
    /// Whether a [`Turn`] exists.
    is_busy: bool,
    /// Ordered by id. Each has a future in the application, which bounds the queue.
    queue: VecDeque<Queued>,
    next_id: u64,
    /// The running pipeline, except while it is being polled.
    pipeline: Option<BoxFuture<'static, ()>>,
    /// Cancels the latest pipeline that ran on the node's runtime.
    detached: Option<CancellationToken>,
    /// The ids of the running pipeline's calls that have not been dropped, in order.
    awaited: Vec<u64>,
    /// Whether the latest turn has overlapped with other calls.
    is_contended: bool,
}

impl State {
    fn position(&self, id: u64) -> Option<usize> {
        self.queue.binary_search_by_key(&id, |call| call.id).ok()
    }

    /// Removes a queued call, and takes the gates that it has kept closed. Drop both outside the lock.
    fn dequeue(&mut self, position: usize) -> (Queued, Vec<oneshot::Sender<()>>) {
        let call = self.queue.remove(position).expect("the call is queued");
        let mut gates = Vec::new();
        if call.shape.kind == Kind::Exclusive && call.gate.is_none() {
            for next in self.queue.range_mut(position..) {
                gates.extend(next.gate.take());
                if next.shape.kind == Kind::Exclusive {
                    break;
                }
            }
        }
        (call, gates)
    }

    /// Removes a call from the running pipeline, and returns whether it was there.
    fn withdraw(&mut self, id: u64) -> bool {
        self.awaited.binary_search(&id).map(|position| self.awaited.remove(position)).is_ok()
    }
}

struct Queued {
    id: u64,
    shape: Shape,
    requests: Vec<Request>,
    /// Closing it reports an unknown outcome.
    replies: oneshot::Sender<Vec<Value>>,
    /// Present while an exclusive call is queued before this one. Dropping it wakes the call.
    gate: Option<oneshot::Sender<()>>,
}

/// Wakes all waiting calls, because the application may have stopped polling any one of them.
#[derive(Default)]
struct Signal(Notify);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.0.notify_waiters();
    }
}

/// What a waiting call does next.
enum Step {
    /// Check for its replies.
    Check,
    /// Let other tasks queue their next calls, so that they share the next pipeline.
    Yield,
    /// Wait for the signal.
    Wait,
    /// Use the session.
    Own(Turn),
}

/// How the wait of a call has ended.
enum Outcome {
    Replies(Vec<Value>),
    Unknown,
    Own(Turn),
}

impl Connection {
    pub(super) fn new(node: Arc<Node>, lock_queues: Arc<LockQueues>, read_mode: ReadMode) -> Arc<Connection> {
        Arc::new(Connection {
            node,
            lock_queues,
            read_mode,
            state: Mutex::default(),
            changed: Arc::default(),
        })
    }

    /// Returns another connection to the same node. Without a session, it opens a new one at its first call.
    pub(super) fn sibling(&self, session: Option<Session<Node>>) -> Arc<Connection> {
        let connection = Connection::new(self.node.clone(), self.lock_queues.clone(), self.read_mode);
        connection.state.lock().session = session.map(Box::new);
        connection
    }

    /// Returns the reply to a direct read, unless it must be [called](Connection::call).
    #[inline]
    pub(super) fn read_directly(&self, args: &[&[u8]]) -> Option<Value> {
        let mut state = self.state.lock();
        if !state.queue.is_empty() {
            return None;
        }
        let session = state.session.take_if(|session| session.may_read_directly())?;
        state.is_busy = true;
        drop(state);
        // A long read must not block the threads of other calls on the lock.
        let mut session = DropGuard::new(session, |session| {
            let mut state = self.state.lock();
            (state.session, state.is_busy) = (Some(session), false);
            let has_waiters = !state.queue.is_empty();
            drop(state);
            if has_waiters {
                self.changed.0.notify_waiters();
            }
        });
        session.call_directly(args)
    }

    /// Runs one command or one transaction, and returns a reply for each request.
    pub(super) async fn call(self: &Arc<Self>, requests: Vec<Request>) -> Result<Vec<Value>, ClientError> {
        let shape = Shape::of(&requests);
        if shape.kind == Kind::Exclusive {
            return Box::pin(self.turn().await.round_trip(requests.into())).await;
        }
        match self.wait(shape, requests).await {
            Outcome::Replies(replies) => Ok(replies),
            Outcome::Unknown => Err(ClientError::Unknown),
            Outcome::Own(_) => unreachable!("only an exclusive call gets a turn"),
        }
    }

    /// Waits for the exclusive use of the session.
    pub(super) async fn turn(self: &Arc<Self>) -> Turn {
        match self.wait(Shape::EXCLUSIVE, Vec::new()).await {
            Outcome::Own(turn) => turn,
            Outcome::Replies(_) | Outcome::Unknown => unreachable!("an exclusive call joins no pipeline"),
        }
    }

    async fn wait(self: &Arc<Self>, shape: Shape, requests: Vec<Request>) -> Outcome {
        let (sender, mut replies) = oneshot::channel();
        let (id, opened) = {
            let mut state = self.state.lock();
            let id = state.next_id;
            state.next_id += 1;
            state.is_contended |= state.is_busy;
            let is_gated = state
                .queue
                .back()
                .is_some_and(|last| last.shape.kind == Kind::Exclusive || last.gate.is_some());
            let (gate, opened) = is_gated.then(oneshot::channel).unzip();
            state.queue.push_back(Queued { id, shape, requests, replies: sender, gate });
            (id, opened)
        };
        let waiting = DropGuard::new((), |()| self.cancel(id));
        if let Some(opened) = opened {
            let _ = opened.await;
        }
        // A loop of reads that never wait must not starve the application's other tasks.
        coop::consume_budget().await;
        let mut has_yielded = false;
        let outcome = loop {
            let changed = self.changed.0.notified();
            match replies.try_recv() {
                Ok(replies) => break Outcome::Replies(replies),
                Err(TryRecvError::Closed) => break Outcome::Unknown,
                Err(TryRecvError::Empty) => {}
            }
            match self.advance(id, std::mem::take(&mut has_yielded)) {
                Step::Check => {}
                Step::Yield => {
                    tokio::task::yield_now().await;
                    has_yielded = true;
                }
                Step::Wait => changed.await,
                Step::Own(turn) => break Outcome::Own(turn),
            }
        };
        DropGuard::dismiss(waiting);
        outcome
    }

    /// Polls the running pipeline, or starts the next turn, on behalf of the call `id`.
    fn advance(self: &Arc<Self>, id: u64, has_yielded: bool) -> Step {
        let mut state = self.state.lock();
        // A call that has its replies must not poll another pipeline: it would leave, and miss a wake-up during that poll.
        if state.awaited.binary_search(&id).is_err() && state.position(id).is_none() {
            return Step::Check;
        }
        if let Some(pipeline) = state.pipeline.take() {
            drop(state);
            return self.poll(pipeline);
        }
        let Some(first) = state.queue.front().filter(|_| !state.is_busy) else { return Step::Wait };
        let kind = first.shape.kind;
        if kind == Kind::Exclusive {
            if first.id != id {
                return Step::Wait;
            }
            let (dequeued, turn) = (state.dequeue(0), self.begin_turn(&mut state));
            drop(state);
            drop(dequeued);
            return Step::Own(turn);
        }
        if state.is_contended && !has_yielded {
            return Step::Yield;
        }
        let (pipeline, requests) = self.next_pipeline(&mut state);
        let detached =
            (kind == Kind::Detached).then(|| state.detached.insert(CancellationToken::new()).clone());
        drop(state);
        // Tokio's budget belongs to one task, and would make the pipeline wait for that task's thread.
        let running: BoxFuture<'static, ()> = Box::pin(coop::unconstrained(pipeline.run(requests)));
        if let Some(detached) = detached {
            self.node.spawn_detached(detached.run_until_cancelled_owned(running));
            return Step::Wait;
        }
        self.poll(running)
    }

    fn begin_turn(self: &Arc<Self>, state: &mut State) -> Turn {
        state.is_busy = true;
        Turn { connection: Arc::clone(self), session: state.session.take() }
    }

    fn next_pipeline(self: &Arc<Self>, state: &mut State) -> (Pipeline, Vec<Request>) {
        let mut first = state.queue.pop_front().expect("a call is queued");
        let (mut shape, mut requests) = (first.shape, std::mem::take(&mut first.requests));
        let mut calls = SmallVec::inline([first]);
        // A full disk and `CLIENT PAUSE` each stop only some commands.
        if !state.queue.is_empty() && self.node.has_log_space() && !self.node.context().pause.holds(true) {
            let has_local_reads = state.session.as_ref().is_some_and(|session| session.has_local_reads());
            while let Some(mut next) =
                state.queue.pop_front_if(|next| shape.try_add(next.shape, has_local_reads, &self.node))
            {
                if (shape.kind, next.shape.kind) == (Kind::Write, Kind::Read) {
                    requests.extend_from_slice(&next.requests);
                } else {
                    requests.append(&mut next.requests);
                }
                calls.push(next);
            }
        }
        state.awaited.extend(calls.iter().map(|call| call.id));
        state.is_contended = calls.len() > 1 || !state.queue.is_empty();
        (Pipeline { calls, turn: self.begin_turn(state) }, requests)
    }

    fn poll(&self, mut pipeline: BoxFuture<'static, ()>) -> Step {
        let waker = Waker::from(Arc::clone(&self.changed));
        if pipeline.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            let mut state = self.state.lock();
            if !state.awaited.is_empty() {
                state.pipeline = Some(pipeline);
                return Step::Wait;
            }
        }
        Step::Check
    }

    /// Moves a read from the running pipeline to the front of the queue, where it joins no write.
    fn repeat(&self, call: Queued) {
        let mut state = self.state.lock();
        if state.withdraw(call.id) {
            state.queue.push_front(call);
        }
    }

    /// Withdraws a call whose future was dropped.
    fn cancel(&self, id: u64) {
        let mut state = self.state.lock();
        if let Some(position) = state.position(id) {
            let dequeued = state.dequeue(position);
            drop(state);
            drop(dequeued);
            if position == 0 {
                self.changed.0.notify_waiters();
            }
        } else if state.withdraw(id) && state.awaited.is_empty() {
            let abandoned = (state.pipeline.take(), state.detached.take().map(CancellationToken::drop_guard));
            drop(state);
            drop(abandoned);
        }
    }
}

/// Calls that run together.
struct Pipeline {
    /// Only the reads behind a write still have their requests.
    calls: SmallVec<Queued, 1>,
    /// Declared last, because its end wakes the calls.
    turn: Turn,
}

impl Pipeline {
    async fn run(mut self, requests: Vec<Request>) {
        let mut end = requests.len();
        let mut replies = self.turn.known_replies(requests.into()).await;
        let mut rejection = None;
        if self.calls.len() > 1 {
            replies.iter_mut().for_each(unshare);
            rejection = self.last_write_error(&replies, end);
        }
        // A repeated read must not see a later write that has succeeded.
        let mut may_repeat = true;
        while let Some(call) = self.calls.pop() {
            let last_reply = replies.get(end - 1);
            let is_known = last_reply.is_some();
            let has_failed = !is_known || last_reply == rejection.as_ref();
            may_repeat &= has_failed || call.shape.kind != Kind::Write;
            let start = end - call.shape.requests;
            if has_failed && may_repeat && !call.requests.is_empty() {
                self.turn.connection.repeat(call);
            } else if is_known {
                // The call may have been dropped.
                let _ = call.replies.send(if start == 0 {
                    std::mem::take(&mut replies)
                } else {
                    replies.split_off(start)
                });
            }
            replies.truncate(start);
            end = start;
        }
    }

    /// Returns the error of the last write. If the node has rejected its group, the group's reads have the same error.
    fn last_write_error(&self, replies: &[Value], request_count: usize) -> Option<Value> {
        let later_reads = self.calls.iter().rev().take_while(|call| call.shape.kind != Kind::Write);
        let end = request_count - later_reads.map(|call| call.shape.requests).sum::<usize>();
        replies.get(end.checked_sub(1)?).filter(|reply| matches!(reply, Value::Error(_))).cloned()
    }
}

/// The exclusive use of a connection's session, until it is dropped.
pub(super) struct Turn {
    connection: Arc<Connection>,
    session: Option<Box<Session<Node>>>,
}

impl Turn {
    pub(super) fn session(&mut self) -> &mut Session<Node> {
        let Connection { node, read_mode, .. } = &*self.connection;
        self.session.get_or_insert_with(|| {
            Box::new(node.on_own_clock(|| Session::in_process(Arc::clone(node), *read_mode)))
        })
    }

    pub(super) async fn round_trip(
        &mut self,
        requests: VecDeque<Request>,
    ) -> Result<Vec<Value>, ClientError> {
        let count = requests.len();
        let replies = self.known_replies(requests).await;
        if replies.len() == count { Ok(replies) } else { Err(ClientError::Unknown) }
    }

    async fn known_replies(&mut self, requests: VecDeque<Request>) -> Vec<Value> {
        let name = requests.front().and_then(|request| request.get(0));
        let quits = name.is_some_and(|name| name.eq_ignore_ascii_case(b"QUIT"));
        let replies = round_trip(self.session(), requests).await;
        if quits {
            self.session = None;
        }
        replies
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        {
            let mut state = self.connection.state.lock();
            (state.session, state.is_busy) = (self.session.take(), false);
            state.awaited.clear();
        }
        self.connection.changed.0.notify_waiters();
    }
}
