//! Golden scripts with several connections, for blocking, Pub/Sub, `WATCH` and tracking.
//!
//! The scripts are in `conversations/`, and extend the notation of the golden scripts in `quorate-commands`. Each runs
//! with its connections on different nodes, and in a long run also with all on one node.
//!
//! ```text
//! a> SUBSCRIBE news                       connection `a` sends; names with the same first letter share a node
//! (push) ["subscribe", "news", (integer) 1]
//! b> PUBLISH news "hi there"
//! (integer) 1                             everything that the sender receives, one line each
//!   a: (push) ["message", "news", "hi there"]      what another connection receives
//! b>& BLPOP queue 0                       it blocks; the next line runs only once it is blocked
//! bb> CLIENT UNBLOCK {b}                  the id of a connection
//! (integer) 1
//!   b: (null)
//! a>? GET k                               skipped on a real Redis, where an older version replies differently
//! time +100                               sleeps for milliseconds
//! resp2 a                                 switches a connection's protocol; each begins with RESP3
//! ```
//!
//! The test waits for each expected line. Unexpected output is detected with the connection's next expected line, or at
//! the end of the script.
//!
//! `QUORATE_REDIS=127.0.0.1:6379` replays the scripts against that Redis instead, and flushes it. With
//! `QUORATE_BLESS=1` as well, its replies are written into the scripts.

use std::assert_matches;
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_conformance::golden::{render, split};
use quorate_resp::Value;
use quorate_testkit::{Client, wait_until};

use crate::golden::{Settings, reset_server, settings};
use crate::{count, start_cluster};

/// How long to wait for an expected line.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(30);
/// How often to check whether a connection is blocked.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long to wait for unexpected output from a real Redis.
const SETTLE_DELAY: Duration = Duration::from_millis(30);

#[test]
fn multi_connection_scripts_pass_across_nodes() {
    if let Ok(redis) = std::env::var("QUORATE_REDIS") {
        return against_redis(redis.parse().expect("an address"));
    }
    let cluster = start_cluster(3, &[]);
    let nodes: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.resp).collect();
    let defaults: Vec<_> = (0..3).map(|node| settings(&mut cluster.client(node))).collect();
    let mut differences = Vec::new();
    for (i, path) in scripts().iter().enumerate() {
        let script = fs::read_to_string(path).expect("a readable script");
        // A long run also has all connections of a script on one node.
        for turn in 0..count(1, 6) as usize {
            let first = (i + turn) % 3;
            let is_spread = turn < 3;
            let addresses: Vec<_> =
                (0..if is_spread { 3 } else { 1 }).map(|node| nodes[(first + node) % 3]).collect();
            let actual = replay(&script, &addresses, &defaults[first], Duration::ZERO)
                .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
            let found = difference(&script, &actual);
            differences.extend(found.map(|text| format!("{}, on {addresses:?}: {text}", path.display())));
        }
    }
    assert!(differences.is_empty(), "not as in the scripts:\n{}", differences.join("\n"));
}

fn against_redis(address: SocketAddr) {
    let defaults = settings(&mut Client::connect(address).expect("a Redis at QUORATE_REDIS"));
    let mut differences = Vec::new();
    for path in scripts() {
        let script = fs::read_to_string(&path).expect("a readable script");
        let actual = replay(&script, &[address], &defaults, SETTLE_DELAY)
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        if std::env::var_os("QUORATE_BLESS").is_some() {
            fs::write(&path, actual).expect("a writable script");
        } else {
            differences
                .extend(difference(&script, &actual).map(|text| format!("{}: {text}", path.display())));
        }
    }
    assert!(differences.is_empty(), "Redis replies differently:\n{}", differences.join("\n"));
}

fn scripts() -> Vec<PathBuf> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/cluster/conversations");
    let files = fs::read_dir(dir).expect("the directory of scripts");
    let mut paths: Vec<_> = files.map(|file| file.expect("a file").path()).collect();
    paths.sort();
    assert!(!paths.is_empty());
    paths
}

/// Describes the first line that differs, with its request.
fn difference(script: &str, actual: &str) -> Option<String> {
    let mut request = "";
    let mut actual_lines = actual.lines();
    for (i, expected) in script.lines().enumerate() {
        let got = actual_lines.next().unwrap_or("(nothing)");
        if got != expected {
            return Some(format!("line {}: {request}\n  script: {expected}\n  got:    {got}", i + 1));
        }
        if request_of(expected).is_some() {
            request = expected;
        }
    }
    actual_lines.next().map(|more| format!("{request}\n  more:   {more}"))
}

/// Parses a request line into connection name, marks and request.
fn request_of(line: &str) -> Option<(&str, &str, &str)> {
    let (name, rest) = line.split_once('>')?;
    let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_lowercase());
    let marks_len = rest.len() - rest.trim_start_matches(['&', '?']).len();
    let (marks, request) = rest.split_at(marks_len);
    is_name.then_some((name, marks, request))
}

/// Parses a line of output to another connection into its name and the output.
fn effect_of(line: &str) -> Option<(&str, &str)> {
    line.strip_prefix("  ")?.split_once(": ")
}

fn is_directive(line: &str) -> bool {
    line.starts_with("time ") || line.starts_with("resp2 ")
}

/// Replays a script, and returns it with the actual output, up to the first expected line that did not arrive.
fn replay(
    script: &str,
    addresses: &[SocketAddr],
    defaults: &Settings,
    settles: Duration,
) -> Result<String, String> {
    let mut conversation = Conversation::new(addresses, defaults);
    let mut out = String::new();
    let mut lines = script.lines().enumerate().peekable();
    while let Some((i, line)) = lines.next() {
        let fail = |what: &str| format!("line {}: {what}: {line}", i + 1);
        out.push_str(&format!("{line}\n"));
        let Some((name, marks, request)) = request_of(line) else {
            conversation.apply_directive(line).ok_or_else(|| fail("neither request nor directive"))?;
            continue;
        };
        let is_effect = |line: &str| {
            !line.is_empty() && !line.starts_with('#') && !is_directive(line) && request_of(line).is_none()
        };
        let mut effects = Vec::new();
        while let Some((_, line)) = lines.next_if(|(_, line)| is_effect(line)) {
            effects.push(line);
        }
        if marks.contains('?') && !settles.is_zero() {
            effects.iter().for_each(|effect| out.push_str(&format!("{effect}\n")));
            continue;
        }
        let args = split(&conversation.with_ids(request)).ok_or_else(|| fail("unbalanced quotes"))?;
        let (others, own): (Vec<_>, Vec<_>) = effects.into_iter().partition(|line| effect_of(line).is_some());
        if conversation.connection(name).is_blocked {
            return Err(fail("it still waits"));
        }
        let all_came = if settles.is_zero() {
            let mut others = others.iter().filter_map(|line| effect_of(line));
            conversation.send(name, &args, marks.contains('&'), own.len(), &mut out)
                && others.all(|(name, _)| conversation.receive_other(name, &mut out))
        } else {
            let has_reply = conversation.send(name, &args, marks.contains('&'), 0, &mut out);
            conversation.receive_all(name, settles, &mut out);
            has_reply
        };
        if !all_came {
            out.push_str("(nothing)\n");
            return Ok(out);
        }
    }
    conversation.close(&mut out);
    Ok(out)
}

/// The connections of a script.
struct Conversation<'a> {
    addresses: &'a [SocketAddr],
    connections: BTreeMap<String, Connection>,
    /// One connection per address, used to inspect the others.
    observers: Vec<Client>,
}

struct Connection {
    client: Client,
    node: usize,
    id: i64,
    /// Its request is blocked.
    is_blocked: bool,
    is_closed: bool,
}

impl<'a> Conversation<'a> {
    /// Resets the server, and waits until the previous script's subscribers are gone.
    fn new(addresses: &'a [SocketAddr], defaults: &Settings) -> Conversation<'a> {
        let connect = |address: &SocketAddr| Client::connect(*address).expect("an undisturbed node");
        reset_server(&mut connect(&addresses[0]), defaults);
        let mut observers: Vec<_> = addresses.iter().map(connect).collect();
        wait_until("nobody is subscribed", || {
            let first = &mut observers[0];
            let none = |reply| matches!(reply, Ok(Value::Array(channels)) if channels.is_empty());
            none(first.call(&["PUBSUB", "CHANNELS"]))
                && none(first.call(&["PUBSUB", "SHARDCHANNELS"]))
                && first.integer(&["PUBSUB", "NUMPAT"]) == 0
        });
        Conversation { addresses, connections: BTreeMap::new(), observers }
    }

    /// Returns the named connection, which is opened on first use.
    fn connection(&mut self, name: &str) -> &mut Connection {
        let node = usize::from(name.as_bytes()[0] - b'a') % self.addresses.len();
        let address = self.addresses[node];
        self.connections.entry(name.to_owned()).or_insert_with(|| {
            let mut client = Client::connect(address).expect("an undisturbed node");
            let id = client.integer(&["CLIENT", "ID"]);
            client.call(&["HELLO", "3"]).expect("an undisturbed node");
            Connection { client, node, id, is_blocked: false, is_closed: false }
        })
    }

    fn apply_directive(&mut self, line: &str) -> Option<()> {
        match line.split_once(' ') {
            _ if line.is_empty() || line.starts_with('#') => {}
            Some(("time", millis)) => {
                let millis = millis.strip_prefix('+')?.parse().ok()?;
                std::thread::sleep(Duration::from_millis(millis));
            }
            Some(("resp2", name)) => {
                let reply = self.connection(name).client.call(&["HELLO", "2"]);
                assert_matches!(reply, Ok(Value::Array(_)));
            }
            _ => return None,
        }
        Some(())
    }

    /// Replaces each `{name}` in a request with that connection's id.
    fn with_ids(&mut self, request: &str) -> String {
        let mut text = request.to_owned();
        while let Some((before, name, after)) = text.split_once('{').and_then(|(before, rest)| {
            let (name, after) = rest.split_once('}')?;
            Some((before.to_owned(), name.to_owned(), after.to_owned()))
        }) {
            text = format!("{before}{}{after}", self.connection(&name).id);
        }
        text
    }

    /// Sends a request and records the output. Returns whether `expected` lines arrived, and it blocked if it should.
    fn send(
        &mut self,
        name: &str,
        args: &[Vec<u8>],
        shall_wait: bool,
        expected: usize,
        out: &mut String,
    ) -> bool {
        let connection = self.connection(name);
        // A closed connection is detected when the reply is read.
        let _ = connection.client.send_bytes(args);
        let least = if shall_wait { expected } else { expected.max(1) };
        for _ in 0..least {
            if !self.receive(name, RECEIVE_TIMEOUT, "", out) {
                return false;
            }
        }
        if shall_wait { self.wait_until_blocked(name, out) } else { true }
    }

    /// Waits until a connection is blocked. Returns false if it gets a reply instead, or on a timeout.
    fn wait_until_blocked(&mut self, name: &str, out: &mut String) -> bool {
        let begun = Instant::now();
        let connection = self.connection(name);
        connection.is_blocked = true;
        let (id, node) = (connection.id.to_string(), connection.node);
        while begun.elapsed() < RECEIVE_TIMEOUT {
            let list = self.observers[node].text(&["CLIENT", "LIST", "ID", &id]).expect("a list");
            let flags = list.split(' ').find_map(|field| field.strip_prefix("flags="));
            if flags.is_some_and(|flags| flags.contains('b')) {
                return true;
            }
            if self.receive(name, POLL_INTERVAL, "", out) {
                return false;
            }
        }
        false
    }

    /// Records the next output to a connection other than the sender. Returns whether any arrived.
    fn receive_other(&mut self, name: &str, out: &mut String) -> bool {
        self.receive(name, RECEIVE_TIMEOUT, &format!("  {name}: "), out)
    }

    /// Records any output to any connection, waiting `moment` for each.
    fn receive_all(&mut self, sender: &str, moment: Duration, out: &mut String) {
        let names: Vec<_> = self.connections.keys().cloned().collect();
        for name in names {
            let prefix = if name == sender { String::new() } else { format!("  {name}: ") };
            while self.receive(&name, moment, &prefix, out) {}
        }
    }

    /// Records a connection's next output. Returns whether any arrived.
    fn receive(&mut self, name: &str, limit: Duration, prefix: &str, out: &mut String) -> bool {
        let connection = self.connection(name);
        if connection.is_closed {
            return false;
        }
        let text = match connection.client.receive_within(limit) {
            Ok(None) => return false,
            Ok(Some(value)) => {
                connection.is_blocked &= matches!(value, Value::Push(_));
                self.shown(&value)
            }
            Err(_) => {
                (connection.is_closed, connection.is_blocked) = (true, false);
                "(closed)".to_owned()
            }
        };
        out.push_str(&format!("{prefix}{text}\n"));
        true
    }

    /// Renders a value. `MONITOR` lines lose their time, and addresses and redirect ids become connection names.
    fn shown(&self, value: &Value) -> String {
        let text = render(value, false);
        if let Some(id) = text.strip_prefix("(push) [\"tracking-redir-broken\", (integer) ") {
            let named = self.connections.iter().find(|(_, connection)| format!("{}]", connection.id) == id);
            return format!("(push) [\"tracking-redir-broken\", {{{}}}]", named.map_or(id, |(name, _)| name));
        }
        let monitor_line = text.split_once(" [").filter(|(time, _)| time.parse::<f64>().is_ok());
        let Some((db, after)) = monitor_line.and_then(|(_, rest)| rest.split_once(' ')) else { return text };
        let Some((address, request)) = after.split_once("] ") else { return text };
        let is_it = |connection: &Connection| {
            connection.client.local_addr().is_ok_and(|own| own.to_string() == address)
        };
        let name = self.connections.iter().find(|(_, connection)| is_it(connection)).map(|(name, _)| name);
        format!("(monitor) [{db} {}] {request}", name.map_or(address, String::as_str))
    }

    /// Ends the script, and records any unexpected output.
    fn close(mut self, out: &mut String) {
        for observer in &mut self.observers {
            // After this read, the node has applied every acknowledged write.
            observer.integer(&["EXISTS", "nothing"]);
        }
        let names: Vec<_> = self.connections.keys().cloned().collect();
        for name in names {
            let connection = self.connection(&name);
            if connection.is_blocked {
                out.push_str(&format!("{name} still waits\n"));
            } else if !connection.is_closed {
                let _ = connection.client.send(&[&["RESET"]]);
                let mut last = String::new();
                while self.receive(&name, RECEIVE_TIMEOUT, "", &mut last) && last != "RESET\n" {
                    out.push_str(&format!("at the end, {name}: {last}"));
                    last.clear();
                }
                if last != "RESET\n" {
                    out.push_str(&format!("at the end, {name}: no reply to RESET\n"));
                }
            }
        }
    }
}
