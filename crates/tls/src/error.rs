//! What can be wrong with files and with connections, in words for the person who has to mend it.

use std::io;
use std::path::PathBuf;

use rustls::{AlertDescription, CertificateError};

/// Why files give no TLS.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// A file holds something else than it should; the text never quotes it.
    #[error("{}: {what}", path.display())]
    Contents {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        what: String,
    },
    /// Each file is well, but not together, or the values beside them are wrong.
    #[error("{0}")]
    Together(String),
}

/// What went wrong on a connection, for a log: rustls' own words where there are no better ones.
pub fn explain(error: &io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(error) => explain_tls(error),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            "the peer closed the connection during the TLS handshake".to_owned()
        }
        None => error.to_string(),
    }
}

/// Whether an error of a connection says that the other side refuses us, or we it: trying again changes nothing.
pub fn is_refusal(error: &io::Error) -> bool {
    matches!(
        error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()),
        Some(rustls::Error::AlertReceived(_) | rustls::Error::InvalidCertificate(_))
    )
}

/// Whether what listens there does not speak TLS at all: it answered something else or hung up.
pub(crate) fn is_plain(error: &io::Error) -> bool {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(error) => matches!(error, rustls::Error::InvalidMessage(_)),
        None => matches!(
            error.kind(),
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe
        ),
    }
}

pub(crate) fn explain_tls(error: &rustls::Error) -> String {
    use rustls::Error as E;
    match error {
        E::InvalidCertificate(error) => explain_certificate(error),
        E::NoCertificatesPresented => "the peer sent no certificate, but one is required".to_owned(),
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
            let names = if presented.is_empty() { "no name".to_owned() } else { presented.join(", ") };
            format!("the peer's certificate is not valid for {}; it is valid for {names}", expected.to_str())
        }
        C::InvalidPurpose | C::InvalidPurposeContext { .. } => {
            "the extended key usage of the peer's certificate does not allow its role (client or server)"
                .to_owned()
        }
        other => format!("the peer's certificate is invalid: {other}"),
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
        AlertDescription::BadCertificate | AlertDescription::CertificateUnknown => {
            "the peer rejected our certificate as invalid".to_owned()
        }
        AlertDescription::ProtocolVersion => {
            "the peer accepts none of the TLS versions that we support".to_owned()
        }
        other => format!("the peer aborted the TLS handshake: {other:?}"),
    }
}
