//! A client that times a TTL itself finds the key gone as soon as the TTL has passed.

use std::time::Duration;

use quorate_engine::NodeConfig;
use quorate_engine::session::ReadMode;

use crate::site::{cluster, kill_all};

/// Runs each read on another node than the write, right after the key `k` has expired.
async fn every_node_finds_it_gone(name: &str, read_mode: ReadMode) {
    let nodes = cluster(name, |config| NodeConfig { read_mode, ..config }).await;
    let reads = [
        ("GET k", "Null"),
        ("EXISTS k", "Integer(0)"),
        ("PTTL k", "Integer(-2)"),
        ("DBSIZE", "Integer(0)"),
        ("KEYS *", "Array([])"),
        ("EVAL_RO return{redis.call('get','k')} 0", "Array([Null])"),
        ("HLEN h", "Integer(0)"),
    ];
    let time = Duration::from_millis(3);
    for round in 0..10 {
        for (i, (line, expected)) in reads.iter().enumerate() {
            let (writer, reader) = (&nodes[(i + round) % 3], &nodes[(i + round + 1 + round % 2) % 3]);
            // Another key expires at almost the same time.
            for key in ["k", "other"] {
                writer.execute(&["SET", key, "value", "PX", "3"]).await.expect("it is set");
            }
            writer.execute(&["HSET", "h", "field", "value"]).await.expect("it is set");
            writer.execute(&["HPEXPIRE", "h", "3", "FIELDS", "1", "field"]).await.expect("it will expire");
            tokio::time::sleep(time).await;
            let words: Vec<&str> = line.split(' ').collect();
            let reply = reader.execute(&words).await.expect("a reply");
            assert_eq!(format!("{reply:?}"), *expected, "{line}, round {round}");
        }
    }
    kill_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_is_gone_after_its_time_on_every_node() {
    every_node_finds_it_gone("gone-index", ReadMode::Index).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_is_gone_after_its_time_for_reads_by_lease() {
    every_node_finds_it_gone("gone-lease", ReadMode::Lease).await;
}
