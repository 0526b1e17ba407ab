//! Rows of the set group.

use crate::Flag::{DenyOom, Fast, MovableKeys, Readonly, Write};
use crate::Growth::{Found, Given, Product};
use crate::KeyFlag::{Access, Delete, Insert, Ow, Ro, Rw, Update};
use crate::command::ArgumentKind::{Integer, Pattern, String};
use crate::no_op::if_missing;
use crate::sets::{algebra, random, reading, scan, writing};
use crate::work_estimate::returns_few;
use crate::{Argument, Categories, Category, Command, Cost, Flags, Group, KeySpec, Route, Work};

const ROW: Command =
    Command { group: Group::Set, categories: Categories::of(&[Category::Set]), ..Command::ROW };

/// A command that combines sets and returns the result.
const COMBINES: Command = Command {
    arity: -2,
    flags: Flags::of(&[Readonly]),
    keys: &[KeySpec::range(1, -1, 1, &[Ro, Access])],
    tips: &["nondeterministic_output_order"],
    arguments: &[Argument::key("key").multiple()],
    ..ROW
};

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "sadd",
        arity: -3,
        flags: Flags::of(&[Write, DenyOom, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Insert])],
        cost: Cost::of(Given("members")),
        summary: "Adds members to a set.",
        arguments: &[Argument::key("key"), Argument::new("member", String).multiple()],
        route: Route::Write(writing::sadd),
        ..ROW
    },
    Command {
        name: "scard",
        arity: 2,
        flags: Flags::of(&[Readonly, Fast]),
        keys: &[KeySpec::at(1, &[Ro])],
        summary: "Counts a set's members.",
        arguments: &[Argument::key("key")],
        route: Route::Read(reading::scard),
        ..ROW
    },
    Command {
        name: "sdiff",
        cost: Cost::of(Found("members of all sets")).with(Work::Values),
        summary: "Returns the members of the first set that are in none of the others.",
        route: Route::Read(algebra::sdiff),
        ..COMBINES
    },
    Command {
        name: "sdiffstore",
        arity: -3,
        flags: Flags::of(&[Write, DenyOom]),
        keys: &[KeySpec::at(1, &[Ow, Update]), KeySpec::range(2, -1, 1, &[Ro, Access])],
        cost: Cost::of(Found("members of all sets")).with(Work::Values),
        summary: "Stores the members of the first set that are in none of the others.",
        arguments: &[Argument::key("destination"), Argument::key("key").spec(1).multiple()],
        route: Route::Write(algebra::sdiffstore),
        ..ROW
    },
    Command {
        name: "sinter",
        cost: Cost::of(Product(&[Found("members of the smallest set"), Given("sets")]))
            .with(Work::SmallestValue),
        summary: "Returns the intersection of sets.",
        route: Route::Read(algebra::sinter),
        ..COMBINES
    },
    Command {
        name: "sintercard",
        arity: -3,
        flags: Flags::of(&[Readonly, MovableKeys]),
        keys: &[KeySpec::counted(1, &[Ro, Access])],
        since: "7.0.0",
        cost: Cost::of(Product(&[Found("members of the smallest set"), Given("sets")]))
            .with(Work::SmallestValue),
        summary: "Counts the members in the intersection of sets.",
        arguments: &[
            Argument::new("numkeys", Integer),
            Argument::key("key").multiple(),
            Argument::new("limit", Integer).token("LIMIT").optional(),
        ],
        route: Route::Read(algebra::sintercard),
        ..ROW
    },
    Command {
        name: "sinterstore",
        arity: -3,
        flags: Flags::of(&[Write, DenyOom]),
        keys: &[KeySpec::at(1, &[Rw, Update]), KeySpec::range(2, -1, 1, &[Ro, Access])],
        cost: Cost::of(Product(&[Found("members of the smallest set"), Given("sets")]))
            .with(Work::SmallestValue),
        summary: "Stores the intersection of sets.",
        arguments: &[Argument::key("destination"), Argument::key("key").spec(1).multiple()],
        route: Route::Write(algebra::sinterstore),
        ..ROW
    },
    Command {
        name: "sismember",
        arity: 3,
        flags: Flags::of(&[Readonly, Fast]),
        keys: &[KeySpec::at(1, &[Ro])],
        summary: "Checks whether a member is in a set.",
        arguments: &[Argument::key("key"), Argument::new("member", String)],
        route: Route::Read(reading::sismember),
        ..ROW
    },
    Command {
        name: "smembers",
        arity: 2,
        flags: Flags::of(&[Readonly]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        tips: &["nondeterministic_output_order"],
        cost: Cost::of(Found("members of the set")),
        summary: "Returns a set's members.",
        arguments: &[Argument::key("key")],
        route: Route::Read(reading::smembers),
        ..ROW
    },
    Command {
        name: "smismember",
        arity: -3,
        flags: Flags::of(&[Readonly, Fast]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        since: "6.2.0",
        cost: Cost::of(Given("members")),
        summary: "Checks whether each of several members is in a set.",
        arguments: &[Argument::key("key"), Argument::new("member", String).multiple()],
        route: Route::Read(reading::smismember),
        ..ROW
    },
    Command {
        name: "smove",
        arity: 4,
        flags: Flags::of(&[Write, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Access, Delete]), KeySpec::at(2, &[Rw, Insert])],
        summary: "Moves a member from one set to another.",
        arguments: &[
            Argument::key("source"),
            Argument::key("destination").spec(1),
            Argument::new("member", String),
        ],
        route: Route::Write(writing::smove),
        ..ROW
    },
    Command {
        name: "spop",
        arity: -2,
        flags: Flags::of(&[Write, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Access, Delete])],
        tips: &["nondeterministic_output"],
        cost: Cost::of(Found("members returned")).short_if(returns_few),
        summary: "Removes and returns members chosen at random.",
        arguments: &[Argument::key("key"), Argument::new("count", Integer).optional()],
        route: Route::Write(random::spop),
        no_op: Some(if_missing),
        ..ROW
    },
    Command {
        name: "srandmember",
        arity: -2,
        flags: Flags::of(&[Readonly]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        tips: &["nondeterministic_output"],
        cost: Cost::of(Found("members returned")).short_if(returns_few),
        summary: "Returns members chosen at random.",
        arguments: &[Argument::key("key"), Argument::new("count", Integer).optional()],
        route: Route::Read(random::srandmember),
        ..ROW
    },
    Command {
        name: "srem",
        arity: -3,
        flags: Flags::of(&[Write, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Delete])],
        cost: Cost::of(Given("members")),
        summary: "Removes members from a set.",
        arguments: &[Argument::key("key"), Argument::new("member", String).multiple()],
        route: Route::Write(writing::srem),
        no_op: Some(if_missing),
        ..ROW
    },
    Command {
        name: "sscan",
        arity: -3,
        flags: Flags::of(&[Readonly]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        tips: &["nondeterministic_output"],
        since: "2.8.0",
        cost: Cost::of(Found("elements requested by COUNT")).with(Work::Iteration),
        summary: "Iterates over a set's members with a cursor.",
        arguments: &[
            Argument::key("key"),
            Argument::new("cursor", Integer),
            Argument::new("pattern", Pattern).token("MATCH").optional(),
            Argument::new("count", Integer).token("COUNT").optional(),
        ],
        route: Route::Read(scan::sscan),
        ..ROW
    },
    Command {
        name: "sunion",
        cost: Cost::of(Found("members of all sets")).with(Work::Values),
        summary: "Returns the union of sets.",
        route: Route::Read(algebra::sunion),
        ..COMBINES
    },
    Command {
        name: "sunionstore",
        arity: -3,
        flags: Flags::of(&[Write, DenyOom]),
        keys: &[KeySpec::at(1, &[Ow, Update]), KeySpec::range(2, -1, 1, &[Ro, Access])],
        cost: Cost::of(Found("members of all sets")).with(Work::Values),
        summary: "Stores the union of sets.",
        arguments: &[Argument::key("destination"), Argument::key("key").spec(1).multiple()],
        route: Route::Write(algebra::sunionstore),
        ..ROW
    },
];
