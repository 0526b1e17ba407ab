//! The web console: its embedded files, and the routes for statistics, commands, clients and keys.

use axum::extract::{Path, Query};
use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use utoipa_axum::routes;

use super::access::Level;
use super::backend::Local;
use super::problem::{JsonResult, Problem, ProblemKind};
use super::registry::Routes;
use crate::inspect;
use crate::inspect::clients::{ClientList, ClientQuery};
use crate::inspect::commands::CommandTable;
use crate::inspect::history::{History, HistoryQuery};
use crate::inspect::hot_keys::HotKeyList;
use crate::inspect::keys::{KeyDetail, KeyName, KeyPage, KeyQuery};
use crate::inspect::largest::Search;
use crate::inspect::stats::ClusterStats;
use crate::inspect::viewer::{ViewError, Viewer};

/// No inline code and no other origin. Trusted Types make the browser reject every string that is assigned as HTML.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      frame-ancestors 'none'; base-uri 'none'; form-action 'none'; \
                      require-trusted-types-for 'script'; trusted-types 'none'";

macro_rules! embed {
    ($($name:literal),* $(,)?) => { &[$(($name, include_str!(concat!("console/", $name)))),*] };
}

/// The files below `/console/`, by name.
const FILES: &[(&str, &str)] = embed![
    "actions.js",
    "activity.js",
    "api.js",
    "archive.js",
    "charts.js",
    "clients.js",
    "commands.js",
    "console.css",
    "dom.js",
    "format.js",
    "health.js",
    "icon.svg",
    "keys.js",
    "main.js",
    "nodes.js",
    "runbook.js",
    "traffic.js",
    "value.js",
];

/// The page that findings and alerts link to. The console shows its sections, because a node may have no internet.
const RUNBOOK: (&str, &str) = ("runbook.md", include_str!("../../runbook.md"));

pub(super) fn routes() -> Routes {
    Routes::new()
        .route(Level::Public, routes!(page))
        .route(Level::Public, routes!(console_file))
        .route(Level::Status, routes!(stats))
        .route(Level::Status, routes!(history))
        .route(Level::Status, routes!(commands))
        .search(Level::Admin, routes!(hot_keys))
        .search(Level::Read, routes!(clients))
        .search(Level::Admin, routes!(keys))
        .search(Level::Admin, routes!(key))
        .search(Level::Admin, routes!(largest_keys, find_largest_keys))
}

impl From<ViewError> for Problem {
    fn from(error: ViewError) -> Problem {
        let kind = match error {
            ViewError::Invalid { .. } => ProblemKind::Invalid,
            ViewError::Denied(_) => ProblemKind::Forbidden,
            ViewError::Unavailable(_) => ProblemKind::Unavailable,
        };
        Problem::new(kind, error.to_string())
    }
}

fn file_response(content_type: &'static str, content: &'static str) -> Response {
    let headers =
        [(CONTENT_TYPE, content_type), (CONTENT_SECURITY_POLICY, POLICY), (REFERRER_POLICY, "no-referrer")];
    (headers, content).into_response()
}

/// The web console. It holds no data itself, and prompts for credentials if they are required.
#[utoipa::path(get, path = "/", tag = "console", security(()),
    responses((status = 200, description = "The page.", body = String, content_type = "text/html")))]
async fn page() -> Response {
    file_response("text/html; charset=utf-8", include_str!("console/index.html"))
}

/// Get a script, style sheet or image of the console, or the runbook.
#[utoipa::path(get, path = "/console/{file}", tag = "console", security(()), params(("file" = String, Path)),
    responses((status = 200, description = "The file.",
        content((String = "text/css"), (String = "text/javascript"), (String = "image/svg+xml"),
            (String = "text/markdown")))))]
async fn console_file(Path(name): Path<String>) -> Result<Response, Problem> {
    let Some((_, content)) = FILES.iter().chain([&RUNBOOK]).find(|(known, _)| *known == name) else {
        return Err(Problem::new(ProblemKind::NotFound, format!("the console has no file {name:?}")));
    };
    let content_type = match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("md") => "text/markdown; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Ok(file_response(content_type, content))
}

/// Get the statistics of all nodes, and the latest elections and membership changes. Works without a quorum.
#[utoipa::path(get, path = "/v1/stats", tag = "console",
    responses((status = 200, description = "The statistics.", body = ClusterStats)))]
async fn stats(local: Local) -> Json<ClusterStats> {
    Json(ClusterStats::new(local.node.cluster_metrics().await))
}

/// Get the throughput, latency, memory, evictions and connections of the last three hours. Works without a quorum.
#[utoipa::path(get, path = "/v1/history", tag = "console", params(HistoryQuery),
    responses((status = 200, description = "The series.", body = History)))]
async fn history(local: Local, Query(query): Query<HistoryQuery>) -> Json<History> {
    Json(inspect::history::collect(&local.node, query.seconds).await)
}

/// Get the calls of each command and the error replies by code, summed over all nodes. Works without a quorum.
#[utoipa::path(get, path = "/v1/commands", tag = "console",
    responses((status = 200, description = "The counters.", body = CommandTable)))]
async fn commands(local: Local) -> Json<CommandTable> {
    Json(inspect::commands::collect(&local.node).await)
}

/// List the most requested keys. A Redis user needs the same permissions as for a listing of keys.
#[utoipa::path(get, path = "/v1/hot-keys", tag = "console",
    responses((status = 200, description = "The keys.", body = HotKeyList)))]
async fn hot_keys(local: Local, viewer: Extension<Viewer>) -> JsonResult<HotKeyList> {
    viewer.require("SCAN", &[b"0"])?;
    Ok(Json(inspect::hot_keys::collect(&local.node).await.seen_by(&viewer)))
}

/// List the clients of all nodes. A Redis user must be allowed to run `CLIENT LIST`.
#[utoipa::path(get, path = "/v1/clients", tag = "console", params(ClientQuery),
    responses((status = 200, description = "The clients.", body = ClientList)))]
async fn clients(
    local: Local,
    viewer: Extension<Viewer>,
    Query(query): Query<ClientQuery>,
) -> JsonResult<ClientList> {
    viewer.require("CLIENT LIST", &[])?;
    Ok(Json(inspect::clients::collect(&local.node, query.validate()?).await))
}

/// List keys, one page at a time. A Redis user must be allowed to run `SCAN`, and sees the keys on which it may run
/// `TYPE`.
#[utoipa::path(get, path = "/v1/keys", tag = "console", params(KeyQuery),
    responses((status = 200, description = "A page of keys.", body = KeyPage)))]
async fn keys(local: Local, viewer: Extension<Viewer>, Query(query): Query<KeyQuery>) -> JsonResult<KeyPage> {
    Ok(Json(local.key_browser.list(&viewer, query).await?))
}

/// Get a key and a page of its value. A Redis user must be allowed to read the whole value.
#[utoipa::path(get, path = "/v1/key", tag = "console", params(KeyName),
    responses((status = 200, description = "The key, or nulls if it does not exist.", body = KeyDetail)))]
async fn key(local: Local, viewer: Extension<Viewer>, Query(query): Query<KeyName>) -> JsonResult<KeyDetail> {
    Ok(Json(local.key_browser.detail(&viewer, query).await?))
}

/// Get the progress and the result of this node's latest search for the largest keys.
#[utoipa::path(get, path = "/v1/largest-keys", tag = "console",
    responses((status = 200, description = "The latest search.", body = Search)))]
async fn largest_keys(local: Local, viewer: Extension<Viewer>) -> JsonResult<Search> {
    Ok(Json(local.key_browser.largest(&viewer)?))
}

/// Start a background search for the largest keys on this node, unless one is running.
#[utoipa::path(post, path = "/v1/largest-keys", tag = "console",
    responses((status = 200, description = "The running search.", body = Search)))]
async fn find_largest_keys(local: Local, viewer: Extension<Viewer>) -> JsonResult<Search> {
    Ok(Json(local.key_browser.find_largest(&viewer).await?))
}
