//! The whole server in the process. `crates/cli/tests/program/embedded.rs` runs the command-line tools against it.

use std::assert_matches;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::task::Poll;

use futures_util::FutureExt;
use quorate::{Phase, Server, serve};
use quorate_server::Hooks;
use quorate_server::settings::Loaded;
use quorate_testkit::process::free_ports;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use crate::cancellation::poll_up_to;
use crate::site::{completes, exchange, read_to_end, run, until};

fn free_address() -> SocketAddr {
    free_ports(1)[0]
}

/// Returns the settings of node 1, without its peers.
fn member(dir: &Path, peer: SocketAddr) -> String {
    format!(
        "node = 1\ndata-dir = {dir:?}\npeer-bind = '{peer}'\nresp-bind = '127.0.0.1:0'\nadmin-bind = '127.0.0.1:0'\n\
         segment-bytes = '1mb'\n"
    )
}

fn single(dir: &Path) -> String {
    let peer = free_address();
    format!("{}peers = '1={peer}'\n", member(dir, peer))
}

async fn serving(settings: &str) -> Server {
    let server = serve(settings).await.unwrap();
    completes(server.node().serving()).await.unwrap();
    server
}

async fn get(server: &Server, path: &str) -> String {
    let address = server.admin_addr().unwrap();
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    read_to_end(stream).await
}

#[tokio::test]
async fn the_ports_and_the_application_share_one_node() {
    let dir = TempDir::new().unwrap();
    let server = serving(&single(dir.path())).await;
    for (path, text) in [("/metrics", "quorate_log_groups_total"), ("/", "<html")] {
        let response = get(&server, path).await;
        assert!(response.starts_with("HTTP/1.1 200") && response.contains(text), "{response}");
    }
    let (client, mut stream) = (server.node().client(), server.node().connect());
    let mut news = client.subscribe(&["news"]).await.unwrap();
    run(&client, "CONFIG SET requirepass secret").await;
    let mut socket = TcpStream::connect(server.resp_addr().unwrap()).await.unwrap();
    assert!(exchange(&mut socket, "INCR count").await.starts_with("-NOAUTH"));
    for (line, reply) in [("AUTH secret", "+OK"), ("INCR count", ":1"), ("PUBLISH news hello", ":1")] {
        assert_eq!(exchange(&mut socket, line).await, reply);
    }
    assert_eq!(exchange(&mut stream, "INCR count").await, ":2");
    assert_eq!(completes(news.recv()).await.unwrap().payload, "hello");

    assert_eq!(exchange(&mut socket, "PING\r\nSHUTDOWN").await, "+PONG");
    completes(server.stopped()).await.unwrap();
    assert_eq!(read_to_end(stream).await, "");
}

#[tokio::test]
async fn stopping_the_node_archives_its_last_writes_for_restore_from() {
    let (dir, archive) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let backup = format!("archive = {0:?}\nrestore-from = {0:?}\narchive-interval = '1h'", archive.path());
    let first = serving(&(single(&dir.path().join("first")) + &backup)).await;
    // A last upload continues an archive, but does not start one.
    until(async || get(&first, "/v1/archive").await.contains(r#""restorable":[{"#)).await;
    first.node().client().set("key", "value").await.unwrap();
    first.node().stop().await;

    let second = serving(&(single(&dir.path().join("second")) + &backup)).await;
    assert_eq!(second.node().client().get("key").await, Ok(Some("value".into())));
    second.stop().await.unwrap();
}

#[tokio::test]
async fn errors_name_their_cause() {
    let dir = TempDir::new().unwrap();
    let running = serving(&(single(dir.path()) + "enable-debug-command = 'local'")).await;
    for (line, expected) in [
        ("electon = '1s'", "settings, line 8: electon: unknown setting; did you mean election?"),
        ("election = '1ms'", "election: 1ms is out of range"),
        (&format!("probe-bind = '{}'", running.resp_addr().unwrap()), "probe-bind: cannot listen on"),
    ] {
        let error = serve(&(single(dir.path()) + line)).await.expect_err(line);
        assert!(error.to_string().starts_with(expected) && !error.needs_restart(), "{error}");
    }

    let locked_out = serve(&single(dir.path())).await.unwrap();
    assert!(completes(locked_out.stopped()).await.unwrap_err().to_string().starts_with("data-dir: "));
    assert!(locked_out.node().serving().await.unwrap_err().to_string().contains("data-dir: "));

    // The failure can overtake the reply.
    let _ = running.node().client().execute(&["DEBUG", "PANIC", "read index"]).await;
    let error = completes(running.stopped()).await.unwrap_err();
    assert!(format!("{error:?}").contains("read index"), "{error:?}");
    serving(&single(dir.path())).await.stop().await.unwrap();
}

#[tokio::test]
async fn managed_membership_leaves_the_restart_to_the_application() {
    let (dir, peer) = (TempDir::new().unwrap(), free_address());
    let voters = dir.path().join("voters");
    let managed = format!("peer-pattern = '127.0.0.{{1}}:{}'\nvoters-file = {voters:?}", peer.port());
    let settings = member(&dir.path().join("data"), peer) + &managed;
    fs::write(&voters, "3").unwrap();
    let waiting = serve(&settings).await.unwrap();
    fs::write(&voters, "1").unwrap();
    assert!(completes(waiting.stopped()).await.unwrap_err().needs_restart());

    let server = serving(&settings).await;
    assert_eq!(server.node().client().incr("count", 1).await, Ok(1));
    server.stop().await.unwrap();
}

#[tokio::test]
async fn a_suspended_start_continues_and_a_dropped_one_stops() {
    let (dir, address) = (TempDir::new().unwrap(), free_address());
    let settings = single(dir.path()) + &format!("sentinel-bind = '{address}'");
    let mut start = serve(&settings).boxed_local();
    // The test's thread may be slower than the whole start.
    while let Poll::Ready(server) = poll_up_to(&mut start, 1).await {
        server.unwrap().stop().await.unwrap();
        start = serve(&settings).boxed_local();
    }
    until(async || TcpStream::connect(address).await.is_ok()).await;
    assert_eq!(exchange(&mut TcpStream::connect(address).await.unwrap(), "PING").await, "+PONG");
    drop(start);
    until(async || {
        let Ok(server) = serve(&settings).await else { return false };
        server.node().serving().await.is_ok() && server.stop().await.is_ok()
    })
    .await;
}

#[tokio::test]
async fn a_dropped_stop_continues_and_serves_during_the_shutdown_delay() {
    let dir = TempDir::new().unwrap();
    let server = serving(&(single(dir.path()) + "shutdown-delay = '1h'")).await;
    until(async || server.node().readiness().is_ok()).await;
    assert!(server.stop().now_or_never().is_none());
    until(async || get(&server, "/readyz").await.starts_with("HTTP/1.1 503")).await;
    assert_eq!(exchange(&mut server.node().connect(), "INCR count\r\nSHUTDOWN").await, ":1");
    completes(server.stopped()).await.unwrap();
    assert_matches!(*server.node().phase().borrow(), Phase::Stopped);
}

#[tokio::test]
async fn a_stop_finishes_the_requests_of_in_memory_connections() {
    let dir = TempDir::new().unwrap();
    crate::connections::assert_stop_finishes_pipeline(serving(&single(dir.path())).await.node()).await;
}

/// That an embedded server does free it is tested in `src/tests.rs`.
#[test]
fn the_binarys_server_does_not_free_its_data_before_the_exit() {
    let dir = TempDir::new().unwrap();
    let mut loaded = Loaded::new(|setting, options, text| (setting.set)(options, text));
    loaded.apply_text("settings", &single(dir.path())).unwrap();
    loaded.derive_defaults();
    let (sender, mut started) = tokio::sync::mpsc::unbounded_channel();
    let hooks = Hooks { bound: Arc::new(move |bound| drop(sender.send(bound.node))), ..Hooks::default() };
    let shutdown = CancellationToken::new();
    let serving = quorate_server::serve(loaded.options, hooks, shutdown.clone());
    let stop = async {
        let node = started.recv().await.unwrap();
        node.serving().await.unwrap();
        shutdown.cancel();
        node.data_liveness()
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (outcome, data) = runtime.block_on(completes(async { tokio::join!(serving, stop) }));
    outcome.unwrap();
    runtime.shutdown_timeout(quorate_server::RUNTIME_SHUTDOWN_TIMEOUT);
    assert!(data.strong_count() > 0);
}

#[tokio::test]
async fn a_single_node_takes_any_free_ports_at_each_start() {
    let dir = TempDir::new().unwrap();
    let settings = format!("{}peers = '1=127.0.0.1:0'\n", member(dir.path(), "127.0.0.1:0".parse().unwrap()));
    for starts in 1..=2 {
        let server = serving(&settings).await;
        let mut stream = TcpStream::connect(server.resp_addr().unwrap()).await.unwrap();
        assert_eq!(exchange(&mut stream, "INCR starts").await, format!(":{starts}"));
        assert!(format!("{server:?}").contains(&server.resp_addr().unwrap().to_string()));
        drop(stream);
        server.stop().await.unwrap();
    }
    let error = serve(&settings.replace("'1=", "'2=127.0.0.1:1,1=")).await;
    assert!(error.unwrap_err().to_string().contains("peers: node 1"), "other nodes could not find it");
}
