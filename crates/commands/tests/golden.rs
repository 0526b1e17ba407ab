//! Replays the golden scripts in `golden/` against a bare state.
//!
//! Those in `golden/connection/` need a connection, so here they run only against a real Redis.
//! `QUORATE_REDIS=127.0.0.1:6379` replays against that Redis instead, and flushes it. `QUORATE_BLESS=1` writes the
//! replies into the scripts; connection scripts take Redis' replies.

#![expect(clippy::disallowed_methods, reason = "environment variables configure these tests")]

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_client::Options;
use quorate_conformance::golden::{Local, Server, Target, render, replay};
use quorate_resp::{Protocol, Value};

#[test]
fn scripts_of_all_groups() {
    let redis = std::env::var("QUORATE_REDIS").ok();
    let mut differences = Vec::new();
    for path in scripts() {
        let needs_connection = path.parent().is_some_and(|group| group.ends_with("connection"));
        if needs_connection && redis.is_none() {
            continue;
        }
        let script = fs::read_to_string(&path).expect("a readable script");
        let replayed = match &redis {
            None => replay(&script, &mut Local::default()),
            Some(address) => replay(&script, &mut Redis::connect(address)),
        };
        let replayed = replayed.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        if std::env::var_os("QUORATE_BLESS").is_some() && needs_connection == redis.is_some() {
            fs::write(&path, replayed).expect("a writable script");
            continue;
        }
        differences.extend(difference(&path, &script, &replayed));
    }
    assert!(differences.is_empty(), "replies differ from the scripts:\n{}", differences.join("\n"));
}

fn scripts() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
    let mut paths: Vec<PathBuf> = fs::read_dir(root)
        .expect("the directory of scripts")
        .flat_map(|group| fs::read_dir(group.expect("a group").path()).expect("a group's directory"))
        .map(|script| script.expect("a script").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "golden"))
        .collect();
    paths.sort();
    assert!(!paths.is_empty());
    paths
}

/// The lines that differ, with the request that they belong to.
fn difference(path: &Path, script: &str, replayed: &str) -> Vec<String> {
    let mut request = "";
    let mut differences = Vec::new();
    let (mut expected, mut got) = (script.lines(), replayed.lines());
    let mut number = 0;
    loop {
        number += 1;
        match (expected.next(), got.next()) {
            (None, None) => return differences,
            (Some(expected), Some(got)) if expected == got => {
                if expected.starts_with('>') {
                    request = expected;
                }
            }
            (expected, got) => {
                let file = path.file_name().unwrap_or_default().display();
                differences
                    .push(format!("{file}:{number}: {request}\n  script: {expected:?}\n  got:    {got:?}"));
                if expected.is_none_or(|line| line.starts_with('>')) || got.is_none() {
                    return differences;
                }
            }
        }
    }
}

/// A real Redis, on one connection for requests and one for events.
struct Redis {
    requests: Connection,
    events: Connection,
    server: Server,
}

struct Connection(quorate_client::Connection);

impl Connection {
    fn open(address: &str) -> Connection {
        let opened = quorate_client::Connection::connect(address, Options::new(Duration::from_secs(600)));
        let mut connection = Connection(opened.expect("a Redis at QUORATE_REDIS"));
        connection.run(&["hello", "3"]);
        connection
    }

    fn run<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Value {
        self.0.call(args).expect("a reply")
    }
}

impl Redis {
    fn connect(address: &str) -> Redis {
        let (mut requests, events) = (Connection::open(address), Connection::open(address));
        let knows = |reply: Value| !matches!(reply, Value::Array(rows) if rows == [Value::Null]);
        let is_newer = knows(requests.run(&["command", "info", "hgetex"]));
        let server = if is_newer { Server::NewerRedis } else { Server::Redis };
        let mut redis = Redis { requests, events, server };
        redis.events("");
        redis.requests.run(&["flushall"]);
        // Reset the settings that earlier scripts may have changed.
        for (name, default) in [
            ("save", ""),
            ("maxmemory", "0"),
            ("hash-max-listpack-entries", "512"),
            ("hash-max-listpack-value", "64"),
            ("zset-max-listpack-entries", "128"),
            ("zset-max-listpack-value", "64"),
            ("hll-sparse-max-bytes", "3000"),
            ("stream-node-max-entries", "100"),
            ("stream-node-max-bytes", "4096"),
        ] {
            redis.requests.run(&["config", "set", name, default]);
        }
        redis.events.run(&["psubscribe", "__keyevent@*__:*"]);
        redis
    }

    /// The events that were published by now, as lines.
    fn published(&mut self) -> Vec<String> {
        let mut message = self.events.run(&["ping"]);
        let mut lines = Vec::new();
        while let Value::Push(items) = message {
            let [.., channel, key] = items.as_slice() else { panic!("a message: {items:?}") };
            let channel = channel.as_str().expect("a channel's name");
            let (db, event) = channel.split_once("__:").expect("a channel of key events");
            let db = db.rsplit('@').next().expect("a database");
            lines.push(format!("{db} {event} {}", render(key, false)));
            message = self.events.0.receive().expect("a message or the reply");
        }
        lines
    }
}

impl Target for Redis {
    fn request(&mut self, args: &[Vec<u8>]) -> (Value, Vec<String>) {
        let reply = self.requests.run(args);
        (reply, self.published())
    }

    fn advance(&mut self, millis: i64) {
        std::thread::sleep(Duration::from_millis(millis.unsigned_abs()));
        self.published();
    }

    fn protocol(&mut self, protocol: Protocol) {
        self.requests.run(&["hello", if matches!(protocol, Protocol::Resp2) { "2" } else { "3" }]);
    }

    fn select(&mut self, db: i64) {
        self.requests.run(&["select", &db.to_string()]);
    }

    fn events(&mut self, classes: &str) {
        self.requests.run(&["config", "set", "notify-keyspace-events", classes]);
    }

    fn server(&self) -> Server {
        self.server
    }
}
