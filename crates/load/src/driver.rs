//! Drives one connection of a command workload: keeps its pipeline full, or sends each request when it is due.
//!
//! Each connection is a task on a worker thread, and shares only that thread's tally.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rand_xoshiro::SplitMix64;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::connection::{Attempts, Connection, Target};
use crate::keys::seeded;
use crate::mix::{Dataset, Mix};
use crate::pace::{Budget, Run, Schedule};
use crate::tally::{Tally, micros};

/// How often a waiting connection checks whether the run has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// State shared by the connections of a thread.
pub(crate) struct Shared {
    pub(crate) target: Rc<Target>,
    pub(crate) run: Arc<Run>,
    pub(crate) mix: Arc<Mix>,
    pub(crate) dataset: Arc<Dataset>,
    pub(crate) pipeline: usize,
    pub(crate) budget: Budget,
    pub(crate) tally: Rc<RefCell<Tally>>,
}

/// A request whose last reply is outstanding.
struct InFlight {
    kind: usize,
    /// The number of outstanding replies.
    missing: usize,
    /// One of the replies was an error.
    failed: bool,
    /// The time from which its latency counts.
    from: Instant,
    sent_at: Instant,
}

/// The workload of one connection, across reconnects.
pub(crate) struct Driver {
    shared: Rc<Shared>,
    rng: SplitMix64,
    schedule: Schedule,
    in_flight: VecDeque<InFlight>,
    turn: u64,
    timer: Pin<Box<Sleep>>,
}

impl Driver {
    /// Creates the driver of connection `number`, out of `total` on all threads.
    pub(crate) fn new(shared: Rc<Shared>, number: usize, total: usize, rate: Option<f64>, seed: u64) -> Self {
        let start = shared.run.started;
        let turn = shared.dataset.keys.count / total as u64 * number as u64;
        Self {
            rng: seeded(seed, number as u64 + 1),
            schedule: Schedule::new(rate, number, total, start),
            in_flight: VecDeque::with_capacity(shared.pipeline),
            turn,
            timer: Box::pin(sleep_until(start)),
            shared,
        }
    }

    /// Sends requests until the run is over, starting with the address at this index.
    pub(crate) async fn run(mut self, address: usize) {
        let mut from = address;
        let mut first = true;
        while self.is_running(Instant::now()) {
            let mut attempts = Attempts::default();
            let run = Arc::clone(&self.shared.run);
            let opened = Connection::open_any(&self.shared.target, from, || run.end(), &mut attempts).await;
            self.shared.tally.borrow_mut().connected(attempts.failed, first);
            let Some((mut connection, number)) = opened else { return };
            self.schedule.freed(if first { run.started } else { Instant::now() });
            first = false;
            let ended = self.drive(&mut connection).await;
            let mut tally = self.shared.tally.borrow_mut();
            tally.bytes_sent += connection.bytes_sent();
            tally.bytes_received += connection.bytes_received();
            if ended.is_ok() {
                return;
            }
            // The outcome of these requests is unknown.
            for sent in self.in_flight.drain(..) {
                tally.requests[sent.kind].unknown += 1;
            }
            from = number + 1;
        }
    }

    fn is_running(&self, now: Instant) -> bool {
        now < self.shared.run.end() && !self.shared.budget.is_empty()
    }

    /// Runs the workload over one connection. An error means that the connection is broken.
    async fn drive(&mut self, connection: &mut Connection) -> io::Result<()> {
        let mut now = Instant::now();
        loop {
            self.fill(connection, now);
            if self.in_flight.is_empty() && !self.is_running(now) {
                return Ok(());
            }
            self.set_timer(now);
            tokio::select! {
                biased;
                turned = connection.transfer(), if !self.in_flight.is_empty() => turned?,
                () = &mut self.timer => {
                    now = Instant::now();
                    if self.in_flight.front().is_some_and(|sent| now - sent.sent_at > self.shared.target.timeout) {
                        return Err(io::ErrorKind::TimedOut.into());
                    }
                    continue;
                }
            }
            now = Instant::now();
            self.take_replies(connection, now)?;
        }
    }

    /// Appends the requests that are due, as far as the pipeline allows.
    fn fill(&mut self, connection: &mut Connection, now: Instant) {
        let shared = Rc::clone(&self.shared);
        while self.in_flight.len() < shared.pipeline && self.is_running(now) {
            let Some(due) = self.schedule.take(now) else { return };
            if !shared.budget.take() {
                return;
            }
            if let Some(late) = due.late {
                shared.tally.borrow_mut().late(late);
            }
            let kind = shared.mix.pick(&mut self.rng);
            let key = shared.dataset.keys.pick(&mut self.rng, self.turn);
            self.turn += 1;
            shared.mix.write(kind, connection.codec().output(), key, &shared.dataset, &mut self.rng);
            let missing = shared.mix.replies();
            self.in_flight.push_back(InFlight { kind, missing, failed: false, from: due.from, sent_at: now });
        }
    }

    /// Sets the timer for the next request, or for the next check for an overdue reply.
    fn set_timer(&mut self, now: Instant) {
        let has_capacity = self.in_flight.len() < self.shared.pipeline;
        let next = self.schedule.next().filter(|_| has_capacity).unwrap_or(now + POLL_INTERVAL);
        let next = next.min(now + POLL_INTERVAL);
        // Resetting the timer is expensive, so do it only when it has fired or must fire sooner.
        if self.timer.is_elapsed() || next < self.timer.deadline() {
            self.timer.as_mut().reset(next);
        }
    }

    fn take_replies(&mut self, connection: &mut Connection, now: Instant) -> io::Result<()> {
        let shared = Rc::clone(&self.shared);
        let counts = shared.run.is_measuring(now);
        let mut tally = shared.tally.borrow_mut();
        let was_full = self.in_flight.len() == shared.pipeline;
        let mut any = false;
        while let Some(reply) = connection.next_reply()? {
            let sent = self.in_flight.front_mut().ok_or(io::ErrorKind::InvalidData)?;
            sent.missing -= 1;
            // A request has one outcome, so only its first error counts.
            if let Some(text) = reply.error().filter(|_| !sent.failed) {
                sent.failed = true;
                if counts {
                    tally.error(text);
                }
            }
            let Some(sent) = self.in_flight.pop_front_if(|sent| sent.missing == 0) else { continue };
            any = true;
            if !counts {
                continue;
            }
            let count = &mut tally.requests[sent.kind];
            count.record_latency(micros(now - sent.from.min(now)));
            if sent.failed {
                count.errors += 1;
            } else {
                count.ok += 1;
            }
        }
        if any {
            if was_full {
                self.schedule.freed(now);
            }
            if counts {
                shared.run.pause.record(now - shared.run.started);
            }
        }
        Ok(())
    }
}
