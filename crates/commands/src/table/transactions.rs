//! Rows of the transactions group.

use crate::Flag::{AllowBusy, Fast, Loading, NoScript, SkipSlowlog, Stale};
use crate::KeyFlag::Ro;
use crate::{
    Categories, Category, Command, Flags, Group, ImmediateCommand, InMulti, KeySpec, Route, SessionCommand,
};

const ROW: Command = Command {
    group: Group::Transactions,
    categories: Categories::of(&[Category::Transaction]),
    ..Command::ROW
};

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "discard",
        arity: 1,
        flags: Flags::of(&[NoScript, Loading, Stale, Fast, AllowBusy]),
        since: "2.0.0",
        summary: "Drops a transaction's queued commands.",
        in_multi: InMulti::Discards,
        is_early: true,
        route: Route::immediate(ImmediateCommand::Discard),
        ..ROW
    },
    Command {
        name: "exec",
        arity: 1,
        flags: Flags::of(&[NoScript, Loading, Stale, SkipSlowlog]),
        since: "1.2.0",
        summary: "Runs a transaction's queued commands.",
        in_multi: InMulti::Executes,
        route: Route::Session(SessionCommand::Exec),
        ..ROW
    },
    Command {
        name: "multi",
        arity: 1,
        flags: Flags::of(&[NoScript, Loading, Stale, Fast, AllowBusy]),
        since: "1.2.0",
        summary: "Starts a transaction.",
        in_multi: InMulti::Runs,
        is_early: true,
        route: Route::immediate(ImmediateCommand::Multi),
        ..ROW
    },
    Command {
        name: "unwatch",
        arity: 1,
        flags: Flags::of(&[NoScript, Loading, Stale, Fast, AllowBusy]),
        since: "2.2.0",
        summary: "Stops watching all keys.",
        is_early: true,
        route: Route::immediate(ImmediateCommand::Unwatch),
        ..ROW
    },
    Command {
        name: "watch",
        arity: -2,
        flags: Flags::of(&[NoScript, Loading, Stale, Fast, AllowBusy]),
        keys: &[KeySpec::range(1, -1, 1, &[Ro])],
        since: "2.2.0",
        summary: "Aborts the next transaction if any of the keys changes first.",
        in_multi: InMulti::Runs,
        route: Route::Session(SessionCommand::Watch),
        ..ROW
    },
];
