//! Request validation against the OpenAPI document: a change runs with all of its arguments, or not at all.
//!
//! axum ignores a query or a body that a handler does not extract, and an optional body without a `Content-Type`. The
//! request would then run with defaults. This layer closes those gaps for every route that changes something.
//!
//! A name that is no argument of any route, such as a remark or a cache buster, cannot be a misplaced argument. It is
//! ignored where the route takes no query or no body.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::{FromRequest, MatchedPath, Query, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Method};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use serde_json::Value;

use super::access::is_read;
use super::audit::Audit;
use super::problem::{Problem, ProblemKind};

/// The arguments of each route that changes something, by method and path pattern.
#[derive(Clone)]
pub(super) struct Inputs {
    routes: Arc<HashMap<(Method, String), Input>>,
    /// The names of their query parameters and of the members of their bodies.
    names: Arc<HashSet<String>>,
}

#[derive(Clone, Copy)]
struct Input {
    takes_query: bool,
    takes_body: bool,
    needs_body: bool,
}

impl Inputs {
    pub(super) fn of(document: &Value) -> Inputs {
        let (mut inputs, mut names) = (HashMap::new(), HashSet::new());
        for (path, item) in document["paths"].as_object().into_iter().flatten() {
            for (method, operation) in item.as_object().into_iter().flatten() {
                let Ok(method) = method.to_ascii_uppercase().parse::<Method>() else { continue };
                let mut parameters = operation["parameters"].as_array().into_iter().flatten();
                let input = Input {
                    takes_query: parameters.any(|parameter| parameter["in"] == "query"),
                    takes_body: operation["requestBody"].is_object(),
                    needs_body: operation["requestBody"]["required"] == true,
                };
                if !is_read(&method) {
                    collect_names(document, &operation["parameters"], &mut names);
                    collect_names(document, &operation["requestBody"], &mut names);
                    inputs.insert((method, path.clone()), input);
                }
            }
        }
        Inputs { routes: Arc::new(inputs), names: Arc::new(names) }
    }

    /// Whether a query or a form has no argument of any route.
    fn is_remark(&self, form: &str) -> bool {
        let pairs = format!("/?{form}").parse().ok().and_then(|uri| Query::try_from_uri(&uri).ok());
        pairs.is_some_and(|Query::<HashMap<String, String>>(pairs)| self.are_unknown(pairs.keys()))
    }

    fn are_unknown<'a>(&self, mut names: impl Iterator<Item = &'a String>) -> bool {
        names.all(|name| !self.names.contains(name))
    }
}

/// Adds the names of the parameters and properties in a part of the document, and in the schemas that it refers to.
fn collect_names(document: &Value, part: &Value, names: &mut HashSet<String>) {
    names.extend(part["name"].as_str().filter(|_| part["in"] == "query").map(str::to_owned));
    names.extend(part["properties"].as_object().into_iter().flat_map(|members| members.keys().cloned()));
    let target = part["$ref"].as_str().and_then(|target| document.pointer(target.trim_start_matches('#')));
    let members = part.as_object().into_iter().flat_map(|members| members.values());
    for inner in target.into_iter().chain(members).chain(part.as_array().into_iter().flatten()) {
        collect_names(document, inner, names);
    }
}

/// The layer that passes a request on or rejects it.
pub(super) async fn check(State(inputs): State<Inputs>, request: Request, next: Next) -> Response {
    let route = request.extensions().get::<MatchedPath>().map_or("", MatchedPath::as_str);
    let key = (request.method().clone(), route.to_owned());
    let Some(input) = inputs.routes.get(&key).copied() else { return next.run(request).await };
    let invalid = |detail: String| Problem::new(ProblemKind::Invalid, detail).into_response();
    let (method, route) = key;

    let (mut head, body) = request.into_parts();
    let query = head.uri.query().filter(|query| !query.is_empty());
    if !input.takes_query && query.is_some_and(|query| !inputs.is_remark(query)) {
        return invalid(format!(
            "{method} {route} takes no query parameters; see /openapi.json for its arguments"
        ));
    }
    if route == super::undo::PATH {
        // Its body is binary and holds user data. The handler reads it, with a size limit of its own.
        return next.run(Request::from_parts(head, body)).await;
    }
    // The extractor enforces the size limit.
    let bytes = match Bytes::from_request(Request::from_parts(head.clone(), body), &()).await {
        Ok(bytes) => bytes,
        Err(rejection) => return rejection.into_response(),
    };
    let json = serde_json::from_slice::<Value>(&bytes).ok();
    // Many clients send `{}` or `null` with every POST.
    let is_empty = bytes.trim_ascii().is_empty()
        || json
            .as_ref()
            .is_some_and(|json| json.is_null() || json.as_object().is_some_and(|map| map.is_empty()));
    let is_remark = || match &json {
        Some(json) => json.as_object().is_some_and(|members| inputs.are_unknown(members.keys())),
        None => str::from_utf8(&bytes).is_ok_and(|form| inputs.is_remark(&form.trim().replace(' ', "+"))),
    };
    let is_empty = is_empty || !input.takes_body && is_remark();
    if !is_empty && !input.takes_body {
        return invalid(format!(
            "{method} {route} takes no request body; see /openapi.json for its arguments"
        ));
    }
    if let Some(audit) = head.extensions.get::<Audit>() {
        audit.describe(&route, query, json.filter(|_| !is_empty));
    }
    if is_empty && !input.needs_body {
        head.headers.remove(CONTENT_TYPE);
        return next.run(Request::from_parts(head, Body::empty())).await;
    }
    if !bytes.is_empty() {
        head.headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static("application/json"));
    }
    next.run(Request::from_parts(head, Body::from(bytes))).await
}
