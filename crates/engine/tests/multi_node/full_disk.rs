//! A node with a full disk.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::Duration;

use quorate_storage::disk::sim::Operation;

use crate::site::{Site, in_memory};

/// This node has the longest election timeout, so it never leads or campaigns first.
const SLOW_NODE: u32 = 2;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_disk_is_too_full_for_a_vote_can_be_stopped() {
    let site = Site::new("full disk");
    let mut nodes = BTreeMap::new();
    for number in 1..=3 {
        let mut config = site.config(number);
        config.drain_max = Duration::from_millis(100);
        if number == SLOW_NODE {
            config.election *= 4;
        }
        nodes.insert(u64::from(number), in_memory(config, number).await);
    }
    for (node, _) in nodes.values() {
        node.serving().await.expect("it serves");
    }

    let leader = nodes[&1].0.status().await.leader.expect("it serves");
    let (leader, _) = nodes.remove(&leader).expect("one of the three");
    let (full, disk) = nodes.remove(&u64::from(SLOW_NODE)).expect("it does not lead");
    let (other, _) = nodes.pop_first().expect("one is left").1;
    disk.set_capacity(Some(disk.used_bytes()));
    let value = vec![7; 64 << 10];
    while full.report().trouble != "the disk is full" {
        leader.execute(&[&b"SET"[..], b"key", value.as_ref()]).await.expect("the others have free space");
    }
    // The other one requests a vote, which cannot be written: as on a copy-on-write file system, overwrites fail too.
    for skip in 0..5000 {
        disk.fail(Operation::Write, skip, ErrorKind::StorageFull);
    }
    let term = other.report().term;
    leader.kill().await;
    while other.report().term == term {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let stopped = tokio::time::timeout(Duration::from_secs(30), full.stop()).await;
    assert!(stopped.is_ok(), "it waits for free space");
    other.kill().await;
}
