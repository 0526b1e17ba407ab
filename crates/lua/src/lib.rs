//! Lua 5.1.5 with a step budget, deterministic garbage collection, and a safe Rust interface.
//!
//! For: both script runtimes of `quorate-script`, which owns the sandbox and the libraries of Redis.
//! - V1 (below feature level 5) uses this crate only as the library behind `mlua`.
//! - V2 uses [`State`] and [`Frame`].
//!
//! Invariants: all work counts against one budget for all threads of a state. In V2, steps, heap size, the moments of
//! collection and the order of `next` depend only on the script and its inputs.
//!
//! The sources are those of the package `lua-src`. The build applies our changes to a copy: `build/changes.rs` and
//! `build/v2.rs` list them with their reasons, and `c/` has the longer ones.

#![expect(
    unsafe_code,
    reason = "bindings to C; calls through mlua cost several times Redis' CPU time (decision 0035)"
)]

mod frame;
mod state;
mod sys;
mod value;

pub use frame::{Aborted, Frame};
pub use state::{Limit, Natives, Raise, State};
pub use value::{LuaString, Object, Table, Value};
