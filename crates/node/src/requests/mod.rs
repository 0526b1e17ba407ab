//! The way of requests from a connection into a batch, and of the replies back.
//!
//! What it leaves to others: what a client may ask (`session`), who takes a batch to the leader (`replication`), what
//! it does to the state (`state`).
//!
//! May be used by the storeys above it.

pub(crate) mod batcher;
pub(crate) mod coalesce;
pub mod group;
pub(crate) mod internal_requests;
pub(crate) mod long_commands;
pub(crate) mod transaction;
