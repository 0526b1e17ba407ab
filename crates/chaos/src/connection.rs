//! The blocking [`Transport`] to a live server.

use std::io;
use std::time::Duration;

use quorate_client::{Connection, Error, Handshake, Options, checked, host_of};
use quorate_resp::Value;

use crate::commands::{RequestError, Transport};
use crate::target::Login;

const REPLY_BYTES_MAX: usize = 256 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Connects and authenticates. `io_timeout` bounds each read and write.
pub(crate) fn open(address: &str, login: &Login, io_timeout: Duration) -> io::Result<Connection> {
    let tls = login.tls.as_ref().map(|client| (client, host_of(address)));
    let options =
        Options { connect_timeout: CONNECT_TIMEOUT, io_timeout, reply_bytes_max: REPLY_BYTES_MAX, tls };
    let mut connection = Connection::connect(address, options)?;
    let [user, password] = [&login.user, &login.password].map(|text| text.as_deref().map(str::as_bytes));
    let handshake = Handshake { user, password, ..Handshake::default() };
    match connection.handshake(&handshake).map_err(RequestError::from) {
        Ok(()) => Ok(connection),
        Err(RequestError::Rejected(text)) => Err(io::Error::new(io::ErrorKind::PermissionDenied, text)),
        Err(RequestError::Lost(error)) => Err(error),
    }
}

/// Sends a request and returns its successful reply.
pub(crate) fn call(connection: &mut Connection, args: &[&str]) -> io::Result<Value> {
    Ok(connection.call(args).and_then(checked).map_err(RequestError::from)?)
}

impl From<Error> for RequestError {
    fn from(error: Error) -> Self {
        let invalid = |text| Self::Lost(io::Error::new(io::ErrorKind::InvalidData, text));
        match error {
            Error::Io(error) => Self::Lost(error),
            Error::Protocol(_) => invalid("the server sent an invalid RESP reply"),
            Error::TooLong(_) => invalid("a reply exceeds the size limit"),
            Error::Rejected(text) => Self::Rejected(text),
        }
    }
}

/// The calls block, so the futures are always ready.
impl Transport for Connection {
    async fn send(&mut self, requests: &[&[&str]]) -> io::Result<()> {
        requests.iter().for_each(|args| self.queue(args));
        self.flush()
    }

    async fn reply(&mut self) -> Result<Value, RequestError> {
        Ok(checked(self.receive()?)?)
    }
}
