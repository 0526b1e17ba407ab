//! The options of a run, and the validated plan that is built from them.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::connection::Target;
use crate::keys::{Keys, Pattern, Sizes, filler};
use crate::mix::{Dataset, Mix, MixError};
use crate::nodeapi::{self, PROFILES, Profile};
use crate::tally::Names;

/// The most connections of one run.
const CONNECTIONS_MAX: usize = 100_000;
/// The duration of a run that has neither a time limit nor a request limit.
const DEFAULT_DURATION: Duration = Duration::from_secs(10);
/// The size of the filler that a site's values are sliced from.
const SITE_FILLER_BYTES: usize = 1 << 20;

/// The options of a benchmark run.
#[derive(Debug, Clone)]
pub struct Options {
    /// The servers. Connections are spread over all addresses, and fail over to the next one.
    pub target: Target,
    /// `set`, `get`, `incr` or `hset` for that command alone; `P1`, `P2` or `P3` for the model of a file-transfer site.
    pub profile: Option<String>,
    /// Known commands with weights, such as `set=1,get=10`. Excludes `profile`.
    pub mix: Option<String>,
    /// Command templates with `__key__` and `__data__`, and an optional weight prefix such as `3=`.
    pub commands: Vec<String>,
    /// A command that is pipelined after each request and timed with it, such as `WAIT 1 0`.
    pub then: Option<String>,
    /// Total connections. `None` means the profile's number, or else 50.
    pub connections: Option<usize>,
    /// Worker threads, at least 1.
    pub threads: u16,
    /// Requests in flight per connection, at least 1.
    pub pipeline: u32,
    /// Total requests (for a site: operations) per second. `None` means the profile's rate, or else unlimited.
    pub rate: Option<f64>,
    /// Multiplies the profile's rate. 0 means unlimited.
    pub scale: f64,
    /// The duration, without the warm-up. `None` means until all `requests` are sent, or else ten seconds.
    pub duration: Option<Duration>,
    /// Total number of requests (for a site: operations).
    pub requests: Option<u64>,
    /// Time at the start during which nothing is counted.
    pub warm_up: Duration,
    /// The number of keys, at least 1.
    pub keys: u64,
    /// The prefix of all keys. `None` means `key:`, or `m:` for a site.
    pub key_prefix: Option<String>,
    /// The distribution of keys.
    pub key_pattern: Pattern,
    /// The distribution of value sizes.
    pub sizes: Sizes,
    /// Whether to write every key once before the run.
    pub prefills: bool,
    /// Whether to check at the end that every address holds the acknowledged writes. Only for a site.
    pub verifies: bool,
    /// The random seed.
    pub seed: u64,
}

/// Why [`Options`] are invalid.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
#[non_exhaustive]
pub enum OptionsError {
    #[error("no server address given")]
    NoAddress,
    #[error("--verify requires --profile P1, P2 or P3")]
    VerifyWithoutSite,
    #[error("--then cannot be used with the profiles P1, P2 and P3")]
    ThenWithSite,
    #[error("--prefill cannot be used with the profiles P1, P2 and P3, which create their own data")]
    PrefillWithSite,
    #[error(
        "invalid --connections {connections}: expected from {threads} (one per thread) to {CONNECTIONS_MAX}"
    )]
    Connections { connections: usize, threads: usize },
    #[error("--requests must be at least --threads")]
    TooFewRequests,
    #[error(transparent)]
    Mix(#[from] MixError),
}

/// The kind of workload.
#[derive(Debug)]
pub(crate) enum Workload {
    /// Independent commands.
    Commands(Arc<Mix>),
    /// The model of a site.
    Site(Profile),
}

/// A validated benchmark run.
#[derive(Debug)]
pub struct Plan {
    pub(crate) workload: Workload,
    /// The workload's name in reports.
    pub(crate) title: String,
    pub(crate) target: Target,
    pub(crate) connections: usize,
    pub(crate) threads: usize,
    pub(crate) pipeline: usize,
    pub(crate) rate: Option<f64>,
    pub(crate) duration: Option<Duration>,
    pub(crate) requests: Option<u64>,
    pub(crate) warm_up: Duration,
    pub(crate) dataset: Dataset,
    pub(crate) site_filler: Vec<u8>,
    pub(crate) names: Names,
    pub(crate) seed: u64,
    /// Distinguishes this run from others on the same data.
    pub(crate) label: String,
    pub(crate) prefills: bool,
    pub(crate) verifies: bool,
}

impl Plan {
    /// Validates the options and fills in the defaults.
    ///
    /// # Errors
    /// An option is invalid, or contradicts another.
    pub fn new(options: Options) -> Result<Self, OptionsError> {
        if options.target.addresses.is_empty() {
            return Err(OptionsError::NoAddress);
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
            return Err(OptionsError::VerifyWithoutSite);
        }
        if options.then.is_some() && site.is_some() {
            return Err(OptionsError::ThenWithSite);
        }
        if options.prefills && site.is_some() {
            return Err(OptionsError::PrefillWithSite);
        }
        let connections = options.connections.unwrap_or(site.map_or(50, |site| site.connections));
        let threads = usize::from(options.threads);
        if connections < threads || connections > CONNECTIONS_MAX {
            return Err(OptionsError::Connections { connections, threads });
        }
        if options.requests.is_some_and(|requests| requests < threads as u64) {
            return Err(OptionsError::TooFewRequests);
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
            dataset: Dataset {
                keys: Keys::new(prefix.to_owned(), options.keys, options.key_pattern),
                sizes: options.sizes,
                filler: filler(filler_bytes, options.seed),
            },
            site_filler: filler(if site.is_some() { SITE_FILLER_BYTES } else { 0 }, options.seed),
            names,
            seed: options.seed,
            label: label(),
            prefills: options.prefills,
            verifies: options.verifies,
            target: options.target,
        })
    }
}

/// Returns a unique label for this run.
#[expect(clippy::disallowed_methods, reason = "only used as a unique name")]
fn label() -> String {
    let millis = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_millis());
    format!("{millis:x}-{:x}", std::process::id())
}
