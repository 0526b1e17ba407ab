//! The two sides of the comparison: Redis or Valkey over TCP, and Quorate as a bare state or over TCP.
//!
//! Replies are kept as raw bytes, because decoded values do not distinguish the two nulls of RESP2.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use bytes::BytesMut;
use quorate_client::Options;
use quorate_conformance::golden::{Local, Target as _, quote};
use quorate_conformance::random::{Reference, Request};
use quorate_resp::{Protocol, Value};

/// A reply, raw and decoded.
pub(crate) struct RawReply {
    pub(crate) raw: Vec<u8>,
    pub(crate) value: Value,
}

impl RawReply {
    fn new(raw: &[u8]) -> RawReply {
        let value =
            Value::decode(&mut BytesMut::from(raw)).expect("a well-formed reply").expect("a whole reply");
        RawReply { raw: raw.to_vec(), value }
    }
}

/// A server.
pub(crate) trait Side {
    /// Flushes the server, and applies the protocol and settings of a round.
    fn reset(&mut self, protocol: Protocol, settings: &[&str]);
    /// Sets the time, if the server has no clock of its own.
    fn set_time(&mut self, millis: i64);
    /// Runs the requests in order.
    fn run(&mut self, requests: &[&Request]) -> Vec<RawReply>;
    /// Returns the keyspace events since the last call, or `None` if the server cannot subscribe. Expiry events are
    /// omitted, because their timing varies.
    fn events(&mut self) -> Option<Vec<String>>;
}

/// A bare state, without a node.
#[derive(Default)]
pub(crate) struct Bare {
    local: Local,
    millis: Option<i64>,
    events: Vec<String>,
}

impl Side for Bare {
    fn reset(&mut self, protocol: Protocol, settings: &[&str]) {
        *self = Bare::default();
        self.local.protocol(protocol);
        self.local.events("KEA");
        let request: Vec<Vec<u8>> =
            ["CONFIG", "SET"].iter().chain(settings).map(|arg| arg.as_bytes().to_vec()).collect();
        let (reply, _) = self.local.request(&request);
        assert_eq!(reply.as_str(), Some("OK"), "the settings of the round");
    }

    fn set_time(&mut self, millis: i64) {
        let before = self.millis.replace(millis).unwrap_or(Local::EPOCH.0);
        self.local.advance((millis - before).max(0));
    }

    fn run(&mut self, requests: &[&Request]) -> Vec<RawReply> {
        let replies = requests.iter().map(|request| match request.as_slice() {
            [name, db] if name == b"SELECT" => {
                self.local.select(i64::from(db == b"1"));
                RawReply::new(b"+OK\r\n")
            }
            request => {
                // Report a panic as a reply that Redis never gives, so that the run continues.
                let reply = catch_unwind(AssertUnwindSafe(|| self.local.execute(request)));
                let (reply, events) = reply.unwrap_or_else(|_| (b"-PANIC\r\n".to_vec(), Vec::new()));
                self.events.extend(
                    events.iter().map(|event| event_line(&event.db.to_string(), event.name, &event.key)),
                );
                RawReply::new(&reply)
            }
        });
        replies.collect()
    }

    fn events(&mut self) -> Option<Vec<String>> {
        self.events.retain(|event| !event.contains(EXPIRED));
        Some(std::mem::take(&mut self.events))
    }
}

/// Matches the event of an expired key.
const EXPIRED: &str = " expired ";

fn event_line(db: &str, name: &str, key: &[u8]) -> String {
    format!("event {db} {name} {}", quote(key))
}

/// A server over TCP, with one connection for requests and one for keyspace events.
pub(crate) struct Remote {
    requests: Connection,
    events: Option<Connection>,
    /// `None` means Quorate.
    reference: Option<Reference>,
}

impl Remote {
    pub(crate) fn connect(address: &str, reference: Option<Reference>) -> Remote {
        let mut events = Connection::open(address);
        events.call(&["HELLO", "3"]);
        let subscribed = matches!(events.call(&["PSUBSCRIBE", "__keyevent@*__:*"]).value, Value::Push(_));
        let events = subscribed.then_some(events);
        Remote { requests: Connection::open(address), events, reference }
    }

    /// Returns the server's time in milliseconds.
    pub(crate) fn time(&mut self) -> i64 {
        let reply = self.requests.call(&["TIME"]);
        let Value::Array(parts) = reply.value else { panic!("seconds and microseconds") };
        let number =
            |i: usize| -> i64 { parts[i].as_str().and_then(|text| text.parse().ok()).expect("a number") };
        number(0) * 1000 + number(1) / 1000
    }
}

impl Side for Remote {
    fn reset(&mut self, protocol: Protocol, settings: &[&str]) {
        // Redis 7.0 has no listpack encoding for sets.
        let has_both = self.reference != Some(Reference::Redis70);
        let settings = settings.chunks(2).filter(|pair| has_both || !pair[0].starts_with("set-max-listpack"));
        let settings: Vec<&str> = settings.flatten().copied().collect();
        let mut call = |words: &[&str]| self.requests.call(words);
        call(&["FLUSHALL"]);
        call(&["HELLO", if matches!(protocol, Protocol::Resp2) { "2" } else { "3" }]);
        call(&["SELECT", "0"]);
        let reply = call(&[&["CONFIG", "SET"], settings.as_slice()].concat());
        assert_eq!(reply.value.as_str(), Some("OK"), "the settings of the round");
    }

    fn set_time(&mut self, _: i64) {}

    fn run(&mut self, requests: &[&Request]) -> Vec<RawReply> {
        self.requests.run(requests)
    }

    fn events(&mut self) -> Option<Vec<String>> {
        let connection = self.events.as_mut()?;
        connection.send(&[&vec![b"PING".to_vec()]]);
        let mut lines: Vec<String> = Vec::new();
        while let Value::Push(message) = connection.receive().value {
            let [.., channel, key] = message.as_slice() else { panic!("a message: {message:?}") };
            let (db, name) =
                channel.as_str().and_then(|name| name.split_once("__:")).expect("a channel of events");
            let db = db.rsplit('@').next().expect("a database");
            lines.push(event_line(db, name, key.as_bytes().expect("a key")));
        }
        lines.retain(|event| !event.contains(EXPIRED));
        Some(lines)
    }
}

pub(crate) struct Connection(quorate_client::Connection);

impl Connection {
    pub(crate) fn open(address: &str) -> Connection {
        let opened = quorate_client::Connection::connect(address, Options::new(Duration::from_secs(60)));
        Connection(opened.unwrap_or_else(|error| panic!("{address}: {error}")))
    }

    pub(crate) fn call(&mut self, words: &[&str]) -> RawReply {
        let request = words.iter().map(|word| word.as_bytes().to_vec()).collect();
        self.run(&[&request]).remove(0)
    }

    pub(crate) fn run(&mut self, requests: &[&Request]) -> Vec<RawReply> {
        self.send(requests);
        requests.iter().map(|_| self.receive()).collect()
    }

    fn send(&mut self, requests: &[&Request]) {
        requests.iter().for_each(|request| self.0.queue(request));
        self.0.flush().expect("an open connection");
    }

    fn receive(&mut self) -> RawReply {
        loop {
            if let Some(frame) = self.0.codec().next_frame().expect("a well-formed reply") {
                return RawReply::new(frame.0);
            }
            self.0.fill().expect("a reply within a minute");
        }
    }
}
