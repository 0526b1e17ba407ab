//! What a session needs of the node behind it.
//!
//! For: the one seam between connections and the replicated node, so that sessions run the same on a node
//! of a cluster, on [`InMemoryBackend`](super::InMemoryBackend) and on a test's fake.
//! Leaves to others: how a group is replicated, how a barrier is agreed, where figures come from (the node).
//!
//! Invariants that an implementation keeps:
//! - `write` answers after all writes of the group are durable on a majority and applied here; one buffer
//!   holds the replies of all slots in order, nothing for those that are silent, and the bytes of those
//!   that were ready as they are.
//! - After `barrier` returned `now`, `with_state` sees everything that was acknowledged before the call,
//!   on any node.
//! - Every future may be dropped at any point: writes that were handed over may still take effect then.

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use quorate_commands::{State, Ticket};
use quorate_keyspace::{DbIndex, Millis};
pub use quorate_settings::ReadMode;

use super::context::ServerContext;
use crate::clients::blocked::Reader;
use crate::membership::admin::Role;
use crate::replication::health::NotReady;
use crate::requests::group::{Failure, RequestGroup};

/// A node as its sessions see it.
pub trait Backend: Send + Sync + 'static {
    /// Replicates and applies a group that holds at least one write, and gives all its replies.
    fn write(&self, group: RequestGroup) -> impl Future<Output = Result<Bytes, Failure>> + Send;

    /// Waits until reads on this node are as strong as `mode` says; gives the least time to read at.
    ///
    /// What exists is decided by that or by the state's clock, whichever is later. It is the clock, but in a cluster with
    /// nodes of version 0.1.0.
    ///
    /// A failure is [`Failure::Refused`]: a read has no effect that could be unknown.
    fn barrier(&self, mode: ReadMode) -> impl Future<Output = Result<Millis, Failure>> + Send;

    /// What time it may be for the leader, if something may be due by then that the log has not ended yet. For reads behind
    /// a barrier; one that meets such a key has the log [stamped](Backend::stamp) first.
    fn due_by(&self) -> Option<Millis> {
        None
    }

    /// Has the leader write into the log what time it is; returns when that is applied here. Where it cannot be had, time
    /// stands still for all, and what has been applied holds.
    fn stamp(&self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// What this node takes for the time, to tell it: it goes on while the state's clock stands still. One that does not
    /// know tells the state's clock.
    fn time(&self) -> Millis {
        Millis(i64::MIN)
    }

    /// Ends the wait of a connection that is gone; returns at once.
    fn abandon(&self, ticket: Ticket);

    /// A client is about to be told what it was given.
    ///
    /// # Errors
    /// It was taken back, as this node was not heard of: the client waits anew until this deadline.
    fn claim(&self, _ticket: Ticket) -> impl Future<Output = Result<(), Option<Millis>>> + Send {
        std::future::ready(Ok(()))
    }

    /// What a client was given has been written to it, or never will be; returns at once.
    fn settle(&self, _ticket: Ticket, _is_received: bool) {}

    /// The node is about to stop: ends the waits of its connections in the log; returns at once. Who was given
    /// something before that is answered with it, the others are told to close.
    fn dismiss(&self);

    /// Watches keys for changes that this node applies from now on.
    fn wait_for<'a>(&self, db: DbIndex, keys: impl Iterator<Item = &'a [u8]>) -> Reader;

    /// Whether the node stops, so that nobody may wait any longer. Readers are woken when it does.
    fn is_stopping(&self) -> bool;

    /// How strong reads of new connections are, unless they ask for another mode.
    fn read_mode(&self) -> ReadMode {
        ReadMode::default()
    }

    /// Looks at the state under the read lock, which holds up apply: keep it short.
    fn with_state<R>(&self, f: impl FnOnce(&State) -> R) -> R;

    /// What all sessions of the node share.
    fn front(&self) -> &ServerContext;

    /// The clients of the other nodes that can be reached, of one type if one is named, as lines of `CLIENT LIST`.
    fn clients_elsewhere(&self, _kind: &[u8]) -> impl Future<Output = String> + Send {
        std::future::ready(String::new())
    }

    /// Has other nodes do something with their clients: the one that the client of this id is connected to, or all.
    /// Gives the sum of their answers; one that does not answer counts as 0.
    fn ask_elsewhere(&self, _client: Option<u64>, _question: Bytes) -> impl Future<Output = i64> + Send {
        std::future::ready(0)
    }

    /// Whether requests are taken now. Asked for every request, so it must be as cheap as an atomic load.
    fn admission(&self) -> Admission;

    /// Whether the node can serve reads and writes now. For health checks, not for every request.
    ///
    /// # Errors
    /// The reason why it cannot.
    fn readiness(&self) -> Result<(), NotReady> {
        Ok(())
    }

    /// Takes a snapshot of the state on this node; returns when it is durable.
    ///
    /// An error's text goes to the client, without a code.
    fn snapshot(&self) -> impl Future<Output = Result<(), String>> + Send;

    /// Waits until what this node has acknowledged so far is on the disks of so many others, and on its own if `here`,
    /// or until then; gives whether it is on its own, and on how many others it is known to be. Those are never less
    /// than a majority without this node, once a write has been acknowledged.
    fn durable(
        &self,
        here: bool,
        others: usize,
        until: Option<tokio::time::Instant>,
    ) -> impl Future<Output = (bool, usize)> + Send;

    /// Stops this node in an orderly way; returns at once.
    fn shutdown(&self);

    /// Ends a task that the node cannot live without, as a fault of its own would; false if there is none of this name.
    fn end_task(&self, _task: &str) -> bool {
        false
    }

    /// The node's identity and figures, for `INFO`, `ROLE` and the like.
    fn facts(&self) -> NodeFacts;
}

/// Whether a node takes requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Admission {
    /// It does.
    #[default]
    Open,
    /// It has not caught up to its own commit point since it started: `-LOADING`.
    Loading,
    /// It has not heard from a leader since it started, and for too long to call that a start: `-CLUSTERDOWN`.
    Unled,
    /// It was removed from its cluster and will not serve again: `-CLUSTERDOWN`.
    Removed,
    /// It takes no command that adds data: `-OOM`.
    OutOfMemory,
    /// The nodes' hosts have hardly any memory left: as above, and in the end no scripts either.
    Cramped {
        /// Whether scripts still run.
        runs_scripts: bool,
    },
    /// It is being drained for a planned stop: no new connections.
    Draining,
}

impl Admission {
    /// Whether the node may know users and settings as they were once, so that nobody logs in by them.
    pub fn is_unsettled(self) -> bool {
        self.refusal().is_some()
    }

    /// Whether a client that looks for its Redis is to find this node: one that only refuses more data serves it.
    pub fn is_serving(self) -> bool {
        match self {
            Admission::Open | Admission::OutOfMemory | Admission::Cramped { .. } => true,
            Admission::Loading | Admission::Unled | Admission::Removed | Admission::Draining => false,
        }
    }

    /// What clients of such a node are told.
    pub fn refusal(self) -> Option<&'static str> {
        match self {
            Admission::Loading => Some(super::LOADING),
            Admission::Unled => Some(
                "CLUSTERDOWN This node has had no contact with a leader since it started; the command was \
                 not executed",
            ),
            Admission::Removed => Some(super::REMOVED),
            Admission::Open | Admission::OutOfMemory | Admission::Cramped { .. } | Admission::Draining => {
                None
            }
        }
    }
}

/// What a node tells of itself and of its cluster.
#[derive(Debug, Clone, Default)]
pub struct NodeFacts {
    /// The cluster's id in hexadecimal.
    pub cluster: String,
    /// The node's id in the cluster.
    pub node: u64,
    /// Forty hexadecimal digits, new with every start.
    pub run_id: String,
    /// The node's part in consensus.
    pub role: Option<Role>,
    /// Whether `INFO`, `ROLE` and `HELLO` show followers as replicas of the leader (mode `leader`).
    pub show_roles: bool,
    /// The leader, if one is known.
    pub leader: Option<u64>,
    /// The leader, or while there is none the last one that this node knew.
    pub last_leader: Option<u64>,
    /// Whether a leader with a quorum was heard of lately.
    pub in_touch: bool,
    /// The current term.
    pub term: u64,
    /// All members, this node included.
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
    /// Bytes that the allocator has handed out, where it can tell.
    pub allocated_bytes: Option<u64>,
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
    /// Whether it has said that it takes no clients: it starts, or is about to stop. Never so of this node itself.
    pub closed: bool,
    /// The last entry that it is known to have on disk; `None` where this node cannot tell.
    pub durable: Option<u64>,
}

impl NodeFacts {
    /// The members but for this node.
    pub fn others(&self) -> impl Iterator<Item = &MemberFacts> {
        self.members.iter().filter(|member| member.id != self.node)
    }

    /// The other members that count as connected replicas: a client may `WAIT` for that many.
    pub(crate) fn connected(&self) -> impl Iterator<Item = &MemberFacts> {
        self.others().filter(|member| member.alive)
    }

    /// Whose replica clients are to see in this node; `None` if it is a master. Without a leader it stays a replica, as
    /// in a failover of Redis: of several nodes that are asked, not two may be the master.
    pub fn shown_master(&self) -> Option<&MemberFacts> {
        if !self.show_roles || self.leader == Some(self.node) {
            return None;
        }
        let master = self.leader.or(self.last_leader).filter(|&master| master != self.node);
        let master = self.members.iter().find(|member| Some(member.id) == master);
        Some(master.unwrap_or(&UNKNOWN))
    }
}

/// The master of a replica that knows of none.
static UNKNOWN: MemberFacts = MemberFacts {
    id: 0,
    resp: String::new(),
    sentinel: String::new(),
    voter: false,
    alive: false,
    closed: false,
    durable: None,
};
