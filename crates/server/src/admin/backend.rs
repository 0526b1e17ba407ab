//! What the handlers of the admin API get: the [`Local`] node, and its [`AdminBackend`].
//!
//! Invariant: the API drops a handler that exceeds its timeout, so every handler must be cancel-safe. Dropping one
//! never undoes a change in progress.

use std::sync::Arc;

use axum::Extension;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_commands::Users;
use quorate_engine::admin::{Call, Done, NodeStatus, Refusal, RefusalKind};
use quorate_engine::session::{Backend as _, Caller, ReadMode};
use quorate_engine::take_over::TakeOverState;
use quorate_engine::{Node, NotReady, Phase};
use quorate_tls::Reload;

use super::StatusResponse;
use super::access::is_open;
use crate::Hooks;
use crate::archiver::Archiver;
use crate::inspect::keys::KeyBrowser;
use crate::unusable_files::UnusableFiles;

/// The node that serves the API, as an argument of a handler and as the layer that provides it.
pub(crate) type Local = Extension<Arc<LocalNode>>;

/// A node and the parts of the server around it.
pub(crate) struct LocalNode {
    pub(crate) node: Node,
    pub(super) key_browser: KeyBrowser,
    pub(crate) hooks: Hooks,
    pub(crate) tls: Vec<Arc<dyn Reload>>,
    pub(crate) archiver: Option<Arc<Archiver>>,
    pub(crate) unusable: UnusableFiles,
}

impl LocalNode {
    pub(crate) fn layer(
        node: Node,
        hooks: Hooks,
        tls: Vec<Arc<dyn Reload>>,
        archiver: Option<Arc<Archiver>>,
        unusable: UnusableFiles,
    ) -> Local {
        let key_browser = KeyBrowser::new(Arc::new(node.clone()));
        Extension(Arc::new(LocalNode { node, key_browser, hooks, tls, archiver, unusable }))
    }
}

/// The state of the cluster, which tests replace to get failures and changes that one healthy node cannot give them.
/// A new route needs no method here.
pub trait AdminBackend: Send + Sync + 'static {
    /// Returns the cluster status, including the reports of the peers that respond in time.
    fn status(&self) -> BoxFuture<'_, StatusResponse>;

    /// Runs an operation, on this node or on the leader.
    ///
    /// # Errors
    /// Nothing changed, except after [`RefusalKind::Timeout`], when the outcome is unknown.
    fn call(&self, call: Call) -> BoxFuture<'_, Result<Done, Refusal>>;

    /// Liveness: after `false`, the supervisor restarts the node. Must not depend on other nodes, or a partition would
    /// restart healthy ones.
    fn live(&self) -> bool;

    /// Readiness: whether the node serves clients.
    ///
    /// # Errors
    /// The reason why it does not.
    fn ready(&self) -> Result<(), NotReady>;

    /// The cluster's Redis users, which decide who may use the API without a token. Unless they `must_be_current`, the last
    /// known ones stand in for them without a quorum.
    ///
    /// # Errors
    /// [`RefusalKind::Unavailable`] if this node cannot rule out a change that it has not seen yet.
    fn users(&self, must_be_current: bool) -> BoxFuture<'_, Result<Users, Refusal>>;
}

/// The backend as the router shares it.
pub type SharedBackend = Arc<dyn AdminBackend>;

impl AdminBackend for Node {
    fn status(&self) -> BoxFuture<'_, StatusResponse> {
        async {
            let take_over = self.take_over_status();
            let mut status = Node::status(self).await;
            let may_be_fenced =
                |node: &&mut NodeStatus| take_over.state == TakeOverState::Done && !node.alive && !node.voter;
            for node in status.nodes.values_mut().filter(may_be_fenced) {
                if node.trouble.is_empty() {
                    node.trouble = "no reply".to_owned();
                }
                node.trouble +=
                    "; if it was lost before the take-over, run `quorate cluster rejoin` on its host";
            }
            StatusResponse {
                status,
                leader_priorities: self.leader_priorities(),
                durability: Some(self.durability()),
                voters_wanted: Some(self.metrics().voters_wanted).filter(|wanted| *wanted > 0),
                sites: self.sites(),
                standby: self.standby(),
                copy_age_seconds: self.copy_ages_ms().into_iter().map(|(id, ms)| (id, ms / 1000)).collect(),
                take_over: take_over.state.is_held().then_some(take_over.detail),
            }
        }
        .boxed()
    }

    fn call(&self, call: Call) -> BoxFuture<'_, Result<Done, Refusal>> {
        // A client that disconnects must not abort a change half-way.
        self.admin_detached(call).boxed()
    }

    fn live(&self) -> bool {
        !matches!(*self.phase().borrow(), Phase::Failed(_))
    }

    fn ready(&self) -> Result<(), NotReady> {
        self.readiness()
    }

    fn users(&self, must_be_current: bool) -> BoxFuture<'_, Result<Users, Refusal>> {
        async move {
            let unknown = || Refusal {
                kind: RefusalKind::Unavailable,
                detail: "this node cannot check the cluster's password until it has caught up with a leader; try \
                         again, use another node, or send the admin token. Without a token, root and the node's \
                         own user need no password"
                    .into(),
            };
            if self.admission().is_unsettled() {
                return Err(unknown());
            }
            let users = || self.context().tunables().users.clone();
            // A lagging or partitioned node may have missed the first password.
            if must_be_current || is_open(&users()) {
                self.confirm_read(ReadMode::Index, Caller::Remote).await.map_err(|_| unknown())?;
            } else {
                self.catch_up(ReadMode::Index, Caller::Remote).await;
            }
            Ok(users())
        }
        .boxed()
    }
}
