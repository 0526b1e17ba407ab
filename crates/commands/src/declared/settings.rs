//! `cluster-settings-file`: one setting per line, as in `redis.conf`.
//!
//! The file manages only the settings that it lists. The cluster setting `declared-settings` records their names, so
//! that any node can reset a setting whose line was removed.

use std::collections::BTreeMap;

use super::{Configuration, InvalidFile, Words, invalid, parse_lines, words};
use crate::Settings;
use crate::settings::{Kind, Scope, SettingId, Value};

const DECLARED: SettingId = SettingId::of("declared-settings");
const FIRST_PASSWORD_SET: SettingId = SettingId::of("first-auth-placed");
const LOSS_AFTER: SettingId = SettingId::of("loss-after-ms");
const LOSS_REPORTED: SettingId = SettingId::of("loss-reported-ms");
const REQUIREPASS: SettingId = SettingId::of("requirepass");

/// The declared values, by the setting's name.
pub(super) struct DeclaredSettings(BTreeMap<&'static str, (SettingId, Value)>);

impl DeclaredSettings {
    pub(super) fn parse(text: &str) -> Result<DeclaredSettings, InvalidFile> {
        let mut declared = BTreeMap::<&str, (SettingId, Value)>::new();
        let defaults = Settings::default();
        parse_lines(text, |number, line| {
            let (name, value) = line
                .trim_ascii()
                .split_once([' ', '\t'])
                .ok_or_else(|| invalid(number, "expected a name and a value, such as: maxmemory 2gb"))?;
            let id = find(name, number)?;
            let (row, mut value) = (id.row(), unquote(value.trim_ascii()).to_owned());
            // redis.conf has one line per client class, and may have one per save point.
            let base = match (declared.get(row.name), row.kind) {
                (None, _) => defaults.value(id),
                (Some((_, earlier)), Kind::OutputLimits) => earlier,
                (Some((_, earlier)), Kind::SavePoints) => {
                    value = format!("{} {value}", row.kind.render(earlier)).trim_ascii().to_owned();
                    earlier
                }
                (Some(_), _) => return Err(invalid(number, format!("{} is listed twice", row.name))),
            };
            let value = row.kind.parse(value.as_bytes(), Some(base));
            let value = value.map_err(|error| invalid(number, format!("invalid {}: {error}", row.name)))?;
            declared.insert(row.name, (id, value));
            Ok(())
        })?;
        Ok(DeclaredSettings(declared))
    }

    /// The command that sets every declared value.
    pub(super) fn command(&self) -> Words {
        config_set(self.0.values().map(|(id, value)| (*id, value)))
    }

    pub(super) fn plan(&self, current: &Configuration) -> Option<Words> {
        let defaults = Settings::default();
        let mut wanted = BTreeMap::new();
        for id in current.settings.text(DECLARED).split(' ').filter_map(|name| find(name, 0).ok()) {
            wanted.insert(id.row().name, (id, defaults.value(id)));
        }
        wanted.extend(self.0.iter().map(|(name, (id, value))| (*name, (*id, value))));
        let names = Value::Text(self.0.keys().copied().collect::<Vec<_>>().join(" ").into());
        wanted.insert(DECLARED.row().name, (DECLARED, &names));
        wanted.retain(|_, (id, value)| !current.settings.has_value(*id, value));
        (!wanted.is_empty()).then(|| config_set(wanted.into_values()))
    }
}

/// Looks up a setting that a file may declare. `line` is for the error.
fn find(name: &str, line: usize) -> Result<SettingId, InvalidFile> {
    let reason = match SettingId::find(name.as_bytes()) {
        None => format!("unknown cluster setting {name:?}: expected a name that CONFIG SET accepts"),
        Some(REQUIREPASS) => "requirepass cannot be declared here; use default-password-file".into(),
        Some(DECLARED | FIRST_PASSWORD_SET | LOSS_AFTER | LOSS_REPORTED) => {
            format!("{name} is maintained by Quorate; remove the line")
        }
        Some(id) if id.row().scope == Scope::Node => {
            format!("{name} is a node setting; set it in the node's configuration")
        }
        Some(id) => return Ok(id),
    };
    Err(invalid(line, reason))
}

fn unquote(value: &str) -> &str {
    let inside = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or_else(|| inside('\'')).unwrap_or(value)
}

fn config_set<'a>(values: impl Iterator<Item = (SettingId, &'a Value)>) -> Words {
    let mut command = words(["CONFIG", "SET"]);
    for (id, value) in values {
        command.extend(words([id.row().name, &id.row().kind.render(value)]));
    }
    command
}
