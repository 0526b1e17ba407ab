//! Lua 5.1 as Redis has it: what a script may do, and how much of it.
//!
//! For: compiling and running scripts and libraries of functions, and turning their results into replies.
//! Leaves to others: the commands a script calls, which scripts exist and who may run them (`quorate-commands`, through
//! the [`Host`]).
//!
//! ```text
//!  EVAL ──► commands ──► eval() ──► runtime (one Lua state per thread) ──► script ──► redis.call ──► Host ──► commands
//! ```
//!
//! There are two [`Runtime`]s: `v2` from feature level 5, and the frozen `v1` for older log entries.
//!
//! Invariants:
//! - The same script with the same arguments and the same replies of its host does the same on every node. No clock,
//!   randomness or address reaches it, and its [`Limits`] are counted, not timed.
//! - A Lua state that has run other scripts gives the same results as a fresh one.
//! - No script makes the process panic, read a file or load code other than text.
//!
//! Called by: the apply task, and connection tasks for scripts that only read.

mod abort;
mod codec;
mod engine;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod host;
mod library;
mod limits;
mod random;
mod sha1;
mod shebang;
mod v1;
mod v2;

pub use abort::Abort;
pub use engine::{Call, call_function, check_script, eval, load_library};
pub use host::{Host, LogLevel};
pub use library::{Function, Library};
pub use limits::{Limits, Runtime};
pub use sha1::sha1_hex;
pub use shebang::{Flag, Flags, script_flags};
