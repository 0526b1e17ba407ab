//! Disasters that leave one copy of acknowledged writes: a rollback of all disks, and the loss of all disks but one.
//!
//! Invariant: no acknowledged write disappears from all disks and the archive, unless an operator has confirmed it.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_recovery::Recovery;

use super::RETENTION_MS;
use super::disasters::Data;
use super::operator::{self, Action};
use super::store::Health;
use crate::invariants::Invariants;
use crate::plan::Fault;
use crate::run::{FORMATION_TIMEOUT, RECOVERY_TIMEOUT, Run};
use crate::world::between;
use crate::{STACK_BYTES, sim};

const FINDING: &str = "archive-ahead";

type Image = BTreeMap<String, Vec<u8>>;

impl Run {
    /// All disks return to images of one moment, and the archive has the only copy of the later writes.
    pub(super) fn roll_back_all_disks(&mut self) -> Result<(), String> {
        let seeds = self.site().seeds.clone();
        let images: Vec<Image> = self.hosts.values().map(|host| host.disk.image()).collect();
        let writes = seeds.below(20);
        self.write_many(writes)?;
        let acknowledged = self.write_and_read_all()?;
        let lost = self.check_archive()?;

        self.note(format_args!("all disks are rolled back"));
        self.stop_all();
        // While the store is down, the log may grow beyond the archive's end.
        let health = if seeds.below(2) == 0 { Health::Healthy } else { operator::unhealthy(&seeds) };
        *self.site().store.health.lock() = health;
        for (number, image) in (1..).zip(&images) {
            self.hosts[&number].disk.restore_image(image);
            self.restart_after(number, between(&seeds, 0, 500));
        }
        self.invariants = Invariants::after_rollback(self.hosts.values().filter_map(|host| host.identity()));
        self.until("the old state is served", FORMATION_TIMEOUT, Run::all_serve)?;
        self.write_many(seeds.below(60))?;
        self.act(Action::StoreRecovers);

        // The leader changes, and retention passes the time of the rollback.
        let end = sim::now() + Duration::from_millis(RETENTION_MS as u64 + 4_000);
        while sim::now() < end {
            if seeds.below(4) == 0 {
                self.is_over = false;
                self.begin(Fault::Transfer);
                self.is_over = true;
            }
            self.write_many(10)?;
            self.pass(Duration::from_secs(1))?;
        }
        let current = self.write_and_read_all()?;
        let branch = self.check_archived_states()?;
        self.expect_in_archive(&acknowledged, "a rollback of all disks")?;
        self.expect_in_archive(&current, "the backups that followed a rollback")?;
        self.until_finding(true)?;

        if seeds.below(2) == 0 {
            self.note(format_args!("the operator restores the lost branch"));
            *self.site().production.lock() = Some(lost);
            self.restore_from_archive()?;
            self.expect_data(&acknowledged, "the restore of a branch")?;
        } else {
            self.note(format_args!("the operator gives up the lost branch"));
            self.site().store.remove_directory(&lost.to_string());
            self.until_finding(false)?;
            self.restart_all()?;
            let current = self.write_and_read_all()?;
            if self.check_archive()? != branch {
                return Err("the cluster has left its branch without a rollback".into());
            }
            self.expect_in_archive(&current, "the removal of a closed branch")?;
        }
        Ok(())
    }

    /// One disk survives, and may be ahead of the archive. The operator recovers it, and restores the result.
    pub(super) fn recover_from_one_disk(&mut self) -> Result<(), String> {
        let seeds = self.site().seeds.clone();
        self.check_archive()?;
        let parent = self.nodes().find_map(|(_, node)| Some(node.retained().ok()?.cluster));
        if seeds.below(2) == 0 {
            *self.site().store.health.lock() = Health::Down;
        }
        let acknowledged = self.write_and_read_all()?;
        let (survivor, applied) = (seeds.node(self.nodes), self.invariants.applied_anywhere());
        self.until("the survivor has applied all writes", RECOVERY_TIMEOUT, |run| {
            run.invariants.applied(survivor) >= applied
        })?;
        // An applied entry may not be on this node's disk yet.
        self.pass(Duration::from_secs(1))?;

        self.note(format_args!("only the disk of node {survivor} survives"));
        self.stop_all();
        let backup =
            recover(&self.hosts[&survivor].disk.image()).map_err(|error| format!("recover: {error}"))?;
        *self.site().recovered.lock() = Some(backup);
        self.restore_from_archive()?;
        self.site().recovered.lock().take();
        self.expect_data(&acknowledged, "a recovery")?;
        let acknowledged = self.write_and_read_all()?;
        let child = self.check_archive()?;
        self.expect_in_archive(&acknowledged, "a recovery")?;
        match self.archived_parent(child)? {
            recorded if recorded == parent => Ok(()),
            recorded => {
                Err(format!("the recovered cluster has the parent {recorded:?}, expected {parent:?}"))
            }
        }
    }

    fn write_many(&mut self, writes: u64) -> Result<(), String> {
        self.poll_node("writes are served", move |services| async move {
            for _ in 0..writes {
                services.node().execute(&["INCR", "visits"]).await.ok()?;
            }
            Some(())
        })
    }

    /// The nodes then know the archive only from its files.
    fn restart_all(&mut self) -> Result<(), String> {
        let seeds = self.site().seeds.clone();
        self.stop_all();
        (1..=self.nodes).for_each(|number| self.restart_after(number, between(&seeds, 0, 500)));
        self.until("the cluster serves again", FORMATION_TIMEOUT, Run::all_serve)
    }

    fn until_finding(&mut self, is_expected: bool) -> Result<(), String> {
        let what = format!("the finding {FINDING} {}", if is_expected { "is reported" } else { "ends" });
        self.poll_node(&what, move |services| async move {
            let findings = services.diagnose().await.findings;
            (findings.iter().any(|finding| finding.id == FINDING) == is_expected).then_some(())
        })
    }

    fn expect_in_archive(&self, acknowledged: &Data, event: &str) -> Result<(), String> {
        match self.is_in_archive(acknowledged)? {
            true => Ok(()),
            false => Err(format!("after {event}, acknowledged writes are gone from the archive")),
        }
    }
}

/// Runs `quorate recover` on a copy of a disk. That takes no simulated time, and needs real files.
fn recover(image: &Image) -> Result<Vec<u8>, Box<dyn std::error::Error + Send + Sync>> {
    // A random name would be the same in all processes that run this seed.
    let root = std::env::temp_dir().join(format!("quorate-simulation-{}", std::process::id()));
    let (data, scratch) = (root.join("data"), root.join("scratch"));
    let run = || {
        std::fs::create_dir_all(&scratch)?;
        for (name, contents) in image {
            let path = data.join(name);
            std::fs::create_dir_all(path.parent().unwrap_or(&data))?;
            std::fs::write(path, contents)?;
        }
        Ok(std::fs::read(Recovery::open(&data, &scratch)?.write(None)?.file)?)
    };
    let recovered = std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, run)?;
        thread.join().expect("panics end the process")
    });
    std::fs::remove_dir_all(&root)?;
    recovered
}
