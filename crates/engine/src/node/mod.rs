//! The node as a whole: options, startup, background tasks and shutdown.
//!
//! This is the highest layer: it may use all others, and none uses it.

mod access_reports;
mod backend;
pub mod backup;
pub(crate) mod binding;
pub(crate) mod client;
pub mod cluster_log;
mod departures;
mod diagnostics;
mod durability;
mod error;
pub(crate) mod formats;
mod handle;
mod health;
mod inner;
mod last_copy;
mod lifecycle;
mod log_memory;
mod memory_limit;
mod memory_monitor;
mod observation;
pub(crate) mod options;
mod priorities;
mod readiness;
mod relay;
#[cfg(test)]
pub(crate) mod released;
mod removal;
pub mod retained;
mod runtime;
pub(crate) mod service;
mod services;
mod stalls;
mod start;
mod supervision;
mod telemetry;
mod tls_ports;
mod undo;

pub use self::error::Error;
pub(crate) use self::handle::REMOVED;
pub use self::handle::{LogStats, Node};
pub(crate) use self::inner::{Inner, Running};
pub(crate) use self::lifecycle::{Departure, Transition};
pub use self::lifecycle::{Phase, Stage};
