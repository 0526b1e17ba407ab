//! Finds the sections of a PEM file that was edited, pasted or concatenated.
//!
//! rustls' reader skips a section whose `BEGIN` is not at the very start of a line. This one also finds it after a
//! byte-order mark, indentation, a quote, a literal `\n`, or the previous `END` when a newline is missing.
//! Invariants: a section is returned or reported, unless it is commented out; no input causes a panic.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::pem::PemObject;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";

/// One section. It may hold a private key, so it has no `Debug`.
pub(crate) struct Section {
    pub(crate) label: String,
    body: String,
}

/// All sections, or `None` if one has no end.
pub(crate) fn sections(bytes: &[u8]) -> Option<Vec<Section>> {
    // PEM is ASCII. This drops byte-order marks, and the zero bytes of a part in UTF-16.
    let text: String =
        bytes.iter().filter(|byte| (1..0x80).contains(*byte)).map(|byte| char::from(*byte)).collect();
    let text = text.replace("\\r", "\n").replace("\\n", "\n");
    let mut found = Vec::new();
    let mut rest = text.as_str();
    while let Some((before, section)) = rest.split_once(BEGIN) {
        let line = before.rsplit(['\n', '\r']).next().unwrap_or_default();
        if !line.chars().all(|c| c.is_whitespace() || "\"'\u{1a}".contains(c)) {
            rest = section;
            continue;
        }
        let (label, section) = section.split_once(DASHES)?;
        let (body, trailer) = section.split_once(END).filter(|(body, _)| !body.contains(BEGIN))?;
        rest = trailer.strip_prefix(label)?.strip_prefix(DASHES)?;
        found.push(Section { label: label.to_owned(), body: body.split_whitespace().collect() });
    }
    Some(found)
}

/// Encodes a certificate.
pub(crate) fn certificate(der: &[u8]) -> String {
    // These bytes fill a line of 64 characters.
    let lines: Vec<String> = der.chunks(48).map(|line| STANDARD.encode(line)).collect();
    Section { label: String::new(), body: lines.join("\n") }.text("CERTIFICATE")
}

impl Section {
    /// Whether it is an encrypted key, in PKCS #8 or in OpenSSL's traditional format.
    pub(crate) fn is_encrypted(&self) -> bool {
        self.label.starts_with("ENCRYPTED") || self.body.starts_with("Proc-Type:4,ENCRYPTED")
    }

    /// The section in canonical form, under `label`.
    pub(crate) fn text(&self, label: &str) -> String {
        format!("{BEGIN}{label}{DASHES}\n{}\n{END}{label}{DASHES}\n", self.body)
    }

    pub(crate) fn decode<T: PemObject>(&self, label: &str) -> Option<T> {
        T::from_pem_slice(self.text(label).as_bytes()).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "-----BEGIN CERTIFICATE-----\nAAAA\nBBBB\n-----END CERTIFICATE-----\n";

    fn bodies(bytes: &[u8]) -> Option<Vec<String>> {
        Some(sections(bytes)?.into_iter().map(|section| section.body).collect())
    }

    #[test]
    fn concatenated_files_lose_no_section() {
        let forms: [Vec<u8>; 9] = [
            ONE.into(),
            format!("\u{feff}{ONE}").into(),
            ONE.trim_end().into(),
            ONE.replace('\n', "\r\n").into(),
            ONE.replace('\n', "\r").into(),
            ONE.replace('\n', " ").into(),
            format!("  {}", ONE.replace('\n', " \n\t")).into(),
            format!("\"{}\"", ONE.replace('\n', "\\n")).into(),
            format!("\u{feff}subject=a\r\n{ONE}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ];
        for first in &forms {
            for second in &forms {
                let joined = [first.as_slice(), second].concat();
                assert_eq!(
                    bodies(&joined),
                    Some(vec!["AAAABBBB".to_owned(); 2]),
                    "{}",
                    joined.escape_ascii()
                );
            }
        }
    }

    #[test]
    fn a_commented_section_is_skipped_and_a_truncated_one_is_an_error() {
        assert_eq!(bodies(format!("# {ONE}{ONE}").as_bytes()).map(|found| found.len()), Some(1));
        for length in BEGIN.len()..ONE.trim_end().len() {
            assert_eq!(bodies(format!("{}\n{ONE}", &ONE[..length]).as_bytes()), None, "{length} bytes");
        }
    }
}
