//! The output of commands with `--json`, as a script reads it: the fields and their types.

use std::collections::BTreeSet;

use quorate_testkit::Cluster;
use serde_json::Value;

use crate::run;

/// Objects whose keys are data, not field names.
const MAPS: [&str; 6] = ["nodes", "databases", "requests", "operations", "errors", "formats"];

/// Runs the commands that scripts use against a cluster, and records the fields of their output.
pub(super) fn facts(cluster: &Cluster) -> Vec<String> {
    let node = &cluster.nodes[0];
    let (url, resp) = (format!("https://{}", node.admin), node.resp.to_string());
    let [ca, backup, dump, restored] = ["ca.crt", "backup", "dump.rdb", "restored"]
        .map(|name| cluster.dir().join(name).display().to_string());
    let peers = format!("1={}", node.peer);
    let runs: [&[&str]; 11] = [
        &["version"],
        &["cluster", "status", "--url", &url, "--cacert", &ca],
        &["cluster", "snapshot", "--url", &url, "--cacert", &ca],
        &["bench", &resp, "--profile", "set", "-n", "100", "--keys", "10"],
        &["bench", &resp, "--profile", "P1", "-n", "200", "--rate", "1000", "--verify"],
        &["backup", &backup, "--url", &url, "--cacert", &ca],
        &["verify", &backup],
        &["restore", &backup, "--data-dir", &restored, "--node", "1", "--peers", &peers],
        &["export", &dump, "--from", &resp],
        &["import", &dump, "--dry-run"],
        &["import", &dump, "--to", &resp, "--on-conflict", "replace"],
    ];
    let mut lines = BTreeSet::new();
    for arguments in runs {
        let text = run(cluster, &[arguments, &["--json"]].concat()).success().out;
        let words = if arguments[0] == "cluster" { 2 } else { 1 };
        for value in serde_json::Deserializer::from_str(&text).into_iter::<Value>() {
            let value = value.unwrap_or_else(|error| panic!("{arguments:?}: {error}: {text}"));
            let event = value["event"].as_str().map(|event| format!(" {event}")).unwrap_or_default();
            describe(&format!("quorate {} --json{event} ", arguments[..words].join(" ")), &value, &mut lines);
        }
    }
    lines.into_iter().collect()
}

fn describe(subject: &str, value: &Value, lines: &mut BTreeSet<String>) {
    let kind = match value {
        // Another run reveals its type.
        Value::Null => return,
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(items) => {
            items.iter().for_each(|item| describe(&format!("{subject}[]"), item, lines));
            "array"
        }
        Value::Object(fields) => {
            let is_map = MAPS.iter().any(|map| subject.ends_with(&format!(".{map}")));
            for (name, field) in fields {
                describe(&format!("{subject}.{}", if is_map { "*" } else { name.as_str() }), field, lines);
            }
            "object"
        }
    };
    lines.insert(format!("{}: {kind}", subject.trim_end()));
}
