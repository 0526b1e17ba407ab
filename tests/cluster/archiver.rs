//! Continuous backup to a directory, and the log holds. Renaming the directory is an outage of the store.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use quorate_archive::{Archive, Options, Segment, Timeline};
use quorate_testkit::{Cluster, wait_until};
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};

use crate::load::{Load, increments};
use crate::{
    call_ok, finding_in, make_leader, other_nodes, path_text, prepare_cluster, reported, run_at, sample,
    wait_exit, wait_for,
};

/// Without a hold, a snapshot purges the whole log.
const NO_LOG_KEPT: [&str; 2] = ["--log-kept-bytes-max", "0"];

pub(crate) fn archive_dir(cluster: &Cluster) -> PathBuf {
    cluster.dir().join("archive")
}

fn prepare_archiving(nodes: u32, interval: &str, more: &[&str]) -> Cluster {
    let mut cluster =
        prepare_cluster(nodes, &[&NO_LOG_KEPT[..], &["--archive-interval", interval], more].concat());
    let dir = archive_dir(&cluster).display().to_string();
    (0..cluster.nodes.len()).for_each(|node| cluster.add_args(node, &["--archive", &dir]));
    cluster
}

pub(crate) fn start_archiving(nodes: u32, more: &[&str]) -> Cluster {
    let mut cluster = prepare_archiving(nodes, "50ms", more);
    cluster.start_all();
    wait_archived(&cluster, 0);
    cluster
}

fn set_store_reachable(cluster: &Cluster, is_reachable: bool) {
    let (here, away) = (archive_dir(cluster), cluster.dir().join("unmounted"));
    let renamed = if is_reachable { fs::rename(away, here) } else { fs::rename(here, away) };
    renamed.expect("the directory can be renamed");
}

fn wait_status(cluster: &Cluster, node: usize, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
    wait_for(what, || cluster.nodes[node].get("/v1/archive").ok().filter(&condition))
}

/// Waits until every entry that a node has applied is restorable, and the archive has a snapshot.
pub(crate) fn wait_archived(cluster: &Cluster, node: usize) -> Value {
    let applied = reported(cluster, node, "applied");
    wait_status(cluster, node, "the archive has caught up", |status| {
        let newest = status["restorable"].as_array().and_then(|ranges| ranges.last());
        let is_current = newest.is_some_and(|range| range["last"]["index"].as_u64() >= Some(applied));
        is_current && status["snapshot"].is_object() && status["error"].is_null()
    })
}

/// Writes an entry of this size through a node, and has that node take a snapshot.
fn write_and_snapshot(cluster: &Cluster, node: usize, bytes: usize) {
    call_ok(&mut cluster.client(node), &["SET", "page", &"x".repeat(bytes)]);
    cluster.nodes[node].request("POST", "/v1/backups", None).expect("a snapshot");
}

pub(crate) fn finding(cluster: &Cluster, node: usize, id: &str) -> Value {
    wait_for(&format!("the doctor finds {id}"), || {
        finding_in(&cluster.nodes[node].get("/v1/doctor").ok()?, id)
    })
}

/// Opens the cluster's archive, with a runtime for its calls.
pub(crate) fn open_archive(cluster: &Cluster) -> (Archive, Runtime) {
    let location = path_text(&archive_dir(cluster)).parse().expect("a directory");
    let archive = Archive::open(&location, &Options::default()).expect("it needs no credentials");
    (archive, Builder::new_current_thread().enable_all().build().expect("a runtime"))
}

/// Reads the only cluster in the archive, and the log of its newest restorable range.
fn read_archive(cluster: &Cluster) -> (Timeline, Vec<Segment>) {
    let (archive, runtime) = open_archive(cluster);
    runtime.block_on(async {
        let catalog = archive.catalog().await.expect("a listing");
        let [timeline] = catalog.timelines() else { panic!("not exactly one cluster") };
        assert!(timeline.missing().is_empty(), "{:?}", timeline.missing());
        let range = *timeline.ranges().last().expect("a restorable range");
        let (mut log, mut segments) =
            (archive.read_log(timeline, range.first.index + 1, range.last.index), Vec::new());
        while let Some(segment) = log.next().await.expect("an intact segment") {
            segments.push(segment);
        }
        (timeline.clone(), segments)
    })
}

fn has_text(segments: &[Segment], text: &str) -> bool {
    let mut entries = segments.iter().flat_map(|segment| &segment.entries);
    entries.any(|entry| entry.data.windows(text.len()).any(|window| window == text.as_bytes()))
}

fn snapshot_files(cluster: &Cluster) -> Vec<PathBuf> {
    let files = fs::read_dir(cluster.nodes[0].data.join("snapshots")).expect("a directory").flatten();
    files.map(|file| file.path()).filter(|path| path.extension().is_some_and(|end| end == "snap")).collect()
}

#[test]
fn the_archive_has_no_gap_after_leaders_are_killed_under_load() {
    let mut cluster = start_archiving(3, &["--archive-snapshot-interval", "1s"]);
    for _ in 0..2 {
        let leader = cluster.leader();
        let others = other_nodes(leader);
        let load = Load::start(increments(&cluster, &others, "counter"));
        load.wait(20);
        write_and_snapshot(&cluster, others[0], 1);
        cluster.kill(leader);
        load.wait_more(20);
        load.stop();
        cluster.start_node(leader);
    }
    let follower = cluster.follower();
    call_ok(&mut cluster.client(follower), &["SET", "key", "the last write"]);
    let status = wait_archived(&cluster, follower);
    assert_eq!((&status["gaps"], &status["restorable"][0]["first"]["index"]), (&json!([]), &json!(0)));
    wait_until("a follower exports the age of the newest entry", || {
        sample(&cluster, follower, "quorate_archive_newest_entry_age_seconds").is_some()
    });
    wait_until("the doctor shows the range", || {
        run_at(&cluster, follower, &["doctor"]).out.contains("Restorable: 2")
    });

    (0..3).for_each(|node| cluster.stop(node));
    let (timeline, segments) = read_archive(&cluster);
    assert_eq!(timeline.ranges().len(), 1);
    assert!(has_text(&segments, "the last write"));
    assert!(segments.iter().any(|segment| !segment.digests.is_empty()));
}

#[test]
fn the_log_outlasts_an_outage_of_the_store_and_a_restart() {
    let mut cluster = start_archiving(1, &[]);
    set_store_reachable(&cluster, false);
    let before = reported(&cluster, 0, "applied");
    (0..3).for_each(|_| write_and_snapshot(&cluster, 0, 1000));
    finding(&cluster, 0, "archive-failing");
    wait_until("the lag grows", || sample(&cluster, 0, "quorate_archive_lag_seconds") > Some(1.5));
    assert!(reported(&cluster, 0, "first_log") <= before + 1);
    assert!(!archive_dir(&cluster).exists(), "a lost mount is not replaced by a new directory");

    cluster.kill(0);
    set_store_reachable(&cluster, true);
    cluster.start_node(0);
    assert_eq!(wait_archived(&cluster, 0)["gaps"], json!([]));
    wait_until("the archived log is purged", || reported(&cluster, 0, "first_log") > before + 1);
}

#[test]
fn a_mount_that_is_missing_after_a_restart_is_not_replaced_by_a_local_directory() {
    let mut cluster = start_archiving(3, &[]);
    wait_until("every node remembers the archive", || {
        cluster.nodes.iter().all(|node| node.data.join("archived").exists())
    });
    cluster.kill_all();
    set_store_reachable(&cluster, false);
    cluster.start_all();
    finding(&cluster, 0, "archive-failing");
    assert!(!archive_dir(&cluster).exists());

    set_store_reachable(&cluster, true);
    assert_eq!(wait_archived(&cluster, 0)["gaps"], json!([]));
}

#[test]
fn a_mount_that_hides_the_directory_in_use_gets_the_entries_that_it_lacks() {
    let mut cluster = prepare_cluster(1, &["--archive-interval", "50ms"]);
    let link = archive_dir(&cluster);
    cluster.add_args(0, &["--archive", &link.display().to_string()]);
    // Replacing a symbolic link is atomic, like a mount.
    let mount = |name: &str| {
        fs::create_dir_all(link.with_file_name(name)).expect("a directory");
        std::os::unix::fs::symlink(name, link.with_file_name("new")).expect("a link");
        fs::rename(link.with_file_name("new"), &link).expect("it replaces the link");
    };
    mount("share");
    cluster.start_all();
    wait_archived(&cluster, 0);
    cluster.kill(0);
    mount("local");
    cluster.start_node(0);
    call_ok(&mut cluster.client(0), &["SET", "key", "without the share"]);
    wait_archived(&cluster, 0);

    mount("share");
    cluster.wait_logged(0, "has disappeared from the archive");
    call_ok(&mut cluster.client(0), &["SET", "key", "with the share"]);
    wait_archived(&cluster, 0);
    cluster.stop(0);
    let (timeline, segments) = read_archive(&cluster);
    assert_eq!(timeline.ranges().len(), 1);
    assert!(has_text(&segments, "without the share") && has_text(&segments, "with the share"));
}

#[test]
fn entries_that_were_purged_during_an_outage_become_a_recorded_gap() {
    let cluster = start_archiving(1, &["--log-hold-bytes-max", "16kb"]);
    set_store_reachable(&cluster, false);
    let before = reported(&cluster, 0, "applied");
    (0..5).for_each(|_| write_and_snapshot(&cluster, 0, 20_000));
    wait_until("the hold has given way", || reported(&cluster, 0, "first_log") > before + 3);
    call_ok(&mut cluster.client(0), &["SET", "key", "after the gap"]);

    set_store_reachable(&cluster, true);
    let status = wait_archived(&cluster, 0);
    assert_eq!(status["gaps"][0]["last"], status["restorable"][1]["first"]["index"], "{status}");
    assert_eq!(finding(&cluster, 0, "archive-gap")["severity"], "warning");
    assert_eq!(sample(&cluster, 0, "quorate_archive_gaps"), Some(1.0));
    let (timeline, _) = read_archive(&cluster);
    assert_eq!((timeline.gaps().len(), timeline.ranges().len()), (1, 2));
}

#[test]
fn a_follower_uploads_the_entries_that_a_new_leader_lacks() {
    let mut cluster = prepare_archiving(3, "50ms", &[]);
    cluster.add_args(2, &["--log-hold-bytes-max", "0"]);
    cluster.start_all();
    wait_archived(&cluster, 0);
    wait_until("all nodes know the archive", || {
        (0..3).all(|node| sample(&cluster, node, "quorate_archive_index").is_some())
    });

    set_store_reachable(&cluster, false);
    call_ok(&mut cluster.client(2), &["SET", "key", "during the outage"]);
    let written = reported(&cluster, 2, "applied");
    write_and_snapshot(&cluster, 2, 1);
    wait_until("node 3 has purged the write", || reported(&cluster, 2, "first_log") > written);
    make_leader(&cluster, 2);
    set_store_reachable(&cluster, true);
    let status = wait_archived(&cluster, 2);
    assert_eq!(status["gaps"], json!([]), "{status}");
    assert!(has_text(&read_archive(&cluster).1, "during the outage"));
}

#[test]
fn a_corrupt_snapshot_is_replaced_instead_of_archived() {
    let mut cluster = prepare_cluster(1, &[]);
    // The store is unreachable until its parent directory exists.
    let mount = cluster.dir().join("mount");
    cluster.add_args(0, &["--archive", &mount.join("archive").display().to_string()]);
    cluster.start_all();
    call_ok(&mut cluster.client(0), &["SET", "page", &"x".repeat(100_000)]);
    let corrupt =
        cluster.nodes[0].request("POST", "/v1/backups", None).expect("a snapshot")["index"].as_u64();
    for path in snapshot_files(&cluster) {
        let file = fs::OpenOptions::new().write(true).open(path).expect("a snapshot file");
        let middle = file.metadata().expect("its length").len() / 2;
        file.write_all_at(b"corrupt", middle).expect("a write");
    }
    fs::create_dir(mount).expect("a directory");
    let status = wait_archived(&cluster, 0);
    assert!(status["snapshot"]["index"].as_u64() > corrupt, "{status}");
}

#[test]
fn retention_moves_the_start_of_the_range() {
    let cluster = start_archiving(1, &["--archive-snapshot-interval", "1s", "--archive-retention", "1s"]);
    let (mut client, first) = (cluster.client(0), reported(&cluster, 0, "applied"));
    let status = wait_for("the first entries have expired", || {
        call_ok(&mut client, &["SET", "key", "value"]);
        let status = cluster.nodes[0].get("/v1/archive").ok()?;
        (status["restorable"][0]["first"]["index"].as_u64() > Some(first)).then_some(status)
    });
    assert_eq!(status["gaps"], json!([]));
    assert_eq!(status["restorable"].as_array().map(Vec::len), Some(1), "{status}");
}

#[test]
fn a_graceful_shutdown_uploads_the_last_writes() {
    let mut cluster = prepare_archiving(1, "1h", &[]);
    cluster.start_all();
    wait_status(&cluster, 0, "the first upload", |status| status["archived"].is_object());
    call_ok(&mut cluster.client(0), &["SET", "key", "just before the end"]);
    cluster.stop(0);
    assert!(has_text(&read_archive(&cluster).1, "just before the end"));
}

#[test]
fn a_shutdown_before_the_first_upload_archives_the_writes() {
    // A busy machine may exceed the shutdown's time limits, but never without the warning.
    let cluster = wait_for("a shutdown without a warning", || {
        let mut cluster = prepare_archiving(1, "1h", &[]);
        cluster.spawn(0);
        wait_until("the first write", || {
            let reply = cluster.client(0).call(&["SET", "key", "just after the start"]);
            reply.is_ok_and(|reply| crate::error_text(&reply).is_none())
        });
        cluster.stop(0);
        (!cluster.has_logged(0, "cannot archive the last entries")).then_some(cluster)
    });
    assert!(has_text(&read_archive(&cluster).1, "just after the start"));
}

#[test]
fn a_leader_that_sees_another_archive_reports_it_and_keeps_the_log_for_the_right_one() {
    let mut cluster = start_archiving(3, &[]);
    let (old, archive, share) = (cluster.leader(), archive_dir(&cluster), cluster.dir().join("share"));
    (0..3).for_each(|node| drop(wait_archived(&cluster, node)));
    cluster.pause(old, true);
    fs::rename(&archive, &share).expect("the mount is gone");
    fs::create_dir(&archive).expect("a local directory");
    cluster.kill(old);
    let new = cluster.leader_among(&[(old + 1) % 3, (old + 2) % 3]);
    assert!(finding(&cluster, new, "archive-failing").to_string().contains("this node's archive lacks it"));
    call_ok(&mut cluster.client(new), &["SET", "key", "without the share"]);
    let written = reported(&cluster, new, "applied");
    write_and_snapshot(&cluster, new, 1);
    let status = wait_status(&cluster, new, "uploads continue", |status| {
        status["archived"]["index"].as_u64() > Some(written)
    });
    assert!(status["error"].is_string(), "{status}");

    fs::rename(&archive, cluster.dir().join("local")).expect("the directory is hidden");
    fs::rename(&share, &archive).expect("the mount is back");
    assert_eq!(wait_archived(&cluster, new)["gaps"], json!([]));
    assert!(has_text(&read_archive(&cluster).1, "without the share"));
}

#[test]
fn a_bucket_without_credentials_is_rejected_at_startup() {
    let mut cluster = prepare_cluster(1, &["--archive", "s3://bucket"]);
    let closed = format!("http://{}", cluster.nodes[0].admin);
    let missing = cluster.dir().join("missing").display().to_string();
    cluster.add_args(0, &["--archive-endpoint", &closed, "--archive-credentials-file", &missing]);
    cluster.spawn(0);
    assert_eq!(wait_exit(&mut cluster, 0), Some(2));
    assert!(cluster.has_logged(0, "archive: cannot load the S3 credentials"), "{}", cluster.log_tail(1));
}

#[test]
fn the_state_before_a_flush_is_kept_across_restarts_until_the_hold_ends() {
    let mut cluster = prepare_cluster(1, &NO_LOG_KEPT);
    cluster.start_all();
    let wait_purged = |cluster: &Cluster| {
        wait_until("the log is purged", || {
            reported(cluster, 0, "first_log") > reported(cluster, 0, "snapshot")
        });
    };
    // A flush that removes no key holds nothing.
    call_ok(&mut cluster.client(0), &["FLUSHALL"]);
    write_and_snapshot(&cluster, 0, 1);
    wait_until("the first snapshot is reported", || reported(&cluster, 0, "snapshot") > 0);
    wait_purged(&cluster);
    let (base, first) = (snapshot_files(&cluster).remove(0), reported(&cluster, 0, "first_log"));

    call_ok(&mut cluster.client(0), &["EVAL", "return redis.call('FLUSHDB')", "0"]);
    for _ in 0..2 {
        (0..3).for_each(|_| write_and_snapshot(&cluster, 0, 1));
        cluster.kill(0);
        cluster.start_node(0);
    }
    assert!(base.exists(), "{:?}", snapshot_files(&cluster));
    assert_eq!(reported(&cluster, 0, "first_log"), first);

    cluster.kill(0);
    cluster.add_args(0, &["--flush-hold", "1ms"]);
    cluster.start_node(0);
    call_ok(&mut cluster.client(0), &["SET", "key", "value"]);
    wait_purged(&cluster);
    wait_until("the snapshot is deleted", || !base.exists());
}
