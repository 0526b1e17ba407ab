//! The handler of peer RPCs: the server side of [`crate::replication::peers`].
//!
//! Forwarded batches enter the leader's queue in arrival order. A malformed message gets an error reply.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_raft::{
    Channel, ForwardResponder, LeaderId, LeadershipAck, NodeId, Peer, PeerService, ServiceError,
};
use tokio::sync::{mpsc, oneshot};

use crate::cluster::LocalNode;
use crate::cluster::directory_check::{self, HistoryQuery};
use crate::cluster::formation::{FormRequest, Membership};
use crate::cluster::former_cluster;
use crate::membership::admin::{Call, Refusal};
use crate::membership::introductions::Introduction;
use crate::membership::rules;
use crate::node::cluster_log::{self, RelayedFiles};
use crate::node::{Inner, Node, Stage};
use crate::replication::leader::Proposal;
use crate::replication::peers::{
    BATCH_RESEND, CALL, CLIENT_OPS, CLIENTS, ClockReport, DISCOVER, Discovered, FORM, Form, HISTORY,
    INTRODUCE, INVITE, JOIN, Join, Joined, LEASE, LOG_QUERY, PING, PROGRESS, PROGRESS_TIMEOUT, PeerReport,
    READ_INDEX, REPORT, SECTION, TIME, cluster_id, decode_u64, encode_lease, json, parse,
};
use crate::session::remote_clients;

#[derive(Clone)]
pub(crate) struct Service {
    node: Weak<Inner>,
    /// Passes FORM to the startup task.
    formed: mpsc::Sender<FormRequest>,
    relayed_files: RelayedFiles,
    /// Whether it has logged that another process runs with this node's identity.
    has_reported_clone: Arc<AtomicBool>,
}

impl Service {
    pub(crate) fn new(node: &Arc<Inner>, formed: mpsc::Sender<FormRequest>) -> Service {
        Service {
            node: Arc::downgrade(node),
            formed,
            relayed_files: RelayedFiles::default(),
            has_reported_clone: Arc::default(),
        }
    }
}

impl PeerService for Service {
    fn call(
        &self,
        from: Peer,
        _channel: Channel,
        kind: u8,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, ServiceError>> {
        let Some(node) = self.node.upgrade() else {
            return async { Err("the node is stopping".into()) }.boxed();
        };
        let Service { formed, relayed_files, has_reported_clone, .. } = self.clone();
        async move {
            match kind {
                PING => Ok(node.member.pong(from.identity.node, &body)),
                READ_INDEX | LEASE => {
                    let replication = node.replication.get().ok_or("the node is starting")?;
                    if replication.has_other_history(from.identity.node) {
                        return Err("the requester was never a member".into());
                    }
                    let requester = LeadershipAck::decode(body).map(|support| (from.identity.node, support));
                    // A request without a leadership ack is a health probe, for which no client waits.
                    if requester.is_some() {
                        replication.raft.notify_commit_eagerly(from.identity.node);
                    }
                    let wants_lease = kind == LEASE && requester.is_some();
                    let answer = replication.source.serve(requester, wants_lease).await;
                    let (read_index, lease) = answer?;
                    Ok(match kind {
                        LEASE => encode_lease(read_index, lease),
                        _ => Bytes::copy_from_slice(&read_index.encode()),
                    })
                }
                PROGRESS => progress(&node, &body).await,
                TIME => {
                    let replication = node.replication.get().ok_or("the node is starting")?;
                    let term = decode_u64(&body).ok_or("the message is malformed")?;
                    let successor = LeaderId { term, node: from.identity.node.0 };
                    Ok(ClockReport::encode(replication.leader.time.report_to(successor)))
                }
                DISCOVER => Ok(json(&discovered(&node).await)),
                FORM => form(&node, &formed, &body).await,
                INVITE => {
                    if let Membership::Static { number, .. } = node.options.membership {
                        former_cluster::accept_invitation(
                            &node.peers,
                            number,
                            from.identity.node,
                            &read(&body)?,
                        );
                    }
                    Ok(json(&()))
                }
                INTRODUCE => {
                    let theirs: Introduction = read(&body)?;
                    let own = format!("{:032x}", node.peers.transport().identity().cluster);
                    if theirs.cluster == Some(own) && theirs.has_log == Some(true) {
                        node.member.check_peer_is_known(NodeId(theirs.node));
                    }
                    Ok(json(&node.member.discovery().ok_or("voters-file is not set")?.respond(&theirs).await))
                }
                JOIN => Ok(json(&join(&node, &body).await?)),
                CALL => {
                    let replication = node.replication.get().ok_or("the node is starting")?;
                    let call: Call = read(&body)?;
                    // Do not forward a call from a peer again: two nodes that each take the other for the leader would
                    // bounce it forever.
                    let done = match call {
                        Call::Drain { .. } | Call::Snapshot { .. } => replication.cluster.call(call).await,
                        // The exception is a node that has moved, which may be unable to reach any other.
                        Call::SetAddresses { node, .. } if node == from.identity.node.0 => {
                            replication.cluster.call(call).await
                        }
                        call => replication.cluster.change(call).await,
                    };
                    Ok(json(&done))
                }
                REPORT => {
                    let leader_priority = node.extensions.settings.leader_priority;
                    let running = node.replication.get();
                    Ok(json(&PeerReport {
                        node: node.status.report(),
                        leader_priority,
                        is_paused: node.context.memory.pauses.is_paused(),
                        disk: node.peers.disks.own(),
                        unreachable_voters: running.map_or(0, |running| running.cluster.unreachable_voters()),
                        snapshot_ticket: running.and_then(|running| running.raft.snapshot_ticket()),
                    }))
                }
                SECTION => Ok(node.telemetry.serve_report(from, &body).await?),
                LOG_QUERY => Ok(cluster_log::serve(&Node { inner: node }, &relayed_files, from, &body).await),
                HISTORY => {
                    let start: HistoryQuery = read(&body)?;
                    let running = node.replication.get();
                    let running = running.filter(|running| !running.has_other_history(NodeId(start.node)));
                    let running = running.map(|running| (&running.raft, &*running.shared));
                    Ok(json(&directory_check::history_of(&node.peers, running, &has_reported_clone, &start)))
                }
                CLIENTS => {
                    let number = rules::number_of(node.peers.transport().identity().node);
                    Ok(node.context.list_clients_for_peer(number, &body).into())
                }
                CLIENT_OPS => Ok(remote_clients::handle_requests(&Node { inner: node }, &body).await?),
                kind => Err(format!("unknown message kind {kind}").into()),
            }
        }
        .boxed()
    }

    fn forward(&self, from: Peer, body: BytesMut, answer: ForwardResponder) {
        let reply = RejectionReply(Some(answer));
        match self.node.upgrade().as_ref().and_then(|node| node.replication.get()) {
            Some(replication) => {
                replication.raft.notify_commit_eagerly(from.identity.node);
                replication
                    .leader
                    .propose(Proposal { data: body, on_rejected: Box::new(move |_| reply.ask_to_resend()) })
            }
            None => reply.ask_to_resend(),
        }
    }
}

/// Replies to a forwarded batch only if it is rejected. The origin learns of an accepted batch by applying it; a reply
/// would wake it once more per write.
struct RejectionReply(Option<ForwardResponder>);

impl RejectionReply {
    fn ask_to_resend(mut self) {
        if let Some(answer) = self.0.take() {
            answer.send(Bytes::from_static(BATCH_RESEND));
        }
    }
}

impl Drop for RejectionReply {
    fn drop(&mut self) {
        if let Some(answer) = self.0.take() {
            answer.omit();
        }
    }
}

fn read<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, ServiceError> {
    parse(body).map_err(|_| "the message is malformed".into())
}

/// Replies once this node has applied and fsynced the index, or after a timeout.
async fn progress(node: &Inner, body: &[u8]) -> Result<Bytes, ServiceError> {
    let index = decode_u64(body).ok_or("the message is malformed")?;
    let replication = node.replication.get().ok_or("the node is starting")?;
    // On timeout, report the progress so far.
    let _ = tokio::time::timeout(PROGRESS_TIMEOUT, replication.wait_durable(index)).await;
    Ok(Bytes::copy_from_slice(&replication.durable().to_le_bytes()))
}

fn own_number(node: &Inner) -> Option<u32> {
    match &node.options.membership {
        Membership::Static { number, .. } => Some(*number),
        Membership::Join { number, .. } => *number,
    }
}

async fn discovered(node: &Inner) -> Discovered {
    let number = own_number(node);
    let identity = node.peers.transport().identity();
    let (formed, undecided) = match node.replication.get() {
        // The first entry of every log is a membership, but Raft reports it only shortly after reading the log.
        Some(replication) => (node.storage.has_log() || !replication.raft.members().nodes.is_empty(), false),
        None => {
            let may_have_cluster = match &node.options.membership {
                Membership::Static { number, peers } => {
                    former_cluster::is_listening(*number, peers, &node.peers)
                        || !former_cluster::members(*number, peers, &node.peers).is_empty()
                }
                Membership::Join { .. } => false,
            };
            (false, may_have_cluster || node.lifecycle.stage() != Stage::Blank)
        }
    };
    let cluster = (identity.cluster != 0).then(|| format!("{:032x}", identity.cluster));
    // Read last: the status is set before the node stops being undecided, and before it has an identity.
    let restore = node.peers.restore_status();
    Discovered { number, cluster, formed, undecided, addresses: node.options.announce.clone(), restore }
}

async fn form(node: &Inner, formed: &mpsc::Sender<FormRequest>, body: &[u8]) -> Result<Bytes, ServiceError> {
    let form: Form = read(body)?;
    let cluster_id = cluster_id(&form.cluster).ok_or("the cluster ID is malformed")?;
    let mine = node.peers.transport().identity().cluster;
    if mine != 0 && mine != cluster_id {
        return Err(format!("this node already belongs to cluster {mine:032x}").into());
    }
    // Until it has read its data directory, it does not know whether it was restored.
    if mine == 0 && node.lifecycle.stage() != Stage::Blank {
        return Err("the node is starting".into());
    }
    node.peers.restore_status().check(own_number(node).unwrap_or_default(), mine != 0, form.restore)?;
    if mine != 0 {
        return Ok(json(&()));
    }
    let (durable, made_durable) = oneshot::channel();
    let request = FormRequest { cluster_id, lineage: form.restore.lineage, durable };
    formed.send(request).await.map_err(|_| "the node is stopping")?;
    made_durable.await.map_err(|_| "the node could not persist its identity")?;
    Ok(json(&()))
}

async fn join(node: &Inner, body: &[u8]) -> Result<Result<Joined, Refusal>, ServiceError> {
    let join: Join = read(body)?;
    let replication = node.replication.get().ok_or("the node is starting")?;
    // A joining node has no identity: whatever it had under a former id is lost.
    let admitted = replication.cluster.admit(join).await;
    let cluster = format!("{:032x}", replication.identity.cluster);
    let lineage = node.peers.restore_status().lineage;
    Ok(admitted.map(|id| Joined { cluster, node: id.0, lineage }))
}
