//! The encoding of log entries, and the deduplication of resent batches.

pub(crate) mod batch;
pub(crate) mod origins;
