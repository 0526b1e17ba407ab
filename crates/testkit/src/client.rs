//! A blocking client for tests. It never retries.
//!
//! An error reply is a [`Value`]. An `Err` means that the connection broke, and that the outcome is unknown.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_client::{Connection, Options};
use quorate_resp::Value;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// One connection.
#[derive(Debug)]
pub struct Client(Connection);

impl Drop for Client {
    /// Closing is not enough: a child process that another test is starting keeps the socket open until its `exec`.
    fn drop(&mut self) {
        let _ = self.0.socket().tcp().shutdown(std::net::Shutdown::Write);
    }
}

impl Client {
    /// Connects.
    pub fn connect(address: SocketAddr) -> io::Result<Client> {
        let options = Options { connect_timeout: CONNECT_TIMEOUT, ..Options::new(REPLY_TIMEOUT) };
        Connection::connect(address, options).map(Client)
    }

    /// Sends one command and waits for its reply.
    pub fn call(&mut self, args: &[&str]) -> io::Result<Value> {
        self.call_bytes(args)
    }

    /// As [`call`](Client::call), for arguments of bytes.
    pub fn call_bytes<A: AsRef<[u8]>>(&mut self, args: &[A]) -> io::Result<Value> {
        Ok(self.0.call(args)?)
    }

    /// Sends one command without waiting for its reply.
    pub fn send_bytes<A: AsRef<[u8]>>(&mut self, args: &[A]) -> io::Result<()> {
        self.0.queue(args);
        self.0.flush()
    }

    /// Sends commands without waiting for replies.
    pub fn send(&mut self, commands: &[&[&str]]) -> io::Result<()> {
        commands.iter().for_each(|args| self.0.queue(args));
        self.0.flush()
    }

    /// Waits for the next reply.
    pub fn receive(&mut self) -> io::Result<Value> {
        Ok(self.0.receive()?)
    }

    /// Waits up to `limit` for the next reply or push message. Returns `None` on a timeout.
    pub fn receive_within(&mut self, limit: Duration) -> io::Result<Option<Value>> {
        Ok(self.0.receive_within(limit)?)
    }

    /// This end of the connection.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.socket().tcp().local_addr()
    }

    /// Sends a command and returns its integer reply.
    ///
    /// # Panics
    /// The connection breaks, or the reply is not an integer.
    pub fn integer(&mut self, args: &[&str]) -> i64 {
        match self.call(args) {
            Ok(Value::Integer(value)) => value,
            other => panic!("{args:?} gave {other:?} instead of an integer"),
        }
    }

    /// Sends a command and returns its string reply, or `None` for a null.
    ///
    /// # Panics
    /// The connection breaks, or the reply has another type.
    pub fn text(&mut self, args: &[&str]) -> Option<String> {
        match self.call(args) {
            Ok(Value::Bulk(bytes)) => Some(String::from_utf8_lossy(&bytes).into_owned()),
            Ok(Value::Simple(text)) => Some(String::from_utf8_lossy(text.as_ref()).into_owned()),
            Ok(Value::Null) => None,
            other => panic!("{args:?} gave {other:?} instead of a string"),
        }
    }
}
