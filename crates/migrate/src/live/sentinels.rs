//! Keeps the source's Sentinels from starting a failover while its writes are paused, and detects one that happened
//! anyway.
//!
//! Every two seconds a Sentinel publishes a hello message on its master. A pause of writes blocks that `PUBLISH`, and
//! every later request on the same connection, so the master appears down. If the connection is killed, the Sentinel
//! reconnects at once and gets replies until its next hello.
//!
//! ```text
//! hello := ip,port,run id,epoch,master name,master ip,master port,master config epoch
//! ```
//!
//! Invariant: no Sentinel configuration is changed, so a crash leaves nothing to undo.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_resp::Value;

use crate::error::if_accepted;
use crate::{Address, Connection, Error};

const CHANNEL: &[u8] = b"__sentinel__:hello";
/// Time limit for a hello from every Sentinel.
const HELLO_TIMEOUT: Duration = Duration::from_secs(20);
/// Interval between checks of their connections. A Sentinel waits at least a second before it marks a master as down.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// `CLIENT LIST` is expensive with many clients, so the interval is at least this multiple of its duration.
const POLL_COST_FACTOR: u32 = 10;

/// A Sentinel's view of a master.
#[derive(Debug, Clone, PartialEq, Eq)]
struct View {
    /// The host and port of the Sentinel itself.
    sentinel: (String, String),
    address: String,
    epoch: String,
}

/// The Sentinels of a source.
#[derive(Debug)]
pub(crate) struct Sentinels {
    source: Address,
    hellos: Connection,
    /// The prefix of each Sentinel's run id, from the name of its connection.
    id_prefixes: BTreeSet<String>,
    /// By run id and name of the master.
    views: BTreeMap<(String, String), View>,
}

impl Sentinels {
    /// Finds the Sentinels that monitor the source, and records the master that each one sees.
    ///
    /// # Errors
    /// Some Sentinels cannot be distinguished from other clients, or send no hello.
    pub(crate) fn discover(source: &Address, control: &mut Connection) -> Result<Option<Sentinels>, Error> {
        Sentinels::discover_within(source, control, HELLO_TIMEOUT)
    }

    /// As [`Sentinels::discover`], with another time limit for the hellos.
    pub(crate) fn discover_within(
        source: &Address,
        control: &mut Connection,
        timeout: Duration,
    ) -> Result<Option<Sentinels>, Error> {
        // A source that rejects this rejects the pause too.
        let Some(clients) = if_accepted(control.call(&[b"CLIENT", b"LIST"]))? else { return Ok(None) };
        let id_prefixes: BTreeSet<_> = sentinels_in(&clients).map(|client| client.id_prefix).collect();
        if id_prefixes.is_empty() {
            return match hello_subscribers(control)? {
                0 => Ok(None),
                _ => Err(unidentified_error(control.name())),
            };
        }
        let mut hellos = Connection::open(source)?;
        hellos.call(&[b"SUBSCRIBE", CHANNEL])?;
        let mut sentinels = Sentinels { source: source.clone(), hellos, id_prefixes, views: BTreeMap::new() };
        sentinels.views = sentinels.listen(timeout)?;
        Ok(Some(sentinels))
    }

    pub(crate) fn count(&self) -> usize {
        self.id_prefixes.len()
    }

    /// Returns the names under which they monitor the source.
    pub(crate) fn master_names(&self) -> BTreeSet<&str> {
        self.views.keys().map(|(_, name)| name.as_str()).collect()
    }

    /// Returns the addresses that they announce. Any client can publish a hello, so these get no credentials.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = Address> {
        self.views.values().filter_map(|View { sentinel: (host, port), .. }| {
            let (host, port) = (host.clone(), port.parse().ok()?);
            Some(Address { host, port, user: None, password: None, ..self.source.clone() })
        })
    }

    /// Keeps the source responsive to the Sentinels until the guard is dropped.
    pub(crate) fn prevent_failover(&self) -> Result<Guard, Error> {
        let mut control = Connection::open(&self.source)?;
        let (stop, stopped) = mpsc::channel::<()>();
        let work = move || {
            let mut pause = POLL_INTERVAL;
            while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                let start = Instant::now();
                // The cutover notices a broken connection by itself.
                if kill_blocked(&mut control).is_err() {
                    return;
                }
                pause = POLL_INTERVAL.max(start.elapsed() * POLL_COST_FACTOR);
            }
        };
        let thread = std::thread::Builder::new().name("sentinels".into()).spawn(work);
        let thread = thread.map_err(Error::io("starting a thread"))?;
        Ok(Guard { stop: Some(stop), thread: Some(thread) })
    }

    /// Checks that all Sentinels still see the same master. Call it after the pause has ended.
    ///
    /// # Errors
    /// Another server is the master, or a Sentinel is unresponsive.
    pub(crate) fn check_no_failover(&mut self) -> Result<(), Error> {
        // Discard older messages.
        while self.hellos.receive_within(Duration::from_millis(1))?.is_some() {}
        let views = self.listen(HELLO_TIMEOUT)?;
        for (key @ (_, name), view) in &views {
            if self
                .views
                .get(key)
                .is_some_and(|before| (&before.address, &before.epoch) != (&view.address, &view.epoch))
            {
                return Err(Error::Diverged(format!(
                    "Sentinel promoted {} to master of {name} during the cutover, so the target may be missing \
                     writes; import from the new master",
                    view.address
                )));
            }
        }
        Ok(())
    }

    /// Waits for the next hello of every Sentinel.
    fn listen(&mut self, timeout: Duration) -> Result<BTreeMap<(String, String), View>, Error> {
        let deadline = Instant::now() + timeout;
        let (mut views, mut missing) = (BTreeMap::new(), self.id_prefixes.clone());
        while !missing.is_empty() {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(Error::Diverged(format!(
                    "{} of {} Sentinels that monitor the source are unresponsive and may have promoted another \
                     master; check them and run the import again",
                    missing.len(),
                    self.id_prefixes.len()
                )));
            }
            let Some(message) = self.hellos.receive_within(left)? else { continue };
            if let Some((id, name, view)) = parse_hello(&message) {
                missing.retain(|prefix| !id.starts_with(prefix.as_str()));
                views.insert((id, name), view);
            }
        }
        Ok(views)
    }
}

/// Stops the background thread when dropped.
#[derive(Debug)]
pub(crate) struct Guard {
    stop: Option<mpsc::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Kills the Sentinels' connections that the pause blocks.
fn kill_blocked(control: &mut Connection) -> Result<(), Error> {
    let clients = control.call(&[b"CLIENT", b"LIST"])?;
    for client in sentinels_in(&clients).filter(|client| client.is_blocked) {
        // It may have closed already.
        if_accepted(control.call(&[b"CLIENT", b"KILL", b"ID", client.id.as_bytes()]))?;
    }
    Ok(())
}

/// A Sentinel's command connection, as `CLIENT LIST` shows it.
struct Client {
    id: String,
    /// The prefix of the run id, from the name `sentinel-PREFIX-cmd`.
    id_prefix: String,
    is_blocked: bool,
}

fn sentinels_in(clients: &Value) -> impl Iterator<Item = Client> {
    clients.as_bytes().unwrap_or_default().split(|byte| *byte == b'\n').filter_map(|line| {
        let line = String::from_utf8_lossy(line.trim_ascii_end());
        let field = |name: &str| line.split(' ').find_map(|pair| pair.strip_prefix(name)).unwrap_or_default();
        let id_prefix = field("name=").strip_prefix("sentinel-")?.strip_suffix("-cmd")?.to_owned();
        Some(Client { id: field("id=").to_owned(), id_prefix, is_blocked: field("flags=").contains('b') })
    })
}

/// Returns the number of subscribers of the hello channel.
fn hello_subscribers(control: &mut Connection) -> Result<i64, Error> {
    let counts = if_accepted(control.call(&[b"PUBSUB", b"NUMSUB", CHANNEL]))?;
    Ok(counts.and_then(|counts| counts.as_array()?.get(1)?.as_integer()).unwrap_or(0))
}

fn unidentified_error(source: &str) -> Error {
    Error::Usage(format!(
        "cannot identify the connections of the Sentinels that monitor {source}, so they could start a failover \
         during the cutover; allow their user to run CLIENT SETNAME, or stop them first"
    ))
}

/// Parses a hello into the Sentinel's run id, the master's name, and its view.
fn parse_hello(message: &Value) -> Option<(String, String, View)> {
    let text = message.as_array()?.get(2)?.as_str()?;
    let fields: Vec<_> = text.split(',').collect();
    let [own_host, own_port, id, _, name, host, port, epoch] = fields[..] else { return None };
    let view = View {
        sentinel: (own_host.to_owned(), own_port.to_owned()),
        address: format!("{host}:{port}"),
        epoch: epoch.to_owned(),
    };
    Some((id.to_owned(), name.to_owned(), view))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::fake::{Fake, bulk, bulks};

    const IDS: [&str; 2] = ["1111111122222222", "3333333344444444"];

    /// A source with two Sentinels, whose hellos report these ports as the master's.
    fn watched(flags: &'static str, ports: [u16; 2]) -> Fake {
        Fake::start(move |request| match request {
            "CLIENT LIST" => {
                let client = |(id, run): (usize, &str)| {
                    format!(
                        "id={id} addr=10.0.0.1:7 name=sentinel-{}-cmd flags={flags} cmd=publish\n",
                        &run[..8]
                    )
                };
                let others = "id=7 name= flags=b cmd=set\nid=8 name=sentinel-11111111-pubsub flags=P\n";
                let lines: String = IDS.into_iter().enumerate().map(client).collect();
                bulk(&format!("{lines}{others}"))
            }
            "SUBSCRIBE __sentinel__:hello" => {
                let hellos = IDS.iter().zip(ports).map(|(id, port)| {
                    let text = format!("10.0.0.1,26379,{id},0,mymaster,10.0.0.2,{port},3");
                    bulks(&["message", "__sentinel__:hello", &text])
                });
                format!(
                    "*3\r\n$9\r\nsubscribe\r\n$18\r\n__sentinel__:hello\r\n:1\r\n{}",
                    String::from_iter(hellos)
                )
            }
            _ => "+PONG\r\n".into(),
        })
    }

    #[test]
    fn a_new_master_is_detected() {
        let source = watched("N", [6379, 6379]);
        let found = Sentinels::discover(&source.address, &mut source.connect());
        let mut before = found.expect("a reply").expect("Sentinels");
        assert_eq!((before.count(), before.views.len()), (2, 2));
        // The later hellos arrive on a separate connection.
        for (port, expected) in [(6379, true), (6380, false)] {
            before.hellos = watched("N", [6379, port]).connect();
            before.hellos.send(&[b"SUBSCRIBE", CHANNEL]).expect("a connection");
            let views = before.listen(HELLO_TIMEOUT).expect("hellos");
            assert_eq!(views == before.views, expected, "{port}");
        }
    }

    #[test]
    fn only_blocked_sentinel_connections_are_killed() {
        let requests = |flags| {
            let source = watched(flags, [6379, 6379]);
            kill_blocked(&mut source.connect()).expect("a reply");
            source.changes()
        };
        assert_eq!(requests("N"), ["CLIENT LIST"]);
        assert_eq!(requests("b"), ["CLIENT LIST", "CLIENT KILL ID 0", "CLIENT KILL ID 1"]);
    }

    #[test]
    fn unidentifiable_sentinels_are_an_error() {
        let queries = AtomicUsize::new(0);
        let source = Fake::start(move |request| match request {
            "CLIENT LIST" => bulk("id=1 name= flags=N cmd=ping\n"),
            _ if request.starts_with("PUBSUB NUMSUB") => {
                let count = queries.fetch_add(1, Ordering::Relaxed);
                format!("*2\r\n$18\r\n__sentinel__:hello\r\n:{count}\r\n")
            }
            _ => "+PONG\r\n".into(),
        });
        let mut control = source.connect();
        let mut discover = || Sentinels::discover(&source.address, &mut control);
        assert_matches!(discover(), Ok(None));
        assert_matches!(discover(), Err(Error::Usage(what)) if what.contains("CLIENT SETNAME"));
    }
}
