//! What this node answers its peers; the other end of [`crate::replication::peers`].
//!
//! Invariants: a batch that is forwarded here joins the leader's queue in the order of its arrival; a
//! message that cannot be read is answered with an error.
//!
//! Called by: the transport's connection tasks.

use std::sync::Weak;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_raft::{Channel, ForwardResponder, LeaderId, LeadershipAck, NodeId, Peer, PeerService};
use tokio::sync::oneshot;

use crate::cluster::addresses;
use crate::cluster::directory_check;
use crate::cluster::formation::{FormRequest, Membership};
use crate::cluster::former_cluster;
use crate::membership::admin::{Call, Refusal};
use crate::membership::rules;
use crate::node::{Inner, Node};
use crate::replication::leader::Proposal;
use crate::replication::peers::{
    BATCH_RESEND, CALL, CLIENT_OPS, CLIENTS, ClockReport, DISCOVER, Discovered, FORM, Form, HISTORY, INVITE,
    JOIN, Join, Joined, LEASE, PING, PROGRESS, PROGRESS_TIMEOUT, Pong, READ_INDEX, REPORT, TIME, cluster_id,
    decode_u64, encode_lease, json, parse,
};
use crate::session::remote_clients;

/// Serves this node's peers.
pub(crate) struct Service {
    pub(crate) node: Weak<Inner>,
}

impl PeerService for Service {
    fn call(
        &self,
        from: Peer,
        _channel: Channel,
        kind: u8,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        let Some(node) = self.node.upgrade() else {
            return async { Err("the node is stopping".to_owned()) }.boxed();
        };
        async move {
            match kind {
                PING => {
                    node.peers.memory.record_peer(from.identity.node, &body);
                    Ok(ping(&node, from.identity.node, &body))
                }
                READ_INDEX | LEASE => {
                    let running = node.running.get().ok_or("the node is starting")?;
                    let requester = LeadershipAck::decode(body).map(|support| (from.identity.node, support));
                    // Without support it is a health probe, for which no client waits.
                    if requester.is_some() {
                        running.raft.notify_commit_eagerly(from.identity.node);
                    }
                    let wants_lease = kind == LEASE && requester.is_some();
                    let answer = running.source.serve(requester, wants_lease).await;
                    let (barrier, lease) = answer.map_err(|refused| refused.to_string())?;
                    Ok(match kind {
                        LEASE => encode_lease(barrier, lease),
                        _ => Bytes::copy_from_slice(&barrier.encode()),
                    })
                }
                PROGRESS => progress(&node, &body).await,
                TIME => {
                    let running = node.running.get().ok_or("the node is starting")?;
                    let term = decode_u64(&body).ok_or("the message is malformed")?;
                    let successor = LeaderId { term, node: from.identity.node.0 };
                    Ok(ClockReport::encode(running.leader.time.report_to(successor)))
                }
                DISCOVER => Ok(json(&discovered(&node).await)),
                FORM => form(&node, &body).await,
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
                JOIN => Ok(json(&join(&node, &body).await?)),
                CALL => {
                    let running = node.running.get().ok_or("the node is starting")?;
                    let call: Call = read(&body)?;
                    // A call that came over the network is carried out here or not at all, so that two
                    // nodes which both take the other for the leader do not send it to and fro.
                    let done = match call {
                        Call::Drain { .. } | Call::Snapshot { .. } => running.cluster.call(call).await,
                        // But for a node that has moved, which may reach nobody else.
                        Call::SetAddresses { node, .. } if node == from.identity.node.0 => {
                            running.cluster.call(call).await
                        }
                        call => running.cluster.change(call).await,
                    };
                    Ok(json(&done))
                }
                REPORT => Ok(json(&node.report())),
                HISTORY => {
                    let running = node.running.get().map(|running| (&running.raft, &*running.shared));
                    let start = read(&body)?;
                    let reported = &node.has_reported_clone;
                    Ok(json(&directory_check::history_of(&node.peers, running, reported, &start)))
                }
                CLIENTS => {
                    let number = rules::number_of(node.peers.transport().identity().node);
                    Ok(node.context.list_clients_for_peer(number, &body).into())
                }
                CLIENT_OPS => remote_clients::handle_requests(&Node { inner: node }, &body).await,
                kind => Err(format!("unknown message kind {kind}")),
            }
        }
        .boxed()
    }

    fn forward(&self, from: Peer, body: BytesMut, answer: ForwardResponder) {
        let reply = RejectionReply(Some(answer));
        match self.node.upgrade().as_ref().and_then(|node| node.running.get()) {
            Some(running) => {
                running.raft.notify_commit_eagerly(from.identity.node);
                running
                    .leader
                    .propose(Proposal { data: body, on_rejected: Box::new(move |_| reply.ask_to_resend()) })
            }
            None => reply.ask_to_resend(),
        }
    }
}

/// Answers a forwarded batch if it is refused. Of one that is taken the origin learns by applying it: a message that says
/// so would wake it once more for each write.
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

fn read<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    parse(body).map_err(|_| "the message is malformed".to_owned())
}

fn ping(node: &Inner, requester: NodeId, body: &[u8]) -> Bytes {
    if let Some(address) = addresses::parse_advertised(body.get(1..).unwrap_or_default()) {
        node.peers.transport().set_advertised_address(requester, address);
    }
    let (asker_is_member, applied) = node.shared.membership_of(requester);
    Pong {
        wall: node.clock.wall(),
        applied,
        sender_is_member: asker_is_member,
        checks: node.divergence.own_checks(),
    }
    .encode()
}

/// Answers as soon as the index has been applied and is on this node's disk, or after a while.
async fn progress(node: &Inner, body: &[u8]) -> Result<Bytes, String> {
    let index = decode_u64(body).ok_or("the message is malformed")?;
    let running = node.running.get().ok_or("the node is starting")?;
    // Where it takes long, how far it is has to do.
    let _in_time = tokio::time::timeout(PROGRESS_TIMEOUT, running.wait_durable(index)).await;
    Ok(Bytes::copy_from_slice(&running.durable().to_le_bytes()))
}

async fn discovered(node: &Inner) -> Discovered {
    let number = match &node.options.membership {
        Membership::Static { number, .. } => Some(*number),
        Membership::Join { number, .. } => *number,
    };
    let identity = node.peers.transport().identity();
    let (formed, undecided) = match node.running.get() {
        // The first entry of every log is a membership; consensus tells of it a moment after it has read the log.
        Some(running) => (running.has_log() || !running.raft.members().nodes.is_empty(), false),
        None => {
            let may_have_cluster = match &node.options.membership {
                Membership::Static { number, peers } => {
                    former_cluster::is_listening(*number, peers, &node.peers)
                        || !former_cluster::members(*number, peers, &node.peers).is_empty()
                }
                Membership::Join { .. } => false,
            };
            (false, may_have_cluster || !node.is_blank.load(Ordering::Acquire))
        }
    };
    let cluster = (identity.cluster != 0).then(|| format!("{:032x}", identity.cluster));
    Discovered { number, cluster, formed, undecided, addresses: node.options.announce.clone() }
}

async fn form(node: &Inner, body: &[u8]) -> Result<Bytes, String> {
    let form: Form = read(body)?;
    let cluster_id = cluster_id(&form.cluster).ok_or("the cluster ID is malformed")?;
    let mine = node.peers.transport().identity().cluster;
    if mine != 0 {
        return if mine == cluster_id {
            Ok(json(&()))
        } else {
            Err(format!("this node already belongs to cluster {mine:032x}"))
        };
    }
    let (durable, made_durable) = oneshot::channel();
    node.form.send(FormRequest { cluster_id, durable }).await.map_err(|_| "the node is stopping")?;
    made_durable.await.map_err(|_| "the node could not persist its identity")?;
    Ok(json(&()))
}

async fn join(node: &Inner, body: &[u8]) -> Result<Result<Joined, Refusal>, String> {
    let join: Join = read(body)?;
    let running = node.running.get().ok_or("the node is starting")?;
    // A node that asks to be let in has no identity: whatever it had under a former id is lost.
    let admitted = running.cluster.admit(join).await;
    let cluster = format!("{:032x}", running.identity.cluster);
    Ok(admitted.map(|id| Joined { cluster, node: id.0 }))
}
