//! The seed under which every map hashes its keys.

use std::hash::Hasher;

use siphasher::sip::SipHasher13;

/// The hash seed. It is replicated, so that all nodes iterate in one order, and secret, to prevent hash flooding.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Seed(pub [u8; 16]);

impl Seed {
    /// SipHash-1-3 of the key's bytes. Part of the snapshot's meaning: it never changes.
    pub fn hash(&self, key: &[u8]) -> u64 {
        let mut hasher = SipHasher13::new_with_key(&self.0);
        // `write`, not `Hash for [u8]`: the latter mixes in the length as a `usize`.
        hasher.write(key);
        hasher.finish()
    }
}

impl std::fmt::Debug for Seed {
    /// Hides the bytes: a client that knows them can flood one bucket.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Seed(..)")
    }
}
