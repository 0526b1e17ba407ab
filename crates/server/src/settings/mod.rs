//! Parses node settings into [`ServeOptions`], for the binary and the library. [`ServeOptions::check`] validates their
//! combination.
//!
//! Invariant: no setting's name, default or bounds are repeated here. They come from the table in `quorate_settings`.

mod error;
mod kind;
mod load;
mod redis;
mod table;

use quorate_settings::Bounds;

pub use self::error::{LoadError, ValueError, invalid};
pub use self::load::{Loaded, Setter, toml_text};
pub use self::table::SETTINGS;
use crate::ServeOptions;

/// A setting, and the field that holds its value.
pub struct Field {
    /// The name in the file; environment name and flag follow from it.
    pub name: &'static str,
    /// The heading in help and docs.
    pub group: &'static str,
    /// The value's placeholder in help.
    pub placeholder: fn() -> &'static str,
    /// The allowed range, for a number.
    pub allowed: fn() -> Option<Bounds>,
    /// One or two sentences.
    pub doc: &'static str,
    /// Reads the value from text.
    pub set: fn(&mut ServeOptions, &str) -> Result<(), ValueError>,
    /// The value as text; `None` if it is not set.
    pub show: fn(&ServeOptions) -> Option<String>,
}

impl Field {
    /// `QUORATE_` and the name in capitals.
    pub fn env(&self) -> String {
        format!("QUORATE_{}", self.name.to_uppercase().replace('-', "_"))
    }

    /// Returns the allowed range as text, or an empty string.
    pub fn bounds(&self) -> String {
        (self.allowed)().map_or_else(String::new, |allowed| allowed.to_string())
    }

    /// The default as text.
    pub fn default(&self) -> Option<String> {
        (self.show)(&ServeOptions::default())
    }
}
