//! `quorate chaos`: injects faults under load and checks the client history for anomalies.
//!
//! [`quorate_chaos`] has the workloads, the faults and the HTML report; [`quorate_history`] has the checkers.

use std::ffi::OsString;
use std::fs::File;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io::{BufReader, BufWriter};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use clap::{Args, ValueEnum};
use quorate_chaos::{
    Cluster, ClusterOptions, FaultKind, Faults, Login, Options, Requirement, Sentinels, Target, Workload,
};
use quorate_history::{History, Tolerances, Verdict};
use quorate_settings::HostPort;

use crate::endpoint::{Endpoint, Fallback};
use crate::exit::{Code, Failure};
use crate::output;
use crate::password::PasswordArgs;
use crate::progress::{self, Progress};
use crate::servers::Servers;
use crate::settings::duration;
use crate::tls::TlsArgs;
use crate::url::UrlArgs;
use crate::usage;

/// How long the nodes of `--start` may take to become ready.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `quorate chaos`.
#[derive(Debug, Args)]
pub(crate) struct ChaosArgs {
    /// The servers to test, Quorate or Redis. Defaults to the nodes of the cluster at --url, or of a running
    /// `quorate dev`.
    #[arg(value_name = "HOST:PORT", value_delimiter = ',')]
    addresses: Vec<String>,
    #[command(flatten)]
    url: UrlArgs,
    /// Discover the master through these Sentinels instead of listing servers.
    #[arg(long, value_name = "NAME@HOST:PORT,…", conflicts_with = "addresses", value_parser = parse_sentinels)]
    sentinel: Option<SentinelArg>,
    /// Start a local cluster of N nodes and inject faults into it.
    #[arg(long, value_name = "N", conflicts_with_all = ["addresses", "sentinel"], value_parser = clap::value_parser!(u16).range(1..=15))]
    start: Option<u16>,
    /// With --start: give each node its own network namespace and file system, for partition and full-disk
    /// faults. Requires root.
    #[arg(long, requires = "start")]
    own_hosts: bool,
    /// With --start: the first client port. Admin ports start at PORT+20, and peer ports at PORT+40.
    #[arg(long, value_name = "PORT", requires = "start", default_value_t = 7501, value_parser = clap::value_parser!(u16).range(1..=60_000))]
    base_port: u16,
    /// With --start: the directory for data and logs. It must be empty.
    #[arg(long, requires = "start", default_value = "quorate-chaos")]
    dir: PathBuf,
    /// With --start: the quorate binary that the nodes run. Defaults to this binary.
    #[arg(long, value_name = "FILE", requires = "start")]
    program: Option<PathBuf>,
    /// With --start: the cluster's `acknowledge` setting [default: disk].
    #[arg(long, value_name = "LEVEL", requires = "start")]
    acknowledge: Option<Acknowledge>,
    /// With --start: the faults to inject: kill, kill-all, power-cut, pause, restart, transfer, membership, image,
    /// wipe, clock, cut, cut-one-way, loss, full-disk, none. clock requires libfaketime; cut, cut-one-way, loss and
    /// full-disk require --own-hosts. With --acknowledge memory, power-cut replaces kill-all and runs its own
    /// workload [default: all available, except power-cut].
    #[arg(long, requires = "start", value_delimiter = ',', value_parser = parse_fault)]
    faults: Vec<FaultArg>,
    /// A shell command that injects a fault and exits when the fault is over. Can be repeated.
    #[arg(long, value_name = "NAME=COMMAND", value_parser = parse_fault_command)]
    fault: Vec<FaultCommand>,
    /// Interval between faults.
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = duration)]
    pause: Duration,
    /// The workloads to run: keys, transactions, queues, expiry, locks, streams, messages [default: all].
    #[arg(long, value_delimiter = ',', value_parser = parse_workload)]
    load: Vec<Workload>,
    /// Number of clients per workload.
    #[arg(short, long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=60))]
    clients: u32,
    /// Requests per second per client.
    #[arg(long, default_value_t = 50.0, value_parser = crate::bench::rate::<100_000>)]
    rate: f64,
    /// Duration of the run.
    #[arg(short, long, value_name = "TIME", default_value = "1m", value_parser = duration)]
    duration: Duration,
    /// How long a client waits for a reply before it closes its connection.
    #[arg(long, value_name = "TIME", default_value = "12s", value_parser = duration)]
    timeout: Duration,
    /// The servers' `hold-max`. A write without a reply must take effect within twice this time, or never.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration)]
    hold_max: Duration,
    #[arg(long, default_value_t = 1, help = "Random seed")]
    seed: u64,
    #[arg(long, help = "ACL user name [default: the default user]")]
    user: Option<String>,
    #[command(flatten)]
    password: PasswordArgs,
    #[command(flatten)]
    tls: TlsArgs,
    /// Output file for the history of requests and replies.
    #[arg(long, value_name = "FILE", default_value = "quorate-chaos.history")]
    history: PathBuf,
    /// Output file for the HTML report, which shows the run and each anomaly.
    #[arg(long, value_name = "FILE", default_value = "quorate-chaos.html")]
    page: PathBuf,
    /// Check an existing history file, without connecting to any server.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["addresses", "sentinel", "start", "fault"])]
    judge: Option<PathBuf>,
    /// Print the result as one JSON object.
    #[arg(long)]
    json: bool,
    /// With --start: additional flags for every `quorate serve`.
    #[arg(last = true, value_name = "SERVE FLAGS", requires = "start")]
    serve_flags: Vec<OsString>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Acknowledge {
    Disk,
    Memory,
}

#[derive(Debug, Clone)]
struct SentinelArg(Sentinels);

#[derive(Debug, Clone)]
struct FaultCommand(String, String);

/// One value of `--faults`; `None` stands for "none".
#[derive(Debug, Clone, Copy)]
struct FaultArg(Option<FaultKind>);

fn parse_sentinels(text: &str) -> anyhow::Result<SentinelArg> {
    let (name, addresses) = text.split_once('@').context("expected NAME@HOST:PORT,…")?;
    let address = |text: &str| HostPort::parse(text.trim()).map(|address| address.to_string());
    let addresses = addresses.split(',').map(address).collect::<Result<_, _>>()?;
    ensure!(!name.trim().is_empty(), "expected NAME@HOST:PORT,…");
    Ok(SentinelArg(Sentinels { name: name.trim().to_owned(), addresses }))
}

fn parse_fault_command(text: &str) -> anyhow::Result<FaultCommand> {
    let pair = text.split_once('=').filter(|(name, line)| !name.is_empty() && !line.trim().is_empty());
    pair.map(|(name, line)| FaultCommand(name.to_owned(), line.to_owned())).context("expected NAME=COMMAND")
}

fn parse_fault(text: &str) -> anyhow::Result<FaultArg> {
    let text = text.trim();
    if text == "none" {
        return Ok(FaultArg(None));
    }
    let found = FaultKind::ALL.iter().find(|(name, ..)| *name == text);
    let names: Vec<_> = FaultKind::ALL.iter().map(|(name, ..)| *name).collect();
    found
        .map(|(_, kind, _)| FaultArg(Some(*kind)))
        .with_context(|| format!("expected one of {}, none", names.join(", ")))
}

fn parse_workload(text: &str) -> anyhow::Result<Workload> {
    let found = Workload::ALL.iter().find(|(name, _)| *name == text.trim());
    let names: Vec<_> = Workload::ALL.iter().map(|(name, _)| *name).collect();
    found.map(|(_, load)| *load).with_context(|| format!("expected one of {}", names.join(", ")))
}

/// Records a history, or reads the one of `--judge`, then checks it and prints the result.
pub(crate) fn run(args: &ChaosArgs) -> Result<(), Failure> {
    let history = match &args.judge {
        Some(path) => {
            let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
            let history = quorate_history::read(BufReader::new(file));
            history.with_context(|| path.display().to_string())?
        }
        None => {
            let history = record(args)?;
            write(&args.history, |file| quorate_history::write(&history, file))?;
            history
        }
    };
    let verdict = quorate_history::check_history(&history, &Tolerances::with_hold(args.hold_max));
    write(&args.page, |mut file| {
        use std::io::Write;
        file.write_all(quorate_chaos::page(&history, &verdict).as_bytes())?;
        file.flush()
    })?;
    report(args, &history, &verdict)
}

fn report(args: &ChaosArgs, history: &History, verdict: &Verdict) -> Result<(), Failure> {
    if args.json {
        output::line(&serde_json::to_string(verdict).expect("a verdict is always JSON"));
    } else {
        output::text(&verdict.describe(history));
        let written = args.judge.as_ref().unwrap_or(&args.history);
        output::note(&format!("history: {}, report: {}\n", written.display(), args.page.display()));
    }
    let is_unread = verdict.power_cuts.is_some_and(|power_cuts| power_cuts.lost_writes.is_none());
    let (code, reason) = if !verdict.is_valid() {
        (Code::Failed, anyhow!("consistency check failed: the history contains anomalies"))
    } else if let Some(fault) = history.faults.iter().find(|fault| fault.lasting) {
        (Code::Failed, anyhow!("some servers did not recover after a fault: {}", fault.name))
    } else if verdict.answered == 0 {
        (Code::Unavailable, anyhow!("no request succeeded"))
    } else if is_unread {
        (Code::Unavailable, anyhow!("cannot check for lost writes: the final read failed"))
    } else {
        return Ok(());
    };
    Err(Failure { reported: args.json, ..Failure::new(code, reason) })
}

fn write(path: &Path, write: impl FnOnce(BufWriter<File>) -> std::io::Result<()>) -> Result<(), Failure> {
    let written = File::create(path).and_then(|file| write(BufWriter::new(file)));
    Ok(written.with_context(|| format!("cannot write {}", path.display()))?)
}

fn record(args: &ChaosArgs) -> Result<History, Failure> {
    let fault_kinds = selected_faults(args)?;
    let workloads = selected_workloads(args, &fault_kinds)?;
    if args.own_hosts {
        quorate_chaos::enter_own_network().context("cannot create a network namespace")?;
    }
    let Servers { addresses: named, user, password, tls } =
        Servers::read(&args.addresses, args.user.as_deref(), &args.password, &args.tls)?;
    let login = Login { user, password, tls };
    let mut cluster = None;
    let target = match (&args.sentinel, args.start) {
        (Some(SentinelArg(sentinels)), _) => Target::master(sentinels.clone(), login, args.timeout),
        (None, Some(nodes)) => {
            let started = cluster.insert(start(args, nodes, &fault_kinds)?);
            Target::servers(started.addresses(), login, args.timeout)
        }
        (None, None) if named.is_empty() => Target::servers(addresses(args)?, login, args.timeout),
        (None, None) => Target::servers(named, login, args.timeout),
    };
    if args.acknowledge == Some(Acknowledge::Memory) {
        target
            .configure("acknowledge", "memory", START_TIMEOUT)
            .context("cannot set acknowledge to memory")?;
    }
    let stop = Arc::new(AtomicBool::new(false));
    stop_on_interrupt(Arc::clone(&stop)).context("cannot listen for signals")?;
    let options = Options {
        target,
        workloads,
        clients: args.clients,
        rate: args.rate,
        duration: args.duration,
        seed: args.seed,
        // A unique prefix, because earlier runs may have left keys.
        prefix: format!("chaos:{:08x}:", RandomState::new().build_hasher().finish() >> 32),
        stop,
    };
    let commands = args.fault.iter().map(|FaultCommand(name, line)| (name.clone(), line.clone())).collect();
    let faults = Faults { cluster, kinds: fault_kinds, commands, pause: args.pause };
    let mut progress = progress::plain(args.json);
    quorate_chaos::run(options, faults, |live| show(live, &mut progress)).map_err(|error| {
        Failure::new(Code::Unavailable, anyhow!(error).context("cannot run the workload against the servers"))
    })
}

/// Shows progress: one updating line on a terminal, otherwise a line every ten seconds.
fn show(live: &quorate_chaos::Progress, progress: &mut Progress) {
    let [succeeded, rejected, unknown] = live.counts;
    let seconds = live.elapsed.as_secs();
    let line = format!(
        "{seconds:>5} s  {succeeded} succeeded, {rejected} rejected, {unknown} unknown  {}",
        live.activity
    );
    if progress.is_terminal() || seconds.is_multiple_of(10) {
        progress.show(line.trim_end());
    }
}

/// Returns the requested faults, or by default all that this host supports.
fn selected_faults(args: &ChaosArgs) -> Result<Vec<FaultKind>, Failure> {
    if args.start.is_none() {
        return Ok(Vec::new());
    }
    let is_memory = args.acknowledge == Some(Acknowledge::Memory);
    let lacks = |kind: FaultKind, need: Requirement| match (kind, need) {
        (FaultKind::KillAll, _) => is_memory.then_some("--acknowledge disk; use power-cut instead"),
        (FaultKind::PowerCut, _) => (!is_memory).then_some("--acknowledge memory; use kill-all instead"),
        (_, Requirement::Nothing) => None,
        (_, Requirement::Faketime) => {
            quorate_chaos::find_faketime().is_none().then_some("the libfaketime package")
        }
        (_, Requirement::OwnHosts) => (!args.own_hosts).then_some("--own-hosts and root"),
    };
    if args.faults.is_empty() {
        let possible = FaultKind::ALL
            .iter()
            .filter(|(_, kind, need)| *kind != FaultKind::PowerCut && lacks(*kind, *need).is_none());
        return Ok(possible.map(|(_, kind, _)| *kind).collect());
    }
    let wanted: Vec<FaultKind> = args.faults.iter().filter_map(|FaultArg(kind)| *kind).collect();
    for (name, kind, need) in FaultKind::ALL.iter().filter(|(_, kind, _)| wanted.contains(kind)) {
        if let Some(lacking) = lacks(*kind, *need) {
            return Err(usage(format!("--faults {name} requires {lacking}")));
        }
    }
    Ok(wanted)
}

/// Returns the requested workloads, or by default all that suit the faults.
fn selected_workloads(args: &ChaosArgs, fault_kinds: &[FaultKind]) -> Result<Vec<Workload>, Failure> {
    match (fault_kinds.contains(&FaultKind::PowerCut), args.load.is_empty()) {
        (true, true) => Ok(vec![Workload::Appends]),
        (true, false) => Err(usage("--faults power-cut runs its own workload; remove --load".to_owned())),
        (false, true) => Ok(Workload::ALL.map(|(_, load)| load).to_vec()),
        (false, false) => Ok(args.load.clone()),
    }
}

fn start(args: &ChaosArgs, nodes: u16, fault_kinds: &[FaultKind]) -> Result<Cluster, Failure> {
    if std::fs::read_dir(&args.dir).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(usage(format!("{} is not empty; choose another --dir", args.dir.display())));
    }
    let program = match &args.program {
        Some(program) => program.clone(),
        None => std::env::current_exe().context("cannot find the path of the quorate binary")?,
    };
    let layout = ClusterOptions {
        program,
        dir: std::path::absolute(&args.dir).context("cannot determine the current directory")?,
        nodes,
        base_port: args.base_port,
        serve_flags: args.serve_flags.clone(),
        own_hosts: args.own_hosts,
        faketime: quorate_chaos::find_faketime().filter(|_| fault_kinds.contains(&FaultKind::Clock)),
    };
    let mut cluster = Cluster::start(layout).context("cannot start a cluster")?;
    cluster.wait_ready(START_TIMEOUT).context("the cluster did not become ready")?;
    Ok(cluster)
}

/// Queries the admin API for the nodes' client addresses.
fn addresses(args: &ChaosArgs) -> Result<Vec<String>, Failure> {
    let endpoint = Endpoint::find(&args.url, None, &args.tls, Fallback::DevCluster)?;
    let status = endpoint.client(STATUS_TIMEOUT).status().map_err(Failure::from)?;
    let addresses = status.nodes.into_values().map(|node| node.addresses.resp);
    Ok(addresses.filter(|address| !address.is_empty()).collect())
}

/// The first Ctrl-C stops the workload, so that the history is checked. The second exits.
fn stop_on_interrupt(stop: Arc<AtomicBool>) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::spawn(move || {
        runtime.block_on(async {
            if tokio::signal::ctrl_c().await.is_ok() {
                stop.store(true, Ordering::Relaxed);
                // A second interrupt exits at once.
                let _ = tokio::signal::ctrl_c().await;
                std::process::exit(Code::Failed as i32);
            }
        });
    });
    Ok(())
}
