//! `quorate doctor`: prints the diagnosis of a cluster, or checks this host before a node's first start.
//!
//! [`quorate_server::doctor`] makes the findings. Unlike the other commands, this one exits like a Nagios plugin.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use quorate_archive::format_time;
use quorate_server::doctor::{self, Report, Status};
use quorate_settings::printable;
use serde_json::json;

use crate::endpoint::{AdminArgs, Endpoint, Fallback};
use crate::exit::Failure;
use crate::http::AdminClient;
use crate::local_node::{LocalNode, PACKAGED_CONFIG};
use crate::service_user;
use crate::settings::{ServeArgs, duration, environment, load};

/// The exit status when there is no diagnosis.
pub(crate) const UNKNOWN: u8 = 3;

pub(crate) const NO_BACKUP: &str =
    "This cluster has no continuous backup. To set one up, see `quorate init --archive` or docs/backup.md.";

const EXIT_HELP: &str = "\
Exit status:
  0  healthy: no findings, or only of severity info
  1  warning
  2  critical
  3  unknown: no node reachable, invalid credentials or invalid command line";

/// Arguments of `quorate doctor`.
#[derive(Debug, Args)]
#[command(after_help = EXIT_HELP)]
pub(crate) struct DoctorArgs {
    /// Check this host instead of a cluster: whether a node with this configuration file can start. Run it as root
    /// or as the node's user, with the node's QUORATE_* variables.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// With --config, as root: check as this system user [default: the service's user for
    /// /etc/quorate/quorate.toml, else root].
    #[arg(long, value_name = "USER", requires = "config")]
    run_as: Option<String>,
    #[command(flatten)]
    admin: AdminArgs,
    /// Timeout for the response of each node.
    #[arg(long, value_name = "TIME", default_value = "8s", value_parser = duration)]
    timeout: Duration,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

/// Prints the report to standard output, where monitoring systems read it, even if there is no diagnosis.
pub(crate) fn run(args: &DoctorArgs) -> ExitCode {
    let report = match &args.config {
        Some(config) => check_host(config, args.run_as.as_deref()),
        None => query(args),
    };
    let (text, code) = match report {
        Ok(report) if args.json => (format!("{}\n", json!(report)), exit_status(report.status)),
        Ok(report) => (format(&report), exit_status(report.status)),
        Err(failure) => {
            let verdict = format!("Unknown. No diagnosis: {failure}");
            let text = if args.json {
                json!({ "status": "unknown", "verdict": verdict, "findings": [] }).to_string()
            } else {
                verdict
            };
            (text + "\n", UNKNOWN)
        }
    };
    // `output` would exit with 0 on a closed pipe, which means healthy.
    let _ = std::io::stdout().lock().write_all(printable(&text).as_bytes());
    ExitCode::from(code)
}

fn exit_status(status: Status) -> u8 {
    match status {
        Status::Ok => 0,
        Status::Warning => 1,
        Status::Critical => 2,
    }
}

fn query(args: &DoctorArgs) -> Result<Report, Failure> {
    let endpoint = args.admin.endpoint(Fallback::dev_cluster(args.json))?;
    let Some(problem) = endpoint.local_problem.clone() else { return query_nodes(endpoint, args.timeout) };
    // The node takes some seconds to notice, and its finding does not name the line.
    let warning = format!("This host's node cannot start again: {problem}");
    let mut report = query_nodes(endpoint, args.timeout)
        .map_err(|failure| Failure::new(failure.code, anyhow!("{failure}. {warning}")))?;
    if report.status == Status::Ok {
        (report.status, report.verdict) = (Status::Warning, "Degraded.".to_owned());
    }
    report.verdict = format!("{} {warning}", report.verdict);
    Ok(report)
}

fn query_nodes(endpoint: Endpoint, timeout: Duration) -> Result<Report, Failure> {
    let (nodes, mut client) = (endpoint.urls.len(), endpoint.client(timeout));
    let mut report = fetch(&client)?;
    // A node that is starting knows nothing of the cluster yet.
    for _ in 1..nodes {
        if report.answered_by != Some(0) {
            break;
        }
        client.rotate();
        report = fetch(&client).ok().filter(|next| next.answered_by != Some(0)).unwrap_or(report);
    }
    // The names of clients and keys need admin rights, which the caller may lack.
    let has_sources = report.findings.iter().any(|finding| finding.sources.is_some());
    let full = has_sources.then(|| client.get_text("/v1/doctor/full").ok()).flatten();
    Ok(full.and_then(|body| serde_json::from_str(&body).ok()).unwrap_or(report))
}

fn fetch(client: &AdminClient) -> Result<Report, Failure> {
    // A node that is paused must not hide the diagnosis of the next one.
    client.get_report("/v1/doctor")
}

fn check_host(config: &Path, user: Option<&str>) -> Result<Report, Failure> {
    // Root can read files that the service cannot.
    let is_packaged = || rustix::process::geteuid().is_root() && config == Path::new(PACKAGED_CONFIG);
    let account = match user {
        Some(user) => Some(service_user::named(user)?),
        None if is_packaged() => {
            service_user::find(LocalNode::load(config).as_ref().map(|node| node.options.data_dir.as_path()))
        }
        None => None,
    };
    if let Some(account) = account {
        account.switch_to()?;
    }
    let args = ServeArgs { config: Some(config.to_owned()), ..ServeArgs::default() };
    let options = match load(&args, &environment()) {
        Ok(loaded) => loaded.options,
        Err(error) => return Ok(doctor::invalid_config(&error.to_string())),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("cannot start the runtime")?;
    let report = runtime.block_on(doctor::check_host(&options));
    // A hung disk or name server may still block a thread.
    runtime.shutdown_background();
    Ok(report)
}

pub(crate) fn format(report: &Report) -> String {
    let mut text = format!("{}\n", report.verdict);
    if let Some(archive) = &report.archive {
        text += &format!("\nArchive: {}\n", archive.location.as_deref().unwrap_or_default());
        for range in &archive.restorable {
            let [first, last] = [range.first, range.last].map(|moment| format_time(moment.time_ms));
            text += &format!("  Restorable: {first} to {last}\n");
        }
        if archive.restorable.is_empty() {
            let state = if archive.stored_bytes.is_some() { "nothing yet" } else { "unknown" };
            text += &format!("  Restorable: {state}\n");
        }
    } else if report.answered_by.is_some_and(|node| node != 0) {
        text += &format!("\n{NO_BACKUP}\n");
    }
    for finding in &report.findings {
        let sources = match finding.sources.as_deref() {
            None => String::new(),
            Some([]) => "  Sources:  shown only with admin rights\n".to_owned(),
            Some(sources) => format!("  Sources:  {}\n", sources.join("\n            ")),
        };
        text += &format!(
            "\n{} {}: {}\n  Evidence: {}\n{sources}  Remedy:   {}\n  See:      docs/{}\n",
            finding.severity.name().to_uppercase(),
            finding.id,
            finding.summary,
            finding.evidence,
            finding.remedy,
            finding.runbook
        );
    }
    for node in &report.unchecked {
        text += &format!("\nNode {node} was only partly checked: it replied too late.\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verdict_comes_first_and_each_finding_has_evidence_and_a_remedy() {
        let report = json!({
            "status": "warning", "verdict": "Degraded.", "unchecked": [2], "added_later": 1,
            "findings": [{"id": "slow-fsync", "severity": "warning", "node": 3, "summary": "Slow.",
                "evidence": "300 ms.", "remedy": "Replace it.", "runbook": "runbook.md#slow-fsync"}],
        });
        let report: Report = serde_json::from_value(report).expect("a report");
        let expected = "Degraded.\n\nWARNING slow-fsync: Slow.\n  Evidence: 300 ms.\n  Remedy:   Replace it.\n  \
                        See:      docs/runbook.md#slow-fsync\n\nNode 2 was only partly checked: it replied \
                        too late.\n";
        assert_eq!((format(&report).as_str(), exit_status(report.status)), (expected, 1));
    }

    #[test]
    fn the_restorable_ranges_follow_the_verdict() {
        let range = json!({"first": {"index": 0, "time_ms": 0}, "last": {"index": 9, "time_ms": 61_500}});
        let archive = json!({"enabled": true, "location": "/backup", "restorable": [range]});
        let report = json!({"status": "ok", "verdict": "Healthy.", "findings": [], "archive": archive});
        assert_eq!(
            format(&serde_json::from_value(report).expect("a report")),
            "Healthy.\n\nArchive: /backup\n  Restorable: 1970-01-01T00:00:00.000Z to 1970-01-01T00:01:01.500Z\n"
        );
    }
}
