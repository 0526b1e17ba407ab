//! Runs many seeds on all cores, each in its own process.

use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::worker::Worker;

/// Once per this many seeds, one is run twice to check determinism, and the totals are printed.
const ROUND: usize = 1_000;

/// The names of a run's counts, in the order of its summary.
pub(crate) const COUNTED: [&str; 9] = [
    "ms",
    "faults",
    "entries",
    "answered",
    "refused",
    "unknown",
    "at level memory",
    "memory commits",
    "losses",
];

#[derive(Default)]
struct Tally {
    seeds: usize,
    sums: [u64; COUNTED.len()],
    failed: Vec<u64>,
}

impl Tally {
    fn add(&mut self, summary: &str) {
        self.seeds += 1;
        for (sum, name) in self.sums.iter_mut().zip(COUNTED) {
            let count = |part: &str| part.strip_suffix(name)?.trim().parse::<u64>().ok();
            *sum += summary.split([',', '\n']).find_map(count).unwrap_or_default();
        }
    }

    fn print(&self, began: f64) {
        let [millis, faults, entries, answered, refused, unknown, at_memory, memory_commits, losses] =
            self.sums;
        let (seeds, failed, hours) = (self.seeds, self.failed.len(), millis as f64 / 3.6e6);
        let speedup = millis as f64 / 1e3 / (uptime() - began);
        println!(
            "{seeds} seeds, {failed} failed: {hours:.2} simulated hours ({speedup:.0} an hour), {faults} faults, \
             {entries} entries; {answered} requests answered, {refused} refused, {unknown} without a reply; \
             {} seeds at level disk, {at_memory} at level memory, {memory_commits} memory commits, {losses} losses",
            seeds as u64 - at_memory
        );
    }

    /// Returns whether entries were committed in memory, and some of them were lost.
    fn covers_memory_level(&self) -> bool {
        let [.., memory_commits, losses] = self.sums;
        memory_commits > 0 && losses > 0
    }
}

/// Returns real time in seconds. This binary's own clocks are simulated.
fn uptime() -> f64 {
    let text = std::fs::read_to_string("/proc/uptime").unwrap_or_default();
    text.split(' ').next().and_then(|seconds| seconds.parse().ok()).unwrap_or(f64::NAN)
}

/// Runs all seeds, even if some fail. With `requires_loss`, seeds that lose no entry at all are a failure too.
pub(crate) fn run(seeds: &[u64], requires_loss: bool) -> ExitCode {
    let (tally, began) = (Mutex::new(Tally::default()), uptime());
    for_each_parallel(seeds, |worker, index, seed| {
        let result = worker.run(seed);
        let replays = !index.is_multiple_of(ROUND) || Worker::start(None).run(seed) == result;
        let mut tally = tally.lock();
        if !replays {
            println!("seed {seed}: a second run differs from the first");
        }
        if !replays || !result.status.success() {
            print!("{}", result.output);
            tally.failed.push(seed);
        }
        tally.add(&result.output);
        if tally.seeds.is_multiple_of(ROUND) || tally.seeds == seeds.len() {
            tally.print(began);
        }
    });
    let tally = tally.into_inner();
    if requires_loss && tally.failed.is_empty() && !tally.covers_memory_level() {
        println!("no seed committed an entry in memory and lost it, so level memory is untested");
        return ExitCode::FAILURE;
    }
    let failed = tally.failed;
    if failed.is_empty() {
        return ExitCode::SUCCESS;
    }
    println!("seeds that failed: {failed:?}");
    ExitCode::FAILURE
}

/// Calls `work` with a worker, the index and the item, for each item, on one thread per core.
pub(crate) fn for_each_parallel<T: Copy + Sync>(items: &[T], work: impl Fn(&mut Worker, usize, T) + Sync) {
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                let mut worker = Worker::start(None);
                loop {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    let Some(item) = items.get(index) else { return };
                    work(&mut worker, index, *item);
                }
            });
        }
    });
}
