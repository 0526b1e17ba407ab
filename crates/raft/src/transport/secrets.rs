//! The shared secrets that authenticate peers.
//!
//! A node has one secret, or two during a rotation, and then accepts peers with either. Changes apply to new
//! connections.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use parking_lot::RwLock;

/// The cluster's shared secrets. Without one, anyone who knows the cluster id can use the peer port. Clones share the
/// list.
#[derive(Clone, Default)]
pub struct Secrets(Arc<AssertUnwindSafe<RwLock<Vec<Bytes>>>>);

impl Secrets {
    /// The length of the shortest valid secret.
    #[doc(hidden)]
    pub const BYTES_MIN: usize = 16;

    /// Replaces all secrets.
    ///
    /// # Errors
    /// There is none, or one is shorter than 16 bytes. The earlier secrets then stay.
    pub fn set(&self, secrets: impl IntoIterator<Item = Vec<u8>>) -> io::Result<()> {
        let secrets: Vec<Bytes> = secrets.into_iter().map(checked).collect::<io::Result<_>>()?;
        if secrets.is_empty() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "no secret: expected at least one"));
        }
        *self.0.write() = secrets;
        Ok(())
    }

    /// Adds a secret, or moves it, to the front. Nodes started from the same options share the list, and each adds its
    /// own.
    ///
    /// # Errors
    /// It is shorter than 16 bytes.
    pub fn add(&self, secret: Vec<u8>) -> io::Result<()> {
        let (secret, mut known) = (checked(secret)?, self.0.write());
        known.retain(|other| *other != secret);
        known.insert(0, secret);
        Ok(())
    }

    pub(crate) fn current(&self) -> Vec<Bytes> {
        self.0.read().clone()
    }
}

fn checked(secret: Vec<u8>) -> io::Result<Bytes> {
    if secret.len() < Secrets::BYTES_MIN {
        let problem = format!("the secret is too short: expected at least {} bytes", Secrets::BYTES_MIN);
        return Err(io::Error::new(io::ErrorKind::InvalidInput, problem));
    }
    Ok(secret.into())
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secrets(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "the secret of last year";
    const NEW: &str = "the secret of this year";

    #[test]
    fn adding_a_secret_twice_stores_it_once() {
        let secrets = Secrets::default();
        for secret in [OLD, NEW, OLD] {
            secrets.clone().add(secret.into()).unwrap();
        }
        assert_eq!(secrets.current(), [OLD, NEW]);
    }

    #[test]
    fn no_change_weakens_the_secrets() {
        let secrets = Secrets::default();
        secrets.set([OLD.into()]).unwrap();
        for result in [secrets.set([]), secrets.set([NEW.into(), vec![]]), secrets.add(vec![7; 15])] {
            assert_eq!(result.unwrap_err().kind(), io::ErrorKind::InvalidInput);
        }
        assert_eq!(secrets.current(), [OLD]);
    }
}
