//! A load on nodes, or on any Redis, and what came of every request: the engine of `quorate bench`.
//!
//! ```text
//!  run ──► plan ──► worker (a thread) ──► load (a connection): any commands, pipelined
//!   │                     └─────────────► nodeapi (a connection): the model of a file-transfer site
//!   └──◄── tally, once a second ──► report: live line, table, JSON
//! ```
//!
//! It is as lean as it can be, because it often shares a machine with what it measures: a thread has one
//! runtime, replies are scanned and not taken apart, nothing is shared between threads but the time.
//! [`Connection`] is that client alone, for programs that send what they like.
//!
//! Leaves to others: flags, terminals and signals. It knows nothing of a node but its client port.
//!
//! Invariants: every request that is sent is counted once (`tally`); a delay holds the wait that a slow server
//! caused (`pace`).

mod connection;
mod driver;
mod encode;
mod keys;
mod mix;
mod nodeapi;
mod pace;
mod plan;
mod reply;
mod report;
mod run;
mod tally;
mod worker;

pub use self::connection::{Connection, Replies, Target};
pub use self::encode::request;
pub use self::keys::{Pattern, Sizes};
pub use self::plan::{Options, Plan};
pub use self::reply::Reply;
pub use self::report::Report;
pub use self::run::{Error, run};
