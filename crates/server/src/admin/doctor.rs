//! The routes of the health diagnosis.

use axum::{Extension, Json};
use utoipa_axum::routes;

use super::access::Level;
use super::backend::Local;
use super::registry::Routes;
use crate::doctor::{Report, examine};
use crate::inspect::bug_report::{BugReport, collect};
use crate::inspect::viewer::Viewer;

pub(super) fn routes() -> Routes {
    Routes::new()
        .search(Level::Admin, routes!(full_doctor))
        .for_outages()
        .route(Level::Status, routes!(doctor))
        .route(Level::Read, routes!(bug_report))
}

/// Diagnose the cluster as seen by this node: a verdict, and findings with evidence and remedies. Works without a
/// quorum. The response is 200 whatever the verdict.
#[utoipa::path(get, path = "/v1/doctor", tag = "health",
    responses((status = 200, description = "The diagnosis.", body = Report)))]
async fn doctor(local: Local) -> Json<Report> {
    Json(examine(&local.node).await.anonymized())
}

/// Diagnose the cluster, and name the clients and keys behind each finding in its `sources`. A Redis user sees them
/// only if it may run every command on every key.
#[utoipa::path(get, path = "/v1/doctor/full", tag = "health",
    responses((status = 200, description = "The diagnosis.", body = Report)))]
async fn full_doctor(local: Local, viewer: Extension<Viewer>) -> Json<Report> {
    let report = examine(&local.node).await;
    Json(if viewer.is_unrestricted() { report } else { report.anonymized() })
}

/// Collect findings, status, metrics, events and settings from all nodes, without keys, values, secrets or the names
/// of clients. Works without a quorum.
#[utoipa::path(get, path = "/v1/bug-report", tag = "health",
    responses((status = 200, description = "The report.", body = BugReport)))]
async fn bug_report(local: Local) -> Json<BugReport> {
    Json(collect(&local.node).await)
}
