use quorate_commands::{Flag, commands, syntax};

use super::*;

const KEY: i64 = Scope::Key.offset();
const FIELD: i64 = Scope::Field.offset();

fn rewritten(deferral: &mut Deferral, line: &str) -> Option<String> {
    let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    deferral.rewrite(&args).map(|args| String::from_utf8(args.join(&b' ')).expect("text"))
}

/// Commands with `#` for the time 5, and the offset that it gets.
const EXPIRING: [(&str, i64); 21] = [
    ("expire k # GT", KEY / 1000),
    ("PEXPIRE k #", KEY),
    ("EXPIREAT k #", KEY / 1000),
    ("PEXPIREAT k #", KEY),
    ("SETEX k # v", KEY / 1000),
    ("PSETEX k # v", KEY),
    ("SET EX EX px #", KEY),
    ("SET k v IFEQ EX PXAT #", KEY),
    ("SET k v NX GET EXAT #", KEY / 1000),
    ("GETEX k EX #", KEY / 1000),
    ("MSETEX 2 k EX EX 1 NX PXAT #", KEY),
    ("RESTORE k # payload", KEY),
    ("RESTORE k # payload REPLACE ABSTTL", KEY),
    ("RESTORE-ASKING k # payload", KEY),
    ("HEXPIRE k # FIELDS 1 f", FIELD / 1000),
    ("HPEXPIRE k # FIELDS 1 f", FIELD),
    ("HEXPIREAT k # LT FIELDS 1 f", FIELD / 1000),
    ("HPEXPIREAT k # FIELDS 1 f", FIELD),
    ("HSETEX k FNX PXAT # FIELDS 1 f v", FIELD),
    ("HGETEX k PX # FIELDS 1 f", FIELD),
    ("HGETEX k EXAT # FIELDS 1 f", FIELD / 1000),
];

#[test]
fn only_the_expiry_argument_is_deferred() {
    for (line, offset) in EXPIRING {
        let expected = line.replace('#', &(5 + offset).to_string());
        assert_eq!(rewritten(&mut Deferral::default(), &line.replace('#', "5")), Some(expected));
    }
    let mut deferral = Deferral::default();
    for line in [
        "SET k EX",
        "SET k v KEEPTTL",
        "SET k v EX",
        "SET k v EX soon",
        "HSETEX k FIELDS 1 EX 5",
        "MSETEX 1 EX 5",
        "MSETEX 9223372036854775807 k v",
        "RESTORE k 0 payload",
        "EXPIRE k 9223372036854775807",
        "PERSIST k",
        "EXPIRE",
    ] {
        assert_eq!(rewritten(&mut deferral, line), None, "{line}");
    }
    assert!(!deferral.is_active());
}

#[test]
fn every_command_that_takes_an_expiry_is_covered() {
    let mut checked = 0;
    for command in commands().filter(|command| command.flags.has(Flag::Write)) {
        let syntax = syntax(command.arguments);
        if syntax.contains("seconds") || syntax.contains("ttl") {
            let name = command.name.to_ascii_uppercase();
            let is_covered =
                EXPIRING.iter().any(|(line, _)| line.to_ascii_uppercase().starts_with(&format!("{name} ")));
            // These take idle times and timeouts.
            let is_other = name.starts_with('X') || name == "MIGRATE";
            assert!(is_covered || is_other, "{name} {syntax}");
            checked += 1;
        }
    }
    assert!(checked >= 16, "{checked}");
}

#[test]
fn deferring_keeps_the_order_and_restoring_is_exact_and_idempotent() {
    const NOW: i64 = 1_800_000_000_000;
    for (scope, times) in [
        (Scope::Key, vec![0, 1, NOW, FIELD, 253_402_300_799_000, KEY + 1000 * NOW, i64::MAX]),
        (Scope::Field, vec![0, 1, NOW, 10 * NOW, FIELD + 11 * NOW, FIELD_EXPIRES_MAX]),
    ] {
        let mut deferral = Deferral::default();
        let deferred: Vec<i64> = times.iter().map(|at| deferral.defer(scope, *at)).collect();
        assert!(deferred.is_sorted() && deferred[0] > 10 * NOW, "{deferred:?}");
        for (at, deferred) in times.into_iter().zip(deferred) {
            assert_eq!((deferral.original(scope, deferred), deferral.original(scope, at)), (at, at));
        }
    }
}

#[test]
fn the_marker_is_written_once_and_again_after_a_flush() {
    let mut deferral = Deferral::default();
    let mut update = |line: &str| {
        rewritten(&mut deferral, line);
        deferral.take_marker_update().map(|args| String::from_utf8(args[2..].join(&b' ')).expect("text"))
    };
    assert_eq!(update("FLUSHALL"), None);
    assert_eq!(update("EXPIRE k 5").as_deref(), Some("keys"));
    assert_eq!(update("EXPIRE k 6"), None);
    assert_eq!(update("HEXPIRE k 5 FIELDS 1 f").as_deref(), Some("fields"));
    for line in ["flushall", "FLUSHDB", "SWAPDB 0 1"] {
        assert_eq!(update(line).as_deref(), Some("fields keys"), "{line}");
    }
}
