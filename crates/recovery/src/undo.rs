//! Undo on a running cluster: which keys to bring back, and how to write them without a race.
//!
//! ```text
//! quorate undo:  snapshot + log ─► replay ─► Plan ─► keys with their WATCH versions ─┐
//!                            ▲                                                       ▼
//!                            └──── the log ◄── per key: WATCH, RESTORE ◄── Node::restore_keys
//! ```
//!
//! The [`Plan`] observes a replay that follows the live log, so it knows every write up to the replay's position. The
//! `WATCH` version at that position covers all later writes. `docs/decisions/0043-undo.md` has the argument.

mod plan;
mod restore;

pub use self::plan::{Batch, Fate, Plan, PlannedKey, Scope, Target};
pub use self::restore::{
    FailedRestore, KeyRestore, MalformedRestores, REQUEST_BYTES_MAX, REQUEST_KEYS_MAX, RestoreOutcome,
    decode_restores,
};
