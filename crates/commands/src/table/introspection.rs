//! Rows of COMMAND and CONFIG.

use super::shared::help_row;
use crate::Flag::{Admin, Loading, NoScript, Stale};
use crate::Growth::{Found, Given};
use crate::SessionCommand::{ConfigResetstat, ConfigRewrite};
use crate::command::ArgumentKind::{Pattern, String};
use crate::config;
use crate::introspection;
use crate::{Argument, Categories, Category, Command, Cost, Flags, Group, Redaction, Route};

const ROW: Command = Command { group: Group::Server, ..Command::ROW };

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "command",
        flags: Flags::of(&[Loading, Stale]),
        categories: Categories::of(&[Category::Connection]),
        tips: &["nondeterministic_output_order"],
        since: "2.8.13",
        cost: Cost::of(Found("commands")),
        summary: "Describes all commands.",
        subcommands: COMMAND,
        stateless: true,
        route: Route::Read(introspection::info),
        ..ROW
    },
    Command {
        name: "config",
        arity: -2,
        since: "2.0.0",
        summary: "Reads and changes settings.",
        subcommands: CONFIG,
        route: Route::Container,
        ..ROW
    },
];

const COMMAND_ROW: Command = Command {
    parent: Some("command"),
    flags: Flags::of(&[Loading, Stale]),
    categories: Categories::of(&[Category::Connection]),
    stateless: true,
    ..ROW
};

const COMMAND: &[Command] = &[
    Command {
        name: "count",
        arity: 2,
        since: "2.8.13",
        summary: "Counts the commands.",
        route: Route::Read(introspection::count),
        ..COMMAND_ROW
    },
    Command {
        name: "docs",
        arity: -2,
        tips: &["nondeterministic_output_order"],
        since: "7.0.0",
        cost: Cost::of(Found("commands described")),
        summary: "Returns the documentation of commands.",
        arguments: &[Argument::new("command-name", String).optional().multiple()],
        route: Route::Read(introspection::docs),
        ..COMMAND_ROW
    },
    Command {
        name: "getkeys",
        arity: -3,
        since: "2.8.13",
        cost: Cost::of(Given("arguments")),
        summary: "Returns the key arguments of a command line.",
        route: Route::Read(introspection::getkeys),
        ..COMMAND_ROW
    },
    Command {
        name: "getkeysandflags",
        arity: -3,
        since: "7.0.0",
        cost: Cost::of(Given("arguments")),
        summary: "Returns the key arguments of a command line and their access flags.",
        route: Route::Read(introspection::getkeysandflags),
        ..COMMAND_ROW
    },
    Command { categories: Categories::of(&[Category::Connection]), ..help_row("command", "5.0.0", ROW) },
    Command {
        name: "info",
        arity: -2,
        tips: &["nondeterministic_output_order"],
        since: "2.8.13",
        cost: Cost::of(Found("commands described")),
        summary: "Describes commands.",
        arguments: &[Argument::new("command-name", String).optional().multiple()],
        route: Route::Read(introspection::info),
        ..COMMAND_ROW
    },
    Command {
        name: "list",
        arity: -2,
        tips: &["nondeterministic_output_order"],
        since: "7.0.0",
        cost: Cost::of(Found("commands")),
        summary: "Lists the names of commands.",
        arguments: &[Argument::one_of(
            "filterby",
            &[
                Argument::new("module-name", String).token("MODULE"),
                Argument::new("category", String).token("ACLCAT"),
                Argument::new("pattern", Pattern).token("PATTERN"),
            ],
        )
        .token("FILTERBY")
        .optional()],
        route: Route::Read(introspection::list),
        ..COMMAND_ROW
    },
];

const CONFIG_ROW: Command =
    Command { parent: Some("config"), flags: Flags::of(&[Admin, NoScript, Loading, Stale]), ..ROW };

const CONFIG: &[Command] = &[
    Command {
        name: "get",
        arity: -3,
        since: "2.0.0",
        cost: Cost::of(Given("patterns")),
        summary: "Returns the settings whose names match patterns.",
        arguments: &[Argument::block("parameter", &[Argument::new("parameter", String)]).multiple()],
        route: Route::Read(config::get),
        ..CONFIG_ROW
    },
    help_row("config", "5.0.0", ROW),
    Command {
        name: "resetstat",
        arity: 2,
        since: "2.0.0",
        summary: "Resets this node's statistics.",
        route: Route::Session(ConfigResetstat),
        ..CONFIG_ROW
    },
    Command {
        name: "rewrite",
        arity: 2,
        since: "2.8.0",
        summary: "Replies OK: setting changes are already durable.",
        route: Route::Session(ConfigRewrite),
        ..CONFIG_ROW
    },
    Command {
        name: "set",
        arity: -4,
        hidden: Redaction::Secrets,
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        since: "2.0.0",
        cost: Cost::of(Given("settings")),
        summary: "Changes settings atomically on all nodes.",
        arguments: &[Argument::block(
            "parameter_value",
            &[Argument::new("parameter", String), Argument::new("value", String)],
        )
        .multiple()],
        route: Route::Write(config::set),
        own_route: Some(config::route_node_local),
        ..CONFIG_ROW
    },
];
