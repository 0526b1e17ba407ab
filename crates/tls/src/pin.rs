//! Certificate pinning: trust exactly one server certificate, whatever its issuer, version, names and dates.
//!
//! Invariant: the handshake signature is still verified, so the server must hold the certificate's private key.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use data_encoding::HEXLOWER;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, OtherError, SignatureScheme};
use sha2::{Digest, Sha256};

use crate::x509::Certificate;
use crate::{Error, files, select_provider};

/// The SHA-256 fingerprint of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pin([u8; 32]);

impl Pin {
    /// Reads a fingerprint as `openssl x509 -fingerprint -sha256` prints it, with or without its prefix and colons,
    /// or the first certificate of the file with this path.
    ///
    /// # Errors
    /// The text is neither a fingerprint nor the path of a certificate.
    pub fn parse(text: &str) -> Result<Pin, Error> {
        if let Some(pin) = Pin::from_hex(text) {
            return Ok(pin);
        }
        let path = Path::new(text);
        if matches!(path.try_exists(), Ok(false)) {
            return Err(Error::Together(format!(
                "invalid certificate pin {text:?}: expected a certificate file, or the 64 hex digits that \
                 `openssl x509 -in CERT -noout -fingerprint -sha256` prints"
            )));
        }
        Ok(Pin::of(&files::certs(path)?[0]))
    }

    fn from_hex(text: &str) -> Option<Pin> {
        let text: String = text.to_ascii_lowercase().split_whitespace().collect();
        let prefixes = ["sha256fingerprint=", "sha256:", "sha256="];
        let hex = prefixes.iter().find_map(|prefix| text.strip_prefix(prefix)).unwrap_or(&text);
        HEXLOWER.decode(hex.replace(':', "").as_bytes()).ok()?.try_into().ok().map(Pin)
    }

    fn of(certificate: &[u8]) -> Pin {
        Pin(Sha256::digest(certificate).into())
    }
}

impl fmt::Display for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.map(|byte| format!("{byte:02X}")).join(":"))
    }
}

/// The server presented another certificate than the pinned one.
#[derive(Debug, thiserror::Error)]
#[error(
    "the peer's certificate does not match the pin: its SHA-256 fingerprint is {found}, expected {expected}"
)]
pub(crate) struct PinMismatch {
    found: Pin,
    expected: Pin,
}

#[derive(Debug)]
pub(crate) struct PinVerifier {
    pin: Pin,
    algorithms: WebPkiSupportedAlgorithms,
}

impl PinVerifier {
    pub(crate) fn new(pin: Pin) -> Result<PinVerifier, Error> {
        Ok(PinVerifier { pin, algorithms: select_provider()?.signature_verification_algorithms })
    }
}

// rustls' own signature checks parse the whole certificate and reject version 1, so these use its public key only.
impl ServerCertVerifier for PinVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let found = Pin::of(end_entity);
        if found != self.pin {
            let mismatch = PinMismatch { found, expected: self.pin };
            return Err(CertificateError::Other(OtherError(Arc::new(mismatch))).into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let key = Certificate::parse(cert).and_then(|certificate| certificate.public_key());
        let (key_algorithm, key) = key.ok_or(CertificateError::BadEncoding)?;
        let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let algorithm = of_scheme
            .flat_map(|(_, algorithms)| algorithms.iter())
            .find(|algorithm| algorithm.public_key_alg_id().as_ref() == key_algorithm)
            .ok_or_else(|| CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext {
                signature_algorithm_id: Vec::new(),
                public_key_algorithm_id: key_algorithm.to_vec(),
            })?;
        algorithm
            .verify_signature(key, message, signed.signature())
            .map_err(|_| CertificateError::BadSignature)?;
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let certificate = Certificate::parse(cert).ok_or(CertificateError::BadEncoding)?;
        let key = SubjectPublicKeyInfoDer::from(certificate.public_key_info);
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
