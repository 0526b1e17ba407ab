//! `quorate bench`: the flags of a load, and what is shown of it. The load itself is `quorate_load`'s.

use std::io::{ErrorKind, IsTerminal, Write};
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
use crate::servers::Servers;
use crate::settings::duration;
use crate::tls::TlsArgs;

/// What to send where, how fast and for how long.
#[derive(Debug, Args)]
pub(crate) struct BenchArgs {
    /// Where to connect, also as PORT or redis://…; connections are spread over all addresses, and one that is lost goes to the next.
    #[arg(value_name = "HOST:PORT", value_delimiter = ',', default_value = "127.0.0.1:6379")]
    addresses: Vec<String>,
    /// set, get, incr, hset: that command alone. P1 (office), P2 (everything logged), P3 (flood of small files):
    /// the model of a file-transfer site's state, at the rates of three hosts.
    #[arg(long, conflicts_with_all = ["mix", "command"])]
    profile: Option<String>,
    /// Known commands and their weights, such as set=1,get=10.
    #[arg(long, value_name = "NAME=WEIGHT,…")]
    mix: Option<String>,
    /// A command with `__key__` and `__data__`, with a weight if it begins with "3="; may be repeated.
    #[arg(long, value_name = "[WEIGHT=]COMMAND")]
    command: Vec<String>,
    /// A command that is sent right behind each request and waited for with it, such as "WAIT 1 0"; they count as one.
    #[arg(long, value_name = "COMMAND")]
    then: Option<String>,
    /// Connections of all threads together [default: 50, or as the profile has it].
    #[arg(short, long)]
    connections: Option<usize>,
    #[arg(short, long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256), help = "Threads")]
    threads: u16,
    /// Requests of a connection that may be open at a time.
    #[arg(short, long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pipeline: u32,
    /// Requests (with P1 to P3: operations) a second of all connections together. Delays then count from when a
    /// request was due [default: as fast as it goes, or as the profile has it].
    #[arg(long, value_parser = rate)]
    rate: Option<f64>,
    /// Times the rate of the profile; 0: as fast as it goes.
    #[arg(long, default_value_t = 1.0, value_parser = scale)]
    scale: f64,
    /// How long, the warm-up not counted [default: 10s, unless --requests is given].
    #[arg(short, long, value_name = "TIME", value_parser = duration)]
    duration: Option<Duration>,
    /// How many requests (with P1 to P3: operations), of all connections together.
    #[arg(short = 'n', long, value_parser = clap::value_parser!(u64).range(1..))]
    requests: Option<u64>,
    /// How long to send before anything is counted.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    warm_up: Option<Duration>,
    /// How many keys there are.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000_000))]
    keys: u64,
    /// What all keys begin with [default: "key:", with P1 to P3 "m:"]. Unless it is given, keys that do not hold strings
    /// go on with what they hold, as in "key:hash:".
    #[arg(long)]
    key_prefix: Option<String>,
    /// In which order keys are used.
    #[arg(long, value_parser = pattern(), default_value = "random")]
    key_pattern: Pattern,
    /// Bytes of a value: 128, or 10-1000 (all lengths alike), or 100:9,10000:1 (lengths and weights).
    #[arg(long, default_value = "128", value_name = "BYTES")]
    size: Sizes,
    /// Write every key once before the run, so that reads find something.
    #[arg(long)]
    prefill: bool,
    /// Check at the end, on every address, that all that was acknowledged is there, and nothing twice or refused.
    /// For P1 to P3. Nobody else may use the key prefix meanwhile.
    #[arg(long)]
    verify: bool,
    #[arg(long, help = "User of the server [default: its default user]")]
    user: Option<String>,
    #[command(flatten)]
    password: PasswordArgs,
    #[arg(long, default_value_t = 0, help = "Database")]
    db: u32,
    #[arg(long, help = "Speak RESP3")]
    resp3: bool,
    #[command(flatten)]
    tls: TlsArgs,
    /// How long a connection attempt or a reply may take; the connection is given up then.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration)]
    timeout: Duration,
    #[arg(long, default_value_t = 1, help = "What chance follows from")]
    seed: u64,
    #[arg(long, help = "Print one JSON object")]
    json: bool,
    /// Write the distribution of all delays to a file, as HdrHistogram's tools print it.
    #[arg(long, value_name = "FILE")]
    histogram: Option<PathBuf>,
}

fn rate(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(rate) if rate > 0.0 && rate <= 1e9 => Ok(rate),
        _ => Err("must be a number above 0, in requests a second".into()),
    }
}

fn scale(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(scale) if (0.0..=1e6).contains(&scale) => Ok(scale),
        _ => Err("must be a number from 0 to 1000000".into()),
    }
}

fn pattern() -> impl TypedValueParser<Value = Pattern> {
    let names = Pattern::ALL.map(|(name, what, _)| PossibleValue::new(name).help(what));
    PossibleValuesParser::new(names).map(|chosen| {
        let known = Pattern::ALL.into_iter().find(|(name, ..)| *name == chosen);
        known.expect("no other name is taken").2
    })
}

impl BenchArgs {
    fn plan(&self) -> Result<Plan, Failure> {
        let Servers { addresses, user, password, tls } =
            Servers::read(&self.addresses, self.user.as_deref(), &self.password, &self.tls)?;
        let target =
            Target { addresses, user, password, db: self.db, resp3: self.resp3, time_max: self.timeout, tls };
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
        Plan::make(options).map_err(crate::usage)
    }
}

/// Runs the load and prints what came of it.
pub(crate) fn run(args: &BenchArgs) -> Result<(), Failure> {
    let plan = Arc::new(args.plan()?);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let report = runtime.block_on(carry_out(&plan, !args.json)).map_err(failure)?;
    if let Some(file) = &args.histogram {
        std::fs::write(file, report.distribution())
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    if args.json {
        output::line(&serde_json::to_string(&report).expect("a report is always JSON"));
    } else {
        output::text(&report.text());
    }
    if !report.holds() {
        let reason = anyhow!("not all that was acknowledged holds");
        return Err(Failure { said: !args.json, ..Failure::new(Code::Failed, reason) });
    }
    if !report.is_answered() {
        return Err(Failure::new(Code::Unavailable, anyhow!("no request was answered well")));
    }
    Ok(())
}

/// Shows each second on a terminal. An interrupt ends the run early, and what came of it is told all the same.
async fn carry_out(plan: &Arc<Plan>, live: bool) -> Result<Report, Error> {
    let live = live && std::io::stderr().is_terminal();
    let interrupt = async {
        let _ = tokio::signal::ctrl_c().await;
    };
    let show = |line: Option<&str>| {
        if live {
            output::note(&format!("\r\x1b[K{}", line.unwrap_or_default()));
            let _ = std::io::stderr().flush();
        }
    };
    quorate_load::run(plan, interrupt, show).await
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
                "{error}: the connection is refused; name a node as HOST:PORT, one of `quorate dev` as 7001"
            ),
        ),
        _ => Failure::new(code, error.into()),
    }
}
