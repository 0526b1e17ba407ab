//! Compares the accounted size and the charge of a script's journal with the allocator's count, for every write command.
//!
//! Requests are generated from the command table, so a new command is covered as it is. Each runs on values of every
//! [`Shape`]: directly, through `EVAL`, and under a journal. `QUORATE_SEED` selects other requests, and `QUORATE_LONG`
//! ten times as many.

#![expect(clippy::disallowed_methods, reason = "environment variables configure these tests")]

#[path = "../support/allocator.rs"]
mod allocator;
mod shapes;

use std::collections::BTreeMap;

use quorate_commands::{Args, Command, Flag, State, all_commands, keys};
use quorate_conformance::measured::Measured;
use quorate_conformance::random::{Generator, Known, Request, WORDS, seeded};
use quorate_keyspace::{DATABASES, DbIndex, JournalCharge, Keyspace, Version};

use self::allocator::held_bytes;
use self::shapes::{SHAPES, Shape};

/// The growth of the accounted size and the real growth are within this factor of each other, apart from the slack.
const GROWTH_FACTOR: f64 = 1.5;
/// So are the journal's charge and the memory that it keeps.
const JOURNAL_FACTOR: f64 = 3.0;
/// A buffer grows and shrinks by size classes, and a bucket or node has spare room. So the slack of the growth is
/// [`SLACK_BYTES`] and a quarter of the data, but at most [`SLACK_BYTES_MAX`]. The journal's is always that maximum.
const SLACK_BYTES: i64 = 1024;
const SLACK_BYTES_MAX: i64 = 12 << 10;
/// A command on whole databases may also copy or drop the tables for `WATCH` of two of them.
const TABLES_BYTES: i64 = 2 * (36 << 10);

/// The requests that change data, for each command and shape, and how many are drawn to find them.
const REQUESTS: usize = 2;
const DRAWS_MAX: usize = 600;

/// Sizes of a keyspace.
#[derive(Debug, Clone, Copy)]
struct Size {
    accounted: i64,
    real: i64,
}

/// Measures a keyspace by freeing it, which leaves out the Lua interpreter and the replies.
fn size_of_keys(mut keyspace: Keyspace) -> Size {
    drop(keyspace.take_garbage());
    let (accounted, before) = (keyspace.memory_bytes() as i64, held_bytes());
    drop(keyspace);
    Size { accounted, real: before - held_bytes() }
}

/// Returns the memory that the keys take once no two of them share any, as after a restart.
fn unshared_bytes(state: &State) -> i64 {
    size_of_keys(State::decode(state.capture().encode()).expect("a snapshot").keyspace).real
}

fn words(request: &Request) -> Vec<&[u8]> {
    request.iter().map(Vec::as_slice).collect()
}

fn is_within(factor: f64, slack: i64, a: i64, b: i64) -> bool {
    let scaled = |bytes: i64| if bytes < 0 { bytes as f64 / factor } else { bytes as f64 * factor };
    a as f64 <= scaled(b) + slack as f64
}

/// A request, and the values that it finds.
struct Trial<'a> {
    shape: &'a Shape,
    request: &'a Request,
    keys: Vec<&'a [u8]>,
    extra_slack: i64,
}

impl<'a> Trial<'a> {
    fn new(command: &Command, shape: &'a Shape, request: &'a Request) -> Trial<'a> {
        let positions = keys(command, Args::new(&words(request))).unwrap_or_default();
        let mut keys: Vec<&[u8]> = positions.iter().map(|position| &request[position.index][..]).collect();
        if command.keys.is_empty() {
            keys = vec![b"t1", b"l1", b"h1"];
        }
        keys.sort_unstable();
        keys.dedup();
        Trial { shape, request, keys, extra_slack: if command.keys.is_empty() { TABLES_BYTES } else { 0 } }
    }

    fn node(&self) -> Measured {
        let mut node = Measured::new();
        // A database's first removal allocates a table for `WATCH`, whose size is fixed.
        for db in DbIndex::all().take(DATABASES) {
            node.state.keyspace.db_mut(db).mark_removed(b"", Version(1));
        }
        self.keys.iter().for_each(|key| self.shape.fill(&mut node, key));
        drop(node.state.keyspace.take_garbage());
        node
    }

    /// Returns whether the request succeeds and changes the data.
    fn changes_data(&self) -> bool {
        let mut node = Measured::new();
        self.keys.iter().for_each(|key| self.shape.fill(&mut node, key));
        let before = node.state.keyspace.digest();
        node.try_run(&words(self.request)) && node.state.keyspace.digest() != before
    }

    /// Returns the violations.
    fn check(&self) -> Vec<String> {
        let before = size_of_keys(self.node().state.keyspace);
        let slack = (SLACK_BYTES + before.accounted / 4).min(SLACK_BYTES_MAX) + self.extra_slack;
        let request = words(self.request);
        let script = [&[&b"EVAL"[..], b"redis.call(unpack(ARGV))", b"0"][..], &request].concat();
        let mut wrong = Vec::new();
        for (how, request) in [("directly", &request), ("in a script", &script)] {
            let run = || {
                let mut node = self.node();
                node.try_run(request).then_some(node.state)
            };
            let Some(state) = run() else { return wrong };
            let after = size_of_keys(state.keyspace);
            let (accounted, real) = (after.accounted - before.accounted, after.real - before.real);
            let is_justified = |real| is_within(GROWTH_FACTOR, slack, accounted, real);
            let unshared = || unshared_bytes(&run().expect("as before")) - unshared_bytes(&self.node().state);
            if !is_within(GROWTH_FACTOR, slack, real, accounted)
                || !is_justified(real) && !is_justified(unshared())
            {
                wrong.push(format!(
                    "{how}, the accounted size grows by {accounted} B and the real one by {real} B"
                ));
            }
        }
        // This is how a script's host runs it.
        let mut node = self.node();
        node.state.keyspace.begin_journal(JournalCharge::ByPart);
        node.run(&request);
        let (charged, kept) = end_journal(&mut node.state.keyspace);
        if !is_fair_charge(charged, kept, self.extra_slack) {
            wrong.push(format!("the journal is charged {charged} B and keeps {kept} B"));
        }
        wrong
    }
}

/// Commits a journal. Returns its charge, and the bytes that it has kept allocated.
fn end_journal(keyspace: &mut Keyspace) -> (i64, i64) {
    drop(keyspace.take_garbage());
    let (charged, before) = (keyspace.journal_bytes() as i64, held_bytes());
    keyspace.commit();
    drop(keyspace.take_garbage());
    (charged, before - held_bytes())
}

fn is_fair_charge(charged: i64, kept: i64, extra_slack: i64) -> bool {
    let slack = SLACK_BYTES_MAX + extra_slack;
    is_within(JOURNAL_FACTOR, slack, charged, kept) && is_within(JOURNAL_FACTOR, slack, kept, charged)
}

/// Makes the words of a request as long as the elements of a shape, so that they are found and add as much.
fn lengthen(request: &Request, shape: &Shape) -> Request {
    let is_word = |arg: &[u8]| shapes::NAMES.iter().any(|name| name.as_bytes() == arg);
    request.iter().map(|arg| if is_word(arg) { shape.element(arg) } else { arg.clone() }).collect()
}

fn describe(request: &Request) -> String {
    let arg = |arg: &Vec<u8>| arg[..arg.len().min(12)].escape_ascii().to_string();
    request.iter().take(12).map(arg).collect::<Vec<_>>().join(" ")
}

#[test]
fn every_write_is_accounted_as_it_allocates() {
    assert!(shapes::NAMES.iter().all(|name| WORDS.contains(&name.as_bytes())));
    let seed = std::env::var("QUORATE_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let requests = if std::env::var_os("QUORATE_LONG").is_some() { 10 * REQUESTS } else { REQUESTS };
    let writes = all_commands().filter(|command| command.is_write() && command.flags.has(Flag::Write));
    let (known, mut wrong) = (Known::default(), BTreeMap::new());
    for (round, command) in (0..).zip(writes.filter(|command| !shapes::changes_no_key(command))) {
        let mut generator = Generator::new(seeded(seed, round), &known, "");
        let drawn = (0..DRAWS_MAX * requests).map(|_| generator.request_of(command));
        // The shape does not decide whether a request is valid, and the first is the quickest to build.
        let changes = |request: &Request| Trial::new(command, &SHAPES[0], request).changes_data();
        let drawn: Vec<Request> = drawn.filter(changes).take(requests * SHAPES.len()).collect();
        if drawn.is_empty() {
            wrong.insert(
                (command.full_name(), String::new()),
                format!("no {} changes anything", command.full_name()),
            );
        }
        for (shape, request) in SHAPES.iter().cycle().zip(drawn.iter().cycle().take(requests * SHAPES.len()))
        {
            let request = lengthen(request, shape);
            for violation in Trial::new(command, shape, &request).check() {
                let line = format!("{} on {shape:?}: {violation}", describe(&request));
                wrong.entry((command.full_name(), format!("{shape:?}"))).or_insert(line);
            }
        }
    }
    let wrong: Vec<String> = wrong.into_values().collect();
    assert!(wrong.is_empty(), "with QUORATE_SEED={seed}:\n{}", wrong.join("\n"));
}

/// The shapes are worth their time only if they differ in encoding.
#[test]
fn the_shapes_cover_every_encoding() {
    let mut seen = Vec::new();
    for (shape, key) in SHAPES
        .iter()
        .flat_map(|shape| ["t1", "t2", "l1", "s1", "s2", "z1", "h1", "h2", "x1"].map(|key| (shape, key)))
    {
        let mut node = Measured::new();
        shape.fill(&mut node, key.as_bytes());
        let entry = node.state.keyspace.db(DbIndex::ZERO).stored(key.as_bytes()).expect("filled");
        seen.push(format!("{} {}", entry.value().type_name(), entry.value().encoding_name()));
    }
    seen.sort();
    seen.dedup();
    assert_eq!(
        seen.join(", "),
        "hash hashtable, hash listpack, hash listpackex, list listpack, list quicklist, set hashtable, set intset, \
         set listpack, stream stream, string embstr, string int, string raw, zset listpack, zset skiplist"
    );
}

/// A loop must not be charged again for the parts that its first round has copied.
#[test]
fn a_loop_is_charged_for_what_it_keeps() {
    let lines = [
        ("l1", "RPUSH l1 new"),
        ("l1", "LMOVE l1 l1 LEFT RIGHT"),
        ("l1", "LSET l1 N new"),
        ("x1", "XADD x1 MAXLEN 100 * field value"),
        ("x1", "XACK x1 one N-1"),
        ("x1", "XREADGROUP GROUP two carol COUNT 1 STREAMS x1 >"),
        ("h2", "HINCRBY h2 count 1"),
    ];
    for (shape, (key, line)) in SHAPES[2..].iter().flat_map(|shape| lines.map(|line| (shape, line))) {
        let mut node = Measured::new();
        shape.fill(&mut node, key.as_bytes());
        node.state.keyspace.begin_journal(JournalCharge::ByPart);
        (0..60).for_each(|n| node.run_line(&line.replace(" N", &format!(" {n}"))));
        let (charged, kept) = end_journal(&mut node.state.keyspace);
        assert!(is_fair_charge(charged, kept, 0), "{line} on {shape:?}: {charged} B for {kept} B");
    }
}
