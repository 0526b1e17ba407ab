//! A blocking RESP connection.

use std::future::ready;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use bytes::BytesMut;
use quorate_resp::{Value, encode_request};
use quorate_tls::BlockingStream;

use crate::commands::{RequestError, Transport};
use crate::target::Login;

/// The longest reply that is read, in bytes.
const REPLY_BYTES_MAX: usize = 256 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
enum Stream {
    Plain(TcpStream),
    Tls(BlockingStream),
}

#[derive(Debug)]
pub(crate) struct Connection {
    stream: Stream,
    received: BytesMut,
}

impl Connection {
    /// Connects and authenticates. `timeout` bounds each read and write.
    pub(crate) fn open(address: &str, login: &Login, timeout: Duration) -> io::Result<Self> {
        let mut failure =
            io::Error::new(io::ErrorKind::NotFound, "the host name does not resolve to an address");
        let addresses = address.to_socket_addrs()?;
        let mut stream = None;
        for address in addresses {
            match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
                Ok(found) => {
                    stream = Some(found);
                    break;
                }
                Err(error) => failure = error,
            }
        }
        let stream = stream.ok_or(failure)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        stream.set_nodelay(true)?;
        let stream = match &login.tls {
            None => Stream::Plain(stream),
            Some(tls) => {
                let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
                Stream::Tls(tls.connect_blocking(host, stream)?)
            }
        };
        let mut connection = Self { stream, received: BytesMut::new() };
        if let Some(password) = &login.password {
            let user = login.user.as_deref();
            let words: Vec<&str> = ["AUTH"].into_iter().chain(user).chain([password.as_str()]).collect();
            connection.call(&words).map_err(|trouble| match trouble {
                RequestError::Rejected(text) => io::Error::new(io::ErrorKind::PermissionDenied, text),
                RequestError::Lost(error) => error,
            })?;
        }
        Ok(connection)
    }

    /// Sends a request and waits for its reply.
    pub(crate) fn call<S: AsRef<str>>(&mut self, words: &[S]) -> Result<Value, RequestError> {
        self.send(&[words])?;
        self.reply()
    }

    /// Sends pipelined requests without reading their replies.
    pub(crate) fn send<S: AsRef<str>>(&mut self, requests: &[&[S]]) -> io::Result<()> {
        let mut out = BytesMut::new();
        for words in requests {
            encode_request(words.iter().map(|word| word.as_ref().as_bytes()), &mut out);
        }
        match &mut self.stream {
            Stream::Plain(stream) => stream.write_all(&out),
            Stream::Tls(stream) => stream.write_all(&out).and_then(|()| stream.flush()),
        }
    }

    /// The next reply.
    pub(crate) fn reply(&mut self) -> Result<Value, RequestError> {
        loop {
            if let Some(value) = self.received()? {
                return match value.as_error() {
                    Some(text) => Err(RequestError::Rejected(String::from_utf8_lossy(text).into_owned())),
                    None => Ok(value),
                };
            }
        }
    }

    /// Returns the next value if it is complete after at most one read.
    pub(crate) fn received(&mut self) -> io::Result<Option<Value>> {
        let broken = |_| io::Error::new(io::ErrorKind::InvalidData, "the server sent an invalid RESP reply");
        if let Some(value) = Value::decode(&mut self.received).map_err(broken)? {
            return Ok(Some(value));
        }
        if self.received.len() > REPLY_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a reply exceeds the size limit"));
        }
        let mut buffer = [0; 16 << 10];
        let count = match &mut self.stream {
            Stream::Plain(stream) => stream.read(&mut buffer)?,
            Stream::Tls(stream) => stream.read(&mut buffer)?,
        };
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.received.extend_from_slice(&buffer[..count]);
        Value::decode(&mut self.received).map_err(broken)
    }

    pub(crate) fn set_read_timeout(&self, timeout: Duration) -> io::Result<()> {
        let socket = match &self.stream {
            Stream::Plain(stream) => stream,
            Stream::Tls(stream) => stream.socket(),
        };
        socket.set_read_timeout(Some(timeout))
    }
}

/// The calls block, so the futures are always ready.
impl Transport for Connection {
    fn send(&mut self, requests: &[&[&str]]) -> impl Future<Output = io::Result<()>> {
        ready(Self::send(self, requests))
    }

    fn reply(&mut self) -> impl Future<Output = Result<Value, RequestError>> {
        ready(Self::reply(self))
    }
}
