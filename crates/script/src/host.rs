//! What a script needs from outside.
//!
//! For: keeping commands, logs and seeds out of this crate. Leaves to others: all of it.
//! Invariant: a host's answers are a function of the log where the script is replicated.

use quorate_resp::Value;

/// Runs a script's commands.
pub trait Host {
    /// How many steps a command takes beyond those that its arguments and its reply count for: it may pass over whole
    /// values, whatever it answers. Asked before it runs.
    fn steps(&mut self, args: &[Vec<u8>]) -> usize;

    /// Runs a command; its reply as RESP3 or RESP2 has it, an error as [`Value::Error`].
    fn call(&mut self, args: &[Vec<u8>], resp3: bool) -> Value;

    /// The steps of work that the last command has done. Queried once after each [`Host::call`].
    fn steps_done(&mut self) -> usize {
        0
    }

    /// Whether the script must be aborted with [`Abort::Host`](crate::Abort::Host). Queried after each [`Host::call`].
    fn is_aborted(&self) -> bool {
        false
    }

    /// How many bytes the data takes. What a command adds without having been sent it has to be written all the same.
    fn stored_bytes(&self) -> usize;

    /// Reports, before a command, what the Lua heap and the command's arguments count as. The same on every node.
    fn set_heap_bytes(&mut self, _bytes: usize) {}

    /// The memory that the commands so far keep allocated: replies, messages, and the growth of the data.
    fn retained_bytes(&self) -> usize {
        0
    }

    /// Whether the script's user may run a command; nothing if there is no such command.
    fn may_call(&mut self, args: &[Vec<u8>]) -> Option<bool>;

    /// Takes a line that a script wants in the log of the node.
    fn log(&mut self, level: LogLevel, line: &[u8]);

    /// Hears, at the end, that the script's result is an error that one of its commands has answered.
    fn error_propagated(&mut self);

    /// Seeds the random numbers of the script.
    fn seed(&mut self) -> u64;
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
