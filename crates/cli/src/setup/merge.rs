//! Merges a bundle into the files of a host.
//!
//! Invariant: an item that only the host has changed stays, and one that both have changed stops the installation,
//! unless the operator names it in `--overwrite`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::bundle::{Bundle, CERTIFICATE, CONFIG, FILE_SETTINGS, KEY, SHARED_FILES};
use super::history::{Changed, History, Items, digest};
use super::installed::{Installed, with_setting};
use super::{CA_CERTIFICATE, rejected};
use crate::exit::Failure;
use crate::settings::SETTINGS;
use crate::usage;

/// The command that updates the operator's directory.
pub(super) const UPDATE_DIRECTORY: &str =
    "`ssh root@HOST quorate install --print-bundle | quorate init --from -`";

/// The contents that a host's files will have. It holds secrets, so it has no `Debug`.
pub(super) struct Merged {
    pub(super) config: String,
    pub(super) files: BTreeMap<&'static str, String>,
    pub(super) record: History,
    /// The items in which the host keeps its own value.
    pub(super) kept: Vec<String>,
}

pub(super) struct Merge<'a> {
    pub(super) host: &'a Installed,
    pub(super) bundle: &'a Bundle,
    /// A directory with the bundle's files.
    pub(super) staged: &'a Path,
    pub(super) overwrite: &'a [String],
    pub(super) only_certificates: bool,
}

impl Merge<'_> {
    pub(super) fn run(&self) -> Result<Merged, Failure> {
        let Merge { host, bundle, .. } = *self;
        let (own_config, _) = bundle.config(&host.dir)?;
        let config = host.config.clone().unwrap_or(own_config);
        let (files, record) = (host.files.clone(), host.record.clone());
        let mut merged = Merged { config, files, record, kept: Vec::new() };
        let (mut present, mut wanted) = (host.settings()?, bundle.items());
        wanted
            .extend(bundle.file_settings(&host.dir).into_iter().map(|(name, path)| (name.to_owned(), path)));
        if host.config.is_none() {
            present.extend(wanted.clone().into_iter().filter(|(name, _)| !is_file(name)));
        }
        // An empty file is as good as a missing one.
        let has = |name: &str| host.files.get(name).is_some_and(|text| !text.trim().is_empty());
        let files = host.files.iter().filter(|(name, _)| **name != KEY && has(name));
        present.extend(files.map(|(name, text)| ((*name).to_owned(), digest(text))));
        // A certificate is of no use without its key.
        present.retain(|name, _| name != CERTIFICATE || has(KEY));

        let names: BTreeSet<&String> =
            present.keys().chain(wanted.keys()).chain(host.record.names()).collect();
        let is_invalid =
            |name: &str| name == CONFIG || host.invalid_settings().any(|invalid| invalid == name);
        if let Some(name) = self.overwrite.iter().find(|name| !names.contains(name) && !is_invalid(name)) {
            return Err(usage(format!(
                "--overwrite {name}: neither this host nor the bundle has such a setting or file"
            )));
        }
        let mut conflicts = Vec::new();
        for name in names.into_iter().filter(|name| self.covers(name, &wanted)) {
            let (old, new) = (present.get(name).map(String::as_str), wanted.get(name).map(String::as_str));
            if old != new {
                match self.who_changed(name, &present, new)? {
                    Changed::Bundle => self.take(name, new, &mut merged),
                    Changed::Host => merged.kept.push(name.clone()),
                    _ if is_file(name) => conflicts.push(name.clone()),
                    _ => {
                        let [old, new] = [old, new].map(|value| value.unwrap_or("unset"));
                        conflicts.push(format!("{name} (host: {old}, bundle: {new})"));
                    }
                }
            } else if name == CERTIFICATE {
                // A certificate has only one key, so another one is corrupt, or left by an interrupted run.
                self.take(name, new, &mut merged);
            }
            for value in bundle.history.values(name).chain([new]) {
                merged.record.push(name, value);
            }
        }
        if conflicts.is_empty() {
            return Ok(merged);
        }
        Err(rejected(format!(
            "the bundle would undo changes that were made on this host: {}. To keep a setting, pass it to `quorate \
             init --set`; to keep a file, run {UPDATE_DIRECTORY}. {}",
            conflicts.join(", "),
            super::data_dir::overwrite_advice(&conflicts)
        )))
    }

    fn covers(&self, name: &str, wanted: &Items) -> bool {
        // A rebuilt directory lacks the certificates of the other hosts, and a cluster may have no password.
        let is_omitted = is_file(name) && !wanted.contains_key(name);
        !is_omitted && (!self.only_certificates || [CA_CERTIFICATE, CERTIFICATE].contains(&name))
    }

    fn who_changed(&self, name: &str, present: &Items, new: Option<&str>) -> Result<Changed, Failure> {
        let (record, history) = (&self.host.record, &self.bundle.history);
        let old = present.get(name).map(String::as_str);
        // An invalid line with an unknown name may have been meant for any missing setting.
        let may_mean =
            |invalid: &str| invalid == name || SETTINGS.iter().all(|setting| setting.name != invalid);
        let is_lost = old.is_none() && (is_file(name) || self.host.invalid_settings().any(may_mean));
        if is_lost || self.overwrite.iter().any(|named| named == name) {
            return Ok(Changed::Bundle);
        }
        let base = record.latest(name).or(self.host.has_recorded_settings().then_some(None));
        if SHARED_FILES.contains(&name) && record.has_retired(name, new) && !history.has(name, base.flatten())
        {
            return Err(rejected(format!(
                "this bundle is older than the installed one, and would bring back a retired {name}; use the current \
                 bundle, or add --overwrite {name}"
            )));
        }
        // Without a record, a path may be one that the operator has chosen.
        if base.is_none() && FILE_SETTINGS.iter().any(|(own, _)| *own == name) {
            return Ok(Changed::Host);
        }
        Ok(match history.who_changed(name, base, old, new) {
            // A renewal undoes nothing if it keeps all names. The caller checks it against the host's CA.
            Changed::Both if name == CERTIFICATE && self.keeps_all_names() => Changed::Bundle,
            changed => changed,
        })
    }

    fn keeps_all_names(&self) -> bool {
        let names = |dir: &Path| quorate_tls::alternative_names(&dir.join(CERTIFICATE)).unwrap_or_default();
        let new = names(self.staged);
        names(&self.host.dir).iter().all(|name| new.contains(name))
    }

    fn take(&self, name: &str, value: Option<&str>, merged: &mut Merged) {
        if is_file(name) {
            let files =
                self.bundle.files().filter(|(file, _)| *file == name || (name, *file) == (CERTIFICATE, KEY));
            merged.files.extend(files.map(|(file, text)| (file, text.to_owned())));
        } else {
            merged.config = with_setting(&merged.config, name, value);
        }
    }
}

pub(super) fn is_file(item: &str) -> bool {
    FILE_SETTINGS.iter().any(|(_, file)| *file == item)
}
