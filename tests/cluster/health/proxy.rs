//! A TCP proxy in front of each node's peer port, which blocks or delays one channel and leaves the others alone.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use quorate_testkit::Cluster;

/// The handshake's first message, and the offset of its channel (`docs/formats.md`).
const HELLO_BYTES: usize = 76;
const CHANNEL_OFFSET: usize = 12;
const APPEND: u8 = 1;
const SNAPSHOT: u8 = 3;
const FORWARD: u8 = 4;

/// What happens to traffic towards one node. Heartbeats, votes, pings and read index requests always pass.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Fault {
    #[default]
    None,
    BlockLog,
    DelayLog(Duration),
    BlockForwardedWrites,
}

#[derive(Clone, Default)]
pub(crate) struct Proxy(Arc<Mutex<Fault>>);

impl Proxy {
    /// Starts the prepared nodes, each behind a proxy.
    pub(crate) fn start_all(cluster: &mut Cluster) -> Vec<Proxy> {
        let (proxies, addresses): (Vec<_>, Vec<_>) =
            cluster.nodes.iter().map(|node| listen(node.peer)).unzip();
        let peers: Vec<_> = addresses.iter().zip(1..).map(|(at, number)| format!("{number}={at}")).collect();
        for (i, address) in addresses.iter().enumerate() {
            cluster.add_args(i, &["--peers", &peers.join(","), "--announce-peer", &address.to_string()]);
            cluster.spawn(i);
        }
        cluster.wait_ready();
        proxies
    }

    pub(crate) fn set(&self, fault: Fault) {
        *self.0.lock().expect("no holder panics") = fault;
    }

    /// The latency of a channel; an error if it is blocked.
    fn latency(&self, channel: u8) -> io::Result<Duration> {
        match (*self.0.lock().expect("no holder panics"), channel) {
            (Fault::BlockLog, APPEND | SNAPSHOT) | (Fault::BlockForwardedWrites, FORWARD) => {
                Err(io::ErrorKind::ConnectionAborted.into())
            }
            (Fault::DelayLog(latency), APPEND) => Ok(latency),
            _ => Ok(Duration::ZERO),
        }
    }

    fn relay(&self, mut from: &TcpStream, target: SocketAddr) -> io::Result<()> {
        let mut hello = [0; HELLO_BYTES];
        from.read_exact(&mut hello)?;
        let channel = hello[CHANNEL_OFFSET];
        self.latency(channel)?;
        let mut to = &TcpStream::connect(target)?;
        from.set_nodelay(true).and(to.set_nodelay(true))?;
        to.write_all(&hello)?;
        let (queue, queued) = mpsc::channel::<(Instant, Vec<u8>)>();
        thread::scope(|scope| {
            scope.spawn(move || {
                let _ended = io::copy(&mut to, &mut from);
                let _closed = from.shutdown(Shutdown::Both);
            });
            scope.spawn(move || {
                let _ended = queued.iter().try_for_each(|(due, bytes)| {
                    thread::sleep(due.saturating_duration_since(Instant::now()));
                    to.write_all(&bytes)
                });
                let _closed = to.shutdown(Shutdown::Both);
            });
            let (queue, mut buffer) = (queue, [0; 16 << 10]);
            loop {
                let count = from.read(&mut buffer)?;
                let due = Instant::now() + self.latency(channel)?;
                if count == 0 || queue.send((due, buffer[..count].to_vec())).is_err() {
                    return Ok(());
                }
            }
        })
    }
}

fn listen(target: SocketAddr) -> (Proxy, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let (proxy, address) = (Proxy::default(), listener.local_addr().expect("it is bound"));
    let serving = proxy.clone();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let proxy = serving.clone();
            thread::spawn(move || proxy.relay(&stream, target));
        }
    });
    (proxy, address)
}
