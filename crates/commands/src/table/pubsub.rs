//! Rows of the pubsub group.

use super::shared::help_row;
use crate::Flag::{Fast, Loading, MayReplicate, NoScript, Pubsub, Stale};
use crate::Growth::{Few, Found, Given};
use crate::KeyFlag::NotKey;
use crate::command::ArgumentKind::{Pattern, String};
use crate::work_estimate::matches_few_patterns;
use crate::{
    Argument, Command, Cost, Flags, Group, KeySpec, Route, SessionCommand, SubscriptionKind, pubsub,
};

const ROW: Command = Command { group: Group::Pubsub, ..Command::ROW };

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "psubscribe",
        arity: -2,
        flags: Flags::of(&[Pubsub, NoScript, Loading, Stale]),
        since: "2.0.0",
        summary: "Subscribes to the channels that match patterns.",
        cost: Cost::of(Given("patterns")),
        arguments: &[Argument::new("pattern", Pattern).multiple()],
        while_subscribed: true,
        route: Route::Session(SessionCommand::Subscribe(SubscriptionKind::Pattern)),
        ..ROW
    },
    Command {
        name: "publish",
        arity: 3,
        flags: Flags::of(&[Pubsub, Loading, Stale, Fast, MayReplicate]),
        since: "2.0.0",
        summary: "Sends a message to a channel.",
        cost: Cost::of(Few("subscribed patterns")).short_if(matches_few_patterns),
        arguments: &[Argument::new("channel", String), Argument::new("message", String)],
        route: Route::Write(pubsub::publish),
        ..ROW
    },
    Command {
        name: "pubsub",
        arity: -2,
        since: "2.8.0",
        summary: "Inspects Pub/Sub channels and subscriptions.",
        subcommands: PUBSUB,
        route: Route::Container,
        ..ROW
    },
    Command {
        name: "punsubscribe",
        flags: Flags::of(&[Pubsub, NoScript, Loading, Stale]),
        since: "2.0.0",
        summary: "Unsubscribes from patterns.",
        cost: Cost::of(Given("patterns")),
        arguments: &[Argument::new("pattern", Pattern).optional().multiple()],
        while_subscribed: true,
        route: Route::Session(SessionCommand::Unsubscribe(SubscriptionKind::Pattern)),
        ..ROW
    },
    Command {
        name: "spublish",
        arity: 3,
        flags: Flags::of(&[Pubsub, Loading, Stale, Fast, MayReplicate]),
        keys: &[KeySpec::at(1, &[NotKey])],
        since: "7.0.0",
        summary: "Sends a message to a shard channel.",
        arguments: &[Argument::new("shardchannel", String), Argument::new("message", String)],
        route: Route::Write(pubsub::spublish),
        ..ROW
    },
    Command {
        name: "ssubscribe",
        arity: -2,
        flags: Flags::of(&[Pubsub, NoScript, Loading, Stale]),
        keys: &[KeySpec::range(1, -1, 1, &[NotKey])],
        since: "7.0.0",
        summary: "Subscribes to shard channels.",
        cost: Cost::of(Given("channels")),
        arguments: &[Argument::new("shardchannel", String).multiple()],
        while_subscribed: true,
        route: Route::Session(SessionCommand::Subscribe(SubscriptionKind::Shard)),
        ..ROW
    },
    Command {
        name: "subscribe",
        arity: -2,
        flags: Flags::of(&[Pubsub, NoScript, Loading, Stale]),
        since: "2.0.0",
        summary: "Subscribes to channels.",
        cost: Cost::of(Given("channels")),
        arguments: &[Argument::new("channel", String).multiple()],
        while_subscribed: true,
        route: Route::Session(SessionCommand::Subscribe(SubscriptionKind::Channel)),
        ..ROW
    },
    Command {
        name: "sunsubscribe",
        flags: Flags::of(&[Pubsub, NoScript, Loading, Stale]),
        keys: &[KeySpec::range(1, -1, 1, &[NotKey])],
        since: "7.0.0",
        summary: "Unsubscribes from shard channels.",
        cost: Cost::of(Given("channels")),
        arguments: &[Argument::new("shardchannel", String).optional().multiple()],
        while_subscribed: true,
        route: Route::Session(SessionCommand::Unsubscribe(SubscriptionKind::Shard)),
        ..ROW
    },
    Command {
        name: "unsubscribe",
        flags: Flags::of(&[Pubsub, NoScript, Loading, Stale]),
        since: "2.0.0",
        summary: "Unsubscribes from channels.",
        cost: Cost::of(Given("channels")),
        arguments: &[Argument::new("channel", String).optional().multiple()],
        while_subscribed: true,
        route: Route::Session(SessionCommand::Unsubscribe(SubscriptionKind::Channel)),
        ..ROW
    },
];

const PUBSUB_ROW: Command =
    Command { parent: Some("pubsub"), flags: Flags::of(&[Pubsub, Loading, Stale]), ..ROW };

const PUBSUB: &[Command] = &[
    Command {
        name: "channels",
        arity: -2,
        since: "2.8.0",
        summary: "Lists the active channels.",
        cost: Cost::of(Found("channels")),
        arguments: &[Argument::new("pattern", Pattern).optional()],
        route: Route::Read(pubsub::channels),
        ..PUBSUB_ROW
    },
    help_row("pubsub", "6.2.0", ROW),
    Command {
        name: "numpat",
        arity: 2,
        since: "2.8.0",
        summary: "Counts the subscribed patterns.",
        route: Route::Read(pubsub::numpat),
        ..PUBSUB_ROW
    },
    Command {
        name: "numsub",
        arity: -2,
        since: "2.8.0",
        summary: "Counts the subscribers of channels.",
        cost: Cost::of(Given("channels")),
        arguments: &[Argument::new("channel", String).optional().multiple()],
        route: Route::Read(pubsub::numsub),
        ..PUBSUB_ROW
    },
    Command {
        name: "shardchannels",
        arity: -2,
        since: "7.0.0",
        summary: "Lists the active shard channels.",
        cost: Cost::of(Found("channels")),
        arguments: &[Argument::new("pattern", Pattern).optional()],
        route: Route::Read(pubsub::shardchannels),
        ..PUBSUB_ROW
    },
    Command {
        name: "shardnumsub",
        arity: -2,
        since: "7.0.0",
        summary: "Counts the subscribers of shard channels.",
        cost: Cost::of(Given("channels")),
        arguments: &[Argument::new("shardchannel", String).optional().multiple()],
        route: Route::Read(pubsub::shardnumsub),
        ..PUBSUB_ROW
    },
];
