//! Rows of the scripting group.

use super::shared::help_row;
use crate::Flag::{
    AllowBusy, DenyOom, MayReplicate, MovableKeys, NoMandatoryKeys, NoScript, Readonly, SkipMonitor, Stale,
    Write,
};
use crate::Growth::{Found, Program};
use crate::KeyFlag::{Access, Ro, Rw, Update};
use crate::command::ArgumentKind::String;
use crate::{
    Argument, Categories, Category, Command, Cost, Flags, Group, KeySpec, Route, State, Work, scripting,
};

const ROW: Command =
    Command { group: Group::Scripting, categories: Categories::of(&[Category::Scripting]), ..Command::ROW };

const FLUSH_TYPE: &[Argument] = &[Argument::word("async", "ASYNC"), Argument::word("sync", "SYNC")];

/// A script or function that may write.
const RUNS: Command = Command {
    asks_user: true,
    runs_script: true,
    arity: -3,
    flags: Flags::of(&[NoScript, Stale, SkipMonitor, MayReplicate, NoMandatoryKeys, MovableKeys]),
    keys: &[KeySpec::counted(2, &[Rw, Access, Update])],
    ..ROW
};

/// A read-only script or function.
const RUNS_READ_ONLY: Command = Command {
    asks_user: true,
    runs_script: true,
    arity: -3,
    flags: Flags::of(&[Readonly, NoScript, Stale, SkipMonitor, NoMandatoryKeys, MovableKeys]),
    keys: &[KeySpec::counted(2, &[Ro, Access])],
    since: "7.0.0",
    ..ROW
};

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "eval",
        cost: Cost::of(Program("script")).with(Work::Values),
        since: "2.6.0",
        summary: "Runs a Lua script.",
        route: Route::Write(scripting::eval),
        no_op: Some(scripting::trial::eval),
        ..RUNS
    },
    Command {
        name: "eval_ro",
        cost: Cost::of(Program("script")).with(Work::Values),
        summary: "Runs a read-only Lua script.",
        route: Route::Read(scripting::eval_ro),
        no_op: Some(scripting::trial::eval),
        ..RUNS_READ_ONLY
    },
    Command {
        name: "evalsha",
        cost: Cost::of(Program("script")).with(Work::Values),
        since: "2.6.0",
        summary: "Runs a cached Lua script.",
        route: Route::Write(scripting::evalsha),
        no_op: Some(scripting::trial::evalsha),
        ..RUNS
    },
    Command {
        name: "evalsha_ro",
        cost: Cost::of(Program("script")).with(Work::Values),
        summary: "Runs a cached read-only Lua script.",
        route: Route::Read(scripting::evalsha_ro),
        no_op: Some(scripting::trial::evalsha),
        ..RUNS_READ_ONLY
    },
    Command {
        name: "fcall",
        cost: Cost::of(Program("function")).with(Work::Values),
        since: "7.0.0",
        summary: "Runs a function.",
        route: Route::Write(scripting::fcall),
        no_op: Some(scripting::trial::fcall),
        ..RUNS
    },
    Command {
        name: "fcall_ro",
        cost: Cost::of(Program("function")).with(Work::Values),
        summary: "Runs a read-only function.",
        route: Route::Read(scripting::fcall_ro),
        no_op: Some(scripting::trial::fcall),
        ..RUNS_READ_ONLY
    },
    Command {
        name: "function",
        arity: -2,
        categories: Categories::NONE,
        since: "7.0.0",
        summary: "Libraries of functions.",
        subcommands: FUNCTION,
        route: Route::Container,
        ..ROW
    },
    Command {
        name: "script",
        arity: -2,
        categories: Categories::NONE,
        since: "2.6.0",
        summary: "The cache of Lua scripts.",
        subcommands: SCRIPT,
        route: Route::Container,
        ..ROW
    },
];

const FUNCTION_ROW: Command = Command { parent: Some("function"), ..ROW };

const FUNCTION: &[Command] = &[
    Command {
        name: "delete",
        arity: 3,
        flags: Flags::of(&[Write, NoScript]),
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        since: "7.0.0",
        summary: "Removes a library.",
        route: Route::Write(scripting::delete),
        ..FUNCTION_ROW
    },
    Command {
        name: "dump",
        arity: 2,
        flags: Flags::of(&[NoScript]),
        since: "7.0.0",
        summary: "Returns all libraries in serialised form.",
        route: Route::Read(scripting::dump),
        ..FUNCTION_ROW
    },
    Command {
        name: "flush",
        arity: -2,
        flags: Flags::of(&[Write, NoScript]),
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        since: "7.0.0",
        cost: Cost::of(Found("functions")),
        summary: "Removes all libraries.",
        arguments: &[Argument::one_of("flush-type", FLUSH_TYPE).optional()],
        route: Route::Write(scripting::flush_functions),
        ..FUNCTION_ROW
    },
    help_row("function", "7.0.0", ROW),
    Command {
        name: "kill",
        arity: 2,
        flags: Flags::of(&[NoScript, AllowBusy]),
        tips: &["request_policy:all_shards", "response_policy:one_succeeded"],
        since: "7.0.0",
        summary: "Replies NOTBUSY: functions are limited by a budget and cannot be killed.",
        route: Route::Read(scripting::kill),
        ..FUNCTION_ROW
    },
    Command {
        name: "list",
        arity: -2,
        flags: Flags::of(&[NoScript]),
        tips: &["nondeterministic_output_order"],
        since: "7.0.0",
        summary: "Lists the libraries.",
        route: Route::Read(scripting::list),
        ..FUNCTION_ROW
    },
    Command {
        name: "load",
        arity: -3,
        flags: Flags::of(&[Write, DenyOom, NoScript]),
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        since: "7.0.0",
        cost: Cost::of(Program("library")),
        summary: "Loads a library.",
        route: Route::Write(scripting::load_functions),
        ..FUNCTION_ROW
    },
    Command {
        name: "restore",
        arity: -3,
        flags: Flags::of(&[Write, DenyOom, NoScript]),
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        since: "7.0.0",
        cost: Cost::of(Program("libraries")),
        summary: "Restores all libraries from a dump.",
        route: Route::Write(scripting::restore),
        ..FUNCTION_ROW
    },
    Command {
        name: "stats",
        arity: 2,
        flags: Flags::of(&[NoScript, AllowBusy]),
        tips: &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
        since: "7.0.0",
        summary: "Returns the number of libraries and functions.",
        route: Route::Read(scripting::stats),
        ..FUNCTION_ROW
    },
];

const SCRIPT_ROW: Command = Command { parent: Some("script"), ..ROW };

const SCRIPT: &[Command] = &[
    Command {
        name: "debug",
        arity: 3,
        flags: Flags::of(&[NoScript]),
        since: "3.2.0",
        summary: "Accepts only NO: the Lua debugger is not supported.",
        route: Route::Read(scripting::debug),
        ..SCRIPT_ROW
    },
    Command {
        name: "exists",
        arity: -3,
        flags: Flags::of(&[NoScript]),
        tips: &["request_policy:all_shards", "response_policy:agg_logical_and"],
        since: "2.6.0",
        summary: "Checks which scripts are cached.",
        route: Route::Read(scripting::exists),
        ..SCRIPT_ROW
    },
    Command {
        name: "flush",
        arity: -2,
        flags: Flags::of(&[NoScript]),
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        since: "2.6.0",
        cost: Cost::of(Found("scripts")),
        summary: "Empties the script cache.",
        route: Route::Write(scripting::flush),
        ..SCRIPT_ROW
    },
    help_row("script", "5.0.0", ROW),
    Command {
        name: "kill",
        arity: 2,
        flags: Flags::of(&[NoScript, AllowBusy]),
        tips: &["request_policy:all_shards", "response_policy:one_succeeded"],
        since: "2.6.0",
        summary: "Replies NOTBUSY: scripts are limited by a budget and cannot be killed.",
        route: Route::Read(scripting::kill),
        ..SCRIPT_ROW
    },
    Command {
        name: "load",
        arity: 3,
        flags: Flags::of(&[NoScript, Stale]),
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        since: "2.6.0",
        cost: Cost::of(Found("bytes of the script")),
        summary: "Caches a script.",
        route: Route::Write(scripting::load),
        ..SCRIPT_ROW
    },
    Command {
        name: "show",
        arity: 3,
        flags: Flags::of(&[NoScript, Stale]),
        since: "8.0.0",
        summary: "Returns the source of a cached script. From Valkey.",
        arguments: &[Argument::new("sha1", String)],
        level: State::NEWER_COMMANDS,
        route: Route::Read(scripting::show),
        ..SCRIPT_ROW
    },
];
