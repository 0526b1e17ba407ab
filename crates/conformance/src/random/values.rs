//! Values for single arguments: few keys and words, so that commands interact, and edge-case numbers.

use quorate_commands::{ArgumentKind, Command, Group};
use quorate_keyspace::Rng;

use super::draw::Draw;

/// An argument that is neither a token nor a list of arguments.
#[derive(Clone, Copy)]
pub(crate) struct Leaf {
    pub(crate) command: &'static str,
    pub(crate) group: Group,
    pub(crate) name: &'static str,
    pub(crate) kind: ArgumentKind,
}

/// Keys, grouped by the type that they usually hold.
pub const FAMILIES: &[&[&[u8]]] = &[
    &[b"t1", b"t2", b"t3", b"w_a", b"w_1", b"w_2"],
    &[b"l1", b"l2", b"l3"],
    &[b"s1", b"s2", b"s3", b"s4"],
    &[b"z1", b"z2", b"z3"],
    &[b"h1", b"h2"],
    &[b"x1", b"x2"],
    &[b"b1", b"b2"],
    &[b"p1", b"p2", b"p3"],
    &[b"g1", b"g2"],
    &[b"", b"k\0\xff\r\n", b"k1"],
];

/// Words for elements, members, fields and values.
pub const WORDS: &[&[u8]] = &[
    b"a",
    b"b",
    b"c",
    b"d",
    b"f1",
    b"f2",
    b"foo",
    b"bar",
    b"ohmytext",
    b"mynewtext",
    b"",
    b"0",
    b"1",
    b"2",
    b"3",
    b"-5",
    b"10",
    b"0010",
    b"3.5",
    b"300",
    b"70000",
    b"5000000000",
    b"9223372036854775807",
    b"-9223372036854775808",
    b"9223372036854775808",
    b"inf",
    b"nan",
    b"1e5",
    b" 1",
    b"\xff\x80 \r\n\x00",
    b"hello world",
    b"a text that is longer than the sixty-four bytes that fit into a small one",
];

/// Alternatives, separated by `|`. They may be empty, or begin or end with a space.
type Pool = &'static [u8];

const INTEGERS: Pool = b"9223372036854775807|-9223372036854775808|-9223372036854775807|9223372036854775808\
    |18446744073709551615|18446744073709551616|4294967296|2147483647|2147483648|-2147483649\
    |1000000|abc|| 1|1 |+1|01|-0|1.0|1e2|0x1|1\0|\xff|-";

const DOUBLES: Pool = b"0|-0|1|2|3|-1|1.5|-1.5|0.1|3.14159|100|1e3|1e308|1.7e308|-1e308|1e-320|17179869184\
    |9007199254740993|123456789012345678|1e21|0.00001|inf|-inf|+inf|nan|Infinity|0x10|1e400\
    |abc|| 1|1 |.5|5.|+3|1e";

const LEX: Pool = b"-|+|[a|(a|[c|(c|[|(|[foo|[~|a||[\xff";

const IDS: Pool = b"0|0-0|1|1-1|1-2|2-0|2-1|3|5-5|9|-|+|$|>|*|1-*|3-*|(1|(1-1|(0-0|7000000000000-1\
    |18446744073709551615-18446744073709551615|(18446744073709551615-18446744073709551615\
    |18446744073709551615|18446744073709551616|abc|1-|-1|1-1-1||01-02|1-+2";

/// `DUMP` payloads from Redis 7.0 for all types, then invalid ones.
const PAYLOADS: &[&[u8]] = &[
    b"\x00\x05hello\x0a\x00cr\xdfve4 \x0a",
    b"\x00\xc0\x05\x0a\x00c/_f\x83/\xb3Q",
    b"\x12\x01\x02\x0f\x0f\x00\x00\x00\x03\x00\x81a\x02\x81b\x02\x01\x01\xff\x0a\x00\xe0\x1b\xabJG\xceY\x22",
    b"\x0b\x0e\x02\x00\x00\x00\x03\x00\x00\x00\x01\x00\x02\x00,\x01\x0a\x00\xe5\x10\xb2\x8e{\x95)\xaa",
    b"\x02\x03\x01b\x01c\x01a\x0a\x00\xb2\x94\xda.N\xcd\xa6\xfc",
    b"\x11\x14\x14\x00\x00\x00\x04\x00\x81a\x02\x01\x01\x81b\x02\x832.5\x04\xff\x0a\x00\xd4Ln\xa4\xf6D\xd9\xd7",
    b"\x10\x15\x15\x00\x00\x00\x04\x00\x82f1\x03\x81a\x02\x82f2\x03\x81b\x02\xff\x0a\x00(s\x86\xdb\x0d\x17\xac\xc0",
    b"\x13\x01\x10\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x01((\x00\x00\x00\x0f\x00\x02\x01\x00\x01\x01\x01\x81a\x02\x00\x01\x02\x01\x00\x01\x00\x01\x81b\x02\x04\x01\x02\x01\x01\x01\x00\x01\x81c\x02\x04\x01\xff\x02\x02\x01\x01\x01\x00\x00\x02\x01\x03one\x01\x01\x01\x01\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x01M,G\x08\xa2\x01\x00\x00\x01\x01\x05aliceM,G\x08\xa2\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x01\x0a\x00Oy\xd5A\x91\x92\x19\xfa",
    b"\x00\x18HYLL\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x80q\xa6\x84K\xfb\x80BZ\x0a\x00Y\xf4\xb9\x19%\xeb\x16\xea",
    b"\x00\x05hello\x0a\x00cr\xdfve4 \x0b",
    b"abc",
    b"",
];

const PATTERNS: Pool = b"*|?1|t*|[a-l]*|w_*|#|h1->f1|h*->f1|*->f1|w_*->|nosort||[|\\*|[^a]*|*1|a*|f?|k*";

fn one_of(pool: Pool, rng: &mut Rng) -> Vec<u8> {
    let choices: Vec<&[u8]> = pool.split(|byte| *byte == b'|').collect();
    rng.pick(&choices).to_vec()
}

/// Picks a key family, usually the one of the command's type.
pub(crate) fn family(command: &Command, rng: &mut Rng) -> usize {
    if rng.percent(8) {
        return rng.index(FAMILIES.len());
    }
    match command.group {
        Group::String => 0,
        Group::List => 1,
        Group::Set => 2,
        // Sorted set unions and intersections also accept plain sets.
        Group::SortedSet if rng.percent(90) => 3,
        Group::SortedSet => 2,
        Group::Hash => 4,
        Group::Stream => 5,
        Group::Bitmap => 6,
        Group::HyperLogLog => 7,
        Group::Geo => 8,
        _ if command.name.starts_with("sort") => 1 + rng.index(3),
        _ => rng.index(FAMILIES.len()),
    }
}

pub(crate) fn key(family: usize, rng: &mut Rng) -> Vec<u8> {
    rng.pick(FAMILIES[family]).to_vec()
}

/// Picks an integer, usually a small one.
pub(crate) fn integer(rng: &mut Rng) -> Vec<u8> {
    match rng.index(20) {
        0..=2 => one_of(INTEGERS, rng),
        3 | 4 => rng.pick(&[10, 7, 20, 64, 100, 150, -10, -100]).to_string().into_bytes(),
        5..=8 => (-(rng.index(4) as i64)).to_string().into_bytes(),
        _ => rng.index(6).to_string().into_bytes(),
    }
}

/// Picks a value for an argument.
pub(crate) fn value(leaf: Leaf, rng: &mut Rng) -> Vec<u8> {
    match leaf.kind {
        ArgumentKind::Integer => integer_for(leaf, rng),
        ArgumentKind::UnixTime => unix_time(leaf.name.ends_with("milliseconds"), rng),
        ArgumentKind::Double => double_for(leaf, rng),
        ArgumentKind::Pattern => one_of(PATTERNS, rng),
        _ => string_for(leaf, rng),
    }
}

fn integer_for(leaf: Leaf, rng: &mut Rng) -> Vec<u8> {
    match (leaf.name, leaf.command) {
        ("cursor", _) if rng.percent(85) => b"0".to_vec(),
        ("count", "scan" | "hscan" | "sscan" | "zscan") if rng.percent(80) => b"1000".to_vec(),
        ("offset", "setbit" | "setrange" | "bitfield" | "bitfield_ro" | "getbit") => {
            offset(leaf.command, rng)
        }
        ("seconds", _) if rng.percent(75) => (1000 + rng.index(1_000_000)).to_string().into_bytes(),
        ("milliseconds" | "ttl", _) if rng.percent(75) => {
            (1_000_000 + rng.index(1_000_000_000)).to_string().into_bytes()
        }
        ("ttl", _) => b"0".to_vec(),
        ("ms", _) if rng.percent(80) => one_of(b"0|500000000", rng),
        ("min-idle-time", _) => idle(rng),
        ("db" | "destination-db", _) => one_of(b"0|1|1|15|16|-1|abc", rng),
        ("weight", _) => double_for(leaf, rng),
        ("increment" | "decrement", _) if rng.percent(20) => rng.pick(WORDS).to_vec(),
        _ => integer(rng),
    }
}

fn idle(rng: &mut Rng) -> Vec<u8> {
    one_of(b"0|0|0|1000000|1000000000|-1|abc|1.5", rng)
}

/// Picks an offset within a small string, or an invalid one.
fn offset(command: &str, rng: &mut Rng) -> Vec<u8> {
    let beyond = b"-1|4294967296|9223372036854775807|abc|#-1|#|#1x|18446744073709551616";
    match rng.index(12) {
        0 => one_of(beyond, rng),
        1..=6 if command.starts_with("bitfield") => format!("#{}", rng.index(20)).into_bytes(),
        7 => rng.index(2000).to_string().into_bytes(),
        _ => rng.index(100).to_string().into_bytes(),
    }
}

/// Picks a time far from now: in the past, or in the year 2100.
fn unix_time(milliseconds: bool, rng: &mut Rng) -> Vec<u8> {
    let unit = if milliseconds { 1000 } else { 1 };
    match rng.index(10) {
        0 => b"1".to_vec(),
        1 => one_of(b"0|-1|9223372036854775807|-9223372036854775808|9223372036854776|abc", rng),
        _ => ((4_102_444_800 + rng.index(1000)) * unit).to_string().into_bytes(),
    }
}

fn double_for(leaf: Leaf, rng: &mut Rng) -> Vec<u8> {
    let pool: Pool = match leaf.name {
        "longitude" => b"13.361389|15.087269|2.35|0|-122.4|180|-180|179.9|181|x",
        "latitude" => b"38.115556|37.502669|48.85|0|37.7|85|-85|85.05112878|-85.05112879|86",
        "radius" | "width" | "height" => b"0|1|100|1000|5000|200000|0.5|40000000|1e10|-1|abc|nan|inf",
        "min" | "max" => {
            return match rng.index(10) {
                0 => one_of(DOUBLES, rng),
                1 => [b"(".to_vec(), one_of(DOUBLES, rng)].concat(),
                2 | 3 => b"-inf".to_vec(),
                4 | 5 => b"+inf".to_vec(),
                6 => format!("({}", rng.index(5)).into_bytes(),
                _ => rng.index(5).to_string().into_bytes(),
            };
        }
        _ if rng.percent(60) => return (rng.index(8) as i64 - 2).to_string().into_bytes(),
        _ => DOUBLES,
    };
    one_of(pool, rng)
}

fn string_for(leaf: Leaf, rng: &mut Rng) -> Vec<u8> {
    let is_stream = leaf.group == Group::Stream;
    let pool: Pool = match leaf.name {
        // These ids are greater than most existing ones, so that streams get entries.
        "id" if leaf.command == "xadd" && rng.percent(60) => b"5-*|20-*|40-*|59-*|60-*|60-*|7000000000000-*",
        "ID" if leaf.command == "xreadgroup" && rng.percent(60) => b">",
        "ID" | "id" | "last-id" | "lastid" | "max-deleted-id" => return id(rng),
        "start" | "end" if is_stream => {
            return match rng.index(4) {
                0 => b"-".to_vec(),
                1 => b"+".to_vec(),
                _ => id(rng),
            };
        }
        "threshold" => return if rng.percent(50) { integer(rng) } else { id(rng) },
        "group" if rng.percent(75) => b"one|two",
        "group" => b"one|two|none|",
        "consumer" => b"alice|bob|alice|bob|carol|",
        "min-idle-time" => return idle(rng),
        "encoding" => b"i8|u8|i64|u63|i1|u1|i5|u16|i33|u64|i65|i0|u0|x8|i||u8x|I8",
        "min" | "max" | "start" | "stop" => {
            // ZRANGE takes positions, scores or members, as its options say.
            return match (leaf.command.contains("lex"), rng.index(10)) {
                (true, _) | (false, 0 | 1) => one_of(LEX, rng),
                (false, 2) => double_for(Leaf { name: "min", ..leaf }, rng),
                (false, 3) => one_of(b"-inf|+inf|(1|(2", rng),
                _ => integer(rng),
            };
        }
        "serialized-value" => return rng.pick(PAYLOADS).to_vec(),
        "type" => b"string|list|set|zset|hash|stream|STRING|none|",
        "subcommand" => b"ENCODING|decode|TODENSE|GETREG|foo",
        // Integers keep a set an intset, and a small pool of words causes collisions.
        "member" | "element" | "field" if rng.percent(40) => {
            return rng.index(20).to_string().into_bytes();
        }
        "member" | "element" | "field" | "pivot" if rng.percent(50) => return rng.pick(&WORDS[..8]).to_vec(),
        _ => return rng.pick(WORDS).to_vec(),
    };
    one_of(pool, rng)
}

fn id(rng: &mut Rng) -> Vec<u8> {
    match rng.index(10) {
        0 | 1 => one_of(IDS, rng),
        2..=4 => one_of(b"1-1|1-2|2-0|3-0|5-5|8-1|10-3|2-1|4-0", rng),
        5 | 6 => rng.index(60).to_string().into_bytes(),
        _ => format!("{}-{}", rng.index(60), rng.index(4)).into_bytes(),
    }
}
