//! Password hashes (SHA-256). Comparison takes constant time, and `Debug` hides the value.

use std::fmt;

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

/// The SHA-256 of a password.
#[derive(Clone, Copy)]
pub struct PasswordHash(pub [u8; 32]);

impl PasswordHash {
    /// Hashes a password.
    pub fn of(password: &[u8]) -> PasswordHash {
        PasswordHash(Sha256::digest(password).into())
    }

    /// Parses 64 lower-case hexadecimal digits.
    pub fn from_hex(digits: &[u8]) -> Option<PasswordHash> {
        let mut hash = [0; 32];
        (digits.len() == 64 && HEXLOWER.decode_mut(digits, &mut hash).is_ok()).then_some(PasswordHash(hash))
    }

    /// Formats the hash as 64 hexadecimal digits.
    pub fn to_hex(self) -> String {
        HEXLOWER.encode(&self.0)
    }
}

impl PartialEq for PasswordHash {
    fn eq(&self, other: &PasswordHash) -> bool {
        self.0.iter().zip(other.0).fold(0, |difference, (a, b)| difference | (a ^ b)) == 0
    }
}

impl Eq for PasswordHash {}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hex_round_trip() {
        let hash = PasswordHash::of(b"passwd4");
        let digits = "34344e4d60c2b6d639b7bd22e18f2b0b91bc34bf0ac5f9952744435093cfb4e6";
        assert_eq!(hash.to_hex(), digits);
        assert_eq!(PasswordHash::from_hex(digits.as_bytes()), Some(hash));
        assert_ne!(PasswordHash::of(b"passwd5"), hash);
        for wrong in
            ["", &digits[1..], &digits.to_uppercase(), &digits.replace('6', "g"), &format!("{digits}0")]
        {
            assert_eq!(PasswordHash::from_hex(wrong.as_bytes()), None, "{wrong}");
        }
        assert!(!format!("{hash:?}").contains("34344e"));
    }
}
