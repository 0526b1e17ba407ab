//! A worker thread of the load generator, with its own runtime and a task per connection.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::mpsc::UnboundedSender;
use tokio::task::LocalSet;

use crate::connection::Connection;
use crate::driver::{Driver, Shared};
use crate::keys::seeded;
use crate::mix::Mix;
use crate::nodeapi::{self, Ledger, Site, State};
use crate::pace::{Budget, Run};
use crate::plan::{Plan, Workload};
use crate::tally::Tally;

/// How often a worker sends its tally.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Keys per batch when prefilling.
const PREFILL_BATCH: u64 = 500;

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
    let tally = Rc::new(RefCell::new(Tally::new(&plan.names)));
    let reporter = {
        let (tally, plan, sender) = (Rc::clone(&tally), Arc::clone(&plan), sender.clone());
        tokio::task::spawn_local(async move {
            let mut tick = tokio::time::interval(REPORT_INTERVAL);
            loop {
                tick.tick().await;
                let counted = std::mem::replace(&mut *tally.borrow_mut(), Tally::new(&plan.names));
                if sender.send(counted).is_err() {
                    return;
                }
            }
        })
    };
    let share = |whole: u64| {
        let (threads, thread) = (plan.threads as u64, thread as u64);
        whole / threads + u64::from(thread < whole % threads)
    };
    let budget = Budget::new(plan.requests.map(share));
    let target = Rc::new(plan.target.clone());
    let numbers = (thread..plan.connections).step_by(plan.threads);
    let addresses = plan.target.addresses.len();
    let mut ledger = nodeapi::ledger();
    let mut tasks = Vec::new();
    match &plan.workload {
        Workload::Commands(mix) => {
            let shared = Rc::new(Shared {
                target,
                run,
                mix: Arc::clone(mix),
                dataset: Arc::clone(&plan.dataset),
                pipeline: plan.pipeline,
                budget,
                tally: Rc::clone(&tally),
            });
            for number in numbers {
                let driver = Driver::new(Rc::clone(&shared), number, plan.connections, plan.rate, plan.seed);
                tasks.push(tokio::task::spawn_local(driver.run(number % addresses)));
            }
            join(tasks).await;
        }
        Workload::Site(profile) => {
            let site = Rc::new(Site {
                target,
                run,
                profile: *profile,
                prefix: plan.dataset.keys.prefix.clone(),
                label: plan.label.clone(),
                thread,
                threads: plan.threads,
                filler: Arc::clone(&plan.site_filler),
                tally: Rc::clone(&tally),
                state: RefCell::new(State::new(nodeapi::ledger())),
            });
            for number in numbers {
                let work = nodeapi::run(
                    Rc::clone(&site),
                    budget.clone(),
                    (number, plan.connections),
                    plan.rate,
                    plan.seed,
                    number % addresses,
                );
                tasks.push(tokio::task::spawn_local(work));
            }
            join(tasks).await;
            ledger = std::mem::take(&mut site.state.borrow_mut().ledger);
        }
    }
    reporter.abort();
    // If the receiver is gone, the tally is not needed.
    let _ = sender.send(tally.take());
    ledger
}

async fn join(tasks: Vec<tokio::task::JoinHandle<()>>) {
    for task in tasks {
        task.await.expect("a connection's task does not panic");
    }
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
        let replies = connection.exchange(count, plan.target.timeout).await?;
        if let Some(error) = replies.iter().find_map(|reply| reply.error()) {
            return Err(io::Error::other(String::from_utf8_lossy(error).into_owned()));
        }
        key = end;
    }
    Ok(())
}
