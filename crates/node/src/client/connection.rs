//! The connection of an in-process client: one session, and the queue of calls that share it.
//!
//! ```text
//! call ─► queue ─┬─► a pipeline of the first calls, which every waiting call polls ─► each call's replies
//!                └─► a loan of the session, to a blocking command or a `Watch`; later calls open another
//! ```
//!
//! The connection has no task, so a read that need not wait completes on its caller's thread. If no other call is
//! outstanding, such a read skips the queue too.
//!
//! Invariants:
//! - Calls start in the order of their first polls. A read that has failed with a write is repeated, before all queued calls.
//! - A call that is not being polled delays no other call, and neither does a loan.
//! - The connection's session has the connection's profile.
//! - A pipeline is dropped with the last of its calls.
//! - No future is polled or dropped, and no waker is called, under the lock.

use std::collections::VecDeque;
use std::mem::DropGuard;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_engine::Node;
use quorate_engine::session::{Backend, Profile, Session};
use quorate_resp::{Request, Value};
use smallvec::SmallVec;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Notify, oneshot};
use tokio::task::coop;
use tokio_util::sync::CancellationToken;

use super::LockQueues;
use super::pipelining::{Kind, Shape};
use super::round_trip::{Reply, round_trip, unshare};
use crate::owner::Owner;

pub(super) struct Connection {
    pub(super) node: Arc<Node>,
    /// Shared by all clients of the node.
    pub(super) lock_queues: Arc<LockQueues>,
    state: Mutex<State>,
    changed: Arc<Signal>,
    /// Declared last, so that the session has ended when the node stops.
    pub(super) owner: Owner,
}

struct State {
    profile: Profile,
    /// `None` before the first call, during a turn, and from a loan to the next call.
    session: Option<Box<Session<Node>>>,
    /// Whether a [`Turn`] or a direct read has the session.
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
    outcome: oneshot::Sender<Outcome>,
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
}

/// How the wait of a call has ended.
enum Outcome {
    Replies(Vec<Reply>),
    Loan(Profile, Option<Box<Session<Node>>>),
}

impl Connection {
    /// Returns a connection that opens its session at its first call.
    pub(super) fn new(
        node: Arc<Node>,
        lock_queues: Arc<LockQueues>,
        owner: Owner,
        profile: Profile,
    ) -> Arc<Connection> {
        let state = State {
            profile,
            session: None,
            is_busy: false,
            queue: VecDeque::new(),
            next_id: 0,
            pipeline: None,
            detached: None,
            awaited: Vec::new(),
            is_contended: false,
        };
        Arc::new(Connection { node, lock_queues, state: Mutex::new(state), changed: Arc::default(), owner })
    }

    /// Returns another connection to the same node.
    pub(super) fn sibling(&self, profile: Profile) -> Arc<Connection> {
        Connection::new(self.node.clone(), self.lock_queues.clone(), self.owner.clone(), profile)
    }

    /// Returns the profile after the calls that have their replies.
    pub(super) fn profile(&self) -> Profile {
        self.state.lock().profile.clone()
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

    /// Runs one command or one transaction, and returns a reply for each request. `None` if the outcome is unknown.
    pub(super) async fn call(self: &Arc<Self>, requests: Vec<Request>) -> Option<Vec<Reply>> {
        let shape = Shape::of(&requests);
        if shape.kind == Kind::Borrowing {
            return Box::pin(self.lend().await.round_trip(requests)).await;
        }
        match self.wait(shape, requests).await? {
            Outcome::Replies(replies) => Some(replies),
            Outcome::Loan(..) => unreachable!("only a borrowing call gets a loan"),
        }
    }

    /// Waits for the earlier calls, and returns a session for the caller alone.
    pub(super) async fn lend(self: &Arc<Self>) -> Loan {
        let Some(Outcome::Loan(profile, session)) = self.wait(Shape::BORROWING, Vec::new()).await else {
            unreachable!("a borrowing call joins no pipeline")
        };
        Loan { session: Some(self.usable(session, || profile)), connection: Arc::clone(self) }
    }

    /// Returns the session, or a new one if there is none or the node has ended it.
    fn usable(
        &self,
        session: Option<Box<Session<Node>>>,
        profile: impl FnOnce() -> Profile,
    ) -> Box<Session<Node>> {
        let open = || Box::new(self.node.on_own_clock(|| Session::in_process(self.node.clone(), profile())));
        session.filter(|session| !session.client().is_killed()).unwrap_or_else(open)
    }

    async fn wait(self: &Arc<Self>, shape: Shape, requests: Vec<Request>) -> Option<Outcome> {
        let (sender, mut outcome) = oneshot::channel();
        let id = {
            let mut state = self.state.lock();
            let id = state.next_id;
            state.next_id += 1;
            state.is_contended |= state.is_busy;
            state.queue.push_back(Queued { id, shape, requests, outcome: sender });
            id
        };
        let waiting = DropGuard::new((), |()| self.cancel(id));
        // A loop of reads that never wait must not starve the application's other tasks.
        coop::consume_budget().await;
        let mut has_yielded = false;
        let outcome = loop {
            let changed = self.changed.0.notified();
            match outcome.try_recv() {
                Ok(outcome) => break Some(outcome),
                Err(TryRecvError::Closed) => break None,
                Err(TryRecvError::Empty) => {}
            }
            match self.advance(id, std::mem::take(&mut has_yielded)) {
                Step::Check => {}
                Step::Yield => {
                    tokio::task::yield_now().await;
                    has_yielded = true;
                }
                Step::Wait => changed.await,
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
        if kind == Kind::Borrowing {
            let call = state.queue.pop_front().expect("a call is queued");
            let loan = Outcome::Loan(state.profile.clone(), state.session.take());
            drop(state);
            // The call may have been dropped.
            let _ = call.outcome.send(loan);
            self.changed.0.notify_waiters();
            return Step::Check;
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
        state.is_busy = true;
        let may_change_profile = shape.kind >= Kind::Alone;
        (
            Pipeline {
                calls,
                turn: Turn {
                    connection: Arc::clone(self),
                    session: state.session.take(),
                    may_change_profile,
                },
            },
            requests,
        )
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
            let dequeued = state.queue.remove(position);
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
        let Turn { connection, session, .. } = &mut self.turn;
        let usable = connection.usable(session.take(), || connection.profile());
        let mut replies = round_trip(session.insert(usable), requests.into()).await;
        // Before the replies, so that a clone that follows them has the new profile.
        self.turn.store_profile();
        let mut rejection = None;
        if self.calls.len() > 1 {
            replies.iter_mut().for_each(|reply| unshare(&mut reply.value));
            rejection = self.last_write_error(&replies, end);
        }
        // A repeated read must not see a later write that has succeeded.
        let mut may_repeat = true;
        while let Some(call) = self.calls.pop() {
            let last_reply = replies.get(end - 1).map(|reply| &reply.value);
            let is_known = last_reply.is_some();
            let has_failed = !is_known || last_reply == rejection.as_ref();
            may_repeat &= has_failed || call.shape.kind != Kind::Write;
            let start = end - call.shape.requests;
            if has_failed && may_repeat && !call.requests.is_empty() {
                self.turn.connection.repeat(call);
            } else if is_known {
                // The call may have been dropped.
                let _ = call.outcome.send(Outcome::Replies(if start == 0 {
                    std::mem::take(&mut replies)
                } else {
                    replies.split_off(start)
                }));
            }
            replies.truncate(start);
            end = start;
        }
    }

    /// Returns the error of the last write. If the node has rejected its group, the group's reads have the same error.
    fn last_write_error(&self, replies: &[Reply], request_count: usize) -> Option<Value> {
        let later_reads = self.calls.iter().rev().take_while(|call| call.shape.kind != Kind::Write);
        let end = request_count - later_reads.map(|call| call.shape.requests).sum::<usize>();
        Some(&replies.get(end.checked_sub(1)?)?.value)
            .filter(|reply| matches!(reply, Value::Error(_)))
            .cloned()
    }
}

/// A pipeline's use of the connection's session, until it is dropped.
struct Turn {
    connection: Arc<Connection>,
    session: Option<Box<Session<Node>>>,
    may_change_profile: bool,
}

impl Turn {
    fn store_profile(&mut self) {
        if let Some(session) = self.session.as_ref().filter(|_| std::mem::take(&mut self.may_change_profile))
        {
            let profile = session.profile();
            self.connection.state.lock().profile = profile;
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.store_profile();
        {
            let mut state = self.connection.state.lock();
            (state.session, state.is_busy) = (self.session.take(), false);
            state.awaited.clear();
        }
        self.connection.changed.0.notify_waiters();
    }
}

/// A session that one call has to itself. It returns to its connection, unless that has opened another meanwhile.
pub(super) struct Loan {
    session: Option<Box<Session<Node>>>,
    connection: Arc<Connection>,
}

impl Loan {
    pub(super) fn node(&self) -> &Node {
        &self.connection.node
    }

    pub(super) fn session(&mut self) -> &mut Session<Node> {
        self.session.as_mut().expect("a closed loan is only dropped")
    }

    /// Returns a reply for each request, or `None` if the outcome is unknown.
    pub(super) async fn round_trip(&mut self, requests: Vec<Request>) -> Option<Vec<Reply>> {
        let count = requests.len();
        Some(round_trip(self.session(), requests.into()).await).filter(|replies| replies.len() == count)
    }

    /// Ends the session instead of returning it.
    pub(super) fn close(&mut self) {
        self.session = None;
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        let Some(profile) = self.session.as_ref().map(|session| session.profile()) else { return };
        let mut state = self.connection.state.lock();
        if state.session.is_none() && !state.is_busy && state.profile == profile {
            state.session = self.session.take();
        }
    }
}
