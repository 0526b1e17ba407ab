//! What a connection goes by before a command runs: facts of a row that Redis' flags do not tell.
//!
//! Leaves to others: what is done about them (the sessions of `quorate-node`; `scripting`).
//! Invariant: a command that says nothing of these is as most are.

use quorate_keyspace::{DbIndex, Millis};
use quorate_resp::Reply;

use crate::{Args, Error};

/// Commands that are answered in their place, without waiting for what precedes them: their reply depends on the connection
/// alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "each variant is the command of that name; its row documents it")]
pub enum ImmediateCommand {
    AclWhoami,
    ClientCaching,
    ClientGetname,
    ClientGetredir,
    ClientId,
    ClientNoEvict,
    ClientNoTouch,
    ClientReply,
    ClientSetinfo,
    ClientSetname,
    ClientTrackinginfo,
    Cluster,
    Discard,
    Echo,
    Module,
    Multi,
    Ping,
    Replicaof,
    Select,
    Unwatch,
}

/// What an open transaction does with a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InMulti {
    /// Queues it, or refuses it if it has the flag `no_multi`.
    Queued,
    /// Runs it at once.
    Runs,
    /// Runs the queue.
    Executes,
    /// Is dropped by it, which takes no memory.
    Discards,
}

/// Whether a command waits until there is something to answer.
#[derive(Debug, Clone, Copy)]
pub enum BlockMode {
    /// It does not.
    Never,
    /// It does, for as long as it was given.
    Always,
    /// Only if its arguments say so by this function.
    IfRequested(fn(Args<'_>) -> bool),
}

impl BlockMode {
    /// Whether any request of the command may wait.
    #[inline]
    pub fn is_possible(self) -> bool {
        !matches!(self, BlockMode::Never)
    }

    /// Whether this very request may wait.
    #[inline]
    pub fn applies_to(self, args: Args<'_>) -> bool {
        match self {
            BlockMode::Never => false,
            BlockMode::Always => true,
            BlockMode::IfRequested(asks) => asks(args),
        }
    }
}

/// Runs a command of the session for a script, which has a database and the agreed time, but no connection.
pub type InScriptFn = fn(&mut DbIndex, Millis, Args<'_>, &mut Reply) -> Result<(), Error>;
