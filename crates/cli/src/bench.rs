//! `quorate bench`: flags and output. The load generator is `quorate_load`.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use quorate_load::{Error, Options, Pattern, Plan, Report, Sizes, Target};

use crate::exit::{Code, Failure};
use crate::output;
use crate::password::PasswordArgs;
use crate::progress;
use crate::servers::Servers;
use crate::settings::duration;
use crate::tls::TlsArgs;

/// Arguments of `quorate bench`.
#[derive(Debug, Args)]
pub(crate) struct BenchArgs {
    /// Server addresses, also accepted as PORT or redis://…. Connections are spread over all addresses, and a
    /// lost connection reconnects to the next address.
    #[arg(value_name = "HOST:PORT", value_delimiter = ',', default_value = "127.0.0.1:6379")]
    addresses: Vec<String>,
    /// A predefined workload. set, get, incr and hset run that single command. P1 (office), P2 (everything
    /// logged) and P3 (flood of small files) model the state of a file-transfer site with three hosts.
    /// upkeep runs that site's periodic jobs, such as cleanup.
    #[arg(long, conflicts_with_all = ["mix", "command"])]
    profile: Option<String>,
    /// Built-in commands and their weights, such as set=1,get=10.
    #[arg(long, value_name = "NAME=WEIGHT,…")]
    mix: Option<String>,
    /// A custom command with the placeholders `__key__` and `__data__`, and an optional weight prefix such as
    /// "3=". Can be repeated.
    #[arg(long, value_name = "[WEIGHT=]COMMAND")]
    command: Vec<String>,
    /// A command to pipeline after each request, such as "WAIT 1 0". The pair is measured as one request.
    #[arg(long, value_name = "COMMAND")]
    then: Option<String>,
    /// Total number of connections across all threads [default: 50, or set by the profile].
    #[arg(short, long)]
    connections: Option<usize>,
    #[arg(short, long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256), help = "Number of threads")]
    threads: u16,
    /// Maximum number of in-flight requests per connection.
    #[arg(short, long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pipeline: u32,
    /// Target throughput across all connections, in requests per second (operations with P1 to P3). Latency
    /// is then measured from each request's scheduled start [default: unlimited, or set by the profile].
    #[arg(long, value_parser = rate::<1_000_000_000>)]
    rate: Option<f64>,
    /// Multiplier for the profile's rate. 0 means unlimited.
    #[arg(long, default_value_t = 1.0, value_parser = scale)]
    scale: f64,
    /// Duration of the run, excluding the warm-up [default: 10s, unless --requests is given].
    #[arg(short, long, value_name = "TIME", value_parser = duration)]
    duration: Option<Duration>,
    /// Total number of requests (operations with P1 to P3) across all connections.
    #[arg(short = 'n', long, value_parser = clap::value_parser!(u64).range(1..))]
    requests: Option<u64>,
    /// How long to send requests before measurement starts.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    warm_up: Option<Duration>,
    /// Number of distinct keys.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000_000))]
    keys: u64,
    /// Prefix of all keys [default: "key:", or "m:" with P1 to P3]. By default, keys of non-string types also
    /// include the type, as in "key:hash:".
    #[arg(long)]
    key_prefix: Option<String>,
    /// Key access pattern.
    #[arg(long, value_parser = pattern(), default_value = "random")]
    key_pattern: Pattern,
    /// Value size in bytes: fixed (128), a uniform range (10-1000), or sizes with weights (100:9,10000:1).
    #[arg(long, default_value = "128", value_name = "BYTES")]
    size: Sizes,
    /// Write every key once before the run, so that reads hit existing keys.
    #[arg(long)]
    prefill: bool,
    /// With P1 to P3: after the run, verify on every address that each acknowledged write is present, and
    /// that no write was applied twice or after being rejected. No other client may use the key prefix during
    /// the run.
    #[arg(long)]
    verify: bool,
    #[arg(long, help = "ACL user name [default: the default user]")]
    user: Option<String>,
    #[command(flatten)]
    password: PasswordArgs,
    #[arg(long, default_value_t = 0, help = "Database number")]
    db: u32,
    #[arg(long, help = "Use RESP3")]
    resp3: bool,
    #[command(flatten)]
    tls: TlsArgs,
    /// Timeout for connecting and for each reply. The connection is closed on timeout.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration)]
    timeout: Duration,
    #[arg(long, default_value_t = 1, help = "Random seed")]
    seed: u64,
    #[arg(long, help = "Print the result as one JSON object")]
    json: bool,
    /// Write the latency distribution to a file, in HdrHistogram's percentile format.
    #[arg(long, value_name = "FILE")]
    histogram: Option<PathBuf>,
}

/// Parses a rate of requests per second, up to `MAX`.
pub(crate) fn rate<const MAX: u32>(text: &str) -> anyhow::Result<f64> {
    let rate = text.parse().ok().filter(|rate: &f64| *rate > 0.0 && *rate <= f64::from(MAX));
    rate.with_context(|| format!("expected requests per second, above 0 and at most {MAX}"))
}

fn scale(text: &str) -> anyhow::Result<f64> {
    let scale = text.parse().ok().filter(|scale: &f64| (0.0..=1e6).contains(scale));
    scale.context("expected a number from 0 to 1000000")
}

fn pattern() -> impl TypedValueParser<Value = Pattern> {
    let names = Pattern::ALL.map(|(name, what, _)| PossibleValue::new(name).help(what));
    PossibleValuesParser::new(names).map(|chosen| {
        let known = Pattern::ALL.into_iter().find(|(name, ..)| *name == chosen);
        known.expect("the parser accepts only these names").2
    })
}

impl BenchArgs {
    fn plan(&self) -> Result<Plan, Failure> {
        let Servers { addresses, user, password, tls } =
            Servers::read(&self.addresses, self.user.as_deref(), &self.password, &self.tls)?;
        let target =
            Target { addresses, user, password, db: self.db, resp3: self.resp3, timeout: self.timeout, tls };
        let options = Options {
            target,
            profile: self.profile.clone(),
            mix: self.mix.clone(),
            commands: self.command.clone(),
            then: self.then.clone(),
            connections: self.connections,
            threads: self.threads,
            pipeline: self.pipeline,
            rate: self.rate,
            scale: self.scale,
            duration: self.duration,
            requests: self.requests,
            warm_up: self.warm_up.unwrap_or_default(),
            keys: self.keys,
            key_prefix: self.key_prefix.clone(),
            key_pattern: self.key_pattern,
            sizes: self.size.clone(),
            prefills: self.prefill,
            verifies: self.verify,
            seed: self.seed,
        };
        Plan::new(options).map_err(|error| crate::usage(error.to_string()))
    }
}

/// Runs the benchmark and prints the report.
pub(crate) fn run(args: &BenchArgs) -> Result<(), Failure> {
    let plan = Arc::new(args.plan()?);
    output::note_if_unoptimised();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let report = runtime.block_on(run_workload(&plan, args.json)).map_err(failure)?;
    if let Some(file) = &args.histogram {
        std::fs::write(file, report.distribution())
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    if args.json {
        output::line(&serde_json::to_string(&report).expect("a report is always JSON"));
    } else {
        output::text(&report.text());
    }
    if !report.is_valid() {
        let reason = anyhow!("verification failed: the stored data does not match the acknowledged writes");
        return Err(Failure { reported: !args.json, ..Failure::new(Code::Failed, reason) });
    }
    if !report.has_successes() {
        return Err(Failure::new(Code::Unavailable, anyhow!("no request succeeded")));
    }
    Ok(())
}

/// Runs the workload with a live status line on a terminal. Ctrl-C ends the run early, and still yields a report.
async fn run_workload(plan: &Arc<Plan>, is_json: bool) -> Result<Report, Error> {
    let mut progress = progress::terminal_only(is_json);
    let interrupt = async {
        let _ = tokio::signal::ctrl_c().await;
    };
    quorate_load::run(plan, interrupt, |line| progress.show(line.unwrap_or_default())).await
}

fn failure(error: Error) -> Failure {
    let code = match &error {
        Error::Connect { source, .. } if source.kind() == ErrorKind::PermissionDenied => Code::Refused,
        Error::Connect { .. } => Code::Unavailable,
        Error::Prepare(_) | Error::Thread(_) | Error::Ended => Code::Failed,
    };
    match &error {
        Error::Connect { source, .. } if source.kind() == ErrorKind::ConnectionRefused => Failure::new(
            code,
            anyhow!(
                "{error}: connection refused; specify a running node as HOST:PORT (`quorate dev` starts \
                 at port 7001)"
            ),
        ),
        _ => Failure::new(code, error.into()),
    }
}
