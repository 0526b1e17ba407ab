//! `quorate backup`.
//!
//! [`quorate_recovery::backup`] defines the format. This module downloads a backup over the admin API and
//! reports the results.
//!
//! Invariant: a file gets the requested name only once it is complete, verified and fsynced.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use quorate_engine::admin::Backup;
use quorate_recovery::backup::{self, Contents};
use quorate_recovery::replay::LogId;
pub(crate) use quorate_replay::backup_failure;
use serde_json::{Value, json};

use crate::endpoint::{AdminArgs, Endpoint, Fallback};
use crate::exit::{Code, Failure};
use crate::http::{AdminClient, CallError, Download};
use crate::progress;
use crate::{output, usage};

/// How long a node may take to write its snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(660);
/// How long a streamed backup may take. It cannot be resumed.
const STREAM_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
const READ_BUFFER_BYTES: usize = 1 << 18;

/// Arguments of `quorate backup`.
#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    /// The backup file to write. It must not exist yet.
    file: PathBuf,
    #[command(flatten)]
    admin: AdminArgs,
    /// Replace the file if it exists.
    #[arg(long)]
    force: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

/// Creates, downloads and verifies a backup.
pub(crate) fn run(args: &BackupArgs) -> Result<(), Failure> {
    check_target(&args.file, args.force)?;
    let part = with_suffix(&args.file, ".part");
    let endpoint = args.admin.endpoint(Fallback::DevCluster)?;
    let client =
        |url: &String, time_max| Endpoint { urls: vec![url.clone()], ..endpoint.clone() }.client(time_max);
    let fetched = fetch(&AdminClient::stalled_last(&endpoint, SNAPSHOT_TIMEOUT), client, &part);
    let checked = fetched.and_then(|()| backup::verify(&part, true).map_err(|e| backup_failure(&part, e)));
    let contents = match checked {
        Ok(contents) => contents,
        Err(failure) => {
            // A partial file is useless.
            let _ = fs::remove_file(&part);
            return Err(failure);
        }
    };
    publish(&part, &args.file).with_context(|| format!("cannot write {}", args.file.display()))?;
    print_backup(args.json, &args.file, &contents, Value::Null)
}

/// Checks that a backup may be written under this name.
pub(crate) fn check_target(file: &Path, force: bool) -> Result<(), Failure> {
    if file.exists() && !force {
        return Err(usage(format!("{} already exists; use --force to replace it", file.display())));
    }
    if fs::metadata(file).is_ok_and(|found| !found.is_file()) {
        // Renaming over a device or a pipe would remove it for all its other users.
        return Err(usage(format!(
            "cannot replace {}: not a regular file; choose another path",
            file.display()
        )));
    }
    Ok(())
}

/// Prints a backup's summary. The fields of `more` are added to the JSON.
pub(crate) fn print_contents(as_json: bool, file: &Path, contents: &Contents, more: Value) {
    let Contents { id, index, time_ms, bytes, state } = contents;
    if as_json {
        let mut object = json!({ "id": id, "index": index, "time_ms": time_ms, "bytes": bytes });
        if let Some(state) = state {
            object["keys"] = json!(state.keys);
            object["users"] = json!(state.users);
        }
        for (name, value) in more.as_object().into_iter().flatten() {
            object[name] = value.clone();
        }
        output::line(&object.to_string());
        return;
    }
    let held =
        state.map_or_else(String::new, |state| format!(", {} keys, {} users", state.keys, state.users));
    output::line(&format!(
        "{}: {bytes} bytes, up to entry {index}{held}; all checksums are valid",
        file.display()
    ));
}

/// Prints a backup file's contents and its last entry, by which an operator finds the newest of several copies.
pub(crate) fn print_backup(
    as_json: bool,
    file: &Path,
    contents: &Contents,
    mut more: Value,
) -> Result<(), Failure> {
    let last = backup::last_entry(file).map_err(|error| backup_failure(file, error))?;
    more["last_entry"] = last_entry_json(last);
    print_contents(as_json, file, contents, more);
    if !as_json {
        print_last_entry(last);
    }
    Ok(())
}

pub(crate) fn last_entry_json(last: Option<LogId>) -> Value {
    last.map(|LogId { leader, index }| json!({ "term": leader.term, "leader": leader.node, "index": index }))
        .into()
}

pub(crate) fn print_last_entry(last: Option<LogId>) {
    if let Some(LogId { leader, index }) = last {
        output::line(&format!("last entry: term {}, leader {}, index {index}", leader.term, leader.node));
    }
}

/// Creates a backup on the first available node and downloads it. If no node can store one, streams it from memory.
fn fetch(
    urls: &[String],
    client: impl Fn(&String, Duration) -> AdminClient,
    part: &Path,
) -> Result<(), Failure> {
    let mut last_failure = Failure::new(Code::Usage, anyhow!("no node URL given; use --url HOST:PORT"));
    let mut unavailable = Vec::new();
    for url in urls {
        let made: Result<Backup, CallError> = client(url, SNAPSHOT_TIMEOUT).send("POST", "/v1/backups", None);
        match made {
            Ok(made) => {
                let mut download = Download::start(&client(url, SNAPSHOT_TIMEOUT), &made.id, made.bytes)?;
                return save(part, made.bytes, |buffer| download.next(buffer));
            }
            Err(error @ CallError::Unreachable(_)) => last_failure = error.into(),
            Err(error) if error.is_busy() => {
                unavailable.push(url);
                last_failure = error.into();
            }
            Err(error) => return Err(error.into()),
        }
    }
    for url in unavailable {
        match client(url, STREAM_TIMEOUT).get_stream("/v1/backups/stream") {
            Ok(body) => return save_stream(body, part),
            Err(error) => last_failure = error.into(),
        }
    }
    Err(last_failure)
}

/// Saves a backup of unknown length.
fn save_stream(mut body: impl Read, part: &Path) -> Result<(), Failure> {
    save(part, 0, |buffer| {
        loop {
            match body.read(buffer) {
                Ok(read) => return Ok(read),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    let reason =
                        anyhow!(error).context("the streamed backup was interrupted; run the command again");
                    return Err(Failure::new(Code::Unavailable, reason));
                }
            }
        }
    })
}

/// Writes the bytes from `read` to a file. Only its owner may read it: a backup holds all data and password hashes.
fn save(
    part: &Path,
    total: u64,
    mut read: impl FnMut(&mut [u8]) -> Result<usize, Failure>,
) -> Result<(), Failure> {
    let cannot_write = || format!("cannot write {}", part.display());
    let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(part);
    let (mut file, mut buffer) = (file.with_context(cannot_write)?, vec![0; READ_BUFFER_BYTES]);
    let mut progress = progress::terminal_only(false);
    progress.phase("downloading", total, "bytes");
    while let count @ 1.. = read(&mut buffer)? {
        file.write_all(&buffer[..count]).with_context(cannot_write)?;
        progress.add(count as u64);
    }
    Ok(file.sync_all().with_context(cannot_write)?)
}

/// Renames a complete file and fsyncs its directory.
pub(crate) fn publish(part: &Path, file: &Path) -> io::Result<()> {
    fs::rename(part, file)?;
    let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty());
    File::open(dir.unwrap_or_else(|| Path::new(".")))?.sync_all()
}

pub(crate) fn with_suffix(file: &Path, suffix: &str) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
