//! Test support for Redis conformance: golden scripts and a random command generator.
//!
//! Used by the tests of commands, sessions and clusters, and by the differential test (`examples/differential`).
//! Connections and clusters are up to the caller.

pub mod golden;
pub mod measured;
pub mod random;
