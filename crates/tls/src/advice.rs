//! Why rustls rejects a certificate or key that OpenSSL accepts, and the `openssl` command that fixes it.
//!
//! `tests/openssl.rs` runs the commands that these messages contain.

use crate::x509::Certificate;

/// Creates a supported private key.
pub(crate) const NEW_KEY: &str = "create a supported key with `openssl genpkey -algorithm EC -pkeyopt \
     ec_paramgen_curve:P-256 -out KEY`, and issue a new certificate for it";

/// Issues a version 3 certificate that names its host.
pub(crate) const REISSUE: &str = "reissue it with `openssl req -new -key KEY -subj /CN=HOST -addext \
     subjectAltName=DNS:HOST | openssl x509 -req -CA ca.crt -CAkey ca.key -CAcreateserial -copy_extensions copy \
     -sha256 -days 365 -out CERT` (IP:ADDRESS in place of DNS:HOST for an IP address)";

const REISSUE_SELF_SIGNED: &str = "reissue it with `openssl req -x509 -key KEY -subj /CN=HOST -addext \
     subjectAltName=DNS:HOST -addext basicConstraints=critical,CA:FALSE -days 365 -out CERT`, or have a CA sign it";

pub(crate) const SUPPORTED_KEYS: &str = "RSA with 2048 to 4096 bits, ECDSA P-256 or P-384, or Ed25519";

/// Unsupported key types by their object identifier, with its tag and length.
const UNSUPPORTED_KEYS: [(&[u8], &str); 9] = [
    (b"\x06\x05\x2b\x81\x04\x00\x23", "ECDSA P-521"),
    (b"\x06\x05\x2b\x81\x04\x00\x21", "ECDSA P-224"),
    (b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x01", "ECDSA P-192"),
    (b"\x06\x05\x2b\x81\x04\x00\x0a", "ECDSA secp256k1"),
    (b"\x06\x09\x2b\x24\x03\x03\x02\x08\x01\x01", "ECDSA Brainpool"),
    (b"\x06\x07\x2a\x86\x48\xce\x3d\x01\x01", "ECDSA with explicit curve parameters"),
    (b"\x06\x03\x2b\x65\x71", "Ed448"),
    (b"\x06\x07\x2a\x86\x48\xce\x38\x04\x01", "DSA"),
    (b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a", "RSA-PSS"),
];

/// A property for which rustls rejects the certificate of a peer, whoever signed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Defect {
    Version1,
    Authority,
    NoNames,
}

impl Defect {
    pub(crate) fn of(certificate: &Certificate<'_>) -> Option<Defect> {
        if certificate.is_version_1 {
            Some(Defect::Version1)
        } else if certificate.is_ca() {
            Some(Defect::Authority)
        } else {
            certificate.lacks_alternative_names().then_some(Defect::NoNames)
        }
    }

    /// The cause and the fix, to follow "the certificate".
    pub(crate) fn advice(self) -> String {
        match self {
            Defect::Version1 => format!("is X.509 version 1, but version 3 is required; {REISSUE}"),
            Defect::Authority => format!(
                "is a CA certificate (CA:TRUE, the default for self-signed certificates), which cannot identify a \
                 server or client; {REISSUE_SELF_SIGNED}"
            ),
            Defect::NoNames => format!("has no subjectAltName, and the common name is not used; {REISSUE}"),
        }
    }
}

/// The unsupported key type that a private key or an algorithm identifier names.
pub(crate) fn unsupported_key_type(der: &[u8]) -> Option<&'static str> {
    let names = |oid: &[u8]| der.windows(oid.len()).any(|window| window == oid);
    UNSUPPORTED_KEYS.iter().find(|(oid, _)| names(oid)).map(|(_, name)| *name)
}

/// The type of a certificate's key, if it is unsupported. rustls verifies with larger RSA keys than it signs with.
pub(crate) fn unsupported_public_key(certificate: &Certificate<'_>, rsa_bits_max: usize) -> Option<String> {
    match certificate.rsa_bits() {
        Some(bits) => (!(2048..=rsa_bits_max).contains(&bits)).then(|| format!("RSA with {bits} bits")),
        None => unsupported_key_type(certificate.public_key()?.0).map(str::to_owned),
    }
}
