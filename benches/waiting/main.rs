//! Benchmark of blocked, subscribed and tracking clients: memory per client, and the latency from a write to the
//! notification.
//!
//! The clients connect to a follower and the writes go to the leader, so every notification crosses the cluster.
//! Latency is measured at the clients and includes the sockets. A write that wakes no client is the baseline.
//!
//! `benches/waiting/run` starts a cluster and prints the table.

mod client;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use client::Client;

/// Requests in a pipeline.
const PIPELINE: usize = 1000;
/// Number of messages or invalidations broadcast to all clients.
const ROUNDS: usize = 20;

/// A node's client address and process id.
struct Node {
    address: SocketAddr,
    pid: u32,
}

impl Node {
    fn parse(text: &str) -> Node {
        let (address, pid) = text.split_once('@').expect("address@process");
        let address = address.parse().expect("an address");
        Node { address, pid: pid.parse().expect("the number of a process") }
    }

    fn connect(&self) -> Client {
        Client::connect(self.address)
    }

    fn resident_bytes(&self) -> usize {
        quorate_benches::resident_bytes(self.pid)
    }
}

fn main() {
    let nodes: Vec<Node> =
        std::env::args().skip(1).filter(|arg| arg.contains('@')).map(|arg| Node::parse(&arg)).collect();
    // `cargo test` and `cargo bench` by themselves have no cluster to measure.
    let [follower, .., leader] = nodes.as_slice() else { return println!("run benches/waiting/run") };
    let clients = setting("CLIENTS", 10_000);
    let mut writer = leader.connect();
    writer.call(&["CONFIG", "SET", "maxclients", &(clients + 100).to_string()]);
    println!("| what | cost |");
    println!("|---|---|");
    let quiet = latencies(&mut writer, |writer, i| {
        writer.call(&["RPUSH", &format!("nobody:{i}"), "x"]);
    });
    row("RPUSH that nobody waits for", &quiet);
    blocked_clients(follower, leader, &mut writer, clients);
    pubsub(follower, &mut writer, clients);
    tracking(follower, &mut writer, clients);
}

/// Measures clients that each block on their own list.
fn blocked_clients(follower: &Node, leader: &Node, writer: &mut Client, clients: usize) {
    let before = [follower, leader].map(Node::resident_bytes);
    let mut idle: Vec<Client> = (0..clients).map(|_| follower.connect()).collect();
    for client in &mut idle {
        client.call(&["PING"]);
    }
    let connected = [follower, leader].map(Node::resident_bytes);
    for (i, client) in idle.iter_mut().enumerate() {
        client.send(&["BLPOP", &format!("queue:{i}"), "0"]);
    }
    wait_for_info(writer, &format!("quorate_waiters:{clients}"));
    let waits = [follower, leader].map(Node::resident_bytes);
    let each = |from: usize, to: usize| format!("{} bytes", to.saturating_sub(from) / clients);
    println!("| a connection that has asked once, on its node | {} |", each(before[0], connected[0]));
    println!("| what it takes more while it waits, on its node | {} |", each(connected[0], waits[0]));
    println!("| and on each other node | {} |", each(connected[1], waits[1]));
    let single_count = writes().min(clients / 2);
    let times: Vec<Duration> = (0..single_count)
        .map(|i| {
            let started = Instant::now();
            writer.send(&["RPUSH", &format!("queue:{i}"), "x"]);
            idle[i].receive();
            let took = started.elapsed();
            writer.receive();
            took
        })
        .collect();
    row(&format!("from RPUSH on the leader to the element on a follower, {clients} wait"), &times);
    let rest = clients - single_count;
    let started = Instant::now();
    for i in single_count..clients {
        writer.queue(&["RPUSH", &format!("queue:{i}"), "x"]);
    }
    writer.flush();
    idle[single_count..].iter_mut().for_each(Client::receive);
    let took = started.elapsed();
    (0..rest).for_each(|_| writer.receive());
    println!("| one of {rest} wake-ups in one pipeline | {} |", micros(took / count(rest)));
}

/// Measures `PUBLISH` to no subscriber, to one, and to all clients.
fn pubsub(follower: &Node, writer: &mut Client, clients: usize) {
    let text = "x".repeat(32);
    let publish = ["PUBLISH", "news", &text];
    let mut subscribers: Vec<Client> = Vec::new();
    for wanted in [0, 1] {
        while subscribers.len() < wanted {
            let mut subscriber = follower.connect();
            subscriber.call(&["SUBSCRIBE", "news"]);
            subscribers.push(subscriber);
        }
        let times = latencies(writer, |writer, _| {
            writer.call(&publish);
            subscribers.iter_mut().for_each(Client::receive);
        });
        row(&format!("PUBLISH to {wanted} subscribers, until it is read"), &times);
        let started = Instant::now();
        (0..PIPELINE).for_each(|_| writer.queue(&publish));
        writer.flush();
        (0..PIPELINE).for_each(|_| writer.receive());
        subscribers.iter_mut().for_each(|subscriber| (0..PIPELINE).for_each(|_| subscriber.receive()));
        let took = started.elapsed() / count(PIPELINE);
        println!("| one of {PIPELINE} in a pipeline, to {wanted} subscribers | {} |", micros(took));
    }
    while subscribers.len() < clients {
        let mut subscriber = follower.connect();
        subscriber.send(&["SUBSCRIBE", "news"]);
        subscribers.push(subscriber);
    }
    subscribers.iter_mut().skip(1).for_each(Client::receive);
    let started = Instant::now();
    let mut answered = Duration::ZERO;
    for _ in 0..ROUNDS {
        let sent = Instant::now();
        writer.call(&publish);
        answered += sent.elapsed();
        subscribers.iter_mut().for_each(Client::receive);
    }
    let took = started.elapsed() / count(ROUNDS);
    println!(
        "| PUBLISH to {clients} subscribers, until it is answered | {} |",
        micros(answered / count(ROUNDS))
    );
    println!("| until all have read it | {} |", micros(took));
    println!("| of that for each of them | {} |", micros(took / count(clients)));
}

/// Measures the invalidation of a key that all clients track, and the overhead of tracking on other keys.
fn tracking(follower: &Node, writer: &mut Client, clients: usize) {
    let set = |writer: &mut Client| {
        let started = Instant::now();
        for _ in 0..20 {
            (0..PIPELINE).for_each(|i| writer.queue(&["SET", &format!("other:{i}"), "x"]));
            writer.flush();
            (0..PIPELINE).for_each(|_| writer.receive());
        }
        micros(started.elapsed() / count(20 * PIPELINE))
    };
    println!("| one of {PIPELINE} SET in a pipeline, nobody tracks | {} |", set(writer));
    let mut trackers: Vec<Client> = (0..clients).map(|_| follower.connect()).collect();
    for tracker in &mut trackers {
        tracker.call(&["HELLO", "3"]);
        tracker.call(&["CLIENT", "TRACKING", "ON"]);
        tracker.call(&["GET", "kept"]);
    }
    println!("| the same, {clients} track another key on another node | {} |", set(writer));
    let mut took = Duration::ZERO;
    for _ in 0..ROUNDS {
        let started = Instant::now();
        writer.call(&["SET", "kept", "x"]);
        trackers.iter_mut().for_each(Client::receive);
        took += started.elapsed();
        trackers.iter_mut().for_each(|tracker| tracker.send(&["GET", "kept"]));
        trackers.iter_mut().for_each(Client::receive);
    }
    let took = took / count(ROUNDS);
    println!("| SET of a key that {clients} keep, until all are told | {} |", micros(took));
    println!("| of that for each of them | {} |", micros(took / count(clients)));
}

/// Returns the latencies of sequential requests.
fn latencies(writer: &mut Client, mut request: impl FnMut(&mut Client, usize)) -> Vec<Duration> {
    let measure = |i| {
        let started = Instant::now();
        request(writer, i);
        started.elapsed()
    };
    (0..writes()).map(measure).collect()
}

/// Returns the number of individually timed writes.
fn writes() -> usize {
    setting("WRITES", 1000)
}

fn setting(name: &str, default: usize) -> usize {
    std::env::var(name).ok().and_then(|count| count.parse().ok()).unwrap_or(default)
}

fn row(what: &str, times: &[Duration]) {
    let mut times = times.to_vec();
    times.sort_unstable();
    let at = |percent: usize| micros(times[(times.len() * percent / 100).min(times.len() - 1)]);
    println!("| {what} | {}, of 99 in 100 at most {} |", at(50), at(99));
}

fn micros(time: Duration) -> String {
    format!("{:.1} µs", time.as_secs_f64() * 1e6)
}

fn count(of: usize) -> u32 {
    u32::try_from(of.max(1)).expect("few")
}

/// Waits until the node's `INFO` contains `line`.
fn wait_for_info(client: &mut Client, line: &str) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !client.text(&["INFO", "everything"]).lines().any(|found| found == line) {
        assert!(Instant::now() < deadline, "{line} does not come");
        std::thread::sleep(Duration::from_millis(20));
    }
}
