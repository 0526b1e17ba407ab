//! Recovery: everything that reads or rebuilds a cluster's state without a running node.
//!
//! | item | purpose |
//! |---|---|
//! | [`backup`] | reads and verifies a backup file |
//! | [`replay`] | applies a log to a snapshot, and reports each write |
//! | [`undo`] | plans which keys to bring back |
//! | [`take_over`] | replays the data of a node that runs without Raft |
//! | [`Recovery`] | makes a backup from the data directory of a stopped node |
//! | [`Stage`], [`Restore`] | put a state into an empty data directory, for a new cluster |
//!
//! Every call blocks.

pub mod backup;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod lineage;
mod recover;
pub mod replay;
mod restore;
mod stage;
pub mod take_over;
pub mod undo;

pub use self::lineage::Lineage;
pub use self::recover::{RecoverError, Recovered, Recovery, is_behind, stored_feature_level};
pub use self::restore::{FirstSnapshot, Restore, Restored};
pub use self::stage::{RestoreReport, RestoreSource, Stage};
