//! A blocking connection to a server that speaks RESP.
//!
//! For: requests in a row and their replies in order. Leaves to others: what is asked.
//! Invariant: the caller reads replies before too many are open; a server that cannot write does not read either.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use quorate_resp::{Value, ValueDecoder, ValueLimits, encode_request};
use quorate_tls::{Client, ClientOptions};

use crate::error::quoted;
use crate::stream::Stream;
use crate::{Address, Error};

/// How long connecting may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an answer may take: longer than any election and any large value.
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);
/// Queued bytes from which on they are sent.
const SEND_BYTES: usize = 64 * 1024;
/// How much is read at once.
const READ_BYTES: usize = 64 * 1024;

/// A connection.
#[derive(Debug)]
pub struct Connection {
    name: String,
    stream: Stream,
    received: BytesMut,
    decoder: ValueDecoder,
    outgoing: BytesMut,
}

impl Connection {
    /// Connects, and authenticates where the address says as whom.
    ///
    /// # Errors
    /// The server is not reached, or refuses.
    pub fn open(address: &Address) -> Result<Connection, Error> {
        let name = address.name();
        let connecting = || Error::lost(format!("connecting to {name}"));
        let mut last = None;
        for address in (address.host.as_str(), address.port).to_socket_addrs().map_err(connecting())? {
            match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
                Ok(stream) => {
                    last = Some(Ok(stream));
                    break;
                }
                Err(error) => last = Some(Err(error)),
            }
        }
        let nowhere = || Err(std::io::Error::from(ErrorKind::NotFound));
        let stream = last.unwrap_or_else(nowhere).map_err(connecting())?;
        let set = |stream: &TcpStream| {
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
            stream.set_write_timeout(Some(REPLY_TIMEOUT))
        };
        set(&stream).map_err(connecting())?;
        let stream = if address.tls { secured(address, stream)? } else { Stream::Plain(stream) };
        let mut connection = Connection {
            name,
            stream,
            received: BytesMut::new(),
            decoder: ValueDecoder::new(ValueLimits::default()),
            outgoing: BytesMut::new(),
        };
        connection.greet(address).map_err(with_wrong_port_hint)?;
        Ok(connection)
    }

    /// Connects to the first of several nodes that replies.
    pub(crate) fn open_any(addresses: &[Address]) -> Result<Connection, Error> {
        let mut last = Error::Usage("no target address given; use --to HOST:PORT".into());
        for address in addresses {
            match Connection::open(address) {
                Ok(connection) => return Ok(connection),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    fn greet(&mut self, address: &Address) -> Result<(), Error> {
        if let Some(password) = &address.password {
            let user = address.user.as_deref();
            let args: Vec<&[u8]> =
                [Some("AUTH"), user, Some(password)].into_iter().flatten().map(str::as_bytes).collect();
            self.call(&args)?;
        }
        self.call(&[b"PING"]).map(drop)
    }

    /// The server, for people.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Queues a request; sends what is queued when that is much.
    ///
    /// # Errors
    /// The connection broke.
    pub fn queue(&mut self, args: &[&[u8]]) -> Result<(), Error> {
        encode_request(args, &mut self.outgoing);
        if self.outgoing.len() >= SEND_BYTES { self.flush() } else { Ok(()) }
    }

    /// Sends what is queued.
    ///
    /// # Errors
    /// The connection broke.
    pub fn flush(&mut self) -> Result<(), Error> {
        let sent = self.stream.write_all(&self.outgoing).and_then(|()| self.stream.flush());
        sent.map_err(Error::lost(format!("sending to {}", self.name)))?;
        self.outgoing.clear();
        if self.outgoing.capacity() > 4 * SEND_BYTES {
            self.outgoing = BytesMut::new();
        }
        Ok(())
    }

    /// Waits for the next reply, which may be an error's.
    ///
    /// # Errors
    /// The connection broke, or what came is no reply.
    pub fn receive(&mut self) -> Result<Value, Error> {
        loop {
            let value = self.decoder.decode(&mut self.received);
            let value =
                value.map_err(|error| Error::Protocol { who: self.name.clone(), what: error.to_string() })?;
            if let Some(value) = value {
                return Ok(value);
            }
            self.read_more()?;
        }
    }

    /// The next value of a server that speaks unasked, if one comes within this time, which is more than none.
    pub(crate) fn receive_within(&mut self, time: Duration) -> Result<Option<Value>, Error> {
        self.wait_at_most(time)?;
        let value = self.receive();
        self.wait_at_most(REPLY_TIMEOUT)?;
        match value {
            Err(Error::Lost { source, .. })
                if matches!(source.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) =>
            {
                Ok(None)
            }
            value => value.map(Some),
        }
    }

    fn wait_at_most(&self, time: Duration) -> Result<(), Error> {
        let set = self.stream.set_read_timeout(Some(time));
        set.map_err(Error::lost(format!("reading from {}", self.name)))
    }

    fn read_more(&mut self) -> Result<(), Error> {
        let at = self.received.len();
        self.received.resize(at + READ_BYTES, 0);
        let read = self.stream.read(&mut self.received[at..]);
        self.received.truncate(at + *read.as_ref().unwrap_or(&0));
        match read {
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(()),
            read => read.map(drop),
        }
        .map_err(Error::lost(format!("reading from {}", self.name)))
    }

    /// Sends one request and waits for its reply, with none open before.
    ///
    /// # Errors
    /// The connection broke, or the reply is an error.
    pub fn call(&mut self, args: &[&[u8]]) -> Result<Value, Error> {
        self.queue(args)?;
        self.flush()?;
        let value = self.receive()?;
        self.checked(value, || request_name(args))
    }

    /// The reply, unless it is an error.
    pub(crate) fn checked(&self, value: Value, request: impl FnOnce() -> String) -> Result<Value, Error> {
        match value.as_error() {
            None => Ok(value),
            Some(text) => Err(Error::Rejected {
                who: self.name.clone(),
                request: request(),
                text: String::from_utf8_lossy(text).into_owned(),
            }),
        }
    }

    /// The section of `INFO`, as pairs.
    ///
    /// # Errors
    /// As of [`Connection::call`].
    pub fn info(&mut self, section: &str) -> Result<Vec<(String, String)>, Error> {
        let value = self.call(&[b"INFO", section.as_bytes()])?;
        let text = String::from_utf8_lossy(value.as_bytes().unwrap_or_default()).into_owned();
        let pairs = text.lines().filter_map(|line| line.split_once(':'));
        Ok(pairs.map(|(name, value)| (name.to_owned(), value.trim_end().to_owned())).collect())
    }

    /// The first number of the version of Redis that the server says it is.
    pub(crate) fn major_version(&mut self) -> Result<Option<u32>, Error> {
        let version = self.info("server")?.into_iter().find(|(name, _)| name == "redis_version");
        Ok(version.and_then(|(_, version)| version.split('.').next()?.parse().ok()))
    }

    /// Databases with keys, and how many keys each has.
    ///
    /// # Errors
    /// As of [`Connection::call`].
    pub fn databases(&mut self) -> Result<Vec<(u32, u64)>, Error> {
        let pairs = self.info("keyspace")?.into_iter();
        Ok(pairs
            .filter_map(|(name, value)| {
                let db = name.strip_prefix("db")?.parse().ok()?;
                let keys = value.strip_prefix("keys=")?.split(',').next()?.parse().ok()?;
                Some((db, keys))
            })
            .collect())
    }

    /// A line up to its end, without it.
    pub(crate) fn line(&mut self) -> Result<Vec<u8>, Error> {
        const LINE_BYTES_MAX: usize = 64 * 1024;
        loop {
            if let Some(end) = self.received.iter().position(|byte| *byte == b'\n') {
                let mut line = self.received.split_to(end + 1);
                line.truncate(end);
                if line.last() == Some(&b'\r') {
                    line.truncate(end - 1);
                }
                return Ok(line.to_vec());
            }
            if self.received.len() > LINE_BYTES_MAX {
                let what = format!("a line longer than 64 KiB, starting with {}", quoted(&self.received));
                return Err(Error::Protocol { who: self.name.clone(), what });
            }
            self.read_more()?;
        }
    }

    /// The bare stream, and what was read ahead of it.
    pub(crate) fn into_parts(mut self) -> (Stream, Vec<u8>) {
        let ahead = self.received.copy_to_bytes(self.received.len()).to_vec();
        (self.stream, ahead)
    }
}

/// Of a server that has not answered the first request as a Redis does.
fn with_wrong_port_hint(error: Error) -> Error {
    const ADVICE: &str =
        "check that this is the port for Redis clients, and whether it needs TLS (rediss://)";
    match error {
        Error::Protocol { who, .. } => Error::Protocol { who, what: ADVICE.to_owned() },
        Error::Lost { what, source }
            if matches!(source.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) =>
        {
            let why = format!("the server closed the connection without a reply; {ADVICE}");
            Error::Lost { what, source: std::io::Error::new(source.kind(), why) }
        }
        other => other,
    }
}

/// The socket with TLS around it.
fn secured(address: &Address, socket: TcpStream) -> Result<Stream, Error> {
    let client = match &address.tls_client {
        Some(client) => client.clone(),
        None => Client::load(&ClientOptions::default()).map_err(|error| Error::Usage(error.to_string()))?,
    };
    let made = client.connect_blocking(&address.host, socket);
    made.map(Stream::Tls).map_err(Error::lost(format!("connecting to {}", address.name())))
}

/// A request as errors name it: the command, and the key where it has one.
pub(crate) fn request_name(args: &[&[u8]]) -> String {
    let name =
        args.first().copied().unwrap_or_default().escape_ascii().take(80).map(char::from).collect::<String>();
    match args.get(1) {
        // What follows may be a secret.
        Some(_) if name.eq_ignore_ascii_case("AUTH") => name,
        Some(key) => format!("{name} {}", quoted(key)),
        None => name,
    }
}
