//! Mutation testing of the simulation: enables one deliberate bug, and runs seeds until one fails.
//!
//! ```text
//! cargo test -p quorate-testkit --test simulation -- mutations           all mutations, with a table
//! cargo test -p quorate-testkit --test simulation -- mutations quick     a few, in a minute
//! cargo test -p quorate-testkit --test simulation -- mutations NAME …    the named ones
//! ```
//!
//! `QUORATE_SEEDS=100` gives up on a mutation after 100 seeds. `quorate_mutations::Mutation` lists the bugs.

use std::process::ExitCode;
use std::sync::Mutex;

use quorate_mutations::Mutation;

use crate::parallel::for_each_parallel;
use crate::worker::{SeedResult, Worker};
use crate::{services, sites};

/// The mutations of `quick`, which the first seeds find.
const QUICK: [Mutation; 10] = [
    Mutation::ConflictKept,
    Mutation::Unsynced,
    Mutation::SnapshotWithoutOrigins,
    Mutation::BatchTwice,
    Mutation::RepliesSwapped,
    Mutation::SwapGroups,
    Mutation::RunBehindDroppedGroup,
    Mutation::InvalidationDelayed,
    Mutation::SubscriberKept,
    Mutation::UnjudgedWrite,
];
/// The mutations that only service runs can find.
const IN_SERVICES: [Mutation; 7] = [
    Mutation::RollbackForgotten,
    Mutation::LatestRelativeWins,
    Mutation::EntryNotArchived,
    Mutation::RangeWithoutSnapshot,
    Mutation::OnePeerRemoves,
    Mutation::OldVoterServes,
    Mutation::SourceErrorIsEmpty,
];
/// The mutations that only site runs can find.
const IN_SITES: [Mutation; 10] = [
    Mutation::LiveQuorumIgnored,
    Mutation::OwnCopyChosen,
    Mutation::ArchiveOverlooked,
    Mutation::EverySurvivorFounds,
    Mutation::ReturnOverlooked,
    Mutation::AbortForgotten,
    Mutation::FenceUnsaved,
    Mutation::FenceNotPassedOn,
    Mutation::ServesBeforeMeeting,
    Mutation::LineageFences,
];
/// A mutation that needs more seeds counts as not found.
const SEEDS_MAX: u64 = 2_000;
/// The maximum length of a failure summary.
const SUMMARY_CHARS_MAX: usize = 110;

/// A mutation, and the first seed that found it with the failure summary.
type Row = (Mutation, Option<(u64, String)>);

/// Searches for the named mutations, or for all. Fails if one is not found.
pub(crate) fn find(names: &[String]) -> ExitCode {
    if !quorate_mutations::ARE_BUILT {
        println!("nothing is wrong with an optimised program: build it without --release");
        return ExitCode::FAILURE;
    }
    let seeds_max = std::env::var("QUORATE_SEEDS").map_or(SEEDS_MAX, |text| text.parse().expect("a number"));
    let is_named = |mutation: &Mutation| names.iter().any(|name| name == mutation.name());
    let wanted: Vec<Mutation> = match names {
        [] => Mutation::ALL.to_vec(),
        [quick] if quick == "quick" => QUICK.to_vec(),
        _ => Mutation::ALL.iter().copied().filter(is_named).collect(),
    };
    assert!(wanted.len() >= names.len(), "one of these is not a mutation: {names:?}");
    let rows = Mutex::new(Vec::<(usize, Row)>::new());
    for_each_parallel(&wanted, |unmutated, index, mutation| {
        let mut mutated = Worker::start(Some(mutation));
        let seeds: Vec<u64> = if IN_SERVICES.contains(&mutation) {
            services::seeds().take(seeds_max as usize).collect()
        } else if IN_SITES.contains(&mutation) {
            sites::seeds().take(seeds_max as usize).collect()
        } else {
            (1..=seeds_max).collect()
        };
        let found = seeds.into_iter().find_map(|seed| {
            let result = mutated.run(seed);
            // A seed that also fails without the mutation proves nothing.
            (!result.status.success() && unmutated.run(seed).status.success())
                .then(|| (seed, failure_summary(&result, seed)))
        });
        println!("{}", line(mutation, found.as_ref()));
        rows.lock().expect("no thread panics").push((index, (mutation, found)));
    });
    let mut rows = rows.into_inner().expect("no thread panics");
    rows.sort_by_key(|(index, _)| *index);
    report(rows.into_iter().map(|(_, row)| row).collect(), seeds_max)
}

fn line(mutation: Mutation, found: Option<&(u64, String)>) -> String {
    match found {
        Some((seed, summary)) => format!("{}: seed {seed}: {summary}", mutation.name()),
        None => format!("{}: not found", mutation.name()),
    }
}

fn report(rows: Vec<Row>, seeds_max: u64) -> ExitCode {
    println!("\n| mutation | what the product does wrong | seeds | found by |\n|---|---|---|---|");
    for (mutation, found) in &rows {
        let (seeds, said) = match found {
            Some((seed, said)) => (seed.to_string(), said.replace('|', "\\|")),
            None => (format!("> {seeds_max}"), "nobody".to_owned()),
        };
        println!("| `{}` | {} | {seeds} | {said} |", mutation.name(), mutation.what());
    }
    let mut seeds: Vec<u64> = rows.iter().filter_map(|(_, found)| Some(found.as_ref()?.0)).collect();
    seeds.sort_unstable();
    let median = seeds.get(seeds.len() / 2).copied().unwrap_or_default();
    println!("\n{} of {} mutations found, the median by seed {median}", seeds.len(), rows.len());
    if seeds.len() == rows.len() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Summarises why a run failed: an assertion in the product, the kinds of anomalies, or a violated invariant.
fn failure_summary(result: &SeedResult, seed: u64) -> String {
    let output = &result.output;
    let mut after_panic = output.lines().skip_while(|line| !line.contains("panicked at")).skip(1);
    let anomalies: Vec<&str> = output.lines().filter_map(|line| Some(line.split_once(" × ")?.1)).collect();
    let prefix = format!("seed {seed}: ");
    let mut violation = output.lines().filter_map(|line| line.strip_prefix(&prefix));
    let text = match (after_panic.next(), violation.next_back()) {
        (Some(assertion), _) => format!("an assertion of the product: {assertion}"),
        _ if !anomalies.is_empty() => format!("the clients: {}", anomalies.join(", ")),
        (None, Some(violation)) => format!("an invariant: {violation}"),
        (None, None) => format!("its end: {}", result.status),
    };
    if text.chars().count() > SUMMARY_CHARS_MAX {
        text.chars().take(SUMMARY_CHARS_MAX).chain(['…']).collect()
    } else {
        text
    }
}
