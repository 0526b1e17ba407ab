//! The default, the bounds and the text of each type of row, in terms of the field that holds its value.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use crate::{Choice, FileContents, FilePath, Number, OutOfBounds, Setting, Text, Unset};

/// A row of the table whose value is held in a `T`.
pub trait Row<T> {
    /// Returns the value that applies unless the setting is given.
    fn default_value(&self) -> T;

    /// Checks a value against the row's bounds, if it has any.
    ///
    /// # Errors
    /// The value is out of range.
    fn check_bounds(&self, _value: &T) -> Result<(), OutOfBounds> {
        Ok(())
    }

    /// Returns the value as `CONFIG GET` shows it, if Redis has settings of this type.
    fn redis_text(&self, _value: &T) -> Option<String> {
        None
    }

    /// Returns the file that the value names, if it holds a secret.
    fn secret_file<'a>(&self, _value: &'a T) -> Option<(FileContents, &'a Path)> {
        None
    }
}

impl Row<u64> for Number {
    fn default_value(&self) -> u64 {
        self.default
    }

    fn check_bounds(&self, value: &u64) -> Result<(), OutOfBounds> {
        self.check(*value)
    }

    fn redis_text(&self, value: &u64) -> Option<String> {
        Some(value.to_string())
    }
}

impl<T: Default> Row<T> for Unset {
    fn default_value(&self) -> T {
        T::default()
    }
}

impl Row<Option<PathBuf>> for FilePath {
    fn default_value(&self) -> Option<PathBuf> {
        None
    }

    fn redis_text(&self, value: &Option<PathBuf>) -> Option<String> {
        Some(value.as_ref().map_or_else(String::new, |path| path.display().to_string()))
    }

    fn secret_file<'a>(&self, value: &'a Option<PathBuf>) -> Option<(FileContents, &'a Path)> {
        value.as_deref().filter(|_| self.allowed != FileContents::NoSecret).map(|path| (self.allowed, path))
    }
}

impl<T: From<&'static str> + AsRef<OsStr>> Row<T> for Text {
    fn default_value(&self) -> T {
        self.default.into()
    }

    fn redis_text(&self, value: &T) -> Option<String> {
        Some(value.as_ref().display().to_string())
    }
}

impl<C: Choice> Row<C> for Setting<C> {
    fn default_value(&self) -> C {
        self.default
    }

    fn redis_text(&self, value: &C) -> Option<String> {
        Some(value.name().to_owned())
    }
}

/// A file mode.
impl Row<u32> for Setting<u32> {
    fn default_value(&self) -> u32 {
        self.default
    }

    fn redis_text(&self, value: &u32) -> Option<String> {
        Some(format!("{value:o}"))
    }
}

impl Row<Vec<String>> for Setting<&'static [&'static str]> {
    fn default_value(&self) -> Vec<String> {
        self.default.iter().map(ToString::to_string).collect()
    }
}
