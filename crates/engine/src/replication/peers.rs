//! The RPCs between nodes outside Raft, over `quorate_raft`'s transport.
//!
//! ```text
//! channel  kind            request                           response (integers are little-endian)
//! Control  64 ping         u8 unused, then the               i64 wall clock, u64 applied index, u64 1 if the sender
//!                         peer address; or –                was removed; per state check u64 index, u64 digest
//! Control  65 read index   a leadership ack, or –            u64 index, i64 cluster time
//! Control  66 progress     u64 index                         u64 index applied and fsynced, once it is no lower,
//!                                                           or after a timeout
//! Control  67 time         u64 the new leader's term         i64 cluster time, u64 last term in which the node
//!                                                           published time, or 0; – if it knows no time
//! Control  68 lease        a promise not to vote             a read index, u64 index to apply first, u64 duration
//!                                                           of the lease in µs (0: none)
//! Forward   – batch        a sealed batch                    – if accepted; the byte 1: resend
//! Admin    80 discover     JSON Discover                     JSON Discovered
//! Admin    81 form         JSON Form                         JSON null, once durable
//! Admin    82 join         JSON Join                         JSON Result<Joined, Refusal>
//! Admin    83 call         JSON admin::Call                  JSON Result<Done, Refusal>
//! Admin    84 report       –                                 JSON PeerReport
//! Admin    85 history      JSON HistoryQuery                 JSON NodeHistory
//! Admin    86 clients      type, or –                        lines of CLIENT LIST
//! Admin    87 client ops   requests for remote clients       i64 each
//! Admin    88 invite       JSON Invitation                   JSON null
//! Admin    89 section      JSON: a report's name             JSON: that report (`parts::telemetry`)
//! Admin    90 log query    JSON Query (`parts::cluster_log`) u8 0 and the data, or u8 1 and a JSON Refusal
//! Admin    91 last reads   keys (`parts::clients::last_reads`) the times of their last reads
//! Admin    92 log reads    –                                 –
//! Admin    94 standing     JSON Standing (take-over)         JSON Standing
//! Admin    95 introduce    JSON Introduction                 JSON Introduction
//! Admin    96 switchover   JSON Switchover                   JSON Result<Done, Refusal>
//! ```
//!
//! Infrequent messages are JSON, so that nodes of neighbouring versions can form a cluster and be administered: unknown
//! fields are ignored, and missing ones have defaults. An undecodable response is an error, never a panic.

mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_keyspace::Millis;
use quorate_raft::transport::USER_KIND_MIN;
use quorate_raft::{CallError, Channel, LeadershipAck, Lease, NodeId, Transport};
use quorate_settings::ClusterId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) use self::report::PeerReport;
use self::report::Readiness;
use crate::apply::divergence::Check;
use crate::membership::admin::{Addresses, Call, Done, NodeReport, Refusal, RefusalKind};
use crate::membership::introductions::Introductions;
use crate::membership::lineage::{Lineage, RestoreStatus};
use crate::replication::full_disks::FullDisks;
use crate::replication::out::PeerState;
use crate::replication::read_index::ReadIndex;

pub(crate) const PING: u8 = USER_KIND_MIN;
pub(crate) const READ_INDEX: u8 = USER_KIND_MIN + 1;
pub(crate) const PROGRESS: u8 = USER_KIND_MIN + 2;
pub(crate) const TIME: u8 = USER_KIND_MIN + 3;
pub(crate) const LEASE: u8 = USER_KIND_MIN + 4;
pub(crate) const DISCOVER: u8 = USER_KIND_MIN + 16;
pub(crate) const FORM: u8 = USER_KIND_MIN + 17;
pub(crate) const JOIN: u8 = USER_KIND_MIN + 18;
pub(crate) const CALL: u8 = USER_KIND_MIN + 19;
pub(crate) const REPORT: u8 = USER_KIND_MIN + 20;
pub(crate) const HISTORY: u8 = USER_KIND_MIN + 21;
pub(crate) const CLIENTS: u8 = USER_KIND_MIN + 22;
pub(crate) const CLIENT_OPS: u8 = USER_KIND_MIN + 23;
pub(crate) const INVITE: u8 = USER_KIND_MIN + 24;
pub(crate) const SECTION: u8 = USER_KIND_MIN + 25;
pub(crate) const LOG_QUERY: u8 = USER_KIND_MIN + 26;
pub(crate) const LAST_READS: u8 = USER_KIND_MIN + 27;
pub(crate) const LOG_READS: u8 = USER_KIND_MIN + 28;
pub(crate) const ALL_READS: u8 = USER_KIND_MIN + 29;
pub(crate) const STANDING: u8 = USER_KIND_MIN + 30;
pub(crate) const INTRODUCE: u8 = USER_KIND_MIN + 31;
pub(crate) const SWITCHOVER: u8 = USER_KIND_MIN + 32;
/// The response to a forwarded batch that the leader rejects. The origin learns of an accepted one by applying it.
pub(crate) const BATCH_RESEND: &[u8] = &[1];

/// A node that has not replied to a ping for this long counts as dead in membership decisions.
pub(crate) const LIVENESS_TIMEOUT: Duration = Duration::from_secs(3);

/// A node that takes longer than this to apply what this node has applied does not count as a replica.
const LAG_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a node holds a progress request while it has not reached the index.
pub(crate) const PROGRESS_TIMEOUT: Duration = Duration::from_secs(1);

/// How long another node may take to list its clients or operate on them.
const CLIENTS_TIMEOUT: Duration = Duration::from_millis(500);

/// The reply to a ping.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pong {
    /// The node's wall clock.
    pub(crate) wall: Millis,
    /// The last entry that it applied.
    pub(crate) applied: u64,
    /// `false` if the sender of the ping was removed.
    pub(crate) sender_is_member: bool,
    /// Its latest digests.
    pub(crate) checks: Vec<Check>,
}

impl Pong {
    pub(crate) fn encode(&self) -> Bytes {
        let words = [self.wall.0 as u64, self.applied, u64::from(!self.sender_is_member)].into_iter();
        let words = words.chain(self.checks.iter().flat_map(|(index, digest)| [*index, *digest]));
        words.flat_map(u64::to_le_bytes).collect()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Pong> {
        let (words, rest) = bytes.as_chunks::<8>();
        let mut words = words.iter().map(|word| u64::from_le_bytes(*word));
        let (wall, applied) = (Millis(words.next()? as i64), words.next()?);
        let sender_is_member = words.next()? == 0;
        let mut checks = Vec::new();
        while let Some(index) = words.next() {
            checks.push((index, words.next()?));
        }
        rest.is_empty().then_some(Pong { wall, applied, sender_is_member, checks })
    }
}

/// A node's report of cluster time to a new leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClockReport {
    /// Its cluster time, which is at least any time that it has published.
    pub(crate) time: Millis,
    /// The last term in which this incarnation published time; 0 if none.
    pub(crate) led: u64,
}

impl ClockReport {
    pub(crate) fn encode(report: Option<ClockReport>) -> Bytes {
        let words = report.into_iter().flat_map(|report| [report.time.0 as u64, report.led]);
        words.flat_map(u64::to_le_bytes).collect()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<ClockReport> {
        let (time, led) = bytes.split_first_chunk::<8>()?;
        Some(ClockReport { time: Millis(i64::from_le_bytes(*time)), led: decode_u64(led)? })
    }
}

/// A query for a node's identity.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Discover {
    /// The sender's number, if it has one.
    pub(crate) number: Option<u32>,
}

/// A node's identity.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Discovered {
    /// Its number, if it has one.
    pub(crate) number: Option<u32>,
    /// Its cluster's id, once it has one.
    pub(crate) cluster: Option<ClusterId>,
    /// Whether that cluster's first membership is in the log.
    pub(crate) formed: bool,
    /// Whether it is still starting, and does not know yet whether it belongs to a formed cluster.
    pub(crate) undecided: bool,
    /// Where it listens.
    pub(crate) addresses: Addresses,
    /// Its part in a restore.
    #[serde(skip_serializing_if = "RestoreStatus::is_unused")]
    pub(crate) restore: RestoreStatus,
}

/// The new cluster's id, sent by the node with the lowest number.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Form {
    /// The cluster's id.
    pub(crate) cluster: ClusterId,
    /// The sender's part in a restore.
    #[serde(default, skip_serializing_if = "RestoreStatus::is_unused")]
    pub(crate) restore: RestoreStatus,
}

/// The request of a node without an identity to join.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Join {
    /// The number that it has, or wants.
    pub(crate) number: Option<u32>,
    /// Where it listens.
    pub(crate) addresses: Addresses,
    /// The highest feature level that its binary supports.
    pub(crate) feature_level: u32,
}

/// The identity of an admitted node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Joined {
    /// The cluster's id.
    pub(crate) cluster: ClusterId,
    /// The node's id.
    pub(crate) node: u64,
    /// The cluster's origin, if it was restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lineage: Option<Lineage>,
}

/// A member notifies a node without an identity that the cluster expects a member at that node's address.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Invitation {
    /// The id of the expected member.
    pub(crate) node: u64,
    /// The sender's peer address, to join through.
    pub(crate) through: String,
}

/// Whether another node keeps up with the log.
#[derive(Debug, Clone, Copy)]
struct Pace {
    /// The entry that it has to apply next, and when this node had applied it.
    target: (u64, Instant),
    lags: bool,
}

impl Pace {
    fn update(&mut self, theirs: u64, ours: u64, now: Instant) {
        self.lags |= now - self.target.1 > LAG_TIMEOUT;
        if theirs >= self.target.0 {
            let lags = theirs < ours && now - self.target.1 > LAG_TIMEOUT;
            *self = Pace { target: (ours, now), lags };
        }
    }
}

/// A leader's report of its last entry.
#[derive(Debug, Clone, Copy)]
struct LeaderLog {
    node: NodeId,
    term: u64,
    last: u64,
    received: Instant,
}

/// The RPC client for other nodes, and what their responses have shown.
#[derive(Clone)]
pub(crate) struct Peers {
    transport: Transport,
    last_pong: Arc<Mutex<BTreeMap<NodeId, Instant>>>,
    readiness: Arc<Mutex<BTreeMap<NodeId, Readiness>>>,
    /// Nodes whose process has ended, until they reply again (`parts::clients::departures`).
    dead: watch::Sender<BTreeSet<NodeId>>,
    paces: Arc<Mutex<BTreeMap<NodeId, Pace>>>,
    /// Each node's settings `leader-priority` and `site`.
    settings: Arc<Mutex<BTreeMap<NodeId, (u64, String)>>>,
    /// The last node that reported itself as the leader, and the end of its log.
    leader_log: Arc<Mutex<Option<LeaderLog>>>,
    /// Peer addresses, by node number, of members that have invited this node (`cluster::former_cluster`).
    pub(crate) invitations: Arc<Mutex<BTreeMap<u32, String>>>,
    /// Empty unless the membership is managed.
    pub(crate) introductions: Arc<Mutex<Introductions>>,
    /// This node's part in a restore, which formation exchanges with peers.
    pub(crate) restore: Arc<Mutex<RestoreStatus>>,
    created: Instant,
    /// The full disks that nodes report.
    pub(crate) disks: Arc<FullDisks>,
    /// This node's peer address, as advertised in pings.
    own_address: String,
}

impl Peers {
    pub(crate) fn new(transport: Transport, own_address: &str) -> Peers {
        Peers {
            transport,
            last_pong: Arc::default(),
            readiness: Arc::default(),
            dead: watch::Sender::default(),
            paces: Arc::default(),
            settings: Arc::default(),
            leader_log: Arc::default(),
            invitations: Arc::default(),
            introductions: Arc::default(),
            restore: Arc::default(),
            created: Instant::now(),
            disks: Arc::default(),
            own_address: own_address.to_owned(),
        }
    }

    pub(crate) fn transport(&self) -> &Transport {
        &self.transport
    }

    pub(crate) fn restore_status(&self) -> RestoreStatus {
        *self.restore.lock()
    }

    /// Returns whether a node has replied to a ping within `LIVENESS_TIMEOUT`.
    pub(crate) fn is_alive(&self, node: NodeId) -> bool {
        self.replied_within(node, LIVENESS_TIMEOUT)
    }

    /// For how long the peer port has been open.
    pub(crate) fn age(&self) -> Duration {
        self.created.elapsed()
    }

    /// Records that a node's process has ended.
    pub(crate) fn mark_dead(&self, node: NodeId) {
        self.dead.send_if_modified(|dead| dead.insert(node));
    }

    /// Whether a node's process has ended, as far as its connections show.
    pub(crate) fn is_dead(&self, node: NodeId) -> bool {
        self.dead.borrow().contains(&node) && !self.transport.is_connected(node)
    }

    /// Changes when a node is marked as dead.
    pub(crate) fn deaths(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.dead.subscribe()
    }

    /// Records how far a node has applied the log, and how far this node has.
    pub(crate) fn note_applied(&self, node: NodeId, theirs: u64, ours: u64) {
        let now = Instant::now();
        let mut paces = self.paces.lock();
        paces.entry(node).or_insert(Pace { target: (ours, now), lags: false }).update(theirs, ours, now);
    }

    /// Whether a node runs and keeps up with the log, so that `WAIT` can count on it.
    pub(crate) fn is_replicating(&self, node: NodeId) -> bool {
        // Before the first reply to a ping, the node's own connections have to do.
        let last_pong = self.last_pong.lock().get(&node).copied();
        let runs =
            last_pong.map_or_else(|| self.transport.is_connected(node), |at| at.elapsed() < LIVENESS_TIMEOUT);
        runs && !self.is_dead(node) && self.paces.lock().get(&node).is_none_or(|pace| !pace.lags)
    }

    /// Returns when that term's leader has last reported, and the last entry in its log.
    pub(crate) fn log_end(&self, leader: NodeId, term: u64) -> Option<(Instant, u64)> {
        let log = self.leader_log.lock().filter(|log| (log.node, log.term) == (leader, term))?;
        Some((log.received, log.last))
    }

    /// Returns whether a node last reported that it takes clients.
    pub(crate) fn is_ready(&self, node: NodeId) -> bool {
        self.readiness.lock().get(&node).is_none_or(|readiness| readiness.takes_clients)
    }

    /// Returns a node's state, if it has reported one within `LIVENESS_TIMEOUT` and still runs.
    pub(crate) fn state(&self, node: NodeId) -> PeerState {
        let last = self.readiness.lock().get(&node).copied();
        let recent = last.filter(|last| last.received.elapsed() < LIVENESS_TIMEOUT && !self.is_dead(node));
        recent.map_or(PeerState::Unavailable, |readiness| readiness.state)
    }

    /// Records a node's readiness and, if it leads, the end of its log.
    pub(crate) fn note_readiness(&self, node: NodeId, report: &PeerReport) {
        let NodeReport { leader, term, last_log, .. } = report.node;
        if leader == Some(node.0) {
            let mut known = self.leader_log.lock();
            // A deposed leader may not know it yet.
            if known.is_none_or(|known| known.term <= term) {
                *known = Some(LeaderLog { node, term, last: last_log, received: Instant::now() });
            }
        }
        self.readiness.lock().insert(node, Readiness::of(report, Instant::now()));
    }

    /// Returns whether a node has replied to a ping within `span`.
    pub(crate) fn replied_within(&self, node: NodeId, span: Duration) -> bool {
        self.last_pong.lock().get(&node).is_some_and(|at| at.elapsed() < span)
    }

    /// Returns for how long a node has not replied to a ping, as far as this incarnation knows.
    pub(crate) fn silence(&self, node: NodeId) -> Duration {
        self.last_pong.lock().get(&node).unwrap_or(&self.created).elapsed()
    }

    /// Sends this node's address, and gets the peer's wall clock, applied index and digests.
    pub(crate) async fn ping(&self, node: NodeId, within: Duration) -> Result<Pong, CallError> {
        let body = [&[0], self.own_address.as_bytes()].concat().into();
        let response = self.transport.call(node, Channel::Control, PING, body, within).await?;
        let pong = Pong::decode(&response).ok_or_else(malformed)?;
        self.last_pong.lock().insert(node, Instant::now());
        self.dead.send_if_modified(|dead| dead.remove(&node));
        Ok(pong)
    }

    pub(crate) async fn read_index(
        &self,
        leader: NodeId,
        support: Option<LeadershipAck>,
        within: Duration,
    ) -> Result<ReadIndex, CallError> {
        let body = support.map(|support| support.encode()).unwrap_or_default();
        let response = self.transport.call(leader, Channel::Control, READ_INDEX, body, within).await?;
        ReadIndex::decode(&response).ok_or_else(malformed)
    }

    /// Requests a read index and a lease from the leader.
    pub(crate) async fn lease(
        &self,
        leader: NodeId,
        promise: LeadershipAck,
        within: Duration,
    ) -> Result<(ReadIndex, Option<Lease>), CallError> {
        let response = self.transport.call(leader, Channel::Control, LEASE, promise.encode(), within).await?;
        decode_lease(&response).ok_or_else(malformed)
    }

    /// Waits, with a timeout, until a node has fsynced `index`. Returns the last index that it has applied and fsynced.
    pub(crate) async fn progress(
        &self,
        node: NodeId,
        index: u64,
        within: Duration,
    ) -> Result<u64, CallError> {
        let body = Bytes::copy_from_slice(&index.to_le_bytes());
        let response =
            self.transport.call(node, Channel::Control, PROGRESS, body, PROGRESS_TIMEOUT + within).await?;
        decode_u64(&response).ok_or_else(malformed)
    }

    /// Queries a node's cluster time, as the leader of `term`. `None` if it has none, or fails to reply.
    pub(crate) async fn time(&self, node: NodeId, term: u64, within: Duration) -> Option<ClockReport> {
        let body = Bytes::copy_from_slice(&term.to_le_bytes());
        ClockReport::decode(&self.transport.call(node, Channel::Control, TIME, body, within).await.ok()?)
    }

    /// Runs an admin call on a node.
    pub(crate) async fn call(&self, node: NodeId, call: &Call, within: Duration) -> Result<Done, Refusal> {
        let body = json(call);
        let response = self.transport.call(node, Channel::Admin, CALL, body, within).await;
        let unreachable = |error: CallError| Refusal {
            kind: if matches!(error, CallError::Timeout { .. }) {
                RefusalKind::Timeout
            } else {
                RefusalKind::Unavailable
            },
            detail: format!("node {}: {error}", node.0),
        };
        let response = response.map_err(unreachable)?;
        parse::<Result<Done, Refusal>>(&response).map_err(unreachable)?
    }

    /// Returns the `leader-priority` in a node's last report, or 0.
    pub(crate) fn leader_priority(&self, node: NodeId) -> u64 {
        self.settings.lock().get(&node).map_or(0, |(priority, _)| *priority)
    }

    /// Returns the `site` in a node's last report.
    pub(crate) fn site(&self, node: NodeId) -> Option<String> {
        self.settings.lock().get(&node).map(|(_, site)| site.clone())
    }

    /// Fetches a node's status report.
    pub(crate) async fn report(&self, node: NodeId, within: Duration) -> Option<NodeReport> {
        Some(self.peer_report(node, within).await?.node)
    }

    /// Fetches a node's whole report, and records its settings and the state of its disk.
    pub(crate) async fn peer_report(&self, node: NodeId, within: Duration) -> Option<PeerReport> {
        let response = self.transport.call(node, Channel::Admin, REPORT, Bytes::new(), within).await.ok()?;
        let report: PeerReport = parse(&response).ok()?;
        self.settings.lock().insert(node, (report.leader_priority, report.site.clone()));
        self.disks.record(node, report.disk);
        Some(report)
    }

    /// Lists a node's clients, optionally of one type.
    pub(crate) async fn clients(&self, node: NodeId, kind: Bytes) -> Option<String> {
        let response =
            self.transport.call(node, Channel::Admin, CLIENTS, kind, CLIENTS_TIMEOUT).await.ok()?;
        String::from_utf8(response.into()).ok()
    }

    /// Runs operations on a node's clients. Returns one result per request.
    pub(crate) async fn client_ops(&self, node: NodeId, requests: Bytes) -> Option<Vec<i64>> {
        let response =
            self.transport.call(node, Channel::Admin, CLIENT_OPS, requests, CLIENTS_TIMEOUT).await.ok()?;
        let (replies, rest) = response.as_chunks::<8>();
        rest.is_empty().then(|| replies.iter().map(|reply| i64::from_le_bytes(*reply)).collect())
    }

    /// Sends a JSON request to the node at `address`, whose identity may be unknown.
    pub(crate) async fn call_address<A: DeserializeOwned>(
        &self,
        address: &str,
        kind: u8,
        request: &impl Serialize,
        within: Duration,
    ) -> Result<A, CallError> {
        let response = self.transport.call_addr(address, kind, json(request), within).await?;
        parse(&response)
    }
}

/// Encodes the response to a lease request.
pub(crate) fn encode_lease(read_index: ReadIndex, lease: Option<Lease>) -> Bytes {
    let (from, lasts) = lease.map_or((0, 0), |lease| (lease.from, lease.duration.as_micros() as u64));
    [&read_index.encode()[..], &from.to_le_bytes(), &lasts.to_le_bytes()].concat().into()
}

pub(crate) fn decode_lease(bytes: &[u8]) -> Option<(ReadIndex, Option<Lease>)> {
    let (read_index, lease) = bytes.split_first_chunk::<16>()?;
    let (from, lasts) = lease.split_first_chunk::<8>()?;
    let lasts = Duration::from_micros(decode_u64(lasts)?);
    let lease = Lease { from: u64::from_le_bytes(*from), duration: lasts };
    Some((ReadIndex::decode(read_index)?, (!lasts.is_zero()).then_some(lease)))
}

/// Decodes a little-endian `u64`, such as an index or a term.
pub(crate) fn decode_u64(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_le_bytes)
}

pub(crate) fn json(value: &impl Serialize) -> Bytes {
    Bytes::from(serde_json::to_vec(value).expect("our messages have string keys and no failing serialisers"))
}

pub(crate) fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CallError> {
    serde_json::from_slice(bytes).map_err(|_| malformed())
}

fn malformed() -> CallError {
    CallError::Remote("the response is malformed".into())
}

#[cfg(test)]
mod tests;
