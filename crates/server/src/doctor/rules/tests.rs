//! Each row changes the facts of a healthy cluster, and lists all findings that result.

mod causes;
mod outcomes;
mod remedies;
mod sites;

use quorate_engine::metrics::{Incidents, LongCommand};

use super::diagnose;
use crate::doctor::facts::{
    Certificate, Disk, Facts, Latency, Member, Memory, NodeFacts, SlowClass, compared_settings,
};
use crate::doctor::report::Status;
use crate::{ArchiveBranch, ArchiveGap, ArchiveStatus, ServeOptions};

const GIB: u64 = 1 << 30;
const DAY: i64 = 86_400;

type Change = fn(&mut Facts);

fn millis(mean: u64, median: u64) -> Latency {
    Latency { count: 20, mean_us: mean * 1000, median_us: median * 1000 }
}

/// A healthy cluster that node 1 leads and describes.
fn cluster(voters: u64) -> Facts {
    let member = |id: u64| Member {
        number: id as u32,
        address: format!("{id}:1"),
        is_voter: true,
        is_reachable: true,
        version: Some(("1.0.0".into(), 5)),
        clock_ahead_ms: Some(3),
        facts: Some(NodeFacts {
            election_ms: 500,
            fsync: millis(2, 2),
            disk: Disk { size: 50 * GIB, free: 40 * GIB, reserved: GIB, is_full: false },
            memory: Memory {
                used: 2 * GIB,
                limit: 100 * GIB,
                data: GIB,
                ceiling: 80 * GIB,
                ..Memory::default()
            },
            settings: compared_settings(&ServeOptions::default()),
            round_trips: (1..=voters).filter(|peer| *peer != id).map(|peer| (peer, millis(1, 1))).collect(),
            ..NodeFacts::default()
        }),
        ..Member::default()
    };
    let members = (1..=voters).map(|id| (id, member(id))).collect();
    Facts { answered_by: 1, leader: Some(1), members, ..Facts::default() }
}

fn member(facts: &mut Facts, id: u64) -> &mut Member {
    facts.members.get_mut(&id).unwrap()
}

fn node(facts: &mut Facts, id: u64) -> &mut NodeFacts {
    member(facts, id).facts.as_mut().unwrap()
}

fn kill(facts: &mut Facts, id: u64) {
    let member = member(facts, id);
    (member.is_reachable, member.version, member.facts) = (false, None, None);
}

fn run_script(facts: &mut Facts, running_ms: u64) {
    let script =
        LongCommand { name: "EVAL_RO".into(), is_script: true, running_ms, ..LongCommand::default() };
    node(facts, 2).long_command = Some(script);
}

fn all_unready(facts: &mut Facts) {
    facts.members.values_mut().for_each(|member| member.is_unready = true);
}

fn lag(facts: &mut Facts, id: u64) {
    member(facts, id).is_unready = true;
    node(facts, id).is_lagging = true;
}

fn delay(facts: &mut Facts, links: &[(u64, u64)], ms: u64) {
    for (one, other) in links {
        node(facts, *one).round_trips.insert(*other, millis(ms, ms));
        node(facts, *other).round_trips.insert(*one, millis(ms, ms));
    }
}

fn add_learner(facts: &mut Facts, seconds: u64, is_listed: bool) {
    let learner = Member { number: 9, is_voter: false, is_unpromoted: true, ..member(facts, 1).clone() };
    facts.members.insert(9, learner);
    node(facts, 1).learners.insert(9, seconds);
    node(facts, 1).listed.extend(is_listed.then_some(9));
}

fn expire(facts: &mut Facts, seconds_left: i64) {
    node(facts, 2).certificates =
        vec![Certificate { name: "certificate for the peers".into(), seconds_left }];
}

fn set(facts: &mut Facts, name: &str, value: &str) {
    node(facts, 2).settings.insert(name.into(), value.into());
}

/// Gives node 2 the setting `peers`, with the host of each number.
fn list(facts: &mut Facts, hosts: &[u32], seconds: u64) {
    node(facts, 2).peers = (1..).zip(hosts.iter().map(|host| format!("{host}:1"))).collect();
    node(facts, 1).members_seconds = seconds;
}

/// Each expected finding is its severity, its id and any node.
fn check(voters: u64, rows: &[(Change, &str)]) {
    for (row, (change, expected)) in rows.iter().enumerate() {
        let mut facts = cluster(voters);
        change(&mut facts);
        let findings = diagnose(&facts).findings;
        let mut found = Vec::new();
        for finding in &findings {
            let node = finding.node.map(|id| format!(" {id}")).unwrap_or_default();
            found.push(format!("{} {}{node}", finding.severity.name(), finding.id));
            assert!(!finding.evidence.is_empty() && !finding.remedy.is_empty(), "{finding:?}");
        }
        assert_eq!(found.join(", "), *expected, "row {row}: {findings:#?}");
    }
}

fn suffer(facts: &mut Facts, kind: &str, recent: &[u64]) {
    let incidents = Incidents {
        recent: recent.to_vec(),
        causes: vec![("OOM".into(), 9)],
        sources: vec![("10.0.0.9 (billing)".into(), 9)],
        ..Incidents::default()
    };
    node(facts, 2).incidents.insert(kind.into(), incidents);
}

fn slow_down(facts: &mut Facts, median_ms: u64, normal_ms: u64) {
    let (recent, normal_median_us) = (millis(median_ms, median_ms), normal_ms * 1000);
    node(facts, 2).slow_classes = vec![SlowClass { name: "write".into(), recent, normal_median_us }];
}

#[test]
fn findings_about_clients() {
    check(
        3,
        &[
            (|f| suffer(f, "request-failed", &[0, 0, 0, 0, 900]), ""),
            (|f| suffer(f, "request-failed", &[9, 9, 9, 0, 0]), ""),
            (|f| suffer(f, "request-failed", &[0, 0, 1, 1, 0]), "warning requests-failing"),
            (|f| suffer(f, "request-failed", &[1, 1, 1, 1, 0]), "critical requests-failing"),
            (|f| suffer(f, "connection-rejected", &[1; 5]), "critical connections-rejected"),
            (|f| suffer(f, "client-disconnected", &[1; 5]), "warning clients-disconnected"),
            (|f| suffer(f, "slow-command", &[1; 5]), "warning slow-commands"),
            (|f| run_script(f, 1_000), ""),
            (|f| run_script(f, 9_000), "warning long-command 2"),
            (
                |f| {
                    run_script(f, 9_000);
                    lag(f, 2);
                },
                "warning no-fault-tolerance, warning long-command 2",
            ),
            (|f| suffer(f, "login-failed", &[1; 5]), ""),
            (|f| suffer(f, "login-failed", &[2; 5]), "warning failed-logins"),
            (|f| suffer(f, "of-a-later-version", &[2; 5]), ""),
            (|f| slow_down(f, 300, 2), "warning high-latency"),
            (|f| slow_down(f, 300, 100), ""),
            (
                |f| {
                    slow_down(f, 300, 2);
                    node(f, 2).fsync = millis(200, 200);
                },
                "warning slow-fsync 2",
            ),
            (
                |f| {
                    suffer(f, "request-failed", &[1; 5]);
                    lag(f, 2);
                },
                "warning no-fault-tolerance, warning node-lagging 2",
            ),
        ],
    );
}

#[test]
fn the_verdict_starts_with_the_symptom_and_only_the_sources_name_clients() {
    let mut facts = cluster(3);
    suffer(&mut facts, "request-failed", &[1; 5]);
    let report = diagnose(&facts);
    assert_eq!(report.verdict, "Critical. Requests are failing. The cluster survives one node failure.");
    assert_eq!(report.findings[0].sources, Some(vec!["10.0.0.9 (billing): 9".into()]));
    assert!(!format!("{:?}", report.anonymized()).contains("billing"));
}

#[test]
fn a_link_that_works_in_one_direction() {
    fn block(facts: &mut Facts, from: u64) {
        node(facts, from).unreached.insert(3);
        node(facts, 3).reached.insert(from);
    }
    check(
        3,
        &[
            (|f| node(f, 1).unreached = [3].into(), ""),
            (|f| block(f, 2), "warning one-way-link 3"),
            (|f| block(f, 1), "warning no-fault-tolerance, warning one-way-link 3"),
            (
                |f| {
                    block(f, 1);
                    lag(f, 3);
                },
                "warning no-fault-tolerance, warning one-way-link 3",
            ),
        ],
    );
}

#[test]
fn findings_about_availability() {
    check(
        3,
        &[
            (|_| (), ""),
            (|f| f.leader = None, ""),
            (|f| (f.is_joint, f.has_joint_quorum) = (true, true), ""),
            (|f| f.is_joint = true, "critical no-quorum"),
            (|f| f.members.clear(), "critical node-not-ready"),
            (|f| *f = Facts { is_recovering: true, ..Facts::default() }, "warning node-not-ready"),
            (|f| member(f, 2).is_draining = true, "info node-draining 2"),
            (|f| member(f, 2).is_unready = true, "warning no-fault-tolerance, warning node-not-ready 2"),
            (|f| lag(f, 2), "warning no-fault-tolerance, warning node-lagging 2"),
            (|f| kill(f, 3), "warning no-fault-tolerance, warning node-unreachable 3"),
            (|f| (member(f, 3).version, member(f, 3).facts) = (None, None), "warning no-fault-tolerance"),
            (all_unready, "critical node-not-ready"),
            (
                |f| {
                    all_unready(f);
                    f.leader = None;
                },
                "critical no-leader",
            ),
            (
                |f| {
                    all_unready(f);
                    kill(f, 2);
                    kill(f, 3);
                },
                "critical no-quorum, warning node-unreachable 2, warning node-unreachable 3",
            ),
        ],
    );
    check(5, &[(|f| kill(f, 3), "warning node-unreachable 3")]);
    check(2, &[(|_| (), "warning no-fault-tolerance")]);
}

#[test]
fn findings_about_managed_membership() {
    check(
        3,
        &[
            (
                |f| node(f, 1).voters_obstacle = "node 5 has not joined yet".into(),
                "warning voter-change-blocked",
            ),
            (
                |f| {
                    add_learner(f, 600, true);
                    node(f, 1).voters_wanted = 3;
                },
                "",
            ),
        ],
    );
}

#[test]
fn findings_about_learners() {
    check(
        3,
        &[
            (|f| add_learner(f, 599, true), "info learner-not-promoted 9"),
            (|f| add_learner(f, 600, true), "warning learner-not-promoted 9"),
            (|f| add_learner(f, 600, false), "info learner-not-promoted 9"),
        ],
    );
    check(1, &[(|_| (), ""), (|f| add_learner(f, 600, false), "warning learner-not-promoted 9")]);
}

#[test]
fn a_cause_hides_its_consequences() {
    check(
        5,
        &[
            (
                |f| {
                    delay(f, &[(1, 3), (2, 3)], 900);
                    node(f, 1).lossy.insert(3);
                    node(f, 1).lookups.insert(3, "no such name".into());
                    member(f, 3).clock_ahead_ms = Some(-9000);
                    kill(f, 3);
                },
                "warning node-unreachable 3",
            ),
            (
                |f| {
                    lag(f, 2);
                    node(f, 2).fsync = millis(300, 300);
                },
                "warning slow-fsync 2",
            ),
            (
                |f| {
                    lag(f, 2);
                    node(f, 3).fsync = millis(300, 300);
                },
                "warning node-lagging 2, warning slow-fsync 3",
            ),
            (
                |f| {
                    member(f, 2).is_unready = true;
                    node(f, 2).disk = Disk { size: GIB, free: 0, reserved: 5, is_full: true };
                },
                "critical disk-full 2",
            ),
            (
                |f| {
                    delay(f, &[(1, 2)], 900);
                    node(f, 1).lossy.insert(2);
                },
                "critical slow-link",
            ),
        ],
    );
}

#[test]
fn findings_about_disks() {
    check(
        3,
        &[
            (|f| node(f, 2).fsync = millis(100, 100), ""),
            (|f| node(f, 2).fsync = millis(101, 98), "warning slow-fsync 2"),
            (|f| node(f, 2).fsync = millis(501, 400), "critical slow-fsync 2"),
            (|f| node(f, 2).fsync = millis(400, 2), ""),
            (|f| node(f, 2).fsync = Latency { count: 1, ..millis(900, 900) }, ""),
            (
                |f| {
                    *node(f, 2) =
                        NodeFacts { election_ms: 2000, fsync: millis(300, 300), ..NodeFacts::default() }
                },
                "",
            ),
            (|f| node(f, 2).fsync_pending_ms = 5001, "critical slow-fsync 2"),
            (|f| node(f, 2).disk.free = 5 * GIB, ""),
            (|f| node(f, 2).disk.free = 4 * GIB, "warning disk-space-low 2"),
            (|f| node(f, 2).disk.size = 4000 * GIB, ""),
            (|f| node(f, 2).disk.reserved = 41 * GIB, "warning disk-space-low 2"),
        ],
    );
}

#[test]
fn findings_about_links() {
    check(
        3,
        &[
            (|f| delay(f, &[(1, 3), (2, 3)], 100), ""),
            (|f| delay(f, &[(1, 3), (2, 3)], 150), "warning slow-link 3"),
            (|f| delay(f, &[(1, 2), (1, 3)], 600), "critical slow-link 1"),
            (|f| delay(f, &[(2, 3)], 150), "warning slow-link"),
            (|f| delay(f, &[(1, 2), (1, 3), (2, 3)], 150), "warning slow-link"),
            (|f| node(f, 1).round_trips = [(2, millis(300, 300)), (3, millis(300, 300))].into(), ""),
            (|f| node(f, 1).lossy = [2].into(), "critical large-packets-dropped"),
            (
                |f| {
                    (node(f, 1).lossy, node(f, 2).lossy) = ([3].into(), [3].into());
                    member(f, 3).facts = None;
                },
                "critical large-packets-dropped 3",
            ),
            (|f| node(f, 2).lookups = [(3, "slow".into())].into(), "warning slow-dns 2"),
        ],
    );
}

#[test]
fn findings_about_memory_clocks_and_certificates() {
    fn cache(facts: &mut Facts, id: u64) -> &mut Memory {
        let memory = &mut node(facts, id).memory;
        memory.evicts = true;
        memory
    }
    check(
        3,
        &[
            (|f| node(f, 2).memory.used = 79 * GIB, ""),
            (|f| node(f, 2).memory.used = 80 * GIB, "warning memory-high 2"),
            (|f| node(f, 2).memory.used = 90 * GIB, "critical memory-high 2"),
            (|f| cache(f, 2).used = 89 * GIB, ""),
            (|f| cache(f, 2).used = 90 * GIB, "warning memory-high 2"),
            (|f| cache(f, 2).used = 95 * GIB, "critical memory-high 2"),
            (|f| node(f, 2).memory.data = 72 * GIB, "warning memory-high"),
            (|f| (1..=3).for_each(|id| node(f, id).memory.maxmemory = GIB), "critical memory-high"),
            (|f| member(f, 2).clock_ahead_ms = Some(1000), ""),
            (|f| member(f, 2).clock_ahead_ms = Some(i64::MIN), "warning clock-skew 2"),
            (|f| (1..=3).for_each(|id| member(f, id).clock_ahead_ms = Some(5000)), "warning clock-skew"),
            (
                |f| (1..=3).for_each(|id| member(f, id).clock_ahead_ms = Some(-1000 * DAY)),
                "warning clock-skew",
            ),
            (|f| expire(f, 30 * DAY), ""),
            (|f| expire(f, 7 * DAY), "warning certificate-expiring 2"),
            (|f| expire(f, DAY), "critical certificate-expiring 2"),
            (|f| expire(f, -1), "critical certificate-expiring 2"),
        ],
    );
}

#[test]
fn findings_about_configuration() {
    check(
        3,
        &[
            (|f| member(f, 2).version = Some(("0.2.0".into(), 5)), "warning mixed-versions"),
            (|f| member(f, 2).version = Some(("1.0.0".into(), 3)), "warning mixed-versions"),
            (|f| member(f, 2).facts = None, ""),
            (|f| set(f, "election", "1s"), "warning settings-differ"),
            (|f| set(f, "read-mode", "lease"), "info settings-differ"),
            (|f| list(f, &[1, 2, 3], 3600), ""),
            (|f| list(f, &[1, 7, 3], 3600), ""),
            (|f| list(f, &[1, 2, 7], 60), "info peers-outdated"),
            (|f| list(f, &[1, 2, 7], 3600), "warning peers-outdated"),
            (|f| list(f, &[1, 2, 3, 4], 3600), "warning peers-outdated"),
            (|f| list(f, &[1, 2], 3600), "info peers-outdated"),
            (|f| node(f, 2).open_ports = vec!["resp-bind a:1".into()], "warning open-port 2"),
            (|f| node(f, 2).unsupported = [("JSON.SET".into(), 2)].into(), "info unsupported-commands"),
        ],
    );
}

fn archive(facts: &mut Facts, id: u64) -> &mut ArchiveStatus {
    node(facts, id).archive.get_or_insert_default()
}

#[test]
fn findings_about_the_archive() {
    fn gap(facts: &mut Facts, age_ms: i64) {
        archive(facts, 1).gaps = vec![ArchiveGap { first: 5, last: 9, time_ms: -age_ms }];
    }
    check(
        3,
        &[
            (|f| archive(f, 1).lag_ms = 60_000, ""),
            (|f| archive(f, 1).lag_ms = 60_001, "warning archive-behind"),
            (|f| (archive(f, 1).lag_ms, archive(f, 2).lag_ms) = (0, 99_000), ""),
            (|f| archive(f, 2).lag_ms = 99_000, "warning archive-behind"),
            (
                |f| (archive(f, 1).lag_ms, archive(f, 1).error) = (99_000, Some("denied".into())),
                "warning archive-failing",
            ),
            (|f| archive(f, 1).restore_problem = Some("several".into()), "warning archive-restore-blocked"),
            (
                |f| {
                    (archive(f, 1).restore_problem, archive(f, 1).error) =
                        (Some("down".into()), Some("down".into()))
                },
                "warning archive-failing",
            ),
            (
                |f| {
                    archive(f, 1).rolled_back =
                        vec![ArchiveBranch { cluster: Default::default(), last: Default::default() }];
                    archive(f, 1).restore_problem = Some("several".into());
                },
                "critical archive-ahead",
            ),
            (|f| gap(f, 3_599_999), "warning archive-gap"),
            (|f| gap(f, 3_600_000), "info archive-gap"),
            (|f| set(f, "archive", "/backup"), "warning settings-differ"),
        ],
    );
}

#[test]
fn findings_about_durability() {
    fn report_loss(facts: &mut Facts, age_ms: i64) {
        let report = serde_json::json!({ "after_ms": 1, "reported_ms": 1000 });
        node(facts, 2).durability.loss = serde_json::from_value(report).unwrap();
        node(facts, 2).time_ms = 1000 + age_ms;
    }
    check(
        3,
        &[
            (|f| report_loss(f, DAY * 1000 - 1), "warning write-loss"),
            (|f| report_loss(f, DAY * 1000), ""),
            (|f| node(f, 2).durability.in_doubt = true, ""),
        ],
    );
    let is_found = |in_doubt: &[u64], absent: Option<u64>| {
        let mut facts = Facts { leader: None, ..cluster(3) };
        all_unready(&mut facts);
        for id in in_doubt {
            node(&mut facts, *id).durability.in_doubt = true;
        }
        if let Some(id) = absent {
            kill(&mut facts, id);
        }
        diagnose(&facts).findings.iter().any(|finding| finding.id == "voters-in-doubt")
    };
    assert!(is_found(&[1, 2], Some(3)));
    assert!(!is_found(&[1], Some(3)));
    assert!(!is_found(&[1, 2, 3], None));
}

#[test]
fn the_verdict_summarises_the_findings() {
    let rows: [(u64, Change, Status, &str); 8] = [
        (3, |_| (), Status::Ok, "Healthy. The cluster survives one node failure."),
        (
            5,
            |f| member(f, 2).is_draining = true,
            Status::Ok,
            "Healthy. The cluster survives two node failures.",
        ),
        (1, |_| (), Status::Ok, "Healthy. The cluster has a single voter and survives no node failure."),
        (3, |f| kill(f, 2), Status::Warning, "Degraded. One more node failure stops the cluster."),
        (5, |f| kill(f, 2), Status::Warning, "Degraded. The cluster survives one node failure."),
        (3, |f| expire(f, -1), Status::Critical, "Critical. The cluster survives one node failure."),
        (2, |f| kill(f, 2), Status::Critical, "Unavailable. The cluster has no quorum."),
        (3, all_unready, Status::Critical, "Unavailable. No node is ready to serve clients."),
    ];
    for (voters, change, status, verdict) in rows {
        let mut facts = cluster(voters);
        change(&mut facts);
        let report = diagnose(&facts);
        assert_eq!((report.status, report.verdict.as_str()), (status, verdict));
    }
}

#[test]
fn evidence_names_the_values_and_the_report_names_unchecked_members() {
    let mut facts = cluster(4);
    set(&mut facts, "election", "1s");
    node(&mut facts, 1).unsupported = [("FAILOVER".into(), 1), ("JSON.SET".into(), 2)].into();
    node(&mut facts, 2).unsupported = [("JSON.SET".into(), 3)].into();
    member(&mut facts, 4).facts = None;
    let report = diagnose(&facts);
    assert_eq!(
        Vec::from_iter(report.findings.iter().map(|finding| finding.evidence.as_str())),
        [
            "`election` is 1s on node 2; 500ms on nodes 1 and 3.",
            "Recently rejected, with the number of calls so far: FAILOVER (1), JSON.SET (5).",
        ]
    );
    assert_eq!(report.unchecked, [4]);
}
