//! Rows of the HyperLogLog group.

use crate::Flag::{Admin, DenyOom, Fast, MayReplicate, Readonly, Write};
use crate::Growth::{Constant, Found, Given};
use crate::KeyFlag::{Access, Insert, Ro, Rw};
use crate::command::ArgumentKind::String;
use crate::{Argument, Categories, Category, Command, Cost, Flags, Group, KeySpec, Route, Work, hyperloglog};

const ROW: Command = Command {
    group: Group::HyperLogLog,
    categories: Categories::of(&[Category::HyperLogLog]),
    ..Command::ROW
};

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "pfadd",
        arity: -2,
        flags: Flags::of(&[Write, DenyOom, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Insert])],
        since: "2.8.9",
        cost: Cost::of(Given("elements")),
        summary: "Adds elements to a HyperLogLog.",
        arguments: &[Argument::key("key"), Argument::new("element", String).optional().multiple()],
        route: Route::Write(hyperloglog::pfadd),
        ..ROW
    },
    Command {
        name: "pfcount",
        arity: -2,
        flags: Flags::of(&[Readonly, MayReplicate]),
        keys: &[KeySpec::range(1, -1, 1, &[Rw, Access])],
        since: "2.8.9",
        cost: Cost::of(Found("bytes of the values")).with(Work::Values),
        summary: "Estimates the number of distinct elements.",
        arguments: &[Argument::key("key").multiple()],
        route: Route::Read(hyperloglog::pfcount),
        ..ROW
    },
    Command {
        name: "pfdebug",
        arity: 3,
        flags: Flags::of(&[Write, DenyOom, Admin]),
        keys: &[KeySpec::at(2, &[Rw, Access])],
        since: "2.8.9",
        cost: Cost::of(Constant).with(Work::Constant),
        summary: "Inspects the internals of a HyperLogLog.",
        arguments: &[Argument::new("subcommand", String), Argument::key("key")],
        route: Route::Write(hyperloglog::pfdebug),
        ..ROW
    },
    Command {
        name: "pfmerge",
        arity: -2,
        flags: Flags::of(&[Write, DenyOom]),
        keys: &[KeySpec::at(1, &[Rw, Access, Insert]), KeySpec::range(2, -1, 1, &[Ro, Access])],
        since: "2.8.9",
        cost: Cost::of(Found("bytes of the values")).with(Work::Values),
        summary: "Merges HyperLogLogs.",
        arguments: &[Argument::key("destkey"), Argument::key("sourcekey").spec(1).optional().multiple()],
        route: Route::Write(hyperloglog::pfmerge),
        ..ROW
    },
    Command {
        name: "pfselftest",
        arity: 1,
        flags: Flags::of(&[Admin]),
        since: "2.8.9",
        cost: Cost::of(Constant).with(Work::Constant),
        summary: "Tests the HyperLogLog code.",
        route: Route::Read(hyperloglog::pfselftest),
        ..ROW
    },
];
