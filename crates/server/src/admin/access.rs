//! Authentication and authorization of the admin API, and its guard against cross-site requests.
//!
//! A route is [registered](super::registry) with the [`Level`] that it needs, and a caller has one:
//!
//! | caller | level |
//! |---|---|
//! | the admin token | `Admin` |
//! | the read-only token | `Read` |
//! | a Redis user with admin rights, once the cluster has a password | `Admin` |
//! | anyone else, if there is an admin token | `Public` |
//! | root or the node's own user, on loopback | `Admin` |
//! | anyone else, while the cluster has no password or with `admin-open` | `Admin` |
//! | anyone else | `Status` |
//!
//! Without a token the API listens on loopback only. A web page could still reach it through the administrator's
//! browser: by a cross-site POST, or by DNS rebinding. The first shows in `Origin`, the second in `Host`.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{MatchedPath, Request, State};
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN, WWW_AUTHENTICATE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_commands::{Args, User, Users};
use quorate_service::{LocalConnection, Owner};

use super::audit::Audit;
use super::problem::{Problem, ProblemKind};
use super::registry::{is_for_outages, is_search, required_level};
use super::{AdminOptions, SharedBackend};
use crate::Secrets;
use crate::inspect::viewer::Viewer;

/// A user has admin rights if it may run all of these. The API then gives it no data or setting that RESP does not.
const ADMIN_COMMANDS: [&[&[u8]]; 3] =
    [&[b"acl", b"setuser", b"name"], &[b"config", b"set", b"name", b"value"], &[b"psync", b"?", b"-1"]];

/// Headers that reverse proxies add. The owner of such a connection is the proxy, not the caller.
const PROXY_HEADERS: [&str; 6] =
    ["forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip"];

/// The console sends this header. A page of another origin cannot, because the API permits no CORS preflight.
const CONSOLE_HEADER: &str = "quorate-console";
const OTHER_ORIGIN: &str = "the Origin header does not match the Host header; behind a proxy, sign in first";

/// What a route needs or a caller may do. Each level includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    /// Health checks, and the console's files, which hold no data.
    Public,
    /// Status, metrics and the OpenAPI document.
    Status,
    /// The settings without their secrets, and the lists of clients and of their slow requests.
    Read,
    /// Keys, backups, and every change.
    Admin,
}

pub(super) fn is_read(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD)
}

/// Whether Redis clients have admin rights without a password.
pub(super) fn is_open(users: &Users) -> bool {
    let default = users.default_user();
    default.is_enabled() && default.needs_no_password() && is_admin(default)
}

fn is_admin(user: &User) -> bool {
    ADMIN_COMMANDS.iter().all(|request| {
        let args = Args::new(request);
        quorate_commands::resolve(args).is_ok_and(|command| user.check(command, args).is_ok())
    })
}

/// The state of [`guard`].
#[derive(Clone)]
pub(super) struct Access {
    pub(super) options: AdminOptions,
    pub(super) backend: SharedBackend,
}

/// The layer that passes a request on or rejects it.
pub(super) async fn guard(State(access): State<Access>, request: Request, next: Next) -> Response {
    let (mut head, body) = request.into_parts();
    let problem = match access.authorize(&head).await {
        Ok(viewer) => {
            head.extensions.insert(viewer);
            return next.run(Request::from_parts(head, body)).await;
        }
        Err(problem) => problem,
    };
    let is_challenge = problem.kind == ProblemKind::Unauthorized;
    let mut response = problem.into_response();
    if is_challenge {
        // Not Basic: a browser would prompt for a password, and then send it with every request.
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

impl Access {
    /// Returns the ACL that applies to the caller's view of keys and clients.
    async fn authorize(&self, head: &Parts) -> Result<Viewer, Problem> {
        let AdminOptions { token, read_token, metrics_open, open, .. } = &self.options;
        check_site(token.is_some(), head)?;
        let is_other_origin = is_other_origin(head);
        permit(!is_other_origin || head.headers.contains_key(CONSOLE_HEADER), OTHER_ORIGIN)?;
        // An unknown path reaches no handler.
        let route = head.extensions.get::<MatchedPath>();
        let needed =
            route.map_or(Level::Status, |path| required_level(&head.method, path.as_str(), *metrics_open));
        if needed == Level::Public || needed == Level::Status && token.is_none() {
            return Ok(Viewer::default());
        }
        let identify = |auth, user: &str| {
            if let Some(audit) = head.extensions.get::<Audit>() {
                audit.identify(auth, user);
            }
        };
        let bearer = credentials(head, "bearer");
        let is_sent = |known: &Option<Secrets>| {
            known.as_ref().zip(bearer).is_some_and(|(known, offered)| known.matches(offered))
        };
        if is_sent(token) {
            identify("admin-token", "");
            return Ok(Viewer::default());
        }
        if is_sent(read_token) {
            identify("read-token", "");
            let detail = "the read-only token cannot make changes or download backups, and cannot read keys; use \
                          the token in admin-token-file, or a Redis user with admin rights";
            return permit(needed <= Level::Read, detail).map(|()| Viewer::default());
        }

        let login = credentials(head, "basic").and_then(|encoded| STANDARD.decode(encoded).ok());
        let login = login.filter(|login| !open && login.contains(&b':'));
        // Its handler would wait for a quorum, and then act for a user that may have been revoked meanwhile.
        let must_be_current =
            needed == Level::Admin && !route.is_some_and(|path| is_for_outages(path.as_str()));
        let mut users = None;
        if let Some(login) = &login {
            let known = users.insert(self.backend.users(must_be_current).await);
            if let Some(user) = known.as_ref().ok().and_then(|users| authenticate(users, login)) {
                identify("redis-user", &String::from_utf8_lossy(user.name()));
                let detail = "this Redis user has no admin rights: it must be allowed to run ACL SETUSER, \
                              CONFIG SET and PSYNC (+@admin)";
                return permit(is_admin(user), detail).map(|()| Viewer::of_user(user));
            }
        }
        if token.is_some() {
            return Err(match users {
                Some(Err(unavailable)) => unavailable.into(),
                _ => Problem::new(ProblemKind::Unauthorized, token_required(bearer)),
            });
        }

        // Behind a proxy that replaces `Host`, only credentials distinguish the console from DNS rebinding.
        permit(!is_other_origin, OTHER_ORIGIN)?;

        // Invalid credentials count as none: scripts send the same header to nodes with and without a token.
        let is_proxied = PROXY_HEADERS.iter().any(|name| head.headers.contains_key(*name));
        let owner = match head.extensions.get::<LocalConnection>().filter(|_| !is_proxied) {
            Some(connection) => connection.owner().await,
            None => Owner::Unknown,
        };
        if let Owner::Trusted(uid) | Owner::Other(uid) = owner {
            identify("local-user", &format!("uid {uid}"));
        }
        if *open || matches!(owner, Owner::Trusted(_)) {
            return Ok(Viewer::default());
        }
        let users = match users {
            Some(users) => users,
            None => self.backend.users(must_be_current).await,
        };
        let users = users?;
        if is_open(&users) {
            return Ok(Viewer::of_user(users.default_user()));
        }
        Err(Problem::new(
            ProblemKind::Unauthorized,
            "the cluster has a password, so this request needs valid credentials: log in as a Redis user with \
             admin rights (HTTP Basic), or set admin-token-file and send the token. Root and the node's own user \
             need none on a direct loopback connection; admin-open = \"yes\" extends that to every local user",
        ))
    }
}

fn permit(is_allowed: bool, detail: &str) -> Result<(), Problem> {
    if is_allowed { Ok(()) } else { Err(Problem::new(ProblemKind::Forbidden, detail)) }
}

fn token_required(offered: Option<&[u8]>) -> &'static str {
    if offered.is_some_and(|token| token.starts_with(b"#")) {
        "invalid token: lines of a token file that start with # are comments; send the token itself"
    } else {
        "missing or invalid credentials; send the header Authorization: Bearer TOKEN or, if the cluster has a \
         password, log in as a Redis user with admin rights (HTTP Basic)"
    }
}

/// The user that `name:password` identifies. An empty name is `default`, as in a `redis://` URL.
fn authenticate<'a>(users: &'a Users, login: &[u8]) -> Option<&'a Arc<User>> {
    let colon = login.iter().position(|byte| *byte == b':')?;
    let name = if colon == 0 { quorate_commands::DEFAULT_USER } else { &login[..colon] };
    let user = users.authenticate(name, &login[colon + 1..])?;
    // Anyone can log in as a user without a password, or create a user on an open cluster. Neither may bypass a token.
    (!user.needs_no_password() && !is_open(users)).then_some(user)
}

/// The value of the `Authorization` header, if it uses this scheme.
fn credentials<'a>(head: &'a Parts, scheme: &str) -> Option<&'a [u8]> {
    let (name, value) = head.headers.get(AUTHORIZATION)?.as_bytes().split_at_checked(scheme.len())?;
    (name.eq_ignore_ascii_case(scheme.as_bytes()) && value.starts_with(b" ")).then(|| value.trim_ascii())
}

fn check_site(has_token: bool, head: &Parts) -> Result<(), Problem> {
    let host = head.headers.get(HOST).and_then(|h| h.to_str().ok());
    let detail = "without a token, the Host header must be localhost or an IP address; set admin-token-file to \
                  use host names";
    permit(has_token || host.is_none_or(is_address_or_localhost), detail)?;
    // A foreign page cannot read the response to a GET, but it could time a search to guess names.
    let site = head.headers.get("sec-fetch-site");
    let is_foreign = site.is_some_and(|site| site == "cross-site" || site == "same-site");
    permit(
        !(is_foreign && is_search(head.uri.path())),
        "pages of other origins cannot request keys or clients",
    )
}

/// Whether a page sends this change, and its origin differs from `Host`.
fn is_other_origin(head: &Parts) -> bool {
    head.headers.get(ORIGIN).filter(|_| !is_read(&head.method)).is_some_and(|origin| {
        let authority =
            origin.to_str().ok().and_then(|o| o.split_once("://")).map(|(_, authority)| authority);
        authority.is_none() || authority != head.headers.get(HOST).and_then(|host| host.to_str().ok())
    })
}

fn is_address_or_localhost(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(v6) => v6.split(']').next().unwrap_or_default(),
        None => host.split(':').next().unwrap_or_default(),
    };
    name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok()
}
