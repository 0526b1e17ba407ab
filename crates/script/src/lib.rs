//! Sandboxed, deterministic Lua 5.1 scripting, compatible with Redis.
//!
//! This crate compiles and runs scripts and function libraries, and converts their results to replies.
//! `quorate-commands` stores the scripts, checks permissions and, as the [`Host`], runs their commands.
//!
//! ```text
//!  EVAL ──► commands ──► eval() ──► runtime (a reused Lua state) ──► script ──► redis.call ──► Host ──► commands
//! ```
//!
//! The module `v2` implements the [`Runtime`]s V2 to V4, from feature level 5. The frozen `v1` runs older log entries.
//!
//! Invariants:
//! - Given the same arguments and host replies, a script behaves alike on every node. It sees no clock, randomness or
//!   address, and its [`Limits`] are counted, not timed.
//! - A Lua state that has run other scripts gives the same results as a fresh one.
//! - No script can make the process panic, read a file or load bytecode.
//!
//! The apply task calls this crate, and so do connection tasks for read-only scripts.

mod abort;
mod codec;
mod engine;
mod error;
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

pub use self::sha1::sha1_hex;
pub use abort::Abort;
pub use engine::{Call, call_function, check_script, eval, load_library};
pub use error::{CompileError, LoadError};
pub use host::{Host, Input, LogLevel};
pub use library::{Function, Library};
pub use limits::{Limits, Runtime};
pub use shebang::{Flag, Flags, script_flags};
pub use v2::Interpreter;
