//! Rows of the cluster group.

use crate::Flag::{Fast, Loading, Stale};
use crate::{Categories, Category, Command, Flags, Group, ImmediateCommand, Route};

const ROW: Command = Command { group: Group::Cluster, ..Command::ROW };

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "asking",
        arity: 1,
        flags: Flags::of(&[Fast]),
        categories: Categories::of(&[Category::Connection]),
        since: "3.0.0",
        summary: "Has no effect. Requires `cluster-enabled`.",
        route: Route::immediate(ImmediateCommand::Cluster),
        ..ROW
    },
    Command {
        name: "cluster",
        arity: -2,
        since: "3.0.0",
        summary: "Reports the nodes as a Redis Cluster with one shard. Requires `cluster-enabled`.",
        route: Route::immediate(ImmediateCommand::Cluster),
        ..ROW
    },
    Command {
        name: "readonly",
        arity: 1,
        flags: Flags::of(&[Loading, Stale, Fast]),
        categories: Categories::of(&[Category::Connection]),
        since: "3.0.0",
        summary: "Has no effect: every node serves reads. Requires `cluster-enabled`.",
        route: Route::immediate(ImmediateCommand::Cluster),
        ..ROW
    },
    Command {
        name: "readwrite",
        arity: 1,
        flags: Flags::of(&[Loading, Stale, Fast]),
        categories: Categories::of(&[Category::Connection]),
        since: "3.0.0",
        summary: "Has no effect: every node serves writes. Requires `cluster-enabled`.",
        route: Route::immediate(ImmediateCommand::Cluster),
        ..ROW
    },
];
