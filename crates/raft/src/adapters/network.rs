//! openraft's network: the client side of AppendEntries, RequestVote, snapshots and leadership transfer.
//!
//! Replication is one pipelined stream per peer on [`Channel::Append`]. Heartbeats and votes are calls on
//! [`Channel::Control`], so that entries never delay them. Snapshots use [`Channel::Snapshot`].

use std::{collections::VecDeque, future::Future, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    FutureExt, Stream, StreamExt,
    future::{BoxFuture, OptionFuture},
    stream::BoxStream,
};
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
        TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use quorate_mutations::Mutation;
use quorate_storage::{LogId, NodeId, Vote};
use tokio::{sync::mpsc, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    Elections, Replication, Storage, commit_notices, heartbeat,
    machine::{OSnapshot, SnapshotFile},
    outflow::{Activity, InFlight},
    runtime, snapshot_transfer,
};
use crate::{
    CallError, Channel, Error, NodeInfo, RaftOptions, Transport,
    protocol::heartbeat::RoundTrips,
    transport::Link,
    types::{self, OVote, TypeConfig},
    wire::{
        frame::{Class, Frame, Received},
        message,
    },
};

/// Bounds of the backoff after a peer was unreachable.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// A pre-vote times out after this many election timeouts. A vote needs an fsync, and gets [`runtime::RPC_TIMEOUT`].
const PRE_VOTE_TIMEOUT_FACTOR: u32 = 2;

/// Messages that openraft sends its core for one response: the match index, and the time of contact.
const CORE_MESSAGES_PER_RESPONSE: u8 = 2;

type RpcError = RPCError<TypeConfig>;

/// Creates openraft's clients.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) options: RaftOptions,
    pub(crate) storage: Arc<Storage>,
    pub(crate) elections: Arc<Elections>,
    pub(crate) replication: Arc<Replication>,
    pub(crate) transport: Transport,
}

impl Network {
    fn client(&self, target: u64, info: &NodeInfo, is_heartbeat: bool) -> Client {
        let target = NodeId(target);
        if !info.peer.is_empty() {
            self.transport.set_member(target, info);
        }
        Client {
            network: self.clone(),
            target,
            is_heartbeat,
            activity: self.replication.outflow.to(target),
            round_trips: RoundTrips::default(),
            appending: None,
            streams: 0,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, node: &types::ONode) -> Client {
        self.client(target, node, false)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &types::ONode) -> Client {
        self.client(target, node, true)
    }
}

/// openraft's client for one peer.
pub(crate) struct Client {
    pub(crate) network: Network,
    pub(crate) target: NodeId,
    is_heartbeat: bool,
    activity: Arc<Activity>,
    round_trips: RoundTrips,
    /// The append connection, kept between streams.
    appending: Option<(Link, mpsc::Receiver<Received>)>,
    streams: u32,
}

/// Converts an error. openraft backs off if a peer is unreachable, but reconnects at once after a network error.
pub(crate) fn rpc_error(error: CallError) -> RpcError {
    match error {
        CallError::Broken(_) | CallError::Timeout { .. } | CallError::Remote(_) => {
            RPCError::Network(NetworkError::new(&error))
        }
        _ => RPCError::Unreachable(Unreachable::new(&error)),
    }
}

fn format_error(error: Error) -> RpcError {
    RPCError::Unreachable(Unreachable::from_string(error))
}

impl Client {
    async fn control(&self, kind: u8, body: Bytes, timeout: Duration) -> Result<Bytes, RpcError> {
        self.network
            .transport
            .call(self.target, Channel::Control, kind, body, timeout)
            .await
            .map_err(rpc_error)
    }

    /// Connects if necessary, and returns the number of a new stream on the append connection.
    async fn append_stream(&mut self) -> Result<u32, RpcError> {
        if self.appending.as_ref().is_none_or(|(link, _)| link.is_broken()) {
            self.appending = None;
            let made =
                self.network.transport.stream(self.target, Channel::Append).await.map_err(rpc_error)?;
            self.appending = Some(made);
        }
        if let Some((link, _)) = &self.appending {
            self.network.storage.space.stream_opened(self.target, link.closer());
        }
        self.streams = self.streams.wrapping_add(1);
        Ok(self.streams)
    }

    async fn request_vote(
        &self,
        kind: u8,
        mut request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        if Mutation::ShorterLog.is_on() {
            request.last_log_id = Some(types::o_log_id(LogId::new(u64::MAX, 0, 0)));
        }
        if !self.network.elections.votes.lock().may_lead(request.last_log_id.as_ref().map(types::log_id)) {
            // This node must not win before it has caught up. Reject with its own vote, since openraft would adopt a
            // later one.
            let own = self.network.storage.log.state().vote.unwrap_or_default();
            return Ok(VoteResponse::new(types::o_vote(own), None, false));
        }
        let options = &self.network.options;
        let timeout = match kind {
            _ if Mutation::NoElectionBackoff.is_on() => options.election_min,
            message::PRE_VOTE => options.election_max * PRE_VOTE_TIMEOUT_FACTOR,
            _ => runtime::RPC_TIMEOUT.max(options.election_max),
        };
        let answer = self.control(kind, message::encode_vote(&request), timeout).await?;
        message::decode_vote_response(answer).map_err(format_error)
    }
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RpcError> {
        self.network.replication.record_committed(request.leader_commit.as_ref().map(types::log_id));
        let (body, sent) = (message::encode_append(request).concat().into(), Instant::now());
        let answer = heartbeat::send(&self.network, self.target, body).await.map_err(rpc_error)?;
        let (round_trip, options) = (sent.elapsed(), &self.network.options);
        if let Some(is_slow) = self.round_trips.sample(round_trip, options) {
            heartbeat::log_round_trip(self.target, round_trip, is_slow, options.election_max);
        }
        let (result, disk_full) = message::decode_append_response(answer).map_err(format_error)?;
        self.network.replication.completions.acknowledged(0);
        self.network.replication.record_peer_disk(self.target, disk_full);
        Ok(result.into())
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.is_heartbeat {
            return stream_append_sequential(self, input, option);
        }
        Box::pin(async move {
            // openraft applies its backoff while it builds a request. Connecting first would redial a dead peer without
            // a pause.
            let mut input = input;
            // A stream holds back purges from here on, also while it waits to connect.
            let closed = CancellationToken::new();
            self.network.storage.space.stream_opened(self.target, closed.clone());
            let opened = closed.run_until_cancelled(async {
                let first = input.next().await?;
                self.network.replication.outflow.open(&self.activity).await;
                Some((first, self.append_stream().await))
            });
            let (first, stream) = match opened.await {
                Some(Some((first, stream))) => (first, stream?),
                Some(None) => return Ok(futures_util::stream::empty().boxed()),
                None => return Err(rpc_error(CallError::Broken(format!("node {}", self.target)))),
            };
            let notices = self.network.replication.commit_notices.timer_for(self.target);
            let pipeline = AppendStream {
                client: self,
                notices,
                first: Some(first),
                input: Some(input),
                stream,
                sent: 0,
                sent_index: 0,
                polled_at: Instant::now(),
                inflight: VecDeque::new(),
                inflight_bytes: 0,
                in_flight: None,
                vote: None,
                acknowledged: None,
                unreleased: None,
                withheld: VecDeque::new(),
                is_finished: false,
            };
            let results = futures_util::stream::unfold(pipeline, |mut pipeline| async move {
                let result = pipeline.next().await?;
                Some((result, pipeline))
            });
            Ok(results.boxed())
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let leader = types::vote(&request.vote).leader;
        let answer = self.request_vote(message::VOTE, request).await?;
        if answer.vote_granted {
            self.network.elections.granted.lock().insert(self.target, leader);
        }
        Ok(answer)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.request_vote(message::PRE_VOTE, request).await
    }

    async fn full_snapshot(
        &mut self,
        vote: OVote,
        snapshot: OSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let in_flight = self.activity.in_flight();
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = snapshot_transfer::send(self, vote, snapshot) => sent.inspect_err(|error| {
                if matches!(error, StreamingError::Network(_)) {
                    in_flight.broke();
                }
            }),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let timeout = self.network.options.election_max;
        let answer = self.control(message::TRANSFER, message::encode_transfer(&request), timeout).await?;
        Ok(match answer.first() {
            Some(0) => Ok(()),
            Some(1) => Err(TransferLeaderError::VoteChanged {
                expected: *request.from_leader(),
                actual: *request.from_leader(),
            }),
            _ => Err(TransferLeaderError::LogNotFlushed {
                expected: request.last_log_id().copied(),
                actual: None,
            }),
        })
    }

    fn backoff(&self) -> Option<Backoff> {
        let pauses = std::iter::successors(Some(BACKOFF_MIN), |pause| Some((*pause * 2).min(BACKOFF_MAX)));
        Some(Backoff::new(pauses))
    }
}

/// One pipelined AppendEntries stream. Responses arrive in order; the window is bounded by count and bytes.
struct AppendStream<'s, S> {
    client: &'s mut Client,
    notices: commit_notices::NoticeTimer,
    /// The request that was polled before connecting.
    first: Option<AppendEntriesRequest<TypeConfig>>,
    input: Option<S>,
    stream: u32,
    sent: u32,
    /// Index of the last entry that was sent, or that the follower has for certain.
    sent_index: u64,
    /// When the last request was polled from openraft.
    polled_at: Instant,
    /// Ids and sizes of the requests without a response.
    inflight: VecDeque<(u64, usize)>,
    inflight_bytes: usize,
    /// Set while any message has no reply.
    in_flight: Option<InFlight>,
    /// The leader's vote in these requests.
    vote: Option<Vote>,
    /// The last entry that the follower has acknowledged on this stream.
    acknowledged: Option<types::OLogId>,
    /// An acknowledged index whose local fsync completion is still to be delivered. tokio runs the task woken last
    /// first, so delivering it after the response lets the core handle both in one wake-up.
    unreleased: Option<u64>,
    /// Acknowledgements withheld from openraft until every lease holder has the entry too.
    withheld: VecDeque<types::OLogId>,
    is_finished: bool,
}

type StreamItem = Result<StreamAppendResult<TypeConfig>, RpcError>;

impl<S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin> AppendStream<'_, S> {
    async fn next(&mut self) -> Option<StreamItem> {
        runtime::defer_wakeup(0);
        while !self.is_finished {
            if let Some(index) = self.unreleased.take() {
                self.client.network.replication.completions.acknowledged(index);
            }
            if self.input.is_none() && self.inflight.is_empty() && self.withheld.is_empty() {
                return None;
            }
            let replication = Arc::clone(&self.client.network.replication);
            let options = &self.client.network.options;
            let is_window_open = self.inflight.len() < options.append_inflight_max
                && self.inflight_bytes < options.append_inflight_bytes_max;
            let countable = self.withheld.front().map(|first| replication.countable(first.index));
            let due = self.notices.due(&replication.commit_notices, self.polled_at, self.sent_index);
            let activity = &self.client.activity;
            let due = async {
                due.await;
                replication.outflow.open(activity).await;
            };
            let (link, answers) = self.client.appending.as_mut()?;
            tokio::select! {
                biased;
                () = OptionFuture::from(countable).map(drop), if !self.withheld.is_empty() => {
                    return Some(Ok(Ok(self.withheld.pop_front())));
                }
                answer = answers.recv() => if let Some(item) = self.on_response(answer)
                    && let Some(item) = self.withhold_for_lease_holders(item)
                {
                    if matches!(item, Ok(Ok(Some(has))) if self.is_for_metrics_only(has.index)) {
                        runtime::defer_wakeup(CORE_MESSAGES_PER_RESPONSE);
                    }
                    return Some(item);
                },
                request = next_request(&mut self.first, &mut self.input, due), if is_window_open && self.input.is_some() => match request {
                    None => self.input = None,
                    Some(request) => {
                        self.polled_at = Instant::now();
                        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
                        self.sent_index = last.map_or(0, |last| last.index);
                        let id = u64::from(self.stream) << 32 | u64::from(self.sent);
                        self.sent = self.sent.wrapping_add(1);
                        self.vote = Some(types::vote(&request.vote));
                        let committed = request.leader_commit.as_ref().map(types::log_id);
                        self.client.network.replication.record_committed(committed);
                        let body = message::encode_append(request);
                        let frame = Frame { class: Class::Request, kind: message::APPEND, id, body };
                        let bytes = frame.body_bytes();
                        self.inflight.push_back((id, bytes));
                        self.inflight_bytes += bytes;
                        self.in_flight.get_or_insert_with(|| activity.in_flight());
                        // Never waits for long: the queue holds more frames than the window.
                        if let Err(error) = link.send(frame).await {
                            return Some(self.broken(error));
                        }
                    }
                },
            }
        }
        None
    }

    /// Converts a response for openraft. Drops one of an earlier stream, and a repeated one if more will follow.
    fn on_response(&mut self, answer: Option<Received>) -> Option<StreamItem> {
        let peer = || format!("node {}", self.client.target);
        let Some(received) = answer else { return Some(self.broken(CallError::Broken(peer()))) };
        if (received.id >> 32) as u32 != self.stream {
            return None;
        }
        if received.class != Class::Response || self.inflight.front().map(|(id, _)| *id) != Some(received.id)
        {
            return Some(self.broken(CallError::Broken(peer())));
        }
        if let Some((_, bytes)) = self.inflight.pop_front() {
            self.inflight_bytes -= bytes;
        }
        if self.inflight.is_empty() {
            assert_eq!(self.inflight_bytes, 0, "an empty window holds no bytes");
            self.in_flight = None;
        }
        match message::decode_append_response(received.body.freeze()) {
            Ok((result, disk_full)) => {
                let confirmed = result.as_ref().ok().copied().flatten();
                match confirmed {
                    Some(id) => self.unreleased = Some(id.index),
                    None => self.client.network.replication.completions.acknowledged(0),
                }
                // Only heartbeats clear the flag: responses from the follower's log thread never set it.
                if disk_full {
                    self.client.network.replication.record_peer_disk(self.client.target, true);
                }
                self.is_finished = result.is_err();
                let is_known =
                    confirmed.is_some() && std::mem::replace(&mut self.acknowledged, confirmed) == confirmed;
                (!is_known || self.inflight.is_empty()).then_some(Ok(result))
            }
            Err(error) => {
                self.client.appending = None;
                self.is_finished = true;
                Some(Err(format_error(error)))
            }
        }
    }

    /// Returns whether an acknowledgement only updates metrics: the entry is already committed and the stream
    /// continues. A stream of one message may be a probe, after which the core must decide what to send.
    fn is_for_metrics_only(&self, index: u64) -> bool {
        self.sent > 1 && self.input.is_some() && index == self.client.network.replication.committed_index()
    }

    /// Withholds an acknowledgement if a lease holder lacks the entry.
    fn withhold_for_lease_holders(&mut self, item: StreamItem) -> Option<StreamItem> {
        let (Ok(Ok(Some(has))), Some(vote)) = (&item, self.vote) else { return Some(item) };
        let may_count = self.client.network.replication.acknowledge(vote, self.client.target, has.index);
        if may_count && self.withheld.is_empty() {
            return Some(item);
        }
        self.withheld.push_back(*has);
        None
    }

    fn broken(&mut self, error: CallError) -> StreamItem {
        if let Some(in_flight) = self.in_flight.take() {
            in_flight.broke();
        }
        self.client.appending = None;
        self.is_finished = true;
        Err(rpc_error(error))
    }
}

async fn next_request<S: Stream + Unpin>(
    first: &mut Option<S::Item>,
    input: &mut Option<S>,
    due: impl Future<Output = ()>,
) -> Option<S::Item> {
    if first.is_some() {
        return first.take();
    }
    due.await;
    match input {
        Some(input) => input.next().await,
        None => None,
    }
}
