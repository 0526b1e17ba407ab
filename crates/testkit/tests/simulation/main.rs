//! Deterministic simulation of whole clusters. Clock, network and disk are simulated, and a seed chooses the faults.
//!
//! ```text
//! cargo test -p quorate-testkit --test simulation      the corpus and some more seeds; one is run twice
//! QUORATE_SEEDS=500 cargo test --profile simulation …  500 seeds, optimised; 100..200 is a range
//! QUORATE_SEED=17 cargo test …                         one seed, in this process
//! QUORATE_SEED=17 QUORATE_TRACE=FILE cargo test …      and write its events to FILE
//! QUORATE_SEED=17 QUORATE_PRINT=1 cargo test …         and print its events and the nodes' logs
//! cargo test … -- liveness [THEME …]                   only the liveness runs among the seeds
//! cargo test … -- services                             only the service runs among the seeds
//! QUORATE_SEEDS=500 cargo test … -- sites              the first 500 site runs
//! cargo test … -- mutations                            check that deliberate bugs are found
//! ```
//!
//! A run must be a function of its seed. The nodes' own randomness comes from the seed. The standard library and tokio
//! get theirs (hash keys, the order of `select!`) from a seeded replacement of `getrandom`. Tokio also has process-wide
//! counters, so each seed runs in its own process.

mod clients;
mod disk_latency;
mod faults;
mod history;
mod host;
mod invariants;
mod liveness;
mod logins;
mod memory;
mod mutations;
mod openings;
mod outages;
mod parallel;
mod pipelines;
mod plan;
mod port;
mod resolver;
mod run;
mod services;
mod sim;
mod sites;
mod waiting;
mod worker;
mod world;

use std::path::Path;
use std::process::ExitCode;

use rand::SeedableRng;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::prelude::*;

/// Seeds that once found a bug, one per line with a description.
const CORPUS: &str = include_str!("corpus");
/// The default seeds besides the corpus. A count rather than a time limit, so that all machines run the same.
const SEEDS: std::ops::Range<u64> = 1..41;
/// The default seeds also include this many service runs.
const SERVICE_RUNS: usize = 8;
/// Some futures of a debug build are large.
const STACK_BYTES: usize = 64 << 20;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    if let Ok(seed) = std::env::var("QUORATE_SEED") {
        return run_seed(seed.parse().expect("QUORATE_SEED is a number"));
    }
    let mut args = std::env::args().skip(1);
    let mode = args.next();
    match mode.as_deref() {
        Some("mutations") => return mutations::find(&args.collect::<Vec<_>>()),
        Some(worker::ARGUMENT) => return worker::serve(run_seed),
        _ => {}
    }
    let mut seeds: Vec<u64> = match std::env::var("QUORATE_SEEDS") {
        Ok(text) => range(&text).expect("QUORATE_SEEDS is a number or a range such as 100..200").collect(),
        Err(_) => corpus()
            .chain(SEEDS)
            .chain(services::seeds().take(SERVICE_RUNS))
            .chain(sites::default_seeds())
            .collect(),
    };
    if mode.as_deref() == Some("liveness") {
        let names: Vec<String> = args.collect();
        let is_wanted = |theme| names.is_empty() || names.contains(&format!("{theme:?}"));
        seeds.retain(|seed| liveness::scenario::theme(*seed).is_some_and(is_wanted));
        assert!(!seeds.is_empty(), "no seed in the range is a liveness run with one of the themes {names:?}");
    }
    if mode.as_deref() == Some("services") {
        seeds.retain(|seed| services::is_service_run(*seed));
        assert!(!seeds.is_empty(), "no seed in the range is a service run");
    }
    if mode.as_deref() == Some("sites") {
        seeds = match seeds.iter().any(|seed| sites::is_site_run(*seed)) {
            true => seeds.into_iter().filter(|seed| sites::is_site_run(*seed)).collect(),
            false => sites::seeds().take(seeds.len()).collect(),
        };
    }
    let is_default = !matches!(mode.as_deref(), Some("liveness" | "services" | "sites"))
        && std::env::var_os("QUORATE_SEEDS").is_none();
    parallel::run(&seeds, is_default)
}

fn corpus() -> impl Iterator<Item = u64> {
    let lines = CORPUS.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.split_whitespace().next()?.parse().ok())
}

fn range(text: &str) -> Option<std::ops::Range<u64>> {
    match text.split_once("..") {
        Some((from, until)) => Some(from.parse().ok()?..until.parse().ok()?),
        None => Some(1..text.parse::<u64>().ok()? + 1),
    }
}

/// Runs one seed in this process.
fn run_seed(seed: u64) -> ExitCode {
    if std::env::var_os("QUORATE_PRINT").is_some() {
        print_logs();
    }
    mad_turmoil::rand::set_rng(rand::rngs::StdRng::seed_from_u64(seed));
    let default_hook = std::panic::take_hook();
    // A task that panics must not be swallowed by the runtime.
    std::panic::set_hook(Box::new(move |panic| {
        default_hook(panic);
        fail(seed, "a panic");
    }));
    let trace_file = std::env::var_os("QUORATE_TRACE");
    let keep = trace_file.is_some();
    // A new thread draws the keys of its hash maps from the generator above.
    let run = if sites::is_site_run(seed) { sites::run } else { run::run };
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(move || run(seed, keep));
    let outcome = thread.expect("a thread can be started").join().expect("panics end the process");
    if let (Some(file), Some(text)) = (trace_file, &outcome.text) {
        std::fs::write(&file, text).expect("QUORATE_TRACE is a file that can be written");
        let mut history = Vec::new();
        quorate_history::write(&outcome.history, &mut history).expect("writing to memory cannot fail");
        std::fs::write(Path::new(&file).with_added_extension("history"), history)
            .expect("so is its neighbour");
    }
    println!("seed {seed}: trace {:016x}: {}", outcome.trace, outcome.summary);
    match outcome.violation {
        None => ExitCode::SUCCESS,
        Some(violation) => fail(seed, &violation),
    }
}

fn fail(seed: u64, why: &str) -> ! {
    println!("seed {seed}: {why}");
    println!("replay: QUORATE_SEED={seed} cargo test -p quorate-testkit --test simulation");
    std::process::exit(1)
}

/// Prints the nodes' logs, filtered by `RUST_LOG`, with the simulated time and the node.
fn print_logs() {
    let timestamp: fn(&mut Writer<'_>) -> std::fmt::Result =
        |line| write!(line, "{} node {}", sim::now().as_millis(), sim::here());
    let filter = std::env::var("RUST_LOG").unwrap_or_else(|_| "quorate=info".to_owned());
    // Other filters create hash maps as they run, which would change the hash keys of the run itself.
    let filter: Targets = filter.parse().expect("RUST_LOG is a list of TARGET=LEVEL");
    let lines =
        tracing_subscriber::fmt::layer().with_timer(timestamp).with_ansi(false).with_writer(std::io::stderr);
    tracing_subscriber::registry().with(filter).with(lines).init();
}
