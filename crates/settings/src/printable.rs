//! Escaping of text from files, flags and servers before it is printed to a terminal.

use std::borrow::Cow;

/// Escapes control characters, and the invisible characters that reorder text. Line feeds and tabs are kept. The escapes
/// have the form `\u001b`, so JSON and TOML stay valid.
#[must_use]
pub fn printable(text: &str) -> Cow<'_, str> {
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if needs_escape(c) {
            escaped.push_str(&format!("\\u{:04x}", u32::from(c)));
        } else {
            escaped.push(c);
        }
    }
    Cow::Owned(escaped)
}

fn needs_escape(c: char) -> bool {
    (c.is_control() && c != '\n' && c != '\t')
        || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escape_sequences_are_shown_instead_of_executed() {
        assert_eq!(printable("a\u{1b}[2J\r\u{9b}\u{202e}"), r"a\u001b[2J\u000d\u009b\u202e");
        assert_eq!(printable("größe\t\"x\"\n"), "größe\t\"x\"\n");
    }
}
