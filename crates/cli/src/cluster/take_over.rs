//! `quorate cluster take-over` and `rejoin`. The nodes do the work; these commands show it, and ask first.

use std::time::{Duration, Instant};

use anyhow::anyhow;
use clap::Args;
use quorate_archive::format_time;
use quorate_engine::admin::Done;
use quorate_engine::take_over::{
    PlannedNode, StrandedWrites, TakeOverPlan, TakeOverRequest, TakeOverState, TakeOverStatus,
};
use quorate_settings::ClusterId;
use serde_json::json;

use super::{ChangeOptions, ClusterError, call, print_done, print_json, table};
use crate::exit::{Code, Failure};
use crate::http::AdminClient;
use crate::{confirm, output, usage};

const TAKE_OVER: &str = "/v1/cluster/take-over";
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a node may be unreachable while it restarts.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for the old leader to have been silent, or for a node to load its data.
const BUSY_TIMEOUT: Duration = Duration::from_secs(20);
/// Without `--list`, this many keys are printed.
const KEYS_SHOWN_MAX: usize = 20;

/// Arguments of `quorate cluster take-over`.
#[derive(Debug, Args)]
pub(super) struct TakeOverArgs {
    #[command(flatten)]
    consent: Consent,
    /// Ignore the archive, even if it has later writes than the survivors, or is still growing.
    #[arg(long)]
    without_archive: bool,
    /// On a fenced node: reverse a mistaken take-over. The cluster that took over is then fenced itself.
    #[arg(long)]
    reverse: bool,
    /// Abort a take-over that waits for a survivor.
    #[arg(long, conflicts_with_all = ["yes", "dry_run", "without_archive", "reverse"])]
    abort: bool,
}

/// Arguments of `quorate cluster rejoin`.
#[derive(Debug, Args)]
pub(super) struct RejoinArgs {
    #[command(flatten)]
    consent: Consent,
    /// List every key, not only the first ones.
    #[arg(long)]
    list: bool,
}

#[derive(Debug, Args)]
struct Consent {
    /// Only show what would happen.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
}

impl Consent {
    fn check(&self, json: bool) -> Result<(), Failure> {
        match json && !self.yes && !self.dry_run {
            true => Err(usage("--json cannot ask for confirmation; add --dry-run or --yes")),
            false => Ok(()),
        }
    }

    /// Returns whether to go on.
    fn ask(&self, question: &str) -> Result<bool, Failure> {
        if !self.yes && !self.dry_run {
            confirm::ask(question, "continue")?;
        }
        Ok(!self.dry_run)
    }
}

pub(super) fn take_over(client: &AdminClient, args: &TakeOverArgs, json: bool) -> Result<(), ClusterError> {
    let before = status(client)?;
    if args.abort {
        print_done(&client.send("DELETE", TAKE_OVER, None)?, json);
        return Ok(());
    }
    args.consent.check(json)?;
    if matches!(before.state, TakeOverState::Frozen | TakeOverState::Forming) && !args.consent.dry_run {
        return finish_take_over(client, before.successor, json);
    }
    let mut request =
        TakeOverRequest { plan: None, reverse: args.reverse, without_archive: args.without_archive };
    if !json {
        output::note(&format!("asking all members; this takes up to {} s\n", BUSY_TIMEOUT.as_secs()));
    }
    let patient = ChangeOptions { force: false, wait: Some(BUSY_TIMEOUT) };
    let plan: TakeOverPlan = call(client, "POST", TAKE_OVER, Some(json!(request)), &[], &patient)?;
    if json {
        print_json(&plan)
    } else {
        output::text(&render_plan(&plan))
    }
    if !args.consent.ask("Take over?")? {
        return Ok(());
    }
    request.plan = Some(plan.id);
    let started: TakeOverPlan = client.send("POST", TAKE_OVER, Some(&json!(request)))?;
    finish_take_over(client, started.successor, json)
}

fn finish_take_over(
    client: &AdminClient,
    successor: Option<ClusterId>,
    json: bool,
) -> Result<(), ClusterError> {
    let done = follow(client, successor, json)?;
    let message = format!(
        "cluster {} has taken over, and serves. When a lost host returns, run `quorate cluster rejoin` on it",
        done.successor.unwrap_or_default()
    );
    print_done(&Done { changed: true, message, nodes: Vec::new() }, json);
    Ok(())
}

pub(super) fn rejoin(client: &AdminClient, args: &RejoinArgs, json: bool) -> Result<(), ClusterError> {
    args.consent.check(json)?;
    if status(client)?.state == TakeOverState::Fenced {
        // The node replays its log for this.
        let patient = ChangeOptions { force: false, wait: Some(Duration::from_secs(3600)) };
        let stranded: StrandedWrites = call(client, "GET", "/v1/node/stranded-writes", None, &[], &patient)?;
        if json {
            print_json(&stranded)
        } else {
            output::text(&render_stranded(&stranded, args.list))
        }
        if !args.consent.ask("Rejoin?")? {
            return Ok(());
        }
    } else if args.consent.dry_run {
        return Err(Failure::new(Code::Refused, anyhow!("this node is not fenced")).into());
    }
    let started: Done = client.send("POST", "/v1/node/rejoin", None)?;
    // An aborted take-over that it completes may need further nodes for a quorum.
    let now = status(client).map(|status| status.state);
    if matches!(now, Ok(TakeOverState::Forming | TakeOverState::Done)) {
        print_done(&started, json);
        return Ok(());
    }
    let successor = follow(client, None, json)?.successor.unwrap_or_default();
    let message = format!("the node is a member of cluster {successor}");
    print_done(&Done { message, ..started }, json);
    Ok(())
}

fn status(client: &AdminClient) -> Result<TakeOverStatus, Failure> {
    client.get_report(TAKE_OVER)
}

/// Prints the node's progress, until it is ready in the successor.
fn follow(client: &AdminClient, successor: Option<ClusterId>, json: bool) -> Result<TakeOverStatus, Failure> {
    let (mut shown, mut replied) = (String::new(), Instant::now());
    let mut show = |progress: String| {
        if !json && progress != shown {
            output::note(&format!("{progress}\n"));
        }
        shown = progress;
    };
    loop {
        std::thread::sleep(POLL_INTERVAL);
        let status = match client.send::<TakeOverStatus>("GET", TAKE_OVER, None) {
            Ok(status) => status,
            Err(_) if replied.elapsed() < RESTART_TIMEOUT => {
                show("waiting for the node to restart".to_owned());
                continue;
            }
            Err(error) => {
                let advice = "the node does not reply; it continues by itself, and the same command shows its progress";
                return Err(Failure::new(Code::Unknown, Failure::from(error).reason.context(advice)));
            }
        };
        replied = Instant::now();
        let is_ours = successor.is_none() || status.successor == successor;
        let progress = match status.state {
            TakeOverState::Done if is_ours && client.is_ok("/readyz") => return Ok(status),
            TakeOverState::Done | TakeOverState::None => "waiting for the new cluster to serve".to_owned(),
            TakeOverState::Aborted | TakeOverState::Fenced => {
                let reason = anyhow!("the take-over was aborted, and no data was changed: {}", status.detail);
                return Err(Failure::new(Code::Refused, reason));
            }
            TakeOverState::Frozen | TakeOverState::Forming | TakeOverState::Rejoining => status.detail,
        };
        show(progress);
    }
}

fn render_plan(plan: &TakeOverPlan) -> String {
    let role = |is_voter| if is_voter { "voter" } else { "learner" }.to_owned();
    let row = |node: &PlannedNode| {
        let copy = match node.last_entry {
            Some(last) if plan.source == Some(node.number) => format!("{last} (newest)"),
            Some(last) => last.to_string(),
            None => format!("lost: {}", node.trouble),
        };
        [node.number.to_string(), node.peer.clone(), role(node.was_voter), role(node.becomes_voter), copy]
    };
    let archive = plan.archive.map(|last| {
        let copy = format!("{last}{}", if plan.source.is_none() { " (newest)" } else { "" });
        ["archive".to_owned(), "-".to_owned(), "-".to_owned(), "-".to_owned(), copy]
    });
    let mut text = format!("Plan to take over from cluster {}:\n", plan.cluster);
    text += &table::aligned(
        ["NODE", "PEER", "WAS", "BECOMES", "LAST ENTRY"],
        plan.nodes.iter().map(row).chain(archive),
    );
    text += &format!("Writes acknowledged after {} may be missing.\n", format_time(plan.missing_after_ms));
    text.extend(plan.warnings.iter().map(|warning| format!("Warning: {warning}.\n")));
    if plan.nodes.iter().any(|node| node.was_voter && node.last_entry.is_none()) {
        text += "A cut link looks like a dead site. If the lost voters still run, both clusters serve until they meet.\n";
    }
    text
}

fn render_stranded(stranded: &StrandedWrites, is_whole: bool) -> String {
    let StrandedWrites { successor, after_ms, key_count, keys, replaced_databases, complete_from_ms } =
        stranded;
    let mut text = format!(
        "Cluster {successor} has taken over, with all writes up to {}.\n\
         Keys with later writes that only the old cluster has: {key_count}\n",
        format_time(*after_ms)
    );
    let shown = &keys[..if is_whole { keys.len() } else { keys.len().min(KEYS_SHOWN_MAX) }];
    if !shown.is_empty() {
        let rows =
            shown.iter().map(|key| [key.db.to_string(), key.writes.to_string(), format!("\"{}\"", key.key)]);
        text += &table::aligned(["DB", "WRITES", "KEY"], rows);
    }
    if let more @ 1.. = key_count.saturating_sub(shown.len() as u64) {
        text += &format!("and {more} more{}\n", if is_whole { "" } else { "; --list shows them" });
    }
    text.extend(replaced_databases.iter().map(|db| format!("Database {db} was flushed or swapped.\n")));
    if let Some(from_ms) = complete_from_ms {
        text += &format!(
            "Warning: this node has purged its log up to {}. Keys that changed only before then are not listed.\n",
            format_time(*from_ms)
        );
    }
    text +=
        "Later changes of users, settings and functions are not listed, and are not carried over either.\n";
    text + "The node moves its data to the next free aside-N in its data directory, which `quorate recover` can read.\n"
}
