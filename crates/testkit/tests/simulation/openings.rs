//! Faults with which some runs begin, on a healthy cluster. Random faults rarely meet their conditions.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_engine::Value;

use crate::clients::HOST;
use crate::plan::{self, Fault, Planned, Victim};
use crate::run::{FORMATION_TIMEOUT, RECOVERY_TIMEOUT, Run};
use crate::sim::{self, network};
use crate::waiting::execute_until_ok;
use crate::world::between;
use crate::{logins, pipelines};

/// The nodes' `hold-max` in a run that begins with a late write, and the resulting bound with a margin.
pub(crate) const SHORT_HOLD: Duration = Duration::from_secs(1);
const BOUND: Duration = Duration::from_millis(2_200);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Opening {
    /// A node restarts, and then gets its earlier disk image back.
    Rollback,
    /// A node keeps running without its files for longer than it may take to notice that.
    DeletedFiles,
    /// A node's traffic is held for longer than the bound on late writes, just as it gets a write. Then a follower's
    /// is held until the first of a connection's two writes is late.
    LateWrite,
    /// A user changes again and again, and a follower learns of each change late.
    LaggingUsers,
}

impl Opening {
    /// Returns the opening of a seed, unless it is another kind of run. The corpus has none of these seeds.
    pub(crate) fn of(seed: u64) -> Option<Opening> {
        match seed % 20 {
            9 => Some(Opening::Rollback),
            13 if seed % 40 == 13 => Some(Opening::DeletedFiles),
            11 => Some(Opening::LateWrite),
            _ if matches!(seed % 40, 7 | 23) => Some(Opening::LaggingUsers),
            _ => None,
        }
    }
}

impl Run {
    pub(crate) fn open_with(&mut self, opening: Opening, plan: &mut Vec<Planned>) -> Result<(), String> {
        self.note(format_args!("opening: {opening:?}"));
        let victim = plan::victim(&self.seeds, self.nodes);
        match opening {
            Opening::Rollback | Opening::DeletedFiles => {
                // This is the run's one loss of data, which needs three voters.
                plan.retain(|planned| {
                    !planned.fault.loses_data() && !matches!(planned.fault, Fault::Demote { .. })
                });
                let age = between(&self.seeds, 1_500, 2_500);
                self.begin(match opening {
                    Opening::Rollback => Fault::OldImage { victim, dies: true, age },
                    _ => Fault::DeletedFiles { victim, age },
                });
                self.until("the node has started without its data", FORMATION_TIMEOUT, |run| {
                    run.repairs.is_empty() && run.all_serve()
                })
            }
            Opening::LateWrite => {
                self.abandon_a_write(self.number(victim))?;
                self.drop_the_first_write()
            }
            Opening::LaggingUsers => {
                self.until("the cluster has its feature level", RECOVERY_TIMEOUT, |run| {
                    run.load.judges_requests.load(Relaxed)
                })?;
                let leader = self.number(Victim::Leader);
                let changes = logins::change_behind(self.load.clone(), leader, leader % self.nodes + 1);
                self.complete("the user has changed", HOST, changes)
            }
        }
    }

    fn abandon_a_write(&mut self, held: u32) -> Result<(), String> {
        // The write leaves the node only if that is connected to the leader, and has no other batch in flight.
        self.set_quiet(true);
        self.reply_to(held, &["SET", "status", "new"])?;
        let node = self.running_node(held)?;
        self.until("the node is idle", RECOVERY_TIMEOUT, |_| node.pipeline_gauges() == Default::default())?;
        let (other, start) = (held % self.nodes + 1, sim::now());
        let length = BOUND + between(&self.seeds, 200, 600);
        self.begin(Fault::Hold { victim: Victim::Node(held), length });
        self.sim.spawn(held, async move { drop(node.execute(&["SET", "status", "running"]).await) });
        self.until("the bound passes", RECOVERY_TIMEOUT, |_| sim::now() >= start + BOUND)?;
        self.set_quiet(false);
        self.reply_to(other, &["SET", "status", "done"])?;
        // A node's batches are applied in order, so the abandoned write is settled after this one.
        self.reply_to(held, &["SET", "returned", "1"])?;
        match self.reply_to(other, &["GET", "status"])? {
            Value::Bulk(status) if status == "done" => Ok(()),
            status => Err(format!("a write took effect after its bound: the key holds {status:?}")),
        }
    }

    /// The second write is still young when the node returns. [`crate::invariants::order`] checks that it does not run alone.
    fn drop_the_first_write(&mut self) -> Result<(), String> {
        let follower = self.number(Victim::Leader) % self.nodes + 1;
        let length = SHORT_HOLD + between(&self.seeds, 150, 350);
        self.begin(Fault::Hold { victim: Victim::Node(follower), length });
        for (from, to) in [(HOST, follower), (follower, HOST)] {
            network::with(|network| network.link(from, to).held_until = Duration::ZERO);
        }
        let pause = SHORT_HOLD - between(&self.seeds, 100, 250);
        self.complete("two writes are sent", HOST, pipelines::write_twice(self.load.clone(), follower, pause))
    }

    /// Repeats a command on a node until it succeeds.
    fn reply_to(&mut self, number: u32, command: &'static [&'static str]) -> Result<Value, String> {
        let task = execute_until_ok(self.running_node(number)?, command, Duration::from_millis(50));
        self.complete("a command succeeds", number, task)
    }
}
