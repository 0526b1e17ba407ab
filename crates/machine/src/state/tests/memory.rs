//! The memory ceiling at apply: eviction, expiry, memory pressure and voters that are down.

use quorate_commands::{MemoryReport, State};
use quorate_raft_types::Members;
use quorate_resp::Request;

use super::*;
use crate::state::internal;

const MIB: usize = 1 << 20;
/// The ceiling of a voter with this limit is a quarter of it.
const LIMIT_MIB: u64 = 64;
const CEILING: usize = 16 * MIB;

/// Three voters. Every request comes from a node's next batch.
struct Voters {
    machine: Machine,
    sequences: [u64; 3],
    time: i64,
}

/// Collects the replies.
struct Replies(Vec<String>);

impl Frontend for Replies {
    fn emit(&mut self, effect: Effect<'_>) {
        if let Effect::Executed { reply, .. } = effect {
            self.0.push(String::from_utf8_lossy(reply).trim_end().to_owned());
        }
    }

    fn audience(&self) -> Audience {
        Audience::default()
    }

    fn waiter_protocol(&self, _: Ticket) -> Option<Protocol> {
        None
    }

    fn drive(&mut self, batch: &mut crate::state::execution::Batch<'_>) -> Result<(), batch::DecodeError> {
        (0..batch.remaining()).try_for_each(|_| {
            batch.run_next(self, &mut quorate_resp::Reply::new(Protocol::Resp2), |_, _, _, _| {})
        })
    }
}

impl Voters {
    fn new(level: u32, limits_mib: [u64; 3]) -> Voters {
        let mut voters = Voters { machine: Machine::new(Audience::default()), sequences: [0; 3], time: 1 };
        voters.machine.replicated.level = level;
        let nodes = (1..=3).map(|node| (NodeId(node), Default::default())).collect();
        let members = Members { voters: vec![(1..=3).map(NodeId).collect()], nodes, ..Members::default() };
        voters.machine.replicated.set_members(&members);
        (1..).zip(limits_mib).for_each(|(node, limit)| voters.report(node, limit, None));
        voters
    }

    fn state(&self) -> &State {
        &self.machine.replicated.state
    }

    fn keys(&self) -> usize {
        self.state().keyspace.db(DbIndex::ZERO).len()
    }

    fn origin(&mut self, node: u64) -> (Origin, u64) {
        self.sequences[node as usize - 1] += 1;
        (Origin { node: NodeId(node), incarnation: 1 }, self.sequences[node as usize - 1])
    }

    fn internal(&mut self, node: u64, request: &Request) {
        let (mut builder, (origin, sequence)) = (BatchBuilder::with_capacity(0), self.origin(node));
        builder.push_internal(request.args());
        self.machine.apply(self.time, builder.seal(origin, sequence));
    }

    fn report(&mut self, node: u64, limit_mib: u64, data_bytes_max: Option<u64>) {
        let report = MemoryReport { limit_bytes: limit_mib << 20, data_bytes_max };
        self.internal(node, &internal::memory_limit(Some(report)));
    }

    /// Runs the requests in one entry, and returns the first error or else the last reply.
    fn run(&mut self, requests: impl IntoIterator<Item = impl ToString>) -> String {
        let requests: Vec<String> = requests.into_iter().map(|request| request.to_string()).collect();
        let (origin, sequence) = self.origin(1);
        let mut data = batch(origin, sequence, &requests.iter().map(String::as_str).collect::<Vec<_>>());
        self.machine.index += 1;
        let (index, mut replies) = (self.machine.index, Replies(Vec::new()));
        batch::set_timestamp(&mut data, Timestamp { time: Millis(self.time), seed: index }).unwrap();
        self.machine.replicated.apply(index, EntryData::decode(&data).unwrap(), &mut replies).unwrap();
        replies.0.iter().find(|reply| reply.starts_with('-')).or(replies.0.last()).unwrap().clone()
    }

    /// Stores values of 100 kB.
    fn store(&mut self, keys: std::ops::Range<usize>, options: &str) -> String {
        let value = "x".repeat(100_000);
        self.run(keys.map(|key| format!("SET key:{key} {value}{options}")))
    }

    fn tick(&mut self) {
        self.machine.apply_timestamped(&batch::tick(Timestamp { time: Millis(self.time), seed: 0 }));
    }
}

#[test]
fn a_cache_evicts_at_whichever_limit_comes_first() {
    for (maxmemory, limit) in [(0, CEILING), (60 * MIB, CEILING), (8 * MIB, 8 * MIB)] {
        let mut voters = Voters::new(LEVEL, [LIMIT_MIB; 3]);
        voters.run([format!("CONFIG SET maxmemory {maxmemory} maxmemory-policy allkeys-lru")]);
        assert_eq!(voters.store(0..400, ""), "+OK");
        assert_eq!(voters.run([format!("SETRANGE large {} x", 3 * MIB - 1)]), format!(":{}", 3 * MIB));
        assert_eq!(voters.run(["EVAL redis.call('SET','a',1)return(1) 0"]), ":1");
        assert!((limit - 4 * MIB..=limit).contains(&voters.state().used_bytes()), "maxmemory {maxmemory}");
    }
}

#[test]
fn the_ceiling_rejects_without_candidates_and_below_its_feature_level() {
    for (level, policy) in [(LEVEL, "noeviction"), (LEVEL, "volatile-lru"), (5, "allkeys-lru")] {
        let mut voters = Voters::new(level, [LIMIT_MIB; 3]);
        voters.run([format!("CONFIG SET maxmemory 60mb maxmemory-policy {policy}")]);
        assert!(voters.store(0..400, "").contains("memory ceiling"), "{policy}");
        assert!(voters.state().keyspace.db(DbIndex::ZERO).stored(b"key:0").is_some());
    }
}

#[test]
fn a_cache_accepts_writes_while_it_evicts_down_to_a_lowered_ceiling() {
    let mut voters = Voters::new(LEVEL, [LIMIT_MIB; 3]);
    voters.run(["CONFIG SET maxmemory-policy allkeys-random"]);
    voters.run((0..60_000).map(|key| format!("SET {key} v")));
    (1..=2).for_each(|node| voters.report(node, LIMIT_MIB, Some(2 << 20)));
    assert_eq!(voters.store(0..2, ""), "+OK");
    assert!(voters.state().used_bytes() > 4 * MIB, "one entry evicts only some keys");
    (0..15).for_each(|_| voters.tick());
    assert!((MIB..2 * MIB).contains(&voters.state().used_bytes()));
}

#[test]
fn an_error_names_a_stopped_voter_or_memory_pressure_until_it_ends() {
    let mut voters = Voters::new(LEVEL, [800, 800, LIMIT_MIB]);
    assert_eq!(voters.store(0..200, ""), "+OK");
    voters.internal(1, &internal::voter_down(NodeId(2)));
    assert!(voters.run(["SET a b"]).contains("start the stopped voter"));
    voters.report(2, 800, Some(1 << 20));
    voters.report(1, 800, Some(1 << 20));
    assert!(voters.run(["SET a b"]).contains("nearly out of memory"));
    (1..=2).for_each(|node| voters.report(node, 800, None));
    assert_eq!(voters.run(["SET a b"]), "+OK");
}

#[test]
fn expired_keys_go_before_a_write_is_rejected_or_a_live_key_is_evicted() {
    for settings in ["maxmemory 0", "maxmemory 16mb", "maxmemory 16mb maxmemory-policy allkeys-random"] {
        let mut voters = Voters::new(LEVEL, [LIMIT_MIB; 3]);
        voters.run([format!("CONFIG SET {settings}")]);
        assert_eq!(voters.run((0..100_000).map(|key| format!("SET {key} v PX 10"))), "+OK");
        voters.time += 10;
        assert_eq!(voters.store(0..100, ""), "+OK", "{settings}");
        let db = voters.state().keyspace.db(DbIndex::ZERO);
        assert_eq!(db.len() - db.expiring_len(), 100, "{settings}");
    }
}

#[test]
fn a_tick_removes_more_expired_keys_than_a_batch() {
    for (level, removed) in [(5, 512), (LEVEL, 4096)] {
        let mut voters = Voters::new(level, [LIMIT_MIB; 3]);
        voters.run((0..5000).map(|key| format!("SET {key} v PX 10")));
        voters.time += 10;
        voters.tick();
        assert_eq!(voters.keys(), 5000 - removed);
    }
}

#[test]
fn only_the_growth_of_a_string_counts() {
    for (level, is_accepted) in [(5, false), (LEVEL, true)] {
        let mut voters = Voters::new(level, [LIMIT_MIB; 3]);
        assert_eq!(voters.run([format!("SETBIT bits {} 1", 11 * 8 * MIB)]), ":0");
        for request in ["SETBIT bits 5 1", "SETRANGE bits 9 x", "APPEND bits x", "BITFIELD bits SET u8 0 1"] {
            assert_eq!(!voters.run([request]).starts_with("-OOM"), is_accepted, "{request}");
        }
        assert!(voters.run([format!("SETBIT bits {} 1", 20 * 8 * MIB)]).starts_with("-OOM"));
    }
}
