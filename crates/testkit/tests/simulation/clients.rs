//! The simulated clients, on their own host. Like those of `quorate chaos`, each performs one operation at a time and
//! records the outcome. They connect to any node, disconnect and move on. Some switch nodes right after each reply,
//! which exposes a node that is behind. The clients in [`pipelines`] send without waiting for replies.
//!
//! To add a kind of operation: an `Action` and its checker in `quorate-history`, then its command in `commands.rs` and
//! its generation in `generator.rs` of `quorate-chaos`. Live clusters are then tested with it too.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_chaos::{
    Generator, RecordingClient, RequestError, SharedState, Transport, Workload, execute, message_payload,
    read_all,
};
use quorate_client::{AsyncConnection, Codec, checked};
use quorate_history::{Action, KeyOp, Outcome, Reply};
use quorate_resp::Value;
use tokio::io::{Join, join};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::history::SharedRecord;
use crate::invariants::beliefs;
use crate::port::CLIENT_PORT;
use crate::sim::sockets::{Reader, Stream, Writer};
use crate::world::{Seeds, between};
use crate::{logins, pipelines};

/// The number of the clients' host.
pub(crate) const HOST: u32 = crate::sim::network::CLIENTS_HOST;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// The usual reply timeout. It is longer than a node holds requests while there is no leader.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest pause between requests of busy clients, in milliseconds.
pub(crate) const PAUSE_BUSY: u64 = 4;
/// The longest pause between requests while nothing happens to the cluster, in milliseconds.
const PAUSE_CALM: u64 = 1_500;
/// The pause after an error or a failed connection attempt.
pub(crate) const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// The maximum size of the values that `write_large_values` writes.
const LARGE_VALUE_BYTES_MAX: u64 = 3_000;
/// A subscriber that receives nothing for this long reconnects.
const SUBSCRIBER_TIMEOUT: Duration = Duration::from_secs(2);

/// State shared by the clients and the run.
pub(crate) struct Clients {
    pub(crate) record: SharedRecord,
    pub(crate) seeds: Arc<Seeds>,
    pub(crate) common: SharedState,
    pub(crate) nodes: u32,
    /// The longest pause between two requests of a client, in milliseconds.
    pub(crate) pause_max: u64,
    /// Set around faults and elections. Requests at other times find few bugs, so they are rare.
    pub(crate) is_busy: AtomicBool,
    /// Suspends all requests.
    pub(crate) is_quiet: AtomicBool,
    /// Ends all long pauses.
    pub(crate) wake: Notify,
    /// Whether some clients use `CLIENT READMODE LEASE`.
    pub(crate) has_leases: bool,
    /// Whether the cluster has the feature level at which it judges requests at their position.
    pub(crate) judges_requests: AtomicBool,
    pub(crate) next_client: AtomicU32,
    pub(crate) next_connection: AtomicU32,
    /// The nodes to start probing.
    pub(crate) to_probe: Mutex<Vec<u32>>,
    /// The number of nodes that have served their probe.
    pub(crate) serving: AtomicU32,
    /// The first wrong belief of a client about its connection.
    pub(crate) misled: Mutex<Option<String>>,
    /// Ends the workload.
    pub(crate) should_stop: AtomicBool,
    /// The number of workload clients that are still running.
    pub(crate) running: AtomicU32,
    /// Starts the final reads.
    pub(crate) start_final_reads: AtomicBool,
    /// The final reads are done.
    pub(crate) final_reads_done: AtomicBool,
}

impl Clients {
    /// Waits between two requests of a client.
    pub(crate) async fn pause(&self, busy_max: u64) {
        if !self.is_busy.load(Ordering::Relaxed) && !self.should_stop.load(Ordering::Relaxed) {
            let _ = timeout(between(&self.seeds, 0, PAUSE_CALM), self.wake.notified()).await;
        }
        sleep(between(&self.seeds, 0, busy_max)).await;
        while self.is_quiet.load(Ordering::Relaxed) {
            self.wake.notified().await;
        }
    }
}

/// The main task of the clients' host. `keeps_writes` says that no write may be lost or rejected for lack of memory.
pub(crate) async fn run(load: Arc<Clients>, clients: Vec<Workload>, keeps_writes: bool) {
    for kind in clients {
        load.running.fetch_add(1, Ordering::Relaxed);
        tokio::spawn(work(Arc::clone(&load), kind));
    }
    if load.has_leases {
        load.running.fetch_add(1, Ordering::Relaxed);
        tokio::spawn(read_after_writes(Arc::clone(&load)));
    }
    tokio::spawn(listen(Arc::clone(&load)));
    tokio::spawn(beliefs::run(Arc::clone(&load), keeps_writes));
    for _ in 0..2 {
        tokio::spawn(write_large_values(Arc::clone(&load)));
    }
    load.running.fetch_add(1, Ordering::Relaxed);
    tokio::spawn(pipelines::run(Arc::clone(&load)));
    if keeps_writes {
        tokio::spawn(logins::run(Arc::clone(&load)));
    }
    while !load.start_final_reads.load(Ordering::Relaxed) {
        sleep(Duration::from_millis(20)).await;
        let nodes = std::mem::take(&mut *load.to_probe.lock());
        for node in nodes {
            tokio::spawn(probe(Arc::clone(&load), node));
        }
    }
    let operations = load.record.lock().history.operations.clone();
    let mut reader = Client::new(&load);
    read_all(&mut reader, &operations).await;
    // A subscriber that receives this message should have received all earlier ones.
    let (channel, message) = (load.common.channel(), load.common.unique());
    reader.perform(Action::Publish { channel, message }).await;
    sleep(Duration::from_millis(50)).await;
    load.final_reads_done.store(true, Ordering::Relaxed);
}

/// Performs operations until the workload ends.
async fn work(load: Arc<Clients>, kind: Workload) {
    let mut client = Client::new(&load);
    let mut generator = Generator::new(kind, load.seeds.draw(), &load.common);
    while !load.should_stop.load(Ordering::Relaxed) {
        if let Some(action) = generator.next_action() {
            let reply = client.perform(action.clone()).await;
            generator.observe(&action, reply.as_ref());
            if client.roams && reply.is_some() && generator.below(2) > 0 {
                client.next_server += 1;
                continue;
            }
        }
        load.pause(load.pause_max).await;
    }
    load.running.fetch_sub(1, Ordering::Relaxed);
}

/// Reads a key under a lease as soon as a script or a command has written it, often before the reader's node knows of the
/// commit. Random clients rarely hit that moment.
async fn read_after_writes(load: Arc<Clients>) {
    let (mut reader, mut writer) = (Client { wants_leases: true, ..Client::new(&load) }, Client::new(&load));
    let action = |op| Action::Key { key: "leased".to_owned(), op };
    while !load.should_stop.load(Ordering::Relaxed) {
        // This read obtains the lease.
        if let Some(old) = reader.perform(action(KeyOp::Get)).await {
            // A value that ends with an even digit is compared and set by a script.
            let (old, new) = (old.as_text().map(str::to_owned), format!("{}-0", load.common.unique()));
            let write = if load.seeds.below(2) == 0 { KeyOp::Compare(old, new) } else { KeyOp::Set(new) };
            writer.perform(action(write)).await;
            reader.perform(action(KeyOp::Get)).await;
        }
        load.pause(100).await;
    }
    load.running.fetch_sub(1, Ordering::Relaxed);
}

/// Writes values that span many sectors, so that records get torn and logs grow. No client reads them, but the nodes'
/// states are compared.
async fn write_large_values(load: Arc<Clients>) {
    let seeds = Arc::clone(&load.seeds);
    let mut line = None;
    while !load.should_stop.load(Ordering::Relaxed) {
        load.pause(100).await;
        let value = "x".repeat(seeds.below(LARGE_VALUE_BYTES_MAX) as usize);
        let key = format!("weight{}", seeds.below(3));
        let mut open: SimConnection = match line.take() {
            Some(open) => open,
            None => match connect(seeds.node(load.nodes)).await {
                Ok(open) => open,
                Err(_) => continue,
            },
        };
        if open.succeeds(&["SET", &key, &value]).await {
            line = Some(open);
        }
    }
}

/// Probes a node until it has served a read and a write.
async fn probe(load: Arc<Clients>, node: u32) {
    loop {
        let reply = async {
            let mut line = connect(node).await?;
            line.send(&[&["EXISTS", "probe"], &["INCR", "probe"]]).await?;
            line.reply().await?;
            line.reply().await
        };
        if timeout(CONNECT_TIMEOUT, reply).await.is_ok_and(|reply| reply.is_ok()) {
            load.serving.fetch_add(1, Ordering::Relaxed);
            return;
        }
        sleep(RETRY_BACKOFF).await;
    }
}

/// Subscribes until the final reads are done, and resubscribes after a timeout.
async fn listen(load: Arc<Clients>) {
    let mut client = Client::new(&load);
    let channel = load.common.channel();
    while !load.final_reads_done.load(Ordering::Relaxed) {
        client.perform(Action::Subscribe { channel: channel.clone() }).await;
        let Some((_, mut open)) = client.open.pop_first() else { continue };
        while let Ok(Ok(value)) = timeout(SUBSCRIBER_TIMEOUT, open.line.0.receive()).await {
            if let Some(text) = message_payload(&value) {
                let action = Action::Receive { channel: channel.clone() };
                let mut record = load.record.lock();
                let number = record.called(client.number, open.connection, open.server, action);
                record.ended(number, |at| Outcome::Answered(at, Reply::text(text)));
            }
        }
        client.next_server += 1;
    }
}

pub(crate) async fn connect(node: u32) -> io::Result<SimConnection> {
    open_stream(node).await.map(SimConnection::from)
}

pub(crate) async fn open_stream(node: u32) -> io::Result<Stream> {
    let connected = timeout(CONNECT_TIMEOUT, Stream::connect(node, CLIENT_PORT)).await;
    connected.map_err(|_| io::ErrorKind::TimedOut)?
}

/// A RESP connection on the simulated network.
pub(crate) struct SimConnection(AsyncConnection<Join<Reader, Writer>>);

impl From<Stream> for SimConnection {
    fn from(Stream { reader, writer, .. }: Stream) -> SimConnection {
        SimConnection(AsyncConnection::new(join(reader, writer), Codec::default()))
    }
}

impl SimConnection {
    /// Sends a request, and returns whether it succeeds in time.
    pub(crate) async fn succeeds(&mut self, request: &[&str]) -> bool {
        let reply = async {
            self.send(&[request]).await?;
            self.reply().await
        };
        timeout(CONNECT_TIMEOUT, reply).await.is_ok_and(|reply| reply.is_ok())
    }
}

impl Transport for SimConnection {
    async fn send(&mut self, requests: &[&[&str]]) -> io::Result<()> {
        requests.iter().for_each(|args| self.0.codec().queue(args));
        self.0.flush().await
    }

    async fn reply(&mut self) -> Result<Value, RequestError> {
        Ok(checked(self.0.receive().await?)?)
    }
}

struct OpenConnection {
    line: SimConnection,
    connection: u32,
    server: u32,
}

struct Client {
    load: Arc<Clients>,
    number: u32,
    next_server: u32,
    /// Whether it switches nodes between requests.
    roams: bool,
    /// Whether it uses lease reads.
    wants_leases: bool,
    /// Its connections, by the node's index in the history's servers.
    open: BTreeMap<u32, OpenConnection>,
}

impl Client {
    fn new(load: &Arc<Clients>) -> Client {
        let number = load.next_client.fetch_add(1, Ordering::Relaxed);
        let (roams, wants_leases) = (load.seeds.below(3) == 0, load.has_leases && load.seeds.below(2) == 0);
        Client {
            load: Arc::clone(load),
            number,
            next_server: number,
            roams,
            wants_leases,
            open: BTreeMap::new(),
        }
    }

    /// Connects to the next reachable node. Returns `None` after 100 attempts.
    async fn connect(&mut self) -> Option<OpenConnection> {
        for _ in 0..100 {
            let server = self.next_server % self.load.nodes;
            if let Ok(mut line) = connect(server + 1).await
                && (!self.wants_leases || line.succeeds(&["CLIENT", "READMODE", "LEASE"]).await)
            {
                let connection = self.load.next_connection.fetch_add(1, Ordering::Relaxed);
                return Some(OpenConnection { line, connection, server });
            }
            self.next_server += 1;
            sleep(RETRY_BACKOFF).await;
        }
        None
    }
}

impl RecordingClient for Client {
    async fn perform(&mut self, action: Action) -> Option<Reply> {
        let seeds = Arc::clone(&self.load.seeds);
        // Some clients disconnect between requests, and some in the middle of one.
        if seeds.below(30) == 0 {
            self.open.remove(&(self.next_server % self.load.nodes));
            self.next_server += 1;
        }
        let reply_timeout = if seeds.below(30) == 0 { between(&seeds, 1, 300) } else { REPLY_TIMEOUT };
        let mut open = match self.open.remove(&(self.next_server % self.load.nodes)) {
            Some(open) => open,
            None => self.connect().await?,
        };
        let (connection, server) = (open.connection, open.server);
        let number = self.load.record.lock().called(self.number, connection, server, action.clone());
        let result = timeout(reply_timeout, execute(&mut open.line, &action)).await;
        let reply = result.as_ref().ok().and_then(|result| result.as_ref().ok()).cloned();
        self.load.record.lock().ended(number, |at| match result {
            Ok(Ok(reply)) => Outcome::Answered(at, reply),
            Ok(Err(RequestError::Rejected(text))) => Outcome::Refused(at, text),
            Ok(Err(RequestError::Lost(_))) | Err(_) => Outcome::Unknown(at),
        });
        if reply.is_some() {
            self.open.insert(server, open);
        } else {
            self.next_server += 1;
            drop(open);
            sleep(RETRY_BACKOFF).await;
        }
        reply
    }
}
