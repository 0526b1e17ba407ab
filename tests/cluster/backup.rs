//! Backup and restore: a backup has every acknowledged write, and a restored cluster has none of the old one's runtime
//! state.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use quorate_resp::Value;
use quorate_testkit::{Client, Cluster, Outcome};
use serde_json::Value as Json;
use tempfile::TempDir;

use crate::{
    config_get, path_text, prepare_cluster, run, run_restore, start_cluster, wait_for, wait_until_info,
};

const PASSWORD: &str = "a-password-of-the-backup";
/// The stride of the bytes that are corrupted in turn.
const CORRUPTION_STRIDE: usize = 397;

/// Restores a node's data directory from a backup.
fn restore(cluster: &Cluster, i: usize, file: &Path, more: &[&str]) -> Outcome {
    run_restore(cluster, i, &[&[path_text(file), "--json"], more].concat())
}

/// The commands that fill the old cluster.
const DATA: &[&[&str]] = &[
    &["SET", "string", "a value"],
    &["HSET", "hash", "field", "1", "other", "2"],
    &["RPUSH", "list", "a", "b", "c"],
    &["SADD", "set", "x", "y"],
    &["ZADD", "zset", "1", "one", "2.5", "more"],
    &["XADD", "stream", "5-1", "f", "v"],
    &["XGROUP", "CREATE", "stream", "group", "0"],
    &["PFADD", "hll", "a", "b"],
    &["SET", "in an hour", "still here", "EX", "3600"],
    &["SET", "soon gone", "x", "PX", "1"],
    &["EVAL", "redis.call('SET', 'by script', 'yes') return 1", "0"],
    &[
        "FUNCTION",
        "LOAD",
        "#!lua name=lib\nredis.register_function('twice', function(k, a) return a[1] * 2 end)",
    ],
    &["CONFIG", "SET", "maxmemory", "500mb"],
    &["ACL", "SETUSER", "ann", "on", ">ann's", "~ann:*", "+@all"],
    &["CONFIG", "SET", "requirepass", PASSWORD],
];

fn fill(client: &mut Client) {
    for args in DATA {
        let reply = client.call(args).expect("an undisturbed node");
        assert!(!matches!(reply, Value::Error(_)), "{args:?}: {reply:?}");
    }
    for i in 0..500 {
        let (key, value) = (format!("large:{i}"), "v".repeat(i * 7));
        assert_eq!(client.text(&["SET", &key, &value]).as_deref(), Some("OK"));
    }
}

/// Checks what the clients of a restored node must see.
fn check(client: &mut Client) {
    assert_eq!(client.text(&["GET", "string"]).as_deref(), Some("a value"));
    assert_eq!(client.text(&["HGET", "hash", "other"]).as_deref(), Some("2"));
    assert_eq!(client.text(&["LINDEX", "list", "-1"]).as_deref(), Some("c"));
    assert_eq!(client.integer(&["SCARD", "set"]), 2);
    assert_eq!(client.text(&["ZSCORE", "zset", "more"]).as_deref(), Some("2.5"));
    assert_eq!(client.integer(&["XLEN", "stream"]), 1);
    assert_eq!(client.integer(&["PFCOUNT", "hll"]), 2);
    assert_eq!(client.text(&["GET", "in an hour"]).as_deref(), Some("still here"));
    let left = client.integer(&["TTL", "in an hour"]);
    assert!((1..=3600).contains(&left), "{left} s are left");
    assert_eq!(client.text(&["GET", "soon gone"]), None);
    assert_eq!(client.text(&["GET", "by script"]).as_deref(), Some("yes"));
    assert_eq!(client.integer(&["FCALL", "twice", "0", "21"]), 42);
    for i in (0..500).step_by(61) {
        assert_eq!(client.text(&["GET", &format!("large:{i}")]), Some("v".repeat(i * 7)), "key {i}");
    }
    // 500 large keys and nine others. The blocked client left nothing.
    assert_eq!(client.integer(&["DBSIZE"]), 509);
}

fn logged_in(cluster: &Cluster, i: usize) -> Client {
    let mut client = cluster.client(i);
    assert_eq!(client.text(&["AUTH", PASSWORD]).as_deref(), Some("OK"));
    client
}

/// Takes a backup of a follower in a running cluster, right after a write on another node.
fn backed_up(dir: &Path) -> PathBuf {
    let mut old = start_cluster(3, &[]);
    fill(&mut old.client(0));
    // A blocked client belongs to the old cluster, so the new one must not serve it.
    let mut blocked = logged_in(&old, 1);
    blocked.send(&[&["BLPOP", "queue", "0"]]).expect("sent");
    wait_until_info(&mut logged_in(&old, 1), "blocked_clients:1");
    let file = dir.join("backup");
    let follower = old.follower();
    let url = format!("http://{}", old.nodes[follower].admin);
    let report = run(&old, &["backup", path_text(&file), "--url", &url, "--json"]).success().json();
    let meta = std::fs::metadata(&file).expect("the backup");
    assert_eq!(report["bytes"].as_u64(), Some(meta.len()));
    assert_eq!(meta.permissions().mode() & 0o777, 0o600, "it holds hashes of passwords");
    run(&old, &["backup", path_text(&file), "--url", &url]).expect_error(2, "already exists");
    let verified = run(&old, &["verify", path_text(&file), "--json"]).success().json();
    assert_eq!((&verified["index"], &verified["users"]), (&report["index"], &Json::from(2)));
    assert!(verified["keys"].as_u64() >= Some(509), "{verified}");
    old.kill_all();
    file
}

#[test]
fn a_backup_becomes_a_new_cluster_with_the_same_data() {
    let dir = TempDir::with_prefix("quorate-backup").expect("a directory");
    let file = backed_up(dir.path());

    let mut new = prepare_cluster(3, &[]);
    let first = restore(&new, 0, &file, &[]).success().json();
    let id = first["cluster"].as_str().expect("the new cluster's id").to_owned();
    // Restoring twice, or with different options than the other nodes, is rejected.
    restore(&new, 0, &file, &["--cluster", &id]).expect_error(3, "is not empty");
    restore(&new, 1, &file, &["--cluster", &id, "--without-users"]).expect_error(3, "");
    // The third node starts empty and catches up from the others.
    restore(&new, 1, &file, &["--cluster", &id]).success().json();
    new.start_all();
    for i in 0..3 {
        check(&mut logged_in(&new, i));
    }
    for i in 0..3 {
        let mut client = new.client(i);
        assert_eq!(client.text(&["AUTH", "ann", "ann's"]).as_deref(), Some("OK"));
        assert_eq!(client.text(&["SET", &format!("ann:{i}"), "x"]).as_deref(), Some("OK"));
    }
    let mut client = logged_in(&new, 2);
    assert_eq!(client.integer(&["LPUSH", "queue", "x"]), 1);
    assert_eq!(client.text(&["LPOP", "queue"]).as_deref(), Some("x"), "no client is blocked");
    assert_eq!(config_get(&mut client, "maxmemory"), "524288000");

    let status = wait_for("three voters, with their addresses", || {
        let status = new.nodes[0].get("/v1/cluster").ok()?;
        let nodes = status["nodes"].as_object()?;
        let voters = nodes.values().filter(|node| node["voter"] == true).count();
        let has_addresses =
            nodes.values().all(|node| node["addresses"]["resp"].as_str().is_some_and(|at| !at.is_empty()));
        (voters == 3 && nodes.len() == 3 && has_addresses).then_some(status)
    });
    assert_eq!(status["cluster"].as_str(), Some(&id[..]));
    let ids: BTreeSet<_> = status["nodes"].as_object().expect("nodes").keys().map(String::as_str).collect();
    assert_eq!(ids, BTreeSet::from(["1", "2", "1003"]));

    // The restored cluster survives a restart.
    new.kill_all();
    new.start_all();
    assert_eq!(logged_in(&new, 1).integer(&["EXISTS", "ann:0", "ann:1", "ann:2"]), 3);
    let mut client = logged_in(&new, 0);
    assert_eq!(client.integer(&["DEL", "ann:0", "ann:1", "ann:2"]), 3);
    check(&mut client);
}

#[test]
fn corrupt_backups_are_rejected_and_users_and_settings_can_be_omitted() {
    let dir = TempDir::with_prefix("quorate-backup").expect("a directory");
    let file = backed_up(dir.path());

    // A single node, without the old users and settings.
    let mut new = prepare_cluster(1, &[]);
    let whole = std::fs::read(&file).expect("the backup");
    let bad = dir.path().join("bad");
    for at in (0..whole.len()).step_by(CORRUPTION_STRIDE * (whole.len() / (CORRUPTION_STRIDE * 12)).max(1)) {
        let mut bytes = whole.clone();
        bytes[at] ^= 0x10;
        std::fs::write(&bad, bytes).expect("written");
        run(&new, &["verify", path_text(&bad), "--checksums-only"]).expect_error(1, "at byte ");
    }
    for length in [0, 20, whole.len() / 2, whole.len() - 1] {
        std::fs::write(&bad, &whole[..length]).expect("written");
        let why = if length == 0 { "is not a Quorate backup" } else { "at byte " };
        restore(&new, 0, &bad, &[]).expect_error(1, why);
    }
    assert!(!new.nodes[0].data.join("identity").exists(), "what cannot be restored leaves no node");

    restore(&new, 0, &file, &["--without-users", "--without-settings"]).success().json();
    new.start_node(0);
    let mut client = new.client(0);
    check(&mut client);
    assert_eq!(config_get(&mut client, "maxmemory"), "0");
    assert!(
        matches!(client.call(&["AUTH", "ann", "ann's"]), Ok(Value::Error(_))),
        "a user of the old cluster"
    );
}
