//! Checks the blocks before the keyspace against the released format. `tests/behaviour/compat.rs` covers the keys.

use std::sync::Arc;

use quorate_keyspace::{Millis, Seed};

use super::State;
use super::format::head_blocks;
use super::scripts::{CacheKind, Script};
use super::subscriptions::SubscriptionKind;
use crate::scripting::runtime;

#[path = "../../../../tests/released/kept.rs"]
pub(crate) mod kept;

/// A state with data in every block type, and a script that spans two blocks.
fn sample() -> State {
    let mut state = State { feature_level: State::STORED_FUNCTIONS - 1, ..State::new(Seed([3; 16])) };
    state.clock = Millis(1_700_000_000_123);
    let settings: [(&[u8], &[u8]); 4] = [
        (b"maxmemory", b"100mb"),
        (b"requirepass", b"secret"),
        (b"notify-keyspace-events", b"KEAnm"),
        (b"client-output-buffer-limit", b"pubsub 1mb 2mb 3"),
    ];
    state.configure(&settings).expect("valid settings");
    state
        .users
        .set(b"reader", &[b"on", b">secret", b"~a*", b"&news", b"+@read", b"(~b +get)"], 5, false)
        .expect("rules");
    for length in [10, 50_000] {
        let code: Box<[u8]> = format!("return '{}'", "x".repeat(length)).into_bytes().into();
        state.scripts.cache(
            CacheKind::Loaded,
            &quorate_script::sha1_hex(&code),
            Arc::new(Script { code, flags: None }),
        );
    }
    let library = b"#!lua name=lib\nredis.register_function('f', function() return 1 end)";
    state.scripts.add_library(
        quorate_script::load_library(quorate_script::Runtime::V1, library).expect("a good library"),
    );
    for (kind, name, node) in [
        (SubscriptionKind::Channel, &b"news"[..], 1),
        (SubscriptionKind::Pattern, b"n*", 2),
        (SubscriptionKind::Shard, b"shard", 3),
    ] {
        state.subscriptions.change(kind, name, node, 4);
    }
    let waits: [(&[&[u8]], _); 2] = [
        (&[b"BLPOP", b"a", b"b", b"0"], 1..3),
        (&[b"XREADGROUP", b"GROUP", b"g", b"c", b"BLOCK", b"0", b"STREAMS", b"s", b"t", b">", b">"], 7..9),
    ];
    for (ticket, (request, keys)) in (7..).zip(waits) {
        state.waiters.add_sample(&mut state.keyspace, ticket, request, keys);
    }
    state
}

#[test]
fn head_blocks_match_the_released_format() {
    let state = sample();
    let blocks = head_blocks(&state.capture());
    let names = [
        "clock",
        "settings",
        "users",
        "script",
        "long-script",
        "its-end",
        "library",
        "waiters",
        "subscriptions",
    ];
    assert_eq!(blocks.len(), names.len(), "{}", kept::PROMISE);
    let written: Vec<_> = names.into_iter().zip(blocks).collect();
    let mut kept = kept::check("fixtures/v1/state-head.txt", &written);

    kept.extend(state.keyspace.capture().encode());
    let read = State::decode(&kept).expect("the released format");
    assert_eq!((&read.settings, &read.users, read.clock), (&state.settings, &state.users, state.clock));
    assert_eq!((&read.scripts, &read.subscriptions), (&state.scripts, &state.subscriptions));
    assert!(read.waiters.iter().eq(state.waiters.iter()));
}

/// Version 2 adds pending deliveries, versions 3 to 5 libraries of runtimes V2 to V4, version 5 the cache of `EVAL`,
/// version 6 the microseconds of `TIME`, and version 7 the registrations of libraries.
#[test]
fn deliveries_and_v2_libraries_match_the_released_formats() {
    let check = |state: &State, file: &str| {
        let blocks = head_blocks(&state.capture()).into_iter().enumerate();
        let written: Vec<_> = blocks.map(|(number, block)| (format!("block-{number}"), block)).collect();
        let mut kept = kept::check(file, &written);
        kept.extend(state.keyspace.capture().encode());
        let read = State::decode(&kept).expect("the released format");
        assert_eq!(read.scripts, state.scripts);
        assert!(read.deliveries.iter().eq(state.deliveries.iter()));
    };
    let mut state = State { feature_level: State::STORED_FUNCTIONS - 1, ..State::new(Seed([3; 16])) };
    state.deliveries.add_samples();
    check(&state, "fixtures/v2/state-head.txt");

    let add_library = |state: &mut State, level: u32, name: &str, function: &str| {
        let code =
            format!("#!lua name={name}\nredis.register_function('{function}', function() return 1 end)");
        let library = quorate_script::load_library(runtime(level), code.as_bytes());
        state.scripts.add_library(library.expect("a good library"));
    };
    add_library(&mut state, State::SCRIPT_RUNTIME_V2, "lib", "f");
    check(&state, "fixtures/v3/state-head.txt");
    add_library(&mut state, State::SCRIPT_RUNTIME_V3, "sorted", "g");
    check(&state, "fixtures/v4/state-head.txt");
    add_library(&mut state, State::SCRIPT_RUNTIME_V4, "appended", "h");
    let script = Script { code: b"return 1"[..].into(), flags: None };
    state.scripts.cache(CacheKind::Evaluated, &quorate_script::sha1_hex(&script.code), Arc::new(script));
    check(&state, "fixtures/v5/state-head.txt");
    state.time_micros = 1_700_000_000_123_456;
    check(&state, "fixtures/v6/state-head.txt");
    let code = "#!lua name=described\nredis.register_function{function_name='d', callback=function() end, \
                description='text', flags={'no-writes', 'allow-cross-slot-keys'}}";
    state.scripts.add_library(
        quorate_script::load_library(quorate_script::Runtime::V1, code.as_bytes()).expect("a library"),
    );
    state.feature_level = State::STORED_FUNCTIONS;
    state.upgrade_users();
    state.users.end_logins(b"reader");
    check(&state, "fixtures/v7/state-head.txt");
}

#[test]
fn locks_match_the_released_format() {
    let mut state = State::new(Seed([3; 16]));
    state.add_sample_locks();
    let written = Vec::from_iter(
        ["clock", "users", "locks", "their-end"].into_iter().zip(head_blocks(&state.capture())),
    );
    let mut kept = kept::check("fixtures/v7/locks.txt", &written);
    kept.extend(state.keyspace.capture().encode());
    let read = State::decode(&kept).expect("the released format");
    assert_eq!((read.lock_holder(b"job"), read.digest()), (Some(&b"holder"[..]), state.digest()));
    assert_eq!(read.used_bytes(), state.used_bytes());
}

#[test]
fn only_a_snapshot_without_registrations_runs_its_libraries() {
    let mut state = sample();
    let mut library = state.scripts.libraries().next().expect("a library").clone();
    library.code = b"#!lua name=lib\nerror('it has run')".into();
    library.functions[0].description = Some(vec![b'x'; 2 << 20]);
    state.scripts.flush_libraries();
    state.scripts.add_library(library);
    let error = State::decode(state.capture().encode()).expect_err("the library fails");
    assert!(error.to_string().contains("it has run"), "{error}");
    state.feature_level = State::STORED_FUNCTIONS;
    assert_eq!(State::decode(state.capture().encode()).expect("no Lua runs").scripts, state.scripts);
}
