//! A Quorate cluster owned by the run: one process and one data directory per node.
//!
//! No process outlives the run, because each one exits when its standard input closes.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Map, Value};

use crate::clock;
use crate::network::Network;

/// Offsets from the node's client port.
const ADMIN_PORT_OFFSET: u16 = 20;
const PEER_PORT_OFFSET: u16 = 40;
/// Name of the file with the cluster secret.
const SECRET_FILE: &str = "secret";
/// Time allowed for a graceful shutdown before the node is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// Size of each node's private disk: enough for a few log segments and snapshots, plus as much quarantined data.
const DISK_BYTES: u64 = 640 << 20;

/// Configuration of a cluster.
#[derive(Debug, Clone)]
pub struct ClusterOptions {
    /// Path of the `quorate` binary.
    pub program: PathBuf,
    /// Directory for data and logs. It is created if missing.
    pub dir: PathBuf,
    /// Number of nodes.
    pub nodes: u16,
    /// Node i, counted from 0, serves clients on this port plus i. Its admin port is 20 higher, its peer port 40.
    pub base_port: u16,
    /// Extra flags for `quorate serve`.
    pub serve_flags: Vec<OsString>,
    /// Gives each node its own disk and network namespace. Requires [`crate::enter_own_network`].
    pub own_hosts: bool,
    /// Path of libfaketime, to give each node its own wall clock. See [`crate::find_faketime`].
    pub faketime: Option<PathBuf>,
}

/// A running cluster.
#[derive(Debug)]
pub struct Cluster {
    options: ClusterOptions,
    children: Vec<Option<Child>>,
    pub(crate) network: Option<Network>,
}

/// A member, as reported by `quorate cluster status`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Member {
    pub(crate) id: u64,
    pub(crate) is_leader: bool,
}

impl Cluster {
    /// Starts all nodes, without waiting for them to be ready.
    ///
    /// # Errors
    /// A directory, the network or a process cannot be created.
    pub fn start(options: ClusterOptions) -> io::Result<Self> {
        fs::create_dir_all(&options.dir)?;
        let secret = options.dir.join(SECRET_FILE);
        if !secret.exists() {
            let mut random = [0; 32];
            File::open("/dev/urandom")?.read_exact(&mut random)?;
            let text: String = random.iter().map(|byte| format!("{byte:02x}")).collect();
            let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&secret)?;
            writeln!(file, "{text}")?;
        }
        let network = options.own_hosts.then(|| Network::create(options.nodes)).transpose()?;
        let count = usize::from(options.nodes);
        let mut cluster = Self { children: (0..count).map(|_| None).collect(), options, network };
        for node in 0..count {
            fs::create_dir_all(cluster.node_dir(node))?;
            if cluster.options.own_hosts {
                let size = format!("size={DISK_BYTES}");
                run_command(
                    Command::new("mount")
                        .args(["-t", "tmpfs", "-o", &size, "tmpfs"])
                        .arg(cluster.node_dir(node)),
                )?;
            }
            cluster.spawn(node)?;
        }
        Ok(cluster)
    }

    /// Returns the nodes' client addresses.
    pub fn addresses(&self) -> Vec<String> {
        (0..self.len()).map(|node| self.address(node, 0)).collect()
    }

    /// Waits until all nodes are ready.
    ///
    /// # Errors
    /// A node is not ready in time, or its process has exited.
    pub fn wait_ready(&mut self, timeout: Duration) -> io::Result<()> {
        let deadline = Instant::now() + timeout;
        for node in 0..self.len() {
            let url = self.url(node);
            while run_command(Command::new(&self.options.program).args(["health", "--url", &url])).is_err() {
                let ended = self.children[node].as_mut().and_then(|child| child.try_wait().ok().flatten());
                if let Some(status) = ended {
                    let what =
                        format!("node {} exited with {status}: {}", node + 1, self.log_file(node).display());
                    return Err(io::Error::other(what));
                }
                if Instant::now() > deadline {
                    let what = format!("node {} is not ready", node + 1);
                    return Err(io::Error::new(io::ErrorKind::TimedOut, what));
                }
                std::thread::sleep(Duration::from_millis(100));
            }
        }
        Ok(())
    }

    pub(crate) fn len(&self) -> usize {
        self.children.len()
    }

    fn address(&self, node: usize, port_offset: u16) -> String {
        let host = if self.network.is_some() { Network::address(node) } else { "127.0.0.1".to_owned() };
        let node = u16::try_from(node).unwrap_or_default();
        format!("{host}:{}", self.options.base_port + port_offset + node)
    }

    fn url(&self, node: usize) -> String {
        format!("http://{}", self.address(node, ADMIN_PORT_OFFSET))
    }

    /// Returns the mount point of the node's disk.
    pub(crate) fn node_dir(&self, node: usize) -> PathBuf {
        self.options.dir.join(format!("node-{}", node + 1))
    }

    pub(crate) fn data_dir(&self, node: usize) -> PathBuf {
        self.node_dir(node).join("data")
    }

    /// Deletes the node's quarantined data, as an operator would after inspecting it.
    pub(crate) fn delete_quarantined(&self, node: usize) -> io::Result<()> {
        for entry in fs::read_dir(self.data_dir(node))? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with("aside-") {
                fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(())
    }

    /// Returns the directory that holds a disk image.
    pub(crate) fn image_dir(&self) -> PathBuf {
        self.options.dir.join("image")
    }

    /// Returns the file with the cluster secret, which is also the admin token.
    fn secret_file(&self) -> PathBuf {
        self.options.dir.join(SECRET_FILE)
    }

    fn log_file(&self, node: usize) -> PathBuf {
        self.options.dir.join(format!("node-{}.log", node + 1))
    }

    fn clock_file(&self, node: usize) -> PathBuf {
        self.options.dir.join(format!("node-{}.clock", node + 1))
    }

    /// Sets the node's wall clock ahead of the machine's.
    pub(crate) fn set_clock(&self, node: usize, ahead_seconds: i64) -> io::Result<()> {
        clock::set(&self.clock_file(node), ahead_seconds)
    }

    pub(crate) fn spawn(&mut self, node: usize) -> io::Result<()> {
        let peers: Vec<String> = (0..self.len())
            .map(|node| format!("{}={}", node + 1, self.address(node, PEER_PORT_OFFSET)))
            .collect();
        let log = OpenOptions::new().create(true).append(true).open(self.log_file(node))?;
        let mut command = match &self.network {
            Some(_) => Network::command_in(node, &self.options.program),
            None => Command::new(&self.options.program),
        };
        // `QUORATE_*` variables are meant for a production node on this machine, not for these.
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("QUORATE_"))
        {
            command.env_remove(name);
        }
        if let Some(library) = &self.options.faketime {
            self.set_clock(node, 0)?;
            clock::follow(&mut command, library, &self.clock_file(node));
        }
        command.args(["serve", "--stop-with-stdin", "--roles", "any", "--drain-max", "2s"]);
        command.args(["--node", &(node + 1).to_string(), "--peers", &peers.join(",")]);
        command.arg("--data-dir").arg(self.data_dir(node));
        command.arg("--secret-file").arg(self.secret_file());
        command.arg("--admin-token-file").arg(self.secret_file());
        if self.network.is_some() {
            // The network is private to this run.
            command.args(["--protected-mode", "no"]);
        }
        command.args(["--resp-bind", &self.address(node, 0)]);
        command.args(["--admin-bind", &self.address(node, ADMIN_PORT_OFFSET)]);
        command.args(["--peer-bind", &self.address(node, PEER_PORT_OFFSET)]).args(&self.options.serve_flags);
        let command = command.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log).process_group(0);
        self.children[node] = Some(command.spawn()?);
        Ok(())
    }

    fn is_running(&mut self, node: usize) -> bool {
        self.children[node].as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// Restarts the nodes that are not running, and returns them.
    pub(crate) fn restart_exited(&mut self) -> io::Result<Vec<usize>> {
        let gone: Vec<usize> = (0..self.len()).filter(|node| !self.is_running(*node)).collect();
        gone.iter().try_for_each(|node| self.spawn(*node))?;
        Ok(gone)
    }

    pub(crate) fn signal(&self, node: usize, signal: Signal) {
        let pid =
            self.children[node].as_ref().and_then(|child| Pid::from_raw(i32::try_from(child.id()).ok()?));
        if let Some(pid) = pid {
            // The pid cannot have been reused: this child has not been reaped.
            let _ = kill_process(pid, signal);
        }
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill(&mut self, node: usize) {
        if let Some(mut child) = self.children[node].take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Kills all nodes at once, and returns when all have exited.
    pub(crate) fn kill_all(&mut self) {
        (0..self.len()).for_each(|node| self.signal(node, Signal::KILL));
        (0..self.len()).for_each(|node| self.kill(node));
    }

    pub(crate) fn spawn_all(&mut self) -> io::Result<()> {
        (0..self.len()).try_for_each(|node| self.spawn(node))
    }

    /// Shuts a node down gracefully.
    pub(crate) fn stop(&mut self, node: usize) {
        self.signal(node, Signal::TERM);
        let deadline = Instant::now() + STOP_TIMEOUT;
        while Instant::now() < deadline && self.is_running(node) {
            std::thread::sleep(Duration::from_millis(20));
        }
        self.kill(node);
    }

    /// Runs `quorate cluster …` against all nodes.
    pub(crate) fn admin(&self, words: &[&str]) -> io::Result<Vec<u8>> {
        let urls: Vec<String> = (0..self.len()).map(|node| self.url(node)).collect();
        let mut command = Command::new(&self.options.program);
        command.args(["cluster", "--url", &urls.join(",")]).args(words);
        run_command(command.arg("--token-file").arg(self.secret_file()))
    }

    /// Checks that each node is a member exactly once: a node that lost its disk must have replaced its old membership.
    pub(crate) fn check_members(&self) -> io::Result<()> {
        let status = self.status()?;
        let is_whole =
            status["joint"] == false && status["nodes"].as_object().map(Map::len) == Some(self.len());
        if is_whole { Ok(()) } else { Err(io::Error::other("a membership change is still in progress")) }
    }

    fn status(&self) -> io::Result<Value> {
        Ok(serde_json::from_slice(&self.admin(&["--json", "status"])?)?)
    }

    /// Returns each node's membership, if it has one.
    pub(crate) fn members(&self) -> io::Result<Vec<Option<Member>>> {
        let status = self.status()?;
        let mut members = vec![None; self.len()];
        for member in status["nodes"].as_object().into_iter().flat_map(|nodes| nodes.values()) {
            let (Some(id), Some(number)) = (member["id"].as_u64(), member["number"].as_u64()) else {
                continue;
            };
            let node = usize::try_from(number).ok().and_then(|number| number.checked_sub(1));
            if let Some(entry) = node.and_then(|node| members.get_mut(node)) {
                *entry = Some(Member { id, is_leader: status["leader"].as_u64() == Some(id) });
            }
        }
        Ok(members)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (0..self.len()).for_each(|node| self.kill(node));
    }
}

/// Runs a program and returns its standard output. A failure is an error that carries its standard error.
pub(crate) fn run_command(command: &mut Command) -> io::Result<Vec<u8>> {
    let output = command.stdin(Stdio::null()).output();
    let program = command.get_program().display();
    let output = output.map_err(|error| io::Error::new(error.kind(), format!("{program}: {error}")))?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("{program}: {}", stderr.trim())))
}
