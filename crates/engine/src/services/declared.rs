//! Keeps the cluster's password, users and settings in line with this node's declared files.
//!
//! Mounted files change at different moments on different hosts. A node therefore applies its file only if a majority
//! of the voters that have such a file hold the same content. Two majorities intersect, so the cluster returns to an
//! earlier content only after some voter's file has. While the state matches the files, no message is sent.
//!
//! Invariant: a node whose files require a login serves no client before the cluster requires one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use quorate_commands::Args;
use quorate_commands::declared::{Configuration, Declaration, FileKind, Words};
use quorate_keyspace::DbIndex;
use quorate_raft::AlignedTicker;
use quorate_resp::{Protocol, Request, Value};
use quorate_service::Blocking;
use tokio::time::Instant;

use crate::metrics::Reports;
use crate::requests::group::{Failure, Queued, Slot, Style, Transaction};

/// The report section with a node's [`Fingerprints`].
pub(crate) const SECTION: &str = "declared";

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a start waits for one attempt. A cluster that cannot commit must not keep the node from serving reads.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(5);
const STARTUP_BACKOFF: Duration = Duration::from_millis(200);
/// The pause before a content that the cluster has rejected is tried again.
const REJECTION_BACKOFF: Duration = Duration::from_secs(30);
/// How long a file may be in the minority before the log warns. The kubelet takes up to about 90 s to update a mount.
const MINORITY_TIMEOUT: Duration = Duration::from_secs(120);
/// The fingerprint of a file that has never been valid. Its voter counts, and agrees with no content.
const NO_CONTENT: &str = "invalid";

/// The fingerprint of each of a node's files, by the name of its setting.
pub(crate) type Fingerprints = BTreeMap<String, String>;

/// The current content of a node's declared files. The server reads the files; clones share the content.
#[derive(Clone, Default)]
pub struct DeclaredFiles(Arc<Mutex<BTreeMap<FileKind, File>>>);

#[derive(Default)]
struct File {
    /// The last valid content. `None` if the file has been invalid since the node started.
    declaration: Option<Arc<Declaration>>,
    is_valid: bool,
    /// Whether the state matched the declaration at the last check.
    matches: bool,
    /// Why it does not, once that needs an operator.
    obstacle: Option<&'static str>,
}

impl std::fmt::Debug for DeclaredFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DeclaredFiles").finish_non_exhaustive()
    }
}

impl DeclaredFiles {
    /// Sets the content of a file. For each file, this or [`Self::set_invalid`] must precede the node's start.
    pub fn set(&self, declaration: Declaration) {
        let kind = declaration.kind();
        let file = File { declaration: Some(Arc::new(declaration)), is_valid: true, ..File::default() };
        self.0.lock().insert(kind, file);
    }

    /// Records that a file is invalid or unreadable. Its last content, if any, stays in force.
    pub fn set_invalid(&self, kind: FileKind) {
        self.0.lock().entry(kind).or_default().is_valid = false;
    }

    /// Whether any file forbids access without a password.
    pub fn requires_login(&self) -> bool {
        self.requiring_login().is_some()
    }

    /// Returns the last file that forbids access without a password. An unknown content is assumed to.
    fn requiring_login(&self) -> Option<FileKind> {
        let requires = |(kind, file): &(&FileKind, &File)| {
            file.declaration.as_ref().map_or(**kind != FileKind::Settings, |file| file.requires_login())
        };
        self.0.lock().iter().rfind(requires).map(|(kind, _)| *kind)
    }

    pub(crate) fn fingerprints(&self) -> Fingerprints {
        let entry = |(kind, file): (&FileKind, &File)| {
            let fingerprint = file.declaration.as_deref().map_or(NO_CONTENT, Declaration::fingerprint);
            (kind.setting().to_owned(), fingerprint.to_owned())
        };
        self.0.lock().iter().map(entry).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Returns the setting of each file, and whether the file is valid and the cluster matches it.
    pub(crate) fn in_sync(&self) -> Vec<(&'static str, bool)> {
        self.0.lock().iter().map(|(kind, file)| (kind.setting(), file.is_valid && file.matches)).collect()
    }

    /// Returns the setting of each file that needs an operator, and a predicate that says why. It quotes no content.
    pub(crate) fn problems(&self) -> Vec<(&'static str, &'static str)> {
        let problem =
            |file: &File| if file.is_valid { file.obstacle } else { Some("is invalid or unreadable") };
        self.0.lock().iter().filter_map(|(kind, file)| Some((kind.setting(), problem(file)?))).collect()
    }

    fn all(&self) -> Vec<Arc<Declaration>> {
        self.0.lock().values().filter_map(|file| file.declaration.clone()).collect()
    }
}

/// The cluster to which the files are applied, as one node sees it.
pub(crate) trait Target: Send + Sync {
    /// Whether the node's state is recent enough to compare.
    fn is_caught_up(&self) -> bool;
    fn voters(&self) -> BTreeSet<u64>;
    /// Lets `CONFIG GET` on this node show a declared password.
    fn remember_password(&self, password: &str);
    /// Returns the applied users and settings.
    fn configuration(&self) -> impl Future<Output = Configuration> + Send;
    /// Collects the fingerprints of all members' files.
    fn fingerprints(&self, timeout: Duration) -> impl Future<Output = Reports<Fingerprints>> + Send;
    /// Executes a transaction, and returns its replies.
    fn write(&self, transaction: Slot) -> impl Future<Output = Result<Bytes, Failure>> + Send;
}

/// Applies one node's files.
pub(crate) struct Reconciler<T> {
    files: DeclaredFiles,
    cluster: T,
    blocking: Blocking,
    pending: BTreeMap<FileKind, Pending>,
}

/// A content that the cluster does not match.
struct Pending {
    fingerprint: String,
    /// When to warn that no majority has it; `None` after the warning.
    warn_at: Option<Instant>,
    /// When to try again after a rejection.
    retry_at: Option<Instant>,
}

impl Pending {
    fn obstacle(&self) -> Option<&'static str> {
        match self {
            Pending { retry_at: Some(_), .. } => Some("holds a change that the cluster rejects"),
            Pending { warn_at: None, .. } => Some("differs from that of most voters"),
            Pending { .. } => None,
        }
    }
}

/// Why the commands of a plan were not applied.
enum NotApplied {
    /// There is no quorum, or the outcome is unknown. The next check shows whether they took effect.
    Unavailable,
    Rejected(String),
}

impl<T: Target> Reconciler<T> {
    pub(crate) fn new(files: DeclaredFiles, cluster: T, blocking: Blocking) -> Self {
        Reconciler { files, cluster, blocking, pending: BTreeMap::new() }
    }

    /// Tries to apply the files, and waits until the cluster requires a login if they do. `report` receives the reason
    /// for a delay.
    pub(crate) async fn apply_at_start(&mut self, report: impl Fn(String)) {
        loop {
            let _ = tokio::time::timeout(STARTUP_TIMEOUT, self.check_all()).await;
            let is_open = self.cluster.configuration().await.is_open();
            let Some(kind) = self.files.requiring_login().filter(|_| is_open) else { return };
            report(format!(
                "waiting for the password in {}: it needs a leader, and the same file on a majority of the voters",
                kind.setting()
            ));
            tokio::time::sleep(STARTUP_BACKOFF).await;
        }
    }

    /// Follows the files, until it is dropped.
    pub(crate) async fn run(mut self, ticker: AlignedTicker) {
        let mut rounds = ticker.every(CHECK_INTERVAL);
        loop {
            rounds.tick().await;
            self.check_all().await;
        }
    }

    async fn check_all(&mut self) {
        // Until then the state may be stale.
        if !self.cluster.is_caught_up() {
            return;
        }
        let files = self.files.clone();
        for declaration in files.all() {
            declaration.password().inspect(|password| self.cluster.remember_password(password));
            let matches = self.check(&declaration).await;
            if matches {
                self.pending.remove(&declaration.kind());
            }
            if let Some(file) = files.0.lock().get_mut(&declaration.kind()) {
                let is_current = file.declaration.as_ref().is_some_and(|now| Arc::ptr_eq(now, &declaration));
                file.matches = matches && is_current;
                file.obstacle =
                    self.pending.get(&declaration.kind()).filter(|_| is_current).and_then(Pending::obstacle);
            }
        }
    }

    /// Applies a file if that is needed and allowed. Returns whether the cluster then matches it.
    async fn check(&mut self, file: &Arc<Declaration>) -> bool {
        let (setting, password_file) = (file.kind().setting(), FileKind::DefaultPassword.setting());
        let has_password_file = self.files.fingerprints().contains_key(password_file);
        if self.plan(file, has_password_file).await.is_some_and(|plan| plan.is_empty()) {
            return true;
        }
        let now = Instant::now();
        if self.pending(file).retry_at.is_some_and(|at| now < at) {
            return false;
        }
        let reports = self.cluster.fingerprints(REPORT_TIMEOUT).await;
        let tally = Tally::of(&reports, &self.cluster.voters(), file);
        if !tally.is_majority() {
            if self.pending(file).warn_at.take_if(|at| *at <= now).is_some() {
                tracing::warn!(
                    same = tally.same,
                    voters = tally.eligible,
                    "{setting}: not applied, because no majority of the voters has the same content; give every \
                     node the same file"
                );
            }
            return false;
        }
        // While the password file is being rolled out, the nodes without it must not undo it.
        let has_password_file = reports.values().flatten().any(|files| files.contains_key(password_file));
        let Some(plan) = self.plan(file, has_password_file).await else { return false };
        if plan.is_empty() {
            return true;
        }
        let replies = self.cluster.write(transaction(&plan)).await;
        match replies.map_err(|_| NotApplied::Unavailable).and_then(|replies| check_replies(&replies)) {
            Ok(()) => {
                tracing::info!(commands = plan.len(), "{setting}: applied to the cluster");
                return true;
            }
            Err(NotApplied::Rejected(error)) => {
                tracing::warn!(error, "{setting}: the cluster rejected a change; correct the file");
                self.pending(file).retry_at = Some(Instant::now() + REJECTION_BACKOFF);
            }
            Err(NotApplied::Unavailable) => {}
        }
        false
    }

    fn pending(&mut self, file: &Declaration) -> &mut Pending {
        self.pending
            .retain(|kind, pending| *kind != file.kind() || pending.fingerprint == file.fingerprint());
        self.pending.entry(file.kind()).or_insert_with(|| Pending {
            fingerprint: file.fingerprint().to_owned(),
            warn_at: Some(Instant::now() + MINORITY_TIMEOUT),
            retry_at: None,
        })
    }

    /// Compares off the consensus thread, because there may be thousands of users. `None` after a panic.
    async fn plan(&self, file: &Arc<Declaration>, has_password_file: bool) -> Option<Vec<Words>> {
        let (file, current) = (file.clone(), self.cluster.configuration().await);
        self.blocking.catch(move || file.plan(&current, has_password_file)).await.ok()
    }
}

/// How many voters hold a content.
#[derive(Debug, Default)]
struct Tally {
    same: usize,
    /// The voters that have such a file, or may have one because they did not reply.
    eligible: usize,
}

impl Tally {
    fn of(reports: &Reports<Fingerprints>, voters: &BTreeSet<u64>, file: &Declaration) -> Tally {
        let mut tally = Tally::default();
        for voter in voters {
            let theirs = match reports.get(voter) {
                Some(Ok(files)) => match files.get(file.kind().setting()) {
                    // Otherwise a rolling restart that introduces a password would wait at its first node.
                    None => continue,
                    fingerprint => fingerprint,
                },
                Some(Err(_)) | None => None,
            };
            tally.eligible += 1;
            tally.same += usize::from(theirs.is_some_and(|theirs| theirs == file.fingerprint()));
        }
        tally
    }

    fn is_majority(&self) -> bool {
        self.same > self.eligible / 2
    }
}

/// One transaction of ordinary commands, which every version can apply and the audit trail records.
fn transaction(plan: &[Words]) -> Slot {
    let resolve = |words: &[&[u8]]| quorate_commands::resolve(Args::new(words)).expect("a valid command");
    let queued = |words: &Words| Queued {
        db: DbIndex::ZERO,
        command: resolve(&words.iter().map(Vec::as_slice).collect::<Vec<_>>()),
        request: Request::from_args(words),
        protocol: Protocol::Resp2,
    };
    Slot::Transaction(Box::new(Transaction {
        command: resolve(&[b"exec"]),
        watched: Vec::new(),
        commands: plan.iter().map(queued).collect(),
        elements: plan.len(),
        style: Style { protocol: Protocol::Resp2, silent: false },
    }))
}

fn check_replies(replies: &[u8]) -> Result<(), NotApplied> {
    let replies = match Value::decode(&mut BytesMut::from(replies)) {
        Ok(Some(Value::Array(replies))) => replies,
        Ok(Some(reply)) => vec![reply],
        Ok(None) | Err(_) => return Err(NotApplied::Unavailable),
    };
    replies.iter().try_for_each(|reply| match reply {
        Value::Error(text) => Err(NotApplied::Rejected(String::from_utf8_lossy(text).into_owned())),
        _ => Ok(()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::MissingReport;

    #[test]
    fn a_file_version_needs_a_majority_of_the_voters_that_may_have_the_file() {
        let file = Declaration::parse(FileKind::DefaultPassword, b"new").expect("a password");
        let report = |kind: char| {
            let with =
                |fingerprint: &str| Ok([(file.kind().setting().to_owned(), fingerprint.to_owned())].into());
            match kind {
                '=' => with(file.fingerprint()),
                'x' => with("another content"),
                '-' => Ok(Fingerprints::new()),
                'o' => Err(MissingReport::Unsupported(String::new())),
                _ => Err(MissingReport::Unreachable(String::new())),
            }
        };
        // Per node: the same content, another, no file, no such report, or no reply. The first three vote.
        for (nodes, expected) in [
            ("==x", true),
            ("==?", true),
            ("=xx", false),
            ("=x?", false),
            ("=??", false),
            ("=--", true),
            ("=x-", false),
            ("=oo", false),
            ("=xx==", false),
            ("---=", false),
        ] {
            let reports: Reports<Fingerprints> = (1..).zip(nodes.chars().map(report)).collect();
            let tally = Tally::of(&reports, &[1, 2, 3].into(), &file);
            assert_eq!(tally.is_majority(), expected, "{nodes}: {tally:?}");
        }
    }
}
