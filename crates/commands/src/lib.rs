//! The command table and the implementation of Redis' commands over the replicated [`State`].
//!
//! The apply task runs writes, and connection tasks run reads. Commands that need the connection or the cluster
//! (`Route::Session`) are implemented by `quorate-engine`.
//!
//! # Invariants
//!
//! - Commands are deterministic: no clock, local randomness, environment or node-specific iteration order. Time, seed
//!   and version come from the log entry through [`WriteContext`].
//! - A command that fails has written no reply and changed nothing.
//! - A command's name appears only in its row in [`table`]. Its cost, blocking and behaviour in `MULTI` are fields of
//!   that row.
//!
//! # Adding a command
//!
//! Write `fn name(&mut Write, Args, &mut Reply) -> Result<(), Error>` (or with `&Read`) in its group's directory, a row
//! in `table/<group>.rs`, and a golden script in `tests/golden/<group>/`. `docs/commands.md` is generated.

mod accesses;
mod acl;
mod args;
mod bitmaps;
mod blocking;
mod ceiling;
mod command;
mod config;
mod context;
pub mod declared;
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
pub mod idle_time;
mod introspection;
mod items;
mod key_search;
mod keys;
mod levels;
mod lists;
mod local_node;
pub mod locks;
mod long_double;
mod memory;
mod no_op;
mod operands;
mod pubsub;
pub mod rdb;
mod reply_time;
mod sampling;
mod scan;
mod scripting;
mod sets;
pub mod settings;
mod slot;
mod sort;
mod sorted_sets;
mod state;
mod streams;
mod strings;
pub mod table;
pub mod time;
mod version;
mod work_estimate;

pub use accesses::Accesses;
pub use acl::{
    AclDenied, Credential, DEFAULT_USER, Denial, DenialReason, InvalidUser, PasswordHash, Principal, User,
    Users,
};
pub use args::Args;
pub use blocking::{
    BlockContext, PendingDeliveries, PendingDelivery, Ticket, UNBLOCKED, Unblock, UnblockOutcome,
    UnblockSink, Unblocker, Waiter, Waiters,
};
pub use ceiling::{MemoryCeiling, MemoryReport};
pub use command::{
    Argument, ArgumentKind, BeginSearch, BlockMode, Categories, Category, Command, Cost, FindKeys, Flag,
    Flags, Group, Growth, ImmediateCommand, InMulti, InScriptFn, IsShortFn, KeyFlag, KeyFlags, KeySpec,
    NoOpFn, ReadFn, Redaction, Route, SessionCommand, Work, WriteFn,
};
pub use config::write_config;
pub use context::{Lookups, Read, UsedInputs, Write, WriteContext, read, read_within, write, write_or_block};
pub use error::Error;
pub use events::{Event, EventClass, EventClasses, Events, Message, PubsubEvent};
pub use eviction::{Evicted, EvictedWithoutTtl, tracks_reads};
pub use introspection::syntax;
pub use key_search::{KeyPosition, KeyPositions, keys};
pub use levels::{FEATURE_LEVEL_MAX, FEATURES, Feature};
pub use local_node::{CallOutcome, LocalNode};
pub use no_op::try_no_op;
pub use quorate_script::{Interpreter, LogLevel};
pub use reply_time::ReplyTime;
pub use scripting::declares_no_writes;
pub use settings::Settings;
pub use slot::{SLOTS, key_slot};
pub use state::VERSION as STATE_VERSION;
pub use state::subscriptions::{SUBSCRIPTION_BYTES_MAX, SubscriptionKind, Subscriptions, pattern_matches};
pub use state::{DecodeError, Scripts, State, StateDecoder, StateEncoder, StateSnapshot};
pub use streams::progress::group_lag;
pub use streams::read::{XreadBlock, resolve_last_ids, xread_block};
pub use table::{all_commands, commands, lookup, resolve};
pub use version::REDIS_VERSION;
use version::redis_version;
pub use work_estimate::{SHORT_WORK_BYTES_MAX, later_work_bytes, work_bytes};
