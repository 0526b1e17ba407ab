//! A connection to a source or a target, whose errors name the server and the request.

use std::io::ErrorKind;
use std::str::FromStr;
use std::time::Duration;

use quorate_client::{Handshake, Options, Socket};
use quorate_resp::Value;
use quorate_tls::{Client, ClientOptions};

use crate::error::quoted;
use crate::{Address, Error};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than any election and the transfer of any large value.
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);
/// How long an import keeps trying to reach a server that it has lost.
pub(crate) const RECONNECT_TIMEOUT: Duration = Duration::from_secs(120);
/// Queued requests are sent once they reach this size.
const SEND_BYTES: usize = 64 * 1024;

/// A blocking connection. The caller bounds its pipelines: a server that cannot write replies stops reading.
#[derive(Debug)]
pub(crate) struct Connection {
    name: String,
    inner: quorate_client::Connection,
}

impl Connection {
    /// Connects, authenticates if the address has a password, and checks that the server answers `PING`.
    pub(crate) fn open(address: &Address) -> Result<Connection, Error> {
        Connection::open_with_timeout(address, REPLY_TIMEOUT)
    }

    /// As [`Connection::open`], with another time limit for replies.
    pub(crate) fn open_with_timeout(address: &Address, timeout: Duration) -> Result<Connection, Error> {
        let (name, host) = (address.name(), address.host.as_str());
        let tls = address
            .tls
            .then(|| address.tls_client.clone().map_or_else(|| Client::load(&ClientOptions::default()), Ok));
        let tls = tls.transpose().map_err(|error| Error::Usage(error.to_string()))?;
        let tls = tls.as_ref().map(|client| (client, host));
        let options = Options { connect_timeout: CONNECT_TIMEOUT.min(timeout), tls, ..Options::new(timeout) };
        let inner = quorate_client::Connection::connect((host, address.port), options);
        let inner = inner.map_err(Error::lost(format!("connecting to {name}")))?;
        let mut connection = Connection { name, inner };
        connection.handshake(address).map_err(with_wrong_port_hint)?;
        Ok(connection)
    }

    /// Connects to the first of several nodes that replies.
    pub(crate) fn open_any(addresses: &[Address]) -> Result<Connection, Error> {
        try_each(addresses, Connection::open)
    }

    fn handshake(&mut self, address: &Address) -> Result<(), Error> {
        let [user, password] =
            [&address.user, &address.password].map(|text| text.as_deref().map(str::as_bytes));
        if self.inner.codec().queue_handshake(&Handshake { user, password, ..Handshake::default() }) > 0 {
            self.flush()?;
            self.receive_checked(|| "AUTH".into())?;
        }
        self.call(&[b"PING"]).map(drop)
    }

    /// The server's `host:port`, for messages.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Queues a request, and sends the queue if it has reached [`SEND_BYTES`].
    pub(crate) fn queue(&mut self, args: &[&[u8]]) -> Result<(), Error> {
        self.inner.queue(args);
        if self.inner.codec().output().len() >= SEND_BYTES { self.flush() } else { Ok(()) }
    }

    /// Sends the queued requests.
    pub(crate) fn flush(&mut self) -> Result<(), Error> {
        self.inner.flush().map_err(Error::lost(format!("sending to {}", self.name)))
    }

    /// Sends a request without waiting for its reply.
    pub(crate) fn send(&mut self, args: &[&[u8]]) -> Result<(), Error> {
        self.inner.queue(args);
        self.flush()
    }

    /// Waits for the next reply, which may be an error reply.
    pub(crate) fn receive(&mut self) -> Result<Value, Error> {
        self.inner.receive().map_err(|error| self.read_error(error))
    }

    /// Waits for the next reply, and fails if it is an error reply to `request`.
    pub(crate) fn receive_checked(&mut self, request: impl FnOnce() -> String) -> Result<Value, Error> {
        let reply = self.receive()?;
        self.checked(reply, request)
    }

    /// Waits for the next message of a subscription. Returns `None` after `timeout`, which must not be zero.
    pub(crate) fn receive_within(&mut self, timeout: Duration) -> Result<Option<Value>, Error> {
        self.inner.receive_within(timeout).map_err(|error| self.read_error(error))
    }

    pub(crate) fn read_error(&self, error: impl Into<quorate_client::Error>) -> Error {
        match error.into() {
            quorate_client::Error::Io(source) => {
                Error::Lost { what: format!("reading from {}", self.name), source }
            }
            error => Error::Protocol { who: self.name.clone(), what: error.to_string() },
        }
    }

    /// Sends a request and returns its successful reply. No other reply may be pending.
    pub(crate) fn call(&mut self, args: &[&[u8]]) -> Result<Value, Error> {
        self.send(args)?;
        self.receive_checked(|| request_name(args))
    }

    pub(crate) fn select(&mut self, db: u32) -> Result<(), Error> {
        self.call(&[b"SELECT", db.to_string().as_bytes()]).map(drop)
    }

    /// Turns an error reply to `request` into [`Error::Rejected`].
    pub(crate) fn checked(&self, reply: Value, request: impl FnOnce() -> String) -> Result<Value, Error> {
        quorate_client::checked(reply).map_err(|text| Error::Rejected {
            who: self.name.clone(),
            request: request(),
            text: text.to_string(),
        })
    }

    /// Returns the fields of a section of `INFO`.
    pub(crate) fn info(&mut self, section: &str) -> Result<Vec<(String, String)>, Error> {
        let value = self.call(&[b"INFO", section.as_bytes()])?;
        let text = String::from_utf8_lossy(value.as_bytes().unwrap_or_default()).into_owned();
        let pairs = text.lines().filter_map(|line| line.split_once(':'));
        Ok(pairs.map(|(name, value)| (name.to_owned(), value.trim_end().to_owned())).collect())
    }

    /// Returns one field of a section of `INFO`.
    pub(crate) fn info_field(&mut self, section: &str, name: &str) -> Result<Option<String>, Error> {
        Ok(field(&self.info(section)?, name).map(str::to_owned))
    }

    /// Returns the value of a setting, if the server has it.
    pub(crate) fn setting(&mut self, name: &str) -> Result<Option<String>, Error> {
        let pair = self.call(&[b"CONFIG", b"GET", name.as_bytes()])?;
        Ok(pair.as_array().and_then(|pair| pair.get(1)?.as_str()).map(str::to_owned))
    }

    /// Returns the names and values of the settings that match a pattern.
    pub(crate) fn settings(&mut self, pattern: &str) -> Result<Vec<(String, String)>, Error> {
        let reply = self.call(&[b"CONFIG", b"GET", pattern.as_bytes()])?;
        let text = |value: &Value| String::from_utf8_lossy(value.as_bytes().unwrap_or_default()).into_owned();
        let (pairs, _) = reply.as_array().unwrap_or_default().as_chunks::<2>();
        Ok(pairs.iter().map(|[name, value]| (text(name), text(value))).collect())
    }

    /// Returns the major version of Redis that the server reports.
    pub(crate) fn major_version(&mut self) -> Result<Option<u32>, Error> {
        Ok(major_version(&self.info("server")?, "redis_version"))
    }

    /// Returns the non-empty databases with their numbers of keys.
    pub(crate) fn databases(&mut self) -> Result<Vec<(u32, u64)>, Error> {
        let pairs = self.info("keyspace")?.into_iter();
        Ok(pairs
            .filter_map(|(name, value)| {
                let db = name.strip_prefix("db")?.parse().ok()?;
                let keys = value.strip_prefix("keys=")?.split(',').next()?.parse().ok()?;
                Some((db, keys))
            })
            .collect())
    }

    /// Reads a raw line without its terminator. The replies to `PSYNC` are not valid RESP.
    pub(crate) fn line(&mut self) -> Result<Vec<u8>, Error> {
        const LINE_BYTES_MAX: usize = 64 * 1024;
        loop {
            let input = self.inner.codec().input();
            if let Some(end) = input.iter().position(|byte| *byte == b'\n') {
                let line = &input.split_to(end + 1)[..end];
                return Ok(line.strip_suffix(b"\r").unwrap_or(line).to_vec());
            }
            if input.len() > LINE_BYTES_MAX {
                let what = format!("a line longer than 64 KiB, starting with {}", quoted(input));
                return Err(Error::Protocol { who: self.name.clone(), what });
            }
            self.inner.fill().map_err(|error| self.read_error(error))?;
        }
    }

    /// Returns the socket, with a new read timeout, and the unread input.
    pub(crate) fn into_parts(self, read_timeout: Duration) -> Result<(Socket, Vec<u8>), Error> {
        self.inner
            .socket()
            .tcp()
            .set_read_timeout(Some(read_timeout))
            .map_err(|error| self.read_error(error))?;
        Ok(self.inner.into_parts())
    }
}

/// Returns the result of the first address for which `open` succeeds, or the last error.
pub(crate) fn try_each<T>(
    addresses: &[Address],
    mut open: impl FnMut(&Address) -> Result<T, Error>,
) -> Result<T, Error> {
    let mut result = Err(Error::Usage("no target address given; use --to HOST:PORT".into()));
    for address in addresses {
        result = result.or_else(|_| open(address));
    }
    result
}

/// Looks up a field of `INFO`.
pub(crate) fn field<'a>(info: &'a [(String, String)], name: &str) -> Option<&'a str> {
    info.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
}

/// Parses the major version in a field of `INFO server`.
pub(crate) fn major_version(info: &[(String, String)], name: &str) -> Option<u32> {
    field(info, name)?.split('.').next()?.parse().ok()
}

/// Adds advice to the error of a server whose first reply is not that of a Redis.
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

/// A command's arguments.
pub(crate) type Command = Vec<Vec<u8>>;

pub(crate) fn command(args: &[&[u8]]) -> Command {
    args.iter().map(|arg| arg.to_vec()).collect()
}

/// Borrows the arguments of a command.
pub(crate) fn slices(args: &[impl AsRef<[u8]>]) -> Vec<&[u8]> {
    args.iter().map(AsRef::as_ref).collect()
}

/// Parses the argument at `index`, if there is one.
pub(crate) fn number_at<T: FromStr>(args: &[impl AsRef<[u8]>], index: usize) -> Option<T> {
    str::from_utf8(args.get(index)?.as_ref()).ok()?.parse().ok()
}

/// Formats a request for an error: the command, and its key if it has one.
pub(crate) fn request_name(args: &[&[u8]]) -> String {
    let name =
        args.first().copied().unwrap_or_default().escape_ascii().take(80).map(char::from).collect::<String>();
    match args.get(1) {
        // Its arguments are secret.
        Some(_) if name.eq_ignore_ascii_case("AUTH") => name,
        Some(key) => format!("{name} {}", quoted(key)),
        None => name,
    }
}
