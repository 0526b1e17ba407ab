//! Tests of the clients' share of memory and of `maxmemory-clients`.
//!
//! Most clients use an in-memory pipe, because a socket would hide megabytes in the kernel.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use quorate_connection::fixed_bytes;
use quorate_engine::session::{Backend, ClientOrigin};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::task::JoinHandle;

use super::super::{TOO_MANY, serve_stream};
use super::{TestServer, encoded, until, within};

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
const SHARE: usize = 8 * MIB;

struct Piped {
    pipe: DuplexStream,
    task: JoinHandle<()>,
}

impl Piped {
    /// Returns false if the connection has been closed.
    async fn send(&mut self, bytes: impl AsRef<[u8]>) -> bool {
        within(self.pipe.write_all(bytes.as_ref())).await.is_ok()
    }

    async fn expect(&mut self, expected: &str) {
        let mut got = vec![0; expected.len()];
        let read = within(self.pipe.read_exact(&mut got)).await;
        assert!(read.is_ok() && got == expected.as_bytes(), "expected {expected:.60} ({read:?})");
    }

    async fn check(&mut self, args: &[&str], expected: &str) {
        assert!(self.send(encoded(args)).await);
        self.expect(expected).await;
    }

    async fn subscribe(&mut self) {
        self.check(&["SUBSCRIBE", "c"], "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n").await;
    }

    /// Sends a request and reads a reply of one line. Returns false if the connection has been closed.
    async fn call(&mut self, args: &[&str]) -> bool {
        self.send(encoded(args)).await && self.line().await.is_some()
    }

    async fn line(&mut self) -> Option<String> {
        let mut line = Vec::new();
        while !line.ends_with(b"\n") {
            line.push(within(self.pipe.read_u8()).await.ok()?);
        }
        Some(String::from_utf8_lossy(&line).trim_end().to_owned())
    }

    /// Sends the first `bytes` of a request that never ends.
    async fn send_part(&mut self, bytes: usize) -> bool {
        self.send(format!("*2\r\n$4\r\nECHO\r\n${}\r\n{}", bytes + 1, "x".repeat(bytes))).await
    }

    fn is_closed(&self) -> bool {
        self.task.is_finished()
    }
}

impl TestServer {
    async fn with_share(bytes: usize) -> TestServer {
        let served = TestServer::new().await;
        served.backend.limit_client_bytes(bytes);
        served
    }

    fn pipe(&self) -> Piped {
        let (pipe, far) = tokio::io::duplex(16 * KIB);
        let (reader, writer) = tokio::io::split(far);
        let (backend, drain) = (Arc::clone(&self.backend), self.shutdown.clone());
        Piped {
            pipe,
            task: tokio::spawn(serve_stream(backend, ClientOrigin::default(), reader, writer, drain)),
        }
    }

    fn pipes(&self, count: usize) -> Vec<Piped> {
        (0..count).map(|_| self.pipe()).collect()
    }

    fn client_bytes(&self) -> usize {
        self.backend.context().client_bytes()
    }

    /// Samples the total whenever the other tasks have had their turn.
    fn watch_peak(&self) -> Arc<AtomicUsize> {
        let (peak, backend) = (Arc::new(AtomicUsize::new(0)), Arc::clone(&self.backend));
        let watched = Arc::downgrade(&peak);
        tokio::spawn(async move {
            while let Some(peak) = watched.upgrade() {
                peak.fetch_max(backend.context().client_bytes(), Relaxed);
                tokio::task::yield_now().await;
            }
        });
        peak
    }

    async fn evicted_clients(&self) -> usize {
        let mut client = self.pipe();
        client.send("INFO stats\r\n").await;
        loop {
            if let Some(count) = client.line().await.expect("a line").strip_prefix("evicted_clients:") {
                drop(client.pipe);
                within(client.task).await.expect("it leaves");
                return count.parse().expect("a number");
            }
        }
    }

    /// Checks that nothing stays counted once all clients have left.
    async fn stop_empty(self) {
        until("all client memory is freed", || self.client_bytes() == 0).await;
        self.stop().await;
    }
}

fn bulk(value: &str) -> String {
    format!("${}\r\n{value}\r\n", value.len())
}

fn closed(clients: &[Piped]) -> usize {
    clients.iter().filter(|client| client.is_closed()).count()
}

#[tokio::test]
async fn a_slow_reader_is_paused_and_its_whole_pipeline_is_read() {
    let served = TestServer::with_share(SHARE).await;
    let (mut client, value, peak) = (served.pipe(), "v".repeat(2000), served.watch_peak());
    client.check(&["SET", "k", &value], "+OK\r\n").await;
    // The replies are five times the share, and the requests far more than the pipe holds.
    assert!(client.send(encoded(&["GET", "k"]).repeat(20_000)).await);
    assert!(served.client_bytes() >= SHARE / 3, "it runs ahead of its client");
    client.expect(&bulk(&value).repeat(20_000)).await;
    assert!(peak.load(Relaxed) <= SHARE, "{peak:?}");
    drop(client);
    served.stop_empty().await;
}

#[tokio::test]
async fn many_slow_readers_stay_within_the_share() {
    for request in ["GET k\r\n", "INCR n\r\nGET k\r\n"] {
        let served = TestServer::with_share(SHARE).await;
        let value = "v".repeat(8000);
        served.pipe().check(&["SET", "k", &value], "+OK\r\n").await;
        let (mut clients, peak) = (served.pipes(100), served.watch_peak());
        // The reply allowance divides the free memory among the connections that are open.
        until("all are connected", || served.backend.context().clients.len() == 100).await;
        for client in &mut clients {
            client.send(request.repeat(100)).await;
        }
        until("they are paused", || served.client_bytes() >= SHARE / 2).await;
        for client in &mut clients {
            for _ in 0..100 {
                if request.starts_with("INCR") {
                    client.line().await.expect("it is not evicted");
                }
                client.expect(&bulk(&value)).await;
            }
        }
        assert!(peak.load(Relaxed) <= SHARE, "{peak:?} with {request:?}");
        drop(clients);
        served.stop_empty().await;
    }
}

#[tokio::test]
async fn slow_readers_that_connect_one_by_one_evict_the_first_and_largest() {
    let served = TestServer::with_share(SHARE).await;
    let value = "v".repeat(8000);
    served.pipe().check(&["SET", "k", &value], "+OK\r\n").await;
    let (mut clients, peak) = (Vec::new(), served.watch_peak());
    while closed(&clients) == 0 {
        assert!(clients.len() < 1000, "nobody is evicted");
        let mut client = served.pipe();
        client.send("GET k\r\n".repeat(100)).await;
        client.expect(&bulk(&value)).await;
        clients.push(client);
    }
    // Only the first ones could grow large before the share was reached.
    for client in &mut clients[10..] {
        client.expect(&bulk(&value).repeat(99)).await;
    }
    assert!(peak.load(Relaxed) <= SHARE + SHARE / 8, "{peak:?}");
    drop(clients);
    served.stop_empty().await;
}

#[tokio::test]
async fn the_replies_of_one_entry_are_bounded() {
    let served = TestServer::with_share(SHARE).await;
    let value = "v".repeat(MIB);
    served.pipe().check(&["SET", "k", &value], "+OK\r\n").await;
    let mut clients = served.pipes(40);
    served.backend.hold();
    for client in &mut clients {
        client.send("INCR n\r\nGET k\r\n").await;
    }
    until("all request groups wait", || served.backend.rounds().1 == 41).await;
    served.backend.release();
    assert!(served.client_bytes() <= 2 * SHARE, "{}", served.client_bytes());
    until("the rest fit", || served.client_bytes() <= SHARE).await;
    served.pipe().check(&["GET", "n"], &bulk("40")).await;
    // An evicted client gets no error, because its write has taken effect.
    for client in &mut clients {
        assert!(client.line().await.is_none_or(|line| line.starts_with(':')));
    }
    drop(clients);
    served.stop_empty().await;
}

#[tokio::test]
async fn a_shared_message_counts_once_and_stalled_subscribers_are_evicted() {
    for message_bytes in [2 * KIB, 64 * KIB] {
        let served = TestServer::with_share(SHARE).await;
        let (mut stalled, mut reading, mut publisher) = (served.pipes(10), served.pipe(), served.pipe());
        for subscriber in stalled.iter_mut().chain([&mut reading]) {
            subscriber.subscribe().await;
        }
        let (message, peak) = ("m".repeat(message_bytes), served.watch_peak());
        let push = format!("*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n{}", bulk(&message));
        for sent in 1..=(SHARE + MIB) / message_bytes {
            assert!(publisher.call(&["PUBLISH", "c", &message]).await);
            reading.expect(&push).await;
            if sent * message_bytes == 3 * MIB {
                assert!((2 * MIB..6 * MIB).contains(&served.client_bytes()), "{}", served.client_bytes());
                assert_eq!(closed(&stalled), 0);
            }
        }
        until("they are evicted", || closed(&stalled) == 10).await;
        assert_eq!(served.evicted_clients().await, 10);
        assert!(peak.load(Relaxed) <= SHARE + SHARE / 8, "{peak:?}");
        drop((reading, publisher));
        served.stop_empty().await;
    }
}

#[tokio::test]
async fn half_sent_requests_are_evicted_largest_first_and_protected_ones_last() {
    let served = TestServer::with_share(SHARE).await;
    let (mut protected, mut large, mut smaller) = (served.pipe(), served.pipe(), served.pipes(6));
    protected.check(&["CLIENT", "NO-EVICT", "on"], "+OK\r\n").await;
    assert!(protected.send_part(1800 * KIB).await && large.send_part(1500 * KIB).await);
    for client in &mut smaller {
        assert!(client.send_part(850 * KIB).await);
    }
    until("the largest is evicted", || large.is_closed()).await;
    assert_eq!((served.evicted_clients().await, closed(&smaller), protected.is_closed()), (1, 0, false));
    served.backend.limit_client_bytes(4 * MIB);
    until("a smaller share evicts more", || served.client_bytes() <= 5 * MIB).await;
    assert!(!protected.is_closed());
    drop((protected, smaller));
    let mut protected = served.pipes(10);
    for client in &mut protected {
        client.check(&["CLIENT", "NO-EVICT", "on"], "+OK\r\n").await;
        client.send_part(800 * KIB).await;
    }
    until("no client is exempt from the share", || closed(&protected) >= 5).await;
    drop(protected);
    served.stop_empty().await;
}

#[tokio::test]
async fn one_large_request_or_reply_may_exceed_the_share() {
    let served = TestServer::with_share(2 * MIB).await;
    let (mut client, mut idle, value) = (served.pipe(), served.pipes(30), "v".repeat(3 * MIB));
    for idle in &mut idle {
        idle.check(&["ECHO", &value[..30 * KIB]], &bulk(&value[..30 * KIB])).await;
    }
    client.check(&["SET", "k", &value], "+OK\r\n").await;
    client.check(&["GET", "k"], &bulk(&value)).await;
    client.check(&["GETSET", "k", &value], &bulk(&value)).await;
    client.send("GET k\r\nGET k\r\nDEL k\r\n").await;
    client.expect(&format!("{}:1\r\n", bulk(&value).repeat(2))).await;
    assert_eq!((served.evicted_clients().await, closed(&idle)), (0, 0));
    drop((client, idle));
    served.stop_empty().await;
}

#[tokio::test]
async fn connections_that_fill_the_share_are_kept_and_new_ones_refused() {
    let served = TestServer::with_share(100 * fixed_bytes(false)).await;
    let mut clients = served.pipes(100);
    for client in &mut clients {
        client.check(&["PING"], "+PONG\r\n").await;
    }
    assert_eq!(served.connect().await.read_to_end().await, TOO_MANY);
    served.backend.limit_client_bytes(10 * fixed_bytes(false));
    for client in &mut clients {
        client.check(&["SET", "k", "v"], "+OK\r\n").await;
    }
    assert_eq!(served.evicted_clients().await, 0);
    clients.truncate(5);
    until("they have left", || served.backend.context().clients.len() == 5).await;
    served.connect().await.check("PING", "+PONG\r\n").await;
    drop(clients);
    served.stop_empty().await;
}

#[tokio::test]
async fn idle_and_blocked_connections_cost_little() {
    let served = TestServer::new().await;
    let (_unused, mut used, mut blocked) = (served.pipe(), served.pipe(), served.pipe());
    used.check(&["PING"], "+PONG\r\n").await;
    blocked.send("BLPOP q 0\r\n").await;
    until("it is blocked", || served.backend.context().clients.all().iter().any(|each| each.is_blocked()))
        .await;
    until("the buffers are freed", || served.client_bytes() <= 3 * fixed_bytes(false) + 2 * KIB).await;
    served.pipe().check(&["RPUSH", "q", "x"], ":1\r\n").await;
    blocked.expect("*2\r\n$1\r\nq\r\n$1\r\nx\r\n").await;
    served.stop().await;
}

#[tokio::test]
async fn maxmemory_clients_evicts_the_largest_unprotected_clients() {
    let served = TestServer::new().await;
    let (mut protected, mut large, mut small) = (served.pipe(), served.pipe(), served.pipe());
    protected.check(&["CLIENT", "NO-EVICT", "on"], "+OK\r\n").await;
    for (client, bytes) in [(&mut protected, 3 * MIB), (&mut large, 2 * MIB), (&mut small, MIB)] {
        assert!(client.send_part(bytes).await);
    }
    served.backend.configure(&[("maxmemory-clients", "5%")]);
    assert_eq!(served.evicted_clients().await, 0, "a percentage of no limit is no limit");
    served.backend.configure(&[("maxmemory", "100mb")]);
    until("the largest is evicted", || large.is_closed()).await;
    assert_eq!((served.evicted_clients().await, small.is_closed()), (1, false));
    served.backend.configure(&[("maxmemory-clients", "1mb")]);
    until("the other is evicted", || small.is_closed()).await;
    served.backend.configure(&[("maxmemory-clients", "0")]);
    assert_eq!((served.evicted_clients().await, protected.is_closed()), (2, false));
    served.pipe().check(&["CONFIG", "RESETSTAT"], "+OK\r\n").await;
    assert_eq!(served.evicted_clients().await, 0);
    drop(protected);
    served.stop_empty().await;
}

#[tokio::test]
async fn maxmemory_clients_counts_the_state_of_a_session() {
    let served = TestServer::new().await;
    served.backend.configure(&[("maxmemory-clients", "200kb")]);
    let prefix = ["CLIENT", "TRACKING", "on", "BCAST", "PREFIX"];
    let cases: [(&str, &[&str], usize); 4] =
        [("MULTI", &["GET"], 1), ("PING", &["WATCH"], 1), ("PING", &["SUBSCRIBE"], 6), ("PING", &prefix, 1)];
    for (evicted, (first, command, reply_lines)) in cases.into_iter().enumerate() {
        let (mut client, mut accepted) = (served.pipe(), 0);
        assert!(client.call(&[first]).await);
        while client.call(&[command, &[&format!("{accepted:02000}")]].concat()).await {
            for _ in 1..reply_lines {
                client.line().await;
            }
            accepted += 1;
            assert!(accepted < 100, "{command:?}");
        }
        assert!(accepted > 50, "{accepted} of {command:?}");
        assert_eq!(served.evicted_clients().await, evicted + 1);
    }
    served.stop_empty().await;
}

#[tokio::test]
async fn the_pending_delivery_of_an_evicted_client_is_returned() {
    let served = TestServer::new().await;
    let (mut worker, mut other, job) = (served.pipe(), served.pipe(), "j".repeat(MIB));
    other.check(&["RPUSH", "q", &job], ":1\r\n").await;
    worker.send("BLPOP q 0\r\n").await;
    until("its reply is being written", || served.backend.context().output_bytes() > 0).await;
    served.backend.configure(&[("maxmemory-clients", "512kb")]);
    until("it is evicted", || worker.is_closed()).await;
    served.backend.configure(&[("maxmemory-clients", "0")]);
    other.check(&["BLPOP", "q", "0"], &format!("*2\r\n$1\r\nq\r\n{}", bulk(&job))).await;
    served.stop().await;
}

#[tokio::test]
async fn the_tracking_table_stays_within_the_share() {
    let served = TestServer::with_share(MIB).await;
    let mut client = served.pipe();
    client.check(&["CLIENT", "TRACKING", "on"], "+OK\r\n").await;
    for key in 0..1000 {
        client.check(&["GET", &format!("{key:02000}")], "$-1\r\n").await;
    }
    assert!((MIB / 8..MIB / 2).contains(&served.client_bytes()), "{}", served.client_bytes());
    drop(client);
    served.stop_empty().await;
}
