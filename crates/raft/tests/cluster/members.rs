//! Changes of the membership and of the leader.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};

use quorate_raft::{Error, LeaderId, NodeId, NodeInfo};

use crate::harness::{Cluster, TEST_TIMEOUT, retry, test_options};

fn set(ids: impl IntoIterator<Item = u64>) -> BTreeSet<NodeId> {
    ids.into_iter().map(NodeId).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_becomes_a_voter_and_the_leader_is_removed() {
    let mut cluster = Cluster::with_proposals(200).await;

    let new = cluster.add().await;
    let info = cluster.info(new);
    let leader = cluster.leader().await;
    leader.raft.add_learner(NodeId(new), info.clone()).await.expect("a learner may join");
    leader.raft.add_learner(NodeId(new), info).await.expect("joining again changes nothing");
    cluster.agree(200).await;
    let leader = cluster.leader().await;
    assert_eq!(leader.raft.members().learners, set([new]));

    let missing = leader.raft.change_voters(set([1, 2, 3, 9]), true).await;
    assert_matches!(missing, Err(Error::Unsafe(_)));

    // The leader leaves as the new node becomes a voter: one joint change.
    let old = leader.id.0;
    let voters = set((1..=4).filter(|id| *id != old));
    retry("the joint change", || leader.raft.change_voters(voters.clone(), true)).await;
    let next = cluster.leader_but(Some(old)).await;
    next.until("the new voters", |_| next.raft.members().voters == [voters.clone()]).await;
    assert_eq!(next.raft.members().learners, set([old]));
    next.propose(200, 100).await;
    cluster.agree(300).await;

    retry("removal of the former leader", || next.raft.remove_nodes(set([old]))).await;
    // The published membership follows the change.
    let mut shown = next.raft.members_watch();
    let gone = tokio::time::timeout(TEST_TIMEOUT, shown.wait_for(|members| members.nodes.keys().eq(&voters)));
    gone.await.expect("it is shown soon").expect("the node runs");
    let voter = next.raft.remove_nodes(set([next.id.0])).await;
    assert_matches!(voter, Err(Error::Unsafe(_)));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_formed_only_once() {
    let cluster = Cluster::start(3, test_options()).await;
    let infos = cluster.infos();
    let outsider = BTreeMap::from([(NodeId(2), cluster.info(2))]);
    assert_matches!(cluster.node(1).raft.initialize(outsider).await, Err(Error::Unsafe(_)));
    cluster.node(1).raft.initialize(infos.clone()).await.expect("a fresh node can be initialized");
    cluster.leader().await;
    for id in 1..=3 {
        let node = cluster.node(id);
        node.until("a leader and members", |now| {
            now.leader.is_some() && !node.raft.members().nodes.is_empty()
        })
        .await;
        assert_matches!(node.raft.initialize(infos.clone()).await, Err(Error::AlreadyFormed));
        assert_eq!(node.raft.members().voter_ids(), set([1, 2, 3]));
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_moves_to_the_chosen_node_and_not_to_an_unresponsive_one() {
    let mut cluster = Cluster::with_proposals(100).await;
    for to in [2, 3, 1] {
        cluster.transfer_to(NodeId(to)).await;
        let node = cluster.node(to);
        node.until("leadership", |now| now.leader == Some(NodeId(to))).await;
    }
    let leader = cluster.leader().await.id.0;
    let follower = (1..=3).find(|id| *id != leader).expect("three nodes run");
    cluster.node(follower).until("news of the leader", |now| now.leader == Some(NodeId(leader))).await;
    let result = cluster.node(follower).raft.transfer_leader(NodeId(follower)).await;
    assert_matches!(result, Err(Error::NotLeader { leader: Some(id) }) if id.0 == leader);

    let silence = |now: &quorate_raft::Metrics| now.since_response.get(&NodeId(follower)).copied().flatten();
    cluster.node(leader).until("a response", |now| silence(now).is_some()).await;
    cluster.stop(follower).await;
    let node = cluster.node(leader);
    node.until("silence", |now| silence(now) > Some(test_options().election_max)).await;
    let result = node.raft.transfer_leader(NodeId(follower)).await;
    assert_matches!(result, Err(Error::Unsafe(_)));
    node.propose(100, 10).await;
    cluster.agree(110).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_address_reaches_every_node() {
    let cluster = Cluster::formed(3, test_options()).await;
    let leader = cluster.leader().await;
    let info = NodeInfo { resp: "elsewhere:6379".into(), ..cluster.info(2) };
    // The first membership may not be committed yet.
    retry("the new info", || leader.raft.set_node_info(NodeId(2), info.clone())).await;
    for node in cluster.running() {
        node.until("the new info", |_| node.raft.members().nodes.get(&NodeId(2)) == Some(&info)).await;
    }
    let unknown = leader.raft.set_node_info(NodeId(7), info).await;
    assert_matches!(unknown, Err(Error::Unsafe(_)));
    cluster.shutdown().await;
}

/// A node that has lost its vote recovers it from its peers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn candidate_and_voters_remember_each_others_votes() {
    let cluster = Cluster::formed(3, test_options()).await;
    let leader = cluster.leader().await;
    let vote = LeaderId { term: leader.raft.metrics().term, node: leader.id.0 };
    let has_voted = |id: &u64| leader.raft.last_vote_of(NodeId(*id)) == Some(vote);
    let voters: Vec<u64> = (1..=3).filter(|id| *id != leader.id.0).filter(has_voted).collect();
    assert!(!voters.is_empty(), "it leads, so a majority has voted for it");
    for voter in voters {
        assert_eq!(cluster.node(voter).raft.last_vote_of(leader.id), Some(vote), "it has voted for itself");
    }
    cluster.shutdown().await;
}
