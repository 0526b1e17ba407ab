//! One connection of the load generator: its handshake, its limits, and failover to the next address.
//!
//! The generator shares its machine with the server, so replies are scanned in place and never decoded.

use std::io;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use quorate_client::{AsyncConnection, Codec, Error, Frame, Handshake, host_of};
use quorate_resp::ValueLimits;
use quorate_tls::Client;
use tokio::time::{Instant, sleep, timeout};

use crate::pace::Run;

/// A longer line or a larger aggregate is taken for garbage.
const LIMITS: ValueLimits = ValueLimits {
    line_bytes_max: 64 * 1024,
    bulk_bytes_max: usize::MAX,
    depth_max: 128,
    elements_max: u32::MAX as usize,
};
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

/// A connection that has completed its handshake.
#[derive(Debug)]
pub(crate) struct Connection(AsyncConnection);

impl Deref for Connection {
    type Target = AsyncConnection;

    fn deref(&self) -> &AsyncConnection {
        &self.0
    }
}

impl DerefMut for Connection {
    fn deref_mut(&mut self) -> &mut AsyncConnection {
        &mut self.0
    }
}

impl Connection {
    /// Connects to one address and performs the handshake.
    ///
    /// # Errors
    /// The connection fails or times out, or the server rejects the user (`PermissionDenied`).
    pub(crate) async fn open(target: &Target, address: &str) -> io::Result<Self> {
        let late = || io::Error::new(io::ErrorKind::TimedOut, format!("timed out connecting to {address}"));
        let opened = timeout(target.timeout, Self::connect(target, address)).await;
        opened.map_err(|_| late())?
    }

    /// Tries the addresses in turn, starting at index `from`, until one connects or the run has ended. Counts failed
    /// attempts in `failed`.
    pub(crate) async fn open_any(
        target: &Target,
        from: usize,
        run: &Run,
        failed: &mut u64,
    ) -> Option<(Self, usize)> {
        let count = target.addresses.len();
        let mut backoff = RECONNECT_BACKOFF_MIN;
        for attempt in 0.. {
            let number = (from + attempt) % count;
            match Self::open(target, &target.addresses[number]).await {
                Ok(connection) => return Some((connection, number)),
                Err(_) => *failed += 1,
            }
            if Instant::now() >= run.end() {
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

    async fn connect(target: &Target, address: &str) -> io::Result<Self> {
        let tls = target.tls.as_ref().map(|client| (client, host_of(address)));
        let mut connection =
            AsyncConnection::connect(address, tls, Codec::with_limits(LIMITS, usize::MAX)).await?;
        let [user, password] =
            [&target.user, &target.password].map(|text| text.as_deref().map(str::as_bytes));
        let db = (target.db != 0).then_some(target.db.into());
        let handshake = Handshake { user, password, resp3: target.resp3, db };
        connection.handshake(&handshake).await.map_err(io_error)?;
        Ok(Self(connection))
    }

    /// Checks that the server speaks RESP and accepts this user. During the run, error replies would only be counted.
    pub(crate) async fn check(&mut self, reply_timeout: Duration) -> io::Result<()> {
        self.codec().queue(&["PING"]);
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

    /// Returns the next reply, if it has arrived. Push messages are skipped.
    pub(crate) fn next_reply(&mut self) -> io::Result<Option<Frame<'_>>> {
        let codec = self.codec();
        while codec.peek_frame().map_err(io_error)?.is_some_and(Frame::is_push) {
            codec.next_frame().map_err(io_error)?;
        }
        codec.next_frame().map_err(io_error)
    }

    /// Sends the queued requests and waits for `count` replies, which may be error replies. After an `Err`, the
    /// connection is unusable and the outcome of the requests is unknown.
    pub(crate) async fn exchange(&mut self, count: usize, reply_timeout: Duration) -> io::Result<Replies> {
        let mut replies = Replies::default();
        let all = async {
            while replies.ends.len() < count {
                if let Some(reply) = self.next_reply()? {
                    replies.bytes.extend_from_slice(reply.0);
                    replies.ends.push(replies.bytes.len());
                } else {
                    self.transfer().await?;
                }
            }
            io::Result::Ok(())
        };
        timeout(reply_timeout, all).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        Ok(replies)
    }
}

fn io_error(error: Error) -> io::Error {
    if matches!(error, Error::Protocol(_)) { io::ErrorKind::InvalidData.into() } else { error.into() }
}

/// The replies to one batch of requests, in order.
#[derive(Debug, Default)]
pub(crate) struct Replies {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Replies {
    /// Returns the reply at this index.
    ///
    /// # Panics
    /// The index is out of range.
    pub(crate) fn get(&self, number: usize) -> Frame<'_> {
        let from = if number == 0 { 0 } else { self.ends[number - 1] };
        Frame(&self.bytes[from..self.ends[number]])
    }

    /// Fails with the first error reply, if there is one.
    pub(crate) fn check(&self) -> io::Result<()> {
        let error = self.iter().find_map(Frame::error);
        error.map_or(Ok(()), |error| Err(io::Error::other(String::from_utf8_lossy(error).into_owned())))
    }

    /// Iterates over the replies.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Frame<'_>> {
        (0..self.ends.len()).map(|number| self.get(number))
    }
}
