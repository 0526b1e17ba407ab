//! Rows of the stream group.

use super::shared::help_row;
use crate::Flag::{Blocking, DenyOom, Fast, MovableKeys, Readonly, Write};
use crate::Growth::{Found, Given, Log, Product, Sum};
use crate::KeyFlag::{Access, Delete, Insert, Ro, Rw, Update};
use crate::command::ArgumentKind::{Integer, String, UnixTime};
use crate::key_search::keys_of_xreadgroup;
use crate::streams::{add, claim, group, info, pending, producers, range, read, references, removal};
use crate::work_estimate::has_no_blocked_clients;
use crate::{
    Argument, BlockMode, Categories, Category, Command, Cost, Flags, Group, KeySpec, Route, State, Work,
};

const KEY: Argument = Argument::key("key");
const GROUP: Argument = Argument::new("group", String);
const CONSUMER: Argument = Argument::new("consumer", String);
const COUNT: Argument = Argument::new("count", Integer).token("COUNT").optional();
const BLOCK: Argument = Argument::new("milliseconds", Integer).token("BLOCK").optional();
const TRIM: Argument = Argument::block(
    "trim",
    &[
        Argument::one_of("strategy", &[Argument::word("maxlen", "MAXLEN"), Argument::word("minid", "MINID")]),
        Argument::one_of("operator", &[Argument::word("equal", "="), Argument::word("approximately", "~")])
            .optional(),
        Argument::new("threshold", String),
        Argument::new("count", Integer).token("LIMIT").optional(),
    ],
);
const REFERENCES: Argument = Argument::one_of(
    "condition",
    &[
        Argument::word("keepref", "KEEPREF"),
        Argument::word("delref", "DELREF"),
        Argument::word("acked", "ACKED"),
    ],
)
.optional();
const SENDER: Argument = Argument::one_of(
    "idmp",
    &[
        Argument::new("producer-id", String).token("IDMPAUTO"),
        Argument::block(
            "producer_message",
            &[Argument::new("producer-id", String), Argument::new("idempotent-id", String)],
        )
        .token("IDMP"),
    ],
)
.optional();
const IDS: Argument =
    Argument::block("ids", &[Argument::new("numids", Integer), Argument::new("id", String).multiple()])
        .token("IDS");
const STREAMS: Argument =
    Argument::block("streams", &[Argument::key("key").multiple(), Argument::new("ID", String).multiple()])
        .token("STREAMS");
const LAST: Argument =
    Argument::one_of("id-selector", &[Argument::new("id", String), Argument::word("new-id", "$")]);
const ENTRIES_READ: Argument = Argument::new("entries-read", Integer).token("ENTRIESREAD").optional();
const START: Argument = Argument::new("start", String);
const END: Argument = Argument::new("end", String);
const MIN_IDLE: Argument = Argument::new("min-idle-time", String);

const ROW: Command =
    Command { group: Group::Stream, categories: Categories::of(&[Category::Stream]), ..Command::ROW };

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "xack",
        arity: -4,
        flags: Flags::of(&[Write, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Update])],
        since: "5.0.0",
        cost: Cost::of(Product(&[Given("IDs"), Log("entries of the stream")])),
        summary: "Acknowledges pending entries of a consumer group.",
        arguments: &[KEY, GROUP, Argument::new("ID", String).multiple()],
        route: Route::Write(pending::xack),
        ..ROW
    },
    Command {
        name: "xackdel",
        arity: -6,
        flags: Flags::of(&[Write, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Update, Delete])],
        since: "8.2.0",
        cost: Cost::of(Product(&[Given("IDs"), Log("entries of the stream")])),
        summary: "Acknowledges pending entries of a consumer group and deletes them.",
        arguments: &[KEY, GROUP, REFERENCES, IDS],
        level: State::NEWER_COMMANDS,
        route: Route::Write(references::xackdel),
        ..ROW
    },
    Command {
        name: "xadd",
        arity: -5,
        flags: Flags::of(&[Write, DenyOom, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Update])],
        tips: &["nondeterministic_output"],
        since: "5.0.0",
        cost: Cost::of(Sum(&[Log("entries of the stream"), Found("entries trimmed")]))
            .short_if(add::trims_little),
        summary: "Adds an entry to a stream.",
        arguments: &[
            KEY,
            Argument::word("nomkstream", "NOMKSTREAM").optional(),
            REFERENCES,
            SENDER,
            TRIM.optional(),
            Argument::one_of("id-selector", &[Argument::word("auto-id", "*"), Argument::new("id", String)]),
            Argument::block("data", &[Argument::new("field", String), Argument::new("value", String)])
                .multiple(),
        ],
        route: Route::Write(add::xadd),
        ..ROW
    },
    Command {
        name: "xautoclaim",
        arity: -6,
        flags: Flags::of(&[Write, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Delete])],
        tips: &["nondeterministic_output"],
        since: "6.2.0",
        cost: Cost::of(Product(&[Found("entries requested by COUNT"), Log("entries of the stream")])),
        summary: "Claims pending entries that have been idle for a minimum time.",
        arguments: &[
            KEY,
            GROUP,
            CONSUMER,
            MIN_IDLE,
            START,
            COUNT,
            Argument::word("justid", "JUSTID").optional(),
        ],
        route: Route::Write(claim::xautoclaim),
        ..ROW
    },
    Command {
        name: "xcfgset",
        arity: -2,
        flags: Flags::of(&[Write, DenyOom, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Update])],
        since: "8.6.0",
        summary: "Configures how a stream deduplicates idempotent producers' entries.",
        arguments: &[
            KEY,
            Argument::new("idmp-duration", Integer).token("IDMP-DURATION").optional(),
            Argument::new("idmp-maxsize", Integer).token("IDMP-MAXSIZE").optional(),
        ],
        level: State::NEWER_COMMANDS,
        route: Route::Write(producers::xcfgset),
        ..ROW
    },
    Command {
        name: "xclaim",
        arity: -6,
        flags: Flags::of(&[Write, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Update])],
        tips: &["nondeterministic_output"],
        since: "5.0.0",
        cost: Cost::of(Product(&[Given("IDs"), Log("entries of the stream")])),
        summary: "Assigns pending entries to a consumer.",
        arguments: &[
            KEY,
            GROUP,
            CONSUMER,
            MIN_IDLE,
            Argument::new("ID", String).multiple(),
            Argument::new("ms", Integer).token("IDLE").optional(),
            Argument::new("unix-time-milliseconds", UnixTime).token("TIME").optional(),
            Argument::new("count", Integer).token("RETRYCOUNT").optional(),
            Argument::word("force", "FORCE").optional(),
            Argument::word("justid", "JUSTID").optional(),
            Argument::new("lastid", String).token("LASTID").optional(),
        ],
        route: Route::Write(claim::xclaim),
        ..ROW
    },
    Command {
        name: "xdel",
        arity: -3,
        flags: Flags::of(&[Write, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Delete])],
        since: "5.0.0",
        cost: Cost::of(Product(&[Given("IDs"), Log("entries of the stream")])),
        summary: "Removes entries from a stream.",
        arguments: &[KEY, Argument::new("ID", String).multiple()],
        route: Route::Write(removal::xdel),
        ..ROW
    },
    Command {
        name: "xdelex",
        arity: -5,
        flags: Flags::of(&[Write, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Delete])],
        since: "8.2.0",
        cost: Cost::of(Product(&[Given("IDs"), Log("entries of the stream")])),
        summary: "Removes entries, with a policy for references from consumer groups.",
        arguments: &[KEY, REFERENCES, IDS],
        level: State::NEWER_COMMANDS,
        route: Route::Write(references::xdelex),
        ..ROW
    },
    Command {
        name: "xgroup",
        arity: -2,
        categories: Categories::NONE,
        since: "5.0.0",
        summary: "Manages consumer groups.",
        subcommands: XGROUP,
        route: Route::Container,
        ..ROW
    },
    Command {
        name: "xinfo",
        arity: -2,
        categories: Categories::NONE,
        since: "5.0.0",
        summary: "Looks inside a stream.",
        subcommands: XINFO,
        route: Route::Container,
        ..ROW
    },
    Command {
        name: "xlen",
        arity: 2,
        flags: Flags::of(&[Readonly, Fast]),
        keys: &[KeySpec::at(1, &[Ro])],
        since: "5.0.0",
        summary: "Counts a stream's entries.",
        arguments: &[KEY],
        route: Route::Read(range::xlen),
        ..ROW
    },
    Command {
        name: "xpending",
        arity: -3,
        flags: Flags::of(&[Readonly]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        tips: &["nondeterministic_output"],
        since: "5.0.0",
        cost: Cost::of(Sum(&[Log("entries of the stream"), Found("entries returned")])),
        summary: "Lists or summarises a group's pending entries.",
        arguments: &[
            KEY,
            GROUP,
            Argument::block(
                "filters",
                &[
                    Argument::new("min-idle-time", Integer).token("IDLE").optional(),
                    START,
                    END,
                    Argument::new("count", Integer),
                    CONSUMER.optional(),
                ],
            )
            .optional(),
        ],
        route: Route::Read(pending::xpending),
        ..ROW
    },
    Command {
        name: "xrange",
        arity: -4,
        flags: Flags::of(&[Readonly]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        since: "5.0.0",
        cost: Cost::of(Sum(&[Log("entries of the stream"), Found("entries returned")])),
        summary: "Returns a range of entries.",
        arguments: &[KEY, START, END, COUNT],
        route: Route::Read(range::xrange),
        ..ROW
    },
    Command {
        name: "xread",
        arity: -4,
        flags: Flags::of(&[Readonly, Blocking, MovableKeys]),
        keys: &[KeySpec::after("STREAMS", 1, -1, 1, 2, &[Ro, Access])],
        since: "5.0.0",
        cost: Cost::of(Sum(&[
            Product(&[Given("streams"), Log("entries of the stream")]),
            Found("entries returned"),
        ])),
        summary: "Returns entries after the given IDs, optionally blocking.",
        arguments: &[COUNT, BLOCK, STREAMS],
        waits: BlockMode::IfRequested(read::has_block_option),
        route: Route::Read(read::xread),
        ..ROW
    },
    Command {
        name: "xreadgroup",
        arity: -7,
        flags: Flags::of(&[Write, Blocking, MovableKeys]),
        keys: &[KeySpec::after("STREAMS", 4, -1, 1, 2, &[Ro, Access])],
        parsed_keys: Some(keys_of_xreadgroup),
        since: "5.0.0",
        cost: Cost::of(Sum(&[
            Product(&[Given("streams"), Log("entries of the stream")]),
            Found("entries returned"),
        ]))
        .with(Work::Values),
        summary: "Delivers entries to a consumer of a group, optionally blocking.",
        arguments: &[
            Argument::block("group-block", &[GROUP, CONSUMER]).token("GROUP"),
            COUNT,
            BLOCK,
            Argument::new("min-idle-time", Integer).token("CLAIM").optional(),
            Argument::word("noack", "NOACK").optional(),
            STREAMS,
        ],
        waits: BlockMode::IfRequested(read::has_block_option),
        route: Route::Write(read::xreadgroup),
        ..ROW
    },
    Command {
        name: "xrevrange",
        arity: -4,
        flags: Flags::of(&[Readonly]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        since: "5.0.0",
        cost: Cost::of(Sum(&[Log("entries of the stream"), Found("entries returned")])),
        summary: "Returns a range of entries in reverse order.",
        arguments: &[KEY, END, START, COUNT],
        route: Route::Read(range::xrevrange),
        ..ROW
    },
    Command {
        name: "xsetid",
        arity: -3,
        flags: Flags::of(&[Write, DenyOom, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Update])],
        since: "5.0.0",
        summary: "Sets a stream's last ID.",
        arguments: &[
            KEY,
            Argument::new("last-id", String),
            Argument::new("entries-added", Integer).token("ENTRIESADDED").optional(),
            Argument::new("max-deleted-id", String).token("MAXDELETEDID").optional(),
        ],
        route: Route::Write(removal::xsetid),
        ..ROW
    },
    Command {
        name: "xtrim",
        arity: -4,
        flags: Flags::of(&[Write]),
        keys: &[KeySpec::at(1, &[Rw, Delete])],
        tips: &["nondeterministic_output"],
        since: "5.0.0",
        cost: Cost::of(Found("entries removed")),
        summary: "Trims a stream by length or minimum ID.",
        arguments: &[KEY, TRIM, REFERENCES],
        route: Route::Write(removal::xtrim),
        ..ROW
    },
];

const XGROUP_ROW: Command = Command { parent: Some("xgroup"), ..ROW };

const XGROUP: &[Command] = &[
    Command {
        name: "create",
        arity: -5,
        flags: Flags::of(&[Write, DenyOom]),
        keys: &[KeySpec::at(2, &[Rw, Insert])],
        since: "5.0.0",
        cost: Cost::of(Log("groups")),
        summary: "Creates a consumer group.",
        arguments: &[KEY, GROUP, LAST, Argument::word("mkstream", "MKSTREAM").optional(), ENTRIES_READ],
        route: Route::Write(group::create),
        ..XGROUP_ROW
    },
    Command {
        name: "createconsumer",
        arity: 5,
        flags: Flags::of(&[Write, DenyOom]),
        keys: &[KeySpec::at(2, &[Rw, Insert])],
        since: "6.2.0",
        cost: Cost::of(Log("consumers")),
        summary: "Creates a consumer.",
        arguments: &[KEY, GROUP, CONSUMER],
        route: Route::Write(group::createconsumer),
        ..XGROUP_ROW
    },
    Command {
        name: "delconsumer",
        arity: 5,
        flags: Flags::of(&[Write]),
        keys: &[KeySpec::at(2, &[Rw, Delete])],
        since: "5.0.0",
        cost: Cost::of(Found("pending entries of the consumer")),
        summary: "Removes a consumer.",
        arguments: &[KEY, GROUP, CONSUMER],
        route: Route::Write(group::delconsumer),
        ..XGROUP_ROW
    },
    Command {
        name: "destroy",
        arity: 4,
        flags: Flags::of(&[Write]),
        keys: &[KeySpec::at(2, &[Rw, Delete])],
        since: "5.0.0",
        cost: Cost::of(Log("groups")),
        summary: "Removes a consumer group.",
        arguments: &[KEY, GROUP],
        route: Route::Write(group::destroy),
        ..XGROUP_ROW
    },
    Command { route: Route::Read(group::help), ..help_row("xgroup", "5.0.0", ROW) },
    Command {
        name: "setid",
        arity: -5,
        flags: Flags::of(&[Write]),
        keys: &[KeySpec::at(2, &[Rw, Update])],
        since: "5.0.0",
        cost: Cost::of(Log("groups")).short_if(has_no_blocked_clients),
        summary: "Sets a group's last delivered ID.",
        arguments: &[KEY, GROUP, LAST, ENTRIES_READ],
        route: Route::Write(group::setid),
        ..XGROUP_ROW
    },
];

const XINFO_ROW: Command = Command {
    parent: Some("xinfo"),
    flags: Flags::of(&[Readonly]),
    keys: &[KeySpec::at(2, &[Ro, Access])],
    ..ROW
};

const XINFO: &[Command] = &[
    Command {
        name: "consumers",
        arity: 4,
        tips: &["nondeterministic_output"],
        since: "5.0.0",
        cost: Cost::of(Found("consumers")),
        summary: "Lists the consumers of a group.",
        arguments: &[KEY, GROUP],
        route: Route::Read(info::consumers),
        ..XINFO_ROW
    },
    Command {
        name: "groups",
        arity: 3,
        since: "5.0.0",
        cost: Cost::of(Found("groups")),
        summary: "Lists the groups of a stream.",
        arguments: &[KEY],
        route: Route::Read(info::groups),
        ..XINFO_ROW
    },
    Command { route: Route::Read(info::help), ..help_row("xinfo", "5.0.0", ROW) },
    Command {
        name: "stream",
        arity: -3,
        since: "5.0.0",
        cost: Cost::of(Found("entries returned")),
        summary: "Describes a stream.",
        arguments: &[KEY, Argument::block("full-block", &[Argument::word("full", "FULL"), COUNT]).optional()],
        route: Route::Read(info::stream),
        ..XINFO_ROW
    },
];
