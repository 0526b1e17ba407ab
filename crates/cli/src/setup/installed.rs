//! The files that a host has, and its record of the bundles that it has installed.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use anyhow::Context;
use quorate_server::{Secret, ServeOptions};
use serde::{Deserialize, Serialize};

use super::bundle::{Bundle, CERTIFICATE, CONFIG, FILE_SETTINGS};
use super::history::{History, Items, digest};
use super::{ADMIN_TOKEN, SECRET, read_optional};
use crate::exit::Failure;
use crate::settings::{parse_file, split_invalid_lines, toml_text};
use crate::usage;

pub(super) const RECORD: &str = "installed.json";

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) history: History,
}

/// It holds secrets, so it has no `Debug`.
#[derive(Default)]
pub(super) struct Installed {
    pub(super) dir: PathBuf,
    /// `None` if the file is missing, or sets nothing, like the one that the packages install.
    pub(super) config: Option<String>,
    /// The files of [`FILE_SETTINGS`] that exist, by name.
    pub(super) files: BTreeMap<&'static str, String>,
    /// Empty if the host has no [`RECORD`].
    pub(super) record: History,
    /// The lines that [`Installed::remove_invalid_lines`] has taken out of `config`, by number.
    pub(super) invalid_lines: BTreeMap<usize, String>,
}

impl Installed {
    pub(super) fn read(dir: &Path) -> Result<Installed, Failure> {
        let is_configured = |text: &String| parse_file(CONFIG, text).ok() != Some(ServeOptions::default());
        let mut files = BTreeMap::new();
        for (_, name) in FILE_SETTINGS {
            files.extend(read_optional(&dir.join(name))?.map(|text| (name, text)));
        }
        let path = dir.join(RECORD);
        let record = read_optional(&path)?.map(|text| serde_json::from_str::<Record>(&text)).transpose();
        let record = record.with_context(|| format!("{} is corrupt; delete it", path.display()))?;
        let config = read_optional(&dir.join(CONFIG))?.filter(is_configured);
        let record = record.unwrap_or_default().history;
        Ok(Installed { dir: dir.to_owned(), config, files, record, invalid_lines: BTreeMap::new() })
    }

    /// Reduces a configuration that no node can read to its valid lines, if the operator has named all others in
    /// `overwrite`. The file does not change.
    pub(super) fn remove_invalid_lines(&mut self, overwrite: &[String]) -> Result<(), Failure> {
        let Some(config) = &self.config else { return Ok(()) };
        let path = self.dir.join(CONFIG).display().to_string();
        let Err(error) = parse_file(&path, config) else { return Ok(()) };
        let valid;
        (valid, self.invalid_lines) = split_invalid_lines(config);
        self.config = Some(valid);
        let is_named = |name: &str| overwrite.iter().any(|named| named == name || named == CONFIG);
        if self.invalid_settings().all(is_named) {
            return Ok(());
        }
        let numbers = Vec::from_iter(self.invalid_lines.keys().map(usize::to_string)).join(", ");
        let (lines, them) = if self.invalid_lines.len() == 1 { ("line", "it") } else { ("lines", "them") };
        let stop = if error.to_string().ends_with('?') { "" } else { "." };
        // A setting's name would overwrite more: a valid duplicate, or the check of data-dir.
        Err(usage(format!(
            "{error}{stop} Nothing was changed. Correct {lines} {numbers}. To delete {them} and use the bundle's \
             settings instead, install with --replace --overwrite {CONFIG}"
        )))
    }

    /// Returns the name by which `--overwrite` selects each invalid line: the word that it starts with, or else the file's.
    /// An indented line or a closing bracket continues an invalid line directly before it.
    pub(super) fn invalid_settings(&self) -> impl Iterator<Item = &str> {
        let is_name = |word: &&str| word.starts_with(|first: char| first.is_ascii_alphabetic());
        let continues = |number: usize, line: &str| {
            self.invalid_lines.contains_key(&(number - 1))
                && line.starts_with([' ', '\t', ']'])
                && !line.contains('=')
        };
        let starts = self.invalid_lines.iter().filter(move |(number, line)| !continues(**number, line));
        starts.map(move |(_, line)| {
            let mut words =
                line.trim_start().split(|next: char| !next.is_ascii_alphanumeric() && !"-_".contains(next));
            words.next().filter(is_name).unwrap_or(CONFIG)
        })
    }

    pub(super) fn options(&self) -> Option<ServeOptions> {
        parse_file(CONFIG, self.config.as_deref()?).ok()
    }

    /// Returns the settings in the configuration file.
    pub(super) fn settings(&self) -> Result<Items, Failure> {
        let table = self.config.as_deref().unwrap_or_default().parse::<toml::Table>().ok();
        let table =
            table.with_context(|| format!("{} is not valid TOML", self.dir.join(CONFIG).display()))?;
        Ok(table.iter().filter_map(|(name, value)| Some((name.clone(), toml_text(value)?))).collect())
    }

    /// `--certificates` records no settings.
    pub(super) fn has_recorded_settings(&self) -> bool {
        self.record.latest("node").is_some()
    }

    /// Returns whether `quorate install` has written these files, rather than an operator.
    pub(super) fn is_from_a_bundle(&self) -> bool {
        !self.record.is_empty()
            || self.config.as_ref().is_some_and(|text| text.contains(", from `quorate init`."))
            || self.options().and_then(|options| options.tls_cert_file) == Some(self.dir.join(CERTIFICATE))
    }

    /// Returns whether the bundle is one of this host's cluster: whether the two have ever shared a secret. `staged` is
    /// a directory with the bundle's files.
    pub(super) fn is_of_cluster(&self, bundle: &Bundle, staged: &Path) -> bool {
        let items = bundle.items();
        let is_shared = |name: &str| {
            let own = self.files.get(name).map(|text| digest(text));
            let mut known = self.record.values(name).flatten().chain(own.as_deref());
            known.any(|value| {
                bundle.history.has(name, Some(value)) || items.get(name).is_some_and(|new| new == value)
            })
        };
        // Without a record, a secret that was rotated on the host has left no trace, but the other files have.
        let is_unrecorded = self.record.latest(SECRET).is_none();
        let read = |path: &Path| Secret::read("secret-file", path).ok();
        let in_use = self.options().and_then(|options| read(&options.secret_file?));
        is_shared(SECRET)
            || is_unrecorded && (is_shared(ADMIN_TOKEN) || is_shared(CERTIFICATE))
            || in_use.zip(read(&staged.join(SECRET))).is_some_and(|(one, other)| one == other)
    }
}

/// Sets or removes a setting in a configuration file, and keeps all other text.
pub(super) fn with_setting(config: &str, name: &str, value: Option<&str>) -> String {
    let table = toml::de::DeTable::parse(config).ok();
    let found =
        table.as_ref().and_then(|table| table.get_ref().iter().find(|(key, _)| key.get_ref() == name));
    let (mut text, value) = (config.to_owned(), value.map(|value| toml::Value::String(value.to_owned())));
    match (found, value) {
        (Some((_, old)), Some(new)) => text.replace_range(old.span(), &new.to_string()),
        (Some((key, old)), None) => {
            let end = old.span().end + usize::from(config[old.span().end..].starts_with('\n'));
            text.replace_range(key.span().start..end, "");
        }
        (None, Some(new)) => {
            let separator = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
            let _ = writeln!(text, "{separator}{name} = {new}");
        }
        (None, None) => {}
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_keeps_comments_and_other_settings() {
        let config = "# a = 0\na = 1  # one\n\"b\" = [\n  \"x\",\n]\nc = true";
        for (name, value, expected) in [
            ("a", Some("2"), config.replace("= 1", "= \"2\"")),
            ("b", None, "# a = 0\na = 1  # one\nc = true".to_owned()),
            ("d", Some("x"), format!("{config}\nd = \"x\"\n")),
            ("d", None, config.to_owned()),
        ] {
            assert_eq!(with_setting(config, name, value), expected);
        }
    }
}
