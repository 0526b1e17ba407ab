//! Benchmark of apply stalls caused by huge values: the longest write while a snapshot is captured and encoded, and the
//! time taken by each way of removing the value.
//!
//! Times are wall-clock. Test machines are shared, so a write during which the thread was preempted is excluded and
//! counted, and a slow removal is retried. `benches/stalls/run` prints the tables.

use std::hint::black_box;
use std::time::{Duration, Instant};

use quorate_benches::preemptions;
use quorate_conformance::measured::Measured;
use quorate_keyspace::{Garbage, Millis, Rng};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const ELEMENTS: u64 = 5_000_000;
/// Elements that one request adds.
const CHUNK: u64 = 100;
/// Small keys that `FLUSHALL` removes along with the huge value.
const KEYS: u64 = 1_000_000;

/// A data type, with the commands that build a value and change one of its elements.
struct Kind {
    name: &'static str,
    command: &'static str,
    /// Appends an element's arguments. Streams take one element per request.
    element: fn(u64, &mut Vec<String>),
    chunk: u64,
    change: fn(u64) -> String,
}

const KINDS: [Kind; 5] = [
    Kind {
        name: "hash",
        command: "HSET big",
        element: |n, args| args.extend([format!("field:{n}"), format!("value:{n}")]),
        chunk: CHUNK,
        change: |n| format!("HSET big field:{n} another"),
    },
    Kind {
        name: "set",
        command: "SADD big",
        element: |n, args| args.push(format!("member:{n}")),
        chunk: CHUNK,
        change: |n| format!("SREM big member:{n}"),
    },
    Kind {
        name: "sorted set",
        command: "ZADD big",
        element: |n, args| args.extend([n.to_string(), format!("member:{n}")]),
        chunk: CHUNK,
        change: |n| format!("ZADD big {} member:{n}", n * 7919 % 99_991),
    },
    Kind {
        name: "list",
        command: "RPUSH big",
        element: |n, args| args.push(format!("element:{n}")),
        chunk: CHUNK,
        change: |n| format!("LSET big {n} another"),
    },
    Kind {
        name: "stream",
        command: "XADD big",
        element: |n, args| args.extend([format!("{}-1", n + 1), "field".into(), n.to_string()]),
        chunk: 1,
        change: |n| format!("XDEL big {}-1", n + 1),
    },
];

fn main() {
    let wanted = std::env::args().skip(1).find(|arg| !arg.starts_with("--"));
    let elements = wanted.map_or(ELEMENTS, |wanted| wanted.parse().expect("a number of elements"));
    println!("| {elements} elements | capture | writes | 99.9% | longest | off the core | snapshot |");
    println!("|---|---|---|---|---|---|---|");
    for kind in &KINDS {
        writes_during_snapshot(&mut filled(kind, elements), kind, elements);
    }
    println!();
    println!(
        "| {elements} elements | DEL | UNLINK | SET over it | expiry | FLUSHALL, {KEYS} keys beside | freeing |"
    );
    println!("|---|---|---|---|---|---|---|");
    for kind in &KINDS {
        removals(kind, elements);
    }
}

/// Runs a request as its own entry. Returns the time taken and the garbage left for another thread to free.
fn timed(node: &mut Measured, request: &str) -> (Duration, Vec<Garbage>) {
    let started = Instant::now();
    node.run_line(request);
    let garbage = node.state.keyspace.take_garbage();
    (started.elapsed(), garbage)
}

fn filled(kind: &Kind, elements: u64) -> Measured {
    let mut node = Measured::new();
    let mut args = Vec::new();
    for first in (0..elements).step_by(kind.chunk as usize) {
        args.clear();
        (first..elements.min(first + kind.chunk)).for_each(|n| (kind.element)(n, &mut args));
        node.run_line(&format!("{} {}", kind.command, args.join(" ")));
    }
    node
}

fn writes_during_snapshot(node: &mut Measured, kind: &Kind, elements: u64) {
    let started = Instant::now();
    let snapshot = node.state.capture();
    let capture = started.elapsed();
    let walk = std::thread::spawn(move || {
        let started = Instant::now();
        let mut encoder = snapshot.encode();
        let mut block = Vec::new();
        let mut total_bytes = 0;
        while encoder.next_block(&mut block) {
            total_bytes += black_box(&block).len();
        }
        (started.elapsed(), total_bytes)
    });
    let mut rng = Rng::from_u64(2);
    let (mut pauses, mut off_core, mut preempted) = (Vec::new(), 0, preemptions());
    while !walk.is_finished() {
        let request = (kind.change)(rng.below(elements));
        let (took, garbage) = timed(node, &request);
        drop(garbage);
        // Reading the preemption count costs more than a write, so do it only after slow writes.
        let is_long = took > Duration::from_micros(100);
        let now = if is_long { preemptions() } else { preempted };
        if now == preempted {
            pauses.push(took);
        } else {
            off_core += 1;
        }
        preempted = now;
    }
    let (took, bytes) = walk.join().expect("the walk does not panic");
    pauses.sort_unstable();
    let at = |share: f64| pauses[((pauses.len() - 1) as f64 * share) as usize];
    println!(
        "| {} | {capture:.1?} | {} | {:.1?} | {:.1?} | {off_core} | {} MB in {took:.1?} |",
        kind.name,
        pauses.len(),
        at(0.999),
        at(1.0),
        bytes / 1_000_000
    );
}

fn removals(kind: &Kind, elements: u64) {
    let mut freeing = Duration::ZERO;
    let mut cells = Vec::new();
    for removal in REMOVALS {
        let (took, garbage) = retry_if_slow(|| removal(&mut filled(kind, elements)));
        cells.push(format!("{took:.1?}"));
        let started = Instant::now();
        drop(garbage);
        freeing = freeing.max(started.elapsed());
    }
    println!("| {} | {} | {freeing:.1?} |", kind.name, cells.join(" | "));
}

/// Removes the key `big`. Returns the time taken and the garbage left for another thread to free.
type Removal = fn(&mut Measured) -> (Duration, Vec<Garbage>);

const REMOVALS: [Removal; 5] = [
    |node| timed(node, "DEL big"),
    |node| timed(node, "UNLINK big"),
    |node| timed(node, "SET big value"),
    |node| {
        node.run_line("PEXPIRE big 1");
        let started = Instant::now();
        assert_eq!(node.state.keyspace.remove_expired_keys(Millis(Measured::NOW.0 + 1), 512).len(), 1);
        let garbage = node.state.keyspace.take_garbage();
        (started.elapsed(), garbage)
    },
    |node| {
        for n in 0..KEYS {
            node.run_line(&format!("SET key:{n} value EX {}", 100 + n % 1000));
        }
        timed(node, "FLUSHALL")
    },
];

/// Returns the first fast attempt, or else the last. Preemption slows some attempts, whereas a removal that is
/// inherently slow is slow in all of them.
fn retry_if_slow(mut once: impl FnMut() -> (Duration, Vec<Garbage>)) -> (Duration, Vec<Garbage>) {
    let mut result = once();
    for _ in 1..TRIES_MAX {
        if result.0 < FAST_REMOVAL_MAX {
            break;
        }
        result = once();
    }
    result
}

/// Attempts per removal.
const TRIES_MAX: usize = 3;
/// A slower removal was probably preempted.
const FAST_REMOVAL_MAX: Duration = Duration::from_micros(200);
