//! The statistics of a read-only script's trial. They count only if the trial completes, because the script otherwise
//! runs again.

use std::cell::RefCell;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use quorate_commands::{AclDenied, Args, CallOutcome, Command, LocalNode, LogLevel, Lookups, Settings, User};
use quorate_keyspace::DbIndex;
use smallvec::SmallVec;

use super::call_stats::CallContext;

#[derive(Debug)]
pub(crate) struct TrialStats<'a> {
    node: &'a CallContext<'a>,
    /// Bounded by the trial's step budget.
    calls: RefCell<SmallVec<(&'static Command, Duration), 8>>,
    lookups: Lookups,
}

impl<'a> TrialStats<'a> {
    /// Returns `None` while a client monitors the node, because it would see commands twice.
    pub(crate) fn new(node: &'a CallContext<'a>) -> Option<TrialStats<'a>> {
        let is_possible = node.context.notifications.monitors.is_empty();
        is_possible.then(|| TrialStats { node, calls: RefCell::default(), lookups: Lookups::default() })
    }

    pub(crate) fn lookups(&self) -> &Lookups {
        &self.lookups
    }

    /// Adds the statistics to those of the node.
    pub(crate) fn commit(self) {
        let stats = &self.node.context.stats;
        for (command, took) in self.calls.into_inner() {
            stats.called(stats.index(command), took, false);
        }
        stats.lookups.hits.fetch_add(self.lookups.hits.into_inner(), Relaxed);
        stats.lookups.misses.fetch_add(self.lookups.misses.into_inner(), Relaxed);
    }
}

/// Accesses and tracked keys pass through, because repeating them changes nothing. Errors and log lines abandon a trial.
impl LocalNode for TrialStats<'_> {
    fn settings(&self) -> &Settings {
        self.node.settings()
    }

    fn counts_accesses(&self) -> bool {
        self.node.counts_accesses()
    }

    fn record_access(&self, db: DbIndex, key: &[u8]) {
        self.node.record_access(db, key);
    }

    fn before_call(&self, db: DbIndex, command: &'static Command, args: Args<'_>) {
        self.node.before_call(db, command, args);
    }

    fn call(&self, command: &'static Command, run: &mut dyn FnMut() -> CallOutcome) {
        let start = Instant::now();
        run();
        self.calls.borrow_mut().push((command, start.elapsed()));
    }

    fn count_error(&self, _: &[u8]) {}

    fn error_propagated(&self) {}

    fn log_denial(&self, _: &User, _: AclDenied, _: &'static Command, _: Args<'_>) {}

    fn log(&self, _: LogLevel, _: &[u8]) {}
}
