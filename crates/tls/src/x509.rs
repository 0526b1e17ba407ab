//! The fields of an X.509 certificate (RFC 5280, section 4.1) that rustls does not expose, also for version 1.
//!
//! They serve to match a key, pin a certificate, report its expiry and explain errors. Only rustls validates chains.
//!
//! `x509-parser` decodes each field on demand. Its parser for whole certificates fails on one malformed date, which
//! must reject neither a CA bundle nor a pinned certificate.

use std::net::IpAddr;

use x509_parser::asn1_rs::{Any, FromBer, FromDer};
use x509_parser::certificate::{Validity, X509Certificate};
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::oid_registry::OID_X509_EXT_SUBJECT_ALT_NAME;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

pub(crate) const SEQUENCE: u8 = 0x30;
const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
const VERSION: u8 = 0xa0;

/// A certificate whose fields have been located.
pub(crate) struct Certificate<'a> {
    pub(crate) der: &'a [u8],
    pub(crate) is_version_1: bool,
    /// The signed fields before `issuer`.
    head: &'a [u8],
    /// The contents of `issuer` and `subject`.
    pub(crate) issuer: &'a [u8],
    pub(crate) subject: &'a [u8],
    /// The fields from `validity` on.
    validity: &'a [u8],
    /// All of `subjectPublicKeyInfo`.
    pub(crate) public_key_info: &'a [u8],
}

impl<'a> Certificate<'a> {
    pub(crate) fn parse(der: &'a [u8]) -> Option<Self> {
        let (fields, _) = element(element(der, SEQUENCE)?.0, SEQUENCE)?;
        let version = element(fields, VERSION);
        let (_serial, rest) = element(version.map_or(fields, |(_, rest)| rest), INTEGER)?;
        let (_signature, rest) = element(rest, SEQUENCE)?;
        let head = fields.strip_suffix(rest)?;
        let (issuer, validity) = element(rest, SEQUENCE)?;
        let (subject, rest) = element(element(validity, SEQUENCE)?.1, SEQUENCE)?;
        let public_key_info = rest.strip_suffix(element(rest, SEQUENCE)?.1)?;
        Some(Self { der, is_version_1: version.is_none(), head, issuer, subject, validity, public_key_info })
    }

    /// Returns the signed part with the contents of another `issuer`, and the signature's algorithm identifier.
    pub(crate) fn with_issuer(&self, issuer: &[u8]) -> Option<(Vec<u8>, &'a [u8])> {
        let (_signed, rest) = element(element(self.der, SEQUENCE)?.0, SEQUENCE)?;
        let algorithm = rest.strip_suffix(element(rest, SEQUENCE)?.1)?;
        Some((encode(SEQUENCE, &[self.head, &encode(SEQUENCE, &[issuer]), self.validity]), algorithm))
    }

    /// Returns `subjectKeyIdentifier`.
    pub(crate) fn key_identifier(&self) -> Option<Vec<u8>> {
        let (_, certificate) = X509Certificate::from_der(self.der).ok()?;
        certificate.iter_extensions().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(identifier) => Some(identifier.0.to_vec()),
            _ => None,
        })
    }

    /// Returns `notAfter` in seconds since the Unix epoch.
    pub(crate) fn expiry(&self) -> Option<i64> {
        Some(Validity::from_der(self.validity).ok()?.1.not_after.timestamp())
    }

    /// Returns the raw contents of the key's algorithm identifier, which rustls compares bytewise, and the key.
    pub(crate) fn public_key(&self) -> Option<(&'a [u8], &'a [u8])> {
        let (algorithm, rest) = element(element(self.public_key_info, SEQUENCE)?.0, SEQUENCE)?;
        Some((algorithm, element(rest, BIT_STRING)?.0.strip_prefix(&[0])?))
    }

    /// Returns the size of the modulus, if the key is an RSA key.
    pub(crate) fn rsa_bits(&self) -> Option<usize> {
        let (_, info) = SubjectPublicKeyInfo::from_der(self.public_key_info).ok()?;
        let PublicKey::RSA(key) = info.parsed().ok()? else { return None };
        Some(key.modulus.strip_prefix(&[0]).unwrap_or(key.modulus).len() * 8)
    }

    /// Returns whether it has `basicConstraints` with `CA:TRUE`.
    pub(crate) fn is_ca(&self) -> bool {
        X509Certificate::from_der(self.der).is_ok_and(|(_, certificate)| certificate.is_ca())
    }

    /// Returns the DNS names and IP addresses in `subjectAltName`.
    pub(crate) fn alternative_names(&self) -> Vec<String> {
        let Ok((_, certificate)) = X509Certificate::from_der(self.der) else { return Vec::new() };
        let Ok(Some(names)) = certificate.subject_alternative_name() else { return Vec::new() };
        let text = |name: &GeneralName<'_>| match name {
            GeneralName::DNSName(name) => Some((*name).to_owned()),
            GeneralName::IPAddress(bytes) => {
                let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                Some(v4.or(<[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok()?.to_string())
            }
            _ => None,
        };
        names.value.general_names.iter().filter_map(text).collect()
    }

    pub(crate) fn lacks_alternative_names(&self) -> bool {
        X509Certificate::from_der(self.der).is_ok_and(|(_, certificate)| {
            certificate.iter_extensions().all(|extension| extension.oid != OID_X509_EXT_SUBJECT_ALT_NAME)
        })
    }
}

/// Returns the contents of the first element and the bytes after it, if it has this tag.
pub(crate) fn element(bytes: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (rest, element) = bytes.starts_with(&[tag]).then(|| Any::from_ber(bytes))?.ok()?;
    Some((element.data, rest))
}

/// Encodes an element in DER, from the parts of its contents.
pub(crate) fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let contents = parts.concat();
    let length: Vec<u8> = contents.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    let head = match u8::try_from(contents.len()) {
        Ok(short) if short < 0x80 => vec![tag, short],
        _ => [&[tag, 0x80 | length.len().to_le_bytes()[0]][..], &length].concat(),
    };
    [head, contents].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    const UTC_TIME: u8 = 0x17;
    const GENERALIZED_TIME: u8 = 0x18;

    /// A skeleton of a version 1 certificate with this `notAfter`.
    fn certificate(tag: u8, not_after: &str) -> Vec<u8> {
        let wrap = |tag, inner: &[u8]| [&[tag, u8::try_from(inner.len()).expect("short")], inner].concat();
        let dates = [wrap(UTC_TIME, b"700101000000Z"), wrap(tag, not_after.as_bytes())].concat();
        let empty = [SEQUENCE, 0, SEQUENCE, 0];
        let fields = [&[INTEGER, 1, 7][..], &empty, &wrap(SEQUENCE, &dates), &empty].concat();
        wrap(SEQUENCE, &wrap(SEQUENCE, &fields))
    }

    #[test]
    fn a_certificate_with_a_malformed_date_is_usable_but_has_no_expiry() {
        for (tag, text, expected) in [
            (UTC_TIME, "700101000000Z", Some(0)),
            (UTC_TIME, "491231235959Z", Some(2_524_607_999)),
            (UTC_TIME, "500101000000Z", Some(-631_152_000)),
            (GENERALIZED_TIME, "20240229120000Z", Some(1_709_208_000)),
            (GENERALIZED_TIME, "99991231235959Z", Some(253_402_300_799)),
            (GENERALIZED_TIME, "20241301000000Z", None),
            (GENERALIZED_TIME, "2024030100000+Z", None),
            (GENERALIZED_TIME, "20240301000000", None),
            (UTC_TIME, "20240301000000Z", None),
            (0x04, "700101000000Z", None),
        ] {
            assert_eq!(Certificate::parse(&certificate(tag, text)).expect(text).expiry(), expected, "{text}");
        }
    }

    #[test]
    fn a_corrupt_certificate_causes_no_panic() {
        let whole = certificate(UTC_TIME, "700102000000Z");
        for at in 0..whole.len() {
            assert!(Certificate::parse(&whole[..at]).is_none(), "{at} bytes");
            let mut corrupt = whole.clone();
            corrupt[at] ^= 0xff;
            let _ = Certificate::parse(&corrupt).map(|certificate| certificate.expiry());
        }
    }
}
