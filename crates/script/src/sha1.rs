//! SHA-1, which names scripts. Nothing relies on its collision resistance: a client that can load scripts can run them.

use data_encoding::HEXLOWER;
use sha1::{Digest, Sha1};

/// Returns the digest of `bytes` as 40 lower-case hexadecimal digits.
pub fn sha1_hex(bytes: &[u8]) -> String {
    HEXLOWER.encode(&Sha1::digest(bytes))
}

#[cfg(test)]
mod tests {
    use super::sha1_hex;

    #[test]
    fn digests_match_the_standard() {
        assert_eq!(sha1_hex(b""), "da39a3ee5e6b4b0d3255bfef95601890afd80709");
        assert_eq!(sha1_hex(b"abc"), "a9993e364706816aba3e25717850c26c9cd0d89d");
        let long = b"abcdbcdecdefdefgefghfghighijhijkijkljklmklmnlmnomnopnopq";
        assert_eq!(sha1_hex(long), "84983e441c3bd26ebaae4aa1f95129e5e54670f1");
        assert_eq!(sha1_hex(&[b'a'; 1_000_000]), "34aa973cd4c4daa4f61eeb2bdbad27316534016f");
    }
}
