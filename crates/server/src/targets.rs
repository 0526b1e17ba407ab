//! Pooled connections to the targets of `MIGRATE`. Each step is bounded by the command's timeout.
//!
//! Invariants: a connection is pooled only if all of its requests got replies, and reused only with the same
//! credentials. An invalid or oversized reply closes it.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_client::{AsyncConnection, Codec, Handshake};
use quorate_engine::session::{Answers, Lost, Target, Targets};
use quorate_resp::{Value, ValueLimits};
use tokio::time::{Instant, timeout};

/// Size and idle timeout of the pool, as in Redis.
const IDLE_CONNECTIONS_MAX: usize = 64;
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often idle connections are checked.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Each chunk of this size must be written within the timeout.
const CHUNK_BYTES: usize = 64 * 1024;
/// Every valid reply is a single line, of at most 4096 bytes with its CRLF.
const LIMITS: ValueLimits =
    ValueLimits { line_bytes_max: 4094, bulk_bytes_max: 0, depth_max: 0, elements_max: 1 };

/// All connections to other servers of one node.
#[derive(Debug, Default)]
pub(crate) struct Connections(Arc<Mutex<Pool>>);

#[derive(Debug, Default)]
struct Pool {
    idle: Vec<Connection>,
    /// A task is running that closes idle connections.
    is_watched: bool,
}

#[derive(Debug)]
struct Connection {
    target: Target,
    stream: AsyncConnection,
    idle_since: Instant,
}

/// Why no connection could be opened.
enum OpenError {
    Lost(Lost),
    /// The server's error reply.
    Rejected(String),
}

impl Targets for Connections {
    fn send<'a>(&'a self, target: &'a Target, requests: Bytes, count: usize) -> BoxFuture<'a, Answers> {
        Box::pin(async move {
            let mut connection = match self.open(target).await {
                Ok(connection) => connection,
                Err(OpenError::Lost(lost)) => return Answers { replies: Vec::new(), lost: Some(lost) },
                Err(OpenError::Rejected(text)) => {
                    return Answers { replies: vec![Err(text); count], lost: None };
                }
            };
            let mut result = Answers::default();
            if connection.write(&requests, target.timeout).await.is_err() {
                result.lost = Some(Lost::Writing);
                return result;
            }
            drop(requests);
            while result.replies.len() < count {
                match connection.reply(target.timeout).await {
                    Ok(reply) => result.replies.push(reply),
                    Err(_) => {
                        result.lost = Some(Lost::Reading);
                        return result;
                    }
                }
            }
            self.keep(connection);
            result
        })
    }

    fn idle(&self) -> usize {
        self.0.lock().idle.len()
    }
}

impl Connections {
    /// A connection that is logged in and has chosen its database.
    async fn open(&self, target: &Target) -> Result<Connection, OpenError> {
        while let Some(mut connection) = self.take(target) {
            // Logging in again detects a connection that the server has closed, before any request is sent. A timeout
            // is final: a new connection would only wait again.
            let begun = Instant::now();
            match connection.log_in(target).await {
                Err(OpenError::Lost(_)) if begun.elapsed() < target.timeout => {}
                done => return done.map(|()| connection),
            }
        }
        let codec = Codec::with_limits(LIMITS, usize::MAX);
        let connecting = AsyncConnection::connect((target.host.as_str(), target.port), None, codec);
        let stream = timeout(target.timeout, connecting).await.map_err(io::Error::from).flatten();
        let stream = stream.map_err(|error| match error.kind() {
            // Redis finds out only when it writes.
            io::ErrorKind::ConnectionRefused | io::ErrorKind::AddrNotAvailable => {
                OpenError::Lost(Lost::Writing)
            }
            _ => OpenError::Lost(Lost::Connecting),
        })?;
        let mut connection = Connection { target: target.clone(), stream, idle_since: Instant::now() };
        connection.log_in(target).await?;
        Ok(connection)
    }

    fn take(&self, target: &Target) -> Option<Connection> {
        let mut kept = self.0.lock();
        let fits = |kept: &Connection| {
            let kept = &kept.target;
            (&kept.host, kept.port, &kept.credentials) == (&target.host, target.port, &target.credentials)
        };
        let at = kept.idle.iter().rposition(fits)?;
        Some(kept.idle.remove(at))
    }

    fn keep(&self, connection: Connection) {
        let mut kept = self.0.lock();
        if kept.idle.len() >= IDLE_CONNECTIONS_MAX {
            kept.idle.remove(0);
        }
        kept.idle.push(Connection { idle_since: Instant::now(), ..connection });
        if !std::mem::replace(&mut kept.is_watched, true) {
            tokio::spawn(close_idle(Arc::downgrade(&self.0)));
        }
    }
}

/// Closes idle connections until the pool is empty.
async fn close_idle(kept: Weak<Mutex<Pool>>) {
    loop {
        tokio::time::sleep(IDLE_CHECK_INTERVAL).await;
        let Some(kept) = kept.upgrade() else { return };
        let mut kept = kept.lock();
        kept.idle.retain(|connection| connection.idle_since.elapsed() < IDLE_TIMEOUT);
        if kept.idle.is_empty() {
            kept.is_watched = false;
            return;
        }
    }
}

impl Connection {
    async fn log_in(&mut self, target: &Target) -> Result<(), OpenError> {
        let mut credentials = target.credentials.iter().map(|text| &text[..]);
        let (password, user) = (credentials.next_back(), credentials.next());
        let count = self.stream.codec().queue_handshake(&Handshake {
            user,
            password,
            resp3: false,
            db: Some(target.db),
        });
        let lost = |lost: Lost| move |_: io::Error| OpenError::Lost(lost);
        let sent = timeout(target.timeout, self.stream.flush()).await;
        sent.map_err(io::Error::from).flatten().map_err(lost(Lost::Writing))?;
        for _ in 0..count {
            let reply = self.reply(target.timeout).await.map_err(lost(Lost::Reading))?;
            reply.map_err(OpenError::Rejected)?;
        }
        Ok(())
    }

    async fn write(&mut self, bytes: &[u8], step_max: Duration) -> io::Result<()> {
        for piece in bytes.chunks(CHUNK_BYTES) {
            timeout(step_max, self.stream.send_encoded(piece)).await??;
        }
        Ok(())
    }

    /// The next reply, which is a word or an error.
    async fn reply(&mut self, step_max: Duration) -> io::Result<Result<(), String>> {
        match timeout(step_max, self.stream.receive()).await?? {
            Value::Simple(_) => Ok(Ok(())),
            Value::Error(text) => Ok(Err(String::from_utf8_lossy(&text).into_owned())),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

#[cfg(test)]
mod tests;
