//! Recovery keeps what the disks hold, within the memory that serving needs.

use std::assert_matches;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use quorate_resp::Value;
use quorate_testkit::{Client, Cluster, Outcome, Running, wait_until};
use serde_json::json;

use crate::archiver::{archive_dir, finding, start_archiving, wait_archived};
use crate::{
    get, other_nodes, path_text, prepare_cluster, reported, run, run_restore, set, snapshot_all,
    start_cluster, start_nodes, wait_for,
};

const WAITS_FOR_ENTRY: &str = "will not vote for a node that lacks it";
const CONTINUES_WITHOUT: &str = "no voter has an intact copy";

/// Modifies the first segment of a stopped node. `change` gets the bytes from the last occurrence of `value` on, and
/// their offset.
fn change_log(cluster: &Cluster, node: usize, value: &str, change: impl FnOnce(&mut [u8], usize)) {
    let segment = cluster.nodes[node].data.join("log/0000000000000001.log");
    let mut bytes = fs::read(&segment).expect("a segment");
    let written = &bytes[..bytes.len().min(256 << 10)];
    let at = written.windows(value.len()).rposition(|window| window == value.as_bytes()).expect("the write");
    change(&mut bytes[at..], at);
    fs::write(&segment, bytes).expect("it is written");
}

fn flip_bit(cluster: &Cluster, node: usize, value: &str) {
    change_log(cluster, node, value, |bytes, _| bytes[0] ^= 1);
}

/// Returns three stopped nodes: the leader and a follower, whose logs end with the write of `value`, and one without
/// it.
fn written_to_two(value: &str) -> (Cluster, [usize; 3]) {
    let mut cluster = start_cluster(3, &[]);
    let leader = cluster.leader();
    let (follower, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    set(&cluster, behind, "before", "v");
    // The leader writes an entry about each voter that goes down. None may follow the last write.
    let last_log = reported(&cluster, leader, "last_log");
    cluster.kill(behind);
    wait_until("the leader reports the voter as down", || reported(&cluster, leader, "applied") > last_log);
    set(&cluster, leader, "last", value);
    cluster.kill(leader);
    cluster.kill(follower);
    (cluster, [leader, follower, behind])
}

#[test]
fn a_corrupt_last_record_does_not_lose_a_write_that_another_disk_holds() {
    let (mut cluster, [leader, follower, behind]) = written_to_two("acknowledged");
    flip_bit(&cluster, follower, "acknowledged");
    cluster.spawn(behind);
    cluster.spawn(follower);
    cluster.wait_logged(follower, WAITS_FOR_ENTRY);
    // The record is overwritten by now, and the node must still know of it.
    cluster.kill(follower);
    cluster.spawn(follower);
    // Both stand for election meanwhile.
    let since = reported_uptime(&cluster, follower);
    wait_until("two election timeouts pass", || reported_uptime(&cluster, follower) > since + 3);
    cluster.start_node(leader);
    assert_eq!(get(&cluster, behind, "last").as_deref(), Some("acknowledged"));
    cluster.wait_logged(follower, "the log has advanced past the corrupt record");
}

fn reported_uptime(cluster: &Cluster, node: usize) -> u64 {
    wait_for("the node reports", || cluster.nodes[node].get("/v1/node").ok()?["uptime_seconds"].as_u64())
}

#[test]
fn a_node_with_a_corrupt_last_record_votes_for_a_node_that_has_it() {
    let (mut cluster, [leader, follower, _]) = written_to_two("acknowledged");
    flip_bit(&cluster, leader, "acknowledged");
    cluster.spawn(leader);
    cluster.start_node(follower);
    assert_eq!(get(&cluster, leader, "last").as_deref(), Some("acknowledged"));
}

#[test]
fn a_record_that_is_corrupt_on_every_disk_is_given_up() {
    let (mut cluster, [leader, follower, behind]) = written_to_two("acknowledged");
    flip_bit(&cluster, leader, "acknowledged");
    flip_bit(&cluster, follower, "acknowledged");
    cluster.start_all();
    assert_eq!(
        (get(&cluster, behind, "before").as_deref(), get(&cluster, behind, "last")),
        (Some("v"), None)
    );
    assert!(cluster.has_logged(leader, CONTINUES_WITHOUT) || cluster.has_logged(follower, CONTINUES_WITHOUT));
}

#[test]
fn a_single_node_starts_with_a_corrupt_last_record() {
    let mut cluster = start_cluster(1, &[]);
    set(&cluster, 0, "before", "v");
    set(&cluster, 0, "last", "acknowledged");
    cluster.kill(0);
    flip_bit(&cluster, 0, "acknowledged");
    cluster.start_node(0);
    cluster.wait_logged(0, "the last commit group of the log is corrupt");
    assert_eq!(get(&cluster, 0, "before").as_deref(), Some("v"));
}

#[test]
fn a_torn_write_does_not_make_a_majority_wait() {
    let value = format!("torn{}", "x".repeat(2000));
    let (mut cluster, [_, follower, behind]) = written_to_two(&value);
    change_log(&cluster, follower, "tornx", |bytes, at| {
        bytes[at.next_multiple_of(512) - at..][..512].fill(0)
    });
    // It never saw this write complete.
    fs::remove_dir_all(cluster.nodes[follower].data.join("ledger")).expect("a ledger");
    cluster.spawn(follower);
    cluster.start_node(behind);
    assert_eq!(get(&cluster, follower, "before").as_deref(), Some("v"));
    assert!(!cluster.has_logged(follower, "corrupt"));
}

pub(crate) fn recover(cluster: &Cluster, node: usize, file: &Path, more: &[&str]) -> Outcome {
    run(cluster, &[&["recover", path_text(&cluster.nodes[node].data), path_text(file)], more].concat())
}

/// A new cluster of one node, restored from `file`.
pub(crate) fn restored(file: &Path) -> Cluster {
    let mut cluster = prepare_cluster(1, &[]);
    run_restore(&cluster, 0, &[path_text(file), "--json"]).success().json();
    cluster.start_node(0);
    cluster
}

fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(files(&path));
        }
        found.insert(path.clone(), fs::read(&path).unwrap_or_default());
    }
    found
}

#[test]
fn a_sole_survivor_is_recovered_with_its_last_write_and_left_unchanged() {
    for engine in ["wal", "sled"] {
        let mut cluster = start_cluster(3, &["--log-engine", engine]);
        let (survivor, file) = (cluster.follower(), cluster.dir().join("backup"));
        set(&cluster, survivor, "in the snapshot", "1");
        snapshot_all(&cluster, survivor);
        recover(&cluster, survivor, &file, &[]).expect_error(3, "stop the node first");

        let mut client = cluster.client(survivor);
        assert_eq!(client.integer(&["EVAL", "return redis.call('INCR', 'last')", "0"]), 1);
        client.call(&["WAITAOF", "1", "0", "0"]).expect("it is on this disk");
        cluster.kill_all();
        let data = &cluster.nodes[survivor].data;
        let before = files(data);
        assert_eq!(recover(&cluster, survivor, &data.join("snapshots/backup"), &[]).code, 2);
        let report = recover(&cluster, survivor, &file, &["--json"]).success().json();
        assert!(before == files(data), "{engine}: the directory is only read");
        assert_eq!((&report["keys"], &report["index"]), (&json!(2), &report["last"]), "{report}");
        assert_eq!(fs::metadata(&file).expect("a backup").permissions().mode() & 0o777, 0o600);
        assert_eq!(recover(&cluster, survivor, &file, &[]).code, 2, "the file exists");
        assert_eq!(get(&restored(&file), 0, "last").as_deref(), Some("1"), "{engine}");
    }
}

#[test]
fn the_last_entry_ranks_acknowledged_writes_above_a_deposed_leaders_longer_log() {
    let mut cluster = start_archiving(3, &["--batches-in-flight-max", "200", "--batch-requests-max", "1"]);
    let deposed = cluster.leader();
    let others = other_nodes(deposed);
    let mut clients: Vec<_> = (0..100).map(|_| cluster.client(deposed)).collect();
    let longer = reported(&cluster, deposed, "last_log") + 50;
    others.iter().for_each(|node| cluster.pause(*node, true));
    // A batch of this size does not wait for the earlier ones.
    let value = "x".repeat(16 << 10);
    for client in &mut clients {
        client.send(&[&["SET", "never acknowledged", &value]]).expect("it is sent");
    }
    wait_until("the leader's log grows", || reported(&cluster, deposed, "last_log") > longer);
    let evidence = finding(&cluster, deposed, "no-quorum")["evidence"].to_string();
    cluster.kill_all();
    start_nodes(&mut cluster, &others);
    let successor = cluster.leader_among(&others);
    set(&cluster, successor, "acknowledged", "v");
    wait_archived(&cluster, successor);
    cluster.kill_all();

    let last_entry = |outcome: Outcome| {
        let report = outcome.success().json();
        ["term", "leader", "index"]
            .map(|part| report["last_entry"][part].as_u64().unwrap_or_else(|| panic!("{report}")))
    };
    let (stale_file, file) = (cluster.dir().join("stale"), cluster.dir().join("current"));
    let stale = last_entry(recover(&cluster, deposed, &stale_file, &["--json"]));
    let current = last_entry(recover(&cluster, successor, &file, &["--json"]));
    let archived = last_entry(run(&cluster, &["verify", path_text(&archive_dir(&cluster)), "--json"]));
    assert!(stale[2] > current[2], "the deposed leader's log is longer: {stale:?}, {current:?}");
    assert!(stale < archived && archived <= current, "{stale:?}, {archived:?}, {current:?}");
    assert_eq!(get(&restored(&stale_file), 0, "acknowledged"), None);
    assert_eq!(get(&restored(&file), 0, "acknowledged").as_deref(), Some("v"));

    let text = format!("term {}, leader {}, index ", stale[0], stale[1]);
    let verified = run(&cluster, &["verify", path_text(&stale_file)]);
    assert!(evidence.contains(&text) && verified.out.contains(&text), "{text}: {evidence}, {verified:?}");
}

#[test]
fn a_log_that_is_corrupt_in_the_middle_is_recovered_up_to_the_damage() {
    let mut cluster = start_cluster(1, &[]);
    for key in ["first", "second", "third", "fourth"] {
        set(&cluster, 0, key, "v");
    }
    cluster.kill(0);
    flip_bit(&cluster, 0, "second");
    let file = cluster.dir().join("backup");
    let failed = recover(&cluster, 0, &file, &[]);
    assert!(failed.code == 1 && !file.exists(), "{failed:?}");
    let report =
        recover(&cluster, 0, &file, &["--json", "--before", &number_after(&failed.err, "--before ")])
            .success()
            .json();
    assert_eq!((&report["keys"], &report["corrupt_end"]), (&json!(1), &json!(true)));
}

#[test]
fn a_write_that_the_memory_ceiling_rejected_is_not_recovered() {
    let mut cluster = start_cluster(1, &["--process-memory-max", "400mb"]);
    set(&cluster, 0, "before", "v");
    snapshot_all(&cluster, 0);
    let reply = cluster.client(0).call(&["SETBIT", "rejected", "4000000000", "1"]).expect("a reply");
    assert_matches!(reply, Value::Error(_));
    cluster.kill(0);
    let report = recover(&cluster, 0, &cluster.dir().join("backup"), &["--json"]).success().json();
    assert_eq!((&report["keys"], &report["index"]), (&json!(1), &report["last"]));
}

fn number_after(text: &str, words: &str) -> String {
    let (_, rest) = text.rsplit_once(words).unwrap_or_else(|| panic!("no {words:?} in {text}"));
    rest.chars().take_while(char::is_ascii_digit).collect()
}

/// Starts a node under a memory limit that it does not know of. An allocation of 512 MiB aborts it.
fn start_limited(cluster: &Cluster, log: &Path) -> Running {
    let (serve, log) = (cluster.command(0), File::options().create(true).append(true).open(log));
    let mut shell = Command::new("sh");
    shell.args(["-c", "ulimit -c 0; ulimit -d 500000; exec \"$@\"", "sh"]).env_clear();
    shell.arg(serve.get_program()).args(serve.get_args());
    Running::start(shell.stdin(Stdio::null()).stderr(log.expect("a log")))
}

fn wait_aborted(mut node: Running) {
    let status = wait_for("the node dies", || node.0.try_wait().expect("our child"));
    assert_eq!(status.code(), None, "it is ended by a signal");
}

#[test]
fn a_crash_loop_names_its_entry_and_the_data_before_it_is_recovered() {
    let cluster = prepare_cluster(1, &["--threads", "1", "--process-memory-max", "8gb"]);
    let log = cluster.dir().join("limited.log");
    let node = start_limited(&cluster, &log);
    wait_for("it serves", || cluster.nodes[0].get("/readyz").ok());
    set(&cluster, 0, "before", "v");
    assert!(cluster.client(0).call(&["SETBIT", "fatal", "4294967295", "1"]).is_err());
    wait_aborted(node);
    for _ in 0..3 {
        wait_aborted(start_limited(&cluster, &log));
    }
    let logged = fs::read_to_string(&log).expect("a log");
    let index = number_after(&logged, "crashed while applying entry ");
    assert!(logged.contains(&format!("FILE --before {index}`")), "{logged}");

    let file = cluster.dir().join("backup");
    let report = recover(&cluster, 0, &file, &["--before", &index, "--json"]).success().json();
    assert_eq!(report["index"].as_u64().map(|last| (last + 1).to_string()), Some(index));
    let new = restored(&file);
    assert_eq!((get(&new, 0, "before").as_deref(), new.client(0).integer(&["DBSIZE"])), (Some("v"), 1));
}

#[test]
fn sigterm_ends_a_node_that_replays_its_log() {
    let mut cluster = start_cluster(1, &[]);
    let mut client = cluster.client(0);
    for _ in 0..4 {
        client
            .call(&["EVAL", "for i = 1, 5000 do redis.call('SET', 'key:' .. i, i) end", "0"])
            .expect("a reply");
    }
    cluster.stop(0);
    for (round, phase) in ["", "recovering the data", "recovering the data"].into_iter().enumerate() {
        let log = cluster.dir().join(format!("start-{round}.log"));
        cluster.spawn_logging_to(0, File::create(&log).expect("a log"));
        let has_begun =
            || fs::read_to_string(&log).is_ok_and(|text| !text.is_empty() && text.contains(phase));
        wait_until("the start has begun", has_begun);
        cluster.stop(0);
    }
    cluster.start_node(0);
    assert_eq!(cluster.client(0).integer(&["DBSIZE"]), 5000);
}

fn restart(cluster: &mut Cluster, node: usize) {
    cluster.stop(node);
    cluster.start_node(node);
}

fn set_mib(client: &mut Client, key: &str) {
    client.call_bytes(&[b"SET", key.as_bytes(), &vec![b'v'; 1 << 20]]).expect("a reply");
}

#[test]
fn a_restart_holds_neither_a_segment_nor_many_entries_in_memory() {
    let mut cluster = start_cluster(1, &["--segment-bytes", "64mb"]);
    let first = cluster.peak_memory_bytes(0) >> 20;
    let mut client = cluster.client(0);
    (0..60).for_each(|_| set_mib(&mut client, "key"));
    restart(&mut cluster, 0);
    let second = cluster.peak_memory_bytes(0) >> 20;
    assert!(second < first + 40, "{first} MiB for the first start, {second} MiB for a restart");
}

#[test]
fn catching_up_by_a_snapshot_does_not_hold_the_data_twice() {
    const DATA_MIB: u64 = 64;
    let mut cluster = start_cluster(3, &["--log-kept-bytes-max", "64kb"]);
    let (leader, node) = (cluster.leader(), cluster.follower());
    let mut client = cluster.client(leader);
    // Create the data with short requests, so that it is not in the log as well.
    for key in 0..DATA_MIB {
        client.integer(&["SETRANGE", &format!("key:{key}"), "1048575", "v"]);
    }
    set(&cluster, node, "applied", "v");
    snapshot_all(&cluster, node);
    restart(&mut cluster, node);
    let (usual, last) = (cluster.peak_memory_bytes(node) >> 20, reported(&cluster, node, "last_log"));
    cluster.stop(node);
    (0..4).for_each(|_| set_mib(&mut client, "page"));
    snapshot_all(&cluster, leader);
    wait_until("the log is purged", || reported(&cluster, leader, "first_log") > last + 2);
    restart(&mut cluster, node);
    cluster.wait_logged(node, "receiving a snapshot");
    let peak = cluster.peak_memory_bytes(node) >> 20;
    assert!(peak < usual + DATA_MIB / 2, "{usual} MiB for a start, {peak} MiB to catch up");
    assert_eq!(cluster.client(node).integer(&["DBSIZE"]), DATA_MIB as i64 + 2);
}

#[test]
fn quarantined_data_is_recovered_in_place() {
    let mut cluster = start_cluster(3, &[]);
    set(&cluster, 2, "in the snapshot", "1");
    snapshot_all(&cluster, 2);
    set(&cluster, 2, "in the log", "2");
    cluster.stop(2);
    let (data, file) = (cluster.nodes[2].data.clone(), cluster.dir().join("recovered"));
    // The next start completes this quarantine.
    let aside = data.join("aside-1");
    fs::create_dir(&aside).expect("it is created");
    fs::write(aside.join("moving"), "for the test").expect("it is written");
    cluster.start_node(2);
    run(&cluster, &["recover", path_text(&aside), path_text(&file)]).success();
    assert!(!aside.join("log").exists());
    let new = restored(&file);
    assert_eq!(get(&new, 0, "in the snapshot").as_deref(), Some("1"));
    assert_eq!(get(&new, 0, "in the log").as_deref(), Some("2"));
}
