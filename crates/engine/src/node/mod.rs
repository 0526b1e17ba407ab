//! The node as a whole: the wiring of its parts, its startup, and its interfaces to clients and peers.
//!
//! This is the highest layer: it may use all others, and none uses it. It passes each call to the part that has the logic.

mod backend;
mod diagnostics;
mod embedded;
pub(crate) mod formats;
mod handle;
pub(crate) mod in_process;
mod inner;
mod locks;
mod log_access;
mod monitoring;
#[cfg(test)]
pub(crate) mod released;
mod service;
mod sites;
mod start;
mod streams;
mod undo;

pub use self::handle::{LogStats, Node};
use self::inner::Inner;
