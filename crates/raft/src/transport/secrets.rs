//! The shared secrets that authenticate peers.
//!
//! A node has one secret, or two during a rotation, and then accepts peers with either. Changes apply to new
//! connections.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;

/// The cluster's shared secrets. Without one, anyone who knows the cluster id can use the peer port. Clones share the
/// list.
#[derive(Clone, Default)]
pub struct Secrets(Arc<AssertUnwindSafe<RwLock<Vec<Bytes>>>>);

impl Secrets {
    /// Replaces all secrets.
    pub fn set(&self, secrets: impl IntoIterator<Item = Vec<u8>>) {
        *self.0.write() = secrets.into_iter().map(Bytes::from).collect();
    }

    /// Adds a secret, or moves it, to the front. Nodes started from the same options share the list, and each adds its
    /// own.
    pub fn add(&self, secret: Vec<u8>) {
        let (secret, mut known) = (Bytes::from(secret), self.0.write());
        known.retain(|other| *other != secret);
        known.insert(0, secret);
    }

    pub(crate) fn current(&self) -> Vec<Bytes> {
        self.0.read().clone()
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secrets(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adding_a_secret_twice_stores_it_once() {
        let secrets = Secrets::default();
        for secret in ["old", "new", "old"] {
            secrets.clone().add(secret.into());
        }
        assert_eq!(secrets.current(), ["old", "new"]);
    }
}
