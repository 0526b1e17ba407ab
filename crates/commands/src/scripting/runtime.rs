//! The choice of the script runtime by feature level.

use quorate_script::Runtime;

use crate::{State, redis_version};

/// The runtime that scripts use at a feature level.
pub(crate) fn runtime(feature_level: u32) -> Runtime {
    let redis_version = redis_version(feature_level);
    match feature_level {
        State::SCRIPT_RUNTIME_V4.. => Runtime::V4 { redis_version },
        State::SCRIPT_RUNTIME_V3.. => Runtime::V3 { redis_version },
        State::SCRIPT_RUNTIME_V2.. => Runtime::V2 { redis_version },
        _ => Runtime::V1,
    }
}
