//! The interface through which a tool observes the writes of a replay.

use quorate_commands::{Args, Command, KeyFlag, keys};
use quorate_keyspace::{Changes, DbIndex};

use super::{Data, Position};

/// A script's commands are kept with at most this many bytes of each argument that is not a key.
const SCRIPT_ARGUMENT_BYTES_MAX: usize = 256;

/// Receives the writes of a replay, in order.
pub trait Observer {
    /// Precedes each request. It is not called for a batch that was logged twice.
    fn before_request(&mut self, _position: Position, _data: Data<'_>) {}

    /// Follows each command, even if it changed nothing, and each other step that changed keys.
    fn step(&mut self, step: &Step<'_>, after: Data<'_>);
}

/// One command, or another change of keys.
#[derive(Debug)]
pub struct Step<'a> {
    /// The current request. At the end of an entry it is the position after the last request.
    pub position: Position,
    /// The cluster time, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The number of the node that received the command.
    pub node: Option<u32>,
    /// The cause of the changes.
    pub cause: Cause<'a>,
    /// The number of keys that it removed with `FLUSHALL` or `FLUSHDB`.
    pub flushed_keys: u64,
    pub(crate) changes: &'a [(DbIndex, Changes)],
}

impl Step<'_> {
    /// Iterates over the changed keys outside [`Step::replaced_dbs`]. A key may repeat.
    pub fn changed_keys(&self) -> impl Iterator<Item = (u8, &[u8])> {
        self.changes.iter().flat_map(|(db, changes)| changes.keys.iter().map(|key| (db.as_u8(), &**key)))
    }

    /// Iterates over the databases that were flushed or swapped. Any of their keys may have changed.
    pub fn replaced_dbs(&self) -> impl Iterator<Item = u8> {
        self.changes.iter().filter(|(_, changes)| changes.all).map(|(db, _)| db.as_u8())
    }

    /// Returns whether the key may have changed.
    #[must_use]
    pub fn changes(&self, db: u8, key: &[u8]) -> bool {
        self.replaced_dbs().any(|replaced| replaced == db) || self.changed_keys().any(|one| one == (db, key))
    }
}

/// The cause of a [`Step`].
#[derive(Debug, Clone, Copy)]
pub enum Cause<'a> {
    /// A client's command.
    Command {
        /// The command.
        call: Call<'a>,
        /// Whether it ran between `MULTI` and `EXEC`.
        in_transaction: bool,
        /// The successful writes of a script, even if the script was rolled back afterwards.
        script_calls: &'a [OwnedCall],
    },
    /// A blocked client was served.
    Unblocked(Call<'a>),
    /// Popped elements did not reach their client, and were put back.
    PutBack,
    /// Keys or hash fields expired.
    Expiry,
    /// Keys were evicted.
    Eviction,
}

/// A command with its arguments.
#[derive(Debug, Clone, Copy)]
pub struct Call<'a> {
    /// The selected database.
    pub db: u8,
    pub(crate) command: &'static Command,
    pub(crate) args: CallArgs<'a>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum CallArgs<'a> {
    Borrowed(&'a [&'a [u8]]),
    Owned(&'a [KeptArgument]),
}

impl<'a> Call<'a> {
    pub(super) fn new(db: DbIndex, command: &'static Command, args: &'a [&'a [u8]]) -> Call<'a> {
        Call { db: db.as_u8(), command, args: CallArgs::Borrowed(args) }
    }

    /// Returns the command's name in upper case.
    #[must_use]
    pub fn name(&self) -> String {
        self.command.full_name().to_uppercase()
    }

    /// Returns the name as sent and the arguments, with passwords redacted.
    #[must_use]
    pub fn redacted_args(&self) -> Vec<Vec<u8>> {
        self.command.hidden.apply(Args::new(&self.args())).into_iter().map(<[u8]>::to_vec).collect()
    }

    /// Returns whether only the start of an argument was kept.
    #[must_use]
    pub fn is_shortened(&self, index: usize) -> bool {
        matches!(self.args, CallArgs::Owned(args) if args.get(index).is_some_and(|arg| arg.is_shortened))
    }

    /// Returns whether the command takes no keys, like `FLUSHALL`.
    #[must_use]
    pub fn is_keyless(&self) -> bool {
        self.command.keys.is_empty()
    }

    /// Returns the keys that the arguments name for writing, whether or not they exist.
    #[must_use]
    pub fn written_keys(&self) -> Vec<&'a [u8]> {
        let args = self.args();
        let found = keys(self.command, Args::new(&args)).unwrap_or_default();
        found.iter().filter(|key| !key.flags.has(KeyFlag::Ro)).map(|key| args[key.index]).collect()
    }

    /// Returns the name as sent and the arguments. They may hold passwords.
    pub(crate) fn args(&self) -> Vec<&'a [u8]> {
        match self.args {
            CallArgs::Borrowed(args) => args.to_vec(),
            CallArgs::Owned(args) => args.iter().map(|arg| &*arg.bytes).collect(),
        }
    }
}

/// A command that a script called. Long values are shortened.
#[derive(Debug)]
pub struct OwnedCall {
    db: DbIndex,
    command: &'static Command,
    args: Vec<KeptArgument>,
}

#[derive(Debug)]
pub(crate) struct KeptArgument {
    bytes: Box<[u8]>,
    is_shortened: bool,
}

impl KeptArgument {
    fn new(arg: &[u8], bytes_max: usize) -> KeptArgument {
        KeptArgument { bytes: arg[..arg.len().min(bytes_max)].into(), is_shortened: arg.len() > bytes_max }
    }
}

impl OwnedCall {
    pub(super) fn new(db: DbIndex, command: &'static Command, args: Args<'_>) -> OwnedCall {
        let mut kept: Vec<_> =
            args.as_slice().iter().map(|arg| KeptArgument::new(arg, SCRIPT_ARGUMENT_BYTES_MAX)).collect();
        for key in keys(command, args).unwrap_or_default() {
            kept[key.index] = KeptArgument::new(args.at(key.index), usize::MAX);
        }
        OwnedCall { db, command, args: kept }
    }

    /// Borrows the command.
    #[must_use]
    pub fn as_call(&self) -> Call<'_> {
        Call { db: self.db.as_u8(), command: self.command, args: CallArgs::Owned(&self.args) }
    }
}
