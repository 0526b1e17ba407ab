//! The RESP client of Quorate's tools and tests: a connection over TCP or TLS, a handshake, and pipelining.
//!
//! [`Codec`] buffers requests and decodes replies without I/O. [`Connection`] drives it over a blocking socket, and
//! [`AsyncConnection`] over any tokio stream. Retries, redirects and messages for users are left to the caller.
//!
//! Invariants: replies are returned in the order of their requests, with push messages in between; no bytes from a server
//! cause a panic.

mod asynchronous;
mod blocking;
mod codec;
mod frame;

use std::io;

use quorate_resp::{ProtocolError, Value};

pub use self::asynchronous::{AsyncConnection, AsyncSocket};
pub use self::blocking::{Connection, Options, Socket};
pub use self::codec::{Codec, Handshake};
pub use self::frame::Frame;

/// A failed request. After any variant but [`Error::Rejected`], its outcome is unknown and the connection is unusable.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection failed or timed out. The server's EOF is [`io::ErrorKind::UnexpectedEof`].
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The server sent invalid RESP.
    #[error(transparent)]
    Protocol(#[from] ProtocolError),
    /// A reply exceeds the limit of [`Codec::with_limits`].
    #[error("the reply is longer than {0} bytes")]
    TooLong(usize),
    /// The server sent this error reply.
    #[error("{0}")]
    Rejected(String),
}

/// For callers that send a handshake and otherwise handle error replies as values.
impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Io(error) => error,
            Error::Protocol(_) | Error::TooLong(_) => Self::new(io::ErrorKind::InvalidData, error),
            Error::Rejected(text) => Self::new(io::ErrorKind::PermissionDenied, text),
        }
    }
}

/// Turns an error reply into [`Error::Rejected`].
pub fn checked(reply: Value) -> Result<Value, Error> {
    match reply.as_error() {
        Some(text) => Err(Error::Rejected(String::from_utf8_lossy(text).into_owned())),
        None => Ok(reply),
    }
}

/// A TLS client, and the host name or IP address that the server's certificate must have.
pub type Tls<'a> = (&'a quorate_tls::Client, &'a str);

/// Returns the host of `host:port`.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}
