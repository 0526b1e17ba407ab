//! Clusters in one process, and wait conditions.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate::{Client, Components, Membership, Node, NodeBuilder, NodeOptions, Phase, Value};
use quorate_testkit::process::free_ports;
use redis::AsyncConnectionConfig;
use redis::aio::MultiplexedConnection;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::coop::unconstrained;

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

    /// Starts three nodes. The first is a follower, and receives nothing from the others while the link is `false`. So its
    /// writes commit, but it gets no replies.
    pub(crate) async fn with_link() -> (Site, watch::Sender<bool>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (relayed, (link, is_up)) = (listener.local_addr().unwrap().to_string(), watch::channel(true));
        let listener = RefCell::new(Some(listener));
        let site = Site::start(3, |mut options| {
            let Membership::Static { number, peers } = &mut options.membership else { unreachable!() };
            peers.insert(1, relayed.clone());
            if *number != 1 {
                return NodeBuilder::from(options).leader_priority(100);
            }
            tokio::spawn(relay(listener.take().unwrap(), options.peer_bind.clone(), is_up.clone()));
            NodeBuilder::from(options).announce_peer(&relayed)
        })
        .await;
        let first = &site.nodes[0];
        until(async || first.report().leader.is_some_and(|leader| leader != first.id().unwrap().0)).await;
        run(&site.client(), "SET link up").await;
        (site, link)
    }

    /// Returns a new client of the first node.
    pub(crate) fn client(&self) -> Client {
        self.nodes[0].client()
    }

    pub(crate) async fn stop(&self) {
        join_all(self.nodes.iter().map(Node::stop)).await;
    }
}

async fn relay(listener: TcpListener, target: String, is_up: watch::Receiver<bool>) {
    while let Ok((mut inbound, _)) = listener.accept().await {
        let Ok(mut outbound) = TcpStream::connect(&target).await else { continue };
        let mut is_up = is_up.clone();
        tokio::spawn(async move {
            inbound.set_nodelay(true).and_then(|()| outbound.set_nodelay(true)).unwrap();
            let ((mut requests, mut to_peer), (mut replies, mut to_node)) =
                (inbound.split(), outbound.split());
            let gated = async {
                let mut buffer = vec![0; 64 << 10];
                while let Ok(count @ 1..) = requests.read(&mut buffer).await
                    && is_up.wait_for(|is_up| *is_up).await.is_ok()
                    && to_node.write_all(&buffer[..count]).await.is_ok()
                {}
            };
            tokio::select! {
                () = gated => {}
                _ = tokio::io::copy(&mut replies, &mut to_peer) => {}
            }
        });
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

/// Queues calls behind one that never ends, as if tasks had sent them at once, and releases them after `meanwhile`.
pub(crate) async fn queued<F: Future>(
    client: &Client,
    calls: impl IntoIterator<Item = F>,
    meanwhile: impl Future,
) -> Vec<Pin<Box<F>>> {
    let mut gate = Box::pin(client.execute(&["DEBUG", "SLEEP", "3600"]));
    // The first poll may only yield to other tasks.
    assert!((0..2).all(|_| unconstrained(&mut gate).now_or_never().is_none()));
    let mut calls = Vec::from_iter(calls.into_iter().map(Box::pin));
    assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
    meanwhile.await;
    calls
}

pub(crate) async fn until_blocked(client: &Client, count: usize) {
    let line = format!("\nblocked_clients:{count}\r");
    until(async || run(client, "INFO clients").await.as_str().unwrap().contains(&line)).await;
}

pub(crate) async fn until_subscribers(client: &Client, channel: &str, count: i64) {
    let command = format!("PUBSUB NUMSUB {channel}");
    until(async || run(client, &command).await.as_array().unwrap()[1] == Value::Integer(count)).await;
}
