//! Restarts: in any order, after `kill -9`, with a lost or rolled-back disk, and never twice on one disk.

use std::time::Duration;

use quorate_resp::Value;
use quorate_testkit::{Cluster, Outcome, wait_until};

use crate::load::{Load, Written, check_written, increments, recorded_writes};
use crate::{
    call_ok, copy_dir, count, get, members, other_nodes, start_cluster, start_nodes, wait_exit, wait_for,
};

const OTHER_PORTS: [&str; 6] =
    ["--resp-bind", "127.0.0.1:0", "--admin-bind", "127.0.0.1:0", "--peer-bind", "127.0.0.1:0"];

#[test]
fn a_graceful_shutdown_answers_every_write_that_it_has_submitted() {
    let mut cluster = start_cluster(3, &["--drain-max", "300ms"]);
    for (node, key) in [(cluster.follower(), "on-a-follower"), (cluster.leader(), "on-the-leader")] {
        let mut client = cluster.client(node);
        client.integer(&["INCR", key]);
        // The backlog never ends, so the connection is still busy at `drain-max`.
        client.send(&[&["INCR", key][..]; 4000]).unwrap();
        let counting = std::thread::spawn(move || {
            let mut last = 1;
            while let Ok(reply) = client.receive() {
                last += 1;
                assert_eq!(reply, Value::Integer(last));
                let _ = client.send(&[&["INCR", key]]);
            }
            last
        });
        cluster.stop(node);
        let answered = counting.join().unwrap();
        start_nodes(&mut cluster, &[node]);
        assert_eq!(get(&cluster, node, key), Some(answered.to_string()), "{key}");
    }
}

/// No operator is needed.
#[test]
fn nodes_stopped_or_killed_start_again_in_any_order() {
    let mut cluster = start_cluster(3, &[]);
    let written = Written::default();
    let rounds = count(2, 6);
    for (round, order) in (0..rounds).zip([[1, 0, 2], [2, 1, 0], [0, 2, 1]].into_iter().cycle()) {
        let name = format!("{round}");
        let load = Load::start(
            (0..3).map(|node| recorded_writes(&cluster, node, &format!("{name}.{node}"), &written)),
        );
        load.wait(60);
        load.stop().assert_no_errors();
        for node in order {
            if round % 2 == 0 { cluster.stop(node) } else { cluster.kill(node) }
        }
        // Any two nodes are enough.
        start_nodes(&mut cluster, &[order[2], order[1]]);
        check_written(&cluster, order[2], &written);
        cluster.start_node(order[0]);
        check_written(&cluster, order[0], &written);
    }
}

/// A node without one of its tasks would look alive and do nothing. It must exit, so that its supervisor restarts it.
#[test]
fn a_node_that_loses_a_critical_task_exits_and_the_cluster_continues() {
    let mut cluster = start_cluster(3, &["--enable-debug-command", "yes"]);
    for task in ["leader", "client port", "openraft::core::raft_core::RaftCore"] {
        let leader = cluster.leader();
        call_ok(&mut cluster.client(leader), &["DEBUG", "PANIC", task]);
        assert_eq!(
            wait_exit(&mut cluster, leader),
            Some(1),
            "{task}: {}",
            cluster.log_tail(leader as u32 + 1)
        );
        cluster.wait_logged(leader, &format!("the task {task:?} was cancelled"));
        cluster.kill(leader);
        for other in other_nodes(leader) {
            call_ok(&mut cluster.client(other), &["SET", "task", task]);
        }
        cluster.start_node(leader);
    }
}

/// The image was taken while the node was stopped. The node has written, voted and acknowledged entries since.
#[test]
fn a_node_with_a_rolled_back_disk_rejoins_as_if_it_were_lost() {
    let mut cluster = start_cluster(3, &[]);
    let node = cluster.follower();
    let image = cluster.dir().join("image");
    cluster.stop(node);
    copy_dir(&cluster.nodes[node].data, &image);
    cluster.start_node(node);
    for n in 1..=30 {
        assert_eq!(cluster.client(node).integer(&["INCR", "n"]), n);
    }
    cluster.kill(node);
    cluster.lose_disk(node);
    copy_dir(&image, &cluster.nodes[node].data);
    cluster.start_node(node);
    assert_eq!(cluster.client(node).integer(&["INCR", "n"]), 31);
    cluster.wait_logged(node, "the data directory is an older copy");
}

/// Its writes would be skipped as those of an earlier start.
#[test]
fn a_rolled_back_node_that_met_no_peer_at_startup_exits_and_recovers_at_its_next_start() {
    let mut cluster = start_cluster(3, &[]);
    let node = cluster.follower();
    let image = cluster.dir().join("image");
    cluster.stop(node);
    copy_dir(&cluster.nodes[node].data, &image);
    for n in 1..=2 {
        cluster.start_node(node);
        assert_eq!(cluster.client(node).integer(&["INCR", "n"]), n);
        cluster.stop(node);
    }
    let others = other_nodes(node);
    // After this write, both have all entries.
    others.iter().for_each(|other| call_ok(&mut cluster.client(*other), &["SET", "k", "v"]));
    cluster.kill_all();
    cluster.lose_disk(node);
    copy_dir(&image, &cluster.nodes[node].data);
    cluster.add_args(node, &["--hold-max", "3s"]);
    cluster.spawn(node);
    cluster.wait_logged(node, "no contact with a leader since startup");
    others.iter().for_each(|other| cluster.spawn(*other));
    wait_until("the node has ended", || cluster.has_exited(node));
    cluster.wait_logged(node, "the log holds writes from a later start of this node");
    cluster.kill(node);
    cluster.start_node(node);
    let count = wait_for("the node writes", || cluster.client(node).call(&["INCR", "n"]).ok()?.as_integer());
    assert_eq!(count, 3);
}

/// The disk dropped writes that it had acknowledged, and the ledger that would reveal this is gone.
#[test]
fn a_node_that_lost_acknowledged_entries_rejoins_as_if_its_disk_were_lost() {
    let mut cluster = start_cluster(3, &[]);
    let (node, leader) = (cluster.follower(), cluster.leader());
    let (data, image) = (cluster.nodes[node].data.clone(), cluster.dir().join("image"));
    cluster.kill(node);
    copy_dir(&data.join("log"), &image);
    cluster.start_node(node);
    for n in 1..=30 {
        assert_eq!(cluster.client(leader).integer(&["INCR", "n"]), n);
    }
    // After this write, the node has all entries.
    assert_eq!(cluster.client(node).integer(&["INCR", "n"]), 31);
    cluster.kill(node);
    for lost in ["log", "ledger"] {
        std::fs::remove_dir_all(data.join(lost)).expect("it is there");
    }
    copy_dir(&image, &data.join("log"));
    cluster.start_node(node);
    assert_eq!(cluster.client(node).integer(&["INCR", "n"]), 32);
    cluster.wait_logged(node, "the end of the log is lost");
}

#[test]
fn a_node_with_a_corrupt_log_exits_and_names_the_remedy() {
    let mut cluster = start_cluster(3, &[]);
    let node = cluster.follower();
    for n in 1..=100 {
        assert_eq!(cluster.client(node).integer(&["INCR", "n"]), n);
    }
    cluster.kill(node);
    let segment = cluster.nodes[node].data.join("log/0000000000000001.log");
    let mut bytes = std::fs::read(&segment).expect("a segment");
    let end = bytes.iter().rposition(|byte| *byte != 0).expect("it holds something");
    // Avoid the padding between records.
    let middle = (end / 2..end).find(|at| bytes[*at] != 0).expect("a record");
    bytes[middle] ^= 1;
    std::fs::write(&segment, bytes).expect("it is written");
    cluster.spawn(node);
    wait_until("the node has ended", || cluster.has_exited(node));
    cluster.wait_logged(node, "is corrupt at byte");
    cluster.wait_logged(node, "restart the node with an empty directory");
    // Apply the remedy.
    cluster.kill(node);
    cluster.lose_disk(node);
    cluster.start_node(node);
    assert_eq!(cluster.client(node).integer(&["INCR", "n"]), 101);
}

/// A host is cloned with its data directory, while the original keeps running.
#[test]
fn a_copy_of_a_running_node_exits_with_the_reason() {
    let mut cluster = start_cluster(3, &[]);
    let copied = cluster.dir().join("copy");
    cluster.stop(0);
    copy_dir(&cluster.nodes[0].data, &copied);
    cluster.start_node(0);
    for _ in 0..2 {
        let clone = Outcome::of(cluster.command(0).args(OTHER_PORTS).arg("--data-dir").arg(&copied));
        clone.expect_error(1, "another process is running as this node");
        for node in 0..3 {
            assert!(cluster.client(node).integer(&["INCR", "n"]) > 0);
        }
    }
    cluster.wait_logged(0, "runs with a copy of this node's data directory");
}

/// All nodes start at once, and one has lost its disk. If it is the node that would form a new cluster, it must not
/// take the others for empty while they still read their disks. Otherwise, it must not get its old id back.
#[test]
fn a_lost_disk_at_a_full_restart_causes_no_second_cluster_and_no_forgotten_vote() {
    let mut cluster = start_cluster(3, &[]);
    call_ok(&mut cluster.client(1), &["SET", "key", "value"]);
    let id = cluster.nodes[1].get("/v1/cluster").expect("a status")["cluster"].clone();
    let rounds = count(3, 12);
    for (_, lost) in (0..rounds).zip([0, 2, 1].into_iter().cycle()) {
        let before = id_of(&cluster, (lost + 1) % 3, lost);
        cluster.kill_all();
        cluster.lose_disk(lost);
        cluster.start_all();
        assert_eq!(cluster.client(lost).text(&["GET", "key"]).as_deref(), Some("value"));
        assert_eq!(cluster.nodes[lost].get("/v1/cluster").expect("a status")["cluster"], id);
        // Wait until it has replaced its old membership, before another disk is lost.
        wait_for("three voters", || {
            let status = cluster.nodes[1].get("/v1/cluster").ok()?;
            let nodes = status["nodes"].as_object()?;
            (nodes.len() == 3 && nodes.values().all(|node| node["voter"] == true)).then_some(())
        });
        let after = id_of(&cluster, (lost + 1) % 3, lost);
        assert!(before.is_some() && after > before, "node {lost} was {before:?} and is {after:?}");
    }
}

/// A node that lost its disk never votes with a forgotten vote.
#[test]
fn a_node_that_lost_its_disk_comes_back_under_a_new_id_and_votes_again() {
    let mut cluster = start_cluster(3, &[]);
    let lost = cluster.follower();
    let others = other_nodes(lost);
    let old = id_of(&cluster, others[0], lost).expect("it is a member");
    let load = Load::start(increments(&cluster, &others, "counter"));
    load.wait(50);
    cluster.kill(lost);
    cluster.lose_disk(lost);
    load.wait_more(50);
    cluster.spawn(lost);
    let new = wait_for("the node is a voter under a new id", || {
        let status = cluster.nodes[others[0]].get("/v1/cluster").ok()?;
        let mut of_number = members(&status).filter(|node| node["number"] == cluster.nodes[lost].number);
        let node = of_number.next()?;
        let alone_and_new = of_number.next().is_none() && node["id"] != old;
        (alone_and_new && node["voter"] == true).then(|| node["id"].as_u64())?
    });
    assert_ne!(new, old);
    cluster.wait_ready();
    load.wait_more(50);
    load.stop_and_check(&cluster, &[0, 1, 2], "counter");

    // Its vote counts: with another node dead, it is needed for the majority.
    cluster.kill(cluster.leader());
    let left: Vec<_> = others.iter().copied().filter(|i| cluster.is_running(*i)).chain([lost]).collect();
    cluster.leader_among(&left);
    let more = Load::start(increments(&cluster, &left, "second"));
    more.wait(20);
    more.stop_and_check(&cluster, &left, "second");
}

#[test]
fn the_data_directory_lock_stops_a_second_process_and_is_released_by_a_crash() {
    let mut cluster = start_cluster(1, &[]);
    // With other ports, only the directory lock can stop it.
    let second = Outcome::of(cluster.command(0).args(OTHER_PORTS));
    assert!(second.code != 0 && second.err.contains("in use by process"), "{second:?}");
    assert_eq!(cluster.client(0).integer(&["INCR", "counter"]), 1, "the first is not disturbed");

    for expected in 2..=count(4, 20) {
        cluster.kill(0);
        cluster.start_node(0);
        let mut client = cluster.client(0);
        assert_eq!(client.integer(&["INCR", "counter"]), i64::try_from(expected).expect("few"));
    }
    // Kill it repeatedly during startup.
    for pause in 0..count(4, 20) {
        cluster.kill(0);
        cluster.spawn(0);
        // No condition to wait for: any point of the start will do.
        std::thread::sleep(Duration::from_millis(pause * 15));
    }
    cluster.wait_ready();
    let counter = cluster.client(0).text(&["GET", "counter"]);
    assert_eq!(counter, Some(count(4, 20).to_string()));
}

/// Returns the id of `node`, as `reporter` knows it.
fn id_of(cluster: &Cluster, reporter: usize, node: usize) -> Option<u64> {
    let status = cluster.nodes[reporter].get("/v1/cluster").ok()?;
    members(&status).find(|member| member["number"] == cluster.nodes[node].number)?["id"].as_u64()
}
