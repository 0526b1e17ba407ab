//! Fault injection. Faults are injected one at a time, and all servers get time to recover in between.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use quorate_history::{Fault, POWER_CUT};
use rand_xoshiro::SplitMix64;
use rustix::process::Signal;

use crate::Run;
use crate::client::Client;
use crate::cluster::{Cluster, run_command};
use crate::network::Partition;
use crate::power_cut;
use crate::random::Draw;

/// Time for all servers to recover from a fault.
pub(crate) const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const LONG_RUN_MIN: Duration = Duration::from_secs(300);
const LONG_FAULT_MS: u64 = 22_000;
/// Offsets of a skewed clock.
const CLOCK_SKEWS_SECONDS: [i64; 6] = [-100_000_000, -3_600, -3, 3, 3_600, 100_000_000];

/// A fault that can be injected into a cluster owned by the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    /// A node is killed and restarted.
    Kill,
    /// All nodes are killed at once and restarted.
    KillAll,
    /// A node is paused, as on a suspended host.
    Pause,
    /// A node is shut down gracefully and restarted.
    Restart,
    /// Leadership is transferred.
    Transfer,
    /// A voter is demoted and promoted again.
    Membership,
    /// A node's disk is restored from an older image.
    Image,
    /// A node's disk is wiped.
    Wipe,
    /// A node's wall clock is skewed, by seconds or by years.
    Clock,
    /// A node is partitioned from its peers, but not from its clients.
    Cut,
    /// A node receives its peers' packets, but its own are dropped.
    CutOneWay,
    /// A third of a node's packets to its peers are dropped.
    Loss,
    /// A node's disk is full.
    FullDisk,
    /// Like `KillAll`, but acknowledged writes may be lost. Only [`crate::Workload::Appends`] tolerates that.
    PowerCut,
}

/// A fault's prerequisite, besides the node processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requirement {
    /// No requirement.
    Nothing,
    /// See [`crate::ClusterOptions::faketime`].
    Faketime,
    /// See [`crate::ClusterOptions::own_hosts`].
    OwnHosts,
}

impl FaultKind {
    /// All kinds, with their names and requirements.
    pub const ALL: [(&str, FaultKind, Requirement); 14] = [
        ("kill", FaultKind::Kill, Requirement::Nothing),
        ("kill-all", FaultKind::KillAll, Requirement::Nothing),
        (POWER_CUT, FaultKind::PowerCut, Requirement::Nothing),
        ("pause", FaultKind::Pause, Requirement::Nothing),
        ("restart", FaultKind::Restart, Requirement::Nothing),
        ("transfer", FaultKind::Transfer, Requirement::Nothing),
        ("membership", FaultKind::Membership, Requirement::Nothing),
        ("image", FaultKind::Image, Requirement::Nothing),
        ("wipe", FaultKind::Wipe, Requirement::Nothing),
        ("clock", FaultKind::Clock, Requirement::Faketime),
        ("cut", FaultKind::Cut, Requirement::OwnHosts),
        ("cut-one-way", FaultKind::CutOneWay, Requirement::OwnHosts),
        ("loss", FaultKind::Loss, Requirement::OwnHosts),
        ("full-disk", FaultKind::FullDisk, Requirement::OwnHosts),
    ];
}

/// The faults to inject, and their interval.
#[derive(Debug, Default)]
pub struct Faults {
    /// The cluster owned by the run, if any. Dropping it kills the nodes.
    pub cluster: Option<Cluster>,
    /// Built-in faults to inject into `cluster`.
    pub kinds: Vec<FaultKind>,
    /// Custom faults, as name and shell command. Such a fault lasts as long as its command runs.
    pub commands: Vec<(String, String)>,
    /// Pause between two faults.
    pub pause: Duration,
}

impl Faults {
    /// Injects one fault after another until the workload's duration is over. `observer` records the requests that
    /// belong to a fault.
    pub(crate) fn inject_all(&mut self, observer: &mut Client<'_>, rng: &mut SplitMix64) -> Vec<Fault> {
        let run = observer.run;
        let mut injected = Vec::new();
        let end = run.options.duration;
        let kind_count = self.kinds.len() + self.commands.len();
        // Draw without replacement, so that each kind occurs once before any repeats.
        let mut bag: Vec<usize> = Vec::new();
        loop {
            sleep_until(run, (run.elapsed() + self.pause).min(end));
            if run.should_stop() || run.elapsed() >= end {
                return injected;
            }
            if kind_count == 0 {
                continue;
            }
            if bag.is_empty() {
                bag = (0..kind_count).collect();
            }
            let kind = bag.swap_remove(rng.index(bag.len()));
            let from = run.micros();
            let result = match kind.checked_sub(self.kinds.len()) {
                None => self.inject(self.kinds[kind], observer, rng),
                Some(command) => {
                    let (name, line) = &self.commands[command];
                    run.set_activity(name);
                    run_command(Command::new("/bin/sh").args(["-c", line]))
                        .map(|_| ended_now(run, name.clone(), from))
                }
            };
            let failed = result.is_err();
            injected.push(result.unwrap_or_else(|error| ended_now(run, format!("failed: {error}"), from)));
            // A fault that failed halfway may leave a node down. Otherwise, a node that is down has exited by itself.
            let gone = self.cluster.as_mut().map(Cluster::restart_exited);
            if let Some(Ok(gone)) = gone.filter(|_| !failed) {
                let ended = |node| format!("node {} exited unexpectedly", node + 1);
                injected.extend(gone.into_iter().map(|node| not_healed(run, &ended(node))));
            }
            run.set_activity("");
            if let Err(error) = self.wait_recovered(run, RECOVERY_TIMEOUT) {
                injected.push(not_healed(run, &error));
            }
        }
    }

    /// Waits until all nodes of an owned cluster serve requests, or else at least one server does.
    pub(crate) fn wait_recovered(&self, run: &Run, timeout: Duration) -> io::Result<()> {
        let deadline = run.elapsed() + timeout;
        let target = &run.options.target;
        loop {
            let result = match &self.cluster {
                Some(cluster) => (0..cluster.len())
                    .try_for_each(|node| target.check_server(node))
                    .and_then(|()| cluster.check_members()),
                None => target.check(),
            };
            if result.is_ok() || run.elapsed() > deadline {
                return result;
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn inject(
        &mut self,
        kind: FaultKind,
        observer: &mut Client<'_>,
        rng: &mut SplitMix64,
    ) -> io::Result<Fault> {
        let run = observer.run;
        let started = run.micros();
        let Some(cluster) = &mut self.cluster else { return Err(io::ErrorKind::Unsupported.into()) };
        let node = victim(cluster, rng);
        let names = FaultKind::ALL.iter().find(|(_, known, _)| *known == kind);
        let name = names.map_or("", |(name, ..)| name);
        let name = match kind {
            FaultKind::KillAll | FaultKind::PowerCut | FaultKind::Transfer => name.to_owned(),
            _ => format!("{name} {}", node + 1),
        };
        run.set_activity(&name);
        // Some pauses and partitions of a long run outlast the bound on late writes.
        let is_long = run.options.duration >= LONG_RUN_MIN && rng.below(4) == 0;
        let extra = if is_long { LONG_FAULT_MS } else { 0 };
        let mut wait = |from, to| thread::sleep(Duration::from_millis(rng.between(from, to)));
        match kind {
            FaultKind::Kill => {
                cluster.kill(node);
                wait(0, 4000);
                cluster.spawn(node)?;
            }
            FaultKind::KillAll => {
                cluster.kill_all();
                cluster.spawn_all()?;
            }
            FaultKind::PowerCut => return power_cut::inject(cluster, observer),
            FaultKind::Pause => {
                cluster.signal(node, Signal::STOP);
                wait(300 + extra, 6000 + extra);
                cluster.signal(node, Signal::CONT);
            }
            FaultKind::Restart => {
                cluster.stop(node);
                cluster.spawn(node)?;
            }
            FaultKind::Transfer => drop(cluster.admin(&["transfer"])?),
            FaultKind::Membership => {
                let member = cluster.members()?[node].ok_or(io::ErrorKind::NotFound)?;
                let id = member.id.to_string();
                cluster.admin(&["demote", &id, "--force", "--wait", "20s"])?;
                wait(0, 2000);
                cluster.admin(&["promote", &id, "--force", "--wait", "40s"])?;
            }
            FaultKind::Image => {
                // Keep the image off the node's own disk, which may be small.
                let (data, image) = (cluster.data_dir(node), cluster.image_dir());
                cluster.kill(node);
                cluster.delete_quarantined(node)?;
                if image.exists() {
                    fs::remove_dir_all(&image)?;
                }
                copy(&data, &image)?;
                cluster.spawn(node)?;
                wait(1000, 5000);
                cluster.kill(node);
                fs::remove_dir_all(&data)?;
                copy(&image, &data)?;
                fs::remove_dir_all(&image)?;
                cluster.spawn(node)?;
            }
            FaultKind::Wipe => {
                cluster.kill(node);
                fs::remove_dir_all(cluster.data_dir(node))?;
                wait(0, 2000);
                cluster.spawn(node)?;
            }
            FaultKind::Clock => {
                let ahead = CLOCK_SKEWS_SECONDS[rng.index(CLOCK_SKEWS_SECONDS.len())];
                cluster.set_clock(node, ahead)?;
                thread::sleep(Duration::from_millis(rng.between(3000, 8000)));
                cluster.set_clock(node, 0)?;
                return Ok(ended_now(run, format!("{name} {ahead:+} s"), started));
            }
            FaultKind::Cut | FaultKind::CutOneWay | FaultKind::Loss => {
                let cut = match kind {
                    FaultKind::Cut => Partition::Both,
                    FaultKind::CutOneWay => Partition::Outgoing,
                    _ => Partition::Lossy,
                };
                let others: Vec<usize> = (0..cluster.len()).filter(|other| *other != node).collect();
                let network = cluster.network.as_ref().ok_or(io::ErrorKind::Unsupported)?;
                let is_cut = network.partition(node, &others, cut);
                wait(500 + extra, 8000 + extra);
                network.heal(node)?;
                is_cut?;
            }
            FaultKind::FullDisk => {
                let ballast = cluster.node_dir(node).join("ballast");
                fill(&ballast)?;
                wait(1000, 5000);
                fs::remove_file(ballast)?;
            }
        }
        Ok(ended_now(run, name, started))
    }
}

/// Returns the history record for a fault that has just ended.
fn ended_now(run: &Run, name: String, from: u64) -> Fault {
    Fault { name, from, to: run.micros(), lasting: false }
}

/// Returns the history record for servers that did not recover.
pub(crate) fn not_healed(run: &Run, why: &dyn Display) -> Fault {
    let now = run.micros();
    Fault { name: format!("not healed: {why}"), from: now, to: now, lasting: true }
}

/// Picks the node for a fault: the leader half of the time, otherwise any node.
fn victim(cluster: &Cluster, rng: &mut SplitMix64) -> usize {
    let any = rng.index(cluster.len());
    let wants_leader = rng.below(2) == 0;
    let members = if wants_leader { cluster.members().unwrap_or_default() } else { Vec::new() };
    members.iter().position(|member| member.is_some_and(|member| member.is_leader)).unwrap_or(any)
}

/// Sleeps until the given run time, or until the run ends.
fn sleep_until(run: &Run, until: Duration) {
    while run.elapsed() < until && !run.should_stop() {
        thread::sleep(POLL_INTERVAL.min(until.saturating_sub(run.elapsed())));
    }
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    run_command(Command::new("cp").arg("-a").args([from, to])).map(drop)
}

/// Fills the disk by writing to `ballast`.
fn fill(ballast: &Path) -> io::Result<()> {
    let mut file = File::create(ballast)?;
    for len in [1 << 20, 4096, 1] {
        let zeros = vec![0; len];
        while file.write_all(&zeros).is_ok() {}
    }
    Ok(())
}
