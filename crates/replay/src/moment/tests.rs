use super::*;

#[global_allocator]
static ALLOCATOR: quorate_fuzzing::Allocator = quorate_fuzzing::Allocator;

/// Parses on a host in central Europe, on 2026-07-01 at 12:00 local time.
fn parse(text: &str) -> Result<Moment, InvalidMoment> {
    let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("a valid rule");
    Moment::parse(text, "2026-07-01T10:00:00Z".parse().expect("a valid time"), &zone)
}

const VALID: &[(&str, &str)] = &[
    ("2026-03-14 15:09:26", "2026-03-14 15:09:26.000 +01:00"),
    ("2026-03-14T15:09:26.5Z", "2026-03-14 15:09:26.500 +00:00"),
    ("2026-03-14t15:09:26,123456789-0330", "2026-03-14 15:09:26.123 -03:30"),
    ("2026-10-25 02:30 +02", "2026-10-25 02:30:00.000 +02:00"),
    (" 2026-6-1 ", "2026-06-01 00:00:00.000 +02:00"),
    ("9:05", "2026-07-01 09:05:00.000 +02:00"),
    ("09:05 utc", "2026-07-01 09:05:00.000 +00:00"),
    ("today 1:00 -11:00", "2026-06-30 01:00:00.000 -11:00"),
    ("Yesterday 23:59:59", "2026-06-30 23:59:59.000 +02:00"),
    ("10m ago", "2026-07-01 11:50:00.000 +02:00"),
    ("1 day 2h30m ago", "2026-06-30 09:30:00.000 +02:00"),
    ("@1782900000.25", "2026-07-01 12:00:00.250 +02:00"),
    ("entry:812", "entry:812"),
    ("before:812", "before:812.0"),
    ("before:812.3", "before:812.3"),
    ("before:812@0123456789ABCDEF0123456789abcdef", "before:812.0@0123456789abcdef0123456789abcdef"),
    ("before-flush", "before-flush"),
    ("LATEST", "latest"),
];

#[test]
fn moments_are_read_as_people_type_them() {
    for (text, expected) in VALID {
        assert_eq!(parse(text).map(|moment| moment.to_string()).as_deref(), Ok(*expected), "{text}");
    }
}

#[test]
fn only_an_assumed_zone_is_reported() {
    let reading = |text| parse(text).expect(text).reading().expect("a time");
    assert_eq!(
        reading("9:05"),
        "\"9:05\" means 2026-07-01 09:05:00.000 +02:00, assuming this host's time zone, CEST"
    );
    assert_eq!(reading("9:05Z"), "\"9:05Z\" means 2026-07-01 09:05:00.000 +00:00");
}

#[test]
fn ambiguous_and_invalid_moments_are_rejected() {
    let syntax = [
        "",
        "812",
        "before:812@1",
        "latest@0123456789abcdef0123456789abcdef",
        "14.05",
        "14:5",
        "03/04/2026",
        "26-03-14 15:09",
        "ago",
        "1 month ago",
        "3:05 pm",
        "entry:+1",
    ];
    for text in syntax {
        assert_eq!(parse(text), Err(InvalidMoment::Syntax), "{text}");
    }
    for text in ["2026-02-30", "24:00", "12:00:60", "1969-12-31", "9999 weeks ago", "@1782900000250"] {
        assert_eq!(parse(text), Err(InvalidMoment::Range), "{text}");
    }
    for text in ["12:00 CST", "12:00 +24", "12:00 Mars/Chicago"] {
        assert!(matches!(parse(text), Err(InvalidMoment::Zone(_))), "{text}");
    }
    for text in ["2026-03-29 02:30", "2026-10-25 02:30"] {
        assert!(matches!(parse(text), Err(InvalidMoment::Ambiguous(_))), "{text}");
    }
}

/// Fuzz target: the printed form of a moment is the same moment.
fn round_trips(text: &[u8]) -> bool {
    let Some(moment) = std::str::from_utf8(text).ok().and_then(|text| parse(text).ok()) else { return false };
    match (parse(&moment.to_string()), moment) {
        (Ok(Moment::Time(again)), Moment::Time(time)) => assert_eq!(again.ms, time.ms),
        (again, moment) => assert_eq!(again, Ok(moment)),
    }
    true
}

#[test]
fn fuzzing_any_moment() {
    let valid = VALID.iter().map(|(text, _)| text.as_bytes().to_vec()).collect();
    let words = [":", "-", "+", ".", " ", "T", "Z", "@", "ago", "9999", "18446744073709551615", "\u{e9}"];
    quorate_fuzzing::Parser::new("cli-moment", round_trips, valid).words(words).fuzz(3000);
}
