//! The secrets by which nodes of a cluster know each other.
//!
//! There is one, or two while it is replaced: a node that knows both gets along with nodes that know either. New ones hold
//! for connections that are made from then on.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;

/// What proves to peers, and they to us, that we belong together. Without any the peer port is open to all who know the
/// cluster id. Copies share their secrets.
#[derive(Clone, Default)]
pub struct Secrets(Arc<RwLock<Vec<Bytes>>>);

impl Secrets {
    /// These are known from now on, and no others.
    pub fn set(&self, secrets: impl IntoIterator<Item = Vec<u8>>) {
        *self.0.write() = secrets.into_iter().map(Bytes::from).collect();
    }

    /// One more is known, before all others. Options that start several nodes share their secrets, and add it for each.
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
    fn a_secret_that_is_added_again_is_known_once() {
        let secrets = Secrets::default();
        for secret in ["old", "new", "old"] {
            secrets.clone().add(secret.into());
        }
        assert_eq!(secrets.current(), ["old", "new"]);
    }
}
