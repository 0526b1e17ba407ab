//! The commands that install the bundles of a new cluster, or apply a change of them to a running one.

use std::collections::BTreeMap;

use quorate_settings::{ARCHIVE, HostPort, RESP_BIND};

use super::bundle::Bundle;
use quorate_settings::shell_word;

use super::init::{CA_KEY, InitArgs, bundle_name};
use super::rotation::{Credential, NEXT_CA_CERTIFICATE};
use super::site::Site;
use super::{ADMIN_TOKEN, CA_CERTIFICATE, PASSWORD};
use crate::doctor::NO_BACKUP;

/// What a run has written. It holds secrets, so it has no `Debug`.
#[derive(Default)]
pub(super) struct Written {
    /// By host: its earlier bundle, if it had one, and its new one.
    pub(super) bundles: BTreeMap<String, (Option<Bundle>, Bundle)>,
    /// The validity of the certificates that it has issued.
    pub(super) days: Option<u32>,
}

impl Written {
    fn has_changed(&self, host: &str, differ: impl Fn(&Bundle, &Bundle) -> bool) -> bool {
        self.bundles.get(host).is_some_and(|(old, new)| old.as_ref().is_none_or(|old| differ(old, new)))
    }
}

pub(super) fn install(args: &InitArgs, hosts: &[&String], flags: &str) -> String {
    let line = |host: &&String| {
        format!(
            "  ssh root@{host} quorate install {flags} < {}\n",
            shell_word(args.dir.join(bundle_name(host)))
        )
    };
    hosts.iter().map(line).collect()
}

pub(super) fn first(args: &InitArgs, site: &Site, before: Option<&Site>) -> String {
    let (dir, file) = (args.dir.display(), |name: &str| shell_word(args.dir.join(name)));
    let first = &site.hosts[0];
    let mut text = match before {
        None => {
            format!("Wrote the secrets and the bundles to {dir}. Keep this directory, and keep it private.\n")
        }
        Some(_) => format!("{dir} already holds this cluster. Nothing was changed.\n"),
    };
    text += &format!(
        "\nInstall the package on each host. Then run:\n\n{}  ssh root@{first} quorate doctor\n",
        install(args, &Vec::from_iter(&site.hosts), "--start")
    );
    text += &match site.settings.contains_key(ARCHIVE.name) {
        true => format!("  ssh root@{first} quorate drill\n"),
        false => format!("\n{NO_BACKUP}\n"),
    };
    text += "\nClients connect to any host:\n\n";
    for (scheme, setting, note) in [
        ("redis", "resp-bind", String::new()),
        ("rediss", "tls-port", format!("    with the CA in {}", file(CA_CERTIFICATE))),
    ] {
        let default = || HostPort::parse(RESP_BIND.default).ok().map(|bind| bind.port);
        let has_default = setting == RESP_BIND.name && !site.settings.contains_key(setting);
        if let Some(port) = if has_default { default() } else { site.port(setting) } {
            let login = if site.no_password { String::new() } else { format!(":$(cat {})@", file(PASSWORD)) };
            text += &format!("  {scheme}://{login}{}{note}\n", HostPort { host: first, port });
        }
    }
    text
}

pub(super) fn after_rebuild(args: &InitArgs, site: &Site) -> String {
    let mut text = format!("Rebuilt {} for the hosts {}.\n", args.dir.display(), site.hosts.join(", "));
    if !site.names.is_empty() {
        text += &format!("New certificates will also be valid for {}.\n", site.names.join(", "));
    }
    if !args.dir.join(CA_KEY).exists() {
        text += "No host has the CA's key. To issue certificates, pass --ca-key, or replace the CA with --rotate ca.\n";
    }
    text
}

pub(super) fn after_change(args: &InitArgs, site: &Site, before: &Site, written: &Written) -> String {
    let mut text = format!("Updated the bundles in {}.\n", args.dir.display());
    let renamed = args.rename.as_ref().map(|(_, new)| new);
    let is_known = |host: &&String| before.hosts.contains(host) || Some(*host) == renamed;
    let (mut known, new): (Vec<&String>, Vec<&String>) = site.hosts.iter().partition(is_known);
    text += &change_members(args, site, before, &new);

    // The others reach a renamed host under its new name only once it has its new certificate.
    known.sort_by_key(|host| Some(*host) != renamed);
    let (restarted, running): (Vec<&String>, Vec<&String>) = known
        .iter()
        .copied()
        .partition(|host| Some(*host) == renamed || site.settings_of(host) != before.settings_of(host));
    if site.settings.get("data-dir") != before.settings.get("data-dir") {
        text += "\nBefore each host's installation, stop its node and move its data to the new data-dir. See \
                 \"Move the data\" in deploy.md.\n";
    }
    if !restarted.is_empty() {
        let what = if site.settings == before.settings { "update `peers`" } else { "apply the settings" };
        let commands = install(args, &restarted, "--replace --start");
        text += &format!("\nTo {what}, restart one node after the other:\n\n{commands}");
    }
    let rotated = [&args.rotate[..], &args.retire].concat();
    let has_new_secrets = |host: &&String| {
        rotated.iter().any(|credential| *credential != Credential::Ca)
            || written.has_changed(host, |old, new| old.secrets() != new.secrets())
    };
    let (with_secrets, mut others): (Vec<&String>, Vec<&String>) =
        running.into_iter().partition(has_new_secrets);
    if !with_secrets.is_empty() {
        let commands = install(args, &with_secrets, "--replace");
        text += &format!("\nInstall the credentials. The nodes need no restart:\n\n{commands}");
    }
    others.retain(|host| {
        args.renew
            || !rotated.is_empty()
            || written.has_changed(host, |old, new| old.certificates() != new.certificates())
    });
    if !others.is_empty() {
        let days = written.days.filter(|_| args.renew);
        let validity = days.map_or(String::new(), |days| format!(", which are valid for {days} days"));
        let commands = install(args, &others, "--certificates");
        text +=
            &format!("\nInstall the new certificates{validity}. The nodes need no restart:\n\n{commands}");
    }
    text + &continue_rotation(args)
}

fn change_members(args: &InitArgs, site: &Site, before: &Site, new: &[&String]) -> String {
    let mut text = String::new();
    let stop = |host: &String| format!("  ssh root@{host} systemctl disable --now quorate\n");
    let voter = site.voters().find(|host| before.is_voter(host)).unwrap_or(&site.hosts[0]);
    match &args.replace {
        Some((old, learner)) if before.learners.contains(learner) => {
            let swap = format!("  ssh root@{learner} quorate cluster replace {old} {learner} --wait 10m\n");
            text += &format!("\nGive the vote to {learner}, and stop {old}:\n\n{swap}{}", stop(old));
        }
        Some((old, _)) => text += &format!("\nMake sure that {old} stays off.\n"),
        None => {}
    }
    for host in new.iter().filter(|host| before.retired.contains_key(**host)) {
        text += &format!(
            "\n{host} was a member before. If it still has its files, check that `quorate doctor` on {voter} shows \
             a quorum, stop the old node, move its data directory away, and add --replace below.\n"
        );
    }
    if let Some(first) = new.first() {
        let place = if new.len() == 1 { first } else { "each new host" };
        text += &format!("\nInstall the package on {place}. Then run:\n\n{}", install(args, new, "--start"));
    }
    let promoted: Vec<&String> = args.add.iter().filter(|host| site.is_voter(host)).collect();
    if let Some(first) = promoted.first() {
        text += if new.is_empty() { "\nPromote the learners:\n\n" } else { "" };
        let names = Vec::from_iter(promoted.iter().map(|host| host.as_str())).join(" ");
        text += &format!("  ssh root@{first} quorate cluster promote {names} --wait 10m\n");
    }
    if let Some(first) = new.first() {
        text += &format!("  ssh root@{first} quorate doctor\n");
    }
    if let ([learner], []) = (&args.add[..], &promoted[..]) {
        text +=
            &format!("\n{learner} is a learner. To give it a voter's place, pass --replace OLD={learner}.\n");
    }
    if args.standby.iter().any(|host| before.is_voter(host)) {
        let voters = Vec::from_iter(site.voters().map(String::as_str));
        text += &format!(
            "\nUnless these hosts vote already, move the voters to them:\n\n  ssh root@{} quorate cluster switchover {}\n",
            voters[0],
            voters.join(" ")
        );
    }
    if !args.remove.is_empty() {
        let remove =
            format!("  ssh root@{voter} quorate cluster remove {} --wait 10m\n", args.remove.join(" "));
        text += &format!(
            "\nRemove and stop the nodes:\n\n{remove}{}",
            String::from_iter(args.remove.iter().map(stop))
        );
    }
    text
}

fn continue_rotation(args: &InitArgs) -> String {
    let file = |name: &str| shell_word(args.dir.join(name));
    let mut text = String::new();
    for credential in &args.rotate {
        text += &match credential {
            Credential::Secret => "\nThen run `quorate init --retire secret`.\n".to_owned(),
            Credential::AdminToken => format!(
                "\nThen give all clients the last line of {}, and run `quorate init --retire admin-token`.\n",
                file(ADMIN_TOKEN)
            ),
            Credential::Ca => format!(
                "\nThen make all TLS clients trust {}, which has both CAs, and run `quorate init --renew`.\n",
                file(CA_CERTIFICATE)
            ),
        };
    }
    if args.renew && args.dir.join(NEXT_CA_CERTIFICATE).exists() {
        text += "\nThen run `quorate init --retire ca`.\n";
    }
    if !args.retire.is_empty() {
        text += "\nOpen connections stay. After a leak, restart one node after the other.\n";
    }
    text
}
