//! What is asked for, checked and complete.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::connection::Target;
use crate::keys::{Keys, Pattern, Sizes, filler};
use crate::mix::{Dataset, Mix};
use crate::nodeapi::{self, PROFILES, Profile};
use crate::tally::Names;

/// The most connections of one run.
const CONNECTIONS_MAX: usize = 100_000;
/// How long a run takes that is bounded neither by time nor by number.
const DEFAULT_DURATION: Duration = Duration::from_secs(10);
/// What values of a site are cut from, in bytes.
const SITE_FILLER_BYTES: usize = 1 << 20;

/// What to send where, how fast and for how long.
#[derive(Debug, Clone)]
pub struct Options {
    /// Where to connect; connections are spread over all addresses, and one that is lost goes to the next.
    pub target: Target,
    /// `set`, `get`, `incr`, `hset`: that command alone. `P1`, `P2`, `P3`: the model of a file-transfer site.
    pub profile: Option<String>,
    /// Known commands and their weights, `set=1,get=10`; excludes `profile`.
    pub mix: Option<String>,
    /// Commands with `__key__` and `__data__`, with a weight if one begins with `3=`.
    pub commands: Vec<String>,
    /// A command that is sent right behind each of them and waited for with it, such as `WAIT 1 0`.
    pub then: Option<String>,
    /// Connections of all threads together; `None`: 50, or as the profile has it.
    pub connections: Option<usize>,
    /// Threads, from 1 on.
    pub threads: u16,
    /// Requests of a connection that may be open at a time, from 1 on.
    pub pipeline: u32,
    /// Requests (of a site: operations) a second of all connections together; `None`: as fast as it goes, or as the
    /// profile has it.
    pub rate: Option<f64>,
    /// Times the rate of the profile; 0: as fast as it goes.
    pub scale: f64,
    /// How long, the warm-up not counted; `None`: ten seconds, or until all `requests` are sent.
    pub duration: Option<Duration>,
    /// How many requests (of a site: operations), of all connections together.
    pub requests: Option<u64>,
    /// How long to send before anything is counted.
    pub warm_up: Duration,
    /// How many keys there are, from 1 on.
    pub keys: u64,
    /// What all keys begin with; `None`: `key:`, of a site `m:`.
    pub key_prefix: Option<String>,
    /// In which order keys are used.
    pub key_pattern: Pattern,
    /// Bytes of a value.
    pub sizes: Sizes,
    /// Whether to write every key once before the run.
    pub prefills: bool,
    /// Whether to compare, at the end and on every address, what was acknowledged with what is there. Of a site alone.
    pub verifies: bool,
    /// What chance follows from.
    pub seed: u64,
}

/// What is sent.
#[derive(Debug)]
pub(crate) enum Workload {
    /// Commands without a meaning.
    Commands(Arc<Mix>),
    /// The model of a site.
    Site(Profile),
}

/// A whole run.
#[derive(Debug)]
pub struct Plan {
    pub(crate) workload: Workload,
    /// What reports call it.
    pub(crate) title: String,
    pub(crate) target: Target,
    pub(crate) connections: usize,
    pub(crate) threads: usize,
    pub(crate) pipeline: usize,
    pub(crate) rate: Option<f64>,
    pub(crate) duration: Option<Duration>,
    pub(crate) requests: Option<u64>,
    pub(crate) warm_up: Duration,
    pub(crate) dataset: Arc<Dataset>,
    pub(crate) site_filler: Arc<Vec<u8>>,
    pub(crate) names: Names,
    pub(crate) seed: u64,
    /// What tells this run from others on the same data.
    pub(crate) label: String,
    pub(crate) prefills: bool,
    pub(crate) verifies: bool,
}

impl Plan {
    /// Completes what is asked for.
    ///
    /// # Errors
    /// A sentence on what is contradictory or unknown.
    pub fn new(options: Options) -> Result<Self, String> {
        if options.target.addresses.is_empty() {
            return Err("no server address given".into());
        }
        let profile = options.profile.as_deref();
        let site = profile.and_then(|name| PROFILES.iter().find(|site| site.name.eq_ignore_ascii_case(name)));
        let (workload, names, title) = match site {
            Some(site) => (Workload::Site(*site), nodeapi::names(), site.name.to_owned()),
            None => {
                let chosen = profile.or(options.mix.as_deref());
                let chosen = chosen.or_else(|| options.commands.is_empty().then_some("set"));
                let mut mix = Mix::parse(chosen, &options.commands, options.key_prefix.is_none())?;
                if let Some(line) = &options.then {
                    mix.follow_with(line)?;
                }
                let requests: Vec<_> = mix.templates.iter().map(|template| template.name.clone()).collect();
                let title = requests.join(", ")
                    + &options.then.iter().map(|then| format!("; {then}")).collect::<String>();
                (Workload::Commands(Arc::new(mix)), Names { requests, operations: Vec::new() }, title)
            }
        };
        if options.verifies && site.is_none() {
            return Err("--verify requires --profile P1, P2 or P3".into());
        }
        if options.then.is_some() && site.is_some() {
            return Err("--then cannot be used with the profiles P1, P2 and P3".into());
        }
        if options.prefills && site.is_some() {
            return Err(
                "--prefill cannot be used with the profiles P1, P2 and P3, which create their own data"
                    .into(),
            );
        }
        let connections = options.connections.unwrap_or(site.map_or(50, |site| site.connections));
        let threads = usize::from(options.threads);
        if connections < threads || connections > CONNECTIONS_MAX {
            return Err(format!(
                "invalid --connections {connections}: expected from {threads} (one per thread) to {CONNECTIONS_MAX}"
            ));
        }
        if options.requests.is_some_and(|requests| requests < threads as u64) {
            return Err("--requests must be at least --threads".into());
        }
        let own = site.filter(|_| options.scale > 0.0).map(|site| site.operations_rate() * options.scale);
        let prefix = options.key_prefix.as_deref().unwrap_or(if site.is_some() { "m:" } else { "key:" });
        let filler_bytes = 2 * options.sizes.max() + 4096;
        Ok(Self {
            workload,
            title,
            connections,
            threads,
            pipeline: options.pipeline as usize,
            rate: options.rate.or(own),
            duration: options.duration.or(options.requests.is_none().then_some(DEFAULT_DURATION)),
            requests: options.requests,
            warm_up: options.warm_up,
            dataset: Arc::new(Dataset {
                keys: Keys::new(prefix.to_owned(), options.keys, options.key_pattern),
                sizes: options.sizes,
                filler: filler(filler_bytes, options.seed),
            }),
            site_filler: Arc::new(if site.is_some() {
                filler(SITE_FILLER_BYTES, options.seed)
            } else {
                Vec::new()
            }),
            names,
            seed: options.seed,
            label: label(),
            prefills: options.prefills,
            verifies: options.verifies,
            target: options.target,
        })
    }
}

/// What no other run is called.
#[expect(clippy::disallowed_methods, reason = "a name for people and keys; nothing is decided by it")]
fn label() -> String {
    let millis = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_millis());
    format!("{millis:x}-{:x}", std::process::id())
}
