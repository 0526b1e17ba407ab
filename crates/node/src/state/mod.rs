//! The replicated state machine. It takes the state and a log entry, and yields [effects](effects::Effect).
//!
//! It knows no connection, clock or async runtime. `apply` drives it and delivers the effects to this node's clients.

pub(crate) mod cost;
pub(crate) mod effects;
pub(crate) mod execution;
mod expiry;
pub(crate) mod footprint;
pub(crate) mod internal;
pub(crate) mod machine;
pub(crate) mod voter_memory;

#[cfg(test)]
mod tests;
