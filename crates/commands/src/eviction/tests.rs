//! Tests of the eviction policies.

use quorate_keyspace::{DbIndex, Millis, Rng, Seed, Version};
use quorate_resp::{Protocol, Reply};

use super::Evicted;
use crate::{
    Args, EventClass, EventClasses, Events, PubsubEvent, Route, State, WriteContext, resolve, write,
};

const START: i64 = 1_700_000_000_000;

struct Node {
    state: State,
    seconds: i64,
    index: u64,
    events: Events,
    feature_level: u32,
}

impl Node {
    fn new(settings: &str) -> Node {
        let mut state = State::new(Seed([5; 16]));
        let words: Vec<&[u8]> = settings.split_whitespace().map(str::as_bytes).collect();
        let pairs: Vec<(&[u8], &[u8])> = words.chunks(2).map(|pair| (pair[0], pair[1])).collect();
        state.settings.set(&pairs).expect("the test's settings are good");
        let wanted = EventClasses::parse(b"KEe").expect("a good string");
        Node { state, seconds: 0, index: 0, events: Events::new(wanted), feature_level: u32::MAX }
    }

    /// Runs requests as one entry, a second after the one before.
    fn entry(&mut self, requests: &[String]) -> Evicted {
        self.seconds += 1;
        self.index += 1;
        self.state.begin(Millis(START + self.seconds * 1000), self.feature_level);
        let before = self.state.used_bytes();
        let mut rng = Rng::from_u64(self.index);
        for (i, request) in requests.iter().enumerate() {
            let words: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
            let command = resolve(Args::new(&words)).expect("a good request");
            let version = Version(self.index << 20 | i as u64);
            let context = WriteContext::new(self.state.clock, version, &mut rng, &mut self.events);
            let mut reply = Reply::new(Protocol::Resp2);
            assert!(matches!(command.route, Route::Write(_)), "{request}");
            write(&mut self.state, context, command, Args::new(&words), &mut reply);
            assert!(!reply.as_bytes().starts_with(b"-"), "{request}");
        }
        let version = Version(self.index << 20 | 0xfffff);
        self.state.evict(before, &mut Rng::from_u64(self.index), version, &mut self.events)
    }

    fn run(&mut self, request: &str) -> Evicted {
        self.entry(&[request.to_owned()])
    }

    fn limit_data(&mut self, bytes: usize) {
        let limit = (State::BASE_BYTES + bytes).to_string();
        self.state.settings.set(&[(b"maxmemory", limit.as_bytes())]).expect("a good setting");
    }

    fn has(&self, key: &str) -> bool {
        self.state.keyspace.db(DbIndex::ZERO).contains(key.as_bytes(), self.state.clock)
    }

    fn bytes(&self) -> usize {
        self.state.keyspace.memory_bytes()
    }
}

fn node(policy: &str) -> Node {
    Node::new(&format!(
        "maxmemory {} maxmemory-policy {policy} maxmemory-samples 10",
        State::BASE_BYTES + 20_000
    ))
}

#[test]
fn the_limit_holds_after_every_entry() {
    for policy in [
        "allkeys-lru",
        "allkeys-lfu",
        "allkeys-random",
        "volatile-lru",
        "volatile-lfu",
        "volatile-random",
        "volatile-ttl",
    ] {
        let mut node = node(policy);
        let mut gone = 0;
        for n in 0..1000 {
            let evicted = node.run(&format!("SETEX key:{n} {} {}", 10_000 + n, "x".repeat(n % 300)));
            assert!(!evicted.is_full && !evicted.has_more, "{policy}");
            assert!(node.bytes() <= 20_000, "{policy}: {} B after {n}", node.bytes());
            gone += evicted.keys;
        }
        assert_eq!(gone as usize + node.state.keyspace.db(DbIndex::ZERO).len(), 1000, "{policy}");
        let events = node.events.take();
        assert_eq!(events.len() as u64, gone, "{policy}");
        let is_evicted = |notice: &PubsubEvent| matches!(notice, PubsubEvent::Event(event) if (event.class, event.name) == (EventClass::Evicted, "evicted"));
        assert!(events.iter().all(is_evicted));
    }
}

#[test]
fn volatile_policies_never_evict_persistent_keys() {
    for policy in ["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"] {
        let mut node = node(policy);
        for n in 0..50 {
            node.run(&format!("SET stays:{n} x"));
        }
        for n in 0..500 {
            assert!(!node.run(&format!("SETEX goes:{n} 10000 x")).is_full, "{policy}");
        }
        assert!((0..50).all(|n| node.has(&format!("stays:{n}"))), "{policy}");
        let mut full = false;
        for n in 50..500 {
            full |= node.run(&format!("SET stays:{n} x")).is_full;
        }
        assert!(full, "{policy}: nothing is left to give up");
        assert!((0..500).all(|n| node.has(&format!("stays:{n}"))), "{policy}");
    }
}

#[test]
fn nothing_is_evicted_without_a_policy_or_a_limit() {
    let mut node = node("noeviction");
    let requests: Vec<String> = (0..500).map(|n| format!("SET key:{n} x")).collect();
    assert_eq!(node.entry(&requests), Evicted { is_full: true, ..Evicted::default() });
    node.state.settings.set(&[(b"maxmemory", b"0")]).expect("a good setting");
    assert_eq!(node.run("SET a 1"), Evicted::default());
    assert_eq!(node.state.keyspace.db(DbIndex::ZERO).len(), 501);
}

#[test]
fn hot_keys_survive() {
    for policy in ["allkeys-lru", "allkeys-lfu"] {
        let mut node = node(policy);
        let hot: Vec<String> = (0..20).map(|n| format!("hot:{n}")).collect();
        node.entry(&hot.iter().map(|key| format!("SET {key} x")).collect::<Vec<_>>());
        // Write many times the capacity while the hot keys are being read.
        for n in 0..2000 {
            let mut requests = vec![format!("SET cold:{n} x")];
            if n % 10 == 0 {
                requests.push(format!("TOUCH {}", hot.join(" ")));
            }
            node.entry(&requests);
        }
        let left = hot.iter().filter(|key| node.has(key)).count();
        assert!(left >= 19, "{policy}: {left} of 20 hot keys are left");
        assert!(!node.has("cold:0") && node.has("cold:1999"), "{policy}");
    }
}

#[test]
fn volatile_ttl_spares_most_locks_among_many_pages() {
    let mut node = Node::new("maxmemory-policy volatile-ttl");
    node.entry(&(0..2000).map(|n| format!("SETEX page:{n} {} x", 100_000 + n)).collect::<Vec<_>>());
    node.limit_data(node.bytes());
    let survivors = (0..100).filter(|n| {
        node.entry(&[format!("SETEX lock:{n} 30 x"), format!("SETEX more:{n} 200000 x")]);
        let survives = node.has(&format!("lock:{n}"));
        node.run(&format!("DEL lock:{n}"));
        survives
    });
    assert!(survivors.count() >= 95);
    assert!((1900..2000).all(|n| node.has(&format!("page:{n}"))), "the pages that expire last stay");
}

#[test]
fn volatile_ttl_is_exact_for_older_nodes() {
    let mut node = Node { feature_level: State::SAMPLED_TTL - 1, ..node("volatile-ttl") };
    for n in 0..1000 {
        node.run(&format!("SETEX key:{n} {} x", 100_000 - n * 10));
    }
    // Later keys expire sooner, so each is evicted by the entry that added it.
    assert!(node.has("key:0") && node.has("key:50") && !node.has("key:999"));
}

#[test]
fn a_lowered_limit_is_reached_in_slices() {
    let mut node = Node::new("maxmemory 0 maxmemory-policy allkeys-random");
    let requests: Vec<String> = (0..3000).map(|n| format!("SET key:{n} x")).collect();
    node.entry(&requests);
    node.limit_data(10_000);
    let mut slices = 0;
    loop {
        let evicted = node.run("DEL nothing");
        slices += 1;
        assert!(evicted.keys <= super::EVICTED_PER_ENTRY_MAX && !evicted.is_full);
        if !evicted.has_more {
            break;
        }
    }
    assert!(slices > 3 && node.bytes() <= 10_000, "{slices} slices to {} B", node.bytes());
    // An entry offsets all of its own growth.
    node.state.settings.set(&[(b"maxmemory", b"0")]).expect("a good setting");
    node.entry(&requests);
    node.limit_data(10_000);
    let before = node.bytes();
    node.entry(&(3000..6000).map(|n| format!("SET key:{n} x")).collect::<Vec<_>>());
    assert!(node.bytes() <= before);
}

#[test]
fn no_policy_evicts_the_hash_of_the_locks_while_it_is_in_use() {
    let policies = ["allkeys-lru", "allkeys-lfu", "allkeys-random", "volatile-lru", "volatile-ttl"];
    let levels = [State::KEPT_LOCKS - 1, State::KEPT_LOCKS, State::LOCK_TABLE];
    for (policy, level) in policies.into_iter().flat_map(|policy| levels.map(|level| (policy, level))) {
        let mut node = Node { feature_level: level, ..node(policy) };
        node.run("HSET quorate:locks token 1");
        node.run("EXPIRE quorate:locks 5000");
        node.run("SETEX other 10000 x");
        node.limit_data(1);
        let evicted = node.run("SETEX new 10000 x");
        let is_kept = level == State::KEPT_LOCKS;
        assert_eq!((node.has("quorate:locks"), evicted.is_full), (is_kept, is_kept), "{policy} at {level}");
        assert!(!node.has("other"), "{policy} at {level}");
    }
}
