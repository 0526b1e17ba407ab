//! The server side of Raft's RPCs.
//!
//! openraft responds to a heartbeat only when its core is free and knows that `prev_log_id` is durable. At level `memory`
//! that entry may not be written yet, and at any level its [completion](super::completions) may be deferred. A slow or
//! full disk must not cost the leader its quorum, and the response only tells the leader that this node has not voted for
//! another. So a heartbeat is answered early if the leader's vote is durable here, no other vote is pending, and the
//! log has `prev_log_id`; openraft receives it in the background. This is safe because a vote is submitted to the log
//! before it is granted: a candidate that wins with this node's vote wins after the response.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, future::BoxFuture, stream::BoxStream};
use openraft::{
    async_runtime::WatchReceiver as _,
    raft::{AppendEntriesRequest, AppendResult, TransferLeaderError, VoteResponse},
};
use parking_lot::Mutex;
use quorate_mutations::Mutation;
use quorate_storage::{LogId, NodeId};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

use super::{
    Consensus, completions::Completions, log::may_acknowledge, now, snapshot_transfer, tasks::marker,
};
use crate::{
    Campaign, Fault,
    protocol::doubt::VoterState,
    transport::{AppendResponder, RaftService, RequestError, ServiceError},
    types::{self, TypeConfig},
    wire::message::{self, AppendOptions},
};

pub(crate) struct Service {
    raft: Arc<Consensus>,
    /// When a heartbeat was last passed to openraft on a full disk, where its responses wait and must not pile up.
    passed_on: Mutex<Option<Instant>>,
    /// One permit per heartbeat that openraft has not answered.
    permits: Arc<Semaphore>,
}

/// The most early responses that openraft may lag behind. More than a few seconds of them mean that it is stuck, which
/// the leader should notice.
const EARLY_MAX: usize = 128;
/// The same limit on a full disk: some hours of heartbeats.
const EARLY_FULL_MAX: usize = 1 << 16;

type Heartbeat = AppendEntriesRequest<TypeConfig>;

impl RaftService for Service {
    fn control(self: Arc<Self>, kind: u8, body: Bytes) -> BoxFuture<'static, Result<Bytes, ServiceError>> {
        Box::pin(async move {
            let Consensus { storage, elections, .. } = &*self.raft;
            let leader = |body| message::decode_plain_vote(body).map(|vote| types::vote(&vote));
            let byte = |value: u8| Bytes::copy_from_slice(&[value]);
            Ok(match kind {
                message::APPEND => {
                    let (request, options) = message::decode_append(body)?;
                    admit(&self.raft, &request, options)?;
                    let leader = types::vote(&request.vote);
                    let result = self.heartbeat(request).await?;
                    let response = message::encode_append_response(&result, storage.space.is_full());
                    let is_reported = |id: &LogId| {
                        options.wants_receipt
                            && id.leader == leader.leader
                            && elections.settled_vote() == Some(leader)
                    };
                    let durable = storage.log.state().durable.filter(is_reported);
                    let has_waiting_clients = self.raft.replication.commit_notices.has_waiting_clients();
                    message::with_heartbeat_extras(response, durable, has_waiting_clients)
                }
                message::VOTE | message::PRE_VOTE => {
                    // Before the vote: doubt that ends later says nothing about the log that was compared.
                    let doubt = self.raft.replication.durability.doubt();
                    let response = self.vote(kind, body).await?;
                    // After the vote, so that it covers every forced election in which this node has voted before.
                    let forced = self.raft.replication.durability.voter_state().forced;
                    message::encode_vote_response(&response, VoterState { doubt, forced })
                }
                message::CONFIRM_LEADER => {
                    let is_settled = elections.settled_vote() == Some(leader(body)?);
                    byte(u8::from(is_settled || Mutation::ConfirmedAnybody.is_on()))
                }
                message::PROMISE => byte(u8::from(elections.promise(leader(body)?))),
                message::LEADER_DOWN => {
                    let vote = leader(body)?;
                    let is_down =
                        elections.is_leader_down(vote).await && elections.settled_vote() == Some(vote);
                    message::encode_leader_down_response(is_down, storage.log.state().last)
                }
                message::TRANSFER => {
                    let request = message::decode_transfer(body)?;
                    if *request.to_node_id() == self.raft.node.0 {
                        let term = types::vote(request.from_leader()).leader.term;
                        storage.instruments.campaigning(term, Campaign::Transfer);
                    }
                    byte(match self.raft.handle_transfer_leader(request).await? {
                        Ok(()) => 0,
                        Err(TransferLeaderError::VoteChanged { .. }) => 1,
                        Err(TransferLeaderError::LogNotFlushed { .. }) => 2,
                    })
                }
                message::ECHO => body,
                _ => return Err(RequestError::UnknownKind(kind).into()),
            })
        })
    }

    fn append(
        self: Arc<Self>,
        messages: BoxStream<'static, (u64, Bytes)>,
        responder: AppendResponder,
    ) -> BoxFuture<'static, bool> {
        Box::pin(async move {
            let Consensus { storage, replication, .. } = &*self.raft;
            let _guard = StreamEnd(&replication.completions);
            let pending = replication.completions.start_stream(responder);
            let (arrivals, raft) = (Arc::clone(&pending), Arc::clone(&self.raft));
            let gate = Arc::clone(&self.raft);
            let messages = messages.then(move |(id, message)| {
                let raft = Arc::clone(&gate);
                async move {
                    raft.admit(message.len()).await;
                    (id, message)
                }
            });
            // A malformed message ends the stream, and with it the connection.
            let requests = messages.scan((), move |(), (id, message)| {
                let request = message::decode_append(message).inspect_err(
                    |error| tracing::warn!(%error, "rejected a malformed AppendEntries message from a peer"),
                );
                let request =
                    request.ok().filter(|(request, options)| admit(&raft, request, *options).is_ok());
                if let Some((request, options)) = &request {
                    raft.elections.detector.lock().message(now());
                    let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
                    arrivals.arrived(
                        id,
                        types::vote(&request.vote),
                        last.as_ref().map(types::log_id),
                        *options,
                    );
                }
                std::future::ready(request.map(|(request, _)| request))
            });
            let overtaking_votes = storage.log.state().overtaking_votes;
            let mut results = std::pin::pin!(self.raft.stream_append(requests));
            while let Some(Ok(result)) = results.next().await {
                if let Ok(entry) = result
                    && !may_acknowledge(storage, entry, overtaking_votes).await
                {
                    break;
                }
                pending.responded(&result, storage.space.is_full());
                if result.is_err() {
                    return true;
                }
            }
            false
        })
    }

    fn snapshot(
        self: Arc<Self>,
        from: NodeId,
        kind: u8,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, ServiceError>> {
        Box::pin(async move { snapshot_transfer::receive(&self.raft, from, kind, body).await })
    }
}

impl Service {
    pub(crate) fn new(raft: Arc<Consensus>) -> Self {
        Self { raft, passed_on: Mutex::default(), permits: Arc::new(Semaphore::new(EARLY_FULL_MAX)) }
    }

    /// Handles a vote or pre-vote request.
    async fn vote(&self, kind: u8, body: Bytes) -> Result<VoteResponse<TypeConfig>, ServiceError> {
        let Consensus { storage, elections, replication, .. } = &*self.raft;
        let (request, is_forced) =
            message::decode_vote(body, elections.votes.lock().submitted().unwrap_or_default())?;
        let candidate = types::vote(&request.vote).leader;
        let may_vote = !is_forced || marker::record_forced(storage, &replication.durability, candidate).await;
        let delivered = replication.completions.deliver_eagerly();
        if Mutation::VoteNotNoted.is_on() {
            return Ok(VoteResponse::new(request.vote, None, true));
        }
        let (log, is_pre_vote) = (storage.log.state(), kind == message::PRE_VOTE);
        let may_lead = elections.votes.lock().may_lead(request.last_log_id.as_ref().map(types::log_id));
        // A leader that has suspended its heartbeats because of its own disk must be replaced without its help.
        let is_stalled = || log.durable < log.last && replication.traffic.is_any_suspended();
        if !may_vote || !may_lead || is_pre_vote && is_stalled() {
            let own = types::o_vote(log.vote.unwrap_or_default());
            Ok(VoteResponse::new(own, log.last.map(types::o_log_id), false))
        } else if is_pre_vote {
            Ok(self.raft.pre_vote(delivered, request).await?)
        } else {
            Ok(self.raft.vote(delivered, request).await?)
        }
    }

    async fn heartbeat(&self, request: Heartbeat) -> Result<AppendResult<TypeConfig>, ServiceError> {
        let Consensus { options, storage, elections, replication, .. } = &*self.raft;
        let (leader, matching) = (types::vote(&request.vote), request.prev_log_id);
        replication.completions.flush_responses();
        if let Some(permit) = self.early_permit(&request) {
            replication.completions.acknowledged(0);
            elections.record_heartbeat(leader);
            if !storage.log.state().disk_full || is_due(&self.passed_on, options.election_max / 2) {
                // openraft must see the heartbeat, or it would start an election.
                self.raft.spawn_heartbeat(request, permit);
            }
            return Ok(Ok(matching));
        }
        if elections.settled_vote() == Some(leader) {
            // The response may wait for a hung disk, but the leader is alive.
            elections.detector.lock().message(now());
        }
        let result = self.raft.append_entries(request).await?;
        if result.is_ok() {
            elections.record_heartbeat(leader);
        }
        Ok(result)
    }

    /// Returns a permit to respond without waiting for openraft.
    fn early_permit(&self, request: &Heartbeat) -> Option<OwnedSemaphorePermit> {
        let Consensus { storage, elections, .. } = &*self.raft;
        let is_early = request.entries.is_empty()
            && elections.settled_vote() == Some(types::vote(&request.vote))
            && request.prev_log_id.is_none_or(|id| storage.has_entry(types::log_id(&id)))
            && self.raft.metrics().borrow_watched().running_state.is_ok()
            && (EARLY_FULL_MAX - self.permits.available_permits() < EARLY_MAX
                || storage.log.state().disk_full);
        is_early.then(|| Arc::clone(&self.permits).try_acquire_owned().ok()).flatten()
    }
}

/// Records the commit indexes of a message before openraft sees it. Stops this node if the leader has replaced an entry
/// that is committed here: openraft would take the two logs for equal.
fn admit(
    raft: &Consensus,
    request: &AppendEntriesRequest<TypeConfig>,
    options: AppendOptions,
) -> Result<(), Fault> {
    let durability = &raft.replication.durability;
    let entries = request.entries.iter().map(|entry| &entry.log_id);
    let ids = request.prev_log_id.iter().chain(&request.leader_commit).chain(entries);
    // A deposed leader's log may differ anywhere after its own commit index.
    let is_current = || {
        let own = raft.elections.votes.lock().submitted().unwrap_or_default();
        types::vote(&request.vote).leader >= own.leader
    };
    if durability.is_contradicted_by(ids.map(types::log_id)) && is_current() {
        raft.storage.lost_entry.get_or_init(|| durability.committed().unwrap_or_default());
        let fault = Fault::new(
            "this node has applied writes that the cluster has lost, and its data directory may hold the only \
             copy; save them with `quorate recover DIRECTORY FILE`. Then restart the node, and if this error \
             recurs, move the directory away",
        );
        raft.abort(fault.clone());
        return Err(fault);
    }
    if let Some(committed) = request.leader_commit {
        durability.learn(
            types::vote(&request.vote).leader,
            committed.index,
            options.durable_commit.unwrap_or(committed.index),
        );
    }
    Ok(())
}

/// Delivers deferred completions when an AppendEntries stream ends, because an election may follow.
struct StreamEnd<'a>(&'a Completions);

impl Drop for StreamEnd<'_> {
    fn drop(&mut self) {
        self.0.deliver_eagerly();
    }
}

/// Returns true at most once per `pause`.
fn is_due(last: &Mutex<Option<Instant>>, pause: Duration) -> bool {
    let mut last = last.lock();
    let now = Instant::now();
    let is_due = last.is_none_or(|last| now - last >= pause);
    if is_due {
        *last = Some(now);
    }
    is_due
}
