//! Command properties that sessions need and that Redis' flags do not express.

use quorate_keyspace::{DbIndex, Millis};
use quorate_resp::Reply;

use crate::{Args, Error};

/// Session commands whose reply depends only on the connection, so they run without waiting for earlier requests.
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

/// A command's behaviour inside `MULTI`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InMulti {
    /// It is queued, or rejected if it has the flag `no_multi`.
    Queued,
    /// It runs at once.
    Runs,
    /// It executes the queued commands.
    Executes,
    /// It discards the transaction, and needs no memory.
    Discards,
}

/// Whether a command can block.
#[derive(Debug, Clone, Copy)]
pub enum BlockMode {
    /// It never blocks.
    Never,
    /// It blocks until data arrives or its timeout passes.
    Always,
    /// It blocks only if this function accepts its arguments.
    IfRequested(fn(Args<'_>) -> bool),
}

impl BlockMode {
    /// Whether any request of the command can block.
    #[inline]
    pub fn is_possible(self) -> bool {
        !matches!(self, BlockMode::Never)
    }

    /// Whether this request can block.
    #[inline]
    pub fn applies_to(self, args: Args<'_>) -> bool {
        match self {
            BlockMode::Never => false,
            BlockMode::Always => true,
            BlockMode::IfRequested(requests_block) => requests_block(args),
        }
    }
}

/// Runs a session command for a script, which has a database and the cluster time but no connection.
pub type InScriptFn = fn(&mut DbIndex, Millis, Args<'_>, &mut Reply) -> Result<(), Error>;
