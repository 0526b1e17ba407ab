//! A node that may hold the only copy of acknowledged writes says so, and lets the operator save them.

use std::fs;
use std::path::Path;

use quorate_testkit::{Cluster, wait_until};
use serde_json::Value;

use crate::doctor::{doctor, wait_finding};
use crate::recovery::{recover, restored};
use crate::{
    QUORATE, call_ok, copy_dir, finding_in, path_text, run_at, sample, snapshot_all, start_cluster,
    start_nodes, wait_exit,
};

const FILES_MISSING: &str = "files in data-dir were deleted or moved";

fn empty(directory: &Path) {
    for path in fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path()) {
        // The node may be deleting or creating a file too.
        let _ = fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path));
    }
}

fn finding(cluster: &Cluster, via: usize, id: &str, node: usize) -> Value {
    wait_finding(cluster, &["--url", &cluster.nodes[via].admin.to_string()], id, Some(node as u64 + 1)).1
}

fn wait_cleared(cluster: &Cluster, via: usize, id: &str) {
    wait_until(&format!("{id} is cleared"), || {
        let (_, report) = doctor(cluster, &["--url", &cluster.nodes[via].admin.to_string()]);
        report["findings"].is_array() && finding_in(&report, id).is_none()
    });
}

/// Writes several segments and snapshots, so that the older ones are recycled and deleted.
fn churn(cluster: &Cluster, node: usize) {
    let (mut client, page) = (cluster.client(node), "x".repeat(1 << 20));
    for _ in 0..3 {
        (0..5).for_each(|_| call_ok(&mut client, &["SET", "page", &page]));
        snapshot_all(cluster, node);
    }
}

/// Saves a node's data with `quorate backup`, and returns a key's value in the restored cluster.
fn saved_value(cluster: &Cluster, node: usize, key: &str) -> Option<String> {
    let file = cluster.dir().join(format!("saved-{key}"));
    run_at(cluster, node, &["backup", path_text(&file), "--json"]).success().json();
    restored(&file).client(0).text(&["GET", key])
}

#[test]
fn deleted_files_are_reported_and_the_data_is_saved_even_without_a_quorum() {
    let flags = ["--election", "800ms", "--hold-max", "5s", "--log-kept-bytes-max", "1mb"];
    let mut cluster = Cluster::start(QUORATE, 3, &flags);
    call_ok(&mut cluster.client(0), &["SET", "before", "1"]);
    churn(&cluster, 0);
    assert!((0..3).all(|node| !cluster.has_logged(node, FILES_MISSING)), "purged files are not missing");

    cluster.nodes.iter().for_each(|node| empty(&node.data));
    (0..3).for_each(|node| cluster.wait_logged(node, FILES_MISSING));
    let found = finding(&cluster, 0, "data-files-missing", 2);
    assert!(found["remedy"].as_str().is_some_and(|remedy| remedy.starts_with("Do not stop")), "{found}");
    assert_eq!(sample(&cluster, 1, "quorate_data_files_missing"), Some(1.0));
    let status = run_at(&cluster, 0, &["cluster", "status"]).out;
    assert_eq!(status.matches(FILES_MISSING).count(), 3, "{status}");
    churn(&cluster, 0);
    call_ok(&mut cluster.client(1), &["SET", "after", "2"]);
    assert_eq!(saved_value(&cluster, 0, "after").as_deref(), Some("2"));

    (1..3).for_each(|node| cluster.kill(node));
    assert_eq!(saved_value(&cluster, 0, "before").as_deref(), Some("1"));
}

#[test]
fn a_node_whose_directory_was_emptied_rejoins_without_the_files_that_it_wrote_since() {
    let mut cluster = start_cluster(3, &[]);
    empty(&cluster.nodes[2].data);
    churn(&cluster, 2);
    let found = finding(&cluster, 0, "data-files-missing", 2);
    assert!(found["remedy"].as_str().is_some_and(|remedy| remedy.contains("restart the node")), "{found}");
    cluster.stop(2);
    cluster.start_node(2);
    assert!(cluster.nodes[2].data.join("aside-1/reason").exists());
    assert_eq!(cluster.client(2).integer(&["STRLEN", "page"]), 1 << 20);
    wait_cleared(&cluster, 0, "data-files-missing");
}

#[test]
fn a_renamed_directory_is_reported_until_its_path_leads_to_it_again() {
    let mut cluster = start_cluster(1, &[]);
    let (data, moved) = (cluster.nodes[0].data.clone(), cluster.dir().join("moved"));
    fs::rename(&data, &moved).expect("it is renamed");
    finding(&cluster, 0, "data-files-missing", 0);
    call_ok(&mut cluster.client(0), &["SET", "k", "v"]);
    wait_until("the path is a link", || {
        // The node creates an empty directory when it measures its disk.
        let _ = fs::remove_dir(&data);
        std::os::unix::fs::symlink(&moved, &data).is_ok()
    });
    wait_cleared(&cluster, 0, "data-files-missing");
    cluster.stop(0);
    cluster.start_node(0);
    assert_eq!(cluster.client(0).text(&["GET", "k"]).as_deref(), Some("v"));
}

#[test]
fn a_witness_of_lost_writes_names_recover_and_the_cluster_reports_it() {
    let mut cluster = start_cluster(3, &[]);
    let witness = cluster.leader();
    let (rolled_back, lagging, image) = ((witness + 1) % 3, (witness + 2) % 3, cluster.dir().join("image"));
    cluster.pause(rolled_back, true);
    copy_dir(&cluster.nodes[rolled_back].data, &image);
    cluster.pause(rolled_back, false);
    cluster.kill(lagging);
    let mut client = cluster.client(witness);
    (1..=100).for_each(|count| assert_eq!(client.integer(&["INCR", "orders"]), count));
    cluster.kill_all();
    cluster.lose_disk(rolled_back);
    fs::rename(&image, &cluster.nodes[rolled_back].data).expect("the image is restored");
    start_nodes(&mut cluster, &[rolled_back, lagging]);
    assert_eq!(cluster.client(lagging).text(&["GET", "orders"]), None);

    cluster.spawn(witness);
    assert_eq!(wait_exit(&mut cluster, witness), Some(1));
    assert!(cluster.has_logged(witness, "quorate recover"));
    cluster.kill(witness);
    for node in [rolled_back, lagging] {
        cluster.wait_logged(node, "the cluster has lost writes that another node has applied");
        assert_eq!(sample(&cluster, node, "quorate_members_with_lost_writes"), Some(1.0));
    }
    for node in [rolled_back, lagging] {
        cluster.kill(node);
        cluster.start_node(node);
        wait_until("a peer has repeated the notice", || {
            sample(&cluster, node, "quorate_members_with_lost_writes") == Some(1.0)
        });
    }
    assert_eq!(finding(&cluster, lagging, "lost-writes-found", witness)["severity"], "critical");

    let file = cluster.dir().join("recovered");
    recover(&cluster, witness, &file, &["--json"]).success().json();
    assert_eq!(restored(&file).client(0).text(&["GET", "orders"]).as_deref(), Some("100"));
    cluster.lose_disk(witness);
    cluster.start_node(witness);
    wait_cleared(&cluster, lagging, "lost-writes-found");
}
