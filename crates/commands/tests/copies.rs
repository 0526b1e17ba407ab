//! Needless copies: of the data by a snapshot under heavy writes, and of values, keys and names by commands.

use std::fs;
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_commands::{
    Args, BlockContext, EventClasses, Events, State, WriteContext, resolve, write_or_block,
};
use quorate_conformance::measured::Measured;
use quorate_keyspace::{DbIndex, JournalCharge, ListBuilder, ListLimit, Rng, Value, Version};
use quorate_resp::Reply;
use tikv_jemalloc_ctl::{Access, AsName, opt, thread};

use self::allocator::held_bytes;

#[path = "support/allocator.rs"]
mod allocator;

const MIB: usize = 1 << 20;
const KEYS: u64 = 100_000;
const STRING_BYTES: usize = 64 * MIB;

/// Resident memory is process-wide, so the tests take turns.
fn take_turn() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Overwrites random keys while a snapshot is encoded. Returns the peak of the extra memory, in percent of the data.
fn extra_percent(databases: u64, feature_level: u32, writes_per_block: usize) -> i64 {
    let mut state = Measured::new().state;
    state.feature_level = feature_level;
    let set = |state: &mut State, n: u64| {
        let db = state.keyspace.db_mut(DbIndex::new((n % databases) as i64).expect("a database"));
        db.set(&n.to_le_bytes(), Value::string(&[b'x'; 200]), None, Version(1));
    };
    (0..KEYS).for_each(|n| set(&mut state, n));
    let (mut rng, mut block) = (Rng::from_u64(7), Vec::with_capacity(64 << 10));
    let (before, mut peak) = (held_bytes(), 0);
    let mut encoder = state.encode_live();
    while encoder.next_block(&mut block) {
        (0..writes_per_block).for_each(|_| set(&mut state, rng.below(KEYS)));
        peak = peak.max(held_bytes() - before);
    }
    100 * peak / state.keyspace.memory_bytes() as i64
}

/// A block holds about six buckets. If the capture were held to the end, six writes per block would copy 60 % of the data.
#[test]
fn a_snapshot_under_random_overwrites_holds_a_small_part_of_the_data() {
    let _turn = take_turn();
    for (databases, feature_level, writes_per_block, percent_max) in [
        (1, State::MEMORY_BUDGET - 1, 6, 5),
        (8, State::MEMORY_BUDGET, 6, 5),
        // The writes copy buckets twice as fast as the encoder frees them.
        (1, State::MEMORY_BUDGET, 12, 20),
    ] {
        let percent = extra_percent(databases, feature_level, writes_per_block);
        println!("{databases} databases, {writes_per_block} writes per block: {percent} %");
        assert!(percent <= percent_max, "{databases} databases, {writes_per_block} writes: {percent} %");
    }
}

/// Configures the allocator as the binary does: it returns allocations of 8 MiB and more to the system at once.
fn release_large_at_once() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(8 * MIB)));
    let name = format!("arena.{}.dirty_decay_ms\0", opt::narenas::read().expect("an option"));
    name.name().write(0_isize).expect("the arena of large allocations");
}

fn status_bytes(field: &str) -> usize {
    let status = fs::read_to_string("/proc/self/status").expect("Linux");
    let line = status.lines().find_map(|line| line.strip_prefix(field)).expect("the field");
    1024 * line.trim_end_matches("kB").trim().parse::<usize>().expect("a number")
}

/// Returns by how much the resident memory rose at most during `run`.
fn resident_rise_bytes(run: impl FnOnce()) -> usize {
    fs::write("/proc/self/clear_refs", "5").expect("resets the peak of resident memory");
    let before = status_bytes("VmRSS:");
    run();
    status_bytes("VmHWM:").saturating_sub(before)
}

#[test]
fn a_small_edit_does_not_copy_a_huge_string() {
    let _turn = take_turn();
    release_large_at_once();
    let (end, end_bit) = (STRING_BYTES, 8 * STRING_BYTES);
    let script = |body: &str| vec!["EVAL".to_owned(), body.to_owned(), "1".to_owned(), "key".to_owned()];
    let command = |line: String| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
    for requests in [
        vec![command("APPEND key more".to_owned())],
        vec![command(format!("SETRANGE key {end} more"))],
        vec![command(format!("SETBIT key {end_bit} 1"))],
        vec![command(format!("SETBIT key {} 1", 3 * end_bit))],
        vec![command(format!("BITFIELD key SET u8 {end_bit} 1"))],
        vec![script("return redis.call('SETBIT', KEYS[1], 0, 1)")],
        vec![script("return redis.call('APPEND', KEYS[1], 'more')")],
        // The garbage bin is not emptied in between.
        ["COPY key twin", "DEL twin", "SETBIT key 0 1"].map(|line| command(line.to_owned())).to_vec(),
    ] {
        let mut node = Measured::new();
        let value = Value::string(&vec![b'x'; STRING_BYTES]);
        node.state.keyspace.db_mut(DbIndex::ZERO).set(b"key", value, None, Version(1));
        // Keep the allocator from extending the string in place.
        let _neighbours = [(); 4].map(|()| std::hint::black_box(Vec::<u8>::with_capacity(STRING_BYTES)));
        let rise = resident_rise_bytes(|| {
            for request in &requests {
                node.run(&request.iter().map(String::as_bytes).collect::<Vec<_>>());
            }
        });
        println!("{requests:?}: {} MiB", rise / MIB);
        assert!(rise <= STRING_BYTES / 4, "{requests:?}: resident memory rose by {} MiB", rise / MIB);
    }
}

#[test]
fn a_write_that_changes_no_byte_does_not_copy_a_captured_string() {
    let _turn = take_turn();
    let mut node = Measured::new();
    node.run(&[b"SET", b"key", &vec![0; MIB]]);
    let _capture = node.state.capture();
    let before = held_bytes();
    node.run_line("SETBIT key 0 0");
    assert!(held_bytes() - before < 64 << 10);
}

#[test]
fn the_journal_counts_the_whole_string_only_for_older_nodes() {
    let _turn = take_turn();
    for feature_level in [State::MEMORY_BUDGET - 1, State::MEMORY_BUDGET] {
        let mut node = Measured::new();
        node.state.feature_level = feature_level;
        node.run(&[b"SET", b"key", &vec![0; MIB]]);
        let before = (node.state.digest(), node.state.used_bytes());
        node.state.keyspace.begin_journal(JournalCharge::ByChange);
        ["SETBIT key 0 0", "APPEND key more", "SETBIT key 0 1"]
            .into_iter()
            .for_each(|line| node.run_line(line));
        assert_eq!(node.state.keyspace.journal_bytes() > MIB, feature_level < State::MEMORY_BUDGET);
        node.state.keyspace.roll_back();
        assert_eq!((node.state.digest(), node.state.used_bytes()), before);
    }
}

#[test]
fn the_functions_of_a_library_share_its_name() {
    let _turn = take_turn();
    let name = "n".repeat(MIB / 4);
    let code =
        format!("#!lua name={name}\nfor i = 1, 400 do redis.register_function('f' .. i, function() end) end");
    let (mut node, before) = (Measured::new(), held_bytes());
    node.run(&[b"FUNCTION", b"LOAD", code.as_bytes()]);
    let held = held_bytes() - before;
    assert!(held < 8 * MIB as i64, "{held} bytes");
}

#[test]
fn the_records_of_changed_keys_do_not_grow_with_each_write_to_a_long_key() {
    let _turn = take_turn();
    let script = b"for i = 1, ARGV[1] do redis.call('INCR', KEYS[1 + i % 2]) end";
    let keys = b"ab".map(|byte| vec![byte; MIB]);
    // The records of several scripts add up, as in a transaction.
    for (scripts, writes) in [(1, "100"), (25, "4")] {
        let (mut node, before) = (Measured::new(), held_bytes());
        node.state.keyspace.track_changes(true);
        node.state.keyspace.feed_changes(true);
        (0..scripts).for_each(|_| node.run(&[b"EVAL", script, b"2", &keys[0], &keys[1], writes.as_bytes()]));
        let held = held_bytes() - before;
        assert!(held < 48 * MIB as i64, "{scripts} scripts: {held} bytes");
        for changes in
            [node.state.keyspace.take_changes(), node.state.keyspace.take_feed_changes().remove(0).1]
        {
            assert!(keys.iter().all(|key| changes.keys.iter().any(|changed| **changed == **key)));
        }
    }
}

#[test]
fn a_pop_too_large_for_a_pending_delivery_is_not_copied() {
    let _turn = take_turn();
    const ELEMENTS: usize = 2_200_000;
    let mut state = Measured::new().state;
    let mut list = ListBuilder::new(ListLimit::from_setting(-2));
    (0..ELEMENTS).for_each(|_| list.push(b"1"));
    state.keyspace.db_mut(DbIndex::ZERO).set(b"list", Value::list(list.finish()), None, Version(1));
    let args = Args::new(&[b"BLMPOP", b"0", b"1", b"list", b"LEFT", b"COUNT", b"100000000"]);
    let (rng, events) = (&mut Rng::from_u64(1), &mut Events::new(EventClasses::NONE));
    let context = WriteContext::new(Measured::NOW, Version(2), rng, events);
    let wait = Some(BlockContext { node: 1, incarnation: 1, deadline: None });
    let allocated = || thread::allocatedp::read().expect("the allocator counts").get() as usize;
    let before = allocated();
    write_or_block(&mut state, context, wait, resolve(args).expect("valid"), args, &mut Reply::discarding());
    assert!(state.keyspace.db(DbIndex::ZERO).get(b"list", Measured::NOW).is_none());
    assert!(allocated() - before < ELEMENTS, "{} bytes", allocated() - before);
}
