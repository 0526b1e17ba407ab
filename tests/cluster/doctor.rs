//! `quorate doctor` against real nodes. The unit tests of its rules cover each finding and its thresholds.

use std::assert_matches;

use quorate_testkit::{Authority, Cluster, wait_until};
use serde_json::Value;

use crate::{call_line, call_ok, finding_in, prepare_cluster, run, sample, start_cluster, wait_for};

/// Runs the command, and returns its exit status and its report.
pub(crate) fn doctor(cluster: &Cluster, arguments: &[&str]) -> (i32, Value) {
    let outcome = run(cluster, &[&["doctor", "--json"], arguments].concat());
    (outcome.code, serde_json::from_str(&outcome.out).unwrap_or_default())
}

/// Waits for a finding, and returns it with the exit status. A busy machine may cause further findings.
pub(crate) fn wait_finding(
    cluster: &Cluster,
    arguments: &[&str],
    id: &str,
    node: Option<u64>,
) -> (i32, Value) {
    wait_for(&format!("the doctor finds {id}"), || {
        let (status, report) = doctor(cluster, arguments);
        let is_wanted = |finding: &&Value| finding["id"] == id && finding["node"].as_u64() == node;
        Some((status, report["findings"].as_array()?.iter().find(is_wanted)?.clone()))
    })
}

#[test]
fn the_doctor_sees_the_facts_of_other_nodes_and_works_without_a_quorum() {
    let mut cluster = prepare_cluster(3, &[]);
    cluster.add_args(2, &["--read-mode", "lease"]);
    cluster.start_all();
    let url = cluster.nodes[0].admin.to_string();
    let url = ["--url", url.as_str()];

    let (_, settings) = wait_finding(&cluster, &url, "settings-differ", None);
    assert!(settings["evidence"].as_str().is_some_and(|text| text.contains("lease on node 3")), "{settings}");

    call_ok(&mut cluster.client(0), &["CONFIG", "SET", "requirepass", "sesame"]);
    let mut client = cluster.client(0);
    for line in ["sesame", "sesame", "sesame", "AUTH sesame", "json.set key $ value", "FAILOVER"] {
        call_line(&mut client, line);
    }
    let (_, commands) = wait_finding(&cluster, &url, "unsupported-commands", None);
    let evidence = commands["evidence"].as_str().unwrap_or_default();
    assert!(evidence.ends_with(": FAILOVER (1), JSON.SET (1)."), "{commands}");

    cluster.kill(2);
    let (status, _) = wait_finding(&cluster, &url, "node-unreachable", Some(3));
    assert_matches!(status, 1 | 2);
    cluster.kill(1);
    assert_eq!(wait_finding(&cluster, &url, "no-quorum", None).0, 2);

    // A restarted node rejects requests as a loading Redis does, which must not hide the outage.
    cluster.kill(0);
    cluster.spawn(0);
    assert_eq!(wait_finding(&cluster, &url, "no-quorum", None).0, 2);

    cluster.kill(0);
    let (status, report) = doctor(&cluster, &url);
    assert_eq!((status, report["status"].as_str()), (3, Some("unknown")));
    assert_eq!(doctor(&cluster, &["--no-such-flag"]).0, 3);
}

#[test]
fn the_doctor_reports_what_clients_get_and_names_them() {
    let cluster = start_cluster(1, &[]);
    let url = cluster.nodes[0].admin.to_string();
    let mut client = cluster.client(0);
    for line in [
        "CLIENT SETNAME billing",
        "ACL SETUSER app on >right",
        "CONFIG SET maxmemory 1 maxmemory-policy volatile-lru",
    ] {
        call_line(&mut client, line);
    }
    let findings = wait_for("the doctor finds the failed writes and logins", || {
        for line in ["SET key value", "AUTH app wrong"] {
            call_line(&mut client, line);
        }
        let (_, report) = doctor(&cluster, &["--url", &url]);
        Some([finding_in(&report, "requests-failing")?, finding_in(&report, "failed-logins")?])
    });
    assert!(findings[0]["evidence"].as_str().is_some_and(|text| text.contains("OOM")), "{findings:?}");
    let source = findings[1]["sources"][0].as_str();
    assert!(source.is_some_and(|source| source.starts_with("127.0.0.1 (billing): ")), "{findings:?}");

    wait_for("an application's own errors alongside successes are no finding", || {
        call_line(&mut client, "EVALSHA 0000000000000000000000000000000000000000 0");
        call_line(&mut client, "GET key");
        let (_, report) = doctor(&cluster, &["--url", &url]);
        report["findings"].as_array()?.iter().all(|finding| finding["id"] != "requests-failing").then_some(())
    });
}

#[test]
fn the_check_of_a_host_recognizes_a_running_node_and_leaves_it_alone() {
    let mut cluster = prepare_cluster(1, &[]);
    let (node, config) = (&cluster.nodes[0], cluster.dir().join("quorate.toml"));
    let (data, resp, peer) = (node.data.display(), node.resp, node.peer);
    let settings = format!(
        "node = 1\npeers = '1={peer}'\ndata-dir = '{data}'\nresp-bind = '{resp}'\npeer-bind = '{peer}'\nadmin-bind = ''"
    );
    std::fs::write(&config, settings).expect("a writable directory");
    let config = ["--config", config.to_str().expect("a UTF-8 path")];

    let (_, report) = doctor(&cluster, &config);
    assert!(report["verdict"].is_string() && !report.to_string().contains("config-invalid"), "{report}");
    assert!(!cluster.nodes[0].data.exists());

    cluster.start_all();
    wait_finding(&cluster, &config, "node-running", None);
    call_ok(&mut cluster.client(0), &["SET", "key", "value"]);

    std::fs::write(config[1], "nodes = 1").expect("a writable directory");
    assert_eq!(wait_finding(&cluster, &config, "config-invalid", None).0, 2);
}

#[test]
fn files_that_would_fail_a_restart_are_reported_until_they_are_repaired() {
    const ID: &str = "declared-file-not-applied";
    let mut cluster = crate::tls::prepare(&Authority::new("ours"), &["--peer-tls", "yes"]);
    let mut files = vec![("tls-key-file", cluster.dir().join("node0.key"))];
    for setting in ["secret-file", "requirepass-file", "voters-file"] {
        for node in 0..3 {
            let path = cluster.dir().join(format!("{setting}-{node}"));
            std::fs::write(&path, if setting == "voters-file" { "3" } else { "0123456789abcdef" })
                .expect("written");
            cluster.add_args(node, &[&format!("--{setting}={}", path.display())]);
            files.extend((node == 0).then_some((setting, path)));
        }
    }
    cluster.start_all();
    let url = cluster.nodes[1].admin.to_string();
    let report = || doctor(&cluster, &["--url", &url]).1;
    let gauge =
        |setting| sample(&cluster, 0, &format!("quorate_declared_file_in_sync{{setting=\"{setting}\"}}"));

    for (_, path) in &files {
        std::fs::rename(path, path.with_extension("away")).expect("renamed");
    }
    for (setting, _) in &files {
        wait_until(setting, || {
            finding_in(&report(), ID).is_some_and(|found| found.to_string().contains(setting))
        });
        assert_eq!(gauge(setting), Some(0.0));
    }
    for (_, path) in &files {
        std::fs::rename(path.with_extension("away"), path).expect("renamed");
    }
    wait_until("the finding ends", || {
        files.iter().all(|(setting, _)| gauge(setting).is_none()) && finding_in(&report(), ID).is_none()
    });
}
