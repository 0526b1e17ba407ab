//! `quorate bug-report`: writes the state of all nodes to one file. The node that receives the request collects it, and
//! leaves out keys, values and secrets.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use serde_json::Value;

use crate::endpoint::{AdminArgs, Fallback};
use crate::exit::Failure;
use crate::output;
use crate::settings::duration;

/// Arguments of `quorate bug-report`.
#[derive(Debug, Args)]
pub(crate) struct BugReportArgs {
    /// The file to create, or - for standard output [default: quorate-bug-report-TIME.json].
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    admin: AdminArgs,
    /// Timeout for the response of each node.
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = duration)]
    timeout: Duration,
}

pub(crate) fn run(args: &BugReportArgs) -> Result<(), Failure> {
    let endpoint = args.admin.endpoint(Fallback::DevCluster)?;
    let report = Value::Object(endpoint.client(args.timeout).get_report("/v1/bug-report")?);
    let text = format!("{report:#}\n");
    let seconds = report["created_ms"].as_i64().unwrap_or(0) / 1000;
    let path = args.file.clone().unwrap_or_else(|| format!("quorate-bug-report-{seconds}.json").into());
    if path == Path::new("-") {
        output::bytes(text.as_bytes());
    } else {
        File::create_new(&path)
            .and_then(|mut file| file.write_all(text.as_bytes()))
            .with_context(|| format!("cannot create {}", path.display()))?;
        output::line(&format!(
            "Wrote {}. It holds no keys, values or secrets, but it has the nodes' addresses and file paths.",
            path.display()
        ));
    }
    for (node, reason) in report["missing"]["nodes"].as_object().into_iter().flatten() {
        output::note(&format!(
            "quorate: the report is incomplete for node {node}: {}\n",
            reason.as_str().unwrap_or_default()
        ));
    }
    Ok(())
}
