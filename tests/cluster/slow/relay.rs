//! TCP relays between the nodes of a cluster, which delay packets or drop large ones.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use quorate_testkit::Cluster;

use crate::network::{Fate, listen, relay};

/// A read of more bytes than this stands for a packet that exceeds the path's MTU.
const MTU: usize = 1400;

/// The faults of the network.
#[derive(Default)]
pub(crate) struct Network {
    one_way_millis: AtomicU64,
    /// The number of the node whose large packets are dropped, in both directions; 0 for none.
    small_mtu: AtomicU32,
}

impl Network {
    /// Routes all connections between these nodes through relays, from their next start on.
    pub(crate) fn between(cluster: &mut Cluster) -> Arc<Network> {
        let (network, mut peers) = (Arc::new(Network::default()), Vec::new());
        for node in &cluster.nodes {
            let (network, number, target) = (Arc::clone(&network), node.number, node.peer);
            peers.push(format!("{number}={}", listen(move |client| network.serve(&client, number, target))));
        }
        for i in 0..cluster.nodes.len() {
            // The source address shows which node connects.
            let source = format!("127.0.0.{}", 10 + cluster.nodes[i].number);
            cluster.add_args(i, &["--peers", &peers.join(","), "--bind-outgoing", &source]);
        }
        network
    }

    /// Relays a connection to the node with this number.
    fn serve(&self, client: &TcpStream, number: u32, target: SocketAddr) -> io::Result<()> {
        let IpAddr::V4(source) = client.peer_addr()?.ip() else { return Ok(()) };
        let ends = [number, u32::from(source.octets()[3]).wrapping_sub(10)];
        let fate = |count: usize| match count > MTU && ends.contains(&self.small_mtu.load(Ordering::Relaxed))
        {
            true => Fate::Stall,
            false => Fate::Delay(Duration::from_millis(self.one_way_millis.load(Ordering::Relaxed))),
        };
        relay(client, &TcpStream::connect(target)?, fate, fate);
        Ok(())
    }

    pub(crate) fn set_round_trip(&self, round_trip: Duration) {
        self.one_way_millis.store(round_trip.as_millis() as u64 / 2, Ordering::Relaxed);
    }

    /// Every connection of the node at this position stalls at its next large packet, as TCP does.
    pub(crate) fn drop_large_packets_of(&self, i: usize) {
        self.small_mtu.store(i as u32 + 1, Ordering::Relaxed);
    }
}
