//! This node's copy of the replicated state, and the one task that changes it by applying the log.
//!
//! The layers above only read the state.

pub(crate) mod divergence;
pub(crate) mod execution;
pub(crate) mod first_password;
pub(crate) mod long_commands;
pub(crate) mod machine;
pub(crate) mod reading;
pub(crate) mod reclaim;
pub(crate) mod shared;
pub(crate) mod traced;
