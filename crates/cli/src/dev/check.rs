//! Smoke test of a new cluster: a write on one node is immediately visible on the others.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::ensure;

use super::event::Event;
use super::plan::Plan;
use crate::resp::{Client, Refused};

/// Longer than a node holds requests during an election.
const REPLY_TIMEOUT: Duration = Duration::from_secs(12);
/// Unlikely to collide with user data, and deleted afterwards.
const KEY: &str = "quorate:dev:check";

/// Writes on the first node, reads on the others. Blocks.
pub(super) fn write_and_read(plan: &Plan) -> anyhow::Result<Event> {
    let addresses: Vec<(u32, SocketAddr)> = plan.nodes.iter().map(|node| (node.number, node.resp)).collect();
    match run(&addresses) {
        Err(error) if error.downcast_ref::<Refused>().is_some_and(Refused::wants_password) => {
            Ok(Event::CheckSkipped { reason: "the cluster requires a password".into() })
        }
        result => result,
    }
}

fn run(nodes: &[(u32, SocketAddr)]) -> anyhow::Result<Event> {
    let [(first, address), others @ ..] = nodes else {
        anyhow::bail!("the cluster has no nodes");
    };
    let mut writer = Client::connect(*address, REPLY_TIMEOUT)?;
    let mut readers = Vec::new();
    for (node, address) in others {
        readers.push((*node, Client::connect(*address, REPLY_TIMEOUT)?));
    }
    // A fresh value, so that a stale read cannot pass.
    let value = RandomState::new().build_hasher().finish().to_string();
    let start = Instant::now();
    writer.call(&["SET", KEY, &value])?;
    let mut read = Vec::new();
    for (node, reader) in &mut readers {
        let reply = reader.call(&["GET", KEY])?;
        ensure!(
            reply.as_bytes() == Some(value.as_bytes()),
            "node {node} did not return the value written on node {first}"
        );
        read.push(*node);
    }
    if read.is_empty() {
        let reply = writer.call(&["GET", KEY])?;
        ensure!(
            reply.as_bytes() == Some(value.as_bytes()),
            "node {first} did not return the value written on it"
        );
    }
    let elapsed_ms = u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX);
    writer.call(&["DEL", KEY])?;
    Ok(Event::Checked { wrote: *first, read, elapsed_ms })
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::sync::{Arc, Mutex};

    use super::*;

    /// Starts a fake node that stores one value in `shared`, or replies to everything with `fixed`.
    fn node(shared: &Arc<Mutex<String>>, fixed: Option<&'static str>) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("bound");
        let shared = Arc::clone(shared);
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a client");
            let mut buffer = [0; 4096];
            while let Ok(count @ 1..) = stream.read(&mut buffer) {
                let text = String::from_utf8_lossy(&buffer[..count]).into_owned();
                let parts: Vec<&str> = text.split("\r\n").collect();
                let mut value = shared.lock().expect("no panic holds it");
                let reply = match (fixed, parts[2]) {
                    (Some(fixed), _) => fixed.to_owned(),
                    (None, "SET") => {
                        *value = parts[6].to_owned();
                        "+OK\r\n".to_owned()
                    }
                    (None, "GET") => format!("${}\r\n{}\r\n", value.len(), value),
                    (None, _) => ":1\r\n".to_owned(),
                };
                stream.write_all(reply.as_bytes()).expect("writes");
            }
        });
        address
    }

    #[test]
    fn write_is_visible_on_other_nodes() {
        let shared = Arc::default();
        let nodes = [(1, node(&shared, None)), (2, node(&shared, None)), (3, node(&shared, None))];
        let event = run(&nodes).expect("checked");
        assert!(matches!(&event, Event::Checked { wrote: 1, read, .. } if *read == [2, 3]), "{event:?}");
        let alone = run(&[(1, node(&shared, None))]).expect("checked");
        assert!(matches!(&alone, Event::Checked { wrote: 1, read, .. } if read.is_empty()), "{alone:?}");
    }

    #[test]
    fn a_stale_read_and_an_error_fail() {
        let shared = Arc::default();
        for (fixed, expected) in [
            ("$3\r\nold\r\n", "node 2 did not return the value written on node 1"),
            ("$-1\r\n", "node 2 did not return"),
            ("-CLUSTERDOWN no leader\r\n", "GET: CLUSTERDOWN no leader"),
        ] {
            let nodes = [(1, node(&shared, None)), (2, node(&shared, Some(fixed)))];
            let error = run(&nodes).expect_err("not as written").to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
