//! `quorate import`: loads Redis files or a running Redis into a cluster, through its client port.
//!
//! `quorate_migrate` does the work, and [`Screen`] shows the progress.

mod config;
mod live;
mod scan;
mod screen;

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use quorate_migrate::config::{CONFIG_NOT_IMPORTED, note_left_behind};
use quorate_migrate::files::{self, FileOptions};
use quorate_migrate::{
    Address, Comparison, Databases, Error, Event, Observer, OnConflict, Target, Unsupported,
    advise_on_sentinels,
};
use quorate_settings::printable;
use serde_json::json;

use self::config::ConfigArgs;
pub(crate) use self::screen::Screen;
use crate::exit::{Code, Failure};
use crate::password::{PasswordArgs, read_password_file};
use crate::tls::TlsArgs;
use crate::usage;

/// Arguments of `quorate import`.
#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// An RDB file, an append-only file (AOF), an AOF manifest, or a Redis data directory. Files may be gzip-compressed.
    #[arg(required_unless_present_any = ["from", "restore_expiries", "config_only"], conflicts_with = "from")]
    file: Option<PathBuf>,
    /// Replicate from this running Redis until the cutover, which starts when you press Enter or at
    /// --cut-over-when-lag-below. HOST:PORT, redis://USER:PASSWORD@HOST:PORT, or rediss://... for TLS.
    #[arg(long, value_name = "ADDRESS")]
    from: Option<String>,
    /// File with the source's password: its first line, after any comment lines that start with #.
    #[arg(long, value_name = "FILE", requires = "from", conflicts_with = "file")]
    source_password_file: Option<PathBuf>,
    /// The source's password, if its address has none.
    #[arg(long, value_name = "PASSWORD", requires = "from", conflicts_with = "file")]
    source_password: Option<String>,
    /// Connect to the source with TLS and trust only this certificate: a file, or its SHA-256 fingerprint. Works with
    /// self-signed and X.509 version 1 certificates.
    #[arg(long, value_name = "FILE|SHA256", requires = "from", conflicts_with = "file")]
    source_pin: Option<String>,
    /// Cut over as soon as the replication lag is below this number of bytes.
    #[arg(long, value_name = "BYTES", requires = "from", conflicts_with = "file")]
    cut_over_when_lag_below: Option<u64>,
    /// Copy the source key by key with SCAN, for managed servers that reject PSYNC. Changed keys are copied again until the
    /// cutover.
    #[arg(long, requires = "from", conflicts_with_all = ["file", "cut_over_when_lag_below", "skip_unsupported"])]
    by_scan: bool,
    /// With --by-scan: cut over as soon as fewer keys than this change per pass, or per second if the source sends keyspace
    /// notifications.
    #[arg(long, value_name = "KEYS", requires = "by_scan")]
    cut_over_when_changes_below: Option<u64>,
    /// With --by-scan: the number of parallel connections to each side [default: 4].
    #[arg(long, value_name = "COUNT", requires = "by_scan", value_parser = clap::value_parser!(u8).range(1..))]
    connections: Option<u8>,
    /// Let the source accept writes after the cutover. They are not copied to the cluster.
    #[arg(long, requires = "from", conflicts_with = "file")]
    no_fence: bool,
    /// The Redis addresses of target nodes, separated by commas; the first that replies is used. HOST:PORT,
    /// redis://USER:PASSWORD@HOST:PORT, or rediss://... for TLS.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', required_unless_present = "dry_run")]
    to: Vec<String>,
    /// The target's password.
    #[command(flatten)]
    password: PasswordArgs,
    #[command(flatten)]
    tls: TlsArgs,
    /// What to do if a key already exists in the target: fail, replace it, or keep it (skip works with RDB files
    /// only). With replace, an AOF is replayed on top of the existing keys, so INCR and RPUSH add to them.
    #[arg(long, value_name = "WHAT", value_enum, default_value = "error")]
    on_conflict: Conflict,
    /// Import only this database, optionally into database TO. Can be repeated.
    #[arg(long, value_name = "DB[=TO]", value_delimiter = ',', value_parser = database)]
    db: Vec<(u32, u32)>,
    /// Skip and list keys of unsupported types, such as module types. Without this flag, such a key fails the import.
    #[arg(long)]
    skip_unsupported: bool,
    #[command(flatten)]
    config: ConfigArgs,
    /// Run the checks of a file import, show which users and settings would change, and write nothing. With --to, also
    /// check that target's keys and limits.
    #[arg(long)]
    dry_run: bool,
    /// Skip the final comparison of every key with the source.
    #[arg(long)]
    no_verify: bool,
    /// Abandon an interrupted AOF or live import and keep its data: give the imported keys their real expiries, which are
    /// deferred while an import runs.
    #[arg(long, conflicts_with_all = ["file", "from", "dry_run"])]
    restore_expiries: bool,
    /// Print one JSON object per event.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Conflict {
    Error,
    Replace,
    Skip,
}

impl From<Conflict> for OnConflict {
    fn from(conflict: Conflict) -> OnConflict {
        match conflict {
            Conflict::Error => OnConflict::Error,
            Conflict::Replace => OnConflict::Replace,
            Conflict::Skip => OnConflict::Skip,
        }
    }
}

fn database(text: &str) -> anyhow::Result<(u32, u32)> {
    let number = |text: &str| {
        text.trim()
            .parse()
            .map_err(|_| anyhow::anyhow!("invalid database {text:?}: expected a number, as in 0 or 0=3"))
    };
    let (from, to) = text.split_once('=').unwrap_or((text, text));
    Ok((number(from)?, number(to)?))
}

pub(crate) fn run(args: &ImportArgs) -> Result<(), Failure> {
    let mut screen = Screen::new(args.json);
    let result = import(args, &mut screen);
    screen.end(result)
}

/// The final output of an import, as text and as JSON.
struct Report {
    text: String,
    event: serde_json::Value,
}

fn import(args: &ImportArgs, screen: &mut Screen) -> Result<(), Failure> {
    if args.restore_expiries {
        return restore_expiries(args, &Databases::new(args.db.clone()), screen);
    }
    let source = args.from.as_deref().map(|text| source(text, args)).transpose()?;
    let targets = targets(args)?;
    if args.config.is_wanted() {
        return import_with_config(args, source, &targets, screen);
    }
    if args.dry_run && source.is_some() {
        return Err(usage("--dry-run cannot be used with --from, except to preview --with-config"));
    }
    if let Some(source) = &source {
        note_left_behind(source, screen).map_err(failure)?;
        advise_on_sentinels(source, false, screen);
    }
    let report = import_data(args, source, targets, screen)?;
    if args.file.is_some() {
        screen.advise(CONFIG_NOT_IMPORTED);
    }
    screen.done(&report.text, &report.event);
    Ok(())
}

/// Imports the data between the two steps that copy users and settings.
fn import_with_config(
    args: &ImportArgs,
    source: Option<Address>,
    targets: &[Address],
    screen: &mut Screen,
) -> Result<(), Failure> {
    let mut config = args.config.prepare(source.as_ref(), targets, args.dry_run, screen)?;
    if let Some(source) = &source {
        advise_on_sentinels(source, args.dry_run, screen);
    }
    let has_data = !args.config.config_only && (args.file.is_some() || !args.dry_run);
    if !args.dry_run {
        if has_data {
            screen.event(Event::Note(format!("this import will also change {}", config.changes())));
        }
        config.begin().map_err(failure)?;
    }
    let data = has_data.then(|| import_data(args, source, config.targets().to_vec(), screen)).transpose()?;
    let changes = if args.dry_run { Ok(config.changes()) } else { config.finish(screen) };
    let changes = changes.map_err(|error| {
        if let Some(data) = &data {
            screen.done(&data.text, &data.event);
            let what = "the data is imported, but the users and settings are not; to copy them, repeat the command \
                        with --config-only, and without a data file or --by-scan";
            screen.event(Event::Warning(what.into()));
        }
        failure(error)
    })?;
    let (line, changes) = config::report(&changes, args.dry_run);
    let mut report = match data {
        Some(Report { text, event }) => Report { text: format!("{text}\n{line}"), event },
        None => {
            Report { text: line, event: json!({ "event": if args.dry_run { "read" } else { "configured" } }) }
        }
    };
    report.event["config"] = changes;
    screen.done(&report.text, &report.event);
    Ok(())
}

fn import_data(
    args: &ImportArgs,
    source: Option<Address>,
    targets: Vec<Address>,
    screen: &mut Screen,
) -> Result<Report, Failure> {
    match (&args.file, source) {
        (Some(file), _) => import_file(args, file, &targets, screen),
        (None, Some(source)) if args.by_scan => scan::run(args, source, targets, screen),
        (None, Some(source)) => live::run(args, source, targets, screen),
        (None, None) => Err(usage("nothing to import: give a file, or --from ADDRESS")),
    }
}

fn import_file(
    args: &ImportArgs,
    file: &Path,
    targets: &[Address],
    screen: &mut Screen,
) -> Result<Report, Failure> {
    let databases = Databases::new(args.db.clone());
    let on_conflict = args.on_conflict.into();
    let open = |addresses: &[Address]| Target::open(addresses, on_conflict);
    let options = FileOptions { databases, verify: !args.no_verify, skip_unsupported: args.skip_unsupported };
    let report = if args.dry_run {
        let target = match (!targets.is_empty()).then(|| open(targets)).transpose() {
            // The files can be checked before the cluster exists.
            Err(error) if error.is_transient() => {
                screen.event(Event::Warning(format!("{error}; checking the files without the target")));
                None
            }
            target => target.map_err(failure)?,
        };
        files::check_files(file, target, on_conflict, &options, screen)
    } else {
        let target = open(targets).map_err(failure)?;
        screen.handle_signals()?;
        files::import_files(file, target, &options, screen)
    };
    let report = report.map_err(failure)?;
    let (loaded, took) = (&report.loaded, screen.elapsed());
    let event = json!({
        "event": if args.dry_run { "read" } else { "imported" },
        "keys": loaded.keys_total(),
        "databases": loaded.keys,
        "expiring": loaded.expiring,
        "in_parts": loaded.in_parts,
        "left_out": loaded.left_out,
        "unsupported": loaded.unsupported.counts,
        "functions": loaded.functions,
        "checksum": loaded.checked,
        "commands": report.commands,
        "skipped": report.skipped,
        "millis": crate::output::millis(took),
        "compared": report.comparison.as_ref().map(comparison_json),
    });
    let mut text = format!(
        "{} {} keys in {} databases ({} with an expiry), {} function libraries and {} commands in {:.1} s",
        if args.dry_run { "read" } else { "imported" },
        loaded.keys_total(),
        loaded.keys.len(),
        loaded.expiring,
        loaded.functions,
        report.commands,
        took.as_secs_f64(),
    );
    if report.skipped > 0 {
        text += &format!("; skipped {} that already existed", report.skipped);
    }
    text += &skipped_line(&loaded.unsupported);
    text.extend(report.comparison.as_ref().map(verified_line));
    Ok(Report { text, event })
}

fn restore_expiries(args: &ImportArgs, databases: &Databases, screen: &mut Screen) -> Result<(), Failure> {
    let count = quorate_migrate::restore_expiries(&targets(args)?, databases, screen).map_err(failure)?;
    let text = format!("restored {count} expiries of keys and hash fields");
    screen.done(&text, &json!({ "event": "restored", "expiries": count }));
    Ok(())
}

pub(crate) fn comparison_json(found: &Comparison) -> serde_json::Value {
    json!({ "keys": found.keys, "same": found.same, "expired": found.expired, "different": found.different })
}

pub(crate) fn verified_line(Comparison { keys, same, expired, different, .. }: &Comparison) -> String {
    format!("\nverified {keys} keys: {same} identical, {expired} expired, {different} different")
}

/// Formats the counts of skipped keys by type as an extra line, or returns an empty string.
fn skipped_line(unsupported: &Unsupported) -> String {
    let counts = unsupported.counts.iter().map(|(what, count)| format!("{what} ({count})"));
    match unsupported.total() {
        0 => String::new(),
        total => {
            format!("\nskipped {total} keys of unsupported types: {}", counts.collect::<Vec<_>>().join(", "))
        }
    }
}

/// Returns the address of `--from`, with its password and TLS settings.
fn source(text: &str, args: &ImportArgs) -> Result<Address, Failure> {
    let (source, db) = Address::parse_with_database(text).map_err(failure)?;
    // The cutover fences the whole source, so a URL alone must not exclude its other databases.
    if db != 0 && !args.db.iter().any(|(from, _)| *from == db) {
        return Err(usage(format!(
            "the --from address selects database {db}; add --db {db} to import only that database, or remove the number to \
             import all databases"
        )));
    }
    let mut source = match &args.source_pin {
        Some(pin) => Address { tls: true, tls_client: Some(args.tls.pinned(pin)?), ..source },
        None => with_flags(source, &PasswordArgs::default(), &args.tls)?,
    };
    source.password = match &args.source_password_file {
        Some(file) => Some(read_password_file("source-password-file", file)?),
        None => source.password.take().or_else(|| args.source_password.clone()),
    };
    Ok(source)
}

/// The nodes of `--to`.
fn targets(args: &ImportArgs) -> Result<Vec<Address>, Failure> {
    let target = |text: &String| {
        let (address, db) = Address::parse_with_database(text).map_err(failure)?;
        if db != 0 && (args.db.is_empty() || args.db.iter().any(|(_, to)| *to != db)) {
            return Err(usage(format!(
                "the --to address selects database {db}; add --db 0={db} to import database 0 into it, or remove the number \
                 to keep every key in its own database"
            )));
        }
        with_flags(address, &args.password, &args.tls)
    };
    args.to.iter().filter(|text| !text.trim().is_empty()).map(target).collect()
}

/// Applies the password and TLS flags to an address.
pub(crate) fn with_flags(
    mut address: Address,
    password: &PasswordArgs,
    tls: &TlsArgs,
) -> Result<Address, Failure> {
    address.password = password.read(address.password)?;
    address.tls |= tls.tls;
    if address.tls {
        address.tls_client = Some(tls.client()?);
    }
    Ok(address)
}

/// Maps an error to its exit status.
pub(crate) fn failure(error: Error) -> Failure {
    let code = match &error {
        Error::Usage(_) => Code::Usage,
        error if error.is_transient() => Code::Unavailable,
        Error::Rejected { .. }
        | Error::PsyncRejected { .. }
        | Error::Conflict(_)
        | Error::NotEmpty(_)
        | Error::Incompatible(_) => Code::Refused,
        _ => Code::Failed,
    };
    // The text may quote a server or a file.
    Failure::new(code, anyhow::Error::msg(printable(&error.to_string()).into_owned()))
}

#[cfg(test)]
mod tests {
    use std::io::{self, ErrorKind};

    use super::*;

    #[test]
    fn exit_status_shows_whether_a_retry_can_succeed() {
        let rejected =
            |text: &str| Error::Rejected { who: "a".into(), request: "SET".into(), text: text.into() };
        let source = || io::Error::from(ErrorKind::UnexpectedEof);
        for (error, code) in [
            (rejected("LOADING The node is starting"), Code::Unavailable),
            (rejected("CLUSTERDOWN no leader"), Code::Unavailable),
            (rejected("NOAUTH Authentication required."), Code::Refused),
            (Error::Lost { what: "reading from a".into(), source: source() }, Code::Unavailable),
            (Error::Io { what: "dump.rdb".into(), source: source() }, Code::Failed),
            (Error::Conflict("a".into()), Code::Refused),
            (Error::Usage("a".into()), Code::Usage),
        ] {
            let text = error.to_string();
            assert_eq!(failure(error).code, code, "{text}");
        }
    }
}
