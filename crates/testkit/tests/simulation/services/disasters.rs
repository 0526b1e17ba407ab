//! The disasters that end a service run. After each one, the cluster must serve the data that it had before.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_engine::Value;

use super::operator::{self, Action};
use super::store::Health;
use super::{Site, VOTERS_FILE};
use crate::invariants::Invariants;
use crate::plan::{self, Fault, Planned};
use crate::resolver::DRILL_HOST;
use crate::run::{FORMATION_TIMEOUT, RECOVERY_TIMEOUT, Run};
use crate::sim;
use crate::world::between;

/// The serialised value of every key without an expiry.
pub(super) type Data = Vec<(Value, Value)>;

impl Run {
    /// In some service runs, forms the cluster with node 1 alone, and takes an image of its disk before the others join.
    pub(crate) fn grow_from_one_node(&mut self) -> Result<(), String> {
        let grows =
            |site: &Site| self.memory_level.is_none() && self.skewed_node != 1 && site.seeds.below(2) == 0;
        let Some(site) = self.site.clone().filter(|site| grows(site)) else { return Ok(()) };
        site.write_all(VOTERS_FILE, "1");
        (2..=self.nodes).for_each(|number| self.die(number, false, Duration::ZERO));
        self.repairs.clear();
        self.until("node 1 serves alone", FORMATION_TIMEOUT, |run| {
            run.nodes().any(|(_, node)| node.readiness().is_ok())
        })?;
        site.first_image.get_or_init(|| self.hosts[&1].disk.image());
        site.write_all(VOTERS_FILE, &self.nodes.to_string());
        (2..=self.nodes).for_each(|number| self.restart_after(number, between(&site.seeds, 0, 500)));
        self.until("the other nodes join", FORMATION_TIMEOUT, Run::all_serve)?;
        self.wait_for_voters()
    }

    pub(super) fn wait_for_voters(&mut self) -> Result<(), String> {
        let voters = self.nodes as usize;
        self.poll_node("all nodes vote", move |services| async move {
            let status = services.node().status().await;
            let all_vote = status.nodes.values().all(|node| node.voter && node.alive);
            (!status.joint && all_vote && status.nodes.len() == voters).then_some(())
        })
    }

    /// After a power failure, node 1 gets its first image back. It starts first, and accepts writes.
    fn restore_first_image(&mut self, image: &BTreeMap<String, Vec<u8>>) -> Result<(), String> {
        let seeds = self.site().seeds.clone();
        self.note(format_args!("node 1 is restored from its first image"));
        self.stop_all();
        self.forked = Some(1);
        // Otherwise it would take the cluster's archive for that of a rollback, and start a branch.
        self.act(Action::Store { health: Health::Down, length: Duration::ZERO });
        self.repairs.clear();
        self.hosts[&1].disk.restore_image(image);
        self.restart_after(1, Duration::ZERO);
        self.until("node 1 serves its old data", RECOVERY_TIMEOUT, |run| {
            run.nodes().any(|(_, node)| node.readiness().is_ok())
        })?;
        // Its log may become the longer one.
        let writes = seeds.below(2 * self.invariants.applied_anywhere()).min(1_000);
        self.poll_node("node 1 accepts writes", move |services| async move {
            for _ in 0..writes {
                services.node().execute(&["INCR", "forked"]).await.ok()?;
            }
            Some(())
        })?;
        (2..=self.nodes).for_each(|number| self.restart_after(number, between(&seeds, 0, 3_000)));
        let all_started = sim::now() + Duration::from_secs(3);
        self.until("node 1 rejoins as a new member", 2 * RECOVERY_TIMEOUT, |run| {
            let is_new = |(number, node): (u32, quorate_engine::Node)| {
                number == 1 && node.id().is_some_and(|id| id.0 != 1)
            };
            sim::now() > all_started && run.nodes().any(is_new) && run.all_serve()
        })?;
        self.forked = None;
        self.act(Action::StoreRecovers);
        self.wait_for_voters()
    }

    pub(super) fn survive_disaster(&mut self) -> Result<(), String> {
        if let Some(image) = self.site().first_image.get().cloned() {
            let before = self.write_and_read_all()?;
            self.restore_first_image(&image)?;
            self.expect_data(&before, "the return of an old disk image")?;
        }
        // The second restore finds the first one's cluster in the archive too.
        let seeds = self.site().seeds.clone();
        let mut has_drill = seeds.below(2) == 0;
        for _ in 0..seeds.below(3) {
            if std::mem::take(&mut has_drill) {
                self.check_archive()?;
                self.start_drill()?;
                // Otherwise it outlives the cluster.
                if seeds.below(2) == 0 {
                    self.sim.kill(DRILL_HOST);
                }
            }
            let before = self.write_and_read_all()?;
            self.check_archive()?;
            self.restore_from_archive()?;
            self.expect_data(&before, "a restore")?;
        }
        match seeds.below(3) {
            0 => self.roll_back_all_disks(),
            1 => self.recover_from_one_disk(),
            _ => Ok(()),
        }
    }

    /// All disks are lost. The nodes restore the archive as they start, while faults interrupt them.
    pub(super) fn restore_from_archive(&mut self) -> Result<(), String> {
        let seeds = self.site().seeds.clone();
        self.note(format_args!("all disks are lost"));
        self.stop_all();
        self.invariants = Invariants::default();
        for number in 1..=self.nodes {
            self.hosts[&number].disk.restore_image(&BTreeMap::new());
            self.restart_after(number, between(&seeds, 0, 500));
        }
        (self.is_over, self.data_loss) = (false, None);
        let store = Action::Store { health: operator::unhealthy(&seeds), length: between(&seeds, 0, 3_000) };
        self.begin(Fault::Act(store));
        // A blank node listens for a former cluster for two seconds.
        let mut after = between(&seeds, 2_000, 3_500);
        for _ in 0..seeds.below(4) {
            let (victim, death) = (plan::victim(&seeds, self.nodes), plan::death(&seeds));
            let fault = Fault::Crash { victim, death, down: between(&seeds, 0, 500) };
            self.inject(Planned { after, meets_election: false, fault })?;
            after = between(&seeds, 0, 3_000);
        }
        self.until("the faults end", FORMATION_TIMEOUT, |run| run.repairs.is_empty())?;
        self.is_over = true;
        self.hosts.values().for_each(|host| host.disk.clear_faults());
        self.until("the restored cluster serves", FORMATION_TIMEOUT, Run::all_serve)
    }

    /// Cuts the power of all hosts. They stay down until they are restarted.
    pub(super) fn stop_all(&mut self) {
        (1..=self.nodes).for_each(|number| self.die(number, true, Duration::ZERO));
        self.repairs.clear();
        self.record.lock().applied.clear();
    }

    /// Writes a key that no earlier state has, and returns the data.
    pub(super) fn write_and_read_all(&mut self) -> Result<Data, String> {
        let marker = format!("marker-{}", self.site().seeds.draw());
        self.poll_node("a write is served", move |services| {
            let marker = marker.clone();
            async move { services.node().execute(&["SET", &marker, "1"]).await.ok() }
        })?;
        self.read_all()
    }

    fn read_all(&mut self) -> Result<Data, String> {
        self.poll_node("all data is read", |services| async move {
            let node = services.node();
            let Value::Array(keys) = node.execute(&["KEYS", "*"]).await.ok()? else { return None };
            let mut data = BTreeMap::new();
            for key in keys {
                let Value::Bulk(name) = &key else { return None };
                if node.execute(&[b"PTTL", &name[..]]).await.ok()? == Value::Integer(-1) {
                    let value = node.execute(&[b"DUMP", &name[..]]).await.ok()?;
                    data.insert(name.clone(), (key, value));
                }
            }
            Some(data.into_values().collect())
        })
    }

    pub(super) fn expect_data(&mut self, expected: &Data, event: &str) -> Result<(), String> {
        let found = self.read_all()?;
        let missing = expected.iter().find(|entry| !found.contains(entry));
        match missing.or_else(|| found.iter().find(|entry| !expected.contains(entry))) {
            Some((key, _)) => {
                Err(format!("after {event}, the key {key:?} differs from the acknowledged data"))
            }
            None => Ok(()),
        }
    }
}
