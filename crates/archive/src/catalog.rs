//! The clusters in an archive, and their lineage.
//!
//! A restored cluster has a new id, and records its parent and the branch point. Clusters with a common ancestor form
//! a *family*. Readers follow the family's *survivor* back through its parents, like PostgreSQL's timelines. They never
//! choose between families.
//!
//! A later timestamp does not make a survivor: a clock may have been wrong, a restored cluster may be a drill, and a
//! parent may have been abandoned. A cluster *supersedes* a relative only if it began after that one's last entry, or
//! has clearly outlived it. The survivor is the only cluster that none supersedes.
//!
//! The [branches](crate::Head) of a cluster that was rolled back are relatives too. While the archive has a closed one,
//! only an operator can choose between them.

use std::collections::BTreeSet;

use quorate_mutations::Mutation;

use crate::uptime::Uptime;
use crate::{Branches, ClusterId, Error, Plan, Target, Timeline};

/// A cluster that kept running during a drill has outlived the copy after this long.
const DRILL_SURVIVAL_MS_MIN: i64 = 5 * 60_000;
/// Any other cluster needs this much uptime after its relative's end: a drill may continue after the original is lost.
const SURVIVAL_MS_MIN: i64 = 24 * 3_600_000;

/// The timelines of all clusters in an archive.
#[derive(Debug, Clone)]
pub struct Catalog {
    location: String,
    timelines: Vec<Timeline>,
}

impl Catalog {
    pub(crate) fn new(location: String, mut timelines: Vec<Timeline>) -> Catalog {
        timelines.retain(|timeline| !timeline.is_unused());
        timelines.sort_by_key(Timeline::created_ms);
        Catalog { location, timelines }
    }

    /// Returns whether no cluster has archived any state here. Before an empty cluster forms,
    /// [`Archive::confirm_empty`](crate::Archive::confirm_empty) must succeed too.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.timelines.is_empty()
    }

    /// Returns the timelines, oldest first.
    #[must_use]
    pub fn timelines(&self) -> &[Timeline] {
        &self.timelines
    }

    /// Returns a cluster's timeline.
    #[must_use]
    pub fn timeline(&self, cluster: ClusterId) -> Option<&Timeline> {
        self.timelines.iter().find(|timeline| timeline.cluster() == cluster)
    }

    /// Returns a cluster's timeline, followed by those of its ancestors. The default is the survivor.
    ///
    /// # Errors
    /// The archive is empty, the cluster is unknown, or none is given and several could be meant.
    pub fn lineage(&self, cluster: Option<ClusterId>) -> Result<Vec<&Timeline>, Error> {
        let head = match cluster {
            None => self.survivor()?,
            Some(cluster) => self.timeline(cluster).ok_or_else(|| Error::UnknownCluster {
                location: self.location.clone(),
                cluster,
                clusters: summary(&self.timelines),
            })?,
        };
        Ok(self.ancestry(head))
    }

    /// Plans the restore of a target, from the cluster of the lineage that was running then.
    ///
    /// A time between a branch point and the restore belongs to the parent, so a restore that went too far back can be
    /// repeated. An index after a branch point belongs to the restored cluster.
    ///
    /// # Errors
    /// As [`Catalog::lineage`] and [`Timeline::plan`].
    pub fn plan(&self, cluster: Option<ClusterId>, mut target: Target) -> Result<(&Timeline, Plan), Error> {
        let lineage = self.lineage(cluster)?;
        let mut owner = lineage[0];
        for ancestor in &lineage[1..] {
            let Some(branch) = owner.parent().map(|parent| parent.at) else { break };
            match target {
                // The restored cluster was lost before it archived anything.
                Target::Latest if owner.end().is_none() => target = Target::Index(branch.index),
                Target::Time(time) if time < owner.created_ms() => {}
                // Both clusters have the branch point, but a restore may have left out users or settings.
                Target::Index(_) if cluster == Some(owner.cluster()) && owner.plan(target).is_ok() => break,
                Target::Index(index) if index <= branch.index => {}
                _ => break,
            }
            owner = ancestor;
        }
        Ok((owner, owner.plan(target)?))
    }

    /// Returns one of the clusters that could be the survivor, if all of them have a target in common. Of the branches of
    /// one cluster, only those count that have the target.
    #[must_use]
    pub fn any_with(&self, target: Target) -> Option<ClusterId> {
        let (candidates, are_branches) = (self.candidates(), self.running_branch().is_some());
        let plan = |one: &&Timeline| Some((one.cluster(), self.plan(Some(one.cluster()), target).ok()?.1));
        let mut plans = candidates.iter().map(plan).filter(|plan| plan.is_some() || !are_branches);
        let (cluster, first) = plans.next()??;
        let is_shared = plans.all(|other| other.is_some_and(|(_, plan)| plan == first));
        (candidates.len() > 1 && is_shared).then_some(cluster)
    }

    /// Returns the clusters that have reached a target themselves, and did not inherit it from a parent. Oldest first.
    pub fn covering(&self, target: Target) -> impl Iterator<Item = &Timeline> {
        self.timelines.iter().filter(move |timeline| {
            let is_inherited = timeline.parent().is_some_and(|parent| {
                self.timeline(parent.cluster).is_some_and(|parent| parent.plan(target).is_ok())
                    && matches!(target, Target::Index(index) if index <= parent.at.index)
                    || matches!(target, Target::Time(time) if time < timeline.created_ms())
            });
            !is_inherited && timeline.plan(target).is_ok()
        })
    }

    /// Returns the open branch, if all clusters that could be the survivor are branches of one that was rolled back.
    #[must_use]
    pub fn running_branch(&self) -> Option<ClusterId> {
        let candidates = self.candidates();
        let open = candidates.iter().find(|one| !one.is_closed())?.cluster();
        let is_branch =
            |one: &&Timeline| one.cluster() == open || one.is_closed() && one.cluster().stem() == open.stem();
        (candidates.len() > 1 && candidates.iter().all(is_branch)).then_some(open)
    }

    /// Returns the newest branch of a cluster.
    #[must_use]
    pub fn newest_branch(&self, cluster: ClusterId) -> ClusterId {
        let branches = self.timelines.iter().filter_map(|timeline| {
            Some(timeline.cluster().branch_of(cluster)?.saturating_add(timeline.is_closed().into()))
        });
        cluster.branch(branches.max().unwrap_or(0))
    }

    /// Returns the other branches of a cluster that are closed, oldest first.
    pub fn closed_branches(&self, cluster: ClusterId) -> impl Iterator<Item = &Timeline> {
        self.timelines.iter().filter(move |other| {
            other.is_closed() && other.cluster() != cluster && other.cluster().stem() == cluster.stem()
        })
    }

    fn ancestry<'a>(&'a self, head: &'a Timeline) -> Vec<&'a Timeline> {
        let mut seen = BTreeSet::new();
        let ancestors = std::iter::successors(Some(head), |child| self.timeline(child.parent()?.cluster));
        ancestors.take_while(|timeline| seen.insert(timeline.cluster())).collect()
    }

    /// Identifies the oldest known ancestor, whose files may be gone.
    fn family(&self, timeline: &Timeline) -> u128 {
        let oldest = self.ancestry(timeline).pop().unwrap_or(timeline);
        oldest.parent().map_or(oldest.cluster(), |parent| parent.cluster).stem()
    }

    fn survivor(&self) -> Result<&Timeline, Error> {
        let location = self.location.clone();
        match self.candidates()[..] {
            [] => Err(Error::Empty { location }),
            [survivor] => Ok(survivor),
            _ => Err(Error::Ambiguous { location, clusters: summary(&self.timelines) }),
        }
    }

    /// Returns the clusters that none supersedes, or all if the evidence contradicts itself.
    fn candidates(&self) -> Vec<&Timeline> {
        let all = self.timelines.iter();
        let left: Vec<_> =
            all.clone().filter(|one| !all.clone().any(|other| self.supersedes(other, one))).collect();
        if left.is_empty() { all.collect() } else { left }
    }

    fn supersedes(&self, one: &Timeline, other: &Timeline) -> bool {
        if one.cluster() == other.cluster() || self.family(one) != self.family(other) {
            return false;
        }
        // The cluster has lost the entries of a closed branch, so no later branch replaces that or any other relative.
        let is_disputed = !one.is_closed() && self.closed_branches(one.cluster()).next().is_some();
        if is_disputed || one.is_closed() && one.cluster().stem() == other.cluster().stem() {
            return false;
        }
        if Mutation::LatestRelativeWins.is_on() {
            return ended_ms(one) > ended_ms(other);
        }
        let is_older = self.began_before(one, other);
        let (older, newer) = if is_older { (one, other) } else { (other, one) };
        // Version 0.3.0 records no ends.
        if newer.saw_end_of(older).unwrap_or_else(|| ended_ms(older) <= newer.created_ms()) {
            return !is_older;
        }
        let (uptime, end_ms) = (Uptime::of(one, None), ended_ms(other));
        // The longer both have existed, the less a lead shows.
        let shared_ms = end_ms.saturating_sub(newer.created_ms());
        let was_drill = is_older && uptime.includes(other.created_ms());
        was_drill && ended_ms(one).saturating_sub(end_ms) >= shared_ms.max(DRILL_SURVIVAL_MS_MIN)
            || uptime.since(end_ms) >= shared_ms.max(SURVIVAL_MS_MIN)
    }

    fn began_before(&self, one: &Timeline, other: &Timeline) -> bool {
        let knows = |newer: &Timeline, older: &Timeline| {
            newer.saw_end_of(older).is_some()
                || self.ancestry(newer).iter().any(|ancestor| ancestor.cluster() == older.cluster())
        };
        knows(other, one) || !knows(one, other) && one.created_ms() < other.created_ms()
    }
}

fn ended_ms(timeline: &Timeline) -> i64 {
    timeline.end().map_or(0, |end| end.time_ms).max(timeline.created_ms())
}

fn summary(timelines: &[Timeline]) -> Vec<String> {
    let describe = |timeline: &Timeline| {
        let cluster = timeline.cluster();
        let remark = if timeline.is_closed() { " with the writes that a rollback has lost" } else { "" };
        match timeline.latest() {
            Some(latest) => format!("{cluster} up to {latest}{remark}"),
            None => format!("{cluster} with nothing restorable"),
        }
    };
    timelines.iter().map(describe).collect()
}
