//! Clients that do not read leave a node within its memory limit.

use quorate_testkit::wait_until;

use super::{assert_within_cap, capped};
use crate::info_number;

#[test]
fn slow_readers_are_paused_and_served() {
    let cluster = capped(1);
    let mut client = cluster.client(0);
    wait_until("the ceiling", || info_number(&mut client, "quorate_memory_ceiling") != 0);
    let value = "x".repeat(100_000);
    client.call(&["SET", "page", &value]).expect("a reply");
    // The replies are 400 MB in all. Each reader waits until those before it are done.
    let mut readers: Vec<_> = (0..8).map(|_| cluster.client(0)).collect();
    for reader in &mut readers {
        reader.send(&[&["GET", "page"][..]; 500]).expect("the node reads the pipeline");
    }
    for reader in &mut readers {
        for _ in 0..500 {
            assert_eq!(reader.receive().expect("it is not evicted").as_bytes(), Some(value.as_bytes()));
        }
    }
    assert_within_cap(&cluster, "slow readers");
}
