//! Transparent failover: the leader dies or pauses, and clients of the other nodes see no error.

use quorate_resp::Value;

use crate::load::{Load, check_written, create_and_read, increments, recorded_writes};
use crate::{count, other_nodes, start_cluster, start_nodes};

/// Commands are linearizable over all nodes, and executed exactly once, while leaders die.
#[test]
fn writes_are_visible_on_other_nodes_at_once_while_leaders_are_killed() {
    let mut cluster = start_cluster(3, &[]);
    let (pairs, kills) = (count(3_000, 100_000), count(3, 10));
    let share = pairs / kills;
    let (mut read, mut counted) = (0, 0);
    for round in 0..kills {
        let leader = cluster.leader();
        let others = other_nodes(leader);
        let (a, b) = (others[0], others[1]);
        let name = |worker: u64| format!("{round}.{worker}");
        let both_ways = |worker: u64| if worker.is_multiple_of(2) { (a, b) } else { (b, a) };
        let workers = (0..8).map(|worker| {
            let (create_on, read_on) = both_ways(worker);
            create_and_read(&cluster, create_on, read_on, &name(worker))
        });
        let pairs = Load::start(workers);
        let counter = Load::start(increments(&cluster, &others, "counter"));
        pairs.wait(share / 3);
        counter.wait(10);
        cluster.kill(leader);
        pairs.wait(2 * share / 3);
        cluster.start_node(leader);
        pairs.wait(share);
        counter.wait_more(10);
        let (pairs, counter) = (pairs.stop(), counter.stop());
        pairs.assert_no_errors();
        counter.assert_no_errors();
        read += pairs.acknowledged;
        counted += counter.acknowledged;
        let value = cluster.client(leader).text(&["GET", "counter"]);
        assert_eq!(value, Some(counted.to_string()), "after {} kills", round + 1);
    }
    assert!(read >= share * kills);
    println!("{read} pairs and {counted} increments over {kills} kills");
}

/// An acknowledged write is on the disks of a majority.
#[test]
fn every_acknowledged_write_survives_the_death_of_all_nodes_at_once() {
    let mut cluster = start_cluster(3, &[]);
    let written = crate::load::Written::default();
    for (round, order) in [[2, 0, 1], [1, 2, 0]].into_iter().enumerate() {
        let writers = (0..6)
            .map(|w| recorded_writes(&cluster, w % 3, &format!("{round}.{w}"), &written))
            .collect::<Vec<_>>();
        let writers = Load::start(writers);
        writers.wait(count(600, 20_000));
        cluster.kill_all();
        let tally = writers.stop();
        assert!(tally.unknown > 0, "the nodes died under load");
        start_nodes(&mut cluster, &order);
        for node in 0..3 {
            check_written(&cluster, node, &written);
        }
    }
}

/// Clients see no error and no stale data, even while a deposed leader still believes that it leads.
#[test]
fn a_paused_leader_is_replaced_and_serves_no_stale_read_afterwards() {
    // The pause lasts for a number of writes, and a node that has stalled for `hold-max` drops the write that it finds.
    let cluster = start_cluster(3, &["--hold-max", "5m"]);
    let leader = cluster.leader();
    let others = other_nodes(leader);
    // Connect before the pause, so that the node finds the requests in its sockets when it resumes.
    let (mut reader, mut writer) = (cluster.client(leader), cluster.client(leader));
    reader.integer(&["INCR", "before"]);
    writer.integer(&["INCR", "on the paused"]);

    let counter = Load::start(increments(&cluster, &others, "counter"));
    counter.wait(20);
    for round in 0..count(2, 10) {
        let leader = if round == 0 { leader } else { cluster.leader() };
        let others = other_nodes(leader);
        cluster.pause(leader, true);
        cluster.leader_among(&others);
        // Only the paused node's own clients may have to wait for it.
        if round > 0 {
            cluster.pause(leader, false);
            cluster.leader();
            continue;
        }
        counter.wait_more(count(200, 2_000));
        let known = counter.acknowledged();
        reader.send(&[&["GET", "counter"]]).expect("the paused node's socket takes it");
        writer.send(&[&["INCR", "on the paused"]]).expect("the paused node's socket takes it");
        cluster.pause(leader, false);
        match reader.receive() {
            Ok(Value::Bulk(seen)) => {
                let seen: u64 = String::from_utf8_lossy(&seen).parse().expect("a counter");
                assert!(seen >= known, "a stale read: {seen}, when {known} were acknowledged");
            }
            other => panic!("the node that resumed holds reads until it knows the leader: {other:?}"),
        }
        assert_eq!(writer.receive().expect("a reply"), Value::Integer(2));
    }
    counter.stop_and_check(&cluster, &[0, 1, 2], "counter");
}
