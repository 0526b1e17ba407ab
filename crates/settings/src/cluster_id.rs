//! The id of a cluster, with its text and its two forms in JSON.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// The id of a cluster. Its text, also in JSON, is 32 hexadecimal digits.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u128);

/// A text that is not a [`ClusterId`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InvalidClusterId;

impl ClusterId {
    /// Stands for no cluster, as in the handshake of a blank node. No cluster has this id.
    pub const NONE: ClusterId = ClusterId(0);

    /// Returns a new id, made of two random numbers.
    pub fn random(mut draw: impl FnMut() -> u64) -> ClusterId {
        ClusterId((u128::from(draw()) << 64 | u128::from(draw())).max(1))
    }

    /// Returns the id, unless it is [`ClusterId::NONE`].
    #[must_use]
    pub fn known(self) -> Option<ClusterId> {
        (self != ClusterId::NONE).then_some(self)
    }

    /// Returns its bytes in data directories and in the handshake.
    #[must_use]
    pub fn to_le_bytes(self) -> [u8; 16] {
        self.0.to_le_bytes()
    }

    /// The inverse of [`ClusterId::to_le_bytes`].
    #[must_use]
    pub fn from_le_bytes(bytes: [u8; 16]) -> ClusterId {
        ClusterId(u128::from_le_bytes(bytes))
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for ClusterId {
    type Err = InvalidClusterId;

    fn from_str(text: &str) -> Result<ClusterId, InvalidClusterId> {
        let is_hex = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        u128::from_str_radix(text, 16).ok().filter(|_| is_hex).map(ClusterId).ok_or(InvalidClusterId)
    }
}

impl fmt::Display for InvalidClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("expected a cluster id of 32 hexadecimal digits")
    }
}

impl std::error::Error for InvalidClusterId {}

impl Serialize for ClusterId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ClusterId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ClusterId, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

/// For `#[serde(with = "id_as_number")]`: lineages and the state of take-overs hold each [`ClusterId`] as a number.
pub mod id_as_number {
    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::ClusterId;

    /// A field that holds an id.
    pub trait Field {
        /// The field with a number in place of the id.
        type Numeric: Serialize + DeserializeOwned;

        /// Replaces the id with its number.
        fn to_numeric(&self) -> Self::Numeric;

        /// The inverse of [`Field::to_numeric`].
        fn from_numeric(numeric: Self::Numeric) -> Self;
    }

    impl Field for ClusterId {
        type Numeric = u128;

        fn to_numeric(&self) -> u128 {
            self.0
        }

        fn from_numeric(id: u128) -> Self {
            ClusterId(id)
        }
    }

    impl Field for Option<ClusterId> {
        type Numeric = Option<u128>;

        fn to_numeric(&self) -> Option<u128> {
            self.map(|id| id.0)
        }

        fn from_numeric(id: Option<u128>) -> Self {
            id.map(ClusterId)
        }
    }

    impl<T: Clone + Serialize + DeserializeOwned> Field for (ClusterId, T) {
        type Numeric = (u128, T);

        fn to_numeric(&self) -> (u128, T) {
            (self.0.0, self.1.clone())
        }

        fn from_numeric((id, rest): (u128, T)) -> Self {
            (ClusterId(id), rest)
        }
    }

    /// Writes a field.
    pub fn serialize<S: Serializer>(field: &impl Field, serializer: S) -> Result<S::Ok, S::Error> {
        field.to_numeric().serialize(serializer)
    }

    /// Reads a field.
    pub fn deserialize<'de, F: Field, D: Deserializer<'de>>(deserializer: D) -> Result<F, D::Error> {
        F::Numeric::deserialize(deserializer).map(F::from_numeric)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_has_exactly_32_hexadecimal_digits() {
        let text = format!("{}ab", "0".repeat(30));
        assert_eq!(ClusterId(0xab).to_string(), text);
        assert_eq!([text.parse(), text.to_uppercase().parse()], [Ok(ClusterId(0xab)); 2]);
        for invalid in ["", "ab", &format!("0{text}"), &text.replacen('0', "+", 1), &text.replace('b', "g")] {
            assert_eq!(invalid.parse::<ClusterId>(), Err(InvalidClusterId), "{invalid}");
        }
    }

    #[test]
    fn a_new_id_is_never_none() {
        assert!(ClusterId::random(|| 0).known().is_some());
    }
}
