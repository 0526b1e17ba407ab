//! A matcher for Lua patterns that counts its steps, for `string.find`, `match`, `gmatch` and `gsub`.
//!
//! Lua's own matcher cannot be interrupted: a pattern of 28 characters can run for 23 seconds. Here every character
//! comparison counts as one step, and [`DEPTH_MAX`] bounds the recursion.

use crate::v1::meter::Meter;

/// Most captures of a pattern.
pub(crate) const CAPTURES_MAX: usize = 32;
/// The deepest recursion through repetitions and captures.
const DEPTH_MAX: usize = 200;
const ESCAPE: u8 = b'%';

/// The reason why matching failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MatchError {
    /// The pattern is malformed; holds Lua's message.
    Pattern(&'static str),
    /// The run has no steps left.
    Steps,
}

/// The value of a capture.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Capture {
    /// A byte range of the subject.
    Span(usize, usize),
    /// `()`: an offset, counted from 0.
    Position(usize),
}

#[derive(Debug, Clone, Copy)]
enum CaptureState {
    Unclosed,
    Position,
    Closed(usize),
}

/// The state of a match in progress.
pub(crate) struct Matcher<'a> {
    subject: &'a [u8],
    pattern: &'a [u8],
    meter: &'a Meter,
    captures: Vec<(usize, CaptureState)>,
    depth: usize,
}

type Found = Result<Option<usize>, MatchError>;

impl<'a> Matcher<'a> {
    pub(crate) fn new(subject: &'a [u8], pattern: &'a [u8], meter: &'a Meter) -> Matcher<'a> {
        Matcher { subject, pattern, meter, captures: Vec::new(), depth: 0 }
    }

    /// Matches the pattern from offset `p` against the subject at offset `s`, and returns the end of the match.
    pub(crate) fn at(&mut self, s: usize, p: usize) -> Found {
        self.captures.clear();
        self.depth = 0;
        self.run(s, p)
    }

    /// The captures of the last match; the whole match if the pattern has none.
    pub(crate) fn captures(&self, start: usize, end: usize) -> Result<Vec<Capture>, MatchError> {
        if self.captures.is_empty() {
            return Ok(vec![Capture::Span(start, end)]);
        }
        (0..self.captures.len()).map(|i| self.capture(i)).collect()
    }

    /// Whether the pattern has captures of its own, after a match.
    pub(crate) fn has_captures(&self) -> bool {
        !self.captures.is_empty()
    }

    fn capture(&self, i: usize) -> Result<Capture, MatchError> {
        match self.captures[i] {
            (start, CaptureState::Closed(len)) => Ok(Capture::Span(start, start + len)),
            (start, CaptureState::Position) => Ok(Capture::Position(start)),
            (_, CaptureState::Unclosed) => Err(MatchError::Pattern("unfinished capture")),
        }
    }

    fn step(&self) -> Result<(), MatchError> {
        if self.meter.charge(1) { Ok(()) } else { Err(MatchError::Steps) }
    }

    fn run(&mut self, s: usize, p: usize) -> Found {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(MatchError::Pattern("pattern too complex"));
        }
        let found = self.run_items(s, p);
        self.depth -= 1;
        found
    }

    /// Matches items in a loop until one needs backtracking.
    fn run_items(&mut self, mut s: usize, mut p: usize) -> Found {
        loop {
            self.step()?;
            match self.pattern.get(p..) {
                None | Some([]) => return Ok(Some(s)),
                Some([b'(', b')', ..]) => return self.open(s, p + 2, CaptureState::Position),
                Some([b'(', ..]) => return self.open(s, p + 1, CaptureState::Unclosed),
                Some([b')', ..]) => return self.close(s, p + 1),
                Some([b'$']) => return Ok((s == self.subject.len()).then_some(s)),
                Some([ESCAPE, b'b', ..]) => match self.balance(s, p + 2)? {
                    Some(end) => (s, p) = (end, p + 4),
                    None => return Ok(None),
                },
                Some([ESCAPE, b'f', ..]) => {
                    p += 2;
                    if self.pattern.get(p) != Some(&b'[') {
                        return Err(MatchError::Pattern("missing '[' after '%f' in pattern"));
                    }
                    let end = self.class_end(p)?;
                    let before = if s == 0 { 0 } else { self.subject[s - 1] };
                    let here = self.subject.get(s).copied().unwrap_or(0);
                    if self.in_set(before, p, end - 1)? || !self.in_set(here, p, end - 1)? {
                        return Ok(None);
                    }
                    p = end;
                }
                Some([ESCAPE, digit @ b'0'..=b'9', ..]) => match self.back_reference(s, *digit)? {
                    Some(end) => (s, p) = (end, p + 2),
                    None => return Ok(None),
                },
                Some(_) => {
                    let end = self.class_end(p)?;
                    match self.pattern.get(end) {
                        Some(b'?') => {
                            if self.single(s, p, end)?
                                && let Some(found) = self.run(s + 1, end + 1)?
                            {
                                return Ok(Some(found));
                            }
                            p = end + 1;
                        }
                        Some(b'*') => return self.max_expand(s, p, end),
                        Some(b'+') => {
                            return if self.single(s, p, end)? {
                                self.max_expand(s + 1, p, end)
                            } else {
                                Ok(None)
                            };
                        }
                        Some(b'-') => return self.min_expand(s, p, end),
                        _ if self.single(s, p, end)? => (s, p) = (s + 1, end),
                        _ => return Ok(None),
                    }
                }
            }
        }
    }

    /// Matches a greedy repetition (`*`, `+`).
    fn max_expand(&mut self, s: usize, p: usize, end: usize) -> Found {
        let mut count = 0;
        while self.single(s + count, p, end)? {
            count += 1;
        }
        loop {
            if let Some(found) = self.run(s + count, end + 1)? {
                return Ok(Some(found));
            }
            if count == 0 {
                return Ok(None);
            }
            count -= 1;
        }
    }

    /// Matches a lazy repetition (`-`).
    fn min_expand(&mut self, mut s: usize, p: usize, end: usize) -> Found {
        loop {
            if let Some(found) = self.run(s, end + 1)? {
                return Ok(Some(found));
            }
            if !self.single(s, p, end)? {
                return Ok(None);
            }
            s += 1;
        }
    }

    fn open(&mut self, s: usize, p: usize, what: CaptureState) -> Found {
        if self.captures.len() >= CAPTURES_MAX {
            return Err(MatchError::Pattern("too many captures"));
        }
        self.captures.push((s, what));
        let level = self.captures.len();
        let found = self.run(s, p)?;
        if found.is_none() {
            self.captures.truncate(level - 1);
        }
        Ok(found)
    }

    fn close(&mut self, s: usize, p: usize) -> Found {
        let open = self.captures.iter().rposition(|(_, open)| matches!(open, CaptureState::Unclosed));
        let level = open.ok_or(MatchError::Pattern("invalid pattern capture"))?;
        self.captures[level].1 = CaptureState::Closed(s - self.captures[level].0);
        let found = self.run(s, p)?;
        if found.is_none() {
            self.captures[level].1 = CaptureState::Unclosed;
        }
        Ok(found)
    }

    fn balance(&mut self, s: usize, p: usize) -> Found {
        let Some([open, close]) = self.pattern.get(p..p + 2) else {
            return Err(MatchError::Pattern("unbalanced pattern"));
        };
        if self.subject.get(s) != Some(open) {
            return Ok(None);
        }
        let mut depth = 1;
        for (i, byte) in self.subject.iter().enumerate().skip(s + 1) {
            self.step()?;
            if byte == close {
                depth -= 1;
                if depth == 0 {
                    return Ok(Some(i + 1));
                }
            } else if byte == open {
                depth += 1;
            }
        }
        Ok(None)
    }

    fn back_reference(&mut self, s: usize, digit: u8) -> Found {
        let level = usize::from(digit).wrapping_sub(usize::from(b'1'));
        let Some((start, CaptureState::Closed(len))) = self.captures.get(level).copied() else {
            return Err(MatchError::Pattern("invalid capture index"));
        };
        if !self.meter.charge(len) {
            return Err(MatchError::Steps);
        }
        let captured = &self.subject[start..start + len];
        Ok(self.subject[s..].starts_with(captured).then_some(s + len))
    }

    /// Where the item that begins at `p` ends.
    fn class_end(&self, p: usize) -> Result<usize, MatchError> {
        match self.pattern[p] {
            ESCAPE if p + 1 >= self.pattern.len() => {
                Err(MatchError::Pattern("malformed pattern (ends with '%')"))
            }
            ESCAPE => Ok(p + 2),
            b'[' => {
                let mut at = p + 1;
                if self.pattern.get(at) == Some(&b'^') {
                    at += 1;
                }
                loop {
                    let byte = *self.pattern.get(at).ok_or(MISSING_BRACKET)?;
                    at += 1;
                    if byte == ESCAPE {
                        self.pattern.get(at).ok_or(MISSING_BRACKET)?;
                        at += 1;
                    }
                    if self.pattern.get(at) == Some(&b']') {
                        return Ok(at + 1);
                    }
                }
            }
            _ => Ok(p + 1),
        }
    }

    /// Whether the subject's character at `s` is one of the item's.
    fn single(&self, s: usize, p: usize, end: usize) -> Result<bool, MatchError> {
        self.step()?;
        let Some(byte) = self.subject.get(s).copied() else { return Ok(false) };
        match self.pattern[p] {
            b'.' => Ok(true),
            ESCAPE => Ok(in_class(byte, self.pattern[p + 1])),
            b'[' => self.in_set(byte, p, end - 1),
            literal => Ok(literal == byte),
        }
    }

    /// Whether a character is in the set between `[` at `p` and `]` at `last`.
    fn in_set(&self, byte: u8, p: usize, last: usize) -> Result<bool, MatchError> {
        if !self.meter.charge((last - p) / 4) {
            return Err(MatchError::Steps);
        }
        let mut at = p + 1;
        let negated = self.pattern[at] == b'^';
        if negated {
            at += 1;
        }
        while at < last {
            if self.pattern[at] == ESCAPE {
                if in_class(byte, self.pattern[at + 1]) {
                    return Ok(!negated);
                }
                at += 2;
            } else if self.pattern[at + 1] == b'-' && at + 2 < last {
                if (self.pattern[at]..=self.pattern[at + 2]).contains(&byte) {
                    return Ok(!negated);
                }
                at += 3;
            } else {
                if self.pattern[at] == byte {
                    return Ok(!negated);
                }
                at += 1;
            }
        }
        Ok(negated)
    }
}

const MISSING_BRACKET: MatchError = MatchError::Pattern("malformed pattern (missing ']')");

/// Whether a character is in a class such as `%d`. A `class` that names none matches itself.
fn in_class(byte: u8, class: u8) -> bool {
    let inside = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return class == byte,
    };
    inside != class.is_ascii_uppercase()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Limits;

    fn find(subject: &str, pattern: &str) -> Result<Option<(usize, usize)>, MatchError> {
        let meter = Meter::default();
        meter.begin(Limits { steps_max: 100_000, ..Limits::RUN });
        let mut matcher = Matcher::new(subject.as_bytes(), pattern.as_bytes(), &meter);
        for start in 0..=subject.len() {
            if let Some(end) = matcher.at(start, 0)? {
                matcher.captures(start, end)?;
                return Ok(Some((start, end)));
            }
        }
        Ok(None)
    }

    #[test]
    fn patterns_match_as_in_lua() {
        for (subject, pattern, expected) in [
            ("hello world", "o w", Some((4, 7))),
            ("hello", "l+", Some((2, 4))),
            ("hello", "l-o", Some((2, 5))),
            ("key = value", "(%w+)%s*=%s*(%w+)", Some((0, 11))),
            ("THE (quick) fox", "%((%a+)%)", Some((4, 11))),
            ("f(a(b)c)d", "%b()", Some((1, 8))),
            ("THE (quick) fox", "%f[%a]%a+%f[%A]", Some((0, 3))),
            ("abcabc", "(abc)%1", Some((0, 6))),
            ("a]b", "[]]", Some((1, 2))),
            ("a-b", "[a%-]+", Some((0, 2))),
            ("x^", "[%^x]+$", Some((0, 2))),
            ("abc", "[^a-b]", Some((2, 3))),
            ("aaa", "a?a?a?b", None),
            ("", ".-", Some((0, 0))),
        ] {
            assert_eq!(find(subject, pattern), Ok(expected), "{subject} {pattern}");
        }
    }

    #[test]
    fn malformed_patterns_are_reported() {
        for (pattern, text) in [
            ("[a", "malformed pattern (missing ']')"),
            ("%", "malformed pattern (ends with '%')"),
            ("(a", "unfinished capture"),
            ("a)", "invalid pattern capture"),
            ("%1", "invalid capture index"),
            ("%f", "missing '[' after '%f' in pattern"),
            ("%b", "unbalanced pattern"),
        ] {
            assert_eq!(find("aaa", pattern), Err(MatchError::Pattern(text)), "{pattern}");
        }
        assert_eq!(find("a", &"(".repeat(40)), Err(MatchError::Pattern("too many captures")));
        let deep = format!("{}{}", "a".repeat(400), "x");
        assert_eq!(find(&deep, &"a?".repeat(300)), Err(MatchError::Pattern("pattern too complex")));
    }

    #[test]
    fn exponential_backtracking_runs_out_of_steps() {
        let subject = "a".repeat(60);
        assert_eq!(find(&subject, &format!("{}b", "a-".repeat(28))), Err(MatchError::Steps));
    }
}
