//! The replies to nodes that form, join or look for a cluster. [`crate::cluster::formation`] sends the requests.

use quorate_raft::{NodeId, ServiceError};
use tokio::sync::{mpsc, oneshot};

use super::Member;
use crate::cluster::formation::{FormRequest, Membership};
use crate::cluster::former_cluster;
use crate::membership::introductions::Introduction;
use crate::parts::Stage;
use crate::replication::peers::{Discovered, Form};

impl Member {
    fn number(&self) -> Option<u32> {
        match &self.config.membership {
            Membership::Static { number, .. } => Some(*number),
            Membership::Join { number, .. } => *number,
        }
    }

    /// Replies to DISCOVER.
    pub(crate) fn describe(&self) -> Discovered {
        let Member { config, peers, lifecycle, storage, replication, .. } = self;
        let identity = peers.transport().identity();
        let (formed, undecided) = match replication.get() {
            // The first entry of every log is a membership, but Raft reports it only shortly after reading the log.
            Some(replication) => (storage.has_log() || !replication.raft().members().nodes.is_empty(), false),
            None => {
                let may_have_cluster = match &config.membership {
                    Membership::Static { number, peers: all } => {
                        former_cluster::is_listening(*number, all, peers)
                            || !former_cluster::members(*number, all, peers).is_empty()
                    }
                    Membership::Join { .. } => false,
                };
                (false, may_have_cluster || lifecycle.stage() != Stage::Blank)
            }
        };
        let cluster = identity.cluster.known();
        // Read last: the status is set before the node stops being undecided, and before it has an identity.
        let (restore, addresses) = (peers.restore_status(), config.announce.clone());
        Discovered { number: self.number(), cluster, formed, undecided, addresses, restore }
    }

    /// Passes FORM to the startup task, and waits until the identity is durable.
    pub(crate) async fn form(
        &self,
        form: Form,
        startup: &mpsc::Sender<FormRequest>,
    ) -> Result<(), ServiceError> {
        let cluster_id = form.cluster.known().ok_or("the cluster ID is malformed")?;
        let mine = self.peers.transport().identity().cluster;
        if mine.known().is_some_and(|mine| mine != cluster_id) {
            return Err(format!("this node already belongs to cluster {mine}").into());
        }
        // Until it has read its data directory, it does not know whether it was restored.
        if mine.known().is_none() && self.lifecycle.stage() != Stage::Blank {
            return Err("the node is starting".into());
        }
        self.peers.restore_status().check(
            self.number().unwrap_or_default(),
            mine.known().is_some(),
            form.restore,
        )?;
        if mine.known().is_some() {
            return Ok(());
        }
        let (durable, made_durable) = oneshot::channel();
        let request = FormRequest { cluster_id, lineage: form.restore.lineage, durable };
        startup.send(request).await.map_err(|_| "the node is stopping")?;
        made_durable.await.map_err(|_| "the node could not persist its identity".into())
    }

    /// Checks whether a peer's introduction shows that this node runs on an old disk image.
    pub(crate) fn check_introduction(&self, theirs: &Introduction) {
        let own = self.peers.transport().identity().cluster;
        if theirs.cluster == Some(own) && theirs.has_log == Some(true) {
            self.check_peer_is_known(NodeId(theirs.node));
        }
    }
}
