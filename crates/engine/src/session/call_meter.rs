//! Measures a connection's calls for `CLIENT LIST`, the command statistics and the slow log.
//!
//! The time in which a session command waits is not execution time.

use std::future::poll_fn;
use std::time::{Duration, Instant};

use quorate_commands::Command;

use super::{ConnectedClient, Stats, StatsIndex};

/// The precision of a client's idle time, which is shown in seconds.
const TOUCH_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(super) struct CallMeter {
    /// When the current requests arrived, until the first of them has started.
    arrival: Option<tokio::time::Instant>,
    /// Until then, the last published arrival is precise enough.
    next_touch: Option<tokio::time::Instant>,
    /// Spares a lookup, since consecutive requests usually have the same command.
    last_command: Option<(&'static Command, StatsIndex)>,
    /// How long the running session command has waited for the state lock.
    lock_wait: Duration,
}

impl CallMeter {
    pub(super) fn new() -> CallMeter {
        CallMeter { arrival: None, next_touch: None, last_command: None, lock_wait: Duration::ZERO }
    }

    #[inline]
    pub(super) fn record_arrival(&mut self, now: tokio::time::Instant) {
        self.arrival = Some(now);
    }

    /// Records the client's latest command, and returns the index of its statistics.
    #[inline]
    pub(super) fn start(
        &mut self,
        command: &'static Command,
        client: &ConnectedClient,
        stats: &Stats,
    ) -> StatsIndex {
        let index = match self.last_command {
            Some((last, index)) if std::ptr::eq(last, command) => index,
            _ => self.last_command.insert((command, stats.index(command))).1,
        };
        self.publish(Some(index), client);
        index
    }

    /// Shows a request in `CLIENT LIST`, also a rejected one. An unknown command has no index.
    #[inline]
    pub(super) fn publish(&mut self, command: Option<StatsIndex>, client: &ConnectedClient) {
        if let Some(arrival) = self.arrival.take().filter(|arrival| Some(*arrival) >= self.next_touch) {
            self.next_touch = Some(arrival + TOUCH_INTERVAL);
            client.touch(arrival);
        }
        client.set_last_command(command);
    }

    pub(super) fn record_lock_wait(&mut self, wait: Duration) {
        self.lock_wait = wait;
    }

    /// Ends a session command that was suspended for `waited`. Returns its execution time.
    pub(super) fn finish(&mut self, started: Instant, waited: Duration) -> Duration {
        started.elapsed().saturating_sub(waited + std::mem::take(&mut self.lock_wait))
    }
}

/// Runs a future, and adds the time for which it was suspended to `waited`.
pub(super) async fn timing_waits<F: Future + Unpin>(mut future: F, waited: &mut Duration) -> F::Output {
    let mut suspended: Option<Instant> = None;
    poll_fn(|context| {
        *waited += suspended.map_or(Duration::ZERO, |since| since.elapsed());
        let poll = std::pin::Pin::new(&mut future).poll(context);
        suspended = poll.is_pending().then(Instant::now);
        poll
    })
    .await
}
