//! Moments in a cluster's history, as users type them.
//!
//! A time without a zone is in this host's zone. The parser never guesses between two instants: it rejects zone
//! abbreviations, and local times that a change of daylight saving time skips or repeats.

use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;
use jiff::civil;
use jiff::tz::{Offset, TimeZone};
use quorate_recovery::replay::Position;
use quorate_settings::ClusterId;

use crate::{Progress, Stop};

const DURATION_UNITS: [(&[&str], u64); 5] = [
    (&["s", "sec", "secs", "second", "seconds"], 1_000),
    (&["m", "min", "mins", "minute", "minutes"], 60_000),
    (&["h", "hour", "hours"], 3_600_000),
    (&["d", "day", "days"], 86_400_000),
    (&["w", "week", "weeks"], 604_800_000),
];

/// A point in a cluster's history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Moment {
    /// After the last entry.
    Latest,
    /// After the last entry with at most this cluster time.
    Time(Time),
    /// After this entry.
    Entry(u64),
    /// Before this request.
    Before(Position),
    /// Before the last flush that removed keys.
    BeforeLastFlush,
    /// An entry or a position in the log of this cluster. Its relatives have other entries there.
    In(ClusterId, Box<Moment>),
}

/// A time that a user gave.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Time {
    /// Milliseconds since the Unix epoch.
    pub ms: u64,
    text: String,
    /// The time in the zone that was given or assumed.
    reading: String,
    /// This host's zone, if the text needed it.
    assumed_zone: Option<String>,
}

/// Why a text is not a moment.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMoment {
    /// It has no known form.
    #[error(
        "expected a time such as \"2026-03-14 15:09:26\", \"15:09 UTC\", \"yesterday 15:09\" or \"10m ago\"; or \
         @UNIX_SECONDS, entry:INDEX, before:POSITION, before-flush or latest"
    )]
    Syntax,
    /// It is out of range.
    #[error("the date or time does not exist, or is before 1970")]
    Range,
    /// Its zone is unknown.
    #[error(
        "unknown time zone {0:?}: expected UTC, an offset such as +01:00, or a name from this host's time zone \
         database, such as Europe/Berlin"
    )]
    Zone(String),
    /// It is not exactly one instant in this zone.
    #[error("daylight saving time skips or repeats this time in {0}; add an offset such as +01:00")]
    Ambiguous(String),
}

impl Moment {
    /// Returns where a replay stops, unless that depends on the source.
    pub fn stop(&self) -> Option<Stop> {
        match self {
            Moment::Latest | Moment::BeforeLastFlush => None,
            Moment::Time(time) => Some(Stop::Time(time.ms)),
            Moment::Entry(index) => Some(Stop::After(*index)),
            Moment::Before(position) => Some(Stop::Before(*position)),
            Moment::In(_, place) => place.stop(),
        }
    }

    /// Shows how a time was read.
    pub fn announce(&self, progress: &mut Progress) {
        if let Some(reading) = self.reading() {
            progress.note(&reading);
        }
    }

    /// Describes how a time was read, with the zone that was assumed.
    pub fn reading(&self) -> Option<String> {
        let Moment::Time(Time { text, reading, assumed_zone, .. }) = self else { return None };
        let zone = assumed_zone.as_ref().map(|zone| format!(", assuming this host's time zone, {zone}"));
        Some(format!("{text:?} means {reading}{}", zone.unwrap_or_default()))
    }

    fn parse(text: &str, now: Timestamp, local: &TimeZone) -> Result<Moment, InvalidMoment> {
        let text = text.trim();
        let lower = text.to_ascii_lowercase();
        if let Some((place, cluster)) = lower.split_once('@').filter(|(place, _)| !place.is_empty()) {
            let cluster = cluster.parse::<ClusterId>().map_err(|_| InvalidMoment::Syntax)?;
            return match Moment::parse(place, now, local)? {
                place @ (Moment::Entry(_) | Moment::Before(_)) => Ok(Moment::In(cluster, Box::new(place))),
                _ => Err(InvalidMoment::Syntax),
            };
        }
        if let Some(index) = lower.strip_prefix("entry:") {
            return number(index).map(Moment::Entry);
        }
        if let Some(position) = lower.strip_prefix("before:") {
            let (index, request) = position.split_once('.').unwrap_or((position, "0"));
            return Ok(Moment::Before(Position { index: number(index)?, request: number(request)? }));
        }
        let (ms, zone, is_assumed) = match lower.as_str() {
            "latest" => return Ok(Moment::Latest),
            "before-flush" => return Ok(Moment::BeforeLastFlush),
            _ => match (lower.strip_prefix('@'), lower.strip_suffix("ago")) {
                (Some(seconds), _) => (Some(unix_ms(seconds)?), local.clone(), false),
                // Some zone names end like that too.
                (_, Some(duration)) if !duration.contains('/') => (
                    now.as_millisecond().unsigned_abs().checked_sub(duration_ms(duration)?),
                    local.clone(),
                    false,
                ),
                _ => {
                    let (time, zone) = civil_time(text, now, local)?;
                    let is_assumed = zone.is_none();
                    (time.as_millisecond().try_into().ok(), zone.unwrap_or_else(|| local.clone()), is_assumed)
                }
            },
        };
        let ms = ms.filter(|ms| timestamp(*ms).is_some()).ok_or(InvalidMoment::Range)?;
        let assumed_zone = is_assumed.then(|| zone_name(&zone, now));
        Ok(Moment::Time(Time { ms, text: text.to_owned(), reading: format_in(ms, &zone), assumed_zone }))
    }
}

impl FromStr for Moment {
    type Err = InvalidMoment;

    fn from_str(text: &str) -> Result<Moment, InvalidMoment> {
        Moment::parse(text, Timestamp::now(), &local_zone())
    }
}

/// The text parses as the same moment on any host.
impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Moment::Latest => f.write_str("latest"),
            Moment::Time(time) => f.write_str(&time.reading),
            Moment::Entry(index) => write!(f, "entry:{index}"),
            Moment::Before(position) => write!(f, "before:{position}"),
            Moment::BeforeLastFlush => f.write_str("before-flush"),
            Moment::In(cluster, place) => write!(f, "{place}@{cluster}"),
        }
    }
}

/// Formats a cluster time in this host's zone. The text is a valid [`Moment`].
pub fn format_time(ms: u64) -> String {
    format_in(ms, &local_zone())
}

fn format_in(ms: u64, zone: &TimeZone) -> String {
    match timestamp(ms) {
        Some(time) => time.to_zoned_datetime(zone.clone()).strftime("%Y-%m-%d %H:%M:%S%.3f %:z").to_string(),
        None => format!("@{}.{:03}", ms / 1000, ms % 1000),
    }
}

fn timestamp(ms: u64) -> Option<Timestamp> {
    Timestamp::from_millisecond(ms.try_into().ok()?).ok()
}

/// A container may have no time zone.
fn local_zone() -> TimeZone {
    TimeZone::try_system().unwrap_or(TimeZone::UTC)
}

fn zone_name(zone: &TimeZone, now: Timestamp) -> String {
    zone.iana_name().map_or_else(|| zone.to_offset_info(now).abbreviation().to_owned(), str::to_owned)
}

/// Parses `[DAY] [TIME] [ZONE]`, and returns the zone if there is one.
fn civil_time(
    text: &str,
    now: Timestamp,
    local: &TimeZone,
) -> Result<(Timestamp, Option<TimeZone>), InvalidMoment> {
    let (word, after) = split_at_first(text, |c| !c.is_ascii_alphabetic());
    let (digits, after_digits) = split_at_first(text, |c| !c.is_ascii_digit() && c != '-');
    let (day, rest) = match word.to_ascii_lowercase().as_str() {
        "today" => (Some(Day::Today), after),
        "yesterday" => (Some(Day::Yesterday), after),
        _ if digits.contains('-') => {
            (Some(Day::Date(date(digits)?)), after_digits.strip_prefix(['T', 't']).unwrap_or(after_digits))
        }
        _ => (None, text),
    };
    let (clock, rest) = split_at_first(rest.trim_start(), |c| !c.is_ascii_digit() && !":.,".contains(c));
    let time = if clock.is_empty() && day.is_some() { civil::Time::midnight() } else { time_of_day(clock)? };
    let given = Some(rest.trim()).filter(|name| !name.is_empty()).map(time_zone).transpose()?;
    let zone = given.as_ref().unwrap_or(local);
    let today = zone.to_datetime(now).date();
    let date = match day {
        None | Some(Day::Today) => today,
        Some(Day::Yesterday) => today.yesterday().map_err(|_| InvalidMoment::Range)?,
        Some(Day::Date(date)) => date,
    };
    let instant = zone.to_ambiguous_timestamp(date.to_datetime(time));
    if instant.is_ambiguous() {
        return Err(InvalidMoment::Ambiguous(zone_name(zone, now)));
    }
    Ok((instant.unambiguous().map_err(|_| InvalidMoment::Range)?, given))
}

enum Day {
    Today,
    Yesterday,
    Date(civil::Date),
}

fn date(text: &str) -> Result<civil::Date, InvalidMoment> {
    match text.split('-').collect::<Vec<_>>()[..] {
        [year, month, day] if year.len() == 4 => {
            civil::Date::new(number(year)?, number(month)?, number(day)?).map_err(|_| InvalidMoment::Range)
        }
        _ => Err(InvalidMoment::Syntax),
    }
}

fn time_of_day(text: &str) -> Result<civil::Time, InvalidMoment> {
    let (hour, minute, ms) = match text.split(':').collect::<Vec<_>>()[..] {
        [hour, minute] if minute.len() == 2 => (hour, minute, 0),
        [hour, minute, seconds] if minute.len() == 2 => (hour, minute, unix_ms(seconds)?),
        _ => return Err(InvalidMoment::Syntax),
    };
    let second = i8::try_from(ms / 1000).map_err(|_| InvalidMoment::Range)?;
    civil::Time::new(number(hour)?, number(minute)?, second, (ms % 1000) as i32 * 1_000_000)
        .map_err(|_| InvalidMoment::Range)
}

fn time_zone(name: &str) -> Result<TimeZone, InvalidMoment> {
    let zone = match name.split_at_checked(1) {
        _ if ["z", "utc", "gmt"].iter().any(|utc| name.eq_ignore_ascii_case(utc)) => Some(TimeZone::UTC),
        Some(("+", offset)) => fixed_zone(1, offset),
        Some(("-", offset)) => fixed_zone(-1, offset),
        _ if name.contains('/') => TimeZone::get(name).ok().filter(|zone| !zone.is_unknown()),
        _ if name.eq_ignore_ascii_case("am") || name.eq_ignore_ascii_case("pm") => {
            return Err(InvalidMoment::Syntax);
        }
        _ => None,
    };
    zone.ok_or_else(|| InvalidMoment::Zone(name.to_owned()))
}

/// Parses `HH`, `HHMM` or `HH:MM`.
fn fixed_zone(sign: i32, offset: &str) -> Option<TimeZone> {
    let (hours, minutes) = match offset.split_once(':') {
        Some(parts) => parts,
        None if offset.len() == 4 => offset.split_at_checked(2)?,
        None => (offset, "0"),
    };
    let hours = number::<u8>(hours).ok().filter(|hours| *hours < 24)?;
    let minutes = number::<u8>(minutes).ok().filter(|minutes| *minutes < 60)?;
    let seconds = sign * (i32::from(hours) * 3600 + i32::from(minutes) * 60);
    Offset::from_seconds(seconds).ok().map(TimeZone::fixed)
}

/// Parses seconds with an optional fraction. Digits beyond milliseconds are dropped.
fn unix_ms(text: &str) -> Result<u64, InvalidMoment> {
    let (seconds, fraction) = text.split_once(['.', ',']).unwrap_or((text, "0"));
    number::<u64>(fraction)?;
    let ms: u64 = number(&format!("{fraction:0<3.3}"))?;
    number::<u64>(seconds)?
        .checked_mul(1000)
        .and_then(|whole| whole.checked_add(ms))
        .ok_or(InvalidMoment::Range)
}

/// Parses a duration such as `10m`, `1h30m` or `2 days`.
fn duration_ms(mut text: &str) -> Result<u64, InvalidMoment> {
    let mut total = 0u64;
    loop {
        let (count, rest) = split_at_first(text.trim_start(), |c| !c.is_ascii_digit());
        let (unit, rest) = split_at_first(rest.trim_start(), |c| !c.is_ascii_alphabetic());
        let (_, unit_ms) =
            DURATION_UNITS.iter().find(|(names, _)| names.contains(&unit)).ok_or(InvalidMoment::Syntax)?;
        total = total.saturating_add(number::<u64>(count)?.saturating_mul(*unit_ms));
        text = rest.trim_start();
        if text.is_empty() {
            return Ok(total);
        }
    }
}

/// Parses digits, without a sign.
fn number<T: FromStr>(text: &str) -> Result<T, InvalidMoment> {
    text.parse().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit())).ok_or(InvalidMoment::Syntax)
}

fn split_at_first(text: &str, is_end: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(is_end).unwrap_or(text.len()))
}

#[cfg(test)]
mod tests;
