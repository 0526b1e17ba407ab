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
use quorate_settings::ClusterId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Telemetry, lost_writes, shutdowns};
use crate::metrics::{MissingReport, NodeMetrics, Reports, SlowRequests};
use crate::replication::peers::{SECTION, json};
use crate::services::declared;

const METRICS: &str = "metrics";
const SLOW: &str = "slow";
/// How long a member may take to send one of the node's own sections.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Builds a section from its argument, unless the node is gone.
type Builder = dyn Fn(Value) -> Option<BoxFuture<'static, Value>> + Send + Sync;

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

impl Telemetry {
    pub(crate) async fn cluster_metrics(&self) -> Reports<NodeMetrics> {
        self.collect_reports(METRICS, Value::Null, REPORT_TIMEOUT).await
    }

    pub(crate) async fn slow_requests(&self) -> SlowRequests {
        let threshold = self.context.tunables().slow;
        let threshold_us = threshold.map(|time| u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
        SlowRequests::merge(threshold_us, self.collect_reports(SLOW, Value::Null, REPORT_TIMEOUT).await)
    }

    pub(crate) fn add_section(&self, name: &'static str, build: Arc<Builder>) {
        self.records.sections.0.lock().insert(name, build);
    }

    /// Requests a section from all members at once, including this node. Its ID is 0 until it has one.
    pub(crate) async fn collect_reports<T: DeserializeOwned>(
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

    /// Replies to a peer's request for a section.
    pub(crate) async fn serve_report(&self, from: Peer, body: &[u8]) -> Result<Bytes, ReportError> {
        // The admin channel is also open to nodes that have yet to join.
        if from.identity.cluster == ClusterId::NONE
            || from.identity.cluster != self.peers.transport().identity().cluster
        {
            return Err(ReportError::NotMember);
        }
        self.build(serde_json::from_slice(body)?).await
    }

    fn id(&self) -> NodeId {
        self.replication.get().map_or_else(NodeId::default, |replication| replication.identity().node)
    }

    async fn collect(&self, request: Request, timeout: Duration) -> Reports<Bytes> {
        let me = self.id();
        let replication = self.replication.get().filter(|_| !self.lifecycle.is_removed());
        let members = replication.map(|replication| replication.raft().members()).unwrap_or_default();
        let body = json(&request);
        let query = |node: NodeId| {
            let call = self.peers.transport().call(node, Channel::Admin, SECTION, body.clone(), timeout);
            async move { (node.0, call.await.map_err(missing)) }
        };
        let others = join_all(members.nodes.into_keys().filter(|node| *node != me).map(query));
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
        Ok(match section.as_str() {
            METRICS => json(&self.metrics()),
            declared::SECTION => json(&self.config.declared.fingerprints()),
            shutdowns::SECTION => {
                self.records.shutdowns.record(&argument);
                json(&())
            }
            lost_writes::SECTION => {
                self.records.lost_writes.record_witness(argument, self.id());
                json(&())
            }
            SLOW => json(&self.context.requests.slow_requests(self.id().0, self.time_ms())),
            name => {
                let build = self.records.sections.0.lock().get(name).cloned();
                let report = build.and_then(|build| build(argument));
                json(&report.ok_or(ReportError::UnknownSection(section))?.await)
            }
        })
    }
}

fn missing(error: CallError) -> MissingReport {
    match error {
        CallError::Remote(reason) => MissingReport::Unsupported(format!(
            "it cannot send this report; it may be starting or run an older version ({reason})"
        )),
        error => MissingReport::Unreachable(error.to_string()),
    }
}
