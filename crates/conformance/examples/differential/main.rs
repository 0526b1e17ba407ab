//! Differential test: sends random commands to Quorate and to a real Redis or Valkey, and compares the replies.
//!
//! A run consists of rounds. Each round starts with two empty servers, generates commands from the seed and the round
//! number, and ends by reading all keys. A difference ends the round, which is then shrunk to the few commands that
//! still differ and printed with the arguments that reproduce it.
//!
//! ```text
//! differential --redis ADDRESS [--node ADDRESS] [--seed N] [--round N] [--commands N] [--differences N] [--only NAME]
//!              [--compare replies|eviction]
//!
//!   --redis        a Redis 7.0 or 8.2 or a Valkey 9.1; it is flushed
//!   --node         a Quorate node, also flushed; by default, a bare state in this process
//!   --seed         the random seed                                   default 1
//!   --round        run only this round
//!   --commands     stop after this many commands                     default 50000
//!   --differences  stop after this many differences                  default 5
//!   --only         generate only commands with this name prefix
//!   --compare      `eviction` compares accesses and survivors, and needs --node
//! ```

mod compare;
mod detect;
mod eviction;
mod explained;
mod inspect;
mod sides;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Instant;

use quorate_commands::{Args, resolve};
use quorate_conformance::golden::{quote, render};
use quorate_conformance::random::{Generator, Known, Reference, Request, Step, seeded, values};
use quorate_resp::{Protocol, Value};

use crate::compare::{Verdict, compare};
use crate::sides::{Bare, RawReply, Remote, Side};

/// Steps of a round.
const ROUND_STEPS: usize = 600;
/// Requests per pipeline.
const PIPELINE_REQUESTS: usize = 200;

fn main() -> ExitCode {
    let options = Options::parse();
    if options.compares_eviction {
        let node = options.node.as_deref().expect("--compare eviction needs --node");
        let differences =
            eviction::compare(&options.redis, node, &detect::detect(&options.redis).1, options.seed);
        println!("eviction: {differences} differences (seed {})", options.seed);
        return if differences == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    let mut pair = Pair::connect(&options);
    // Keep the message of a panicking command short, so that it does not clutter the report.
    std::panic::set_hook(Box::new(|panic| eprintln!("{panic}")));
    let started = Instant::now();
    let (mut requests, mut differences) = (0, 0);
    let mut explained: BTreeMap<&str, usize> = BTreeMap::new();
    let mut successes: BTreeMap<String, usize> = BTreeMap::new();
    let mut round = options.round.unwrap_or(0);
    while requests < options.commands && differences < options.differences {
        let outcome = pair.round(&options, round);
        requests += outcome.requests;
        for (reason, times) in outcome.explained {
            *explained.entry(reason).or_default() += times;
        }
        for (name, times) in outcome.successes {
            *successes.entry(name).or_default() += times;
        }
        if let Some(difference) = outcome.difference {
            differences += 1;
            println!("--- difference: seed {} round {round}, protocol {:?}", options.seed, protocol(round));
            println!("{}", difference.text);
            pair.report(round, difference.steps);
        }
        if options.round.is_some() {
            break;
        }
        round += 1;
    }
    for (reason, times) in explained {
        println!("{times:8} explained: {reason}");
    }
    let generator = Generator::new(seeded(0, 0), &pair.known, &options.only);
    let mut rare: Vec<_> =
        generator.names().map(|name| (successes.get(&name).copied().unwrap_or(0), name)).collect();
    rare.sort();
    let rare: Vec<_> = rare.iter().take(8).map(|(times, name)| format!("{name} {times}")).collect();
    println!("         fewest successful replies: {}", rare.join(", "));
    println!(
        "differential: {requests} commands, {differences} differences with {} (seed {}, {} s)",
        pair.reference.name(),
        options.seed,
        started.elapsed().as_secs()
    );
    if differences == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

#[derive(Default)]
struct Options {
    redis: String,
    node: Option<String>,
    seed: u64,
    round: Option<u64>,
    commands: usize,
    differences: usize,
    only: String,
    compares_eviction: bool,
}

impl Options {
    fn parse() -> Options {
        let mut options = Options { seed: 1, commands: 50_000, differences: 5, ..Options::default() };
        let mut words = std::env::args().skip(1);
        while let Some(name) = words.next() {
            let value = words.next().unwrap_or_else(|| panic!("{name} needs a value"));
            let number =
                || value.replace('_', "").parse().unwrap_or_else(|_| panic!("{name} takes a number"));
            match name.as_str() {
                "--redis" => options.redis = value,
                "--node" => options.node = Some(value),
                "--seed" => options.seed = number(),
                "--round" => options.round = Some(number()),
                "--commands" => options.commands = number() as usize,
                "--differences" => options.differences = number() as usize,
                "--only" => options.only = value,
                "--compare" if value == "eviction" || value == "replies" => {
                    options.compares_eviction = value == "eviction"
                }
                _ => panic!("{name} is not an option"),
            }
        }
        assert!(!options.redis.is_empty(), "--redis is required");
        options
    }
}

/// Both servers.
struct Pair {
    reference: Reference,
    known: Known,
    redis: Remote,
    ours: Box<dyn Side>,
}

/// The result of a round.
#[derive(Default)]
struct Outcome {
    requests: usize,
    explained: BTreeMap<&'static str, usize>,
    /// Number of successful replies, by command.
    successes: BTreeMap<String, usize>,
    difference: Option<Difference>,
}

struct Difference {
    /// The steps up to the one that differs.
    steps: Vec<Step>,
    /// Both replies, rendered.
    text: String,
}

impl Pair {
    fn connect(options: &Options) -> Pair {
        let ours: Box<dyn Side> = match &options.node {
            Some(address) => Box::new(Remote::connect(address, None)),
            None => Box::new(Bare::default()),
        };
        let (reference, known) = detect::detect(&options.redis);
        Pair { reference, known, redis: Remote::connect(&options.redis, Some(reference)), ours }
    }

    fn round(&mut self, options: &Options, round: u64) -> Outcome {
        let rng = seeded(options.seed, round);
        let mut generator = Generator::new(rng, &self.known, &options.only);
        let mut steps: Vec<Step> = (0..ROUND_STEPS).map(|_| generator.step()).collect();
        if !round.is_multiple_of(5) {
            steps.insert(0, values(None));
        }
        let drawn = steps.iter().map(Vec::len).sum();
        steps.insert(ROUND_STEPS / 2, inspect::state());
        steps.push(inspect::state());
        Outcome { requests: drawn, ..self.run(round, &steps) }
    }

    /// Runs steps on empty servers, up to the first difference.
    fn run(&mut self, round: u64, steps: &[Step]) -> Outcome {
        let mut outcome = Outcome::default();
        self.reset(round);
        let requests: Vec<(usize, &Request)> = steps
            .iter()
            .enumerate()
            .flat_map(|(i, step)| step.iter().map(move |request| (i, request)))
            .collect();
        for chunk in requests.chunks(PIPELINE_REQUESTS) {
            for (i, request, redis, ours) in self.call_both(chunk) {
                match compare(self.reference, request, &redis, &ours) {
                    Verdict::Same => {}
                    Verdict::Explained(reason) => *outcome.explained.entry(reason).or_default() += 1,
                    Verdict::Different => {
                        let text = describe(request, &redis, &ours);
                        outcome.difference = Some(Difference { steps: steps[..=i].to_vec(), text });
                        return outcome;
                    }
                }
                outcome.requests += 1;
                if !matches!(redis.value, Value::Error(_)) {
                    let words: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
                    let name = resolve(Args::new(&words))
                        .map_or_else(|_| String::new(), |command| command.full_name());
                    *outcome.successes.entry(name).or_default() += 1;
                }
            }
            if let Some((redis, ours)) = self.different_events() {
                let last = chunk.last().map_or(0, |(i, _)| *i);
                let text = describe_events(&redis, &ours);
                outcome.difference = Some(Difference { steps: steps[..=last].to_vec(), text });
                return outcome;
            }
        }
        outcome
    }

    fn different_events(&mut self) -> Option<(Vec<String>, Vec<String>)> {
        let (mut redis, mut ours) = (self.redis.events()?, self.ours.events()?);
        if self.reference == Reference::Valkey91 {
            // For an expiry in the past, Valkey emits `expired` where Redis emits `del`.
            redis.retain(|event| !event.contains(" del "));
            ours.retain(|event| !event.contains(" del "));
        }
        (redis != ours).then_some((redis, ours))
    }

    fn call_both<'a>(
        &mut self,
        chunk: &[(usize, &'a Request)],
    ) -> Vec<(usize, &'a Request, RawReply, RawReply)> {
        let requests: Vec<&Request> = chunk.iter().map(|(_, request)| *request).collect();
        self.ours.set_time(self.redis.time());
        let redis = self.redis.run(&requests);
        let ours = self.ours.run(&requests);
        let replies = redis.into_iter().zip(ours);
        chunk.iter().zip(replies).map(|((i, request), (redis, ours))| (*i, *request, redis, ours)).collect()
    }

    /// Shrinks `steps` by dropping halves, quarters and so on. Returns `None` if the difference does not reproduce.
    fn shrink(&mut self, round: u64, mut steps: Vec<Step>) -> Option<Vec<Step>> {
        // Split the long steps, which create values or inspect the state, into single requests.
        let apart = |step: Step| match step.len() {
            0..=4 => vec![step],
            _ => step.into_iter().map(|request| vec![request]).collect(),
        };
        steps = steps.into_iter().flat_map(apart).collect();
        steps = self.run(round, &steps).difference?.steps;
        let mut size = steps.len().div_ceil(2);
        loop {
            let mut at = 0;
            let mut helped = false;
            while at < steps.len() {
                let end = (at + size).min(steps.len());
                let without = [&steps[..at], &steps[end..]].concat();
                match self.run(round, &without).difference {
                    Some(difference) => (steps, helped) = (difference.steps, true),
                    None => at += size,
                }
            }
            if size == 1 && !helped {
                return Some(steps);
            }
            size = size.div_ceil(2);
        }
    }

    /// Shrinks the steps, and prints them with the replies that differ.
    fn report(&mut self, round: u64, steps: Vec<Step>) {
        let Some(steps) = self.shrink(round, steps) else {
            println!("(it did not come again)");
            return;
        };
        println!("settings {}", settings(self.reference, round).join(" "));
        self.reset(round);
        for request in steps.iter().flatten() {
            println!("> {}", line(request));
            for (_, request, redis, ours) in self.call_both(&[(0, request)]) {
                if matches!(compare(self.reference, request, &redis, &ours), Verdict::Different) {
                    println!("{}", describe(request, &redis, &ours));
                }
            }
            if let Some((redis, ours)) = self.different_events() {
                println!("{}", describe_events(&redis, &ours));
            }
        }
    }

    fn reset(&mut self, round: u64) {
        let settings = settings(self.reference, round);
        self.redis.reset(protocol(round), &settings);
        self.ours.reset(protocol(round), &settings);
        self.redis.events();
        self.ours.events();
    }
}

fn line(request: &Request) -> String {
    request.iter().map(|arg| quote(arg)).collect::<Vec<_>>().join(" ")
}

fn describe(request: &Request, redis: &RawReply, ours: &RawReply) -> String {
    let (mut redis_text, mut our_text) = (render(&redis.value, false), render(&ours.value, false));
    if redis_text == our_text {
        (redis_text, our_text) = (quote(&redis.raw), quote(&ours.raw));
    }
    format!("{}\n  redis   {redis_text}\n  quorate {our_text}", line(request))
}

/// Renders the events, starting at the first that differs.
fn describe_events(redis: &[String], ours: &[String]) -> String {
    let same = redis.iter().zip(ours).take_while(|(redis, ours)| redis == ours).count();
    let some = |events: &[String]| events.iter().skip(same).take(3).cloned().collect::<Vec<_>>().join(", ");
    format!("  redis   {}\n  quorate {}", some(redis), some(ours))
}

fn protocol(round: u64) -> Protocol {
    if round.is_multiple_of(2) { Protocol::Resp3 } else { Protocol::Resp2 }
}

/// Returns a round's settings: Redis' defaults, or limits so low that small values use the large encodings.
fn settings(reference: Reference, round: u64) -> Vec<&'static str> {
    let pairs: [[&str; 3]; 11] = [
        ["notify-keyspace-events", "KEA", "KEA"],
        ["hash-max-listpack-entries", "512", "4"],
        ["hash-max-listpack-value", "64", "8"],
        ["zset-max-listpack-entries", "128", "4"],
        ["zset-max-listpack-value", "64", "8"],
        ["set-max-intset-entries", "512", "4"],
        ["set-max-listpack-entries", "128", "4"],
        ["set-max-listpack-value", "64", "8"],
        ["stream-node-max-entries", "100", "3"],
        ["hll-sparse-max-bytes", "3000", "60"],
        ["list-max-listpack-size", "-2", "3"],
    ];
    let which = if round % 4 < 2 { 1 } else { 2 };
    let value = |pair: &[&'static str; 3]| match (reference, pair[0]) {
        // Since 7.2 a small set of strings is a listpack. Disable that to match 7.0.
        (Reference::Redis70, "set-max-listpack-entries") => "0",
        _ => pair[which],
    };
    pairs.iter().flat_map(|pair| [pair[0], value(pair)]).collect()
}
