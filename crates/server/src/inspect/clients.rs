//! The clients of all nodes. Each node filters and truncates its own list, so the traffic between nodes is bounded.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_engine::Node;
use quorate_engine::session::{Backend as _, ServerContext};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::viewer::{ViewError, page_limit};
use super::{add_section, collect_section};

const SECTION: &str = "clients";
const HOST_NAMES_MAX: usize = 3;
const IDLE_SECONDS_MIN: u64 = 60;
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
pub(crate) struct ClientFilter {
    /// In lower case.
    text: String,
    limit: usize,
}

/// The clients of the cluster.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub(crate) struct ClientList {
    /// The number of clients that match the filter.
    pub(super) total: usize,
    /// The matching clients that use the most memory, in descending order.
    pub(super) clients: Vec<ClientSummary>,
    /// The hosts with the most matching clients, in descending order.
    pub(super) hosts: Vec<HostSummary>,
    /// Why a node's clients are missing, by node id.
    missing: BTreeMap<String, String>,
}

/// The connections from one address.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub(crate) struct HostSummary {
    /// The address without its port.
    pub(super) host: String,
    pub(super) connections: u64,
    /// Those that have sent no request for a minute.
    idle: u64,
    /// The memory of their buffers.
    memory_bytes: u64,
    /// The connections of the three most frequent client names.
    pub(super) names: BTreeMap<String, u64>,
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

pub(super) fn register(node: &Node) {
    add_section(node, SECTION, |node, filter: ClientFilter| local(node.context(), &filter));
}

/// Lists the clients of all nodes that reply in time.
pub(crate) async fn collect(node: &Node, filter: ClientFilter) -> ClientList {
    let (lists, missing) = collect_section::<ClientList>(node, SECTION, &filter).await;
    let mut merged = ClientList { missing, ..ClientList::default() };
    for (node, list) in lists {
        merged.total += list.total;
        merged.clients.extend(list.clients.into_iter().map(|client| ClientSummary { node, ..client }));
        merged.hosts.extend(list.hosts);
    }
    merged.truncate(filter.limit);
    merged
}

pub(super) fn local(context: &ServerContext, filter: &ClientFilter) -> ClientList {
    let connected = context.clients.all();
    let summaries =
        connected.iter().map(|client| ClientSummary::parse(&client.line(&context.stats).to_string()));
    let clients: Vec<_> = summaries.filter(|client| client.contains(&filter.text)).collect();
    let hosts = clients.iter().map(HostSummary::of).collect();
    let mut list = ClientList { total: clients.len(), clients, hosts, missing: BTreeMap::new() };
    list.truncate(filter.limit);
    list
}

impl ClientList {
    /// Combines the entries of each host, and keeps the largest of both lists.
    fn truncate(&mut self, limit: usize) {
        self.clients.sort_by_key(|client| (Reverse(client.memory_bytes), client.id));
        self.clients.truncate(limit);
        let mut hosts = BTreeMap::<String, HostSummary>::new();
        for part in self.hosts.drain(..) {
            hosts.entry(part.host.clone()).and_modify(|sum| sum.add(&part)).or_insert(part);
        }
        self.hosts.extend(hosts.into_values());
        self.hosts.sort_by_key(|host| Reverse(host.connections));
        self.hosts.truncate(limit);
        for host in &mut self.hosts {
            let mut names = Vec::from_iter(std::mem::take(&mut host.names));
            names.sort_by_key(|(_, connections)| Reverse(*connections));
            host.names.extend(names.into_iter().take(HOST_NAMES_MAX));
        }
    }
}

impl HostSummary {
    fn of(client: &ClientSummary) -> HostSummary {
        HostSummary {
            host: client.address.rsplit_once(':').map_or("", |(host, _)| host).to_owned(),
            connections: 1,
            idle: u64::from(client.idle_seconds >= IDLE_SECONDS_MIN),
            memory_bytes: client.memory_bytes,
            names: (!client.name.is_empty()).then(|| (client.name.clone(), 1)).into_iter().collect(),
        }
    }

    fn add(&mut self, other: &HostSummary) {
        self.connections = self.connections.saturating_add(other.connections);
        self.idle = self.idle.saturating_add(other.idle);
        self.memory_bytes = self.memory_bytes.saturating_add(other.memory_bytes);
        for (name, connections) in &other.names {
            let sum = self.names.entry(name.clone()).or_default();
            *sum = sum.saturating_add(*connections);
        }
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
