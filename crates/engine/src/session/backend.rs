//! The interface between sessions and the replicated node, implemented by `Node` and by
//! [`InMemoryBackend`](super::InMemoryBackend).
//!
//! An implementation guarantees:
//! - `write` returns after the group's writes are durable on a majority and applied here. One buffer holds the replies
//!   of all slots in order; silent slots add nothing, and ready replies are copied unchanged.
//! - After `confirm_read` returns, `with_state` sees every write that any node acknowledged before the call.
//! - Any future may be dropped at any point. Writes that were already submitted may still take effect.

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use quorate_commands::{State, Ticket};
use quorate_keyspace::{DbIndex, Millis};
use quorate_settings::ClusterId;
pub use quorate_settings::ReadMode;
use tokio_util::task::TaskTracker;

use super::context::ServerContext;
use crate::apply::summary::DataSummary;
use crate::clients::blocked::Reader;
use crate::clients::late_writes::rule::Arrival;
pub use crate::clients::outage::Caller;
use crate::clients::outage::Outage;
use crate::membership::admin::{Durability, Role};
use crate::replication::health::NotReady;
use crate::requests::chain::ChainLink;
use crate::requests::group::{Failure, Receipt, RequestGroup, Slot};

/// How long a graceful shutdown waits for connections to write their last replies.
const LAST_REPLIES_TIMEOUT: Duration = Duration::from_secs(1);

/// A node, as its sessions see it.
///
/// A method has a body here only if it is composed of the others, so that no implementation can inherit a stub.
pub trait Backend: Send + Sync + 'static {
    /// Replicates and applies a group with at least one write, and returns all its replies.
    fn write(&self, group: RequestGroup) -> impl Future<Output = Result<Bytes, Failure>> + Send;

    /// The first step of [`Backend::write`]: returns once the group has its place behind all that were submitted
    /// before. The caller then calls [`Backend::send_submitted`] before it waits for anything else.
    fn submit(
        &self,
        group: RequestGroup,
        link: ChainLink,
        arrival: Arrival,
    ) -> impl Future<Output = Result<Receipt, Failure>> + Send;

    /// The second step: sends the submitted groups together.
    fn send_submitted(&self) -> impl Future<Output = ()> + Send;

    /// The last step: turns the outcome of a submitted group into the one that its client may see.
    fn acknowledge(
        &self,
        outcome: Result<Bytes, Failure>,
    ) -> impl Future<Output = Result<Bytes, Failure>> + Send;

    /// Returns whether a group that is submitted but not applied may write to one of these keys.
    fn is_writing_to(&self, keys: &[&[u8]]) -> bool;

    /// Returns whether the log is known to have space for every kind of write.
    fn has_log_space(&self) -> bool;

    /// Waits until reads on this node are as consistent as `mode` requires (by read index or lease). Returns the
    /// earliest time to read at.
    ///
    /// Fails only with [`Failure::Refused`], since a read has no effect that could be unknown.
    fn confirm_read(
        &self,
        mode: ReadMode,
        caller: Caller,
    ) -> impl Future<Output = Result<Millis, Failure>> + Send;

    /// Like [`Backend::confirm_read`], but only for these reads: the state may still lack writes that cannot change their
    /// replies.
    fn confirm_reads(
        &self,
        mode: ReadMode,
        caller: Caller,
        reads: &[Slot],
    ) -> impl Future<Output = Result<Millis, Failure>> + Send;

    /// Like [`Backend::confirm_read`], but gives up after a second. It does so at once on a node that has waited that
    /// long for a quorum already, or runs a long command. Returns whether the context's users and settings have caught up.
    fn catch_up(&self, mode: ReadMode, caller: Caller) -> impl Future<Output = bool> + Send;

    /// Runs `read` on the state, if reads that were received by `arrival` need no wait at all. Returns its result, the number
    /// of reads that it has evaluated, or else 0. For a node that serves.
    fn read_directly(
        &self,
        mode: ReadMode,
        arrival: tokio::time::Instant,
        read: impl FnOnce(&State, ReadTimes) -> usize,
    ) -> usize;

    /// Reads the node's monotonic clock.
    fn now(&self) -> tokio::time::Instant;

    /// Returns an upper bound of the leader's time, if a key may have expired by then without the log saying so yet. A
    /// read that touches such a key calls [`Backend::commit_tick`] first.
    fn due_by(&self) -> Option<Millis>;

    /// Makes the leader log its current time, and returns once that entry is applied here. If that fails, cluster time
    /// stalls on all nodes, and the applied state stands.
    fn commit_tick(&self) -> impl Future<Output = ()> + Send;

    /// Returns this node's estimate of cluster time, for display. It advances between entries. If it is unknown,
    /// callers fall back to the state's clock.
    fn time(&self) -> Millis;

    /// Cancels the blocked request of a closed connection. Does not block.
    fn abandon(&self, ticket: Ticket);

    /// Confirms that a pending delivery still belongs to its client, just before the reply is written.
    ///
    /// # Errors
    /// A node timeout has returned the element. The client must block again, until this deadline.
    fn claim(&self, ticket: Ticket) -> impl Future<Output = Result<(), Option<Millis>>> + Send;

    /// Acknowledges a pending delivery, or returns its element if it was not received. Does not block.
    fn settle(&self, ticket: Ticket, is_received: bool);

    /// Unblocks this node's clients through the log, before a shutdown. Does not block. They are disconnected,
    /// and an element that is popped for one meanwhile is normally put back.
    fn dismiss(&self);

    /// Takes no further write from any client, and waits for the submitted ones for a bounded time. Each connection closes
    /// after their replies.
    fn finish_writes(&self) -> impl Future<Output = ()> + Send;

    /// Waits for the tasks of draining connections, whose tracker is closed. After `drain_max`, they take no further request,
    /// and get a bounded time to answer their submitted writes. Returns how many were open at `drain_max`.
    fn finish_connections(
        &self,
        connections: &TaskTracker,
        drain_max: Duration,
    ) -> impl Future<Output = usize> + Send {
        async move {
            // Release blocked clients, so that they do not delay the shutdown.
            self.dismiss();
            if tokio::time::timeout(drain_max, connections.wait()).await.is_ok() {
                return 0;
            }
            let open = connections.len();
            self.finish_writes().await;
            // A client may not read its replies.
            let _ = tokio::time::timeout(LAST_REPLIES_TIMEOUT, connections.wait()).await;
            open
        }
    }

    /// Watches keys for changes that this node applies from now on.
    fn wait_for<'a>(&self, db: DbIndex, keys: impl Iterator<Item = &'a [u8]>) -> Reader;

    /// Returns whether the node is stopping, so that no client may block. Blocked readers are woken when it stops.
    fn is_stopping(&self) -> bool;

    /// Returns the default read mode of new connections.
    fn read_mode(&self) -> ReadMode;

    /// Runs a function on the state under the read lock. This delays apply, so keep it short.
    fn with_state<R>(&self, f: impl FnOnce(&State) -> R) -> R;

    /// Waits while many threads are blocked in [`Backend::with_state`], behind a long command. [`Backend::confirm_read`]
    /// ends with this wait.
    fn wait_to_read(&self) -> impl Future<Output = ()> + Send;

    /// Like [`Backend::with_state`], unless apply holds the lock for long. For callers that can do without the state.
    fn try_with_state<R>(&self, f: impl FnOnce(&State) -> R) -> Option<R>;

    /// Returns the counts that `INFO` shows. A real node does not wait for a long command.
    fn data_summary(&self) -> DataSummary;

    /// Brings the context's settings and users up to date with the applied state. A real node takes no lock.
    fn refresh_context(&self);

    /// Waits, for a bounded time, until the node has started or never will.
    fn wait_for_start(&self, wait: StartWait) -> impl Future<Output = ()> + Send;

    /// Returns the state that all sessions of the node share.
    fn context(&self) -> &ServerContext;

    /// Returns the `CLIENT LIST` lines of the other reachable nodes, filtered by type unless `kind` is empty.
    fn clients_elsewhere(&self, kind: &[u8]) -> impl Future<Output = String> + Send;

    /// Sends a client-related request to the node that has this client, or to all other nodes.
    fn query_other_nodes(
        &self,
        client: Option<u64>,
        request: Bytes,
    ) -> impl Future<Output = PeerReplies> + Send;

    /// Copies the other nodes' last reads of these keys, for their idle times. With `logs_keys` it then logs them, and with
    /// `logs_all` every node logs its last reads of all keys. It takes a bounded time.
    fn collect_reads(
        &self,
        keys: Vec<(DbIndex, Bytes)>,
        logs_keys: bool,
        logs_all: bool,
    ) -> impl Future<Output = ()> + Send;

    /// Returns whether requests are accepted now. Called for every request, so it must be as cheap as an atomic load.
    fn admission(&self) -> Admission;

    /// Whether the node can serve reads and writes now. For health checks, not for every request.
    ///
    /// # Errors
    /// The reason why it cannot.
    fn readiness(&self) -> Result<(), NotReady>;

    /// Whether the node is out, so that its clients must use another one.
    fn is_out(&self) -> bool {
        self.context().outage.stage() != Outage::None && self.readiness().is_err()
    }

    /// Takes a snapshot on this node, and returns once it is durable. An error's text is sent to the client, and has no
    /// error code.
    fn snapshot(&self) -> impl Future<Output = Result<(), String>> + Send;

    /// Like [`snapshot`](Self::snapshot), but may take longer in order to keep the latency of writes low.
    fn snapshot_in_background(&self) -> impl Future<Output = Result<(), String>> + Send;

    /// Waits until this node's acknowledged writes are fsynced on `others` other nodes, and locally if `here`, or until
    /// the deadline. Returns whether they are durable locally, and on how many other nodes: with
    /// `acknowledge = disk`, at least a majority minus this node.
    fn durable(
        &self,
        here: bool,
        others: usize,
        until: Option<tokio::time::Instant>,
    ) -> impl Future<Output = (bool, usize)> + Send;

    /// Like [`durable`](Backend::durable), for `WAIT`: a node that holds the writes only in memory may count.
    fn replicated(
        &self,
        others: usize,
        until: Option<tokio::time::Instant>,
    ) -> impl Future<Output = usize> + Send;

    /// Returns the durability of acknowledged writes, for `INFO`.
    fn durability(&self) -> Durability;

    /// Starts a graceful shutdown. Does not block.
    fn shutdown(&self);

    /// Crashes a critical task (`DEBUG PANIC`). Returns false if no task has this name.
    fn end_task(&self, task: &str) -> bool;

    /// Returns the node's identity and statistics, for `INFO`, `ROLE` and similar commands.
    fn facts(&self) -> NodeFacts;
}

/// The result of [`Backend::query_other_nodes`].
#[derive(Debug, Clone, Copy, Default)]
pub struct PeerReplies {
    /// The sum of the replies.
    pub(crate) sum: i64,
    /// Whether a node has not replied.
    pub(crate) is_partial: bool,
}

/// The cluster times of a [direct read](Backend::read_directly).
#[derive(Debug, Clone, Copy)]
pub struct ReadTimes {
    /// See [`Backend::time`].
    pub(crate) shown: Millis,
    /// See [`Backend::due_by`].
    pub(crate) due_by: Option<Millis>,
}

/// How long a request waits for a starting node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartWait {
    /// Only during the node's first seconds, so that a short restart is a pause.
    Short,
    /// For `hold-max`, because the only alternative is to close the connection.
    Long,
    /// Like `Long`, but not on a node that is older than `hold-max` and still has no leader. Health checks log in, and so
    /// do clients that try their nodes in turn.
    Login,
}

/// Whether a node accepts requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Admission {
    /// It accepts all requests.
    #[default]
    Open,
    /// It has not caught up to its own commit point since it started: `-LOADING`.
    Loading,
    /// It has had no leader since it started, for longer than a startup takes: `-LOADING`, with that cause.
    NoLeader,
    /// It was removed from its cluster and will not serve again: `-CLUSTERDOWN`.
    Removed,
    /// It rejects commands that add data: `-OOM`.
    OutOfMemory,
    /// It is draining for a graceful shutdown, and refuses new connections.
    Draining,
}

impl Admission {
    /// Returns whether the node's users and settings may be stale, so that it must accept no logins.
    pub fn is_unsettled(self) -> bool {
        self.refusal().is_some()
    }

    /// Returns whether service discovery should offer this node. A node that only rejects new data still qualifies.
    pub fn is_serving(self) -> bool {
        match self {
            Admission::Open | Admission::OutOfMemory => true,
            Admission::Loading | Admission::NoLeader | Admission::Removed | Admission::Draining => false,
        }
    }

    /// Returns the error reply of a node that serves no requests.
    pub fn refusal(self) -> Option<&'static str> {
        match self {
            Admission::Loading => Some(super::LOADING),
            Admission::NoLeader => Some(
                "LOADING This node has had no contact with a leader since it started; the command was \
                 not executed",
            ),
            Admission::Removed => Some(super::REMOVED),
            Admission::Open | Admission::OutOfMemory | Admission::Draining => None,
        }
    }
}

/// A node's view of itself and its cluster.
#[derive(Debug, Clone, Default)]
pub struct NodeFacts {
    /// `NONE` while the node is starting.
    pub cluster: ClusterId,
    /// The node's id in the cluster.
    pub node: u64,
    /// Forty hexadecimal digits, new with every start.
    pub run_id: String,
    /// The node's Raft role.
    pub role: Option<Role>,
    /// Whether `INFO`, `ROLE` and `HELLO` show followers as replicas of the leader (mode `leader`).
    pub show_roles: bool,
    /// The leader, if one is known.
    pub leader: Option<u64>,
    /// The leader, or while there is none the last one that this node knew.
    pub last_leader: Option<u64>,
    /// Whether the node has had recent contact with a leader that has a quorum.
    pub in_touch: bool,
    /// The current term.
    pub term: u64,
    /// All members, this node included, except the standby nodes of another site.
    pub members: Vec<MemberFacts>,
    /// The last entry in the log of this node.
    pub last_log: u64,
    /// The first entry that the log still has.
    pub first_log: u64,
    /// Bytes of log on disk.
    pub log_bytes: u64,
    /// The last entry known to be committed.
    pub committed: u64,
    /// The last entry that was applied.
    pub applied: u64,
    /// The last entry in the newest snapshot.
    pub snapshot: u64,
    /// When the newest snapshot was finished, in seconds since the Unix epoch; 0 without one.
    pub snapshot_unix_seconds: u64,
    /// Whether a snapshot is being written.
    pub snapshot_running: bool,
    /// Whether the last attempt at a snapshot failed.
    pub snapshot_failed: bool,
    /// Snapshots taken since the start.
    pub snapshots: u64,
    /// The port that clients connect to; 0 without one.
    pub resp_port: u16,
    /// Time since the start.
    pub uptime: Duration,
    /// The configuration file, or nothing.
    pub config_file: String,
    /// Expired keys removed since the start.
    pub expired_keys: u64,
    /// Keys evicted since the start.
    pub evicted_keys: u64,
}

/// One member of the cluster as a node sees it.
#[derive(Debug, Clone, Default)]
pub struct MemberFacts {
    /// Its id.
    pub id: u64,
    /// Where clients reach it, `host:port`.
    pub resp: String,
    /// Where its Sentinel façade listens, `host:port`; empty without one.
    pub sentinel: String,
    /// Whether it votes.
    pub voter: bool,
    /// Whether it runs and keeps up with the log, as far as this node knows.
    pub alive: bool,
    /// Whether it has announced that it accepts no clients, because it is starting or stopping. False for this node.
    pub closed: bool,
    /// The last entry that it is known to have fsynced, if this node knows.
    pub durable: Option<u64>,
}

impl NodeFacts {
    /// Returns the other members.
    pub fn others(&self) -> impl Iterator<Item = &MemberFacts> {
        self.members.iter().filter(|member| member.id != self.node)
    }

    /// The other members that count as connected replicas: a client may `WAIT` for that many.
    pub(crate) fn connected(&self) -> impl Iterator<Item = &MemberFacts> {
        self.others().filter(|member| member.alive)
    }

    /// Returns the master that this node reports to clients, or `None` if it reports itself as a master. Without a
    /// leader it stays a replica, as in a Redis failover, so that no two nodes claim to be the master.
    pub fn shown_master(&self) -> Option<&MemberFacts> {
        (self.show_roles && self.leader != Some(self.node)).then(|| self.master_of_replica())
    }

    /// Returns the master that this node reports while it shows itself as a replica.
    pub(super) fn master_of_replica(&self) -> &MemberFacts {
        let master = self.leader.or(self.last_leader).filter(|&master| master != self.node);
        self.members.iter().find(|member| Some(member.id) == master).unwrap_or(&UNKNOWN)
    }
}

/// The placeholder for an unknown master.
static UNKNOWN: MemberFacts = MemberFacts {
    id: 0,
    resp: String::new(),
    sentinel: String::new(),
    voter: false,
    alive: false,
    closed: false,
    durable: None,
};
