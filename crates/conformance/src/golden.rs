//! Golden scripts: requests and all their visible effects, as text.
//!
//! A script is replayed against a [`Target`], which yields the same script with the target's replies. If the two
//! differ, the test fails, or rewrites the script when blessing. The same scripts run against a bare [`State`], through
//! every node of a cluster, and against a real Redis. Scripts with several connections need a running server: see
//! `tests/cluster/conversations.rs`.
//!
//! ```text
//! # a comment
//! > SET a "x y"           a request; quotes and escapes as in redis-cli
//! OK                      its reply, on one line
//!   event 0 set "a"       its keyspace events, once enabled with `events`
//! >~ KEYS *               the order within the reply is unspecified, so it is sorted
//! >? LPOS p 1 RANK 0      skipped on a real Redis, where an older version replies differently
//! >+ HTTL h FIELDS 1 f    skipped on a Redis before 8.0, which lacks it
//! >! PTTL a               runs only on the bare state, whose clock, seed and statistics are known
//! time +1000              advances cluster time by milliseconds
//! resp2                   switches the protocol; scripts begin with RESP3
//! db 1                    switches the database
//! events KEA              selects the events to show
//! ```

use std::fmt::Write as _;

use bytes::BytesMut;
use quorate_commands::{
    Args, Event, EventClasses, Events, PubsubEvent, Read, Route, State, WriteContext, read, resolve, write,
};
use quorate_keyspace::{DbIndex, Millis, Rng, Seed, Version};
use quorate_resp::{Protocol, Reply, Value};

/// The kind of server that a script runs against. It determines which marked requests are skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Server {
    /// A state without a node, with the script's clock and seed.
    BareState,
    /// A running Quorate.
    Quorate,
    /// A real Redis 7.0.
    Redis,
    /// A real Redis 8.0 or later.
    NewerRedis,
}

impl Server {
    fn skips(self, marks: &str) -> bool {
        let is_redis = matches!(self, Server::Redis | Server::NewerRedis);
        (self != Server::BareState && marks.contains('!'))
            || (is_redis && marks.contains('?'))
            || (self == Server::Redis && marks.contains('+'))
    }
}

/// A server that a script runs against.
pub trait Target {
    /// Runs a request. Returns its reply, and its keyspace events as lines.
    fn request(&mut self, args: &[Vec<u8>]) -> (Value, Vec<String>);
    /// Advances time.
    fn advance(&mut self, millis: i64);
    /// Changes the protocol.
    fn protocol(&mut self, protocol: Protocol);
    /// Changes the database.
    fn select(&mut self, db: i64);
    /// Changes which events are shown.
    fn events(&mut self, classes: &str);
    /// Returns the kind of server. Skipped requests keep the replies that the script has.
    fn server(&self) -> Server;
}

/// Replays a script, and returns it with the target's replies.
///
/// # Errors
/// A line is invalid. The error has its number.
pub fn replay(script: &str, target: &mut dyn Target) -> Result<String, String> {
    let mut out = String::new();
    // The lines after a request, up to an empty line, a comment or the next request, are its effects. They are replaced
    // by the observed effects, unless the request was skipped.
    let mut effects = Effects::None;
    for (i, line) in script.lines().enumerate() {
        let fail = |what: &str| format!("line {}: {what}: {line}", i + 1);
        if line.is_empty() || line.starts_with('#') {
            effects = Effects::None;
            out.push_str(line);
        } else if let Some(request) = line.strip_prefix('>') {
            let marks_len = request.len() - request.trim_start_matches(['~', '!', '?', '+']).len();
            let (marks, request) = request.split_at(marks_len);
            let args = split(request).ok_or_else(|| fail("unbalanced quotes"))?;
            out.push_str(line);
            if target.server().skips(marks) {
                effects = Effects::Kept;
            } else {
                effects = Effects::Replaced;
                let (reply, events) = target.request(&args);
                write!(out, "\n{}", render(&reply, marks.contains('~')))
                    .expect("writing to a string cannot fail");
                for event in events {
                    write!(out, "\n  event {event}").expect("writing to a string cannot fail");
                }
            }
        } else if matches!(effects, Effects::Replaced) && !is_directive(line) {
            continue;
        } else if matches!(effects, Effects::Kept) && !is_directive(line) {
            out.push_str(line);
        } else {
            effects = Effects::None;
            apply_directive(line, target).ok_or_else(|| fail("neither request nor directive"))?;
            out.push_str(line);
        }
        out.push('\n');
    }
    Ok(out)
}

enum Effects {
    None,
    Replaced,
    Kept,
}

const DIRECTIVES: [&str; 5] = ["time ", "resp2", "resp3", "db ", "events "];

fn is_directive(line: &str) -> bool {
    DIRECTIVES.iter().any(|directive| line.starts_with(directive))
}

fn apply_directive(line: &str, target: &mut dyn Target) -> Option<()> {
    match line.split_once(' ') {
        None if line == "resp2" => target.protocol(Protocol::Resp2),
        None if line == "resp3" => target.protocol(Protocol::Resp3),
        Some(("time", millis)) => target.advance(millis.strip_prefix('+')?.parse().ok()?),
        Some(("db", db)) => target.select(db.parse().ok()?),
        Some(("events", classes)) => target.events(classes),
        _ => return None,
    }
    Some(())
}

/// Splits a request into arguments, with quotes and escapes as in redis-cli. Returns `None` for an unclosed quote.
pub fn split(line: &str) -> Option<Vec<Vec<u8>>> {
    let mut args = Vec::new();
    let mut rest = line.as_bytes();
    loop {
        rest = rest.trim_ascii_start();
        if rest.is_empty() {
            return Some(args);
        }
        let mut arg = Vec::new();
        if let Some(quoted) = rest.strip_prefix(b"\"") {
            rest = unquote(quoted, &mut arg)?;
        } else {
            let len = memchr::memchr(b' ', rest).unwrap_or(rest.len());
            arg.extend_from_slice(&rest[..len]);
            rest = &rest[len..];
        }
        args.push(arg);
    }
}

fn unquote<'a>(mut rest: &'a [u8], arg: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        match rest {
            [b'"', after @ ..] => return Some(after),
            [b'\\', b'x', high, low, after @ ..] => {
                let digits = [*high, *low];
                arg.push(u8::from_str_radix(std::str::from_utf8(&digits).ok()?, 16).ok()?);
                rest = after;
            }
            [b'\\', escaped, after @ ..] => {
                arg.push(match escaped {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    other => *other,
                });
                rest = after;
            }
            [byte, after @ ..] => {
                arg.push(*byte);
                rest = after;
            }
            [] => return None,
        }
    }
}

/// Renders a reply on one line. With `sorted`, the elements of the outermost aggregate are sorted as text.
pub fn render(value: &Value, sorted: bool) -> String {
    let list = |open: &str, items: &[Value], close: &str| {
        let mut items: Vec<String> = items.iter().map(|item| render(item, false)).collect();
        if sorted {
            items.sort();
        }
        format!("{open}{}{close}", items.join(", "))
    };
    match value {
        Value::Simple(text) => String::from_utf8_lossy(text).into_owned(),
        Value::Error(text) => format!("(error) {}", String::from_utf8_lossy(text)),
        Value::Integer(number) => format!("(integer) {number}"),
        Value::Bulk(bytes) => quote(bytes),
        Value::Null => "(null)".to_owned(),
        Value::Array(items) => list("[", items, "]"),
        Value::Set(items) => list("(set) [", items, "]"),
        Value::Push(items) => list("(push) [", items, "]"),
        Value::Map(pairs) => {
            let mut pairs: Vec<String> = pairs
                .iter()
                .map(|(key, value)| format!("{}: {}", render(key, false), render(value, false)))
                .collect();
            if sorted {
                pairs.sort();
            }
            format!("{{{}}}", pairs.join(", "))
        }
        Value::Double(number) => {
            let text = quorate_resp::format_double(*number);
            format!("(double) {}", String::from_utf8_lossy(&text))
        }
        Value::Boolean(truth) => format!("({truth})"),
        Value::BigNumber(digits) => format!("(big) {}", String::from_utf8_lossy(digits)),
        Value::Verbatim { format, text } => {
            format!("({}) {}", String::from_utf8_lossy(format), quote(text))
        }
        other => format!("{other:?}"),
    }
}

/// Quotes bytes, and escapes those that are not printable ASCII.
pub fn quote(bytes: &[u8]) -> String {
    let mut text = String::from("\"");
    for byte in bytes {
        match byte {
            b'"' | b'\\' => text.extend(['\\', char::from(*byte)]),
            b'\n' => text.push_str("\\n"),
            b'\r' => text.push_str("\\r"),
            b'\t' => text.push_str("\\t"),
            b' '..=b'~' => text.push(char::from(*byte)),
            other => write!(text, "\\x{other:02x}").expect("writing to a string cannot fail"),
        }
    }
    text.push('"');
    text
}

/// A bare state, without connections, log or cluster.
#[derive(Debug)]
pub struct Local {
    state: State,
    db: DbIndex,
    now: Millis,
    version: Version,
    protocol: Protocol,
    events: EventClasses,
}

impl Default for Local {
    fn default() -> Local {
        Local {
            state: State::new(Seed([7; 16])),
            db: DbIndex::ZERO,
            now: Local::EPOCH,
            version: Version(0),
            protocol: Protocol::Resp3,
            events: EventClasses::NONE,
        }
    }
}

impl Local {
    /// The initial time, in 2023.
    pub const EPOCH: Millis = Millis(1_700_000_000_000);

    /// Runs a request. Returns the encoded reply and the keyspace events.
    pub fn execute(&mut self, args: &[Vec<u8>]) -> (Vec<u8>, Vec<Event>) {
        let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
        let args = Args::new(&args);
        let mut reply = Reply::new(self.protocol);
        let mut events = Events::new(self.events);
        self.version.0 += 1;
        let (db, now, seed) = (self.db, self.now, self.version.0);
        self.state.begin(now, u32::MAX);
        match resolve(args) {
            Err(error) => reply.error(&error.to_string()),
            Ok(command) if matches!(command.route, Route::Read(_)) => {
                let context = Read { seed, ..Read::new(&self.state, db, now) };
                read(&context, command, args, &mut reply);
            }
            Ok(command) => {
                let rng = &mut Rng::from_u64(seed);
                let context = WriteContext { db, ..WriteContext::new(now, self.version, rng, &mut events) };
                write(&mut self.state, context, command, args, &mut reply);
            }
        }
        let events = events.take().into_iter().filter_map(|notice| match notice {
            PubsubEvent::Event(event) => Some(event),
            PubsubEvent::Message(_) => None,
        });
        (reply.take().to_vec(), events.collect())
    }
}

impl Target for Local {
    fn request(&mut self, args: &[Vec<u8>]) -> (Value, Vec<String>) {
        let (reply, events) = self.execute(args);
        let mut bytes = BytesMut::from(&reply[..]);
        let value = Value::decode(&mut bytes).expect("replies are well formed").expect("and whole");
        assert!(bytes.is_empty(), "a command has one reply");
        (value, events.iter().map(event_line).collect())
    }

    fn advance(&mut self, millis: i64) {
        self.now.0 += millis;
    }

    fn protocol(&mut self, protocol: Protocol) {
        self.protocol = protocol;
    }

    fn select(&mut self, db: i64) {
        self.db = DbIndex::new(db).expect("a valid database index");
    }

    fn events(&mut self, classes: &str) {
        self.events = EventClasses::parse(classes.as_bytes()).expect("valid event classes");
    }

    fn server(&self) -> Server {
        Server::BareState
    }
}

fn event_line(event: &Event) -> String {
    format!("{} {} {}", event.db, event.name, quote(&event.key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replay_fills_in_replies() {
        let script = "# A comment\n> SET a \"x y\\x00\" PX 50\nevents KEA\n> DEL a\n\n> SET t 1 PX 50\ntime +50\n> GET t\nwrong\n\
                      db 1\nresp2\n>~ MGET a b\n";
        let replayed = replay(script, &mut Local::default()).expect("a valid script");
        let expected = "# A comment\n> SET a \"x y\\x00\" PX 50\nOK\nevents KEA\n> DEL a\n(integer) 1\n  event 0 del \"a\"\n\n\
                        > SET t 1 PX 50\nOK\n  event 0 set \"t\"\n  event 0 expire \"t\"\ntime +50\n> GET t\n(null)\n\
                        db 1\nresp2\n>~ MGET a b\n[(null), (null)]\n";
        assert_eq!(replayed, expected);
        assert_eq!(replay(&replayed, &mut Local::default()).as_deref(), Ok(expected));
    }

    #[test]
    fn invalid_lines_are_rejected() {
        for script in ["nonsense\n", "time 5\n", "time +x\n", "db x\n", "> GET \"a\n", "\nOK\n"] {
            let error = replay(script, &mut Local::default()).expect_err(script);
            assert!(error.starts_with("line "), "{error}");
        }
    }
}
