//! The settings of `quorate serve`: flags, environment, file, help and docs, all made from the rows of `quorate_settings`.
//!
//! A setting is given by file, environment or flag; a flag beats the environment, which beats the file,
//! which beats the default. Its name is the same everywhere: `data-dir` in the file, `QUORATE_DATA_DIR`
//! in the environment, `--data-dir` as a flag. What is contradictory is the server's to say
//! ([`quorate_server::ServeOptions::check`]); here values are only read.
//!
//! Invariant: a setting's name, default and bounds are written nowhere here.

#[cfg(test)]
mod document;
mod flags;
mod kind;
mod load;
mod log_filter;
mod redis;
mod table;

use quorate_server::ServeOptions;
use quorate_settings::{Bounds, LogFormat, Unit};

pub(crate) use self::flags::ServeArgs;
pub(crate) use self::load::{Loaded, load};
pub(crate) use self::log_filter::effective as effective_log_filter;
pub(crate) use self::table::SETTINGS;

/// What `quorate serve` is told: the server's options, and what the program itself needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServeSettings {
    pub(crate) options: ServeOptions,
    /// A level, or directives as of `tracing`.
    pub(crate) log_level: String,
    pub(crate) log_format: LogFormat,
}

impl Default for ServeSettings {
    fn default() -> Self {
        Self {
            options: ServeOptions::default(),
            log_level: quorate_settings::LOG_LEVEL.default.into(),
            log_format: quorate_settings::LOG_FORMAT.default,
        }
    }
}

/// A setting, and the field that holds its value.
pub(crate) struct Field {
    /// The name in the file; environment name and flag follow from it.
    pub(crate) name: &'static str,
    /// The heading in help and docs.
    pub(crate) group: &'static str,
    /// What stands for the value in help.
    pub(crate) placeholder: fn() -> &'static str,
    /// Which numbers it may be, if it is one.
    pub(crate) allowed: fn() -> Option<Bounds>,
    /// One or two sentences.
    pub(crate) doc: &'static str,
    /// Reads the value from text.
    pub(crate) set: fn(&mut ServeSettings, &str) -> Result<(), String>,
    /// The value as text; `None` if it is not set.
    pub(crate) show: fn(&ServeSettings) -> Option<String>,
}

impl Field {
    /// `QUORATE_` and the name in capitals.
    pub(crate) fn env(&self) -> String {
        format!("QUORATE_{}", self.name.to_uppercase().replace('-', "_"))
    }

    /// Its bounds in words; empty if it has none.
    pub(crate) fn bounds(&self) -> String {
        (self.allowed)().map_or_else(String::new, |allowed| allowed.to_string())
    }

    /// The default as text.
    pub(crate) fn default(&self) -> Option<String> {
        (self.show)(&ServeSettings::default())
    }
}

/// The variables of the environment. One that is not Unicode can be none of ours; it is left out rather than fatal.
pub(crate) fn environment() -> std::collections::BTreeMap<String, String> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

/// A time above zero, for flags of other commands.
pub(crate) fn duration(text: &str) -> Result<std::time::Duration, String> {
    match Unit::Millis.parse(text)? {
        0 => Err("expected a duration greater than zero".into()),
        millis => Ok(std::time::Duration::from_millis(millis)),
    }
}
