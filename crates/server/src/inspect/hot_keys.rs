//! The keys that the clients of all nodes request most.

use std::collections::BTreeMap;

use quorate_engine::Node;
use quorate_engine::metrics::{HotKey, HotKeys};
use serde::Serialize;
use utoipa::ToSchema;

use super::escape::escape;
use super::viewer::Viewer;
use super::{add_section, collect_section};

const SECTION: &str = "hot-keys";

/// The estimates of all nodes, before an ACL is applied.
#[derive(Debug, Default)]
pub(crate) struct ClusterHotKeys {
    pub(super) all: HotKeys,
    pub(super) missing: BTreeMap<String, String>,
}

/// The most requested keys of the last 20 seconds, estimated from a sample. A request counts for its first key.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct HotKeyList {
    /// All requests per second.
    per_second: u64,
    /// Up to 20 keys, the most requested first, without those that the caller's ACL hides.
    pub(super) keys: Vec<HotKeySummary>,
    /// Why a node's requests are missing, by node id.
    missing: BTreeMap<String, String>,
}

/// A key and its requests.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct HotKeySummary {
    db: u8,
    /// The name, escaped as in listings.
    pub(super) name: String,
    /// Whether `name` may have only the first 256 bytes.
    name_truncated: bool,
    /// Its requests per second.
    per_second: u64,
    /// The most frequent command.
    command: String,
    /// The host and the name of the client that sends it most often. Null unless the caller may run `CLIENT LIST`.
    pub(super) client: Option<String>,
}

pub(super) fn register(node: &Node) {
    add_section(node, SECTION, |node, ()| node.hot_keys());
}

/// Combines the estimates of the nodes that reply in time.
pub(crate) async fn collect(node: &Node) -> ClusterHotKeys {
    let (nodes, missing) = collect_section::<HotKeys>(node, SECTION, ()).await;
    ClusterHotKeys { all: HotKeys::merge(nodes.values()), missing }
}

impl ClusterHotKeys {
    pub(crate) fn seen_by(self, viewer: &Viewer) -> HotKeyList {
        let sees_clients = viewer.require("CLIENT LIST", &[]).is_ok();
        let summary = |key: HotKey| {
            // A key pattern cannot be checked against a truncated name.
            let name_truncated = key.name.len() >= HotKey::NAME_BYTES_MAX;
            let is_visible = viewer.is_unrestricted()
                || !name_truncated && viewer.require_database(key.db).is_ok() && viewer.may_list(&key.name);
            is_visible.then(|| HotKeySummary {
                db: key.db,
                name: escape(&key.name),
                name_truncated,
                per_second: key.per_second,
                command: key.command,
                client: sees_clients.then_some(key.client),
            })
        };
        let keys = self.all.keys.into_iter().filter_map(summary).collect();
        HotKeyList { per_second: self.all.per_second, keys, missing: self.missing }
    }
}
