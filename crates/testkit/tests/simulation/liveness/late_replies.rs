//! A leader that has been replaced gets late replies, which seem to confirm its leadership.
//!
//! The replies are for its last entry. The first one commits that entry, so the leader sends the new commit index to the
//! other followers. Their late replies must not count as replies to that message, or a waiting read is stale.

use std::time::Duration;

use quorate_engine::session::ReadMode;

use super::scenario::Scenario;
use super::{DRAIN, WARM_UP};
use crate::plan::{Fault, Victim};
use crate::run::Run;
use crate::sim;
use crate::world::between;

const READ_INTERVAL: Duration = Duration::from_millis(100);

impl Run {
    /// Takes at least as long as [`WARM_UP`], and the fault is over before the permanent ones begin.
    pub(super) fn confirm_replaced_leader(&mut self, scenario: &Scenario) -> Result<(), String> {
        self.set_quiet(true);
        self.pass(DRAIN)?;
        let leader = self.number(Victim::Leader);
        let node = self.hosts[&leader].node.lock().clone().ok_or("the leader has ended")?;
        let length = WARM_UP + between(&scenario.seeds, 0, 1_000);
        self.begin(Fault::LateReplies { victim: Victim::Node(leader), length });
        let writer = node.clone();
        self.sim.spawn(leader, async move { drop(writer.execute(&["SET", "late", "v"]).await) });
        let until = sim::now() + length;
        while sim::now() < until {
            let applied = self.invariants.applied_anywhere();
            if node.applied() < applied {
                let read = self.invariants.reads.read(leader, node.clone(), ReadMode::Index, applied);
                self.sim.spawn(leader, read);
            }
            self.pass(READ_INTERVAL)?;
        }
        self.finish_repairs()?;
        self.set_quiet(false);
        Ok(())
    }
}
