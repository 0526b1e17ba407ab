//! The mechanisms that background services share.
//!
//! A service takes its time from tokio, and runs blocking work through [`Blocking`]. The simulator replaces both, and
//! so runs the same code deterministically.

mod blocking;
mod poll;
mod supervisor;

pub use self::blocking::Blocking;
pub use self::poll::poll_files;
pub use self::supervisor::restart_on_panic;
