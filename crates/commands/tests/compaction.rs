//! Measures compaction with the server's allocator, for every type and encoding.
//!
//! Each measurement has a jemalloc arena of its own, so that other threads do not affect it.

#![expect(clippy::disallowed_methods, reason = "environment variables configure these tests")]

use std::io::Write as _;

use quorate_conformance::measured::Measured;
use quorate_keyspace::{Compaction, Rng};
use tikv_jemalloc_ctl::{Access, AsName, epoch};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const KIB: usize = 1024;
/// The data of each kind before the deletions; `QUORATE_LONG` takes ten times as much.
const DATA_BYTES: usize = 4096 * KIB;
/// The unused memory that may remain: a partly filled slab for each size class in use.
const UNUSED_BYTES_MAX: usize = 400 * KIB;

/// A kind of data: its name, and the requests that add and remove its `n`th unit.
type Kind = (&'static str, fn(usize) -> String, fn(usize) -> String);

const KINDS: &[Kind] = &[
    ("strings", |n| format!("SET key:{n} {n:0200}"), delete),
    ("strings of mixed sizes", |n| format!("SET key:{n} v{n:0len$}", len = n * 7919 % 1000), delete),
    ("appended strings", |n| format!("APPEND key:{n} {n:0100}\nAPPEND key:{n} {n:0300}"), delete),
    ("expiring keys", |n| format!("SET {n:0100} 1 EX {}", ttl(n)), |n| format!("DEL {n:0100}")),
    ("long expiring keys", |n| format!("SET {n:0300} 1 EX {}", ttl(n)), |n| format!("DEL {n:0300}")),
    ("packed hashes", |n| format!("HSET key:{n} {}", words(n, 8, |i| format!("f{i} {i:060}"))), delete),
    (
        "packed hashes with expiring fields",
        |n| format!("HSETEX {n:040} EX {} FIELDS 2 a {n:060} b {n:060}", ttl(n)),
        |n| format!("DEL {n:040}"),
    ),
    ("small hash tables", |n| format!("HSET key:{n} field {n:0200}"), delete),
    ("a hash", |n| format!("HSET key {n:040} {n:0300}"), |n| format!("HDEL key {n:040}")),
    (
        "a hash with expiring fields",
        |n| format!("HSETEX key EX {} FIELDS 1 {n:060} {n:0200}", ttl(n)),
        |n| format!("HDEL key {n:060}"),
    ),
    ("intsets", |n| format!("SADD key:{n} {}", words(n, 40, |i| (i << 40).to_string())), delete),
    ("packed sets", |n| format!("SADD key:{n} {}", words(n, 8, |i| format!("m{i:060}"))), delete),
    ("a set", |n| format!("SADD key m{n:0200}"), |n| format!("SREM key m{n:0200}")),
    ("packed sorted sets", |n| format!("ZADD key:{n} {}", words(n, 8, |i| format!("{i} {i:060}"))), delete),
    ("a sorted set", |n| format!("ZADD key {} {n:0200}", ttl(n)), |n| format!("ZREM key {n:0200}")),
    ("packed lists", |n| format!("RPUSH key:{n} {}", words(n, 8, |i| format!("e{i:060}"))), delete),
    ("quicklists", |n| format!("RPUSH key:{n} {}", words(n, 40, |i| format!("e{i:0500}"))), delete),
    (
        "streams",
        |n| {
            let (key, group, consumer) = (format!("key:{n}"), format!("g{n:030}"), format!("c{n:030}"));
            format!(
                "XADD {key} IDMP p{n:030} m{n:030} * field v{n:0200}\n\
                 XGROUP CREATE {key} {group} 0\n\
                 XGROUP CREATECONSUMER {key} {group} {consumer}\n\
                 XREADGROUP GROUP {group} reader STREAMS {key} >"
            )
        },
        delete,
    ),
    ("a stream", |n| format!("XADD key {}-1 field v{n:02500}", n + 1), |n| format!("XDEL key {}-1", n + 1)),
];

fn delete(n: usize) -> String {
    format!("DEL key:{n}")
}

fn ttl(n: usize) -> usize {
    1000 + n * 7919 % 9973
}

/// Returns between 1 and `max` words, depending on `n`.
fn words(n: usize, max: usize, word: fn(usize) -> String) -> String {
    (0..=n % max).map(word).collect::<Vec<_>>().join(" ")
}

struct Arena(u32);

impl Arena {
    /// Creates an arena, and makes this thread allocate from it, without a thread cache.
    fn enter_new() -> Arena {
        b"thread.tcache.enabled\0".name().write(false).expect("the thread cache can be disabled");
        let arena: u32 = b"arenas.create\0".name().read().expect("an arena can be created");
        b"thread.arena\0".name().write(arena).expect("a thread can choose its arena");
        Arena(arena)
    }

    fn statistic(&self, name: &str) -> usize {
        // Another test may refresh the statistics before they are read, so the name must not be an allocation.
        let mut key = [0; 64];
        write!(&mut key[..], "stats.arenas.{}.{name}", self.0).expect("the name fits");
        epoch::advance().expect("the allocator keeps statistics");
        key[..].name().read().expect("the statistic exists")
    }

    /// The bytes in allocations that share their pages.
    fn small_bytes(&self) -> usize {
        self.statistic("small.allocated")
    }

    /// The bytes of active pages that no allocation uses.
    fn unused_bytes(&self) -> usize {
        let page_bytes: usize = b"arenas.page\0".name().read().expect("the page size is known");
        self.statistic("pactive") * page_bytes - self.small_bytes() - self.statistic("large.allocated")
    }
}

fn run(node: &mut Measured, requests: &str) {
    requests.lines().for_each(|request| node.run_line(request));
    drop(node.state.keyspace.take_garbage());
}

/// Adds units until the data has this size, and returns their number.
fn load(node: &mut Measured, add: fn(usize) -> String, bytes: usize) -> usize {
    let mut units = 0;
    while node.state.keyspace.memory_bytes() < bytes {
        run(node, &add(units));
        units += 1;
    }
    units
}

fn compact(node: &mut Measured) {
    let mut cursor = Compaction::default();
    while !node.state.keyspace.compact(&mut cursor) {}
}

#[test]
fn one_pass_frees_the_pages_that_random_deletions_leave_sparse() {
    let bytes = if std::env::var_os("QUORATE_LONG").is_some() { 10 * DATA_BYTES } else { DATA_BYTES };
    let mut wrong = Vec::new();
    for &(name, add, remove) in KINDS {
        let mut node = Measured::new();
        let arena = Arena::enter_new();
        let mut rng = Rng::from_u64(1);
        for unit in 0..load(&mut node, add, bytes) {
            if rng.below(4) > 0 {
                run(&mut node, &remove(unit));
            }
        }
        let before = arena.unused_bytes();
        compact(&mut node);
        let after = arena.unused_bytes();
        let used = arena.small_bytes();
        let result =
            format!("{name}: {} KiB used, unused {} -> {} KiB", used / KIB, before / KIB, after / KIB);
        if after > UNUSED_BYTES_MAX || after > before / 2 {
            wrong.push(result);
        }
    }
    assert!(wrong.is_empty(), "too much memory stays unused:\n{}", wrong.join("\n"));
}

#[test]
fn a_pass_moves_every_small_allocation_and_duplicates_none() {
    for &(name, add, _) in KINDS {
        let mut node = Measured::new();
        let old = Arena::enter_new();
        load(&mut node, add, 256 * KIB);
        let before = old.small_bytes();
        let new = Arena::enter_new();
        compact(&mut node);
        let (left, moved) = (old.small_bytes(), new.small_bytes());
        assert!(left + moved <= before, "{name}: {before} bytes became {left} + {moved}");
        node.state.keyspace = Measured::new().state.keyspace;
        assert_eq!(left - old.small_bytes(), 0, "{name}: bytes that were not moved");
    }
}

#[test]
fn a_pass_copies_nothing_that_a_snapshot_shares() {
    for &(name, add, remove) in KINDS {
        let mut node = Measured::new();
        let arena = Arena::enter_new();
        let units = load(&mut node, add, 256 * KIB);
        let snapshot = node.state.keyspace.capture();
        // The writes unshare some nodes, whose contents stay shared.
        run(&mut node, &remove(units / 2));
        run(&mut node, &add(units));
        let before = arena.small_bytes();
        compact(&mut node);
        let after = arena.small_bytes();
        assert!(after <= before, "{name}: {before} bytes became {after}");
        drop(snapshot);
    }
}
