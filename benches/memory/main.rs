//! Memory usage of every data type, compared with Redis. Both receive the same requests: a million keys of each small
//! kind, and one value of a million elements of each large kind.
//!
//! The comparison is of allocated bytes, rounded up to jemalloc's size classes: `used_memory` for Redis, and
//! `stats.allocated` for Quorate, which is filled through its command table in a separate process per row. The column
//! `accounted` is Quorate's own estimate (`used_memory_dataset`, which `maxmemory` uses) as a fraction of the allocated
//! bytes. `resident` is the growth of the process.
//!
//! `benches/memory/run` prints the table.

mod cases;
mod redis;

use std::process::Command;

use cases::{Case, cases};
use quorate_benches::resident_bytes;
use quorate_conformance::measured::Measured;
use redis::Redis;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Makes a child process measure the named case.
const CASE_ENV: &str = "QUORATE_BENCH_MEMORY_CASE";

fn main() {
    if let Ok(name) = std::env::var(CASE_ENV) {
        let case = cases().into_iter().find(|case| case.name == name).expect("the parent names a case");
        let [allocated, accounted, resident] = measure(&case);
        return println!("{allocated} {accounted} {resident}");
    }
    let wanted: Vec<String> = std::env::args().skip(1).filter(|arg| !arg.starts_with("--")).collect();
    let mut redis = Redis::start();
    println!("| data | Redis 7.0, B each | Quorate, B each | ratio | resident, B each | accounted |");
    println!("|---|---|---|---|---|---|");
    for case in cases() {
        if !wanted.is_empty() && !wanted.iter().any(|name| case.name.contains(name.as_str())) {
            continue;
        }
        let theirs = redis.measure(&case) as f64;
        let [allocated, accounted, resident] = measure_in_child(&case).map(|bytes| bytes as f64);
        let units = case.units as f64;
        println!(
            "| {} | {:.1} | {:.1} | {:.2} | {:.1} | {:.2} |",
            case.name,
            theirs / units,
            allocated / units,
            allocated / theirs,
            resident / units,
            accounted / allocated
        );
    }
}

fn measure_in_child(case: &Case) -> [u64; 3] {
    let program = std::env::current_exe().expect("the path of this program");
    let output = Command::new(program).env(CASE_ENV, case.name).output().expect("the child runs");
    let text = String::from_utf8_lossy(&output.stdout);
    let mut numbers = text.split_whitespace().map(|number| number.parse().expect("the child prints numbers"));
    [(); 3].map(|()| numbers.next().expect("the child prints three numbers"))
}

/// Fills a state and returns the allocated, accounted and resident bytes.
fn measure(case: &Case) -> [u64; 3] {
    let mut node = Measured::new();
    let before = (allocated_bytes(), resident_bytes("self"));
    (case.fill)(&mut |request| {
        let request: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
        node.run(&request);
    });
    let resident = resident_bytes("self").saturating_sub(before.1);
    let allocated = allocated_bytes() - before.0;
    [allocated, node.state.keyspace.memory_bytes() as u64, resident as u64]
}

fn allocated_bytes() -> u64 {
    tikv_jemalloc_ctl::epoch::advance().expect("the allocator keeps statistics");
    tikv_jemalloc_ctl::stats::allocated::read().expect("the allocator keeps statistics") as u64
}
