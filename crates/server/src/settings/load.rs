//! Loads settings from TOML and from single values, and records where each comes from.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use super::error::{Cause, LoadError};
use super::{Field, SETTINGS, ValueError, redis};
use crate::ServeOptions;

/// Bounds the memory that a wrong path, such as a device, can consume.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Wraps [`Field::set`], for the settings that belong to the surrounding process.
pub type Setter = fn(&Field, &mut ServeOptions, &str) -> Result<(), ValueError>;

/// The settings and where each comes from. A later value overrides an earlier one.
#[derive(Debug)]
pub struct Loaded {
    /// The values.
    pub options: ServeOptions,
    /// The absolute path of the configuration file, if there is one.
    pub file: Option<PathBuf>,
    origins: BTreeMap<&'static str, String>,
    set: Setter,
}

impl Loaded {
    /// Returns the defaults.
    pub fn new(set: Setter) -> Loaded {
        Loaded { options: ServeOptions::default(), file: None, origins: BTreeMap::new(), set }
    }

    /// Applies one value.
    pub fn apply(&mut self, setting: &'static Field, text: &str, origin: &str) -> Result<(), LoadError> {
        (self.set)(setting, &mut self.options, text).map_err(|error| Cause::Value(error).at(origin))?;
        self.origins.insert(setting.name, origin.to_owned());
        Ok(())
    }

    /// Applies a TOML file.
    pub fn apply_file(&mut self, path: &Path) -> Result<(), LoadError> {
        let at = path.display().to_string();
        let bytes =
            quorate_tls::read_text(path, FILE_BYTES_MAX).map_err(|error| Cause::Read(error).at(&at))?;
        let file = String::from_utf8(bytes).map_err(|_| Cause::NotUtf8.at(&at))?;
        // As in Redis, symbolic links stay: the target of a mounted file changes with each update.
        self.file = Some(std::path::absolute(path).unwrap_or_else(|_| path.to_owned()));
        self.apply_text(&at, &file)
    }

    /// Applies the text of a TOML file. `at` stands for the file in errors.
    pub fn apply_text(&mut self, at: &str, file: &str) -> Result<(), LoadError> {
        let table: toml::Table = file.parse().map_err(|error| syntax_error(file, &error).at(at))?;
        for (name, value) in table {
            let origin = match line_of(file, &name) {
                Some(line) => format!("{at}, line {line}: {name}"),
                None => format!("{at}: {name}"),
            };
            let setting =
                SETTINGS.iter().find(|s| s.name == name).ok_or_else(|| unknown(&name).at(&origin))?;
            let text = octal_digits(file, &name).or_else(|| toml_text(&value));
            let text = text.ok_or_else(|| Cause::TomlType(value.type_str()).at(&origin))?;
            self.apply(setting, &text, &origin)?;
        }
        Ok(())
    }

    /// Sets the defaults that depend on other settings. Call it last. It may block on name lookups.
    pub fn derive_defaults(&mut self) {
        if !self.origins.contains_key("roles") {
            self.options.roles = self.options.default_roles();
        }
        if self.options.node.is_none() {
            self.options.derive_node();
            self.origins.insert("node", "this host's name or address".to_owned());
        }
    }

    /// Formats all settings as an equivalent TOML file, with their sources as comments.
    pub fn to_toml(&self) -> String {
        let mut text = String::new();
        for setting in SETTINGS {
            let origin = self.origins.get(setting.name).map_or("default", String::as_str);
            let _ = match (setting.show)(&self.options) {
                Some(value) => writeln!(text, "{} = {} # {origin}", setting.name, toml::Value::String(value)),
                None => writeln!(text, "# {} is not set", setting.name),
            };
        }
        text
    }
}

/// Describes a TOML syntax error, with its line number.
fn syntax_error(text: &str, error: &toml::de::Error) -> Cause {
    if redis::is_redis_conf(text) {
        return Cause::RedisConf;
    }
    let before = error.span().and_then(|span| text.get(..span.start));
    let line = before.map_or(1, |before| before.matches('\n').count() + 1);
    Cause::Syntax { line, message: error.message().replace('\n', ", ") }
}

/// Returns the digits of `unixsocketperm = 0o660`. Its decimal value, 432, would be read as other permissions.
fn octal_digits(file: &str, name: &str) -> Option<String> {
    let table =
        (name == quorate_settings::UNIXSOCKETPERM.name).then(|| toml::de::DeTable::parse(file))?.ok()?;
    let number = table.get_ref().get(name)?.get_ref().as_integer()?;
    (number.radix() == 8).then(|| number.as_str().to_owned())
}

/// Returns a TOML value as the text of a flag, unless no setting has its type.
pub fn toml_text(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Boolean(flag) => Some(if *flag { "yes" } else { "no" }.to_owned()),
        toml::Value::Array(items) => Some(items.iter().map(toml_text).collect::<Option<Vec<_>>>()?.join(",")),
        toml::Value::Table(table) => {
            let pair = |(key, value): (&String, &toml::Value)| Some(format!("{key}={}", value.as_str()?));
            Some(table.iter().map(pair).collect::<Option<Vec<_>>>()?.join(","))
        }
        toml::Value::Float(_) | toml::Value::Datetime(_) => None,
    }
}

/// Returns the 1-based number of the line that defines a setting.
fn line_of(file: &str, name: &str) -> Option<usize> {
    let is_key = |line: &str| {
        let key = line.trim_start().trim_start_matches('[').split(['=', ']', '.']).next().unwrap_or(line);
        key.trim().trim_matches(['"', '\'']) == name
    };
    file.lines().position(is_key).map(|index| index + 1)
}

fn unknown(name: &str) -> Cause {
    if let Some(advice) = redis::advice(name) {
        return Cause::RedisDirective(advice);
    }
    let spelled = name.to_lowercase().replace('_', "-");
    let nearest = SETTINGS.iter().map(|s| (strsim::levenshtein(s.name, &spelled), s.name)).min();
    match nearest {
        Some((distance, near)) if distance <= 3 => Cause::Misspelled(near),
        _ => Cause::Unknown,
    }
}
