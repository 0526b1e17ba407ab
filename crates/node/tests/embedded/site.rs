//! Clusters in one process, and wait conditions.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use quorate::{Client, Components, Membership, Node, NodeBuilder, NodeOptions, Phase, Value};
use quorate_testkit::process::free_ports;
use redis::AsyncConnectionConfig;
use redis::aio::MultiplexedConnection;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Serving nodes, and their directory.
pub(crate) struct Site {
    pub(crate) nodes: Vec<Node>,
    pub(crate) dir: TempDir,
}

impl Site {
    pub(crate) async fn single() -> Site {
        let dir = TempDir::new().unwrap();
        Site { nodes: vec![Node::open(dir.path()).await.unwrap()], dir }
    }

    pub(crate) async fn start(count: u32, configure: impl Fn(NodeOptions) -> NodeBuilder) -> Site {
        let peers = free_peers(count as usize);
        let (dir, mut nodes) = (TempDir::new().unwrap(), Vec::new());
        for (number, address) in &peers {
            let membership = Membership::Static { number: *number, peers: peers.clone() };
            let options = NodeOptions::new(dir.path().join(number.to_string()), membership, address);
            let builder = configure(crashable(options)).segment_bytes(1 << 20);
            nodes.push(builder.start(Components::real()).await.unwrap());
        }
        until(async || nodes.iter().all(|node| node.readiness().is_ok())).await;
        Site { nodes, dir }
    }

    /// Returns a new client of the first node.
    pub(crate) fn client(&self) -> Client {
        self.nodes[0].client()
    }

    pub(crate) async fn stop(&self) {
        join_all(self.nodes.iter().map(Node::stop)).await;
    }
}

/// Lets [`crash`] stop the node.
pub(crate) fn crashable(mut options: NodeOptions) -> NodeOptions {
    options.settings.set_node(&[(b"enable-debug-command", b"local")]).unwrap();
    options
}

/// Makes a node fail, so that it stops without a graceful shutdown, and waits until it has.
pub(crate) async fn crash(node: &Node) {
    // The failure can overtake the reply.
    let reply = completes(node.client().execute(&["DEBUG", "PANIC"])).await;
    assert!(!reply.as_ref().is_err_and(|error| error.code() == Some("ERR")), "{reply:?}");
    completes(node.phase().wait_for(|phase| matches!(phase, Phase::Failed(_)))).await.unwrap();
    completes(node.stop()).await;
}

/// Returns a free address for each of the nodes 1 to `count`.
pub(crate) fn free_peers(count: usize) -> BTreeMap<u32, String> {
    (1..).zip(free_ports(count).iter().map(ToString::to_string)).collect()
}

/// Runs a command that must succeed. Spaces separate its arguments.
pub(crate) async fn run(client: &Client, line: &str) -> Value {
    let reply = completes(client.execute(&Vec::from_iter(line.split(' ')))).await;
    reply.unwrap_or_else(|error| panic!("{line}: {error}"))
}

/// Connects redis-rs in memory.
pub(crate) async fn connect(node: &Node) -> MultiplexedConnection {
    let (info, config) =
        (Default::default(), AsyncConnectionConfig::new().set_response_timeout(Some(TIMEOUT)));
    let (redis, driver) =
        MultiplexedConnection::new_with_config(&info, node.connect(), config).await.unwrap();
    tokio::spawn(driver);
    redis
}

/// Sends an inline command, and returns the next line of the replies.
pub(crate) async fn exchange(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), line: &str) -> String {
    stream.write_all(format!("{line}\r\n").as_bytes()).await.unwrap();
    let mut reply = String::new();
    while !reply.ends_with("\r\n") {
        reply.push(stream.read_u8().await.unwrap().into());
    }
    reply.trim_end().to_owned()
}

pub(crate) async fn read_to_end(mut stream: impl AsyncRead + Unpin) -> String {
    let mut text = String::new();
    completes(stream.read_to_string(&mut text)).await.unwrap();
    text
}

pub(crate) async fn completes<F: Future>(future: F) -> F::Output {
    // `timeout` would poll the future once more, and so hide a lost wake-up.
    tokio::select! {
        biased;
        () = tokio::time::sleep(TIMEOUT) => panic!("no progress for {TIMEOUT:?}"),
        output = future => output,
    }
}

pub(crate) async fn until(mut condition: impl AsyncFnMut() -> bool) {
    completes(async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

pub(crate) async fn until_subscribers(client: &Client, channel: &str, count: i64) {
    let command = format!("PUBSUB NUMSUB {channel}");
    until(async || run(client, &command).await.as_array().unwrap()[1] == Value::Integer(count)).await;
}
