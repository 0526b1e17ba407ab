//! Hooks into the node that holds the client's connection: its local settings, statistics and log.
//!
//! Nothing obtained here may affect the replicated state. The other nodes run the same commands without these hooks.

use std::fmt;

use quorate_keyspace::{DbIndex, Millis, Version};
use quorate_script::LogLevel;

use crate::{AclDenied, Args, Command, Settings, User};

/// The outcome of a command that a script called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallOutcome {
    /// The command succeeded.
    Done,
    /// The command ran and replied with an error.
    Failed,
    /// The command was rejected before it ran.
    Rejected,
}

/// The node that replies to the client.
pub trait LocalNode: fmt::Debug {
    /// Returns the node's local settings.
    fn settings(&self) -> &Settings;

    /// Returns how many connections the node can hold, regardless of `maxclients`.
    fn client_capacity(&self) -> usize {
        usize::MAX
    }

    /// Returns the current log level under Redis' name, if known.
    fn log_level(&self) -> Option<&'static str> {
        None
    }

    /// Returns the password that has this stored form, if the node knows it.
    fn recall_password(&self, _stored: &str) -> Option<String> {
        None
    }

    /// Returns whether the client's lookups count as accesses for eviction.
    fn counts_accesses(&self) -> bool {
        false
    }

    /// Logs an access to a key, soon.
    fn record_access(&self, _db: DbIndex, _key: &[u8]) {}

    /// Returns the newest key version and the time up to which a node may have forgotten its reads.
    fn forgotten_reads(&self) -> Option<(Version, Millis)> {
        None
    }

    /// Returns the microseconds for a reply to `TIME`, which are at least `least`.
    fn report_time(&self, least: i64) -> i64 {
        least
    }

    /// Calls `run` once to execute a script's command, and records its statistics.
    fn call(&self, command: &'static Command, run: &mut dyn FnMut() -> CallOutcome);

    /// Called before a script runs a command in `db`. The node may inspect the keys that it reads.
    fn before_call(&self, db: DbIndex, command: &'static Command, args: Args<'_>);

    /// Counts an error reply that a script received.
    fn count_error(&self, text: &[u8]);

    /// Reports that the script returned such an error as its own reply, which must not be counted twice.
    fn error_propagated(&self);

    /// Counts a script that was aborted at a limit.
    fn script_aborted(&self) {}

    /// Reports that the writes of an aborted script were undone.
    fn script_rolled_back(&self) {}

    /// Records an ACL denial of a script's command.
    fn log_denial(&self, user: &User, denied: AclDenied, command: &'static Command, args: Args<'_>);

    /// Writes a line of `redis.log` to the server log.
    fn log(&self, level: LogLevel, line: &[u8]);
}
