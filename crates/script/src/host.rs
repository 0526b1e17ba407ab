//! The interface through which a script reaches commands, the server log and its random seed.
//!
//! For a replicated script, the host's results must depend only on the Raft log.

use quorate_resp::Value;

/// Runs a script's commands.
pub trait Host {
    /// Returns a command's steps beyond those of its arguments and its reply: it may traverse whole values, whatever it
    /// replies. Queried before the command runs.
    fn steps(&mut self, args: &[Vec<u8>]) -> usize;

    /// Runs a command, and returns its RESP2 or RESP3 reply. An error is a [`Value::Error`].
    fn call(&mut self, args: &[Vec<u8>], resp3: bool) -> Value;

    /// The steps of work that the last command has done. Queried once after each [`Host::call`].
    fn steps_done(&mut self) -> usize {
        0
    }

    /// The part of [`Host::steps_done`] beyond the command's charge under runtime V1. The reserve pays for it.
    fn surcharge(&self) -> usize {
        0
    }

    /// Whether the script must be aborted with [`Abort::Host`](crate::Abort::Host). Queried after each [`Host::call`].
    fn is_aborted(&self) -> bool {
        false
    }

    /// Returns the size of the data. Growth is charged as steps, because a command can write far more than its
    /// arguments.
    fn stored_bytes(&self) -> usize;

    /// Reports the accounted size of the Lua heap and the arguments, before a command. It is the same on every node.
    fn set_heap_bytes(&mut self, _bytes: usize) {}

    /// The memory that the commands so far keep allocated: replies, messages, and the growth of the data.
    fn retained_bytes(&self) -> usize {
        0
    }

    /// Whether the script's user may run a command; `None` for an unknown command.
    fn may_call(&mut self, args: &[Vec<u8>]) -> Option<bool>;

    /// Writes a line to the server log.
    fn log(&mut self, level: LogLevel, line: &[u8]);

    /// Called at the end if the script's result is the error reply of one of its commands.
    fn error_propagated(&mut self);

    /// Returns the seed for `math.random`.
    fn seed(&mut self) -> u64;

    /// Whether the reply of the last command depends on the current time. Queried after each [`Host::call`].
    fn has_read_clock(&self) -> bool {
        false
    }

    /// Reports that the rest of the run may depend on this input. Runtime V1 reports nothing.
    fn depends_on(&mut self, _input: Input) {}
}

/// An input of a script other than its arguments and the data. Another run of the same call may get another value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Input {
    /// `math.random`.
    Random,
    /// A reply that [depends on the current time](Host::has_read_clock), unless the script only returns it.
    Clock,
    /// `os.clock`, which counts more steps if a smaller budget exhausts its reserve.
    Budget,
}

/// Redis' log levels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is Redis' level of that name")]
pub enum LogLevel {
    Debug,
    Verbose,
    Notice,
    Warning,
}

impl LogLevel {
    /// The level of a script's number.
    pub(crate) fn from_number(number: i64) -> Option<LogLevel> {
        Some(match number {
            0 => LogLevel::Debug,
            1 => LogLevel::Verbose,
            2 => LogLevel::Notice,
            3 => LogLevel::Warning,
            _ => return None,
        })
    }
}
