//! Numeric settings: units, bounds, parsing and formatting.
//!
//! Invariant: [`Unit::parse`] is the inverse of [`Unit::format`].

use std::fmt;
use std::time::Duration;

use crate::Setting;

/// A numeric setting.
pub type Number = Setting<u64, Bounds>;

/// The unit of a numeric setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// A plain count: `4096`.
    Count,
    /// Milliseconds: `250ms`, `10s`, `5m`, `1h`.
    Millis,
    /// Bytes: `65536`, `64kb`, `1gb`, in powers of 1024 as in Redis' configuration.
    Bytes,
}

const TIMES: [(&str, u64); 4] = [("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];
const SIZES: [(&str, u64); 3] = [("gb", 1 << 30), ("mb", 1 << 20), ("kb", 1 << 10)];

impl Unit {
    /// Returns the value's placeholder in help.
    #[must_use]
    pub const fn placeholder(self) -> &'static str {
        match self {
            Self::Count => "N",
            Self::Millis => "TIME",
            Self::Bytes => "SIZE",
        }
    }

    /// Parses a number with its unit suffix.
    ///
    /// # Errors
    /// The text is malformed, or the number overflows.
    pub fn parse(self, text: &str) -> Result<u64, InvalidNumber> {
        let number = match self {
            Self::Count => text.trim().parse().ok(),
            Self::Millis => scaled(text, |unit| scale(&TIMES, unit)),
            Self::Bytes => scaled(text, |unit| match unit.to_ascii_lowercase().as_str() {
                "" | "b" => Some(1),
                unit => scale(&SIZES, unit),
            }),
        };
        number.ok_or_else(|| InvalidNumber { unit: self, text: text.to_owned() })
    }

    /// Formats a number with the largest suffix that divides it.
    #[must_use]
    pub fn format(self, number: u64) -> String {
        let (units, smallest) = match self {
            Self::Count => (&[][..], ""),
            Self::Millis => (&TIMES[..], "ms"),
            Self::Bytes => (&SIZES[..], ""),
        };
        let whole = units.iter().find(|(_, scale)| number > 0 && number.is_multiple_of(*scale));
        whole.map_or_else(
            || format!("{number}{smallest}"),
            |(unit, scale)| format!("{}{unit}", number / scale),
        )
    }

    /// Returns bounds with this unit and minimum.
    #[must_use]
    pub const fn from(self, min: u64) -> Bounds {
        Bounds { unit: self, min, max: u64::MAX }
    }
}

/// Text that is not a number of the expected unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidNumber {
    unit: Unit,
    text: String,
}

impl fmt::Display for InvalidNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = &self.text;
        match self.unit {
            Unit::Count => write!(f, "invalid number {text:?}: expected a non-negative integer"),
            Unit::Millis => {
                write!(f, "invalid duration {text:?}: expected a value such as 250ms, 10s, 5m or 1h")
            }
            Unit::Bytes => {
                write!(f, "invalid size {text:?}: expected a value such as 65536, 64kb, 64mb or 1gb")
            }
        }
    }
}

impl std::error::Error for InvalidNumber {}

fn scale(units: &[(&str, u64)], unit: &str) -> Option<u64> {
    units.iter().find(|(name, _)| *name == unit).map(|(_, scale)| *scale)
}

fn scaled(text: &str, scale: impl Fn(&str) -> Option<u64>) -> Option<u64> {
    let text = text.trim();
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    number.parse::<u64>().ok()?.checked_mul(scale(unit.trim_start())?)
}

/// The unit and bounds of a numeric setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// The unit.
    pub unit: Unit,
    /// The minimum.
    pub min: u64,
    /// The maximum; `u64::MAX` if there is none.
    pub max: u64,
}

impl Bounds {
    /// Sets the maximum.
    #[must_use]
    pub const fn to(self, max: u64) -> Bounds {
        Bounds { max, ..self }
    }
}

/// The bounds as words: `at least 5ms`, `from 1kb to 1gb`; empty where there are none.
impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.min, self.max) {
            (0, u64::MAX) => Ok(()),
            (least, u64::MAX) => write!(f, "at least {}", self.unit.format(least)),
            (least, most) => write!(f, "from {} to {}", self.unit.format(least), self.unit.format(most)),
        }
    }
}

/// A value outside a setting's bounds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutOfBounds {
    name: &'static str,
    number: u64,
    allowed: Bounds,
}

impl fmt::Display for OutOfBounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, number, allowed } = self;
        write!(f, "{name}: {} is out of range: must be {allowed}", allowed.unit.format(*number))
    }
}

impl std::error::Error for OutOfBounds {}

impl Number {
    /// Checks a value against the bounds.
    ///
    /// # Errors
    /// The value is out of range.
    pub fn check(&self, number: u64) -> Result<(), OutOfBounds> {
        if (self.allowed.min..=self.allowed.max).contains(&number) {
            return Ok(());
        }
        Err(OutOfBounds { name: self.name, number, allowed: self.allowed })
    }

    /// Returns the default of a duration setting.
    #[must_use]
    pub const fn default_duration(&self) -> Duration {
        assert!(matches!(self.allowed.unit, Unit::Millis), "the setting is a time");
        Duration::from_millis(self.default)
    }

    /// Returns the default of a size or count setting as `usize`.
    #[must_use]
    pub const fn default_len(&self) -> usize {
        assert!(!matches!(self.allowed.unit, Unit::Millis), "the setting is not a duration");
        let len = self.default as usize;
        assert!(len as u64 == self.default, "the default fits into memory");
        len
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_sizes_have_units() {
        for (unit, text, number) in [
            (Unit::Count, "4096", 4096),
            (Unit::Millis, "250ms", 250),
            (Unit::Millis, "10s", 10_000),
            (Unit::Millis, "5m", 300_000),
            (Unit::Millis, "1h", 3_600_000),
            (Unit::Millis, "90s", 90_000),
            (Unit::Millis, "0ms", 0),
            (Unit::Bytes, "65536", 65536),
            (Unit::Bytes, "64kb", 65536),
            (Unit::Bytes, "1MB", 1 << 20),
            (Unit::Bytes, "2gb", 2 << 30),
            (Unit::Bytes, "1b", 1),
            (Unit::Bytes, "3 mb", 3 << 20),
        ] {
            assert_eq!(unit.parse(text), Ok(number), "{text}");
            let shown = unit.format(number);
            assert_eq!(unit.parse(&shown), Ok(number), "{shown}");
        }
        for (unit, wrong) in [
            (Unit::Count, &["", "1.5", "-1", "64kb"][..]),
            (Unit::Millis, &["", "10", "s", "-1s", "1.5s", "1d", "99999999999999999h"]),
            (Unit::Bytes, &["", "mb", "-1", "1.5mb", "1tb", "99999999999gb"]),
        ] {
            for wrong in wrong {
                assert!(unit.parse(wrong).is_err(), "{wrong}");
            }
        }
    }

    #[test]
    fn a_number_out_of_bounds_is_named_with_what_is_allowed() {
        let setting = |allowed| Number { name: "size", group: "", doc: "", default: 4096, allowed };
        let bounded = setting(Unit::Bytes.from(1024).to(1 << 30));
        assert_eq!((bounded.check(1024), bounded.check(1 << 30)), (Ok(()), Ok(())));
        let error = |number| bounded.check(number).expect_err("out of bounds").to_string();
        assert_eq!(error(1023), "size: 1023 is out of range: must be from 1kb to 1gb");
        assert_eq!(error(2 << 30), "size: 2gb is out of range: must be from 1kb to 1gb");
        let open = setting(Unit::Count.from(1));
        assert_eq!(open.check(u64::MAX), Ok(()));
        let error = open.check(0).expect_err("out of bounds").to_string();
        assert_eq!(error, "size: 0 is out of range: must be at least 1");
    }
}
