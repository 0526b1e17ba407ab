//! Simulated hosts on one machine: a network namespace per node, joined by a private bridge.
//!
//! The process first moves into its own network namespace, so no firewall rule or address affects the machine.

use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use crate::cluster::run_command;

/// Set in the environment once the process is in its own namespaces.
const INSIDE_ENV: &str = "QUORATE_CHAOS_OWN_NETWORK";

/// Re-executes this binary with the same arguments in new network and mount namespaces. Returns at once if it is
/// already there, and does not return if the exec succeeds. Requires root.
///
/// # Errors
/// `unshare` cannot be run.
pub fn enter_own_network() -> io::Result<()> {
    if std::env::var_os(INSIDE_ENV).is_some() {
        return Ok(());
    }
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount"]).arg(std::env::current_exe()?).args(std::env::args_os().skip(1));
    Err(command.env(INSIDE_ENV, "1").exec())
}

/// The packets that a partition drops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Partition {
    /// All outgoing packets.
    Outgoing,
    /// All packets, in both directions.
    Both,
    /// A third of the outgoing packets.
    Lossy,
}

#[derive(Debug)]
pub(crate) struct Network;

fn run(line: &str) -> io::Result<()> {
    let mut words = line.split(' ');
    run_command(Command::new(words.next().unwrap_or_default()).args(words)).map(drop)
}

impl Network {
    pub(crate) fn address(node: usize) -> String {
        format!("10.9.9.{}", node + 1)
    }

    /// Creates the bridge and the hosts. This process is on the bridge too.
    pub(crate) fn create(nodes: u16) -> io::Result<Self> {
        fs::create_dir_all("/run/netns")?;
        run("mount -t tmpfs tmpfs /run/netns")?;
        run("ip link set lo up")?;
        run("ip link add chaos type bridge")?;
        run("ip link set chaos up")?;
        run("ip addr add 10.9.9.254/24 dev chaos")?;
        for node in 0..usize::from(nodes) {
            run(&format!("ip netns add node{node}"))?;
            run(&format!("ip link add cable{node} type veth peer name eth0 netns node{node}"))?;
            run(&format!("ip link set cable{node} master chaos"))?;
            run(&format!("ip link set cable{node} up"))?;
            run(&format!("ip -n node{node} link set lo up"))?;
            run(&format!("ip -n node{node} link set eth0 up"))?;
            run(&format!("ip -n node{node} addr add {}/24 dev eth0", Self::address(node)))?;
        }
        Ok(Self)
    }

    /// Returns a command that runs in the node's namespace.
    pub(crate) fn command_in(node: usize, program: &Path) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &format!("node{node}")]).arg(program);
        command
    }

    /// Partitions a node from `others`. Clients can still reach it.
    pub(crate) fn partition(&self, node: usize, others: &[usize], kind: Partition) -> io::Result<()> {
        for other in others {
            let address = Self::address(*other);
            let rules = match kind {
                Partition::Outgoing => vec![format!("OUTPUT -d {address}")],
                Partition::Both => vec![format!("OUTPUT -d {address}"), format!("INPUT -s {address}")],
                Partition::Lossy => {
                    vec![format!("OUTPUT -d {address} -m statistic --mode random --probability 0.33")]
                }
            };
            for rule in rules {
                run(&format!("ip netns exec node{node} iptables -A {rule} -j DROP"))?;
            }
        }
        Ok(())
    }

    pub(crate) fn heal(&self, node: usize) -> io::Result<()> {
        run(&format!("ip netns exec node{node} iptables -F"))
    }
}
