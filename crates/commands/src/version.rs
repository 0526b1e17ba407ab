//! The version of Redis that a cluster reports.
//!
//! Client libraries enable features by this number, so it must not exceed what the oldest node can do.

use crate::{REDIS_VERSION, State};

/// The version that a cluster at this feature level reports.
pub fn redis_version(feature_level: u32) -> &'static str {
    if feature_level >= State::REDIS_7_4 { "7.4.0" } else { REDIS_VERSION }
}
