//! The result of requesting a report from every member.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Each member's report, or the reason why it is missing, by node ID.
pub type Reports<T> = BTreeMap<u64, Result<T, MissingReport>>;

/// Why a member's report is missing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(tag = "reason", content = "detail", rename_all = "snake_case")]
#[non_exhaustive]
pub enum MissingReport {
    /// The member did not reply in time.
    #[error("{0}")]
    Unreachable(String),
    /// The member replied, but cannot provide the report: it runs an older version, or is starting or stopping.
    #[error("{0}")]
    Unsupported(String),
}
