//! The node as a whole: its options, its startup, the wiring of its parts, and its interfaces to clients and peers.
//!
//! This is the highest layer: it may use all others, and none uses it.

mod backend;
pub mod backup;
pub(crate) mod binding;
pub(crate) mod client;
pub mod cluster_log;
mod diagnostics;
pub(crate) mod formats;
mod handle;
mod inner;
mod monitoring;
mod observation;
pub(crate) mod options;
mod readiness;
#[cfg(test)]
pub(crate) mod released;
pub mod retained;
mod service;
mod start;
mod tls_ports;
mod undo;

pub use self::handle::{LogStats, Node};
use self::inner::Inner;
pub use crate::parts::{Error, Phase, Stage};
