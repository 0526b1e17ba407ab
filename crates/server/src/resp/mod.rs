//! The RESP listener: client sockets, each with a task and a `quorate_engine::session::Session`.
//!
//! ```text
//!  accept ──► admitted? ──► one task per connection:   read ──► decode ──► Session::execute ──► write
//!                                                        ▲                      │ in progress     │
//!                                                        └── up to a limit ◄────┴─────────────────┘
//! ```
//!
//! Invariants:
//! - Replies are written in request order, with one write for all that are ready.
//! - A connection's memory is bounded: input by the request size limit and [`READ_AHEAD_BYTES_MAX`], output by
//!   [`OUTPUT_BYTES_MAX`] plus the replies of one `execute`, and push messages by the limit of the push queue.
//! - All connections together stay within the clients' share of the node's memory (`meter`).
//! - An idle connection holds no buffers.
//! - No client can make the listener stop accepting.

mod connection;
mod input;
mod latch;
mod listener;
mod meter;
mod output;
mod output_limits;
mod stream;
#[cfg(test)]
mod tests;
pub(crate) mod tls;
pub(crate) mod unix;

pub use self::connection::AUTH_TIMEOUT;
pub use self::input::READ_AHEAD_BYTES_MAX;
pub(crate) use self::listener::{Listener, ListenerOptions, SYSTEM_LIMIT, TOO_MANY};
pub use self::meter::OUTPUT_BYTES_MAX;
pub use self::stream::serve_stream;
pub use self::tls::TLS_ONLY;
