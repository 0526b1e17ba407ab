//! Black-box tests of script behaviour, one topic per file.
//!
//! `bounds`, `counts` and `sandbox` pin runtime V1. `garbage`, `globals`, `growth` and `limits` test V2, and
//! `order` and `reserve` V3 and V4. The others test all.

mod abuse;
mod bounds;
mod calls;
mod counts;
mod determinism;
mod functions;
mod garbage;
mod globals;
mod growth;
mod libraries;
mod limits;
mod order;
mod platforms;
mod reserve;
mod sandbox;

use bytes::{Bytes, BytesMut};
use quorate_resp::{Protocol, ProtocolError, Reply, Value};
use quorate_script::{Abort, Call, Host, Limits, LogLevel, Runtime, eval, sha1_hex};

/// A fake host that records the commands it receives.
#[derive(Debug, Default, Clone, PartialEq)]
pub(crate) struct Echo {
    pub(crate) commands: Vec<Vec<Vec<u8>>>,
    pub(crate) lines: Vec<String>,
    pub(crate) stored_bytes: usize,
    /// Whether a script has ended with the error of a command.
    pub(crate) error_propagated: bool,
}

impl Host for Echo {
    fn steps(&mut self, args: &[Vec<u8>]) -> usize {
        if args[0] == b"LONG" { 100_000 } else { 0 }
    }

    fn call(&mut self, args: &[Vec<u8>], resp3: bool) -> Value {
        self.commands.push(args.to_vec());
        let bulk = |bytes: &[u8]| Value::Bulk(Bytes::copy_from_slice(bytes));
        match args[0].as_slice() {
            b"ECHO" => bulk(&args[1]),
            b"OK" => Value::Simple(Bytes::from_static(b"OK")),
            b"COUNT" => Value::Integer(self.commands.len() as i64),
            b"ABORT" | b"NIL" => Value::Null,
            b"FILL" => {
                self.stored_bytes += 500_000_000;
                Value::Integer(0)
            }
            b"LIST" => Value::Array(args[1..].iter().map(|arg| bulk(arg)).collect()),
            b"MAP" if resp3 => Value::Map(vec![(bulk(b"k"), bulk(b"v"))]),
            b"MAP" => Value::Array(vec![bulk(b"k"), bulk(b"v")]),
            b"DOUBLE" => Value::Double(1.5),
            b"BIG" => bulk(&vec![b'x'; 20_000_000]),
            _ => Value::Error(Bytes::from_static(b"ERR no such command")),
        }
    }

    fn is_aborted(&self) -> bool {
        self.commands.last().is_some_and(|args| args[0] == b"ABORT")
    }

    fn stored_bytes(&self) -> usize {
        self.stored_bytes
    }

    fn may_call(&mut self, args: &[Vec<u8>]) -> Option<bool> {
        (args[0] != b"UNKNOWN").then(|| args[0] != b"SECRET")
    }

    fn log(&mut self, _: LogLevel, line: &[u8]) {
        self.lines.push(String::from_utf8_lossy(line).into_owned());
    }

    fn error_propagated(&mut self) {
        self.error_propagated = true;
    }

    fn seed(&mut self) -> u64 {
        7
    }
}

/// Small, as tests are not compiled to be fast.
pub(crate) const LIMITS: Limits =
    Limits { steps_max: 2_000_000, memory_bytes_max: 64 * 1024 * 1024, ..Limits::RUN };

pub(crate) const V2: Runtime = Runtime::V2 { redis_version: "7.4.0" };
pub(crate) const V3: Runtime = Runtime::V3 { redis_version: "7.4.0" };
pub(crate) const V4: Runtime = Runtime::V4 { redis_version: "7.4.0" };
pub(crate) const RUNTIMES: [Runtime; 4] = [Runtime::V1, V2, V3, V4];

/// Runs a script on all runtimes, which must agree; its reply in RESP3, line ends as spaces.
pub(crate) fn run_on(host: &mut Echo, code: &str, keys: &[&[u8]], args: &[&[u8]]) -> String {
    let before = host.clone();
    let reply = run_within(LIMITS, host, code, keys, args);
    for runtime in [V2, V3, V4] {
        let mut other = before.clone();
        assert_eq!(
            run_within(Limits { runtime, ..LIMITS }, &mut other, code, keys, args),
            reply,
            "{runtime:?}: {code}"
        );
        assert_eq!(other, *host, "{runtime:?}: {code}");
    }
    reply
}

pub(crate) fn run_v1(code: &str) -> String {
    run_within(LIMITS, &mut Echo::default(), code, &[], &[])
}

/// Runs a script on V2, with the default limits.
pub(crate) fn run_v2(code: &str) -> String {
    run_within(Limits { runtime: V2, ..Limits::RUN }, &mut Echo::default(), code, &[], &[])
}

/// Runs a script on V2; why it was aborted, if it was.
pub(crate) fn abort_of(limits: Limits, host: &mut Echo, code: &str) -> Option<Abort> {
    let (sha, limits) = (sha1_hex(code.as_bytes()), Limits { runtime: V2, ..limits });
    let mut reply = Reply::new(Protocol::Resp3);
    let abort =
        eval(Call { sha: &sha, code: code.as_bytes(), keys: &[], args: &[], limits }, host, &mut reply).err();
    assert_eq!(reply.is_empty(), abort.is_some(), "{code}");
    abort
}

/// Runs a script that does more than those of most tests.
pub(crate) fn run_large(code: &str) -> String {
    run_within(Limits::RUN, &mut Echo::default(), code, &[], &[])
}

pub(crate) fn run_within(
    limits: Limits,
    host: &mut Echo,
    code: &str,
    keys: &[&[u8]],
    args: &[&[u8]],
) -> String {
    let mut reply = Reply::new(Protocol::Resp3);
    let sha = sha1_hex(code.as_bytes());
    eval(Call { sha: &sha, code: code.as_bytes(), keys, args, limits }, host, &mut reply)
        .unwrap_or_else(|abort| reply.error(abort.legacy_text()));
    reply_text(&mut reply).replace(&sha, "SHA")
}

pub(crate) fn run(code: &str) -> String {
    run_on(&mut Echo::default(), code, &[], &[])
}

pub(crate) fn reply_text(reply: &mut Reply) -> String {
    let bytes = reply.take();
    match Value::decode(&mut BytesMut::from(&bytes[..])) {
        Ok(whole) => assert!(whole.is_some(), "a whole reply"),
        // A script may nest its reply deeper than our own client follows.
        Err(error) => assert_eq!(error, ProtocolError::ReplyTooBig, "a well-formed reply"),
    }
    String::from_utf8_lossy(&bytes).replace("\r\n", " ").trim_end().to_owned()
}

/// Scripts and their replies.
pub(crate) fn check(cases: &[(&str, &str)]) {
    for (code, expected) in cases {
        assert_eq!(run(code), *expected, "{code}");
    }
}

/// Scripts and their replies on V2.
pub(crate) fn check_v2(cases: &[(&str, &str)]) {
    for (code, expected) in cases {
        assert_eq!(run_v2(code), *expected, "{code}");
    }
}

/// Scripts and their replies on V1.
pub(crate) fn check_v1(cases: &[(&str, &str)]) {
    for (code, expected) in cases {
        assert_eq!(run_v1(code), *expected, "{code}");
    }
}
