//! The version of Redis that a cluster reports.
//!
//! Client libraries enable features by this number, so it must not exceed what the oldest node can do.

use crate::{REDIS_VERSION, State};

impl State {
    /// The feature level from which all nodes have the commands of Redis 7.4.
    pub const REDIS_7_4: u32 = 5;
}

/// The version that a cluster at this feature level reports.
pub fn redis_version(feature_level: u32) -> &'static str {
    if feature_level >= State::REDIS_7_4 { "7.4.0" } else { REDIS_VERSION }
}
