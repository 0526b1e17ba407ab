//! Setting types: parsing, validation and formatting, as in Redis.
//!
//! [`Kind::parse`] reads the output of [`Kind::render`] back to the same value. Snapshots rely on that.

use std::fmt::Write as _;
use std::sync::Arc;

use quorate_resp::parse_i64;

use self::ValueError::Malformed;
use crate::EventClasses;

/// The maximum length of a setting's value.
pub const TEXT_BYTES_MAX: usize = 4 * 1024;

/// The kind of a setting, with its limits.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    /// `yes` or `no`.
    Switch,
    /// An integer within limits.
    Integer(i64, i64),
    /// Bytes, with units as `kb` or `gb`, within limits.
    Memory(i64, i64),
    /// Bytes, or a share of the memory limit as `5%`.
    MemoryOrPercent,
    /// One of a fixed list of words.
    Choice(&'static [&'static str]),
    /// Any text.
    Text,
    /// Any text, never shown.
    Secret,
    /// Letters of `notify-keyspace-events`.
    Events,
    /// Percentiles, each between 0 and 100.
    Percentiles,
    /// Pairs of seconds and changes.
    SavePoints,
    /// A hard limit, a soft limit and its seconds for each class of clients.
    OutputLimits,
}

/// A setting's value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// A switch.
    Switch(bool),
    /// An integer, a byte count, or the index of a choice.
    Number(i64),
    /// A share in percent.
    Percent(i64),
    /// A text.
    Text(Arc<str>),
    /// Event classes.
    Events(EventClasses),
    /// Limits of output buffers by client class.
    OutputLimits(OutputLimits),
}

/// The output buffer limits at which a client is disconnected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OutputLimit {
    /// Disconnect at once above this size. 0: no limit.
    pub hard_bytes: i64,
    /// Disconnect after `soft_seconds` above this size. 0: no limit.
    pub soft_bytes: i64,
    /// How long a client may exceed the soft limit.
    pub soft_seconds: i64,
}

/// The limits of normal clients, replicas and subscribers.
pub type OutputLimits = [OutputLimit; 3];

/// Classes of clients, as `client-output-buffer-limit` names them.
const CLIENT_CLASSES: [&str; 3] = ["normal", "slave", "pubsub"];

/// An invalid value of a setting, with Redis' message where it has one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "each variant's message describes it")]
pub enum ValueError {
    #[error("argument must not be longer than {TEXT_BYTES_MAX} bytes")]
    TooLong,
    #[error("argument must not be longer than {TEXT_BYTES_MAX} bytes after normalization")]
    TooLongNormalized,
    #[error("argument must be between {min} and {max} inclusive")]
    OutOfRange { min: i64, max: i64 },
    #[error("argument(s) must be one of the following: {}", .0.join(", "))]
    UnknownChoice(&'static [&'static str]),
    #[error("{0}")]
    Malformed(&'static str),
}

impl Kind {
    /// Parses a value, with Redis' error messages. A partial value modifies `current`.
    pub fn parse(self, text: &[u8], current: Option<&Value>) -> Result<Value, ValueError> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(ValueError::TooLong);
        }
        match self {
            Kind::Switch if text.eq_ignore_ascii_case(b"yes") => Ok(Value::Switch(true)),
            Kind::Switch if text.eq_ignore_ascii_case(b"no") => Ok(Value::Switch(false)),
            Kind::Switch => Err(Malformed("argument must be 'yes' or 'no'")),
            Kind::Integer(min, max) => {
                let number =
                    parse_i64(text).ok_or(Malformed("argument couldn't be parsed into an integer"))?;
                within(number, min, max).map(Value::Number)
            }
            Kind::Memory(min, max) => {
                let bytes = parse_memory(text).ok_or(Malformed("argument must be a memory value"))?;
                within(bytes, min, max).map(Value::Number)
            }
            Kind::MemoryOrPercent => parse_memory_or_percent(text),
            Kind::Choice(words) => words
                .iter()
                .position(|word| word.as_bytes().eq_ignore_ascii_case(text))
                .map(|at| Value::Number(at as i64))
                .ok_or(ValueError::UnknownChoice(words)),
            Kind::Text | Kind::Secret => std::str::from_utf8(text)
                .map(|text| Value::Text(text.into()))
                .map_err(|_| Malformed("argument must be valid UTF-8")),
            Kind::Events => EventClasses::parse(text)
                .map(Value::Events)
                .ok_or(Malformed("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")),
            Kind::Percentiles => parse_percentiles(text),
            Kind::SavePoints => parse_save_points(text),
            Kind::OutputLimits => parse_output_limits(text, current),
        }
    }

    /// Writes a value as `CONFIG GET` shows it and [`Kind::parse`] reads it.
    pub fn render(self, value: &Value) -> String {
        match (self, value) {
            (Kind::Choice(words), Value::Number(at)) => {
                usize::try_from(*at).ok().and_then(|at| words.get(at)).copied().unwrap_or_default().to_owned()
            }
            (_, Value::Switch(on)) => if *on { "yes" } else { "no" }.to_owned(),
            (_, Value::Number(number)) => number.to_string(),
            (_, Value::Percent(percent)) => format!("{percent}%"),
            (_, Value::Text(text)) => text.to_string(),
            (_, Value::Events(classes)) => classes.letters(),
            (_, Value::OutputLimits(limits)) => {
                let mut text = String::new();
                for (class, limit) in CLIENT_CLASSES.iter().zip(limits) {
                    let OutputLimit { hard_bytes, soft_bytes, soft_seconds } = limit;
                    let space = if text.is_empty() { "" } else { " " };
                    write!(text, "{space}{class} {hard_bytes} {soft_bytes} {soft_seconds}")
                        .expect("writing to a String cannot fail");
                }
                text
            }
        }
    }

    /// The unit of its values, for documentation.
    pub fn unit(self) -> &'static str {
        match self {
            Kind::Switch => "yes or no",
            Kind::Integer(..) => "integer",
            Kind::Memory(..) => "bytes",
            Kind::MemoryOrPercent => "bytes or percent",
            Kind::Choice(_) => "word",
            Kind::Text | Kind::Secret => "text",
            Kind::Events => "letters",
            Kind::Percentiles => "percentiles",
            Kind::SavePoints => "seconds and changes",
            Kind::OutputLimits => "class, bytes, bytes, seconds",
        }
    }
}

fn within(number: i64, min: i64, max: i64) -> Result<i64, ValueError> {
    if (min..=max).contains(&number) { Ok(number) } else { Err(ValueError::OutOfRange { min, max }) }
}

/// Parses a byte count with an optional unit. Rejects negative numbers and unknown units.
pub(crate) fn parse_memory(text: &[u8]) -> Option<i64> {
    let digits_len = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let (digits, unit) = text.split_at(digits_len);
    let factor = match unit.to_ascii_lowercase().as_slice() {
        b"" | b"b" => 1,
        b"k" => 1000,
        b"kb" => 1 << 10,
        b"m" => 1_000_000,
        b"mb" => 1 << 20,
        b"g" => 1_000_000_000,
        b"gb" => 1 << 30,
        _ => return None,
    };
    // No digits at all are 0, as in Redis.
    let number = if digits.is_empty() { 0 } else { std::str::from_utf8(digits).ok()?.parse::<i64>().ok()? };
    number.checked_mul(factor)
}

fn parse_memory_or_percent(text: &[u8]) -> Result<Value, ValueError> {
    let number = match text.strip_suffix(b"%").map(parse_i64) {
        Some(Some(101..)) => return Err(Malformed("percentage argument must be less or equal to 100")),
        Some(percent) => percent.filter(|percent| *percent >= 0).map(Value::Percent),
        None => parse_memory(text).map(Value::Number),
    };
    number.ok_or(Malformed("argument must be a memory or percent value"))
}

/// Parses percentiles and stores them as normalised text.
fn parse_percentiles(text: &[u8]) -> Result<Value, ValueError> {
    let mut shown = Vec::new();
    for word in text.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()) {
        let percent = quorate_resp::parse_f64(word)
            .ok_or(Malformed("Invalid latency-tracking-info-percentiles parameters"))?;
        if !(0.0..=100.0).contains(&percent) {
            return Err(Malformed(
                "latency-tracking-info-percentiles parameters should sit between [0.0,100.0]",
            ));
        }
        let digits = format!("{percent:.6}");
        shown.push(digits.trim_end_matches('0').trim_end_matches('.').to_owned());
    }
    let shown = shown.join(" ");
    // Snapshots hold the normalised text, which may be longer than the input.
    if shown.len() > TEXT_BYTES_MAX {
        return Err(ValueError::TooLongNormalized);
    }
    Ok(Value::Text(shown.into()))
}

/// Validates save points and stores them as text.
fn parse_save_points(text: &[u8]) -> Result<Value, ValueError> {
    let invalid = Malformed("Invalid save parameters");
    let text = std::str::from_utf8(text).map_err(|_| invalid)?;
    let numbers: Vec<Option<i64>> = match text {
        "" => Vec::new(),
        text => text.split(' ').map(|word| parse_i64(word.as_bytes())).collect(),
    };
    let (pairs, rest) = numbers.as_chunks();
    let valid = pairs.iter().all(|pair| matches!(pair, [Some(1..), Some(0..)])) && rest.is_empty();
    if valid { Ok(Value::Text(text.into())) } else { Err(invalid) }
}

fn parse_output_limits(text: &[u8], current: Option<&Value>) -> Result<Value, ValueError> {
    let words: Vec<&[u8]> = text.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect();
    let (groups, rest) = words.as_chunks::<4>();
    if !rest.is_empty() {
        return Err(Malformed("Wrong number of arguments in buffer limit configuration."));
    }
    let mut limits = match current {
        Some(Value::OutputLimits(limits)) => *limits,
        _ => OutputLimits::default(),
    };
    for [class, hard, soft, seconds] in groups {
        let class: &[u8] = if class.eq_ignore_ascii_case(b"replica") { b"slave" } else { class };
        let index = CLIENT_CLASSES
            .iter()
            .position(|known| known.as_bytes().eq_ignore_ascii_case(class))
            .ok_or(Malformed("Invalid client class specified in buffer limit configuration."))?;
        let bad = Malformed("Error in hard, soft or soft_seconds setting in buffer limit configuration.");
        limits[index] = OutputLimit {
            hard_bytes: parse_memory(hard).ok_or(bad)?,
            soft_bytes: parse_memory(soft).ok_or(bad)?,
            soft_seconds: parse_i64(seconds).filter(|seconds| *seconds >= 0).ok_or(bad)?,
        };
    }
    Ok(Value::OutputLimits(limits))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const KINDS: [Kind; 12] = [
        Kind::Switch,
        Kind::Integer(-5, i64::MAX),
        Kind::Memory(0, i64::MAX),
        Kind::MemoryOrPercent,
        Kind::Choice(&["one", "two"]),
        Kind::Text,
        Kind::Secret,
        Kind::Events,
        Kind::Percentiles,
        Kind::SavePoints,
        Kind::OutputLimits,
        // Limits that a unit passes.
        Kind::Memory(0, 1 << 20),
    ];

    fn check(text: &[u8]) {
        for kind in KINDS {
            if let Ok(value) = kind.parse(text, None) {
                let shown = kind.render(&value);
                assert_eq!(
                    kind.parse(shown.as_bytes(), None),
                    Ok(value),
                    "{kind:?}: {}",
                    text.escape_ascii()
                );
            }
        }
    }

    /// Each value takes four bytes as input and eight once normalised.
    #[test]
    fn percentiles_too_long_after_normalisation_are_rejected() {
        let words = |count: usize| vec!["1e-6"; count].join(" ");
        assert!(Kind::Percentiles.parse(words(819).as_bytes(), None).is_err());
        assert!(Kind::Percentiles.parse(words(455).as_bytes(), None).is_ok());
        check(words(455).as_bytes());
    }

    proptest! {
        #[test]
        fn rendered_values_parse_back(
            words in prop::collection::vec("[0-9.e-]{0,5}|[0-9]{1,19}(kb|MB|g|%|)|yes|two|normal|replica|pubsub|[A-Za-z]{1,3}", 0..9),
        ) {
            check(words.join(" ").as_bytes());
            words.iter().for_each(|word| check(word.as_bytes()));
        }
    }
}
