//! Comparison of two replies. The accepted differences are listed in `explained`.

use quorate_commands::{Args, resolve};
use quorate_conformance::random::{Reference, Request};
use quorate_resp::Value;

use crate::explained::RULES;
use crate::sides::RawReply;

/// The result of a comparison.
pub(crate) enum Verdict {
    Same,
    /// The replies differ for an accepted reason.
    Explained(&'static str),
    Different,
}

/// Compares the replies to a request.
pub(crate) fn compare(reference: Reference, request: &Request, redis: &RawReply, ours: &RawReply) -> Verdict {
    if redis.raw == ours.raw {
        return Verdict::Same;
    }
    let args: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
    if same_error_but_bytes(&redis.value, &ours.value) {
        return Verdict::Explained(
            "an error quotes text; Redis quotes bytes as they are, up to the first zero",
        );
    }
    let Ok(command) = resolve(Args::new(&args)) else { return Verdict::Different };
    if redis.value == ours.value {
        return if same_nulls(redis, ours) { Verdict::Explained("doubles") } else { Verdict::Different };
    }
    let rules = RULES.iter().filter(|rule| rule.applies_to(command, reference));
    let mut fitting = rules.filter(|rule| (rule.same)(request, &redis.value, &ours.value));
    fitting.next().map_or(Verdict::Different, |rule| Verdict::Explained(rule.reason))
}

/// Returns whether equal values also use the same nulls. RESP2 has two; any other difference is a double's spelling.
fn same_nulls(redis: &RawReply, ours: &RawReply) -> bool {
    let nulls = |raw: &[u8], null: &[u8]| memchr::memmem::find_iter(raw, null).count();
    [&b"*-1\r\n"[..], b"$-1\r\n"].iter().all(|null| nulls(&redis.raw, null) == nulls(&ours.raw, null))
}

/// Compares the structure of two values, and uses `leaf` for scalars that are not equal.
pub(crate) fn alike(redis: &Value, ours: &Value, leaf: &dyn Fn(&Value, &Value) -> bool) -> bool {
    let all =
        |a: &[Value], b: &[Value]| a.len() == b.len() && a.iter().zip(b).all(|(a, b)| alike(a, b, leaf));
    match (redis, ours) {
        (Value::Array(a), Value::Array(b)) | (Value::Set(a), Value::Set(b)) => all(a, b),
        (Value::Map(a), Value::Map(b)) => {
            let pairs = a.iter().zip(b);
            a.len() == b.len()
                && pairs.into_iter().all(|(a, b)| alike(&a.0, &b.0, leaf) && alike(&a.1, &b.1, leaf))
        }
        (a, b) => a == b || leaf(a, b),
    }
}

pub(crate) fn same_shape(redis: &Value, ours: &Value) -> bool {
    alike(redis, ours, &|redis, ours| match (redis, ours) {
        (Value::Error(_), _) | (_, Value::Error(_)) => false,
        (redis, ours) => std::mem::discriminant(redis) == std::mem::discriminant(ours),
    })
}

/// Removes the consumer fields that Redis 7.0 lacks.
pub(crate) fn without_activity(value: &Value) -> Value {
    without(value, &["active-time", "inactive"])
}

pub(crate) fn without_lag(value: &Value) -> Value {
    without(&without(value, &["entries-read"]), &["lag"])
}

/// Removes the named fields. Each flat array may contain at most one of them.
fn without(value: &Value, names: &[&str]) -> Value {
    let is_new = |name: &Value| name.as_str().is_some_and(|name| names.contains(&name));
    match value {
        Value::Map(pairs) => {
            let pairs = pairs.iter().filter(|(name, _)| !is_new(name));
            Value::Map(pairs.map(|(name, value)| (name.clone(), without(value, names))).collect())
        }
        Value::Array(items) => {
            // In RESP2, names and values alternate.
            let new = items.iter().step_by(2).position(is_new).map(|pair| 2 * pair);
            let items =
                items.iter().enumerate().filter(|(i, _)| new.is_none_or(|new| *i != new && *i != new + 1));
            Value::Array(items.map(|(_, item)| without(item, names)).collect())
        }
        other => other.clone(),
    }
}

pub(crate) fn len(value: &Value) -> Option<usize> {
    match value {
        Value::Array(items) => Some(items.len()),
        _ => None,
    }
}

/// Returns whether a `SORT` leaves the order unspecified: missing strings compare equal, and a pattern without `*`
/// disables sorting.
pub(crate) fn leaves_order_open(request: &Request) -> bool {
    let has = |word: &str| request.iter().any(|arg| arg.eq_ignore_ascii_case(word.as_bytes()));
    let patterns = request.windows(2).filter(|pair| pair[0].eq_ignore_ascii_case(b"by")).map(|pair| &pair[1]);
    let is_constant = patterns.into_iter().any(|pattern| !pattern.contains(&b'*'));
    has("by") && (has("alpha") || is_constant)
}

/// Returns whether `arg` is a number only to a parser like `atoi`, which ignores trailing text and overflows.
pub(crate) fn is_sloppy(arg: &[u8]) -> bool {
    let digits = arg.trim_ascii_start();
    let digits = digits.strip_prefix(b"+").or(digits.strip_prefix(b"-")).unwrap_or(digits);
    let number = quorate_resp::parse_i64(arg).and_then(|number| i32::try_from(number).ok());
    digits.first().is_some_and(u8::is_ascii_digit) && number.is_none()
}

pub(crate) fn starts_with(value: &Value, start: &str) -> bool {
    matches!(value, Value::Error(text) if text.starts_with(start.as_bytes()))
}

/// Returns whether two errors are equal up to the first byte that is not text.
fn same_error_but_bytes(redis: &Value, ours: &Value) -> bool {
    let (Value::Error(redis), Value::Error(ours)) = (redis, ours) else { return false };
    let ours = String::from_utf8_lossy(ours);
    let start = ours.split(['\0', char::REPLACEMENT_CHARACTER]).next().unwrap_or_default();
    start.len() < ours.len() && redis.starts_with(start.as_bytes())
}

/// Returns whether two timestamps, possibly inside stream ids, are less than a minute apart.
pub(crate) fn close_times(redis: &Value, ours: &Value) -> bool {
    let number = |value: &Value| match value {
        Value::Integer(number) => Some(*number),
        value => value.as_str()?.split('-').next()?.parse().ok(),
    };
    match (number(redis), number(ours)) {
        (Some(redis), Some(ours)) => redis >= 0 && ours >= 0 && redis.abs_diff(ours) < 60_000,
        _ => false,
    }
}

fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Double(number) => Some(*number),
        value => value.as_str()?.parse().ok(),
    }
}

pub(crate) fn same_number(redis: &Value, ours: &Value) -> bool {
    number(redis).is_some_and(|redis| number(ours) == Some(redis))
}

pub(crate) fn is_zero(value: &Value) -> bool {
    matches!(value, Value::Double(0.0)) || matches!(value.as_str(), Some("0" | "-0"))
}

pub(crate) fn same_distance(redis: &Value, ours: &Value) -> bool {
    let number = |value: &Value| value.as_str()?.parse::<f64>().ok();
    match (number(redis), number(ours)) {
        (Some(redis), Some(ours)) => (redis - ours).abs() <= 0.000_101_f64.max(redis.abs() * 1e-15),
        _ => false,
    }
}

/// Returns whether two coordinates are equal to far less than a millimetre.
pub(crate) fn same_coordinate(redis: &Value, ours: &Value) -> bool {
    number(redis).zip(number(ours)).is_some_and(|(redis, ours)| (redis - ours).abs() < 1e-15)
}

pub(crate) fn same_scan(request: &Request, redis: &Value, ours: &Value) -> bool {
    let (Value::Array(redis), Value::Array(ours)) = (redis, ours) else { return false };
    let ([redis_cursor, redis_items], [our_cursor, our_items]) = (redis.as_slice(), ours.as_slice()) else {
        return false;
    };
    let from_zero = request.iter().take(3).any(|arg| arg == b"0");
    let is_whole = |cursor: &Value| cursor.as_str() == Some("0");
    if from_zero && is_whole(redis_cursor) && is_whole(our_cursor) {
        alike(&in_pairs(request, redis_items), &in_pairs(request, our_items), &same_number)
    } else {
        matches!((redis_items, our_items), (Value::Array(_), Value::Array(_)))
    }
}

/// Sorts the items of a scan, keeping pairs together.
fn in_pairs(request: &Request, items: &Value) -> Value {
    let Value::Array(items) = items else { return items.clone() };
    let has_pairs = matches!(request[0].first(), Some(b'H' | b'Z'));
    let names_only = [&b"noscores"[..], b"novalues"]
        .into_iter()
        .any(|word| request.iter().any(|arg| arg.eq_ignore_ascii_case(word)));
    let width = if has_pairs && !names_only { 2 } else { 1 };
    let mut chunks: Vec<&[Value]> = items.chunks(width).collect();
    chunks.sort_by_key(|chunk| format!("{:?}", chunk.first()));
    Value::Array(chunks.into_iter().map(|chunk| Value::Array(chunk.to_vec())).collect())
}

/// Sorts the elements of an aggregate.
pub(crate) fn sorted(value: &Value) -> Value {
    let mut value = value.clone();
    match &mut value {
        Value::Array(items) | Value::Set(items) => items.sort_by_key(|item| format!("{item:?}")),
        Value::Map(pairs) => pairs.sort_by_key(|pair| format!("{pair:?}")),
        _ => {}
    }
    value
}
