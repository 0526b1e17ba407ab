//! Tests of admission control, per-client limits and shutdown.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_connection::{AUTH_TIMEOUT, Stop, serve};
use quorate_engine::Node;
use quorate_engine::session::{Admission, Backend, Session};
use tokio::net::tcp::{ReadHalf, WriteHalf};

use super::{TestServer, bind, encoded, options, until, within};
use crate::ServeOptions;
use crate::descriptors::ConnectionLimit;
use crate::ports::Ports;

#[tokio::test]
async fn too_many_clients_are_refused() {
    let served = TestServer::new().await;
    served.backend.configure(&[("maxclients", "2")]);
    let (mut one, mut two) = (served.connect().await, served.connect().await);
    one.check("PING", "+PONG\r\n").await;
    two.check("PING", "+PONG\r\n").await;
    let mut three = served.connect().await;
    assert_eq!(three.read_to_end().await, "-ERR max number of clients reached\r\n");
    drop(two);
    until("a client has left", || served.backend.context().clients.len() == 1).await;
    served.connect().await.check("PING", "+PONG\r\n").await;
    assert_eq!(served.backend.context().stats.connections_rejected.load(Relaxed), 1);
    served.stop().await;
}

#[tokio::test]
async fn the_descriptor_limit_caps_the_clients() {
    // The limit applies regardless of `maxclients`, and before a client has sent anything.
    let served = TestServer::with(bind(&options(), None, 2).await);
    let (mut one, two) = (served.connect().await, served.connect().await);
    assert_eq!(served.connect().await.read_to_end().await, "-ERR max number of clients reached\r\n");
    one.check("CONFIG GET maxclients", "*2\r\n$10\r\nmaxclients\r\n$1\r\n2\r\n").await;
    drop(two);
    until("a client has left", || served.backend.context().clients.len() == 1).await;
    served.stop().await;
}

#[tokio::test]
async fn a_draining_node_takes_no_new_clients() {
    let served = TestServer::new().await;
    let mut open = served.connect().await;
    open.check("PING", "+PONG\r\n").await;
    served.backend.set_admission(Admission::Draining);
    let refused = served.connect().await.read_to_end().await;
    assert_eq!(refused, "-ERR this node is draining, connect to another node\r\n");
    open.check("SET a 1", "+OK\r\n").await;
    served.backend.set_admission(Admission::Open);
    served.connect().await.check("PING", "+PONG\r\n").await;
    served.stop().await;
}

#[tokio::test]
async fn limits_before_authentication_are_low_and_end_with_it() {
    let served = TestServer::new().await;
    served.backend.configure(&[("requirepass", "secret")]);
    let mut wire = served.connect().await;
    wire.check("GET a", "-NOAUTH Authentication required.\r\n").await;
    wire.send("*100\r\n").await;
    assert_eq!(wire.read_to_end().await, "-ERR Protocol error: unauthenticated multibulk length\r\n");
    let mut wire = served.connect().await;
    wire.send("*1\r\n$20000\r\n").await;
    assert_eq!(wire.read_to_end().await, "-ERR Protocol error: unauthenticated bulk length\r\n");
    // Requests pipelined after `AUTH` get the limits of an authenticated client.
    let mut wire = served.connect().await;
    let many: Vec<String> = (0..100).map(|i| format!("k{i}")).collect();
    let many: Vec<&str> = std::iter::once("MGET").chain(many.iter().map(String::as_str)).collect();
    let bytes = [encoded(&["AUTH", "secret"]), encoded(&many), encoded(&["SET", "a", &"x".repeat(50_000)])];
    wire.send(bytes.concat()).await;
    wire.expect(&format!("+OK\r\n*100\r\n{}+OK\r\n", "$-1\r\n".repeat(100))).await;
    served.stop().await;
}

#[tokio::test]
async fn the_replies_before_a_logout_are_delivered() {
    let served = TestServer::new().await;
    served.backend.configure(&[("requirepass", "secret")]);
    let mut wire = served.connect().await;
    // Large replies interrupt the execution of a pipeline, and the largest fills the sockets.
    for (bytes, rounds) in [(20_000, 1), (20_000, 100), (8_000_000, 2)] {
        let value = "v".repeat(bytes);
        wire.check("AUTH secret", "+OK\r\n").await;
        wire.send(encoded(&["SET", "k", &value])).await;
        wire.expect("+OK\r\n").await;
        wire.send("AUTH secret\r\nGET k\r\nRESET\r\n".repeat(rounds)).await;
        let replies = format!("+OK\r\n${bytes}\r\n{value}\r\n+RESET\r\n").repeat(rounds);
        let (first, rest) = replies.split_at(replies.len() - bytes);
        wire.expect(first).await;
        wire.send("GET k\r\n").await;
        wire.expect(rest).await;
        wire.expect("-NOAUTH Authentication required.\r\n").await;
    }
    served.stop().await;
}

#[tokio::test]
async fn the_login_timeout_restarts_only_at_a_logout() {
    let advance = async |duration| {
        tokio::time::pause();
        tokio::time::sleep(duration).await;
        tokio::time::resume();
    };
    let served = TestServer::new().await;
    served.backend.configure(&[("requirepass", "secret")]);
    let (mut wire, mut anonymous) = (served.connect().await, served.connect().await);
    wire.check("AUTH secret", "+OK\r\n").await;
    anonymous.check("RESET", "+RESET\r\n").await;
    advance(2 * AUTH_TIMEOUT).await;
    assert_eq!(anonymous.read_to_end().await, "");
    wire.check("RESET", "+RESET\r\n").await;
    advance(AUTH_TIMEOUT * 3 / 4).await;
    wire.check("RESET", "+RESET\r\n").await;
    advance(AUTH_TIMEOUT / 2).await;
    assert_eq!(wire.read_to_end().await, "");
    served.stop().await;
}

#[tokio::test]
async fn an_unauthenticated_client_has_a_low_output_limit() {
    check_low_output_limit("RESET", "+RESET\r\n").await;
    check_low_output_limit("AUTH secret\r\nRESET", "+OK\r\n+RESET\r\n").await;
}

async fn check_low_output_limit(first_requests: &str, first_replies: &str) {
    let served = TestServer::new().await;
    served.backend.configure(&[("requirepass", "secret")]);
    let mut wire = served.connect().await;
    wire.check(first_requests, first_replies).await;
    wire.check("GET a", "-NOAUTH Authentication required.\r\n").await;
    let requests = encoded(&["GET", "a"]).repeat(1000);
    let (mut reader, mut writer) = wire.stream.split();
    // Far less than what the sockets of both sides hold. Writes fail once the server has cut the connection.
    for _ in 0..100 {
        if within(tokio::io::AsyncWriteExt::write_all(&mut writer, &requests)).await.is_err() {
            break;
        }
    }
    until("the client is disconnected", || served.backend.context().clients.is_empty()).await;
    let mut rest = Vec::new();
    let _ = within(tokio::io::AsyncReadExt::read_to_end(&mut reader, &mut rest)).await;
    assert_eq!(served.backend.context().output_bytes(), 0);
    served.stop().await;
}

#[tokio::test]
async fn a_request_beyond_the_limit_closes_the_connection() {
    let served = TestServer::new().await;
    served.backend.configure(&[("client-query-buffer-limit", "1mb"), ("proto-max-bulk-len", "2mb")]);
    let mut wire = served.connect().await;
    wire.send("*2\r\n$3\r\nGET\r\n$3000000\r\n").await;
    assert_eq!(wire.read_to_end().await, "-ERR Protocol error: invalid bulk length\r\n");
    let mut wire = served.connect().await;
    wire.send("*2\r\n$3\r\nGET\r\n$1900000\r\n").await;
    assert_eq!(wire.read_to_end().await, "");
    served.stop().await;
}

#[tokio::test]
async fn a_client_that_does_not_read_holds_bounded_memory() {
    let served = TestServer::new().await;
    served.backend.configure(&[("client-output-buffer-limit", "normal 8mb 0 0")]);
    let mut wire = served.connect().await;
    wire.check(&format!("SET k {}", "v".repeat(60_000)), "+OK\r\n").await;
    let request = encoded(&["GET", "k"]);
    let (mut reader, mut writer) = wire.stream.split();
    // The writes fail once the server has cut the connection.
    for _ in 0..2000 {
        if within(tokio::io::AsyncWriteExt::write_all(&mut writer, &request)).await.is_err() {
            break;
        }
    }
    until("the client is disconnected", || served.backend.context().clients.is_empty()).await;
    let mut rest = Vec::new();
    let _ = within(tokio::io::AsyncReadExt::read_to_end(&mut reader, &mut rest)).await;
    assert!(rest.len() < 2000 * 60_000, "{}", rest.len());
    assert_eq!(served.backend.context().output_bytes(), 0);
    served.stop().await;
}

#[tokio::test]
async fn pushes_reach_an_idle_client_after_its_replies() {
    let served = TestServer::new().await;
    let mut wire = served.connect().await;
    wire.check("PING", "+PONG\r\n").await;
    let client = served.backend.context().clients.all().remove(0);
    let limits = served.backend.context().tunables().output_limits;
    for i in 0..3 {
        assert!(client.send(format!(">2\r\n+a\r\n:{i}\r\n").into(), &limits));
        assert!(client.send(">1\r\n+b\r\n".into(), &limits));
        wire.expect(&format!(">2\r\n+a\r\n:{i}\r\n>1\r\n+b\r\n")).await;
    }
    wire.check("PING", "+PONG\r\n").await;
    served.stop().await;
}

#[tokio::test]
async fn a_client_that_does_not_read_its_pushes_is_disconnected() {
    let served = TestServer::new().await;
    served.backend.configure(&[("client-output-buffer-limit", "normal 8mb 0 0")]);
    let mut wire = served.connect().await;
    wire.check("PING", "+PONG\r\n").await;
    let client = served.backend.context().clients.all().remove(0);
    let limits = served.backend.context().tunables().output_limits;
    let piece = bytes::Bytes::from(vec![b'x'; 60_000]);
    let sent = (0..2000).take_while(|_| client.send(piece.clone(), &limits)).count();
    assert!(sent < 2000, "the limit holds");
    until("the client is disconnected", || served.backend.context().clients.is_empty()).await;
    assert_eq!(served.backend.context().output_bytes(), 0);
    assert!(wire.read_to_end().await.len() <= 2000 * 60_000);
    served.stop().await;
}

#[tokio::test]
async fn pushes_are_bounded_without_any_setting() {
    for waits in [false, true] {
        let served = TestServer::new().await;
        let mut wire = served.connect().await;
        wire.check("PING", "+PONG\r\n").await;
        let clients = &served.backend.context().clients;
        if waits {
            wire.send("BLPOP q 0\r\n").await;
            until("it waits", || clients.all()[0].is_blocked()).await;
        }
        let client = clients.all().remove(0);
        let limits = served.backend.context().tunables().output_limits;
        let piece = bytes::Bytes::from(vec![b'x'; 1 << 20]);
        let mut sent = 0;
        while sent < 2000 && client.send(piece.clone(), &limits) {
            sent += 1;
            // Let the connection drain the push queue.
            tokio::task::yield_now().await;
        }
        assert!(sent < 1000, "{sent} MiB are kept for a client that does not read (waits: {waits})");
        until("the client is disconnected", || clients.is_empty()).await;
        assert_eq!(served.backend.context().output_bytes(), 0);
        served.stop().await;
    }
}

#[tokio::test]
async fn a_status_reply_is_exempt_from_output_limits() {
    let served = TestServer::new().await;
    served.backend.configure(&[("client-output-buffer-limit", "normal 1 1 1")]);
    let mut wire = served.connect().await;
    wire.check("PING", "+PONG\r\n").await;
    wire.check("PING", "+PONG\r\n").await;
    served.stop().await;
}

#[tokio::test]
async fn idle_clients_hold_no_buffers_and_end_by_the_timeout() {
    let served = TestServer::new().await;
    let mut wire = served.connect().await;
    wire.send("GET a\r\n".repeat(500)).await;
    wire.expect(&"$-1\r\n".repeat(500)).await;
    let client = served.backend.context().clients.all().remove(0);
    let held =
        || [&client.input_bytes, &client.input_free_bytes, &client.room_bytes].map(|b| b.load(Relaxed));
    until("what it has needed is shown", || held()[2] > 0).await;
    until("all of it is given back", || held() == [0; 3]).await;
    served.backend.configure(&[("timeout", "1")]);
    // The next request lets the connection see the new timeout.
    wire.check("PING", "+PONG\r\n").await;
    assert_eq!(wire.read_to_end().await, "");
    served.stop().await;
}

#[tokio::test]
async fn the_idle_timeout_exempts_monitors_and_blocked_clients() {
    let served = TestServer::new().await;
    served.backend.configure(&[("timeout", "1")]);
    let mut other = served.connect().await;
    let (mut monitor, mut waiting) = (served.connect().await, served.connect().await);
    monitor.check("MONITOR", "+OK\r\n").await;
    waiting.send("BLPOP q 0\r\n").await;
    // Waiting for two disconnects outlasts the timeout and the check interval.
    assert_eq!(other.read_to_end().await, "");
    let mut idle = served.connect().await;
    assert_eq!(idle.read_to_end().await, "");
    served.connect().await.check("RPUSH q x", ":1\r\n").await;
    waiting.expect("*2\r\n$1\r\nq\r\n$1\r\nx\r\n").await;
    waiting.check("PING", "+PONG\r\n").await;
    assert!(monitor.line().await.contains("BLPOP"));
    served.stop().await;
}

#[tokio::test]
async fn shutdown_finishes_in_flight_requests() {
    let served = TestServer::new().await;
    let (mut idle, mut busy) = (served.connect().await, served.connect().await);
    idle.check("PING", "+PONG\r\n").await;
    busy.check("PING", "+PONG\r\n").await;
    served.backend.hold();
    busy.send("SET a 1\r\nGET a\r\n").await;
    until("the request is under way", || served.backend.rounds().1 == 1).await;
    let address = served.address();
    let backend = Arc::clone(&served.backend);
    let stopping = tokio::spawn(served.stop());
    assert_eq!(idle.read_to_end().await, "");
    let refused = tokio::net::TcpStream::connect(address).await;
    assert!(refused.is_err(), "nobody listens any more");
    backend.release();
    assert_eq!(busy.read_to_end().await, "+OK\r\n$1\r\n1\r\n");
    within(stopping).await.expect("it stops");
}

#[tokio::test]
async fn shutdown_does_not_wait_forever() {
    let served = TestServer::with(bind(&ServeOptions { drain_ms_max: 100, ..options() }, None, 10).await);
    let mut busy = served.connect().await;
    served.backend.hold();
    busy.send("SET a 1\r\n").await;
    until("the request is under way", || served.backend.rounds().1 == 1).await;
    served.stop().await;
    assert_eq!(busy.read_to_end().await, "");
}

#[tokio::test]
async fn the_bind_error_names_the_address() {
    let served = TestServer::new().await;
    let address = served.address();
    let taken = ServeOptions { resp_bind: address.to_string(), ..options() };
    let error = Ports::bind(&taken, None, &ConnectionLimit::new(1)).await.err().expect("it is taken");
    assert!(error.to_string().contains(&address.to_string()), "{error}");
    served.stop().await;
}

#[tokio::test]
async fn several_addresses_are_served() {
    let several = ServeOptions { resp_bind: "127.0.0.2:0 127.0.0.3:0".into(), ..options() };
    let mut listener = bind(&several, None, 10).await;
    let sockets = listener.plain.into_sockets();
    let addresses: Vec<_> = sockets.iter().map(|socket| socket.local_addr().expect("bound")).collect();
    assert_eq!(addresses.len(), 2);
    listener.plain = sockets.into();
    let served = TestServer::with(listener);
    for address in addresses {
        let stream = tokio::net::TcpStream::connect(address).await.expect("it listens");
        super::TestClient { stream }.check("PING", "+PONG\r\n").await;
    }
    served.stop().await;
}

/// An idle client costs only its task's memory.
#[test]
fn the_connection_future_is_small() {
    fn bytes_of<F>(_: impl Fn(Session<Node>, ReadHalf<'static>, WriteHalf<'static>, Stop) -> F) -> usize {
        size_of::<F>()
    }
    let bytes = bytes_of(serve);
    assert!(bytes <= 4096, "{bytes} bytes");
}
