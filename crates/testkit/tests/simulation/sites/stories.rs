//! What happens in a site run, and what must be true after each step.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_archive::Archive;
use quorate_engine::admin::Call;
use quorate_engine::take_over::{TakeOverPlan, TakeOverRequest, TakeOverState};
use quorate_settings::ClusterId;
use quorate_storage::DataDir;

use super::checks::keys_of;
use super::{SECOND_SITE, SiteRun};
use crate::sim::{self, network};
use crate::world::{Seeds, between};

/// No take-over or rejoin has more disk writes or messages on one node, or lasts more steps of 100 ms.
const STEPS: u64 = 64;
/// A returning host answers within this time.
const RETURN_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Story {
    /// The first site loses power. Survivors crash at a disk write, and so do the hosts that rejoin.
    DiskCrash,
    /// The same, but a survivor crashes at a message.
    MessageCrash,
    /// The lost hosts return while the take-over runs.
    Return,
    /// Only the link is cut, so the first site keeps serving and archiving until the sites meet.
    CutLink,
    /// The operator aborts a take-over, and repeats it.
    Abort,
    /// The founder fails just after its decision, and the operator aborts.
    LateAbort,
    /// The operator reverses a take-over.
    Reversal,
    /// The operator restores a backup instead, and the old cluster returns.
    Restore,
    /// No disaster: a single node grows to three voters.
    Growth,
}

/// The state of the cluster after a disaster.
struct Disaster {
    parent: ClusterId,
    lost: Vec<u32>,
    survivors: Vec<u32>,
}

impl Story {
    pub(super) const ALL: [Story; 9] = [
        Story::DiskCrash,
        Story::MessageCrash,
        Story::Return,
        Story::CutLink,
        Story::Abort,
        Story::LateAbort,
        Story::Reversal,
        Story::Restore,
        Story::Growth,
    ];

    pub(super) fn nodes(self, seeds: &Seeds) -> u32 {
        match self {
            Story::CutLink | Story::Abort | Story::LateAbort => 6,
            Story::Restore => 4,
            Story::Growth => 3,
            _ => seeds.pick(&[3, 5, 6, 6]),
        }
    }
}

impl SiteRun {
    pub(super) fn tell(&mut self, story: Story, step: u64) -> Result<(), String> {
        if story == Story::Growth {
            return self.grow(step % STEPS);
        }
        self.prepare()?;
        if story == Story::Restore {
            return self.restore_beside();
        }
        let mut disaster = self.strike(story)?;
        if story == Story::LateAbort && !self.abort_too_late(&mut disaster, step)? {
            return Ok(());
        }
        let Disaster { parent, lost, survivors } = &disaster;
        let (operator, step) = (self.seeds.pick(survivors), step % STEPS);
        if story == Story::Abort {
            self.abort(&disaster)?;
        }
        let (plan, known) = self.start(operator, survivors, story == Story::CutLink, false)?;
        match story {
            Story::DiskCrash => {
                let spared = self.seeds.pick(&self.all());
                let victims = survivors.iter().filter(|number| **number != spared || survivors.len() == 1);
                victims.for_each(|number| self.hosts[number].disk.cut_power_after(step));
            }
            Story::MessageCrash => {
                let victim = self.seeds.pick(survivors);
                let disk = self.hosts[&victim].disk.clone();
                network::with(|network| network.cut_power_after(victim, step, move || disk.cut_power()));
            }
            Story::Return if !self.return_meanwhile(&disaster, &plan, step)? => {
                self.until("the old cluster serves again", |run| run.are_ready(&run.all()))?;
                return self.expect_writes(operator, *parent, i64::MAX);
            }
            _ => {}
        }
        self.until("the successor serves", |run| {
            run.are_in(survivors, TakeOverState::Done) && run.are_ready(survivors)
        })?;
        self.end_planned_crashes();
        self.until("the survivors are ready", |run| run.are_ready(survivors))?;
        self.check_successor(&disaster, &plan, &known)?;
        self.fence(&disaster, story)?;
        self.check_archive_names(operator)?;
        if story == Story::Reversal {
            let successor = self.hosts[&operator].cluster().ok_or("the successor has no identity")?;
            let (plan, _) = self.start(self.seeds.pick(lost), lost, false, true)?;
            self.until("the reversal serves", |run| {
                run.are_in(lost, TakeOverState::Done) && run.are_ready(lost)
            })?;
            self.until("the successor is fenced", |run| run.are_in(survivors, TakeOverState::Fenced))?;
            self.expect_writes(lost[0], *parent, plan.missing_after_ms)?;
            self.check_archive_names(lost[0])?;
            return self.go_back(
                &Disaster { parent: successor, lost: survivors.clone(), survivors: lost.clone() },
                None,
            );
        }
        self.go_back(&disaster, (story == Story::DiskCrash).then_some(step))
    }

    /// Forms the cluster, and perhaps moves its voters there and back.
    fn prepare(&mut self) -> Result<(), String> {
        let (all, standby) = (self.all(), self.second_site());
        self.until("the cluster forms", |run| {
            run.are_ready(&all) && run.node(1).is_some_and(|node| node.standby().len() == standby.len())
        })?;
        if self.seeds.below(3) == 0 {
            self.insist("acknowledge is memory", 1, |node| async move {
                node.execute(&["CONFIG", "SET", "acknowledge", "memory"]).await
            })?;
        }
        if standby.len() == 3 && self.seeds.below(2) == 0 {
            self.hosts[&self.seeds.pick(&all)].disk.cut_power_after(self.seeds.below(40));
            self.switch_over(&standby)?;
            self.switch_over(&self.first_site())?;
            self.end_planned_crashes();
            self.until("all are ready after the switchovers", |run| run.are_ready(&all))?;
        }
        let asked = self.seeds.pick(&all);
        match self.ask(asked, |node| async move { node.take_over(TakeOverRequest::default()).await })? {
            Some(Ok(_)) => Err("a take-over is planned although the quorum is reachable".into()),
            _ => self.pass(between(&self.seeds, 200, 2_000)),
        }
    }

    pub(super) fn end_planned_crashes(&mut self) {
        for (number, host) in self.hosts.iter().filter(|(_, host)| host.up_since.is_some()) {
            if !host.disk.is_powered_off() {
                host.disk.clear_faults();
                network::with(|network| network.set_power(*number, true));
            }
        }
    }

    pub(super) fn switch_over(&mut self, numbers: &[u32]) -> Result<(), String> {
        let wanted = numbers.to_vec();
        self.insist("switchover", self.seeds.pick(&self.all()), |node| {
            let wanted = wanted.clone();
            async move {
                let members = node.status().await.nodes.into_values();
                let ids: BTreeMap<u32, u64> = members.map(|member| (member.number, member.id)).collect();
                node.switch_over(
                    wanted.iter().map(|number| ids.get(number).copied().unwrap_or(0)).collect(),
                    false,
                )
                .await
            }
        })
        .map(drop)
    }

    /// Lets some survivors fall behind, and then takes the quorum away.
    fn strike(&mut self, story: Story) -> Result<Disaster, String> {
        let parent = self.hosts[&1].cluster().ok_or("the cluster has no identity")?;
        let mut lost = self.first_site();
        let keeps_voter = self.hosts.len() == 3 || story != Story::CutLink && self.seeds.below(4) == 0;
        if keeps_voter {
            lost.remove(self.seeds.below(3) as usize);
        }
        let survivors = Vec::from_iter(self.all().into_iter().filter(|number| !lost.contains(number)));
        for number in &survivors {
            if story == Story::CutLink || self.seeds.below(2) == 0 {
                self.set_cut(&[*number], &lost, true);
                self.pass(between(&self.seeds, 0, 1_000))?;
            }
        }
        if story == Story::CutLink {
            self.pass(Duration::from_secs(1))?;
        }
        self.power_off(&lost);
        if story != Story::CutLink {
            self.set_cut(&survivors, &lost, false);
        }
        Ok(Disaster { parent, lost, survivors })
    }

    /// Starts a take-over. Returns its plan, and the keys that the survivors have applied.
    fn start(
        &mut self,
        operator: u32,
        survivors: &[u32],
        revives_first_site: bool,
        reverse: bool,
    ) -> Result<(TakeOverPlan, BTreeSet<String>), String> {
        let request = TakeOverRequest { reverse, ..TakeOverRequest::default() };
        let plan_of = |node: quorate_engine::Node, request| async move { node.take_over(request).await };
        let plan = self.insist("a plan", operator, |node| plan_of(node, request.clone()))?;
        let planned = plan.nodes.iter().filter(|node| node.last_entry.is_some()).map(|node| node.number);
        if Vec::from_iter(planned) != survivors {
            return Err(format!("the survivors are {survivors:?}, but the plan is {plan:?}"));
        }
        let known = survivors
            .iter()
            .filter_map(|number| self.node(*number))
            .flat_map(|node| keys_of(&node))
            .collect();
        let request = TakeOverRequest { plan: Some(plan.id), ..request };
        let plan = self.insist("the take-over starts", operator, |node| plan_of(node, request.clone()))?;
        if revives_first_site {
            // Before the decision, its archive would give it away.
            self.until("the take-over is committed", |run| !run.checks.committed.is_empty())?;
            self.power_on(&self.first_site());
        }
        Ok((plan, known))
    }

    /// A survivor is down, so nothing can be decided. The operator aborts, and then the survivor returns.
    fn abort(&mut self, Disaster { survivors, .. }: &Disaster) -> Result<(), String> {
        let (victim, others) = survivors.split_first().ok_or("no survivor")?;
        self.start(others[0], survivors, false, false)?;
        self.power_off(&[*victim]);
        self.until("the others are frozen", |run| run.are_in(others, TakeOverState::Frozen))?;
        self.pass(between(&self.seeds, 0, 3_000))?;
        self.insist("abort", self.seeds.pick(others), |node| async move { node.abort_take_over() })?;
        self.power_on(&[*victim]);
        self.pass(Duration::from_secs(8))?;
        let is_running = |number: &u32| self.state(*number).is_some_and(|state| !state.is_held());
        if !self.checks.committed.is_empty() || !survivors.iter().all(is_running) {
            return Err("an aborted take-over has continued".into());
        }
        Ok(())
    }

    /// Returns true if the operator takes over again, without the founder. Otherwise the founder returns first.
    fn abort_too_late(&mut self, disaster: &mut Disaster, step: u64) -> Result<bool, String> {
        let survivors = disaster.survivors.clone();
        let (plan, known) = self.start(self.seeds.pick(&survivors), &survivors, false, false)?;
        self.until("the take-over is committed", |run| !run.checks.committed.is_empty())?;
        let (frozen, decided): (Vec<u32>, Vec<u32>) =
            survivors.iter().partition(|number| self.state(**number) == Some(TakeOverState::Frozen));
        self.set_cut(&decided, &frozen, true);
        self.power_off(&decided);
        // A message of the founder may still arrive.
        self.pass(Duration::from_secs(1))?;
        let is_aborted = decided.len() == 1 && self.are_in(&frozen, TakeOverState::Frozen);
        if is_aborted {
            self.insist("abort", frozen[0], |node| async move { node.abort_take_over() })?;
            self.until("all have aborted", |run| run.are_in(&frozen, TakeOverState::Aborted))?;
        }
        self.set_cut(&decided, &frozen, false);
        if is_aborted && step.is_multiple_of(2) {
            disaster.lost.extend(decided);
            disaster.survivors = frozen;
            return Ok(true);
        }
        self.power_on(&decided);
        for number in frozen.iter().filter(|_| is_aborted) {
            self.insist("rejoin", *number, |node| async move { node.rejoin().await })?;
        }
        self.until("the successor serves", |run| run.are_ready(&survivors))?;
        self.check_successor(disaster, &plan, &known)?;
        self.fence(disaster, Story::LateAbort)?;
        self.go_back(disaster, None).map(|()| false)
    }

    /// Starts the lost hosts during the take-over. Returns whether it is committed all the same.
    fn return_meanwhile(
        &mut self,
        disaster: &Disaster,
        plan: &TakeOverPlan,
        step: u64,
    ) -> Result<bool, String> {
        let Disaster { lost, survivors, .. } = disaster;
        // A survivor that is down delays the decision.
        let absent = (self.seeds.below(2) == 0).then(|| self.seeds.pick(survivors));
        if let Some(absent) = absent {
            self.until("a survivor is frozen", |run| run.state(absent) == Some(TakeOverState::Frozen))?;
            self.power_off(&[absent]);
        }
        self.pass(Duration::from_millis(100 * step))?;
        self.power_on(lost);
        let returned = sim::now();
        if let Some(absent) = absent {
            self.pass(RETURN_TIMEOUT)?;
            self.power_on(&[absent]);
        }
        let successor = plan.successor.unwrap_or_default();
        self.until("the take-over ends", |run| {
            let is_running = |number: &u32| run.node(*number).is_some_and(|node| node.readiness().is_ok());
            run.checks.committed.contains_key(&successor) || survivors.iter().all(is_running)
        })?;
        match self.checks.committed.get(&successor) {
            Some(at) if *at > returned + RETURN_TIMEOUT => {
                Err("the take-over was committed although the old quorum had returned".into())
            }
            committed => Ok(committed.is_some()),
        }
    }

    fn check_successor(
        &self,
        disaster: &Disaster,
        plan: &TakeOverPlan,
        known: &BTreeSet<String>,
    ) -> Result<(), String> {
        for number in &disaster.survivors {
            let node = self.node(*number).ok_or("a survivor is down")?;
            if let Some(key) = known.difference(&keys_of(&node)).next() {
                return Err(format!(
                    "node {number} lacks the key {key}, which a survivor knew to be committed"
                ));
            }
            if !DataDir::has_quarantine(&self.hosts[number].disk) {
                return Err(format!("node {number} has not kept its old data"));
            }
            self.expect_writes(*number, disaster.parent, plan.missing_after_ms)?;
        }
        Ok(())
    }

    /// Checks that a node has the writes that a cluster acknowledged before a time, and at least a moment ago.
    pub(super) fn expect_writes(
        &self,
        number: u32,
        cluster: ClusterId,
        before_ms: i64,
    ) -> Result<(), String> {
        let keys = keys_of(&self.node(number).ok_or("the node is down")?);
        let writes = self.writes.lock();
        let is_due =
            |write: &&super::Write| write.sent + RETURN_TIMEOUT < sim::now() && write.time_ms < before_ms;
        let mut due = writes.iter().filter(|write| write.cluster == cluster).filter(is_due);
        match due.find(|write| !keys.contains(&write.key)) {
            Some(write) => Err(format!("node {number} lacks a write that no plan has given up: {write:?}")),
            None => Ok(()),
        }
    }

    /// Brings the lost hosts into contact with the successor.
    fn fence(&mut self, Disaster { parent, lost, survivors }: &Disaster, story: Story) -> Result<(), String> {
        let acknowledged =
            |run: &SiteRun| run.writes.lock().iter().filter(|write| write.cluster == *parent).count();
        let before = acknowledged(self);
        if story == Story::CutLink {
            self.until("the first site serves beside its successor", |run| acknowledged(run) > before + 10)?;
            // One link is enough.
            self.set_cut(&[self.seeds.pick(lost)], survivors, false);
        } else if story != Story::Return {
            self.power_on(lost);
        }
        self.until("the lost hosts are fenced", |run| run.are_in(lost, TakeOverState::Fenced))?;
        if ![Story::CutLink, Story::Return].contains(&story) && acknowledged(self) > before {
            return Err(
                "the old cluster has served, although its successor was reachable at its start".into()
            );
        }
        // Out of the successor's reach, they must remember.
        self.pass(Duration::from_secs(2))?;
        self.set_cut(lost, survivors, true);
        self.power_off(lost);
        self.power_on(lost);
        self.pass(Duration::from_secs(3))?;
        if !self.are_in(lost, TakeOverState::Fenced) {
            return Err("a node has forgotten its fence".into());
        }
        self.set_cut(lost, survivors, false);
        Ok(())
    }

    /// Checks that a reader of the archive picks the cluster of this node.
    fn check_archive_names(&mut self, number: u32) -> Result<(), String> {
        let (Some(store), cluster) = (self.store.clone(), self.hosts[&number].cluster()) else {
            return Ok(());
        };
        self.insist("a reader of the archive picks the successor", number, |_| {
            let archive = Archive::simulated(store.clone());
            async move {
                let catalog = archive.catalog().await.map_err(|error| error.to_string())?;
                let picked = catalog.lineage(None).map_err(|error| error.to_string())?[0].cluster();
                if Some(picked) == cluster { Ok(()) } else { Err(format!("it picks {picked}")) }
            }
        })
    }

    /// Lets the fenced hosts rejoin, each with a crash at a disk write, and moves the voters to the first site.
    fn go_back(
        &mut self,
        Disaster { parent, lost, survivors }: &Disaster,
        crash: Option<u64>,
    ) -> Result<(), String> {
        let (mut listed, mut complete_from_ms) = (BTreeSet::new(), 0);
        for number in lost {
            let stranded =
                self.insist("stranded writes", *number, |node| async move { node.stranded_writes() })?;
            listed.extend(stranded.keys.into_iter().map(|key| key.key));
            // A write's own time is a little earlier than that of its reply.
            complete_from_ms = complete_from_ms.max(stranded.complete_from_ms.map_or(0, |from| from + 1_000));
        }
        let kept = keys_of(&self.node(survivors[0]).ok_or("the successor is down")?);
        // The successor may have a former leader's uncommitted copy of a write, and a fenced node the next leader's.
        let has_one_entry =
            |key: &&String| self.hosts.values().any(|host| host.keys_of_one_term.lock().contains(*key));
        if let Some(key) = listed.intersection(&kept).find(has_one_entry) {
            return Err(format!("the key {key} is listed as stranded, but the successor has it"));
        }
        // At level memory, a power cut takes the last writes from all disks.
        let is_durable =
            self.node(survivors[0]).is_some_and(|node| node.durability().acknowledge.name() == "disk");
        let is_unlisted = |write: &&super::Write| {
            write.cluster == *parent
                && write.time_ms > complete_from_ms
                && !kept.contains(&write.key)
                && !listed.contains(&write.key)
        };
        if let Some(write) = self.writes.lock().iter().find(is_unlisted).filter(|_| is_durable) {
            return Err(format!("a stranded write is not listed: {write:?}"));
        }
        for number in lost {
            crash.into_iter().for_each(|step| self.hosts[number].disk.cut_power_after(step));
            self.insist("rejoin", *number, |node| async move { node.rejoin().await })?;
        }
        let all = self.all();
        self.until("all nodes serve", |run| run.are_ready(&all))?;
        self.end_planned_crashes();
        self.switch_over(&self.first_site())?;
        self.until("all nodes serve with the first site's voters", |run| run.are_ready(&all))?;
        let successor = self.hosts[&survivors[0]].cluster();
        for (number, host) in &self.hosts {
            if host.cluster() != successor || !DataDir::has_quarantine(&host.disk) {
                return Err(format!("node {number} is not in the successor, or has not kept its old data"));
            }
        }
        self.expect_writes(1, successor.unwrap_or(ClusterId::NONE), i64::MAX)
    }

    /// Restores the standby's snapshot as a cluster of its own. Both clusters must serve, and say so.
    fn restore_beside(&mut self) -> Result<(), String> {
        let call = Call::Snapshot { node: Some(SECOND_SITE.into()) };
        self.insist("a snapshot", SECOND_SITE, |node| {
            let call = call.clone();
            async move { node.admin(call).await }
        })?;
        let all = self.all();
        self.power_off(&all);
        let host = &self.hosts[&SECOND_SITE];
        let backup = host.disk.image().into_iter().rfind(|(name, _)| name.ends_with(".snap"));
        *host.backup.lock() = backup.map(|(_, file)| file).zip(host.cluster());
        host.disk.restore_image(&BTreeMap::new());
        self.power_on(&[SECOND_SITE]);
        self.until("the restored cluster serves", |run| run.are_ready(&[SECOND_SITE]))?;
        self.power_on(&self.first_site());
        self.until("both clusters serve", |run| run.are_ready(&all))?;
        for number in [1, SECOND_SITE] {
            let services = self.hosts[&number].services().ok_or("the node is down")?;
            self.insist("the doctor finds the rival", number, |_| {
                let services = services.clone();
                async move {
                    let findings = services.diagnose().await.findings;
                    if findings.iter().any(|finding| finding.id == "rival-cluster") {
                        Ok(())
                    } else {
                        Err(findings)
                    }
                }
            })?;
        }
        if self.are_ready(&all) { Ok(()) } else { Err("a restore has stopped a cluster".into()) }
    }
}
