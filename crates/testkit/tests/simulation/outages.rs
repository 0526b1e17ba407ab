//! Crashes of many voters within one fsync, at level `memory`.
//!
//! ```text
//! writes create the markers ─► fsyncs become slow ─► writes commit in memory ─► nodes crash ─► nodes restart
//! ```
//!
//! Random faults rarely meet all these conditions, so a run can begin with one outage, on a healthy cluster.

use std::time::Duration;

use quorate_engine::{Node, Phase, Value};

use crate::liveness::scenario::FOREVER;
use crate::plan::{Death, Fault, Victim};
use crate::run::{RECOVERY_TIMEOUT, Run};
use crate::sim::{self, network};
use crate::waiting::{TaskResult, execute_until_ok};
use crate::world::{Seeds, between};

/// Every voter has created its marker after writes for this long.
const WARM_UP: Duration = Duration::from_millis(160);
const WRITE_INTERVAL: Duration = Duration::from_millis(16);
/// Time for a step of an outage. The outage continues if the step has not happened by then.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for the remaining voters to serve after an operator has begun to accept the loss.
const ACCEPTANCE_TIMEOUT: Duration = Duration::from_secs(15);
/// The operator repeats the command, since a restart forgets it.
const ACCEPTANCE_INTERVAL: Duration = Duration::from_millis(200);
const APPEND_DELAY: Duration = Duration::from_millis(400);
/// The key or the user that must survive.
const CONFIRMED: &str = "confirmed";
/// A key that is written after an accepted loss.
const AFTER_LOSS: &str = "after-loss";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outage {
    /// All nodes crash, sometimes long after commits in memory must have stopped.
    Blackout,
    /// All voters crash, and a learner keeps running.
    RunningLearner,
    /// All nodes crash. One restarts alone, and ends again while it is in doubt.
    SecondCrash,
    /// One voter is partitioned, and the others crash. They must wait for it, and lose nothing.
    AllButOne,
    /// One voter stays away, crashed or partitioned, until an operator has accepted the loss. Sometimes the new leader
    /// crashes before its loss report.
    AbsentVoter,
    /// All nodes crash right after the reply to `WAITAOF` or `ACL SETUSER`.
    Confirmation,
    /// All nodes crash right after a membership change is applied.
    MembershipChange,
}

impl Outage {
    /// Returns whether the outage demotes a voter. Commits in memory need three that remain.
    pub(crate) fn needs_five_nodes(self) -> bool {
        matches!(self, Outage::RunningLearner | Outage::MembershipChange)
    }
}

/// A change whose reply means that it is on disk.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Confirmation {
    User,
    /// A write, and then `WAITAOF` with these counts.
    Write {
        local: i64,
        replicas: i64,
    },
}

impl Confirmation {
    /// Makes the change, and returns whether the node confirmed it.
    async fn request(self, node: &Node) -> bool {
        let Confirmation::Write { local, replicas } = self else {
            return node.execute(&["ACL", "SETUSER", CONFIRMED]).await.is_ok();
        };
        if node.execute(&["SET", CONFIRMED, "v"]).await.is_err() {
            return false;
        }
        let counts = [local.to_string(), replicas.to_string()];
        let reply = node.execute(&["WAITAOF", counts[0].as_str(), counts[1].as_str(), "0"]).await;
        let Ok(Value::Array(reply)) = reply else { return false };
        matches!(reply[..], [Value::Integer(here), Value::Integer(others)] if here >= local && others >= replicas)
    }

    /// Returns a command that replies with a null if the change is missing.
    fn query(self) -> &'static [&'static str] {
        match self {
            Confirmation::User => &["ACL", "GETUSER", CONFIRMED],
            Confirmation::Write { .. } => &["GET", CONFIRMED],
        }
    }
}

impl Run {
    /// Runs an outage, until the crashed nodes have started again.
    pub(crate) fn inject_outage(&mut self, outage: Outage, seeds: &Seeds) -> Result<(), String> {
        self.note(format_args!("outage: {outage:?}"));
        self.restore_membership()?;
        let chosen = seeds.node(self.nodes);
        let learner = if outage == Outage::RunningLearner { self.demote_follower()? } else { 0 };
        self.write_until(WARM_UP, |_| false)?;
        let latency = between(seeds, 150, 450);
        self.hosts.values().for_each(|host| host.pace.set_between(latency * 4 / 5, latency));
        // A fast fsync may still be in progress.
        self.write_until(self.disk_pause * 2, |_| false)?;
        let (window, down) = (between(seeds, 50, 110), between(seeds, 20, 400));
        let death = if seeds.below(3) == 0 { Death::Kill } else { Death::PowerCut };
        match outage {
            Outage::Blackout => {
                self.write_until(between(seeds, 50, 400).min(latency * 3 / 4), |_| false)?;
                self.crash_all_but(0, death, down);
            }
            Outage::RunningLearner => {
                self.write_until(window, |_| false)?;
                self.crash_all_but(learner, death, down);
                self.pass(down)?;
                self.heal();
            }
            Outage::SecondCrash => {
                self.write_until(window, |_| false)?;
                self.end_twice(chosen, death, seeds)?;
            }
            Outage::AllButOne => {
                // The partition begins before the last writes, or after them.
                let before = if seeds.below(2) == 0 { window } else { Duration::ZERO };
                self.write_until(window - before, |_| false)?;
                let length = between(seeds, 2_000, 3_500);
                self.begin(Fault::Isolate { victim: Victim::Node(chosen), length });
                self.write_until(before, |_| false)?;
                self.crash_all_but(chosen, death, down);
            }
            Outage::AbsentVoter => {
                self.write_on_all_nodes(window);
                self.write_until(window, |_| false)?;
                self.recover_without(chosen, down, seeds)?;
            }
            Outage::Confirmation => {
                self.confirm_change(chosen, seeds)?;
                self.crash_all_but(0, death, down);
            }
            Outage::MembershipChange => {
                self.demote_follower()?;
                self.crash_all_but(0, death, down);
                self.pass(down)?;
                self.heal();
            }
        }
        self.finish_repairs()
    }

    /// Checks that the change that was confirmed before the outage is still there.
    pub(crate) fn check_confirmation(&mut self) -> Result<(), String> {
        let Some(confirmation) = self.confirmation else { return Ok(()) };
        let query = confirmation.query().iter().map(ToString::to_string).collect();
        if self.read_on_any_node("the confirmed change is read", query, ACCEPTANCE_INTERVAL)? == Value::Null {
            return Err(format!("a change that was confirmed to be on disk is lost: {confirmation:?}"));
        }
        Ok(())
    }

    /// Keeps the clients busy and adds writes, since some workloads only read.
    fn write_until(&mut self, timeout: Duration, reached: impl Fn(&Run) -> bool) -> Result<(), String> {
        let (deadline, mut next_write) = (sim::now() + timeout, sim::now());
        while sim::now() < deadline && !reached(self) {
            if sim::now() >= next_write
                && let Some((number, node)) = self.any_node()
            {
                next_write = sim::now() + WRITE_INTERVAL;
                let node = node.clone();
                self.sim.spawn(number, async move { drop(node.execute(&["SET", "outage", "v"]).await) });
                self.wake_clients();
            }
            self.step()?;
        }
        Ok(())
    }

    /// Adds writers for a while, so that many entries are lost.
    fn write_on_all_nodes(&self, duration: Duration) {
        for (number, node) in self.nodes().flat_map(|node| std::iter::repeat_n(node, 3)) {
            let (node, end) = (node.clone(), sim::now() + duration);
            self.sim.spawn(number, async move {
                while sim::now() < end && node.execute(&["SET", "outage", "v"]).await.is_ok() {}
            });
        }
    }

    /// Crashes all nodes but `spared`, which is 0 for none, and makes the disks fast again.
    fn crash_all_but(&mut self, spared: u32, death: Death, down: Duration) {
        for number in (1..=self.nodes).filter(|number| *number != spared) {
            self.begin(Fault::Crash { victim: Victim::Node(number), death, down });
        }
        self.hosts.values().for_each(|host| host.pace.set(self.disk_pause));
    }

    /// Demotes a follower until the faults are healed, and returns its number as soon as the change is applied.
    fn demote_follower(&mut self) -> Result<u32, String> {
        let excluded = [self.number(Victim::Leader), self.permanent_voter()];
        let number = (1..=self.nodes).find(|number| !excluded.contains(number)).expect("there are five");
        // The joint configuration, and the final one.
        let memberships = self.invariants.losses.memberships() + 2;
        self.begin(Fault::Demote { victim: Victim::Node(number), length: FOREVER });
        self.write_until(STEP_TIMEOUT, |run| run.invariants.losses.memberships() >= memberships)?;
        Ok(number)
    }

    fn end_twice(&mut self, number: u32, death: Death, seeds: &Seeds) -> Result<(), String> {
        let (victim, down) = (Victim::Node(number), between(seeds, 20, 100));
        self.crash_all_but(number, death, between(seeds, 3_000, 3_500));
        self.begin(Fault::Crash { victim, death, down });
        // Long enough for the query to its peers to time out, and then for an unused marker to be removed.
        self.pass(between(seeds, 2_300, 2_800))?;
        let is_graceful = seeds.below(3) == 0;
        self.begin(if is_graceful {
            Fault::Stop { victim, down }
        } else {
            Fault::Crash { victim, death, down }
        });
        Ok(())
    }

    fn confirm_change(&mut self, number: u32, seeds: &Seeds) -> Result<(), String> {
        let confirmation = match seeds.below(4) {
            0 => Confirmation::User,
            1 => Confirmation::Write { local: 1, replicas: 0 },
            _ => Confirmation::Write { local: 0, replicas: i64::from(self.nodes / 2) },
        };
        let node = self.running_node(number)?;
        let result = self.spawn_task(number, async move { confirmation.request(&node).await });
        let is_confirmed = || *result.lock() == Some(true);
        self.write_until(STEP_TIMEOUT, |_| is_confirmed())?;
        self.confirmation = is_confirmed().then_some(confirmation);
        self.note(format_args!("confirmed: {:?}", self.confirmation));
        Ok(())
    }

    /// Crashes the other voters, requires them to recover once the loss is accepted, and then lets `absent` return.
    fn recover_without(&mut self, absent: u32, down: Duration, seeds: &Seeds) -> Result<(), String> {
        let victim = Victim::Node(absent);
        self.begin(match seeds.below(2) {
            0 => Fault::Isolate { victim, length: FOREVER },
            _ => Fault::Crash { victim, death: Death::PowerCut, down: FOREVER },
        });
        self.crash_all_but(absent, Death::PowerCut, down);
        // With few new entries, the absent voter's applied index stays ahead of the new leader's read index.
        self.set_quiet(true);
        let leader = self.invariants.losses.last_proposer();
        self.pass(between(seeds, 1_000, 2_000))?;

        let operated = absent % self.nodes + 1;
        self.note(format_args!("the operator accepts the loss on node {operated}"));
        self.invariants.losses.give_up_on(absent, leader);
        let is_recovered = |(number, node): &(u32, Node)| {
            *number != absent
                && matches!(*node.phase().borrow(), Phase::Serving)
                && !node.durability().in_doubt
        };
        let is_interrupted = seeds.below(2) == 0;
        let is_over = |run: &Run| match is_interrupted {
            true => run.invariants.losses.last_proposer() > leader,
            false => run.nodes().filter(is_recovered).count() >= run.nodes as usize - 1,
        };
        let deadline = sim::now() + ACCEPTANCE_TIMEOUT;
        while !is_over(self) {
            if sim::now() > deadline {
                return Err(format!("no progress after the loss was accepted{}", self.describe_nodes()));
            }
            if let Some((_, node)) = self.nodes().find(|(number, _)| *number == operated) {
                self.sim.spawn(operated, async move {
                    let _ = node.accept_loss();
                });
            }
            let next = sim::now() + ACCEPTANCE_INTERVAL;
            self.until("the operator tries again", ACCEPTANCE_TIMEOUT, |run| {
                is_over(run) || sim::now() >= next
            })?;
        }
        let mut read = None;
        if is_interrupted {
            self.begin(Fault::Crash { victim: Victim::Leader, death: Death::PowerCut, down });
        } else {
            read = self.read_new_write_on(absent, operated)?;
        }
        self.heal();
        if !is_interrupted {
            self.delay_first_append_to(absent);
        }
        self.until("the absent voter rejoins or restarts", RECOVERY_TIMEOUT, |run| {
            !run.invariants.losses.is_absent(absent)
        })?;
        self.set_quiet(false);
        if read.is_some_and(|read| *read.lock() == Some(Value::Null)) {
            return Err(format!("a stale read: node {absent} reads from the entries that were lost"));
        }
        Ok(())
    }

    /// The first append shows the absent voter that its entries are lost. Before that, it learns of the new leader.
    fn delay_first_append_to(&mut self, absent: u32) {
        let (from, until) = (self.number(Victim::Leader), sim::now() + APPEND_DELAY);
        network::with(|network| network.link(from, absent).appends_held_until = until);
    }

    /// Writes a key through `writer`. If `absent` has kept running, it then reads that key until it has a reply.
    fn read_new_write_on(&mut self, absent: u32, writer: u32) -> Result<Option<TaskResult<Value>>, String> {
        let (Ok(reader), Ok(node)) = (self.running_node(absent), self.running_node(writer)) else {
            return Ok(None);
        };
        self.complete("a write follows the loss", writer, async move {
            while node.execute(&["SET", AFTER_LOSS, "v"]).await.is_err() {
                tokio::time::sleep(ACCEPTANCE_INTERVAL).await;
            }
        })?;
        let read = execute_until_ok(reader, &["GET", AFTER_LOSS], Duration::from_millis(2));
        Ok(Some(self.spawn_task(absent, read)))
    }
}
