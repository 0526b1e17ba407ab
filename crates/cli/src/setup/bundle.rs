//! A bundle: everything that one host needs, as one JSON document. A truncated one does not parse.
//!
//! The fields from `history` on are optional: an operator's directory may hold bundles without them.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use quorate_server::ServeOptions;
use serde::{Deserialize, Serialize};

use super::history::{History, Items, digest};
use super::site::Profile;
use super::{ADMIN_TOKEN, CA_CERTIFICATE, PASSWORD, SECRET};
use crate::exit::Failure;
use crate::settings::parse_file;
use crate::usage;

pub(super) const VERSION: u32 = 1;
pub(super) const CONFIG: &str = "quorate.toml";
pub(super) const CERTIFICATE: &str = "node.crt";
pub(super) const KEY: &str = "node.key";
/// The settings that name the bundle's files.
pub(super) const FILE_SETTINGS: [(&str, &str); 6] = [
    ("secret-file", SECRET),
    ("admin-token-file", ADMIN_TOKEN),
    ("requirepass-file", PASSWORD),
    ("tls-ca-cert-file", CA_CERTIFICATE),
    ("tls-cert-file", CERTIFICATE),
    ("tls-key-file", KEY),
];

/// The files that are the same on all hosts.
pub(super) const SHARED_FILES: [&str; 4] = [SECRET, ADMIN_TOKEN, PASSWORD, CA_CERTIFICATE];
/// The ports that Redis or Sentinel may hold.
const SPARE_PORT_SETTINGS: [&str; 4] = ["resp-bind", "tls-port", "sentinel-bind", "sentinel-tls-port"];

/// It holds secrets, so it has no `Debug`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Bundle {
    #[serde(rename = "quorate_bundle")]
    pub(super) version: u32,
    pub(super) host: String,
    pub(super) profile: Profile,
    /// The node settings, except [`FILE_SETTINGS`].
    pub(super) settings: BTreeMap<String, String>,
    pub(super) secret: String,
    pub(super) admin_token: String,
    /// Empty if the cluster starts without a password.
    pub(super) password: String,
    pub(super) ca_certificate: String,
    /// Empty, like the key, if the directory was rebuilt without it. The host then keeps its own.
    pub(super) certificate: String,
    pub(super) key: String,
    #[serde(default)]
    pub(super) history: History,
    /// Whether the host was replaced, and has got its place back. The cluster then admits it only on request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_returned: bool,
    /// Only in the output of `quorate install --print-bundle`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) members: Vec<Member>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) host: String,
    pub(super) number: u32,
    pub(super) is_voter: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_in_second_site: bool,
}

impl Bundle {
    /// Parses a bundle. An error never quotes it.
    pub(super) fn parse(bytes: &[u8], name: &str) -> Result<Bundle, Failure> {
        let foreign = || {
            usage(format!(
                "{name} is not a bundle; expected a file HOST.bundle that `quorate init` has written"
            ))
        };
        let document: serde_json::Value =
            serde_json::from_slice(bytes).map_err(|error| match error.is_eof() {
                true if bytes.trim_ascii().is_empty() => {
                    usage(format!("{name} is empty; expected a bundle from `quorate init`"))
                }
                true => {
                    usage(format!("{name} is truncated after {} bytes; copy the bundle again", bytes.len()))
                }
                false => foreign(),
            })?;
        match document["quorate_bundle"].as_u64() {
            Some(version) if version > u64::from(VERSION) => Err(usage(format!(
                "{name} has format version {version}, but this binary supports up to {VERSION}; upgrade Quorate on this host"
            ))),
            _ => serde_json::from_value(document).map_err(|_| foreign()),
        }
    }

    pub(super) fn to_json(&self) -> String {
        format!("{:#}\n", serde_json::json!(self))
    }

    /// Returns the TLS files, by name.
    pub(super) fn certificates(&self) -> [(&'static str, &str); 3] {
        [(CA_CERTIFICATE, &self.ca_certificate), (KEY, &self.key), (CERTIFICATE, &self.certificate)]
    }

    /// Returns the other files, except the configuration.
    pub(super) fn secrets(&self) -> Vec<(&'static str, &str)> {
        let files = [(SECRET, &self.secret), (ADMIN_TOKEN, &self.admin_token), (PASSWORD, &self.password)];
        files
            .into_iter()
            .filter(|(name, _)| self.has_file(name))
            .map(|(name, text)| (name, text.as_str()))
            .collect()
    }

    fn has_file(&self, name: &str) -> bool {
        name != PASSWORD || !self.password.is_empty()
    }

    /// Returns all files that it has, except the configuration.
    pub(super) fn files(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let all = self.secrets().into_iter().chain(self.certificates());
        all.filter(|(name, _)| SHARED_FILES.contains(name) || !self.certificate.is_empty())
    }

    /// Returns its settings and files. The certificate stands for the key too.
    pub(super) fn items(&self) -> Items {
        let files = self.files().filter(|(name, _)| *name != KEY);
        self.settings
            .clone()
            .into_iter()
            .chain(files.map(|(name, text)| (name.to_owned(), digest(text))))
            .collect()
    }

    /// Returns its history. If it has none, that starts with the bundle itself.
    pub(super) fn whole_history(&self) -> History {
        let mut history = self.history.clone();
        history.advance(&self.items());
        history
    }

    /// Returns the settings that name its files, for an installation in `dir`.
    pub(super) fn file_settings(&self, dir: &Path) -> Vec<(&'static str, String)> {
        let files = FILE_SETTINGS.into_iter().filter(|(_, file)| self.has_file(file));
        files.map(|(name, file)| (name, dir.join(file).display().to_string())).collect()
    }

    /// Returns the configuration file for an installation in `dir`, and its validated settings.
    pub(super) fn config(&self, dir: &Path) -> Result<(String, ServeOptions), Failure> {
        let files = self.file_settings(dir);
        let mut text = format!(
            "# The node on {}, from `quorate init`. `quorate serve --help` describes all settings.\n",
            self.host.escape_debug()
        );
        for (name, value) in
            self.settings.iter().map(|(name, value)| (name.as_str(), value.clone())).chain(files)
        {
            let _ = writeln!(text, "{name} = {}", toml::Value::String(value));
        }
        let options = parse_file(CONFIG, &text).map_err(usage)?;
        options.check().map_err(usage)?;
        Ok((text, options))
    }

    /// Moves the client port to `port` on loopback, and disables the other ports that Redis or Sentinel may hold.
    pub(super) fn use_spare_port(&mut self, port: u16) {
        self.settings.retain(|name, _| !SPARE_PORT_SETTINGS.contains(&name.as_str()));
        self.settings.insert("resp-bind".into(), format!("127.0.0.1:{port}"));
    }
}
