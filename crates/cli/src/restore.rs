//! `quorate restore`.
//!
//! It stages a state in an empty data directory, from which the node forms a new cluster ([`quorate_recovery::Stage`]).
//! Only `quorate restore FILE` without `--stage` writes a complete node.

use std::path::{Path, PathBuf};

use anyhow::anyhow;
use clap::Args;
use quorate_recovery::backup::Contents;
use quorate_recovery::{Lineage, Restore, Stage};
use quorate_replay::{ArchiveSource, stage_archive, summary};
use quorate_server::{LogEngine, ServeOptions};
use quorate_settings::ClusterId;
use serde_json::{Value, json};

use crate::backup::{backup_failure, print_contents};
use crate::exit::Failure;
use crate::local_node::PACKAGED_CONFIG;
use crate::ownership::Handover;
use crate::progress;
use crate::replay::{Moment, format_time, is_archive};
use crate::settings::{Loaded, ServeArgs, environment, load};
use crate::{output, usage};

/// A restored cluster time that is further ahead of the host's clock gets a warning.
const TIME_AHEAD_MS_MAX: u64 = 3_600_000;

/// Arguments of `quorate restore`.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// The archive (a directory or an s3:// URL), or a backup file.
    #[arg(value_name = "SOURCE")]
    file: PathBuf,
    /// The moment of an archive to restore: a time such as "2026-03-14 09:26" or "10m ago", entry:INDEX,
    /// before:POSITION, before-flush or latest [default: the setting restore-to, or latest].
    #[arg(long, value_name = "MOMENT")]
    to: Option<Moment>,
    /// Restore a backup file without a cluster id: the nodes draw one at their first start. An archive is always
    /// restored this way.
    #[arg(long)]
    stage: bool,
    /// For an archive: the cluster to restore, if it holds several. For a backup file: the id of the new cluster, as
    /// printed when its first node was restored.
    #[arg(long, value_name = "ID")]
    cluster: Option<ClusterId>,
    /// Do not restore users and passwords. The new cluster has no password until you set one.
    #[arg(long)]
    without_users: bool,
    /// Do not restore settings changed with CONFIG SET, except requirepass and a raised number of databases.
    #[arg(long)]
    without_settings: bool,
    /// Set cluster time back to this host's clock, if it is ahead. Every key keeps its remaining TTL. A backup file
    /// needs --stage.
    #[arg(long)]
    reset_time: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    /// The new node, as for `quorate serve`: its number, peers, data directory and log.
    #[command(flatten)]
    node: ServeArgs,
}

/// Prepares a node's data directory from an archive or a backup file.
pub(crate) fn run(args: &RestoreArgs) -> Result<(), Failure> {
    let Loaded { options, file, .. } = load(&args.node, &environment()).map_err(usage)?;
    let handover = Handover::prepare(&options.data_dir, file.as_deref());
    let forms_cluster = options.join.is_empty();
    let restored = restore(args, options);
    // The node's user must also be able to resume or abandon a restore that has failed.
    let given = handover.map_or(Ok(()), Handover::finish);
    restored.and(given.map_err(Failure::from))?;
    if forms_cluster && file.as_deref() == Some(Path::new(PACKAGED_CONFIG)) && !args.json {
        output::line(
            "then run `quorate install --start` with its bundle on every host, or without bundles: systemctl enable \
             --now quorate",
        );
    }
    Ok(())
}

fn restore(args: &RestoreArgs, options: ServeOptions) -> Result<(), Failure> {
    // With a moment, a missing path was meant to be an archive.
    let names_archive = |source: &&str| is_archive(source) || args.to.is_some() && !args.file.exists();
    match args.file.to_str().filter(names_archive) {
        Some(location) => from_archive(args, location, &options),
        None if args.to.is_some() => Err(usage(format!(
            "--to applies only to an archive, and {} is a file, which holds a single moment",
            args.file.display()
        ))),
        None if args.stage => stage_file(args, &options),
        None if args.reset_time => Err(usage("--reset-time requires --stage for a backup file")),
        None => write_node(args, &options),
    }
}

fn open_stage(args: &RestoreArgs, options: &ServeOptions) -> Result<Stage, Failure> {
    let mut stage = Stage::open(&options.data_dir).map_err(|error| backup_failure(&args.file, error))?;
    (stage.users, stage.settings) = (!args.without_users, !args.without_settings);
    if args.reset_time {
        stage.reset_time(now_ms());
    }
    Ok(stage)
}

fn now_ms() -> u64 {
    jiff::Timestamp::now().as_millisecond().unsigned_abs()
}

fn from_archive(args: &RestoreArgs, location: &str, options: &ServeOptions) -> Result<(), Failure> {
    let moment = args.to.clone().map_or_else(|| options.restore_moment(), Ok).map_err(usage)?;
    let mut progress = progress::standard();
    moment.announce(&mut progress);
    let stage = open_stage(args, options)?;
    let source = ArchiveSource::open(
        location,
        &options.archive_options(),
        args.cluster.or(options.restore_cluster),
        &moment,
    )?;
    if source.is_empty() {
        return Err(anyhow!("the archive holds no backup; expected the value of the setting archive").into());
    }
    let restored = stage_archive(&source, &moment, &stage, &mut progress)?;
    let more = json!({ "moment": restored.exact.to_string(), "resumed": restored.is_resumed });
    print_staged(args, options, restored.lineage, &restored.contents, more);
    if !args.json {
        output::line(&format!(
            "to restore exactly this state on another node, use --to {} --cluster {}{}",
            quorate_settings::shell_word(restored.exact.to_string()),
            restored.cluster,
            if args.reset_time { " --reset-time" } else { "" }
        ));
    }
    Ok(())
}

fn stage_file(args: &RestoreArgs, options: &ServeOptions) -> Result<(), Failure> {
    if args.cluster.is_some() {
        return Err(usage(
            "--stage and --cluster are mutually exclusive: a staged backup file needs no cluster id",
        ));
    }
    let staged = open_stage(args, options)?.stage_backup(&args.file);
    let (lineage, contents) = staged.map_err(|error| backup_failure(&args.file, error))?;
    print_staged(args, options, lineage, &contents, json!({}));
    Ok(())
}

fn print_staged(
    args: &RestoreArgs,
    options: &ServeOptions,
    lineage: Lineage,
    contents: &Contents,
    mut more: Value,
) {
    if !args.reset_time && lineage.time_ms > now_ms() + TIME_AHEAD_MS_MAX {
        output::note(&format!(
            "quorate: warning: the restored cluster time, {}, is ahead of this host's clock; if the clock is right, \
             repeat the command with --reset-time\n",
            format_time(lineage.time_ms)
        ));
    }
    if !options.join.is_empty() {
        output::note(
            "quorate: warning: a node with the setting join never forms a cluster, and only joins one that was restored \
             to the same state; to form the cluster on this host, replace join with peers\n",
        );
    }
    if args.json {
        more["fingerprint"] = json!(format!("{:016x}", lineage.fingerprint));
        more["parent"] = json!(lineage.parent);
        return print_contents(true, &args.file, contents, more);
    }
    output::line(&summary(lineage, contents));
    let next = if options.join.is_empty() {
        "the new cluster forms when all its nodes have started, from the state on the lowest-numbered one"
    } else {
        "this node has join and forms no cluster, so restore the lowest-numbered node with peers too before you start \
         those nodes, or they form an empty cluster"
    };
    output::line(&format!("staged in {}; {next}", options.data_dir.display()));
}

/// Writes the data directory of a member of a new cluster, whose id the operator passes on.
fn write_node(args: &RestoreArgs, options: &ServeOptions) -> Result<(), Failure> {
    let Some(number) = options.node.filter(|_| options.join.is_empty() && !options.peers.is_empty()) else {
        if !args.file.exists() {
            // It may be a mistyped archive, which needs neither setting.
            let source = args.file.display();
            return Err(usage(format!("{source} does not exist; expected an archive or a backup file")));
        }
        return Err(usage(
            "restore requires --node and --peers, with the values that the node will run with, and does \
             not accept --join; with --stage it needs neither",
        ));
    };
    let restore = Restore {
        data_dir: options.data_dir.clone(),
        number,
        peers: options.peers.clone(),
        cluster: args.cluster.map(|id| id.0),
        users: !args.without_users,
        settings: !args.without_settings,
        log_engine: match options.log_engine {
            LogEngine::Wal => quorate_engine::LogEngineKind::Segments,
            LogEngine::Sled => quorate_engine::LogEngineKind::Sled,
        },
        segment_bytes: options.segment_bytes,
    };
    let restored = restore.from_file(&args.file).map_err(|e| backup_failure(&args.file, e))?;
    let cluster = ClusterId(restored.cluster);
    print_contents(args.json, &args.file, &restored.contents, json!({ "cluster": cluster }));
    if !args.json {
        output::line(&format!(
            "restored node {number} of the new cluster {cluster} to {}",
            options.data_dir.display()
        ));
        if args.cluster.is_none() && options.peers.len() > 1 {
            output::line(&format!("restore the same file on the other nodes with --cluster {cluster}"));
        }
    }
    Ok(())
}
