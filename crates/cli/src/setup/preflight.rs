//! The checks of a host with the files that it will have, before `quorate install` writes them.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, anyhow};
use quorate_recovery::Recovery;
use quorate_server::ServeOptions;
use quorate_server::doctor::{Report, Severity, Status, lock_holder};
use quorate_settings::DATA_DIR;

use super::bundle::CONFIG;
use super::installed::Installed;
use super::{mounts, rejected, write_temporary};
use crate::account::Account;
use crate::exit::Failure;
use crate::settings::SETTINGS;
use crate::{doctor, output};

/// Rejects a `data-dir` that would leave the node's data behind. If all nodes did that, they would form a new, empty
/// cluster. Relative paths start at `working_dir`. `kept` names the settings in which the host differs from the bundle.
pub(super) fn check_data_dir(
    host: &Installed,
    new: &Path,
    working_dir: &Path,
    kept: &[String],
    overwrite: &[String],
) -> Result<(), Failure> {
    let has_data = |dir: &Path| quorate_engine::belongs_to_cluster(dir).unwrap_or(false);
    let inode = |dir: &Path| fs::metadata(dir).ok().map(|found| (found.dev(), found.ino()));
    let new = working_dir.join(new);
    if !new.exists()
        && let Some(volume) = mounts::missing_volume(&new)
    {
        return Err(rejected(format!(
            "data-dir {} is on a volume that is not mounted; mount {}, or remove it from /etc/fstab",
            new.display(),
            volume.display()
        )));
    }
    // The line that named the directory may be mistyped or edited, or the whole file missing.
    let mistyped = host.invalid_lines.iter().find_map(|(number, line)| {
        let words = line.split(['"', '\'', '=']).chain(line.split(' '));
        let dir =
            words.map(|word| PathBuf::from(word.trim())).find(|dir| dir.is_absolute() && has_data(dir))?;
        Some((number, dir))
    });
    let is_known = host.invalid_lines.is_empty() || host.settings()?.contains_key(DATA_DIR.name);
    let configured = host.options().filter(|_| is_known).map(|options| options.data_dir);
    let recorded = host.record.latest(DATA_DIR.name).flatten().map(PathBuf::from);
    let known = [mistyped.as_ref().map(|(_, dir)| dir.clone()), configured, recorded].into_iter().flatten();
    let known = Vec::from_iter(known.map(|dir| working_dir.join(dir)));
    let Some(old) = known.iter().find(|dir| has_data(dir)).or(known.first()).cloned() else { return Ok(()) };
    if old == new || inode(&old).is_some_and(|old| Some(old) == inode(&new)) {
        return Ok(());
    }
    let is_in = |names: &[String]| names.iter().any(|name| name == DATA_DIR.name);
    let (is_running, config) = (lock_holder(&old).is_some(), host.dir.join(CONFIG));
    let problem: &str = if !is_running && has_data(&new) {
        if is_in(overwrite) || !has_data(&old) || !is_outdated(&new, &old) {
            return Ok(());
        }
        "which holds an outdated copy of this node's data; replace the copy while the node is stopped, or add \
         --overwrite data-dir to start without the later writes"
    } else if let Some((number, _)) = mistyped {
        &format!(
            "because line {number} of {} is invalid or a duplicate; correct it, and run this command again",
            config.display()
        )
    } else if is_in(kept) {
        &format!(
            "because it was edited in {}; correct that line, or stop the node and move its data there",
            config.display()
        )
    } else if is_running {
        "but the node still runs on the old directory; stop it, move the data, and run this command again"
    } else if has_data(&old) {
        "which does not hold this node's data; move the data there, and run this command again"
    } else if !old.exists() && !is_in(overwrite) {
        // An installation creates the directory, so someone has moved it elsewhere.
        "and neither holds this node's data; move the data to the new directory, or add --overwrite data-dir to start \
         without it"
    } else {
        return Ok(());
    };
    Err(rejected(format!("data-dir would change from {} to {}, {problem}", old.display(), new.display())))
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

/// Runs the host check in another process, which can give up root's rights. It reads temporary copies of the `changed`
/// files of `dir`, given by name and text.
pub(super) fn check_host(
    dir: &Path,
    changed: &[(&str, &str)],
    options: &ServeOptions,
    account: Option<&Account>,
) -> Result<(), Failure> {
    let staged = (!changed.is_empty()).then(|| stage(dir, changed, account)).transpose();
    let staged = staged.with_context(|| format!("cannot write to {}", dir.display()))?;
    let staged = staged.as_ref().map_or(dir, tempfile::TempDir::path);
    let copy_of = |path: &Path| {
        changed.iter().find(|(name, _)| dir.join(name) == path).map(|(name, _)| staged.join(name))
    };

    let config = dir.join(CONFIG);
    let mut command = Command::new(std::env::current_exe().context("cannot find this program")?);
    command.args(["doctor", "--json", "--config"]).arg(copy_of(&config).unwrap_or(config));
    command.args(account.iter().flat_map(|account| ["--run-as", &account.name]));
    for setting in SETTINGS {
        let value = std::env::var(setting.env()).ok().or_else(|| (setting.show)(options));
        if let Some(copy) = value.and_then(|value| copy_of(Path::new(&value))) {
            command.env(setting.env(), copy);
        }
    }
    let printed = command.output().context("cannot run the host check")?.stdout;
    let mut report: Report = serde_json::from_slice(&printed)
        .map_err(|_| anyhow!("the host check has failed: {}", String::from_utf8_lossy(&printed).trim()))?;
    report.findings.retain(|finding| finding.severity != Severity::Info);
    output::text(&doctor::format(&report).replace(&*staged.to_string_lossy(), &dir.to_string_lossy()));
    if report.status != Status::Critical {
        return Ok(());
    }
    let is_port_taken = report.findings.iter().any(|finding| finding.id == "port-unavailable");
    let hint = if is_port_taken {
        "; to start beside a Redis that holds the port, add --replace --spare-port PORT"
    } else {
        ""
    };
    Err(anyhow!(
        "the node cannot start; fix the findings, and run this command again{hint}; nothing was changed"
    )
    .into())
}

/// Writes the copies below `dir`, where the node's user has the same access as to the installed files.
fn stage(dir: &Path, files: &[(&str, &str)], account: Option<&Account>) -> anyhow::Result<tempfile::TempDir> {
    let share = |path: &Path, mode: u32| match account {
        Some(account) => chown(path, None, Some(account.groups[0]))
            .and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode))),
        None => Ok(()),
    };
    let staged = tempfile::tempdir_in(dir)?;
    share(staged.path(), 0o750)?;
    for (name, text) in files {
        let path = staged.path().join(name);
        write_temporary(&path, text)?;
        share(&path, 0o640)?;
    }
    Ok(staged)
}
