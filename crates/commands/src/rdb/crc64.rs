//! The checksum of Redis' payloads: CRC-64 by Jones, reflected, without inversion.

use crc_fast::{CrcAlgorithm, Digest};

/// The checksum of these bytes.
pub fn crc64(bytes: &[u8]) -> u64 {
    crc64_update(0, bytes)
}

/// Continues the checksum `crc` over more bytes.
pub fn crc64_update(crc: u64, bytes: &[u8]) -> u64 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc64Redis, crc);
    digest.update(bytes);
    digest.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_check_value_is_that_of_redis() {
        assert_eq!(crc64(b"123456789"), 0xe9c6_d914_c4b8_d9ca);
    }

    #[test]
    fn parts_of_any_length_agree_with_a_bitwise_checksum() {
        /// The polynomial 0xad93d23594c935a9 with its bits reversed.
        const POLYNOMIAL: u64 = 0x95ac_9329_ac4b_c9b5;
        let shift = |crc: u64, _| (crc >> 1) ^ ((crc & 1) * POLYNOMIAL);
        let mut rng = quorate_keyspace::Rng::from_u64(1);
        for len in 0..600 {
            let bytes: Vec<u8> = (0..len).map(|_| rng.next_u64() as u8).collect();
            let expected = bytes.iter().fold(0, |crc, byte| (0..8).fold(crc ^ u64::from(*byte), shift));
            let (first, second) = bytes.split_at(rng.index(len + 1));
            assert_eq!(crc64_update(crc64(first), second), expected, "{len} bytes");
        }
    }
}
