//! Rows of the hash field expiry commands, from Redis 7.4 and 8.0 and Valkey 9.0.

use super::shared::{EXPIRY_CONDITION, EXPIRY_OR_KEEPTTL, EXPIRY_OR_PERSIST};
use crate::Flag::{DenyOom, Fast, Readonly, Write};
use crate::Growth::Given;
use crate::KeyFlag::{Access, Delete, Ro, Rw, Update};
use crate::command::ArgumentKind::{Integer, String, UnixTime};
use crate::hashes::{combined, expiry};
use crate::{Argument, Categories, Category, Command, Cost, Flags, Group, KeySpec, Route, State};

const ROW: Command = Command {
    group: Group::Hash,
    categories: Categories::of(&[Category::Hash]),
    cost: Cost::of(Given("fields")),
    level: State::NEWER_COMMANDS,
    ..Command::ROW
};

/// A command that sets expiries.
const SETS: Command = Command {
    arity: -6,
    flags: Flags::of(&[Write, Fast]),
    keys: &[KeySpec::at(1, &[Rw, Update])],
    since: "7.4.0",
    ..ROW
};

/// A command that reads them.
const READS: Command = Command {
    arity: -5,
    flags: Flags::of(&[Readonly, Fast]),
    keys: &[KeySpec::at(1, &[Ro, Access])],
    since: "7.4.0",
    arguments: &[Argument::key("key"), FIELDS],
    ..ROW
};

const FIELDS: Argument = Argument::block(
    "fields",
    &[Argument::new("numfields", Integer), Argument::new("field", String).multiple()],
)
.token("FIELDS");

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "hexpire",
        summary: "Sets the TTL of fields in seconds.",
        arguments: &[Argument::key("key"), Argument::new("seconds", Integer), EXPIRY_CONDITION, FIELDS],
        route: Route::Write(expiry::hexpire),
        ..SETS
    },
    Command {
        name: "hexpireat",
        summary: "Sets fields to expire at a Unix time in seconds.",
        arguments: &[
            Argument::key("key"),
            Argument::new("unix-time-seconds", UnixTime),
            EXPIRY_CONDITION,
            FIELDS,
        ],
        route: Route::Write(expiry::hexpireat),
        ..SETS
    },
    Command {
        name: "hexpiretime",
        summary: "Returns the Unix time in seconds at which fields expire.",
        route: Route::Read(expiry::hexpiretime),
        ..READS
    },
    Command {
        name: "hgetdel",
        arity: -5,
        keys: &[KeySpec::at(1, &[Rw, Access, Delete])],
        since: "8.0.0",
        summary: "Returns the values of fields and removes them.",
        arguments: &[Argument::key("key"), FIELDS],
        route: Route::Write(combined::hgetdel),
        ..SETS
    },
    Command {
        name: "hgetex",
        arity: -5,
        keys: &[KeySpec::at(1, &[Rw, Access, Update])],
        since: "8.0.0",
        summary: "Returns the values of fields and changes their expiry.",
        arguments: &[Argument::key("key"), EXPIRY_OR_PERSIST, FIELDS],
        route: Route::Write(combined::hgetex),
        ..SETS
    },
    Command {
        name: "hpersist",
        arity: -5,
        summary: "Removes the TTL of fields.",
        arguments: &[Argument::key("key"), FIELDS],
        route: Route::Write(expiry::hpersist),
        ..SETS
    },
    Command {
        name: "hpexpire",
        summary: "Sets the TTL of fields in milliseconds.",
        arguments: &[Argument::key("key"), Argument::new("milliseconds", Integer), EXPIRY_CONDITION, FIELDS],
        route: Route::Write(expiry::hpexpire),
        ..SETS
    },
    Command {
        name: "hpexpireat",
        summary: "Sets fields to expire at a Unix time in milliseconds.",
        arguments: &[
            Argument::key("key"),
            Argument::new("unix-time-milliseconds", UnixTime),
            EXPIRY_CONDITION,
            FIELDS,
        ],
        route: Route::Write(expiry::hpexpireat),
        ..SETS
    },
    Command {
        name: "hpexpiretime",
        summary: "Returns the Unix time in milliseconds at which fields expire.",
        route: Route::Read(expiry::hpexpiretime),
        ..READS
    },
    Command {
        name: "hpttl",
        tips: &["nondeterministic_output"],
        summary: "Returns the TTL of fields in milliseconds.",
        route: Route::Read(expiry::hpttl),
        ..READS
    },
    Command {
        name: "hsetex",
        flags: Flags::of(&[Write, DenyOom, Fast]),
        since: "8.0.0",
        summary: "Sets fields and their expiry.",
        arguments: &[
            Argument::key("key"),
            Argument::one_of("key-condition", &[Argument::word("nx", "NX"), Argument::word("xx", "XX")])
                .optional(),
            Argument::one_of("condition", &[Argument::word("fnx", "FNX"), Argument::word("fxx", "FXX")])
                .optional(),
            EXPIRY_OR_KEEPTTL,
            Argument::block(
                "fields",
                &[
                    Argument::new("numfields", Integer),
                    Argument::block(
                        "data",
                        &[Argument::new("field", String), Argument::new("value", String)],
                    )
                    .multiple(),
                ],
            )
            .token("FIELDS"),
        ],
        route: Route::Write(combined::hsetex),
        ..SETS
    },
    Command {
        name: "httl",
        tips: &["nondeterministic_output"],
        summary: "Returns the TTL of fields in seconds.",
        route: Route::Read(expiry::httl),
        ..READS
    },
];
