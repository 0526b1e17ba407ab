//! The one command table and everything that a command does to the replicated state.
//!
//! For: finding a request's command, checking it, and running it against [`State`].
//! Leaves to others: the wire (`quorate-resp`), the containers (`quorate-keyspace`), and whatever a
//! command asks of its connection or of the cluster (`Route::Session`, run by `quorate-node`).
//!
//! Invariants:
//! - Pure and deterministic: no clock, no local randomness, no environment, no iteration order that
//!   differs between nodes. Time, seed and version arrive with [`WriteContext`] from the log entry.
//! - A command that fails has written nothing to the reply and changed nothing in the state.
//! - A command's name is written in one place, its row below [`table`].
//!
//! Called by: the apply task (writes), each connection's task (reads), and the tests.
//!
//! How a command is added: write `fn name(&mut Write, Args, &mut Reply) -> Result<(), Error>` (or with
//! `&Read`) in its group's folder, and a row in `table/<group>.rs` that points at it. A golden script in
//! `tests/golden/<group>/` shows its replies; `docs/commands.md` follows from the row.
//! Whatever else decides something about it is a field of the row: its cost, whether it waits, what `MULTI` does with it.

mod acl;
mod args;
mod bitmaps;
mod blocking;
mod ceiling;
mod command;
mod config;
mod context;
mod error;
mod events;
mod eviction;
mod expiry;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod geo;
pub mod glob;
mod hashes;
mod hyperloglog;
mod introspection;
mod items;
mod key_search;
mod keys;
mod lists;
mod local_node;
mod long_double;
mod memory;
mod operands;
mod pubsub;
pub mod rdb;
mod reply_time;
mod sampling;
mod scan;
mod scripting;
mod sets;
pub mod settings;
mod sort;
mod sorted_sets;
mod state;
mod streams;
mod strings;
pub mod table;
mod version;
mod work_estimate;

pub use acl::{AclDenied, DEFAULT_USER, DenialReason, PasswordHash, User, Users};
pub use args::Args;
pub use blocking::{
    BlockContext, PendingDeliveries, PendingDelivery, Ticket, UNBLOCKED, Unblock, UnblockOutcome,
    UnblockSink, Unblocker, Waiter, Waiters,
};
pub use ceiling::MemoryCeiling;
pub use command::{
    Argument, ArgumentKind, BeginSearch, BlockMode, Categories, Category, Command, Cost, FindKeys, Flag,
    Flags, Group, Growth, ImmediateCommand, InMulti, InScriptFn, IsShortFn, KeyFlag, KeyFlags, KeySpec,
    ReadFn, Redaction, Route, SessionCommand, Work, WriteFn,
};
pub use context::{Lookups, Read, Write, WriteContext, read, read_within, write, write_or_block};
pub use error::Error;
pub use events::{Event, EventClass, EventClasses, Events, Message, PubsubEvent};
pub use eviction::{Evicted, tracks_reads};
pub use introspection::syntax;
pub use key_search::{KeyPosition, KeyPositions, keys};
pub use local_node::{CallOutcome, LocalNode};
pub use quorate_script::LogLevel;
pub use reply_time::ReplyTime;
pub use scripting::declares_no_writes;
pub use settings::Settings;
pub use state::VERSION as STATE_VERSION;
pub use state::subscriptions::{SUBSCRIPTION_BYTES_MAX, SubscriptionKind, Subscriptions, pattern_matches};
pub use state::{DecodeError, Scripts, State, StateDecoder, StateEncoder, StateSnapshot};
pub use streams::read::{XreadBlock, resolve_last_ids, xread_block};
pub use table::{commands, lookup, resolve};
pub use version::redis_version;
pub use work_estimate::{SHORT_WORK_BYTES_MAX, work_bytes};

/// The version of Redis whose behaviour clients may rely on at every feature level; see [`redis_version`].
pub const REDIS_VERSION: &str = "7.2.4";
