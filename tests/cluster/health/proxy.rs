//! A TCP proxy in front of each node's peer port, which blocks or delays one channel and leaves the others alone.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_testkit::{Cluster, Node};

use crate::network::{Fate, listen, pass, relay};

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
        let proxies: Vec<_> = cluster.nodes.iter().map(|_| Proxy::default()).collect();
        let start = |(proxy, node): (Proxy, &Node)| {
            let target = node.peer;
            listen(move |client| proxy.serve(&client, target))
        };
        let addresses: Vec<_> = proxies.iter().cloned().zip(&cluster.nodes).map(start).collect();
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

    fn fate(&self, channel: u8) -> Fate {
        match (*self.0.lock().expect("no holder panics"), channel) {
            (Fault::BlockLog, APPEND | SNAPSHOT) | (Fault::BlockForwardedWrites, FORWARD) => Fate::Disconnect,
            (Fault::DelayLog(latency), APPEND) => Fate::Delay(latency),
            _ => Fate::Delay(Duration::ZERO),
        }
    }

    fn serve(&self, mut client: &TcpStream, target: SocketAddr) -> io::Result<()> {
        let mut hello = [0; HELLO_BYTES];
        client.read_exact(&mut hello)?;
        let channel = hello[CHANNEL_OFFSET];
        if !matches!(self.fate(channel), Fate::Disconnect) {
            let mut server = TcpStream::connect(target)?;
            server.write_all(&hello)?;
            relay(client, &server, |_| self.fate(channel), pass);
        }
        Ok(())
    }
}
