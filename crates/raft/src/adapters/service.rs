//! The server side of Raft's RPCs.
//!
//! openraft responds to a heartbeat only when all earlier entries are durable, so a slow or full disk would cost the
//! leader its quorum, and with it all reads. But the response only tells the leader that this node has not voted for
//! another. So a heartbeat is answered early if the leader's vote is durable here, no other vote is pending, and the
//! log has `prev_log_id`; openraft receives it in the background. This is safe because a vote is submitted to the log
//! before it is granted: a candidate that wins with this node's vote wins after the response.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, future::BoxFuture, stream::BoxStream};
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{AppendEntriesRequest, StreamAppendResult, TransferLeaderError, VoteResponse};
use parking_lot::Mutex;
use quorate_mutations::Mutation;
use quorate_storage::NodeId;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

use super::{ORaft, Shared, log::may_acknowledge, snapshot_transfer::SnapshotService};
use crate::{
    adapters::tasks::fast_election,
    transport::{AppendResponder, RaftService},
    types::{self, TypeConfig},
    wire::message,
};

pub(crate) struct Service {
    raft: ORaft,
    shared: Arc<Shared>,
    receiving: Arc<SnapshotService>,
    early: Arc<EarlyResponses>,
}

/// Limits on early heartbeat responses.
struct EarlyResponses {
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

impl Service {
    pub(crate) fn new(raft: ORaft, shared: Arc<Shared>) -> Self {
        let receiving = Arc::new(SnapshotService::new(Arc::clone(&shared)));
        let early =
            EarlyResponses { passed_on: Mutex::default(), permits: Arc::new(Semaphore::new(EARLY_FULL_MAX)) };
        Self { raft, shared, receiving, early: Arc::new(early) }
    }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

impl RaftService for Service {
    fn control(&self, _from: NodeId, kind: u8, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let (raft, shared) = (self.raft.clone(), Arc::clone(&self.shared));
        let early = Arc::clone(&self.early);
        if matches!(kind, message::VOTE | message::PRE_VOTE) {
            shared.completions.deliver_eagerly();
        }
        Box::pin(async move {
            match kind {
                message::APPEND => {
                    let request = message::decode_append(body).map_err(text)?;
                    let result = heartbeat(&raft, &shared, &early, request).await?;
                    Ok(message::encode_append_response(&result, shared.space.is_full()))
                }
                message::VOTE | message::PRE_VOTE if Mutation::VoteNotNoted.is_on() => {
                    let request = message::decode_vote(body).map_err(text)?;
                    Ok(message::encode_vote_response(&VoteResponse::new(request.vote, None, true)))
                }
                message::VOTE | message::PRE_VOTE if !may_lead(&shared, &body)? => Ok(rejection(&shared)),
                // Its successor must be elected without this node, whose disk is the reason.
                message::PRE_VOTE if is_suspended_by_own_disk(&shared) => Ok(rejection(&shared)),
                message::VOTE => {
                    // `save_vote` enforces the embargo, but waiting there would block openraft's core.
                    shared.embargo_over().await;
                    let answer = raft.vote(message::decode_vote(body).map_err(text)?).await.map_err(text)?;
                    Ok(message::encode_vote_response(&answer))
                }
                message::PRE_VOTE => {
                    let answer =
                        raft.pre_vote(message::decode_vote(body).map_err(text)?).await.map_err(text)?;
                    Ok(message::encode_vote_response(&answer))
                }
                message::CONFIRM_LEADER => {
                    let vote = message::decode_plain_vote(body).map_err(text)?;
                    let is_with_it =
                        shared.is_durable_vote(types::vote(&vote)) || Mutation::ConfirmedAnybody.is_on();
                    Ok(Bytes::copy_from_slice(&[u8::from(is_with_it)]))
                }
                message::PROMISE => {
                    let vote = message::decode_plain_vote(body).map_err(text)?;
                    Ok(Bytes::copy_from_slice(&[u8::from(shared.promise(types::vote(&vote)))]))
                }
                message::LEADER_DOWN => {
                    let vote = types::vote(&message::decode_plain_vote(body).map_err(text)?);
                    let is_gone =
                        fast_election::is_leader_down(&shared, vote).await && shared.is_durable_vote(vote);
                    Ok(message::encode_leader_down_response(is_gone, shared.log.state().last))
                }
                message::TRANSFER => {
                    let request = message::decode_transfer(body).map_err(text)?;
                    shared.embargo_over().await;
                    shared.completions.deliver_eagerly();
                    let answer = raft.handle_transfer_leader(request).await.map_err(text)?;
                    let tag = match answer {
                        Ok(()) => 0,
                        Err(TransferLeaderError::VoteChanged { .. }) => 1,
                        Err(TransferLeaderError::LogNotFlushed { .. }) => 2,
                    };
                    Ok(Bytes::copy_from_slice(&[tag]))
                }
                message::ECHO => Ok(body),
                _ => Err(format!("unknown Raft message kind {kind}")),
            }
        })
    }

    fn append(
        &self,
        messages: BoxStream<'static, (u64, Bytes)>,
        answers: AppendResponder,
    ) -> BoxFuture<'static, bool> {
        let (raft, shared) = (self.raft.clone(), Arc::clone(&self.shared));
        Box::pin(async move {
            let _end = StreamEnd(Arc::clone(&shared));
            let unanswered = shared.completions.start_stream(answers);
            let (waiting, hearing) = (Arc::clone(&unanswered), Arc::clone(&shared));
            // A malformed message ends the stream, and with it the connection.
            let requests = messages.scan((), move |(), (id, message)| {
                let request = message::decode_append(message).inspect_err(
                    |error| tracing::warn!(%error, "rejected a malformed AppendEntries message from a peer"),
                );
                if let Ok(request) = &request {
                    hearing.failure_detector.message();
                    let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
                    let last = last.as_ref().map(types::log_id);
                    waiting.arrived(id, types::vote(&request.vote), last);
                }
                std::future::ready(request.ok())
            });
            let overtaking_votes = shared.log.state().overtaking_votes;
            let mut results = std::pin::pin!(raft.stream_append(requests));
            let mut is_refused = false;
            while let Some(Ok(result)) = results.next().await {
                is_refused = result.is_err();
                if let Ok(entry) = result
                    && !may_acknowledge(&shared, entry, overtaking_votes).await
                {
                    break;
                }
                unanswered.responded(&result, shared.space.is_full());
                if is_refused {
                    break;
                }
            }
            is_refused
        })
    }

    fn snapshot(&self, from: NodeId, kind: u8, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        self.shared.completions.deliver_eagerly();
        let (raft, receiving) = (self.raft.clone(), Arc::clone(&self.receiving));
        Box::pin(async move { receiving.step(&raft, from, kind, body).await })
    }
}

/// Returns whether the candidate has every entry that this node may have lost.
fn may_lead(shared: &Shared, request: &Bytes) -> Result<bool, String> {
    let request = message::decode_vote(request.clone()).map_err(text)?;
    Ok(shared.may_lead(request.last_log_id.as_ref().map(types::log_id)))
}

/// Whether this node is a leader that has suspended its heartbeats while its own disk has writes outstanding.
fn is_suspended_by_own_disk(shared: &Shared) -> bool {
    let log = shared.log.state();
    log.durable < log.last && shared.outflow.is_any_suspended()
}

/// The reply that rejects a vote or pre-vote request.
fn rejection(shared: &Shared) -> Bytes {
    let state = shared.log.state();
    let vote = types::o_vote(state.vote.unwrap_or_default());
    message::encode_vote_response(&VoteResponse::new(vote, state.last.map(types::o_log_id), false))
}

/// Delivers deferred completions when an AppendEntries stream ends, because an election may follow.
struct StreamEnd(Arc<Shared>);

impl Drop for StreamEnd {
    fn drop(&mut self) {
        self.0.completions.deliver_eagerly();
    }
}

type Heartbeat = AppendEntriesRequest<TypeConfig>;

async fn heartbeat(
    raft: &ORaft,
    shared: &Arc<Shared>,
    early: &EarlyResponses,
    request: Heartbeat,
) -> Result<StreamAppendResult<TypeConfig>, String> {
    let matching = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
    let conflict = request.prev_log_id;
    shared.completions.flush_responses();
    if let Some(permit) = may_answer_early(raft, shared, early, &request) {
        shared.completions.acknowledged(0);
        shared.record_heartbeat(types::vote(&request.vote));
        let is_full = shared.log.state().disk_full;
        if !is_full || is_due(&early.passed_on, shared.options.election_max / 2) {
            // openraft must see the heartbeat, or it would start an election.
            let raft = raft.clone();
            tokio::spawn(async move {
                let answer = raft.append_entries(request).await;
                drop(permit);
                answer
            });
        }
        return Ok(Ok(matching));
    }
    shared.completions.deliver_eagerly();
    let leader = types::vote(&request.vote);
    if shared.is_durable_vote(leader) {
        // The response may wait for a hung disk, but the leader is alive.
        shared.failure_detector.message();
    }
    let answer = raft.append_entries(request).await.map_err(text)?;
    let result = answer_result(answer, conflict, matching);
    if result.is_ok() {
        shared.record_heartbeat(leader);
    }
    Ok(result)
}

fn answer_result(
    answer: openraft::raft::AppendEntriesResponse<TypeConfig>,
    conflict: Option<types::OLogId>,
    matching: Option<types::OLogId>,
) -> StreamAppendResult<TypeConfig> {
    use openraft::raft::{AppendEntriesResponse, StreamAppendError};
    match (answer, conflict) {
        (AppendEntriesResponse::Success, _) => Ok(matching),
        (AppendEntriesResponse::PartialSuccess(matching), _) => Ok(matching),
        (AppendEntriesResponse::HigherVote(vote), _) => Err(StreamAppendError::HigherVote(vote)),
        (AppendEntriesResponse::Conflict, Some(conflict)) => Err(StreamAppendError::Conflict(conflict)),
        // Nothing conflicts with the empty log.
        (AppendEntriesResponse::Conflict, None) => Ok(None),
    }
}

/// Returns a permit to respond without waiting for openraft.
fn may_answer_early(
    raft: &ORaft,
    shared: &Shared,
    early: &EarlyResponses,
    request: &Heartbeat,
) -> Option<OwnedSemaphorePermit> {
    let is_running = || raft.metrics().borrow_watched().running_state.is_ok();
    let is_early = request.entries.is_empty()
        && shared.is_durable_vote(types::vote(&request.vote))
        && request.prev_log_id.is_none_or(|id| shared.has_entry(types::log_id(&id)))
        && is_running();
    let open = EARLY_FULL_MAX - early.permits.available_permits();
    let is_early = is_early && (open < EARLY_MAX || shared.log.state().disk_full);
    is_early.then(|| Arc::clone(&early.permits).try_acquire_owned().ok()).flatten()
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
