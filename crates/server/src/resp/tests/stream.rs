//! Tests of the byte stream: split requests, pipelines, protocol errors and disconnects.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_engine::session::{Backend, ClientOrigin};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::super::serve_stream;
use super::{TestServer, bind, encoded, options, until, within};
use crate::ServeOptions;

#[tokio::test]
async fn inline_and_arrays_are_served() {
    let served = TestServer::new().await;
    let mut wire = served.connect().await;
    wire.check("PING", "+PONG\r\n").await;
    wire.check("set \"a key\" 'a value'", "+OK\r\n").await;
    wire.send(encoded(&["GET", "a key"])).await;
    wire.expect("$7\r\na value\r\n").await;
    wire.send("\r\n*0\r\n*-1\r\nPING\r\n").await;
    wire.expect("+PONG\r\n").await;
    served.stop().await;
}

#[tokio::test]
async fn a_pipeline_may_be_split_anywhere() {
    let served = TestServer::new().await;
    let mut pipeline = encoded(&["SET", "k", "some value"]);
    pipeline.extend(b"GET k\r\n");
    pipeline.extend(encoded(&["APPEND", "k", "!"]));
    pipeline.extend(encoded(&["GET", "k"]));
    let expected = "+OK\r\n$10\r\nsome value\r\n:11\r\n$11\r\nsome value!\r\n";
    let mut wire = served.connect().await;
    for cut in 0..pipeline.len() {
        wire.send(&pipeline[..cut]).await;
        tokio::task::yield_now().await;
        wire.send(&pipeline[cut..]).await;
        wire.expect(expected).await;
    }
    for byte in &pipeline {
        wire.send([*byte]).await;
    }
    wire.expect(expected).await;
    served.stop().await;
}

#[tokio::test]
async fn a_half_closed_client_gets_its_replies() {
    let served = TestServer::new().await;
    let mut wire = served.connect().await;
    wire.send("SET a 1\r\nGET a\r\nGET ").await;
    wire.stream.shutdown().await.expect("it is open");
    assert_eq!(wire.read_to_end().await, "+OK\r\n$1\r\n1\r\n");
    until("the client is gone", || served.backend.context().clients.is_empty()).await;
    served.stop().await;
}

#[tokio::test]
async fn the_write_of_a_closed_client_runs_behind_a_command_that_waits() {
    let served = TestServer::new().await;
    let mut wire = served.connect().await;
    served.backend.hold();
    wire.send("INCR n\r\n").await;
    until("the first write is submitted", || served.backend.rounds().1 == 1).await;
    wire.send("INFO\r\nINCR n\r\n").await;
    drop(wire);
    let mut other = served.connect().await;
    other.check("PING", "+PONG\r\n").await;
    served.backend.release();
    until("the client is gone", || served.backend.context().clients.len() == 1).await;
    other.check("GET n", "$1\r\n2\r\n").await;
    served.stop().await;
}

#[tokio::test]
async fn quit_replies_and_closes() {
    let served = TestServer::new().await;
    let mut wire = served.connect().await;
    wire.send("SET a 1\r\nQUIT\r\nSET a 2\r\n").await;
    assert_eq!(wire.read_to_end().await, "+OK\r\n+OK\r\n");
    served.connect().await.check("GET a", "$1\r\n1\r\n").await;
    served.stop().await;
}

#[tokio::test]
async fn a_client_is_unregistered_before_quit_closes_it() {
    let served = TestServer::new().await;
    let mut other = served.connect().await;
    // Repeat, because the two connections race.
    for _ in 0..100 {
        let mut wire = served.connect().await;
        wire.send("HELLO 3\r\nCLIENT TRACKING on\r\nMONITOR\r\nQUIT\r\n").await;
        assert!(wire.read_to_end().await.ends_with("+OK\r\n"));
        other.send("INFO clients\r\n").await;
        let mut tracking = String::new();
        loop {
            let line = other.line().await;
            match line.split_once(':') {
                Some(("tracking_clients", clients)) => tracking.push_str(clients),
                Some(("total_blocking_keys", _)) => break,
                _ => {}
            }
        }
        assert_eq!((tracking.as_str(), other.line().await.as_str()), ("0\r\n", "\r\n"));
    }
    until("only the other is left", || served.backend.context().clients.len() == 1).await;
    served.stop().await;
}

#[tokio::test]
async fn a_protocol_error_gets_a_reply_and_closes_the_connection() {
    let served = TestServer::new().await;
    for (bytes, error) in [
        ("*3\r\n$3\r\nSET\r\n$1\r\nx\r\nfooz\r\n", "expected '$', got 'f'"),
        ("*x\r\n", "invalid multibulk length"),
        ("*1\r\n$-1\r\n", "invalid bulk length"),
        ("PING \"a\r\n", "unbalanced quotes in request"),
        ("*3000000000\r\n", "invalid multibulk length"),
    ] {
        let mut wire = served.connect().await;
        wire.send(format!("PING\r\n{bytes}PING\r\n")).await;
        assert_eq!(wire.read_to_end().await, format!("+PONG\r\n-ERR Protocol error: {error}\r\n"));
    }
    let mut wire = served.connect().await;
    wire.send(vec![b'x'; 100_000]).await;
    assert_eq!(wire.read_to_end().await, "-ERR Protocol error: too big inline request\r\n");
    served.stop().await;
}

#[tokio::test]
async fn replies_can_be_switched_off() {
    let served = TestServer::new().await;
    let mut wire = served.connect().await;
    wire.send("CLIENT REPLY OFF\r\nPING\r\nSET a 1\r\nCLIENT REPLY ON\r\n").await;
    wire.expect("+OK\r\n").await;
    wire.send("CLIENT REPLY SKIP\r\nPING\r\nGET a\r\n").await;
    wire.expect("$1\r\n1\r\n").await;
    served.stop().await;
}

#[tokio::test]
async fn a_client_that_writes_all_before_it_reads_is_served() {
    let served = TestServer::new().await;
    let mut wire = served.connect().await;
    let value = "v".repeat(1000);
    wire.check(&format!("SET k {value}"), "+OK\r\n").await;
    // Replies of 30 MB, far more than the sockets' buffers take.
    let rounds = 30_000;
    let request = encoded(&["GET", "k"]);
    wire.send(request.repeat(rounds)).await;
    let mut expected = format!("$1000\r\n{value}\r\n").repeat(rounds).into_bytes();
    let mut got = vec![0; expected.len()];
    within(wire.stream.read_exact(&mut got)).await.expect("all replies come");
    assert!(got == expected);
    expected.clear();
    until("nothing waits", || served.backend.context().output_bytes() == 0).await;
    served.stop().await;
}

#[tokio::test]
async fn a_pipeline_of_large_requests_shares_log_entries() {
    let served = TestServer::new().await;
    for (value_bytes, count) in [(10_000, 300), (100_000, 30)] {
        let (mut pipe, far) = tokio::io::duplex(4 << 20);
        let pipeline = encoded(&["APPEND", "k", &"v".repeat(value_bytes)]).repeat(count);
        // The connection finds everything at once, up to its end in the middle of a request.
        pipe.write_all(&[b"DEL k\r\n", &pipeline[..], &pipeline[..value_bytes / 2]].concat()).await.unwrap();
        pipe.shutdown().await.unwrap();
        let (reader, writer) = tokio::io::split(far);
        let (backend, before) = (Arc::clone(&served.backend), served.backend.rounds().1);
        within(serve_stream(backend, ClientOrigin::default(), reader, writer, served.shutdown.clone())).await;
        let mut replies = String::new();
        pipe.read_to_string(&mut replies).await.unwrap();
        let lengths = (1..=count).map(|n| format!(":{}", n * value_bytes));
        assert!(replies.lines().skip(1).eq(lengths), "{replies}");
        let groups = served.backend.rounds().1 - before;
        assert!((3..=5).contains(&groups), "{groups} groups for 3 MB in values of {value_bytes} bytes");
    }
    served.stop().await;
}

#[tokio::test]
async fn concurrent_clients_get_their_own_replies() {
    let served = TestServer::new().await;
    let mut tasks = Vec::new();
    for client in 0..20 {
        let mut wire = served.connect().await;
        tasks.push(tokio::spawn(async move {
            for round in 0..50 {
                let value = format!("{client}-{round}");
                wire.send(encoded(&["SET", &format!("k{client}"), &value])).await;
                wire.send(encoded(&["GET", &format!("k{client}")])).await;
                wire.expect(&format!("+OK\r\n${}\r\n{value}\r\n", value.len())).await;
            }
        }));
    }
    for task in tasks {
        task.await.expect("every client gets its own replies");
    }
    served.stop().await;
}

#[tokio::test]
async fn killed_clients_are_closed_at_once() {
    let served = TestServer::new().await;
    let (mut one, mut two) = (served.connect().await, served.connect().await);
    one.check("CLIENT ID", ":1\r\n").await;
    two.check("CLIENT ID", ":2\r\n").await;
    one.check("CLIENT KILL ID 2", ":1\r\n").await;
    assert_eq!(two.read_to_end().await, "");
    one.check("CLIENT KILL ID 1 SKIPME no", ":1\r\n").await;
    assert_eq!(one.read_to_end().await, "");
    drop((one, two));
    until("they are gone", || served.backend.context().clients.is_empty()).await;
    // Even while a request is under way.
    let (mut one, mut three) = (served.connect().await, served.connect().await);
    one.check("PING", "+PONG\r\n").await;
    served.backend.hold();
    three.send("SET a 1\r\n").await;
    until("the request is under way", || served.backend.rounds().1 == 1).await;
    one.check("CLIENT KILL TYPE normal", ":1\r\n").await;
    assert_eq!(three.read_to_end().await, "");
    served.backend.release();
    served.stop().await;
}

#[tokio::test]
async fn a_paused_client_waits_and_others_can_end_it() {
    let served = TestServer::new().await;
    let (mut one, mut two) = (served.connect().await, served.connect().await);
    let start = Instant::now();
    one.check("CLIENT PAUSE 200 WRITE", "+OK\r\n").await;
    two.send("GET a\r\nSET a 1\r\nGET a\r\n").await;
    two.expect("$-1\r\n").await;
    two.expect("+OK\r\n$1\r\n1\r\n").await;
    assert!(start.elapsed() >= Duration::from_millis(200));
    one.check("CLIENT PAUSE 100000 WRITE", "+OK\r\n").await;
    two.send("SET a 2\r\n").await;
    one.check("CLIENT UNPAUSE", "+OK\r\n").await;
    two.expect("+OK\r\n").await;
    served.stop().await;
}

#[tokio::test]
async fn a_unix_socket_is_served_and_removed() {
    let root = tempfile::tempdir().expect("a directory");
    let path = root.path().join("redis.sock");
    let unix = ServeOptions { resp_bind: String::new(), unixsocket: Some(path.clone()), ..options() };
    let served = TestServer::with(bind(&unix, None, 10).await);
    let mut stream = tokio::net::UnixStream::connect(&path).await.expect("it listens");
    stream.write_all(b"PING\r\nCLIENT INFO\r\n").await.expect("it reads");
    let mut got = vec![0; 400];
    let mut len = 0;
    while !got[..len].ends_with(b"\n\r\n") {
        len += within(stream.read(&mut got[len..])).await.expect("a reply");
    }
    let text = String::from_utf8_lossy(&got[..len]);
    assert!(text.starts_with("+PONG\r\n$") && text.contains(" flags=U "), "{text}");
    served.stop().await;
    assert!(!path.exists());
}

#[tokio::test]
async fn input_is_submitted_while_earlier_writes_commit() {
    let server = TestServer::new().await;
    let mut client = server.connect().await;
    server.backend.hold();
    let large = "v".repeat(300_000);
    for (groups, request) in (1..).zip([&["INCR", "n"][..], &["SET", "k", &large], &["INCR", "n"]]) {
        client.send(encoded(request)).await;
        until("it is submitted", || server.backend.rounds().1 == groups).await;
    }
    client.send("GET n\r\n*x\r\n").await;
    server.backend.release();
    let replies = ":1\r\n+OK\r\n:2\r\n$1\r\n2\r\n-ERR Protocol error: invalid multibulk length\r\n";
    assert_eq!(client.read_to_end().await, replies);
}
