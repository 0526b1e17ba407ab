//! A certificate authority that issues node certificates, for `quorate init`.

use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PublicKeyData, SignatureAlgorithm, SigningKey,
};
use rustls::SignatureScheme;
use rustls::sign::Signer;

use crate::x509::Certificate;
use crate::{Error, Files, files};

const DAY: Duration = Duration::from_secs(86_400);
const AUTHORITY_DAYS: u32 = 20 * 365;
/// The longest validity that Apple's browsers accept from a private CA.
pub const NODE_CERTIFICATE_DAYS: u32 = 825;

/// A certificate and its private key, in PEM.
pub struct Identity {
    /// The certificate.
    pub certificate: String,
    /// The key.
    pub key: String,
}

/// A CA with its private key.
pub struct Authority(Issuer<'static, AuthorityKey>);

/// A key in any format that rustls reads. rcgen itself reads only PKCS #8.
struct AuthorityKey {
    signer: Box<dyn Signer>,
    algorithm: &'static SignatureAlgorithm,
    public: Vec<u8>,
}

impl PublicKeyData for AuthorityKey {
    fn der_bytes(&self) -> &[u8] {
        &self.public
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

impl SigningKey for AuthorityKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.signer.sign(message).map_err(|_| rcgen::Error::RemoteKeyError)
    }
}

impl Authority {
    /// Creates the certificate and the key of a new CA.
    ///
    /// # Errors
    /// The system provides no randomness.
    pub fn create(name: &str) -> Result<Identity, Error> {
        let mut params = params(name, Vec::new(), AUTHORITY_DAYS)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().map_err(failed)?;
        Ok(Identity {
            certificate: params.self_signed(&key).map_err(failed)?.pem(),
            key: key.serialize_pem(),
        })
    }

    /// Loads a CA. Of the certificates in the file, it is the one that matches the key.
    ///
    /// # Errors
    /// The files are unusable or do not match, or the certificate is not that of a CA.
    pub fn load(cert: &Path, key: &Path) -> Result<Authority, Error> {
        let certified =
            Files { cert: cert.to_owned(), key: key.to_owned(), ca: None }.certified(files::certs(cert)?)?;
        let invalid = |what: &str| Error::Contents { path: cert.to_owned(), what: what.to_owned() };
        let own = Certificate::parse(&certified.cert[0]).filter(|own| own.is_ca() || own.is_version_1);
        let (_, public) = own
            .and_then(|own| own.public_key())
            .ok_or_else(|| invalid("the certificate of this key is not a CA: expected CA:TRUE"))?;
        let (signer, algorithm) = [
            (SignatureScheme::ECDSA_NISTP256_SHA256, &rcgen::PKCS_ECDSA_P256_SHA256),
            (SignatureScheme::ECDSA_NISTP384_SHA384, &rcgen::PKCS_ECDSA_P384_SHA384),
            (SignatureScheme::ED25519, &rcgen::PKCS_ED25519),
            (SignatureScheme::RSA_PKCS1_SHA256, &rcgen::PKCS_RSA_SHA256),
        ]
        .into_iter()
        .find_map(|(scheme, algorithm)| Some((certified.key.choose_scheme(&[scheme])?, algorithm)))
        .ok_or_else(|| invalid("the CA has an unsupported type of key"))?;
        let key = AuthorityKey { signer, algorithm, public: public.to_vec() };
        Issuer::from_ca_cert_der(&certified.cert[0], key).map(Authority).map_err(failed)
    }

    /// Issues a certificate with a new key, for both ends of a connection. `names` are DNS names or IP addresses.
    ///
    /// # Errors
    /// A name is invalid.
    pub fn issue(&self, host: &str, names: Vec<String>) -> Result<Identity, Error> {
        let mut params = params(host, names, NODE_CERTIFICATE_DAYS)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().map_err(failed)?;
        let certificate = params.signed_by(&key, &self.0).map_err(failed)?;
        Ok(Identity { certificate: certificate.pem(), key: key.serialize_pem() })
    }
}

/// The validity starts a day ago, for hosts whose clocks are behind.
#[expect(clippy::disallowed_methods, reason = "certificates expire by the wall clock; no data depends on it")]
fn params(common_name: &str, names: Vec<String>, days: u32) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(names).map_err(failed)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    let start = SystemTime::now() - DAY;
    (params.not_before, params.not_after) = (start.into(), (start + DAY * days).into());
    Ok(params)
}

fn failed(error: rcgen::Error) -> Error {
    Error::Together(format!("cannot create a certificate: {error}"))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;

    fn issue_and_check(dir: &Path, host: &str) -> Result<(), Error> {
        let authority = Authority::load(&dir.join("ca.crt"), &dir.join("ca.key"))?;
        let node = authority.issue("a.example", vec!["a.example".into(), "::1".into()])?;
        let files = Files { cert: dir.join("crt"), key: dir.join("key"), ca: Some(dir.join("ca.crt")) };
        fs::write(&files.cert, node.certificate).unwrap();
        fs::write(&files.key, node.key).unwrap();
        assert_eq!(crate::alternative_names(&files.cert)?, ["a.example", "::1"]);
        files.check_as_peer(host)
    }

    #[test]
    fn a_new_authority_issues_certificates_that_peers_accept_for_their_names() {
        let (dir, ca) = (tempfile::tempdir().unwrap(), Authority::create("test").unwrap());
        fs::write(dir.path().join("ca.crt"), ca.certificate).unwrap();
        fs::write(dir.path().join("ca.key"), ca.key).unwrap();
        issue_and_check(dir.path(), "a.example").unwrap();
        let error = issue_and_check(dir.path(), "b.example").unwrap_err().to_string();
        assert!(error.contains("b.example"), "{error}");
        let node = Authority::load(&dir.path().join("crt"), &dir.path().join("key"));
        assert!(node.err().unwrap().to_string().contains("not a CA"));
    }

    #[test]
    fn an_existing_authority_may_have_a_key_in_any_format() {
        for key in ["genrsa -traditional -out ca.key 2048", "ecparam -genkey -name secp384r1 -out ca.key"] {
            let dir = tempfile::tempdir().unwrap();
            let certificate = "req -config /dev/null -x509 -key ca.key -subj /C=DE/O=Site/CN=CA -out ca.crt \
                               -addext basicConstraints=critical,CA:TRUE";
            for command in [key, certificate] {
                let output =
                    Command::new("openssl").args(command.split(' ')).current_dir(&dir).output().unwrap();
                assert!(output.status.success(), "{output:?}");
            }
            issue_and_check(dir.path(), "a.example").unwrap();
        }
    }
}
