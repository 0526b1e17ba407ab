//! `quorate init`: writes the secrets of a cluster and one bundle per host into the operator's directory.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use clap::Args;
use data_encoding::HEXLOWER;
use quorate_archive::Location;
use quorate_server::Secret;
use quorate_settings::{ARCHIVE, RESP_BIND};
use quorate_tls::{Authority, Files, Identity};

use super::bundle::{self, Bundle, FILE_SETTINGS, SHARED_FILES};
use super::changes::Changes;
use super::history::{History, digest};
use super::rotation::{self, Credential, NEXT_CA_CERTIFICATE};
use super::site::{self, OWN_SETTINGS, Profile, Site};
use super::steps::{self, Written};
use super::{
    ADMIN_TOKEN, CA_CERTIFICATE, PASSWORD, SECRET, capture, hosts, install, read_optional, write_temporary,
};
use crate::exit::Failure;
use crate::password::read_password_file;
use crate::{output, usage};

pub(super) const CA_KEY: &str = "ca.key";
/// The arguments that change hosts or certificates.
const CHANGES: [&str; 5] = ["add", "replace", "remove", "rename", "renew"];

/// Arguments of `quorate init`.
#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// The hosts of a new cluster, by the names or IP addresses under which they reach each other. Usually 3 or 5.
    #[arg(value_name = "HOST", value_parser = hosts::parse, conflicts_with_all = CHANGES)]
    hosts: Vec<String>,
    /// The directory for the secrets, the CA's key and the bundles. Keep it: later changes need it.
    #[arg(long, value_name = "DIR", default_value = "quorate-cluster")]
    pub(super) dir: PathBuf,
    /// The application whose ports and names the cluster takes [default: redis].
    #[arg(long, value_enum, requires = "hosts")]
    profile: Option<Profile>,
    /// The client port. The TLS port is the next one; the profile hsts keeps 31415 and 31416 beside 31414 [default: that of the profile].
    #[arg(long, requires = "hosts", value_parser = clap::value_parser!(u16).range(1..65_535))]
    port: Option<u16>,
    /// Open the Sentinel port, for clients that ask for this master name.
    #[arg(long, value_name = "NAME", conflicts_with = "from")]
    sentinel_name: Option<String>,
    /// Use the password in this file, such as that of the Redis that is replaced [default: a random one].
    #[arg(long, value_name = "FILE", requires = "hosts")]
    password_file: Option<PathBuf>,
    /// Require no password, like the Redis that is replaced. Clients on other hosts also need --set protected-mode=no.
    #[arg(long, requires = "hosts", conflicts_with = "password_file")]
    no_password: bool,
    /// Back the cluster up continuously: to a directory that all hosts share, or to s3://BUCKET/PREFIX.
    #[arg(long, value_name = "LOCATION", value_parser = location, conflicts_with = "from")]
    archive: Option<String>,
    /// Give all nodes this setting, such as read-mode=lease. An empty value removes it; an empty resp-bind also
    /// closes the plaintext port if `tls-port` has a host. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    set: Vec<(String, String)>,
    /// Make new certificates valid for this name too, such as that of a load balancer. Can be repeated.
    #[arg(long, value_name = "NAME", value_parser = hosts::parse)]
    name: Vec<String>,
    /// The hosts of a standby site, which keep a copy and do not vote. After a switchover or a take-over, name the
    /// former voters, to swap the roles of the two sites in the directory.
    #[arg(long, value_name = "HOST", num_args = 1.., value_parser = hosts::parse, conflicts_with_all = CHANGES, conflicts_with = "from")]
    pub(super) standby: Vec<String>,
    /// Add hosts to the cluster in the directory. Two at a time become voters, and may be learners already. A single
    /// one becomes a learner.
    #[arg(long, value_name = "HOST", num_args = 1.., value_parser = hosts::parse)]
    pub(super) add: Vec<String>,
    /// Give the place of a dead host to a new one with another name, or that of a running host to a learner.
    #[arg(long, value_name = "OLD=NEW", value_parser = hosts::parse_pair)]
    pub(super) replace: Option<(String, String)>,
    /// Remove hosts. The number of voters must stay odd.
    #[arg(long, value_name = "HOST", num_args = 1.., value_parser = hosts::parse, conflicts_with_all = ["add", "replace"])]
    pub(super) remove: Vec<String>,
    /// Give a host another name or address. It keeps its data.
    #[arg(long, value_name = "OLD=NEW", value_parser = hosts::parse_pair, conflicts_with_all = ["add", "replace", "remove"])]
    pub(super) rename: Option<(String, String)>,
    /// Issue new certificates for all hosts.
    #[arg(long)]
    pub(super) renew: bool,
    /// Begin a rotation: add a new value beside the old one. A new CA is created, unless --ca-cert or --certificates
    /// gives one.
    #[arg(long, value_name = "CREDENTIAL", num_args = 1.., conflicts_with_all = CHANGES, conflicts_with = "hosts")]
    pub(super) rotate: Vec<Credential>,
    /// End a rotation: remove the old value.
    #[arg(long, value_name = "CREDENTIAL", num_args = 1.., conflicts_with_all = CHANGES, conflicts_with_all = ["hosts", "rotate"])]
    pub(super) retire: Vec<Credential>,
    /// Take the credentials from the output of `quorate install --print-bundle`, or - for standard input. Rebuilds a
    /// lost directory.
    #[arg(long, value_name = "FILE", conflicts_with_all = CHANGES, conflicts_with_all = ["hosts", "rotate", "retire", "set"])]
    from: Option<PathBuf>,
    /// Issue the certificates from this CA instead of a new one. A PEM file, with the chain of an issuing CA.
    #[arg(long, value_name = "FILE", requires = "ca_key")]
    ca_cert: Option<PathBuf>,
    /// The unencrypted key of that CA. It is not copied, so pass it again for later changes.
    #[arg(long, value_name = "FILE")]
    ca_key: Option<PathBuf>,
    /// Issue no certificates, and take them from this directory: ca.crt, and HOST.crt and HOST.key for each host.
    #[arg(long, value_name = "DIR", conflicts_with = "ca_key")]
    certificates: Option<PathBuf>,
    /// Accept host names that do not resolve on this machine.
    #[arg(long)]
    no_resolve: bool,
}

impl InitArgs {
    /// Returns the settings to change. An empty value removes one.
    fn settings(&self) -> impl Iterator<Item = (&str, &str)> {
        let given = self.set.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        given.chain(self.archive.as_deref().map(|location| (ARCHIVE.name, location)))
    }
}

fn location(text: &str) -> anyhow::Result<String> {
    let is_absolute = text.parse::<Location>()?.directory().is_none_or(Path::is_absolute);
    anyhow::ensure!(is_absolute, "expected an absolute path on the hosts, or s3://BUCKET/PREFIX");
    Ok(text.to_owned())
}

fn pair(text: &str) -> anyhow::Result<(String, String)> {
    let (name, value) = text.split_once('=').context("expected two parts, separated by =")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

pub(crate) fn run(args: &InitArgs) -> Result<(), Failure> {
    let existing = read_site(&args.dir)?;
    let captured = args.from.as_deref().map(|path| install::read_bundle(Some(path))).transpose()?;
    captured.iter().try_for_each(|captured| capture::check(captured, existing.as_ref()))?;
    let rebuilt = captured.as_ref().filter(|_| existing.is_none());
    let before = existing.or(rebuilt.map(capture::site).transpose()?);
    let site = changed_hosts(args, before.as_ref())?;
    let addresses = hosts::resolve(&site.hosts, site.voters().count(), !args.no_resolve)?;
    let mut site = changed_site(args, before.as_ref(), site, &addresses)?;
    let mut changes = Changes::new(&args.dir)?;
    if let Some(captured) = rebuilt {
        let own = hosts::certified_names(&captured.host, &addresses[&captured.host], &site.names);
        site.names.extend(capture::shared_names(captured, &own, &changes)?);
    }
    captured.iter().try_for_each(|captured| capture::adopt(captured, &mut changes))?;
    let written = write_bundles(args, &site, before.as_ref(), captured.as_ref(), &addresses, &mut changes)?;
    // Written last, so that an interrupted first run can be repeated.
    changes.write(site::FILE, &toml::to_string(&site).context("cannot describe the cluster")?)?;
    for former in before.iter().flat_map(|before| &before.hosts).filter(|host| !site.hosts.contains(host)) {
        changes.remove(&bundle_name(former));
    }
    changes.commit()?;
    let has_changed = !changes.is_empty() || !args.rotate.is_empty();
    output::text(&match &before {
        _ if rebuilt.is_some() => steps::after_rebuild(args, &site),
        Some(before) if has_changed => steps::after_change(args, &site, before, &written),
        Some(_) if captured.is_some() => {
            format!("{} is up to date. Nothing was changed.\n", args.dir.display())
        }
        _ => steps::first(args, &site, before.as_ref()),
    });
    Ok(())
}

fn read_site(dir: &Path) -> Result<Option<Site>, Failure> {
    let path = dir.join(site::FILE);
    let invalid = |why: &str| usage(format!("{}: {why}", path.display()));
    let Some(text) = read_optional(&path)? else { return Ok(None) };
    let mut site: Site = toml::from_str(&text).map_err(|error| invalid(error.message()))?;
    let hosts: anyhow::Result<_> = site.hosts.iter().map(|host| hosts::parse(host)).collect();
    site.hosts = hosts.map_err(|why| invalid(&why.to_string()))?;
    if !site.numbers.is_empty() && site.hosts.iter().any(|host| !site.numbers.contains_key(host)) {
        return Err(invalid("expected an entry in numbers for each host"));
    }
    Ok(Some(site))
}

/// Returns the cluster with the hosts that it will have.
fn changed_hosts(args: &InitArgs, before: Option<&Site>) -> Result<Site, Failure> {
    let dir = args.dir.display();
    let Some(before @ Site { hosts, .. }) = before else {
        if args.hosts.is_empty() {
            return Err(usage(format!(
                "{dir} holds no cluster; name the hosts of a new one, or its directory with --dir, or rebuild a lost \
                 one with --from"
            )));
        }
        return with_standby(Site { hosts: args.hosts.clone(), ..Site::default() }, &args.standby);
    };
    let has = |what: &str| {
        usage(format!("the cluster in {dir} has the hosts {}{what}; nothing was changed", hosts.join(", ")))
    };
    if !args.hosts.is_empty() && [&args.hosts[..], &args.standby].concat() != *hosts {
        return Err(has(": use --add or --replace to change them, or another --dir for another cluster"));
    }
    let pair = args.replace.as_ref().or(args.rename.as_ref());
    if let Some(host) =
        pair.map(|(old, _)| old).into_iter().chain(&args.remove).find(|host| !hosts.contains(host))
    {
        return Err(has(&format!(", but not {host}")));
    }
    let mut site = before.clone();
    match pair {
        Some((old, new)) if old == new => {
            return Err(usage(format!(
                "a new host with the same name needs no change: install {} on it",
                bundle_name(old)
            )));
        }
        Some((old, new)) if args.replace.is_some() && site.is_voter(old) && site.learners.contains(new) => {
            site.learners.remove(new);
            site.remove(old);
        }
        Some((_, new)) if hosts.contains(new) => return Err(has(&format!(", which include {new}"))),
        Some((old, new)) => {
            site.retired.extend(args.replace.is_some().then(|| (old.clone(), before.number(old))));
            site.rename(old, new);
        }
        None => args.remove.iter().for_each(|host| site.remove(host)),
    }
    let adds_voters = args.add.len() > 1;
    for host in &args.add {
        if adds_voters && site.learners.remove(host) {
            continue;
        }
        if hosts.contains(host) {
            return Err(has(&format!(", which include {host}")));
        }
        site.add(host);
        site.learners.extend((!adds_voters).then(|| host.clone()));
        site.move_to(host, before.has_voters_in_second_site());
    }
    with_standby(site, &args.standby)
}

/// Adds hosts to the standby site, or swaps the roles of the sites if these hosts are the voters.
fn with_standby(mut site: Site, named: &[String]) -> Result<Site, Failure> {
    let standby: BTreeSet<String> = site.standby().cloned().collect();
    if let Some(voter) = named.iter().find(|host| site.is_voter(host)) {
        if standby.is_empty() || site.voters().any(|voter| !named.contains(voter)) {
            return Err(usage(format!(
                "--standby: {voter} is a voter; name other hosts, or all voters to swap their role with that of the \
                 standby site; nothing was changed"
            )));
        }
        site.learners = site.hosts.iter().filter(|host| !standby.contains(*host)).cloned().collect();
    }
    let is_second = !site.has_voters_in_second_site();
    for host in named {
        if !site.hosts.contains(host) {
            site.add(host);
        }
        site.learners.insert(host.clone());
        site.move_to(host, is_second);
    }
    Ok(site)
}

fn changed_site(
    args: &InitArgs,
    before: Option<&Site>,
    with_hosts: Site,
    addresses: &BTreeMap<String, BTreeSet<IpAddr>>,
) -> Result<Site, Failure> {
    let has_ipv6 = addresses.values().flatten().any(|ip| ip.is_ipv6() && !ip.is_loopback());
    let profile = args.profile.unwrap_or_default();
    let mut site = match before {
        Some(_) if args.hosts.is_empty() => with_hosts,
        _ => {
            let settings = Site::first_settings(profile, args.port, args.sentinel_name.as_deref(), has_ipv6);
            Site { profile, no_password: args.no_password, names: Vec::new(), settings, ..with_hosts }
        }
    };
    if let Some(name) = &args.sentinel_name {
        site.settings.insert("sentinel-names".to_owned(), name.clone());
        // A site that serves Sentinel clients only with TLS gets no plaintext port.
        if !["sentinel-bind", "sentinel-tls-port"].iter().any(|port| site.settings.contains_key(*port)) {
            let mut first = Site::first_settings(site.profile, None, Some(name), has_ipv6);
            site.settings.extend(first.remove_entry("sentinel-bind"));
        }
    }
    for (name, value) in args.settings() {
        if OWN_SETTINGS.contains(&name) || FILE_SETTINGS.iter().any(|(own, _)| *own == name) {
            return Err(usage(format!("--set {name}: each bundle has its own value for this setting")));
        }
        match value {
            "" => site.settings.remove(name),
            _ => site.settings.insert(name.to_owned(), value.to_owned()),
        };
    }
    if args.settings().any(|setting| setting == (RESP_BIND.name, "")) {
        close_plaintext_port(&mut site);
    }
    site.names = site.names.iter().chain(&args.name).cloned().collect::<BTreeSet<_>>().into_iter().collect();
    if !args.hosts.is_empty() && before.is_some_and(|before| *before != site) {
        return Err(usage(format!(
            "{} holds this cluster with other options; nothing was changed; to change a setting, use --set without \
             the host names",
            args.dir.display()
        )));
    }
    Ok(site)
}

/// Gives `resp-bind` an empty value if other hosts can use TLS instead. Without a value, it has its default.
fn close_plaintext_port(site: &mut Site) {
    if site.settings.get("tls-port").is_some_and(|port| port.contains(':')) {
        site.settings.entry(RESP_BIND.name.to_owned()).or_default();
    } else if !site.settings.contains_key(RESP_BIND.name) {
        output::line(&format!(
            "Warning: resp-bind has its default, so {} serves plaintext. For TLS only, also give the TLS port a host, \
             as in --set tls-port=0.0.0.0:6380 --set resp-bind=",
            RESP_BIND.default
        ));
    }
}

pub(super) fn bundle_name(host: &str) -> String {
    format!("{host}.bundle")
}

pub(crate) fn random_secret() -> Result<String, Failure> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| anyhow!("the system provides no random numbers: {error}"))?;
    Ok(HEXLOWER.encode(&bytes) + "\n")
}

fn write_bundles(
    args: &InitArgs,
    site: &Site,
    before: Option<&Site>,
    captured: Option<&Bundle>,
    addresses: &BTreeMap<String, BTreeSet<IpAddr>>,
    changes: &mut Changes<'_>,
) -> Result<Written, Failure> {
    let is_new = before.is_none();
    let ca_certificate = rotate(args, is_new, changes)?;
    let secret = changes.keep(SECRET, is_new, random_secret)?;
    let admin_token = changes.keep(ADMIN_TOKEN, is_new, random_secret)?;
    let password = if site.no_password { String::new() } else { password(args, is_new, changes)? };
    // The operator may have placed these files there.
    Secret::read("secret-file", &changes.path(SECRET)).map_err(usage)?;
    Secret::read("admin-token-file", &changes.path(ADMIN_TOKEN)).map_err(usage)?;
    let mut earlier = BTreeMap::new();
    for host in before.iter().flat_map(|before| &before.hosts) {
        earlier.extend(changes.bundle(host)?.map(|bundle| (host, bundle)));
    }
    let mut written = Written::default();
    for host in &site.hosts {
        let own = earlier.get(host);
        let old_name = args.rename.as_ref().filter(|(_, new)| new == host).map(|(old, _)| old);
        let Identity { certificate, key } = match kept_identity(args, host, own, captured, changes)? {
            Some(kept) => kept,
            None => {
                // Until they restart, the other nodes know a renamed host by its old name.
                let further = Vec::from_iter(site.names.iter().chain(old_name).cloned());
                let names = hosts::certified_names(host, &addresses[host], &further);
                new_identity(args, host, names, changes, &mut written.days)?
            }
        };
        let related =
            own.or(old_name.and_then(|old| earlier.get(old))).or(earlier.values().next()).or(captured);
        let history = related.map(Bundle::whole_history).unwrap_or_default();
        let mut bundle = Bundle {
            version: bundle::VERSION,
            host: host.clone(),
            profile: site.profile,
            settings: site.settings_of(host),
            secret: secret.clone(),
            admin_token: admin_token.clone(),
            password: password.clone(),
            ca_certificate: ca_certificate.clone(),
            certificate,
            key,
            history,
            has_returned: site.retired.get(host) == Some(&site.number(host)),
            members: Vec::new(),
        };
        if let Some(before) = before.filter(|_| related.is_none()) {
            bundle.history = history_of_directory(&args.dir, before, old_name.unwrap_or(host), &bundle)?;
        }
        bundle.history.advance(&bundle.items());
        for (name, _) in args.settings() {
            bundle.history.mark_as_changed(name);
        }
        bundle.config(Path::new("/"))?;
        // A repetition of the first command changes no file, not even a bundle without a history.
        if args.hosts.is_empty() || own.is_none_or(|own| own.items() != bundle.items()) {
            changes.write(&bundle_name(host), &bundle.to_json())?;
        }
        written.bundles.insert(host.clone(), (own.cloned(), bundle));
    }
    Ok(written)
}

/// Returns the history of a host whose bundle was deleted: the values that the directory had before this run.
fn history_of_directory(dir: &Path, before: &Site, host: &str, new: &Bundle) -> Result<History, Failure> {
    let mut items = Bundle { settings: before.settings_of(host), ..new.clone() }.items();
    for name in SHARED_FILES {
        if let (Some(item), Some(text)) = (items.get_mut(name), read_optional(&dir.join(name))?) {
            *item = digest(&text);
        }
    }
    let mut history = History::default();
    history.advance(&items);
    Ok(history)
}

fn password(args: &InitArgs, is_new: bool, changes: &mut Changes<'_>) -> Result<String, Failure> {
    let given =
        args.password_file.as_deref().map(|file| read_password_file("password-file", file)).transpose()?;
    let password = changes.keep(PASSWORD, is_new, || {
        given.as_ref().map_or_else(random_secret, |given| Ok(format!("{given}\n")))
    })?;
    let kept = read_password_file("requirepass-file", &changes.path(PASSWORD))?;
    if given.is_some_and(|given| given != kept) {
        return Err(usage(format!(
            "{} holds another password; nothing was changed",
            changes.path(PASSWORD).display()
        )));
    }
    Ok(password)
}

/// Returns the certificate that a host's bundle keeps, which is empty if the host has one that the directory lacks.
fn kept_identity(
    args: &InitArgs,
    host: &str,
    earlier: Option<&Bundle>,
    captured: Option<&Bundle>,
    changes: &Changes<'_>,
) -> Result<Option<Identity>, Failure> {
    let identity =
        |bundle: &Bundle| Identity { certificate: bundle.certificate.clone(), key: bundle.key.clone() };
    let is_accepted = |bundle: &&Bundle| {
        let files = changes
            .scratch("node.crt", &bundle.certificate)
            .ok()
            .zip(changes.scratch("node.key", &bundle.key).ok());
        let ca = Some(changes.path(CA_CERTIFICATE));
        files.is_some_and(|(cert, key)| Files { cert, key, ca }.check_as_peer(host).is_ok())
    };
    if let Some(captured) = captured {
        let accepted = earlier
            .into_iter()
            .chain([captured].into_iter().filter(|own| own.host == host))
            .find(is_accepted);
        return Ok(Some(
            accepted.map_or(Identity { certificate: String::new(), key: String::new() }, identity),
        ));
    }
    if args.retire.contains(&Credential::Ca) && earlier.filter(is_accepted).is_none() {
        return Err(usage(format!(
            "{host} has no certificate from the new CA yet; run `quorate init --renew`, and install the certificates"
        )));
    }
    Ok(earlier.filter(|_| !args.renew).map(identity))
}

pub(super) fn read_required(path: &Path) -> Result<String, Failure> {
    read_optional(path)?.ok_or_else(|| usage(format!("{} does not exist", path.display())))
}

/// Begins and ends rotations, and returns the certificates of the trusted CAs.
fn rotate(args: &InitArgs, is_new: bool, changes: &mut Changes<'_>) -> Result<String, Failure> {
    let given = args.ca_cert.clone().or(args.certificates.as_ref().map(|dir| dir.join(CA_CERTIFICATE)));
    let given = given.as_deref().map(read_required).transpose()?;
    // Some tools keep a CA's key and its certificate in one file.
    if given.as_ref().is_some_and(|given| given.contains("PRIVATE KEY")) {
        return Err(usage(
            "the CA's certificate file also holds a private key, which must not reach the hosts; remove the key from it",
        ));
    }
    for credential in &args.rotate {
        rotation::begin(*credential, given.as_deref(), changes)?;
    }
    for credential in &args.retire {
        rotation::finish(*credential, changes)?;
    }
    if is_new && given.is_none() && changes.read(CA_KEY)?.is_none() && changes.read(CA_CERTIFICATE)?.is_none()
    {
        let certificate = rotation::create_ca(changes)?;
        changes.write(CA_CERTIFICATE, &certificate)?;
    }
    let kept = changes.keep(CA_CERTIFICATE, given.is_some(), || Ok(given.clone().unwrap_or_default()))?;
    if let Some(given) = given.filter(|given| !kept.contains(given)) {
        let given = changes.scratch(CA_CERTIFICATE, &given)?;
        let reissued = |name: &str| quorate_tls::with_reissued(&changes.path(name), &given);
        let next = reissued(NEXT_CA_CERTIFICATE).ok().flatten();
        let trusted = reissued(CA_CERTIFICATE).map_err(usage)?.ok_or_else(|| {
            let path = changes.path(CA_CERTIFICATE);
            usage(format!(
                "{} holds another CA; to replace it, add --rotate ca; nothing was changed",
                path.display()
            ))
        })?;
        changes.write(CA_CERTIFICATE, &trusted)?;
        next.iter().try_for_each(|next| changes.write(NEXT_CA_CERTIFICATE, next))?;
    }
    changes.existing(CA_CERTIFICATE)
}

/// Issues or reads a host's certificate, and checks that the other nodes will accept it.
fn new_identity(
    args: &InitArgs,
    host: &str,
    names: Vec<String>,
    changes: &Changes<'_>,
    days: &mut Option<u32>,
) -> Result<Identity, Failure> {
    let rejected = |error: quorate_tls::Error| usage(crate::exit::in_one_line(&error.into()));
    let dir = args.certificates.as_deref().unwrap_or(changes.staging.path());
    let (cert, key) = (dir.join(format!("{host}.crt")), dir.join(format!("{host}.key")));
    if args.certificates.is_none() {
        let ca_key = args.ca_key.clone().unwrap_or_else(|| changes.path(CA_KEY));
        if args.ca_key.is_none() && !ca_key.exists() {
            return Err(usage(format!(
                "{host} needs a certificate, but {} does not exist; pass --ca-key or --certificates, or replace the \
                 CA with --rotate ca",
                ca_key.display()
            )));
        }
        let authority = Authority::load(&changes.path(CA_CERTIFICATE), &ca_key).map_err(rejected)?;
        let issued = authority.issue(host, names).map_err(rejected)?;
        *days = Some(authority.days());
        write_temporary(&cert, &issued.certificate)?;
        write_temporary(&key, &issued.key)?;
    }
    let files = Files { cert, key, ca: Some(changes.path(CA_CERTIFICATE)) };
    files.check_as_peer(host).map_err(rejected)?;
    Ok(Identity { certificate: read_required(&files.cert)?, key: read_required(&files.key)? })
}
