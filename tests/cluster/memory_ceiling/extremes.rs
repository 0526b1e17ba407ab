//! A property test: every command of the table, with extreme arguments, against nodes with a memory cap.
//!
//! `QUORATE_SEED` chooses the requests; `QUORATE_LONG=1` goes through the table twenty times.

use std::time::Duration;

use quorate_commands::{Argument, ArgumentKind, Command, Group, Route, commands};
use quorate_conformance::random::{Draw, Rng, seeded};
use quorate_testkit::{Client, Cluster, wait_until};

use super::{assert_within_cap, capped, term};
use crate::{call_line, count};

/// Commands whose purpose is what the test forbids, or that contact other servers.
const EXCLUDED: &[&str] =
    &["shutdown", "debug", "failover", "client|pause", "migrate", "replicaof", "slaveof"];
const INTEGERS: &[&str] = &[
    "0",
    "1",
    "2",
    "-1",
    "-1000",
    "-1048576",
    "1000000",
    "150000000",
    "536870000",
    "1200000000",
    "4294967000",
    "9223372036854775807",
    "-9223372036854775807",
];
const DOUBLES: &[&str] = &["0", "1", "-1", "20000", "1e308", "-inf", "+inf"];
const WORDS: &[&str] =
    &["*", "-", "+", ">", "0", "$", "group", "large", "u8", "i64", "#50000000", "-inf", "+inf"];
const SCRIPTS: &[&str] = &[
    "local t = {} for i = 1, 1e9 do t[i] = string.rep('x', 2^20) .. i end",
    "local s = 'x' while true do s = s .. s end",
    "local s, t = string.rep('x', 2^22), {} for i = 1, 200 do t[i] = s end return t",
];
/// Runs its arguments as a command several times.
const REPEAT: &str = "local all = {} for i = 1, 6 do all[i] = redis.pcall(unpack(ARGV)) end return #all";
/// Gives every key of [`key_of`] a large value. Each collection has many small elements and one of a megabyte.
const FILL: &str = "
    local large = string.rep('x', 2^20)
    redis.call('DEL', 'string', 'list', 'set', 'zset', 'hash', 'stream', 'new')
    redis.call('SETRANGE', 'string', 24 * 2^20 - 1, 'x')
    redis.call('BITOP', 'NOT', 'string', 'string')
    for i = 0, 300 do
        local element = i == 0 and large or 'string'
        redis.call('RPUSH', 'list', element)
        redis.call('SADD', 'set', i == 0 and large or i)
        redis.call('GEOADD', 'zset', i / 1000, 0, i == 0 and large or i)
        redis.call('HSET', 'hash', i == 0 and 'large' or i, element)
        redis.call('XADD', 'stream', '*', 'field', element)
    end
    return redis.call('XGROUP', 'CREATE', 'stream', 'group', 0)";
const KEYS: &[&str] = &["string", "list", "set", "zset", "hash", "stream", "new"];
/// Requests between two refills of the data.
const REQUESTS_PER_REFILL: usize = 25;
/// How long to wait for the reply of a command that may block.
const BLOCKED_TIMEOUT: Duration = Duration::from_millis(20);

#[test]
fn no_command_kills_a_node_or_starts_an_election() {
    let seed =
        std::env::var("QUORATE_SEED").map_or(1, |seed| seed.parse().expect("QUORATE_SEED is a number"));
    let cluster = capped(3);
    let first_term = term(&cluster);
    let rows = commands().flat_map(|command| std::iter::once(command).chain(command.subcommands));
    let mut rows: Vec<&Command> = rows.filter(|row| !EXCLUDED.contains(&&*row.full_name())).collect();
    for round in 0..count(1, 20) {
        let mut rng = seeded(seed, round);
        rng.shuffle(&mut rows);
        for (number, command) in rows.iter().enumerate() {
            if number % REQUESTS_PER_REFILL == 0 {
                refill(&cluster);
            }
            let mut request: Vec<String> = command.full_name().split('|').map(str::to_owned).collect();
            command.arguments.iter().for_each(|argument| draw(command, argument, &mut rng, &mut request));
            let way = send(cluster.client(rng.index(3)), command, &request, &mut rng);
            let shown: Vec<String> = request.iter().take(12).map(|arg| format!("{arg:.40}")).collect();
            let after = format!("{shown:?} {way} (QUORATE_SEED={seed}, round {round})");
            assert_within_cap(&cluster, &after);
            assert_eq!(term(&cluster), first_term, "an election after {after}");
        }
    }
    for node in 0..3 {
        cluster.client(node).integer(&["DEL", "new"]);
    }
    assert_within_cap(&cluster, "the last command");
    assert_eq!(term(&cluster), first_term);
}

fn refill(cluster: &Cluster) {
    let mut client = cluster.client(0);
    call_line(&mut client, "FLUSHALL");
    wait_until("the data fits", || client.call(&["EVAL", FILL, "0"]).expect("a reply").as_error().is_none());
}

/// Sends a request alone, or several times in a pipeline, a transaction or a script. Returns which.
fn send(mut client: Client, command: &Command, request: &[String], rng: &mut Rng) -> &'static str {
    let request: Vec<&str> = request.iter().map(String::as_str).collect();
    // The node may close the connection: whether it is alive is checked afterwards.
    if command.waits.is_possible() || matches!(command.route, Route::Session(_)) {
        let _ = client.send(&[&request]).and_then(|()| client.receive_within(BLOCKED_TIMEOUT));
        return "alone";
    }
    let script = [&["EVAL", REPEAT, "0"], &request[..]].concat();
    let (way, requests): (_, Vec<&[&str]>) = match rng.index(4) {
        0 => ("alone", vec![&request]),
        1 => ("in a pipeline", vec![&request; 3]),
        2 => ("in a transaction", [&[&["MULTI"][..]], &[&request[..]; 6][..], &[&["EXEC"][..]]].concat()),
        _ => ("in a script", vec![&script]),
    };
    let _ =
        client.send(&requests).and_then(|()| requests.iter().try_for_each(|_| client.receive().map(drop)));
    way
}

/// Appends random values for one argument of a command.
fn draw(command: &Command, argument: &Argument, rng: &mut Rng, request: &mut Vec<String>) {
    if argument.optional && rng.percent(50) {
        return;
    }
    let times = if argument.multiple { *rng.pick(&[1, 2, 300]) } else { 1 };
    if argument.multiple && request.last().is_some_and(|last| last == "numkeys") {
        *request.last_mut().expect("it was just seen") = times.to_string();
    }
    for time in 0..times {
        if time == 0 || argument.multiple_token {
            request.extend(argument.token.map(str::to_owned));
        }
        let value = match argument.kind {
            ArgumentKind::PureToken => continue,
            ArgumentKind::OneOf(choices) => {
                draw(command, rng.pick(choices), rng, request);
                continue;
            }
            ArgumentKind::Block(parts) => {
                parts.iter().for_each(|part| draw(command, part, rng, request));
                continue;
            }
            ArgumentKind::Key if rng.percent(70) => key_of(command.group),
            ArgumentKind::Key => rng.pick(KEYS),
            ArgumentKind::Integer if argument.name == "numkeys" && command.runs_script => "0",
            ArgumentKind::Integer if argument.name == "numkeys" => "numkeys",
            ArgumentKind::Integer if command.name == "setbit" && argument.name == "value" => "1",
            ArgumentKind::Integer | ArgumentKind::UnixTime => rng.pick(INTEGERS),
            ArgumentKind::Double => rng.pick(DOUBLES),
            ArgumentKind::Pattern => "*",
            ArgumentKind::String if argument.name == "script" => rng.pick(SCRIPTS),
            ArgumentKind::String if argument.name == "group" => "group",
            ArgumentKind::String if argument.name == "encoding" => "u8",
            // Not in repeated arguments: the size of a request is the client's own cost.
            ArgumentKind::String if times == 1 && request.len() < 8 && rng.percent(10) => {
                &"x".repeat(1 << 20)
            }
            ArgumentKind::String => rng.pick(WORDS),
        };
        request.push(value.to_owned());
    }
}

/// The key whose type a group's commands work on.
fn key_of(group: Group) -> &'static str {
    match group {
        Group::List => "list",
        Group::Set => "set",
        Group::SortedSet | Group::Geo => "zset",
        Group::Hash => "hash",
        Group::Stream => "stream",
        _ => "string",
    }
}
