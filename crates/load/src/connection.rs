//! One connection of the load generator: handshake, full-duplex pipelining, and failover to the next address.
//!
//! Sending never waits for receiving, or vice versa, so a pipeline that is full in both directions cannot deadlock.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_tls::Client;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::encode::request;
use crate::reply::{Reply, Scanner};

/// The size of one read.
const READ_BYTES: usize = 64 * 1024;
/// Bounds of the backoff between connection attempts.
const RECONNECT_BACKOFF_MIN: Duration = Duration::from_millis(20);
const RECONNECT_BACKOFF_MAX: Duration = Duration::from_millis(500);

/// The servers to connect to, and the credentials.
#[derive(Debug, Clone)]
pub struct Target {
    /// `host:port` of each server.
    pub addresses: Vec<String>,
    /// `None` is the server's default user.
    pub user: Option<String>,
    /// `None` skips authentication.
    pub password: Option<String>,
    /// The database to select.
    pub db: u32,
    /// Whether to speak RESP3.
    pub resp3: bool,
    /// The timeout of a connection attempt or a reply.
    pub timeout: Duration,
    /// `None` means plain TCP.
    pub tls: Option<Client>,
}

/// A socket, with or without TLS.
#[derive(Debug)]
enum Stream {
    Plain(TcpStream),
    Tls(Box<quorate_tls::Stream<TcpStream>>),
}

/// A connection that has completed its handshake.
#[derive(Debug)]
pub struct Connection {
    stream: Stream,
    /// The output buffer. Append requests to it.
    pub out: Vec<u8>,
    sent: usize,
    input: Vec<u8>,
    /// Where the next reply starts in `input`.
    at: usize,
    scanner: Scanner,
    pub(crate) bytes_sent: u64,
    pub(crate) bytes_received: u64,
}

/// Counts failed connection attempts.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Attempts {
    pub(crate) failed: u64,
}

impl Connection {
    /// Connects to one address and performs the handshake.
    ///
    /// # Errors
    /// The connection fails or times out, or the server rejects the user (`PermissionDenied`).
    pub async fn open(target: &Target, address: &str) -> io::Result<Self> {
        let late = || io::Error::new(io::ErrorKind::TimedOut, format!("timed out connecting to {address}"));
        let opened = timeout(target.timeout, Self::handshake(target, address)).await;
        opened.map_err(|_| late())?
    }

    /// Tries the addresses in turn, starting at index `from`, until one connects or `end` has passed.
    pub(crate) async fn open_any(
        target: &Rc<Target>,
        from: usize,
        end: impl Fn() -> Instant,
        attempts: &mut Attempts,
    ) -> Option<(Self, usize)> {
        let count = target.addresses.len();
        let mut backoff = RECONNECT_BACKOFF_MIN;
        for attempt in 0.. {
            let number = (from + attempt) % count;
            match Self::open(target, &target.addresses[number]).await {
                Ok(connection) => return Some((connection, number)),
                Err(_) => attempts.failed += 1,
            }
            if Instant::now() >= end() {
                break;
            }
            // Back off only after a full round, since another node is likely to be up.
            if (attempt + 1) % count == 0 {
                sleep(backoff).await;
                backoff = (backoff * 2).min(RECONNECT_BACKOFF_MAX);
            }
        }
        None
    }

    async fn handshake(target: &Target, address: &str) -> io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let stream = match &target.tls {
            None => Stream::Plain(stream),
            Some(tls) => {
                let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
                Stream::Tls(Box::new(tls.connect(host, stream).await?))
            }
        };
        let mut connection = Self {
            stream,
            out: Vec::new(),
            sent: 0,
            input: Vec::with_capacity(READ_BYTES),
            at: 0,
            scanner: Scanner::default(),
            bytes_sent: 0,
            bytes_received: 0,
        };
        let mut expected = 0;
        let user = target.user.as_deref().unwrap_or("default");
        match (&target.password, target.resp3) {
            (Some(password), true) => request(&mut connection.out, &["HELLO", "3", "AUTH", user, password]),
            (None, true) => request(&mut connection.out, &["HELLO", "3"]),
            (Some(password), false) if target.user.is_none() => {
                request(&mut connection.out, &["AUTH", password]);
            }
            (Some(password), false) => request(&mut connection.out, &["AUTH", user, password]),
            (None, false) => expected -= 1,
        }
        expected += 1;
        if target.db != 0 {
            request(&mut connection.out, &["SELECT", &target.db.to_string()]);
            expected += 1;
        }
        for _ in 0..expected {
            connection.receive().await?;
            let reply = connection.next_reply()?.expect("a reply has been received");
            if let Some(error) = reply.error() {
                let error = String::from_utf8_lossy(error).into_owned();
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, error));
            }
        }
        Ok(connection)
    }

    /// Checks that the server speaks RESP and accepts this user. During the run, error replies would only be counted.
    pub(crate) async fn check(&mut self, reply_timeout: Duration) -> io::Result<()> {
        request(&mut self.out, &["PING"]);
        let replies = self.exchange(1, reply_timeout).await.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => {
                io::Error::other("the server sent an invalid RESP reply; use its port for Redis clients")
            }
            io::ErrorKind::UnexpectedEof => io::Error::other(
                "the server closed the connection without a reply; use its port for Redis clients",
            ),
            _ => error,
        })?;
        match replies.get(0).error() {
            Some(error) if error.starts_with(b"NOAUTH") => Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "the server requires a password: use --password-file FILE or set QUORATE_PASSWORD",
            )),
            _ => Ok(()),
        }
    }

    /// Waits for a complete reply, sending buffered requests meanwhile.
    pub(crate) async fn receive(&mut self) -> io::Result<()> {
        loop {
            if self.find()?.is_some() {
                return Ok(());
            }
            self.transfer().await?;
        }
    }

    /// Sends and receives as much as possible, waiting until one of them makes progress.
    pub(crate) async fn transfer(&mut self) -> io::Result<()> {
        if let Stream::Tls(_) = self.stream {
            return poll_fn(|context| self.poll_tls(context)).await;
        }
        self.transfer_plain().await
    }

    async fn transfer_plain(&mut self) -> io::Result<()> {
        let Stream::Plain(stream) = &self.stream else { return Ok(()) };
        loop {
            let mut moved = false;
            while self.sent < self.out.len() {
                match stream.try_write(&self.out[self.sent..]) {
                    Ok(count) => {
                        self.sent += count;
                        self.bytes_sent += count as u64;
                        moved = true;
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    Err(error) => return Err(error),
                }
            }
            if self.sent == self.out.len() {
                self.out.clear();
                self.sent = 0;
            }
            compact_and_reserve(&mut self.input, &mut self.at);
            match stream.try_read_buf(&mut self.input) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(count) => {
                    self.bytes_received += count as u64;
                    return Ok(());
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
            if moved && self.sent > 0 {
                return Ok(());
            }
            let interest = if self.out.is_empty() {
                Interest::READABLE
            } else {
                Interest::READABLE | Interest::WRITABLE
            };
            stream.ready(interest).await?;
        }
    }

    /// The TLS counterpart of `transfer_plain`.
    fn poll_tls(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Stream::Tls(stream) = &mut self.stream else { return Poll::Ready(Ok(())) };
        let mut stream = Pin::new(stream);
        let mut moved = false;
        while self.sent < self.out.len() {
            let Poll::Ready(written) = stream.as_mut().poll_write(context, &self.out[self.sent..]) else {
                break;
            };
            let count = written?;
            self.sent += count;
            self.bytes_sent += count as u64;
            moved = true;
        }
        if let Poll::Ready(flushed) = stream.as_mut().poll_flush(context) {
            flushed?;
        }
        if self.sent == self.out.len() {
            self.out.clear();
            self.sent = 0;
        }
        compact_and_reserve(&mut self.input, &mut self.at);
        let before = self.input.len();
        self.input.resize(before + READ_BYTES, 0);
        let mut buffer = ReadBuf::new(&mut self.input[before..]);
        let read = stream.poll_read(context, &mut buffer);
        let count = buffer.filled().len();
        self.input.truncate(before + count);
        match read {
            Poll::Ready(Ok(())) if count == 0 => Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
            Poll::Ready(result) => {
                self.bytes_received += count as u64;
                Poll::Ready(result)
            }
            Poll::Pending if moved && self.sent > 0 => Poll::Ready(Ok(())),
            Poll::Pending => Poll::Pending,
        }
    }

    /// Returns the length of the next complete reply. Skips push messages.
    fn find(&mut self) -> io::Result<Option<usize>> {
        loop {
            let rest = &self.input[self.at..];
            if rest.is_empty() {
                return Ok(None);
            }
            // Scanning a complete reply again finds the same end.
            let mut scanner = std::mem::take(&mut self.scanner);
            let found = scanner.scan(rest).map_err(|_| io::Error::from(io::ErrorKind::InvalidData))?;
            match found {
                Some(length) if Reply(&rest[..length]).is_push() => self.at += length,
                Some(length) => return Ok(Some(length)),
                None => {
                    self.scanner = scanner;
                    return Ok(None);
                }
            }
        }
    }

    /// Takes the next complete reply from the input buffer.
    pub(crate) fn next_reply(&mut self) -> io::Result<Option<Reply<'_>>> {
        let Some(length) = self.find()? else { return Ok(None) };
        let from = self.at;
        self.at += length;
        Ok(Some(Reply(&self.input[from..from + length])))
    }

    /// Sends `out` and waits for `count` replies. Error replies count as replies.
    ///
    /// # Errors
    /// The connection is broken, and the outcome of the requests is unknown.
    pub async fn exchange(&mut self, count: usize, reply_timeout: Duration) -> io::Result<Replies> {
        let mut replies = Replies::default();
        let all = async {
            for _ in 0..count {
                self.receive().await?;
                let reply = self.next_reply()?.expect("a reply has been received");
                replies.bytes.extend_from_slice(reply.0);
                replies.ends.push(replies.bytes.len());
            }
            io::Result::Ok(())
        };
        timeout(reply_timeout, all).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        Ok(replies)
    }
}

/// Discards consumed input, and reserves space for a read.
fn compact_and_reserve(input: &mut Vec<u8>, at: &mut usize) {
    if *at > 0 {
        input.drain(..*at);
        *at = 0;
    }
    // Grow the buffer geometrically for long replies.
    input.reserve(READ_BYTES.max(input.len() / 2));
}

/// The replies to one batch of requests, in order.
#[derive(Debug, Default)]
pub struct Replies {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Replies {
    /// Returns the reply at this index.
    ///
    /// # Panics
    /// The index is out of range.
    pub fn get(&self, number: usize) -> Reply<'_> {
        let from = if number == 0 { 0 } else { self.ends[number - 1] };
        Reply(&self.bytes[from..self.ends[number]])
    }

    /// Iterates over the replies.
    pub fn iter(&self) -> impl Iterator<Item = Reply<'_>> {
        (0..self.ends.len()).map(|number| self.get(number))
    }
}
