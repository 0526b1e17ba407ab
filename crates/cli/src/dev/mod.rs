//! `quorate dev`: a local cluster of real processes, for development and testing.
//!
//! Each node is a child process that runs `quorate serve` from this binary on loopback, with its own directory for data
//! and log. This process starts the nodes, runs a smoke test, shows the status, restarts nodes that die and stops them
//! all. It holds no data.
//!
//! Invariants:
//! - No child outlives this process. A graceful shutdown waits for the children; after a crash they see EOF on standard
//!   input and stop.
//! - A directory is always started with the addresses that it was created with.
//!
//! ```text
//! run ──► cluster ──► one supervisor per node (child) ──► quorate serve
//!            └─► readiness, smoke test and status through the admin API and RESP, like any client
//! ```

mod check;
mod child;
mod cluster;
mod event;
mod plan;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::Args;

use self::event::Screen;
use self::plan::Plan;
use crate::exit::Failure;
use crate::settings::duration;
use crate::{local, output};

/// Arguments of `quorate dev`.
#[derive(Debug, Args)]
pub(crate) struct DevArgs {
    /// Number of nodes [default: 3, or that of the existing cluster in --dir].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=15))]
    nodes: Option<u16>,
    /// The first node's port for Redis clients; further nodes use the following ports. Each node's admin API
    /// is on its port plus 1000, its Sentinel port on its port plus 2000, and its peer port on its port plus
    /// 3000 [default: 7001, or that of the existing cluster in --dir].
    #[arg(long, value_name = "PORT")]
    base_port: Option<u16>,
    /// Directory for data and logs. Reusing a directory restarts the same cluster with its data.
    #[arg(long, default_value = "quorate-dev")]
    dir: PathBuf,
    /// Kill the leader with SIGKILL at this interval, provided that all nodes are ready.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    kill_leader_every: Option<Duration>,
    /// Print one JSON object per event.
    #[arg(long)]
    json: bool,
    /// Timeout for the cluster to become ready.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = duration)]
    start_max: Duration,
    /// Additional flags for every `quorate serve`.
    #[arg(last = true, value_name = "SERVE FLAGS")]
    serve_flags: Vec<OsString>,
}

/// Runs the cluster until Ctrl-C or SIGTERM.
pub(crate) fn run(args: &DevArgs) -> Result<(), Failure> {
    output::note_if_unoptimised();
    let mut screen = Screen::new(args.json);
    let result = start(args, &mut screen);
    if let Err(failure) = &result {
        screen.failed(&failure.to_string());
    }
    // With --json the error has already been printed as an event.
    result.map_err(|failure| Failure { reported: args.json, ..failure })
}

fn start(args: &DevArgs, screen: &mut Screen) -> Result<(), Failure> {
    let program = std::env::current_exe().context("cannot find the path of the quorate binary")?;
    let plan = Plan::make(&args.dir, args.nodes, args.base_port, program.into(), &args.serve_flags)?;
    plan.check_ports()?;
    plan.prepare_dir()?;
    // If this fails, other commands merely need --url to find the cluster.
    let _registration = local::register(&plan.local()).ok();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let options =
        cluster::RunOptions { kill_leader_every: args.kill_leader_every, start_timeout: args.start_max };
    let result = runtime.block_on(async {
        let stops = cluster::signals().context("cannot listen for signals")?;
        cluster::run(&plan, &options, screen, stops).await
    });
    // Do not wait for a status request to a stopped node to time out.
    runtime.shutdown_background();
    result
}
