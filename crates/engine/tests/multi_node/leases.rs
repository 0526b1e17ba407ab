//! Lease reads on a follower while the leader takes writes.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_engine::session::{Backend, ReadMode};
use quorate_engine::{Node, NodeConfig};

use crate::site::{cluster, kill_all};

const TIMEOUT: Duration = Duration::from_secs(120);

/// Repeats a write until dropped.
async fn keep_writing(node: &Node, request: Vec<&str>) {
    loop {
        node.execute(&request).await.expect("a reply");
    }
}

/// Returns once a read was local although an entry was pending from before it began until after it ended.
async fn read_ahead_of_a_pending_entry(follower: &Node) {
    loop {
        let (before, received) = (follower.metrics(), follower.facts().last_log);
        let reply = follower.execute(&["STRLEN", "k"]).await.expect("a reply");
        let (is_pending, after) = (follower.applied() < received, follower.metrics());
        assert_eq!(format!("{reply:?}"), "Integer(1)");
        let (local, fallback) = (
            after.lease_reads_local - before.lease_reads_local,
            after.lease_reads_fallback - before.lease_reads_fallback,
        );
        assert_eq!(local + fallback, 1, "each read is counted once");
        if is_pending && local == 1 {
            return;
        }
        tokio::task::yield_now().await;
    }
}

/// `other` followed by a key is a write to that key, and `own` appends to `k`.
async fn stays_local_and_sees_its_key(name: &str, policy: &str, other: &[&str], own: &[&str]) {
    let nodes = cluster(name, |config| NodeConfig { read_mode: ReadMode::Lease, ..config }).await;
    nodes[0].execute(&["CONFIG", "SET", "maxmemory-policy", policy]).await.expect("it is set");
    nodes[0].execute(&["SET", "k", "x"]).await.expect("it is set");
    let leads = |node: &&Node| node.facts().leader == Some(node.facts().node);
    let leader = nodes.iter().find(leads).unwrap_or(&nodes[0]);
    let follower = nodes.iter().find(|node| !leads(node)).expect("a follower");
    let reads = async {
        read_ahead_of_a_pending_entry(follower).await;
        for _ in 0..100 {
            let written = leader.execute(own).await.expect("a reply");
            let read = follower.execute(&["STRLEN", "k"]).await.expect("a reply");
            assert_eq!(format!("{read:?}"), format!("{written:?}"));
        }
    };
    tokio::select! {
        _ = join_all(["a", "b", "c", "d"].map(|key| keep_writing(leader, [other, &[key]].concat()))) => unreachable!("writers do not end"),
        result = tokio::time::timeout(TIMEOUT, reads) => result.expect("a read is local while an entry is pending"),
    }
    kill_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_stays_local_during_writes_to_other_keys_and_sees_writes_to_its_own() {
    stays_local_and_sees_its_key("lease-by-key", "noeviction", &["INCR"], &["APPEND", "k", "x"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_stays_local_during_scripts_and_sees_their_writes_to_undeclared_keys() {
    let other = ["EVAL", "return redis.call('INCR', ARGV[1])", "0"];
    let own = ["EVAL", "return redis.call('APPEND', 'k', 'x')", "0"];
    stays_local_and_sees_its_key("lease-scripts", "noeviction", &other, &own).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_of_an_evictable_key_stays_local() {
    stays_local_and_sees_its_key("lease-cache", "allkeys-random", &["INCR"], &["APPEND", "k", "x"]).await;
}
