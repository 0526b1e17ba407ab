//! Standby nodes, take-overs and related clusters.

use quorate_engine::take_over::{Rival, TakeOverState};

use super::*;

fn add_standby(facts: &mut Facts, age_ms: u64) {
    let standby = Member { number: 9, is_voter: false, is_standby: true, ..member(facts, 1).clone() };
    facts.members.insert(9, Member { copy_age_ms: age_ms, ..standby });
}

#[test]
fn a_standby_is_reported_only_when_its_copy_is_old() {
    check(
        3,
        &[
            (|facts| add_standby(facts, 30_999), ""),
            (|facts| add_standby(facts, 31_000), "warning standby-behind 9"),
            (|facts| member(facts, 2).copy_age_ms = 31_000, ""),
        ],
    );
    let mut facts = cluster(3);
    add_standby(&mut facts, 31_000);
    kill(&mut facts, 9);
    assert!(diagnose(&facts).findings.iter().any(|finding| finding.id == "standby-behind"));
}

#[test]
fn a_rival_is_critical_once_however_many_nodes_meet_it() {
    let meet: Change = |facts| {
        for id in 2..=3 {
            node(facts, id).rivals =
                vec![Rival { cluster: quorate_settings::ClusterId(7), peer: "9:1".into() }];
        }
    };
    check(3, &[(meet, "critical rival-cluster")]);
}

#[test]
fn a_held_node_is_not_taken_for_one_without_a_cluster() {
    for (state, id, remedy) in [
        (TakeOverState::Fenced, "node-fenced", "`quorate cluster rejoin`"),
        (TakeOverState::Frozen, "node-not-ready", "`--abort`"),
    ] {
        let findings = diagnose(&Facts { take_over: state, ..Facts::default() }).findings;
        let [finding] = &findings[..] else { panic!("{findings:#?}") };
        assert!(finding.id == id && finding.remedy.contains(remedy), "{finding:?}");
    }
}
