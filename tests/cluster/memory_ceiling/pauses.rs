//! A node that pauses apply at its memory limit says why, and gives up the leadership if another voter does better.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

use quorate_testkit::{Client, Cluster, wait_until};

use super::{capped, term};
use crate::doctor::wait_finding;

const PAGES: usize = 150;
const TRANSFER: &str = "the leader cannot serve";

/// Fills nearly half of each node's memory.
fn fill(cluster: &Cluster) {
    let mut client = cluster.client(0);
    for page in 0..PAGES {
        assert_eq!(client.integer(&["SETRANGE", &format!("page:{page}"), "799999", "x"]), 800_000);
    }
    cluster.wait_ready();
}

/// Writes one byte of each page, without waiting for the replies.
fn write_pages(cluster: &Cluster, node: usize) -> Client {
    let mut client = cluster.client(node);
    for page in 0..PAGES {
        client.send(&[&["SETRANGE", &format!("page:{page}"), "0", "x"]]).expect("it is sent");
    }
    client
}

fn await_replies(mut client: Client) {
    (0..PAGES).for_each(|_| assert_eq!(client.receive().expect("a reply").as_error(), None));
}

/// Downloads a backup just fast enough that the node keeps its capture, until the result is dropped.
fn hold_capture(cluster: &Cluster, node: usize) -> Sender<()> {
    let mut download = TcpStream::connect(cluster.nodes[node].admin).expect("it connects");
    download.write_all(b"GET /v1/backups/stream HTTP/1.1\r\nHost: localhost\r\n\r\n").expect("it is sent");
    let mut buffer = vec![0; 64 << 10];
    download.read_exact(&mut buffer).expect("the backup begins");
    let (holder, dropped) = mpsc::channel();
    std::thread::spawn(move || {
        while dropped.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout)
            && download.read_exact(&mut buffer).is_ok()
        {}
    });
    holder
}

fn wait_paused(cluster: &Cluster, node: usize) {
    wait_until("readiness names the pause", || {
        cluster.nodes[node]
            .get("/readyz")
            .is_err_and(|why| why.contains("apply is paused at the memory limit"))
    });
}

#[test]
fn a_paused_leader_transfers_leadership_and_says_why() {
    let cluster = capped(3);
    fill(&cluster);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let capture = hold_capture(&cluster, leader);
    await_replies(write_pages(&cluster, follower));
    wait_until("another node leads", || cluster.leader() != leader);
    cluster.wait_logged(leader, TRANSFER);
    wait_paused(&cluster, leader);
    let url = cluster.nodes[follower].admin.to_string();
    wait_finding(&cluster, &["--url", &url], "apply-paused", Some(leader as u64 + 1));
    drop(capture);
    cluster.wait_ready();
}

#[test]
fn a_leader_stays_if_all_voters_pause_or_it_is_the_only_one() {
    for nodes in [1, 3] {
        let cluster = capped(nodes);
        fill(&cluster);
        let (leader, before) = (cluster.leader(), term(&cluster));
        let captures: Vec<_> = (0..nodes as usize).map(|node| hold_capture(&cluster, node)).collect();
        let writer = write_pages(&cluster, leader);
        // The readiness timeout is longer than the wait for a transfer.
        wait_paused(&cluster, leader);
        assert!(!cluster.has_logged(leader, TRANSFER));
        assert_eq!(term(&cluster), before);
        drop(captures);
        await_replies(writer);
    }
}
