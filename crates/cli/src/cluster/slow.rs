//! Renders the slow requests of all nodes as a text table.

use quorate_engine::metrics::{SlowRequest, SlowRequests};

use super::table::aligned;

const COLUMNS: [&str; 11] = [
    "UTC",
    "NODE",
    "CLIENT",
    "COMMAND",
    "TOTAL",
    "QUEUE",
    "FORWARD",
    "FSYNC",
    "REPLICATION",
    "READ-INDEX",
    "APPLY",
];

/// Renders a headline, one row per request, and the nodes that are missing.
pub(super) fn render(slow: &SlowRequests) -> String {
    let mut text = match slow.threshold_us.map(millis) {
        None => "slow requests are not recorded, because slowlog-log-slower-than is negative\n".to_owned(),
        Some(limit) if slow.requests.is_empty() => format!("no recent request took {limit} ms or more\n"),
        Some(limit) => format!("requests that took {limit} ms or more, newest first; times in ms\n"),
    };
    if !slow.requests.is_empty() {
        text.push_str(&aligned(COLUMNS, slow.requests.iter().map(row)));
    }
    text.extend(slow.missing.iter().map(|(node, reason)| format!("node {node} is not included: {reason}\n")));
    text
}

fn row(request: &SlowRequest) -> [String; COLUMNS.len()] {
    let second = request.time_ms.div_euclid(1000).rem_euclid(86_400);
    let stage = |micros| if micros == 0 { "-".to_owned() } else { millis(micros) };
    [
        format!("{:02}:{:02}:{:02}", second / 3600, second / 60 % 60, second % 60),
        request.node.to_string(),
        if request.client.is_empty() { "-".to_owned() } else { request.client.clone() },
        match request.commands {
            0 | 1 => request.command.clone(),
            commands => format!("{} (+{})", request.command, commands - 1),
        },
        millis(request.total_us),
        stage(request.stages.queue_us),
        stage(request.stages.forward_us),
        stage(request.stages.fsync_us),
        stage(request.stages.replication_us),
        stage(request.stages.read_index_us),
        stage(request.stages.apply_us),
    ]
}

fn millis(micros: u64) -> String {
    format!("{}.{}", micros / 1000, micros % 1000 / 100)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn rendered(slow: serde_json::Value) -> String {
        render(&serde_json::from_value(slow).expect("slow requests"))
    }

    #[test]
    fn the_table_shows_each_stage_and_the_missing_nodes() {
        let request = json!({
            "node": 2, "time_ms": 90_061_500, "client": "h:1", "command": "set", "commands": 3, "total_us": 52_000,
            "stages": {"queue_us": 10, "forward_us": 400, "fsync_us": 50_000, "replication_us": 1500, "apply_us": 90},
        });
        let missing = json!({"3": {"reason": "unreachable", "detail": "refused"}});
        let expected = "requests that took 10.0 ms or more, newest first; times in ms\n\
            UTC       NODE  CLIENT  COMMAND   TOTAL  QUEUE  FORWARD  FSYNC  REPLICATION  READ-INDEX  APPLY\n\
            01:01:01  2     h:1     set (+2)  52.0   0.0    0.4      50.0   1.5          -           0.0\n\
            node 3 is not included: refused\n";
        assert_eq!(
            rendered(json!({"threshold_us": 10_000, "requests": [request], "missing": missing})),
            expected
        );
        assert_eq!(rendered(json!({"threshold_us": 2500})), "no recent request took 2.5 ms or more\n");
        assert!(rendered(json!({})).contains("not recorded"));
    }
}
