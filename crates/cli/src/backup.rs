//! `quorate backup`, `quorate verify` and `quorate restore`: a cluster's data as a file, and a new cluster from it.
//!
//! What a backup holds and how it becomes a node is [`quorate::backup`]'s; here are its way over the admin API into a
//! file, and what people are told.
//!
//! Invariant: a file under the name that was asked for is whole, checked and on the disk; until then it has another name.

use std::fs::{self, File};
use std::io::{self, IsTerminal, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use quorate::admin::Backup;
use quorate::backup::{self, BackupError, Contents, Restore};
use quorate_server::LogEngine;
use serde_json::{Value, json};

use crate::credentials::CredentialArgs;
use crate::exit::{Code, Failure};
use crate::http::{AdminClient, CallError};
use crate::settings::{ServeArgs, environment, load};
use crate::tls::TlsArgs;
use crate::url::UrlArgs;
use crate::{output, usage};

/// How long a node may take to write its snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(660);
/// How long one connection may take to bring what it can; the next one goes on from there.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(540);
/// Connections in a row that bring nothing, after which a backup is given up.
const FAILURES_MAX: u32 = 5;
/// The pause before the next connection.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// What is read of the network at once.
const READ_BUFFER_BYTES: usize = 1 << 18;

/// Where a backup comes from and goes to.
#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    /// The backup file to write. It must not exist yet.
    file: PathBuf,
    #[command(flatten)]
    url: UrlArgs,
    #[command(flatten)]
    credentials: CredentialArgs,
    #[command(flatten)]
    tls: TlsArgs,
    /// Replace the file if it exists.
    #[arg(long)]
    force: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

/// Which file to check.
#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// The backup file, or a node's snapshot file.
    file: PathBuf,
    /// Check only the checksums, without decoding values. This avoids loading the dataset into memory.
    #[arg(long)]
    checksums_only: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

/// Which backup becomes which node.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// The backup file.
    file: PathBuf,
    /// The id of the new cluster, as printed when its first node was restored.
    #[arg(long, value_name = "ID", value_parser = cluster_id)]
    cluster: Option<u128>,
    /// Do not restore users and passwords. The new cluster has no password until you set one.
    #[arg(long)]
    without_users: bool,
    /// Do not restore settings changed with CONFIG SET, except requirepass and a raised number of databases.
    #[arg(long)]
    without_settings: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    /// The new node, as `quorate serve` will be told: its number, peers, data directory and log.
    #[command(flatten)]
    node: ServeArgs,
}

fn cluster_id(text: &str) -> Result<u128, String> {
    let is_id = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let id = u128::from_str_radix(text, 16).ok().filter(|_| is_id);
    id.ok_or_else(|| "expected a cluster id of 32 hexadecimal digits".to_owned())
}

/// Makes a backup and checks it.
pub(crate) fn backup(args: &BackupArgs) -> Result<(), Failure> {
    check_target(&args.file, args.force)?;
    let credentials = args.credentials.read()?;
    let part = with_suffix(&args.file, ".part");
    let found = args.url.resolve(|note| output::note(&format!("quorate: {note}\n")))?;
    let (urls, tls) = args.tls.urls(&found)?;
    let client = |url: &String, time_max| {
        AdminClient::with_tls(std::slice::from_ref(url), credentials.clone(), time_max, tls.clone())
    };
    let fetched = fetch(&urls, client, &part);
    let checked = fetched.and_then(|()| backup::verify(&part, true).map_err(|e| backup_failure(&part, e)));
    let contents = match checked {
        Ok(contents) => contents,
        Err(failure) => {
            // What is not whole is of no use to anybody.
            let _gone = fs::remove_file(&part);
            return Err(failure);
        }
    };
    publish(&part, &args.file).with_context(|| format!("cannot write {}", args.file.display()))?;
    print_contents(args.json, &args.file, &contents, Value::Null);
    Ok(())
}

/// Checks that a backup may be written under this name.
pub(crate) fn check_target(file: &Path, force: bool) -> Result<(), Failure> {
    if file.exists() && !force {
        return Err(usage(format!("{} already exists; use --force to replace it", file.display())));
    }
    if fs::metadata(file).is_ok_and(|found| !found.is_file()) {
        // A new file in the place of a device or a pipe would take it from everybody who uses it.
        return Err(usage(format!(
            "cannot replace {}: not a regular file; choose another path",
            file.display()
        )));
    }
    Ok(())
}

/// Checks a backup.
pub(crate) fn verify(args: &VerifyArgs) -> Result<(), Failure> {
    let contents =
        backup::verify(&args.file, args.checksums_only).map_err(|e| backup_failure(&args.file, e))?;
    print_contents(args.json, &args.file, &contents, Value::Null);
    Ok(())
}

/// Makes a node's data directory from a backup.
pub(crate) fn restore(args: &RestoreArgs) -> Result<(), Failure> {
    let settings = load(&args.node, &environment()).map_err(usage)?.settings;
    let options = settings.options;
    let number = options.node.filter(|_| options.join.is_empty());
    let Some(number) = number else {
        return Err(usage(
            "restore requires --node and --peers, with the values that the node will run with, and does \
             not accept --join",
        ));
    };
    let restore = Restore {
        data_dir: options.data_dir.clone(),
        number,
        peers: options.peers.clone(),
        cluster: args.cluster,
        users: !args.without_users,
        settings: !args.without_settings,
        log_engine: match options.log_engine {
            LogEngine::Wal => quorate::LogEngineKind::Segments,
            LogEngine::Sled => quorate::LogEngineKind::Sled,
        },
        segment_bytes: options.segment_bytes,
    };
    let restored = restore.from_file(&args.file).map_err(|e| backup_failure(&args.file, e))?;
    let cluster = format!("{:032x}", restored.cluster);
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

/// Prints what a backup holds. The fields of `more` are added to the JSON.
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

fn backup_failure(file: &Path, error: BackupError) -> Failure {
    if error.is_other_file() {
        let found = identify_file(file).unwrap_or("expected a file written by `quorate backup`");
        return Failure::new(Code::Failed, anyhow!("{} is not a Quorate backup: {found}", file.display()));
    }
    let code = match &error {
        BackupError::NotAPeer(_) => Code::Usage,
        BackupError::NotEmpty(_) | BackupError::OtherCluster { .. } => Code::Refused,
        BackupError::Storage(_) | BackupError::State { .. } => Code::Failed,
    };
    Failure::new(code, error.into())
}

/// What a file is that is no backup, and what to do with it; none if its first bytes do not show it.
fn identify_file(file: &Path) -> Option<&'static str> {
    const KINDS: &[(&[u8], &str)] = &[
        (b"REDIS", "it is a Redis RDB file; load it with `quorate import`"),
        (b"VALKEY", "it is a Valkey RDB file; load it with `quorate import`"),
        (b"*", "it looks like a Redis append-only file; load it with `quorate import`"),
        (
            b"it looks like a Redis AOF manifest; load it with `quorate import`",
            "it looks like the manifest of a Redis' append-only files, which `quorate import` reads",
        ),
        (b"\x1f\x8b", "it is compressed; decompress it with gunzip"),
        (b"\x28\xb5\x2f\xfd", "it is compressed; decompress it with unzstd"),
        (b"\xfd7zXZ", "it is compressed; decompress it with unxz"),
        (b"BZh", "it is compressed; decompress it with bunzip2"),
    ];
    let mut head = Vec::new();
    File::open(file).ok()?.take(8).read_to_end(&mut head).ok()?;
    if head.is_empty() {
        return Some("it is empty");
    }
    KINDS.iter().find(|(begins, _)| head.starts_with(begins)).map(|(_, kind)| *kind)
}

/// Has the first node that can make a backup make one, and reads its file.
fn fetch(
    urls: &[String],
    client: impl Fn(&String, Duration) -> AdminClient,
    part: &Path,
) -> Result<(), Failure> {
    let mut last_failure = Failure::new(Code::Usage, anyhow!("no node URL given; use --url HOST:PORT"));
    for url in urls {
        let made: Result<Backup, CallError> =
            client(url, SNAPSHOT_TIMEOUT).send::<(), _>("POST", "/v1/backups", None);
        match made {
            Ok(made) => return download(&client(url, DOWNLOAD_TIMEOUT), &made, part),
            Err(error @ CallError::Unreachable(_)) => last_failure = error.into(),
            Err(error) if error.is_busy() => last_failure = error.into(),
            Err(error) => return Err(error.into()),
        }
    }
    Err(last_failure)
}

/// Reads a backup's file; a connection that breaks is taken up again where it broke.
fn download(client: &AdminClient, backup: &Backup, part: &Path) -> Result<(), Failure> {
    // It holds all data, and hashes of passwords.
    let mut options = File::options();
    let created = options.write(true).create(true).truncate(true).mode(0o600).open(part);
    let mut file = created.with_context(|| format!("cannot write {}", part.display()))?;
    let mut progress = Progress { shown: io::stderr().is_terminal(), percent: None };
    let (mut offset, mut failures) = (0, 0);
    while offset < backup.bytes {
        let before = offset;
        let path = format!("/v1/backups/{}?offset={offset}", backup.id);
        let failed = match client.get_stream(&path) {
            Ok(mut body) => copy(&mut body, &mut file, &mut offset, backup.bytes, &mut progress)
                .with_context(|| format!("cannot write {}", part.display()))?,
            Err(error @ (CallError::NoResponse(_) | CallError::Unreachable(_))) => {
                Some(Failure::from(error).reason)
            }
            Err(error) => return Err(error.into()),
        };
        failures = if offset > before { 0 } else { failures + 1 };
        if offset < backup.bytes && failures >= FAILURES_MAX {
            let reason = failed.unwrap_or_else(|| anyhow!("the node sent no data"));
            return Err(Failure::new(
                Code::Unavailable,
                reason.context(format!("cannot download the backup from byte {offset}")),
            ));
        }
        if offset < backup.bytes {
            std::thread::sleep(RETRY_BACKOFF);
        }
    }
    progress.end();
    file.sync_all().with_context(|| format!("cannot write {}", part.display()))?;
    Ok(())
}

/// Copies until the body ends or breaks; says how it broke. Only an error of the file is one.
fn copy(
    body: &mut dyn Read,
    file: &mut File,
    offset: &mut u64,
    total: u64,
    progress: &mut Progress,
) -> io::Result<Option<anyhow::Error>> {
    let mut buffer = vec![0; READ_BUFFER_BYTES];
    loop {
        let read = match body.read(&mut buffer) {
            Ok(0) => return Ok(None),
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Ok(Some(error.into())),
        };
        let left = usize::try_from(total - *offset).unwrap_or(usize::MAX);
        let read = read.min(left);
        file.write_all(&buffer[..read])?;
        *offset += read as u64;
        progress.update(*offset, total);
        if *offset == total {
            return Ok(None);
        }
    }
}

/// A line on a terminal that says how far it is.
struct Progress {
    shown: bool,
    percent: Option<u64>,
}

impl Progress {
    fn update(&mut self, done: u64, total: u64) {
        let percent = done.saturating_mul(100) / total.max(1);
        if self.shown && self.percent.replace(percent) != Some(percent) {
            output::note(&format!("\r{percent:3} % of {total} bytes "));
        }
    }

    fn end(&self) {
        if self.shown {
            output::note("\n");
        }
    }
}

/// Gives a whole file its name, durably.
pub(crate) fn publish(part: &Path, file: &Path) -> io::Result<()> {
    fs::rename(part, file)?;
    let dir = file.parent().filter(|folder| !folder.as_os_str().is_empty());
    File::open(dir.unwrap_or_else(|| Path::new(".")))?.sync_all()
}

pub(crate) fn with_suffix(file: &Path, suffix: &str) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
