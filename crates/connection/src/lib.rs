//! Serves one RESP connection with a `quorate_engine::session::Session`, for the server's sockets and the library's
//! in-memory streams.
//!
//! ```text
//!  read ──► decode ──► Session::execute ──► write
//!    ▲                      │ in progress     │
//!    └── up to a limit ◄────┴─────────────────┘
//! ```
//!
//! Invariants:
//! - Replies are written in request order, with one write for all that are ready.
//! - A connection's memory is bounded: input by the request size limit, one group and [`READ_AHEAD_BYTES_MAX`], output
//!   by [`OUTPUT_BYTES_MAX`] plus the replies of one `execute`, and push messages by the limit of the push queue.
//! - All connections together stay within the clients' share of the node's memory (`meter`).
//! - An idle connection holds no buffers.

mod connection;
mod input;
mod latch;
mod login_limits;
mod meter;
mod output;
mod output_limits;
mod runtime;
mod stream;

pub use self::connection::{Stop, serve};
pub use self::input::READ_AHEAD_BYTES_MAX;
pub use self::login_limits::AUTH_TIMEOUT;
pub use self::meter::{OUTPUT_BYTES_MAX, fixed_bytes};
pub use self::output::Writer;
pub use self::runtime::{RUNTIME_SHUTDOWN_TIMEOUT, runtime};
pub use self::stream::{serve_session, serve_stream};
