//! The verdict follows the share of requests that succeed.

use quorate_engine::metrics::Outcomes;

use super::*;

/// One client of node 2 fails with `-NOPERM`, and node 1 has `succeeded` successes.
fn fail(facts: &mut Facts, recent: &[u64], succeeded: u64) {
    let count = recent.iter().sum();
    let failures = Incidents {
        total: count,
        recent: recent.to_vec(),
        causes: vec![("NOPERM".into(), count), ("WRONGTYPE".into(), 1)],
        sources: vec![("10.0.0.9 (billing)".into(), count)],
    };
    let weight = recent.iter().map(|count| Outcomes::CLIENT_WEIGHT_MAX.min(*count)).sum();
    node(facts, 2).outcomes = Outcomes { weight, failures, ..Outcomes::default() };
    node(facts, 1).outcomes = Outcomes { succeeded, ..Outcomes::default() };
}

#[test]
fn clients_keep_trying_and_nearly_none_succeeds() {
    check(
        3,
        &[
            (|f| fail(f, &[1; 5], 0), "critical requests-failing"),
            (|f| fail(f, &[9000; 5], 4), "critical requests-failing"),
            // A client in a tight loop, alongside one success per interval on another node.
            (|f| fail(f, &[9000; 5], 5), ""),
            (|f| fail(f, &[1, 1, 1, 1, 0], 0), ""),
            (|f| fail(f, &[0, 0, 900, 900, 900], 0), ""),
            (|f| fail(f, &[900, 900, 900, 0, 0], 0), ""),
            (
                |f| {
                    fail(f, &[900; 5], 0);
                    member(f, 3).facts = None;
                },
                "",
            ),
            (
                |f| {
                    fail(f, &[900; 5], 0);
                    kill(f, 3);
                },
                "critical requests-failing, warning no-fault-tolerance, warning node-unreachable 3",
            ),
            (
                |f| {
                    fail(f, &[900; 5], 9000);
                    suffer(f, "request-failed", &[1; 5]);
                },
                "critical requests-failing",
            ),
        ],
    );
}

#[test]
fn a_slow_probe_is_no_outage_and_hides_none() {
    let mut facts = cluster(3);
    fail(&mut facts, &[5; 5], 0);
    node(&mut facts, 2).outcomes.weight = 0;
    let report = diagnose(&facts);
    assert_eq!(report.verdict, "Healthy. The cluster survives one node failure.");
    assert_eq!(report.findings[0].sources, Some(vec!["10.0.0.9 (billing): 25".into()]));

    suffer(&mut facts, "request-failed", &[1; 5]);
    assert!(diagnose(&facts).verdict.starts_with("Critical. Requests are failing."));
}

#[test]
fn the_finding_names_the_commonest_failure_and_its_clients() {
    let mut facts = cluster(3);
    fail(&mut facts, &[20; 5], 0);
    let report = diagnose(&facts);
    assert!(report.verdict.starts_with("Critical. Requests are failing, and nearly none succeeds."));
    let finding = &report.findings[0];
    assert_eq!(finding.evidence, "100 failures on node 2 within 25 s: NOPERM: 100, WRONGTYPE: 1.");
    assert_eq!(finding.sources, Some(vec!["10.0.0.9 (billing): 100".into()]));
    assert!(finding.remedy.contains("`ACL LOG`"));
    assert!(!format!("{:?}", report.anonymized()).contains("billing"));
}

#[test]
fn aborted_transactions_get_the_remedy_for_their_queued_command() {
    let mut facts = cluster(3);
    fail(&mut facts, &[20; 5], 0);
    node(&mut facts, 2).outcomes.failures.causes = vec![("EXECABORT".into(), 50), ("NOPERM".into(), 50)];
    assert!(diagnose(&facts).findings[0].remedy.contains("`ACL LOG`"));
}
