//! The default and the bounds of each type of row, in terms of the field that holds its value.

use crate::{Choice, Number, OutOfBounds, Setting, Text, Unset};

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
}

impl Row<u64> for Number {
    fn default_value(&self) -> u64 {
        self.default
    }

    fn check_bounds(&self, value: &u64) -> Result<(), OutOfBounds> {
        self.check(*value)
    }
}

impl<T: Default> Row<T> for Unset {
    fn default_value(&self) -> T {
        T::default()
    }
}

impl<T: From<&'static str>> Row<T> for Text {
    fn default_value(&self) -> T {
        self.default.into()
    }
}

impl<C: Choice> Row<C> for Setting<C> {
    fn default_value(&self) -> C {
        self.default
    }
}

impl Row<u32> for Setting<u32> {
    fn default_value(&self) -> u32 {
        self.default
    }
}

impl Row<Vec<String>> for Setting<&'static [&'static str]> {
    fn default_value(&self) -> Vec<String> {
        self.default.iter().map(ToString::to_string).collect()
    }
}
