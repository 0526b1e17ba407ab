//! Collects a report from every member, over the peer port.
//!
//! A report is one named *section*, as JSON. The node has the sections `metrics` and `slow`, and the server adds its own.
//! A member that is down, or too old to know the request or the section, costs only its own part of the result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use quorate_raft::{CallError, Channel, NodeId, Peer};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::shutdowns;
use crate::metrics::{MissingReport, NodeMetrics, Reports, SlowRequests};
use crate::node::{Node, last_copy};
use crate::replication::peers::{SECTION, json};
use crate::services::declared;

const METRICS: &str = "metrics";
const SLOW: &str = "slow";
/// How long a member may take to send one of the node's own sections.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

type Builder = dyn Fn(Node, Value) -> BoxFuture<'static, Value> + Send + Sync;

/// The sections that were added to the node's own.
#[derive(Default)]
pub(super) struct Sections(Mutex<BTreeMap<&'static str, Arc<Builder>>>);

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Request {
    section: String,
    argument: Value,
}

/// Why a node does not send a report.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReportError {
    #[error("only members of the cluster can request reports")]
    NotMember,
    #[error("the node has no report named {0:?}")]
    UnknownSection(String),
    #[error("the message is malformed")]
    Malformed(#[from] serde_json::Error),
}

impl Node {
    /// Returns the metrics of all members. It waits up to a second for each, and needs no quorum.
    pub async fn cluster_metrics(&self) -> Reports<NodeMetrics> {
        self.collect_reports(METRICS, Value::Null, REPORT_TIMEOUT).await
    }

    /// Returns the recent slow requests of all members. It waits up to a second for each, and needs no quorum.
    pub async fn slow_requests(&self) -> SlowRequests {
        let threshold = self.inner.context.tunables().slow;
        let threshold_us = threshold.map(|time| u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
        SlowRequests::merge(threshold_us, self.collect_reports(SLOW, Value::Null, REPORT_TIMEOUT).await)
    }

    /// Adds a section that members can [collect](Node::collect_reports). `build` runs on Raft's runtime, so it must not
    /// block. It must not own a [`Node`], which would then never be freed.
    pub fn add_report_section(
        &self,
        name: &'static str,
        build: impl Fn(Node, Value) -> BoxFuture<'static, Value> + Send + Sync + 'static,
    ) {
        self.inner.telemetry.sections.0.lock().insert(name, Arc::new(build));
    }

    /// Requests a section from all members at once, including this node. Its ID is 0 until it has one.
    pub async fn collect_reports<T: DeserializeOwned>(
        &self,
        section: &str,
        argument: Value,
        timeout: Duration,
    ) -> Reports<T> {
        let reports = self.collect(Request { section: section.to_owned(), argument }, timeout).await;
        let decode = |bytes: Bytes| {
            serde_json::from_slice(&bytes)
                .map_err(|error| MissingReport::Unsupported(format!("its report is malformed: {error}")))
        };
        reports.into_iter().map(|(node, report)| (node, report.and_then(decode))).collect()
    }

    async fn collect(&self, request: Request, timeout: Duration) -> Reports<Bytes> {
        let me = self.id().unwrap_or_default();
        let running = self.inner.running.get().filter(|_| !self.inner.is_removed());
        let members = running.map(|running| running.raft.members()).unwrap_or_default();
        let body = json(&request);
        let ask = |node: NodeId| {
            let call =
                self.inner.peers.transport().call(node, Channel::Admin, SECTION, body.clone(), timeout);
            async move { (node.0, call.await.map_err(missing)) }
        };
        let others = join_all(members.nodes.into_keys().filter(|node| *node != me).map(ask));
        let (own, others) = tokio::join!(tokio::time::timeout(timeout, self.build(request)), others);
        let own = match own {
            Ok(built) => built.map_err(|error| MissingReport::Unsupported(error.to_string())),
            Err(_) => {
                Err(MissingReport::Unreachable(format!("no response from node {me} within {timeout:?}")))
            }
        };
        others.into_iter().chain([(me.0, own)]).collect()
    }

    async fn build(&self, Request { section, argument }: Request) -> Result<Bytes, ReportError> {
        let inner = &self.inner;
        Ok(match section.as_str() {
            METRICS => json(&inner.metrics()),
            declared::SECTION => json(&inner.extensions.declared.fingerprints()),
            shutdowns::SECTION => {
                inner.telemetry.shutdowns.record(&argument);
                json(&())
            }
            last_copy::SECTION => {
                inner.last_copy.record_witness(argument, self.id().unwrap_or_default());
                json(&())
            }
            SLOW => {
                json(&inner.context.requests.slow_requests(self.id().unwrap_or_default().0, inner.time_ms()))
            }
            name => {
                let build = inner.telemetry.sections.0.lock().get(name).cloned();
                let build = build.ok_or(ReportError::UnknownSection(section))?;
                json(&build(self.clone(), argument).await)
            }
        })
    }
}

/// Answers a peer's request for a section.
pub(crate) async fn serve_report(node: &Node, from: Peer, body: &[u8]) -> Result<Bytes, ReportError> {
    // The admin channel is also open to nodes that have yet to join.
    if from.identity.cluster == 0 || from.identity.cluster != node.inner.peers.transport().identity().cluster
    {
        return Err(ReportError::NotMember);
    }
    node.build(serde_json::from_slice(body)?).await
}

fn missing(error: CallError) -> MissingReport {
    match error {
        CallError::Remote(reason) => MissingReport::Unsupported(format!(
            "it cannot send this report; it may be starting or run an older version ({reason})"
        )),
        error => MissingReport::Unreachable(error.to_string()),
    }
}
