//! The encoding of log entries, and the deduplication of resent batches.

pub mod batch;
pub mod origins;
