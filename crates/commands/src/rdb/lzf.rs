//! LZF, in which Redis compresses strings.
//!
//! ```text
//! 000lllll  bytes…            the next l+1 bytes as they are
//! lllooooo  oooooooo          l+2 bytes that came o+1 bytes before
//! 111ooooo  llllllll oooooooo as before, l+9 bytes
//! ```

/// Decompresses to exactly `len` bytes. Returns `None` if the input is corrupt.
pub(super) fn decompress(mut input: &[u8], len: usize) -> Option<Vec<u8>> {
    // A reference expands to at most 264 bytes, which bounds the allocation for an untrusted `len`.
    if len / LONGEST_REFERENCE > input.len() {
        return None;
    }
    let mut out = Vec::with_capacity(len);
    while let Some((&control, rest)) = input.split_first() {
        input = rest;
        if control < 0x20 {
            let (literal, rest) = input.split_at_checked(usize::from(control) + 1)?;
            out.extend_from_slice(literal);
            input = rest;
        } else {
            let mut count = usize::from(control >> 5) + 2;
            if count == 9 {
                let (&more, rest) = input.split_first()?;
                count += usize::from(more);
                input = rest;
            }
            let (&low, rest) = input.split_first()?;
            input = rest;
            let back = (usize::from(control & 0x1f) << 8 | usize::from(low)) + 1;
            let start = out.len().checked_sub(back)?;
            // The source may overlap the bytes being written, which then repeat it.
            while count > 0 {
                let step = count.min(out.len() - start);
                out.extend_from_within(start..start + step);
                count -= step;
            }
        }
        if out.len() > len {
            return None;
        }
    }
    (out.len() == len).then_some(out)
}

const LONGEST_REFERENCE: usize = 264;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_and_references() {
        assert_eq!(decompress(b"\x02abc", 3).as_deref(), Some(&b"abc"[..]));
        assert_eq!(decompress(b"\x02abc\x20\x02", 6).as_deref(), Some(&b"abcabc"[..]));
        assert_eq!(decompress(b"\x02abc\xc0\x02", 11).as_deref(), Some(&b"abcabcabcab"[..]));
        // A run: one byte, and references to the byte before.
        let run = decompress(b"\x00x\xe0\xff\x00", 265).expect("a run");
        assert!(run.len() == 265 && run.iter().all(|byte| *byte == b'x'));
    }

    #[test]
    fn corrupt_input_is_rejected() {
        for corrupted in [
            &b"\x02ab"[..],
            b"\x20\x00",
            b"\x02abc\x20\x03",
            b"\x02abc\xe0",
            b"\x02abc\xe0\x01",
            b"\x02abc\x20",
        ] {
            assert_eq!(decompress(corrupted, 6), None, "{corrupted:?}");
        }
        assert_eq!(decompress(b"\x02abc", 2), None);
        assert_eq!(decompress(b"\x02abc", 4), None);
        assert_eq!(decompress(b"\x02abc", usize::MAX), None);
    }
}
