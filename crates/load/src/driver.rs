//! A plain load: each connection keeps its pipeline full, or sends when a request is due.
//!
//! One task a connection, all of them on one thread; nothing is shared but that thread's tally.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

use crate::connection::{Attempts, Connection, Target};
use crate::keys::Chance;
use crate::mix::{Dataset, Mix};
use crate::pace::{Budget, Run, Schedule};
use crate::tally::{Tally, micros};

/// How often a connection that waits looks whether the run was ended.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// What all connections of a thread have in common.
pub(crate) struct Shared {
    pub(crate) target: Rc<Target>,
    pub(crate) run: Arc<Run>,
    pub(crate) mix: Arc<Mix>,
    pub(crate) material: Arc<Dataset>,
    pub(crate) pipeline: usize,
    pub(crate) budget: Budget,
    pub(crate) tally: Rc<RefCell<Tally>>,
}

/// A request whose last reply has not come.
struct InFlight {
    kind: usize,
    /// Replies that have not come.
    missing: usize,
    /// One of them was an error.
    failed: bool,
    /// Since when its delay counts.
    from: Instant,
    sent_at: Instant,
}

/// One connection's load, over as many sockets as it takes.
pub(crate) struct Driver {
    shared: Rc<Shared>,
    chance: Chance,
    schedule: Schedule,
    in_flight: VecDeque<InFlight>,
    turn: u64,
    timer: Pin<Box<Sleep>>,
}

impl Driver {
    /// The connection of this number among `of`, of all threads.
    pub(crate) fn new(shared: Rc<Shared>, number: usize, total: usize, rate: Option<f64>, seed: u64) -> Self {
        let start = shared.run.started;
        let turn = shared.material.keys.count / total as u64 * number as u64;
        Self {
            chance: Chance::new(seed, number as u64 + 1),
            schedule: Schedule::new(rate, number, total, start),
            in_flight: VecDeque::with_capacity(shared.pipeline),
            turn,
            timer: Box::pin(sleep_until(start)),
            shared,
        }
    }

    /// Sends until the run is over; begins at the address with this number.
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
            tally.bytes_sent += connection.bytes_sent;
            tally.bytes_received += connection.bytes_received;
            if ended.is_ok() {
                return;
            }
            // Whether these took effect, nobody can say.
            for sent in self.in_flight.drain(..) {
                tally.requests[sent.kind].unknown += 1;
            }
            from = number + 1;
        }
    }

    fn is_running(&self, now: Instant) -> bool {
        now < self.shared.run.end() && !self.shared.budget.is_empty()
    }

    /// Over one socket; an error says that it is of no use any more.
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

    /// Appends what is due and has room.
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
            let kind = shared.mix.pick(&mut self.chance);
            let key = shared.material.keys.pick(&mut self.chance, self.turn);
            self.turn += 1;
            shared.mix.write(kind, &mut connection.out, key, &shared.material, &mut self.chance);
            let missing = shared.mix.replies();
            self.in_flight.push_back(InFlight { kind, missing, failed: false, from: due.from, sent_at: now });
        }
    }

    /// When to look up though nothing has arrived: for the next request, or for a reply that is overdue.
    fn set_timer(&mut self, now: Instant) {
        let has_capacity = self.in_flight.len() < self.shared.pipeline;
        let next = self.schedule.next().filter(|_| has_capacity).unwrap_or(now + POLL_INTERVAL);
        let next = next.min(now + POLL_INTERVAL);
        // Without a schedule the alarm is only moved once it is over: moving it costs more than leaving it.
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
            // A request has one outcome: its first error, or none.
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
