//! The tokens of JSON, with the error messages of Redis' `cjson`.

use std::borrow::Cow;

#[derive(Debug, Clone)]
pub(crate) enum Token<'a> {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    Text(Cow<'a, [u8]>),
    Number(f64),
    Boolean(bool),
    Null,
    Colon,
    Comma,
    End,
    Invalid(&'static str),
}

impl Token<'_> {
    fn name(&self) -> &'static str {
        match self {
            Token::ObjectBegin => "T_OBJ_BEGIN",
            Token::ObjectEnd => "T_OBJ_END",
            Token::ArrayBegin => "T_ARR_BEGIN",
            Token::ArrayEnd => "T_ARR_END",
            Token::Text(_) => "T_STRING",
            Token::Number(_) => "T_NUMBER",
            Token::Boolean(_) => "T_BOOLEAN",
            Token::Null => "T_NULL",
            Token::Colon => "T_COLON",
            Token::Comma => "T_COMMA",
            Token::End => "T_END",
            Token::Invalid(why) => why,
        }
    }
}

pub(crate) struct Lexer<'a> {
    bytes: &'a [u8],
    /// Whether hexadecimal numbers, `inf` and `nan` are accepted.
    accepts_invalid: bool,
    at: usize,
    token_at: usize,
}

impl<'a> Lexer<'a> {
    pub(crate) fn new(bytes: &'a [u8], accepts_invalid: bool) -> Lexer<'a> {
        Lexer { bytes, accepts_invalid, at: 0, token_at: 0 }
    }

    /// The error message for the last token.
    pub(crate) fn expected(&self, what: &str, found: &Token<'_>) -> String {
        format!("Expected {what} but found {} at character {}", found.name(), self.token_at + 1)
    }

    /// The error message for an array or object that has just been opened.
    pub(crate) fn too_deep(&self, depth: usize) -> String {
        format!("Found too many nested data structures ({depth}) at character {}", self.at)
    }

    pub(crate) fn next(&mut self) -> Token<'a> {
        while let Some(b' ' | b'\t' | b'\n' | b'\r') = self.bytes.get(self.at) {
            self.at += 1;
        }
        self.token_at = self.at;
        let rest = &self.bytes[self.at..];
        let (token, len) = match rest.first() {
            None => return Token::End,
            Some(b'{') => (Token::ObjectBegin, 1),
            Some(b'}') => (Token::ObjectEnd, 1),
            Some(b'[') => (Token::ArrayBegin, 1),
            Some(b']') => (Token::ArrayEnd, 1),
            Some(b',') => (Token::Comma, 1),
            Some(b':') => (Token::Colon, 1),
            Some(b'"') => return self.text(),
            Some(b'-' | b'0'..=b'9') => return self.number(),
            _ if rest.starts_with(b"true") => (Token::Boolean(true), 4),
            _ if rest.starts_with(b"false") => (Token::Boolean(false), 5),
            _ if rest.starts_with(b"null") => (Token::Null, 4),
            _ if self.accepts_invalid && starts_non_finite(rest) => return self.number(),
            _ => (Token::Invalid("invalid token"), 0),
        };
        self.at += len;
        token
    }

    /// Reads a number like C's `strtod`, which also accepts hexadecimal, `inf` and `nan`.
    fn number(&mut self) -> Token<'a> {
        let rest = &self.bytes[self.at..];
        let (sign, digits) = match rest {
            [b'-', digits @ ..] => (-1.0, digits),
            [b'+', digits @ ..] => (1.0, digits),
            digits => (1.0, digits),
        };
        let prefix = rest.len() - digits.len();
        let is_nonstandard = match digits {
            [b'0', b'x' | b'X', ..] | [b'0', b'0'..=b'9', ..] => true,
            digits => starts_non_finite(digits),
        };
        if is_nonstandard && !self.accepts_invalid {
            return Token::Invalid("invalid number");
        }
        let (number, len) = match digits {
            [b'0', b'x' | b'X', hexadecimal @ ..] => {
                let len = hexadecimal.iter().take_while(|byte| byte.is_ascii_hexdigit()).count();
                let digit = |byte: &u8| f64::from(char::from(*byte).to_digit(16).unwrap_or(0));
                (hexadecimal[..len].iter().fold(0.0, |sum, byte| sum * 16.0 + digit(byte)), len + 2)
            }
            digits if starts_with_word(digits, b"infinity") => (f64::INFINITY, 8),
            digits if starts_with_word(digits, b"inf") => (f64::INFINITY, 3),
            digits if starts_with_word(digits, b"nan") => (f64::NAN, 3),
            digits => {
                let len = decimal_len(digits);
                match std::str::from_utf8(&digits[..len]).ok().and_then(|text| text.parse::<f64>().ok()) {
                    Some(number) => (number, len),
                    None => return Token::Invalid("invalid number"),
                }
            }
        };
        self.at += prefix + len;
        Token::Number(sign * number)
    }

    fn text(&mut self) -> Token<'a> {
        let rest = &self.bytes[self.at + 1..];
        let plain = rest.iter().position(|byte| matches!(byte, b'"' | b'\\')).unwrap_or(rest.len());
        let mut at = self.at + 1 + plain;
        if rest.get(plain) == Some(&b'"') {
            self.at = at + 1;
            return Token::Text(Cow::Borrowed(&rest[..plain]));
        }
        let mut text = rest[..plain].to_vec();
        loop {
            match self.bytes[at..] {
                [] => return Token::Invalid("unexpected end of string"),
                [b'"', ..] => break,
                [b'\\', b'u', ..] => match unescape_unicode(&self.bytes[at..], &mut text) {
                    Some(len) => at += len,
                    None => {
                        self.token_at = at;
                        return Token::Invalid("invalid unicode escape code");
                    }
                },
                [b'\\', escaped, ..] => {
                    text.push(match escaped {
                        b'"' | b'\\' | b'/' => escaped,
                        b'b' => 8,
                        b't' => b'\t',
                        b'n' => b'\n',
                        b'f' => 12,
                        b'r' => b'\r',
                        _ => {
                            self.token_at = at;
                            return Token::Invalid("invalid escape code");
                        }
                    });
                    at += 2;
                }
                [byte, ..] => {
                    text.push(byte);
                    at += 1;
                }
            }
        }
        self.at = at + 1;
        Token::Text(Cow::Owned(text))
    }
}

fn starts_with_word(bytes: &[u8], word: &[u8]) -> bool {
    bytes.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word))
}

/// Whether infinity or not-a-number begins here, with a sign or without.
fn starts_non_finite(bytes: &[u8]) -> bool {
    let bytes = match bytes {
        [b'-' | b'+', rest @ ..] => rest,
        bytes => bytes,
    };
    starts_with_word(bytes, b"inf") || starts_with_word(bytes, b"nan")
}

/// Returns the length of the leading decimal number.
fn decimal_len(bytes: &[u8]) -> usize {
    let digits = |from: usize| bytes[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let mut len = digits(0);
    if bytes.get(len) == Some(&b'.') {
        len += 1 + digits(len + 1);
    }
    if let Some(b'e' | b'E') = bytes.get(len) {
        let sign = usize::from(matches!(bytes.get(len + 1), Some(b'+' | b'-')));
        if let exponent @ 1.. = digits((len + 1 + sign).min(bytes.len())) {
            len += 1 + sign + exponent;
        }
    }
    len
}

/// Appends a `\uXXXX` escape or a surrogate pair as UTF-8, and returns the bytes consumed.
fn unescape_unicode(bytes: &[u8], text: &mut Vec<u8>) -> Option<usize> {
    let unit = |at: usize| {
        let digits = bytes.get(at..at + 4)?;
        let all = digits.iter().all(u8::is_ascii_hexdigit);
        u32::from_str_radix(std::str::from_utf8(digits).ok().filter(|_| all)?, 16).ok()
    };
    let first = unit(2)?;
    let (code, len) = if first & 0xf800 == 0xd800 {
        // A high surrogate must come first, and a low one must follow.
        if first & 0x400 != 0 || bytes.get(6..8) != Some(b"\\u") {
            return None;
        }
        let second = unit(8)?;
        if second & 0xfc00 != 0xdc00 {
            return None;
        }
        (0x1_0000 + ((first & 0x3ff) << 10 | second & 0x3ff), 12)
    } else {
        (first, 6)
    };
    let character = char::from_u32(code)?;
    text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
    Some(len)
}
