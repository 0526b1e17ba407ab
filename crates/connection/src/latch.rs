//! A cheaply polled wrapper for a one-time event, such as the shutdown signal that a connection checks on every
//! request.
//!
//! Polling a cancellation token takes two locks that all connections share. A latch polls it only after a wake-up.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::task::AtomicWaker;

/// A future that is ready forever once the inner future has completed.
pub(crate) struct Latch<'a> {
    /// `None` once it has completed.
    future: Option<Pin<&'a mut (dyn Future<Output = ()> + Send)>>,
    latch_waker: Arc<LatchWaker>,
}

/// The inner future's waker.
struct LatchWaker {
    is_woken: AtomicBool,
    task: AtomicWaker,
}

impl Wake for LatchWaker {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake();
    }
}

impl<'a> Latch<'a> {
    pub(crate) fn new(future: Pin<&'a mut (dyn Future<Output = ()> + Send)>) -> Self {
        let latch_waker = Arc::new(LatchWaker { is_woken: AtomicBool::new(true), task: AtomicWaker::new() });
        Self { future: Some(future), latch_waker }
    }

    pub(crate) fn is_set(&mut self) -> bool {
        if self.latch_waker.is_woken.swap(false, Ordering::AcqRel) {
            let waker = Waker::from(Arc::clone(&self.latch_waker));
            self.future.take_if(|future| future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready());
        }
        self.future.is_none()
    }
}

impl Future for Latch<'_> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        // Register first, so that a wake-up after the check reaches the task.
        self.latch_waker.task.register(context.waker());
        if self.is_set() { Poll::Ready(()) } else { Poll::Pending }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::pin;
    use std::sync::atomic::AtomicUsize;

    use futures_util::FutureExt;
    use tokio_util::sync::CancellationToken;

    use super::*;

    #[tokio::test]
    async fn the_future_is_polled_only_after_a_wake_up() {
        let (token, polls) = (CancellationToken::new(), Arc::new(AtomicUsize::new(0)));
        let (waiting, is_waiting) = tokio::sync::oneshot::channel();
        let (cancelled, counted) = (token.clone().cancelled_owned(), Arc::clone(&polls));
        let task = tokio::spawn(async move {
            let mut cancelled = pin!(cancelled);
            let future = pin!(poll_fn(|context| {
                counted.fetch_add(1, Ordering::Relaxed);
                cancelled.as_mut().poll(context)
            }));
            let mut latch = Latch::new(future);
            assert!((0..10).all(|_| (&mut latch).now_or_never().is_none()));
            waiting.send(()).unwrap();
            (&mut latch).await;
            (&mut latch).await;
            latch.is_set()
        });
        is_waiting.await.unwrap();
        token.cancel();
        assert_eq!((task.await.unwrap(), polls.load(Ordering::Relaxed)), (true, 2));
    }
}
