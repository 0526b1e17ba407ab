//! The log never fills a volume, and data that has outgrown one can be saved and deleted. All size settings have their defaults.
//!
//! Only root can mount small volumes; `crates/raft/tests/cluster/space.rs` has the same scenarios on simulated disks.

use std::assert_matches;

use quorate_resp::Value;
use quorate_testkit::{Client, Cluster, STARTUP_TIMEOUT, until, wait_until};

use crate::disk::SmallDisks;
use crate::load::{Load, Reconnecting, Worker};
use crate::{count, error_text, ok, other_nodes, run, wait_for, wait_writable};

const PAGE_BYTES: u64 = 250_000;

fn volume_bytes() -> u64 {
    count(48 << 20, 256 << 20)
}

/// A cluster with this log engine on small volumes, which must outlive it. `None` without the right to mount.
fn start(engine: &str) -> Option<(SmallDisks, Cluster)> {
    let disks = SmallDisks::mount(3, volume_bytes())?;
    let cluster = disks.cluster(&["--log-engine", engine]);
    Some((disks, cluster))
}

/// Overwrites a few pages through these nodes, `times` the size of a volume in all. No client may see an error.
fn overwrite(cluster: &Cluster, nodes: &[usize], times: u64) {
    let worker = |node: &usize| -> Worker {
        let (mut line, key) = (Reconnecting::new(cluster, *node), format!("page:{node}"));
        let page = "x".repeat(PAGE_BYTES as usize);
        Box::new(move || line.step(&["SET", &key, &page], |reply| *reply == ok()))
    };
    let load = Load::start(nodes.iter().chain(nodes).map(worker));
    load.wait(times * volume_bytes() / PAGE_BYTES);
    load.stop().assert_no_errors();
}

#[test]
fn writes_of_many_times_the_volume_succeed_with_all_nodes_and_with_a_follower_down() {
    let Some((_disks, mut cluster)) = start("wal") else { return };
    overwrite(&cluster, &[0, 1, 2], count(3, 20));
    let down = cluster.follower();
    cluster.kill(down);
    let others = other_nodes(down);
    overwrite(&cluster, &others, count(3, 20));
    cluster.start_node(down);
    wait_writable(&cluster, down);
}

#[test]
fn the_sled_log_stays_within_its_volume_and_recovers_from_a_full_one() {
    let Some((disks, mut cluster)) = start("sled") else { return };
    overwrite(&cluster, &[0, 1, 2], count(1, 20));
    (0..3).for_each(|node| disks.fill(node));
    let (mut client, page) = (cluster.client(cluster.leader()), "x".repeat(1000));
    let mut acknowledged = 0;
    while client.call(&["RPUSH", "list", &page]).is_ok_and(|reply| matches!(reply, Value::Integer(_))) {
        acknowledged += 1;
    }
    (0..3).for_each(|node| disks.free_space(node));
    (0..3).for_each(|node| wait_writable(&cluster, node));
    cluster.kill_all();
    cluster.start_all();
    assert!(cluster.client(0).integer(&["LLEN", "list"]) >= acknowledged);
    assert_eq!(cluster.client(0).integer(&["STRLEN", "page:0"]), PAGE_BYTES as i64);
}

#[test]
fn volumes_that_others_have_filled_reject_writes_and_still_elect_a_leader_that_serves_reads() {
    let Some((disks, mut cluster)) = start("wal") else { return };
    assert_eq!(cluster.client(0).integer(&["INCR", "kept"]), 1);
    let page = "x".repeat(PAGE_BYTES as usize);
    let leader = cluster.leader();
    let mut pages = 0;
    let rejection = wait_for("a rejected write", || {
        (0..3).for_each(|node| disks.fill(node));
        pages += 1;
        error_text(&cluster.client(leader).call(&["SET", &format!("page:{pages}"), &page]).ok()?)
    });
    assert!(rejection.starts_with("MISCONF "), "{rejection:?}");

    let leader = cluster.leader();
    cluster.kill(leader);
    let others = other_nodes(leader);
    for node in &others {
        wait_until(&format!("node {node} serves reads"), || {
            let reply = cluster.client(*node).call(&["GET", "kept"]);
            reply.is_ok_and(|reply| reply == Value::Bulk("1".into()))
        });
    }
    (0..3).for_each(|node| disks.free_space(node));
    others.iter().for_each(|node| wait_writable(&cluster, *node));
}

#[test]
fn a_value_that_the_volume_cannot_hold_is_rejected_and_stops_nothing() {
    let Some((_disks, cluster)) = start("wal") else { return };
    let mut client = cluster.client(cluster.follower());
    let reply =
        client.call(&["SET", "large", &"x".repeat(volume_bytes() as usize * 2 / 3)]).expect("a reply");
    assert_matches!(&reply, Value::Error(text) if text.starts_with(b"MISCONF The request is too large"));
    assert_eq!(client.integer(&["INCR", "small"]), 1);
}

/// Returns whether a reply is the rejection of a full disk. No reply means that the write waited for too long.
fn is_misconf(reply: std::io::Result<Value>) -> bool {
    matches!(reply, Ok(Value::Error(text)) if text.starts_with(b"MISCONF The disk of this node is"))
}

/// Adds pages from number `pages` on, until every node rejects them. Returns the next number.
fn outgrow(cluster: &Cluster, mut pages: u64) -> u64 {
    let page = "x".repeat(PAGE_BYTES as usize);
    until("all nodes reject new data", STARTUP_TIMEOUT * 2, || {
        let mut rejections = 0;
        for node in 0..3 {
            let mut client = cluster.client(node);
            let reply = loop {
                match client.call(&["SET", &format!("page:{pages}"), &page]) {
                    Ok(reply) if reply == ok() => pages += 1,
                    reply => break reply,
                }
            };
            rejections += u32::from(is_misconf(reply));
        }
        (rejections == 3).then_some(pages)
    })
}

/// Runs the binary, and returns its last line of JSON.
fn run_json(cluster: &Cluster, args: &[&str]) -> serde_json::Value {
    let out = run(cluster, &[args, &["--json"]].concat()).success().out;
    serde_json::from_str(out.lines().last().expect("a line")).expect("JSON")
}

/// Restarts all nodes, which do not become ready on full disks.
fn restart_full(cluster: &mut Cluster) {
    cluster.kill_all();
    (0..3).for_each(|node| cluster.spawn(node));
    for node in &cluster.nodes {
        wait_until("a restarted node serves reads", || {
            let reply = Client::connect(node.resp).and_then(|mut client| client.call(&["DBSIZE"]));
            matches!(reply, Ok(Value::Integer(_)))
        });
    }
}

fn deleting_data_ends_a_full_disk(engine: &str) {
    let Some((_disks, cluster)) = start(engine) else { return };
    assert_eq!(cluster.client(0).integer(&["RPUSH", "list", "a", "b", "c", "d"]), 4);
    let pages = outgrow(&cluster, 0);
    // One node may be left behind at any time: a follower whose disk filled up before the others needs a snapshot.
    let (mut turns, mut left_behind) = ((0..3).cycle(), None);
    let mut call_next_node = |commands: &[&[&str]]| loop {
        let node = turns.find(|node| Some(*node) != left_behind).expect("two nodes serve");
        let mut client = cluster.client(node);
        let replies: std::io::Result<Vec<_>> = commands.iter().map(|command| client.call(command)).collect();
        match replies.map(|mut replies| replies.pop().expect("a command")) {
            Ok(reply) if error_text(&reply).is_none() => break reply,
            failure => assert_eq!(left_behind.replace(node), None, "node {node} fails too: {failure:?}"),
        }
    };
    for _ in 0..3 {
        assert_matches!(call_next_node(&[&["LPOP", "list"]]), Value::Bulk(_));
    }
    let replies = call_next_node(&[&["MULTI"], &["EXPIRE", "page:0", "1000"], &["LLEN", "list"], &["EXEC"]]);
    assert_matches!(replies, Value::Array(replies) if replies[0] == Value::Integer(1));
    let deleted = pages * 2 / 3;
    // Checked first, because a `DEL` that is repeated after a lost reply returns 0.
    for page in 0..deleted {
        assert_eq!(call_next_node(&[&["EXISTS", &format!("page:{page}")]]), Value::Integer(1));
    }
    for page in 0..deleted {
        call_next_node(&[&["DEL", &format!("page:{page}")]]);
    }
    (0..3).for_each(|node| wait_writable(&cluster, node));
    for node in 0..3 {
        let mut client = cluster.client(node);
        for page in 0..pages {
            let bytes = if page < deleted { 0 } else { PAGE_BYTES as i64 };
            assert_eq!(client.integer(&["STRLEN", &format!("page:{page}")]), bytes, "page {page}");
        }
    }
}

#[test]
fn deleting_data_ends_a_full_disk_with_the_default_engine() {
    deleting_data_ends_a_full_disk("wal");
}

#[test]
fn deleting_data_ends_a_full_disk_with_sled() {
    deleting_data_ends_a_full_disk("sled");
}

/// No snapshot of the data fits, deletions that free nothing take the space, and all nodes restart.
fn backup_and_flush_work_after_futile_deletions(engine: &str) {
    let Some((_disks, mut cluster)) = start(engine) else { return };
    let end = volume_bytes().to_string();
    cluster.client(0).integer(&["SETRANGE", "large", &end, "x"]);
    let pages = outgrow(&cluster, 0);
    let missing = "k".repeat(PAGE_BYTES as usize / 4);
    let mut clients: Vec<_> = (0..3).map(|node| cluster.client(node)).collect();
    until("deletions are rejected", STARTUP_TIMEOUT * 2, || {
        let delete = |client: &mut Client| (0..8).any(|_| is_misconf(client.call(&["DEL", &missing])));
        clients.iter_mut().map(delete).fold(true, |all, one| all & one).then_some(())
    });
    restart_full(&mut cluster);

    let (file, node) = (cluster.dir().join("saved"), &cluster.nodes[0]);
    let file = file.to_str().expect("a path of the test is text");
    run_json(&cluster, &["backup", file, "--url", &node.admin.to_string()]);
    let keys = run_json(&cluster, &["verify", file])["keys"].as_u64();
    assert!(keys > Some(pages), "{keys:?} keys, and {pages} pages");
    run_json(&cluster, &["export", file, "--from", &node.resp.to_string()]);

    assert_eq!(cluster.client(1).text(&["FLUSHALL"]).as_deref(), Some("OK"));
    (0..3).for_each(|node| wait_writable(&cluster, node));
    overwrite(&cluster, &[0], 1);
}

#[test]
fn backup_and_flush_work_on_a_full_disk_with_the_default_engine() {
    backup_and_flush_work_after_futile_deletions("wal");
}

#[test]
fn backup_and_flush_work_on_a_full_disk_with_sled() {
    backup_and_flush_work_after_futile_deletions("sled");
}

/// The application keeps sending commands that free nothing, until they are rejected.
#[test]
fn an_application_cannot_use_up_the_remedies_for_a_full_disk() {
    let Some((_disks, cluster)) = start("wal") else { return };
    let mut client = cluster.client(0);
    client.integer(&["SETRANGE", "large", &volume_bytes().to_string(), "x"]);
    let session = "s".repeat(PAGE_BYTES as usize / 4);
    // Smaller requests take what the larger ones have left.
    let sessions = [&session[..], &session[..8000]];
    sessions.iter().for_each(|key| assert_eq!(client.call(&["SET", key, "1"]).expect("a reply"), ok()));
    outgrow(&cluster, 0);
    for key in sessions {
        until("the application's commands are rejected", STARTUP_TIMEOUT * 2, || {
            let is_rejected = |_| is_misconf(client.call(&["EXPIRE", key, "86400"]));
            (0..8).any(is_rejected).then_some(())
        });
    }
    assert!(is_misconf(client.call(&["CONFIG", "SET", "notify-keyspace-events", &"E".repeat(20_000)])));
    assert_eq!(client.integer(&["DEL", "page:0"]), 1);
    let limit = ["CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", "4mb"];
    assert_eq!(client.call(&limit).expect("a reply"), ok());
    (0..3).for_each(|node| wait_writable(&cluster, node));
}
