//! Clients on a host of their own. Each asks one thing after the other, as those of `quorate chaos` do, and writes down
//! what it saw. They connect to any node, leave, and move on. Some ask another node each time, at once after a reply: so
//! they see a node that is behind.
//!
//! To add a kind of operation: an `Action` and its checker in `quorate-history`, its command in `commands.rs` of
//! `quorate-chaos`, and who asks it in `generator.rs` there. Then live clusters are tested with it as well.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::Mutex;
use quorate_chaos::{
    Generator, RecordingClient, RequestError, SharedState, Transport, Workload, execute, message_payload,
    read_all,
};
use quorate_history::{Action, Outcome, Reply};
use quorate_resp::{Value, encode_request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::history::SharedRecord;
use crate::port::CLIENT_PORT;
use crate::sim::sockets::Stream;
use crate::world::{Seeds, between};

/// The number of the clients' host.
pub(crate) const HOST: u32 = 0;

/// For a connection to be taken.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long most clients wait for a reply: longer than a node holds requests while there is no leader.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest pause of clients that ask all the time, in milliseconds.
pub(crate) const PAUSE_BUSY: u64 = 4;
/// The longest pause of clients while nothing happens to the cluster, in milliseconds.
const PAUSE_CALM: u64 = 1_500;
/// After an error, and between two attempts to connect.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// Bytes of the largest value that is there for its weight.
const LARGE_VALUE_BYTES_MAX: u64 = 3_000;
/// A subscriber that hears nothing for so long connects again.
const SUBSCRIBER_TIMEOUT: Duration = Duration::from_secs(2);

/// What the clients share, with each other and with the run.
pub(crate) struct Clients {
    pub(crate) record: SharedRecord,
    pub(crate) seeds: Arc<Seeds>,
    pub(crate) common: SharedState,
    pub(crate) nodes: u32,
    /// The longest pause between two requests of a client, in milliseconds.
    pub(crate) pause_max: u64,
    /// Whether something happens to the cluster, or is about to. Requests at other times find little, so there are few.
    pub(crate) is_busy: AtomicBool,
    /// Whether clients send nothing for now.
    pub(crate) is_quiet: AtomicBool,
    /// Ends all long pauses.
    pub(crate) wake: Notify,
    /// Whether some read with `CLIENT READMODE LEASE`.
    pub(crate) has_leases: bool,
    pub(crate) next_client: AtomicU32,
    pub(crate) next_connection: AtomicU32,
    /// Nodes that are to answer a client, from now on.
    pub(crate) to_probe: Mutex<Vec<u32>>,
    /// How many of them have.
    pub(crate) answering: AtomicU32,
    /// Ends the load.
    pub(crate) should_stop: AtomicBool,
    /// Clients of the load that run.
    pub(crate) running: AtomicU32,
    /// Has everything read that the load was about.
    pub(crate) start_final_reads: AtomicBool,
    /// All is read.
    pub(crate) final_reads_done: AtomicBool,
}

impl Clients {
    /// Between two requests of a client.
    async fn pause(&self, busy_max: u64) {
        if !self.is_busy.load(Ordering::Relaxed) && !self.should_stop.load(Ordering::Relaxed) {
            let _either = timeout(between(&self.seeds, 0, PAUSE_CALM), self.wake.notified()).await;
        }
        sleep(between(&self.seeds, 0, busy_max)).await;
        while self.is_quiet.load(Ordering::Relaxed) {
            self.wake.notified().await;
        }
    }
}

/// All that happens on the clients' host.
pub(crate) async fn run(load: Arc<Clients>, clients: Vec<Workload>) {
    for kind in clients {
        load.running.fetch_add(1, Ordering::Relaxed);
        tokio::spawn(work(Arc::clone(&load), kind));
    }
    tokio::spawn(listen(Arc::clone(&load)));
    for _ in 0..2 {
        tokio::spawn(write_large_values(Arc::clone(&load)));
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
    // Whoever hears this one should have heard all before it.
    let (channel, message) = (load.common.channel(), load.common.unique());
    reader.perform(Action::Publish { channel, message }).await;
    sleep(Duration::from_millis(50)).await;
    load.final_reads_done.store(true, Ordering::Relaxed);
}

/// Asks until it is enough.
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

/// Writes values of many sectors, so that records are torn and logs grow. Nobody reads them but the nodes, whose states are
/// compared.
async fn write_large_values(load: Arc<Clients>) {
    let seeds = Arc::clone(&load.seeds);
    let mut line = None;
    while !load.should_stop.load(Ordering::Relaxed) {
        load.pause(100).await;
        let value = "x".repeat(seeds.below(LARGE_VALUE_BYTES_MAX) as usize);
        let key = format!("weight{}", seeds.below(3));
        let mut open: SimConnection = match line.take() {
            Some(open) => open,
            None => match connect(1 + seeds.below(u64::from(load.nodes)) as u32).await {
                Ok(open) => open,
                Err(_) => continue,
            },
        };
        let answer = async {
            open.send(&[&["SET", &key, &value]]).await?;
            open.reply().await
        };
        if timeout(CONNECT_TIMEOUT, answer).await.is_ok_and(|answer| answer.is_ok()) {
            line = Some(open);
        }
    }
}

/// Asks one node until it has answered a read and a write.
async fn probe(load: Arc<Clients>, node: u32) {
    loop {
        let answer = async {
            let mut line = connect(node).await?;
            line.send(&[&["EXISTS", "probe"], &["INCR", "probe"]]).await?;
            line.reply().await?;
            line.reply().await
        };
        if timeout(CONNECT_TIMEOUT, answer).await.is_ok_and(|answer| answer.is_ok()) {
            load.answering.fetch_add(1, Ordering::Relaxed);
            return;
        }
        sleep(RETRY_BACKOFF).await;
    }
}

/// Listens to the channel until all is read, and subscribes again whenever it hears nothing.
async fn listen(load: Arc<Clients>) {
    let mut client = Client::new(&load);
    let channel = load.common.channel();
    while !load.final_reads_done.load(Ordering::Relaxed) {
        client.perform(Action::Subscribe { channel: channel.clone() }).await;
        let Some((_, mut open)) = client.open.pop_first() else { continue };
        while let Ok(Ok(value)) = timeout(SUBSCRIBER_TIMEOUT, open.line.value()).await {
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
    let connected = timeout(CONNECT_TIMEOUT, Stream::connect(node, CLIENT_PORT)).await;
    Ok(SimConnection { stream: connected.map_err(|_| io::ErrorKind::TimedOut)??, received: BytesMut::new() })
}

/// A connection that speaks RESP.
pub(crate) struct SimConnection {
    stream: Stream,
    received: BytesMut,
}

impl SimConnection {
    /// Has its node answer reads alone while it has a lease. False if it did not say so in time.
    async fn reads_by_lease(&mut self) -> bool {
        let answer = async {
            self.send(&[&["CLIENT", "READMODE", "LEASE"]]).await?;
            self.reply().await
        };
        timeout(CONNECT_TIMEOUT, answer).await.is_ok_and(|answer| answer.is_ok())
    }

    async fn value(&mut self) -> io::Result<Value> {
        loop {
            let broken = |_| io::Error::from(io::ErrorKind::InvalidData);
            if let Some(value) = Value::decode(&mut self.received).map_err(broken)? {
                return Ok(value);
            }
            if self.stream.reader.read_buf(&mut self.received).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}

impl Transport for SimConnection {
    async fn send(&mut self, requests: &[&[&str]]) -> io::Result<()> {
        let mut out = BytesMut::new();
        for words in requests {
            encode_request(words.iter().map(|word| word.as_bytes()), &mut out);
        }
        self.stream.writer.write_all(&out).await
    }

    async fn reply(&mut self) -> Result<Value, RequestError> {
        let value = self.value().await?;
        match value.as_error() {
            Some(text) => Err(RequestError::Rejected(String::from_utf8_lossy(text).into_owned())),
            None => Ok(value),
        }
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
    /// Which node is next.
    next_server: u32,
    /// Whether it asks another node each time.
    roams: bool,
    /// Whether its nodes are to answer reads alone.
    wants_leases: bool,
    /// Its connections, by the place of their node among the history's servers.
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

    /// A connection to the next node that takes it; none if none does for long.
    async fn connect(&mut self) -> Option<OpenConnection> {
        for _ in 0..100 {
            let server = self.next_server % self.load.nodes;
            if let Ok(mut line) = connect(server + 1).await
                && (!self.wants_leases || line.reads_by_lease().await)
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
        // Some leave between two requests, some in the middle of one.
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
        let mut reply = None;
        self.load.record.lock().ended(number, |at| match result {
            Ok(Ok(answer)) => {
                reply = Some(answer.clone());
                Outcome::Answered(at, answer)
            }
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
