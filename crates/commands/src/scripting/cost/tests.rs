#![expect(clippy::disallowed_methods, reason = "environment variables configure these tests")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use quorate_keyspace::DbIndex;

use super::*;
use crate::fuzzing::Machine;
use crate::{State, all_commands, resolve};

fn machine() -> Machine {
    Machine::new(State::new(quorate_keyspace::Seed([7; 16])))
}

fn run(machine: &mut Machine, line: &str) {
    let reply = machine.run(&line.split(' ').collect::<Vec<_>>());
    assert!(!matches!(reply, quorate_resp::Value::Error(_)), "{line}: {reply:?}");
}

#[test]
fn scanning_commands_cost_in_proportion_to_their_values() {
    let mut machine = machine();
    run(&mut machine, "SETBIT bits 100000000 1");
    run(&mut machine, "RPUSH small 1 2 3");
    run(&mut machine, "ZADD places 1 a");
    for i in 0..1000 {
        let elements: Vec<String> = (0..100).map(|j| format!("element-{i}-{j}")).collect();
        for command in ["RPUSH list", "SADD set"] {
            run(&mut machine, &format!("{command} {}", elements.join(" ")));
        }
        let members: Vec<String> = elements.iter().map(|element| format!("{i} {element}")).collect();
        run(&mut machine, &format!("ZADD sorted {}", members.join(" ")));
    }
    let steps = |line: &str| {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let args = Args::new(&words);
        let command = resolve(args).expect("the command exists");
        steps(machine.state.keyspace.db(DbIndex::ZERO), machine.state.clock, command, args)
    };
    for line in [
        "GET bits",
        "SETBIT bits 1 1",
        "GETRANGE bits 0 5",
        "LRANGE list 0 5",
        "LINDEX list 500",
        "LPOP list",
        "LTRIM list 1 -1",
        "SMEMBERS set",
        "SPOP set 5",
        "SISMEMBER set a",
        "ZRANGE sorted 0 5",
        "ZADD sorted 1 a",
        "ZPOPMIN sorted 5",
        "ZCOUNT sorted 1 2",
        "DEL list set sorted",
        "RENAME list other",
        "LMOVE list other LEFT LEFT",
    ] {
        assert_eq!(steps(line), 0, "{line}");
    }
    for line in [
        "BITCOUNT bits",
        "BITPOS bits 1",
        "BITOP NOT other bits",
        "COPY bits other",
        "LPOS list x",
        "LREM list 0 x",
        "LINSERT list BEFORE x y",
        "SORT list ALPHA",
        "SUNIONSTORE other set",
        "SDIFF set small",
        "ZUNIONSTORE other 1 sorted",
        "ZRANGESTORE other sorted 0 -1",
        "GEOSEARCH sorted FROMLONLAT 1 1 BYRADIUS 1 m",
        "LCS bits bits",
        "PFSELFTEST",
        "SSCAN set 0 COUNT 100000 MATCH nothing",
        "ZSCAN sorted 0 COUNT 100000 MATCH nothing",
    ] {
        assert!(steps(line) > 10_000, "{line}: {}", steps(line));
    }
    assert_eq!(steps("KEYS *"), 6);
    assert_eq!(steps("SCAN 0 COUNT 1000"), 6);
    assert_eq!(steps("SSCAN set 0"), 10);
    assert_eq!(steps("SINTERSTORE other set small"), 0, "the smallest set bounds it");
}

/// Arguments in the forms that commands take them, so that each command finds its keys in some of them.
const FORMS: [&str; 17] = [
    "",
    "a",
    "a b",
    "a b c",
    "x a b c",
    "a b c a b c",
    "2 a b",
    "2 a b c",
    "a 2 b c",
    "x 2 a b",
    "0 2 a b MIN",
    "0 COUNT 2",
    "a 0 COUNT 4",
    "a STORE b",
    "a 0 0 1 m STORE b",
    "COUNT 1 STREAMS a b 0 0",
    "GROUP g c STREAMS a b > >",
];

/// Nodes of different versions must agree on when a script exhausts its budget, so a command's cost must never change.
/// `QUORATE_BLESS=1` adds lines for new commands and changes no existing line.
#[test]
fn script_costs_never_change() {
    let mut machine = machine();
    for (key, steps) in [("a", 3), ("b", 5), ("c", 7)] {
        run(&mut machine, &format!("SET {key} {}", ".".repeat(steps * STRING_BYTES_PER_STEP)));
    }
    for i in 0..97 {
        run(&mut machine, &format!("SET other-{i} 1"));
    }
    let (db, now) = (machine.state.keyspace.db(DbIndex::ZERO), machine.state.clock);
    let line = |command: &Command| {
        let steps = FORMS.map(|form| {
            let words = command.parent.into_iter().chain([command.name]).chain(form.split_terminator(' '));
            let words: Vec<&[u8]> = words.map(str::as_bytes).collect();
            let fits = command.arity_fits(words.len());
            if fits { steps(db, now, command, Args::new(&words)) } else { 0 }
        });
        let costs_something = steps.iter().any(|steps| *steps > 0);
        let steps =
            if costs_something { steps.map(|steps| format!(" {steps}")).concat() } else { String::new() };
        format!("{}{steps}\n", command.full_name())
    };
    let rows = all_commands();
    let table: BTreeSet<String> = rows.map(line).collect();

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/costs.txt");
    let known = fs::read_to_string(&path).unwrap_or_default();
    let known: BTreeSet<String> = known.lines().map(|line| format!("{line}\n")).collect();
    let lost: Vec<&String> = known.difference(&table).collect();
    assert!(lost.is_empty(), "these costs have changed: {lost:?}");
    if std::env::var_os("QUORATE_BLESS").is_some() {
        fs::write(&path, table.iter().map(String::as_str).collect::<String>()).expect("a writable file");
    } else {
        assert_eq!(known, table, "QUORATE_BLESS=1 adds new commands to tests/costs.txt");
    }
}
