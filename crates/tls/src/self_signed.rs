//! Trust in a server whose own certificate is in the CA file, although it is marked as a CA.
//!
//! `openssl req -x509` creates such certificates, and curl and the AWS CLI accept them. Its names, its dates and the
//! handshake signature are still verified.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{DigitallySignedStruct, SignatureScheme};

use crate::error::is_authority;

#[derive(Debug)]
pub(crate) struct SelfSignedVerifier {
    pub(crate) standard: Arc<WebPkiServerVerifier>,
    /// The certificates of the CA file.
    pub(crate) trusted: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for SelfSignedVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        match self.standard.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now) {
            // The dates are checked before this error, and the names after it.
            Err(error)
                if is_authority(&error) && self.trusted.iter().any(|trusted| **trusted == **end_entity) =>
            {
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
                Ok(ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.standard.verify_tls12_signature(message, cert, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.standard.verify_tls13_signature(message, cert, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::Duration;

    use super::*;
    use crate::{files, provider};

    #[test]
    fn only_the_trusted_certificate_is_accepted_for_its_name_and_dates() {
        let directory = tempfile::tempdir().unwrap();
        let [own, other] = ["own", "other"].map(|name| {
            let create = format!(
                "req -config /dev/null -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=s3 -days 2 \
                 -addext subjectAltName=DNS:s3 -addext basicConstraints=critical,CA:TRUE -keyout key -out {name}"
            );
            let output = Command::new("openssl").args(create.split(' ')).current_dir(&directory).output().unwrap();
            assert!(output.status.success(), "{output:?}");
            files::certs(&directory.path().join(name)).unwrap().remove(0)
        });
        let roots = Arc::new(files::roots(&directory.path().join("own")).unwrap());
        let standard = WebPkiServerVerifier::builder_with_provider(roots, provider()).build().unwrap();
        let verifier = SelfSignedVerifier { standard, trusted: vec![own.clone()] };
        for (cert, name, days, is_accepted) in [
            (&own, "s3", 0, true),
            (&other, "s3", 0, false),
            (&own, "elsewhere", 0, false),
            (&own, "s3", 3, false),
        ] {
            let now =
                UnixTime::since_unix_epoch(Duration::from_secs(UnixTime::now().as_secs() + days * 86_400));
            let result = verifier.verify_server_cert(cert, &[], &name.try_into().unwrap(), &[], now);
            assert_eq!(result.is_ok(), is_accepted, "{name} in {days} days: {result:?}");
        }
    }
}
