//! The content of `quorate bug-report`: findings, status, metrics, events and settings of all nodes.
//!
//! Invariant: it holds no key, no value, no secret, and no client's address or name. Every part is either free of
//! them by its type, or is stripped here.

use std::collections::BTreeMap;

use quorate_engine::Node;
use quorate_engine::metrics::{Event, IncidentKind};
use serde::Serialize;
use serde_json::{Value, json};
use utoipa::ToSchema;

use super::{add_section, collect_section, commands, history, split_reports};
use crate::admin::settings::SECRETS;
use crate::{ServeOptions, doctor};

const SECTION: &str = "bug-report";

/// Everything that a bug report needs. Its fields are meant for people, and may change between versions.
#[derive(Debug, Default, Serialize, ToSchema)]
#[schema(value_type = Object)]
pub(crate) struct BugReport(BTreeMap<&'static str, Value>);

pub(super) fn register(node: &Node, options: &ServeOptions) {
    let node_settings = options.by_name();
    add_section(node, SECTION, move |node, ()| {
        let mut cluster_settings = BTreeMap::from_iter(node.applied_settings());
        cluster_settings.retain(|name, _| !SECRETS.contains(&name.as_str()));
        let incidents = node.incidents().into_iter().map(|(kind, mut incidents)| {
            incidents.sources.clear();
            (IncidentKind::name(kind), incidents)
        });
        json!({
            "node_settings": node_settings,
            "cluster_settings": cluster_settings,
            "incidents": BTreeMap::from_iter(incidents),
            "host": node.host_pressure(),
            "architecture": std::env::consts::ARCH,
        })
    });
}

/// Collects the report from the nodes that reply in time. It needs no quorum.
pub(crate) async fn collect(node: &Node) -> BugReport {
    let (doctor, status, metrics, (details, missing_details), commands, history, mut slow) = tokio::join!(
        doctor::examine(node),
        node.status(),
        node.cluster_metrics(),
        collect_section::<Value>(node, SECTION, ()),
        commands::collect(node),
        history::collect(node, None),
        node.slow_requests(),
    );
    for request in &mut slow.requests {
        request.client.clear();
    }
    let (metrics, missing_metrics) = split_reports(metrics);
    let events = Event::merge(metrics.values().flat_map(|node| node.events.iter().copied()));
    BugReport(BTreeMap::from([
        ("created_ms", json!(node.cluster_time_ms())),
        ("doctor", json!(doctor.anonymized())),
        ("status", json!(status)),
        ("events", json!(events)),
        ("metrics", json!(metrics)),
        ("nodes", json!(details)),
        ("missing", json!({ "metrics": missing_metrics, "nodes": missing_details })),
        ("commands", json!(commands)),
        ("history", json!(history)),
        ("slow_requests", json!(slow)),
    ]))
}
