//! What the adapters assume about openraft's internals. A test here fails if an upgrade changes one of them.
//!
//! Each test runs a bare openraft node against a scripted peer and disk. The clock is paused, so it advances only when
//! all tasks are idle. Other assumptions need a whole cluster, and have their tests in `tests/cluster/`:
//!
//! | openraft | test in |
//! |---|---|
//! | commits on the followers' acknowledgements, without the leader's own fsync | `memory.rs`, `backlog.rs` |
//! | saves a candidate's own vote before it counts | `replication.rs`: no election during a lease |
//! | does not resume leading after a restart | `replication.rs`: the read index after a restart |
//! | resends entries that a follower has lost | `disks.rs` |
//! | ignores the placeholder of a failed snapshot, and purges once a stream has ended | `disks.rs`, `space.rs` |

use std::{collections::BTreeMap, future::Future, io, sync::Arc, time::Duration};

use futures_util::{
    FutureExt, Stream, StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use openraft::{
    EntryPayload, LogState, OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    errors::{ReplicationClosed, StreamingError},
    network::{RPCOption, stream_append_sequential},
    raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse},
    storage::{IOFlushed, RaftLogStorage},
};
use parking_lot::Mutex;
use quorate_storage::{Executor, LeaderId, LogId, Vote, disk::sim::SimDisk};
use tokio::{
    sync::{Semaphore, mpsc},
    time::timeout,
};

use super::{
    append_stream::CORE_MESSAGES_PER_RESPONSE,
    log::LogStore,
    machine::{MachineStore, OSnapshot, SnapshotFile},
    network::RpcError,
    runtime::defer_wakeup,
    tests::stores,
};
use crate::{
    RaftOptions,
    types::{self, Data, OEntry, OLogId, ONode, OVote, TypeConfig},
};

type Request = AppendEntriesRequest<TypeConfig>;
type Response = Result<AppendResult<TypeConfig>, RpcError>;

/// Returns the result of `future`, or `None` if all tasks are idle before it has one. openraft itself sleeps for a few
/// milliseconds in places.
async fn unless_idle<T>(future: impl Future<Output = T>) -> Option<T> {
    timeout(Duration::from_millis(100), future).await.ok()
}

async fn until_idle() {
    unless_idle(std::future::pending::<()>()).await;
}

/// A log whose fsyncs the test controls.
#[derive(Clone)]
struct ScriptedLog {
    log: LogStore,
    /// If set, collects the completions of appends instead of delivering them.
    completions: Arc<Mutex<Option<Vec<IOFlushed<TypeConfig>>>>>,
    /// Saving a vote needs the only permit.
    vote_gate: Arc<Semaphore>,
    committed: Arc<Mutex<Option<OLogId>>>,
}

impl RaftLogStorage<TypeConfig> for ScriptedLog {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        self.log.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.log.clone()
    }

    async fn save_vote(&mut self, vote: &OVote) -> Result<(), io::Error> {
        drop(self.vote_gate.acquire().await);
        self.log.save_vote(vote).await
    }

    async fn save_committed(&mut self, committed: Option<OLogId>) -> Result<(), io::Error> {
        *self.committed.lock() = committed;
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = OEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        // The log would defer the completion until one of the adapters releases it.
        self.log.append(entries, IOFlushed::noop()).await?;
        match self.completions.lock().as_mut() {
            Some(completions) => completions.push(callback),
            None => callback.io_completed(Ok(())),
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<OLogId>) -> Result<(), io::Error> {
        self.log.truncate_after(last).await
    }

    async fn purge(&mut self, upto: OLogId) -> Result<(), io::Error> {
        self.log.purge(upto).await
    }
}

/// A peer that grants votes, accepts heartbeats, and leaves its replication streams to the test.
#[derive(Clone)]
struct ScriptedPeer {
    is_heartbeat: bool,
    /// The `prev_log_id` of each heartbeat.
    heartbeats: Arc<Mutex<Vec<Option<OLogId>>>>,
    streams: mpsc::UnboundedSender<ScriptedStream>,
}

struct ScriptedStream {
    requests: BoxStream<'static, Request>,
    /// Acknowledgements, each with its argument for [`defer_wakeup`].
    responses: mpsc::UnboundedSender<(Option<OLogId>, u8)>,
}

impl ScriptedStream {
    /// Returns the entries of the next request that has any.
    async fn next_entries(&mut self) -> Vec<OLogId> {
        loop {
            let request =
                unless_idle(self.requests.next()).await.flatten().expect("openraft sends the entries");
            if !request.entries.is_empty() {
                return request.entries.iter().map(|entry| entry.log_id).collect();
            }
        }
    }

    async fn acknowledge(&self, id: OLogId, deferred_messages: u8) {
        self.responses.send((Some(id), deferred_messages)).expect("the stream is open");
        until_idle().await;
    }
}

impl RaftNetworkFactory<TypeConfig> for ScriptedPeer {
    type Network = Self;

    async fn new_client(&mut self, _: u64, _: &ONode) -> Self {
        self.clone()
    }

    async fn new_heartbeat_client(&mut self, _: u64, _: &ONode) -> Self {
        Self { is_heartbeat: true, ..self.clone() }
    }
}

impl RaftNetworkV2<TypeConfig> for ScriptedPeer {
    type SnapshotData = SnapshotFile;

    async fn append_entries(&mut self, request: Request, _: RPCOption) -> Response {
        assert!(request.entries.is_empty(), "only heartbeats bypass the replication stream");
        self.heartbeats.lock().push(request.prev_log_id);
        Ok(Ok(request.prev_log_id))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Response>, RpcError>>
    where
        S: Stream<Item = Request> + OptionalSend + Unpin + 'static,
    {
        if self.is_heartbeat {
            return stream_append_sequential(self, input, option);
        }
        let (responses, mut receiver) = mpsc::unbounded_channel();
        // This fails only when the test has ended.
        let _ = self.streams.send(ScriptedStream { requests: input.boxed(), responses });
        let responses = stream::poll_fn(move |context| receiver.poll_recv(context)).map(
            |(id, deferred_messages): (Option<OLogId>, u8)| -> Response {
                defer_wakeup(deferred_messages);
                Ok(Ok(id))
            },
        );
        Box::pin(async move { Ok(responses.boxed()) })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        Ok(VoteResponse::new(request.vote, None, true))
    }

    async fn full_snapshot(
        &mut self,
        _: OVote,
        _: OSnapshot,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        unreachable!("no test has a snapshot")
    }
}

/// Node 1, with the production configuration but timeouts that never expire in a test.
struct Node {
    raft: openraft::Raft<TypeConfig, MachineStore>,
    log: ScriptedLog,
    peer: ScriptedPeer,
    streams: mpsc::UnboundedReceiver<ScriptedStream>,
}

impl Node {
    async fn start() -> Self {
        let [heartbeat, election_min, election_max] = [60, 120, 180].map(Duration::from_secs);
        let options = RaftOptions { heartbeat, election_min, election_max, ..RaftOptions::default() };
        let config = Arc::new(crate::raft::config(&options).expect("the options are valid"));
        let (log, machine, _) = stores(&SimDisk::new(1), Executor::Inline);
        let vote_gate = Arc::new(Semaphore::new(1));
        let log = ScriptedLog { log, completions: Arc::default(), vote_gate, committed: Arc::default() };
        let (sender, streams) = mpsc::unbounded_channel();
        let peer = ScriptedPeer { is_heartbeat: false, heartbeats: Arc::default(), streams: sender };
        let raft = openraft::Raft::new(1, config, peer.clone(), log.clone(), machine).await;
        Self { raft: raft.expect("openraft starts"), log, peer, streams }
    }

    /// Starts the leader of two voters. Returns it with its pipelined stream, once the entry at index 1 is committed.
    async fn leader() -> (Self, ScriptedStream) {
        let mut node = Self::start().await;
        let members = BTreeMap::from([1_u64, 2].map(|id| (id, ONode::default())));
        node.raft.initialize(members).await.expect("the node is new");
        loop {
            let mut stream = unless_idle(node.streams.recv()).await.flatten().expect("the leader replicates");
            loop {
                match unless_idle(stream.requests.next()).await {
                    Some(Some(request)) => {
                        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
                        stream.responses.send((last, 0)).expect("the stream is open");
                    }
                    // The stream of a probe ends after one request.
                    Some(None) => break,
                    None => {
                        assert_eq!(node.committed(), 1);
                        return (node, stream);
                    }
                }
            }
        }
    }

    async fn propose(&self, count: usize) {
        for _ in 0..count {
            self.raft.client_write_ff(Data(vec![7].into()), None).await.expect("openraft runs");
        }
        until_idle().await;
    }

    async fn heartbeat(&self) {
        self.raft.trigger().heartbeat().await.expect("openraft runs");
        until_idle().await;
    }

    fn committed(&self) -> u64 {
        self.log.committed.lock().map_or(0, |id| id.index)
    }
}

/// Lease holders rely on this: the stream withholds an acknowledgement to delay the commit.
#[tokio::test(start_paused = true)]
async fn a_heartbeat_response_acknowledges_no_entry() {
    let (node, mut stream) = Node::leader().await;
    node.propose(1).await;
    let sent = stream.next_entries().await;
    node.peer.heartbeats.lock().clear();
    node.heartbeat().await;
    let previous: Vec<_> = node.peer.heartbeats.lock().iter().map(|id| id.map(|id| id.index)).collect();
    assert_eq!(previous, [Some(1)], "a heartbeat names the last acknowledged entry");
    assert_eq!(node.committed(), 1);
    stream.acknowledge(sent[0], 0).await;
    assert_eq!(node.committed(), 2);
}

/// The memory rule reports parts of a request, and one response may stand for several requests.
#[tokio::test(start_paused = true)]
async fn an_acknowledgement_commits_its_entry_regardless_of_request_boundaries() {
    let (node, mut stream) = Node::leader().await;
    let mut sent = Vec::new();
    for _ in 0..3 {
        node.propose(3).await;
        sent.extend(stream.next_entries().await);
    }
    assert_eq!(sent.len(), 9, "three requests are in flight, with three entries each");
    for id in [sent[0], sent[1], sent[1], sent[8]] {
        stream.acknowledge(id, 0).await;
        assert_eq!(node.committed(), id.index);
    }
}

#[tokio::test(start_paused = true)]
async fn a_response_sends_the_core_the_expected_number_of_messages() {
    let (node, mut stream) = Node::leader().await;
    node.propose(2).await;
    let sent = stream.next_entries().await;
    stream.acknowledge(sent[0], CORE_MESSAGES_PER_RESPONSE - 1).await;
    assert_eq!(node.committed(), 2, "the last message wakes the core");
    stream.acknowledge(sent[1], CORE_MESSAGES_PER_RESPONSE).await;
    assert_eq!(node.committed(), 2, "no further message wakes the core");
    node.heartbeat().await;
    assert_eq!(node.committed(), 3, "deferred messages are handled at the next wake-up");
}

/// [`super::completions`] defers completions, drops all but the newest, and pairs responses with messages by order.
#[tokio::test(start_paused = true)]
async fn the_newest_completion_yields_one_response_for_each_of_64_messages() {
    let node = Node::start().await;
    *node.log.completions.lock() = Some(Vec::new());
    let vote = types::o_vote(Vote { leader: LeaderId { term: 1, node: 2 }, committed: true });
    let id = |index: u64| types::o_log_id(LogId::new(1, 2, index));
    let requests = (0..64_u64).map(move |index| Request {
        vote,
        prev_log_id: index.checked_sub(1).map(id),
        entries: vec![OEntry { log_id: id(index), payload: EntryPayload::Blank }],
        leader_commit: None,
    });
    let mut responses = node.raft.stream_append(stream::iter(requests)).boxed();
    assert!(unless_idle(responses.next()).await.is_none(), "a response waits for the fsync");
    assert_eq!(node.log.log.storage.log.state().last, Some(LogId::new(1, 2, 63)));

    let newest = node.log.completions.lock().take().and_then(|mut completions| completions.pop());
    newest.expect("the entries were appended").io_completed(Ok(()));
    for index in 0..64 {
        let response = unless_idle(responses.next()).await.flatten().expect("each message has a response");
        assert_eq!(response.expect("openraft runs").expect("the log matches"), Some(id(index)));
    }
}

/// The vote embargo is enforced in `save_vote`.
#[tokio::test(start_paused = true)]
async fn a_vote_is_granted_only_after_it_is_saved() {
    let node = Node::start().await;
    let gate = node.log.vote_gate.acquire().await.expect("the gate is never closed");
    let candidate = types::o_vote(Vote { leader: LeaderId { term: 1, node: 2 }, committed: false });
    let mut response = node.raft.vote(VoteRequest::new(candidate, None)).boxed();
    assert!(unless_idle(&mut response).await.is_none());
    drop(gate);
    assert!(response.await.expect("openraft runs").vote_granted);
}

/// The protocol and the log compare our types where openraft compares its own.
#[test]
fn votes_and_log_ids_have_the_same_order_as_ours() {
    let leaders = [(1, 1), (1, 2), (2, 1)].map(|(term, node)| LeaderId { term, node });
    let votes = leaders.iter().flat_map(|&leader| [false, true].map(|committed| Vote { leader, committed }));
    let ids = leaders.iter().flat_map(|&leader| [1, 9].map(|index| LogId { leader, index }));
    assert!(votes.is_sorted_by(|a, b| a < b && types::o_vote(*a) < types::o_vote(*b)));
    assert!(ids.is_sorted_by(|a, b| a < b && types::o_log_id(*a) < types::o_log_id(*b)));
}
