//! The parts of `cjson` that need no Lua: its options, and writing strings.

/// The options of `cjson`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct JsonOptions {
    pub(crate) sparse_convert: bool,
    pub(crate) sparse_ratio: i64,
    pub(crate) sparse_safe: i64,
    pub(crate) encode_depth_max: i64,
    pub(crate) decode_depth_max: i64,
    pub(crate) number_digits: i64,
    pub(crate) encode_invalid: NonFinite,
    pub(crate) decode_invalid: bool,
    pub(crate) keep_buffer: bool,
    /// Whether decoded arrays get a metatable that marks them. V2 only.
    pub(crate) marks_arrays: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NonFinite {
    Rejected,
    Written,
    Null,
}

impl Default for JsonOptions {
    fn default() -> JsonOptions {
        JsonOptions {
            sparse_convert: false,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_depth_max: 1000,
            decode_depth_max: 1000,
            number_digits: 14,
            encode_invalid: NonFinite::Rejected,
            decode_invalid: true,
            keep_buffer: true,
            marks_arrays: false,
        }
    }
}

/// The length of a string after escaping, without the quotes.
pub(crate) fn escaped_len(bytes: &[u8]) -> usize {
    let escaped = |byte: &u8| match byte {
        0..=31 | 127 => 6,
        b'"' | b'\\' | b'/' => 2,
        _ => 1,
    };
    bytes.iter().map(escaped).sum()
}

/// Appends a string with quotes and escapes.
pub(crate) fn write_string(out: &mut Vec<u8>, mut bytes: &[u8]) {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    out.push(b'"');
    while let Some(at) = bytes.iter().position(|byte| matches!(byte, 0..=31 | 127 | b'"' | b'\\' | b'/')) {
        out.extend_from_slice(&bytes[..at]);
        out.push(b'\\');
        match bytes[at] {
            8 => out.push(b'b'),
            b'\t' => out.push(b't'),
            b'\n' => out.push(b'n'),
            12 => out.push(b'f'),
            b'\r' => out.push(b'r'),
            byte @ (b'"' | b'\\' | b'/') => out.push(byte),
            byte => out.extend([b'u', b'0', b'0', HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 15)]]),
        }
        bytes = &bytes[at + 1..];
    }
    out.extend_from_slice(bytes);
    out.push(b'"');
}
