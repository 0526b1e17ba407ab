//! Fuzz targets for this crate's tests and for `fuzz/`. Each returns whether it accepted the input, and panics if an
//! accepted input breaks an invariant.

use bytes::BytesMut;
use quorate_keyspace::{DbIndex, Millis, Rng, Seed, Value as Stored, Version};
use quorate_resp::{Decoder, Limits, Protocol, Reply, Value};

use crate::declared::{Configuration, Declaration, FileKind};
use crate::{
    Args, EventClasses, Events, Route, Settings, State, Work, WriteContext, glob, rdb, resolve, write,
};

/// The most requests run per input. Each may be as long as the input.
const REQUESTS_MAX: usize = 60;

/// A standalone state and its log position.
pub(crate) struct Machine {
    pub(crate) state: State,
    /// The level at which requests are applied.
    pub(crate) feature_level: u32,
    version: Version,
}

impl Machine {
    pub(crate) fn new(state: State) -> Machine {
        Machine { state, feature_level: u32::MAX, version: Version(1 << 20) }
    }

    /// Applies a request and returns its reply. Asserts that a failed request changes nothing.
    pub(crate) fn run<A: AsRef<[u8]>>(&mut self, request: &[A]) -> Value {
        let words: Vec<&[u8]> = request.iter().map(AsRef::as_ref).collect();
        let args = Args::new(&words);
        let mut reply = Reply::new(Protocol::Resp3);
        self.version.0 += 1;
        let now = Millis(self.state.clock.0.saturating_add(1));
        self.state.begin(now, self.feature_level);
        let before = self.state.capture();
        match resolve(args) {
            Err(error) => reply.error(&error.to_string()),
            Ok(command) if matches!(command.route, Route::Read(_) | Route::Write(_)) => {
                let rng = &mut Rng::from_u64(self.version.0);
                let events = &mut Events::new(EventClasses::parse(b"KEA").expect("classes"));
                let context = WriteContext::new(now, self.version, rng, events);
                write(&mut self.state, context, command, args, &mut reply);
                // As in Redis, a failing script keeps its earlier writes.
                if reply.as_bytes().starts_with(b"-") && !command.runs_script {
                    assert_eq!(before.digest(), self.state.digest(), "a request that fails changes nothing");
                }
            }
            Ok(_) => reply.error("ERR needs a connection"),
        }
        let mut reply = BytesMut::from(&reply.take()[..]);
        let value = Value::decode(&mut reply).expect("replies are well formed").expect("and whole");
        assert!(reply.is_empty(), "a request has one reply");
        value
    }

    /// Reads and modifies every key, to check that accepted data causes no panic later.
    fn exercise_all_keys(&mut self) {
        let db = self.state.keyspace.db(DbIndex::ZERO);
        let names: Vec<Vec<u8>> =
            db.iter(self.state.clock).map(|(name, _)| name.to_vec()).take(REQUESTS_MAX).collect();
        for name in names {
            let kind = self.run(&[b"TYPE".as_slice(), &name]);
            let Value::Simple(kind) = kind else { panic!("a type has a name: {kind:?}") };
            let uses = EXERCISES.iter().filter(|(of, _)| of.is_empty() || of.as_bytes() == kind);
            for request in uses.flat_map(|(_, requests)| requests.lines()) {
                let request = request.split_whitespace();
                let request: Vec<&[u8]> = request
                    .map(|word| if word == "KEY" { name.as_slice() } else { word.as_bytes() })
                    .collect();
                self.run(&request);
            }
        }
    }

    /// Asserts that the state survives a snapshot round trip.
    pub(crate) fn assert_round_trip(&self) {
        let again = State::decode(self.state.capture().encode()).expect("what was just written");
        assert_eq!(again.digest(), self.state.digest(), "a snapshot brings back the same state");
    }
}

/// A declared file of any kind. A cluster that accepts the plan then matches the file.
pub fn declared_file(bytes: &[u8]) -> bool {
    let kinds = [FileKind::Settings, FileKind::Users, FileKind::DefaultPassword];
    let files: Vec<_> = kinds.into_iter().filter_map(|kind| Declaration::parse(kind, bytes).ok()).collect();
    for (file, has_password_file) in files.iter().flat_map(|file| [(file, false), (file, true)]) {
        let mut machine = Machine::new(State::new(Seed([0; 16])));
        let plan = |state: &State| file.plan(&Configuration::of(state), has_password_file);
        let commands = plan(&machine.state);
        if commands.iter().all(|command| !matches!(machine.run(command), Value::Error(_))) {
            assert!(plan(&machine.state).is_empty(), "one plan is enough");
        }
    }
    !files.is_empty()
}

/// The requests that exercise each type; `""` matches every type. The last ones delete the key.
const EXERCISES: &[(&str, &str)] = &[
    (
        "",
        "OBJECT ENCODING KEY\nMEMORY USAGE KEY\nSORT KEY BY nosort\nDUMP KEY\nCOPY KEY other REPLACE\nEXPIRE KEY 100",
    ),
    (
        "string",
        "GET KEY\nBITCOUNT KEY\nPFCOUNT KEY\nPFADD KEY a b c\nPFMERGE other KEY\nSETRANGE KEY 3 x\nAPPEND KEY y\n\
         GETRANGE KEY 1 -2\nBITFIELD KEY GET u63 1 INCRBY i5 100 1\nINCR KEY\nINCRBYFLOAT KEY 1.5",
    ),
    (
        "list",
        "LRANGE KEY 0 -1\nLPOS KEY a RANK -1\nLINSERT KEY BEFORE a b\nLSET KEY 0 12\nLSET KEY -1 x\nLPUSH KEY 1\nRPUSH KEY z\n\
         LREM KEY -1 a\nLINDEX KEY 1\nLMOVE KEY KEY LEFT RIGHT\nLTRIM KEY 1 -2\nLPOP KEY 2\nRPOP KEY",
    ),
    (
        "hash",
        "HGETALL KEY\nHRANDFIELD KEY -5 WITHVALUES\nHTTL KEY FIELDS 1 f\nHSET KEY f 1 g 2\nHEXPIRE KEY 100 FIELDS 1 f\n\
         HINCRBY KEY f 5\nHSCAN KEY 0\nHPERSIST KEY FIELDS 1 f\nHDEL KEY f\nHSTRLEN KEY g",
    ),
    (
        "set",
        "SMEMBERS KEY\nSRANDMEMBER KEY -5\nSISMEMBER KEY 1\nSADD KEY 1 x\nSREM KEY 1\nSUNIONSTORE other KEY KEY\nSSCAN KEY 0\n\
         SPOP KEY 2",
    ),
    (
        "zset",
        "ZRANGE KEY 0 -1 WITHSCORES\nZRANK KEY a\nZADD KEY 1 a 2 b\nZINCRBY KEY 5 a\nZRANGEBYSCORE KEY (1 +inf\nZRANGEBYLEX KEY - +\n\
         ZUNIONSTORE other 2 KEY KEY\nGEOPOS KEY a\nZREM KEY a\nZREMRANGEBYRANK KEY 1 2\nZPOPMIN KEY\nZPOPMAX KEY",
    ),
    (
        "stream",
        "XRANGE KEY - +\nXREVRANGE KEY + - COUNT 2\nXINFO STREAM KEY FULL\nXINFO GROUPS KEY\nXADD KEY * f v\nXGROUP CREATE KEY new 0\n\
         XREADGROUP GROUP new c COUNT 2 STREAMS KEY >\nXREADGROUP GROUP g c STREAMS KEY >\nXPENDING KEY g - + 10\nXPENDING KEY g\n\
         XAUTOCLAIM KEY g other 0 0\nXINFO CONSUMERS KEY g\nXACK KEY g 1-1 1-2\nXGROUP DELCONSUMER KEY g c\nXDEL KEY 1-1\n\
         XADD KEY IDMP p a * f v\nXADD KEY IDMP p a * f v\nXTRIM KEY MAXLEN 1\nXSETID KEY 9999999999999999-1",
    ),
    ("", "DUMP KEY\nRENAME KEY moved\nDEL moved"),
];

/// Fuzzes the commands' argument parsers with inline requests.
pub fn requests(lines: &[u8]) -> bool {
    let (mut decoder, mut lines) = (Decoder::new(Limits::default()), BytesMut::from(lines));
    let mut machine = Machine::new(State::new(Seed([7; 16])));
    // A few bytes could allocate 512 MiB of zeros, which tests nothing about parsing.
    machine.state.configure(&[(b"proto-max-bulk-len", b"1mb")]).expect("a setting");
    for _ in 0..REQUESTS_MAX {
        let Ok(Some(request)) = decoder.decode(&mut lines) else { break };
        let words: Vec<&[u8]> = request.args().collect();
        let takes_long = resolve(Args::new(&words)).is_ok_and(|command| command.cost.work == Work::Constant);
        if !takes_long {
            machine.run(&words);
        }
    }
    machine.assert_round_trip();
    true
}

/// Fuzzes the snapshot decoder. Each block has a four-byte length prefix.
pub fn state(mut bytes: &[u8]) -> bool {
    let mut blocks = Vec::new();
    while let Some((length, rest)) = bytes.split_first_chunk::<4>() {
        let Some((block, rest)) = rest.split_at_checked(u32::from_le_bytes(*length) as usize) else {
            return false;
        };
        blocks.push(block);
        bytes = rest;
    }
    let Ok(state) = State::decode(blocks) else { return false };
    let mut machine = Machine::new(state);
    machine.assert_round_trip();
    machine.exercise_all_keys();
    machine.assert_round_trip();
    true
}

/// Fuzzes `RESTORE` with a payload whose checksum is repaired first.
pub fn payload(payload: &[u8]) -> bool {
    let Some((rest, _)) = payload.split_last_chunk::<8>() else { return false };
    let payload = [rest, &rdb::crc64(rest).to_le_bytes()].concat();
    let settings = Settings::default();
    let shape = rdb::LoadOptions { seed: Seed([7; 16]), settings: &settings };
    let Ok(value) = rdb::restore(&payload, shape) else { return false };
    let dumped = rdb::dump(&value);
    let again = rdb::restore(&dumped, shape).expect("what was just written");
    match (&value, &again) {
        // Members that are loaded while the set is still packed lose the sign of a zero score.
        (Stored::SortedSet(set), Stored::SortedSet(again)) => {
            assert_eq!(Vec::from_iter(again.iter()), Vec::from_iter(set.iter()));
        }
        _ => assert_eq!(rdb::dump(&again).escape_ascii().to_string(), dumped.escape_ascii().to_string()),
    }
    let mut machine = Machine::new(State::new(shape.seed));
    let reply = machine.run(&[&b"RESTORE"[..], b"key", b"0", &payload]);
    assert!(matches!(reply, Value::Simple(_)), "{reply:?}");
    machine.assert_round_trip();
    machine.exercise_all_keys();
    machine.assert_round_trip();
    true
}

/// Fuzzes glob matching. The input is a pattern, a newline and a text.
pub fn pattern(bytes: &[u8]) -> bool {
    let end = bytes.iter().position(|byte| *byte == b'\n').unwrap_or(bytes.len());
    let (pattern, text) = bytes.split_at(end);
    let text = text.get(1..).unwrap_or_default();
    let matches = glob::matches(pattern, text);
    // A class may lose members where case is ignored, as in Redis: `[^a]` loses `A`, and `[O-e]` all of them.
    let is_kept = matches && !pattern.contains(&b'[');
    assert!(!is_kept || glob::matches_ignore_case(pattern, text), "case matters less to the other");
    let escaped: Vec<u8> = text.iter().flat_map(|byte| [b'\\', *byte]).collect();
    assert!(glob::matches(&escaped, text), "a text matches itself");
    matches
}

/// Fuzzes the search for the functions of a library that ask for no idle time.
pub fn library(code: &[u8]) -> bool {
    let unaffected = crate::idle_time::reach::unaffected_functions(code);
    assert!(!unaffected.iter().any(|name| name.eq_ignore_ascii_case(b"idletime")), "its registration asks");
    !unaffected.is_empty()
}

/// Fuzzes cluster settings. The input is a name, a space and a value. An accepted value must round-trip.
pub fn setting(bytes: &[u8]) -> bool {
    let space = bytes.iter().position(|byte| *byte == b' ').unwrap_or(bytes.len());
    let (name, value) = bytes.split_at(space);
    let (mut settings, value) = (Settings::default(), value.get(1..).unwrap_or_default());
    if settings.set(&[(name, value)]).is_err() {
        return false;
    }
    let node = Settings::default();
    let shown = settings.get(&node, &[name]);
    let mut again = Settings::default();
    for (name, value) in &shown {
        again.set(&[(name.as_bytes(), value.as_bytes())]).expect("a value that was shown is one");
    }
    assert_eq!(again.get(&node, &[name]), shown);
    true
}

#[cfg(test)]
mod tests;
