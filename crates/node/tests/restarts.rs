//! A stopped node frees its threads and descriptors, and leaves its process unchanged. This test has a process of its own, because it
//! counts threads and descriptors.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate::{Components, Connection, Membership, Node, NodeBuilder};
use quorate_testkit::process::free_ports;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const TIMEOUT: Duration = Duration::from_secs(60);

fn descriptors() -> usize {
    fs::read_dir("/proc/self/fd").unwrap().count()
}

/// Returns the names of this process's threads. sled keeps one pool for all of its databases.
fn threads() -> Vec<String> {
    let tasks = fs::read_dir("/proc/self/task").unwrap();
    let names = tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("comm")).ok());
    names.filter(|name| !name.starts_with("sled-io")).collect()
}

/// Returns what the binary changes about its process.
fn process_settings() -> (Rlimit, Vec<String>, bool) {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let is_setting =
        |line: &&str| ["SigCgt", "SigIgn", "THP_enabled"].iter().any(|name| line.starts_with(name));
    let lines = status.lines().filter(is_setting).map(str::to_owned).collect();
    (getrlimit(Resource::Nofile), lines, tracing::dispatcher::has_been_set())
}

/// Starts a server with every kind of port, and an archive.
async fn serve(dir: &Path) -> Node {
    let peer = free_ports(1)[0];
    let ports =
        ["resp", "admin", "probe", "sentinel"].map(|port| format!("{port}-bind = '127.0.0.1:0'\n")).concat();
    let (data, archive) = (dir.join("server"), dir.join("archive"));
    let settings = format!(
        "{ports}node = 1\npeers = '1={peer}'\npeer-bind = '{peer}'\ndata-dir = {data:?}\narchive = {archive:?}\n\
         segment-bytes = '1mb'\ncluster-enabled = true"
    );
    quorate::serve(&settings).await.unwrap().node().clone()
}

/// Returns a connection whose unread reply exceeds its buffer.
async fn stalled_connection(node: &Node) -> Connection {
    let mut connection = node.connect();
    let request = redis::cmd("ECHO").arg("x".repeat(200_000)).get_packed_command();
    connection.write_all(&request).await.unwrap();
    assert_eq!(connection.read_u8().await.unwrap(), b'$');
    connection
}

async fn use_and_stop(node: Node, kept: &mut Vec<Connection>) -> i64 {
    node.serving().await.unwrap();
    let client = node.client();
    let starts = client.incr("starts", 1).await.unwrap();
    let _subscription = client.subscribe(&["news"]).await.unwrap();
    let _lock = client.lock(starts.to_string(), TIMEOUT).await.unwrap();
    kept.push(node.connect());
    // Only once for each directory, because the stop waits `drain-max` for it.
    if starts == 10 {
        kept.push(stalled_connection(&node).await);
    }
    let (popped, ()) = tokio::join!(client.blpop(&["empty"], None), node.stop());
    assert!(popped.is_err());
    starts
}

#[tokio::test]
async fn a_hundred_starts_and_stops_leave_no_thread_or_descriptor() {
    let dir = TempDir::new().unwrap();
    let before = (threads(), descriptors());
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum.map(|max| max.min(8192) - 1), ..limit })
        .unwrap();
    // glibc installs a signal handler with the first thread.
    std::thread::spawn(|| ()).join().unwrap();
    let settings = process_settings();
    // A start mostly waits for its election, so several directories take turns.
    let restart = async |name: &str| {
        let mut kept = Vec::new();
        for start in 1..=20 {
            let node = match name {
                "server" => serve(dir.path()).await,
                name => Node::open(dir.path().join(name)).await.unwrap(),
            };
            assert_eq!(use_and_stop(node, &mut kept).await, start);
        }
        kept
    };
    let lanes = ["a", "b", "c", "d", "e", "server"].map(restart);
    let mut kept: Vec<Connection> =
        futures_util::future::join_all(lanes).await.into_iter().flatten().collect();

    // Members of a cluster also have connections.
    let addresses: Vec<String> = free_ports(3).iter().map(ToString::to_string).collect();
    let mut nodes = Vec::new();
    for (number, address) in (1..).zip(&addresses) {
        let membership = Membership::Static { number, peers: (1..).zip(addresses.clone()).collect() };
        let builder = NodeBuilder::new(dir.path().join(number.to_string()), membership, address);
        nodes.push(builder.segment_bytes(1 << 20).start(Components::real()).await.unwrap());
    }
    use_and_stop(nodes.remove(0), &mut kept).await;
    use_and_stop(nodes.remove(0), &mut kept).await;
    nodes.remove(0).stop().await;

    let deadline = Instant::now() + TIMEOUT;
    let now = || (threads(), descriptors());
    while now() != before && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(now(), before);
    assert_eq!(process_settings(), settings);
}
