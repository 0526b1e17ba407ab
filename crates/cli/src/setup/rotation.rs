//! Credential rotation in the operator's directory. `--rotate` adds a new value beside the old one, and `--retire`
//! removes the old one. The hosts install each step before the next, so they always accept each other.

use clap::ValueEnum;
use quorate_tls::Authority;

use super::changes::Changes;
use super::init::{CA_KEY, random_secret};
use super::{ADMIN_TOKEN, CA_CERTIFICATE, SECRET};
use crate::exit::Failure;
use crate::usage;

/// While the CA is replaced: the new one's certificates. `ca.crt` then has those of both.
pub(super) const NEXT_CA_CERTIFICATE: &str = "ca.next.crt";
const OLD_CA_KEY: &str = "ca.key.old";

/// A credential that all hosts share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Credential {
    /// The secret with which the nodes authenticate each other.
    Secret,
    /// The token of the admin API.
    AdminToken,
    /// The certificate authority.
    Ca,
}

impl Credential {
    pub(super) fn name(self) -> &'static str {
        match self {
            Credential::Secret => SECRET,
            Credential::AdminToken => ADMIN_TOKEN,
            Credential::Ca => "ca",
        }
    }
}

/// Adds a new value, unless a rotation has begun. `given_ca` is the operator's own new CA.
pub(super) fn begin(
    credential: Credential,
    given_ca: Option<&str>,
    changes: &mut Changes<'_>,
) -> Result<(), Failure> {
    if credential == Credential::Ca {
        return begin_ca(given_ca, changes);
    }
    let name = credential.name();
    let text = changes.existing(name)?;
    match secrets(&text).len() {
        0 => Err(usage(format!(
            "{name} starts with #, so it cannot be rotated gradually; replace the file's text"
        ))),
        1 => changes.write(name, &format!("{}\n{}", text.trim_end(), random_secret()?)),
        _ => Ok(()),
    }
}

/// Removes all values but the newest.
pub(super) fn finish(credential: Credential, changes: &mut Changes<'_>) -> Result<(), Failure> {
    let name = credential.name();
    let idle =
        || usage(format!("no rotation of {name} has begun; start with `quorate init --rotate {name}`"));
    if credential == Credential::Ca {
        let next = changes.read(NEXT_CA_CERTIFICATE)?.ok_or_else(idle)?;
        changes.remove(NEXT_CA_CERTIFICATE);
        changes.remove(OLD_CA_KEY);
        return changes.write(CA_CERTIFICATE, &next);
    }
    match secrets(&changes.existing(name)?)[..] {
        [_, .., newest] => changes.write(name, &format!("{newest}\n")),
        _ => Err(idle()),
    }
}

/// Creates a CA, writes its key, and returns its certificate.
pub(super) fn create_ca(changes: &mut Changes<'_>) -> Result<String, Failure> {
    // The random part keeps the CAs of two clusters apart in one trust store.
    let created = Authority::create(&format!("Quorate CA {}", &random_secret()?[..8])).map_err(usage)?;
    changes.write(CA_KEY, &created.key)?;
    Ok(created.certificate)
}

fn begin_ca(given: Option<&str>, changes: &mut Changes<'_>) -> Result<(), Failure> {
    if changes.read(NEXT_CA_CERTIFICATE)?.is_some_and(|next| given.is_none_or(|given| given == next)) {
        return Ok(());
    }
    let trusted = changes.existing(CA_CERTIFICATE)?;
    if let Some(old) = changes.read(CA_KEY)? {
        changes.write(OLD_CA_KEY, &old)?;
    }
    let next = match given {
        Some(given) => {
            changes.remove(CA_KEY);
            given.to_owned()
        }
        None => create_ca(changes)?,
    };
    changes.write(CA_CERTIFICATE, &format!("{}\n{next}", trusted.trim_end()))?;
    changes.write(NEXT_CA_CERTIFICATE, &next)
}

fn secrets(text: &str) -> Vec<&str> {
    text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).collect()
}
