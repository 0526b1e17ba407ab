//! `string.find`, `match`, `gmatch` and `gsub` on our own matcher, with Lua's arguments, results and errors.
//!
//! `gmatch`, and `gsub` with a function or a table, are loops around `native.seek` in the prelude. Rust must not call a
//! script's function, because its errors would be wrapped on the way out.

use mlua::{Lua, LuaString, MultiValue, Result, Table, Value};

use crate::v1::arguments::Arguments;
use crate::v1::meter::{Meter, SharedMeter};
use crate::v1::pattern::{Capture, MatchError, Matcher};
use crate::v1::raise;

/// Puts the functions into the `string` library and the prelude's `native`.
pub(crate) fn install(lua: &Lua, string: &Table, native: &Table, meter: &SharedMeter) -> Result<()> {
    let shared = meter.clone();
    string.raw_set("find", lua.create_function(move |lua, args| find(lua, &shared, &args, true))?)?;
    let shared = meter.clone();
    string.raw_set("match", lua.create_function(move |lua, args| find(lua, &shared, &args, false))?)?;
    let shared = meter.clone();
    native.raw_set("seek", lua.create_function(move |lua, args| seek(lua, &shared, args))?)?;
    let shared = meter.clone();
    native.raw_set("replace", lua.create_function(move |lua, args| replace(lua, &shared, &args))?)?;
    Ok(())
}

fn to_lua_error(lua: &Lua, error: MatchError) -> mlua::Error {
    match error {
        MatchError::Pattern(text) => raise::text(lua, text),
        MatchError::Steps => raise::aborted(),
    }
}

fn capture_value(lua: &Lua, subject: &[u8], capture: Capture) -> Result<Value> {
    Ok(match capture {
        Capture::Span(start, end) => Value::String(lua.create_string(&subject[start..end])?),
        Capture::Position(at) => Value::Number((at + 1) as f64),
    })
}

fn find(lua: &Lua, meter: &Meter, args: &Arguments, is_find: bool) -> Result<MultiValue> {
    let name = if is_find { "find" } else { "match" };
    let (subject, pattern) = (args.string(lua, name, 1)?, args.string(lua, name, 2)?);
    let (subject, pattern) = (&*subject.as_bytes(), &*pattern.as_bytes());
    raise::charge(meter, pattern.len() / 8)?;
    let start = start_of(args.integer_or(lua, name, 3, 1)?, subject.len());
    let plain = is_find
        && (args.get(4).is_some_and(|plain| !matches!(plain, Value::Nil | Value::Boolean(false)))
            || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte)));
    if plain {
        raise::charge(meter, (subject.len() - start) / 8 + 1)?;
        let found =
            find_plain(&subject[start..], pattern, meter).map_err(|error| to_lua_error(lua, error))?;
        let found = found.map(|at| start + at);
        return Ok(match found {
            Some(at) => [number(at + 1), number(at + pattern.len())].into_iter().collect(),
            None => [Value::Nil].into_iter().collect(),
        });
    }
    let Some((at, end, captures)) = first_match(lua, meter, subject, pattern, start, true)? else {
        return Ok([Value::Nil].into_iter().collect());
    };
    let mut results = Vec::with_capacity(captures.len() + 2);
    if is_find {
        results.extend([number(at + 1), number(end)]);
        if captures.is_empty() {
            return Ok(results.into_iter().collect());
        }
    }
    let captures = if captures.is_empty() { vec![Capture::Span(at, end)] } else { captures };
    for capture in captures {
        results.push(capture_value(lua, subject, capture)?);
    }
    Ok(results.into_iter().collect())
}

/// Converts a Lua start index (from 1, or from the end if negative) to an offset.
fn start_of(init: i64, len: usize) -> usize {
    let from_end = if init < 0 { init + len as i64 + 1 } else { init };
    usize::try_from(from_end - 1).unwrap_or(0).min(len)
}

fn number(value: usize) -> Value {
    Value::Number(value as f64)
}

fn find_plain(
    subject: &[u8],
    needle: &[u8],
    meter: &Meter,
) -> std::result::Result<Option<usize>, MatchError> {
    let Some((first, rest)) = needle.split_first() else { return Ok(Some(0)) };
    let mut at = 0;
    while let Some(next) = subject[at..].iter().position(|byte| byte == first) {
        at += next;
        if subject[at + 1..].starts_with(rest) {
            return Ok(Some(at));
        }
        if !meter.charge(1 + rest.len() / 8) {
            return Err(MatchError::Steps);
        }
        at += 1;
    }
    Ok(None)
}

type Match = (usize, usize, Vec<Capture>);

/// The first match from `start` on; its captures are empty if the pattern has none.
fn first_match(
    lua: &Lua,
    meter: &Meter,
    subject: &[u8],
    pattern: &[u8],
    start: usize,
    anchors: bool,
) -> Result<Option<Match>> {
    let anchored = anchors && pattern.first() == Some(&b'^');
    let mut matcher = Matcher::new(subject, pattern, meter);
    for at in start..=subject.len() {
        let found = matcher.at(at, usize::from(anchored)).map_err(|error| to_lua_error(lua, error))?;
        if let Some(end) = found {
            let captures = matcher.captures(at, end).map_err(|error| to_lua_error(lua, error))?;
            let captures = if matcher.has_captures() { captures } else { Vec::new() };
            return Ok(Some((at, end, captures)));
        }
        if anchored {
            break;
        }
    }
    Ok(None)
}

/// `seek(subject, pattern, from, anchors)`: start and end of the next match, counted from 1, and its captures.
fn seek(
    lua: &Lua,
    meter: &Meter,
    (subject, pattern, from, anchors): (LuaString, LuaString, usize, bool),
) -> Result<MultiValue> {
    let (subject, pattern) = (&*subject.as_bytes(), &*pattern.as_bytes());
    raise::charge(meter, pattern.len() / 8)?;
    if from > subject.len() + 1 {
        return Ok(MultiValue::new());
    }
    // For gmatch, `anchors` is false: there '^' is an ordinary character.
    let found = first_match(lua, meter, subject, pattern, from - 1, anchors)?;
    let Some((at, end, captures)) = found else { return Ok(MultiValue::new()) };
    let captures = if captures.is_empty() { vec![Capture::Span(at, end)] } else { captures };
    let mut results = vec![number(at + 1), number(end)];
    for capture in captures {
        results.push(capture_value(lua, subject, capture)?);
    }
    Ok(results.into_iter().collect())
}

/// `replace(subject, pattern, replacement, most)`: `gsub` with a string.
fn replace(lua: &Lua, meter: &Meter, args: &Arguments) -> Result<(LuaString, usize)> {
    let (subject, pattern) = (args.string(lua, "gsub", 1)?, args.string(lua, "gsub", 2)?);
    let replacement = args.string(lua, "gsub", 3)?;
    let (subject, pattern) = (&*subject.as_bytes(), &*pattern.as_bytes());
    let replacement = &*replacement.as_bytes();
    let most = args.integer_or(lua, "gsub", 4, subject.len() as i64 + 1)?;
    raise::charge(meter, (subject.len() + pattern.len()) / 8)?;
    let anchored = pattern.first() == Some(&b'^');
    let mut matcher = Matcher::new(subject, pattern, meter);
    meter.begin_copies();
    let mut out = Vec::with_capacity(subject.len());
    let (mut at, mut count) = (0, 0);
    while (count as i64) < most {
        let found = matcher.at(at, usize::from(anchored)).map_err(|error| to_lua_error(lua, error))?;
        if let Some(end) = found {
            count += 1;
            let captures = matcher.captures(at, end).map_err(|error| to_lua_error(lua, error))?;
            let before = out.len();
            add_replacement(lua, meter, &mut out, replacement, subject, (at, end), &captures)?;
            raise::charge(meter, (replacement.len() + out.len() - before) / 8)?;
            if out.len() > crate::Limits::RUN.memory_bytes_max {
                meter.abort(crate::Abort::Memory);
                return Err(raise::aborted());
            }
        }
        match found {
            Some(end) if end > at => at = end,
            _ if at < subject.len() => {
                out.push(subject[at]);
                at += 1;
            }
            _ => break,
        }
        if anchored {
            break;
        }
    }
    out.extend_from_slice(subject.get(at..).unwrap_or_default());
    Ok((lua.create_string(out)?, count))
}

fn add_replacement(
    lua: &Lua,
    meter: &Meter,
    out: &mut Vec<u8>,
    replacement: &[u8],
    subject: &[u8],
    (start, end): (usize, usize),
    captures: &[Capture],
) -> Result<()> {
    raise::copy(meter, replacement.len())?;
    let add =
        |out: &mut Vec<u8>, part: &[u8]| raise::copy(meter, part.len()).map(|()| out.extend_from_slice(part));
    let mut bytes = replacement.iter();
    while let Some(byte) = bytes.next() {
        if *byte != b'%' {
            out.push(*byte);
            continue;
        }
        match bytes.next() {
            Some(b'0') => add(out, &subject[start..end])?,
            Some(digit @ b'1'..=b'9') => match captures.get(usize::from(digit - b'1')) {
                Some(Capture::Span(from, to)) => add(out, &subject[*from..*to])?,
                Some(Capture::Position(at)) => out.extend_from_slice((at + 1).to_string().as_bytes()),
                None => return Err(raise::text(lua, "invalid capture index")),
            },
            Some(other) => out.push(*other),
            None => out.push(0),
        }
    }
    Ok(())
}
