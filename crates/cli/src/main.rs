//! The `quorate` binary: runs a node or a local cluster, and administers clusters.
//!
//! This crate reads the command line, the environment and settings files, and prints results. It is the only crate that
//! uses clap, and only `quorate-replay` shares its use of anyhow. [`quorate_server`] runs the node.
//!
//! Invariant: every command's exit status follows [`exit::Code`], except that of [`doctor`].

// These macros panic on a closed pipe; use `output`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod account;
mod advice;
mod backup;
mod bench;
mod bug_report;
mod chaos;
mod cluster;
#[cfg(test)]
mod compat;
mod confirm;
mod credentials;
mod dev;
mod doctor;
mod drill;
mod endpoint;
mod exit;
mod export;
mod health;
mod help;
mod history;
mod http;
mod import;
mod local;
mod local_node;
mod logging;
mod memory;
mod output;
mod ownership;
mod password;
mod progress;
mod recover;
mod replay;
mod restore;
mod serve;
mod servers;
mod service_user;
mod settings;
mod setup;
mod systemd;
mod tls;
mod undo;
mod url;
mod verify;
mod version;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::{CommandFactory, Parser, Subcommand};

use crate::exit::Failure;

/// Under a store's workload, jemalloc fragments less than the system allocator and releases memory sooner.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A highly available, Redis-compatible in-memory store, replicated with Raft.
#[derive(Debug, Parser)]
#[command(name = "quorate", version, propagate_version = true)]
#[command(help_template = help::template(), after_help = exit::HELP, max_term_width = help::WIDTH_MAX)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create the secrets and certificates of a cluster, and one bundle for each host. Also changes hosts and settings, and
    /// rotates credentials.
    Init(Box<setup::init::InitArgs>),
    /// Install a bundle from `quorate init` on this host, check the host, and optionally start the service.
    Install(setup::install::InstallArgs),
    /// Run one node of a cluster.
    Serve(Box<settings::ServeArgs>),
    /// Run a local cluster for development and testing.
    Dev(dev::DevArgs),
    /// Inspect and manage a cluster through the admin API of any node.
    Cluster(cluster::ClusterArgs),
    /// Diagnose a cluster, or check this host before a node's first start. Exits like a Nagios plugin.
    Doctor(doctor::DoctorArgs),
    /// Write the findings, status, metrics, events and settings of all nodes to one file, without keys, values or
    /// secrets.
    BugReport(bug_report::BugReportArgs),
    /// Benchmark throughput and latency, and optionally verify that no write is lost.
    Bench(Box<bench::BenchArgs>),
    /// Inject faults under load, and check the client history for consistency anomalies.
    Chaos(Box<chaos::ChaosArgs>),
    /// Import data from Redis: from an RDB file, an append-only file or a running server.
    Import(Box<import::ImportArgs>),
    /// Export a cluster's data to an RDB file or a running Redis.
    Export(export::ExportArgs),
    /// Back up a cluster to a file, from which `quorate restore` can create a new cluster.
    Backup(backup::BackupArgs),
    /// Restore an archive or a backup file into a new cluster. The node must be stopped and its data directory empty.
    Restore(Box<restore::RestoreArgs>),
    /// Test a backup: restore an archive or a backup file into a temporary node on loopback.
    Drill(Box<drill::DrillArgs>),
    /// Bring back the keys that a FLUSHALL or another command destroyed, on a running cluster. Shows a preview first.
    Undo(Box<undo::UndoArgs>),
    /// Create a backup from the data directory of a stopped node, optionally only up to a log entry.
    Recover(recover::RecoverArgs),
    /// Verify a backup file, or replay an archive and compare it with the states that the cluster had.
    Verify(verify::VerifyArgs),
    /// List the writes to a key, from the nodes' log or from an archive.
    History(Box<history::HistoryArgs>),
    /// Check whether a node is ready to serve clients. If not, print the reason and exit with status 4.
    Health(health::HealthArgs),
    /// Print a shell completion script.
    Completions {
        /// The shell to generate completions for.
        shell: clap_complete::Shell,
    },
    /// Generate man pages, one per command.
    Man {
        /// The output directory. It is created if missing.
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
    /// Print the version of Quorate and of its data formats.
    Version {
        /// Print the result as JSON.
        #[arg(long)]
        json: bool,
    },
}

fn main() -> ExitCode {
    memory::disable_huge_pages();
    let result = match advice::parse::<Cli>().command {
        Command::Init(args) => setup::init::run(&args),
        Command::Install(args) => setup::install::run(&args),
        Command::Serve(args) => serve::run(&args),
        Command::Dev(args) => dev::run(&args),
        Command::Cluster(args) => cluster::run(&args),
        Command::Doctor(args) => return doctor::run(&args),
        Command::BugReport(args) => bug_report::run(&args),
        Command::Bench(args) => bench::run(&args),
        Command::Chaos(args) => chaos::run(&args),
        Command::Import(args) => import::run(&args),
        Command::Export(args) => export::run(&args),
        Command::Backup(args) => backup::run(&args),
        Command::Restore(args) => restore::run(&args),
        Command::Drill(args) => drill::run(&args),
        Command::Undo(args) => undo::run(&args),
        Command::Recover(args) => recover::run(&args),
        Command::Verify(args) => verify::run(&args),
        Command::History(args) => history::run(&args),
        Command::Health(args) => health::run(&args),
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "quorate", &mut script);
            output::bytes(&script);
            Ok(())
        }
        Command::Man { dir } => write_man_pages(&dir),
        Command::Version { json } => {
            version::print(json);
            Ok(())
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if !failure.reported {
                output::final_error(format!("quorate: {failure}"));
            }
            ExitCode::from(failure.code as u8)
        }
    }
}

/// Generates the man pages from the help texts.
fn write_man_pages(dir: &Path) -> Result<(), Failure> {
    fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), dir))
        .with_context(|| format!("cannot write the man pages to {}", dir.display()))?;
    Ok(())
}

/// Returns a usage error (exit status 2).
fn usage(reason: impl ToString) -> Failure {
    Failure::new(exit::Code::Usage, anyhow::Error::msg(reason.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn command_lines_are_accepted_or_rejected() {
        let good = [
            "serve --node 1 --peers 1=a:1,2=b:1,3=c:1 --secret-file s",
            "serve --join a:1 --log-format json --print-config",
            "init a.example b.example 10.0.0.3 --profile hsts --set archive=/backup --name lb --dir d",
            "init --add d e --ca-key k",
            "init --replace c=d",
            "init --renew --certificates dir",
            "install",
            "install a.bundle --start --replace --spare-port 7379",
            "dev",
            "dev --nodes 5 --base-port 7100 --dir d --kill-leader-every 10s --json -- --log-engine sled",
            "cluster status --watch",
            "cluster --tls --cacert ca.crt status",
            "cluster status --tls --cert a.crt --key a.key --url https://a:1",
            "bench --tls --cacert ca.crt",
            "bench --password-file p",
            "export dump.rdb --from a:1 --password p",
            "cluster --url localhost:8001/ status",
            "health --tls --cacert ca.crt",
            "import dump.rdb --to rediss://a:1 --cacert ca.crt",
            "export dump.rdb --from rediss://a:1 --cacert ca.crt",
            "cluster status --watch=500ms --json",
            "cluster --url http://a:1 add --peer a:1 --number 4 --promote",
            "cluster promote 4 5 --force --wait 5m",
            "cluster demote 4",
            "cluster remove 4 --url http://a:1,http://b:1",
            "cluster replace 1 4",
            "cluster transfer",
            "cluster transfer 2",
            "cluster drain 1",
            "cluster undrain 1",
            "cluster snapshot",
            "bench",
            "bench a:1 b:2,c:3 --profile P2 --verify --scale 0.5 --duration 1m --json",
            "bench --mix set=1,get=10 -c 10 -t 2 -p 16 -n 1000 --rate 1e4 --size 10-20:1,500:2",
            "chaos",
            "chaos a:1 b:2,c:3 --load keys,locks --clients 2 --rate 10 --duration 5m --seed 7 --json",
            "chaos --sentinel mymaster@a:1,b:2 --fault kill=./kill --history h --page p",
            "chaos --start 5 --own-hosts --faults cut,kill --base-port 7100 --dir d -- --log-engine sled",
            "chaos --start 3 --acknowledge memory --faults power-cut",
            "chaos --judge h",
            "doctor",
            "doctor --url a:1,b:1 --token-file f --timeout 1s --json",
            "doctor --config f --json",
            "health",
            "health --live --url http://a:1 --timeout 1s",
            "import dump.rdb --to a:1,b:2",
            "import appendonlydir --to redis://:p@a:1 --on-conflict replace --db 1 --db 2=3 --json --no-verify",
            "import dump.rdb --dry-run",
            "import --from redis://:p@a:1 --to b:1 --cut-over-when-lag-below 1000 --no-fence",
            "export dump.rdb --from redis://:p@a:1 --json",
            "restore s3://bucket/prefix --to before-flush --data-dir d",
            "restore backup --stage --without-users",
            "recover data backup --before 7 --force --json",
            "verify s3://b/p --since yesterday --archive-endpoint http://a:1 --json",
            "history k --db 1 --since entry:7 --archive dir --full --json",
            "history k --url a:1 --cert a.crt --key a.key",
            "undo",
            "undo --command 812.3 --pattern user:* --db 1 --overwrite --yes --json --url a:1",
            "undo --at entry:7 --dry-run --list --archive dir",
            "completions zsh",
            "man pages",
            "version --json",
        ];
        let wrong = [
            "",
            "serve --nonsense",
            "init a:6379",
            "init a b c --renew",
            "init --port 1",
            "init a --ca-cert c",
            "install --certificates --start",
            "dev --nodes 0",
            "dev --nodes x",
            "dev --kill-leader-every 10",
            "dev --kill-leader-every 0s",
            "cluster",
            "cluster promote",
            "cluster promote _",
            "cluster replace 1",
            "cluster drain",
            "cluster add",
            "cluster status --url redis://a:6379",
            "bench --rate 0",
            "bench --profile P1 --mix set",
            "bench --size x",
            "export",
            "restore archive --to soon",
            "recover data",
            "recover data backup --before x",
            "history",
            "undo --command 812",
            "undo --command 812.3 --at entry:7",
            "undo --dry-run --yes",
            "history k --since 812",
            "chaos --load x",
            "chaos --faults kill",
            "chaos --acknowledge memory",
            "chaos --start 3 --acknowledge x",
            "chaos --start 3 --faults x",
            "chaos --start 3 a:1",
            "chaos --sentinel a:1",
            "chaos --fault x",
            "chaos --judge h a:1",
            "bench --cert a.crt",
            "import",
            "import dump.rdb",
            "import dump.rdb --from a:1 --to b:1",
            "import dump.rdb --to b:1 --no-fence",
            "import dump.rdb --to a:1 --db x",
            "import dump.rdb --to a:1 --on-conflict no",
        ];
        let parse = |line: &str| Cli::try_parse_from(format!("quorate {line}").split_whitespace());
        for line in good {
            assert!(parse(line).is_ok(), "{line}: {:?}", parse(line).err().map(|e| e.to_string()));
        }
        for line in wrong {
            let error = parse(line).expect_err(line);
            assert_eq!(error.exit_code(), 2, "{line}");
        }
    }
}
