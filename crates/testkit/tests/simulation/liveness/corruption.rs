//! A corrupt last record: the case that protocol-aware recovery is for (Alagappan et al., FAST 2018).
//!
//! One follower is down, so a write is acknowledged with two copies. Both hosts lose power, and one bit of the follower's copy
//! flips. The two followers return first. If they elect a leader, the write is lost although the former leader has it intact.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::DRAIN;
use super::scenario::{FOREVER, Scenario};
use crate::plan::{Death, Fault, Victim};
use crate::run::Run;
use crate::world::between;

/// The value of the write, by which its record is found.
const MARKER: &str = "the last acknowledged write";
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

impl Run {
    pub(super) fn corrupt_acknowledged_record(&mut self, scenario: &Scenario) -> Result<(), String> {
        let leader = self.number(Victim::Leader);
        let followers: Vec<u32> = (1..=self.nodes).filter(|number| *number != leader).collect();
        let [absent, corrupt] = scenario.seeds.pick(&[[0, 1], [1, 0]]).map(|i: usize| followers[i]);
        self.set_quiet(true);
        self.begin(Fault::Crash { victim: Victim::Node(absent), death: Death::Kill, down: FOREVER });
        self.pass(DRAIN)?;

        let node = self.running_node(leader)?;
        let write =
            self.spawn_task(leader, async move { node.execute(&["SET", "last", MARKER]).await.is_ok() });
        self.until("two nodes acknowledge a write", WRITE_TIMEOUT, |_| *write.lock() == Some(true))?;

        self.begin(Fault::Crash { victim: Victim::Node(corrupt), death: Death::PowerCut, down: FOREVER });
        self.begin(Fault::Crash { victim: Victim::Node(leader), death: Death::PowerCut, down: FOREVER });
        self.step()?;
        self.flip_bit_of_marker(corrupt, scenario)?;
        self.restart_after(corrupt, between(&scenario.seeds, 0, 300));
        self.restart_after(absent, between(&scenario.seeds, 0, 300));
        self.restart_after(leader, between(&scenario.seeds, 2_000, 4_000));
        self.set_quiet(false);
        Ok(())
    }

    fn flip_bit_of_marker(&mut self, number: u32, scenario: &Scenario) -> Result<(), String> {
        let host = self.host_mut(number);
        let find = |(path, content): (String, Vec<u8>)| {
            Some((path, content.windows(MARKER.len()).position(|bytes| bytes == MARKER.as_bytes())?))
        };
        let found = host.disk.image().into_iter().find_map(find);
        let (path, start) =
            found.ok_or(format!("an acknowledged write is not on the disk of node {number}"))?;
        let offset = start + scenario.seeds.below(MARKER.len() as u64) as usize;
        host.disk.corrupt(&path, offset, 1 << scenario.seeds.below(8));
        // Where another record has followed, the node does not start, and its operator replaces the disk.
        host.has_lost_data = true;
        host.may_be_corrupt.store(true, Ordering::Relaxed);
        self.note(format_args!("byte {offset} of {path} on node {number} has changed"));
        Ok(())
    }
}
