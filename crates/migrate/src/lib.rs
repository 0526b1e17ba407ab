//! Imports data from Redis files and servers, and exports it to an RDB file or a running Redis.
//!
//! ```text
//! dump.rdb ──► rdb ──┐
//! AOF ───────► aof ──┼──► load ──► target ──► a node, by RESP
//! Redis ─────► live ─┘              compare: both sides, key by key
//!       └────► scan ──────────────► a node, for a Redis that rejects replication
//! a node ────► export ──► dump.rdb, or a running Redis
//! redis.conf, Redis ──► config ──► a node: users and settings
//! ```
//!
//! `quorate import` and `quorate export` call this crate from one blocking thread, and show its progress through an
//! [`Observer`]. `quorate_commands::rdb` has the encodings of values.
//!
//! Invariants:
//! - Data enters a cluster only through its RESP port, so all guarantees for ordinary clients apply.
//! - Input is streamed. Memory is bounded by the largest single string, and by [`rdb::WHOLE_BYTES_MAX`] for
//!   collections.
//! - No key or field expires in the target while commands are replayed (`deferral`).
//! - A file import checks all of its input before it writes (`check`).
//! - No bytes from a file or a server cause a panic. Corruption is an error with its offset.

mod address;
mod aof;
mod check;
mod command_stats;
mod compare;
pub mod config;
mod connection;
mod cursor;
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
pub mod rdb;
mod rejection;
pub mod scan;
mod sentinel_advice;
mod sink;
mod target;
mod target_keys;
mod unsupported;

pub use address::Address;
pub use compare::Comparison;
use compare::{Generation, compare_file};
use connection::Connection;
pub use databases::Databases;
pub use deferral::restore_expiries;
pub use error::Error;
pub use export::{Exported, ServerExport, ServerExportOptions, export, export_to_server};
pub use observer::{Event, Observer, Progress, Stage};
pub use sentinel_advice::advise_on_sentinels;
pub use target::{OnConflict, Target};
pub use unsupported::Unsupported;
