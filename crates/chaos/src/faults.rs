//! What is done to the servers, one thing after the other. Between two all servers have time to come back.

use std::ffi::OsString;
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use quorate_history::Fault;
use rustix::process::Signal;

use crate::Run;
use crate::chance::Chance;
use crate::cluster::{Cluster, ran};
use crate::network::Cut;

/// After a fault all servers have so long to answer again.
const HEALS_WITHIN: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How far a wrong clock is ahead.
const CLOCK_ERRORS_SECONDS: [i64; 6] = [-100_000_000, -3_600, -3, 3, 3_600, 100_000_000];

/// What can be done to a cluster that belongs to the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trick {
    /// A node dies, and is started again.
    Kill,
    /// All nodes die at once.
    KillAll,
    /// A node stands still, as on a host that is suspended.
    Pause,
    /// A node is stopped in good order.
    Restart,
    /// The leadership is handed over.
    Transfer,
    /// A node loses its vote, and gets it back.
    Membership,
    /// The disk of a node is put back to an image of it.
    Image,
    /// The disk of a node is lost.
    Wipe,
    /// The wall clock of a node is wrong, by seconds or by years.
    Clock,
    /// A node is cut off from the others; its clients are not.
    Cut,
    /// A node hears the others, and they do not hear it.
    CutOneWay,
    /// A third of what a node sends is lost.
    Loss,
    /// The disk of a node is full.
    FullDisk,
}

/// What a trick needs beside the processes of the nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// It can always be done.
    Nothing,
    /// See [`crate::Layout::faketime`].
    Faketime,
    /// See [`crate::Layout::own_hosts`].
    OwnHosts,
}

impl Trick {
    /// Each, with its name and what it needs.
    pub const ALL: [(&str, Trick, Need); 13] = [
        ("kill", Trick::Kill, Need::Nothing),
        ("kill-all", Trick::KillAll, Need::Nothing),
        ("pause", Trick::Pause, Need::Nothing),
        ("restart", Trick::Restart, Need::Nothing),
        ("transfer", Trick::Transfer, Need::Nothing),
        ("membership", Trick::Membership, Need::Nothing),
        ("image", Trick::Image, Need::Nothing),
        ("wipe", Trick::Wipe, Need::Nothing),
        ("clock", Trick::Clock, Need::Faketime),
        ("cut", Trick::Cut, Need::OwnHosts),
        ("cut-one-way", Trick::CutOneWay, Need::OwnHosts),
        ("loss", Trick::Loss, Need::OwnHosts),
        ("full-disk", Trick::FullDisk, Need::OwnHosts),
    ];
}

/// Which faults, and how often.
#[derive(Debug, Default)]
pub struct Faults {
    /// The cluster of the run, if it has one. It ends with this value.
    pub cluster: Option<Cluster>,
    /// What to do to it.
    pub tricks: Vec<Trick>,
    /// Commands of a shell, with their names. A fault lasts as long as its command runs.
    pub commands: Vec<(String, String)>,
    /// Between two faults.
    pub pause: Duration,
}

impl Faults {
    /// Does one thing after the other until the load has lasted its time.
    pub(crate) fn work(&mut self, run: &Run, chance: &mut Chance) -> Vec<Fault> {
        let mut done = Vec::new();
        let end = run.options.duration;
        let kinds = self.tricks.len() + self.commands.len();
        // Each kind once before any comes again.
        let mut bag: Vec<usize> = Vec::new();
        loop {
            rest(run, (run.elapsed() + self.pause).min(end));
            if run.ends() || run.elapsed() >= end {
                return done;
            }
            if kinds == 0 {
                continue;
            }
            if bag.is_empty() {
                bag = (0..kinds).collect();
            }
            let kind = bag.swap_remove(chance.place(bag.len()));
            let from = run.micros();
            let result = match kind.checked_sub(self.tricks.len()) {
                None => self.play(self.tricks[kind], run, chance),
                Some(command) => {
                    let (name, line) = &self.commands[command];
                    run.says(name);
                    ran("/bin/sh", ["-c", line].map(OsString::from)).map(|_| name.clone())
                }
            };
            let (failed, name) = match result {
                Ok(name) => (false, name),
                Err(error) => (true, format!("failed: {error}")),
            };
            let now = run.micros();
            done.push(Fault { name, from, to: now, lasting: false });
            // A fault that failed half way leaves a node behind. Otherwise a node has ended by itself.
            let gone = self.cluster.as_mut().map(Cluster::revive);
            if let Some(Ok(gone)) = gone.filter(|_| !failed) {
                let ended = |node| format!("node {} exited unexpectedly", node + 1);
                done.extend(gone.into_iter().map(|node| not_healed(run, &ended(node))));
            }
            run.says("");
            if let Err(error) = self.heal(run, HEALS_WITHIN) {
                done.push(not_healed(run, &error));
            }
        }
    }

    /// Waits until servers answer: all nodes of an own cluster, else one at least.
    pub(crate) fn heal(&self, run: &Run, within: Duration) -> io::Result<()> {
        let end = run.elapsed() + within;
        let target = &run.options.target;
        loop {
            let answer = match &self.cluster {
                Some(cluster) => (0..cluster.len())
                    .try_for_each(|node| target.serves(node))
                    .and_then(|()| cluster.check_members()),
                None => target.check(),
            };
            if answer.is_ok() || run.elapsed() > end {
                return answer;
            }
            thread::sleep(LOOK_EVERY);
        }
    }

    fn play(&mut self, trick: Trick, run: &Run, chance: &mut Chance) -> io::Result<String> {
        let Some(cluster) = &mut self.cluster else { return Err(io::ErrorKind::Unsupported.into()) };
        let node = victim(cluster, chance);
        let names = Trick::ALL.iter().find(|(_, known, _)| *known == trick);
        let name = names.map_or("", |(name, ..)| name);
        let name = match trick {
            Trick::KillAll | Trick::Transfer => name.to_owned(),
            _ => format!("{name} {}", node + 1),
        };
        run.says(&name);
        let mut wait = |from, to| thread::sleep(Duration::from_millis(chance.between(from, to)));
        match trick {
            Trick::Kill => {
                cluster.kill(node);
                wait(0, 4000);
                cluster.spawn(node)?;
            }
            Trick::KillAll => {
                (0..cluster.len()).for_each(|node| cluster.signal(node, Signal::KILL));
                (0..cluster.len()).for_each(|node| cluster.kill(node));
                (0..cluster.len()).try_for_each(|node| cluster.spawn(node))?;
            }
            Trick::Pause => {
                cluster.signal(node, Signal::STOP);
                wait(300, 6000);
                cluster.signal(node, Signal::CONT);
            }
            Trick::Restart => {
                cluster.stop(node);
                cluster.spawn(node)?;
            }
            Trick::Transfer => drop(cluster.admin(&["transfer"])?),
            Trick::Membership => {
                let member = cluster.members()?[node].ok_or(io::ErrorKind::NotFound)?;
                let id = member.id.to_string();
                cluster.admin(&["demote", &id, "--force", "--wait", "20s"])?;
                wait(0, 2000);
                cluster.admin(&["promote", &id, "--force", "--wait", "40s"])?;
            }
            Trick::Image => {
                // Not on the node's own disk, which may be small.
                let (data, image) = (cluster.data(node), cluster.image());
                cluster.kill(node);
                cluster.tidy(node)?;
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
            Trick::Wipe => {
                cluster.kill(node);
                fs::remove_dir_all(cluster.data(node))?;
                wait(0, 2000);
                cluster.spawn(node)?;
            }
            Trick::Clock => {
                let ahead = CLOCK_ERRORS_SECONDS[chance.place(CLOCK_ERRORS_SECONDS.len())];
                cluster.set_clock(node, ahead)?;
                thread::sleep(Duration::from_millis(chance.between(3000, 8000)));
                cluster.set_clock(node, 0)?;
                return Ok(format!("{name} {ahead:+} s"));
            }
            Trick::Cut | Trick::CutOneWay | Trick::Loss => {
                let cut = match trick {
                    Trick::Cut => Cut::Both,
                    Trick::CutOneWay => Cut::Sent,
                    _ => Cut::Some,
                };
                let others: Vec<usize> = (0..cluster.len()).filter(|other| *other != node).collect();
                let network = cluster.network.as_ref().ok_or(io::ErrorKind::Unsupported)?;
                let is_cut = network.cut(node, &others, cut);
                wait(500, 8000);
                network.heal(node)?;
                is_cut?;
            }
            Trick::FullDisk => {
                let ballast = cluster.folder(node).join("ballast");
                fill(&ballast)?;
                wait(1000, 5000);
                fs::remove_file(ballast)?;
            }
        }
        Ok(name)
    }
}

/// Notes that servers have not come back.
pub(crate) fn not_healed(run: &Run, why: &dyn Display) -> Fault {
    let now = run.micros();
    Fault { name: format!("not healed: {why}"), from: now, to: now, lasting: true }
}

/// The leader half of the time.
fn victim(cluster: &Cluster, chance: &mut Chance) -> usize {
    let any = chance.place(cluster.len());
    let wants_leader = chance.below(2) == 0;
    let members = if wants_leader { cluster.members().unwrap_or_default() } else { Vec::new() };
    members.iter().position(|member| member.is_some_and(|member| member.is_leader)).unwrap_or(any)
}

/// Waits until a time of the run, or its end.
fn rest(run: &Run, until: Duration) {
    while run.elapsed() < until && !run.ends() {
        thread::sleep(LOOK_EVERY.min(until.saturating_sub(run.elapsed())));
    }
}

fn copy(from: &Path, to: &PathBuf) -> io::Result<()> {
    let words = [OsString::from("-a"), from.into(), to.into()];
    ran("cp", words).map(drop)
}

/// Takes all room of a disk.
fn fill(ballast: &Path) -> io::Result<()> {
    let mut file = File::create(ballast)?;
    for len in [1 << 20, 4096, 1] {
        let zeros = vec![0; len];
        while file.write_all(&zeros).is_ok() {}
    }
    Ok(())
}
