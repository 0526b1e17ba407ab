//! A certificate authority that issues node certificates, for `quorate init`.

use std::cmp::Reverse;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyIdMethod, KeyPair, KeyUsagePurpose, PublicKeyData, SignatureAlgorithm, SigningKey,
};
use rustls::SignatureScheme;
use rustls::sign::Signer;

use crate::x509::{BIT_STRING, Certificate, SEQUENCE, encode};
use crate::{Error, Files, files, pem};

const DAY: Duration = Duration::from_secs(86_400);
const AUTHORITY_DAYS: u32 = 20 * 365;
/// The longest validity that Apple's browsers accept from a private CA.
pub const NODE_CERTIFICATE_DAYS: u32 = 825;

/// A certificate and its private key, in PEM.
pub struct Identity {
    /// The certificate, followed by any intermediate certificates.
    pub certificate: String,
    /// The key.
    pub key: String,
}

/// A CA with its private key.
pub struct Authority {
    issuer: Issuer<'static, AuthorityKey>,
    /// The contents of its certificate's `subject`.
    name: Vec<u8>,
    /// In PEM: its certificate and those above it, except the root.
    intermediates: String,
    /// The earliest expiry in its chain.
    expiry: Option<SystemTime>,
}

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

    /// Loads a CA. Of the certificates in the file, it is the longest-lived one that matches the key.
    ///
    /// # Errors
    /// The files are unusable or do not match, or the certificate is not that of a CA, or has expired.
    pub fn load(cert: &Path, key: &Path) -> Result<Authority, Error> {
        let mut certs = files::certs(cert)?;
        // A file may hold a reissued certificate together with its predecessor.
        certs.sort_by_key(|der| Reverse(Certificate::parse(der).and_then(|parsed| parsed.expiry())));
        let certified = Files { cert: cert.to_owned(), key: key.to_owned(), ca: None }.certified(certs)?;
        let invalid = |what: &str| Error::Contents { path: cert.to_owned(), what: what.to_owned() };
        let all: Vec<_> = certified.cert.iter().filter_map(|der| Certificate::parse(der)).collect();
        let (own, (_, public)) = all
            .first()
            .filter(|own| own.is_ca() || own.is_version_1)
            .and_then(|own| Some((own, own.public_key()?)))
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
        let chain = chain(own, &all);
        let expiry = chain.iter().filter_map(|link| link.expiry()).min();
        let expiry =
            expiry.map(|end| SystemTime::UNIX_EPOCH + Duration::from_secs(end.max(0).unsigned_abs()));
        if expiry.is_some_and(|end| end <= now()) {
            return Err(invalid(
                "the CA's certificate has expired; pass a reissued one with --ca-cert, or replace the CA",
            ));
        }
        let intermediates = chain.iter().filter(|link| link.issuer != link.subject);
        let mut params = CertificateParams::default();
        params.key_identifier_method =
            own.key_identifier().map_or(KeyIdMethod::Sha256, KeyIdMethod::PreSpecified);
        Ok(Authority {
            issuer: Issuer::new(params, key),
            name: own.subject.to_vec(),
            intermediates: intermediates.map(|link| pem::certificate(link.der)).collect(),
            expiry,
        })
    }

    /// Returns for how many days a new certificate is valid. None outlasts its CA.
    #[must_use]
    pub fn days(&self) -> u32 {
        let left =
            self.expiry.map(|end| end.duration_since(now()).unwrap_or_default().as_secs() / DAY.as_secs());
        left.and_then(|days| u32::try_from(days).ok()).unwrap_or(u32::MAX).min(NODE_CERTIFICATE_DAYS)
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
        params.not_after = self.expiry.map_or(params.not_after, |end| params.not_after.min(end.into()));
        let key = KeyPair::generate().map_err(failed)?;
        let draft = params.signed_by(&key, &self.issuer).map_err(failed)?;
        // Verifiers compare names bytewise, and rcgen cannot write one that repeats an attribute or has several in one
        // part. So the CA's own bytes replace the draft's issuer.
        let (signed, algorithm) = Certificate::parse(draft.der())
            .and_then(|draft| draft.with_issuer(&self.name))
            .ok_or_else(|| failed(rcgen::Error::CouldNotParseCertificate))?;
        let signature = self.issuer.key().sign(&signed).map_err(failed)?;
        let der = encode(SEQUENCE, &[&signed, algorithm, &encode(BIT_STRING, &[&[0], &signature])]);
        Ok(Identity { certificate: pem::certificate(&der) + &self.intermediates, key: key.serialize_pem() })
    }
}

/// Returns `own` and the certificates above it, as far as `all` has them.
fn chain<'a, 'der>(own: &'a Certificate<'der>, all: &'a [Certificate<'der>]) -> Vec<&'a Certificate<'der>> {
    let mut chain = vec![own];
    while let Some(next) = all.iter().find(|next| {
        next.subject == chain[chain.len() - 1].issuer && chain.iter().all(|link| link.subject != next.subject)
    }) {
        chain.push(next);
    }
    chain
}

/// Returns the CA file `trusted` in PEM, with the certificates of `given` in place of those that have the same name and
/// key. Returns `None` if `given` has another CA.
///
/// # Errors
/// A file holds no usable certificate.
pub fn with_reissued(trusted: &Path, given: &Path) -> Result<Option<String>, Error> {
    let (trusted, given) = (files::certs(trusted)?, files::certs(given)?);
    let is_same = |one: &[u8], other: &[u8]| {
        let both = Certificate::parse(one).zip(Certificate::parse(other));
        both.is_some_and(|(one, other)| {
            (one.subject, one.public_key_info) == (other.subject, other.public_key_info)
        })
    };
    if !given.iter().all(|new| trusted.iter().any(|old| is_same(old, new))) {
        return Ok(None);
    }
    let others = trusted.iter().filter(|old| !given.iter().any(|new| is_same(old, new)));
    Ok(Some(others.chain(&given).map(|der| pem::certificate(der)).collect()))
}

#[expect(clippy::disallowed_methods, reason = "certificates expire by the wall clock; no data depends on it")]
fn now() -> SystemTime {
    SystemTime::now()
}

/// The validity starts a day ago, for hosts whose clocks are behind.
fn params(common_name: &str, names: Vec<String>, days: u32) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(names).map_err(failed)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    let start = now() - DAY;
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

    fn openssl(dir: &Path, command: &str) {
        let output = Command::new("openssl").args(command.split(' ')).current_dir(dir).output().unwrap();
        assert!(output.status.success(), "{command}: {output:?}");
    }

    /// Creates `NAME.crt`, and `NAME.key` unless it exists. `more` are further arguments.
    fn make_ca(dir: &Path, name: &str, more: &str) -> String {
        if !dir.join(format!("{name}.key")).exists() {
            openssl(dir, &format!("ecparam -genkey -name prime256v1 -out {name}.key"));
        }
        let extensions = "-addext basicConstraints=critical,CA:TRUE";
        openssl(
            dir,
            &format!("req -config /dev/null -x509 {extensions} -key {name}.key -out {name}.crt {more}"),
        );
        fs::read_to_string(dir.join(format!("{name}.crt"))).unwrap()
    }

    fn expiry(file: &Path) -> Option<i64> {
        Certificate::parse(&files::certs(file).unwrap()[0]).unwrap().expiry()
    }

    #[test]
    fn the_name_of_an_authority_is_copied_unchanged() {
        for name in [
            "/DC=com/DC=example/CN=CA",
            "/OU=a/O=b/OU=c/CN=CA",
            "/O=Site+CN=CA",
            "/emailAddress=a@b/CN=\u{e9}",
        ] {
            let dir = tempfile::tempdir().unwrap();
            make_ca(dir.path(), "ca", &format!("-utf8 -multivalue-rdn -subj {name}"));
            issue_and_check(dir.path(), "a.example").unwrap();
            openssl(dir.path(), "verify -CAfile ca.crt crt");
        }
    }

    #[test]
    fn a_certificate_has_its_chain_and_expires_with_it() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let root = make_ca(dir, "root", "-subj /CN=Root -days 3000");
        let policy = make_ca(dir, "policy", "-subj /CN=Policy -days 100 -CA root.crt -CAkey root.key");
        let issuing = make_ca(dir, "ca", "-subj /CN=Issuing -days 2000 -CA policy.crt -CAkey policy.key");
        let unrelated = make_ca(dir, "other", "-subj /CN=Other -days 1");
        fs::write(dir.join("ca.crt"), [root, unrelated, issuing, policy].concat()).unwrap();
        issue_and_check(dir, "a.example").unwrap();
        openssl(dir, "verify -CAfile root.crt -untrusted crt crt");
        assert_eq!(files::certs(&dir.join("crt")).unwrap().len(), 3);
        assert_eq!(expiry(&dir.join("crt")), expiry(&dir.join("policy.crt")));
    }

    #[test]
    fn a_reissued_certificate_takes_the_place_of_its_predecessor() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let other = make_ca(dir, "other", "-subj /CN=CA");
        let old = make_ca(dir, "ca", "-subj /CN=CA -days 10");
        fs::write(dir.join("trusted"), [&*old, &other].concat()).unwrap();
        let new = make_ca(dir, "ca", "-subj /CN=CA -days 3000");
        let with = |trusted: &str, given: &str| with_reissued(&dir.join(trusted), &dir.join(given)).unwrap();
        assert_eq!(with("trusted", "ca.crt"), Some([&*other, &new].concat()));
        assert_eq!(with("other.crt", "ca.crt"), None);
        fs::write(dir.join("ca.crt"), [old, new].concat()).unwrap();
        assert_eq!(
            Authority::load(&dir.join("ca.crt"), &dir.join("ca.key")).unwrap().days(),
            NODE_CERTIFICATE_DAYS
        );
    }
}
