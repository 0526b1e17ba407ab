//! TCP relays between the nodes of a cluster, which delay packets or drop large ones.

use std::io::{Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use quorate_testkit::Cluster;

/// A read of more bytes than this stands for a packet that exceeds the path's MTU.
const MTU: usize = 1400;

/// The faults of the network. The relays end when it is dropped.
pub(crate) struct Network {
    faults: Arc<Faults>,
    relays: Vec<SocketAddr>,
}

#[derive(Default)]
struct Faults {
    one_way_millis: AtomicU64,
    /// The number of the node whose large packets are dropped, in both directions; 0 for none.
    small_mtu: AtomicU32,
    is_closed: AtomicBool,
}

impl Network {
    /// Routes all connections between these nodes through relays, from their next start on.
    pub(crate) fn between(cluster: &mut Cluster) -> Network {
        let faults = Arc::new(Faults::default());
        let (mut relays, mut peers) = (Vec::new(), Vec::new());
        for node in &cluster.nodes {
            let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
            let address = listener.local_addr().expect("a bound port");
            relays.push(address);
            peers.push(format!("{}={address}", node.number));
            let (faults, number, target) = (faults.clone(), node.number, node.peer);
            thread::spawn(move || relay(&listener, number, target, &faults));
        }
        for i in 0..cluster.nodes.len() {
            // The source address tells the relay which node connects.
            let source = format!("127.0.0.{}", 10 + cluster.nodes[i].number);
            cluster.add_args(i, &["--peers", &peers.join(","), "--bind-outgoing", &source]);
        }
        Network { faults, relays }
    }

    pub(crate) fn set_round_trip(&self, round_trip: Duration) {
        self.faults.one_way_millis.store(round_trip.as_millis() as u64 / 2, Ordering::Relaxed);
    }

    /// Every connection of the node at this position stalls at its next large packet, as TCP does.
    pub(crate) fn drop_large_packets_of(&self, i: usize) {
        self.faults.small_mtu.store(i as u32 + 1, Ordering::Relaxed);
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.faults.is_closed.store(true, Ordering::Relaxed);
        for relay in &self.relays {
            let _wakes_its_thread = TcpStream::connect(relay);
        }
    }
}

fn relay(listener: &TcpListener, number: u32, target: SocketAddr, faults: &Arc<Faults>) {
    while let Ok((caller, source)) = listener.accept() {
        if faults.is_closed.load(Ordering::Relaxed) {
            return;
        }
        let (Ok(called), IpAddr::V4(source)) = (TcpStream::connect(target), source.ip()) else { continue };
        let ends = [number, u32::from(source.octets()[3]).wrapping_sub(10)];
        for (from, to) in [(&caller, &called), (&called, &caller)] {
            if let (Ok(from), Ok(to)) = (from.try_clone(), to.try_clone()) {
                let faults = faults.clone();
                thread::spawn(move || carry(from, to, ends, &faults));
            }
        }
    }
}

/// Carries one direction of a connection between the nodes with these numbers.
fn carry(mut from: TcpStream, mut to: TcpStream, ends: [u32; 2], faults: &Faults) {
    let (line, arrivals) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || {
        let _or_slower = to.set_nodelay(true);
        for (due, bytes) in arrivals {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        let _or_closed = to.shutdown(Shutdown::Both);
    });
    let (mut buffer, mut is_stalled) = (vec![0; 1 << 16], false);
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        is_stalled |= count > MTU && ends.contains(&faults.small_mtu.load(Ordering::Relaxed));
        let due = Instant::now() + Duration::from_millis(faults.one_way_millis.load(Ordering::Relaxed));
        if !is_stalled && line.send((due, buffer[..count].to_vec())).is_err() {
            return;
        }
    }
}
