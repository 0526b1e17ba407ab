//! The mechanisms that background services and listeners share.
//!
//! A service takes its time from tokio, and runs blocking work through [`Blocking`]. The simulator replaces both, and
//! so runs the same code deterministically.

mod blocking;
mod owner;
mod poll;
mod sock_diag;
mod supervisor;
mod tcp_table;

pub use self::blocking::Blocking;
pub use self::owner::{LocalConnection, Owner};
pub use self::poll::poll_files;
pub use self::supervisor::restart_on_panic;
pub use self::tcp_table::tcp_sockets;
