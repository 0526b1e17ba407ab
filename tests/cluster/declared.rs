//! The cluster follows the files that declare its password, users and settings.

use std::path::PathBuf;

use quorate_resp::Value;
use quorate_testkit::{Client, Cluster, wait_until};

use crate::{call_ok, config_get, prepare_cluster, sample, start_cluster, wait_exit, wait_for};

const PASSWORD: &str = "default-password-file";
const USERS: &str = "users-file";
const SETTINGS: &str = "cluster-settings-file";

fn path(cluster: &Cluster, node: usize, setting: &str) -> PathBuf {
    cluster.dir().join(format!("{setting}-{node}"))
}

/// Replaces a node's file atomically, as the kubelet does.
fn write(cluster: &Cluster, node: usize, setting: &str, text: &str) {
    let new = cluster.dir().join("new");
    std::fs::write(&new, text).expect("written");
    std::fs::rename(new, path(cluster, node, setting)).expect("renamed");
}

/// Gives a node a file, from its next start on.
fn declare(cluster: &mut Cluster, node: usize, setting: &str, text: &str) {
    write(cluster, node, setting, text);
    let file = path(cluster, node, setting).display().to_string();
    cluster.add_args(node, &[&format!("--{setting}"), &file]);
}

fn login(cluster: &Cluster, node: usize, user: &str, password: &str) -> Option<Client> {
    let mut client = cluster.client(node);
    matches!(client.call(&["AUTH", user, password]), Ok(Value::Simple(_))).then_some(client)
}

fn wait_in_sync(cluster: &Cluster, node: usize, setting: &str, is_in_sync: bool) {
    let series = format!("quorate_declared_file_in_sync{{setting=\"{setting}\"}}");
    wait_until(&series, || sample(cluster, node, &series) == Some(f64::from(u8::from(is_in_sync))));
}

fn log(cluster: &Cluster, node: usize) -> String {
    std::fs::read_to_string(cluster.dir().join(format!("node-{}.log", node + 1))).expect("a log")
}

#[test]
fn a_new_cluster_is_never_open_and_follows_its_files() {
    let mut cluster = prepare_cluster(3, &[]);
    for node in 0..3 {
        declare(&mut cluster, node, PASSWORD, "first-secret");
        declare(&mut cluster, node, USERS, "user app on >app-secret ~app:* +@all\n");
        declare(&mut cluster, node, SETTINGS, "maxmemory 100mb\ntimeout \"600\"\n");
        cluster.spawn(node);
    }
    for node in 0..3 {
        wait_until("the node requires the password", || {
            let Ok(reply) = cluster.client(node).call(&["GET", "key"]) else { return false };
            let Value::Error(text) = reply else { panic!("node {node} served {reply:?} without a password") };
            text.starts_with(b"NOAUTH")
        });
    }
    cluster.wait_ready();
    let mut admin = wait_for("a login", || login(&cluster, 0, "default", "first-secret"));
    wait_in_sync(&cluster, 0, SETTINGS, true);
    wait_in_sync(&cluster, 0, USERS, true);
    assert_eq!(config_get(&mut admin, "maxmemory"), (100 << 20).to_string());
    assert!(login(&cluster, 0, "app", "app-secret").is_some());

    call_ok(&mut admin, &["CONFIG", "SET", "timeout", "700", "slowlog-max-len", "7"]);
    wait_until("a declared setting is restored", || config_get(&mut admin, "timeout") == "600");

    for node in 0..3 {
        write(&cluster, node, PASSWORD, "second-secret\nfirst-secret\n");
        write(&cluster, node, USERS, "user other on >other-secret ~* +@read\n");
        write(&cluster, node, SETTINGS, "timeout 600\n");
    }
    for node in 0..3 {
        wait_until("the new password works", || login(&cluster, node, "default", "second-secret").is_some());
        wait_until("the new user exists", || login(&cluster, node, "other", "other-secret").is_some());
        assert!(login(&cluster, node, "default", "first-secret").is_some());
        assert!(login(&cluster, node, "app", "app-secret").is_none());
    }
    wait_until("a removed setting is reset", || config_get(&mut admin, "maxmemory") == "0");
    assert_eq!(config_get(&mut admin, "slowlog-max-len"), "7", "an undeclared setting is left alone");
    assert!((0..3).all(|node| !log(&cluster, node).contains("-secret")));
}

#[test]
fn files_that_change_at_different_moments_take_effect_once() {
    let mut cluster = prepare_cluster(3, &[]);
    for node in 0..3 {
        declare(&mut cluster, node, PASSWORD, "old");
        declare(&mut cluster, node, SETTINGS, "timeout 600");
    }
    cluster.start_all();
    let accepts = |cluster: &Cluster, node| {
        ["old", "new"].map(|password| login(cluster, node, "default", password).is_some())
    };

    let leader = cluster.leader();
    let [second, last] = [(leader + 1) % 3, (leader + 2) % 3];
    write(&cluster, leader, PASSWORD, "new");
    wait_in_sync(&cluster, leader, PASSWORD, false);
    // A node checks all its files in each round, so this proves that the leader has checked its new password.
    (0..3).for_each(|node| write(&cluster, node, SETTINGS, "timeout 601"));
    let mut admin = login(&cluster, leader, "default", "old").expect("the old password still works");
    wait_until("the settings are applied", || config_get(&mut admin, "timeout") == "601");
    assert_eq!(accepts(&cluster, leader), [true, false], "one file is not a majority, even on the leader");

    write(&cluster, second, PASSWORD, "new");
    wait_until("two files are a majority", || accepts(&cluster, last) == [false, true]);

    // The node with the stale file restarts, and does not bring the old password back.
    cluster.kill(last);
    cluster.start_node(last);
    cluster.stop(leader);
    cluster.start_node(leader);
    write(&cluster, second, PASSWORD, "");
    cluster.wait_logged(second, "the file holds no password");
    wait_in_sync(&cluster, second, PASSWORD, false);
    assert!((0..3).all(|node| accepts(&cluster, node) == [false, true]));
    let since_restart = log(&cluster, last).rsplit("recovering the data").next().map(str::to_owned);
    assert!(!since_restart.expect("a log").contains("default-password-file: applied"));
}

#[test]
fn settings_and_users_are_applied_before_a_new_cluster_serves() {
    let mut cluster = prepare_cluster(1, &[]);
    declare(&mut cluster, 0, USERS, "user app on >app-secret ~* +@all");
    declare(&mut cluster, 0, SETTINGS, "timeout 600");
    cluster.start_all();
    let mut client = login(&cluster, 0, "app", "app-secret").expect("the user exists");
    assert_eq!(config_get(&mut client, "timeout"), "600");
}

#[test]
fn a_rolling_restart_introduces_a_password_file() {
    let mut cluster = start_cluster(3, &[]);
    cluster.stop(2);
    declare(&mut cluster, 2, PASSWORD, "secret");
    cluster.start_node(2);
    wait_until("the other nodes require the password", || login(&cluster, 0, "default", "wrong").is_none());
    assert!(login(&cluster, 0, "default", "secret").is_some());
}

#[test]
fn a_node_with_data_starts_despite_invalid_files() {
    let files = [
        (SETTINGS, "timeout 600", "timeout soon"),
        (USERS, "user app on >a +@all", "usr"),
        (PASSWORD, "old", ""),
    ];
    let mut cluster = prepare_cluster(1, &[]);
    for (setting, valid, _) in files {
        declare(&mut cluster, 0, setting, valid);
    }
    cluster.start_all();
    cluster.kill(0);
    for (setting, _, invalid) in files {
        write(&cluster, 0, setting, invalid);
    }
    cluster.start_all();
    let mut admin = wait_for("a login", || login(&cluster, 0, "default", "old"));
    assert_eq!(config_get(&mut admin, "timeout"), "600");
    assert!(login(&cluster, 0, "app", "a").is_some());
    for (setting, valid, _) in files {
        wait_in_sync(&cluster, 0, setting, false);
        assert!(log(&cluster, 0).contains(&format!("{setting}-0: ")));
        write(&cluster, 0, setting, valid);
        wait_in_sync(&cluster, 0, setting, true);
    }
}

#[test]
fn the_alternate_password_is_accepted_while_its_file_exists() {
    const ALTERNATE: &str = "alternate-password-file";
    let mut cluster = prepare_cluster(1, &[]);
    declare(&mut cluster, 0, PASSWORD, "#first");
    declare(&mut cluster, 0, ALTERNATE, "#second");
    cluster.start_all();
    let accepted = || ["#first", "#second"].map(|password| login(&cluster, 0, "default", password).is_some());
    wait_until("both passwords work", || accepted() == [true, true]);
    std::fs::remove_file(path(&cluster, 0, ALTERNATE)).expect("removed");
    wait_until("only the first password works", || accepted() == [true, false]);
}

#[test]
fn an_invalid_file_prevents_the_start() {
    let mut cluster = prepare_cluster(1, &[]);
    declare(&mut cluster, 0, USERS, "user app on\nuser other on forgotten-prefix\n");
    cluster.spawn(0);
    assert_eq!(wait_exit(&mut cluster, 0), Some(2));
    let log = log(&cluster, 0);
    assert!(log.contains("users-file-0: line 2: invalid rule 2") && !log.contains("forgotten"), "{log}");
}
