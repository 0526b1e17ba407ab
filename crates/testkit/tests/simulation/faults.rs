//! Injects faults and repairs them.
//!
//! Every fault ends by itself, through a [`Repair`], before the run's final checks. The permanent faults of a liveness
//! run end with [`Run::heal`].

use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_engine::admin::Call;
use quorate_engine::{Node, Phase};

use crate::clients;
use crate::plan::{Death, Fault, Victim};
use crate::resolver::Lookups;
use crate::run::Run;
use crate::sim;
use crate::sim::network::{self, Link, Network};
use crate::world::between;

/// The supervisor's delay before it restarts a process.
const RESTART_DELAY: Duration = Duration::from_millis(300);

/// How long a power cut waits for the write or message that it is meant to interrupt.
const POWER_CUT_DELAY: Duration = Duration::from_millis(100);

/// By this time after its start, a node has had contact with a peer, unless the network between them is faulty.
const FIRST_CONTACT_MAX: Duration = Duration::from_millis(150);

/// A node whose replies will be late can first send for this long, and later receives only replies for this long.
const LAST_REQUESTS: Duration = Duration::from_millis(30);
const ONLY_REPLIES: Duration = Duration::from_millis(200);

/// A scheduled follow-up of a fault.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Repair {
    /// A node dies, with a power cut if `silent`, and stays down for `down`.
    Die {
        number: u32,
        silent: bool,
        down: Duration,
    },
    Start(u32),
    /// No action: network faults and pauses expire by themselves.
    Over,
    Pace(u32),
    Room(u32),
    Unhang(u32),
    Lookups(u32),
    Promote(u64),
    /// Restores an old disk image once another node is up to date, or after this many tries.
    PutBack(u32, u32),
    /// Injects a fault of the witness from which this node should have learned of its lost data.
    AfterContact(u32, Fault),
    /// Injects another fault.
    Then(Fault),
}

impl Run {
    pub(crate) fn begin(&mut self, fault: Fault) {
        if self.is_over {
            return;
        }
        let now = sim::now();
        self.record.lock().fault(now, format!("{fault:?}"));
        self.invariants.rollbacks.cancel();
        match fault {
            Fault::Crash { victim, death, down } => self.crash(self.number(victim), death, down),
            Fault::Stop { victim, down } => self.stop(victim, down),
            Fault::Blackout { death, down } => {
                (1..=self.nodes).for_each(|number| self.crash(number, death, down));
            }
            Fault::Pause { victim, length } => {
                self.sim.pause(self.number(victim), length);
                self.schedule(length, Repair::Over);
            }
            Fault::Isolate { victim, length } => {
                let (number, with_clients) = (self.number(victim), self.seeds.below(2) == 0);
                self.cut(length, |ends| ends.contains(&number) && (with_clients || is_peer_link(ends)));
            }
            Fault::Split { side, length } => {
                self.cut(length, |ends| is_peer_link(ends) && (side >> ends[0]) & 1 != (side >> ends[1]) & 1);
            }
            Fault::Sever { one, other, length } => {
                self.cut(length, |ends| ends.contains(&one) && ends.contains(&other));
            }
            Fault::Deafen { from, to, length } => {
                let to = self.number(to);
                self.cut(length, |ends| ends == [from, to]);
            }
            Fault::Hold { victim, length } => {
                let number = self.number(victim);
                let is_hit = |ends: [u32; 2]| ends.contains(&number);
                self.degrade_links(length, is_hit, |link, until| link.held_until = until);
            }
            Fault::Slow { latency_max, length } => {
                self.degrade_links(length, |_| true, |link, until| link.slow = (until, latency_max));
            }
            Fault::Far { victim, latency_max, length } => {
                let number = self.number(victim);
                let is_hit = |ends: [u32; 2]| is_peer_link(ends) && ends.contains(&number);
                self.degrade_links(length, is_hit, |link, until| link.slow = (until, latency_max));
            }
            Fault::Break { victim } => {
                let number = self.number(victim);
                network::with(|network| network.break_connections(number));
            }
            Fault::Lag { victim, length } => {
                let (to, only_opened) = (self.number(victim), self.seeds.below(2) == 0);
                network::with(|network| {
                    (1..=self.nodes).for_each(|from| network.lag(from, to, length, only_opened))
                });
                self.schedule(length, Repair::Over);
            }
            Fault::Lossy { thousandths, length } => {
                self.degrade_links(length, |_| true, |link, until| link.lossy = (until, thousandths));
            }
            Fault::BadDisk { victim, .. } | Fault::FullDisk { victim, .. }
                if self.is_behind(self.number(victim)) => {}
            Fault::BadDisk { victim, operation, skip } => {
                let number = self.number(victim);
                let host = self.host_mut(number);
                host.disk_is_healthy = false;
                host.disk.fail(operation, skip, std::io::ErrorKind::Other);
            }
            Fault::SlowDisk { victim, pause_max, length } => {
                let number = self.number(victim);
                self.host_mut(number).pace.set(pause_max);
                self.schedule(length, Repair::Pace(number));
            }
            Fault::SlowDisks { pause_max, length } => {
                for number in 1..=self.nodes {
                    self.hosts[&number].pace.set(pause_max);
                    self.schedule(length, Repair::Pace(number));
                }
            }
            Fault::FullDisk { victim, room, length } => {
                let number = self.number(victim);
                let host = self.host_mut(number);
                // A node needs free space to start, but not to keep running.
                host.disk_is_healthy &= host.node.lock().as_ref().is_some_and(|node| node.applied() > 0);
                host.is_full = true;
                host.disk.set_capacity(Some(host.disk.used_bytes() + room));
                self.schedule(length, Repair::Room(number));
            }
            Fault::Clock { leap_ms } => {
                let liar = self.skewed_node;
                self.host_mut(liar).clock_error_ms.fetch_add(leap_ms, Ordering::Relaxed);
            }
            Fault::Transfer => self.admin_call(Call::Transfer { to: None }),
            Fault::Snapshot { all } => {
                let node = if all { None } else { self.invariants.leader() };
                self.admin_call(Call::Snapshot { node });
            }
            Fault::Demote { victim, length } => self.demote(victim, length),
            Fault::LostDisk { victim, down } => {
                let number = self.number(victim);
                self.host_mut(number).image = Some(Default::default());
                self.crash(number, Death::PowerCut, down);
            }
            Fault::DeletedFiles { victim, age } => self.delete_files(self.number(victim), age),
            Fault::OldImage { victim, dies, age } => {
                let number = self.number(victim);
                let host = self.host_mut(number);
                host.older = Some(host.disk.image());
                if dies {
                    self.crash(number, Death::Kill, RESTART_DELAY);
                }
                self.schedule(age, Repair::PutBack(number, 20));
            }
            Fault::Decay { victim, down } => {
                let number = self.number(victim);
                self.host_mut(number).corrupt_at_start = true;
                self.crash(number, Death::Kill, down);
            }
            Fault::Remove { victim } => {
                let number = self.number(victim);
                if let Some(id) = self.id(number) {
                    self.admin_call(Call::Remove { nodes: vec![id], force: true });
                }
            }
            Fault::Acknowledge { level } => self.set_level(level),
            Fault::Act(action) => self.act(action),
            Fault::LateReplies { victim, length } => self.delay_replies(self.number(victim), length),
            Fault::LargePacketLoss { victim, inbound, outbound, length } => {
                let number = self.number(victim);
                let is_hit = |ends: [u32; 2]| {
                    is_peer_link(ends) && ((outbound && ends[0] == number) || (inbound && ends[1] == number))
                };
                self.degrade_links(length, is_hit, |link, until| link.drops_large_until = until);
            }
            Fault::Latency { victim, round_trip, length } => {
                let remote = self.numbers(victim);
                let is_hit =
                    |ends: [u32; 2]| is_peer_link(ends) && ends.iter().any(|end| remote.contains(end));
                self.degrade_links(length, is_hit, |link, until| link.latency = (until, round_trip / 2));
            }
            Fault::Lookups { victim, how, length } => {
                for number in self.numbers(victim) {
                    self.hosts[&number].net.resolver.set(how);
                    self.schedule(length, Repair::Lookups(number));
                }
            }
            Fault::SlowFsync { latency, length } => {
                for number in 1..=self.nodes {
                    self.hosts[&number].pace.set_between(latency * 4 / 5, latency);
                    self.schedule(length, Repair::Pace(number));
                }
            }
            Fault::HungDisk { victim, length } => {
                let number = self.number(victim);
                self.hosts[&number].pace.set_hung(true);
                self.schedule(length, Repair::Unhang(number));
            }
        }
    }

    /// Ends all faults now.
    pub(crate) fn heal(&mut self) {
        self.note(format_args!("all faults are healed"));
        network::with(Network::heal);
        network::with(Network::resend);
        self.sim.resume_all();
        self.repairs.iter_mut().for_each(|(at, _)| *at = sim::now());
    }

    /// Injects a fault later.
    pub(crate) fn then(&mut self, after: Duration, fault: Fault) {
        self.schedule(after, Repair::Then(fault));
    }

    /// Reschedules the restart of a node that is down.
    pub(crate) fn restart_after(&mut self, number: u32, down: Duration) {
        self.repairs.retain(|(_, repair)| !matches!(repair, Repair::Start(other) if *other == number));
        self.schedule(down, Repair::Start(number));
    }

    pub(crate) fn repair(&mut self, repair: Repair) {
        self.note(format_args!("{repair:?}"));
        match repair {
            Repair::Die { number, silent, down } => self.die(number, silent, down),
            Repair::Start(number) => self.start(number),
            Repair::Over => {}
            Repair::Pace(number) => self.hosts[&number].pace.set(self.disk_pause),
            Repair::Room(number) => {
                let host = self.host_mut(number);
                host.is_full = false;
                host.disk.set_capacity(host.quotas.disk_bytes);
            }
            Repair::Unhang(number) => self.hosts[&number].pace.set_hung(false),
            Repair::Lookups(number) => self.hosts[&number].net.resolver.set(Lookups::default()),
            Repair::Promote(id) => self.admin_call(Call::Promote { nodes: vec![id], force: true }),
            Repair::PutBack(number, tries @ 1..) if self.up_to_date_peer(number).is_none() => {
                self.schedule(FIRST_CONTACT_MAX / 2, Repair::PutBack(number, tries - 1));
            }
            Repair::PutBack(number, _) => self.restore_old_image(number),
            // Its services may wait for other peers first, and so delay its query.
            Repair::AfterContact(number, _) if self.site.is_some() && self.id(number).is_none() => {}
            Repair::AfterContact(_, fault) | Repair::Then(fault) => self.begin(fault),
        }
    }

    /// Applies `degrade` to each link for which `is_hit([from, to])` holds, with the time at which the fault ends.
    fn degrade_links(
        &mut self,
        length: Duration,
        is_hit: impl Fn([u32; 2]) -> bool,
        degrade: impl Fn(&mut Link, Duration),
    ) {
        let ways = (0..=self.nodes).flat_map(|from| (0..=self.nodes).map(move |to| [from, to]));
        for [from, to] in ways.filter(|ends| ends[0] != ends[1] && is_hit(*ends)) {
            network::with(|network| degrade(network.link(from, to), sim::now() + length));
        }
        self.schedule(length, Repair::Over);
    }

    fn cut(&mut self, length: Duration, is_hit: impl Fn([u32; 2]) -> bool) {
        self.degrade_links(length, is_hit, |link, until| link.cut_until = link.cut_until.max(until));
    }

    fn delay_replies(&mut self, number: u32, length: Duration) {
        for other in (1..=self.nodes).filter(|other| *other != number) {
            // One peer after another, so that the node sends more between their replies.
            let (is_inbound, late) =
                (|ends| ends == [other, number], ONLY_REPLIES * other / (self.nodes + 1));
            self.degrade_links(length + late, is_inbound, |link, until| link.held_until = until);
            self.degrade_links(length + ONLY_REPLIES, is_inbound, |link, until| {
                link.requests_held_until = until
            });
            let cut = Fault::Deafen { from: number, to: Victim::Node(other), length: length + ONLY_REPLIES };
            self.schedule(LAST_REQUESTS, Repair::Then(cut));
        }
    }

    /// Empties the disk of a node that serves. It must keep running, and report the loss ([`Host::check_files`]).
    ///
    /// [`Host::check_files`]: crate::host::Host::check_files
    fn delete_files(&mut self, number: u32, age: Duration) {
        let host = self.host_mut(number);
        let serves =
            host.node.lock().as_ref().is_some_and(|node| matches!(*node.phase().borrow(), Phase::Serving));
        if host.up && serves {
            host.disk.delete_all();
            (host.has_lost_data, host.unreported_deletion) = (true, Some(Duration::ZERO));
            let restart =
                Fault::Crash { victim: Victim::Node(number), death: Death::Kill, down: RESTART_DELAY };
            self.then(age, restart);
        }
    }

    /// Replaces the node's disk with its older image at its next start.
    fn restore_old_image(&mut self, number: u32) {
        let host = self.host_mut(number);
        let Some(image) = host.older.take() else { return };
        host.image = Some(image);
        if host.node.lock().is_some() {
            self.crash(number, Death::Kill, RESTART_DELAY);
        }
    }

    fn crash(&mut self, number: u32, death: Death, down: Duration) {
        let is_behind = self.is_behind(number);
        let host = self.host_mut(number);
        if !host.up || is_behind {
            return;
        }
        host.up = false;
        let silent = death != Death::Kill;
        host.disk_is_healthy &= !silent;
        let pause = match death {
            Death::Kill | Death::PowerCut => Duration::ZERO,
            Death::TornWrite(writes) => {
                host.disk.cut_power_after(writes);
                POWER_CUT_DELAY
            }
            Death::MidSentence(messages) => {
                let disk = host.disk.clone();
                network::with(|network| network.cut_power_after(number, messages, move || disk.cut_power()));
                POWER_CUT_DELAY
            }
        };
        self.schedule(pause, Repair::Die { number, silent, down });
    }

    fn stop(&mut self, victim: Victim, down: Duration) {
        let number = self.number(victim);
        let is_behind = self.is_behind(number);
        let host = self.host_mut(number);
        if host.up && !is_behind {
            host.stop.notify_waiters();
            host.stays_down = down;
        }
    }

    fn demote(&mut self, victim: Victim, length: Duration) {
        let number = self.number(victim);
        if let Some(id) = self.id(number).filter(|_| number != self.permanent_voter()) {
            self.admin_call(Call::Demote { nodes: vec![id], force: true });
            self.schedule(length, Repair::Promote(id));
        }
    }

    /// Returns the node that is never demoted. The node with the wrong clock must never be the only voter.
    pub(crate) fn permanent_voter(&self) -> u32 {
        self.skewed_node % self.nodes + 1
    }

    /// Kills a node now.
    pub(crate) fn die(&mut self, number: u32, silent: bool, down: Duration) {
        if silent {
            self.host_mut(number).disk.cut_power();
            network::with(|network| network.set_power(number, false));
        }
        self.sim.kill(number);
        let applied = self.invariants.applied(number);
        self.note(format_args!("node {number} dies with {applied} entries applied"));
        let host = self.host_mut(number);
        (host.up, host.unreported_deletion) = (false, None);
        let dead = (host.node.lock().take(), host.services.lock().take());
        drop(dead);
        if silent {
            host.disk.restart();
        } else {
            host.disk.restart_process();
        }
        self.schedule(down, Repair::Start(number));
    }

    /// Replaces or corrupts a node's disk before it starts, if planned. A node may lose data only while another has all
    /// of it.
    fn lose_data(&mut self, number: u32) {
        let (witness, last) = (self.up_to_date_peer(number), self.invariants.applied_anywhere());
        let is_remembered = witness.is_some();
        let host = self.host_mut(number);
        let decays = std::mem::take(&mut host.corrupt_at_start) && is_remembered;
        let mut restored = None;
        if let Some(image) = host.image.take().filter(|image| is_remembered || image.is_empty()) {
            let id = host.identity().map(|identity| identity.node_id);
            host.disk.restore_image(&image);
            host.has_lost_data = true;
            host.was_rolled_back |= !image.is_empty();
            // Peers forget an id that the node has given up since the image was taken.
            restored = host.identity().filter(|identity| Some(identity.node_id) == id);
        }
        if decays {
            host.has_lost_data = true;
            host.may_be_corrupt.store(true, Ordering::Relaxed);
        }
        if host.has_lost_data {
            self.data_loss = Some((number, last));
            if let Some(other) = witness.filter(|_| self.seeds.below(2) == 0) {
                // The remaining nodes must not proceed without the entries that the witness reported.
                let fault =
                    Fault::Pause { victim: Victim::Node(other), length: between(&self.seeds, 500, 2_500) };
                self.schedule(FIRST_CONTACT_MAX, Repair::AfterContact(number, fault));
            }
        }
        if decays {
            self.corrupt_byte(number);
        } else if let Some((image, witness)) = restored.zip(witness) {
            self.invariants.rolled_back(number, image, witness);
        }
    }

    /// Returns whether a node that lost data has yet to apply its first entry.
    pub(crate) fn is_recovering_lost_data(&self) -> bool {
        self.data_loss.is_some_and(|(number, _)| self.invariants.applied(number) == 0)
    }

    /// Returns whether a node still lacks entries that it lost. If it restarted now, the nodes that have them might be
    /// down.
    fn is_behind(&self, number: u32) -> bool {
        self.data_loss.is_some_and(|(other, last)| other == number && self.invariants.applied(number) < last)
    }

    /// Returns another reachable node that has applied everything that any node has. There is none during an election,
    /// because only the candidate knows of a vote.
    fn up_to_date_peer(&self, number: u32) -> Option<u32> {
        if !self.invariants.is_leader_settled() {
            return None;
        }
        let is_far = |other: u32| {
            let healthy_from = |(from, to)| network::with(|network| network.link(from, to).healthy_from());
            let is_spoilt =
                [(number, other), (other, number)].into_iter().any(|link| healthy_from(link) > sim::now());
            is_spoilt || self.sim.is_paused(other)
        };
        self.hosts.iter().find_map(|(other, host)| {
            let knows = host.up && self.invariants.applied(*other) >= self.invariants.applied_anywhere();
            (*other != number && knows && !is_far(*other)).then_some(*other)
        })
    }

    /// Flips bits in one byte of a node's log or snapshots.
    fn corrupt_byte(&mut self, number: u32) {
        let disk = self.hosts[&number].disk.clone();
        let files: Vec<_> = disk.image().into_iter().filter(|(path, _)| path.contains('/')).collect();
        let written = files.iter().flat_map(|(path, content)| {
            let bytes = content.iter().enumerate().filter(|(_, byte)| **byte != 0);
            bytes.map(move |(offset, _)| (path, offset))
        });
        let count = written.clone().count() as u64;
        if let Some((path, offset)) = written.clone().nth(self.seeds.below(count) as usize) {
            disk.corrupt(path, offset, 1 + self.seeds.below(255) as u8);
            self.note(format_args!("byte {offset} of {path} on node {number} has changed"));
        }
    }

    fn start(&mut self, number: u32) {
        self.invariants.rollbacks.cancel();
        self.lose_data(number);
        self.invariants.restarted(number);
        self.sim.start(number);
        let host = self.host_mut(number);
        // Cancel the disk faults that did not trigger before the restart.
        host.disk.clear_faults();
        host.up = true;
        // A node that finds its disk rolled back exits, and rejoins at its next start.
        host.disk_is_healthy = !(host.is_full | std::mem::take(&mut host.has_lost_data));
        if self.seeds.below(12) == 0 && self.crashes_in_recovery && !self.is_recovering_lost_data() {
            // Crash during recovery.
            let death = Death::TornWrite(self.seeds.below(12));
            self.begin(Fault::Crash { victim: Victim::Node(number), death, down: Duration::ZERO });
        }
    }

    /// Restarts nodes that have exited, as a supervisor would. A removed node gets an empty disk, unless its
    /// membership is managed.
    pub(crate) fn supervise(&mut self) {
        for number in 1..=self.nodes {
            let host = self.host_mut(number);
            let Some(end) = host.final_phase().filter(|_| host.up) else { continue };
            if matches!(end, Phase::Removed { .. }) && host.services.lock().is_some() {
                continue;
            }
            let down = std::mem::replace(&mut host.stays_down, RESTART_DELAY);
            if matches!(end, Phase::Removed { .. }) || host.may_be_corrupt.swap(false, Ordering::Relaxed) {
                host.image = Some(Default::default());
            }
            host.up = false;
            self.note(format_args!("node {number} has ended: {end:?}"));
            self.schedule(Duration::ZERO, Repair::Die { number, silent: false, down });
        }
    }

    fn schedule(&mut self, pause: Duration, repair: Repair) {
        self.repairs.push((sim::now() + pause, repair));
    }

    /// Sends an admin call to a random running node, and traces the result.
    fn admin_call(&mut self, call: Call) {
        let Some((number, node)) = self.any_node() else { return };
        let record = self.record.clone();
        self.sim.spawn(number, async move {
            let done = node.admin(call.clone()).await;
            record.lock().note_now(format_args!("node {number}: {call:?}: {done:?}"));
        });
    }

    /// Returns a random running node.
    pub(crate) fn any_node(&self) -> Option<(u32, Node)> {
        let chosen = self.seeds.below(self.nodes().count() as u64);
        self.nodes().nth(chosen as usize)
    }

    fn id(&self, number: u32) -> Option<u64> {
        self.hosts[&number].node.lock().as_ref()?.id().map(|id| id.0)
    }

    /// Returns the victim's number, or all node numbers.
    fn numbers(&self, victim: Option<Victim>) -> Vec<u32> {
        victim.map_or_else(|| (1..=self.nodes).collect(), |victim| vec![self.number(victim)])
    }

    pub(crate) fn number(&self, victim: Victim) -> u32 {
        match victim {
            Victim::Node(number) => number,
            Victim::Leader => {
                let leader = self.invariants.leader();
                let leads = |node: &Node| node.id().is_some_and(|id| Some(id.0) == leader);
                self.nodes().find(|(_, node)| leads(node)).map_or(1, |(number, _)| number)
            }
        }
    }
}

/// Returns whether a link connects two nodes, rather than a node and the clients.
fn is_peer_link(ends: [u32; 2]) -> bool {
    !ends.contains(&clients::HOST)
}
