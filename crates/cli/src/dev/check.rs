//! Smoke test of a new cluster: a write on one node is immediately visible on the others.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use quorate_client::{Connection, Error, Options, checked};
use quorate_resp::Value;

use super::event::Event;
use super::plan::Plan;

/// Longer than a node holds requests during an election.
const REPLY_TIMEOUT: Duration = Duration::from_secs(12);
/// Unlikely to collide with user data, and deleted afterwards.
const KEY: &str = "quorate:dev:check";

/// Writes on the first node, reads on the others. Blocks.
pub(super) fn write_and_read(plan: &Plan) -> anyhow::Result<Event> {
    let addresses: Vec<(u32, SocketAddr)> = plan.nodes.iter().map(|node| (node.number, node.resp)).collect();
    match run(&addresses) {
        Err(error) if matches!(error.downcast_ref(), Some(Error::Rejected(text)) if text.starts_with("NOAUTH")) => {
            Ok(Event::CheckSkipped { reason: "the cluster requires a password".into() })
        }
        result => result,
    }
}

fn run(nodes: &[(u32, SocketAddr)]) -> anyhow::Result<Event> {
    let [(first, address), others @ ..] = nodes else {
        anyhow::bail!("the cluster has no nodes");
    };
    let mut writer = connect(*address)?;
    let mut readers = Vec::new();
    for (node, address) in others {
        readers.push((*node, connect(*address)?));
    }
    // A fresh value, so that a stale read cannot pass.
    let value = RandomState::new().build_hasher().finish().to_string();
    let start = Instant::now();
    call(&mut writer, &["SET", KEY, &value])?;
    let mut read = Vec::new();
    for (node, reader) in &mut readers {
        let reply = call(reader, &["GET", KEY])?;
        ensure!(
            reply.as_bytes() == Some(value.as_bytes()),
            "node {node} did not return the value written on node {first}"
        );
        read.push(*node);
    }
    if read.is_empty() {
        let reply = call(&mut writer, &["GET", KEY])?;
        ensure!(
            reply.as_bytes() == Some(value.as_bytes()),
            "node {first} did not return the value written on it"
        );
    }
    let elapsed_ms = crate::output::millis(start.elapsed());
    call(&mut writer, &["DEL", KEY])?;
    Ok(Event::Checked { wrote: *first, read, elapsed_ms })
}

fn connect(address: SocketAddr) -> anyhow::Result<Connection> {
    let options = Options { reply_bytes_max: 1 << 20, ..Options::new(REPLY_TIMEOUT) };
    Connection::connect(address, options).with_context(|| format!("cannot connect to {address}"))
}

fn call(node: &mut Connection, args: &[&str]) -> anyhow::Result<Value> {
    let reply = node.call(args).map_err(|error| match error {
        Error::Io(error) if error.kind() == ErrorKind::UnexpectedEof => {
            anyhow!("the node closed the connection")
        }
        error => error.into(),
    })?;
    checked(reply).with_context(|| args[0].to_owned())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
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
        assert_matches!(&event, Event::Checked { wrote: 1, read, .. } if *read == [2, 3]);
        let alone = run(&[(1, node(&shared, None))]).expect("checked");
        assert_matches!(&alone, Event::Checked { wrote: 1, read, .. } if read.is_empty());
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
            let error = crate::exit::in_one_line(&run(&nodes).expect_err("not as written"));
            assert!(error.contains(expected), "{error}");
        }
    }
}
