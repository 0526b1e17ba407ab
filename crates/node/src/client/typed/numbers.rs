//! Replies as numbers. A conversion never gives another number than the reply stands for.

use std::str::FromStr;

use quorate_resp::Value;

pub(super) fn integer<T: TryFrom<i64> + FromStr>(reply: &Value) -> Option<T> {
    match reply {
        Value::Integer(number) => T::try_from(*number).ok(),
        // With a precision, all digits are exact. The addition turns -0 into 0.
        Value::Double(number) if number.fract() == 0.0 => format!("{:.0}", number + 0.0).parse().ok(),
        _ => reply.as_str()?.parse().ok(),
    }
}

pub(super) fn double(reply: &Value) -> Option<f64> {
    match reply {
        Value::Double(number) => Some(*number),
        Value::Integer(number) => Some(*number as f64).filter(|float| *float as i128 == i128::from(*number)),
        _ => parse_double(reply.as_str()?),
    }
}

/// Accepts a number that is an `f32`, or that is written like one, as 0.1 is.
pub(super) fn single(reply: &Value) -> Option<f32> {
    let wide = double(reply)?;
    let narrow: f32 = wide.to_string().parse().ok()?;
    (f64::from(narrow) == wide || narrow.to_string() == wide.to_string()).then_some(narrow)
}

/// A decimal fraction stands for the nearest float, as in Redis. An integer must keep all its digits.
fn parse_double(text: &str) -> Option<f64> {
    let float: f64 = text.parse().ok()?;
    let unsigned = text.trim_start_matches(['+', '-']);
    let is_exact = if unsigned.starts_with(char::is_alphabetic) {
        // Infinity or NaN, by its name.
        true
    } else if float == 0.0 {
        !unsigned.trim_start_matches(['0', '.']).starts_with(|char: char| char.is_ascii_digit())
    } else if unsigned.bytes().all(|byte| byte.is_ascii_digit()) {
        let (digits, float) = (unsigned.trim_start_matches('0'), float.abs());
        digits == float.to_string() || digits == format!("{float:.0}")
    } else {
        float.is_finite()
    };
    is_exact.then_some(float)
}
