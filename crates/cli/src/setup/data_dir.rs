//! The check that an installation does not leave the node's data behind. If all nodes did that, they would form a new,
//! empty cluster.
//!
//! Invariant: a stopped node passes with `--overwrite data-dir`, unless the new volume is not mounted.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorate_recovery::Recovery;
use quorate_server::ServeOptions;
use quorate_server::doctor::lock_holder;
use quorate_settings::DATA_DIR;

use super::bundle::CONFIG;
use super::installed::Installed;
use super::sandbox::STATE_DIRECTORY;
use super::{mounts, rejected, service};
use crate::exit::Failure;

/// `quorate restore` writes this file last.
const STAGED_STATE: &str = "restore/staged";

/// The directory that the node has used, as far as the host's files show.
#[derive(Debug, Clone, Copy)]
enum Old {
    /// It is the new one, or has never held data.
    Unused,
    Running,
    HasData,
    /// Someone has moved or deleted the data.
    Gone,
}

/// The contents of the directory that the node will use.
#[derive(Debug, Clone, Copy)]
enum New {
    Data,
    OutdatedCopy,
    /// A staged state, or nothing but `restore-from`. That can stay set, so it must be new if the old data still exists.
    Restore,
    Empty,
    Missing,
}

/// What the installation does to the host's `data-dir` line.
#[derive(Debug, Clone, Copy)]
enum Line {
    Unchanged,
    Replaced,
    /// The line may be among the invalid ones, so the bundle's value is only a guess.
    Repaired,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Problem {
    StillRunning,
    OutdatedCopy,
    InvalidLine,
    DataLeftBehind,
    DataNotFound,
}

/// Rejects the `data-dir` of `options` if it looks like a mistake. `kept` names the settings in which the host differs
/// from the bundle.
pub(super) fn check(
    host: &Installed,
    options: &ServeOptions,
    is_packaged: bool,
    kept: &[String],
    overwrite: &[String],
) -> Result<(), Failure> {
    let [is_kept, is_overwritten] =
        [kept, overwrite].map(|names| names.iter().any(|name| name == DATA_DIR.name));
    let working_dir = Path::new(if is_packaged { STATE_DIRECTORY } else { "" });
    let to = working_dir.join(&options.data_dir);
    if !to.exists()
        && let Some(volume) = mounts::missing_volume(&to)
    {
        return Err(rejected(format!(
            "data-dir {} is on a volume that is not mounted; mount {}, or remove it from /etc/fstab",
            to.display(),
            quorate_settings::shell_word(volume)
        )));
    }

    // The line that named the directory may be mistyped or edited, or the whole file missing.
    let is_known = host.invalid_lines.is_empty() || host.settings()?.contains_key(DATA_DIR.name);
    let mistyped = directory_in_invalid_line(host);
    let configured = host.options().filter(|_| is_known).map(|own| working_dir.join(own.data_dir));
    let recorded = host.record.latest(DATA_DIR.name).flatten().map(|dir| working_dir.join(dir));
    let line = match &configured {
        _ if !is_known || mistyped.is_some() => Line::Repaired,
        Some(dir) if is_same(dir, &to) => Line::Unchanged,
        _ => Line::Replaced,
    };
    let known = Vec::from_iter([mistyped, configured, recorded].into_iter().flatten());
    // Without `-T`, `mv` puts a directory into a target that exists.
    let others = known.iter().filter(|dir| !is_same(dir, &to));
    let nested = Vec::from_iter(others.filter_map(|dir| dir.file_name()).map(|name| to.join(name)));
    let in_use = known.iter().chain(&nested).find(|dir| has_data(dir) || lock_holder(dir).is_some());
    if in_use.is_some_and(|dir| is_same(dir, &to)) {
        return Ok(());
    }
    let from = in_use.or(if is_kept { known.last() } else { known.first() }).unwrap_or(&to);
    // An installation creates the directory, and systemd creates the default one again after a move.
    let is_gone = || {
        from != &to && !from.exists()
            || is_kept && is_packaged && !from.join("lock").exists() && service::is_enabled()
    };
    let old = match in_use {
        Some(dir) if lock_holder(dir).is_some() => Old::Running,
        Some(_) => Old::HasData,
        None if is_gone() => Old::Gone,
        None => Old::Unused,
    };
    let restores = options.restore_from.is_some()
        && (matches!(old, Old::Gone) || has_new_restore_setting(host, options, kept, from));
    let new = match has_data(&to) {
        true if matches!(old, Old::HasData) && !is_overwritten && is_outdated(&to, from) => New::OutdatedCopy,
        true => New::Data,
        false if restores || to.join(STAGED_STATE).exists() => New::Restore,
        false if to.exists() => New::Empty,
        false => New::Missing,
    };
    let peers_serve = || service::majority_serves(options, &host.dir);
    let Some(problem) = decide(old, new, line, is_overwritten, peers_serve) else { return Ok(()) };
    let from = if from == &to { "an unknown directory".to_owned() } else { from.display().to_string() };
    let why = explain(problem, host, is_kept);
    Err(rejected(format!("data-dir would change from {from} to {}, {why}", to.display())))
}

/// Returns the advice to take the bundle's values of these settings or files.
pub(super) fn overwrite_advice(names: &[String]) -> String {
    let warning = if names.iter().any(|name| name.starts_with(DATA_DIR.name)) {
        ". For data-dir, move the data first, or the node starts without it"
    } else {
        ""
    };
    format!("To take the bundle's value, add --overwrite NAME{warning}")
}

/// `peers_serve` returns whether the cluster has a quorum without this node, which can then resync.
fn decide(
    old: Old,
    new: New,
    line: Line,
    is_overwritten: bool,
    peers_serve: impl FnOnce() -> bool,
) -> Option<Problem> {
    let problem = match (old, new, line) {
        (Old::Running, _, Line::Repaired) => return Some(Problem::InvalidLine),
        (Old::Running, ..) => return Some(Problem::StillRunning),
        _ if is_overwritten => return None,
        (_, New::OutdatedCopy, _) => Problem::OutdatedCopy,
        (_, New::Restore | New::Empty | New::Missing, Line::Repaired) => return Some(Problem::InvalidLine),
        (Old::Unused, ..) | (_, New::Data | New::Restore, _) | (Old::Gone, New::Empty, Line::Unchanged) => {
            return None;
        }
        (Old::HasData, ..) => Problem::DataLeftBehind,
        (Old::Gone, ..) => Problem::DataNotFound,
    };
    (!peers_serve()).then_some(problem)
}

fn explain(problem: Problem, host: &Installed, is_kept: bool) -> String {
    let config = host.dir.join(CONFIG);
    let why: &str = match problem {
        Problem::InvalidLine => &format!(
            "because line {} of {} is invalid or a duplicate; correct it, and run this command again",
            Vec::from_iter(host.invalid_lines.keys().map(usize::to_string)).join(", "),
            config.display()
        ),
        _ if is_kept => &format!(
            "because it was edited in {}; correct that line, or stop the node and move its data there. To start \
             without the data, stop the node, rename the old directory, and create the new one for its user",
            config.display()
        ),
        Problem::StillRunning => {
            "but the node still runs on the old directory; stop it, move the data, and run this command again"
        }
        Problem::OutdatedCopy => {
            "which holds an outdated copy of this node's data; replace the copy while the node is stopped, or add \
             --overwrite data-dir to start without the later writes"
        }
        Problem::DataLeftBehind => {
            "which does not hold this node's data; move the data there, or add --overwrite data-dir to start without it"
        }
        Problem::DataNotFound => {
            "and neither holds this node's data; move the data to the new directory, or add --overwrite data-dir to \
             start without it"
        }
    };
    why.to_owned()
}

/// Returns whether the bundle changes a `restore-` setting, or the host's own may be newer than the node's last start.
fn has_new_restore_setting(
    host: &Installed,
    options: &ServeOptions,
    kept: &[String],
    old_dir: &Path,
) -> bool {
    let is_edited = kept.iter().any(|name| name.starts_with("restore-"))
        && service::has_changed_since_start([host.dir.join(CONFIG)], old_dir);
    is_edited
        || host.options().is_none_or(|own| {
            own.restore_from != options.restore_from
                || options.restore_to.is_some() && own.restore_to != options.restore_to
                || options.restore_cluster.is_some() && own.restore_cluster != options.restore_cluster
        })
}

fn directory_in_invalid_line(host: &Installed) -> Option<PathBuf> {
    let words =
        host.invalid_lines.values().flat_map(|line| line.split(['"', '\'', '=']).chain(line.split(' ')));
    words.map(|word| PathBuf::from(word.trim())).find(|dir| dir.is_absolute() && has_data(dir))
}

fn has_data(dir: &Path) -> bool {
    quorate_engine::belongs_to_cluster(dir).unwrap_or(false)
}

fn is_same(one: &Path, other: &Path) -> bool {
    let inode = |dir: &Path| fs::metadata(dir).ok().map(|found| (found.dev(), found.ino()));
    one == other || inode(one).is_some_and(|one| Some(one) == inode(other))
}

/// An unreadable original is no obstacle, because a failing disk is a reason to move.
fn is_outdated(copy: &Path, original: &Path) -> bool {
    let open = |dir: &Path| {
        let scratch = tempfile::tempdir().ok()?;
        Some((Recovery::open(dir, scratch.path()).ok()?, scratch))
    };
    let both = open(copy).zip(open(original));
    both.is_some_and(|(copy, original)| quorate_recovery::is_behind(&copy.0, &original.0))
}

#[cfg(test)]
mod tests {
    use super::Line::{Repaired, Replaced, Unchanged};
    use super::Problem::{DataLeftBehind, DataNotFound, InvalidLine, OutdatedCopy, StillRunning};
    use super::{New, Old, decide};

    #[test]
    fn only_a_likely_mistake_is_rejected() {
        // The last two columns: the result, and whether serving peers change it to a pass.
        for (name, old, new, line, expected, can_resync) in [
            ("never started", Old::Unused, New::Missing, Replaced, None, false),
            ("edited before the start", Old::Unused, New::Missing, Unchanged, None, false),
            ("moved", Old::Gone, New::Data, Replaced, None, false),
            ("copied", Old::HasData, New::Data, Replaced, None, false),
            ("restored", Old::HasData, New::Restore, Replaced, None, false),
            ("emptied", Old::Gone, New::Empty, Unchanged, None, false),
            ("edited, or a stale copy", Old::HasData, New::Empty, Unchanged, Some(DataLeftBehind), true),
            ("moved and repaired", Old::Gone, New::Data, Repaired, None, false),
            ("not moved", Old::HasData, New::Empty, Replaced, Some(DataLeftBehind), true),
            ("moved elsewhere", Old::Gone, New::Missing, Replaced, Some(DataNotFound), true),
            ("copied early", Old::HasData, New::OutdatedCopy, Replaced, Some(OutdatedCopy), true),
            ("mistyped", Old::HasData, New::Missing, Unchanged, Some(DataLeftBehind), true),
            ("moved and mistyped", Old::Gone, New::Missing, Unchanged, Some(DataNotFound), true),
            ("unreadable line", Old::Unused, New::Empty, Repaired, Some(InvalidLine), false),
            ("invalid line", Old::HasData, New::Restore, Repaired, Some(InvalidLine), false),
            ("running, invalid line", Old::Running, New::Empty, Repaired, Some(InvalidLine), false),
            ("running, copied", Old::Running, New::Data, Replaced, Some(StillRunning), false),
            ("running, edited", Old::Running, New::Empty, Unchanged, Some(StillRunning), false),
        ] {
            assert_eq!(decide(old, new, line, false, || false), expected, "{name}");
            assert_eq!(decide(old, new, line, false, || true), expected.filter(|_| !can_resync), "{name}");
            assert_eq!(
                decide(old, new, line, true, || false).is_some(),
                matches!(old, Old::Running),
                "{name}"
            );
        }
    }
}
