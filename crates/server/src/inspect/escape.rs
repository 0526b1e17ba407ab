//! A reversible text form of binary keys and values: UTF-8 stays as it is, a backslash is doubled, and invalid bytes
//! and invisible characters become `\xNN`.

/// Escapes a key name.
pub(super) fn escape(bytes: &[u8]) -> String {
    escape_except(bytes, &[])
}

/// Escapes a value. Line feeds and tabs are kept.
pub(super) fn escape_value(bytes: &[u8]) -> String {
    escape_except(bytes, &['\n', '\t'])
}

fn escape_except(bytes: &[u8], kept: &[char]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character == '\\' {
                text.push_str("\\\\");
            } else if is_invisible(character) && !kept.contains(&character) {
                push_hex(&mut text, character.encode_utf8(&mut [0; 4]).as_bytes());
            } else {
                text.push(character);
            }
        }
        push_hex(&mut text, chunk.invalid());
    }
    text
}

/// Control, zero-width and bidirectional characters, which would let one name look like another.
fn is_invisible(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

fn push_hex(text: &mut String, bytes: &[u8]) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    for byte in bytes {
        text.push_str("\\x");
        text.extend([byte >> 4, byte & 15].map(|digit| char::from(DIGITS[usize::from(digit)])));
    }
}

/// Reverses [`escape`]. Returns `None` if a backslash starts neither `\\` nor `\xNN`.
pub(super) fn unescape(text: &str) -> Option<Vec<u8>> {
    let (mut bytes, mut rest) = (Vec::new(), text.as_bytes());
    while let Some(&first) = rest.first() {
        let (byte, length) = match rest {
            [b'\\', b'\\', ..] => (b'\\', 2),
            [b'\\', ..] => (hex_escape(rest)?, 4),
            _ => (first, 1),
        };
        bytes.push(byte);
        rest = &rest[length..];
    }
    Some(bytes)
}

/// Converts a glob pattern in which `\xNN` stands for a literal byte into one that `SCAN` would take.
pub(super) fn unescape_pattern(text: &str) -> Vec<u8> {
    let (mut bytes, mut rest) = (Vec::new(), text.as_bytes());
    while let Some(&first) = rest.first() {
        if let Some(byte) = hex_escape(rest) {
            bytes.extend([b'\\', byte]);
            rest = &rest[4..];
        } else {
            let (part, after) = rest.split_at(if first == b'\\' { rest.len().min(2) } else { 1 });
            bytes.extend_from_slice(part);
            rest = after;
        }
    }
    bytes
}

/// The byte of a leading `\xNN`.
fn hex_escape(text: &[u8]) -> Option<u8> {
    let [b'\\', b'x', high, low, ..] = *text else { return None };
    let digit = |digit: u8| char::from(digit).to_digit(16);
    u8::try_from(digit(high)? * 16 + digit(low)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_survives_a_round_trip() {
        assert_eq!(escape("é\\\n\u{202e}<b>".as_bytes()), r"é\\\x0a\xe2\x80\xae<b>");
        assert_eq!(escape_value(b"a\n\xff"), "a\n\\xff");
        for pair in 0..=u16::MAX {
            let name = [&pair.to_be_bytes()[..], b"41"].concat();
            assert_eq!(unescape(&escape(&name)), Some(name));
        }
        for invalid in ["\\", r"\n", r"\x4", r"\x+4"] {
            assert_eq!(unescape(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn a_hex_escape_in_a_pattern_is_a_literal_byte() {
        assert_eq!(unescape_pattern(r"\x2a*\\x41\?\"), br"\**\\x41\?\");
    }
}
