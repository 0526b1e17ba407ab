//! What tests need to run whole clusters: real processes on loopback, a plain client, waiting for conditions, and the
//! lists of what has been released.
//!
//! Invariants: every process that a test starts ends with the test; every wait is for a condition and has
//! a bound; ports are free ones of loopback.

pub mod certificates;
pub mod client;
pub mod compat;
pub mod process;
pub mod wait;

pub use certificates::{Authority, Valid};
pub use client::Client;
pub use process::{Cluster, Node, STARTUP_TIMEOUT};
pub use wait::until;
