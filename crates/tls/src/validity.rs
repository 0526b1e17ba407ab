//! Certificate expiry: `notAfter` (RFC 5280, section 4.1.2.5).

use rustls::pki_types::CertificateDer;

use crate::x509::{Certificate, any};

const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

/// The earliest expiry of the certificates in use, in seconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Validity {
    /// Among the node's own certificate chain.
    pub own: Option<i64>,
    /// Among the trusted CAs.
    pub ca: Option<i64>,
}

pub(crate) fn earliest_expiry(certs: &[CertificateDer<'_>]) -> Option<i64> {
    certs.iter().filter_map(|cert| end(cert)).min()
}

fn end(cert: &[u8]) -> Option<i64> {
    let (_, _not_before, rest) = any(Certificate::parse(cert)?.validity)?;
    let (tag, text, _) = any(rest)?;
    time(tag, text)
}

/// `YYMMDDHHMMSSZ` or `YYYYMMDDHHMMSSZ`.
fn time(tag: u8, text: &[u8]) -> Option<i64> {
    let digits = text.strip_suffix(b"Z")?;
    let (year, rest) = match (tag, digits.len()) {
        (UTC_TIME, 12) => {
            let year = number(&digits[..2])?;
            // Section 4.1.2.5.1.
            (if year < 50 { 2000 + year } else { 1900 + year }, &digits[2..])
        }
        (GENERALIZED_TIME, 14) => (number(&digits[..4])?, &digits[4..]),
        _ => return None,
    };
    let mut parts = rest.chunks(2).map(number);
    let mut part = |least: i64, most: i64| parts.next()?.filter(|part| (least..=most).contains(part));
    let (month, day) = (part(1, 12)?, part(1, 31)?);
    let (hour, minute, second) = (part(0, 23)?, part(0, 59)?, part(0, 60)?);
    Some(((days(year, month, day) * 24 + hour) * 60 + minute) * 60 + second)
}

fn number(digits: &[u8]) -> Option<i64> {
    let text =
        std::str::from_utf8(digits).ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()))?;
    text.parse().ok()
}

/// Days since 1970. A year is taken to begin in March, so that the day that some years have more is its last.
fn days(year: i64, month: i64, day: i64) -> i64 {
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let leap_days = year / 4 - year / 100 + year / 400;
    // From March on, months have 153 days in five.
    year * 365 + leap_days + (month * 153 + 2) / 5 + day - 1 - 719_468
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::x509::SEQUENCE;

    const VERSION: u8 = 0xa0;

    #[test]
    fn times_are_read() {
        for (tag, text, expected) in [
            (UTC_TIME, "700101000000Z", Some(0)),
            (UTC_TIME, "491231235959Z", Some(2_524_607_999)),
            (UTC_TIME, "500101000000Z", Some(-631_152_000)),
            (GENERALIZED_TIME, "20240229120000Z", Some(1_709_208_000)),
            (GENERALIZED_TIME, "20240301000000Z", Some(1_709_251_200)),
            (GENERALIZED_TIME, "99991231235959Z", Some(253_402_300_799)),
            (GENERALIZED_TIME, "20241301000000Z", None),
            (GENERALIZED_TIME, "2024030100000+Z", None),
            (GENERALIZED_TIME, "20240301000000", None),
            (UTC_TIME, "20240301000000Z", None),
            (0x04, "700101000000Z", None),
        ] {
            assert_eq!(time(tag, text.as_bytes()), expected, "{text}");
        }
    }

    #[test]
    fn damaged_certificates_have_no_end() {
        let validity = [&[SEQUENCE, 30][..], b"\x17\x0d700101000000Z", b"\x17\x0d700102000000Z"].concat();
        let tbs =
            [&[0x02, 1, 7, SEQUENCE, 0, SEQUENCE, 0][..], &validity, &[SEQUENCE, 0, SEQUENCE, 0]].concat();
        let wrap = |inner: &[u8]| {
            let length = u8::try_from(inner.len()).expect("short");
            [&[SEQUENCE, 0x81, length][..], inner].concat()
        };
        let whole = wrap(&wrap(&tbs));
        assert_eq!(end(&whole), Some(86_400));
        let with_version = wrap(&wrap(&[&[VERSION, 1, 2][..], &tbs].concat()));
        assert_eq!(end(&with_version), Some(86_400));
        for length in 0..whole.len() {
            assert_eq!(end(&whole[..length]), None, "{length} bytes");
        }
        for at in 0..whole.len() {
            let mut other = whole.clone();
            other[at] ^= 0xff;
            // Whatever it says, it says something.
            let _any = end(&other);
        }
        assert_eq!(end(&[SEQUENCE, 0xff]), None);
    }
}
