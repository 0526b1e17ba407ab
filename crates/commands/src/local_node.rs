//! The node that answers a request, as commands see it.
//!
//! For: settings that replies show, and what the node keeps of a script's doings: counters, and lines in its log.
//! Leaves to others: where they are kept (the node).
//! Invariant: nothing of it reaches the state. The other nodes run the same commands without one.

use std::fmt;

use quorate_keyspace::DbIndex;
use quorate_script::LogLevel;

use crate::{AclDenied, Args, Command, Settings, User};

/// What became of a command that a script has called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallOutcome {
    /// It has run.
    Done,
    /// It has run, and its reply is an error.
    Failed,
    /// A script may not run it, or not now.
    Rejected,
}

/// The node that answers.
pub trait LocalNode: fmt::Debug {
    /// Its own settings.
    fn settings(&self) -> &Settings;

    /// Most connections that it has room for, whatever the cluster's setting says.
    fn client_capacity(&self) -> usize {
        usize::MAX
    }

    /// Which messages it writes to its log now, in Redis' words, if it is known.
    fn log_level(&self) -> Option<&'static str> {
        None
    }

    /// Runs a command that a script calls, by calling `run` once, and counts it.
    fn call(&self, command: &'static Command, run: &mut dyn FnMut() -> CallOutcome);

    /// Sees a command that a script is about to run in this database, and may look at what it reads.
    fn before_call(&self, db: DbIndex, command: &'static Command, args: Args<'_>);

    /// Counts an error that a script was answered.
    fn count_error(&self, text: &[u8]);

    /// Hears that the script's own reply is such an error, which counts once.
    fn error_propagated(&self);

    /// Notes what a script wanted and its user may not do.
    fn log_denial(&self, user: &User, denied: AclDenied, command: &'static Command, args: Args<'_>);

    /// Takes a line of a script for its log.
    fn log(&self, level: LogLevel, line: &[u8]);
}

/// Settings by themselves: a node that counts and logs nothing.
impl LocalNode for Settings {
    fn settings(&self) -> &Settings {
        self
    }

    fn call(&self, _: &'static Command, run: &mut dyn FnMut() -> CallOutcome) {
        run();
    }

    fn before_call(&self, _: DbIndex, _: &'static Command, _: Args<'_>) {}

    fn count_error(&self, _: &[u8]) {}

    fn error_propagated(&self) {}

    fn log_denial(&self, _: &User, _: AclDenied, _: &'static Command, _: Args<'_>) {}

    fn log(&self, _: LogLevel, _: &[u8]) {}
}
