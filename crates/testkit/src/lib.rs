//! Support for cluster tests: real processes on loopback, a plain client, waiting for conditions, and the compatibility
//! lists.
//!
//! Every process that a test starts ends with the test. Every wait is for a condition and has a timeout. All ports are
//! free loopback ports.

pub mod certificates;
pub mod client;
mod command;
pub mod compat;
mod fixed_server;
pub mod process;
pub mod wait;

pub use certificates::{Authority, Valid};
pub use client::Client;
pub use command::{Outcome, Running};
pub use fixed_server::fixed_server;
pub use process::{Cluster, Node, STARTUP_TIMEOUT};
pub use wait::{until, wait_until};
