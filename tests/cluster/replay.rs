//! `quorate history` and `quorate verify`, which replay the log of a cluster or of its archive.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_testkit::{Cluster, Outcome, wait_until};
use serde_json::{Value, json};

use crate::archiver::{archive_dir, open_archive, start_archiving, wait_archived};
use crate::{call_line, call_ok, path_text, wait_until_blocked};

const PASSWORD: &str = "a-password-in-the-log";

/// Runs the binary in a time zone other than UTC.
fn run(cluster: &Cluster, args: &[&str]) -> Outcome {
    Outcome::of(cluster.binary_command().env("TZ", "<+09>-9").args(args))
}

/// Returns the JSON lines of `quorate history`.
fn history(cluster: &Cluster, args: &[&str]) -> Vec<Value> {
    let output = run(cluster, &[&["history", "--json"], args].concat()).success();
    output.out.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

/// Returns the report of `quorate verify`, after checking that the exit status agrees with it.
fn verify(cluster: &Cluster, archive: &Path, more: &[&str]) -> Value {
    let output = run(cluster, &[&["verify", "--json", path_text(archive)], more].concat());
    let report = output.json();
    assert_eq!(output.code, i32::from(report["problems"] != json!([])), "{report}");
    report
}

#[test]
fn history_lists_every_kind_of_write_from_the_nodes_and_from_the_archive() {
    let cluster = start_archiving(3, &[]);
    let (mut one, mut two, mut three) = (cluster.client(0), cluster.client(1), cluster.client(2));
    call_ok(&mut one, &["SET", "key", "first"]);
    call_ok(&mut one, &["SET", "other", "key"]);
    call_line(&mut one, "SETNX key unchanged");
    call_ok(&mut two, &["EVAL", "redis.call('set', 'other', 1) return redis.call('set', 'key', 2)", "0"]);
    for line in ["MULTI", &format!("ACL SETUSER key on >{PASSWORD}"), "PEXPIRE key 1", "EXEC"] {
        call_line(&mut three, line);
    }
    wait_until("the key is removed", || one.integer(&["DBSIZE"]) == 1);
    two.send(&[&["BLPOP", "key", "0"]]).expect("sent");
    wait_until_blocked(&cluster, 1, 1);
    call_line(&mut one, "RPUSH key a b");
    two.receive().expect("an element");
    call_ok(&mut three, &["FLUSHALL"]);
    call_ok(&mut three, &["FLUSHALL"]);
    call_ok(&mut one, &["SET", "key", "last"]);
    call_ok(&mut one, &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", "1"]);
    wait_until("the key is evicted", || one.integer(&["DBSIZE"]) == 0);

    let (url, archive) = (cluster.nodes[0].admin.to_string(), archive_dir(&cluster).display().to_string());
    wait_archived(&cluster, 0);
    let writes = history(&cluster, &["key", "--archive", &archive]);
    let summary = |write: &Value| json!([write["cause"], write["command"][0], write["node"], write["type"]]);
    let expected = json!([
        ["command", "SET", 1, "string"],
        ["command", "EVAL", 2, "string"],
        ["transaction", "PEXPIRE", 3, "string"],
        ["expiry", null, null, null],
        ["command", "RPUSH", 1, "list"],
        ["unblocked", "BLPOP", 2, "list"],
        ["command", "FLUSHALL", 3, null],
        ["command", "SET", 1, "string"],
        ["eviction", null, null, null],
    ]);
    assert_eq!(writes.iter().map(summary).collect::<Value>(), expected);
    assert_eq!(writes[1]["script_commands"], json!([["set", "key", "2"]]));
    assert_eq!(history(&cluster, &["key", "--url", &url]), writes);
    assert_eq!(history(&cluster, &["key", "--url", &url, "--since", "before-flush"]), writes[6..]);
    let since = format!("entry:{}", writes[0]["entry"]);
    assert_eq!(history(&cluster, &["key", "--archive", &archive, "--since", &since]), writes[1..]);
    assert!(history(&cluster, &["key", "--url", &url, "--db", "1"]).is_empty());

    let output = run(&cluster, &["history", "key", "--url", &url, "--full", "--since", "2001-02-03 04:05"]);
    let (listed, notes) = (output.out, output.err);
    assert!(notes.contains("means 2001-02-03 04:05:00.000 +09:00, assuming"), "{notes}");
    assert!(listed.contains("(script: set key 2)") && listed.contains("(evicted)"), "{listed}");
    assert!(!listed.contains(PASSWORD) && !notes.contains(PASSWORD));
}

/// Returns a stopped node whose archive has a write, and after it a state digest and two snapshots.
fn archived_cluster() -> Cluster {
    let mut cluster = start_archiving(1, &["--archive-snapshot-interval", "1s"]);
    let mut client = cluster.client(0);
    call_ok(&mut client, &["SET", "key", "the original"]);
    for _ in 0..3 {
        let written = wait_archived(&cluster, 0)["archived"]["index"].as_u64();
        wait_until("a later snapshot is archived", || {
            client.integer(&["INCR", "counter"]);
            wait_archived(&cluster, 0)["snapshot"]["index"].as_u64() > written
        });
    }
    cluster.stop(0);
    cluster
}

/// Returns the files of one kind in the archive, sorted by name.
fn files(archive: &Path, kind: &str) -> Vec<PathBuf> {
    let list = |dir: &Path| fs::read_dir(dir).expect("a directory").map(|file| file.expect("a file").path());
    let mut files: Vec<_> = list(archive).flat_map(|cluster| list(&cluster.join(kind))).collect();
    files.sort();
    files
}

#[test]
fn verify_counts_its_comparisons_resumes_and_names_defective_files() {
    let cluster = archived_cluster();
    let archive = archive_dir(&cluster);
    let whole = verify(&cluster, &archive, &[]);
    assert_eq!(whole["problems"], json!([]));
    assert!(whole["digests_compared"].as_u64() >= Some(1), "{whole}");
    assert!(whole["snapshots_compared"].as_u64() >= Some(3), "{whole}");
    assert_eq!(whole["snapshots_compared"], whole["snapshots"]);

    let notes = run(&cluster, &["verify", path_text(&archive)]).err;
    let moment = notes.split('\'').nth_back(1).expect("the last moment to resume from");
    let resumed = verify(&cluster, &archive, &["--since", moment]);
    assert_eq!((&resumed["problems"], &resumed["snapshots"]), (&json!([]), &json!(1)), "{resumed}");
    assert!(resumed["entries"].as_u64() < whole["entries"].as_u64(), "{resumed}");

    let end_s = whole["ranges"][0]["last"]["time_ms"].as_u64().expect("a time") / 1000;
    let after_the_end = |seconds| verify(&cluster, &archive, &["--since", &format!("@{}", end_s + seconds)]);
    assert_eq!(after_the_end(60)["problems"], json!([]), "an idle cluster writes one entry a minute");
    assert!(after_the_end(600)["problems"].to_string().contains("nothing was archived since"));

    for file in [files(&archive, "log").remove(0), files(&archive, "parts").remove(1)] {
        let (bytes, name) = (fs::read(&file).expect("a file"), file.display().to_string());
        let mut flipped = bytes.clone();
        flipped[bytes.len() / 2] ^= 1;
        for (defective, more) in [(&flipped[..], &[][..]), (&bytes[..bytes.len() - 1], &["--checksums-only"])]
        {
            fs::write(&file, defective).expect("a writable file");
            let report = verify(&cluster, &archive, more);
            let problems = report["problems"].as_array().expect("a list");
            let is_named = |text: &str| text.starts_with(&name) && text.contains("latest restorable moment");
            assert!(problems.iter().filter_map(Value::as_str).any(is_named), "{report}");
            assert_eq!(report["snapshots"], whole["snapshots"], "it continues after a defect");
        }
        fs::write(&file, bytes).expect("a writable file");
    }
}

#[test]
fn verify_detects_a_log_that_leads_to_another_state() {
    let cluster = archived_cluster();
    let dir = archive_dir(&cluster);
    let (archive, runtime) = open_archive(&cluster);
    // Replace a value and the digests, with valid checksums.
    runtime.block_on(async {
        let catalog = archive.catalog().await.expect("a listing");
        let timeline = &catalog.timelines()[0];
        for file in timeline.segments() {
            let mut segment = archive.check_segment(timeline, file).await.expect("an intact segment");
            for entry in &mut segment.entries {
                if let Some(at) = entry.data.windows(12).position(|text| text == b"the original") {
                    entry.data = [&entry.data[..at], b"the imitated", &entry.data[at + 12..]].concat().into();
                }
            }
            segment.digests.iter_mut().for_each(|recorded| recorded.digest ^= 1);
            fs::remove_file(dir.join(timeline.cluster().to_string()).join(file.name())).expect("a file");
            archive.put_segment(timeline.cluster(), segment.entries, segment.digests).await.expect("written");
        }
    });
    assert_eq!(verify(&cluster, &dir, &["--checksums-only"])["problems"], json!([]));
    let problems = verify(&cluster, &dir, &[])["problems"].to_string();
    assert!(problems.contains("differs from the replay of the log"), "{problems}");
    assert!(problems.contains("but the cluster recorded"), "{problems}");
}

#[test]
fn verify_skips_the_files_that_retention_deletes_meanwhile() {
    let cluster = archived_cluster();
    let dir = archive_dir(&cluster);
    let (archive, runtime) = open_archive(&cluster);
    let id = runtime.block_on(archive.catalog()).expect("a listing").timelines()[0].cluster();

    // The cluster's record is read after the listing. As a pipe, it pauses the command there.
    let record = dir.join(id.to_string()).join("cluster");
    let contents = fs::read(&record).expect("a record");
    fs::remove_file(&record).expect("removed");
    assert!(Command::new("mkfifo").arg(&record).status().expect("it runs").success());
    let mut command = cluster.binary_command();
    command.args(["verify", path_text(&dir)]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let verifying = command.spawn().expect("it runs");
    let mut pipe = fs::OpenOptions::new().write(true).open(&record).expect("the command reads it");
    fs::remove_file(&record).and_then(|()| fs::write(&record, &contents)).expect("a file again");
    assert!(runtime.block_on(archive.prune(id, i64::MAX, Duration::ZERO)).expect("pruned").files > 0);
    pipe.write_all(&contents).expect("written");
    drop(pipe);

    Outcome::from(verifying.wait_with_output().expect("it ends"))
        .expect(0, "which retention has just deleted");
}
