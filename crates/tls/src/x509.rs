//! The few fields of an X.509 certificate (RFC 5280, section 4.1) that rustls does not expose, also of version 1.
//!
//! They serve to match a key, to pin a certificate and to explain an error. Chain validation is rustls' alone.
//! Invariant: no input causes a panic.

pub(crate) const SEQUENCE: u8 = 0x30;
const BOOLEAN: u8 = 0x01;
const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;

/// Object identifiers, with their tag and length.
const BASIC_CONSTRAINTS: &[u8] = b"\x06\x03\x55\x1d\x13";
const SUBJECT_ALT_NAME: &[u8] = b"\x06\x03\x55\x1d\x11";
const RSA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01";

/// The fields of a certificate, as DER.
pub(crate) struct Certificate<'a> {
    pub(crate) is_version_1: bool,
    /// The contents of `validity`.
    pub(crate) validity: &'a [u8],
    /// All of `subjectPublicKeyInfo`.
    pub(crate) public_key_info: &'a [u8],
    /// The optional fields after it.
    optional: &'a [u8],
}

impl<'a> Certificate<'a> {
    pub(crate) fn parse(der: &'a [u8]) -> Option<Self> {
        let (certificate, _) = element(der, SEQUENCE)?;
        let (fields, _) = element(certificate, SEQUENCE)?;
        let version = element(fields, VERSION);
        let (_serial, rest) = element(version.map_or(fields, |(_, rest)| rest), INTEGER)?;
        let (_signature, rest) = element(rest, SEQUENCE)?;
        let (_issuer, rest) = element(rest, SEQUENCE)?;
        let (validity, rest) = element(rest, SEQUENCE)?;
        let (_subject, rest) = element(rest, SEQUENCE)?;
        let (public_key_info, optional) = split_first(rest)?;
        Some(Self { is_version_1: version.is_none(), validity, public_key_info, optional })
    }

    /// The contents of the key's algorithm identifier, and the key.
    pub(crate) fn public_key(&self) -> Option<(&'a [u8], &'a [u8])> {
        let (algorithm, rest) = element(element(self.public_key_info, SEQUENCE)?.0, SEQUENCE)?;
        Some((algorithm, element(rest, BIT_STRING)?.0.strip_prefix(&[0])?))
    }

    /// The size of the modulus, if the key is an RSA key.
    pub(crate) fn rsa_bits(&self) -> Option<usize> {
        let (_, key) = self.public_key().filter(|(algorithm, _)| algorithm.starts_with(RSA))?;
        let (modulus, _) = element(element(key, SEQUENCE)?.0, INTEGER)?;
        Some(modulus.strip_prefix(&[0]).unwrap_or(modulus).len() * 8)
    }

    /// Whether it has `basicConstraints` with `CA:TRUE`.
    pub(crate) fn is_ca(&self) -> bool {
        let flag = || element(element(self.extension(BASIC_CONSTRAINTS)?, SEQUENCE)?.0, BOOLEAN);
        matches!(flag(), Some(([0xff], _)))
    }

    pub(crate) fn has_alternative_names(&self) -> bool {
        self.extension(SUBJECT_ALT_NAME).is_some()
    }

    fn extension(&self, oid: &[u8]) -> Option<&'a [u8]> {
        let mut rest = self.optional;
        while *rest.first()? != EXTENSIONS {
            rest = any(rest)?.2;
        }
        let (mut list, _) = element(any(rest)?.1, SEQUENCE)?;
        loop {
            let (extension, rest) = element(list, SEQUENCE)?;
            if let Some(value) = extension.strip_prefix(oid) {
                let value = element(value, BOOLEAN).map_or(value, |(_critical, rest)| rest);
                return Some(element(value, OCTET_STRING)?.0);
            }
            list = rest;
        }
    }
}

/// The first element with its header, and what follows.
pub(crate) fn split_first(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    Some(bytes.split_at(bytes.len() - any(bytes)?.2.len()))
}

/// The first element's contents and what follows, if it has this tag.
pub(crate) fn element(bytes: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (found, contents, rest) = any(bytes)?;
    (found == tag).then_some((contents, rest))
}

/// The first element's tag and contents, and what follows.
pub(crate) fn any(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&[tag, first], rest) = bytes.split_first_chunk()?;
    let (length, rest) = if first < 0x80 {
        (usize::from(first), rest)
    } else {
        // Long form: the low bits count the bytes of the length.
        let (length, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
        if length.len() > 4 {
            return None;
        }
        (length.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)), rest)
    };
    let (contents, rest) = rest.split_at_checked(length)?;
    Some((tag, contents, rest))
}
