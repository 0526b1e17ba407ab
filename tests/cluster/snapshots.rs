//! A follower that is behind the purged log catches up by a snapshot.

use quorate_resp::Value;

use crate::load::{Load, Worker, check_counter, increments};
use crate::{count, ok, other_nodes, reported, start_cluster, start_nodes, wait_for};

#[test]
fn a_follower_that_missed_more_than_the_log_keeps_catches_up_by_a_snapshot_and_serves() {
    let small = ["--segment-bytes", "1mb", "--snapshot-log-bytes", "1mb", "--log-kept-bytes-max", "1mb"];
    let mut cluster = start_cluster(3, &small);
    let late = cluster.follower();
    let others = other_nodes(late);
    cluster.client(late).text(&["SET", "before", "1"]);
    let missed_from = reported(&cluster, late, "last_log");
    cluster.kill(late);

    let counter = Load::start(increments(&cluster, &others, "counter"));
    let large = "x".repeat(10_000);
    let keys = count(600, 20_000);
    let mut client = cluster.client(others[0]);
    for i in 0..keys {
        let key = format!("large:{i}");
        assert_eq!(client.call(&["SET", &key, &large]).expect("an undisturbed node"), ok());
    }
    wait_for("the others' logs begin after what the late node has", || {
        let begins = |i: &usize| cluster.nodes[*i].get("/v1/node").ok()?["first_log"].as_u64();
        others.iter().all(|i| begins(i).is_some_and(|first| first > missed_from + 1)).then_some(())
    });
    cluster.start_node(late);
    let mut client = cluster.client(late);
    // Its first read is already linearizable.
    let known = counter.acknowledged();
    let seen: u64 = client.text(&["GET", "counter"]).expect("there").parse().expect("a counter");
    assert!(seen >= known, "the late node shows {seen}, when {known} were acknowledged");
    for i in (0..keys).step_by(97) {
        assert_eq!(client.text(&["GET", &format!("large:{i}")]), Some(large.clone()), "key {i}");
    }
    assert_eq!(client.integer(&["DBSIZE"]), i64::try_from(keys).expect("few") + 2);
    counter.wait_more(10);
    counter.stop_and_check(&cluster, &[0, 1, 2], "counter");

    // It also accepts writes, and its data is on its own disk.
    let writer: Worker = Box::new(move || match client.call(&["INCR", "late"]) {
        Ok(Value::Integer(_)) => crate::load::Step::Acknowledged,
        other => crate::load::Step::Unknown(format!("{other:?}")),
    });
    let writer = Load::start([writer]);
    writer.wait(10);
    let tally = writer.stop();
    tally.assert_no_errors();
    cluster.kill_all();
    start_nodes(&mut cluster, &[late, others[1]]);
    check_counter(&cluster, &[late, others[1]], "late", &tally);
}
