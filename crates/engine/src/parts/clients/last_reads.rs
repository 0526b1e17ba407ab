//! The exchange of the nodes' last reads, for [idle times](quorate_commands::idle_time).
//!
//! ```text
//! call        request, one RESP array   response, i64 (LE) each
//! last reads  database and key, …       the last entry whose reads the node has forgotten, and how many milliseconds ago
//!                                       (-1: never); then the cluster time of each key's last read, or 0
//! all reads   the same                  the same, merged from all members that the node reaches
//! log reads   –                         –, once the node has logged the last reads of all keys
//! ```
//!
//! Invariant: what a node has forgotten, or cannot report, shortens idle times. A clean-up job then deletes too little.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::join_all;
use quorate_commands::State;
use quorate_keyspace::{DbIndex, Millis, Version};
use quorate_machine::log::batch::POSITION_BITS;
use quorate_raft::{Channel, NodeId};
use quorate_resp::{Decoder, Limits, encode_request, parse_i64};
use tokio::time::{Instant, timeout, timeout_at};

use super::{Clients, access_reports};
use crate::replication::peers::{ALL_READS, LAST_READS, LOG_READS};

const QUERY_TIMEOUT: Duration = Duration::from_millis(500);
const LOG_TIMEOUT: Duration = Duration::from_secs(10);
/// Logged reads count as current for this long, or for [`LOG_PAUSE_FACTOR`] times as long as logging them took.
const LOG_INTERVAL_MIN: Duration = Duration::from_secs(1);
const LOG_PAUSE_FACTOR: u32 = 9;

/// One node's last reads of the queried keys.
#[derive(Debug, Default, PartialEq, Eq)]
struct LastReads {
    /// How long ago it has forgotten its reads, and the last entry that it had applied by then.
    forgotten: Option<(Duration, u64)>,
    times: Vec<Millis>,
}

impl LastReads {
    fn merge(mut self, other: LastReads) -> LastReads {
        self.times.resize(self.times.len().max(other.times.len()), Millis(0));
        self.times.iter_mut().zip(other.times).for_each(|(own, time)| *own = time.max(*own));
        LastReads { forgotten: combined(self.forgotten.into_iter().chain(other.forgotten)), ..self }
    }

    fn encode(&self) -> Bytes {
        let (age, index) = self.forgotten.map_or((-1, 0), |(age, index)| (age.as_millis() as i64, index));
        let words = [index.cast_signed(), age].into_iter().chain(self.times.iter().map(|time| time.0));
        words.flat_map(i64::to_le_bytes).collect()
    }

    fn decode(bytes: &[u8]) -> Option<LastReads> {
        let mut words = bytes.as_chunks().0.iter().map(|word| i64::from_le_bytes(*word));
        let (index, age) = (words.next()?.cast_unsigned(), u64::try_from(words.next()?).ok());
        let forgotten = age.map(|age| (Duration::from_millis(age), index));
        Some(LastReads { forgotten, times: words.map(Millis).collect() })
    }
}

/// Returns one loss of reads that covers all of these: the latest time, and the highest entry.
fn combined(losses: impl Iterator<Item = (Duration, u64)>) -> Option<(Duration, u64)> {
    losses.reduce(|all, (age, index)| (all.0.min(age), all.1.max(index)))
}

impl Clients {
    /// Copies the last reads of these keys, and waits up to `wait_max` to log them, or those of all keys.
    ///
    /// Tasks do the work, because it holds a lock and connections, and an application may stop polling its call.
    pub(crate) async fn collect_reads(
        self: &Arc<Self>,
        keys: Vec<(DbIndex, Bytes)>,
        logs_keys: bool,
        logs_all: bool,
        wait_max: Duration,
    ) {
        let (this, deadline) = (self.clone(), Instant::now() + wait_max);
        let collect = async move {
            if logs_all {
                let logger = this.clone();
                let logged = this.tasks.spawn_detached(async move { logger.log_reads_of_all_nodes().await });
                let _ = timeout_at(deadline, logged).await;
            }
            this.copy_last_reads(&keys).await;
            if let Some(batcher) = this.batcher.get().filter(|_| logs_keys) {
                let forgotten = *this.context.key_accesses.forgotten.lock();
                let logged =
                    access_reports::report_reads_of(&keys, forgotten, this.time(), &this.shared, batcher);
                let _ = timeout_at(deadline, logged).await;
            }
        };
        // It fails only if the runtime shuts down.
        let _ = self.tasks.spawn_detached(collect).await;
    }

    /// Treats the reads of a member that has left as forgotten.
    pub(super) fn note_members(&self, members: BTreeSet<NodeId>) {
        let mut known = self.known_members.lock();
        if !known.is_subset(&members) {
            self.shared.forget_reads(0);
        }
        *known = members;
    }

    /// Marks these keys with the other nodes' last reads, and records what the nodes have forgotten.
    async fn copy_last_reads(&self, keys: &[(DbIndex, Bytes)]) {
        let mut body = BytesMut::new();
        let numbers: Vec<String> = keys.iter().map(|(db, _)| db.as_u8().to_string()).collect();
        let pairs = numbers.iter().zip(keys).flat_map(|(db, (_, key))| [db.as_bytes(), key]);
        encode_request(pairs.collect::<Vec<&[u8]>>(), &mut body);
        let report = self.reads_of_others(body.freeze(), true).await;
        let newest = combined(report.forgotten.into_iter().chain(self.shared.forgotten_reads()));
        let now = self.time();
        *self.context.key_accesses.forgotten.lock() = newest.map(|(age, index)| {
            let version = index.saturating_add(1).saturating_mul(1 << POSITION_BITS) - 1;
            (Version(version), Millis(now.0.saturating_sub(age.as_millis() as i64)))
        });
        let mark = |state: &State| {
            for ((db, key), time) in keys.iter().zip(&report.times).filter(|(_, time)| time.0 > 0) {
                if let Some(entry) = state.keyspace.db(*db).stored(key) {
                    entry.mark_earlier_read(*time);
                }
            }
        };
        if timeout(QUERY_TIMEOUT, self.shared.read_async(|replicated| mark(&replicated.state))).await.is_err()
        {
            *self.context.key_accesses.forgotten.lock() = Some((Version(u64::MAX), now));
        }
    }

    fn time(&self) -> Millis {
        let estimate = self.replication.get().and_then(|replication| replication.cluster_time());
        estimate.unwrap_or_default().max(self.shared.clock())
    }

    /// Returns the merged reports of the other members.
    ///
    /// A member that the leader cannot reach serves no reads, so its silence bounds them. But it may serve while a follower
    /// cannot reach it, and the follower then asks the leader, if it `may_relay`.
    async fn reads_of_others(&self, body: Bytes, may_relay: bool) -> LastReads {
        let unknown = |age: Duration| LastReads { forgotten: Some((age, u64::MAX)), times: Vec::new() };
        let Some(replication) = self.replication.get() else { return unknown(Duration::ZERO) };
        let (me, leader) = (replication.identity().node, replication.raft().leadership().borrow().leader);
        let members: BTreeSet<NodeId> = replication.raft().members().nodes.into_keys().collect();
        self.note_members(members.clone());
        let others = Vec::from_iter(members.into_iter().filter(|node| *node != me));
        let reports = join_all(others.iter().map(|node| self.query(*node, LAST_READS, body.clone()))).await;
        if leader != Some(me) && reports.contains(&None) {
            let relayed = match leader.filter(|_| may_relay) {
                Some(leader) => self.query(leader, ALL_READS, body).await,
                None => None,
            };
            return relayed.unwrap_or_else(|| unknown(Duration::ZERO));
        }
        let reports = others.iter().zip(reports);
        let reports =
            reports.map(|(node, report)| report.unwrap_or_else(|| unknown(self.peers.silence(*node))));
        reports.fold(LastReads::default(), LastReads::merge)
    }

    async fn query(&self, node: NodeId, kind: u8, body: Bytes) -> Option<LastReads> {
        if !self.peers.is_alive(node) {
            return None;
        }
        let limit = if kind == ALL_READS { 2 * QUERY_TIMEOUT } else { QUERY_TIMEOUT };
        LastReads::decode(&self.peers.transport().call(node, Channel::Admin, kind, body, limit).await.ok()?)
    }

    /// Replies to another node's query, unless it is malformed. With `of_all`, it queries the other members too.
    pub(crate) async fn report_last_reads(&self, body: &Bytes, of_all: bool) -> Option<Bytes> {
        let others =
            if of_all { self.reads_of_others(body.clone(), false).await } else { LastReads::default() };
        // Without keys, the request is an empty array, which the decoder skips.
        let request = Decoder::new(Limits::default()).decode(&mut BytesMut::from(&body[..])).ok()?;
        let args: Vec<&[u8]> = request.iter().flat_map(|request| request.args()).collect();
        let keys = args.as_chunks().0.iter().map(|[db, key]| Some((DbIndex::new(parse_i64(db)?)?, *key)));
        let keys: Vec<(DbIndex, &[u8])> = keys.collect::<Option<_>>()?;
        let now = self.time();
        let last_read =
            |state: &State, (db, key): &(DbIndex, &[u8])| state.keyspace.db(*db).stored(key)?.last_read(now);
        let times = self.shared.read_async(|replicated| {
            keys.iter().map(|key| last_read(&replicated.state, key).unwrap_or_default()).collect()
        });
        let times = times.await;
        // Until its log is open, a node knows only that it has just started.
        let is_starting = self.replication.get().is_none();
        let forgotten =
            if is_starting { Some((self.peers.age(), u64::MAX)) } else { self.shared.forgotten_reads() };
        Some(others.merge(LastReads { forgotten, times }).encode())
    }

    /// Makes all reachable nodes log their last reads, unless they have just done so.
    async fn log_reads_of_all_nodes(&self) {
        let mut current_until = self.reads_current_until.lock().await;
        let began = Instant::now();
        if current_until.is_some_and(|until| began < until) {
            return;
        }
        let call =
            |node| self.peers.transport().call(node, Channel::Admin, LOG_READS, Bytes::new(), LOG_TIMEOUT);
        let others = join_all(self.reachable_peers().into_iter().map(call));
        // The script runs in any case, with the reads that are logged by then.
        let _ = tokio::join!(timeout(LOG_TIMEOUT, self.log_reads()), others);
        *current_until = Some(Instant::now() + LOG_INTERVAL_MIN.max(began.elapsed() * LOG_PAUSE_FACTOR));
    }

    /// Logs this node's last reads, where they are later than the logged accesses.
    pub(crate) async fn log_reads(&self) {
        if let Some(batcher) = self.batcher.get() {
            access_reports::report_all_earlier_reads(self.time(), &self.shared, batcher).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recent_loss_of_few_entries_does_not_hide_an_earlier_loss_of_many() {
        let [earlier, recent] = [120, 60].map(Duration::from_secs);
        assert_eq!(combined([(earlier, 900), (recent, 10)].into_iter()), Some((recent, 900)));
    }

    #[test]
    fn a_report_round_trips() {
        for forgotten in [None, Some((Duration::from_millis(1500), 7)), Some((Duration::ZERO, u64::MAX))] {
            let report = LastReads { forgotten, times: vec![Millis(0), Millis(9)] };
            let bytes = report.encode();
            assert_eq!(LastReads::decode(&bytes), Some(report));
            assert_eq!(LastReads::decode(&bytes[..15]), None);
        }
    }
}
