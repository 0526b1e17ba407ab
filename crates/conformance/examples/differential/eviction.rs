//! Compares eviction with a real server's: which lookups count as accesses, and which keys survive under each policy.
//!
//! Quorate logs a read's access a little later, so this needs a real node, and waits until it has logged a marker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use quorate_commands::{Args, Command, Flag, Route, all_commands, keys, resolve};
use quorate_conformance::random::{FAMILIES, Generator, Known, Reference, Request, seeded, values};
use quorate_resp::Value;

use crate::line;
use crate::sides::Connection;

/// The requests of each command, under each policy and in each [`Way`].
const REQUESTS: usize = 6;
/// The idle time or the counter with which every key starts. A run takes much less than this time.
const IDLE_SECONDS: i64 = 10_000;
const COUNTER: i64 = 100;
/// The keys of each class, and the new keys that then push some of them out.
const CLASS_KEYS: usize = 500;
const NEW_KEYS: usize = 1000;
const PIPELINE_REQUESTS: usize = 20;
/// The most by which a class's share of survivors may differ. Both servers sample at random.
const SHARE_TOLERANCE: f64 = 0.15;

/// How a request is sent.
#[derive(Debug, Clone, Copy)]
enum Way {
    Directly,
    InScript,
    InTransaction,
}

/// Runs both comparisons, prints the differences, and returns their number.
pub(crate) fn compare(redis: &str, node: &str, known: &Known, seed: u64) -> usize {
    let mut servers = [redis, node].map(Connection::open);
    let mut differences = BTreeSet::new();
    let ways = [Way::Directly, Way::InScript, Way::InTransaction];
    for (round, (policy, way)) in
        (0..).zip(["allkeys-lru", "allkeys-lfu"].into_iter().flat_map(|policy| ways.map(|way| (policy, way))))
    {
        let requests = draw(Generator::new(seeded(seed, round), known, ""), known);
        let [theirs, ours] = servers.each_mut().map(|server| effects(server, policy, way, &requests));
        let pairs = requests.iter().zip(theirs.iter().zip(&ours));
        // The servers check arguments and look up keys in different orders, which shows only in requests that fail.
        let pairs: Vec<_> =
            pairs.filter_map(|(request, (a, b))| Some((request, a.as_ref()?, b.as_ref()?))).collect();
        println!("{policy}, {way:?}: {} requests", pairs.len());
        for (request, theirs, ours) in pairs.into_iter().filter(|(_, theirs, ours)| theirs != ours) {
            if is_explained(known, request, theirs) {
                continue;
            }
            differences.insert(format!(
                "{}\n  {policy}, {way:?}: redis {theirs:?}, quorate {ours:?}",
                line(request)
            ));
        }
    }
    let kinds = [
        "allkeys-lru",
        "allkeys-lfu",
        "allkeys-random",
        "volatile-lru",
        "volatile-lfu",
        "volatile-random",
        "volatile-ttl",
    ];
    for (before, policy) in
        kinds.map(|policy| (policy, policy)).into_iter().chain([("noeviction", "allkeys-lru")])
    {
        let [theirs, ours] = servers.each_mut().map(|server| survivors(server, before, policy));
        let report =
            format!("{policy} after {before}: survivors in redis {theirs:.2?}, in quorate {ours:.2?}");
        println!("{report}");
        if theirs.iter().zip(&ours).any(|(theirs, ours)| (theirs - ours).abs() > SHARE_TOLERANCE) {
            differences.insert(report);
        }
    }
    differences.iter().for_each(|difference| println!("--- difference: {difference}"));
    differences.len()
}

/// Returns whether a difference is a known one.
fn is_explained(known: &Known, request: &Request, theirs: &[&str]) -> bool {
    match (&request[0][..], theirs) {
        // Quorate does not look at the destination if there is nothing to move.
        (b"SMOVE", ["missing", _]) => true,
        // Redis 7 keeps the counter, as Quorate does.
        (b"RENAME" | b"RENAMENX", [_, "new"]) => known.reference() == Some(Reference::Redis82),
        _ => false,
    }
}

fn request(words: &[&[u8]]) -> Request {
    words.iter().map(|word| word.to_vec()).collect()
}

fn key_positions(request: &Request) -> Option<(&'static Command, Vec<usize>)> {
    let words: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
    let command = resolve(Args::new(&words)).ok()?;
    Some((command, keys(command, Args::new(&words))?.iter().map(|key| key.index).collect()))
}

/// Draws requests of every command that has keys. Each gets keys of its own, whose names end in the generator's.
fn draw(mut generator: Generator<'_>, known: &Known) -> Vec<Request> {
    let is_drawn = |command: &&Command| {
        let runs = matches!(command.route, Route::Read(_)) || command.flags.has(Flag::Write);
        let may_block = command.flags.has(Flag::Blocking) && !command.name.starts_with("xread");
        runs && !may_block && !command.keys.is_empty() && !command.runs_script && known.has_command(command)
    };
    let commands = all_commands().filter(is_drawn).filter(|command| command.name != "migrate");
    let mut requests: Vec<Request> = Vec::new();
    for command in commands.flat_map(|command| [command; REQUESTS]) {
        let mut request = generator.request_of(command);
        let Some((_, positions)) = key_positions(&request) else { continue };
        for at in BTreeSet::from_iter(positions) {
            request[at] = [format!("{}:", requests.len()).as_bytes(), &request[at]].concat();
        }
        requests.push(request);
    }
    requests
}

/// Returns what each request has done to the access data of its keys, or `None` if it has failed.
fn effects(
    server: &mut Connection,
    policy: &str,
    way: Way,
    requests: &[Request],
) -> Vec<Option<Vec<&'static str>>> {
    let is_lfu = policy.ends_with("lfu");
    reset(server, policy);
    pipeline(server, values(None));
    let names = FAMILIES.iter().copied().flatten();
    let mut dump =
        |name: &[u8]| Some(server.run(&[&request(&[b"DUMP", name])])[0].value.as_bytes()?.to_vec());
    let payloads: BTreeMap<&[u8], Vec<u8>> = names.filter_map(|name| Some((*name, dump(name)?))).collect();
    let keys_of = |request: &Request| -> Vec<Vec<u8>> {
        key_positions(request)
            .map(|(_, all)| all.into_iter().map(|at| request[at].clone()).collect())
            .unwrap_or_default()
    };
    let restore = |key: Vec<u8>| {
        let name = key.splitn(2, |byte| *byte == b':').nth(1)?;
        Some(restore(&key, 0, payloads.get(name)?, is_lfu))
    };
    let restores: Vec<Request> = requests.iter().flat_map(keys_of).filter_map(restore).collect();
    pipeline(server, restores);
    let sent: Vec<Vec<Request>> = requests.iter().map(|request| wrap(way, request)).collect();
    let mut replies = pipeline(server, sent.concat()).into_iter();
    let mut succeeds = |sent: &Vec<Request>| match (way, replies.nth(sent.len() - 1).expect("a reply")) {
        (Way::InTransaction, Value::Array(replies)) => !matches!(replies.last(), Some(Value::Error(_))),
        (_, reply) => !matches!(reply, Value::Error(_)),
    };
    let succeeded: Vec<bool> = sent.iter().map(&mut succeeds).collect();
    await_accesses(server, is_lfu);
    let queries = requests.iter().flat_map(keys_of).map(|key| query(&key, is_lfu)).collect();
    let mut effects = pipeline(server, queries).into_iter().map(|reply| effect(&reply, is_lfu));
    let of_request = |(request, has_succeeded): (&Request, bool)| {
        let effects = effects.by_ref().take(keys_of(request).len()).collect();
        has_succeeded.then_some(effects)
    };
    requests.iter().zip(succeeded).map(of_request).collect()
}

/// Sends requests a few at a time, because Redis counts its buffers against `maxmemory`.
fn pipeline(server: &mut Connection, requests: Vec<Request>) -> Vec<Value> {
    let replies = requests.chunks(PIPELINE_REQUESTS).flat_map(|some| server.run(&Vec::from_iter(some)));
    replies.map(|reply| reply.value).collect()
}

fn reset(server: &mut Connection, policy: &str) {
    server.call(&["FLUSHALL"]);
    // With a limit, Redis shares no integers between keys.
    let settings =
        ["maxmemory", "1gb", "maxmemory-policy", policy, "lfu-log-factor", "0", "lfu-decay-time", "0"];
    assert_eq!(server.call(&[&["CONFIG", "SET"][..], &settings].concat()).value.as_str(), Some("OK"));
}

fn restore(key: &[u8], ttl_millis: u64, payload: &[u8], is_lfu: bool) -> Request {
    let (ttl, start) = (ttl_millis.to_string(), if is_lfu { COUNTER } else { IDLE_SECONDS }.to_string());
    let option: &[u8] = if is_lfu { b"FREQ" } else { b"IDLETIME" };
    request(&[b"RESTORE", key, ttl.as_bytes(), payload, b"REPLACE", option, start.as_bytes()])
}

fn wrap(way: Way, sent: &Request) -> Vec<Request> {
    match way {
        Way::Directly => vec![sent.clone()],
        Way::InScript => {
            let script = b"redis.call('INCR', 'written') redis.call(unpack(ARGV))";
            vec![[request(&[b"EVAL", script, b"0"]), sent.clone()].concat()]
        }
        Way::InTransaction => {
            vec![request(&[b"MULTI"]), request(&[b"INCR", b"written"]), sent.clone(), request(&[b"EXEC"])]
        }
    }
}

/// Asks for the access data that eviction uses. Outside a script that writes, idle times count unlogged reads too.
fn query(key: &[u8], is_lfu: bool) -> Request {
    let script = b"redis.call('INCR', 'written') return redis.call(unpack(ARGV))";
    request(&[b"EVAL", script, b"0", b"OBJECT", if is_lfu { b"FREQ" } else { b"IDLETIME" }, key])
}

fn effect(reply: &Value, is_lfu: bool) -> &'static str {
    match *reply {
        Value::Integer(counter) if is_lfu && counter > COUNTER => "accessed",
        Value::Integer(counter) if is_lfu && counter < COUNTER => "new",
        Value::Integer(idle) if !is_lfu && idle < IDLE_SECONDS => "accessed",
        Value::Integer(_) => "not accessed",
        _ => "missing",
    }
}

/// Reads a marker, and waits until that has counted. So have all earlier reads then.
fn await_accesses(server: &mut Connection, is_lfu: bool) {
    server.call(&["SET", "marker", "text"]);
    let payload = server.call(&["DUMP", "marker"]).value;
    server.run(&[&restore(b"marker", 0, payload.as_bytes().expect("a payload"), is_lfu)]);
    server.call(&["GET", "marker"]);
    let deadline = Instant::now() + Duration::from_secs(60);
    while effect(&server.run(&[&query(b"marker", is_lfu)])[0].value, is_lfu) != "accessed" {
        assert!(Instant::now() < deadline, "a GET does not count as an access");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Fills a cache under the policy `before`, and overfills it under `policy`. Returns the share of survivors among keys
/// without a TTL, with a short one and with a long one: first the keys that were not read, then those that were.
fn survivors(server: &mut Connection, before: &str, policy: &str) -> Vec<f64> {
    let (is_lfu, page) = (before.ends_with("lfu"), "p".repeat(2000));
    reset(server, before);
    server.call(&["SET", "page", &page]);
    let payload = server.call(&["DUMP", "page"]).value;
    let name = |class: usize, n: usize| format!("{class}:{n}").into_bytes();
    let keys = (0..CLASS_KEYS).flat_map(|n| (0..6).map(move |class| (class, n)));
    let create = |(class, n): (usize, usize)| {
        let ttl_millis = [0, 1_000_000, 9_000_000][class % 3];
        let mut request =
            restore(&name(class, n), ttl_millis, payload.as_bytes().expect("a payload"), is_lfu);
        if is_lfu {
            // One access makes that the counter of a new key. The servers break ties differently.
            request[6] = b"4".to_vec();
        }
        request
    };
    pipeline(server, keys.clone().map(create).collect());
    let hot = keys.filter(|(class, _)| *class >= 3);
    pipeline(server, hot.map(|(class, n)| request(&[b"STRLEN", &name(class, n)])).collect());
    if before.contains("-l") {
        await_accesses(server, is_lfu);
    }
    let info = server.call(&["INFO", "memory"]).value;
    let used = info.as_str().and_then(|text| text.lines().find_map(|line| line.strip_prefix("used_memory:")));
    let used = used.expect("the memory in use");
    server.call(&["CONFIG", "SET", "maxmemory-policy", policy, "maxmemory", used]);
    let set = |n| request(&[b"SET", &name(6, n), page.as_bytes(), b"EX", b"20000"]);
    pipeline(server, (0..NEW_KEYS).map(set).collect());
    let share = |class: usize| {
        let exists = [vec![b"EXISTS".to_vec()], (0..CLASS_KEYS).map(|n| name(class, n)).collect()].concat();
        let Value::Integer(left) = server.run(&[&exists])[0].value else { panic!("a count") };
        left as f64 / CLASS_KEYS as f64
    };
    (0..6).map(share).collect()
}
