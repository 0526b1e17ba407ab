//! Compatibility of the interfaces that need a running node: the HTTP API, metrics, `INFO` fields and `--json` output.
//!
//! The nodes use TLS on all ports, because some metrics exist only then. `quorate_testkit::compat` has the rules.

mod http;
mod output;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};

use quorate_testkit::compat::{keep, keep_all};
use quorate_testkit::{Authority, Client, Cluster, Valid};

use crate::{prepare_cluster, tls, wait_for};

/// TLS on every port, and followers that report themselves as replicas.
const FLAGS: [&str; 12] = [
    "--peer-tls",
    "yes",
    "--admin-tls",
    "yes",
    "--tls-port",
    "127.0.0.1:0",
    "--sentinel-tls-port",
    "127.0.0.1:0",
    "--tls-auth-clients",
    "optional",
    "--roles",
    "leader",
];

/// `GET path` of a node's admin API: the body of a success.
fn http_get(cluster: &Cluster, i: usize, path: &str) -> Option<String> {
    let mut stream = tls::connect(cluster, cluster.nodes[i].admin, "127.0.0.1").ok()?;
    write!(stream, "GET {path} HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n").and_then(|()| stream.flush()).ok()?;
    let mut response = Vec::new();
    // Once the response has arrived, it does not matter how the connection ends.
    let _ = stream.read_to_end(&mut response);
    let response = String::from_utf8(response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    head.lines().next()?.contains(" 200 ").then(|| body.to_owned())
}

#[test]
fn a_running_node_keeps_its_released_interfaces() {
    let mut cluster = prepare_cluster(3, &FLAGS);
    let dir = cluster.dir().to_owned();
    let ca = Authority::new("ours");
    let [nodes, clients] = [ca.write(&dir, "ca"), Authority::new("clients").write(&dir, "clients")];
    let (cert, key) = ca.issue(&dir, "node", &["127.0.0.1"], Valid::Now);
    let files = [
        ("--tls-cert-file", cert),
        ("--tls-key-file", key),
        ("--tls-ca-cert-file", clients),
        ("--peer-tls-ca-cert-file", nodes),
    ];
    for i in 0..3 {
        for (flag, path) in &files {
            cluster.add_args(i, &[flag, &path.display().to_string()]);
        }
        cluster.spawn(i);
    }
    for i in 0..3 {
        wait_for("a node serves", || http_get(&cluster, i, "/readyz"));
    }

    let document = http_get(&cluster, 0, "/openapi.json").expect("the document");
    keep_all("http.txt", "a program", &http::facts(&serde_json::from_str(&document).expect("JSON")));
    let has_all_clocks = |text: &String| text.matches("quorate_clock_ahead_seconds{").count() == 3;
    let has_limits = |text: &String| {
        ["disk_free", "memory_ceiling"].iter().all(|name| text.contains(&format!("quorate_{name}_bytes ")))
    };
    let shown = wait_for("a node knows all clocks", || {
        http_get(&cluster, 0, "/metrics").filter(has_all_clocks).filter(has_limits)
    });
    keep_all("metrics.txt", "a dashboard", &metrics(&shown));
    let fields: BTreeSet<_> = (0..3).flat_map(|i| info(&mut cluster.client(i))).collect();
    keep("info.txt", "a program", &fields.into_iter().collect::<Vec<_>>());
    keep("json.txt", "a script", &output::facts(&cluster));
}

/// Each series with its type, and the labels that it can have.
fn metrics(text: &str) -> Vec<String> {
    let mut types = BTreeMap::new();
    let mut lines = BTreeSet::new();
    for line in text.lines() {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|line| line.split_once(' ')) {
            types.insert(name, kind);
        }
        let Some((series, _)) = line.rsplit_once(' ').filter(|_| !line.starts_with('#')) else { continue };
        let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
        let family =
            ["_total", "_bucket", "_sum", "_count"].iter().find_map(|suffix| name.strip_suffix(suffix));
        let kind = types.get(name).or_else(|| types.get(family?));
        lines.insert(format!("{name}: {}", kind.unwrap_or_else(|| panic!("{name} has no type"))));
        // The values of these labels are not part of the interface.
        let unvalued = |label: &'_ str| match label.split_once('=') {
            Some((name @ ("le" | "version" | "cluster_id"), _)) => name.to_owned(),
            _ => label.to_owned(),
        };
        let labels = labels.trim_end_matches('}').split(',').map(unvalued).collect::<Vec<_>>().join(",");
        lines.insert(format!("{name}: series {{{labels}}}"));
    }
    lines.into_iter().collect()
}

/// Prefixes of `INFO` fields that end in a name or number.
const STEMS: [&str; 5] = ["cmdstat_", "errorstat_", "latency_percentiles_usec_", "db", "slave"];

/// Returns the `INFO` fields by section, and the keys within multi-value fields.
fn info(client: &mut Client) -> Vec<String> {
    client.call(&["SET", "key", "value", "EX", "1000"]).expect("a reply");
    client.call(&["GET"]).expect("an error is a reply");
    let text = client.text(&["INFO", "everything"]).expect("a text");
    let mut section = "";
    let mut lines = Vec::new();
    for line in text.lines() {
        // The case of a heading is not guaranteed.
        section =
            line.strip_prefix("# ").map_or(section, |heading| if heading == "CPU" { "Cpu" } else { heading });
        let Some((name, value)) = line.split_once(':') else { continue };
        let parts: Option<Vec<_>> = value.split(',').map(|part| part.split_once('=')).collect();
        let stem = STEMS.iter().find(|stem| name.starts_with(**stem)).filter(|_| parts.is_some());
        let name = stem.map_or_else(|| name.to_owned(), |stem| format!("{stem}*"));
        lines.push(format!("{name}: in section {section}"));
        let parts = parts.into_iter().flatten();
        lines.extend(parts.map(|(part, _)| format!("{name}: has {part}")));
    }
    lines
}
