//! Tests of the listener over real sockets, with an in-memory backend.

mod blocked;
mod limits;
mod memory;
mod outstanding;
mod stream;
mod tls;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_engine::session::{Backend, InMemoryBackend};
use quorate_tls::Server;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::Listener;
use crate::ServeOptions;
use crate::descriptors::ConnectionLimit;
use crate::ports::Ports;

/// Only a hang exceeds it.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

struct TestServer {
    backend: Arc<InMemoryBackend>,
    address: Option<SocketAddr>,
    shutdown: CancellationToken,
    task: JoinHandle<()>,
}

/// Binds the client ports of `options` as a node does, with `connections_max` connections.
async fn bind(options: &ServeOptions, tls: Option<&Arc<Server>>, connections_max: usize) -> Listener {
    let ports = Ports::bind(options, tls, &ConnectionLimit::new(connections_max)).await;
    ports.expect("free ports").resp.expect("a client port")
}

fn options() -> ServeOptions {
    ServeOptions { resp_bind: "127.0.0.1:0".into(), admin_bind: String::new(), ..ServeOptions::default() }
}

impl TestServer {
    async fn new() -> TestServer {
        TestServer::with(bind(&options(), None, 1000).await)
    }

    fn with(listener: Listener) -> TestServer {
        let (backend, shutdown) = (Arc::<InMemoryBackend>::default(), CancellationToken::new());
        let address = listener.plain.address();
        backend.context().limit_clients(listener.options.connection_limit.max());
        let task = tokio::spawn(listener.serve(Arc::clone(&backend), Default::default(), shutdown.clone()));
        TestServer { backend, address, shutdown, task }
    }

    fn address(&self) -> SocketAddr {
        self.address.expect("a TCP port")
    }

    async fn connect(&self) -> TestClient {
        TestClient { stream: TcpStream::connect(self.address()).await.expect("it listens") }
    }

    async fn stop(self) {
        self.shutdown.cancel();
        within(self.task).await.expect("a graceful shutdown");
    }
}

struct TestClient {
    stream: TcpStream,
}

impl TestClient {
    async fn send(&mut self, bytes: impl AsRef<[u8]>) {
        within(self.stream.write_all(bytes.as_ref())).await.expect("the server reads");
    }

    /// Reads exactly the expected bytes.
    async fn expect(&mut self, expected: &str) {
        let mut got = vec![0; expected.len()];
        let read = within(self.stream.read_exact(&mut got)).await;
        let got = String::from_utf8_lossy(&got);
        assert!(read.is_ok() && got == expected, "expected {expected:?}, got {got:?} ({read:?})");
    }

    /// Sends an inline command and checks the reply.
    async fn check(&mut self, line: &str, expected: &str) {
        self.send(format!("{line}\r\n")).await;
        self.expect(expected).await;
    }

    /// Reads a line, with its end.
    async fn line(&mut self) -> String {
        let mut line = Vec::new();
        while !line.ends_with(b"\r\n") {
            line.push(within(self.stream.read_u8()).await.expect("a line"));
        }
        String::from_utf8_lossy(&line).into_owned()
    }

    /// Reads to the end of the connection.
    async fn read_to_end(&mut self) -> String {
        let mut rest = Vec::new();
        // A reset is fine: only the bytes before it matter.
        let _ = within(self.stream.read_to_end(&mut rest)).await;
        String::from_utf8_lossy(&rest).into_owned()
    }
}

async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TEST_TIMEOUT, future).await.expect("it does not hang")
}

/// Waits until a condition holds.
async fn until(what: &str, condition: impl Fn() -> bool) {
    let start = std::time::Instant::now();
    while !condition() {
        assert!(start.elapsed() < TEST_TIMEOUT, "never: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// A request as an array of bulk strings.
fn encoded(args: &[&str]) -> Vec<u8> {
    let mut bytes = bytes::BytesMut::new();
    quorate_resp::encode_request(args, &mut bytes);
    bytes.to_vec()
}
