//! A cluster of real processes on loopback, which tests can kill, pause and restart.

use std::fs::File;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use serde_json::Value as Json;
use tempfile::TempDir;

use crate::{Client, until};

/// Time for a cluster to start or a node to recover, on a busy machine.
pub const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Two segments are created at a node's first start.
const SEGMENT_BYTES: &str = "4mb";

/// A node's addresses, data directory and process, which may be dead.
#[derive(Debug)]
pub struct Node {
    /// The node number, from 1.
    pub number: u32,
    /// The client address.
    pub resp: SocketAddr,
    /// The admin API's address.
    pub admin: SocketAddr,
    /// The peer address.
    pub peer: SocketAddr,
    /// The data directory.
    pub data: PathBuf,
    arguments: Vec<String>,
    child: Option<Child>,
}

/// A cluster of processes.
#[derive(Debug)]
pub struct Cluster {
    binary: PathBuf,
    dir: TempDir,
    /// Arguments of every node, those that join later included.
    extra: Vec<String>,
    /// The nodes. Each node's number is its index plus one.
    pub nodes: Vec<Node>,
}

impl Cluster {
    /// Starts `count` nodes of `binary` with static peers, and waits until they are ready. Each gets the `extra`
    /// arguments.
    pub fn start(binary: impl AsRef<Path>, count: u32, extra: &[&str]) -> Cluster {
        let mut cluster = Cluster::prepare(binary, count, extra);
        cluster.start_all();
        cluster
    }

    /// As [`start`](Cluster::start), without starting anything.
    pub fn prepare(binary: impl AsRef<Path>, count: u32, extra: &[&str]) -> Cluster {
        let dir = TempDir::with_prefix("quorate-test").expect("a temporary directory");
        let extra = extra.iter().map(ToString::to_string).collect();
        // Allows checking that a new test fails on a released version.
        let binary =
            std::env::var_os("QUORATE_TEST_BINARY").map_or(binary.as_ref().to_owned(), PathBuf::from);
        let mut cluster = Cluster { binary, dir, extra, nodes: Vec::new() };
        let ports = free_ports(3 * count as usize);
        for (i, ports) in ports.chunks(3).enumerate() {
            cluster.nodes.push(cluster.node(i as u32 + 1, ports));
        }
        let peers: Vec<_> =
            cluster.nodes.iter().map(|node| format!("{}={}", node.number, node.peer)).collect();
        for node in &mut cluster.nodes {
            let number = node.number.to_string();
            node.arguments.extend(["--node".into(), number, "--peers".into(), peers.join(",")]);
            node.arguments.extend(cluster.extra.iter().cloned());
        }
        cluster
    }

    /// Starts another node, which joins through the first. Returns its index.
    pub fn join(&mut self) -> usize {
        let number = self.nodes.len() as u32 + 1;
        let mut node = self.node(number, &free_ports(3));
        let through = self.nodes[0].peer.to_string();
        node.arguments.extend(["--node".into(), number.to_string(), "--join".into(), through]);
        node.arguments.extend(self.extra.iter().cloned());
        self.nodes.push(node);
        let i = self.nodes.len() - 1;
        self.spawn(i);
        i
    }

    fn node(&self, number: u32, ports: &[SocketAddr]) -> Node {
        let data = self.dir.path().join(format!("node-{number}"));
        let text = |address: SocketAddr| address.to_string();
        let arguments = [
            ("--data-dir", data.display().to_string()),
            ("--resp-bind", text(ports[0])),
            ("--admin-bind", text(ports[1])),
            ("--peer-bind", text(ports[2])),
            // Segments are zero-filled before use, so large ones would dominate the tests' disk writes.
            ("--segment-bytes", SEGMENT_BYTES.to_owned()),
        ];
        let arguments = arguments.into_iter().flat_map(|(name, value)| [name.to_owned(), value]).collect();
        Node { number, resp: ports[0], admin: ports[1], peer: ports[2], data, arguments, child: None }
    }

    /// Starts all nodes, and waits until they are ready.
    pub fn start_all(&mut self) {
        (0..self.nodes.len()).for_each(|i| self.spawn(i));
        self.wait_ready();
    }

    /// Starts a node, and waits until every running node is ready.
    pub fn start_node(&mut self, i: usize) {
        self.spawn(i);
        self.wait_ready();
    }

    /// Starts a node's process.
    pub fn spawn(&mut self, i: usize) {
        let node = &self.nodes[i];
        assert!(node.child.is_none(), "node {} runs already", node.number);
        std::fs::create_dir_all(&node.data).expect("a data directory");
        let log = self.log_path(node.number);
        let log = File::options().create(true).append(true).open(log).expect("a log file");
        self.spawn_logging_to(i, log);
    }

    /// Starts a node's process with its log sent to `log`.
    pub fn spawn_logging_to(&mut self, i: usize, log: impl Into<OwnedFd>) {
        assert!(self.nodes[i].child.is_none(), "node {} runs already", self.nodes[i].number);
        let log = log.into();
        let child = self
            .command(i)
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a second handle of the log file"))
            .stderr(log)
            .spawn()
            .expect("the program starts");
        self.nodes[i].child = Some(child);
    }

    /// Returns the command that starts a node, without the test's `QUORATE_*` variables.
    pub fn command(&self, i: usize) -> Command {
        let mut command = self.binary_command();
        command.arg("serve").args(&self.nodes[i].arguments);
        command
    }

    /// Returns a command for the same binary, without arguments and without the test's `QUORATE_*` variables.
    pub fn binary_command(&self) -> Command {
        let mut command = Command::new(&self.binary);
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("QUORATE_") {
                command.env_remove(name);
            }
        }
        command
    }

    /// Adds arguments for a node's next start. If a flag repeats, the last one wins.
    pub fn add_args(&mut self, i: usize, arguments: &[&str]) {
        self.nodes[i].arguments.extend(arguments.iter().map(ToString::to_string));
    }

    /// Gives a node a new client port, from its next start on.
    pub fn move_clients(&mut self, i: usize) {
        let address = free_ports(1)[0];
        self.nodes[i].resp = address;
        self.add_args(i, &["--resp-bind", &address.to_string()]);
    }

    /// Gives nodes new peer addresses, from their next start on. The moved nodes get all current addresses; the other
    /// nodes' settings do not change.
    pub fn move_peers(&mut self, moved: &[usize]) {
        for (i, address) in moved.iter().zip(free_ports(moved.len())) {
            self.nodes[*i].peer = address;
            self.add_args(*i, &["--peer-bind", &address.to_string()]);
        }
        let name = |node: &Node| format!("{}={}", node.number, node.peer);
        let formed = self.nodes.iter().filter(|node| node.arguments.iter().any(|flag| flag == "--peers"));
        let (peers, through) =
            (formed.map(name).collect::<Vec<_>>().join(","), self.nodes[0].peer.to_string());
        for i in moved {
            let has_joined = self.nodes[*i].arguments.iter().any(|flag| flag == "--join");
            self.add_args(*i, &if has_joined { ["--join", &through] } else { ["--peers", &peers] });
        }
    }

    /// Makes a running node reload its certificates (SIGHUP).
    pub fn reload(&self, i: usize) {
        signal(self.nodes[i].child.as_ref().expect("it runs"), "-HUP");
    }

    /// Sends SIGTERM to a running node, without waiting for it to exit.
    pub fn terminate(&self, i: usize) {
        signal(self.nodes[i].child.as_ref().expect("it runs"), "-TERM");
    }

    /// Returns the test's temporary directory.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns whether a node's log contains `text`.
    pub fn has_logged(&self, i: usize, text: &str) -> bool {
        std::fs::read_to_string(self.log_path(self.nodes[i].number)).unwrap_or_default().contains(text)
    }

    /// Waits until a node's log contains `text`. Lines are written by a background thread, so they lag their events.
    pub fn wait_logged(&self, i: usize, text: &str) {
        until(&format!("node {i} logs {text:?}"), STARTUP_TIMEOUT, || self.has_logged(i, text).then_some(()));
    }

    /// Returns the flags that a node is started with.
    pub fn flags(&self, i: usize) -> &[String] {
        &self.nodes[i].arguments
    }

    /// `kill -9` of all nodes at once.
    pub fn kill_all(&mut self) {
        for child in self.nodes.iter_mut().filter_map(|node| node.child.as_mut()) {
            child.kill().expect("our own child can be killed");
        }
        for i in 0..self.nodes.len() {
            self.kill(i);
        }
    }

    /// Shuts a node down gracefully (SIGTERM), and waits for it to exit.
    pub fn stop(&mut self, i: usize) {
        let Some(mut child) = self.nodes[i].child.take() else { return };
        signal(&child, "-TERM");
        let what = format!("node {} exits after SIGTERM", self.nodes[i].number);
        until(&what, STARTUP_TIMEOUT, || child.try_wait().ok().flatten());
    }

    /// Deletes a dead node's data directory.
    pub fn lose_disk(&mut self, i: usize) {
        let node = &self.nodes[i];
        assert!(node.child.is_none(), "node {} runs", node.number);
        std::fs::remove_dir_all(&node.data).expect("the data directory can be removed");
    }

    /// `kill -9`.
    pub fn kill(&mut self, i: usize) {
        if let Some(mut child) = self.nodes[i].child.take() {
            child.kill().expect("our own child can be killed");
            child.wait().expect("our own child ends");
        }
    }

    /// Returns whether a node was started, and not killed or stopped since.
    pub fn is_running(&self, i: usize) -> bool {
        self.nodes[i].child.is_some()
    }

    /// Returns whether a node's process has exited by itself.
    pub fn has_exited(&mut self, i: usize) -> bool {
        self.exit_status(i).is_some()
    }

    /// Returns the exit status of a node's process, if it has exited by itself.
    pub fn exit_status(&mut self, i: usize) -> Option<ExitStatus> {
        self.nodes[i].child.as_mut()?.try_wait().ok().flatten()
    }

    /// Pauses a node's process (SIGSTOP), or resumes it.
    pub fn pause(&self, i: usize, paused: bool) {
        let Some(child) = &self.nodes[i].child else { return };
        signal(child, if paused { "-STOP" } else { "-CONT" });
        if paused {
            // The other threads keep running until the one that received the signal is scheduled.
            until("all threads have stopped", STARTUP_TIMEOUT, || is_stopped(child).then_some(()));
        }
    }

    /// Waits until every running node is ready.
    pub fn wait_ready(&self) {
        for node in self.nodes.iter().filter(|node| node.child.is_some()) {
            let what = format!("node {} serves\n{}", node.number, self.log_tail(node.number));
            until(&what, STARTUP_TIMEOUT, || node.get("/readyz").ok());
        }
    }

    fn log_path(&self, number: u32) -> PathBuf {
        self.dir.path().join(format!("node-{number}.log"))
    }

    /// Returns the end of a node's log, for failure messages.
    pub fn log_tail(&self, number: u32) -> String {
        let text = std::fs::read_to_string(self.log_path(number)).unwrap_or_default();
        let lines: Vec<_> = text.lines().rev().take(15).collect();
        lines.into_iter().rev().collect::<Vec<_>>().join("\n")
    }

    /// Returns the peak resident memory of a running node.
    pub fn peak_memory_bytes(&self, i: usize) -> u64 {
        self.status_bytes(i, "VmHWM:")
    }

    /// Returns the part of a node's resident memory that is mapped from files, which is mostly its executable.
    pub fn file_memory_bytes(&self, i: usize) -> u64 {
        self.status_bytes(i, "RssFile:")
    }

    fn status_bytes(&self, i: usize, field: &str) -> u64 {
        let pid = self.nodes[i].child.as_ref().expect("it runs").id();
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("its process exists");
        let line = status.lines().find_map(|line| line.strip_prefix(field)).expect("the node is alive");
        line.trim_end_matches("kB").trim().parse::<u64>().expect("kilobytes") << 10
    }

    /// Connects to a node, retrying until it accepts.
    pub fn client(&self, i: usize) -> Client {
        let address = self.nodes[i].resp;
        until("a node takes a connection", STARTUP_TIMEOUT, || Client::connect(address).ok())
    }

    /// Waits until the running nodes agree on a leader, and returns its index.
    pub fn leader(&self) -> usize {
        let running: Vec<_> = (0..self.nodes.len()).filter(|i| self.nodes[*i].child.is_some()).collect();
        self.leader_among(&running)
    }

    /// Waits until the given nodes agree on a leader among themselves, and returns its index.
    pub fn leader_among(&self, indexes: &[usize]) -> usize {
        until("the nodes agree on a leader", STARTUP_TIMEOUT, || {
            let leaders: Vec<_> = indexes
                .iter()
                .filter_map(|i| self.nodes[*i].get("/v1/node").ok()?["leader"].as_u64())
                .collect();
            let first = *leaders.first()?;
            let agreed = leaders.len() == indexes.len() && leaders.iter().all(|leader| *leader == first);
            // A node's id is its number plus 1000 for each time that it lost its disk.
            let position = usize::try_from(first % 1000).ok()?.checked_sub(1)?;
            (agreed && indexes.contains(&position)).then_some(position)
        })
    }

    /// Returns the index of a running follower.
    pub fn follower(&self) -> usize {
        let leader = self.leader();
        (0..self.nodes.len())
            .find(|i| *i != leader && self.nodes[*i].child.is_some())
            .expect("a running follower")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for node in &self.nodes {
                eprintln!("--- node {} ---\n{}", node.number, self.log_tail(node.number));
            }
        }
        for i in 0..self.nodes.len() {
            self.kill(i);
        }
    }
}

impl Node {
    /// Sends a GET request to the admin API.
    ///
    /// # Errors
    /// The request fails, or the status is an error. The text includes the response body.
    pub fn get(&self, path: &str) -> Result<Json, String> {
        self.request("GET", path, None)
    }

    /// Sends a request to the admin API.
    ///
    /// # Errors
    /// As for [`get`](Node::get).
    pub fn request(&self, method: &str, path: &str, body: Option<Json>) -> Result<Json, String> {
        let agent: ureq::Agent = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .timeout_global(Some(Duration::from_secs(30)))
            .build()
            .into();
        let url = format!("http://{}{path}", self.admin);
        let text = |error: ureq::Error| error.to_string();
        let response = match (method, body) {
            ("GET", _) => agent.get(url).call(),
            ("DELETE", _) => agent.delete(url).call(),
            ("PUT", Some(body)) => agent.put(url).send_json(body),
            ("PUT", None) => agent.put(url).send_empty(),
            (_, Some(body)) => agent.post(url).send_json(body),
            (_, None) => agent.post(url).send_empty(),
        };
        let mut response = response.map_err(text)?;
        let body = response.body_mut().read_to_string().map_err(text)?;
        if !response.status().is_success() {
            return Err(format!("{}: {body}", response.status()));
        }
        Ok(serde_json::from_str(&body).unwrap_or(Json::String(body)))
    }
}

fn signal(child: &Child, signal: &str) {
    let sent = Command::new("kill").args([signal, &child.id().to_string()]).status();
    assert!(sent.is_ok_and(|status| status.success()), "a signal to our own child");
}

/// Whether no thread of the process can run.
fn is_stopped(child: &Child) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{}/task", child.id())).into_iter().flatten().flatten();
    threads
        .filter_map(|thread| std::fs::read_to_string(thread.path().join("stat")).ok())
        .all(|stat| stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with(['T', 'Z', 'X'])))
}

/// The tests' port range. It is below the ephemeral range, so no outgoing connection takes the port of a dead node.
const PORT_MIN: u16 = 20_000;
const PORT_MAX: u16 = 30_000;

/// Returns free loopback ports. Another process may take one first, and the node then fails to bind. That is rare,
/// because each process starts at a different offset.
pub fn free_ports(count: usize) -> Vec<SocketAddr> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let span = PORT_MAX - PORT_MIN;
    let begin = u16::try_from(std::process::id() * 97 % u32::from(span)).expect("below the span");
    let next = || PORT_MIN + (begin + NEXT.fetch_add(1, Ordering::Relaxed) % span) % span;
    let mut held = Vec::new();
    for _ in 0..span {
        held.extend(TcpListener::bind(("127.0.0.1", next())));
        if held.len() == count {
            break;
        }
    }
    assert_eq!(held.len(), count, "free ports of loopback");
    held.iter().map(|listener| listener.local_addr().expect("a bound port has an address")).collect()
}
