//! openraft's async runtime: tokio, with cheaper channels and with randomness that a simulation can replay.
//!
//! openraft draws its election timeouts from the runtime. In production the operating system seeds them. After
//! [`seed_simulation`] they depend only on the seed, provided that the runtime is single-threaded.

use std::{
    any::type_name,
    cell::Cell,
    future::Future,
    hash::{BuildHasher, RandomState},
    io,
    time::Duration,
};

use futures_util::future::BoxFuture;
use openraft::{OptionalSend, rt::AsyncRuntime};
use rand_core::SeedableRng;
use rand_xoshiro::{SplitMix64, Xoshiro256PlusPlus, rand_core::Rng};

pub(crate) use self::queue::defer_wakeup;
use crate::critical_tasks::CriticalTasks;

mod queue;
mod watch;

thread_local! {
    static SIMULATION: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Makes all randomness of consensus on this thread a function of `seed`. For simulations.
pub fn seed_simulation(seed: u64) {
    SIMULATION.set(Some(seed));
}

/// Returns a seed from the simulation's sequence, or else from the operating system.
pub(crate) fn draw_seed() -> u64 {
    match SIMULATION.get() {
        Some(state) => {
            let mut next = SplitMix64::seed_from_u64(state);
            SIMULATION.set(Some(next.next_u64()));
            next.next_u64()
        }
        None => RandomState::new().hash_one(0_u8),
    }
}

type Inner = openraft_rt_tokio::TokioRuntime;

/// tokio with replayable randomness, supervised tasks ([`CriticalTasks`]) and our own channels.
#[derive(Debug)]
pub(crate) struct Runtime(Inner);

impl AsyncRuntime for Runtime {
    type JoinError = <Inner as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <Inner as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <Inner as AsyncRuntime>::Sleep;
    type Instant = <Inner as AsyncRuntime>::Instant;
    type TimeoutError = <Inner as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <Inner as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = Xoshiro256PlusPlus;
    type Mpsc = queue::Queues;
    type Watch = watch::Watches;
    type Oneshot = <Inner as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <Inner as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        // Boxing the future compiles the task machinery once per output type.
        let future: BoxFuture<'static, T::Output> = Box::pin(queue::task(future));
        let Some(owner) = CriticalTasks::owner() else { return Inner::spawn(future) };
        let (task, work) = owner.clone().adopted(type_name::<T>(), future);
        let spawned = Inner::spawn(work);
        owner.register(task, spawned.abort_handle());
        spawned
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Inner::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Inner::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        Inner::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Inner::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        Inner::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        Xoshiro256PlusPlus::seed_from_u64(draw_seed())
    }

    fn new(threads: usize) -> Self {
        Self(Inner::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }

    fn spawn_blocking<F, T>(f: F) -> impl Future<Output = Result<T, io::Error>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        Inner::spawn_blocking(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn channels_do_what_openraft_expects() {
        type Suite = openraft::rt::testing::Suite<Runtime>;
        Suite::test_mpsc_recv_empty().await;
        Suite::test_mpsc_recv_channel_closed().await;
        Suite::test_mpsc_weak_sender_wont_prevent_channel_close().await;
        Suite::test_mpsc_weak_sender_upgrade().await;
        Suite::test_mpsc_send().await;
        Suite::test_mpsc_send_to_closed_channel().await;
        Suite::test_watch_init_value().await;
        Suite::test_watch_overwrite_init_value().await;
        Suite::test_watch_send_error_no_receiver().await;
        Suite::test_watch_send_if_modified().await;
        Suite::test_watch_send_if_different().await;
        Suite::test_watch_send_if_greater().await;
        Suite::test_watch_changed_returns_immediately_when_unseen().await;
        Suite::test_watch_subscribe().await;
        Suite::test_mpsc_backpressure().await;
        Suite::test_watch_wait_until_ge().await;
        Suite::test_watch_wait_until().await;
        Suite::test_watch_changed_marks_as_seen().await;
        Suite::test_watch_borrow_and_update_marks_seen().await;
        Suite::test_watch_multiple_borrow_then_changed().await;
        Suite::test_watch_wait_loop_pattern().await;
        Suite::test_watch_multiple_receivers().await;
    }

    #[test]
    fn a_seed_makes_randomness_reproducible() {
        let draw = |seed| {
            std::thread::spawn(move || {
                seed_simulation(seed);
                (0..4).map(|_| Runtime::thread_rng().next_u64()).collect::<Vec<_>>()
            })
            .join()
            .expect("the thread only draws numbers")
        };
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1), draw(2));
        assert_ne!(draw_seed(), draw_seed());
    }
}
