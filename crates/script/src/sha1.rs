//! SHA-1, by which scripts are named. Nothing relies on it being hard to forge: who can load scripts can run them.

/// The digest of `bytes`, as 40 hexadecimal digits.
pub fn sha1_hex(bytes: &[u8]) -> String {
    let mut state = [0x6745_2301_u32, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476, 0xc3d2_e1f0];
    let mut padded_tail = Vec::with_capacity(128);
    let whole = bytes.len() / 64 * 64;
    padded_tail.extend_from_slice(&bytes[whole..]);
    padded_tail.push(0x80);
    while padded_tail.len() % 64 != 56 {
        padded_tail.push(0);
    }
    padded_tail.extend_from_slice(&(bytes.len() as u64 * 8).to_be_bytes());
    for block in bytes[..whole].chunks_exact(64).chain(padded_tail.chunks_exact(64)) {
        compress(&mut state, block);
    }
    let [a, b, c, d, e] = state;
    format!("{a:08x}{b:08x}{c:08x}{d:08x}{e:08x}")
}

fn compress(state: &mut [u32; 5], block: &[u8]) {
    let mut words = [0_u32; 16];
    for (word, bytes) in words.iter_mut().zip(block.chunks_exact(4)) {
        *word = u32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]);
    }
    let mut registers = *state;
    rounds::<0>(&mut registers, &mut words, 0x5a82_7999, |b, c, d| b & c | !b & d);
    rounds::<20>(&mut registers, &mut words, 0x6ed9_eba1, |b, c, d| b ^ c ^ d);
    rounds::<40>(&mut registers, &mut words, 0x8f1b_bcdc, |b, c, d| b & c | b & d | c & d);
    rounds::<60>(&mut registers, &mut words, 0xca62_c1d6, |b, c, d| b ^ c ^ d);
    for (word, add) in state.iter_mut().zip(registers) {
        *word = word.wrapping_add(add);
    }
}

/// The twenty rounds from `FIRST` on. `words` holds the last sixteen words of the message schedule.
fn rounds<const FIRST: usize>(
    registers: &mut [u32; 5],
    words: &mut [u32; 16],
    constant: u32,
    mix: impl Fn(u32, u32, u32) -> u32,
) {
    for i in FIRST..FIRST + 20 {
        if i >= 16 {
            words[i % 16] =
                (words[(i - 3) % 16] ^ words[(i - 8) % 16] ^ words[(i - 14) % 16] ^ words[i % 16])
                    .rotate_left(1);
        }
        let [a, b, c, d, e] = *registers;
        let next = a
            .rotate_left(5)
            .wrapping_add(mix(b, c, d))
            .wrapping_add(e)
            .wrapping_add(constant)
            .wrapping_add(words[i % 16]);
        *registers = [next, a, b.rotate_left(30), c, d];
    }
}

#[cfg(test)]
mod tests {
    use super::sha1_hex;

    #[test]
    fn digests_of_the_standard() {
        assert_eq!(sha1_hex(b""), "da39a3ee5e6b4b0d3255bfef95601890afd80709");
        assert_eq!(sha1_hex(b"abc"), "a9993e364706816aba3e25717850c26c9cd0d89d");
        let long = b"abcdbcdecdefdefgefghfghighijhijkijkljklmklmnlmnomnopnopq";
        assert_eq!(sha1_hex(long), "84983e441c3bd26ebaae4aa1f95129e5e54670f1");
        assert_eq!(sha1_hex(&[b'a'; 1_000_000]), "34aa973cd4c4daa4f61eeb2bdbad27316534016f");
    }
}
