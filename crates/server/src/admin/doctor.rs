//! The routes of the health diagnosis.

use axum::Json;
use axum::extract::State;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::SharedBackend;
use crate::doctor::Report;

pub(super) fn routes() -> OpenApiRouter<SharedBackend> {
    OpenApiRouter::new().routes(routes!(doctor)).routes(routes!(full_doctor))
}

/// Diagnose the cluster as seen by this node: a verdict, and findings with evidence and remedies. Works without a
/// quorum. The response is 200 whatever the verdict.
#[utoipa::path(get, path = "/v1/doctor", tag = "health",
    responses((status = 200, description = "The diagnosis.", body = Report)))]
async fn doctor(State(backend): State<SharedBackend>) -> Json<Report> {
    Json(backend.doctor().await.anonymized())
}

/// Diagnose the cluster, and name the clients and keys behind each finding in its `sources`.
#[utoipa::path(get, path = "/v1/doctor/full", tag = "health",
    responses((status = 200, description = "The diagnosis.", body = Report)))]
async fn full_doctor(State(backend): State<SharedBackend>) -> Json<Report> {
    Json(backend.doctor().await)
}
