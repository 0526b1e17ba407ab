//! HTTP client for the admin API, with limits on time and response size. Its errors map to exit statuses.

mod download;
mod failure;

use std::io::Read;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, anyhow};
use quorate_engine::admin::ClusterStatus;
use quorate_server::admin::{PROBLEM_JSON, Problem, ProblemKind, StatusResponse};
use serde::de::DeserializeOwned;
use serde_json::Value;
use ureq::config::Config;
use ureq::http::{Request, Response, StatusCode, Uri, header};
use ureq::unversioned::resolver::{ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{DefaultConnector, NextTimeout};
use ureq::{Agent, Body};

pub(crate) use self::download::Download;
use crate::credentials::Credentials;
use crate::endpoint::Endpoint;
use crate::exit::{Code, Failure};

const RESPONSE_BYTES_MAX: u64 = 16 << 20;
/// Per node; the next node is tried afterwards.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The responses to invalid and to insufficient credentials.
const REJECTIONS: [StatusCode; 2] = [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN];

/// A client for any of several nodes of one cluster.
#[derive(Debug, Clone)]
pub(crate) struct AdminClient {
    agent: Agent,
    endpoint: Endpoint,
    timeout: Duration,
}

/// Resolves every host to one address.
#[derive(Debug)]
struct FixedAddress(SocketAddr);

impl Resolver for FixedAddress {
    fn resolve(&self, _: &Uri, _: &Config, _: NextTimeout) -> Result<ResolvedSocketAddrs, ureq::Error> {
        let mut addresses = self.empty();
        addresses.push(self.0);
        Ok(addresses)
    }
}

/// The body of a request.
#[derive(Debug, Clone, Copy)]
struct Content<'a> {
    media_type: &'static str,
    bytes: &'a [u8],
}

/// A failed API request.
#[derive(Debug)]
pub(crate) enum CallError {
    /// The node sent an error response.
    Problem(Box<Problem>),
    /// No node accepted the request, so it had no effect.
    Unreachable(anyhow::Error),
    /// A node accepted the request but sent no usable response. The outcome is unknown.
    NoResponse(anyhow::Error),
}

impl AdminClient {
    /// A client of the nodes at `urls`, tried in order, without credentials.
    pub(crate) fn new(urls: &[String], timeout: Duration) -> Self {
        Self::of(Endpoint { urls: urls.to_vec(), ..Endpoint::default() }, timeout)
    }

    /// A client of an endpoint, whose URLs may be `https`.
    pub(crate) fn of(mut endpoint: Endpoint, timeout: Duration) -> Self {
        let config = Agent::config_builder()
            .tls_config(endpoint.tls.clone().unwrap_or_default())
            .timeout_global(Some(timeout))
            .timeout_connect(Some(CONNECT_TIMEOUT.min(timeout)))
            .http_status_as_error(false)
            .max_redirects(0)
            // Ignore proxy variables: they are meant for external hosts, not for the cluster's nodes.
            .proxy(None)
            .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
            .build();
        let agent = match endpoint.address {
            Some(address) => Agent::with_parts(config, DefaultConnector::default(), FixedAddress(address)),
            None => config.into(),
        };
        endpoint.urls = endpoint.urls.iter().map(|url| url.trim_end_matches('/').to_owned()).collect();
        Self { agent, endpoint, timeout }
    }

    /// A client of the same nodes with another time limit. It shares no connection with this one.
    pub(crate) fn with_timeout(&self, timeout: Duration) -> Self {
        Self::of(self.endpoint.clone(), timeout)
    }

    /// Returns the URLs, with those of stalled nodes last if a later node responds.
    ///
    /// A paused node still accepts connections, and a change that was sent to it cannot be sent to another node. So a
    /// harmless request goes first. Any response keeps a URL in its place, since a proxy may lack the route.
    pub(crate) fn stalled_last(endpoint: &Endpoint, timeout: Duration) -> Vec<String> {
        let mut urls = endpoint.urls.clone();
        if urls.len() < 2 || timeout <= CONNECT_TIMEOUT {
            return urls;
        }
        let probe = Self::of(endpoint.clone(), CONNECT_TIMEOUT);
        let mut stalled = Vec::new();
        for url in &endpoint.urls {
            match probe.agent.get(format!("{url}/livez")).call() {
                // This could be a proxy without a node, which is no better than a slow node.
                Ok(response) if !stalled.is_empty() && !response.status().is_success() => break,
                Ok(_) => {
                    urls.sort_by_key(|url| stalled.contains(url));
                    break;
                }
                Err(ureq::Error::Timeout(_)) => stalled.push(url.clone()),
                Err(_) => {}
            }
        }
        urls
    }

    /// Makes the next node the first.
    pub(crate) fn rotate(&mut self) {
        if !self.endpoint.urls.is_empty() {
            self.endpoint.urls.rotate_left(1);
        }
    }

    /// Posts binary data to the first node, and parses the JSON response.
    pub(crate) fn post_bytes<T: DeserializeOwned>(&self, path: &str, body: &[u8]) -> Result<T, CallError> {
        let url = self.endpoint.urls.first().ok_or_else(no_url)?;
        let content = Content { media_type: "application/octet-stream", bytes: body };
        self.call(url, "POST", path, Some(content))
    }

    /// Whether `GET path` succeeds; for health checks.
    pub(crate) fn is_ok(&self, path: &str) -> bool {
        let succeeds = |url: &String| {
            self.run(url, "GET", path, None).is_ok_and(|response| response.status().is_success())
        };
        self.endpoint.urls.iter().any(succeeds)
    }

    /// Returns the text of the first successful response to `GET path`.
    pub(crate) fn get_text(&self, path: &str) -> Result<String, CallError> {
        let mut last = no_url();
        for url in &self.endpoint.urls {
            let result = self.run(url, "GET", path, None);
            match result.and_then(|response| success(url, response)) {
                Ok(text) => return Ok(text),
                Err(error) => last = self.with_auth_hint(error),
            }
        }
        Err(last)
    }

    /// Parses the result of [`Self::get_text`].
    pub(crate) fn get_report<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        let body = self.get_text(path)?;
        Ok(serde_json::from_str(&body)
            .context("unexpected response; check that the URL is a node's admin API")?)
    }

    /// Streams the response of the first node to `GET path`, without a size limit.
    pub(crate) fn get_stream(&self, path: &str) -> Result<Box<dyn Read>, CallError> {
        let url = self.endpoint.urls.first().ok_or_else(no_url)?;
        let response = self.run(url, "GET", path, None)?;
        if response.status().is_success() {
            return Ok(Box::new(response.into_body().into_with_config().limit(u64::MAX).reader()));
        }
        match success(url, response) {
            Ok(text) => Err(CallError::NoResponse(anyhow!("unexpected error response: {text}"))),
            Err(error) => Err(self.with_auth_hint(error)),
        }
    }

    /// Returns the library's part of [`Self::full_status`].
    pub(crate) fn status(&self) -> Result<ClusterStatus, CallError> {
        self.full_status().map(|full| full.status)
    }

    /// Returns the status from the first node that sees a leader and a quorum, or else from the node with the highest
    /// commit index. A node that has just started knows nothing yet.
    pub(crate) fn full_status(&self) -> Result<StatusResponse, CallError> {
        let mut best: Option<Result<StatusResponse, CallError>> = None;
        for url in &self.endpoint.urls {
            let result = self.call::<StatusResponse>(url, "GET", "/v1/cluster", None);
            best = match (best, result) {
                (_, Ok(full)) if full.status.quorum && full.status.leader.is_some() => return Ok(full),
                (Some(Ok(best)), Ok(full)) if best.status.committed >= full.status.committed => {
                    Some(Ok(best))
                }
                (Some(Ok(best)), Err(_)) => Some(Ok(best)),
                (_, result) => Some(result),
            };
        }
        best.unwrap_or_else(|| Err(no_url()))
    }

    /// Sends a request with an optional JSON body and parses the JSON response.
    ///
    /// Tries the next node if one is unreachable or reports being unavailable, since the request then had no effect.
    pub(crate) fn send<T: DeserializeOwned>(
        &self,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, CallError> {
        let json = body.map(Value::to_string);
        let content =
            json.as_ref().map(|json| Content { media_type: "application/json", bytes: json.as_bytes() });
        let mut last_error = no_url();
        for url in &self.endpoint.urls {
            match self.call(url, method, path, content) {
                Err(error @ CallError::Unreachable(_)) => last_error = error,
                Err(error) if error.is(ProblemKind::Unavailable) => last_error = error,
                result => return result,
            }
        }
        Err(last_error)
    }

    /// Sends a request to one node, and parses the JSON response.
    fn call<T: DeserializeOwned>(
        &self,
        url: &str,
        method: &str,
        path: &str,
        content: Option<Content<'_>>,
    ) -> Result<T, CallError> {
        let text = success(url, self.run(url, method, path, content)?)
            .map_err(|error| self.with_auth_hint(error))?;
        let read = serde_json::from_str(&text);
        read.with_context(|| {
            format!("unexpected response from {url}; check that it runs a compatible version of Quorate")
        })
        .map_err(CallError::NoResponse)
    }

    /// Adds the flags that pass credentials; the API can only name the headers.
    fn with_auth_hint(&self, mut error: CallError) -> CallError {
        if let CallError::Problem(problem) = &mut error
            && problem.kind == ProblemKind::Unauthorized
        {
            let advice = match self.endpoint.credentials.as_ref().or(self.endpoint.admin_token.as_ref()) {
                None => "with this command, pass --token-file FILE, or --user NAME with --password-file FILE",
                Some(Credentials::Token(_)) => {
                    "the admin API rejected the token; check that --token-file matches the node's \
                     admin-token-file"
                }
                Some(Credentials::User(_)) => {
                    "the admin API rejected the login; check --user and its password"
                }
            };
            problem.detail = format!("{} ({advice})", problem.detail);
        }
        error
    }

    /// Sends a request to one node. It is repeated, with less of the local configuration, only if it had no effect.
    fn run(
        &self,
        url: &str,
        method: &str,
        path: &str,
        content: Option<Content<'_>>,
    ) -> Result<Response<Body>, CallError> {
        let mut first_rejection = None;
        for credentials in self.endpoint.credentials_for(method, path) {
            let request = self.request(method, &format!("{url}{path}"), credentials, content);
            let error = match self.agent.run(request.map_err(CallError::Unreachable)?) {
                Ok(response) if REJECTIONS.contains(&response.status()) => {
                    first_rejection.get_or_insert(response);
                    continue;
                }
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            // A node that stalls would take the time limit again.
            let is_timeout = matches!(error, ureq::Error::Timeout(_));
            let error = failure::diagnose(url, self.endpoint.address, error, self.timeout);
            return match (&self.endpoint.unconfigured, &error) {
                (Some(other), CallError::Unreachable(_)) if !is_timeout => {
                    match other.clone().client(self.timeout).run(&other.urls[0], method, path, content) {
                        Err(CallError::Unreachable(_)) => Err(error),
                        result => result,
                    }
                }
                _ => Err(error),
            };
        }
        Ok(first_rejection.expect("every request is sent at least once"))
    }

    fn request<'a>(
        &self,
        method: &str,
        url: &str,
        credentials: Option<&Credentials>,
        content: Option<Content<'a>>,
    ) -> anyhow::Result<Request<&'a [u8]>> {
        let mut request =
            Request::builder().method(method).uri(url).header(header::ACCEPT, "application/json");
        // The URL's host is then only a name of the certificate. A node without a token rejects host names.
        if let Some(address) = self.endpoint.address {
            request = request.header(header::HOST, address.to_string());
        }
        if let Some(credentials) = credentials {
            request = request.header(header::AUTHORIZATION, credentials.header());
        }
        if let Some(content) = content {
            request = request.header(header::CONTENT_TYPE, content.media_type);
        }
        request
            .body(content.map(|content| content.bytes).unwrap_or_default())
            .with_context(|| format!("invalid URL {url}: expected HOST:PORT or http://HOST:PORT"))
    }
}

/// Returns the body of a successful response, or the problem that the node reported.
fn success(url: &str, mut response: Response<Body>) -> Result<String, CallError> {
    let status = response.status();
    let text = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_string();
    let text = text
        .map_err(|e| CallError::NoResponse(anyhow!(e).context(format!("incomplete response from {url}"))))?;
    if status.is_success() {
        return Ok(text);
    }
    let is_problem = response.headers().get(header::CONTENT_TYPE).is_some_and(|t| t == PROBLEM_JSON);
    match serde_json::from_str::<Problem>(&text) {
        Ok(mut problem) if is_problem => {
            if let Some(advice) = failure::path_hint(url).filter(|_| problem.kind == ProblemKind::NotFound) {
                problem.detail = format!("{}; {advice}", problem.detail);
            }
            Err(CallError::Problem(Box::new(problem)))
        }
        _ => Err(CallError::NoResponse(anyhow!(
            "{url} returned HTTP status {status} and does not look like a Quorate admin API; {}",
            failure::PORT_HINT
        ))),
    }
}

fn no_url() -> CallError {
    CallError::Unreachable(anyhow!("no node URL given; use --url HOST:PORT"))
}

impl CallError {
    /// Whether the request had no effect and may succeed later.
    pub(crate) fn is_busy(&self) -> bool {
        matches!(self, Self::Problem(p) if matches!(p.kind, ProblemKind::Busy | ProblemKind::Unavailable))
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Unreachable(reason) => Self::new(Code::Unavailable, reason),
            CallError::NoResponse(reason) => Self::new(Code::Unknown, reason),
            CallError::Problem(problem) => {
                let code = match problem.kind {
                    ProblemKind::Busy | ProblemKind::Unavailable => Code::Unavailable,
                    ProblemKind::Timeout => Code::Unknown,
                    ProblemKind::Internal | ProblemKind::Other => Code::Failed,
                    _ => Code::Refused,
                };
                Self::new(code, anyhow!("{}", problem.detail))
            }
        }
    }
}
