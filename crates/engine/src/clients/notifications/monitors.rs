//! Registry of `MONITOR` clients on this node, and of the other nodes that have some.
//!
//! `session::monitor` decides which commands are shown, and `outbox` forwards them to other nodes. Without monitors, a
//! request costs one atomic load.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_commands::{Args, Command, Flag};
use quorate_keyspace::DbIndex;

use super::outbox::Outgoing;
use crate::clients::push_queue::OutputLimits;
use crate::clients::registry::{ClientRegistry, ConnectedClient};
use crate::host::clock::unix_time;

/// How long another node's announcement that it has monitors stays valid.
const REMOTE_MONITOR_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Monitors {
    len: AtomicUsize,
    watchers: Mutex<Watchers>,
    clients: Arc<ClientRegistry>,
}

#[derive(Debug, Default)]
struct Watchers {
    local: BTreeMap<u64, Arc<ConnectedClient>>,
    /// When each node's announcement expires, by node number.
    remote: BTreeMap<u32, Instant>,
}

impl Monitors {
    pub(crate) fn new(clients: Arc<ClientRegistry>) -> Monitors {
        Monitors { clients, ..Monitors::default() }
    }

    /// Returns whether there is no monitor on any node.
    pub(crate) fn is_empty(&self) -> bool {
        self.len.load(Ordering::Acquire) == 0
    }

    pub(crate) fn has_local(&self) -> bool {
        !self.is_empty() && !self.watchers.lock().local.is_empty()
    }

    pub(crate) fn add(&self, client: Arc<ConnectedClient>) {
        self.change(|watchers| drop(watchers.local.insert(client.id, client)));
    }

    pub(crate) fn remove(&self, id: u64) {
        self.change(|watchers| drop(watchers.local.remove(&id)));
    }

    /// Records, or renews, that another node has monitors.
    pub(crate) fn add_remote(&self, number: u32) {
        self.change(|watchers| {
            watchers.remote.insert(number, Instant::now() + REMOTE_MONITOR_TIMEOUT);
        });
    }

    fn change(&self, change: impl FnOnce(&mut Watchers)) {
        let mut watchers = self.watchers.lock();
        change(&mut watchers);
        self.len.store(watchers.local.len() + watchers.remote.len(), Ordering::Release);
    }

    /// Feeds a command of this node to all monitors.
    pub(crate) fn feed(&self, line: &Bytes, limits: &OutputLimits) {
        self.feed_local(line, limits);
        let now = Instant::now();
        let mut any_expired = false;
        for (number, until) in &self.watchers.lock().remote {
            any_expired |= *until < now;
            self.clients.relay.send(*number, Outgoing::MonitorLine(line.clone()));
        }
        if any_expired {
            self.change(|watchers| watchers.remote.retain(|_, until| *until >= now));
        }
    }

    pub(crate) fn feed_local(&self, line: &Bytes, limits: &OutputLimits) {
        let line = self.clients.memory.share_push(line.clone());
        for client in self.watchers.lock().local.values() {
            // A client that is disconnected removes itself.
            let _ = client.send_shared(line.clone(), limits);
        }
    }

    /// Disconnects the local monitors, because they have missed commands.
    pub(crate) fn disconnect_all(&self) {
        self.watchers.lock().local.values().for_each(|client| client.kill());
    }
}

/// The issuer of a command.
pub(crate) enum Issuer<'a> {
    Client(&'a ConnectedClient),
    Script,
}

/// Whether a command may be shown at all.
pub(crate) fn may_show(command: &Command) -> bool {
    !command.flags.has(Flag::Admin)
}

/// Formats a request as a `MONITOR` line.
pub(crate) fn line(db: DbIndex, issuer: Issuer<'_>, command: &Command, args: &[&[u8]]) -> Bytes {
    let now = unix_time();
    let addr = match issuer {
        Issuer::Script => "lua".to_owned(),
        Issuer::Client(client) => match client.origin.addr.strip_suffix(":0") {
            Some(path) if client.origin.unix => format!("unix:{path}"),
            _ => client.origin.addr.clone(),
        },
    };
    let mut line = format!("+{}.{:06} [{db} {addr}]", now.as_secs(), now.subsec_micros());
    for arg in command.hidden.apply(Args::new(args)) {
        line.push(' ');
        write_quoted(&mut line, arg);
    }
    line.push_str("\r\n");
    Bytes::from(line)
}

/// Writes a quoted argument, escaping unprintable bytes.
fn write_quoted(line: &mut String, arg: &[u8]) {
    line.push('"');
    for &byte in arg {
        match byte {
            b'\\' | b'"' => {
                line.push('\\');
                line.push(char::from(byte));
            }
            b'\n' => line.push_str("\\n"),
            b'\r' => line.push_str("\\r"),
            b'\t' => line.push_str("\\t"),
            0x07 => line.push_str("\\a"),
            0x08 => line.push_str("\\b"),
            b' '..=b'~' => line.push(char::from(byte)),
            _ => write!(line, "\\x{byte:02x}").expect("writing to a String cannot fail"),
        }
    }
    line.push('"');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_quoted_as_redis_does() {
        for (arg, expected) in [
            (&b"plain text"[..], r#""plain text""#),
            (b"a\"b\\c", r#""a\"b\\c""#),
            (b"\n\r\t\x07\x08\x00\xff", r#""\n\r\t\a\b\x00\xff""#),
        ] {
            let mut line = String::new();
            write_quoted(&mut line, arg);
            assert_eq!(line, expected);
        }
    }
}
