//! Data in from Redis and out to it: its files, and a running server as its replica.
//!
//! ```text
//! dump.rdb ──► rdb ──┐
//! AOF ───────► aof ──┼──► load ──► target ──► a node, by RESP
//! Redis ─────► live ─┘              compare: both sides, key by key
//!       └────► scan ──────────────► a node, for a Redis that feeds no replica
//! a node ────► export ──► dump.rdb
//! ```
//!
//! For: `quorate import` and `quorate export`. Leaves to others: the encodings of values (`quorate_commands::rdb`), the
//! command line, and what people are shown of it ([`Observer`]).
//!
//! Invariants:
//! - A client like any other: data gets into a cluster by its RESP port only, so every promise holds for it.
//! - Files and sources are streamed: what is held at once is bounded by the largest single string, and by
//!   [`rdb::WHOLE_BYTES_MAX`] for values of many elements.
//! - No key or field expires in the target while commands are replayed (`deferral`).
//! - A file import checks all of its input before it writes (`check`).
//! - No bytes from a file or a server make this crate panic; damage is an error with its offset.
//!
//! Called by: one blocking thread of the command line.

mod address;
mod aof;
mod check;
mod command_stats;
mod compare;
mod connection;
mod databases;
mod deferral;
mod error;
mod export;
#[cfg(test)]
mod fake;
pub mod files;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod input_file;
pub mod live;
pub mod load;
mod newest;
mod observer;
mod others;
pub mod rdb;
mod rejection;
pub mod scan;
mod sink;
mod stream;
mod target;
mod unsupported;

pub use address::Address;
pub use compare::{Comparison, compare_file};
pub use connection::Connection;
pub use databases::Databases;
pub use deferral::restore_expiries;
pub use error::Error;
pub use export::{Exported, export};
pub use observer::{Event, Observer, Progress, Stage};
pub use target::{OnConflict, Target, TargetOptions};
pub use unsupported::Unsupported;
