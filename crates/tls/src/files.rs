//! Certificates and keys in PEM files.
//!
//! For: reading them, and noticing that they are others than before. Leaves to others: what they are used for.
//! Invariant: an error names the file and what is wrong with it, and quotes none of it.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::Error;
use crate::validity::{Validity, first_end};

/// The largest file that is read, so that a wrong path does not read a disk into memory.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The files of one end of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Files {
    /// The certificate, and behind it those between it and the CA, if any.
    pub cert: PathBuf,
    /// Its private key, not encrypted.
    pub key: PathBuf,
    /// The CAs whose certificates are trusted.
    pub ca: Option<PathBuf>,
}

/// What the files hold.
pub(crate) struct Material {
    pub(crate) certs: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
    pub(crate) roots: Option<RootCertStore>,
    pub(crate) validity: Validity,
}

/// What a file looked like from outside: another inode, size or time of change is another file.
pub(crate) type Mark = Vec<Option<(u64, u64, i64, i64)>>;

impl Files {
    pub(crate) fn load(&self) -> Result<Material, Error> {
        let cas = self.ca.as_deref().map(certs).transpose()?;
        let certs = certs(&self.cert)?;
        let validity = Validity { own: first_end(&certs), ca: cas.as_deref().and_then(first_end) };
        let roots = self.ca.as_deref().zip(cas).map(|(path, cas)| store(path, cas)).transpose()?;
        Ok(Material { certs, key: key(&self.key)?, roots, validity })
    }

    /// How the files look now, to be compared with how they looked before.
    pub(crate) fn mark(&self) -> Mark {
        let paths = [Some(&self.cert), Some(&self.key), self.ca.as_ref()];
        paths.into_iter().flatten().map(|path| mark(path)).collect()
    }
}

fn mark(path: &Path) -> Option<(u64, u64, i64, i64)> {
    let found = fs::metadata(path).ok()?;
    Some((found.ino(), found.size(), found.mtime(), found.mtime_nsec()))
}

/// The CAs of a file.
pub(crate) fn roots(path: &Path) -> Result<RootCertStore, Error> {
    store(path, certs(path)?)
}

fn store(path: &Path, certs: Vec<CertificateDer<'static>>) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    for cert in certs {
        roots.add(cert).map_err(|error| contents(path, &format!("invalid CA certificate: {error}")))?;
    }
    Ok(roots)
}

pub(crate) fn certs(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let bytes = read(path)?;
    let certs = CertificateDer::pem_slice_iter(&bytes)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|_| contents(path, "invalid or corrupt PEM file"))?;
    if certs.is_empty() {
        return Err(contents(path, "no PEM certificate found"));
    }
    Ok(certs)
}

fn key(path: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    let bytes = read(path)?;
    PrivateKeyDer::from_pem_slice(&bytes).map_err(|_| {
        let encrypted = bytes.windows(9).any(|part| part == b"ENCRYPTED");
        contents(
            path,
            if encrypted {
                "encrypted private keys are not supported; decrypt the key with `openssl pkey`"
            } else {
                "no PEM private key found"
            },
        )
    })
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, Error> {
    read_text(path, FILE_BYTES_MAX).map_err(|source| Error::Read { path: path.to_owned(), source })
}

/// Reads a small text that somebody has put into a file: a certificate, a password. Editors of Windows begin it with a
/// byte-order mark, which no editor shows; it is left out.
///
/// # Errors
/// The file cannot be read, is longer than `bytes_max`, or is in UTF-16, where every second byte would be zero.
pub fn read_text(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let wrong = |what: String| io::Error::new(io::ErrorKind::InvalidData, what);
    if fs::metadata(path)?.len() > bytes_max {
        return Err(wrong(format!("the file is too large: the limit is {bytes_max} bytes; check the path")));
    }
    let mut bytes = fs::read(path)?;
    if bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff") {
        return Err(wrong("the file starts with a UTF-16 byte-order mark; save it as UTF-8".to_owned()));
    }
    if bytes.starts_with("\u{feff}".as_bytes()) {
        bytes.drain(..3);
    }
    Ok(bytes)
}

fn contents(path: &Path, what: &str) -> Error {
    Error::Contents { path: path.to_owned(), what: what.to_owned() }
}
