//! A round-robin TCP load balancer in front of the nodes' admin ports.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use quorate_testkit::Cluster;

pub(super) struct LoadBalancer {
    address: SocketAddr,
    is_stopped: Arc<AtomicBool>,
}

impl LoadBalancer {
    pub(super) fn start(cluster: &Cluster) -> LoadBalancer {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("the port is bound");
        let nodes: Vec<_> = cluster.nodes.iter().map(|node| node.admin).collect();
        let is_stopped = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&is_stopped);
        thread::spawn(move || {
            let clients = listener.incoming().flatten().take_while(|_| !stopped.load(Ordering::Relaxed));
            for (client, node) in clients.zip(nodes.iter().cycle()) {
                let Ok(node) = TcpStream::connect(node) else { continue };
                let (client, node) = (Arc::new(client), Arc::new(node));
                forward(Arc::clone(&client), Arc::clone(&node));
                forward(node, client);
            }
        });
        LoadBalancer { address, is_stopped }
    }

    pub(super) fn url(&self) -> String {
        self.address.to_string()
    }
}

impl Drop for LoadBalancer {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        let _wakes_the_listener = TcpStream::connect(self.address);
    }
}

fn forward(from: Arc<TcpStream>, to: Arc<TcpStream>) {
    thread::spawn(move || {
        let _closed = io::copy(&mut &*from, &mut &*to);
        let _closed = to.shutdown(Shutdown::Write);
    });
}
