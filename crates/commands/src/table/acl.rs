//! Rows of users (ACL).

use super::shared::help_row;
use crate::Flag::{Admin, Loading, NoScript, Stale};
use crate::SessionCommand::{AclCat, AclGenpass, AclLog};
use crate::acl::commands as acl;
use crate::command::ArgumentKind::{Integer, String};
use crate::{Argument, Command, Flags, Group, ImmediateCommand, Redaction, Route};

const ROW: Command = Command { group: Group::Server, ..Command::ROW };

pub(super) const COMMANDS: &[Command] = &[Command {
    name: "acl",
    arity: -2,
    since: "6.0.0",
    summary: "Users and what they may do.",
    subcommands: ACL,
    route: Route::Container,
    ..ROW
}];

const ACL_ROW: Command = Command { parent: Some("acl"), ..ROW };

const ACL: &[Command] = &[
    Command {
        name: "cat",
        arity: -2,
        flags: Flags::of(&[NoScript, Loading, Stale]),
        since: "6.0.0",
        summary: "Lists the categories, or the commands of one.",
        arguments: &[Argument::new("categoryname", String).optional()],
        route: Route::Session(AclCat),
        ..ACL_ROW
    },
    Command {
        name: "deluser",
        arity: -3,
        flags: Flags::of(&[Admin, NoScript, Loading, Stale]),
        hidden: Redaction::From(2),
        since: "6.0.0",
        summary: "Deletes users and closes their connections on all nodes.",
        arguments: &[Argument::new("username", String).multiple()],
        route: Route::Write(acl::deluser),
        ..ACL_ROW
    },
    Command {
        name: "dryrun",
        arity: -4,
        flags: Flags::of(&[Admin, NoScript, Loading, Stale]),
        hidden: Redaction::From(2),
        since: "7.0.0",
        summary: "Checks whether a user is allowed to run a command.",
        arguments: &[
            Argument::new("username", String),
            Argument::new("command", String),
            Argument::new("arg", String).optional().multiple(),
        ],
        route: Route::Read(acl::dryrun),
        ..ACL_ROW
    },
    Command {
        name: "genpass",
        arity: -2,
        flags: Flags::of(&[NoScript, Loading, Stale]),
        since: "6.0.0",
        summary: "Generates a random password.",
        arguments: &[Argument::new("bits", Integer).optional()],
        route: Route::Session(AclGenpass),
        ..ACL_ROW
    },
    Command {
        name: "getuser",
        arity: 3,
        flags: Flags::of(&[Admin, NoScript, Loading, Stale]),
        hidden: Redaction::From(2),
        since: "6.0.0",
        summary: "Returns a user's rules.",
        arguments: &[Argument::new("username", String)],
        route: Route::Read(acl::getuser),
        ..ACL_ROW
    },
    help_row("acl", "6.0.0", ROW),
    Command {
        name: "list",
        arity: 2,
        flags: Flags::of(&[Admin, NoScript, Loading, Stale]),
        since: "6.0.0",
        summary: "Lists the users with their rules.",
        route: Route::Read(acl::list),
        ..ACL_ROW
    },
    Command {
        name: "load",
        arity: 2,
        flags: Flags::of(&[Admin, NoScript, Loading, Stale]),
        since: "6.0.0",
        summary: "Rejected: users are replicated, and there is no ACL file.",
        route: Route::Read(acl::load),
        ..ACL_ROW
    },
    Command {
        name: "log",
        arity: -2,
        flags: Flags::of(&[Admin, NoScript, Loading, Stale]),
        since: "6.0.0",
        summary: "Lists recent denials and failed logins on this node.",
        arguments: &[Argument::one_of(
            "operation",
            &[Argument::new("count", Integer), Argument::word("reset", "RESET")],
        )
        .optional()],
        route: Route::Session(AclLog),
        ..ACL_ROW
    },
    Command {
        name: "save",
        arity: 2,
        flags: Flags::of(&[Admin, NoScript, Loading, Stale]),
        since: "6.0.0",
        summary: "Replies OK: user changes are already durable.",
        route: Route::Read(acl::save),
        ..ACL_ROW
    },
    Command {
        name: "setuser",
        arity: -3,
        flags: Flags::of(&[Admin, NoScript, Loading, Stale]),
        hidden: Redaction::From(2),
        has_acl_rules: true,
        since: "6.0.0",
        summary: "Creates or modifies a user on all nodes.",
        arguments: &[Argument::new("username", String), Argument::new("rule", String).optional().multiple()],
        route: Route::Write(acl::setuser),
        ..ACL_ROW
    },
    Command {
        name: "users",
        arity: 2,
        flags: Flags::of(&[Admin, NoScript, Loading, Stale]),
        since: "6.0.0",
        summary: "Lists the names of all users.",
        route: Route::Read(acl::users),
        ..ACL_ROW
    },
    Command {
        name: "whoami",
        arity: 2,
        flags: Flags::of(&[NoScript, Loading, Stale]),
        since: "6.0.0",
        summary: "Returns the connection's user.",
        route: Route::immediate(ImmediateCommand::AclWhoami),
        ..ACL_ROW
    },
];
