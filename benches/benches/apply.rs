//! Cost of applying one command (table lookup, execution, reply) to a state of 100,000 keys.
//!
//! Run with `cargo bench -p quorate-benches --bench apply`. Criterion reports the time per command.

use std::hint::black_box;

use criterion::{Criterion, criterion_group, criterion_main};
use quorate_commands::{Args, EventClasses, Events, Read, Route, State, WriteContext, read, resolve, write};
use quorate_keyspace::{DbIndex, Millis, Rng, Seed, Version};
use quorate_resp::{Protocol, Reply};

/// The benchmark's name, the keys to cycle through, and the request template.
type Case<'a> = (&'a str, Vec<String>, &'a [&'a [u8]]);

const KEYS: usize = 100_000;
const NOW: Millis = Millis(1_700_000_000_000);

/// A state and the log position that it has reached.
struct Node {
    state: State,
    version: Version,
    rng: Rng,
    events: Events,
    reply: Reply,
}

impl Node {
    fn new() -> Node {
        let mut node = Node {
            state: State::new(Seed([7; 16])),
            version: Version(0),
            rng: Rng::from_u64(1),
            events: Events::new(EventClasses::NONE),
            reply: Reply::new(Protocol::Resp2),
        };
        let value = [b'v'; 64];
        for i in 0..KEYS {
            node.run(&[b"SET", format!("key:{i:012}").as_bytes(), &value]);
            if i % 10 == 0 {
                node.run(&[b"HSET", format!("hash:{i:012}").as_bytes(), b"field", &value]);
                node.run(&[b"SET", format!("number:{i:012}").as_bytes(), b"0"]);
            }
        }
        node
    }

    fn run(&mut self, args: &[&[u8]]) {
        let args = Args::new(args);
        let command = resolve(args).expect("a known command");
        self.version.0 += 1;
        if matches!(command.route, Route::Read(_)) {
            read(&Read::new(&self.state, DbIndex::ZERO, NOW), command, args, &mut self.reply);
        } else {
            let context = WriteContext::new(NOW, self.version, &mut self.rng, &mut self.events);
            write(&mut self.state, context, command, args, &mut self.reply);
        }
        black_box(self.reply.as_bytes());
        self.reply.truncate(0);
    }
}

/// Returns keys in a cache-unfriendly order. They are generated before the measurement starts.
fn keys(prefix: &str, step: usize) -> Vec<String> {
    (0..KEYS).map(|i| format!("{prefix}:{:012}", i * 40_503 % KEYS / step * step)).collect()
}

fn apply(c: &mut Criterion) {
    let mut node = Node::new();
    let value = [b'w'; 64];
    let cases: [Case<'_>; 6] = [
        ("SET 64 bytes", keys("key", 1), &[b"SET", b"", &value]),
        ("SET 64 bytes with EX", keys("key", 1), &[b"SET", b"", &value, b"EX", b"100"]),
        ("GET", keys("key", 1), &[b"GET", b""]),
        ("INCR", keys("number", 10), &[b"INCR", b""]),
        ("INCRBYFLOAT", keys("float", 10), &[b"INCRBYFLOAT", b"", b"0.1"]),
        ("HSET", keys("hash", 10), &[b"HSET", b"", b"field", &value]),
    ];
    for (name, keys, request) in cases {
        let mut next = 0;
        c.bench_function(name, |bencher| {
            bencher.iter(|| {
                let mut args: Vec<&[u8]> = request.to_vec();
                args[1] = keys[next % KEYS].as_bytes();
                next += 1;
                node.run(&args);
            });
        });
    }
}

/// Elements of each large value.
const ELEMENTS: usize = 1_000_000;

/// Scripts that change single elements, with the undo journal and at the last feature level without it.
fn scripts(c: &mut Criterion) {
    let mut node = Node::new();
    node.run(&[b"SETBIT", b"bitmap", b"800000000", b"1"]);
    for i in 0..ELEMENTS {
        let element = format!("element:{i:012}");
        let element = element.as_bytes();
        node.run(&[b"HSET", b"hash", element, element]);
        node.run(&[b"ZADD", b"zset", i.to_string().as_bytes(), element]);
        node.run(&[b"RPUSH", b"list", element]);
        node.run(&[b"XADD", b"stream", b"*", b"field", element]);
    }
    let cases = [
        ("SET", "return redis.call('SET', 'key:' .. ARGV[2], ARGV[1])"),
        ("lock", "redis.call('SET', ARGV[1], 1, 'NX', 'PX', 100) return redis.call('DEL', ARGV[1])"),
        ("HSET, large hash", "return redis.call('HSET', 'hash', ARGV[1], ARGV[2])"),
        ("ZINCRBY, large sorted set", "return redis.call('ZINCRBY', 'zset', 1000, ARGV[1])"),
        ("LMOVE, long list", "return redis.call('LMOVE', 'list', 'list', 'LEFT', 'RIGHT')"),
        (
            "XADD, long stream",
            "return redis.call('XADD', 'stream', 'MAXLEN', '~', 1e6, '*', 'field', ARGV[1])",
        ),
        (
            "BITFIELD, 100 MB string",
            "redis.call('EXPIRE', 'bitmap', 100) return redis.call('BITFIELD', 'bitmap', 'INCRBY', 'u1', ARGV[3], 1)",
        ),
    ];
    let mut next = 0;
    for (name, script) in cases {
        for (journal, level) in
            [("no journal", State::SCRIPT_ROLLBACK - 1), ("journal", State::SCRIPT_ROLLBACK)]
        {
            node.state.feature_level = level;
            c.bench_function(&format!("EVAL {name}/{journal}"), |bencher| {
                bencher.iter(|| {
                    next = (next + 400_009) % ELEMENTS;
                    let args =
                        [format!("element:{next:012}"), format!("{:012}", next % KEYS), next.to_string()];
                    let [element, key, number] = args.each_ref().map(String::as_bytes);
                    node.run(&[b"EVAL", script.as_bytes(), b"0", element, key, number]);
                });
            });
        }
    }
}

criterion_group! {
    name = benches;
    config = Criterion::default().sample_size(20).measurement_time(std::time::Duration::from_secs(2));
    targets = apply, scripts
}
criterion_main!(benches);
