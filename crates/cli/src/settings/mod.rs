//! Settings of `quorate serve`. Flags, environment variables, file keys, help and docs are all generated from the table
//! in `quorate_settings`.
//!
//! A flag overrides the environment, which overrides the file, which overrides the default. A setting has the same name
//! everywhere: `data-dir` in the file, `QUORATE_DATA_DIR` in the environment, `--data-dir` as a flag. This module only
//! parses values; [`quorate_server::ServeOptions::check`] validates their combination.
//!
//! Invariant: no setting's name, default or bounds are repeated here.

#[cfg(test)]
mod document;
mod error;
mod flags;
mod kind;
mod load;
mod log_filter;
mod redis;
mod service_links;
mod table;

use quorate_server::ServeOptions;
use quorate_settings::{Bounds, Unit};

pub(crate) use self::flags::ServeArgs;
pub(crate) use self::load::{Loaded, load, parse_file, toml_text};
pub(crate) use self::log_filter::effective as effective_log_filter;
pub(crate) use self::table::SETTINGS;

/// A setting, and the field that holds its value.
pub(crate) struct Field {
    /// The name in the file; environment name and flag follow from it.
    pub(crate) name: &'static str,
    /// The heading in help and docs.
    pub(crate) group: &'static str,
    /// The value's placeholder in help.
    pub(crate) placeholder: fn() -> &'static str,
    /// The allowed range, for a number.
    pub(crate) allowed: fn() -> Option<Bounds>,
    /// One or two sentences.
    pub(crate) doc: &'static str,
    /// Reads the value from text.
    pub(crate) set: fn(&mut ServeOptions, &str) -> Result<(), error::ValueError>,
    /// The value as text; `None` if it is not set.
    pub(crate) show: fn(&ServeOptions) -> Option<String>,
}

impl Field {
    /// `QUORATE_` and the name in capitals.
    pub(crate) fn env(&self) -> String {
        format!("QUORATE_{}", self.name.to_uppercase().replace('-', "_"))
    }

    /// Returns the allowed range as text, or an empty string.
    pub(crate) fn bounds(&self) -> String {
        (self.allowed)().map_or_else(String::new, |allowed| allowed.to_string())
    }

    /// The default as text.
    pub(crate) fn default(&self) -> Option<String> {
        (self.show)(&ServeOptions::default())
    }
}

/// Returns the environment variables. Those that are not Unicode cannot be ours and are skipped.
pub(crate) fn environment() -> std::collections::BTreeMap<String, String> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

/// Parses a positive duration, for the flags of other commands.
pub(crate) fn duration(text: &str) -> anyhow::Result<std::time::Duration> {
    let millis = Unit::Millis.parse(text)?;
    anyhow::ensure!(millis > 0, "expected a duration greater than zero");
    Ok(std::time::Duration::from_millis(millis))
}
