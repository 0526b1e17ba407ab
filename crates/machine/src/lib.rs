//! The replicated state machine: a log entry in, [effects](state::effects::Effect) out.
//!
//! It knows no connection, clock or async runtime. A node drives it from Raft, and recovery from files.
//!
//! Invariant: the state and the effects are a pure function of the log.

#![allow(missing_docs, reason = "an internal crate: a field that its name explains has no comment")]

pub mod ids;
pub mod level;
pub mod log;
pub mod state;
