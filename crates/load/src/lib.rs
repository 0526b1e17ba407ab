//! The load generator behind `quorate bench`, for Quorate or any Redis.
//!
//! ```text
//!  run ──► plan ──► worker (a thread) ──► driver (a connection): any commands, pipelined
//!   │                     └─────────────► nodeapi (a connection): the model of a file-transfer site
//!   └──◄── tally, once a second ──► report: progress line, table, JSON
//! ```
//!
//! It often shares a machine with the server, so it keeps its overhead low: each thread has its own runtime, replies
//! are scanned but not decoded, and threads share only timing state. It uses only the client port. Flags, terminal
//! output and signals are up to the caller.
//!
//! Every request that is sent is counted exactly once (`tally`), and latencies are corrected for coordinated omission
//! (`pace`).

mod connection;
mod driver;
mod encode;
mod keys;
mod mix;
mod nodeapi;
mod pace;
mod plan;
mod report;
mod run;
mod tally;
mod worker;

pub use self::connection::Target;
pub use self::keys::{Pattern, Sizes, SizesError};
pub use self::mix::MixError;
pub use self::plan::{Options, OptionsError, Plan};
pub use self::report::Report;
pub use self::run::{Error, run};
