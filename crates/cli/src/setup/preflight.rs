//! The check of a host with the files that it will have, before `quorate install` writes them.
//!
//! The check runs outside the service, so it lacks the variables, credentials, mounts and rights that a supervisor
//! provides. Invariant: a failed check never restarts the node, but holds the files back only if they are the likely cause.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, anyhow};
use quorate_server::ServeOptions;
use quorate_server::doctor::{Report, Severity, Status};

use super::bundle::CONFIG;
use super::installed::Installed;
use super::{service, write_temporary};
use crate::account::Account;
use crate::exit::Failure;
use crate::settings::SETTINGS;
use crate::{doctor, output};

/// Checks the host with its `changed` files, given by name and text. Fails if they must not be installed. Returns a
/// failure if they may be installed, but the node must not be started.
pub(super) fn check_host(
    host: &Installed,
    changed: &[(&str, &str)],
    options: &ServeOptions,
    account: Option<&Account>,
    has_unit: bool,
) -> Result<Option<Failure>, Failure> {
    let report = run_doctor(&host.dir, changed, options, account)?;
    output::text(&doctor::format(&report));
    if report.status != Status::Critical {
        return Ok(None);
    }
    let is_port_taken = report.findings.iter().any(|finding| finding.id == "port-unavailable");
    let hint = if is_port_taken {
        "; to start beside a Redis that holds the port, add --replace --spare-port PORT"
    } else {
        ""
    };
    let why = format!("the node cannot start; fix the findings, and run this command again{hint}");
    let has_same_findings = |before: Report| {
        let mut critical = report.findings.iter().filter(|finding| finding.severity == Severity::Critical);
        critical.all(|finding| before.findings.contains(finding))
    };
    if has_unit && service::is_customized()
        || host.config.is_some() && run_doctor(&host.dir, &[], options, account).is_ok_and(has_same_findings)
    {
        return Ok(Some(Failure::from(anyhow!(
            "the files are installed, but {why}. If the service provides what this check lacks, restart it yourself"
        ))));
    }
    Err(anyhow!("{why}; nothing was changed").into())
}

/// Runs the host check in another process, which can give up root's rights. It reads temporary copies of the `changed`
/// files of `dir`.
fn run_doctor(
    dir: &Path,
    changed: &[(&str, &str)],
    options: &ServeOptions,
    account: Option<&Account>,
) -> Result<Report, Failure> {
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
    for text in report.findings.iter_mut().flat_map(|finding| [&mut finding.evidence, &mut finding.remedy]) {
        *text = text.replace(&*staged.to_string_lossy(), &dir.to_string_lossy());
    }
    Ok(report)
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
