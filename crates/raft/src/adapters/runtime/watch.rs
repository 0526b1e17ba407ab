//! openraft's watch channel, optimised for few receivers.
//!
//! openraft updates some forty watches per entry, mostly with no receiver waiting. tokio's watch is built for many
//! receivers on many threads, and locks eight lists per update. This one has a single list.
//!
//! Invariant: a receiver checks the version and registers its waker under one lock, so it misses no update.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

use openraft::rt::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use tokio::task::coop;

/// openraft's `Watch` implementation.
pub(crate) struct Watches;

pub(crate) struct Sender<T>(Arc<Shared<T>>);

pub(crate) struct Receiver<T> {
    shared: Arc<Shared<T>>,
    id: u64,
    seen: u64,
}

struct Shared<T> {
    value: RwLock<T>,
    /// Locked after the value, never before it.
    changes: Changes,
}

/// The part that is independent of the value's type, so that it is compiled once.
struct Changes(Mutex<State>);

#[derive(Default)]
struct State {
    version: u64,
    senders: usize,
    receivers: usize,
    /// The id of the newest receiver.
    last_id: u64,
    waiting: Vec<(u64, Waker)>,
}

impl Changes {
    /// Updates the state and wakes all receivers. Wakers can run arbitrary code, so they run after unlocking.
    fn wake_after(&self, note: impl FnOnce(&mut State)) {
        let mut state = self.0.lock();
        note(&mut state);
        let last = state.waiting.pop();
        let others = if state.waiting.is_empty() { Vec::new() } else { std::mem::take(&mut state.waiting) };
        drop(state);
        others.into_iter().chain(last).for_each(|(_, waker)| waker.wake());
    }

    /// Registers a receiver. Returns its id and the current version.
    fn subscribe(&self) -> (u64, u64) {
        let mut state = self.0.lock();
        state.receivers += 1;
        state.last_id += 1;
        (state.last_id, state.version)
    }

    fn drop_sender(&self) {
        let mut state = self.0.lock();
        state.senders -= 1;
        if state.senders == 0 {
            drop(state);
            self.wake_after(|_| {});
        }
    }
}

/// Waits for a version after the one that was seen.
struct Changed<'a> {
    changes: &'a Changes,
    id: u64,
    seen: &'a mut u64,
    is_waiting: bool,
}

impl Future for Changed<'_> {
    type Output = Result<(), RecvError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let turn = ready!(coop::poll_proceed(context));
        let Self { changes, id, seen, is_waiting } = &mut *self;
        let mut state = changes.0.lock();
        let is_new = std::mem::replace(*seen, state.version) != state.version;
        if is_new || state.senders == 0 {
            turn.made_progress();
            // Both events have emptied the list of wakers.
            *is_waiting = false;
            return Poll::Ready(if is_new { Ok(()) } else { Err(RecvError(())) });
        }
        match state.waiting.iter_mut().find(|(waiting, _)| waiting == id) {
            Some((_, waker)) => waker.clone_from(context.waker()),
            None => state.waiting.push((*id, context.waker().clone())),
        }
        *is_waiting = true;
        Poll::Pending
    }
}

impl Drop for Changed<'_> {
    fn drop(&mut self) {
        if self.is_waiting {
            let mut state = self.changes.0.lock();
            let place = state.waiting.iter().position(|(id, _)| *id == self.id);
            let _waker = place.map(|place| state.waiting.remove(place));
            drop(state);
        }
    }
}

impl Watch for Watches {
    type Sender<T: Send + Sync> = Sender<T>;
    type Receiver<T: Send + Sync> = Receiver<T>;
    type Ref<'a, T: Send + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: Send + Sync>(first: T) -> (Sender<T>, Receiver<T>) {
        let changes = Changes(Mutex::new(State { senders: 1, ..State::default() }));
        let sender = Sender(Arc::new(Shared { value: RwLock::new(first), changes }));
        let receiver = sender.subscribe();
        (sender, receiver)
    }
}

impl<T: Send + Sync> WatchSender<Watches, T> for Sender<T> {
    fn send(&self, mut value: T) -> Result<(), SendError<T>> {
        if self.0.changes.0.lock().receivers == 0 {
            return Err(SendError(value));
        }
        // The old value is dropped after unlocking.
        self.send_if_modified(|held| {
            std::mem::swap(held, &mut value);
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let mut value = self.0.value.write();
        let is_modified = modify(&mut value);
        if is_modified {
            self.0.changes.wake_after(|state| {
                state.version += 1;
                drop(value);
            });
        }
        is_modified
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.0.value.read()
    }

    fn subscribe(&self) -> Receiver<T> {
        let (id, seen) = self.0.changes.subscribe();
        Receiver { shared: Arc::clone(&self.0), id, seen }
    }
}

impl<T: Send + Sync> WatchReceiver<Watches, T> for Receiver<T> {
    fn changed(&mut self) -> impl Future<Output = Result<(), RecvError>> + Send {
        Changed { changes: &self.shared.changes, id: self.id, seen: &mut self.seen, is_waiting: false }
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.shared.value.read()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.shared.value.read();
        self.seen = self.shared.changes.0.lock().version;
        value
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.changes.0.lock().senders += 1;
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.0.changes.drop_sender();
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        let (id, _) = self.shared.changes.subscribe();
        Self { shared: Arc::clone(&self.shared), id, seen: self.seen }
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.changes.0.lock().receivers -= 1;
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_last_change_is_seen_before_the_end() {
        let (sender, mut receiver) = Watches::channel(0);
        let second = sender.clone();
        drop(sender);
        assert!(receiver.changed().now_or_never().is_none(), "there is another sender");
        assert!(receiver.shared.changes.0.lock().waiting.is_empty(), "who gives up waiting is not woken");
        second.send(1).unwrap();
        drop(second);
        let mut clone = receiver.clone();
        for receiver in [&mut receiver, &mut clone] {
            assert_matches!(receiver.changed().now_or_never(), Some(Ok(())));
            assert_matches!(receiver.changed().now_or_never(), Some(Err(_)));
            assert_eq!(*receiver.borrow_watched(), 1);
        }
    }

    /// Two threads play ping-pong, so one lost wake-up stops both.
    #[test]
    fn no_change_is_missed_between_threads() {
        const ROUNDS: u32 = 5000;
        let ((ping, pinged), (pong, ponged)) = (Watches::channel(0), Watches::channel(0));
        let play = |sender: Sender<u32>, mut receiver: Receiver<u32>| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
            let rounds = async {
                for round in 1..=ROUNDS {
                    sender.send_if_greater(round);
                    receiver.wait_until_ge(&round).await.unwrap();
                }
            };
            runtime
                .block_on(async { tokio::time::timeout(std::time::Duration::from_secs(300), rounds).await })
        };
        let other = std::thread::spawn(move || play(ping, ponged));
        assert_eq!((play(pong, pinged), other.join().unwrap()), (Ok(()), Ok(())));
    }
}
