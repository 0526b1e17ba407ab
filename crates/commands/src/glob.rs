//! Glob matching, compatible with Redis' `stringmatchlen`.
//!
//! - Syntax: `*`, `?`, `[a-z]`, `[^x]` and `\x`. An unterminated class ends with the pattern.
//! - Class ranges compare signed bytes, like `char` in Redis on x86-64.
//! - A match fails after `STARS_MAX` stars, which is Redis' recursion limit.
//! - Time is linear in the text and there is no recursion. Every construct but `*` consumes one byte, so only the last
//!   `*` needs backtracking, and that has a budget.
//!
//! Callers handle the shortcut that a lone `*` also matches the empty string.

/// The most stars that a match may pass. Adjacent stars count once, and a trailing one not at all.
const STARS_MAX: usize = 1000;

/// The backtracking budget in pattern bytes: per byte of text, plus a constant. A match fails beyond it, which takes a
/// long run between two stars and a text that nearly matches it many times.
const BACKTRACK_BYTES_PER_BYTE: usize = 256;
const BACKTRACK_BYTES: usize = 1024 * 1024;

/// True if `text` matches `pattern`.
///
/// The empty text matches the empty pattern only, as in Redis: not even `*`.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    search(pattern, text, false)
}

/// As [`matches`](matches()), ignoring the case of ASCII letters.
pub fn matches_ignore_case(pattern: &[u8], text: &[u8]) -> bool {
    search(pattern, text, true)
}

fn search(pattern: &[u8], text: &[u8], ignore_case: bool) -> bool {
    if text.is_empty() {
        return pattern.is_empty();
    }
    let (mut p, mut t, mut stars) = (0, 0, 0);
    // The backtracking point: the pattern position after the last star, and the text position that it started at.
    let mut retry: Option<(usize, usize)> = None;
    let mut budget = text.len().saturating_mul(BACKTRACK_BYTES_PER_BYTE).saturating_add(BACKTRACK_BYTES);
    loop {
        if t == text.len() {
            // Every later start leaves less text for the same rest of the pattern: it cannot match either.
            return pattern[p..].iter().all(|byte| *byte == b'*');
        }
        if pattern.get(p) == Some(&b'*') {
            while pattern.get(p) == Some(&b'*') {
                p += 1;
            }
            if p == pattern.len() {
                return true;
            }
            stars += 1;
            if stars > STARS_MAX {
                return false;
            }
            retry = Some((p, t));
            continue;
        }
        match match_one(pattern, p, text[t], ignore_case) {
            Ok(next) => {
                p = next;
                t += 1;
            }
            Err(read) => {
                let Some((after_star, start)) = retry else { return false };
                let Some(left) = budget.checked_sub(read - after_star) else { return false };
                budget = left;
                retry = Some((after_star, start + 1));
                p = after_star;
                t = start + 1;
            }
        }
    }
}

/// Matches one byte against the construct at `p`. Returns the construct's end, as `Err` on a mismatch.
fn match_one(pattern: &[u8], p: usize, byte: u8, ignore_case: bool) -> Result<usize, usize> {
    let (matched, end) = match pattern[p..] {
        [] => (false, p),
        [b'?', ..] => (true, p + 1),
        [b'[', ..] => match_class(pattern, p + 1, byte, ignore_case),
        [b'\\', escaped, ..] => (same(escaped, byte, ignore_case), p + 2),
        [literal, ..] => (same(literal, byte, ignore_case), p + 1),
    };
    if matched { Ok(end) } else { Err(end) }
}

/// Matches one byte against the class whose content starts at `p`. Also returns the class's end.
fn match_class(pattern: &[u8], mut p: usize, byte: u8, ignore_case: bool) -> (bool, usize) {
    let negated = pattern.get(p) == Some(&b'^');
    if negated {
        p += 1;
    }
    let mut matched = false;
    loop {
        match pattern[p..] {
            [b'\\', escaped, ..] => {
                // Redis compares an escaped member exactly, even where case is ignored.
                matched |= escaped == byte;
                p += 2;
            }
            [b']', ..] => {
                p += 1;
                break;
            }
            [] => break,
            [from, b'-', to, ..] => {
                matched |= in_range(from, to, byte, ignore_case);
                p += 3;
            }
            [member, ..] => {
                matched |= same(member, byte, ignore_case);
                p += 1;
            }
        }
    }
    (matched != negated, p)
}

fn in_range(from: u8, to: u8, byte: u8, ignore_case: bool) -> bool {
    let signed = |byte: u8| i8::from_ne_bytes([byte]);
    let fold = |byte: u8| if ignore_case { byte.to_ascii_lowercase() } else { byte };
    // The ends are put in order before case is folded, as in Redis.
    let (from, to) = if signed(from) <= signed(to) { (from, to) } else { (to, from) };
    (signed(fold(from))..=signed(fold(to))).contains(&signed(fold(byte)))
}

fn same(a: u8, b: u8, ignore_case: bool) -> bool {
    a == b || (ignore_case && a.eq_ignore_ascii_case(&b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_as_redis_does() {
        for (pattern, text, expected) in [
            ("", "", true),
            ("", "a", false),
            ("*", "", false),
            ("*", "a", true),
            ("**", "abc", true),
            ("a*", "a", true),
            ("a**", "a", true),
            ("a*b", "ab", true),
            ("a*b", "axxb", true),
            ("a*b", "axxbx", false),
            ("*a*b*", "xxaxxbxx", true),
            ("*ab", "aab", true),
            ("*?", "a", true),
            ("*??", "a", false),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h[ae]llo", "hallo", true),
            ("h[ae]llo", "hillo", false),
            ("h[^e]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-b]llo", "hbllo", true),
            ("h[b-a]llo", "hallo", true),
            ("h[a-b]llo", "hcllo", false),
            ("h[\\]]llo", "h]llo", true),
            ("h[a", "ha", true),
            ("h[a", "hb", false),
            ("h[^", "hb", true),
            ("h[", "h[", false),
            ("[]", "]", false),
            ("[a-]", "]", true),
            ("[a-]", "-", false),
            ("[-a]", "-", true),
            ("\\*", "*", true),
            ("\\*", "a", false),
            ("\\", "\\", true),
            ("a\\", "a\\", true),
            ("*\\*", "xx*", true),
            ("A", "a", false),
            ("key:1??", "key:123", true),
            ("key:1??", "key:12", false),
        ] {
            let found = matches(pattern.as_bytes(), text.as_bytes());
            assert_eq!(found, expected, "{pattern:?} against {text:?}");
        }
    }

    #[test]
    fn case_is_ignored_on_request() {
        for (pattern, text, expected) in [
            ("MAX*", "maxmemory", true),
            ("[A-C]x", "bX", true),
            ("[\\A]", "a", false),
            ("h?LLO", "Hello", true),
            ("h?LLO", "Help", false),
        ] {
            let found = matches_ignore_case(pattern.as_bytes(), text.as_bytes());
            assert_eq!(found, expected, "{pattern:?} against {text:?}");
        }
    }

    #[test]
    fn bytes_above_ascii_are_signed_in_ranges() {
        // -128..='a' holds 'A' and 0xff: the range runs through zero.
        assert!(matches(b"[\x80-a]", b"A"));
        assert!(matches(b"[\x80-a]", b"\xff"));
        assert!(!matches(b"[\x80-a]", b"b"));
        assert!(!matches(b"[b-\x80]", b"c"));
    }

    #[test]
    fn the_star_limit_matches_redis() {
        let text = [b'a'; 2000];
        for (stars, end, expected) in
            [(1000, "", true), (1001, "", false), (1000, "*", true), (1000, "**b", false)]
        {
            let pattern = ["*?".repeat(stars), end.to_owned()].concat();
            assert_eq!(matches(pattern.as_bytes(), &text), expected, "{stars} and {end:?}");
        }
    }

    #[test]
    fn backtracking_is_bounded() {
        // Each of 100,000 start positions would examine 50,000 pattern bytes.
        let text = vec![b'a'; 100_000];
        assert!(!matches(&[b"*", &[b'a'; 50_000][..], b"b"].concat(), &text));
        assert!(!matches(&[b"*[", &[b'b'; 50_000][..], b"]"].concat(), &text));
        // A short run between stars matches in a text of any length.
        let text = [&text[..], b"b"].concat();
        assert!(matches(&[b"*", &[b'a'; 250][..], b"b"].concat(), &text));
    }

    #[test]
    fn nested_stars_do_not_blow_up() {
        let text = [b'a'; 40];
        let pattern = [b"a*".repeat(20).as_slice(), b"b"].concat();
        assert!(!matches(&pattern, &text));
        let long = vec![b'a'; 20_000];
        let pattern = [b"*a".repeat(200).as_slice(), b"*b"].concat();
        assert!(!matches(&pattern, &long));
    }
}
