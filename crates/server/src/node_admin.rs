//! The [`AdminBackend`] of a real node.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt, stream};
use quorate_commands::settings::{Scope, Setting, settings};
use quorate_commands::{PasswordHash, Users};
use quorate_engine::admin::{Backup, Call, Done, NodeReport, Refusal, RefusalKind};
use quorate_engine::cluster_log::LogRange;
use quorate_engine::metrics::SlowRequests;
use quorate_engine::session::{Backend as _, ReadMode};
use quorate_engine::{Client, ClientError, Node, NotReady, Phase};
use quorate_recovery::undo::{KeyRestore, RestoreOutcome};
use quorate_resp::Value;
use quorate_tls::Reload;

use crate::Hooks;
use crate::admin::{AdminBackend, BackupPart, StatusResponse, is_open};
use crate::archiver::{ArchiveStatus, Archiver};
use crate::inspect::bug_report::{self, BugReport};
use crate::inspect::clients::{self, ClientFilter, ClientList};
use crate::inspect::commands::{self, CommandTable};
use crate::inspect::history::{self, History};
use crate::inspect::hot_keys::{self, ClusterHotKeys};
use crate::inspect::keys::KeyBrowser;
use crate::inspect::stats::ClusterStats;
use crate::{doctor, metrics};

/// Settings whose values are secrets.
pub(crate) const SECRETS: [&str; 3] = ["requirepass", "masterauth", "tls-key-file-pass"];
const MASK: &str = "(hidden)";
/// How long a login waits for user changes made on other nodes. After that, the last known users apply.
const USERS_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns whether `name` is a cluster setting, which `CONFIG SET` changes on all nodes.
#[must_use]
pub fn is_cluster_setting(name: &str) -> bool {
    let is_named =
        |row: &Setting| row.scope == Scope::Cluster && (row.name == name || row.alias == Some(name));
    settings().iter().any(is_named)
}

pub(crate) struct NodeAdmin {
    node: Node,
    client: Client,
    key_browser: KeyBrowser,
    hooks: Hooks,
    tls: Vec<Arc<dyn Reload>>,
    archiver: Option<Arc<Archiver>>,
}

impl NodeAdmin {
    pub(crate) fn new(
        node: Node,
        hooks: Hooks,
        tls: Vec<Arc<dyn Reload>>,
        archiver: Option<Arc<Archiver>>,
    ) -> NodeAdmin {
        NodeAdmin {
            client: node.client(),
            key_browser: KeyBrowser::new(Arc::new(node.clone())),
            node,
            hooks,
            tls,
            archiver,
        }
    }
}

impl AdminBackend for NodeAdmin {
    fn status(&self) -> BoxFuture<'_, StatusResponse> {
        async {
            StatusResponse {
                status: self.node.status().await,
                leader_priorities: self.node.leader_priorities(),
                durability: Some(self.node.durability()),
                voters_wanted: Some(self.node.metrics().voters_wanted).filter(|wanted| *wanted > 0),
            }
        }
        .boxed()
    }

    fn accept_loss(&self) -> Result<bool, Refusal> {
        let starting = || Refusal {
            kind: RefusalKind::Unavailable,
            detail: "the node is still starting; repeat the request once it has loaded its data".into(),
        };
        self.node.id().map(|_| self.node.accept_loss()).ok_or_else(starting)
    }

    fn doctor(&self) -> BoxFuture<'_, doctor::Report> {
        doctor::examine(&self.node).boxed()
    }

    fn call(&self, call: Call) -> BoxFuture<'_, Result<Done, Refusal>> {
        let node = self.node.clone();
        // A client that disconnects must not abort a change half-way.
        async move { node.admin_detached(call).await }.boxed()
    }

    fn backup(&self) -> BoxFuture<'_, Result<Backup, Refusal>> {
        self.node.backup().boxed()
    }

    fn stream_backup(&self) -> BoxFuture<'_, Result<BoxStream<'static, io::Result<Bytes>>, Refusal>> {
        async move {
            let chunks = stream::try_unfold(self.node.stream_backup().await?, |mut backup| async move {
                Ok::<_, io::Error>(backup.next_chunk().await?.map(|chunk| (chunk, backup)))
            });
            Ok(chunks.boxed())
        }
        .boxed()
    }

    fn read_backup(&self, id: String, offset: u64) -> BoxFuture<'_, Result<BackupPart, Refusal>> {
        async move {
            let file = self.node.find_snapshot(id).await?;
            let bytes = file.bytes().saturating_sub(offset);
            let chunks = stream::try_unfold((file, offset), |(file, offset)| async move {
                let chunk = file.read_at(offset).await.map_err(io::Error::other)?;
                let next = (file, offset + chunk.len() as u64);
                Ok((!chunk.is_empty()).then_some((chunk, next)))
            });
            Ok(BackupPart { bytes, chunks: chunks.boxed() })
        }
        .boxed()
    }

    fn log_range(&self) -> BoxFuture<'_, Result<LogRange, Refusal>> {
        self.node.log_range().boxed()
    }

    fn log_entries(&self, from: u64) -> BoxFuture<'_, Result<Bytes, Refusal>> {
        self.node.log_entries(from).boxed()
    }

    fn restore_keys(&self, restores: Vec<KeyRestore>) -> BoxFuture<'_, Result<RestoreOutcome, Refusal>> {
        self.node.restore_keys(restores).boxed()
    }

    fn report(&self) -> BoxFuture<'_, NodeReport> {
        async { self.node.report() }.boxed()
    }

    fn slow_requests(&self) -> BoxFuture<'_, SlowRequests> {
        self.node.slow_requests().boxed()
    }

    fn archive(&self) -> BoxFuture<'_, ArchiveStatus> {
        match &self.archiver {
            Some(archiver) => archiver.current_status().boxed(),
            None => std::future::ready(ArchiveStatus::default()).boxed(),
        }
    }

    fn metrics_text(&self) -> String {
        metrics::text(&self.node, &self.hooks, &self.tls, self.archiver.clone())
    }

    fn stats(&self) -> BoxFuture<'_, ClusterStats> {
        async { ClusterStats::new(self.node.cluster_metrics().await) }.boxed()
    }

    fn clients(&self, filter: ClientFilter) -> BoxFuture<'_, ClientList> {
        clients::collect(&self.node, filter).boxed()
    }

    fn commands(&self) -> BoxFuture<'_, CommandTable> {
        commands::collect(&self.node).boxed()
    }

    fn hot_keys(&self) -> BoxFuture<'_, ClusterHotKeys> {
        hot_keys::collect(&self.node).boxed()
    }

    fn history(&self, seconds: Option<u16>) -> BoxFuture<'_, History> {
        history::collect(&self.node, seconds).boxed()
    }

    fn bug_report(&self) -> BoxFuture<'_, BugReport> {
        bug_report::collect(&self.node).boxed()
    }

    fn key_browser(&self) -> &KeyBrowser {
        &self.key_browser
    }

    fn live(&self) -> bool {
        !matches!(*self.node.phase().borrow(), Phase::Failed(_))
    }

    fn ready(&self) -> Result<(), NotReady> {
        self.node.readiness()
    }

    fn settings(&self) -> BoxFuture<'_, Result<BTreeMap<String, String>, Refusal>> {
        async {
            let unavailable = |detail| Refusal { kind: RefusalKind::Unavailable, detail };
            let reply = self.client.execute(&["CONFIG", "GET", "*"]).await;
            let Value::Map(pairs) = reply.map_err(|error| unavailable(error.to_string()))? else {
                return Err(unavailable("cannot read the settings: unexpected reply to CONFIG GET".into()));
            };
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let shown = |(name, value): &(Value, Value)| {
                let (name, value) = (text(name), text(value));
                let secret = SECRETS.contains(&name.as_str()) && !value.is_empty();
                (name, if secret { MASK.to_owned() } else { value })
            };
            Ok(pairs.iter().map(shown).collect())
        }
        .boxed()
    }

    fn users(&self) -> BoxFuture<'_, Result<Users, Refusal>> {
        async {
            let unknown = || Refusal {
                kind: RefusalKind::Unavailable,
                detail: "this node cannot check the cluster's password until it has caught up with a leader; try \
                         again, use another node, or send the admin token. Without a token, root and the node's \
                         own user need no password"
                    .into(),
            };
            if self.node.admission().is_unsettled() {
                return Err(unknown());
            }
            let users = || self.node.context().tunables().users.clone();
            let read_index = self.node.confirm_read(ReadMode::Index);
            if is_open(&users()) {
                // A lagging or partitioned node may have missed the first password.
                read_index.await.map_err(|_| unknown())?;
            } else {
                // Without a quorum, the last known users apply.
                let _ = tokio::time::timeout(USERS_TIMEOUT, read_index).await;
            }
            Ok(users())
        }
        .boxed()
    }

    fn set_settings(&self, changes: BTreeMap<String, String>) -> BoxFuture<'_, Result<Done, Refusal>> {
        async move {
            if changes.is_empty() {
                return Ok(Done {
                    changed: false,
                    message: "no settings were given".into(),
                    nodes: Vec::new(),
                });
            }
            let mut args = vec!["CONFIG".to_owned(), "SET".to_owned()];
            let names = changes.keys().cloned().collect::<Vec<_>>().join(", ");
            args.extend(changes.into_iter().flat_map(|(name, value)| [name, value]));
            let if_unknown = "read the settings to check whether the change was applied";
            run_change(&self.client, &args, format!("set: {names}"), if_unknown).await
        }
        .boxed()
    }

    fn reset_default_user(&self, password: PasswordHash) -> BoxFuture<'_, Result<Done, Refusal>> {
        let hash = format!("#{}", password.to_hex());
        let args =
            ["ACL", "SETUSER", "default", "reset", "on", &hash, "~*", "&*", "+@all"].map(str::to_owned);
        let message = "the user default is enabled, with all permissions and the new password".to_owned();
        async move { run_change(&self.client, &args, message, "repeat the request").await }.boxed()
    }
}

/// Runs a Redis command that changes the cluster's configuration. `if_unknown` is the advice after a lost reply.
async fn run_change(
    client: &Client,
    args: &[String],
    message: String,
    if_unknown: &str,
) -> Result<Done, Refusal> {
    let (kind, detail) = match client.execute(args).await {
        Ok(_) => return Ok(Done { changed: true, message, nodes: Vec::new() }),
        Err(refused) if refused.code() == Some("ERR") => (RefusalKind::Invalid, refused.to_string()),
        Err(ClientError::Unknown) => (RefusalKind::Timeout, format!("the outcome is unknown; {if_unknown}")),
        Err(error) => (RefusalKind::Unavailable, error.to_string()),
    };
    Err(Refusal { kind, detail })
}

#[cfg(test)]
mod tests {
    use quorate_commands::settings::SettingId;
    use quorate_settings::{Choice, ENABLE_DEBUG_COMMAND, PROTECTED_MODE, TLS_AUTH_CLIENTS};

    /// `CONFIG GET` has its own table of defaults.
    #[test]
    fn config_get_defaults_match_the_node_defaults() {
        for (setting, default) in [
            (TLS_AUTH_CLIENTS.name, TLS_AUTH_CLIENTS.default.name()),
            (ENABLE_DEBUG_COMMAND.name, ENABLE_DEBUG_COMMAND.default.name()),
            (PROTECTED_MODE.name, PROTECTED_MODE.default.name()),
        ] {
            assert_eq!(SettingId::of(setting).row().default, default, "{setting}");
        }
    }
}
