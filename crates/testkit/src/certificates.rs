//! Valid and invalid test certificates, written to files as an administrator would lay them out.

use std::fs;
use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

/// A test CA.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

/// The validity period of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Valid {
    /// Currently valid.
    Now,
    /// Expired years ago.
    Past,
}

impl Authority {
    /// Creates a CA with a new key.
    ///
    /// # Panics
    /// The system provides no randomness.
    #[must_use]
    pub fn new(name: &str) -> Authority {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).expect("a certificate of itself").pem();
        Authority { issuer: Issuer::new(params, key), pem }
    }

    /// Writes the CA's certificate.
    ///
    /// # Panics
    /// If it cannot be written.
    pub fn write(&self, dir: &Path, name: &str) -> PathBuf {
        write_atomically(dir, &format!("{name}.crt"), &self.pem)
    }

    /// Writes `NAME.crt` and `NAME.key` for the given host names or addresses. Existing files are replaced atomically,
    /// as certificate renewal tools do.
    ///
    /// # Panics
    /// The files cannot be written.
    pub fn issue(&self, dir: &Path, name: &str, hosts: &[&str], valid: Valid) -> (PathBuf, PathBuf) {
        let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let mut params = CertificateParams::new(hosts).expect("names of hosts");
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_before = date_time_ymd(2020, 1, 1);
        params.not_after = date_time_ymd(if valid == Valid::Now { 2120 } else { 2021 }, 1, 1);
        let key = KeyPair::generate().expect("a key");
        let cert = params.signed_by(&key, &self.issuer).expect("a certificate");
        let cert = write_atomically(dir, &format!("{name}.crt"), &cert.pem());
        (cert, write_atomically(dir, &format!("{name}.key"), &key.serialize_pem()))
    }
}

fn write_atomically(dir: &Path, name: &str, text: &str) -> PathBuf {
    let (path, new) = (dir.join(name), dir.join(format!("{name}.new")));
    fs::write(&new, text).expect("a file of a test");
    fs::rename(&new, &path).expect("a file in its place");
    path
}
