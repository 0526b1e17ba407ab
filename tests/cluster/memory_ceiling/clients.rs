//! Clients that do not read leave a node within its memory limit.

use quorate_testkit::wait_until;

use super::{assert_within_cap, capped};
use crate::{call_ok, info_number};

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

#[test]
fn concurrent_direct_reads_of_a_large_value_are_served() {
    const BYTES: usize = 2_000_000;
    let cluster = capped(1);
    let mut client = cluster.client(0);
    wait_until("the ceiling", || info_number(&mut client, "quorate_memory_ceiling") != 0);
    client.integer(&["SETRANGE", "catalogue", &(BYTES - 1).to_string(), "x"]);
    // The replies are 300 MB in all.
    let mut readers: Vec<_> = (0..150).map(|_| cluster.client(0)).collect();
    for mode in ["LEASE", "LOCAL"] {
        for reader in &mut readers {
            call_ok(reader, &["CLIENT", "READMODE", mode]);
            reader.integer(&["EXISTS", "catalogue"]);
        }
        // All requests arrive in the same moment.
        cluster.pause(0, true);
        readers.iter_mut().for_each(|reader| reader.send(&[&["GET", "catalogue"]]).expect("it is sent"));
        cluster.pause(0, false);
        std::thread::scope(|scope| {
            for reader in &mut readers {
                scope.spawn(|| {
                    let reply = reader.receive().expect("it is not evicted");
                    assert_eq!(reply.as_bytes().map(<[u8]>::len), Some(BYTES));
                });
            }
        });
        assert_within_cap(&cluster, mode);
    }
}
