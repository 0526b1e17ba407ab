//! Errors of TLS files and handshakes, with explanations for operators.

use std::io;
use std::path::PathBuf;

use rustls::{AlertDescription, CertificateError};

use crate::advice::{Defect, NEW_KEY, REISSUE, SUPPORTED_KEYS, unsupported_key_type};
use crate::pin::PinMismatch;

/// The remedy for a certificate that has expired, or is about to.
pub(crate) const RENEW: &str = "renew it (for a node: run `quorate init --renew` and the commands that it prints, or replace \
     its certificate files)";

/// An invalid TLS configuration.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A file has invalid contents. The message never quotes them.
    #[error("{}: {what}", path.display())]
    Contents {
        /// The file.
        path: PathBuf,
        /// A description of the problem.
        what: String,
    },
    /// The files do not match each other, or another option is invalid.
    #[error("{0}")]
    Together(String),
}

/// A rustls error that is not about a single file.
pub(crate) fn together(error: rustls::Error) -> Error {
    Error::Together(explain_tls(&error))
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Explains a connection error for a log line, falling back to rustls' message.
pub fn explain(error: &io::Error) -> String {
    match tls_error(error) {
        Some(error) if is_expiry(error) => format!("{}; {RENEW}, or correct the clock", explain_tls(error)),
        Some(error) => explain_tls(error),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            "the peer closed the connection during the TLS handshake".to_owned()
        }
        None => error.to_string(),
    }
}

/// Returns whether either side rejected the other's certificate as expired.
pub fn is_expired(error: &io::Error) -> bool {
    tls_error(error).is_some_and(is_expiry)
}

fn is_expiry(error: &rustls::Error) -> bool {
    matches!(
        error,
        rustls::Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. }
        ) | rustls::Error::AlertReceived(AlertDescription::CertificateExpired)
    )
}

/// Returns whether either side rejected the handshake, in which case a retry cannot help.
pub fn is_rejection(error: &io::Error) -> bool {
    matches!(tls_error(error), Some(rustls::Error::AlertReceived(_) | rustls::Error::InvalidCertificate(_)))
}

/// Returns whether the peer does not speak TLS: it sent other data or closed the connection.
pub(crate) fn is_plaintext_peer(error: &io::Error) -> bool {
    match tls_error(error) {
        Some(error) => matches!(error, rustls::Error::InvalidMessage(_)),
        None => matches!(
            error.kind(),
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe
        ),
    }
}

/// Whether the server's certificate was rejected for a defect that pinning ignores.
pub(crate) fn pin_would_help(error: &io::Error) -> bool {
    matches!(tls_error(error), Some(rustls::Error::InvalidCertificate(error)) if defect(error).is_some())
}

/// Returns whether the peer's certificate was rejected for being marked as a CA.
pub(crate) fn is_authority(error: &rustls::Error) -> bool {
    matches!(error, rustls::Error::InvalidCertificate(error) if matches!(defect(error), Some(Defect::Authority)))
}

/// Why rustls cannot load our own certificate.
pub(crate) fn explain_own(error: &rustls::Error) -> String {
    if let rustls::Error::InvalidCertificate(error) = error
        && let Some(defect) = defect(error)
    {
        return format!("the certificate {}", defect.advice());
    }
    format!("the certificate is invalid ({error}); {REISSUE}")
}

fn defect(error: &CertificateError) -> Option<Defect> {
    match error {
        CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
            Some(Defect::NoNames)
        }
        // rustls does not export the type of these errors, only their variant's name. `tests/openssl.rs` checks both.
        CertificateError::Other(other) => match format!("{:?}", other.0).as_str() {
            "UnsupportedCertVersion" => Some(Defect::Version1),
            "CaUsedAsEndEntity" => Some(Defect::Authority),
            _ => None,
        },
        _ => None,
    }
}

pub(crate) fn explain_tls(error: &rustls::Error) -> String {
    use rustls::Error as E;
    match error {
        E::InvalidCertificate(error) => explain_certificate(error),
        E::NoCertificatesPresented => format!(
            "the peer sent no certificate, but one is required; a client withholds a certificate whose key is not \
             {SUPPORTED_KEYS}"
        ),
        E::InvalidMessage(_) => "the peer sent data that is not TLS".to_owned(),
        E::PeerIncompatible(_) => {
            "the peer supports none of the allowed TLS versions or cipher suites".to_owned()
        }
        E::AlertReceived(alert) => explain_alert(*alert),
        other => other.to_string(),
    }
}

fn explain_certificate(error: &CertificateError) -> String {
    use CertificateError as C;
    if let Some(defect) = defect(error) {
        return format!("the peer's certificate {}", defect.advice());
    }
    match error {
        C::Expired => "the peer's certificate has expired".to_owned(),
        C::ExpiredContext { time, not_after } => {
            let days = time.as_secs().saturating_sub(not_after.as_secs()) / 86_400;
            format!("the peer's certificate has expired ({days} days ago)")
        }
        C::NotValidYet | C::NotValidYetContext { .. } => {
            "the peer's certificate is not valid yet; check the clocks on both hosts".to_owned()
        }
        C::UnknownIssuer | C::BadSignature => {
            "the peer's certificate is not signed by a trusted CA".to_owned()
        }
        C::NotValidForName => "the peer's certificate is not valid for this host name".to_owned(),
        C::NotValidForNameContext { expected, presented } => {
            // The peer chose these names.
            let names = presented.join(", ").replace(char::is_control, "?");
            format!("the peer's certificate is not valid for {}; it is valid for {names}", expected.to_str())
        }
        C::InvalidPurpose | C::InvalidPurposeContext { .. } => {
            "the extended key usage of the peer's certificate does not allow its role (client or server)"
                .to_owned()
        }
        C::UnsupportedSignatureAlgorithmContext { .. } => format!(
            "the peer's certificate is signed with an unsupported algorithm, such as SHA-1 or ECDSA with SHA-512; \
             the CA's key must be {SUPPORTED_KEYS}; {REISSUE}"
        ),
        C::UnsupportedSignatureAlgorithmForPublicKeyContext { public_key_algorithm_id, .. } => format!(
            "the key of the peer's certificate or of its CA is {}, expected {SUPPORTED_KEYS}; {NEW_KEY}",
            unsupported_key_type(public_key_algorithm_id).unwrap_or("of an unsupported type")
        ),
        C::Other(other) if other.0.is::<PinMismatch>() => other.0.to_string(),
        other => format!(
            "the peer's certificate is invalid: {other}; inspect it with `openssl x509 -in CERT -noout -text`"
        ),
    }
}

fn explain_alert(alert: AlertDescription) -> String {
    match alert {
        AlertDescription::CertificateExpired => "the peer rejected our certificate as expired".to_owned(),
        AlertDescription::UnknownCA => {
            "the peer does not trust the CA that signed our certificate".to_owned()
        }
        AlertDescription::CertificateRequired => {
            "the peer requires a client certificate, but none was sent".to_owned()
        }
        AlertDescription::BadCertificate => "the peer rejected our certificate as invalid".to_owned(),
        AlertDescription::CertificateUnknown => {
            "the peer rejected our certificate as invalid; check with `openssl x509 -in CERT -noout -text` that it is \
             version 3 and not CA:TRUE, and see the peer's log"
                .to_owned()
        }
        AlertDescription::HandshakeFailure => format!(
            "the peer aborted the TLS handshake: it requires a client certificate, shares no cipher suite with us, or \
             has a key such as P-521 that is not {SUPPORTED_KEYS}; in the last case, {NEW_KEY}"
        ),
        AlertDescription::ProtocolVersion => {
            "the peer accepts none of the TLS versions that we support".to_owned()
        }
        other => format!("the peer aborted the TLS handshake: {other:?}"),
    }
}
