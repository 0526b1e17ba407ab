//! The fault `power-cut`: kills all nodes during a burst of writes, and records the loss reports before and after.
//!
//! Log appends bypass the page cache, so SIGKILL loses the same entries as a power cut. [`quorate_history`] checks the
//! loss.

use std::io;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use quorate_history::{Action, Fault, POWER_CUT};

use crate::client::Client;
use crate::cluster::Cluster;
use crate::faults::RECOVERY_TIMEOUT;

/// How long the clients write without pauses before the cut. It exceeds the bound, so that a longer loss can show.
const BURST_INTERVAL: Duration = Duration::from_millis(300);
/// The longest wait for the reply that triggers the cut.
const REPLY_TIMEOUT: Duration = Duration::from_millis(100);

/// Injects a power cut and restarts the nodes. `observer` records the loss reports.
pub(crate) fn inject(cluster: &mut Cluster, observer: &mut Client<'_>) -> io::Result<Fault> {
    let run = observer.run;
    // The checker needs the previous report to recognise a new one.
    if !record_report(observer) {
        return Err(io::Error::new(io::ErrorKind::TimedOut, "no node accepted a write before the power cut"));
    }
    run.is_bursting.store(true, Ordering::Relaxed);
    thread::sleep(BURST_INTERVAL);
    // An acknowledged write is least likely to be on a disk right after its reply.
    let succeeded = || run.counts[0].load(Ordering::Relaxed);
    let (before, deadline) = (succeeded(), run.elapsed() + REPLY_TIMEOUT);
    while succeeded() == before && run.elapsed() < deadline {
        thread::yield_now();
    }
    let from = run.micros();
    cluster.kill_all();
    let fault = Fault { name: POWER_CUT.to_owned(), from, to: run.micros(), lasting: false };
    run.is_bursting.store(false, Ordering::Relaxed);
    cluster.spawn_all()?;
    // After a failure, the caller finds that the cluster did not recover, or the checker finds no report.
    record_report(observer);
    Ok(fault)
}

/// Records the latest loss report. Returns false if no node accepts a write in time.
fn record_report(observer: &mut Client<'_>) -> bool {
    let run = observer.run;
    let deadline = run.elapsed() + RECOVERY_TIMEOUT;
    while run.elapsed() < deadline {
        // The report precedes this write in the log, so the node that acknowledges the write has applied the report.
        if observer.perform(run.shared.next_append()).is_some()
            && observer.perform(Action::LossReport).is_some()
        {
            return true;
        }
    }
    false
}
