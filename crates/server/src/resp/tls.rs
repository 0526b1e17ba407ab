//! TLS handshakes of client connections, bounded in duration and number.
//!
//! Invariants: a handshake never delays accepting; a plaintext client gets a plaintext error; failures are logged at
//! most once per [`LOG_INTERVAL`].

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_tls::{FIRST_BYTE, Server, Stream, explain};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Maximum concurrent handshakes. Further connections are closed.
const HANDSHAKES_MAX: usize = 1024;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum time between two log lines about failed handshakes.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The reply of a TLS port, including the admin port, to a plaintext client.
///
/// Do not reword: the previous release's command line recognises a TLS port by exactly these bytes.
pub const TLS_ONLY: &[u8] = b"-ERR this port takes connections with TLS only\r\n";

/// Performs the handshakes of one TLS port.
#[derive(Debug, Clone)]
pub(crate) struct TlsAcceptor {
    server: Arc<Server>,
    port: &'static str,
    permits: Arc<Semaphore>,
    logged: Arc<Mutex<LogLimiter>>,
}

/// Rate limiting of the log lines about failed handshakes.
#[derive(Debug, Default)]
struct LogLimiter {
    /// When the last line was written.
    at: Option<Instant>,
    /// Failures since then.
    suppressed: u64,
}

/// The right to one handshake.
pub(crate) struct Permit(OwnedSemaphorePermit);

impl TlsAcceptor {
    /// Creates an acceptor. `port` names the port in metrics and log lines.
    pub(crate) fn new(server: Arc<Server>, port: &'static str) -> TlsAcceptor {
        server.register_port(port);
        TlsAcceptor {
            server,
            port,
            permits: Arc::new(Semaphore::new(HANDSHAKES_MAX)),
            logged: Arc::default(),
        }
    }

    /// Allows a handshake, unless too many are under way.
    pub(crate) fn permit(&self) -> Option<Permit> {
        Arc::clone(&self.permits).try_acquire_owned().ok().map(Permit)
    }

    /// Takes a permit and performs the handshake, unless `stop` comes first.
    pub(crate) async fn try_accept(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        stop: &CancellationToken,
        on_rejection: impl FnOnce(&str),
    ) -> Option<Stream<TcpStream>> {
        stop.run_until_cancelled(self.accept(stream, peer, self.permit()?, on_rejection)).await?
    }

    /// Performs the handshake. Returns `None` if it fails, and logs the reason.
    ///
    /// `on_rejection` gets the reason too if the peer is a client that cannot connect, unlike a health check that
    /// disconnects or a port scanner that speaks another protocol.
    pub(crate) async fn accept(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        permit: Permit,
        on_rejection: impl FnOnce(&str),
    ) -> Option<Stream<TcpStream>> {
        let result = timeout(HANDSHAKE_TIMEOUT, self.handshake(stream)).await;
        drop(permit.0);
        let failure = match result {
            Ok(Ok(stream)) => return stream,
            Ok(Err(error)) => {
                let failure = explain(&error);
                if error.kind() == io::ErrorKind::InvalidData {
                    on_rejection(&failure);
                }
                failure
            }
            Err(_) => format!("the handshake timed out after {} s", HANDSHAKE_TIMEOUT.as_secs()),
        };
        self.server.record_rejection(self.port);
        self.log(peer, &failure);
        None
    }

    async fn handshake(&self, stream: TcpStream) -> io::Result<Option<Stream<TcpStream>>> {
        let mut first = [0];
        match stream.peek(&mut first).await? {
            // A load balancer's health check, which only connects.
            0 => return Ok(None),
            _ if first[0] != FIRST_BYTE => {
                // The write is best effort.
                let _ = stream.try_write(TLS_ONLY);
                // Consume the input: closing with unread data would reset the connection and drop the error.
                let _ = stream.try_read(&mut [0; 4096]);
                let is_resp = first[0] == b'*';
                return Err(io::Error::new(
                    if is_resp { io::ErrorKind::InvalidData } else { io::ErrorKind::InvalidInput },
                    "the client sent plaintext instead of a TLS handshake",
                ));
            }
            _ => {}
        }
        self.server.accept(stream).await.map(Some)
    }

    fn log(&self, peer: SocketAddr, failure: &str) {
        let mut logged = self.logged.lock();
        let now = Instant::now();
        if logged.at.is_some_and(|at| now.saturating_duration_since(at) < LOG_INTERVAL) {
            logged.suppressed += 1;
            return;
        }
        let more = std::mem::take(&mut logged.suppressed);
        logged.at = Some(now);
        drop(logged);
        tracing::info!(%peer, port = self.port, more, "TLS: client handshake failed: {failure}");
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_reply_that_released_command_lines_match_is_unchanged() {
        assert_eq!(super::TLS_ONLY, b"-ERR this port takes connections with TLS only\r\n");
    }
}
