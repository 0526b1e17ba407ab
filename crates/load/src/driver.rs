//! Drives one connection of a command workload: keeps its pipeline full, or sends each request when it is due.
//!
//! Each connection is a task on a worker thread, and shares only that thread's tally.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rand_xoshiro::SplitMix64;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::connection::Connection;
use crate::keys::seeded;
use crate::mix::Mix;
use crate::pace::Schedule;
use crate::tally::micros;
use crate::worker::Worker;

/// How often a waiting connection checks whether the run has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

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
    worker: Rc<Worker>,
    mix: Arc<Mix>,
    rng: SplitMix64,
    in_flight: VecDeque<InFlight>,
    turn: u64,
    timer: Pin<Box<Sleep>>,
}

impl Driver {
    /// Sends the requests of connection `number` until the run is over.
    pub(crate) async fn run(worker: Rc<Worker>, mix: Arc<Mix>, number: usize) {
        let plan = &worker.plan;
        let mut driver = Self {
            worker: Rc::clone(&worker),
            mix,
            rng: seeded(plan.seed, number as u64 + 1),
            in_flight: VecDeque::with_capacity(plan.pipeline),
            turn: plan.dataset.keys.count / plan.connections as u64 * number as u64,
            timer: Box::pin(sleep_until(worker.run.started)),
        };
        let drive = async |mut connection: Connection, _: usize, schedule: &mut Schedule| {
            let result = driver.drive(&mut connection, schedule).await;
            // The outcome of these requests is unknown.
            for sent in driver.in_flight.drain(..) {
                worker.tally.borrow_mut().requests[sent.kind].unknown += 1;
            }
            (connection, result)
        };
        worker.keep_connected(number, drive).await;
    }

    /// Runs the workload over one connection. An error means that the connection is broken.
    async fn drive(&mut self, connection: &mut Connection, schedule: &mut Schedule) -> io::Result<()> {
        let mut now = Instant::now();
        loop {
            self.fill(connection, schedule, now);
            if self.in_flight.is_empty() && !self.worker.is_running(now) {
                return Ok(());
            }
            self.set_timer(schedule, now);
            tokio::select! {
                biased;
                turned = connection.transfer(), if !self.in_flight.is_empty() => turned?,
                () = &mut self.timer => {
                    now = Instant::now();
                    if self.in_flight.front().is_some_and(|sent| now - sent.sent_at > self.worker.plan.target.timeout) {
                        return Err(io::ErrorKind::TimedOut.into());
                    }
                    continue;
                }
            }
            now = Instant::now();
            self.take_replies(connection, schedule, now)?;
        }
    }

    /// Appends the requests that are due, as far as the pipeline allows.
    fn fill(&mut self, connection: &mut Connection, schedule: &mut Schedule, now: Instant) {
        let Worker { plan, budget, tally, .. } = &*self.worker;
        while self.in_flight.len() < plan.pipeline && self.worker.is_running(now) {
            let Some(due) = schedule.take(now) else { return };
            if !budget.take() {
                return;
            }
            if let Some(late) = due.late {
                tally.borrow_mut().late(late);
            }
            let kind = self.mix.pick(&mut self.rng);
            let key = plan.dataset.keys.pick(&mut self.rng, self.turn);
            self.turn += 1;
            self.mix.write(kind, connection.codec().output(), key, &plan.dataset, &mut self.rng);
            let missing = self.mix.replies();
            self.in_flight.push_back(InFlight { kind, missing, failed: false, from: due.from, sent_at: now });
        }
    }

    /// Sets the timer for the next request, or for the next check for an overdue reply.
    fn set_timer(&mut self, schedule: &Schedule, now: Instant) {
        let has_capacity = self.in_flight.len() < self.worker.plan.pipeline;
        let next = schedule.next().filter(|_| has_capacity).unwrap_or(now + POLL_INTERVAL);
        let next = next.min(now + POLL_INTERVAL);
        // Resetting the timer is expensive, so do it only when it has fired or must fire sooner.
        if self.timer.is_elapsed() || next < self.timer.deadline() {
            self.timer.as_mut().reset(next);
        }
    }

    fn take_replies(
        &mut self,
        connection: &mut Connection,
        schedule: &mut Schedule,
        now: Instant,
    ) -> io::Result<()> {
        let Worker { plan, run, tally, .. } = &*self.worker;
        let counts = run.is_measuring(now);
        let mut tally = tally.borrow_mut();
        let was_full = self.in_flight.len() == plan.pipeline;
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
            tally.requests[sent.kind].record(micros(now - sent.from.min(now)), sent.failed);
        }
        if any {
            if was_full {
                schedule.freed(now);
            }
            if counts {
                run.pause.record(now - run.started);
            }
        }
        Ok(())
    }
}
