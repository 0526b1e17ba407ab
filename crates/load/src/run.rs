//! Runs a benchmark: prepares the data, starts the workers, collects their counts, and verifies the result.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use procfs_core::FromRead;
use procfs_core::process::Stat;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::Instant;

use crate::connection::Connection;
use crate::pace::Run;
use crate::plan::{Plan, Workload};
use crate::report::{Latencies, Report, Row, Second};
use crate::tally::Tally;
use crate::{nodeapi, report, worker};

/// Why a run failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No address is usable, and this is the first one's error. Its kind is `PermissionDenied` if the server rejects
    /// the user.
    #[error("cannot run the benchmark against {address}")]
    Connect {
        /// The first address.
        address: String,
        /// The cause.
        source: io::Error,
    },
    /// The initial data could not be written.
    #[error("cannot prepare the data")]
    Prepare(#[source] io::Error),
    /// A worker thread could not be spawned.
    #[error("cannot start a thread")]
    Thread(#[source] io::Error),
    /// A worker thread panicked.
    #[error("a worker thread exited unexpectedly")]
    Ended,
}

/// Prepares the data, runs the workload, and returns the report.
///
/// `stop` ends the run early, with a report of the results so far. `on_progress` gets a progress line every second, and
/// `None` after the last one.
///
/// # Errors
/// The run could not start, or a worker thread panicked.
pub async fn run(
    plan: &Arc<Plan>,
    stop: impl Future<Output = ()>,
    on_progress: impl FnMut(Option<&str>),
) -> Result<Report, Error> {
    let mut first = first_connection(plan).await?;
    let mut base = None;
    match &plan.workload {
        Workload::Commands(mix) if plan.prefills => {
            worker::prefill(plan, mix, &mut first).await.map_err(Error::Prepare)?;
        }
        Workload::Commands(_) => {}
        Workload::Site(_) => {
            let read = nodeapi::Baseline::read(&plan.target, &plan.dataset.keys.prefix, &mut first).await;
            base = Some(read.map_err(Error::Prepare)?);
            let prepared = nodeapi::prepare(&plan.target, &plan.dataset.keys.prefix, &mut first).await;
            prepared.map_err(Error::Prepare)?;
        }
    }
    drop(first);

    let cpu_before = cpu_seconds();
    let run = Arc::new(Run::new(plan.warm_up, plan.duration));
    let (sender, receiver) = unbounded_channel();
    let workers: Vec<_> = (0..plan.threads)
        .map(|thread| worker::start(Arc::clone(plan), Arc::clone(&run), thread, sender.clone()))
        .collect::<std::io::Result<_>>()
        .map_err(Error::Thread)?;
    drop(sender);
    let (tally, each_second) = collect(plan, &run, receiver, stop, on_progress).await;
    let now = Instant::now();
    // A run with a request limit ends now.
    let end = if run.end() < now { run.end() } else { now };
    run.pause.record(end - run.started);
    let seconds = end.duration_since(run.started + run.warm_up.min(end - run.started)).as_secs_f64();
    let cpu = cpu_seconds().zip(cpu_before).map(|(after, before)| after - before);

    let mut ledger = nodeapi::ledger();
    for worker in workers {
        ledger.add(worker.join().map_err(|_| Error::Ended)?);
    }
    let mut verified = None;
    if let (true, Some(base)) = (plan.verifies, base) {
        let prefix = &plan.dataset.keys.prefix;
        verified = Some(nodeapi::verify(&plan.target, prefix, &plan.label, &base, ledger).await);
    }
    let [requests, operations] = report::by_name(&tally, &plan.names, seconds);
    let sum = tally.total();
    Ok(Report {
        addresses: plan.target.addresses.clone(),
        load: plan.title.clone(),
        connections: plan.connections,
        threads: plan.threads,
        pipeline: plan.pipeline,
        rate: plan.rate,
        seconds: (seconds * 1000.0).round() / 1000.0,
        total: Row::of(&sum, seconds),
        requests,
        operations,
        lateness: tally.lateness.as_ref().and_then(Latencies::of),
        errors: tally.errors,
        reconnects: tally.reconnects,
        refused_connections: tally.refused,
        longest_pause_ms: run.pause.longest().as_secs_f64() * 1000.0,
        bytes_sent: tally.bytes_sent,
        bytes_received: tally.bytes_received,
        client_cpu_seconds: cpu,
        each_second,
        stopped: run.was_stopped(),
        verified,
        sum,
    })
}

/// Connects to any address. If all fail, returns the first one's error.
async fn first_connection(plan: &Plan) -> Result<Connection, Error> {
    let mut failure = None;
    for address in &plan.target.addresses {
        let opened = match Connection::open(&plan.target, address).await {
            Ok(mut connection) => connection.check(plan.target.timeout).await.map(|()| connection),
            Err(error) => Err(error),
        };
        match opened {
            Ok(connection) => return Ok(connection),
            Err(source) => {
                failure.get_or_insert(Error::Connect { address: address.clone(), source });
            }
        }
    }
    Err(failure.expect("a plan has an address"))
}

/// Sums the workers' tallies second by second, until all workers have ended.
async fn collect(
    plan: &Plan,
    run: &Run,
    mut deltas: UnboundedReceiver<Tally>,
    stop: impl Future<Output = ()>,
    mut on_progress: impl FnMut(Option<&str>),
) -> (Tally, Vec<Second>) {
    let (mut sum, mut seconds) = (Tally::new(&plan.names), Vec::new());
    let mut end_second = |delta: Option<Tally>| {
        let Some(delta) = delta else { return };
        let line = Second::of(&delta, run.started.elapsed());
        sum.add(&delta);
        on_progress(Some(&line.progress_line(&sum.total())));
        if seconds.len() < report::SECONDS_MAX {
            seconds.push(line);
        }
    };
    let mut second: Option<Tally> = None;
    let mut tick = tokio::time::interval(Duration::from_secs(1));
    tick.tick().await;
    let mut stop = pin!(stop);
    loop {
        tokio::select! {
            delta = deltas.recv() => match delta {
                Some(delta) => second.get_or_insert_with(|| Tally::new(&plan.names)).add(&delta),
                None => break,
            },
            _ = tick.tick() => end_second(second.take()),
            () = &mut stop, if !run.was_stopped() => run.stop(),
        }
    }
    end_second(second);
    on_progress(None);
    (sum, seconds)
}

/// Returns this process's CPU time. The kernel reports it in hundredths of a second on every architecture.
fn cpu_seconds() -> Option<f64> {
    let stat = Stat::from_file("/proc/self/stat").ok()?;
    Some((stat.utime + stat.stime) as f64 / 100.0)
}
