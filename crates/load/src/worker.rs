//! A worker thread of the load generator, with its own runtime and a task per connection.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::mpsc::UnboundedSender;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::Instant;

use crate::connection::Connection;
use crate::driver::Driver;
use crate::keys::seeded;
use crate::mix::Mix;
use crate::nodeapi::{self, Ledger, Site, State};
use crate::pace::{Budget, Run, Schedule};
use crate::plan::{Plan, Workload};
use crate::tally::Tally;

/// How often a worker sends its tally.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Keys per batch when prefilling.
const PREFILL_BATCH: u64 = 500;

/// State shared by the connections of a thread.
pub(crate) struct Worker {
    pub(crate) plan: Arc<Plan>,
    pub(crate) run: Arc<Run>,
    pub(crate) budget: Budget,
    pub(crate) tally: RefCell<Tally>,
}

impl Worker {
    pub(crate) fn is_running(&self, now: Instant) -> bool {
        now < self.run.end() && !self.budget.is_empty()
    }

    /// Runs connection `number` until the run is over, and fails over to the next address whenever it breaks. `drive`
    /// gets each connection with the index of its address, and returns it with the result.
    pub(crate) async fn keep_connected(
        &self,
        number: usize,
        mut drive: impl AsyncFnMut(Connection, usize, &mut Schedule) -> (Connection, io::Result<()>),
    ) {
        let Worker { plan, run, tally, .. } = self;
        let mut schedule = Schedule::new(plan.rate, number, plan.connections, run.started);
        let (mut from, mut first) = (number, true);
        while self.is_running(Instant::now()) {
            let mut failed = 0;
            let opened = Connection::open_any(&plan.target, from, run, &mut failed).await;
            tally.borrow_mut().connected(failed, first);
            let Some((connection, address)) = opened else { return };
            schedule.freed(if first { run.started } else { Instant::now() });
            let (connection, result) = drive(connection, address, &mut schedule).await;
            tally.borrow_mut().closed(&connection);
            if result.is_ok() {
                return;
            }
            (from, first) = (address + 1, false);
        }
    }
}

/// Starts worker number `thread`. The thread returns its ledger.
pub(crate) fn start(
    plan: Arc<Plan>,
    run: Arc<Run>,
    thread: usize,
    sender: UnboundedSender<Tally>,
) -> io::Result<JoinHandle<Ledger>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::Builder::new().name(format!("bench-{thread}")).spawn(move || {
        let tasks = LocalSet::new();
        runtime.block_on(tasks.run_until(work(plan, run, thread, sender)))
    })
}

async fn work(plan: Arc<Plan>, run: Arc<Run>, thread: usize, sender: UnboundedSender<Tally>) -> Ledger {
    let share = |whole: u64| {
        let (threads, thread) = (plan.threads as u64, thread as u64);
        whole / threads + u64::from(thread < whole % threads)
    };
    let (budget, tally) = (Budget::new(plan.requests.map(share)), RefCell::new(Tally::new(&plan.names)));
    let worker = Rc::new(Worker { plan: Arc::clone(&plan), run, budget, tally });
    let reporter = {
        let (worker, sender) = (Rc::clone(&worker), sender.clone());
        spawn_local(async move {
            let mut tick = tokio::time::interval(REPORT_INTERVAL);
            loop {
                tick.tick().await;
                if sender.send(worker.tally.replace(Tally::new(&worker.plan.names))).is_err() {
                    return;
                }
            }
        })
    };

    let state = Rc::new(RefCell::new(State::new(nodeapi::ledger())));
    let spawn = |number| match &plan.workload {
        Workload::Commands(mix) => spawn_local(Driver::run(Rc::clone(&worker), Arc::clone(mix), number)),
        Workload::Site(profile) => {
            let site =
                Site { worker: Rc::clone(&worker), profile: *profile, thread, state: Rc::clone(&state) };
            spawn_local(nodeapi::run(Rc::new(site), number))
        }
    };
    let tasks: Vec<_> = (thread..plan.connections).step_by(plan.threads).map(spawn).collect();
    for task in tasks {
        task.await.expect("a connection's task does not panic");
    }
    reporter.abort();
    // If the receiver is gone, the tally is not needed.
    let _ = sender.send(worker.tally.take());
    state.take().ledger
}

/// Writes every key once.
pub(crate) async fn prefill(plan: &Plan, mix: &Mix, connection: &mut Connection) -> io::Result<()> {
    let templates = mix.prefill_templates().map_err(io::Error::other)?;
    let mut rng = seeded(plan.seed, 0);
    let mut key = 0;
    while key < plan.dataset.keys.count {
        let end = (key + PREFILL_BATCH).min(plan.dataset.keys.count);
        for key in key..end {
            for template in &templates {
                template.write(connection.codec().output(), key, &plan.dataset, &mut rng);
            }
        }
        let count = (end - key) as usize * templates.len();
        connection.exchange(count, plan.target.timeout).await?.check()?;
        key = end;
    }
    Ok(())
}
