//! Archives with several histories: after a rollback of all nodes, a restore or a recovery.

use std::fs;
use std::path::Path;

use quorate_testkit::{Cluster, Outcome, wait_until};
use serde_json::{Value, json};

use crate::archiver::{archive_dir, finding, start_archiving, wait_archived};
use crate::{call_ok, copy_dir, get, run, run_restore, sample};

#[track_caller]
fn succeed(cluster: &Cluster, args: &[&str]) -> String {
    run(cluster, args).success().printed()
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

/// Replaces the data of the only node, and returns the output of the restore.
fn restore(cluster: &mut Cluster, source: &str, flags: &[&str]) -> Outcome {
    cluster.kill_all();
    cluster.lose_disk(0);
    run_restore(cluster, 0, &[&[source], flags].concat())
}

fn restore_and_start(cluster: &mut Cluster, source: &str, flags: &[&str]) {
    restore(cluster, source, flags).success();
    cluster.start_all();
}

/// Writes, waits for the archive, and returns its status.
fn write(cluster: &Cluster, value: &str, times: usize) -> Value {
    let mut client = cluster.client(0);
    (0..times).for_each(|_| call_ok(&mut client, &["SET", "key", value]));
    // The node's report may lag behind a reply, but not behind the reply to a later write.
    client.integer(&["INCR", "writes"]);
    wait_archived(cluster, 0)
}

fn id(status: &Value) -> String {
    status["cluster"].as_str().expect("an id").to_owned()
}

/// Returns the position of the last write of a value, as `quorate history` lists it.
fn position(cluster: &Cluster, value: &str) -> String {
    let listed = succeed(cluster, &["history", "key", "--json", "--archive", &text(&archive_dir(cluster))]);
    let mut writes = listed.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let write = writes.rfind(|write| write["command"][2] == value).expect(&listed);
    write["position"].as_str().expect("a position").to_owned()
}

/// Returns a cluster that has lost the value "lost" in a rollback, and the id under which the archive has it.
fn rolled_back(new_writes_in_outage: usize) -> (Cluster, String) {
    let mut cluster = start_archiving(1, &["--archive-snapshot-interval", "1s"]);
    let (data, image) = (cluster.nodes[0].data.clone(), cluster.dir().join("image"));
    write(&cluster, "old", 1);
    cluster.stop(0);
    copy_dir(&data, &image);
    cluster.start_node(0);
    let lost = id(&write(&cluster, "lost", 30));
    cluster.kill(0);
    cluster.lose_disk(0);
    copy_dir(&image, &data);

    let (archive, away) = (archive_dir(&cluster), cluster.dir().join("unmounted"));
    fs::rename(&archive, &away).expect("an outage");
    cluster.start_node(0);
    let mut client = cluster.client(0);
    (0..new_writes_in_outage).for_each(|_| call_ok(&mut client, &["SET", "key", "new"]));
    fs::rename(&away, &archive).expect("its end");
    assert_eq!(finding(&cluster, 0, "archive-ahead")["severity"], "critical");
    (cluster, lost)
}

#[test]
fn the_writes_that_a_rollback_has_lost_stay_restorable_while_backups_continue() {
    let (mut cluster, lost) = rolled_back(0);
    let (archive, url) = (text(&archive_dir(&cluster)), cluster.nodes[0].admin.to_string());
    let status = write(&cluster, "new", 1);
    assert!(
        status["archived"]["index"].as_u64() < status["rolled_back"][0]["last"]["index"].as_u64(),
        "{status}"
    );
    assert_eq!((&status["gaps"], sample(&cluster, 0, "quorate_archive_ahead")), (&json!([]), Some(1.0)));
    assert_eq!(sample(&cluster, 0, "quorate_archive_failing"), Some(0.0), "uploads continue");

    let verified = succeed(&cluster, &["verify", &archive]);
    assert!(
        [&lost, &id(&status)].iter().all(|id| verified.contains(&format!("{id}: archived"))),
        "{verified}"
    );
    assert!(position(&cluster, "lost").ends_with(&lost));
    call_ok(&mut cluster.client(0), &["FLUSHALL"]);
    succeed(&cluster, &["undo", "--yes", "--archive", &archive, "--url", &url]);
    assert_eq!(get(&cluster, 0, "key").as_deref(), Some("new"));

    cluster.kill(0);
    cluster.start_node(0);
    assert!(finding(&cluster, 0, "archive-ahead").to_string().contains(&format!("--cluster {lost}")));
    assert_eq!(restore(&mut cluster, &archive, &[]).code, 2, "neither branch is the latest");
    restore_and_start(&mut cluster, &archive, &["--cluster", &lost]);
    assert_eq!(get(&cluster, 0, "key").as_deref(), Some("lost"));
    assert_eq!(write(&cluster, "restored", 1)["rolled_back"], json!([]));
    succeed(&cluster, &["verify", &archive]);
}

#[test]
fn a_rollback_is_found_after_the_log_has_passed_the_archive_and_reported_until_the_branch_is_moved() {
    let (mut cluster, lost) = rolled_back(60);
    let archive = archive_dir(&cluster);
    let branch = id(&write(&cluster, "new", 1));
    fs::rename(archive.join(&lost), cluster.dir().join("moved")).expect("the operator decides");
    wait_until("the finding ends", || sample(&cluster, 0, "quorate_archive_ahead") == Some(0.0));

    cluster.kill(0);
    cluster.start_node(0);
    assert_eq!(id(&write(&cluster, "newer", 1)), branch);
    restore_and_start(&mut cluster, &text(&archive), &[]);
    assert_eq!(get(&cluster, 0, "key").as_deref(), Some("newer"));
}

#[test]
fn every_cluster_that_has_a_moment_or_a_position_is_named() {
    let mut cluster = start_archiving(1, &[]);
    let archive = text(&archive_dir(&cluster));
    let early = format!("entry:{}", write(&cluster, "early", 1)["archived"]["index"]);
    write(&cluster, "parent", 10);
    let parent = id(&write(&cluster, "mistake", 1));
    restore_and_start(&mut cluster, &archive, &["--to", &early]);
    let child = write(&cluster, "child", 40);

    let listed = position(&cluster, "mistake");
    let bare = listed.strip_suffix(&format!("@{parent}")).expect(&listed).to_owned();
    assert!(!position(&cluster, "child").contains('@') && !position(&cluster, "early").contains('@'));
    let ambiguous = restore(&mut cluster, &archive, &["--to", &format!("before:{bare}")]);
    ambiguous.expect(0, &format!("select it with --cluster {parent}"));
    restore_and_start(&mut cluster, &archive, &["--to", &format!("before:{listed}")]);
    assert_eq!(get(&cluster, 0, "key").as_deref(), Some("parent"));
    write(&cluster, "sibling", 1);

    // The child is now outside the lineage.
    let time_ms = child["archived"]["time_ms"].as_u64().expect("a time");
    let moment = format!("@{}.{:03}", time_ms / 1000, time_ms % 1000);
    restore(&mut cluster, &archive, &["--to", &moment]).expect(1, &format!("--cluster {}", id(&child)));
    for args in [&["verify", &archive][..], &["history", "key", "--archive", &archive]] {
        assert!(succeed(&cluster, args).contains(&id(&child)), "{args:?}");
    }
}

#[test]
fn a_recovered_cluster_succeeds_its_parent_in_the_archive() {
    let mut cluster = start_archiving(1, &[]);
    let (archive, file) = (text(&archive_dir(&cluster)), text(&cluster.dir().join("recovered")));
    for flags in [&["--stage"][..], &[]] {
        let parent = id(&write(&cluster, "before", 1));
        cluster.kill(0);
        succeed(&cluster, &["recover", &text(&cluster.nodes[0].data), &file, "--force"]);
        restore_and_start(&mut cluster, &file, flags);
        let child = id(&write(&cluster, "after", 1));
        let verified = succeed(&cluster, &["verify", &archive, "--since", "1 day ago"]);
        assert!([parent, child].iter().all(|id| verified.contains(&format!("{id}: archived"))), "{verified}");
    }
    restore_and_start(&mut cluster, &archive, &[]);
    assert_eq!(get(&cluster, 0, "key").as_deref(), Some("after"));
}
