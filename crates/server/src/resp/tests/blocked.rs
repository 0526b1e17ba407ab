//! Tests of blocked clients: push messages while blocked, disconnects and shutdown.

use std::sync::Arc;

use quorate_engine::session::{Backend, ClientOrigin, Session};
use quorate_resp::Request;

use super::{TestClient, TestServer, until};

const INVALID: &str = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n";
const SERVED: &str = "*2\r\n$1\r\nq\r\n$1\r\nx\r\n";

fn message(text: &str) -> String {
    format!(">3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n${}\r\n{text}\r\n", text.len())
}

async fn until_blocked(served: &TestServer, wanted: usize) {
    let blocked =
        || served.backend.context().clients.all().iter().filter(|client| client.is_blocked()).count();
    until("the clients are blocked", || blocked() == wanted).await;
}

async fn until_gone(served: &TestServer, left: usize) {
    until("it is gone", || served.backend.context().clients.len() == left).await;
}

/// Connects a RESP3 client that subscribes to `news` and tracks the key `k`.
async fn listener(served: &TestServer) -> TestClient {
    let mut wire = served.connect().await;
    wire.send("HELLO 3\r\n").await;
    while !wire.line().await.starts_with("*0") {}
    wire.check("CLIENT TRACKING ON", "+OK\r\n").await;
    wire.check("GET k", "_\r\n").await;
    wire.check("SUBSCRIBE news", ">3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n").await;
    wire
}

#[tokio::test]
async fn a_blocked_client_gets_pushes_at_once_and_in_log_order() {
    let served = TestServer::new().await;
    let mut other = served.connect().await;
    for (wait, change, change_reply, reply) in [
        ("BLPOP q 0", "RPUSH q x", ":1\r\n", SERVED),
        ("BLMOVE q p LEFT LEFT 0", "RPUSH q x", ":1\r\n", "$1\r\nx\r\n"),
        ("XREAD BLOCK 0 STREAMS s $", "XADD s 1-1 f v", "$3\r\n1-1\r\n", ""),
    ] {
        let mut waiting = listener(&served).await;
        waiting.send(format!("ECHO before\r\n{wait}\r\nECHO after\r\n")).await;
        waiting.expect("$6\r\nbefore\r\n").await;
        until_blocked(&served, 1).await;
        other.check("PUBLISH news one", ":1\r\n").await;
        waiting.expect(&message("one")).await;
        other.check("SET k v", "+OK\r\n").await;
        waiting.expect(INVALID).await;
        // All in one entry of the log.
        other.send(format!("PUBLISH news early\r\n{change}\r\nPUBLISH news late\r\n")).await;
        other.expect(&format!(":1\r\n{change_reply}:1\r\n")).await;
        waiting.expect(&message("early")).await;
        if reply.is_empty() {
            // A read blocks locally, and replies with the state at the time it runs again.
            waiting.expect(&INVALID.replace("$1\r\nk", "$1\r\ns")).await;
            waiting.expect(&message("late")).await;
            waiting.expect("%1\r\n").await;
            while waiting.line().await != "v\r\n" {}
            waiting.expect("$5\r\nafter\r\n").await;
        } else {
            waiting.expect(reply).await;
            waiting.expect(&message("late")).await;
            waiting.expect("$5\r\nafter\r\n").await;
        }
        drop(waiting);
        until_gone(&served, 1).await;
        other.send("DEL k\r\n").await;
        other.expect(":1\r\n").await;
    }
    served.stop().await;
}

#[tokio::test]
async fn a_client_in_wait_or_paused_gets_pushes_too() {
    let served = TestServer::new().await;
    let mut other = served.connect().await;
    let mut waiting = listener(&served).await;
    waiting.send("WAIT 1 0\r\n").await;
    until_blocked(&served, 1).await;
    other.check("SET k v", "+OK\r\n").await;
    waiting.expect(INVALID).await;
    let id =
        served.backend.context().clients.all().iter().find(|client| client.is_blocked()).expect("one").id;
    other.check(&format!("CLIENT UNBLOCK {id}"), ":1\r\n").await;
    waiting.expect(":0\r\n").await;

    other.check("CLIENT PAUSE 600000 WRITE", "+OK\r\n").await;
    waiting.send("ECHO before\r\nSET other v\r\n").await;
    waiting.expect("$6\r\nbefore\r\n").await;
    until_blocked(&served, 1).await;
    let clients = served.backend.context().clients.all();
    let client = clients.iter().find(|client| client.is_blocked()).expect("one");
    assert!(client.send(message("one").into(), &served.backend.context().tunables().output_limits));
    waiting.expect(&message("one")).await;
    served.backend.context().pause.end();
    waiting.expect("+OK\r\n").await;
    served.stop().await;
}

#[tokio::test]
async fn a_blocked_client_that_does_not_read_is_disconnected() {
    let served = TestServer::new().await;
    served.backend.configure(&[("client-output-buffer-limit", "pubsub 4000000 0 0")]);
    let mut other = served.connect().await;
    let mut waiting = listener(&served).await;
    waiting.send("BLPOP q 0\r\n").await;
    until_blocked(&served, 1).await;
    let message = "x".repeat(1_000_000);
    for _ in 0..100 {
        other.send(super::encoded(&["PUBLISH", "news", &message])).await;
        other.line().await;
        if served.backend.context().clients.len() == 1 {
            break;
        }
    }
    until_gone(&served, 1).await;
    other.check("RPUSH q x", ":1\r\n").await;
    other.check("LLEN q", ":1\r\n").await;
    drop(waiting);
    served.stop().await;
}

#[tokio::test]
async fn a_disconnect_is_noticed_behind_pipelined_input() {
    let served = TestServer::new().await;
    let mut other = served.connect().await;
    for bytes in [0, 60_000, 70_000, 1_000_000] {
        for wait in ["BLPOP q 0", "XREAD BLOCK 0 STREAMS s $", "WAIT 1 0"] {
            let mut gone = served.connect().await;
            gone.send(format!("{wait}\r\n")).await;
            let behind = "SET gone x\r\n".repeat(bytes / 12);
            // Half of it comes with the request that waits, half later.
            let (now, later) = behind.split_at(behind.len() / 24 * 12);
            gone.send(now).await;
            until_blocked(&served, 1).await;
            gone.send(later).await;
            drop(gone);
            until_gone(&served, 1).await;
            other.check("RPUSH q x", ":1\r\n").await;
            other.check("DEL q", ":1\r\n").await;
            other.check("EXISTS gone", ":0\r\n").await;
        }
    }
    // The query buffer limit also applies to the input behind a blocked command.
    let backend = Arc::clone(&served.backend);
    backend.configure(&[("client-query-buffer-limit", "1048576")]);
    let mut waiting = served.connect().await;
    waiting.send("BLPOP q 0\r\n").await;
    until_blocked(&served, 1).await;
    let chunk = "SET gone x\r\n".repeat(10_000);
    while tokio::io::AsyncWriteExt::write_all(&mut waiting.stream, chunk.as_bytes()).await.is_ok()
        && served.backend.context().clients.len() == 2
    {}
    until_gone(&served, 1).await;
    other.check("EXISTS gone", ":0\r\n").await;
    served.stop().await;
}

#[tokio::test]
async fn the_pipeline_of_a_killed_client_is_dropped() {
    let served = TestServer::new().await;
    let mut other = served.connect().await;
    for wait in ["BLPOP q 0", "XREAD BLOCK 0 STREAMS s $", "WAIT 1 0", "BZPOPMIN z 0"] {
        let mut waiting = served.connect().await;
        waiting.send(format!("SET before x\r\n{wait}\r\nSET gone x\r\n")).await;
        waiting.expect("+OK\r\n").await;
        until_blocked(&served, 1).await;
        let id =
            served.backend.context().clients.all().iter().find(|client| client.is_blocked()).expect("one").id;
        other.check(&format!("CLIENT KILL ID {id}"), ":1\r\n").await;
        assert_eq!(waiting.read_to_end().await, "", "{wait}");
        until_gone(&served, 1).await;
        other.check("RPUSH q x", ":1\r\n").await;
        other.check("DEL q gone before", ":2\r\n").await;
    }
    served.stop().await;
}

#[tokio::test]
async fn a_blocked_client_does_not_delay_shutdown() {
    for wait in ["BLPOP q 0", "XREAD BLOCK 0 STREAMS s $", "WAIT 1 0", "SET paused x"] {
        let served = TestServer::new().await;
        let (backend, mut waiting) = (Arc::clone(&served.backend), served.connect().await);
        let is_paused = wait.starts_with("SET");
        if is_paused {
            backend
                .context()
                .pause
                .begin(quorate_engine::session::PauseScope::All, std::time::Duration::from_secs(600));
        }
        waiting.send(format!("{wait}\r\n")).await;
        until_blocked(&served, 1).await;
        let started = std::time::Instant::now();
        served.stop().await;
        assert!(started.elapsed() < quorate_settings::DRAIN_MAX.default_duration() / 2, "{wait}");
        assert_eq!(waiting.read_to_end().await, "", "{wait}: a command that did not run gets no reply");
        assert_eq!(backend.with_state(|state| state.waiters.len()), 0, "{wait}");
    }
}

#[tokio::test]
async fn a_client_unblocked_at_shutdown_gets_its_element() {
    let served = TestServer::new().await;
    let (backend, mut waiting) = (Arc::clone(&served.backend), served.connect().await);
    waiting.send("BLPOP q 0\r\n").await;
    until_blocked(&served, 1).await;
    // Nothing else runs between the two.
    let mut other = Session::new(Arc::clone(&backend), ClientOrigin::default());
    let _ = other.execute(&mut [Request::from_args(["RPUSH", "q", "x"])].into()).await;
    served.shutdown.cancel();
    assert_eq!(waiting.read_to_end().await, SERVED);
    drop(other);
    served.stop().await;
}

#[tokio::test]
async fn requests_behind_a_blocked_command_run_after_it() {
    let served = TestServer::new().await;
    let mut other = served.connect().await;
    // RESET and QUIT wait their turn as anything else does.
    let mut waiting = served.connect().await;
    waiting.send("SELECT 1\r\nBLPOP q 0\r\nRESET\r\nGET k\r\n").await;
    waiting.expect("+OK\r\n").await;
    until_blocked(&served, 1).await;
    other.check("SET k v", "+OK\r\n").await;
    other.check("SELECT 1", "+OK\r\n").await;
    other.check("RPUSH q x", ":1\r\n").await;
    waiting.expect(&format!("{SERVED}+RESET\r\n$1\r\nv\r\n")).await;
    // Inside a transaction nothing waits, though another client does.
    waiting.send("SELECT 1\r\nMULTI\r\nBLPOP q 0\r\nBLMOVE q p LEFT LEFT 0\r\nXREAD BLOCK 0 STREAMS s $\r\nWAIT 1 0\r\nEXEC\r\n").await;
    waiting
        .expect("+OK\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n+QUEUED\r\n+QUEUED\r\n*4\r\n*-1\r\n$-1\r\n*-1\r\n:0\r\n")
        .await;
    // A command blocks even with replies switched off.
    waiting.send("CLIENT REPLY OFF\r\nBLPOP q 0\r\nCLIENT REPLY ON\r\n").await;
    until_blocked(&served, 1).await;
    other.check("RPUSH q x y", ":2\r\n").await;
    waiting.expect("+OK\r\n").await;
    other.check("LRANGE q 0 -1", "*1\r\n$1\r\ny\r\n").await;
    waiting.send("QUIT\r\n").await;
    assert_eq!(waiting.read_to_end().await, "+OK\r\n");
    served.stop().await;
}
