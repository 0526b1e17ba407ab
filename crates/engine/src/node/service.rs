//! The handler of peer RPCs: the server side of [`crate::replication::peers`].
//!
//! Forwarded batches enter the leader's queue in arrival order. A malformed message gets an error reply.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_raft::{Channel, ForwardResponder, LeaderId, NodeId, Peer, PeerService, ServiceError};
use tokio::sync::mpsc;

use crate::cluster::directory_check::{self, HistoryQuery};
use crate::cluster::formation::{FormRequest, Membership};
use crate::cluster::former_cluster;
use crate::membership::admin::Call;
use crate::membership::rules;
use crate::node::{Inner, Node};
use crate::parts::Common;
use crate::replication::leader::Proposal;
use crate::replication::peers::{
    ALL_READS, BATCH_RESEND, CALL, CLIENT_OPS, CLIENTS, DISCOVER, FORM, HISTORY, INTRODUCE, INVITE, JOIN,
    Joined, LAST_READS, LEASE, LOG_QUERY, LOG_READS, PING, PROGRESS, PROGRESS_TIMEOUT, READ_INDEX, REPORT,
    SECTION, STANDING, SWITCHOVER, TIME, decode_u64, json, parse,
};
use crate::session::remote_clients;

const MALFORMED: &str = "the message is malformed";
const STARTING: &str = "the node is starting";

/// Passes each request to the part that handles it.
#[derive(Clone)]
pub(super) struct Service {
    pub(super) node: Weak<Inner>,
    /// Passes FORM to the startup task.
    pub(super) formed: mpsc::Sender<FormRequest>,
    /// Whether it has logged that another process runs with this node's identity.
    pub(super) has_reported_clone: Arc<AtomicBool>,
}

impl Service {
    async fn dispatch(
        self,
        node: Arc<Inner>,
        from: Peer,
        kind: u8,
        body: Bytes,
    ) -> Result<Bytes, ServiceError> {
        let Inner { common, telemetry, member, log_access, .. } = &*node;
        let Common { config, context, shared, peers, .. } = common;
        let (sender, replication) = (from.identity.node, node.replication.get());
        let running = replication.ok_or(STARTING);
        let cluster = node.cluster.get().ok_or(STARTING);
        Ok(match kind {
            PING => member.pong(sender, &body),
            READ_INDEX | LEASE => running?.serve_read_index(sender, kind == LEASE, body).await?,
            PROGRESS => {
                let (index, replication) = (decode_u64(&body).ok_or(MALFORMED)?, running?);
                // On timeout, report the progress so far.
                let _ = tokio::time::timeout(PROGRESS_TIMEOUT, replication.wait_durable(index)).await;
                Bytes::copy_from_slice(&replication.durable().to_le_bytes())
            }
            TIME => {
                let (replication, term) = (running?, decode_u64(&body).ok_or(MALFORMED)?);
                replication.report_time_to(LeaderId { term, node: sender.0 })
            }
            DISCOVER => json(&member.describe()),
            FORM => {
                let form = read(&body)?;
                member.form(form, &self.formed).await?;
                json(&())
            }
            INVITE => {
                if let Membership::Static { number, .. } = config.membership {
                    former_cluster::accept_invitation(peers, number, sender, &read(&body)?);
                }
                json(&())
            }
            INTRODUCE => {
                let theirs = read(&body)?;
                member.check_introduction(&theirs);
                json(&member.discovery().ok_or("voters-file is not set")?.respond(&theirs).await)
            }
            JOIN => {
                let (join, replication) = (read(&body)?, running?);
                // A joining node has no identity: whatever it had under a former id is lost.
                let admitted = cluster?.admit(join).await;
                let cluster = replication.identity().cluster;
                json(&admitted.map(|id| Joined {
                    cluster,
                    node: id.0,
                    lineage: peers.restore_status().lineage,
                }))
            }
            CALL => {
                let (cluster, call) = (cluster?, read(&body)?);
                // Do not forward a call from a peer again: two nodes that each take the other for the leader would bounce
                // it forever.
                json(&match call {
                    Call::Drain { .. } | Call::Snapshot { .. } => cluster.call(call).await,
                    // The exception is a node that has moved, which may be unable to reach any other.
                    Call::SetAddresses { node, .. } if node == sender.0 => cluster.call(call).await,
                    call => cluster.change(call).await,
                })
            }
            SWITCHOVER => {
                let (cluster, request) = (cluster?, read(&body)?);
                json(&cluster.change_all_voters(&request).await)
            }
            STANDING => json(&node.take_over.respond(&read(&body)?).ok_or(STARTING)?),
            REPORT => json(&member.peer_report()),
            SECTION => telemetry.serve_report(from, &body).await?,
            LOG_QUERY => log_access.serve(from, &body).await,
            // The admin channel is also open to nodes that have yet to join.
            LAST_READS | ALL_READS | LOG_READS
                if from.identity.cluster != peers.transport().identity().cluster =>
            {
                return Err("the sender is not in this cluster".into());
            }
            LAST_READS | ALL_READS => {
                node.clients.report_last_reads(&body, kind == ALL_READS).await.ok_or(MALFORMED)?
            }
            LOG_READS => {
                node.clients.log_reads().await;
                Bytes::new()
            }
            HISTORY => {
                let query: HistoryQuery = read(&body)?;
                let running = replication.filter(|running| !running.has_other_history(NodeId(query.node)));
                let running = running.map(|running| (running.raft(), &**shared));
                json(&directory_check::history_of(peers, running, &self.has_reported_clone, &query))
            }
            CLIENTS => {
                let number = rules::number_of(peers.transport().identity().node);
                context.list_clients_for_peer(number, &body).into()
            }
            CLIENT_OPS => remote_clients::handle_requests(&Node { inner: node.clone() }, &body).await?,
            kind => return Err(format!("unknown message kind {kind}").into()),
        })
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
        match self.node.upgrade() {
            Some(node) => self.clone().dispatch(node, from, kind, body).boxed(),
            None => async { Err("the node is stopping".into()) }.boxed(),
        }
    }

    fn forward(&self, from: Peer, body: BytesMut, responder: ForwardResponder) {
        let reply = RejectionReply(Some(responder));
        match self.node.upgrade().as_ref().and_then(|node| node.replication.get()) {
            Some(replication) => {
                let proposal =
                    Proposal { data: body, on_rejected: Box::new(move |_| reply.request_resend()) };
                replication.propose_forwarded(from.identity.node, proposal);
            }
            None => reply.request_resend(),
        }
    }
}

/// Replies to a forwarded batch only if it is rejected. The origin learns of an accepted batch by applying it; a reply
/// would wake it once more per write.
struct RejectionReply(Option<ForwardResponder>);

impl RejectionReply {
    fn request_resend(mut self) {
        if let Some(responder) = self.0.take() {
            responder.send(Bytes::from_static(BATCH_RESEND));
        }
    }
}

impl Drop for RejectionReply {
    fn drop(&mut self) {
        if let Some(responder) = self.0.take() {
            responder.omit();
        }
    }
}

fn read<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, ServiceError> {
    parse(body).map_err(|_| MALFORMED.into())
}
