//! openraft's bounded MPSC queues, with deferred wake-ups.
//!
//! openraft's core runs its whole loop at each wake-up, yet half of its messages only update metrics: an entry was
//! applied, or one more node has a committed entry. The adapter that knows this calls [`defer_wakeup`] before it
//! returns to openraft, whose task then sends the message.
//!
//! Invariants:
//! - A deferred message is late, but never lost or reordered, which the core must tolerate anyway.
//! - It is received at the core's next wake-up, the next heartbeat at the latest, or once [`DEFERRED_MAX`] are queued.
//!
//! Blocked senders resume in any order.

use std::{
    cell::Cell,
    collections::VecDeque,
    future::{Future, poll_fn},
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

use openraft::rt::{Mpsc, MpscReceiver, MpscSender, MpscWeakSender, SendError, TryRecvError};
use parking_lot::Mutex;
use tokio::task::coop;

/// This many queued messages always wake the receiver.
const DEFERRED_MAX: usize = 16;

tokio::task_local! {
    /// How many of this task's next messages do not wake the receiver.
    static DEFERRED_LEFT: Cell<u8>;
}

/// Wraps a task so that [`defer_wakeup`] works in it.
pub(super) fn task<F: Future>(work: F) -> impl Future<Output = F::Output> {
    DEFERRED_LEFT.scope(Cell::new(0), work)
}

/// Keeps the next `messages` of this openraft task from waking their receiver. Overrides earlier calls.
pub(crate) fn defer_wakeup(messages: u8) {
    // Outside openraft's tasks there is nothing to defer.
    let _ = DEFERRED_LEFT.try_with(|left| left.set(messages));
}

fn should_wake() -> bool {
    DEFERRED_LEFT.try_with(|left| left.replace(left.get().saturating_sub(1)) == 0).unwrap_or(true)
}

/// openraft's `Mpsc` implementation.
pub(crate) struct Queues;

pub(crate) struct Sender<T>(Arc<Mutex<State<T>>>);
pub(crate) struct WeakSender<T>(Arc<Mutex<State<T>>>);
pub(crate) struct Receiver<T>(Arc<Mutex<State<T>>>);

/// Wakers are called and messages dropped only after unlocking, because both can run arbitrary code.
struct State<T> {
    messages: VecDeque<T>,
    capacity: usize,
    senders: usize,
    has_receiver: bool,
    /// The receiver, while it waits for a message.
    receiving: Option<Waker>,
    /// Senders that wait for capacity.
    sending: Vec<Waker>,
}

impl Mpsc for Queues {
    type Sender<T: Send> = Sender<T>;
    type Receiver<T: Send> = Receiver<T>;
    type WeakSender<T: Send> = WeakSender<T>;

    fn channel<T: Send>(capacity: usize) -> (Sender<T>, Receiver<T>) {
        assert!(capacity > 0, "a queue's capacity is at least 1");
        let state = Arc::new(Mutex::new(State {
            messages: VecDeque::new(),
            capacity,
            senders: 1,
            has_receiver: true,
            receiving: None,
            sending: Vec::new(),
        }));
        (Sender(Arc::clone(&state)), Receiver(state))
    }
}

impl<T> Sender<T> {
    fn poll_send(
        &self,
        message: &mut Option<T>,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), SendError<T>>> {
        let turn = ready!(coop::poll_proceed(context));
        let mut state = self.0.lock();
        if state.has_receiver && state.messages.len() >= state.capacity {
            if !state.sending.iter().any(|waker| waker.will_wake(context.waker())) {
                state.sending.push(context.waker().clone());
            }
            return Poll::Pending;
        }
        turn.made_progress();
        let message = message.take().expect("a future is not polled after completion");
        if !state.has_receiver {
            return Poll::Ready(Err(SendError(message)));
        }
        state.messages.push_back(message);
        assert!(state.messages.len() <= state.capacity, "the queue is bounded");
        let wakes = should_wake() || state.messages.len() >= DEFERRED_MAX.min(state.capacity);
        let receiving = state.receiving.take_if(|_| wakes);
        drop(state);
        receiving.into_iter().for_each(Waker::wake);
        Poll::Ready(Ok(()))
    }
}

impl<T: Send> MpscSender<Queues, T> for Sender<T> {
    fn send(&self, message: T) -> impl Future<Output = Result<(), SendError<T>>> + Send {
        let mut message = Some(message);
        poll_fn(move |context| self.poll_send(&mut message, context))
    }

    fn downgrade(&self) -> WeakSender<T> {
        WeakSender(Arc::clone(&self.0))
    }
}

impl<T: Send> MpscWeakSender<Queues, T> for WeakSender<T> {
    fn upgrade(&self) -> Option<Sender<T>> {
        let mut state = self.0.lock();
        (state.senders > 0).then(|| {
            state.senders += 1;
            Sender(Arc::clone(&self.0))
        })
    }
}

impl<T> Receiver<T> {
    /// Takes the next message, or registers `waker` if there is none.
    fn take(&self, waker: Option<&Waker>) -> Result<T, TryRecvError> {
        let mut state = self.0.lock();
        if let Some(message) = state.messages.pop_front() {
            let sending = std::mem::take(&mut state.sending);
            drop(state);
            sending.into_iter().for_each(Waker::wake);
            return Ok(message);
        }
        if state.senders == 0 {
            return Err(TryRecvError::Disconnected);
        }
        match (waker, &mut state.receiving) {
            (Some(waker), Some(known)) => known.clone_from(waker),
            (Some(waker), none) => *none = Some(waker.clone()),
            (None, _) => {}
        }
        Err(TryRecvError::Empty)
    }
}

impl<T: Send> MpscReceiver<T> for Receiver<T> {
    fn recv(&mut self) -> impl Future<Output = Option<T>> + Send {
        poll_fn(|context| {
            let turn = ready!(coop::poll_proceed(context));
            let taken = self.take(Some(context.waker()));
            if matches!(taken, Err(TryRecvError::Empty)) {
                return Poll::Pending;
            }
            turn.made_progress();
            Poll::Ready(taken.ok())
        })
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        self.take(None)
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.lock().senders += 1;
        Self(Arc::clone(&self.0))
    }
}

impl<T> Clone for WeakSender<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.senders -= 1;
        let is_last = state.senders == 0;
        let receiving = state.receiving.take_if(|_| is_last);
        drop(state);
        receiving.into_iter().for_each(Waker::wake);
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.has_receiver = false;
        let _unread = (std::mem::take(&mut state.messages), state.receiving.take());
        let sending = std::mem::take(&mut state.sending);
        drop(state);
        sending.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::pin,
        sync::atomic::{AtomicUsize, Ordering},
        task::Wake,
    };

    use futures_util::FutureExt;

    use super::*;

    #[derive(Default)]
    struct Woken(AtomicUsize);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Polls a future that has to wait, and counts the times that it is woken.
    fn waiting<F: Future>(future: std::pin::Pin<&mut F>) -> Box<dyn Fn() -> usize> {
        let woken = Arc::new(Woken::default());
        assert!(future.poll(&mut Context::from_waker(&Waker::from(Arc::clone(&woken)))).is_pending());
        Box::new(move || woken.0.load(Ordering::Relaxed))
    }

    #[test]
    fn deferred_messages_wake_the_receiver_only_at_the_limit_or_capacity() {
        // The capacity, the number of deferred messages, and the message that wakes the receiver.
        for (capacity, deferred, expected) in [(100, 0, 1), (100, 2, 3), (100, 99, DEFERRED_MAX), (4, 99, 4)]
        {
            let (sender, mut receiver) = Queues::channel(capacity);
            let woken = waiting(pin!(receiver.recv()));
            let sending = async {
                defer_wakeup(deferred);
                let mut sent = 0;
                while woken() == 0 {
                    sent += 1;
                    sender.send(sent).await.unwrap();
                }
                sent
            };
            assert_eq!(task(sending).now_or_never(), Some(expected));
            assert!(std::iter::from_fn(|| receiver.try_recv().ok()).eq(1..=expected));
        }
    }

    #[test]
    fn other_tasks_always_wake_the_receiver() {
        let (sender, mut receiver) = Queues::channel(100);
        let woken = waiting(pin!(receiver.recv()));
        task(async { defer_wakeup(1) }).now_or_never().unwrap();
        defer_wakeup(1);
        sender.send(()).now_or_never().unwrap().unwrap();
        assert_eq!(woken(), 1);
    }

    #[test]
    fn the_end_of_either_side_wakes_the_other() {
        let (sender, mut receiver) = Queues::channel::<()>(1);
        let woken = waiting(pin!(receiver.recv()));
        drop(sender);
        assert_eq!((woken(), receiver.try_recv()), (1, Err(TryRecvError::Disconnected)));

        let (sender, receiver) = Queues::channel(1);
        let message = Arc::new(());
        sender.send(Arc::clone(&message)).now_or_never().unwrap().unwrap();
        let mut second = pin!(sender.send(Arc::default()));
        let woken = waiting(second.as_mut());
        drop(receiver);
        assert_eq!((woken(), Arc::strong_count(&message)), (1, 1), "what nobody will read is dropped");
        assert!(second.now_or_never().unwrap().is_err());
    }
}
