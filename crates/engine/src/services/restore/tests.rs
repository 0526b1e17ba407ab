use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

use quorate_settings::ClusterId;
use tempfile::TempDir;

use super::*;
use crate::cluster::tests::free_addresses;
use crate::replication::peers::{FORM, Form};
use crate::{Node, NodeConfig, Phase};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A backup with two users.
fn backup() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/v1/backup")
}

/// Three hosts with real data directories.
struct Site {
    dir: TempDir,
    peers: BTreeMap<u32, String>,
}

impl Site {
    fn new() -> Site {
        Site { dir: TempDir::new().expect("a directory"), peers: free_addresses(3) }
    }

    fn data(&self, number: u32) -> PathBuf {
        self.dir.path().join(number.to_string())
    }

    fn stage(&self, number: u32) -> Lineage {
        Stage::open(&self.data(number)).expect("a blank directory").stage_backup(&backup()).expect("staged").0
    }

    async fn start(&self, number: u32, restore: Option<RestoreSource>) -> Node {
        let membership = Membership::Static { number, peers: self.peers.clone() };
        let config = NodeConfig::new(self.data(number), membership, &self.peers[&number]);
        Node::start(NodeConfig { restore, segment_bytes: 1 << 20, ..config }).await.expect("a node")
    }
}

async fn wait_reported(node: &Node, text: &str) {
    let mut phase = node.phase();
    let reported = phase.wait_for(|phase| matches!(phase, Phase::Starting(why) if why.contains(text)));
    let is_reported = tokio::time::timeout(TIMEOUT, reported).await.is_ok();
    assert!(is_reported, "expected {text:?}, found {:?}", *node.phase().borrow());
}

/// Checks that all nodes serve the backup's state, and stops them.
async fn check_restored(nodes: [Node; 3]) -> Lineage {
    tokio::time::timeout(TIMEOUT, nodes[0].serving()).await.expect("in time").expect("it serves");
    let lineage = nodes[0].lineage().expect("a restored cluster");
    for node in &nodes {
        tokio::time::timeout(TIMEOUT, node.serving()).await.expect("in time").expect("it serves");
        tokio::time::timeout(TIMEOUT, node.inner.common.shared.wait_applied(lineage.index + 1))
            .await
            .expect("in time");
        assert_eq!(node.inner.common.shared.read_async(|replicated| replicated.state.users.len()).await, 2);
        assert_eq!(node.lineage(), Some(lineage));
        assert!(!node.inner.common.config.data_dir.join("restore").exists());
    }
    for node in nodes {
        node.kill().await;
    }
    lineage
}

#[tokio::test(flavor = "multi_thread")]
async fn a_founder_that_lost_its_disk_after_form_cannot_form_an_empty_cluster() {
    let site = Site::new();
    let lineage = site.stage(2);
    let (two, three) = (site.start(2, None).await, site.start(3, None).await);
    // The only message that node 1 sent before it lost its disk.
    let restore = RestoreStatus { lineage: Some(lineage), at_start: false };
    let form = Form { cluster: ClusterId(7), restore };
    while three.inner.common.peers.call_address::<()>(&site.peers[&2], FORM, &form, TIMEOUT).await.is_err() {
        tokio::task::yield_now().await;
    }
    let one = site.start(1, None).await;
    wait_reported(&one, "the lowest-numbered node has restored nothing").await;
    assert!(Stage::open(&site.data(1)).is_err(), "the running node would not notice the state");
    one.kill().await;

    site.stage(1);
    let one = site.start(1, None).await;
    assert_eq!(check_restored([one, two, three]).await, lineage);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_node_rejects_the_form_of_a_founder_that_knows_no_restores() {
    let site = Site::new();
    site.stage(2);
    let (two, three) = (site.start(2, None).await, site.start(3, None).await);
    wait_reported(&two, "waiting for all peers").await;
    let form = Form { cluster: ClusterId(7), restore: RestoreStatus::default() };
    let reply = three.inner.common.peers.call_address::<()>(&site.peers[&2], FORM, &form, TIMEOUT).await;
    let error = reply.expect_err("an empty cluster").to_string();
    assert!(error.contains("node 2 expects a restore"), "{error}");
    two.kill().await;
    three.kill().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_founder_reads_the_source_and_it_retries_after_an_error() {
    let site = Site::new();
    let calls = Arc::new(AtomicU32::new(0));
    let counted = calls.clone();
    let source: RestoreSource = Arc::new(move |stage, _| match counted.fetch_add(1, Ordering::Relaxed) {
        0 => Err("the store is down".into()),
        _ => Ok(Some(stage.stage_backup(&backup())?.0)),
    });
    let start = async |number| site.start(number, Some(source.clone())).await;
    check_restored([start(1).await, start(2).await, start(3).await]).await;
    assert_eq!(calls.load(Ordering::Relaxed), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_restore_keeps_the_node_from_starting() {
    let site = Site::new();
    drop(Stage::open(&site.data(1)).expect("a blank directory"));
    let node = site.start(1, Some(Arc::new(|_, _| Ok(None)))).await;
    let error = node.serving().await.expect_err("it has no state").to_string();
    assert!(error.contains("unfinished restore"), "{error}");
    node.kill().await;
}
