//! `Node::open`, and the peer port of an embedded node.

use std::fs;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::join_all;
use quorate::{Components, Membership, Node, NodeBuilder, NodeOptions, Phase};
use quorate_tls::{Authority, Identity};
use tempfile::TempDir;

use crate::single_node;
use crate::site::{Site, completes, crash, crashable, free_peers, until};

const SECRET: &str = "sixteen letters!";

fn with_wildcard_bind(options: NodeOptions) -> NodeBuilder {
    NodeBuilder::new(options.data_dir, options.membership, options.peer_bind.replace("127.0.0.1", "0.0.0.0"))
}

#[tokio::test]
async fn an_opened_directory_keeps_its_data_and_can_grow_into_a_cluster() {
    let site = Site::single().await;
    site.client().set("key", "value").await.unwrap();
    assert!(Node::open(site.dir.path()).await.is_err(), "the directory is in use");
    site.stop().await;
    let node = Node::open(site.dir.path()).await.unwrap();
    assert_eq!(node.client().get("key").await, Ok(Some("value".into())));
    node.stop().await;

    let options = NodeOptions { data_dir: site.dir.path().into(), ..single_node("grown") };
    let membership = Membership::Join { through: vec![options.peer_bind.clone()], number: None };
    let first = Node::start(options, Components::real()).await.unwrap();
    let options = NodeOptions { membership, ..single_node("joined") };
    let joined_dir = options.data_dir.clone();
    let second = Node::start(options, Components::real()).await.unwrap();
    until(async || second.readiness().is_ok()).await;
    assert_eq!(second.client().get("key").await, Ok(Some("value".into())));
    second.stop().await;
    first.stop().await;

    for dir in [site.dir.path(), &joined_dir] {
        let error = completes(Node::open(dir)).await.unwrap_err();
        assert!(error.to_string().contains("other members"), "{error}");
    }
}

/// Starts a directory as node 1 of three, and two new nodes.
async fn list_two_more_peers(first: &Path) -> Site {
    let peers = free_peers(3);
    let (dir, mut nodes) = (TempDir::new().unwrap(), Vec::new());
    for (&number, address) in &peers {
        let data_dir = if number == 1 { first.into() } else { dir.path().join(number.to_string()) };
        let options =
            NodeOptions::new(data_dir, Membership::Static { number, peers: peers.clone() }, address);
        let builder = NodeBuilder::from(crashable(options));
        nodes.push(builder.segment_bytes(1 << 20).start(Components::real()).await.unwrap());
    }
    Site { nodes, dir }
}

async fn voters(node: &Node) -> usize {
    node.status().await.nodes.values().filter(|member| member.voter).count()
}

#[tokio::test]
async fn an_opened_directory_grows_to_its_listed_voters() {
    let single = Site::single().await;
    single.client().set("key", "value").await.unwrap();
    single.stop().await;
    let site = list_two_more_peers(single.dir.path()).await;
    until(async || voters(&site.nodes[1]).await == 3).await;
    // A node becomes a voter once its log has caught up, which can be before it serves.
    until(async || site.nodes.iter().all(|node| node.readiness().is_ok())).await;
    crash(&site.nodes[0]).await;
    assert_eq!(completes(site.nodes[2].client().get("key")).await, Ok(Some("value".into())));
    site.stop().await;
}

#[tokio::test]
async fn another_single_node_grows_on_request() {
    let single = Site::start(1, NodeBuilder::from).await;
    single.stop().await;
    let site = list_two_more_peers(&single.dir.path().join("1")).await;
    until(async || site.nodes.iter().all(|node| node.readiness().is_ok())).await;
    assert_eq!(voters(&site.nodes[0]).await, 1);
    assert!(completes(site.nodes[2].promote_peers()).await.unwrap().changed);
    assert_eq!(voters(&site.nodes[0]).await, 3);
    assert!(!completes(site.nodes[0].promote_peers()).await.unwrap().changed);
    site.stop().await;
}

#[tokio::test]
async fn the_applications_own_files_stay_in_an_opened_directory() {
    let dir = TempDir::new().unwrap();
    let files = ["log/app.log", "log/app.tmp", "snapshots/a.snap", "snapshots/a.part", "snapshots/a.tmp"];
    for file in files.map(|file| dir.path().join(file)) {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, "mine").unwrap();
    }
    for _ in 0..2 {
        completes(Node::open(dir.path())).await.unwrap().stop().await;
        for file in files {
            assert_eq!(fs::read_to_string(dir.path().join(file)).unwrap(), "mine", "{file}");
        }
    }
}

#[tokio::test]
async fn opening_quarantined_data_is_an_error() {
    let dir = TempDir::new().unwrap();
    fs::create_dir(dir.path().join("aside-1")).unwrap();
    fs::write(dir.path().join("aside-1/reason"), "for the test").unwrap();
    let error = completes(Node::open(dir.path())).await.unwrap_err();
    assert!(error.to_string().contains("quarantined"), "{error}");
}

#[tokio::test]
async fn a_wildcard_address_is_not_advertised() {
    let site = Site::start(1, |options| with_wildcard_bind(options).secret(SECRET)).await;
    let members = site.nodes[0].status().await.nodes;
    let expected = format!("127.0.0.1:{}", site.nodes[0].peer_addr().port());
    assert_eq!(Vec::from_iter(members.into_values().map(|member| member.addresses.peer)), [expected]);
    site.stop().await;
}

#[tokio::test]
async fn a_public_peer_port_needs_a_secret() {
    let mut options = single_node("public");
    options.peer_bind = options.peer_bind.replace("127.0.0.1", "0.0.0.0");
    let error = Node::start(options.clone(), Components::real()).await.unwrap_err();
    assert!(error.to_string().ends_with("set a secret or peer TLS"), "{error}");
    let empty = NodeOptions { secret: Some(Vec::new()), ..options.clone() };
    assert!(Node::start(empty, Components::real()).await.unwrap_err().to_string().contains("too short"));
    assert!(!options.data_dir.exists());
    options.secrets.add(SECRET.into()).unwrap();
    Node::start(options, Components::real()).await.unwrap().stop().await;
}

#[tokio::test]
async fn a_start_waits_for_a_quorum_beyond_hold_max() {
    let (peers, dir) = (free_peers(3), TempDir::new().unwrap());
    let start = async |number: u32| {
        let membership = Membership::Static { number, peers: peers.clone() };
        let builder = NodeBuilder::new(dir.path().join(number.to_string()), membership, &peers[&number]);
        builder
            .segment_bytes(1 << 20)
            .hold_max(Duration::from_secs(1))
            .start(Components::real())
            .await
            .unwrap()
    };
    let nodes = [start(1).await, start(2).await, start(3).await];
    assert!(completes(join_all(nodes.iter().map(Node::serving))).await.iter().all(Result::is_ok));
    join_all(nodes.iter().map(Node::stop)).await;

    let first = start(1).await;
    let (mut serving, mut phase) = (pin!(first.serving()), first.phase());
    let without_quorum = async {
        phase.wait_for(|phase| matches!(phase, Phase::Serving)).await.unwrap();
        first.client().get("key").await.unwrap_err()
    };
    tokio::select! {
        result = &mut serving => panic!("{result:?}"),
        _ = completes(without_quorum) => {}
    }
    let second = start(2).await;
    completes(serving).await.unwrap();
    second.stop().await;
    let (serving, ()) = tokio::join!(biased; completes(first.serving()), first.stop());
    assert!(serving.is_err(), "the quorum is gone again");
}

#[test]
fn debug_output_does_not_depend_on_the_secret() {
    let builder = NodeBuilder::from(single_node("debug"));
    let [one, other] = ["one", "another"].map(|secret| format!("{:?}", builder.clone().secret(secret)));
    assert!(one == other && one.contains("data_dir"), "{one}");
}

fn write_identity(dir: &Path, name: &str, identity: Identity) {
    fs::write(dir.join(format!("{name}.crt")), identity.certificate).unwrap();
    fs::write(dir.join(format!("{name}.key")), identity.key).unwrap();
}

#[tokio::test]
async fn peer_tls_admits_only_nodes_with_a_certificate() {
    let dir = TempDir::new().unwrap();
    let file = |name: &str| dir.path().join(name);
    let with_tls = |options: NodeOptions| {
        NodeBuilder::from(options).peer_tls(file("node.crt"), file("node.key"), file("ca.crt"))
    };
    let error = with_tls(single_node("no-files")).start(Components::real()).await.unwrap_err();
    assert!(error.to_string().starts_with("invalid setting: peer-tls: "), "{error}");

    write_identity(dir.path(), "ca", Authority::create("test").unwrap());
    let authority = Authority::load(&file("ca.crt"), &file("ca.key")).unwrap();
    write_identity(dir.path(), "node", authority.issue("node", vec!["127.0.0.1".into()]).unwrap());
    let site = Site::start(2, with_tls).await;
    site.client().set("key", "value").await.unwrap();
    assert_eq!(site.nodes[1].client().get("key").await, Ok(Some("value".into())));

    let membership = Membership::Join { through: vec![site.nodes[0].peer_addr().to_string()], number: None };
    let plain =
        Node::start(NodeOptions { membership, ..single_node("plain") }, Components::real()).await.unwrap();
    let is_rejected =
        |phase: &Phase| matches!(phase, Phase::Starting(why) if why.starts_with("cannot reach"));
    completes(plain.phase().wait_for(is_rejected)).await.unwrap();
    plain.stop().await;
    site.stop().await;
}
