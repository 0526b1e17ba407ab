//! The RESP listener: it accepts and admits clients, and gives each a task that runs [`quorate_connection::serve`].
//!
//! Invariant: no client can make the listener stop accepting.

mod listener;
#[cfg(test)]
mod tests;
pub(crate) mod tls;
pub(crate) mod unix;

pub use quorate_connection::{AUTH_TIMEOUT, serve_stream};

pub(crate) use self::listener::{Listener, ListenerOptions, SYSTEM_LIMIT, TOO_MANY};
pub use self::tls::TLS_ONLY;
