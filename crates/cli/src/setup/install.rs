//! `quorate install`: checks a host, installs its bundle, and starts the service on request.

use std::fs::File;
use std::io::{IsTerminal, Read};
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use quorate_server::ServeOptions;
use quorate_server::doctor::lock_holder;
use quorate_tls::Files;

use super::bundle::{Bundle, CERTIFICATE, CONFIG, KEY, SHARED_FILES};
use super::directories::NewDirectories;
use super::installed::{Installed, RECORD, Record};
use super::merge::{Merge, Merged, UPDATE_DIRECTORY};
use super::sandbox::{DROP_IN, Sandbox};
use super::site::Profile;
use super::{
    ADMIN_TOKEN, CA_CERTIFICATE, SECRET, archive, capture, data_dir, hsts, preflight, read_optional,
    rejected, service, write_private, write_temporary,
};
use crate::account::{Account, SERVICE_USER};
use crate::exit::{Failure, in_one_line};
use crate::local_node::{LocalNode, PACKAGED_CONFIG};
use crate::settings::parse_file;
use crate::{output, usage};

const BUNDLE_BYTES_MAX: u64 = 4 << 20;

/// Arguments of `quorate install`.
#[derive(Debug, Args)]
pub(crate) struct InstallArgs {
    /// This host's bundle from `quorate init` [default: standard input].
    bundle: Option<PathBuf>,
    /// Enable and start the systemd service, or restart it if its files have changed. If the cluster can serve, wait
    /// until this node is ready.
    #[arg(long)]
    start: bool,
    /// Change an existing installation. Settings and files that were changed only on this host stay. Each replaced file
    /// is kept as NAME.old.
    #[arg(long)]
    replace: bool,
    /// Take the bundle's value of this setting or file, although it was changed on this host. With data-dir, also accept
    /// a directory without the node's current data. Also deletes an invalid line that starts with NAME, or with
    /// quorate.toml all invalid lines. Can be repeated.
    #[arg(long, value_name = "NAME")]
    overwrite: Vec<String>,
    /// Install nothing, and print this host's current credentials and its cluster's hosts, for `quorate init --from`.
    #[arg(long, conflicts_with_all = ["bundle", "start", "replace", "overwrite", "certificates", "spare_port"])]
    print_bundle: bool,
    /// Install only the bundle's certificates. A running node loads them within ten seconds.
    #[arg(long, conflicts_with_all = ["start", "replace", "spare_port"])]
    certificates: bool,
    /// While Redis holds the client port: serve only on this port of loopback, for `quorate import`. Install the bundle
    /// again with --replace to move to the real ports.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    spare_port: Option<u16>,
    /// The directory for the configuration, the secrets and the certificates.
    #[arg(long, value_name = "DIR", default_value = "/etc/quorate")]
    dir: PathBuf,
    /// As root: the system user that runs the node [default: quorate].
    #[arg(long, value_name = "USER")]
    run_as: Option<String>,
    /// Accept the bundle although its host name does not lead to this host, as behind NAT.
    #[arg(long)]
    any_host: bool,
}

pub(crate) fn run(args: &InstallArgs) -> Result<(), Failure> {
    let dir = std::path::absolute(&args.dir).context("invalid --dir")?;
    if args.print_bundle {
        if std::io::stdout().is_terminal() {
            return Err(usage(format!("a bundle holds secrets; redirect it, as in {UPDATE_DIRECTORY}")));
        }
        let mut host = Installed::read(&dir)?;
        host.remove_invalid_lines(&[])?;
        output::bytes(capture::from_host(&host)?.to_json().as_bytes());
        return Ok(());
    }
    let mut bundle = read_bundle(args.bundle.as_deref())?;
    if !args.any_host && !quorate_server::is_this_host(&bundle.host) {
        return Err(rejected(format!(
            "this bundle is for {}, which is neither this host's name nor one of its addresses; use this host's own \
             bundle, or --any-host behind NAT",
            bundle.host
        )));
    }
    let config = dir.join(CONFIG);
    let is_packaged = config == Path::new(PACKAGED_CONFIG);
    if args.start && !is_packaged {
        return Err(usage(format!("--start: the systemd service reads {PACKAGED_CONFIG}; leave out --dir")));
    }
    let is_root = rustix::process::geteuid().is_root();
    if !is_root && (is_packaged || args.run_as.is_some()) {
        return Err(usage("run this command as root, or install for the current user with --dir"));
    }
    let account =
        is_root.then(|| Account::find(args.run_as.as_deref().unwrap_or(SERVICE_USER))).transpose()?;
    let group = account.as_ref().map(|account| account.groups[0]);
    if let Some(port) = args.spare_port {
        bundle.use_spare_port(port);
    }
    let mut host = Installed::read(&dir)?;
    // Certificates alone leave the configuration as it is.
    host.remove_invalid_lines(if args.certificates { &[] } else { &args.overwrite })?;
    let staged = stage(bundle.files())?;
    let is_same_cluster = host.is_of_cluster(&bundle, staged.path());
    let merged = merge(args, &host, &bundle, staged.path(), is_same_cluster)?;
    drop(staged);
    let options = parse_file(CONFIG, &merged.config).map_err(usage)?;
    if is_same_cluster && !args.certificates {
        data_dir::check(&host, &options, is_packaged, &merged.kept, &args.overwrite)?;
    }
    // The configuration comes last, so that an interrupted run can be repeated.
    let files = merged.files.iter().map(|(name, text)| (*name, text.as_str()));
    let changes = changes(&dir, &Vec::from_iter(files.chain([(CONFIG, merged.config.as_str())])))?;
    let has_changed = |name: &str| changes.iter().any(|change| change.name == name);
    if [CA_CERTIFICATE, CERTIFICATE, KEY].into_iter().any(has_changed) {
        check_certificate(&bundle, &merged)?;
    }
    // The environment may complete a configuration that is invalid by itself.
    if has_changed(CONFIG) && host.options().is_none_or(|old| old.check().is_ok()) {
        options
            .check()
            .map_err(|error| usage(format!("with this host's own settings: {error}; nothing was changed")))?;
    }
    let record = format!("{:#}\n", serde_json::json!(Record { history: merged.record.clone() }));
    let write = |kept: &[&str]| -> Result<(), Failure> {
        apply(&dir, &changes, kept, group)?;
        apply(&dir, &self::changes(&dir, &[(RECORD, &record)])?, &[], group)
    };
    let is_running = !args.start
        && host.config.is_some()
        && LocalNode::load(&config)
            .map_or_else(|| lock_holder(&options.data_dir).is_some(), |node| node.is_running());
    if args.certificates {
        write(&[CA_CERTIFICATE])?;
        output::line(match changes.is_empty() {
            true if !merged.kept.is_empty() => "No file was changed.",
            true => "These certificates are already installed. No file was changed.",
            false => "Installed the certificates. A running node loads them within ten seconds.",
        });
        report_kept(&merged.kept);
        if is_running && !changes.is_empty() {
            service::load_credentials(is_packaged, false);
        }
        return Ok(());
    }
    let replaced = changes
        .iter()
        .filter(|change| change.old.is_some() && (change.name != CONFIG || host.config.is_some()));
    let replaced: Vec<&str> = replaced.map(|change| change.name).collect();
    if !replaced.is_empty() && !args.replace {
        let is_renewal = replaced.iter().all(|name| [CERTIFICATE, KEY].contains(name));
        let remedy = if is_renewal {
            "--certificates to install the new certificates"
        } else {
            "--replace to replace them"
        };
        return Err(rejected(format!(
            "these files in {} differ from the bundle: {}; pass {remedy}",
            dir.display(),
            replaced.join(", ")
        )));
    }
    if !args.start && is_packaged && hsts::has_alias() {
        output::line(
            "Warning: asperaredisd is an alias of Quorate, so an upgrade of HSTS can disable it. To replace the alias, \
             run this command with --start.",
        );
    }
    report_kept(&merged.kept);
    let needs_no_restart = is_running && !changes.is_empty() && !has_changed(CONFIG);
    let (has_new_sandbox, failed_check) = match needs_no_restart {
        true => (false, None),
        false => prepare_host(&host, &changes, &options, account.as_ref())?,
    };
    write(&replaced)?;
    output::line(&match changes.is_empty() {
        true if has_new_sandbox => format!("This bundle is already installed in {}.", dir.display()),
        true => format!("This bundle is already installed in {}. No file was changed.", dir.display()),
        false => {
            format!("Installed node {} ({}) in {}.", options.node.unwrap_or(0), bundle.host, dir.display())
        }
    });
    if !host.invalid_lines.is_empty() {
        let numbers = Vec::from_iter(host.invalid_lines.keys().map(usize::to_string)).join(", ");
        output::line(&format!(
            "Left out the invalid or duplicate settings of {CONFIG}.old, at line {numbers}."
        ));
        let (before, after) = (host.settings()?, Installed::read(&dir)?.settings()?);
        let added = Vec::from_iter(after.into_keys().filter(|name| !before.contains_key(name)));
        if !added.is_empty() {
            output::line(&format!("Took these missing settings from the bundle: {}.", added.join(", ")));
        }
    }
    if let Some(failure) = failed_check {
        return Err(failure);
    }
    if needs_no_restart {
        service::load_credentials(is_packaged, has_changed(SECRET) || has_changed(ADMIN_TOKEN));
        output::line("The running node needs no restart.");
        return Ok(());
    }
    if args.start {
        let stopped = match (bundle.profile, args.spare_port) {
            (Profile::Hsts, None) => hsts::integrate()?,
            (Profile::Hsts, Some(_)) => hsts::release()?,
            (Profile::Redis, _) => service::Stopped::default(),
        };
        if bundle.has_returned {
            service::request_admission(&options, &dir);
        }
        service::start(&config, &options, stopped)
    } else if is_running && (has_changed(CONFIG) || has_new_sandbox) {
        service::load_credentials(is_packaged, has_changed(SECRET) || has_changed(ADMIN_TOKEN));
        let how = if is_packaged { "run this command again with --start" } else { "restart it" };
        output::line(&format!("The running node still has its old settings. To apply the new ones, {how}."));
        Ok(())
    } else if is_running {
        output::line("The running node needs no restart.");
        Ok(())
    } else {
        output::line(&match is_packaged {
            true => "To start the node, run this command again with --start.".to_owned(),
            false => format!(
                "To start the node, run: quorate serve --config {}",
                quorate_settings::shell_word(config)
            ),
        });
        Ok(())
    }
}

/// Checks the host. If the files may be installed, it gets the node's directories and the unit's drop-in. Returns
/// whether the drop-in has changed, and the failure to report after the installation.
fn prepare_host(
    host: &Installed,
    changes: &[Change<'_>],
    options: &ServeOptions,
    account: Option<&Account>,
) -> Result<(bool, Option<Failure>), Failure> {
    let dir = &host.dir;
    let (owner, group) = account.map(|account| (account.uid, account.groups[0])).unzip();
    let has_unit =
        dir.join(CONFIG) == Path::new(PACKAGED_CONFIG) && Path::new("/etc/systemd/system").is_dir();
    if has_unit {
        // The host check depends on the operator's drop-ins. `NeedDaemonReload` misses the first one.
        service::reload_units();
    }
    let sandbox = has_unit.then(|| Sandbox::of(options)).transpose()?;
    let mut created = NewDirectories::default();
    created.create(dir, 0o750, None, group)?;
    created.create(&options.data_dir, 0o700, owner, group)?;
    for (path, mode) in sandbox.iter().flat_map(|sandbox| &sandbox.directories) {
        // The host check decides whether the node can start without it.
        if let Err(error) = created.create(path, *mode, owner, group) {
            output::line(&format!("Warning: {}.", in_one_line(&error)));
        }
    }
    let changed = Vec::from_iter(changes.iter().map(|change| (change.name, change.new)));
    let failed_check = preflight::check_host(host, &changed, options, account, has_unit)?;
    let has_changed = sandbox.as_ref().map_or(Ok(false), Sandbox::install)?;
    created.keep();
    if has_changed {
        service::reload_units();
        output::line(&format!("Updated the sandbox of the service, in {DROP_IN}."));
    }
    let old = host.options();
    let is_new_archive = old.as_ref().is_none_or(|old| old.archive != options.archive);
    archive::prepare(options, is_new_archive, account);
    if has_unit {
        let paths = |of: &ServeOptions| {
            (of.data_dir.clone(), of.archive.clone(), of.rdb_file.clone(), of.unixsocket.clone())
        };
        service::warn_of_own_sandbox(options, paths(&old.unwrap_or_default()) != paths(options));
    }
    Ok((has_changed, failed_check))
}

/// Returns the files that the host will have. Those of another cluster, or without a bundle, are all replaced.
fn merge(
    args: &InstallArgs,
    host: &Installed,
    bundle: &Bundle,
    staged: &Path,
    is_same_cluster: bool,
) -> Result<Merged, Failure> {
    let (_, options) = bundle.config(&host.dir)?;
    let has_data = quorate_engine::belongs_to_cluster(&options.data_dir).unwrap_or(false);
    let uses_own_certificate =
        host.options().and_then(|own| own.tls_cert_file) == Some(host.dir.join(CERTIFICATE));
    if !is_same_cluster && host.config.is_some() && has_data {
        return Err(rejected(format!(
            "{} holds the data of a cluster with another secret than this bundle has ever had. If {} was rotated, \
             run {UPDATE_DIRECTORY}. A bundle of another cluster needs a host without data: check that another \
             copy exists, with `quorate doctor` on another node or `quorate backup`, and move the data away",
            options.data_dir.display(),
            host.dir.join(SECRET).display()
        )));
    }
    if args.certificates && !(is_same_cluster && uses_own_certificate) {
        return Err(rejected(format!(
            "{} holds no installation of this bundle's cluster",
            host.dir.display()
        )));
    }
    let (overwrite, only_certificates) = (&args.overwrite[..], args.certificates);
    if is_same_cluster && host.is_from_a_bundle() {
        return Merge { host, bundle, staged, overwrite, only_certificates }.run();
    }
    // A new host has no file that would reveal a rotation which the directory has missed.
    let is_checked = !overwrite.iter().any(|name| name == ADMIN_TOKEN);
    if let Some(peer) = is_checked.then(|| service::peer_that_rejects_token(&options, staged)).flatten() {
        return Err(rejected(format!(
            "{peer} rejects the bundle's admin-token, which may be revoked; run {UPDATE_DIRECTORY}, or add \
             --overwrite admin-token"
        )));
    }
    let blank = Installed {
        dir: host.dir.clone(),
        invalid_lines: host.invalid_lines.clone(),
        ..Installed::default()
    };
    Merge { host: &blank, bundle, staged, overwrite, only_certificates }.run()
}

fn report_kept(kept: &[String]) {
    if !kept.is_empty() {
        output::line(&format!("Kept this host's own values of: {}.", kept.join(", ")));
    }
    if kept.iter().any(|name| SHARED_FILES.contains(&name.as_str())) {
        output::line(&format!("New hosts would get outdated credentials. Run {UPDATE_DIRECTORY}."));
    } else if !kept.is_empty() {
        output::line(&format!("{}.", data_dir::overwrite_advice(kept)));
    }
}

pub(super) fn read_bundle(path: Option<&Path>) -> Result<Bundle, Failure> {
    let (source, name): (Box<dyn Read>, String) = match path.filter(|path| *path != Path::new("-")) {
        Some(path) => {
            let file = File::open(path)
                .map_err(|error| usage(format!("cannot read {}: {error}", path.display())))?;
            (Box::new(file), path.display().to_string())
        }
        None if std::io::stdin().is_terminal() => {
            return Err(usage("name this host's bundle from `quorate init`, or send it to standard input"));
        }
        None => (Box::new(std::io::stdin()), "standard input".to_owned()),
    };
    let mut bytes = Vec::new();
    source
        .take(BUNDLE_BYTES_MAX)
        .read_to_end(&mut bytes)
        .map_err(|error| usage(format!("cannot read {name}: {error}")))?;
    Bundle::parse(&bytes, &name)
}

/// Writes files to a temporary directory.
fn stage<'a>(files: impl Iterator<Item = (&'static str, &'a str)>) -> Result<tempfile::TempDir, Failure> {
    let staged = tempfile::tempdir().context("cannot create a temporary directory")?;
    for (name, text) in files {
        write_temporary(&staged.path().join(name), text)?;
    }
    Ok(staged)
}

/// Checks that the certificate which the host will have is usable with the CA which it will have.
fn check_certificate(bundle: &Bundle, merged: &Merged) -> Result<(), Failure> {
    if !merged.files.contains_key(CERTIFICATE) {
        return Err(usage("the bundle has no certificate; run `quorate init --renew`; nothing was changed"));
    }
    let staged = stage(merged.files.iter().map(|(name, text)| (*name, text.as_str())))?;
    let path = |name: &str| staged.path().join(name);
    let files = Files { cert: path(CERTIFICATE), key: path(KEY), ca: Some(path(CA_CERTIFICATE)) };
    files.check_as_peer(&bundle.host).map_err(|error| {
        let why = in_one_line(&error.into()).replace(&path("").display().to_string(), "");
        match merged.kept.iter().find(|name| [CA_CERTIFICATE, CERTIFICATE].contains(&name.as_str())) {
            Some(kept) => rejected(format!(
                "{kept} was changed on this host, and does not match the bundle: {why}; run {UPDATE_DIRECTORY}, or \
                 add --overwrite {kept}"
            )),
            None => usage(format!(
                "the bundle's {why}; check this host's clock, or run `quorate init --renew`; nothing was changed"
            )),
        }
    })
}

/// A file that is missing or differs.
struct Change<'a> {
    name: &'a str,
    old: Option<String>,
    new: &'a str,
}

fn changes<'a>(dir: &Path, files: &[(&'a str, &'a str)]) -> Result<Vec<Change<'a>>, Failure> {
    let mut changes = Vec::new();
    for (name, new) in files {
        let old = read_optional(&dir.join(name))?;
        if old.as_deref() != Some(new) {
            changes.push(Change { name, old, new });
        }
    }
    Ok(changes)
}

/// Writes the changes. The old contents of the files in `kept` stay as `NAME.old`.
fn apply(dir: &Path, changes: &[Change<'_>], kept: &[&str], group: Option<u32>) -> Result<(), Failure> {
    for Change { name, old, .. } in changes.iter().filter(|change| kept.contains(&change.name)) {
        write_private(&dir.join(format!("{name}.old")), old.as_deref().unwrap_or_default(), None)?;
    }
    for Change { name, new, .. } in changes {
        write_private(&dir.join(name), new, group)?;
    }
    Ok(())
}
