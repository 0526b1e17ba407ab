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
        let clients = match control.call(&[b"CLIENT", b"LIST"]) {
            Ok(clients) => clients,
            // A source that refuses this refuses the pause too.
            Err(Error::Rejected { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        let marks: BTreeSet<_> =
            sentinels_in(&clients).iter().filter_map(Client::id_prefix).map(str::to_owned).collect();
        if marks.is_empty() {
            return if hello_subscribers(control)? == 0 {
                Ok(None)
            } else {
                Err(unidentified_error(control.name()))
            };
        }
        let mut greetings = Connection::open(source)?;
        greetings.call(&[b"SUBSCRIBE", CHANNEL])?;
        let mut sentinels = Sentinels {
            source: source.clone(),
            hellos: greetings,
            id_prefixes: marks,
            views: BTreeMap::new(),
        };
        sentinels.views = sentinels.listen()?;
        Ok(Some(sentinels))
    }

    pub(crate) fn count(&self) -> usize {
        self.id_prefixes.len()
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
        let views = self.listen()?;
        for (key @ (_, name), view) in &views {
            if self.views.get(key).is_some_and(|before| before != view) {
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
    fn listen(&mut self) -> Result<BTreeMap<(String, String), View>, Error> {
        let deadline = Instant::now() + HELLO_TIMEOUT;
        let (mut views, mut silent) = (BTreeMap::new(), self.id_prefixes.clone());
        while !silent.is_empty() {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(Error::Diverged(format!(
                    "{} of {} Sentinels that monitor the source are unresponsive and may have promoted another \
                     master; check them and run the import again",
                    silent.len(),
                    self.id_prefixes.len()
                )));
            }
            let Some(message) = self.hellos.receive_within(left)? else { continue };
            if let Some((id, name, view)) = parse_hello(&message) {
                silent.retain(|mark| !id.starts_with(mark.as_str()));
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
            let _panicked = thread.join();
        }
    }
}

/// Kills the Sentinels' connections that the pause blocks.
fn kill_blocked(control: &mut Connection) -> Result<(), Error> {
    let clients = control.call(&[b"CLIENT", b"LIST"])?;
    for client in sentinels_in(&clients).iter().filter(|client| client.is_blocked()) {
        match control.call(&[b"CLIENT", b"KILL", b"ID", client.id.as_bytes()]) {
            // It may have closed already.
            Ok(_) | Err(Error::Rejected { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// A Sentinel's command connection, as `CLIENT LIST` shows it.
#[derive(Debug, Default)]
struct Client {
    id: String,
    name: String,
    flags: String,
}

impl Client {
    /// Returns the prefix of the run id from the name `sentinel-PREFIX-cmd`.
    fn id_prefix(&self) -> Option<&str> {
        self.name.strip_prefix("sentinel-")?.strip_suffix("-cmd")
    }

    fn is_blocked(&self) -> bool {
        self.flags.contains('b')
    }
}

fn sentinels_in(clients: &Value) -> Vec<Client> {
    let lines = String::from_utf8_lossy(clients.as_bytes().unwrap_or_default());
    lines.lines().map(client).filter(|client| client.id_prefix().is_some()).collect()
}

fn client(line: &str) -> Client {
    let mut client = Client::default();
    for (field, value) in line.split(' ').filter_map(|pair| pair.split_once('=')) {
        match field {
            "id" => client.id = value.to_owned(),
            "name" => client.name = value.to_owned(),
            "flags" => client.flags = value.to_owned(),
            _ => {}
        }
    }
    client
}

/// Returns the number of subscribers of the hello channel.
fn hello_subscribers(control: &mut Connection) -> Result<i64, Error> {
    match control.call(&[b"PUBSUB", b"NUMSUB", CHANNEL]) {
        Ok(counts) => Ok(counts.as_array().and_then(|counts| counts.get(1)?.as_integer()).unwrap_or(0)),
        Err(Error::Rejected { .. }) => Ok(0),
        Err(error) => Err(error),
    }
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
    let [_, _, id, _, name, host, port, epoch] = fields[..] else { return None };
    Some((
        id.to_owned(),
        name.to_owned(),
        View { address: format!("{host}:{port}"), epoch: epoch.to_owned() },
    ))
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::fake::{Fake, bulk};

    const IDS: [&str; 2] = ["1111111122222222", "3333333344444444"];

    /// A source with two Sentinels. Each hello reports the next of `ports` as the master's.
    fn watched(flags: &'static str, ports: Vec<u16>) -> Fake {
        let ports = Mutex::new(ports.into_iter());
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
                let said = "*3\r\n$9\r\nsubscribe\r\n$18\r\n__sentinel__:hello\r\n:1\r\n".to_owned();
                let ports = ports.lock().expect("no panic").by_ref().collect::<Vec<_>>();
                let greetings = ports.chunks(2).flat_map(|both| IDS.iter().zip(both));
                said + &greetings
                    .map(|(id, port)| {
                        let text = format!("10.0.0.1,26379,{id},0,mymaster,10.0.0.2,{port},3");
                        format!("*3\r\n$7\r\nmessage\r\n$18\r\n__sentinel__:hello\r\n{}", bulk(&text))
                    })
                    .collect::<String>()
            }
            _ => "+PONG\r\n".into(),
        })
    }

    fn sentinels(source: &Fake) -> Sentinels {
        let mut control = Connection::open(&source.address).expect("a connection");
        Sentinels::discover(&source.address, &mut control).expect("an answer").expect("Sentinels")
    }

    #[test]
    fn another_master_is_noticed() {
        let source = watched("N", vec![6379, 6379]);
        let mut before = sentinels(&source);
        assert_eq!((before.count(), before.views.len()), (2, 2));
        // The later hellos arrive on a separate connection.
        for (port, expected) in [(6379, true), (6380, false)] {
            let later = watched("N", vec![6379, port]);
            let mut greetings = Connection::open(&later.address).expect("a connection");
            greetings.queue(&[b"SUBSCRIBE", CHANNEL]).expect("room");
            greetings.flush().expect("a connection");
            before.hellos = greetings;
            let views = before.listen().expect("greetings");
            assert_eq!(views == before.views, expected, "{port}");
        }
    }

    #[test]
    fn only_blocked_sentinel_connections_are_killed() {
        let source = watched("N", vec![6379, 6379]);
        let mut control = Connection::open(&source.address).expect("a connection");
        kill_blocked(&mut control).expect("an answer");
        assert_eq!(source.changes(), ["CLIENT LIST"]);
        let source = watched("b", vec![6379, 6379]);
        let mut control = Connection::open(&source.address).expect("a connection");
        kill_blocked(&mut control).expect("an answer");
        assert_eq!(source.changes(), ["CLIENT LIST", "CLIENT KILL ID 0", "CLIENT KILL ID 1"]);
    }

    #[test]
    fn unidentifiable_sentinels_are_an_error() {
        let asked = AtomicUsize::new(0);
        let source = Fake::start(move |request| match request {
            "CLIENT LIST" => bulk("id=1 name= flags=N cmd=ping\n"),
            _ if request.starts_with("PUBSUB NUMSUB") => {
                let count = asked.fetch_add(1, Ordering::Relaxed);
                format!("*2\r\n$18\r\n__sentinel__:hello\r\n:{count}\r\n")
            }
            _ => "+PONG\r\n".into(),
        });
        let mut control = Connection::open(&source.address).expect("a connection");
        let mut look = || Sentinels::discover(&source.address, &mut control);
        assert!(matches!(look(), Ok(None)));
        assert!(matches!(look(), Err(Error::Usage(what)) if what.contains("CLIENT SETNAME")));
    }
}
