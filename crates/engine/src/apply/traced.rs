//! Names the log entry at which a node keeps dying.
//!
//! SIGKILL and an abort leave no time for a log line. So a start that follows a crash records each entry before it applies
//! it ([`ApplyTrace`]), until it is well past the end that the log had at that start, and a step in which two runs
//! have died is reported. Otherwise applying costs one comparison per chunk of entries. A panic is reported at once.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_raft::{Capture, Committed, Fault, LogId, Members, StateMachine};
use quorate_storage::{ApplyTrace, Crash, Step};

use super::applier::Applier;
use super::shared::SharedState;

/// Entries beyond the end of the log that are recorded too: an entry may be applied before it is on this node's disk.
const TRACED_BEYOND_LOG: u64 = 1024;
/// Log lines are written by another thread, which gets this long before the node may die again.
const CRASH_BACKOFF: Duration = Duration::from_millis(100);

/// The state machine, with a record of what it is doing.
pub(crate) struct Traced {
    machine: Applier,
    /// `None` on an injected disk, which is not expected to outlive a process crash.
    tracer: Option<Tracer>,
}

pub(crate) struct Tracer {
    trace: Arc<ApplyTrace>,
    shared: Arc<SharedState>,
    data_dir: PathBuf,
    /// Entries below this index are recorded.
    until: u64,
}

impl Tracer {
    /// Reports where the last run died. `last` is the end of the log.
    pub(crate) async fn start(
        trace: Arc<ApplyTrace>,
        shared: Arc<SharedState>,
        data_dir: &Path,
        last: u64,
    ) -> Tracer {
        if let Some(crash) = trace.crash() {
            // A process that is killed from outside is often applying some entry. Only a repetition points to it.
            if crash.count > 1 {
                report(crash, data_dir);
            } else {
                tracing::info!(step = ?crash.step, "the previous run ended without a graceful shutdown");
            }
            tokio::time::sleep(CRASH_BACKOFF).await;
        }
        let until = if trace.follows_crash() { last.saturating_add(TRACED_BEYOND_LOG) } else { 0 };
        Tracer { trace, shared, data_dir: data_dir.to_owned(), until }
    }
}

impl Traced {
    pub(crate) fn new(machine: Applier, tracer: Option<Tracer>) -> Traced {
        Traced { machine, tracer }
    }
}

impl StateMachine for Traced {
    fn apply(&mut self, entries: Vec<Committed>) -> Result<(), Fault> {
        let Some(tracer) = &self.tracer else { return self.machine.apply(entries) };
        let _guard = PanicGuard(tracer);
        if entries.first().is_none_or(|first| first.id.index >= tracer.until) {
            return self.machine.apply(entries);
        }
        let applied = entries.into_iter().try_for_each(|entry| {
            tracer.trace.record(Some(Step::Entry(entry.id.index)));
            self.machine.apply(vec![entry])
        });
        // An error describes itself, and needs no trace.
        tracer.trace.record(None);
        applied
    }

    fn capture(&mut self) -> Box<dyn Capture> {
        self.machine.capture()
    }

    fn install(
        &mut self,
        last: LogId,
        members: &Members,
        blocks: &mut dyn Iterator<Item = Result<Bytes, Fault>>,
    ) -> Result<(), Fault> {
        let record = |step| self.tracer.iter().for_each(|tracer| tracer.trace.record(step));
        record(Some(Step::Snapshot(last.index)));
        let installed = self.machine.install(last, members, blocks);
        record(None);
        installed
    }
}

/// Reports the entry that a panic interrupts.
struct PanicGuard<'a>(&'a Tracer);

impl Drop for PanicGuard<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let step = Step::Entry(self.0.shared.applied() + 1);
            self.0.trace.record(Some(step));
            let before =
                self.0.trace.crash().filter(|crash| crash.step == step).map_or(0, |crash| crash.count);
            report(Crash { step, count: before.saturating_add(1) }, &self.0.data_dir);
        }
    }
}

fn report(Crash { step, count }: Crash, data_dir: &Path) {
    match step {
        Step::Entry(index) => tracing::error!(
            times = count,
            "this node crashed while applying entry {index}. If it keeps crashing there, give it more \
             memory. If all nodes do, stop one, run `quorate recover {} FILE --before {index}`, and \
             restore FILE into a new cluster",
            quorate_settings::shell_word(data_dir)
        ),
        Step::Snapshot(index) => tracing::error!(
            times = count,
            "this node crashed while loading the snapshot of entry {index}. If it keeps crashing there, \
             give it more memory"
        ),
    }
}
