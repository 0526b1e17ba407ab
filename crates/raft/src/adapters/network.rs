//! openraft's network: the client side of AppendEntries, RequestVote, snapshots and leadership transfer.
//!
//! Replication is one pipelined [stream](super::append_stream) per peer on [`Channel::Append`]. Heartbeats and votes are calls on
//! [`Channel::Control`], so that entries never delay them. Snapshots use [`Channel::Snapshot`].

use std::{future::Future, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, future::BoxFuture, stream::BoxStream};
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use quorate_mutations::Mutation;
use quorate_storage::{LogId, NodeId};
use tokio::{sync::mpsc, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    Elections, Replication, Storage,
    append_stream::AppendStream,
    elections::Grant,
    heartbeat,
    machine::{OSnapshot, SnapshotFile},
    peer_traffic::Activity,
    snapshot_transfer,
    tasks::marker,
};
use crate::{
    CallError, Channel, Error, NodeInfo, RaftOptions, Transport,
    protocol::{heartbeat::RoundTrips, memory_rule::Confirmation},
    transport::Link,
    types::{self, OVote, TypeConfig},
    wire::{frame::Received, message},
};

/// Bounds of the backoff after a peer was unreachable.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// A pre-vote times out after this many election timeouts.
const PRE_VOTE_TIMEOUT_FACTOR: u32 = 2;
/// The shortest timeout of a vote, which needs an fsync.
pub(super) const VOTE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) type RpcError = RPCError<TypeConfig>;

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
            activity: self.replication.traffic.to(target),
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
    pub(super) activity: Arc<Activity>,
    round_trips: RoundTrips,
    /// The append connection, kept between streams.
    pub(super) appending: Option<(Link, mpsc::Receiver<Received>)>,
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

pub(super) fn format_error(error: Error) -> RpcError {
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
            self.network.replication.traffic.stream_opened(self.target, link.closer());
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
            // This node must not win before it has caught up.
            return Ok(self.rejection());
        }
        let options = &self.network.options;
        let timeout = match kind {
            _ if Mutation::NoElectionBackoff.is_on() => options.election_min,
            message::PRE_VOTE => options.election_max * PRE_VOTE_TIMEOUT_FACTOR,
            _ => VOTE_TIMEOUT.max(options.election_max),
        };
        let Network { storage, elections, replication, .. } = &self.network;
        let (candidate, is_pre_vote) = (types::vote(&request.vote).leader, kind == message::PRE_VOTE);
        let is_forced = !is_pre_vote && elections.must_force(candidate);
        if is_forced && !marker::record_forced(storage, &replication.durability, candidate).await {
            return Ok(self.rejection());
        }
        let own_state = replication.durability.voter_state();
        let response = self.control(kind, message::encode_vote(&request, is_forced), timeout).await?;
        let (response, state) = message::decode_vote_response(response).map_err(format_error)?;
        if response.vote_granted && !is_pre_vote {
            elections.granted.lock().insert(self.target, candidate);
        }
        if response.vote_granted {
            let grant = Grant { is_pre_vote, is_forced, candidate, own_state, voter: self.target, state };
            if tokio::time::timeout(timeout, elections.admit(grant)).await != Ok(true) {
                return Ok(self.rejection());
            }
        }
        Ok(response)
    }

    /// Rejects this node's candidacy with its own vote, since openraft would adopt a later one.
    fn rejection(&self) -> VoteResponse<TypeConfig> {
        let own = self.network.storage.log.state().vote.unwrap_or_default();
        VoteResponse::new(types::o_vote(own), None, false)
    }
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        mut request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        let (replication, leader) = (&self.network.replication, types::vote(&request.vote).leader);
        let mut additions = replication.prepare(&self.network.storage.log, self.target, &mut request);
        // openraft does not resend what it has counted, so only a heartbeat can replace a lost response.
        let matched = request.prev_log_id.as_ref().map(types::log_id);
        additions.wants_receipt = replication.durability.on_disk(leader, self.target, matched) < matched;
        let (body, sent) = (message::encode_append(request, additions).concat().into(), Instant::now());
        let response = heartbeat::send(&self.network, self.target, body).await.map_err(rpc_error)?;
        let (round_trip, options) = (sent.elapsed(), &self.network.options);
        if let Some(is_slow) = self.round_trips.sample(round_trip, options) {
            heartbeat::log_round_trip(self.target, round_trip, is_slow, options.election_max);
        }
        if let Some(durable) = message::durable_entry(&response) {
            replication.durability.confirm(leader, self.target, durable, Confirmation::Durable);
        }
        if message::has_waiting_clients(&response) {
            // Until well after the next heartbeat.
            replication.commit_notices.notify_eagerly_for(self.target, options.election_max);
        }
        let (result, disk_full) = message::decode_append_response(response).map_err(format_error)?;
        self.network.replication.completions.acknowledged(0);
        self.network.replication.record_peer_disk(self.target, disk_full);
        Ok(result)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.is_heartbeat {
            return stream_append_sequential(self, input, option);
        }
        Box::pin(async move {
            let mut input = input;
            // A stream holds back purges from here on, also while it waits to connect.
            let closed = CancellationToken::new();
            if self.appending.is_none() {
                self.network.replication.traffic.close_streams(|peer| peer == self.target);
            }
            self.network.replication.traffic.stream_opened(self.target, closed.clone());
            let opened = closed.run_until_cancelled(async {
                let first = input.next().await?;
                self.network.replication.traffic.open(&self.activity).await;
                Some((first, self.append_stream().await))
            });
            let (first, stream) = match opened.await {
                Some(Some((first, stream))) => (first, stream?),
                Some(None) => return Ok(futures_util::stream::empty().boxed()),
                None => return Err(rpc_error(CallError::Broken(format!("node {}", self.target)))),
            };
            let pipeline = AppendStream::new(self, stream, first, input);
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
        self.request_vote(message::VOTE, request).await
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
        let response = self.control(message::TRANSFER, message::encode_transfer(&request), timeout).await?;
        Ok(match response.first() {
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
