//! The event loop of one Sentinel connection.
//!
//! Invariants: nothing is executed while the client does not read, so memory is bounded by the request limits,
//! [`REPLIES_BYTES`] and one further reply. That excess is bounded across all clients. As in Redis, a subscriber that
//! falls [`super::EVENTS_MAX`] messages behind is disconnected.

use std::future::ready;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use quorate_commands::Args;
use quorate_engine::session::{Backend, Caller, ReadMode};
use quorate_resp::{Decoder, Limits, Protocol, Reply};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::client::{Action, Client};
use super::events::Event;
use super::{ClientInfo, Sentinel};
use crate::resp::AUTH_TIMEOUT;

const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
const READ_BYTES: usize = 4 * 1024;
/// Bytes of replies that are written before more requests run.
const REPLIES_BYTES: usize = 64 * 1024;

/// Requests to a Sentinel are small.
const LIMITS: Limits = Limits {
    inline_bytes_max: 16 * 1024,
    bulk_bytes_max: 4 * 1024,
    args_max: 256,
    request_bytes_max: 64 * 1024,
    unauthenticated: false,
};

/// Serves a client until one side ends.
pub(super) async fn serve<B: Backend, S: AsyncRead + AsyncWrite + Unpin>(
    facade: Arc<Sentinel<B>>,
    mut stream: S,
    peer: Arc<ClientInfo>,
    stop: CancellationToken,
) {
    let mut connection = Connection::new(facade, peer);
    loop {
        let unauthenticated =
            connection.client.must_authenticate(&connection.facade.backend.context().tunables());
        let backend = Arc::clone(&connection.facade.backend);
        let event = tokio::select! {
            biased;
            () = stop.cancelled() => Wakeup::Stop,
            () = ready(()), if connection.has_backlog => Wakeup::Written,
            read = stream.read_buf(for_read(&mut connection.input)) => Wakeup::Read(read),
            event = connection.events.recv() => Wakeup::Event(event),
            () = tokio::time::sleep_until(connection.login_deadline), if unauthenticated => return,
            true = catch_up(&*backend), if connection.client.has_pending_login() => Wakeup::CaughtUp,
        };
        let is_open = match event {
            Wakeup::Read(Ok(1..)) | Wakeup::Written => connection.process_input().await,
            Wakeup::Read(_) => false,
            Wakeup::Event(event) => connection.take_event(event),
            Wakeup::CaughtUp => {
                connection.client.confirm_login(&backend.context().tunables());
                true
            }
            Wakeup::Stop => connection.take_last_events(),
        };
        let output = connection.reply.take();
        if !output.is_empty() {
            // A long reply (`CLIENT LIST`) may be read slowly, so limit the total size of those in flight.
            let long = u32::try_from(output.len().saturating_sub(REPLIES_BYTES)).unwrap_or(u32::MAX);
            let Ok(_place) = connection.facade.long_replies.try_acquire_many(long) else { return };
            let writing = async {
                stream.write_all(&output).await?;
                stream.flush().await
            };
            let written = tokio::time::timeout(WRITE_TIMEOUT, writing).await;
            if !matches!(written, Ok(Ok(()))) {
                return;
            }
        }
        if !is_open {
            // The client may have gone first.
            let _ = stream.shutdown().await;
            return;
        }
    }
}

async fn catch_up(backend: &impl Backend) -> bool {
    backend.catch_up(ReadMode::Index, Caller::Remote).await
}

fn for_read(input: &mut BytesMut) -> &mut BytesMut {
    input.reserve(READ_BYTES);
    input
}

enum Wakeup {
    /// The previous replies are written, and more requests are buffered.
    Written,
    Read(io::Result<usize>),
    Event(Result<Event, RecvError>),
    /// The node has caught up since the client's login.
    CaughtUp,
    Stop,
}

struct Connection<B: Backend> {
    facade: Arc<Sentinel<B>>,
    client: Client,
    events: Receiver<Event>,
    decoder: Decoder,
    input: BytesMut,
    reply: Reply,
    /// Buffered requests may be waiting for earlier replies to be written.
    has_backlog: bool,
    /// Counts from the start of the connection, or from its latest logout with `RESET`.
    login_deadline: Instant,
}

impl<B: Backend> Connection<B> {
    fn new(facade: Arc<Sentinel<B>>, peer: Arc<ClientInfo>) -> Connection<B> {
        Connection {
            events: facade.shared.events.subscribe(),
            client: Client::new(facade.shared.clone(), peer),
            facade,
            decoder: Decoder::new(LIMITS),
            input: BytesMut::new(),
            reply: Reply::new(Protocol::Resp2),
            has_backlog: false,
            login_deadline: Instant::now() + AUTH_TIMEOUT,
        }
    }

    /// Executes buffered requests until the replies reach their limit. Returns false if the connection must close.
    async fn process_input(&mut self) -> bool {
        self.has_backlog = false;
        // One attempt serves all requests that have arrived.
        let mut has_caught_up = None;
        while !self.has_backlog {
            match self.decoder.decode(&mut self.input) {
                Ok(Some(request)) => {
                    let args: Vec<&[u8]> = request.args().collect();
                    if Args::new(&args).is_http() {
                        return false;
                    }
                    let backend = &*self.facade.backend;
                    if has_caught_up.is_none()
                        && self.client.needs_current_users(Args::new(&args), &backend.context().tunables())
                    {
                        has_caught_up = Some(catch_up(backend).await);
                    }
                    self.client.has_current_users = has_caught_up == Some(true);
                    // Check admission before reading the users: once the node has caught up, they are current.
                    self.client.login_error = self.facade.backend.admission().refusal();
                    let tunables = self.facade.backend.context().tunables();
                    let was_authenticated = !self.client.must_authenticate(&tunables);
                    match self.client.execute(Args::new(&args), &tunables, &mut self.reply) {
                        Action::Continue => {}
                        Action::Failover => (self.facade.failover)(),
                        Action::Close => return false,
                    }
                    if was_authenticated && self.client.must_authenticate(&tunables) {
                        self.login_deadline = Instant::now() + AUTH_TIMEOUT;
                    }
                    if self.client.keeps_failing() {
                        self.client.count_failure(self.facade.backend.context());
                    }
                    self.has_backlog = self.reply.len() >= REPLIES_BYTES;
                }
                Ok(None) => return true,
                Err(error) => {
                    self.reply.protocol_error(&error);
                    return false;
                }
            }
        }
        true
    }

    /// Delivers an event. Returns false if the connection must close.
    fn take_event(&mut self, event: Result<Event, RecvError>) -> bool {
        match event {
            // Its login has ended.
            Ok(_)
                if self.client.is_subscribed()
                    && self.client.must_authenticate(&self.facade.backend.context().tunables()) =>
            {
                false
            }
            Ok(event) => {
                self.client.deliver(&event, &mut self.reply);
                // A subscriber learns that the master is down, and must then get its events from another Sentinel.
                !(self.client.is_subscribed() && self.events.is_empty() && self.facade.shared.view().is_down)
            }
            // A subscriber must not miss a message silently. Other clients need none.
            Err(RecvError::Lagged(_)) => !self.client.is_subscribed(),
            Err(RecvError::Closed) => false,
        }
    }

    /// Delivers the events that were published before the shutdown.
    fn take_last_events(&mut self) -> bool {
        while let Ok(event) = self.events.try_recv() {
            self.client.deliver(&event, &mut self.reply);
        }
        false
    }
}

impl<B: Backend> Drop for Connection<B> {
    fn drop(&mut self) {
        self.client.count_failure(self.facade.backend.context());
    }
}

#[cfg(test)]
mod tests {
    use quorate_engine::session::InMemoryBackend;

    use super::super::SentinelOptions;
    use super::*;
    use crate::Roles;
    use crate::descriptors::ConnectionLimit;

    #[tokio::test]
    async fn replies_are_written_before_more_requests_run() {
        let names = vec!["mymaster".to_owned()];
        let options = SentinelOptions {
            names,
            roles: Roles::Any,
            requires_password: false,
            connection_limit: ConnectionLimit::default(),
        };
        let facade = Sentinel::new(Arc::<InMemoryBackend>::default(), options, || ());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let stream = tokio::net::TcpStream::connect(address).await.expect("it listens");
        let peer = facade.shared.register(&stream);
        let mut connection = Connection::new(facade, peer);
        let sent = 10_000;
        connection.input.extend_from_slice(&b"CLIENT LIST\r\n".repeat(sent));
        let mut replied = 0;
        loop {
            assert!(connection.process_input().await);
            let replies = connection.reply.take();
            assert!(replies.len() < 2 * REPLIES_BYTES, "{} bytes at once", replies.len());
            replied += replies.windows(4).filter(|bytes| bytes == b" id=" || bytes == b"\nid=").count();
            if !connection.has_backlog {
                break;
            }
        }
        assert_eq!(replied, sent);
    }
}
