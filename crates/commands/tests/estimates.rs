//! The memory checks of requests that take many times their own size, compared with what they really allocate.

use std::thread;

use quorate_commands::{MemoryCeiling, rdb};
use quorate_conformance::measured::Measured;
use quorate_keyspace::{Consumer, Group, Millis, StreamId, StreamValue, Value};
use tikv_jemalloc_ctl::{Access, AsName};

use self::allocator::held_bytes;

#[path = "support/allocator.rs"]
mod allocator;

const MIB: usize = 1 << 20;
/// The room for data in [`small_node`].
const ROOM_BYTES: usize = 7 * MIB;
/// That room and the reserve.
const FREE_BYTES: usize = 15 * MIB;

fn small_node() -> Measured {
    let mut node = Measured::new();
    node.state.memory = MemoryCeiling::new(&[32 * MIB as u64], 0);
    assert_eq!(node.state.free_bytes(), FREE_BYTES);
    node
}

/// Adds `count` groups, consumers or producers, each with the fewest items that allocate a tree.
fn grow(stream: &mut StreamValue, part: &str, count: u64) {
    for _ in 0..count {
        let id = StreamId::new(stream.heap_bytes() as u64, 0);
        let name = &id.ms.to_be_bytes();
        if part == "producers" {
            stream.producers_mut().record(name, b"m", id, Millis(0));
            continue;
        }
        let group = if part == "groups" { &name[..] } else { b"g" };
        stream.add_group(Group::new(group, id, None));
        stream.change_group(group, |_, group| {
            group.add_consumer(Consumer::new(name, Millis(0), None));
            group.assign(id, name, Millis(0), 1);
        });
    }
}

#[test]
fn a_restored_stream_of_small_trees_stays_near_the_ceiling() {
    for part in ["groups", "consumers", "producers"] {
        let (mut stream, mut largest) = (StreamValue::new(), 0);
        grow(&mut stream, part, 12_000);
        loop {
            let payload = rdb::dump(&Value::stream(stream.clone()));
            let (mut node, before) = (small_node(), held_bytes());
            if !node.try_run(&[b"RESTORE", b"s", b"0", &payload]) {
                break;
            }
            largest = (held_bytes() - before) as usize;
            grow(&mut stream, part, 4000);
        }
        assert!((ROOM_BYTES / 2..9 * ROOM_BYTES / 8).contains(&largest), "{part}: {largest} bytes");
    }
}

#[test]
fn the_selectors_of_a_user_stay_within_the_free_memory() {
    let patterns = Vec::from_iter(('a'..='z').map(|key| format!("~{key}"))).join(" ");
    for rules in ["", "+get|x", "+select|0 +get +set &a", &patterns] {
        let selector = format!("({rules})");
        let peaks = [500, 2000, 4000, 8000, 16_000].map(|count| {
            let mut request: Vec<&[u8]> = vec![b"ACL", b"SETUSER", b"user"];
            request.extend(std::iter::repeat_n(selector.as_bytes(), count));
            // The allocator records the peak of each thread.
            let measure = || -> u64 {
                small_node().try_run(&request);
                "thread.peak.read\0".name().read().expect("the allocator counts")
            };
            thread::scope(|scope| scope.spawn(measure).join().expect("no panic")) as usize
        });
        let peak = peaks.into_iter().max().expect("several sizes");
        assert!((MIB / 2..FREE_BYTES).contains(&peak), "{selector}: {peaks:?} bytes");
    }
}
