//! Rows of the sorted set group.

use crate::Flag::{Blocking, DenyOom, Fast, MovableKeys, Readonly, Write};
use crate::Growth::{Found, Given, Log, Product, Sum};
use crate::KeyFlag::{Access, Delete, Ow, Ro, Rw, Update};
use crate::command::ArgumentKind::{Double, Integer, Pattern, String};
use crate::no_op::if_missing;
use crate::sorted_sets::{blocking, combining, popping, random, range, reading, removing, scan, writing};
use crate::work_estimate::returns_few;
use crate::{
    Argument, BlockMode, Categories, Category, Command, Cost, Flags, Group, Growth, KeySpec, Route, Work,
};

const ROW: Command =
    Command { group: Group::SortedSet, categories: Categories::of(&[Category::SortedSet]), ..Command::ROW };

const CONDITION: Argument =
    Argument::one_of("condition", &[Argument::word("nx", "NX"), Argument::word("xx", "XX")]).optional();
const COMPARISON: Argument =
    Argument::one_of("comparison", &[Argument::word("gt", "GT"), Argument::word("lt", "LT")]).optional();
const SORT_BY: Argument =
    Argument::one_of("sortby", &[Argument::word("byscore", "BYSCORE"), Argument::word("bylex", "BYLEX")])
        .optional();
const LIMIT: Argument =
    Argument::block("limit", &[Argument::new("offset", Integer), Argument::new("count", Integer)])
        .token("LIMIT")
        .optional();
const WEIGHTS: Argument = Argument::new("weight", Integer).token("WEIGHTS").optional().multiple();
const AGGREGATE: Argument = Argument::one_of(
    "aggregate",
    &[Argument::word("sum", "SUM"), Argument::word("min", "MIN"), Argument::word("max", "MAX")],
)
.token("AGGREGATE")
.optional();

const POPPED: Growth = Product(&[Found("members returned"), Log("members of the set")]);
const LEFT: Growth = Product(&[Found("members in the result"), Log("members in the result")]);
const RANGE: Cost = Cost::of(Sum(&[Log("members of the set"), Found("members returned")]));
const REMOVAL: Cost = Cost::of(Sum(&[Log("members of the set"), Found("members removed")]));
const UNION: Cost = Cost::of(Sum(&[
    Found("members of all sets"),
    Product(&[Found("members of the union"), Log("members of the union")]),
]))
.with(Work::Values);

/// `BZPOPMIN` and `BZPOPMAX`.
const BLOCKING_POP: Command = Command {
    arity: -3,
    flags: Flags::of(&[Write, Blocking, Fast]),
    keys: &[KeySpec::range(1, -2, 1, &[Rw, Access, Delete])],
    since: "5.0.0",
    cost: Cost::of(Sum(&[Given("keys"), Log("members of the set")])),
    arguments: &[Argument::key("key").multiple(), Argument::new("timeout", Double)],
    waits: BlockMode::Always,
    ..ROW
};

/// `ZPOPMIN` and `ZPOPMAX`.
const POP: Command = Command {
    arity: -2,
    flags: Flags::of(&[Write, Fast]),
    keys: &[KeySpec::at(1, &[Rw, Access, Delete])],
    since: "5.0.0",
    cost: Cost::of(POPPED),
    arguments: &[Argument::key("key"), Argument::new("count", Integer).optional()],
    no_op: Some(if_missing),
    ..ROW
};

/// `ZINTER` and `ZUNION`.
const COMBINES: Command = Command {
    arity: -3,
    flags: Flags::of(&[Readonly, MovableKeys]),
    keys: &[KeySpec::counted(1, &[Ro, Access])],
    since: "6.2.0",
    arguments: &[
        Argument::new("numkeys", Integer),
        Argument::key("key").multiple(),
        WEIGHTS,
        AGGREGATE,
        Argument::word("withscores", "WITHSCORES").optional(),
    ],
    ..ROW
};

/// `ZINTERSTORE` and `ZUNIONSTORE`.
const STORES: Command = Command {
    arity: -4,
    flags: Flags::of(&[Write, DenyOom, MovableKeys]),
    keys: &[KeySpec::at(1, &[Ow, Update]), KeySpec::counted(2, &[Ro, Access])],
    since: "2.0.0",
    arguments: &[
        Argument::key("destination"),
        Argument::new("numkeys", Integer),
        Argument::key("key").spec(1).multiple(),
        WEIGHTS,
        AGGREGATE,
    ],
    ..ROW
};

/// `ZRANK` and `ZREVRANK`.
const RANK: Command = Command {
    arity: -3,
    flags: Flags::of(&[Readonly, Fast]),
    keys: &[KeySpec::at(1, &[Ro, Access])],
    since: "2.0.0",
    cost: Cost::of(Log("members of the set")),
    arguments: &[
        Argument::key("key"),
        Argument::new("member", String),
        Argument::word("withscore", "WITHSCORE").optional(),
    ],
    ..ROW
};

/// A command that returns a range of members.
const READS_RANGE: Command = Command {
    arity: -4,
    flags: Flags::of(&[Readonly]),
    keys: &[KeySpec::at(1, &[Ro, Access])],
    cost: RANGE,
    ..ROW
};

/// A command that removes a range of members.
const REMOVES_RANGE: Command = Command {
    arity: 4,
    flags: Flags::of(&[Write]),
    keys: &[KeySpec::at(1, &[Rw, Delete])],
    cost: REMOVAL,
    ..ROW
};

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "bzmpop",
        arity: -5,
        flags: Flags::of(&[Write, Blocking, MovableKeys]),
        keys: &[KeySpec::counted(2, &[Rw, Access, Delete])],
        since: "7.0.0",
        cost: Cost::of(Sum(&[Given("keys"), POPPED])),
        summary: "Pops from the first non-empty sorted set; blocks while all are empty.",
        arguments: &[
            Argument::new("timeout", Double),
            Argument::new("numkeys", Integer),
            Argument::key("key").multiple(),
            Argument::one_of("where", &[Argument::word("min", "MIN"), Argument::word("max", "MAX")]),
            Argument::new("count", Integer).token("COUNT").optional(),
        ],
        waits: BlockMode::Always,
        route: Route::Write(blocking::bzmpop),
        ..ROW
    },
    Command {
        name: "bzpopmax",
        summary: "Pops the member with the highest score; blocks until there is one.",
        route: Route::Write(blocking::bzpopmax),
        ..BLOCKING_POP
    },
    Command {
        name: "bzpopmin",
        summary: "Pops the member with the lowest score; blocks until there is one.",
        route: Route::Write(blocking::bzpopmin),
        ..BLOCKING_POP
    },
    Command {
        name: "zadd",
        arity: -4,
        flags: Flags::of(&[Write, DenyOom, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Update])],
        since: "1.2.0",
        cost: Cost::of(Product(&[Given("members"), Log("members of the set")])),
        summary: "Adds members with scores, or changes their scores.",
        arguments: &[
            Argument::key("key"),
            CONDITION,
            COMPARISON,
            Argument::word("change", "CH").optional(),
            Argument::word("increment", "INCR").optional(),
            Argument::block("data", &[Argument::new("score", Double), Argument::new("member", String)])
                .multiple(),
        ],
        route: Route::Write(writing::zadd),
        ..ROW
    },
    Command {
        name: "zcard",
        arity: 2,
        flags: Flags::of(&[Readonly, Fast]),
        keys: &[KeySpec::at(1, &[Ro])],
        since: "1.2.0",
        summary: "Counts a sorted set's members.",
        arguments: &[Argument::key("key")],
        route: Route::Read(reading::zcard),
        ..ROW
    },
    Command {
        name: "zcount",
        arity: 4,
        flags: Flags::of(&[Readonly, Fast]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        since: "2.0.0",
        cost: Cost::of(Log("members of the set")),
        summary: "Counts the members within a range of scores.",
        arguments: &[Argument::key("key"), Argument::new("min", Double), Argument::new("max", Double)],
        route: Route::Read(reading::zcount),
        ..ROW
    },
    Command {
        name: "zdiff",
        arity: -3,
        flags: Flags::of(&[Readonly, MovableKeys]),
        keys: &[KeySpec::counted(1, &[Ro, Access])],
        since: "6.2.0",
        cost: Cost::of(Sum(&[Product(&[Found("members of the first set"), Given("sets")]), LEFT]))
            .with(Work::Values),
        summary: "Returns the members of the first sorted set that are in none of the others.",
        arguments: &[
            Argument::new("numkeys", Integer),
            Argument::key("key").multiple(),
            Argument::word("withscores", "WITHSCORES").optional(),
        ],
        route: Route::Read(combining::zdiff),
        ..ROW
    },
    Command {
        name: "zdiffstore",
        arity: -4,
        flags: Flags::of(&[Write, DenyOom, MovableKeys]),
        keys: &[KeySpec::at(1, &[Ow, Update]), KeySpec::counted(2, &[Ro, Access])],
        since: "6.2.0",
        cost: Cost::of(Sum(&[Product(&[Found("members of the first set"), Given("sets")]), LEFT]))
            .with(Work::Values),
        summary: "Stores the members of the first sorted set that are in none of the others.",
        arguments: &[
            Argument::key("destination"),
            Argument::new("numkeys", Integer),
            Argument::key("key").spec(1).multiple(),
        ],
        route: Route::Write(combining::zdiffstore),
        ..ROW
    },
    Command {
        name: "zincrby",
        arity: 4,
        flags: Flags::of(&[Write, DenyOom, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Access, Update])],
        since: "1.2.0",
        cost: Cost::of(Log("members of the set")),
        summary: "Increments a member's score.",
        arguments: &[
            Argument::key("key"),
            Argument::new("increment", Integer),
            Argument::new("member", String),
        ],
        route: Route::Write(writing::zincrby),
        ..ROW
    },
    Command {
        name: "zinter",
        cost: Cost::of(Sum(&[Product(&[Found("members of the smallest set"), Given("sets")]), LEFT]))
            .with(Work::SmallestValue),
        summary: "Returns the intersection of sorted sets.",
        route: Route::Read(combining::zinter),
        ..COMBINES
    },
    Command {
        name: "zintercard",
        arity: -3,
        flags: Flags::of(&[Readonly, MovableKeys]),
        keys: &[KeySpec::counted(1, &[Ro, Access])],
        since: "7.0.0",
        cost: Cost::of(Product(&[Found("members of the smallest set"), Given("sets")]))
            .with(Work::SmallestValue),
        summary: "Counts the members in the intersection of sorted sets.",
        arguments: &[
            Argument::new("numkeys", Integer),
            Argument::key("key").multiple(),
            Argument::new("limit", Integer).token("LIMIT").optional(),
        ],
        route: Route::Read(combining::zintercard),
        ..ROW
    },
    Command {
        name: "zinterstore",
        cost: Cost::of(Sum(&[Product(&[Found("members of the smallest set"), Given("sets")]), LEFT]))
            .with(Work::Values),
        summary: "Stores the intersection of sorted sets.",
        route: Route::Write(combining::zinterstore),
        ..STORES
    },
    Command {
        name: "zlexcount",
        arity: 4,
        flags: Flags::of(&[Readonly, Fast]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        since: "2.8.9",
        cost: Cost::of(Log("members of the set")),
        summary: "Counts the members within a lexicographic range.",
        arguments: &[Argument::key("key"), Argument::new("min", String), Argument::new("max", String)],
        route: Route::Read(reading::zlexcount),
        ..ROW
    },
    Command {
        name: "zmpop",
        arity: -4,
        flags: Flags::of(&[Write, MovableKeys]),
        keys: &[KeySpec::counted(1, &[Rw, Access, Delete])],
        since: "7.0.0",
        cost: Cost::of(Sum(&[Given("keys"), POPPED])),
        summary: "Pops from the first non-empty of several sorted sets.",
        arguments: &[
            Argument::new("numkeys", Integer),
            Argument::key("key").multiple(),
            Argument::one_of("where", &[Argument::word("min", "MIN"), Argument::word("max", "MAX")]),
            Argument::new("count", Integer).token("COUNT").optional(),
        ],
        route: Route::Write(popping::zmpop),
        no_op: Some(if_missing),
        ..ROW
    },
    Command {
        name: "zmscore",
        arity: -3,
        flags: Flags::of(&[Readonly, Fast]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        since: "6.2.0",
        cost: Cost::of(Given("members")),
        summary: "Returns the scores of several members.",
        arguments: &[Argument::key("key"), Argument::new("member", String).multiple()],
        route: Route::Read(reading::zmscore),
        ..ROW
    },
    Command {
        name: "zpopmax",
        summary: "Pops the members with the highest scores.",
        route: Route::Write(popping::zpopmax),
        ..POP
    },
    Command {
        name: "zpopmin",
        summary: "Pops the members with the lowest scores.",
        route: Route::Write(popping::zpopmin),
        ..POP
    },
    Command {
        name: "zrandmember",
        arity: -2,
        flags: Flags::of(&[Readonly]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        tips: &["nondeterministic_output"],
        since: "6.2.0",
        cost: Cost::of(Found("members returned")).short_if(returns_few),
        summary: "Returns members chosen at random.",
        arguments: &[
            Argument::key("key"),
            Argument::block(
                "options",
                &[Argument::new("count", Integer), Argument::word("withscores", "WITHSCORES").optional()],
            )
            .optional(),
        ],
        route: Route::Read(random::zrandmember),
        ..ROW
    },
    Command {
        name: "zrange",
        since: "1.2.0",
        summary: "Returns a range of members by rank, score or lexicographic order.",
        arguments: &[
            Argument::key("key"),
            Argument::new("start", String),
            Argument::new("stop", String),
            SORT_BY,
            Argument::word("rev", "REV").optional(),
            LIMIT,
            Argument::word("withscores", "WITHSCORES").optional(),
        ],
        route: Route::Read(range::zrange),
        ..READS_RANGE
    },
    Command {
        name: "zrangebylex",
        since: "2.8.9",
        deprecated: Some(("6.2.0", "ZRANGE with BYLEX")),
        summary: "Returns a lexicographic range of members.",
        arguments: &[Argument::key("key"), Argument::new("min", String), Argument::new("max", String), LIMIT],
        route: Route::Read(range::zrangebylex),
        ..READS_RANGE
    },
    Command {
        name: "zrangebyscore",
        since: "1.0.5",
        deprecated: Some(("6.2.0", "ZRANGE with BYSCORE")),
        summary: "Returns the members within a range of scores.",
        arguments: &[
            Argument::key("key"),
            Argument::new("min", Double),
            Argument::new("max", Double),
            Argument::word("withscores", "WITHSCORES").optional(),
            LIMIT,
        ],
        route: Route::Read(range::zrangebyscore),
        ..READS_RANGE
    },
    Command {
        name: "zrangestore",
        arity: -5,
        flags: Flags::of(&[Write, DenyOom]),
        keys: &[KeySpec::at(1, &[Ow, Update]), KeySpec::at(2, &[Ro, Access])],
        since: "6.2.0",
        cost: Cost::of(Sum(&[Log("members of the set"), Found("members stored")])).with(Work::Values),
        summary: "Stores a range of members.",
        arguments: &[
            Argument::key("dst"),
            Argument::key("src").spec(1),
            Argument::new("min", String),
            Argument::new("max", String),
            SORT_BY,
            Argument::word("rev", "REV").optional(),
            LIMIT,
        ],
        route: Route::Write(range::zrangestore),
        ..ROW
    },
    Command {
        name: "zrank",
        summary: "Returns a member's rank, lowest score first.",
        route: Route::Read(reading::zrank),
        ..RANK
    },
    Command {
        name: "zrem",
        arity: -3,
        flags: Flags::of(&[Write, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Delete])],
        since: "1.2.0",
        cost: Cost::of(Product(&[Given("members"), Log("members of the set")])),
        summary: "Removes members.",
        arguments: &[Argument::key("key"), Argument::new("member", String).multiple()],
        route: Route::Write(writing::zrem),
        no_op: Some(if_missing),
        ..ROW
    },
    Command {
        name: "zremrangebylex",
        since: "2.8.9",
        summary: "Removes a lexicographic range of members.",
        arguments: &[Argument::key("key"), Argument::new("min", String), Argument::new("max", String)],
        route: Route::Write(removing::zremrangebylex),
        ..REMOVES_RANGE
    },
    Command {
        name: "zremrangebyrank",
        since: "2.0.0",
        summary: "Removes a range of members by rank.",
        arguments: &[Argument::key("key"), Argument::new("start", Integer), Argument::new("stop", Integer)],
        route: Route::Write(removing::zremrangebyrank),
        ..REMOVES_RANGE
    },
    Command {
        name: "zremrangebyscore",
        since: "1.2.0",
        summary: "Removes the members within a range of scores.",
        arguments: &[Argument::key("key"), Argument::new("min", Double), Argument::new("max", Double)],
        route: Route::Write(removing::zremrangebyscore),
        no_op: Some(if_missing),
        ..REMOVES_RANGE
    },
    Command {
        name: "zrevrange",
        since: "1.2.0",
        deprecated: Some(("6.2.0", "ZRANGE with REV")),
        summary: "Returns a range of members by rank, highest score first.",
        arguments: &[
            Argument::key("key"),
            Argument::new("start", Integer),
            Argument::new("stop", Integer),
            Argument::word("withscores", "WITHSCORES").optional(),
        ],
        route: Route::Read(range::zrevrange),
        ..READS_RANGE
    },
    Command {
        name: "zrevrangebylex",
        since: "2.8.9",
        deprecated: Some(("6.2.0", "ZRANGE with REV and BYLEX")),
        summary: "Returns a lexicographic range of members in reverse order.",
        arguments: &[Argument::key("key"), Argument::new("max", String), Argument::new("min", String), LIMIT],
        route: Route::Read(range::zrevrangebylex),
        ..READS_RANGE
    },
    Command {
        name: "zrevrangebyscore",
        since: "2.2.0",
        deprecated: Some(("6.2.0", "ZRANGE with REV and BYSCORE")),
        summary: "Returns the members within a range of scores, highest first.",
        arguments: &[
            Argument::key("key"),
            Argument::new("max", Double),
            Argument::new("min", Double),
            Argument::word("withscores", "WITHSCORES").optional(),
            LIMIT,
        ],
        route: Route::Read(range::zrevrangebyscore),
        ..READS_RANGE
    },
    Command {
        name: "zrevrank",
        summary: "Returns a member's rank, highest score first.",
        route: Route::Read(reading::zrevrank),
        ..RANK
    },
    Command {
        name: "zscan",
        arity: -3,
        flags: Flags::of(&[Readonly]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        tips: &["nondeterministic_output"],
        since: "2.8.0",
        cost: Cost::of(Found("elements requested by COUNT")).with(Work::Iteration),
        summary: "Iterates over members and scores with a cursor.",
        arguments: &[
            Argument::key("key"),
            Argument::new("cursor", Integer),
            Argument::new("pattern", Pattern).token("MATCH").optional(),
            Argument::new("count", Integer).token("COUNT").optional(),
            Argument::word("noscores", "NOSCORES").optional(),
        ],
        route: Route::Read(scan::zscan),
        ..ROW
    },
    Command {
        name: "zscore",
        arity: 3,
        flags: Flags::of(&[Readonly, Fast]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        since: "1.2.0",
        summary: "Returns a member's score.",
        arguments: &[Argument::key("key"), Argument::new("member", String)],
        route: Route::Read(reading::zscore),
        ..ROW
    },
    Command {
        name: "zunion",
        cost: UNION,
        summary: "Returns the union of sorted sets.",
        route: Route::Read(combining::zunion),
        ..COMBINES
    },
    Command {
        name: "zunionstore",
        cost: UNION,
        summary: "Stores the union of sorted sets.",
        route: Route::Write(combining::zunionstore),
        ..STORES
    },
];
