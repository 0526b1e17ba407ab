//! Batching of all connections' requests into log entries, and the return of their replies.
//!
//! `session` checks the requests, and `replication` takes the batches to the leader.

pub(crate) mod batcher;
pub(crate) mod chain;
pub(crate) mod coalesce;
pub(crate) mod disk_admission;
pub mod group;
pub(crate) mod internal_requests;
mod pacing;
pub(crate) mod transaction;
