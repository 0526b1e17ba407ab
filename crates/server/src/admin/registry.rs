//! The registry of routes: their handlers, their OpenAPI descriptions, and who may use them.
//!
//! Invariant: every change needs [`Level::Admin`], and so does a path that is not registered here.

use std::collections::HashMap;
use std::sync::LazyLock;

use axum::http::Method;
use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouter};

use super::SharedBackend;
use super::access::{Level, is_read};
use super::routes::METRICS;

/// The rule of each path pattern.
static RULES: LazyLock<HashMap<String, Rule>> = LazyLock::new(|| super::all_routes().rules);

#[derive(Debug, Clone, Copy)]
struct Rule {
    /// The level that `GET` and `HEAD` need.
    read_level: Level,
    is_search: bool,
    is_for_outages: bool,
}

/// Routes that are registered together with their access rules.
pub(super) struct Routes {
    router: OpenApiRouter<SharedBackend>,
    rules: HashMap<String, Rule>,
}

impl Routes {
    pub(super) fn new() -> Routes {
        Routes { router: OpenApiRouter::new(), rules: HashMap::new() }
    }

    /// Adds the handlers of one path. Reading it needs `read_level`.
    pub(super) fn route(self, read_level: Level, handlers: UtoipaMethodRouter<SharedBackend>) -> Routes {
        self.insert(Rule { read_level, is_search: false, is_for_outages: false }, handlers)
    }

    /// Like [`Routes::route`], for a path without parameters that looks up keys or clients. Pages of other origins
    /// cannot request it.
    pub(super) fn search(self, read_level: Level, handlers: UtoipaMethodRouter<SharedBackend>) -> Routes {
        self.insert(Rule { read_level, is_search: true, is_for_outages: false }, handlers)
    }

    /// Marks the paths so far as those that an operator needs without a quorum. The last known users may use them.
    pub(super) fn for_outages(mut self) -> Routes {
        self.rules.values_mut().for_each(|rule| rule.is_for_outages = true);
        self
    }

    pub(super) fn merge(mut self, other: Routes) -> Routes {
        other.rules.into_iter().for_each(|(path, rule)| self.add_rule(path, rule));
        Routes { router: self.router.merge(other.router), rules: self.rules }
    }

    pub(super) fn into_router(self) -> OpenApiRouter<SharedBackend> {
        self.router
    }

    fn insert(mut self, rule: Rule, handlers: UtoipaMethodRouter<SharedBackend>) -> Routes {
        let (_, described, _) = &handlers;
        described.paths.keys().for_each(|path| self.add_rule(path.clone(), rule));
        Routes { router: self.router.routes(handlers), rules: self.rules }
    }

    fn add_rule(&mut self, path: String, rule: Rule) {
        assert!(!self.rules.contains_key(&path), "register all handlers of {path} together");
        self.rules.insert(path, rule);
    }
}

/// The level that a route needs. `path` is the route's pattern.
pub(super) fn required_level(method: &Method, path: &str, metrics_open: bool) -> Level {
    match RULES.get(path).filter(|_| is_read(method)) {
        Some(_) if metrics_open && path == METRICS => Level::Public,
        Some(rule) => rule.read_level,
        None => Level::Admin,
    }
}

/// Whether a path was registered with [`Routes::search`].
pub(super) fn is_search(path: &str) -> bool {
    RULES.get(path).is_some_and(|rule| rule.is_search)
}

/// Whether a path was marked with [`Routes::for_outages`].
pub(super) fn is_for_outages(path: &str) -> bool {
    RULES.get(path).is_some_and(|rule| rule.is_for_outages)
}

/// Whether the read-only token is enough for `GET path`. The path may have a query.
pub fn is_read_only(path: &str) -> bool {
    required_level(&Method::GET, path.split('?').next().unwrap_or(path), false) <= Level::Read
}
