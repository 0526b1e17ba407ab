//! Remedies that must work in the state that they are meant for, and must not lose data.

use super::*;
use crate::doctor::facts::Connections;

const MIB: u64 = 1 << 20;

fn remedy(facts: &Facts, id: &str) -> String {
    let findings = diagnose(facts).findings;
    findings.iter().find(|finding| finding.id == id).unwrap_or_else(|| panic!("{findings:#?}")).remedy.clone()
}

#[test]
fn a_node_is_replaced_only_while_there_is_a_quorum() {
    let mut facts = cluster(3);
    kill(&mut facts, 3);
    assert!(remedy(&facts, "node-unreachable").contains("replace the node"));
    kill(&mut facts, 2);
    assert!(!remedy(&facts, "node-unreachable").contains("replace the node"));
    assert!(remedy(&facts, "no-quorum").contains("`quorate cluster take-over`"));
    // A take-over refuses managed membership.
    node(&mut facts, 1).voters_wanted = 3;
    assert!(remedy(&facts, "no-quorum").contains("`quorate recover DATA-DIR FILE`"));
}

#[test]
fn a_promotion_is_advised_only_if_it_leaves_an_odd_number_of_voters() {
    for (voters, advice) in [(2, "run: quorate cluster promote 9"), (3, "add")] {
        let mut facts = cluster(voters);
        add_learner(&mut facts, 60, false);
        let remedy = remedy(&facts, "learner-not-promoted");
        assert!(remedy.starts_with(&format!("Unless that is intended, {advice}")), "{remedy}");
    }
}

#[test]
fn a_survivor_without_its_files_is_not_stopped() {
    let mut facts = cluster(3);
    (2..=3).for_each(|id| kill(&mut facts, id));
    node(&mut facts, 1).missing_file = Some("identity".into());
    assert_eq!(diagnose(&facts).findings[0].id, "data-files-missing");
    let remedy = remedy(&facts, "no-quorum");
    assert!(remedy.contains("`quorate backup FILE`") && !remedy.contains("stop"), "{remedy}");
}

#[test]
fn the_remedy_for_rollbacks_names_every_branch() {
    let mut facts = cluster(3);
    let [first, second] = [1, 2].map(quorate_settings::ClusterId);
    let branch = |cluster| ArchiveBranch { cluster, last: Default::default() };
    archive(&mut facts, 1).rolled_back = vec![branch(first), branch(second)];
    let remedy = remedy(&facts, "archive-ahead");
    assert!(remedy.contains(&format!("--cluster {second}`")), "{remedy}");
    assert!(remedy.contains(&format!("Decide on {first} first")), "{remedy}");
}

#[test]
fn the_connection_limit_is_raised_without_a_connection() {
    let mut facts = cluster(3);
    suffer(&mut facts, "connection-rejected", &[1; 5]);
    node(&mut facts, 2).connections = Some(Connections { open: 100, limit: 100, sources: Vec::new() });
    for id in ["connections-rejected", "connections-high"] {
        assert!(remedy(&facts, id).contains("`quorate cluster set maxclients 200`"), "{id}");
    }
}

#[test]
fn a_certificate_that_is_not_valid_now_points_to_the_clocks() {
    for (trouble, is_clock) in [
        ("TLS: the peer rejected our certificate as expired", true),
        ("TLS: the peer's certificate is not valid yet; check the clocks on both hosts", true),
        ("TLS: the peer's certificate is not signed by a trusted CA", false),
    ] {
        let mut facts = cluster(3);
        kill(&mut facts, 3);
        member(&mut facts, 3).trouble = trouble.into();
        let remedy = remedy(&facts, "node-unreachable");
        assert_eq!((remedy.contains("clock"), remedy.contains("secret")), (is_clock, !is_clock), "{trouble}");
    }
}

#[test]
fn a_restart_is_advised_if_most_clocks_are_ahead_of_cluster_time() {
    for (nodes, skewed, ahead_ms, advises_restart) in [
        (1, 1, 9_000, true),
        (3, 3, 9_000, true),
        (3, 2, 9_000, true),
        (3, 1, 9_000, false),
        (1, 1, -9_000, false),
    ] {
        let mut facts = cluster(nodes);
        for id in 1..=nodes {
            member(&mut facts, id).clock_ahead_ms = Some(if id <= skewed { ahead_ms } else { 0 });
        }
        let remedy = remedy(&facts, "clock-skew");
        assert_eq!(remedy.contains("stop all nodes"), advises_restart, "{skewed} of {nodes}: {remedy}");
        assert_eq!(
            remedy.contains("No restart is needed"),
            2 * skewed < nodes,
            "{skewed} of {nodes}: {remedy}"
        );
    }
}

#[test]
fn a_backup_comes_before_a_deletion() {
    let changes: [(Change, &str); 3] = [
        (|f| suffer(f, "request-failed", &[1; 5]), "requests-failing"),
        (|f| node(f, 2).memory.used = 80 * GIB, "memory-high"),
        (|f| node(f, 2).memory.data = 72 * GIB, "memory-high"),
    ];
    for (change, id) in changes {
        let mut facts = cluster(3);
        change(&mut facts);
        let remedy = remedy(&facts, id).to_lowercase();
        assert!(remedy.split_once("delete").unwrap().0.contains("quorate backup"), "{remedy}");
    }
}

/// Nodes 1 and 3 have 384 MiB, for a ceiling of 280 MiB.
fn shrink(facts: &mut Facts, limit_mib: u64, data_max_mib: u64) {
    for (id, mib) in [(1, 384), (2, limit_mib), (3, 384)] {
        let (lowest_limit, data_max) = (mib * MIB, data_max_mib * MIB);
        node(facts, id).memory = Memory { limit: 8 * GIB, lowest_limit, data_max, ..Memory::default() };
    }
}

#[test]
fn a_node_that_is_too_small_for_the_ceiling() {
    check(
        3,
        &[
            (|f| shrink(f, 384, 280), ""),
            (|f| shrink(f, 375, 280), ""),
            (|f| shrink(f, 256, 280), "warning node-too-small 2"),
            (|f| shrink(f, 256, 168), ""),
            (|f| shrink(f, 8192, 280), ""),
        ],
    );
    let mut facts = cluster(3);
    shrink(&mut facts, 256, 280);
    assert!(remedy(&facts, "node-too-small").contains("`quorate cluster set maxmemory 168mb`"));
    node(&mut facts, 1).memory.data = 170 * MIB;
    assert!(!remedy(&facts, "node-too-small").contains("maxmemory"), "that would evict data");
}
