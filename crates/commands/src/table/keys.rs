//! Rows of the generic group.

use super::shared::{EXPIRY_CONDITION, help_row};
use crate::Flag::{Blocking, DenyOom, Fast, MovableKeys, NoScript, Readonly, Write};
use crate::Growth::{Constant, Found, Given, Log, Product, Sum};
use crate::KeyFlag::{Access, Delete, Incomplete, Insert, Ow, Rm, Ro, Rw, Update};
use crate::SessionCommand::{Migrate, Wait, Waitaof};
use crate::command::ArgumentKind::{Integer, Pattern, String, UnixTime};
use crate::key_search::{destination_of_sort, keys_of_migrate};
use crate::keys::{dump, existence, expire, object, rename, scan, ttl};
use crate::no_op::if_missing;
use crate::work_estimate::{has_few_expiries, has_no_blocked_clients, has_small_payload};
use crate::{
    Argument, BlockMode, Categories, Category, Command, Cost, Flags, Group, KeySpec, Redaction, Route, Work,
};
use crate::{scripting, sort};

const ROW: Command =
    Command { group: Group::Generic, categories: Categories::of(&[Category::Keyspace]), ..Command::ROW };

/// `SORT` and `SORT_RO`.
const SORTS: Command = Command {
    asks_user: true,
    arity: -2,
    categories: Categories::of(&[Category::Set, Category::SortedSet, Category::List, Category::Dangerous]),
    cost: Cost::of(Sum(&[
        Found("elements"),
        Product(&[Found("elements returned"), Log("elements returned")]),
    ]))
    .with(Work::Sorting),
    ..ROW
};

/// A command that sets a key's expiry.
const SETS_EXPIRY: Command =
    Command { arity: -3, flags: Flags::of(&[Write, Fast]), keys: &[KeySpec::at(1, &[Rw, Update])], ..ROW };

/// A command that reads a key's expiry.
const READS_EXPIRY: Command = Command {
    arity: 2,
    flags: Flags::of(&[Readonly, Fast]),
    keys: &[KeySpec::at(1, &[Ro, Access])],
    arguments: &[Argument::key("key")],
    ..ROW
};

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "copy",
        arity: -3,
        flags: Flags::of(&[Write, DenyOom]),
        keys: &[KeySpec::at(1, &[Ro, Access]), KeySpec::at(2, &[Ow, Update])],
        since: "6.2.0",
        cost: Cost::of(Constant).with(Work::Values).short_if(has_no_blocked_clients),
        summary: "Copies a key's value to another key.",
        arguments: &[
            Argument::key("source"),
            Argument::key("destination").spec(1),
            Argument::new("destination-db", Integer).token("DB").optional(),
            Argument::word("replace", "REPLACE").optional(),
        ],
        route: Route::Write(rename::copy),
        ..ROW
    },
    Command {
        name: "del",
        arity: -2,
        flags: Flags::of(&[Write]),
        keys: &[KeySpec::range(1, -1, 1, &[Rm, Delete])],
        tips: &["request_policy:multi_shard", "response_policy:agg_sum"],
        cost: Cost::of(Given("keys")),
        summary: "Removes keys.",
        arguments: &[Argument::key("key").multiple()],
        route: Route::Write(existence::del),
        ..ROW
    },
    Command {
        name: "dump",
        arity: 2,
        flags: Flags::of(&[Readonly]),
        keys: &[KeySpec::at(1, &[Ro, Access])],
        tips: &["nondeterministic_output"],
        since: "2.6.0",
        cost: Cost::of(Found("bytes of the value")).with(Work::Values),
        summary: "Returns a key's value in serialised form.",
        arguments: &[Argument::key("key")],
        route: Route::Read(dump::dump),
        ..ROW
    },
    Command {
        name: "exists",
        arity: -2,
        flags: Flags::of(&[Readonly, Fast]),
        keys: &[KeySpec::range(1, -1, 1, &[Ro])],
        tips: &["request_policy:multi_shard", "response_policy:agg_sum"],
        cost: Cost::of(Given("keys")),
        summary: "Counts how many of the keys exist.",
        arguments: &[Argument::key("key").multiple()],
        route: Route::Read(existence::exists),
        ..ROW
    },
    Command {
        name: "expire",
        summary: "Sets a key's TTL in seconds.",
        arguments: &[Argument::key("key"), Argument::new("seconds", Integer), EXPIRY_CONDITION],
        route: Route::Write(expire::expire),
        no_op: Some(if_missing),
        ..SETS_EXPIRY
    },
    Command {
        name: "expireat",
        since: "1.2.0",
        summary: "Sets a key to expire at a Unix time in seconds.",
        arguments: &[Argument::key("key"), Argument::new("unix-time-seconds", UnixTime), EXPIRY_CONDITION],
        route: Route::Write(expire::expireat),
        ..SETS_EXPIRY
    },
    Command {
        name: "expiretime",
        since: "7.0.0",
        summary: "Returns the Unix time in seconds at which a key expires.",
        route: Route::Read(ttl::expiretime),
        ..READS_EXPIRY
    },
    Command {
        name: "keys",
        arity: 2,
        flags: Flags::of(&[Readonly]),
        categories: Categories::of(&[Category::Keyspace, Category::Dangerous]),
        tips: &["request_policy:all_shards", "nondeterministic_output_order"],
        cost: Cost::of(Found("keys of the database")).with(Work::Database),
        summary: "Lists the keys that match a pattern.",
        arguments: &[Argument::new("pattern", Pattern)],
        route: Route::Read(scan::keys),
        ..ROW
    },
    Command {
        name: "migrate",
        arity: -6,
        flags: Flags::of(&[Write, MovableKeys]),
        categories: Categories::of(&[Category::Keyspace, Category::Dangerous]),
        keys: &[
            KeySpec::at(3, &[Rw, Access, Delete]),
            KeySpec::after("KEYS", -2, -1, 1, 0, &[Rw, Access, Delete, Incomplete]),
        ],
        own_search: Some(keys_of_migrate),
        hidden: Redaction::MigrateAuth,
        tips: &["nondeterministic_output"],
        since: "2.6.0",
        // Scripts cannot call it, and a rejected call costs nothing.
        cost: Cost::of(Found("bytes of the values")),
        summary: "Moves keys to another server.",
        waits: BlockMode::Always,
        route: Route::Session(Migrate),
        arguments: &[
            Argument::new("host", String),
            Argument::new("port", Integer),
            Argument::one_of(
                "key_or_empty_string",
                &[Argument::key("key"), Argument::word("empty_string", "")],
            ),
            Argument::new("destination-db", Integer),
            Argument::new("timeout", Integer),
            Argument::word("copy", "COPY").optional(),
            Argument::word("replace", "REPLACE").optional(),
            Argument::one_of(
                "authentication",
                &[
                    Argument::new("password", String).token("AUTH").optional(),
                    Argument::block(
                        "username_password",
                        &[Argument::new("username", String), Argument::new("password", String)],
                    )
                    .token("AUTH2")
                    .optional(),
                ],
            )
            .optional(),
            Argument::key("key").spec(1).token("KEYS").optional().multiple(),
        ],
        ..ROW
    },
    Command {
        name: "move",
        arity: 3,
        flags: Flags::of(&[Write, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Access, Update])],
        cost: Cost::of(Constant).short_if(has_no_blocked_clients),
        summary: "Moves a key to another database.",
        arguments: &[Argument::key("key"), Argument::new("db", Integer)],
        route: Route::Write(rename::move_key),
        ..ROW
    },
    Command {
        name: "object",
        arity: -2,
        categories: Categories::NONE,
        since: "2.2.3",
        summary: "Looks inside the value of a key.",
        subcommands: OBJECT,
        route: Route::Container,
        ..ROW
    },
    Command {
        name: "persist",
        arity: 2,
        flags: Flags::of(&[Write, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Update])],
        since: "2.2.0",
        summary: "Removes a key's TTL.",
        arguments: &[Argument::key("key")],
        route: Route::Write(expire::persist),
        ..ROW
    },
    Command {
        name: "pexpire",
        since: "2.6.0",
        summary: "Sets a key's TTL in milliseconds.",
        arguments: &[Argument::key("key"), Argument::new("milliseconds", Integer), EXPIRY_CONDITION],
        route: Route::Write(expire::pexpire),
        no_op: Some(if_missing),
        ..SETS_EXPIRY
    },
    Command {
        name: "pexpireat",
        since: "2.6.0",
        summary: "Sets a key to expire at a Unix time in milliseconds.",
        arguments: &[
            Argument::key("key"),
            Argument::new("unix-time-milliseconds", UnixTime),
            EXPIRY_CONDITION,
        ],
        route: Route::Write(expire::pexpireat),
        ..SETS_EXPIRY
    },
    Command {
        name: "pexpiretime",
        since: "7.0.0",
        summary: "Returns the Unix time in milliseconds at which a key expires.",
        route: Route::Read(ttl::pexpiretime),
        ..READS_EXPIRY
    },
    Command {
        name: "pttl",
        tips: &["nondeterministic_output"],
        since: "2.6.0",
        summary: "Returns the milliseconds until a key expires.",
        route: Route::Read(ttl::pttl),
        ..READS_EXPIRY
    },
    Command {
        name: "randomkey",
        arity: 1,
        flags: Flags::of(&[Readonly]),
        tips: &["request_policy:all_shards", "nondeterministic_output"],
        cost: Cost::of(Constant).short_if(has_few_expiries),
        summary: "Returns a key chosen at random.",
        route: Route::Read(scan::randomkey),
        ..ROW
    },
    Command {
        name: "rename",
        arity: 3,
        flags: Flags::of(&[Write]),
        keys: &[KeySpec::at(1, &[Rw, Access, Delete]), KeySpec::at(2, &[Ow, Update])],
        cost: Cost::of(Constant).short_if(has_no_blocked_clients),
        summary: "Renames a key, overwriting any key with the new name.",
        arguments: &[Argument::key("key"), Argument::key("newkey").spec(1)],
        route: Route::Write(rename::rename),
        ..ROW
    },
    Command {
        name: "renamenx",
        arity: 3,
        flags: Flags::of(&[Write, Fast]),
        keys: &[KeySpec::at(1, &[Rw, Access, Delete]), KeySpec::at(2, &[Ow, Insert])],
        cost: Cost::of(Constant).short_if(has_no_blocked_clients),
        summary: "Renames a key unless the new name exists.",
        arguments: &[Argument::key("key"), Argument::key("newkey").spec(1)],
        route: Route::Write(rename::renamenx),
        ..ROW
    },
    Command {
        name: "restore",
        arity: -4,
        flags: Flags::of(&[Write, DenyOom]),
        categories: Categories::of(&[Category::Keyspace, Category::Dangerous]),
        keys: &[KeySpec::at(1, &[Ow, Update])],
        since: "2.6.0",
        cost: Cost::of(Product(&[Found("elements of the value"), Log("elements of the value")]))
            .with(Work::Values)
            .short_if(has_small_payload),
        summary: "Creates a key from a DUMP payload.",
        arguments: &[
            Argument::key("key"),
            Argument::new("ttl", Integer),
            Argument::new("serialized-value", String),
            Argument::word("replace", "REPLACE").optional(),
            Argument::word("absttl", "ABSTTL").optional(),
            Argument::new("seconds", Integer).token("IDLETIME").optional(),
            Argument::new("frequency", Integer).token("FREQ").optional(),
        ],
        route: Route::Write(dump::restore),
        ..ROW
    },
    Command {
        name: "scan",
        arity: -2,
        flags: Flags::of(&[Readonly]),
        tips: &["nondeterministic_output", "request_policy:special"],
        since: "2.8.0",
        cost: Cost::of(Found("elements requested by COUNT")).with(Work::Iteration),
        summary: "Iterates over a database's keys with a cursor.",
        arguments: &[
            Argument::new("cursor", Integer),
            Argument::new("pattern", Pattern).token("MATCH").optional(),
            Argument::new("count", Integer).token("COUNT").optional(),
            Argument::new("type", String).token("TYPE").optional(),
        ],
        route: Route::Read(scan::scan),
        ..ROW
    },
    Command {
        name: "sort",
        flags: Flags::of(&[Write, DenyOom, MovableKeys]),
        keys: &[
            KeySpec::at(1, &[Ro, Access]),
            KeySpec::unknown(&[Ro, Access]),
            KeySpec::unknown(&[Ow, Update]),
        ],
        summary: "Sorts the elements of a list, set or sorted set, and can store the result.",
        arguments: &[
            Argument::key("key"),
            Argument::new("pattern", Pattern).token("BY").optional(),
            Argument::block(
                "offset_count",
                &[Argument::new("offset", Integer), Argument::new("count", Integer)],
            )
            .token("LIMIT")
            .optional(),
            Argument::new("pattern", Pattern).token("GET").optional().multiple_token(),
            Argument::one_of("order", &[Argument::word("asc", "ASC"), Argument::word("desc", "DESC")])
                .optional(),
            Argument::word("sorting", "ALPHA").optional(),
            Argument::key("destination").spec(2).token("STORE").optional(),
        ],
        own_key: Some(sort::destination),
        parsed_keys: Some(destination_of_sort),
        route: Route::Write(sort::sort),
        ..SORTS
    },
    Command {
        name: "sort_ro",
        flags: Flags::of(&[Readonly, MovableKeys]),
        keys: &[KeySpec::at(1, &[Ro, Access]), KeySpec::unknown(&[Ro, Access])],
        since: "7.0.0",
        summary: "Sorts the elements of a list, set or sorted set.",
        arguments: &[
            Argument::key("key"),
            Argument::new("pattern", Pattern).token("BY").optional(),
            Argument::block(
                "offset_count",
                &[Argument::new("offset", Integer), Argument::new("count", Integer)],
            )
            .token("LIMIT")
            .optional(),
            Argument::new("pattern", Pattern).token("GET").optional().multiple_token(),
            Argument::one_of("order", &[Argument::word("asc", "ASC"), Argument::word("desc", "DESC")])
                .optional(),
            Argument::word("sorting", "ALPHA").optional(),
        ],
        route: Route::Read(sort::sort_ro),
        ..SORTS
    },
    Command {
        name: "touch",
        arity: -2,
        flags: Flags::of(&[Readonly, Fast]),
        keys: &[KeySpec::range(1, -1, 1, &[Ro])],
        tips: &["request_policy:multi_shard", "response_policy:agg_sum"],
        since: "3.2.1",
        cost: Cost::of(Given("keys")),
        summary: "Updates the access time of keys and counts those that exist.",
        arguments: &[Argument::key("key").multiple()],
        route: Route::Write(existence::touch),
        ..ROW
    },
    Command {
        name: "ttl",
        tips: &["nondeterministic_output"],
        summary: "Returns the seconds until a key expires.",
        route: Route::Read(ttl::ttl),
        ..READS_EXPIRY
    },
    Command {
        name: "type",
        arity: 2,
        flags: Flags::of(&[Readonly, Fast]),
        keys: &[KeySpec::at(1, &[Ro])],
        summary: "Returns the type of a key's value.",
        arguments: &[Argument::key("key")],
        route: Route::Read(existence::type_of),
        ..ROW
    },
    Command {
        name: "unlink",
        arity: -2,
        flags: Flags::of(&[Write, Fast]),
        keys: &[KeySpec::range(1, -1, 1, &[Rm, Delete])],
        tips: &["request_policy:multi_shard", "response_policy:agg_sum"],
        since: "4.0.0",
        cost: Cost::of(Given("keys")),
        summary: "Removes keys and frees their values in the background.",
        arguments: &[Argument::key("key").multiple()],
        route: Route::Write(existence::del),
        ..ROW
    },
    Command {
        name: "wait",
        arity: 3,
        flags: Flags::of(&[NoScript]),
        categories: Categories::of(&[Category::Connection]),
        tips: &["request_policy:all_shards", "response_policy:agg_min"],
        since: "3.0.0",
        summary: "Waits until earlier writes have reached a number of replicas.",
        arguments: &[Argument::new("numreplicas", Integer), Argument::new("timeout", Integer)],
        waits: BlockMode::Always,
        route: Route::Session(Wait),
        in_scripts: Some(scripting::session::wait),
        ..ROW
    },
    Command {
        name: "waitaof",
        arity: 4,
        flags: Flags::of(&[NoScript, Blocking]),
        categories: Categories::of(&[Category::Connection]),
        tips: &["request_policy:all_shards", "response_policy:agg_min"],
        since: "7.2.0",
        summary: "Waits until earlier writes are fsynced locally and on a number of replicas.",
        waits: BlockMode::Always,
        route: Route::Session(Waitaof),
        in_scripts: Some(scripting::session::waitaof),
        ..ROW
    },
];

const OBJECT_ROW: Command = Command {
    parent: Some("object"),
    arity: 3,
    flags: Flags::of(&[Readonly]),
    keys: &[KeySpec::at(2, &[Ro])],
    tips: &["nondeterministic_output"],
    arguments: &[Argument::key("key")],
    ..ROW
};

const OBJECT: &[Command] = &[
    Command {
        name: "encoding",
        since: "2.2.3",
        summary: "Returns the encoding of a key's value.",
        route: Route::Read(object::object_encoding),
        ..OBJECT_ROW
    },
    Command {
        name: "freq",
        since: "4.0.0",
        summary: "Returns a key's logarithmic LFU counter.",
        route: Route::Read(object::object_freq),
        ..OBJECT_ROW
    },
    Command { route: Route::Read(object::object_help), ..help_row("object", "6.2.0", ROW) },
    Command {
        name: "idletime",
        since: "2.2.3",
        summary: "Returns the seconds since a key was last used.",
        route: Route::Read(object::object_idletime),
        ..OBJECT_ROW
    },
    Command {
        name: "refcount",
        since: "2.2.3",
        summary: "Returns a value's reference count.",
        route: Route::Read(object::object_refcount),
        ..OBJECT_ROW
    },
];
