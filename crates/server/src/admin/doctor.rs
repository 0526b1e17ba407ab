//! The routes of the health diagnosis.

use axum::extract::State;
use axum::{Extension, Json};
use utoipa_axum::routes;

use super::SharedBackend;
use super::access::Level;
use super::registry::Routes;
use crate::doctor::Report;
use crate::inspect::bug_report::BugReport;
use crate::inspect::viewer::Viewer;

pub(super) fn routes() -> Routes {
    Routes::new()
        .route(Level::Status, routes!(doctor))
        .search(Level::Admin, routes!(full_doctor))
        .route(Level::Read, routes!(bug_report))
}

/// Diagnose the cluster as seen by this node: a verdict, and findings with evidence and remedies. Works without a
/// quorum. The response is 200 whatever the verdict.
#[utoipa::path(get, path = "/v1/doctor", tag = "health",
    responses((status = 200, description = "The diagnosis.", body = Report)))]
async fn doctor(State(backend): State<SharedBackend>) -> Json<Report> {
    Json(backend.doctor().await.anonymized())
}

/// Diagnose the cluster, and name the clients and keys behind each finding in its `sources`. A Redis user sees them
/// only if it may run every command on every key.
#[utoipa::path(get, path = "/v1/doctor/full", tag = "health",
    responses((status = 200, description = "The diagnosis.", body = Report)))]
async fn full_doctor(
    State(backend): State<SharedBackend>,
    Extension(viewer): Extension<Viewer>,
) -> Json<Report> {
    let report = backend.doctor().await;
    Json(if viewer.is_unrestricted() { report } else { report.anonymized() })
}

/// Collect findings, status, metrics, events and settings from all nodes, without keys, values, secrets or the names
/// of clients. Works without a quorum.
#[utoipa::path(get, path = "/v1/bug-report", tag = "health",
    responses((status = 200, description = "The report.", body = BugReport)))]
async fn bug_report(State(backend): State<SharedBackend>) -> Json<BugReport> {
    Json(backend.bug_report().await)
}
