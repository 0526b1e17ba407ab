//! A node's Unix socket, through a crash and a graceful shutdown.

use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::Path;

use crate::prepare_cluster;

fn exchange(path: &Path, requests: &str) -> String {
    let mut stream = UnixStream::connect(path).expect("the node listens");
    write!(stream, "{requests}\r\nQUIT\r\n").expect("the requests are sent");
    let mut replies = String::new();
    stream.read_to_string(&mut replies).expect("the replies");
    replies.replace("\r\n", "|")
}

#[test]
fn a_node_serves_its_socket_replaces_it_after_a_crash_and_removes_it_at_shutdown() {
    let mut cluster = prepare_cluster(1, &["--unixsocketperm", "770"]);
    let path = cluster.dir().join("redis.sock");
    let name = path.display().to_string();
    cluster.add_args(0, &["--unixsocket", &name]);
    cluster.start_node(0);
    assert_eq!(path.metadata().expect("the socket file").permissions().mode() & 0o777, 0o770);
    // Protected mode is on, and there is no password.
    let replies = exchange(&path, "SET k v\r\nCLIENT INFO\r\nCONFIG GET unixsocket*");
    for part in [&format!(" addr={name}:0 laddr={name}:0 "), " flags=U ", &format!("|{name}|"), "|770|"] {
        assert!(replies.starts_with("+OK|") && replies.contains(part), "{part}: {replies}");
    }

    cluster.kill(0);
    assert!(path.exists());
    cluster.add_args(0, &["--resp-bind", ""]);
    cluster.start_node(0);
    assert_eq!(exchange(&path, "GET k"), "$1|v|+OK|");
    cluster.stop(0);
    assert!(!path.exists());
}
