//! Rows of the string group.

use super::shared::{EXPIRY_OR_KEEPTTL, EXPIRY_OR_PERSIST};
use crate::Flag::{DenyOom, Fast, MovableKeys, Readonly, Write};
use crate::Growth::{Found, Given, Product};
use crate::KeyFlag::{Access, Delete, Insert, Ow, Rm, Ro, Rw, Update, VariableFlags};
use crate::command::ArgumentKind::{Double, Integer, String};
use crate::strings::{comparison, get, increment, lcs, multi_key, range, removal, set};
use crate::{
    Argument, BeginSearch, Categories, Category, Command, Cost, FindKeys, Flags, Group, KeyFlags, KeySpec,
    Route, State, Work,
};

const IFEQ: Argument = Argument::new("ifeq-value", String).token("IFEQ");
const IFNE: Argument = Argument::new("ifne-value", String).token("IFNE");
const IFDEQ: Argument = Argument::new("ifdeq-digest", String).token("IFDEQ");
const IFDNE: Argument = Argument::new("ifdne-digest", String).token("IFDNE");

const ROW: Command =
    Command { group: Group::String, categories: Categories::of(&[Category::String]), ..Command::ROW };

/// `MSET` and `MSETNX`.
const MULTI_SET: Command = Command {
    arity: -3,
    flags: Flags::of(&[Write, DenyOom]),
    since: "1.0.1",
    cost: Cost::of(Given("keys")),
    arguments: &[
        Argument::block("key_value", &[Argument::key("key"), Argument::new("value", String)]).multiple()
    ],
    ..ROW
};

/// A command that adds to a number.
const INCREMENT: Command = Command {
    flags: Flags::of(&[Write, DenyOom, Fast]),
    keys: &[KeySpec::at(1, &[Rw, Access, Update])],
    ..ROW
};

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "append",
        arity: 3,
        flags: Flags::of(&[Write, DenyOom, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Insert])],
        since: "2.0.0",
        cost: Cost::of(Found("bytes added")).short_if(|_, _, _| true),
        summary: "Adds bytes to the end of a string.",
        arguments: &[Argument::key("key"), Argument::new("value", String)],
        route: Route::Write(range::append),
        ..ROW
    },
    Command {
        name: "decr",
        arity: 2,
        summary: "Decrements the integer at a key; a missing key counts as 0.",
        arguments: &[Argument::key("key")],
        route: Route::Write(increment::decr),
        ..INCREMENT
    },
    Command {
        name: "decrby",
        arity: 3,
        summary: "Subtracts a number from the integer at a key.",
        arguments: &[Argument::key("key"), Argument::new("decrement", Integer)],
        route: Route::Write(increment::decrby),
        ..INCREMENT
    },
    Command {
        name: "delex",
        arity: -2,
        flags: Flags::of(&[Write, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Delete, VariableFlags])],
        since: "8.4.0",
        cost: Cost::of(Found("bytes of the string")),
        summary: "Removes a key if its value or digest meets a condition.",
        arguments: &[
            Argument::key("key"),
            Argument::one_of("condition", &[IFEQ, IFNE, IFDEQ, IFDNE]).optional(),
        ],
        narrow_key_flags: Some(removal::key_flags),
        level: State::NEWER_COMMANDS,
        route: Route::Write(removal::delex),
        ..ROW
    },
    Command {
        name: "delifeq",
        arity: 3,
        flags: Flags::of(&[Write, Fast]),
        keys: &[KeySpec::at(1, &[Rm, Delete])],
        since: "9.0.0",
        summary: "Removes a key if it has the given value. From Valkey.",
        arguments: &[Argument::key("key"), Argument::new("value", String)],
        level: State::NEWER_COMMANDS,
        route: Route::Write(removal::delifeq),
        ..ROW
    },
    Command {
        name: "digest",
        arity: 2,
        flags: Flags::of(&[Readonly, Fast]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        since: "8.4.0",
        cost: Cost::of(Found("bytes of the string")).with(Work::Values),
        summary: "Returns the XXH3 digest of a string.",
        arguments: &[Argument::key("key")],
        level: State::NEWER_COMMANDS,
        route: Route::Read(comparison::show_digest),
        ..ROW
    },
    Command {
        name: "get",
        arity: 2,
        flags: Flags::of(&[Readonly, Fast]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        summary: "Returns the string at a key.",
        arguments: &[Argument::key("key")],
        route: Route::Read(get::get),
        ..ROW
    },
    Command {
        name: "getdel",
        arity: 2,
        flags: Flags::of(&[Write, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Access, Delete])],
        since: "6.2.0",
        summary: "Returns the string at a key and removes the key.",
        arguments: &[Argument::key("key")],
        route: Route::Write(get::getdel),
        ..ROW
    },
    Command {
        name: "getex",
        arity: -2,
        flags: Flags::of(&[Write, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Access, Update])],
        since: "6.2.0",
        summary: "Returns the string at a key and changes its expiry.",
        arguments: &[Argument::key("key"), EXPIRY_OR_PERSIST],
        route: Route::Write(get::getex),
        ..ROW
    },
    Command {
        name: "getrange",
        arity: 4,
        flags: Flags::of(&[Readonly]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        since: "2.4.0",
        cost: Cost::of(Found("bytes returned")),
        summary: "Returns a byte range of the string at a key.",
        arguments: &[Argument::key("key"), Argument::new("start", Integer), Argument::new("end", Integer)],
        route: Route::Read(range::getrange),
        ..ROW
    },
    Command {
        name: "getset",
        arity: 3,
        flags: Flags::of(&[Write, DenyOom, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Access, Update])],
        deprecated: Some(("6.2.0", "SET with GET")),
        summary: "Replaces the string at a key and returns the old one.",
        arguments: &[Argument::key("key"), Argument::new("value", String)],
        route: Route::Write(set::getset),
        ..ROW
    },
    Command {
        name: "incr",
        arity: 2,
        summary: "Increments the integer at a key; a missing key counts as 0.",
        arguments: &[Argument::key("key")],
        route: Route::Write(increment::incr),
        ..INCREMENT
    },
    Command {
        name: "incrby",
        arity: 3,
        summary: "Adds a number to the integer at a key.",
        arguments: &[Argument::key("key"), Argument::new("increment", Integer)],
        route: Route::Write(increment::incrby),
        ..INCREMENT
    },
    Command {
        name: "incrbyfloat",
        arity: 3,
        since: "2.6.0",
        summary: "Adds a floating point number to the number at a key.",
        arguments: &[Argument::key("key"), Argument::new("increment", Double)],
        route: Route::Write(increment::incrbyfloat),
        ..INCREMENT
    },
    Command {
        name: "lcs",
        arity: -3,
        flags: Flags::of(&[Readonly]),
        keys: &[KeySpec::range(1, 1, 1, &[Ro, Access])],
        since: "7.0.0",
        cost: Cost::of(Product(&[Found("bytes of one string"), Found("bytes of the other")]))
            .with(Work::Pairs),
        summary: "Finds the longest common subsequence of two strings.",
        arguments: &[
            Argument::key("key1"),
            Argument::key("key2"),
            Argument::word("len", "LEN").optional(),
            Argument::word("idx", "IDX").optional(),
            Argument::new("len", Integer).token("MINMATCHLEN").optional(),
            Argument::word("withmatchlen", "WITHMATCHLEN").optional(),
        ],
        route: Route::Read(lcs::lcs),
        ..ROW
    },
    Command {
        name: "mget",
        arity: -2,
        flags: Flags::of(&[Readonly, Fast]),
        keys: &[KeySpec::range(1, -1, 1, &[Ro, Access])],
        tips: &["request_policy:multi_shard"],
        cost: Cost::of(Given("keys")),
        summary: "Returns the strings at several keys.",
        arguments: &[Argument::key("key").multiple()],
        route: Route::Read(multi_key::mget),
        ..ROW
    },
    Command {
        name: "mset",
        keys: &[KeySpec::range(1, -1, 2, &[Ow, Update])],
        tips: &["request_policy:multi_shard", "response_policy:all_succeeded"],
        summary: "Stores strings at several keys atomically.",
        route: Route::Write(multi_key::mset),
        ..MULTI_SET
    },
    Command {
        name: "msetex",
        arity: -4,
        flags: Flags::of(&[Write, DenyOom, MovableKeys]),
        keys: &[KeySpec {
            flags: KeyFlags::of(&[Ow, Update]),
            begin: BeginSearch::Index(1),
            find: FindKeys::KeyNum { count: 0, first: 1, step: 2 },
        }],
        tips: &["request_policy:multi_shard", "response_policy:all_succeeded"],
        since: "8.4.0",
        cost: Cost::of(Given("keys")),
        summary: "Stores strings at several keys, with an optional condition and a shared expiry.",
        arguments: &[
            Argument::new("numkeys", Integer),
            Argument::block("data", &[Argument::key("key"), Argument::new("value", String)]).multiple(),
            Argument::one_of("condition", &[Argument::word("nx", "NX"), Argument::word("xx", "XX")])
                .optional(),
            EXPIRY_OR_KEEPTTL,
        ],
        level: State::NEWER_COMMANDS,
        route: Route::Write(multi_key::msetex),
        ..ROW
    },
    Command {
        name: "msetnx",
        keys: &[KeySpec::range(1, -1, 2, &[Ow, Insert])],
        tips: &["request_policy:multi_shard", "response_policy:agg_min"],
        summary: "Stores strings at several keys if none of them exists.",
        route: Route::Write(multi_key::msetnx),
        ..MULTI_SET
    },
    Command {
        name: "psetex",
        arity: 4,
        flags: Flags::of(&[Write, DenyOom]),
        keys: &[KeySpec::at(1, &[Ow, Update])],
        since: "2.6.0",
        summary: "Stores a string with a TTL in milliseconds.",
        arguments: &[
            Argument::key("key"),
            Argument::new("milliseconds", Integer),
            Argument::new("value", String),
        ],
        route: Route::Write(set::psetex),
        ..ROW
    },
    Command {
        name: "set",
        arity: -3,
        flags: Flags::of(&[Write, DenyOom]),
        keys: &[KeySpec::at(1, &[Rw, Access, Update, VariableFlags])],
        summary: "Stores a string at a key, with an optional condition and expiry.",
        arguments: &[
            Argument::key("key"),
            Argument::new("value", String),
            Argument::one_of(
                "condition",
                &[Argument::word("nx", "NX"), Argument::word("xx", "XX"), IFEQ, IFNE, IFDEQ, IFDNE],
            )
            .optional(),
            Argument::word("get", "GET").optional(),
            EXPIRY_OR_KEEPTTL,
        ],
        narrow_key_flags: Some(set::key_flags),
        route: Route::Write(set::set),
        no_op: Some(set::set_no_op),
        ..ROW
    },
    Command {
        name: "setex",
        arity: 4,
        flags: Flags::of(&[Write, DenyOom]),
        keys: &[KeySpec::at(1, &[Ow, Update])],
        since: "2.0.0",
        summary: "Stores a string with a TTL in seconds.",
        arguments: &[Argument::key("key"), Argument::new("seconds", Integer), Argument::new("value", String)],
        route: Route::Write(set::setex),
        ..ROW
    },
    Command {
        name: "setnx",
        arity: 3,
        flags: Flags::of(&[Write, DenyOom, Fast]),
        keys: &[KeySpec::at(1, &[Ow, Insert])],
        summary: "Stores a string if the key does not exist.",
        arguments: &[Argument::key("key"), Argument::new("value", String)],
        route: Route::Write(set::setnx),
        no_op: Some(set::setnx_no_op),
        ..ROW
    },
    Command {
        name: "setrange",
        arity: 4,
        flags: Flags::of(&[Write, DenyOom]),
        keys: &[KeySpec::at(1, &[Rw, Update])],
        since: "2.2.0",
        cost: Cost::of(Found("bytes written")).short_if(range::has_low_offset),
        summary: "Overwrites a byte range of the string at a key.",
        arguments: &[Argument::key("key"), Argument::new("offset", Integer), Argument::new("value", String)],
        route: Route::Write(range::setrange),
        ..ROW
    },
    Command {
        name: "strlen",
        arity: 2,
        flags: Flags::of(&[Readonly, Fast]),
        keys: &[KeySpec::at(1, &[Ro])],
        since: "2.2.0",
        summary: "Returns the length of the string at a key.",
        arguments: &[Argument::key("key")],
        route: Route::Read(range::strlen),
        ..ROW
    },
    Command {
        name: "substr",
        arity: 4,
        flags: Flags::of(&[Readonly]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        deprecated: Some(("2.0.0", "GETRANGE")),
        cost: Cost::of(Found("bytes returned")),
        summary: "Returns a byte range of the string at a key.",
        arguments: &[Argument::key("key"), Argument::new("start", Integer), Argument::new("end", Integer)],
        route: Route::Read(range::getrange),
        ..ROW
    },
];
