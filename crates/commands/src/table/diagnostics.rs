//! Rows of LATENCY, MEMORY and SLOWLOG.

use super::shared::help_row;
use crate::Flag::{Admin, Loading, NoScript, Readonly, Stale};
use crate::Growth::Found;
use crate::KeyFlag::Ro;
use crate::SessionCommand::{
    LatencyDoctor, LatencyGraph, LatencyHistogram, LatencyHistory, LatencyLatest, LatencyReset, MemoryDoctor,
    MemoryMallocStats, MemoryPurge, MemoryStats, SlowlogGet, SlowlogLen, SlowlogReset,
};
use crate::command::ArgumentKind::{Integer, String};
use crate::memory;
use crate::{Argument, Command, Cost, Flags, Group, KeySpec, Route};

const ROW: Command = Command { group: Group::Server, ..Command::ROW };

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "latency",
        arity: -2,
        since: "2.8.13",
        summary: "Reports latency events.",
        subcommands: LATENCY,
        route: Route::Container,
        ..ROW
    },
    Command {
        name: "memory",
        arity: -2,
        since: "4.0.0",
        summary: "Reports memory usage.",
        subcommands: MEMORY,
        route: Route::Container,
        ..ROW
    },
    Command {
        name: "slowlog",
        arity: -2,
        since: "2.2.12",
        summary: "The log of slow commands.",
        subcommands: SLOWLOG,
        route: Route::Container,
        ..ROW
    },
];

const LATENCY_ROW: Command =
    Command { parent: Some("latency"), flags: Flags::of(&[Admin, NoScript, Loading, Stale]), ..ROW };

const LATENCY: &[Command] = &[
    Command {
        name: "doctor",
        arity: 2,
        tips: &["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"],
        since: "2.8.13",
        summary: "Returns a text report on latency spikes.",
        route: Route::Session(LatencyDoctor),
        ..LATENCY_ROW
    },
    Command {
        name: "graph",
        arity: 3,
        tips: &["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"],
        since: "2.8.13",
        summary: "Draws an ASCII graph of an event's latency spikes.",
        arguments: &[Argument::new("event", String)],
        route: Route::Session(LatencyGraph),
        ..LATENCY_ROW
    },
    help_row("latency", "2.8.13", ROW),
    Command {
        name: "histogram",
        arity: -2,
        tips: &["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"],
        since: "7.0.0",
        cost: Cost::of(Found("commands")),
        summary: "Returns a latency histogram for each command.",
        arguments: &[Argument::new("command", String).optional().multiple()],
        route: Route::Session(LatencyHistogram),
        ..LATENCY_ROW
    },
    Command {
        name: "history",
        arity: 3,
        tips: &["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"],
        since: "2.8.13",
        summary: "Returns the recorded latency spikes of an event.",
        arguments: &[Argument::new("event", String)],
        route: Route::Session(LatencyHistory),
        ..LATENCY_ROW
    },
    Command {
        name: "latest",
        arity: 2,
        tips: &["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"],
        since: "2.8.13",
        summary: "Returns the latest latency spike of each event.",
        route: Route::Session(LatencyLatest),
        ..LATENCY_ROW
    },
    Command {
        name: "reset",
        arity: -2,
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        since: "2.8.13",
        summary: "Clears the recorded latency spikes.",
        arguments: &[Argument::new("event", String).optional().multiple()],
        route: Route::Session(LatencyReset),
        ..LATENCY_ROW
    },
];

const MEMORY_ROW: Command = Command { parent: Some("memory"), ..ROW };

const MEMORY: &[Command] = &[
    Command {
        name: "doctor",
        arity: 2,
        tips: &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
        since: "4.0.0",
        summary: "Returns a text report on memory usage.",
        route: Route::Session(MemoryDoctor),
        ..MEMORY_ROW
    },
    help_row("memory", "4.0.0", ROW),
    Command {
        name: "malloc-stats",
        arity: 2,
        tips: &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
        since: "4.0.0",
        summary: "Returns the allocator's statistics.",
        route: Route::Session(MemoryMallocStats),
        ..MEMORY_ROW
    },
    Command {
        name: "purge",
        arity: 2,
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        since: "4.0.0",
        summary: "Releases unused memory to the operating system.",
        route: Route::Session(MemoryPurge),
        ..MEMORY_ROW
    },
    Command {
        name: "stats",
        arity: 2,
        tips: &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
        since: "4.0.0",
        summary: "Returns memory usage statistics.",
        route: Route::Session(MemoryStats),
        ..MEMORY_ROW
    },
    Command {
        name: "usage",
        arity: -3,
        flags: Flags::of(&[Readonly]),
        keys: &[KeySpec::at(2, &[Ro])],
        since: "4.0.0",
        summary: "Estimates the memory usage of a key.",
        arguments: &[Argument::key("key"), Argument::new("count", Integer).token("SAMPLES").optional()],
        route: Route::Read(memory::usage),
        ..MEMORY_ROW
    },
];

const SLOWLOG_ROW: Command =
    Command { parent: Some("slowlog"), flags: Flags::of(&[Admin, Loading, Stale]), ..ROW };

const SLOWLOG: &[Command] = &[
    Command {
        name: "get",
        arity: -2,
        tips: &["request_policy:all_nodes", "nondeterministic_output"],
        since: "2.2.12",
        summary: "Returns the latest entries of this node's slow log.",
        arguments: &[Argument::new("count", Integer).optional()],
        route: Route::Session(SlowlogGet),
        ..SLOWLOG_ROW
    },
    help_row("slowlog", "6.2.0", ROW),
    Command {
        name: "len",
        arity: 2,
        tips: &["request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"],
        since: "2.2.12",
        summary: "Counts the entries in this node's slow log.",
        route: Route::Session(SlowlogLen),
        ..SLOWLOG_ROW
    },
    Command {
        name: "reset",
        arity: 2,
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        since: "2.2.12",
        summary: "Clears this node's slow log.",
        route: Route::Session(SlowlogReset),
        ..SLOWLOG_ROW
    },
];
