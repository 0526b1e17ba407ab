//! The check of a host before a node's first start: settings, secret files, data directory, ports and peers.
//!
//! Invariants: the check leaves no file behind, takes no lock, listens on no port, and sends no byte to a peer. So it
//! cannot disturb a node that is running or starting.

mod directory;
mod network;
#[cfg(test)]
mod tests;

use std::error::Error;

use quorate_settings::FileContents;

pub use self::directory::lock_holder;
use super::facts::{self, NodeFacts};
use super::report::{Finding, Report, Severity, Status};
use super::rules::{self, text};
use super::table::Kind;
use crate::secret::is_world_readable;
use crate::serve::Tls;
use crate::services::declared_files::Watcher;
use crate::{HostPort, Secret, ServeError, ServeOptions, password};

/// Checks whether a node with these options can start on this host, as the current user.
pub async fn check_host(options: &ServeOptions) -> Report {
    let options = &match options.check().and_then(|()| options.clone().with_derived_peers()) {
        Ok(options) => options,
        Err(error) => return invalid_config(&error.to_string()),
    };
    let mut facts = NodeFacts { election_ms: options.election_ms, ..NodeFacts::default() };
    let mut findings = secret_files(options);
    let declared = Watcher::open(options, &crate::services::host_files(), false);
    findings.extend(declared.as_ref().err().map(unusable_file));
    match Tls::load(options) {
        Ok(tls) => {
            facts.certificates = tls.all().iter().flat_map(|tls| facts::certificates(&**tls)).collect();
            findings.extend(peer_certificate(options));
        }
        Err(error) => findings.push(unusable_file(&error)),
    }
    if let Err(error) = options.open_archive() {
        findings.extend(invalid_config(&error.to_string()).findings);
    }
    findings.extend(directory::check(&options.data_dir, &mut facts).await);
    if facts.fsync_pending_ms > 0 {
        // The volume hangs, and so would the remaining checks that read it.
        findings.extend(rules::resources::of_host(None, &facts));
        return report(findings);
    }
    if let Err(error) = options.check_cluster() {
        findings.extend(invalid_config(&error.to_string()).findings);
    }
    match directory::lock_holder(&options.data_dir) {
        Some(pid) => {
            // A changed port must be free before the restart.
            let own_ports = network::ports_of(pid);
            let checked = if own_ports.is_some() { "its own ports were" } else { "the ports were" };
            findings.push(
                finding(Kind::NodeRunning, Severity::Info, "A node is running on this data directory.")
                    .evidence(format!("Process {pid} holds the lock, so {checked} not checked"))
                    .remedy("To examine the running cluster, run `quorate doctor` without --config."),
            );
            if let Some(own_ports) = own_ports {
                findings.extend(network::ports(options, &own_ports).await);
            }
        }
        None => findings.extend(network::ports(options, &[]).await),
    }
    findings.extend(network::peers(options).await);
    findings.extend(rules::resources::of_host(None, &facts));
    // The password of an existing cluster is in its replicated state.
    let is_new =
        options.join.is_empty() && !quorate_engine::belongs_to_cluster(&options.data_dir).unwrap_or(false);
    let has_password =
        options.requirepass_file.is_some() || declared.is_ok_and(|files| files.shared().requires_login());
    if is_new && !has_password {
        findings.extend(rules::open_port(None, &facts::ports_without_credentials(options, true)));
    }
    report(findings)
}

/// Returns the report on a host whose settings cannot be loaded, or contradict each other.
#[must_use]
pub fn invalid_config(error: &str) -> Report {
    report(vec![
        finding(Kind::ConfigInvalid, Severity::Critical, "The configuration is invalid.")
            .evidence(error)
            .remedy(
                "Correct the setting, and run this check again. `quorate serve --help` lists all settings.",
            ),
    ])
}

fn report(findings: Vec<Finding>) -> Report {
    Report::new(findings, |status| {
        match status {
            Status::Ok => "Ready. This host can run the node.",
            Status::Warning => "Ready, with warnings. This host can run the node.",
            Status::Critical => "Not ready. Fix the critical findings before you start the node.",
        }
        .to_owned()
    })
}

/// Starts a finding about this host.
fn finding(kind: Kind, severity: Severity, summary: impl Into<String>) -> Finding {
    Finding::new(kind, severity, None, summary)
}

fn secret_files(options: &ServeOptions) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, contents, path) in options.secret_files() {
        let error = match contents {
            FileContents::Tokens => Secret::read(name, path).err(),
            FileContents::Password => password(name, path).err(),
            // Loading the TLS configuration and the declared files, and opening the archive, check these.
            FileContents::OtherSecret | FileContents::NoSecret => None,
        };
        findings.extend(error.as_ref().map(unusable_file));
        if is_world_readable(path) {
            findings.push(
                finding(
                    Kind::FilePermissions,
                    Severity::Warning,
                    format!("Every local user can read `{name}`."),
                )
                .evidence(format!("{} is world-readable", path.display()))
                .remedy(format!("Run: chmod o-r {}", quorate_settings::shell_word(path))),
            );
        }
    }
    findings
}

/// A node starts with any certificate, but is locked out if its peers reject it.
fn peer_certificate(options: &ServeOptions) -> Option<Finding> {
    let has_peers = options.peers.len() > 1 || !options.join.is_empty();
    let (tls, address) = (options.peers_tls().ok()?.filter(|_| has_peers)?, options.announced().ok()?.peer);
    let error = tls.files.check_as_peer(HostPort::parse(&address).ok()?.host).err()?;
    Some(
        finding(
            Kind::ConfigInvalid,
            Severity::Critical,
            "The other nodes would reject this node's certificate.",
        )
        .evidence(error.to_string())
        .remedy(
            "Install a current certificate for this host's peer address, from the CA that the nodes trust.",
        ),
    )
}

fn unusable_file(error: &ServeError) -> Finding {
    let chain = std::iter::successors(Some(error as &dyn Error), |error| (*error).source());
    finding(Kind::ConfigInvalid, Severity::Critical, "A file that the configuration names is unusable.")
        .evidence(text::join(chain, ": "))
        .remedy("Correct the file or its path, and make it readable for the user that runs the node.")
}
