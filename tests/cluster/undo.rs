//! `quorate undo` on a running cluster, and the commands that read a cluster's files through a load balancer.

use std::sync::atomic::{AtomicBool, Ordering};

use quorate_resp::Value;
use quorate_testkit::{Client, Cluster, Outcome, wait_until};
use serde_json::{Value as Json, json};
use tempfile::TempDir;

use crate::network::load_balancer;
use crate::{call_line, call_ok, count, path_text, start_cluster};

/// With these flags, a node purges its log soon after a snapshot.
const SHORT_LOG: [&str; 4] = ["--segment-bytes", "1mb", "--log-kept-bytes-max", "1mb"];

fn run(cluster: &Cluster, url: &str, args: &[&str]) -> Outcome {
    Outcome::of(cluster.binary_command().args(args).args(["--url", url]))
}

/// Starts a load balancer in front of the admin ports, and returns its address.
fn balanced_url(cluster: &Cluster) -> String {
    let ports: Vec<_> = cluster.nodes.iter().map(|node| node.admin).collect();
    load_balancer(move || ports.clone()).to_string()
}

fn all_urls(cluster: &Cluster) -> String {
    cluster.nodes.iter().map(|node| node.admin.to_string()).collect::<Vec<_>>().join(",")
}

#[track_caller]
fn undo(cluster: &Cluster, url: &str, args: &[&str]) -> Json {
    run(cluster, url, &[&["undo", "--json"], args].concat()).success().json()
}

#[track_caller]
fn assert_fails(outcome: &Outcome, text: &str) {
    assert!(outcome.code != 0 && outcome.printed().contains(text), "{outcome:?}");
}

fn fill(client: &mut Client, keys: u64) {
    for first in (0..keys).step_by(1000) {
        let pairs = (first..keys.min(first + 1000)).flat_map(|i| [format!("key:{i}"), "old".to_owned()]);
        let args: Vec<_> = std::iter::once("MSET".to_owned()).chain(pairs).collect();
        assert_eq!(client.call_bytes(&args).expect("a reply").as_str(), Some("OK"));
    }
}

fn log_range(cluster: &Cluster, field: &str) -> u64 {
    cluster.nodes[0].get("/v1/log").expect("the log's range")[field].as_u64().expect("an index")
}

/// Writes 2 MB to database 9, and takes a snapshot on every node.
fn write_and_snapshot(cluster: &Cluster) {
    let (mut client, value) = (cluster.client(0), "x".repeat(100_000));
    call_ok(&mut client, &["SELECT", "9"]);
    (0..20).for_each(|_| call_ok(&mut client, &["SET", "filler", &value]));
    assert_eq!(client.integer(&["DEL", "filler"]), 1);
    cluster.nodes[0].request("POST", "/v1/snapshots", None).expect("snapshots");
}

#[test]
fn a_flush_is_previewed_and_undone_through_a_load_balancer() {
    let cluster = start_cluster(3, &SHORT_LOG);
    let (url, mut client) = (balanced_url(&cluster), cluster.client(0));
    assert_fails(&run(&cluster, &url, &["undo", "--yes"]), "--archive");

    let writes = [
        "SET string old PXAT 4102444800000",
        "HSET hash a 1 b 2",
        "HPEXPIREAT hash 4102444800000 FIELDS 1 a",
        "RPUSH list a b c",
        "SADD set 1 2",
        "ZADD zset 1.5 a",
        "XADD stream 5-1 f v",
        "XGROUP CREATE stream group 0",
        "MSET rewritten old deleted old moved old",
        "MOVE moved 3",
    ];
    for (i, line) in writes.iter().enumerate() {
        assert!(call_line(&mut client, line).as_error().is_none(), "{line}");
        if i == 4 {
            write_and_snapshot(&cluster);
        }
    }
    let contents = |client: &mut Client| {
        let dumps = ["string", "hash", "list", "set", "zset", "stream"].map(|key| format!("DUMP {key}"));
        let reads =
            dumps.iter().map(String::as_str).chain(["PEXPIRETIME string", "HPEXPIRETIME hash FIELDS 1 a"]);
        reads.map(|line| call_line(client, line)).collect::<Vec<_>>()
    };
    let before = contents(&mut client);
    call_ok(&mut cluster.client(1), &["FLUSHALL"]);
    call_ok(&mut client, &["SET", "rewritten", "new"]);
    assert_eq!(client.integer(&["DEL", "deleted"]), 0);
    // Without the flush hold, these snapshots would replace the last one from before the flush.
    (0..3).for_each(|_| write_and_snapshot(&cluster));

    let preview = undo(&cluster, &url, &["--dry-run"]);
    let written = json!([{"db": 0, "key": "deleted"}, {"db": 0, "key": "rewritten"}]);
    assert_eq!((&preview["command"]["name"], &preview["command"]["node"]), (&json!("FLUSHALL"), &json!(2)));
    assert_eq!((&preview["to_restore"], &preview["written_since"]), (&json!(7), &written));
    run(&cluster, &url, &["undo"]).expect(2, "db 0 \"rewritten\"");
    assert_eq!(client.integer(&["DBSIZE"]), 1, "a preview changes nothing");

    assert_eq!(undo(&cluster, &url, &["--yes", "--db", "3"])["restored"], 1);
    let resumed = undo(&cluster, &url, &["--yes"]);
    assert_eq!((&resumed["restored"], &resumed["already_restored"]), (&json!(6), &json!(1)));
    assert_eq!(contents(&mut cluster.client(2)), before);
    assert_eq!(client.text(&["GET", "rewritten"]).as_deref(), Some("new"));
    assert_eq!(client.text(&["GET", "deleted"]), None);

    assert_eq!(undo(&cluster, &url, &["--yes", "--overwrite", "--pattern", "re*"])["restored"], 1);
    assert_eq!(client.text(&["GET", "rewritten"]).as_deref(), Some("old"));
    run(&cluster, &url, &["history", "rewritten"]).expect(0, "RESTORE");
}

#[test]
fn filters_select_the_flush_that_removed_their_keys_and_a_dry_run_lists_all() {
    let cluster = start_cluster(1, &[]);
    let (url, mut client) = (all_urls(&cluster), cluster.client(0));
    for (db, key) in [("0", "order"), ("1", "session"), ("1", "page")] {
        for command in [&["SELECT", db][..], &["SET", key, "old"], &["FLUSHDB"]] {
            call_ok(&mut client, command);
        }
        cluster.nodes[0].request("POST", "/v1/snapshots", None).expect("a snapshot");
    }
    let preview = undo(&cluster, &url, &["--dry-run"]);
    let flushes = preview["flushes"].as_array().expect("a list");
    assert_eq!(flushes.iter().map(|flush| flush["db"].clone()).collect::<Json>(), json!([1, 1, 0]));
    assert_eq!(preview["command"]["position"], flushes[0]["position"]);
    assert!(run(&cluster, &url, &["undo", "--dry-run"]).printed().contains("removed 1 key of database 0"));

    assert_fails(&run(&cluster, &url, &["undo", "--yes", "--db", "2"]), "keys of database 2");
    run(&cluster, &url, &["undo", "--yes", "--pattern", "none"]).expect(0, "nothing to restore");

    for (filter, db, key) in [(["--db", "0"], "0", "order"), (["--pattern", "s*"], "1", "session")] {
        assert_eq!(undo(&cluster, &url, &["--yes", filter[0], filter[1]])["restored"], 1);
        call_ok(&mut client, &["SELECT", db]);
        assert_eq!(client.text(&["GET", key]).as_deref(), Some("old"));
    }
}

#[test]
fn an_undo_under_load_overwrites_no_later_write() {
    let keys = count(10_000, 200_000);
    let cluster = start_cluster(3, &[]);
    fill(&mut cluster.client(0), keys);
    call_ok(&mut cluster.client(0), &["FLUSHALL"]);
    let is_done = AtomicBool::new(false);
    // Each client sets or deletes keys of its own. It returns how many.
    let write = |node: u64| {
        let mut client = cluster.client(node as usize);
        let own = (node..keys).step_by(4).take_while(|_| !is_done.load(Ordering::Relaxed));
        let lines = own.map(|i| if node == 0 { format!("SET key:{i} new") } else { format!("DEL key:{i}") });
        lines.map(|line| assert!(call_line(&mut client, &line).as_error().is_none(), "{line}")).count() as u64
    };
    let (output, written) = std::thread::scope(|scope| {
        let clients = [0, 1].map(|node| scope.spawn(move || write(node)));
        let output = run(&cluster, &all_urls(&cluster), &["undo", "--yes"]);
        is_done.store(true, Ordering::Relaxed);
        (output, clients.map(|client| client.join().expect("no client got an error")))
    });
    output.success();

    let names = (0..keys).map(|i| format!("key:{i}"));
    let values =
        cluster.client(2).call_bytes(&std::iter::once("MGET".to_owned()).chain(names).collect::<Vec<_>>());
    let Ok(Value::Array(values)) = values else { panic!("{values:?}") };
    for (i, value) in (0..keys).zip(&values) {
        let expected = match i % 4 {
            0 if i / 4 < written[0] => Some("new"),
            1 if i / 4 < written[1] => None,
            _ => Some("old"),
        };
        assert_eq!(value.as_str(), expected, "key:{i}, after {written:?} writes");
    }
}

#[test]
fn one_command_or_a_pattern_is_undone_while_a_node_is_down() {
    let mut cluster = start_cluster(3, &[]);
    let (url, mut client) = (all_urls(&cluster), cluster.client(1));
    call_line(&mut client, "MSET user:1 old user:2 old other old");
    call_line(&mut client, "RPUSH list a b c");
    let moment = format!("entry:{}", log_range(&cluster, "last"));
    call_line(&mut client, "LTRIM list 0 0");
    call_line(&mut client, "EVAL redis.call('del','user:1','other')redis.call('set','user:2','bad') 0");
    cluster.kill(0);

    let history = run(&cluster, &url, &["history", "list"]).printed();
    let is_position =
        |word: &&str| word.split_once('.').is_some_and(|(entry, _)| entry.parse::<u64>().is_ok());
    let trim = history
        .lines()
        .find(|line| line.contains("LTRIM"))
        .and_then(|line| line.split(' ').find(is_position));
    let undone = undo(&cluster, &url, &["--yes", "--command", trim.expect(&history)]);
    assert_eq!((&undone["command"]["name"], client.integer(&["LLEN", "list"])), (&json!("LTRIM"), 3));
    assert_fails(&run(&cluster, &url, &["undo", "--yes", "--command", "2.999"]), "2.999");

    let pattern = ["--yes", "--pattern", "user:*", "--at", &moment];
    let values = |client: &mut Client| ["user:1", "user:2", "other"].map(|key| client.text(&["GET", key]));
    assert_eq!(undo(&cluster, &url, &pattern)["written_since"], json!([{"db": 0, "key": "user:2"}]));
    assert_eq!(values(&mut client), [Some("old".into()), Some("bad".into()), None]);
    undo(&cluster, &url, &[&pattern[..], &["--overwrite"]].concat());
    assert_eq!(values(&mut client), [Some("old".into()), Some("old".into()), None]);
}

#[test]
fn the_archive_reaches_back_further_than_the_nodes() {
    let dir = TempDir::with_prefix("quorate-undo").expect("a directory");
    let archive = dir.path().to_str().expect("the path is text");
    let flags = ["--archive", archive, "--archive-interval", "100ms", "--flush-hold", "0s"];
    let cluster = start_cluster(1, &[&SHORT_LOG[..], &flags].concat());
    let (url, mut client) = (all_urls(&cluster), cluster.client(0));
    fill(&mut client, 100);
    call_ok(&mut client, &["FLUSHALL"]);
    let flushed = log_range(&cluster, "last");
    call_ok(&mut client, &["SET", "key:1", "archived"]);
    wait_until("the node has purged the flush", || {
        write_and_snapshot(&cluster);
        log_range(&cluster, "first") > flushed + 1
    });
    call_ok(&mut client, &["SET", "key:2", "recent"]);

    assert_fails(&run(&cluster, &url, &["undo", "--yes"]), "--archive");
    let undone = undo(&cluster, &url, &["--yes", "--archive", archive]);
    assert_eq!((&undone["restored"], client.integer(&["DBSIZE"])), (&json!(98), 100));
}

#[test]
fn every_node_serves_the_backup_of_any_other() {
    let cluster = start_cluster(3, &[]);
    let url = balanced_url(&cluster);
    // The file has several chunks.
    call_ok(&mut cluster.client(0), &["SET", "large", &"x".repeat(3_000_000)]);
    let made = cluster.nodes[0].request("POST", "/v1/backups", None).expect("a backup");
    let download = |node: usize, offset: usize| {
        let id = made["id"].as_str().expect("an id");
        let response =
            ureq::get(format!("http://{}/v1/backups/{id}?offset={offset}", cluster.nodes[node].admin)).call();
        response.expect("the file").body_mut().read_to_vec().expect("the whole file")
    };
    let file = download(0, 0);
    assert_eq!(made["bytes"], file.len());
    assert!(download(1, 0) == file && download(2, 77) == file[77..]);
    let missing = cluster.nodes[1].get("/v1/backups/00-aa").expect_err("no node has it");
    assert!(missing.contains("not-found"), "{missing}");

    let target = cluster.dir().join("backup");
    for _ in 0..3 {
        call_ok(&mut cluster.client(0), &["SET", "small", "x"]);
        run(&cluster, &url, &["backup", path_text(&target), "--force"]).success();
    }
}

#[test]
fn an_undo_names_the_earlier_flush_that_it_leaves() {
    let cluster = start_cluster(1, &[]);
    let (url, mut client) = (all_urls(&cluster), cluster.client(0));
    fill(&mut client, 100);
    call_ok(&mut client, &["FLUSHALL"]);
    cluster.nodes[0].request("POST", "/v1/snapshots", None).expect("a snapshot");
    call_ok(&mut client, &["SET", "heartbeat", "1"]);
    call_ok(&mut client, &["FLUSHALL"]);
    let printed = run(&cluster, &url, &["undo", "--yes"]).printed();
    assert!(printed.contains("restored: 1 key") && printed.contains("which removed 100 keys"), "{printed}");
}
