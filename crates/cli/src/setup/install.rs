//! `quorate install`: installs a bundle on its host, checks the host, and starts the service on request.

use std::fs::{self, DirBuilder, File};
use std::io::{IsTerminal, Read};
use std::os::unix::fs::{DirBuilderExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, anyhow};
use clap::Args;
use quorate_server::doctor::{Report, Severity, Status};
use quorate_server::{Secret, ServeOptions};
use quorate_tls::Files;

use super::bundle::{Bundle, CERTIFICATE, CONFIG, KEY};
use super::site::Profile;
use super::{CA_CERTIFICATE, SECRET, read_optional, service, write_private};
use crate::account::{Account, SERVICE_USER};
use crate::exit::{Code, Failure, in_one_line};
use crate::local_node::PACKAGED_CONFIG;
use crate::settings::parse_file;
use crate::{doctor, output, usage};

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
    /// Replace an existing configuration. Each replaced file is kept as NAME.old.
    #[arg(long)]
    replace: bool,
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
    let mut bundle = read_bundle(args.bundle.as_deref())?;
    if !args.any_host && !quorate_server::is_this_host(&bundle.host) {
        return Err(refused(format!(
            "this bundle is for {}, which is neither this host's name nor one of its addresses; use this host's own \
             bundle, or --any-host behind NAT",
            bundle.host
        )));
    }
    let dir = std::path::absolute(&args.dir).context("invalid --dir")?;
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
    let (text, options) = bundle.config(&dir)?;
    let staged = stage(&bundle)?;
    let installed = read_optional(&config)?.filter(|text| is_configured(text));
    let is_same_cluster = installed.as_deref().is_some_and(|text| has_secret_of(text, staged.path()));

    if args.certificates {
        return install_certificates(&bundle, &dir, group, installed.filter(|_| is_same_cluster).as_deref());
    }
    if !is_same_cluster
        && quorate_engine::belongs_to_cluster(&options.data_dir).unwrap_or(false)
        && installed.is_some()
    {
        return Err(refused(format!(
            "{} holds the data of a cluster with another secret; stop its node and move that directory away first",
            options.data_dir.display()
        )));
    }
    // The configuration comes last, so that an interrupted run can be repeated.
    let files = [&bundle.secrets()[..], &bundle.certificates(), &[(CONFIG, &text)]].concat();
    let changes = changes(&dir, &files)?;
    let replaced = changes
        .iter()
        .filter(|change| change.old.is_some() && (change.name != CONFIG || installed.is_some()));
    let replaced: Vec<&str> = replaced.map(|change| change.name).collect();
    if !replaced.is_empty() && !args.replace {
        let is_renewal = is_same_cluster && replaced.iter().all(|name| [CERTIFICATE, KEY].contains(name));
        let remedy = if is_renewal {
            "--certificates to install the new certificates"
        } else {
            "--replace to replace them"
        };
        return Err(refused(format!(
            "these files in {} differ from the bundle: {}; pass {remedy}",
            dir.display(),
            replaced.join(", ")
        )));
    }
    create_dir(&dir, 0o750, None, group)?;
    create_dir(&options.data_dir, 0o700, account.as_ref().map(|account| account.uid), group)?;
    apply(&dir, &changes, &replaced, group)?;
    output::line(&match changes.is_empty() {
        true => format!("This bundle is already installed in {}. No file was changed.", dir.display()),
        false => {
            format!("Installed node {} ({}) in {}.", options.node.unwrap_or(0), bundle.host, dir.display())
        }
    });
    check_host(&config, account.as_ref())?;
    if args.start {
        match (bundle.profile, args.spare_port) {
            (Profile::Hsts, None) => service::take_the_name_of_hsts_redis()?,
            (Profile::Hsts, Some(_)) => service::return_the_name_of_hsts_redis()?,
            (Profile::Redis, _) => {}
        }
        service::start(&config, &options)
    } else {
        output::line(&match is_packaged {
            true => {
                "To start the node, run this command again with --start, or: systemctl enable --now quorate"
                    .to_owned()
            }
            false => format!("To start the node, run: quorate serve --config {}", config.display()),
        });
        Ok(())
    }
}

fn refused(why: String) -> Failure {
    Failure::new(Code::Refused, anyhow!("{why}; nothing was changed"))
}

fn read_bundle(path: Option<&Path>) -> Result<Bundle, Failure> {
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

/// Writes the bundle's files to a temporary directory, and checks that its certificate is usable.
fn stage(bundle: &Bundle) -> Result<tempfile::TempDir, Failure> {
    let staged = tempfile::tempdir().context("cannot create a temporary directory")?;
    let path = |name: &str| staged.path().join(name);
    for (name, text) in bundle.secrets().into_iter().chain(bundle.certificates()) {
        write_private(&path(name), text, None)?;
    }
    let files = Files { cert: path(CERTIFICATE), key: path(KEY), ca: Some(path(CA_CERTIFICATE)) };
    files.check_as_peer(&bundle.host).map_err(|error| {
        let why = in_one_line(&error.into()).replace(&path("").display().to_string(), "");
        usage(format!(
            "the bundle's {why}; check this host's clock, or run `quorate init --renew`; nothing was changed"
        ))
    })?;
    Ok(staged)
}

/// The file that the packages install sets nothing.
fn is_configured(config: &str) -> bool {
    parse_file(CONFIG, config).ok() != Some(ServeOptions::default())
}

/// Returns whether a configuration has the peer secret of the bundle in `staged`.
fn has_secret_of(config: &str, staged: &Path) -> bool {
    let read = |path: &Path| Secret::read("secret-file", path).ok();
    let installed = parse_file(CONFIG, config).ok().and_then(|options| read(&options.secret_file?));
    installed
        .zip(read(&staged.join(SECRET)))
        .is_some_and(|(one, other)| one.matches(other.expose().as_bytes()))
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

/// Creates a directory, unless it exists. Missing parents are open to everyone.
fn create_dir(dir: &Path, mode: u32, owner: Option<u32>, group: Option<u32>) -> Result<(), Failure> {
    let create = || {
        dir.parent().map_or(Ok(()), fs::create_dir_all)?;
        DirBuilder::new().mode(mode).create(dir)?;
        // The umask may have removed the group's rights.
        fs::set_permissions(dir, std::os::unix::fs::PermissionsExt::from_mode(mode))?;
        chown(dir, owner, group)
    };
    if !dir.exists() {
        create().with_context(|| format!("cannot create {}", dir.display()))?;
    }
    Ok(())
}

/// `installed` is the host's configuration, if it belongs to the bundle's cluster.
fn install_certificates(
    bundle: &Bundle,
    dir: &Path,
    group: Option<u32>,
    installed: Option<&str>,
) -> Result<(), Failure> {
    let options = installed.and_then(|text| parse_file(CONFIG, text).ok());
    if options.and_then(|options| options.tls_cert_file) != Some(dir.join(CERTIFICATE)) {
        return Err(refused(format!("{} holds no installation of this bundle's cluster", dir.display())));
    }
    let changes = changes(dir, &bundle.certificates())?;
    apply(dir, &changes, &[CA_CERTIFICATE], group)?;
    output::line(match changes.is_empty() {
        true => "These certificates are already installed. No file was changed.",
        false => "Installed the certificates. A running node loads them within ten seconds.",
    });
    Ok(())
}

/// Runs the host check in another process, which can give up root's rights.
fn check_host(config: &Path, account: Option<&Account>) -> Result<(), Failure> {
    let mut command = Command::new(std::env::current_exe().context("cannot find this program")?);
    command.args(["doctor", "--json", "--config"]).arg(config);
    command.args(account.iter().flat_map(|account| ["--run-as", &account.name]));
    let printed = command.output().context("cannot run the host check")?.stdout;
    let mut report: Report = serde_json::from_slice(&printed)
        .map_err(|_| anyhow!("the host check has failed: {}", String::from_utf8_lossy(&printed).trim()))?;
    report.findings.retain(|finding| finding.severity != Severity::Info);
    output::text(&doctor::format(&report));
    if report.status != Status::Critical {
        return Ok(());
    }
    let is_port_taken = report.findings.iter().any(|finding| finding.id == "port-unavailable");
    let hint = if is_port_taken {
        "; to start beside a Redis that holds the port, add --replace --spare-port PORT"
    } else {
        ""
    };
    Err(anyhow!("the files are installed, but the node cannot start; fix the findings, and run this command again{hint}").into())
}
