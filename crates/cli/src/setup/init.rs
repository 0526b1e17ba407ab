//! `quorate init`: writes the secrets of a cluster and one bundle per host into the operator's directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder};
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use clap::Args;
use quorate_server::Secret;
use quorate_settings::HostPort;
use quorate_tls::{Authority, Files, Identity, NODE_CERTIFICATE_DAYS};

use super::bundle::{self, Bundle, FILE_SETTINGS};
use super::site::{self, Profile, Site};
use super::{ADMIN_TOKEN, CA_CERTIFICATE, PASSWORD, SECRET, hosts, read_optional, write_private};
use crate::exit::Failure;
use crate::password::read_password_file;
use crate::{output, usage};

const CA_KEY: &str = "ca.key";

/// Arguments of `quorate init`.
#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// The hosts of a new cluster, by the names or IP addresses under which they reach each other. Usually 3 or 5.
    #[arg(value_name = "HOST", value_parser = hosts::parse, conflicts_with_all = ["add", "replace", "renew"])]
    hosts: Vec<String>,
    /// The directory for the secrets, the CA's key and the bundles. Keep it: later changes need it.
    #[arg(long, value_name = "DIR", default_value = "quorate-cluster")]
    dir: PathBuf,
    /// The application whose ports and names the cluster takes [default: redis].
    #[arg(long, value_enum, requires = "hosts")]
    profile: Option<Profile>,
    /// The client port. The TLS port is the next one; the profile hsts keeps 31415 and 31416 beside 31414 [default: that of the profile].
    #[arg(long, requires = "hosts", value_parser = clap::value_parser!(u16).range(1..65_535))]
    port: Option<u16>,
    /// Open the Sentinel port, for clients that ask for this master name.
    #[arg(long, value_name = "NAME", requires = "hosts")]
    sentinel_name: Option<String>,
    /// Use the password in this file, such as that of the Redis that is replaced [default: a random one].
    #[arg(long, value_name = "FILE", requires = "hosts")]
    password_file: Option<PathBuf>,
    /// Require no password, like the Redis that is replaced. Clients on other hosts also need --set protected-mode=no.
    #[arg(long, requires = "hosts", conflicts_with = "password_file")]
    no_password: bool,
    /// Give all nodes this setting, such as archive=/backup. An empty value removes it. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    set: Vec<(String, String)>,
    /// Make new certificates valid for this name too, such as that of a load balancer. Can be repeated.
    #[arg(long, value_name = "NAME", value_parser = hosts::parse)]
    name: Vec<String>,
    /// Add hosts to the cluster in the directory, two at a time.
    #[arg(long, value_name = "HOST", num_args = 1.., value_parser = hosts::parse)]
    add: Vec<String>,
    /// Give the place of a dead host to a new one with another name.
    #[arg(long, value_name = "OLD=NEW", value_parser = pair)]
    replace: Option<(String, String)>,
    /// Issue new certificates for all hosts.
    #[arg(long)]
    renew: bool,
    /// Issue the certificates from this CA instead of a new one. A PEM file.
    #[arg(long, value_name = "FILE", requires_all = ["hosts", "ca_key"])]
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

fn pair(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected two parts, separated by =")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

/// The files that a run will write, in a temporary directory until all of them are valid.
struct Changes<'a> {
    dir: &'a Path,
    staging: tempfile::TempDir,
    names: Vec<String>,
}

impl Changes<'_> {
    /// Returns where a file is: among the changes, or else in the operator's directory.
    fn path(&self, name: &str) -> PathBuf {
        if self.names.iter().any(|staged| staged == name) { self.staging.path() } else { self.dir }.join(name)
    }

    fn read(&self, name: &str) -> Result<Option<String>, Failure> {
        Ok(read_optional(&self.path(name))?)
    }

    fn write(&mut self, name: &str, text: &str) -> Result<(), Failure> {
        if self.read(name)?.as_deref() != Some(text) {
            write_private(&self.staging.path().join(name), text, None)?;
            self.names.push(name.to_owned());
        }
        Ok(())
    }

    /// Returns the text of a file that exists. A missing one is created for a new cluster only.
    fn keep(
        &mut self,
        name: &str,
        is_new: bool,
        text: impl FnOnce() -> Result<String, Failure>,
    ) -> Result<String, Failure> {
        match self.read(name)? {
            Some(existing) => Ok(existing),
            None if is_new => text().and_then(|text| self.write(name, &text).map(|()| text)),
            None => Err(usage(format!(
                "{} is missing; copy it from /etc/quorate on one of the hosts",
                self.path(name).display()
            ))),
        }
    }

    fn commit(&self) -> Result<(), Failure> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(self.dir);
        created.with_context(|| format!("cannot create {}", self.dir.display()))?;
        for name in &self.names {
            write_private(&self.dir.join(name), &self.read(name)?.unwrap_or_default(), None)?;
        }
        Ok(())
    }
}

pub(crate) fn run(args: &InitArgs) -> Result<(), Failure> {
    let before = read_site(&args.dir)?;
    let hosts = changed_hosts(args, before.as_ref())?;
    let addresses = hosts::resolve(&hosts, !args.no_resolve)?;
    let site = changed_site(args, before.as_ref(), hosts, &addresses)?;
    let staging = tempfile::tempdir().context("cannot create a temporary directory")?;
    let mut changes = Changes { dir: &args.dir, staging, names: Vec::new() };
    write_bundles(args, &site, before.is_none(), &addresses, &mut changes)?;
    // Written last, so that an interrupted first run can be repeated.
    changes.write(site::FILE, &toml::to_string(&site).context("cannot describe the cluster")?)?;
    changes.commit()?;
    if let Some((old, _)) = &args.replace {
        // That host must not return.
        let _missing = fs::remove_file(args.dir.join(bundle_name(&hosts::parse(old).map_err(usage)?)));
    }
    output::text(&next_steps(args, &site, before.as_ref(), !changes.names.is_empty()));
    Ok(())
}

fn read_site(dir: &Path) -> Result<Option<Site>, Failure> {
    let path = dir.join(site::FILE);
    let invalid = |why: &str| usage(format!("{}: {why}", path.display()));
    let Some(text) = read_optional(&path)? else { return Ok(None) };
    let mut site: Site = toml::from_str(&text).map_err(|error| invalid(error.message()))?;
    site.hosts = site
        .hosts
        .iter()
        .map(|host| hosts::parse(host))
        .collect::<Result<_, _>>()
        .map_err(|why| invalid(&why))?;
    Ok(Some(site))
}

fn changed_hosts(args: &InitArgs, before: Option<&Site>) -> Result<Vec<String>, Failure> {
    let dir = args.dir.display();
    let Some(Site { hosts, .. }) = before else {
        return Some(args.hosts.clone()).filter(|hosts| !hosts.is_empty()).ok_or_else(|| {
            usage(format!("{dir} holds no cluster; name the hosts of a new one, or its directory with --dir"))
        });
    };
    let has = |what: &str| {
        usage(format!("the cluster in {dir} has the hosts {}{what}; nothing was changed", hosts.join(", ")))
    };
    if !args.hosts.is_empty() && args.hosts != *hosts {
        return Err(has(": use --add or --replace to change them, or another --dir for another cluster"));
    }
    let mut changed = hosts.clone();
    if let Some((old, new)) = &args.replace {
        let (old, new) = (hosts::parse(old).map_err(usage)?, hosts::parse(new).map_err(usage)?);
        if old == new {
            return Err(usage(format!(
                "a new host with the same name needs no change: install {} on it",
                bundle_name(&old)
            )));
        }
        *changed.iter_mut().find(|host| **host == old).ok_or_else(|| has(&format!(", but not {old}")))? = new;
    }
    if let Some(host) = args.add.iter().find(|host| hosts.contains(host)) {
        return Err(has(&format!(", which include {host}")));
    }
    changed.extend(args.add.iter().cloned());
    Ok(changed)
}

fn changed_site(
    args: &InitArgs,
    before: Option<&Site>,
    hosts: Vec<String>,
    addresses: &BTreeMap<String, BTreeSet<IpAddr>>,
) -> Result<Site, Failure> {
    let has_ipv6 = addresses.values().flatten().any(|ip| ip.is_ipv6() && !ip.is_loopback());
    let profile = args.profile.unwrap_or_default();
    let mut site = match before {
        Some(before) if args.hosts.is_empty() => Site { hosts, ..before.clone() },
        _ => {
            let settings = Site::first_settings(profile, args.port, args.sentinel_name.as_deref(), has_ipv6);
            Site { hosts, profile, no_password: args.no_password, names: Vec::new(), settings }
        }
    };
    // The command that wrote such a site can be repeated.
    if let Some(before) = before.filter(|before| args.port == Some(31414) && before.has_tls_on_hsts_port()) {
        let ports =
            before.settings.iter().filter(|(name, _)| ["resp-bind", "tls-port"].contains(&name.as_str()));
        site.settings.extend(ports.map(|(name, value)| (name.clone(), value.clone())));
    }
    for (name, value) in &args.set {
        if ["node", "peers"].contains(&name.as_str()) || FILE_SETTINGS.iter().any(|(own, _)| own == name) {
            return Err(usage(format!("--set {name}: each bundle has its own value for this setting")));
        }
        match value.as_str() {
            "" => site.settings.remove(name),
            _ => site.settings.insert(name.clone(), value.clone()),
        };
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

fn bundle_name(host: &str) -> String {
    format!("{host}.bundle")
}

fn random_secret() -> Result<String, Failure> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| anyhow!("the system provides no random numbers: {error}"))?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).chain(["\n".to_owned()]).collect())
}

fn write_bundles(
    args: &InitArgs,
    site: &Site,
    is_new: bool,
    addresses: &BTreeMap<String, BTreeSet<IpAddr>>,
    changes: &mut Changes<'_>,
) -> Result<(), Failure> {
    let secret = changes.keep(SECRET, is_new, random_secret)?;
    let admin_token = changes.keep(ADMIN_TOKEN, is_new, random_secret)?;
    let password = if site.no_password { String::new() } else { password(args, is_new, changes)? };
    // The operator may have placed these files there.
    Secret::read("secret-file", &changes.path(SECRET)).map_err(usage)?;
    Secret::read("admin-token-file", &changes.path(ADMIN_TOKEN)).map_err(usage)?;
    let ca_certificate = ca_certificate(args, is_new, changes)?;
    for (position, host) in site.hosts.iter().enumerate() {
        let name = bundle_name(host);
        let earlier = changes.read(&name)?.filter(|_| !args.renew && !is_new);
        let Identity { certificate, key } =
            match earlier.and_then(|text| Bundle::parse(text.as_bytes(), &name).ok()) {
                Some(Bundle { certificate, key, .. }) => Identity { certificate, key },
                None => new_identity(
                    args,
                    host,
                    hosts::certified_names(host, &addresses[host], &site.names),
                    changes,
                )?,
            };
        let bundle = Bundle {
            version: bundle::VERSION,
            host: host.clone(),
            profile: site.profile,
            settings: site.settings_of(position),
            secret: secret.clone(),
            admin_token: admin_token.clone(),
            password: password.clone(),
            ca_certificate: ca_certificate.clone(),
            certificate,
            key,
        };
        bundle.config(Path::new("/"))?;
        changes.write(&name, &bundle.to_json())?;
    }
    Ok(())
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

fn read_required(path: &Path) -> Result<String, Failure> {
    read_optional(path)?.ok_or_else(|| usage(format!("{} does not exist", path.display())))
}

fn ca_certificate(args: &InitArgs, is_new: bool, changes: &mut Changes<'_>) -> Result<String, Failure> {
    let given = args.ca_cert.clone().or(args.certificates.as_ref().map(|dir| dir.join(CA_CERTIFICATE)));
    let given = given.as_deref().map(read_required).transpose()?;
    // Some tools keep a CA's key and its certificate in one file.
    if given.as_ref().is_some_and(|given| given.contains("PRIVATE KEY")) {
        return Err(usage(
            "the CA's certificate file also holds a private key, which must not reach the hosts; remove the key from it",
        ));
    }
    if is_new && given.is_none() && changes.read(CA_KEY)?.is_none() && changes.read(CA_CERTIFICATE)?.is_none()
    {
        // The random part keeps the CAs of two clusters apart in one trust store.
        let created = Authority::create(&format!("Quorate CA {}", &random_secret()?[..8])).map_err(usage)?;
        changes.write(CA_KEY, &created.key)?;
        changes.write(CA_CERTIFICATE, &created.certificate)?;
    }
    let kept = changes.keep(CA_CERTIFICATE, given.is_some(), || Ok(given.clone().unwrap_or_default()))?;
    if given.is_some_and(|given| given != kept) {
        let path = changes.path(CA_CERTIFICATE);
        return Err(usage(format!("{} holds another CA; nothing was changed", path.display())));
    }
    Ok(kept)
}

/// Issues or reads a host's certificate, and checks that the other nodes will accept it.
fn new_identity(
    args: &InitArgs,
    host: &str,
    names: Vec<String>,
    changes: &Changes<'_>,
) -> Result<Identity, Failure> {
    let rejected = |error: quorate_tls::Error| usage(crate::exit::in_one_line(&error.into()));
    let dir = args.certificates.as_deref().unwrap_or(changes.staging.path());
    let (cert, key) = (dir.join(format!("{host}.crt")), dir.join(format!("{host}.key")));
    if args.certificates.is_none() {
        let ca_key = args.ca_key.clone().unwrap_or_else(|| changes.path(CA_KEY));
        if args.ca_key.is_none() && !ca_key.exists() {
            return Err(usage(format!(
                "{host} needs a certificate, but {} does not exist; pass --ca-key or --certificates",
                ca_key.display()
            )));
        }
        let authority = Authority::load(&changes.path(CA_CERTIFICATE), &ca_key).map_err(rejected)?;
        let issued = authority.issue(host, names).map_err(rejected)?;
        write_private(&cert, &issued.certificate, None)?;
        write_private(&key, &issued.key, None)?;
    }
    let files = Files { cert, key, ca: Some(changes.path(CA_CERTIFICATE)) };
    files.check_as_peer(host).map_err(rejected)?;
    Ok(Identity { certificate: read_required(&files.cert)?, key: read_required(&files.key)? })
}

/// Returns a path as a word of a shell command.
fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = text.chars().all(|char| char.is_alphanumeric() || "/._-:".contains(char));
    if is_plain { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

fn next_steps(args: &InitArgs, site: &Site, before: Option<&Site>, has_changed: bool) -> String {
    let (dir, file) = (args.dir.display(), |name: &str| quoted(&args.dir.join(name)));
    let install = |hosts: &[&String], flags: &str| -> String {
        hosts
            .iter()
            .map(|host| format!("  ssh root@{host} quorate install {flags} < {}\n", file(&bundle_name(host))))
            .collect()
    };
    let is_known = |host: &&String| before.is_some_and(|before| before.hosts.contains(host));
    let (known, new): (Vec<&String>, Vec<&String>) = site.hosts.iter().partition(is_known);
    let doctor = |host: &String| format!("  ssh root@{host} quorate doctor\n");
    let Some(before) = before.filter(|_| has_changed) else {
        let first = &site.hosts[0];
        let mut text = match before {
            None => format!(
                "Wrote the secrets and the bundles to {dir}. Keep this directory, and keep it private.\n"
            ),
            Some(_) => format!("{dir} already holds this cluster. Nothing was changed.\n"),
        };
        text += &format!(
            "\nInstall the package on each host. Then run:\n\n{}{}",
            install(&[known, new].concat(), "--start"),
            doctor(first)
        );
        text += "\nClients connect to any host:\n\n";
        for (scheme, setting, note) in [
            ("redis", "resp-bind", String::new()),
            ("rediss", "tls-port", format!("    with the CA in {}", file(CA_CERTIFICATE))),
        ] {
            if let Some(port) = site.port(setting) {
                let login =
                    if site.no_password { String::new() } else { format!(":$(cat {})@", file(PASSWORD)) };
                text += &format!("  {scheme}://{login}{}{note}\n", HostPort { host: first, port });
            }
        }
        return text;
    };
    let mut text = format!("Updated the bundles in {dir}.\n");
    if let Some((old, _)) = &args.replace {
        text += &format!("\nMake sure that {old} stays off.\n");
    }
    if let Some(first) = new.first() {
        text += &format!(
            "\nInstall the package on {}. Then run:\n\n{}",
            if new.len() == 1 { first } else { "each new host" },
            install(&new, "--start")
        );
        let added: Vec<String> =
            (before.hosts.len() + 1..=site.hosts.len()).map(|number| number.to_string()).collect();
        if !added.is_empty() {
            text += &format!("  ssh root@{first} quorate cluster promote {} --wait 10m\n", added.join(" "));
        }
        text += &doctor(first);
    }
    if site.settings != before.settings {
        text += &format!(
            "\nTo apply the settings, restart one node after the other:\n\n{}",
            install(&known, "--replace --start")
        );
    } else if args.renew {
        let validity = if args.certificates.is_some() {
            String::new()
        } else {
            format!(", which are valid for {NODE_CERTIFICATE_DAYS} days")
        };
        text += &format!(
            "\nInstall the new certificates{validity}. The nodes need no restart:\n\n{}",
            install(&known, "--certificates")
        );
    }
    text
}
