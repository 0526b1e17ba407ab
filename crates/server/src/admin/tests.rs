//! Tests of the API: the call that each route makes, and the error responses. The backend is a fake. Routes that need
//! more get a real node.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderMap, Request};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_commands::Users;
use quorate_engine::admin::{Call, Done, NodeReport, Refusal, RefusalKind};
use quorate_engine::{Node, NotReady};
use quorate_service::{LocalConnection, Owner};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use super::{
    AdminBackend, AdminOptions, Limits, LocalNode, PROBLEM_JSON, Problem, ProblemKind, StatusResponse,
    router, run,
};
use crate::{Hooks, Secret, test_node};

mod access;
mod console;
mod document;
mod undo;

const TOKEN: &str = "0123456789abcdef";

/// A status with every field, as it is sent.
fn status() -> Value {
    json!({
        "cluster": "abcd", "answered_by": 1, "term": 2, "leader": 1, "committed": 12, "quorum": true,
        "joint": false, "feature_level": 5, "failures_tolerated": 0,
        "nodes": { "1": {
            "id": 1, "number": 1, "role": "leader", "voter": true, "alive": true, "report": NodeReport::default(),
            "trouble": "", "clock_ahead_ms": -2,
            "addresses": { "peer": "h:1", "resp": "", "admin": "", "sentinel": "" }
        } },
        "leader_priorities": { "1": 100 },
        "durability": {
            "acknowledge": "memory", "in_doubt": true, "memory_commits": 4, "loss": { "after_ms": 5, "reported_ms": 6 }
        },
        "voters_wanted": 3,
        "sites": { "1": "first" }, "standby": [4], "copy_age_seconds": { "1": 0 }, "take_over": "frozen"
    })
}

/// Records calls and succeeds, unless configured to reject, hang or be unhealthy.
#[derive(Default)]
struct Fake {
    calls: Mutex<Vec<Value>>,
    reject: Option<RefusalKind>,
    hang: bool,
    unhealthy: bool,
    /// `None` while the node starts.
    users: Option<Users>,
}

impl AdminBackend for Fake {
    fn status(&self) -> BoxFuture<'_, StatusResponse> {
        async { serde_json::from_value(status()).expect("a status") }.boxed()
    }
    fn call(&self, call: Call) -> BoxFuture<'_, Result<Done, Refusal>> {
        self.calls.lock().expect("calls").push(json!(call));
        async move {
            match self.reject {
                _ if self.hang => std::future::pending().await,
                Some(kind) => Err(Refusal { kind, detail: "because".into() }),
                None => Ok(Done { changed: true, message: "done".into(), nodes: vec![4] }),
            }
        }
        .boxed()
    }
    fn live(&self) -> bool {
        !self.unhealthy
    }
    fn ready(&self) -> Result<(), NotReady> {
        if self.unhealthy { Err(NotReady::Starting("catching up".into())) } else { Ok(()) }
    }
    fn users(&self, _must_be_current: bool) -> BoxFuture<'_, Result<Users, Refusal>> {
        let starting = Refusal { kind: RefusalKind::Unavailable, detail: "starting".into() };
        async { self.users.clone().ok_or(starting) }.boxed()
    }
}

/// A real node for the routes that need one.
struct TestNode {
    node: Node,
    _dir: tempfile::TempDir,
}

impl TestNode {
    async fn start() -> TestNode {
        let dir = tempfile::tempdir().expect("a temporary directory");
        TestNode { node: test_node::start(dir.path()).await, _dir: dir }
    }

    fn api_with(&self, fake: Fake, options: AdminOptions) -> (Arc<Fake>, Router) {
        let (fake, api) = api(fake, options);
        (
            fake,
            api.layer(LocalNode::layer(
                self.node.clone(),
                Hooks::default(),
                Vec::new(),
                None,
                crate::unusable_files::UnusableFiles::default(),
            )),
        )
    }

    fn api(&self) -> Router {
        self.api_with(Fake::default(), AdminOptions::default()).1
    }

    /// Replaces the parameters in a route with valid values.
    async fn fill(&self, route: &str) -> String {
        if route.contains("/backups/{id}") {
            return route.replace("{id}", &self.node.backup().await.expect("a backup").id);
        }
        route.replace("{id}", "4").replace("{file}", "main.js")
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(self.node.stop()));
    }
}

struct TestResponse {
    status: u16,
    headers: HeaderMap,
    bytes: Bytes,
    text: String,
}

impl TestResponse {
    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |v| v.to_str().expect("ASCII"))
    }
    fn json(&self) -> Value {
        serde_json::from_str(&self.text).expect("JSON")
    }
    /// Whether the request has reached its handler, which cannot serve it on a healthy node without other members.
    fn needs_another_cluster(&self, line: &str) -> bool {
        let refusals = [
            ("POST /v1/cluster/switchover", 404),
            ("POST /v1/cluster/take-over", 409),
            (" /v1/node/stranded-writes", 404),
            ("POST /v1/node/rejoin", 409),
        ];
        // An invalid body has the same status.
        let is_no_reversal = self.status == 400 && self.text.contains("not fenced; reverse a take-over");
        is_no_reversal
            || refusals.iter().any(|(route, status)| line.contains(route) && self.status == *status)
    }
    fn is_accepted(&self, line: &str) -> bool {
        self.status < 300 || self.needs_another_cluster(line)
    }
    fn problem(&self) -> Problem {
        assert_eq!(self.header("content-type"), PROBLEM_JSON, "{}", self.text);
        let problem: Problem = serde_json::from_str(&self.text).expect("a problem");
        assert_eq!(problem.status, self.status);
        assert!(!problem.detail.is_empty() && !problem.title.is_empty());
        problem
    }
}

fn api(fake: Fake, options: AdminOptions) -> (Arc<Fake>, Router) {
    let fake = Arc::new(fake);
    (Arc::clone(&fake), router(fake, &options))
}

/// Sends `METHOD path` with headers (`Name: value`) and a body; a body that is JSON is declared as such.
/// A header without a value is left out.
async fn send(api: &Router, line: &str, headers: &[&str], body: &str) -> TestResponse {
    send_as(api, Owner::Trusted(0), line, headers, body).await
}

/// The same, over a connection of this local user.
async fn send_as(api: &Router, owner: Owner, line: &str, headers: &[&str], body: &str) -> TestResponse {
    let (method, path) = line.split_once(' ').expect("METHOD path");
    let mut request = Request::builder().method(method).uri(path).extension(LocalConnection::owned_by(owner));
    if !body.is_empty() && !headers.iter().any(|h| h.to_lowercase().starts_with("content-type")) {
        request = request.header("content-type", "application/json");
    }
    for header in headers {
        let (name, value) = header.split_once(": ").expect("Name: value");
        if !value.is_empty() {
            request = request.header(name, value);
        }
    }
    let request = request.body(Body::from(body.to_owned())).expect("a request");
    let response = api.clone().oneshot(request).await.expect("infallible");
    let (status, headers) = (response.status().as_u16(), response.headers().clone());
    let bytes = to_bytes(response.into_body(), 1 << 20).await.expect("a body");
    TestResponse { status, headers, text: String::from_utf8_lossy(&bytes).into_owned(), bytes }
}

#[tokio::test]
async fn each_route_makes_its_call() {
    let cases = [
        (
            "POST /v1/nodes",
            r#"{"number":4,"addresses":{"peer":"h:1"}}"#,
            json!({"call":"add","number":4,"addresses":{"peer":"h:1","resp":"","admin":"","sentinel":""}}),
        ),
        ("DELETE /v1/nodes?nodes=4,5&force=true", "", json!({"call":"remove","nodes":[4,5],"force":true})),
        ("DELETE /v1/nodes/4", "", json!({"call":"remove","nodes":[4],"force":false})),
        ("DELETE /v1/nodes/4?force=true", "", json!({"call":"remove","nodes":[4],"force":true})),
        ("POST /v1/nodes/4/promote", "", json!({"call":"promote","nodes":[4],"force":false})),
        ("POST /v1/nodes/4/demote?force=true", "", json!({"call":"demote","nodes":[4],"force":true})),
        ("POST /v1/nodes/1/replace", r#"{"new":4}"#, json!({"call":"replace","old":1,"new":4,"force":false})),
        (
            "PUT /v1/nodes/1/addresses",
            r#"{"resp":"h:2"}"#,
            json!({"call":"set-addresses","node":1,"addresses":{"peer":"","resp":"h:2","admin":"","sentinel":""}}),
        ),
        ("PUT /v1/nodes/1/drain", "", json!({"call":"drain","node":1,"on":true})),
        ("DELETE /v1/nodes/1/drain", "", json!({"call":"drain","node":1,"on":false})),
        ("POST /v1/voters", r#"{"nodes":[4,5]}"#, json!({"call":"promote","nodes":[4,5],"force":false})),
        (
            "POST /v1/learners",
            r#"{"nodes":[4,5],"force":true}"#,
            json!({"call":"demote","nodes":[4,5],"force":true}),
        ),
        ("POST /v1/leader/transfer", "", json!({"call":"transfer","to":null})),
        ("POST /v1/leader/transfer", r#"{"to":2}"#, json!({"call":"transfer","to":2})),
        ("POST /v1/snapshots", "", json!({"call":"snapshot","node":null})),
        ("POST /v1/snapshots", r#"{"node":2}"#, json!({"call":"snapshot","node":2})),
    ];
    let (fake, api) = api(Fake::default(), AdminOptions::default());
    for (line, body, call) in cases {
        let response = send(&api, line, &[], body).await;
        assert!(matches!(response.status, 200 | 201), "{line}: {}", response.text);
        assert_eq!(response.json(), json!({"changed": true, "message": "done", "nodes": [4]}), "{line}");
        assert_eq!(fake.calls.lock().expect("calls").pop(), Some(call), "{line}");
    }
    let added = send(&api, "POST /v1/nodes", &[], r#"{"addresses":{"peer":"h:1"}}"#).await;
    assert_eq!((added.status, added.header("location")), (201, "/v1/nodes/4"));
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_take_strings_numbers_and_booleans() {
    let node = TestNode::start().await;
    let changes = r#"{"maxmemory-policy":"allkeys-lru","timeout":100,"lazyfree-lazy-expire":true}"#;
    assert_eq!(send(&node.api(), "PATCH /v1/settings", &[], changes).await.json()["changed"], true);
    let settings = send(&node.api(), "GET /v1/settings", &[], "").await.json();
    let shown = ["maxmemory-policy", "timeout", "lazyfree-lazy-expire"].map(|name| &settings[name]);
    assert_eq!(json!(shown), json!(["allkeys-lru", "100", "yes"]));
    let unknown = send(&node.api(), "PATCH /v1/settings", &[], r#"{"unknown":1}"#).await;
    assert_eq!(unknown.problem().kind, ProblemKind::Invalid);
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_return_the_state_of_the_node() {
    let node = TestNode::start().await;
    let api = node.api();
    let cluster = send(&api, "GET /v1/cluster", &[], "").await;
    assert_eq!((cluster.json(), cluster.header("cache-control")), (status(), "no-store"));
    assert_eq!(send(&api, "GET /v1/node", &[], "").await.json()["pid"], std::process::id());
    assert!(send(&api, "GET /metrics", &[], "").await.text.ends_with("# EOF\n"));
    let classic = send(&api, "GET /metrics", &["Accept: text/plain"], "").await;
    assert_eq!(classic.header("content-type"), "text/plain; version=0.0.4; charset=utf-8");
    assert!(!classic.text.contains("# EOF"));
    let page = send(&api, "GET /", &[], "").await;
    assert!(page.text.starts_with("<!doctype html>") && page.header("content-type").starts_with("text/html"));
    assert!(!page.text.contains("//cdn") && !page.text.contains("https://"), "no outside assets");
}

#[tokio::test]
async fn failed_health_checks_give_the_reason() {
    let (_, healthy) = api(Fake::default(), AdminOptions::default());
    let (_, unhealthy) = api(Fake { unhealthy: true, ..Fake::default() }, AdminOptions::default());
    for path in ["GET /livez", "GET /readyz"] {
        assert_eq!(send(&healthy, path, &[], "").await.status, 200);
    }
    assert_eq!(send(&unhealthy, "GET /livez", &[], "").await.problem().kind, ProblemKind::Internal);
    let response = send(&unhealthy, "GET /readyz", &[], "").await;
    assert_eq!((response.status, response.problem().detail.as_str()), (503, "catching up"));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_error_is_a_problem() {
    let node = TestNode::start().await;
    let long = format!(r#"{{"nodes":[{}4]}}"#, "4,".repeat(64 << 10));
    let cases = [
        ("GET /v1/nothing", "", 404, ProblemKind::NotFound),
        ("PUT /v1/cluster", "", 405, ProblemKind::MethodNotAllowed),
        ("POST /v1/nodes/x/promote", "", 400, ProblemKind::Invalid),
        ("POST /v1/nodes/4/promote?force=maybe", "", 400, ProblemKind::Invalid),
        ("POST /v1/nodes/4/promote?forse=true", "", 400, ProblemKind::Invalid),
        ("DELETE /v1/nodes?nodes=4,x", "", 400, ProblemKind::Invalid),
        ("DELETE /v1/nodes", "", 400, ProblemKind::Invalid),
        ("POST /v1/voters", "{", 400, ProblemKind::Invalid),
        ("POST /v1/voters", r#"{"nodes":"4"}"#, 422, ProblemKind::Invalid),
        ("POST /v1/voters", r#"{"nodes":[4],"forse":true}"#, 422, ProblemKind::Invalid),
        ("PATCH /v1/settings", r#"{"maxmemory":null}"#, 422, ProblemKind::Invalid),
        ("POST /v1/voters", "", 415, ProblemKind::UnsupportedMediaType),
        ("POST /v1/voters", &long, 413, ProblemKind::TooLarge),
    ];
    let (fake, api) = node.api_with(Fake::default(), AdminOptions::default());
    for (line, body, status, kind) in cases {
        let response = send(&api, line, &[], body).await;
        assert_eq!((response.status, response.problem().kind), (status, kind), "{line}: {}", response.text);
        if status == 405 {
            assert_eq!(response.header("allow"), "GET,HEAD");
        }
    }
    let text = send(&api, "POST /v1/voters", &["Content-Type: text/plain"], r#"{"nodes":[4]}"#).await;
    assert_eq!(text.problem().status, 415);
    assert!(fake.calls.lock().expect("calls").is_empty(), "no wrong request reached the node");
}

#[tokio::test]
async fn rejections_keep_their_kind_and_reason() {
    let cases = [
        (RefusalKind::Invalid, 400),
        (RefusalKind::NotFound, 404),
        (RefusalKind::Unsafe, 409),
        (RefusalKind::Busy, 409),
        (RefusalKind::Internal, 500),
        (RefusalKind::Unavailable, 503),
        (RefusalKind::Timeout, 504),
    ];
    for (kind, status) in cases {
        let (_, api) = api(Fake { reject: Some(kind), ..Fake::default() }, AdminOptions::default());
        let problem = send(&api, "POST /v1/snapshots", &[], "").await.problem();
        assert_eq!((problem.status, problem.detail.as_str()), (status, "because"));
        assert_eq!(json!(problem.kind), json!(kind));
    }
}

#[tokio::test(start_paused = true)]
async fn a_hanging_call_times_out() {
    let (_, api) = api(Fake { hang: true, ..Fake::default() }, AdminOptions::default());
    assert_eq!(send(&api, "POST /v1/snapshots", &[], "").await.problem().status, 504);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_token_guards_all_but_health() {
    let node = TestNode::start().await;
    let options = AdminOptions { token: Some(Secret::new(TOKEN).into()), ..AdminOptions::default() };
    let (_, closed) = api(Fake::default(), options.clone());
    let (_, metrics_open) = node.api_with(Fake::default(), AdminOptions { metrics_open: true, ..options });
    for path in ["/", "/livez", "/readyz"] {
        assert_eq!(send(&closed, &format!("GET {path}"), &[], "").await.status, 200, "{path}");
    }
    for path in ["/v1/cluster", "/metrics", "/openapi.json", "/v1/nothing", "/livez/", "//"] {
        let response = send(&closed, &format!("GET {path}"), &[], "").await;
        assert_eq!(response.problem().status, 401, "{path}");
        assert_eq!(response.header("www-authenticate"), "Bearer");
    }
    assert_eq!(send(&metrics_open, "GET /metrics", &[], "").await.status, 200);
    assert_eq!(send(&metrics_open, "GET /v1/cluster", &[], "").await.status, 401);

    let good = format!("Authorization: Bearer {TOKEN}");
    for header in [good.clone(), good.replace("Bearer", "bEARER")] {
        assert_eq!(send(&closed, "GET /v1/cluster", &[&header], "").await.status, 200, "{header}");
    }
    for header in [
        format!("{good}0"),
        good[..good.len() - 1].into(),
        good.replace("Bearer", "Basic"),
        "Authorization: B".into(),
    ] {
        assert_eq!(send(&closed, "GET /v1/cluster", &[&header], "").await.status, 401, "{header}");
    }
}

#[tokio::test]
async fn the_document_describes_the_responses_of_every_route() {
    let (_, api) = api(Fake::default(), AdminOptions::default());
    let document = send(&api, "GET /openapi.json", &[], "").await.json();
    for (path, item) in document["paths"].as_object().expect("paths") {
        for (method, operation) in item.as_object().expect("methods") {
            for (status, response) in operation["responses"].as_object().expect("responses") {
                let description = response["description"].as_str().unwrap_or_default();
                assert!(!description.is_empty(), "OpenAPI requires a description: {method} {path} {status}");
            }
            let problem = &operation["responses"]["default"]["content"][PROBLEM_JSON]["schema"]["$ref"];
            assert_eq!(problem, "#/components/schemas/Problem", "{method} {path}");
        }
    }
    check_references(&document, &document);
    assert!(document["components"]["securitySchemes"]["bearer"].is_object());
}

/// Every `$ref` of the document leads somewhere in it.
fn check_references(document: &Value, part: &Value) {
    match part {
        Value::Object(members) => {
            if let Some(Value::String(reference)) = members.get("$ref") {
                let pointer = reference.strip_prefix('#').expect("a local reference");
                assert!(document.pointer(pointer).is_some(), "{reference} leads nowhere");
            }
            members.values().for_each(|value| check_references(document, value));
        }
        Value::Array(items) => items.iter().for_each(|item| check_references(document, item)),
        _ => {}
    }
}

/// These two schemas are not derived from one type.
#[tokio::test]
async fn assembled_schemas_have_the_fields_that_are_sent() {
    let (_, api) = api(Fake::default(), AdminOptions::default());
    let document = send(&api, "GET /openapi.json", &[], "").await.json();
    let missing = json!(quorate_engine::metrics::MissingReport::Unreachable(String::new()));
    let names =
        |value: &Value| value.as_object().expect("an object").keys().cloned().collect::<BTreeSet<_>>();
    for (schema, sent) in [("ClusterStatus", status()), ("MissingReport", missing)] {
        assert_eq!(names(&document["components"]["schemas"][schema]["properties"]), names(&sent), "{schema}");
    }
}

#[test]
fn a_status_without_its_optional_fields_is_read() {
    let mut sent = status();
    let of_sites = ["sites", "standby", "copy_age_seconds", "take_over"];
    for name in ["leader_priorities", "durability", "voters_wanted"].into_iter().chain(of_sites) {
        sent.as_object_mut().expect("an object").remove(name);
    }
    let read: StatusResponse = serde_json::from_str(&sent.to_string()).expect("a status");
    assert_eq!(json!(read), sent);
}

async fn listening(limits: Limits) -> (std::net::SocketAddr, CancellationToken, tokio::task::JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound");
    let shutdown = CancellationToken::new();
    let api = router(Arc::new(Fake::default()), &AdminOptions { limits, ..AdminOptions::default() });
    (address, shutdown.clone(), tokio::spawn(run(listener, None, api, limits, shutdown)))
}

async fn read_all(mut stream: TcpStream) -> String {
    let mut text = Vec::new();
    let read = stream.read_to_end(&mut text);
    // A connection that was never accepted is reset when the listener closes.
    let _ = tokio::time::timeout(Duration::from_secs(10), read).await.expect("closed in time");
    String::from_utf8(text).expect("text")
}

#[tokio::test]
async fn connections_are_served_bounded_and_stopped() {
    let limits =
        Limits { header_timeout: Duration::from_millis(200), connections_max: 1, ..Limits::default() };
    let (address, shutdown, server) = listening(limits).await;

    // A client that never finishes its headers holds the only connection until the timeout.
    let mut slow = TcpStream::connect(address).await.expect("connects");
    slow.write_all(b"GET /livez HT").await.expect("writes");
    let mut waiting = TcpStream::connect(address).await.expect("waits in the queue");
    waiting.write_all(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n").await.expect("writes");
    read_all(slow).await;
    // The response comes, and then the idle connection is closed too.
    assert!(read_all(waiting).await.starts_with("HTTP/1.1 200 OK\r\n"));

    let idle = TcpStream::connect(address).await.expect("connects");
    shutdown.cancel();
    tokio::time::timeout(Duration::from_secs(10), server).await.expect("stops").expect("no panic");
    read_all(idle).await;
    assert!(TcpStream::connect(address).await.is_err(), "the port is closed");
}
