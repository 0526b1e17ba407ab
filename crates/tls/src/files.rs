//! Loads certificates and keys from PEM or DER files, and detects changes to the files.
//!
//! Invariant: an error names the file and the problem, and never quotes the contents.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use quorate_settings::shell_word;
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use crate::advice::{self, Defect, NEW_KEY, SUPPORTED_KEYS};
use crate::pem::{self, Section};
use crate::x509::{self, Certificate};
use crate::{Error, select_provider};

/// The PEM labels of certificates.
const CERTIFICATE_LABELS: [&str; 2] = ["CERTIFICATE", "X509 CERTIFICATE"];

/// The largest file that is read, so that a wrong path does not read a disk into memory.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The TLS files of one endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Files {
    /// The certificate, followed by any intermediate certificates.
    pub cert: PathBuf,
    /// Its private key, not encrypted.
    pub key: PathBuf,
    /// The CAs whose certificates are trusted.
    pub ca: Option<PathBuf>,
}

/// The earliest expiry of the certificates in use, in seconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Validity {
    /// Among the node's own certificate chain.
    pub own: Option<i64>,
    /// Among the trusted CAs.
    pub ca: Option<i64>,
}

/// The loaded contents of the files.
pub(crate) struct Material {
    /// The certificate chain with its key, for either end of a connection.
    pub(crate) identity: Arc<SingleCertAndKey>,
    /// Why rustls at the other end would reject the certificate.
    pub(crate) defect: Option<Defect>,
    pub(crate) roots: Option<RootCertStore>,
    pub(crate) validity: Validity,
}

/// The inode, size, modification time and permissions of a file, for detecting changes.
type FileStamp = (u64, u64, i64, i64, [u32; 3]);
pub(crate) type FileStamps = Vec<Option<FileStamp>>;

impl Files {
    pub(crate) fn load(&self) -> Result<Material, Error> {
        let cas = self.ca.as_deref().map(certs).transpose()?;
        let certs = certs(&self.cert)?;
        let validity =
            Validity { own: earliest_expiry(&certs), ca: cas.as_deref().and_then(earliest_expiry) };
        let roots = self.ca.as_deref().zip(cas).map(|(path, cas)| store(path, cas)).transpose()?;
        let certified = self.certified(certs)?;
        let defect = Certificate::parse(&certified.cert[0]).as_ref().and_then(Defect::of);
        Ok(Material { identity: Arc::new(certified.into()), defect, roots, validity })
    }

    /// Pairs the key with its certificate, which becomes the first of the chain. rustls' own check is not used, as it
    /// rejects version 1 certificates, which it can serve.
    pub(crate) fn certified(&self, mut certs: Vec<CertificateDer<'static>>) -> Result<CertifiedKey, Error> {
        let der = key(&self.key)?;
        let key = select_provider()?.key_provider.load_private_key(der.clone_key()).map_err(|_| {
            let of_certificate = || advice::unsupported_public_key(&Certificate::parse(&certs[0])?, 4096);
            let kind =
                advice::unsupported_key_type(der.secret_der()).map(str::to_owned).or_else(of_certificate);
            let what = kind.map_or("corrupt or unsupported private key".to_owned(), |kind| {
                format!("unsupported private key type {kind}")
            });
            invalid_contents(&self.key, &format!("{what}: expected {SUPPORTED_KEYS}; {NEW_KEY}"))
        })?;
        if let Some(public) = key.public_key() {
            let matches = |cert: &CertificateDer<'_>| {
                Certificate::parse(cert).is_some_and(|cert| cert.public_key_info == public.as_ref())
            };
            let own = certs.iter().position(matches).ok_or_else(|| {
                let (cert, key) = (shell_word(&self.cert), shell_word(&self.key));
                Error::Together(format!(
                    "the private key in {key} does not match the certificate in {cert}; compare \
                     `openssl pkey -in {key} -pubout` with `openssl x509 -in {cert} -noout -pubkey`"
                ))
            })?;
            certs[..=own].rotate_right(1);
        }
        Ok(CertifiedKey::new(certs, key))
    }

    pub(crate) fn stamps(&self) -> FileStamps {
        let paths = [Some(&self.cert), Some(&self.key), self.ca.as_ref()];
        paths.into_iter().flatten().map(|path| stamp(path)).collect()
    }
}

fn earliest_expiry(certs: &[CertificateDer<'_>]) -> Option<i64> {
    certs.iter().filter_map(|cert| Certificate::parse(cert)?.expiry()).min()
}

fn stamp(path: &Path) -> Option<FileStamp> {
    let found = fs::metadata(path).ok()?;
    Some((
        found.ino(),
        found.size(),
        found.mtime(),
        found.mtime_nsec(),
        [found.mode(), found.uid(), found.gid()],
    ))
}

/// Returns the DNS names and IP addresses of the first certificate in a file that is not a CA.
///
/// # Errors
/// The file holds no usable certificate.
pub fn alternative_names(path: &Path) -> Result<Vec<String>, Error> {
    let certs = certs(path)?;
    let own = certs.iter().filter_map(|cert| Certificate::parse(cert)).find(|cert| !cert.is_ca());
    Ok(own.map(|own| own.alternative_names()).unwrap_or_default())
}

/// The CAs of a file.
pub(crate) fn roots(path: &Path) -> Result<RootCertStore, Error> {
    store(path, certs(path)?)
}

fn store(path: &Path, certs: Vec<CertificateDer<'static>>) -> Result<RootCertStore, Error> {
    // A system's bundle may contain a few such CAs. Only a file without a usable CA is certainly a mistake.
    let unsupported =
        |cert: &CertificateDer<'_>| advice::unsupported_public_key(&Certificate::parse(cert)?, 8192);
    if let Some(kinds) = certs.iter().map(unsupported).collect::<Option<Vec<_>>>() {
        tracing::warn!(
            file = %path.display(),
            "the CA cannot verify certificates: its key is {}, expected {SUPPORTED_KEYS}; {NEW_KEY}",
            kinds.join(", ")
        );
    }
    let mut roots = RootCertStore::empty();
    for (number, cert) in (1..).zip(certs) {
        roots.add(cert).map_err(|_| corrupt_certificate(path, number))?;
    }
    Ok(roots)
}

/// The certificates of a PEM or DER file; at least one.
pub(crate) fn certs(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let bytes = read(path)?;
    if is_der(&bytes) && Certificate::parse(&bytes).is_some() {
        return Ok(vec![bytes.into()]);
    }
    let sections = sections(path, &bytes)?;
    let mut certs = Vec::new();
    for section in sections.iter().filter(|section| CERTIFICATE_LABELS.contains(&section.label.as_str())) {
        let cert = section.decode::<CertificateDer<'static>>("CERTIFICATE");
        let cert = cert.filter(|cert| Certificate::parse(cert).is_some());
        certs.push(cert.ok_or_else(|| corrupt_certificate(path, certs.len() + 1))?);
    }
    if certs.is_empty() {
        return Err(invalid_contents(
            path,
            &format!("no PEM certificate found{}", other_format(path, &bytes, &sections)),
        ));
    }
    Ok(certs)
}

fn key(path: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    let bytes = read(path)?;
    if is_der(&bytes)
        && let Ok(key) = PrivateKeyDer::try_from(bytes.as_slice())
        && !is_pkcs12(&bytes)
    {
        return Ok(key.clone_key());
    }
    let section = key_section(path, &bytes)?;
    section.decode(&section.label).ok_or_else(|| {
        invalid_contents(
            path,
            &format!("corrupt or unsupported private key: expected {SUPPORTED_KEYS}; {NEW_KEY}"),
        )
    })
}

/// The private key of a PEM file, in canonical form.
pub(crate) fn key_pem(path: &Path) -> Result<Vec<u8>, Error> {
    let section = key_section(path, &read(path)?)?;
    Ok(section.text(&section.label).into_bytes())
}

fn key_section(path: &Path, bytes: &[u8]) -> Result<Section, Error> {
    let (mut keys, others): (Vec<_>, Vec<_>) =
        sections(path, bytes)?.into_iter().partition(|section| section.label.ends_with("PRIVATE KEY"));
    match keys.iter().position(|key| !key.is_encrypted()) {
        Some(plain) => Ok(keys.swap_remove(plain)),
        None if keys.is_empty() => Err(invalid_contents(
            path,
            &format!("no PEM private key found{}", other_format(path, bytes, &others)),
        )),
        None => Err(invalid_contents(
            path,
            &format!(
                "encrypted private keys are not supported; decrypt the key with `openssl pkey -in {} -out KEY`",
                shell_word(path)
            ),
        )),
    }
}

fn sections(path: &Path, bytes: &[u8]) -> Result<Vec<Section>, Error> {
    pem::sections(bytes).ok_or_else(|| {
        invalid_contents(path, "invalid or corrupt PEM file: a BEGIN line has no matching END line")
    })
}

/// Whether the file is exactly one DER structure.
fn is_der(bytes: &[u8]) -> bool {
    matches!(x509::element(bytes, x509::SEQUENCE), Some((_, [])))
}

/// A PKCS #12 archive starts with its version, 3.
fn is_pkcs12(bytes: &[u8]) -> bool {
    matches!(x509::element(bytes, x509::SEQUENCE), Some(([2, 1, 3, ..], _)))
}

/// Describes the file's actual format, and how to convert it; empty if that is unknown.
fn other_format(path: &Path, bytes: &[u8], sections: &[Section]) -> String {
    let path = shell_word(path);
    let has = |label: &str| sections.iter().any(|section| section.label.ends_with(label));
    if is_pkcs12(bytes) {
        format!("; convert this PKCS #12 archive with `openssl pkcs12 -in {path} -nodes -out PEM`")
    } else if has("PKCS7") {
        format!("; convert this PKCS #7 bundle with `openssl pkcs7 -in {path} -print_certs -out PEM`")
    } else if has("TRUSTED CERTIFICATE") {
        format!("; remove OpenSSL's trust settings with `openssl x509 -in {path} -out PEM`")
    } else if has("CERTIFICATE REQUEST") {
        "; the file is a certificate request, which a CA must sign first".to_owned()
    } else if has("PRIVATE KEY") {
        "; the file holds a private key".to_owned()
    } else if has("CERTIFICATE") {
        "; the file holds a certificate".to_owned()
    } else if is_der(bytes) {
        format!(
            "; if the file is a private key in DER, convert it with `openssl pkey -inform DER -in {path} -out PEM`"
        )
    } else {
        String::new()
    }
}

fn corrupt_certificate(path: &Path, number: usize) -> Error {
    let what = format!(
        "invalid or corrupt PEM file: certificate {number} cannot be parsed; inspect it with `openssl storeutl \
         -noout -text -certs {}`",
        shell_word(path)
    );
    invalid_contents(path, &what)
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    read_text(path, FILE_BYTES_MAX).map_err(|source| Error::Read { path: path.to_owned(), source })
}

/// Reads a small hand-edited text file, such as a certificate or a password, without any UTF-8 byte-order mark.
///
/// # Errors
/// The file is unreadable, longer than `bytes_max`, or in UTF-16.
pub fn read_text(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let invalid = |what: String| io::Error::new(io::ErrorKind::InvalidData, what);
    if fs::metadata(path)?.len() > bytes_max {
        return Err(invalid(format!(
            "the file is too large: the limit is {bytes_max} bytes; check the path"
        )));
    }
    let mut bytes = fs::read(path)?;
    if bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff") {
        return Err(invalid("the file starts with a UTF-16 byte-order mark; save it as UTF-8".to_owned()));
    }
    if bytes.starts_with("\u{feff}".as_bytes()) {
        bytes.drain(..3);
    }
    Ok(bytes)
}

fn invalid_contents(path: &Path, what: &str) -> Error {
    Error::Contents { path: path.to_owned(), what: what.to_owned() }
}
