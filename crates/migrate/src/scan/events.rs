//! Tracks the keys that change on a source, through its keyspace notifications.
//!
//! ```text
//! PSUBSCRIBE __keyevent@*__:*          pmessage … __keyevent@0__:set  key
//! PSUBSCRIBE __keyspace@*__:*          pmessage … __keyspace@0__:key  set
//! ```
//!
//! `notify-keyspace-events` shows whether the source sends every kind of event. If that setting is hidden, a probe
//! transaction writes and deletes a key of each type. No client can read that key, nothing remains if the connection
//! breaks, and the probe is skipped if the key exists. Only subscribers to events and replicas notice it.
//! Invariants: after a gap (a lost connection, or more than [`KEYS_MAX`] keys) there is no list, and all keys must be
//! compared. `FLUSHALL`, `FLUSHDB` and `SWAPDB` send no events.

use std::collections::{HashMap, HashSet};
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use quorate_resp::Value;

use super::pieces::{bytes_of, items};
use crate::error::if_accepted;
use crate::{Address, Connection, Error};

/// Limit on tracked keys.
const KEYS_MAX: usize = 1_000_000;
/// The kinds of events without which a change may go unseen.
const KINDS: &str = "g$lshzt";
/// Events to ignore: expiries, which the target performs itself, and reads.
const NO_CHANGES: [&str; 3] = ["expired", "hexpired", "keymiss"];
/// Time limit for the events of the probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of one read, and the idle times after which the source is pinged and then considered lost.
const POLL_TIMEOUT: Duration = Duration::from_millis(200);
const PING_INTERVAL: Duration = Duration::from_secs(20);
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// How long the listener may take to catch up, and how often that is checked.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Why the notifications of a source would not cover every change.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unavailable {
    #[error("notify-keyspace-events is '{0}' on the source, expected AKE")]
    Disabled(String),
    #[error("the source rejected PSUBSCRIBE: {0}")]
    Rejected(String),
    #[error("the source did not send one for every test write")]
    ProbeFailed,
}

/// Listens until it is dropped.
pub(super) struct Events {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    changed: Mutex<Changed>,
    stopped: AtomicBool,
    /// The number of the last `PING` that [`Events::catch_up`] has requested, and of the last one with a reply.
    ping: AtomicU64,
    pong: AtomicU64,
}

#[derive(Default)]
struct Changed {
    keys: HashMap<u32, HashSet<Vec<u8>>>,
    count: usize,
    has_gap: bool,
}

/// The keys of each database that have changed.
pub(super) type Keys = Vec<(u32, Vec<Vec<u8>>)>;

impl Events {
    /// Subscribes to a source's events.
    pub(super) fn listen(
        source: &Address,
        control: &mut Connection,
    ) -> Result<Result<Events, Unavailable>, Error> {
        let kinds = if_accepted(control.setting("notify-keyspace-events"))?.map(Option::unwrap_or_default);
        let is_known = kinds.is_some();
        if let Some(kinds) = kinds.filter(|kinds| !covers_all_changes(kinds)) {
            return Ok(Err(Unavailable::Disabled(kinds)));
        }
        let mut subscriber = match EventSubscriber::open(source) {
            Err(Error::Rejected { text, .. }) => return Ok(Err(Unavailable::Rejected(text))),
            subscriber => subscriber?,
        };
        if !is_known && !probe(control, &mut subscriber)? {
            return Ok(Err(Unavailable::ProbeFailed));
        }
        let shared = Arc::<Shared>::default();
        let (source, listening) = (source.clone(), Arc::clone(&shared));
        std::thread::spawn(move || listen(&source, subscriber, &listening));
        Ok(Ok(Events { shared }))
    }

    /// Returns the keys that changed since the last call, or `None` after a gap.
    pub(super) fn take(&self) -> Option<Keys> {
        let changed = std::mem::take(&mut *self.shared.lock());
        let keys = changed.keys.into_iter().map(|(db, keys)| (db, keys.into_iter().collect()));
        (!changed.has_gap).then(|| keys.collect())
    }

    /// Waits until every event that the source has sent so far has been read. A timeout counts as a gap.
    pub(super) fn catch_up(&self) {
        let ping = self.shared.ping.fetch_add(1, Ordering::SeqCst) + 1;
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        while self.shared.pong.load(Ordering::SeqCst) < ping && !self.shared.lock().has_gap {
            if Instant::now() >= deadline {
                return self.shared.gap();
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Whether no change is waiting to be taken.
    pub(super) fn is_quiet(&self) -> bool {
        let changed = self.shared.lock();
        changed.keys.is_empty() && !changed.has_gap
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        self.shared.stopped.store(true, Ordering::Relaxed);
    }
}

impl Shared {
    fn lock(&self) -> std::sync::MutexGuard<'_, Changed> {
        // No update leaves the state half-done, so poisoning is harmless.
        self.changed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn gap(&self) {
        *self.lock() = Changed { has_gap: true, ..Changed::default() };
    }
}

fn covers_all_changes(kinds: &str) -> bool {
    let has = |kind: char| kinds.contains(kind);
    (has('K') || has('E')) && (has('A') || KINDS.chars().all(has))
}

fn listen(source: &Address, mut subscriber: EventSubscriber, shared: &Shared) {
    while !shared.stopped.load(Ordering::Relaxed) {
        shared.pong.fetch_max(subscriber.pong, Ordering::SeqCst);
        match subscriber.ping(shared.ping.load(Ordering::SeqCst)).and_then(|()| subscriber.next()) {
            Ok(Some((_, _, event))) if NO_CHANGES.contains(&event.as_str()) => {}
            Ok(None) => {}
            Ok(Some((db, key, _))) => {
                let mut changed = shared.lock();
                if !changed.has_gap && changed.keys.entry(db).or_default().insert(key) {
                    changed.count += 1;
                    if changed.count > KEYS_MAX {
                        *changed = Changed { has_gap: true, ..Changed::default() };
                    }
                }
            }
            Err(_) => {
                // Mark a gap now, and again after reconnecting, because events are lost in between.
                shared.gap();
                while !shared.stopped.load(Ordering::Relaxed) {
                    if let Ok(again) = EventSubscriber::open(source) {
                        subscriber = again;
                        shared.gap();
                        break;
                    }
                    std::thread::sleep(RETRY_BACKOFF);
                }
            }
        }
    }
}

/// Makes the source send one event of each kind. Returns whether all of them arrive.
fn probe(control: &mut Connection, subscriber: &mut EventSubscriber) -> Result<bool, Error> {
    let key = format!("quorate:import:events:{}", std::process::id());
    let name = key.as_bytes();
    let mut commands: Vec<Vec<&[u8]>> = vec![
        vec![b"SET", name, b"1"],
        vec![b"RPUSH", name, b"1"],
        vec![b"SADD", name, b"1"],
        vec![b"HSET", name, b"1", b"1"],
        vec![b"ZADD", name, b"1", b"1"],
    ];
    if control.major_version().ok().flatten().is_none_or(|major| major >= 5) {
        commands.push(vec![b"XADD", name, b"*", b"1", b"1"]);
    }
    let mut transaction = || {
        control.call(&[b"WATCH", name])?;
        if control.call(&[b"EXISTS", name])?.as_integer() != Some(0) {
            return control.call(&[b"UNWATCH"]).map(|_| false);
        }
        control.call(&[b"MULTI"])?;
        for command in &commands {
            let queued = control.call(command).and_then(|_| control.call(&[b"DEL", name]));
            if let Err(error) = queued {
                control.call(&[b"DISCARD"])?;
                return Err(error);
            }
        }
        let replies = control.call(&[b"EXEC"])?;
        Ok(!replies.is_null() && items(&replies).iter().all(|reply| reply.as_error().is_none()))
    };
    // A user without write permission cannot run the probe.
    if if_accepted(transaction())? != Some(true) {
        return Ok(false);
    }
    let mut missing: HashSet<String> =
        commands.iter().map(|command| String::from_utf8_lossy(command[0]).to_lowercase()).collect();
    missing.insert("del".into());
    let deadline = Instant::now() + PROBE_TIMEOUT;
    while !missing.is_empty() && Instant::now() < deadline {
        if let Some((_, _, event)) = subscriber.next()?.filter(|(_, found, _)| found == name) {
            missing.remove(&event);
        }
    }
    Ok(missing.is_empty())
}

/// A connection that is subscribed to keyspace notifications.
struct EventSubscriber {
    connection: Connection,
    last_received: Instant,
    is_pinged: bool,
    /// The number of the last numbered `PING` that was sent, and of the last one with a reply.
    ping: u64,
    pong: u64,
}

impl EventSubscriber {
    fn open(source: &Address) -> Result<EventSubscriber, Error> {
        let mut connection = Connection::open(source)?;
        connection.call(&[b"PSUBSCRIBE", b"__keyevent@*__:*", b"__keyspace@*__:*"])?;
        Ok(EventSubscriber { connection, last_received: Instant::now(), is_pinged: false, ping: 0, pong: 0 })
    }

    /// Sends a numbered `PING`, unless it has been sent. Its reply follows all earlier events.
    fn ping(&mut self, number: u64) -> Result<(), Error> {
        if std::mem::replace(&mut self.ping, number) == number {
            return Ok(());
        }
        self.connection.send(&[b"PING", number.to_string().as_bytes()])
    }

    /// Returns the next event's database, key and name, or `None` after a short wait.
    fn next(&mut self) -> Result<Option<(u32, Vec<u8>, String)>, Error> {
        while let Some(value) = self.connection.receive_within(POLL_TIMEOUT)? {
            (self.last_received, self.is_pinged) = (Instant::now(), false);
            if let Some(event) = event(&value) {
                return Ok(Some(event));
            }
            if let [_pong, number] = items(&value) {
                self.pong = number.as_str().and_then(|number| number.parse().ok()).unwrap_or(self.pong);
                return Ok(None);
            }
        }
        let idle = self.last_received.elapsed();
        if idle >= IDLE_TIMEOUT {
            return Err(self.connection.read_error(io::Error::from(ErrorKind::TimedOut)));
        }
        if idle >= PING_INTERVAL && !std::mem::replace(&mut self.is_pinged, true) {
            self.connection.send(&[b"PING"])?;
        }
        Ok(None)
    }
}

/// The database, the key and the name of an event, if a message is one.
fn event(message: &Value) -> Option<(u32, Vec<u8>, String)> {
    let [kind, _, channel, text] = items(message) else { return None };
    let (channel, text) = (bytes_of(channel), bytes_of(text));
    if kind.as_bytes() != Some(b"pmessage") {
        return None;
    }
    let is_of_event = channel.starts_with(b"__keyevent@");
    let rest = channel.strip_prefix(b"__keyevent@").or_else(|| channel.strip_prefix(b"__keyspace@"))?;
    let end = rest.windows(3).position(|window| window == b"__:")?;
    let db = std::str::from_utf8(&rest[..end]).ok()?.parse().ok()?;
    let (event, key) =
        if is_of_event { (&rest[end + 3..], &text[..]) } else { (&text[..], &rest[end + 3..]) };
    Some((db, key.to_vec(), String::from_utf8_lossy(event).into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::{Fake, bulk, bulks};

    #[test]
    fn every_event_class_is_required() {
        for (kinds, expected) in [
            ("AKE", true),
            ("AK", true),
            ("Eg$lshztxe", true),
            ("Ex", false),
            ("A", false),
            ("", false),
            ("Kg$", false),
        ] {
            assert_eq!(covers_all_changes(kinds), expected, "{kinds}");
        }
    }

    /// Subscribes to a source that hides its settings and sends these events. Returns the success and the requests.
    fn listened(sent: &'static [&str], is_there: bool) -> (bool, Vec<String>) {
        let source = Fake::start(move |request| match request {
            _ if request.starts_with("CONFIG") => "-ERR unknown command\r\n".into(),
            _ if request.starts_with("EXISTS") => format!(":{}\r\n", u8::from(is_there)),
            _ if request.starts_with("PSUBSCRIBE") => {
                let name = format!("quorate:import:events:{}", std::process::id());
                let event =
                    |event: &&str| bulks(&["pmessage", "x", &format!("__keyevent@0__:{event}"), &name]);
                let begun = format!("*3\r\n{}{}:1\r\n", bulk("psubscribe"), bulk("x"));
                begun + &sent.iter().map(event).collect::<String>()
            }
            "EXEC" => "*1\r\n+OK\r\n".into(),
            _ => "+OK\r\n".into(),
        });
        let events = Events::listen(&source.address, &mut source.connect()).expect("a reply");
        (events.is_ok(), source.changes())
    }

    #[test]
    fn events_are_probed_if_settings_are_hidden() {
        const ALL: &[&str] = &["set", "del", "rpush", "sadd", "hset", "zadd", "xadd"];
        assert!(listened(ALL, false).0);
        assert!(!listened(&ALL[..3], false).0);
        // An existing key is not touched.
        let (is_listened, requests) = listened(ALL, true);
        assert!(!is_listened && !requests.iter().any(|line| line.starts_with("MULTI")), "{requests:?}");
    }
}
