//! The causes in clients, data and hosts, and remedies that depend on the settings.

use quorate_engine::admin::Acknowledge;
use quorate_engine::metrics::{HotKey, HotKeys, UnreadOutput};

use super::*;
use crate::doctor::facts::Connections;
use crate::doctor::trends::{Evictions, Forecast, GrowingGroup, Level};

const NAME: &str = "private-name";

/// Sets the requests per second of every node: for one key, and for others.
fn heat(facts: &mut Facts, per_second: u64, others: u64) {
    let key = HotKey { name: NAME.into(), per_second, command: "get".into(), client: NAME.into(), db: 0 };
    for id in 1..=3 {
        node(facts, id).hot_keys = HotKeys { per_second: per_second + others, keys: vec![key.clone()] };
    }
}

fn forecast(percent: u64) -> Option<Forecast> {
    Some(Forecast { level: Level { used: percent, limit: 100 }, per_minute: 5, seconds_left: 600 })
}

fn evict(facts: &mut Facts, queues: u64) {
    node(facts, 2).trends.evictions = Evictions { keys: 9, queues, example: NAME.into() };
    node(facts, 2).policy = "allkeys-lru".into();
}

fn stop_reading(facts: &mut Facts, is_subscriber: bool, idle_seconds: u64) {
    let client = UnreadOutput { id: 7, client: NAME.into(), bytes: 1 << 20, is_subscriber, idle_seconds };
    node(facts, 2).trends.slow_clients = vec![client];
}

fn stop_acknowledging(facts: &mut Facts) {
    node(facts, 2).trends.growing_groups =
        vec![GrowingGroup { source: NAME.into(), pending: 500, added: 400, seconds: 40 }];
}

fn leak(facts: &mut Facts, open: u64) {
    node(facts, 2).trends.connections = forecast(open);
    node(facts, 2).connections = Some(Connections { open, limit: 100, sources: vec![(NAME.into(), open)] });
}

fn throttle(facts: &mut Facts, throttled: u64, periods: u64) {
    let host = &mut node(facts, 2).trends.host;
    (host.throttled_periods, host.cpu_periods) = (throttled, periods);
}

fn swap(facts: &mut Facts, bytes: u64, faults: u64) {
    let host = &mut node(facts, 2).trends.host;
    (host.swapped_bytes, host.major_faults) = (bytes, faults);
}

#[test]
fn each_cause_has_a_threshold() {
    check(
        3,
        &[
            (|f| heat(f, 333, 0), ""),
            (|f| heat(f, 334, 1000), ""),
            (|f| heat(f, 334, 0), "info hot-key"),
            (
                |f| {
                    heat(f, 334, 0);
                    slow_down(f, 300, 2);
                },
                "warning high-latency, warning hot-key",
            ),
            (|f| evict(f, 0), "info eviction-without-ttl"),
            (|f| evict(f, 1), "warning eviction-without-ttl"),
            (stop_acknowledging, "warning pending-entries-growing"),
            (|f| node(f, 2).trends.data = forecast(49), "info memory-filling"),
            (|f| node(f, 2).trends.data = forecast(50), "warning memory-filling"),
            (|f| node(f, 2).trends.disk = forecast(50), "warning disk-filling 2"),
            (|f| leak(f, 10), "info connections-growing 2"),
            (|f| leak(f, 89), "warning connections-growing 2"),
            (|f| leak(f, 90), "warning connections-high 2"),
            (|f| stop_reading(f, false, 0), "info slow-clients"),
            (|f| stop_reading(f, false, 20), "warning slow-clients"),
            (|f| stop_reading(f, true, 0), "warning slow-clients"),
            (|f| throttle(f, 49, 200), ""),
            (|f| throttle(f, 19, 19), ""),
            (|f| throttle(f, 50, 200), "warning cpu-throttled 2"),
            (|f| swap(f, GIB, 199), ""),
            (|f| swap(f, 0, 9000), ""),
            (|f| swap(f, GIB, 200), "warning swapping 2"),
            (
                |f| node(f, 2).declared_files = [("users-file".into(), "is invalid".into())].into(),
                "warning declared-file-not-applied 2",
            ),
        ],
    );
}

#[test]
fn only_the_sources_hold_names() {
    let changes: [Change; 5] = [
        |f| heat(f, 999, 0),
        |f| evict(f, 1),
        stop_acknowledging,
        |f| leak(f, 50),
        |f| stop_reading(f, true, 0),
    ];
    for change in changes {
        let mut facts = cluster(3);
        change(&mut facts);
        let report = diagnose(&facts);
        assert!(format!("{:?}", report.findings[0].sources).contains(NAME), "{report:?}");
        assert!(!format!("{:?}", report.anonymized()).contains(NAME));
    }
}

/// Each row has a problem, a change of the settings, and advice that is right only after that change.
#[test]
fn a_remedy_does_not_advise_what_is_already_the_case() {
    fn archive(facts: &mut Facts) -> &mut ArchiveStatus {
        node(facts, 1).archive.get_or_insert_default()
    }
    let rows: [(Change, Change, &str); 7] = [
        (
            |f| node(f, 2).memory.used = 80 * GIB,
            |f| node(f, 2).memory.has_maxmemory = true,
            "lower `maxmemory`",
        ),
        (|f| leak(f, 95), |f| node(f, 2).is_limited_by_capacity = true, "open file limit"),
        (
            |f| suffer(f, "request-failed", &[1; 5]),
            |f| node(f, 2).policy = "volatile-lru".into(),
            "`volatile-`",
        ),
        (|f| node(f, 2).trends.evictions.keys = 1, |f| evict(f, 0), "maxmemory-policy volatile-lru"),
        (
            |f| {
                let report = serde_json::json!({ "after_ms": 1, "reported_ms": 1000 });
                (node(f, 2).durability.loss, node(f, 2).time_ms) =
                    (serde_json::from_value(report).unwrap(), 2000);
            },
            |f| node(f, 2).durability.acknowledge = Acknowledge::Memory,
            "`acknowledge`",
        ),
        (
            |f| (archive(f).lag_ms, archive(f).archived_by) = (99_000, Some(1)),
            |f| node(f, 1).given = ["archive-interval".into()].into(),
            "`archive-interval`",
        ),
        (
            |f| archive(f).restore_problem = Some("several".into()),
            |f| node(f, 1).given = ["restore-to".into()].into(),
            "`restore-to`",
        ),
    ];
    for (problem, setting, advice) in rows {
        let mut facts = cluster(3);
        let is_advised = [problem, setting].map(|change| {
            change(&mut facts);
            diagnose(&facts).findings[0].remedy.contains(advice)
        });
        assert_eq!(is_advised, [false, true], "{advice}");
    }
}

fn delete_files(facts: &mut Facts, ids: &[u64]) {
    ids.iter().for_each(|id| node(facts, *id).missing_file = Some("identity".into()));
}

#[test]
fn a_pause_missing_files_and_lost_writes() {
    check(
        3,
        &[
            (
                |f| {
                    member(f, 2).is_unready = true;
                    node(f, 2).is_apply_paused = true;
                },
                "warning no-fault-tolerance, warning apply-paused 2",
            ),
            (|f| delete_files(f, &[2]), "critical data-files-missing 2"),
            (
                |f| {
                    kill(f, 3);
                    (1..=2).for_each(|id| node(f, id).lost_writes = [(3, 100)].into());
                },
                "critical lost-writes-found 3, warning no-fault-tolerance, warning node-unreachable 3",
            ),
        ],
    );
}

#[test]
fn a_restart_is_advised_only_while_a_majority_has_its_files() {
    let rows: [(u64, Change, bool); 4] = [
        (3, |f| delete_files(f, &[1]), true),
        (3, |f| delete_files(f, &[1, 2]), false),
        (3, |f| (delete_files(f, &[1]), kill(f, 3)).0, false),
        (1, |f| delete_files(f, &[1]), false),
    ];
    for (voters, change, is_advised) in rows {
        let mut facts = cluster(voters);
        change(&mut facts);
        let report = diagnose(&facts);
        assert_eq!(report.findings[0].remedy.contains("restart the node"), is_advised, "{report:?}");
        assert_eq!(report.failures_tolerated, Some(0));
    }
}
