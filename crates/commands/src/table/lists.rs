//! Rows of the list group.

use crate::Flag::{Blocking, DenyOom, Fast, MovableKeys, Readonly, Write};
use crate::Growth::{Few, Found, Given, Log, Sum};
use crate::KeyFlag::{Access, Delete, Insert, Ro, Rw, Update};
use crate::command::ArgumentKind::{Double, Integer, String};
use crate::lists::{blocking, changing, moving, popping, pushing, reading};
use crate::no_op::if_missing;
use crate::work_estimate::returns_few;
use crate::{Argument, BlockMode, Categories, Category, Command, Cost, Flags, Group, KeySpec, Route, Work};

const ROW: Command =
    Command { group: Group::List, categories: Categories::of(&[Category::List]), ..Command::ROW };

/// `BLPOP` and `BRPOP`.
const BLOCKING_POP: Command = Command {
    arity: -3,
    flags: Flags::of(&[Write, Blocking]),
    keys: &[KeySpec::range(1, -2, 1, &[Rw, Access, Delete])],
    since: "2.0.0",
    cost: Cost::of(Given("keys")),
    arguments: &[Argument::key("key").multiple(), Argument::new("timeout", Double)],
    waits: BlockMode::Always,
    ..ROW
};

/// A push at either end.
const PUSH: Command = Command {
    arity: -3,
    flags: Flags::of(&[Write, DenyOom, Fast]),
    keys: &[KeySpec::at(1, &[Rw, Insert])],
    cost: Cost::of(Given("elements")),
    arguments: &[Argument::key("key"), Argument::new("element", String).multiple()],
    ..ROW
};

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "blmove",
        arity: 6,
        flags: Flags::of(&[Write, DenyOom, Blocking]),
        keys: &[KeySpec::at(1, &[Rw, Access, Delete]), KeySpec::at(2, &[Rw, Insert])],
        since: "6.2.0",
        summary: "Moves an element between lists; blocks while the source is empty.",
        arguments: &[
            Argument::key("source"),
            Argument::key("destination").spec(1),
            Argument::one_of(
                "wherefrom",
                &[Argument::word("left", "LEFT"), Argument::word("right", "RIGHT")],
            ),
            Argument::one_of("whereto", &[Argument::word("left", "LEFT"), Argument::word("right", "RIGHT")]),
            Argument::new("timeout", Double),
        ],
        waits: BlockMode::Always,
        route: Route::Write(blocking::blmove),
        ..ROW
    },
    Command {
        name: "blmpop",
        arity: -5,
        flags: Flags::of(&[Write, Blocking, MovableKeys]),
        keys: &[KeySpec::counted(2, &[Rw, Access, Delete])],
        since: "7.0.0",
        cost: Cost::of(Sum(&[Given("keys"), Found("elements returned")])),
        summary: "Pops from the first non-empty list; blocks while all are empty.",
        arguments: &[
            Argument::new("timeout", Double),
            Argument::new("numkeys", Integer),
            Argument::key("key").multiple(),
            Argument::one_of("where", &[Argument::word("left", "LEFT"), Argument::word("right", "RIGHT")]),
            Argument::new("count", Integer).token("COUNT").optional(),
        ],
        waits: BlockMode::Always,
        route: Route::Write(blocking::blmpop),
        ..ROW
    },
    Command {
        name: "blpop",
        summary: "Pops the head of the first non-empty list; blocks while all are empty.",
        route: Route::Write(blocking::blpop),
        ..BLOCKING_POP
    },
    Command {
        name: "brpop",
        summary: "Pops the tail of the first non-empty list; blocks while all are empty.",
        route: Route::Write(blocking::brpop),
        ..BLOCKING_POP
    },
    Command {
        name: "brpoplpush",
        arity: 4,
        flags: Flags::of(&[Write, DenyOom, Blocking]),
        keys: &[KeySpec::at(1, &[Rw, Access, Delete]), KeySpec::at(2, &[Rw, Insert])],
        since: "2.2.0",
        deprecated: Some(("6.2.0", "BLMOVE")),
        summary: "Moves a list's tail to the head of another; blocks while the source is empty.",
        arguments: &[
            Argument::key("source"),
            Argument::key("destination").spec(1),
            Argument::new("timeout", Double),
        ],
        waits: BlockMode::Always,
        route: Route::Write(blocking::brpoplpush),
        ..ROW
    },
    Command {
        name: "lindex",
        arity: 3,
        flags: Flags::of(&[Readonly]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        cost: Cost::of(Few("elements of a list node")),
        summary: "Returns the element at an index.",
        arguments: &[Argument::key("key"), Argument::new("index", Integer)],
        route: Route::Read(reading::lindex),
        ..ROW
    },
    Command {
        name: "linsert",
        arity: 5,
        flags: Flags::of(&[Write, DenyOom]),
        keys: &[KeySpec::at(1, &[Rw, Insert])],
        since: "2.2.0",
        cost: Cost::of(Found("elements before the pivot")).with(Work::Values),
        summary: "Inserts an element before or after another.",
        arguments: &[
            Argument::key("key"),
            Argument::one_of(
                "where",
                &[Argument::word("before", "BEFORE"), Argument::word("after", "AFTER")],
            ),
            Argument::new("pivot", String),
            Argument::new("element", String),
        ],
        route: Route::Write(pushing::linsert),
        ..ROW
    },
    Command {
        name: "llen",
        arity: 2,
        flags: Flags::of(&[Readonly, Fast]),
        keys: &[KeySpec::at(1, &[Ro])],
        summary: "Counts a list's elements.",
        arguments: &[Argument::key("key")],
        route: Route::Read(reading::llen),
        ..ROW
    },
    Command {
        name: "lmove",
        arity: 5,
        flags: Flags::of(&[Write, DenyOom]),
        keys: &[KeySpec::at(1, &[Rw, Access, Delete]), KeySpec::at(2, &[Rw, Insert])],
        since: "6.2.0",
        summary: "Moves an element from one list to another.",
        arguments: &[
            Argument::key("source"),
            Argument::key("destination").spec(1),
            Argument::one_of(
                "wherefrom",
                &[Argument::word("left", "LEFT"), Argument::word("right", "RIGHT")],
            ),
            Argument::one_of("whereto", &[Argument::word("left", "LEFT"), Argument::word("right", "RIGHT")]),
        ],
        route: Route::Write(moving::lmove),
        no_op: Some(if_missing),
        ..ROW
    },
    Command {
        name: "lmpop",
        arity: -4,
        flags: Flags::of(&[Write, MovableKeys]),
        keys: &[KeySpec::counted(1, &[Rw, Access, Delete])],
        since: "7.0.0",
        cost: Cost::of(Sum(&[Given("keys"), Found("elements returned")])),
        summary: "Pops from the first non-empty of several lists.",
        arguments: &[
            Argument::new("numkeys", Integer),
            Argument::key("key").multiple(),
            Argument::one_of("where", &[Argument::word("left", "LEFT"), Argument::word("right", "RIGHT")]),
            Argument::new("count", Integer).token("COUNT").optional(),
        ],
        route: Route::Write(popping::lmpop),
        no_op: Some(if_missing),
        ..ROW
    },
    Command {
        name: "lpop",
        arity: -2,
        flags: Flags::of(&[Write, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Access, Delete])],
        cost: Cost::of(Found("elements returned")).short_if(returns_few),
        summary: "Pops elements from the head of a list.",
        arguments: &[Argument::key("key"), Argument::new("count", Integer).optional()],
        route: Route::Write(popping::lpop),
        no_op: Some(if_missing),
        ..ROW
    },
    Command {
        name: "lpos",
        arity: -3,
        flags: Flags::of(&[Readonly]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        since: "6.0.6",
        cost: Cost::of(Found("elements compared")).with(Work::Values),
        summary: "Returns the indexes at which an element occurs.",
        arguments: &[
            Argument::key("key"),
            Argument::new("element", String),
            Argument::new("rank", Integer).token("RANK").optional(),
            Argument::new("num-matches", Integer).token("COUNT").optional(),
            Argument::new("len", Integer).token("MAXLEN").optional(),
        ],
        route: Route::Read(reading::lpos),
        ..ROW
    },
    Command {
        name: "lpush",
        summary: "Pushes elements onto the head of a list.",
        route: Route::Write(pushing::lpush),
        ..PUSH
    },
    Command {
        name: "lpushx",
        since: "2.2.0",
        summary: "Pushes elements onto the head of an existing list.",
        route: Route::Write(pushing::lpushx),
        ..PUSH
    },
    Command {
        name: "lrange",
        arity: 4,
        flags: Flags::of(&[Readonly]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        cost: Cost::of(Sum(&[Log("elements of the list"), Found("elements returned")])),
        summary: "Returns a range of elements.",
        arguments: &[Argument::key("key"), Argument::new("start", Integer), Argument::new("stop", Integer)],
        route: Route::Read(reading::lrange),
        ..ROW
    },
    Command {
        name: "lrem",
        arity: 4,
        flags: Flags::of(&[Write]),
        keys: &[KeySpec::at(1, &[Rw, Delete])],
        cost: Cost::of(Found("elements of the list")).with(Work::Values),
        summary: "Removes elements that equal a value.",
        arguments: &[Argument::key("key"), Argument::new("count", Integer), Argument::new("element", String)],
        route: Route::Write(changing::lrem),
        no_op: Some(if_missing),
        ..ROW
    },
    Command {
        name: "lset",
        arity: 4,
        flags: Flags::of(&[Write, DenyOom]),
        keys: &[KeySpec::at(1, &[Rw, Update])],
        cost: Cost::of(Few("elements of a list node")),
        summary: "Replaces the element at an index.",
        arguments: &[Argument::key("key"), Argument::new("index", Integer), Argument::new("element", String)],
        route: Route::Write(changing::lset),
        ..ROW
    },
    Command {
        name: "ltrim",
        arity: 4,
        flags: Flags::of(&[Write]),
        keys: &[KeySpec::at(1, &[Rw, Delete])],
        cost: Cost::of(Found("elements removed")),
        summary: "Keeps only a range of elements.",
        arguments: &[Argument::key("key"), Argument::new("start", Integer), Argument::new("stop", Integer)],
        route: Route::Write(changing::ltrim),
        ..ROW
    },
    Command {
        name: "rpop",
        arity: -2,
        flags: Flags::of(&[Write, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Access, Delete])],
        cost: Cost::of(Found("elements returned")).short_if(returns_few),
        summary: "Pops elements from the tail of a list.",
        arguments: &[Argument::key("key"), Argument::new("count", Integer).optional()],
        route: Route::Write(popping::rpop),
        no_op: Some(if_missing),
        ..ROW
    },
    Command {
        name: "rpoplpush",
        arity: 3,
        flags: Flags::of(&[Write, DenyOom]),
        keys: &[KeySpec::at(1, &[Rw, Access, Delete]), KeySpec::at(2, &[Rw, Insert])],
        since: "1.2.0",
        deprecated: Some(("6.2.0", "LMOVE")),
        summary: "Moves the last element of a list to the head of another.",
        arguments: &[Argument::key("source"), Argument::key("destination").spec(1)],
        route: Route::Write(moving::rpoplpush),
        no_op: Some(if_missing),
        ..ROW
    },
    Command {
        name: "rpush",
        summary: "Pushes elements onto the tail of a list.",
        route: Route::Write(pushing::rpush),
        ..PUSH
    },
    Command {
        name: "rpushx",
        since: "2.2.0",
        summary: "Pushes elements onto the tail of an existing list.",
        route: Route::Write(pushing::rpushx),
        ..PUSH
    },
];
