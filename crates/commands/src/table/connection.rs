//! Rows of the connection group.

use super::shared::help_row;
use crate::Flag::{Admin, AllowBusy, Fast, Loading, NoAuth, NoScript, Stale};
use crate::Growth::Found;
use crate::SessionCommand::{
    Auth, ClientInfo, ClientKill, ClientList, ClientPause, ClientReadmode, ClientTracking, ClientUnblock,
    ClientUnpause, Hello, Quit, Reset,
};
use crate::command::ArgumentKind::{Integer, String};
use crate::{
    Argument, Categories, Category, Command, Cost, Flags, Group, ImmediateCommand, InMulti, Redaction, Route,
    scripting,
};

const ROW: Command =
    Command { group: Group::Connection, categories: Categories::of(&[Category::Connection]), ..Command::ROW };

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "auth",
        arity: -2,
        flags: Flags::of(&[NoScript, Loading, Stale, Fast, NoAuth, AllowBusy]),
        hidden: Redaction::From(1),
        cost: Cost::of(Found("passwords of the user")),
        summary: "Authenticates the connection.",
        arguments: &[Argument::new("username", String).optional(), Argument::new("password", String)],
        route: Route::Session(Auth),
        ..ROW
    },
    Command {
        name: "client",
        arity: -2,
        categories: Categories::NONE,
        since: "2.4.0",
        summary: "Inspects and manages client connections.",
        subcommands: CLIENT,
        route: Route::Container,
        ..ROW
    },
    Command {
        name: "echo",
        arity: 2,
        flags: Flags::of(&[Loading, Stale, Fast]),
        summary: "Returns its argument.",
        arguments: &[Argument::new("message", String)],
        is_early: true,
        in_scripts: Some(scripting::session::echo),
        route: Route::immediate(ImmediateCommand::Echo),
        ..ROW
    },
    Command {
        name: "hello",
        flags: Flags::of(&[NoScript, Loading, Stale, Fast, NoAuth, AllowBusy]),
        hidden: Redaction::Credentials,
        since: "6.0.0",
        summary: "Selects the protocol version and returns server properties.",
        arguments: &[Argument::block(
            "arguments",
            &[
                Argument::new("protover", Integer),
                Argument::block(
                    "username_password",
                    &[Argument::new("username", String), Argument::new("password", String)],
                )
                .token("AUTH")
                .optional(),
                Argument::new("clientname", String).token("SETNAME").optional(),
            ],
        )
        .optional()],
        route: Route::Session(Hello),
        ..ROW
    },
    Command {
        name: "ping",
        flags: Flags::of(&[Fast]),
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        summary: "Replies with PONG or the message, to test the connection.",
        arguments: &[Argument::new("message", String).optional()],
        while_subscribed: true,
        in_scripts: Some(scripting::session::ping),
        route: Route::immediate(ImmediateCommand::Ping),
        ..ROW
    },
    Command {
        name: "quit",
        flags: Flags::of(&[NoScript, Loading, Stale, Fast, NoAuth, AllowBusy]),
        deprecated: Some(("7.2.0", "closing the connection")),
        summary: "Closes the connection.",
        in_multi: InMulti::Discards,
        while_subscribed: true,
        route: Route::Session(Quit),
        ..ROW
    },
    Command {
        name: "reset",
        arity: 1,
        flags: Flags::of(&[NoScript, Loading, Stale, Fast, NoAuth, AllowBusy]),
        since: "6.2.0",
        summary: "Restores the connection's initial state.",
        in_multi: InMulti::Discards,
        while_subscribed: true,
        route: Route::Session(Reset),
        ..ROW
    },
    Command {
        name: "select",
        arity: 2,
        flags: Flags::of(&[Loading, Stale, Fast]),
        summary: "Selects the connection's database.",
        arguments: &[Argument::new("index", Integer)],
        is_early: true,
        in_scripts: Some(scripting::session::select),
        route: Route::immediate(ImmediateCommand::Select),
        ..ROW
    },
];

const CLIENT_ROW: Command = Command { parent: Some("client"), ..ROW };

const CLIENT: &[Command] = &[
    Command {
        name: "caching",
        arity: 3,
        flags: Flags::of(&[NoScript, Loading, Stale]),
        since: "6.0.0",
        summary: "Turns key tracking on or off for the next command.",
        arguments: &[Argument::one_of("mode", &[Argument::word("yes", "YES"), Argument::word("no", "NO")])],
        route: Route::immediate(ImmediateCommand::ClientCaching),
        ..CLIENT_ROW
    },
    Command {
        name: "getname",
        arity: 2,
        flags: Flags::of(&[NoScript, Loading, Stale]),
        since: "2.6.9",
        summary: "Returns the connection's name.",
        is_early: true,
        route: Route::immediate(ImmediateCommand::ClientGetname),
        ..CLIENT_ROW
    },
    Command {
        name: "getredir",
        arity: 2,
        flags: Flags::of(&[NoScript, Loading, Stale]),
        since: "6.0.0",
        summary: "Returns the ID of the client that receives invalidation messages.",
        route: Route::immediate(ImmediateCommand::ClientGetredir),
        ..CLIENT_ROW
    },
    help_row("client", "5.0.0", ROW),
    Command {
        name: "id",
        arity: 2,
        flags: Flags::of(&[NoScript, Loading, Stale]),
        since: "5.0.0",
        summary: "Returns the connection's cluster-wide client ID.",
        is_early: true,
        route: Route::immediate(ImmediateCommand::ClientId),
        ..CLIENT_ROW
    },
    Command {
        name: "info",
        arity: 2,
        flags: Flags::of(&[NoScript, Loading, Stale]),
        tips: &["nondeterministic_output"],
        since: "6.2.0",
        summary: "Returns the connection's attributes and statistics.",
        route: Route::Session(ClientInfo),
        ..CLIENT_ROW
    },
    Command {
        name: "kill",
        arity: -3,
        flags: Flags::of(&[Admin, NoScript, Loading, Stale]),
        since: "2.4.0",
        cost: Cost::of(Found("connections")),
        summary: "Closes matching connections on all nodes.",
        arguments: &[Argument::one_of(
            "filter",
            &[
                Argument::new("ip:port", String),
                Argument::one_of(
                    "new-format",
                    &[
                        Argument::new("client-id", Integer).token("ID").optional(),
                        Argument::one_of(
                            "normal_master_slave_pubsub",
                            &[
                                Argument::word("normal", "NORMAL"),
                                Argument::word("master", "MASTER"),
                                Argument::word("slave", "SLAVE"),
                                Argument::word("replica", "REPLICA"),
                                Argument::word("pubsub", "PUBSUB"),
                            ],
                        )
                        .token("TYPE")
                        .optional(),
                        Argument::new("username", String).token("USER").optional(),
                        Argument::new("ip:port", String).token("ADDR").optional(),
                        Argument::new("ip:port", String).token("LADDR").optional(),
                        Argument::new("yes/no", String).token("SKIPME").optional(),
                        Argument::new("maxage", Integer).token("MAXAGE").optional(),
                    ],
                )
                .multiple(),
            ],
        )],
        route: Route::Session(ClientKill),
        ..CLIENT_ROW
    },
    Command {
        name: "list",
        arity: -2,
        flags: Flags::of(&[Admin, NoScript, Loading, Stale]),
        tips: &["nondeterministic_output"],
        since: "2.4.0",
        cost: Cost::of(Found("connections")),
        summary: "Lists the connections of all nodes.",
        arguments: &[
            Argument::one_of(
                "normal_master_replica_pubsub",
                &[
                    Argument::word("normal", "NORMAL"),
                    Argument::word("master", "MASTER"),
                    Argument::word("replica", "REPLICA"),
                    Argument::word("pubsub", "PUBSUB"),
                ],
            )
            .token("TYPE")
            .optional(),
            Argument::block("id", &[Argument::new("client-id", Integer).multiple()]).token("ID").optional(),
        ],
        route: Route::Session(ClientList),
        ..CLIENT_ROW
    },
    Command {
        name: "no-evict",
        arity: 3,
        flags: Flags::of(&[Admin, NoScript, Loading, Stale]),
        since: "7.0.0",
        summary: "Exempts the connection from client eviction.",
        arguments: &[Argument::one_of(
            "enabled",
            &[Argument::word("on", "ON"), Argument::word("off", "OFF")],
        )],
        is_early: true,
        route: Route::immediate(ImmediateCommand::ClientNoEvict),
        ..CLIENT_ROW
    },
    Command {
        name: "no-touch",
        arity: 3,
        flags: Flags::of(&[NoScript, Loading, Stale]),
        since: "7.2.0",
        summary: "Stops the connection's commands from updating LRU and LFU data.",
        arguments: &[Argument::one_of(
            "enabled",
            &[Argument::word("on", "ON"), Argument::word("off", "OFF")],
        )],
        is_early: true,
        route: Route::immediate(ImmediateCommand::ClientNoTouch),
        ..CLIENT_ROW
    },
    Command {
        name: "pause",
        arity: -3,
        flags: Flags::of(&[Admin, NoScript, Loading, Stale]),
        since: "2.9.50",
        summary: "Suspends all commands, or only writes, on this node until a timeout.",
        arguments: &[
            Argument::new("timeout", Integer),
            Argument::one_of("mode", &[Argument::word("write", "WRITE"), Argument::word("all", "ALL")])
                .optional(),
        ],
        route: Route::Session(ClientPause),
        ..CLIENT_ROW
    },
    // Specific to Quorate. With Redis, a client connects to a replica instead.
    Command {
        name: "readmode",
        arity: 3,
        flags: Flags::of(&[NoScript, Loading, Stale]),
        since: "7.2.0",
        summary: "Sets the connection's read consistency mode. Quorate only.",
        arguments: &[Argument::one_of(
            "mode",
            &[
                Argument::word("default", "DEFAULT"),
                Argument::word("index", "INDEX"),
                Argument::word("lease", "LEASE"),
                Argument::word("local", "LOCAL"),
            ],
        )],
        route: Route::Session(ClientReadmode),
        ..CLIENT_ROW
    },
    Command {
        name: "reply",
        arity: 3,
        flags: Flags::of(&[NoScript, Loading, Stale]),
        since: "3.2.0",
        summary: "Turns replies on or off.",
        arguments: &[Argument::one_of(
            "on_off_skip",
            &[Argument::word("on", "ON"), Argument::word("off", "OFF"), Argument::word("skip", "SKIP")],
        )],
        is_early: true,
        route: Route::immediate(ImmediateCommand::ClientReply),
        ..CLIENT_ROW
    },
    Command {
        name: "setinfo",
        arity: 4,
        flags: Flags::of(&[NoScript, Loading, Stale]),
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        since: "7.2.0",
        summary: "Records the name or version of the client library.",
        arguments: &[Argument::one_of(
            "attr",
            &[
                Argument::new("libname", String).token("LIB-NAME"),
                Argument::new("libver", String).token("LIB-VER"),
            ],
        )],
        is_early: true,
        route: Route::immediate(ImmediateCommand::ClientSetinfo),
        ..CLIENT_ROW
    },
    Command {
        name: "setname",
        arity: 3,
        flags: Flags::of(&[NoScript, Loading, Stale]),
        since: "2.6.9",
        summary: "Names the connection.",
        arguments: &[Argument::new("connection-name", String)],
        is_early: true,
        route: Route::immediate(ImmediateCommand::ClientSetname),
        ..CLIENT_ROW
    },
    Command {
        name: "tracking",
        arity: -3,
        flags: Flags::of(&[NoScript, Loading, Stale]),
        since: "6.0.0",
        summary: "Turns key tracking for client-side caching on or off.",
        arguments: &[
            Argument::one_of("status", &[Argument::word("on", "ON"), Argument::word("off", "OFF")]),
            Argument::new("client-id", Integer).token("REDIRECT").optional(),
            Argument::new("prefix", String).token("PREFIX").optional().multiple_token(),
            Argument::word("bcast", "BCAST").optional(),
            Argument::word("optin", "OPTIN").optional(),
            Argument::word("optout", "OPTOUT").optional(),
            Argument::word("noloop", "NOLOOP").optional(),
        ],
        route: Route::Session(ClientTracking),
        ..CLIENT_ROW
    },
    Command {
        name: "trackinginfo",
        arity: 2,
        flags: Flags::of(&[NoScript, Loading, Stale]),
        since: "6.2.0",
        summary: "Returns the connection's key tracking state.",
        route: Route::immediate(ImmediateCommand::ClientTrackinginfo),
        ..CLIENT_ROW
    },
    Command {
        name: "unblock",
        arity: -3,
        flags: Flags::of(&[Admin, NoScript, Loading, Stale]),
        since: "5.0.0",
        summary: "Unblocks a blocked client on any node.",
        arguments: &[
            Argument::new("client-id", Integer),
            Argument::one_of(
                "timeout_error",
                &[Argument::word("timeout", "TIMEOUT"), Argument::word("error", "ERROR")],
            )
            .optional(),
        ],
        route: Route::Session(ClientUnblock),
        ..CLIENT_ROW
    },
    Command {
        name: "unpause",
        arity: 2,
        flags: Flags::of(&[Admin, NoScript, Loading, Stale]),
        since: "6.2.0",
        cost: Cost::of(Found("paused connections")),
        summary: "Resumes the clients that CLIENT PAUSE suspended.",
        route: Route::Session(ClientUnpause),
        ..CLIENT_ROW
    },
];
