//! What clients have asked to be saved on this node.
//!
//! Leaves to others: saving (`session::save`).

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// What clients have asked to be saved.
#[derive(Debug, Default)]
pub(crate) struct SaveStatus {
    /// Where the RDB file goes; nowhere unless the node is told.
    pub(crate) file: Option<PathBuf>,
    pub(crate) is_running: AtomicBool,
    pub(crate) has_failed: AtomicBool,
    /// When the last file was complete, in seconds since the Unix epoch.
    pub(crate) ended_unix_seconds: AtomicU64,
}

impl SaveStatus {
    pub(crate) fn new(file: Option<PathBuf>) -> SaveStatus {
        SaveStatus { file, ..SaveStatus::default() }
    }
}
