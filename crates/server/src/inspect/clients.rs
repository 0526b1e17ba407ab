//! The clients of all nodes. Each node filters and truncates its own list, so the traffic between nodes is bounded.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_engine::Node;
use quorate_engine::session::{Backend as _, ServerContext};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::split_reports;
use super::viewer::{ViewError, page_limit};

const SECTION: &str = "clients";
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Longer names and filters are truncated or rejected.
const TEXT_BYTES_MAX: usize = 256;

/// Which clients to list.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClientQuery {
    /// Only clients whose address, name, user, library or last command contains this text, in any case.
    filter: Option<String>,
    /// The maximum number of clients, from 1 to 500. Defaults to 100.
    limit: Option<usize>,
}

/// A valid query for clients, as it is sent to each node.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientFilter {
    /// In lower case.
    text: String,
    limit: usize,
}

/// The clients of the cluster.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ClientList {
    /// The number of clients that match the filter.
    pub(super) total: usize,
    /// The matching clients that use the most memory, in descending order.
    pub(super) clients: Vec<ClientSummary>,
    /// Why a node's clients are missing, by node id.
    missing: BTreeMap<String, String>,
}

/// One connection. The fields are those of `CLIENT LIST`.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub(crate) struct ClientSummary {
    /// The id of the node to which it is connected.
    node: u64,
    id: u64,
    address: String,
    pub(super) name: String,
    pub(super) user: String,
    /// The name and version of the client library, if it has sent them.
    library: String,
    db: u64,
    flags: String,
    /// The last command, without its arguments.
    pub(super) command: String,
    age_seconds: u64,
    idle_seconds: u64,
    /// The memory of its buffers.
    pub(super) memory_bytes: u64,
}

impl ClientQuery {
    pub(crate) fn validate(self) -> Result<ClientFilter, ViewError> {
        let text = self.filter.unwrap_or_default().to_lowercase();
        if text.len() > TEXT_BYTES_MAX {
            return Err(ViewError::invalid(
                "filter length",
                text.len(),
                format!("at most {TEXT_BYTES_MAX} bytes"),
            ));
        }
        Ok(ClientFilter { text, limit: page_limit(self.limit)? })
    }
}

impl ClientFilter {
    #[cfg(test)]
    pub(super) fn new(text: &str, limit: usize) -> ClientFilter {
        ClientFilter { text: text.to_owned(), limit }
    }
}

/// Lets other nodes request this node's clients.
pub(crate) fn register(node: &Node) {
    node.add_report_section(SECTION, |node, argument| {
        async move {
            let filter = serde_json::from_value(argument).unwrap_or_default();
            // Formatting thousands of clients takes milliseconds, and this runs on Raft's runtime.
            let list = tokio::task::spawn_blocking(move || local(node.context(), &filter)).await;
            list.ok().and_then(|list| serde_json::to_value(list).ok()).unwrap_or_default()
        }
        .boxed()
    });
}

/// Lists the clients of all nodes that reply in time.
pub(crate) async fn collect(node: &Node, filter: ClientFilter) -> ClientList {
    let argument = serde_json::to_value(&filter).expect("a string and a number are always JSON");
    let (lists, missing) =
        split_reports(node.collect_reports::<ClientList>(SECTION, argument, REPORT_TIMEOUT).await);
    let mut merged = ClientList { missing, ..ClientList::default() };
    for (node, list) in lists {
        merged.total += list.total;
        merged.clients.extend(list.clients.into_iter().map(|client| ClientSummary { node, ..client }));
    }
    merged.truncate(filter.limit);
    merged
}

pub(super) fn local(context: &ServerContext, filter: &ClientFilter) -> ClientList {
    let connected = context.clients.all();
    let summaries =
        connected.iter().map(|client| ClientSummary::parse(&client.line(&context.stats).to_string()));
    let clients: Vec<_> = summaries.filter(|client| client.contains(&filter.text)).collect();
    let mut list = ClientList { total: clients.len(), clients, missing: BTreeMap::new() };
    list.truncate(filter.limit);
    list
}

impl ClientList {
    fn truncate(&mut self, limit: usize) {
        self.clients.sort_by_key(|client| (std::cmp::Reverse(client.memory_bytes), client.id));
        self.clients.truncate(limit);
    }
}

impl ClientSummary {
    /// Parses a line of `CLIENT LIST`. The names in it cannot contain spaces.
    fn parse(line: &str) -> ClientSummary {
        let fields: BTreeMap<&str, &str> =
            line.split(' ').filter_map(|field| field.split_once('=')).collect();
        let text = |name: &str| {
            let value = fields.get(name).copied().unwrap_or_default();
            value[..value.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
        };
        let number = |name: &str| fields.get(name).and_then(|value| value.parse().ok()).unwrap_or(0);
        ClientSummary {
            node: 0,
            id: number("id"),
            address: text("addr"),
            name: text("name"),
            user: text("user"),
            library: format!("{} {}", text("lib-name"), text("lib-ver")).trim().to_owned(),
            db: number("db"),
            flags: text("flags"),
            command: text("cmd"),
            age_seconds: number("age"),
            idle_seconds: number("idle"),
            memory_bytes: number("tot-mem"),
        }
    }

    fn contains(&self, text: &str) -> bool {
        let fields = [&self.address, &self.name, &self.user, &self.library, &self.command];
        fields.iter().any(|field| field.to_lowercase().contains(text))
    }
}
