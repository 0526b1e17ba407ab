//! The version of Redis that a cluster reports. Client libraries enable features by this number.

use crate::State;

/// The version of Redis whose behaviour clients may rely on.
pub const REDIS_VERSION: &str = "7.4.0";

/// The version that a script sees in an entry of this feature level.
pub(crate) fn redis_version(feature_level: u32) -> &'static str {
    if feature_level >= State::REDIS_7_4 { REDIS_VERSION } else { "7.2.4" }
}
