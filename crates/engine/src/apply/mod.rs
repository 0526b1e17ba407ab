//! The apply task: drives the state machine (`state`) under the state lock, and delivers its effects to this node's
//! clients. The layers above only read the state.

pub(crate) mod applier;
pub(crate) mod compaction;
pub(crate) mod divergence;
pub(crate) mod durability;
pub(crate) mod first_password;
pub(crate) mod flush_holds;
mod frontend;
pub(crate) mod long_commands;
pub(crate) mod memory_gate;
pub(crate) mod reading;
pub(crate) mod reclaim;
pub(crate) mod shared;
pub(crate) mod summary;
pub(crate) mod traced;

#[cfg(test)]
mod tests;
