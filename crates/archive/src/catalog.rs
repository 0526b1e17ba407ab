//! The clusters in an archive, and their lineage.
//!
//! A restored cluster has a new id, and records its parent and the branch point. Clusters with a common ancestor form
//! a *family*. Readers follow the family's latest cluster back through its parents, like PostgreSQL's timelines. They
//! never choose between families, or between relatives that were both running at the end.

use std::collections::BTreeSet;

use crate::{ClusterId, Error, Moment, Plan, Target, Timeline};

/// Of two clusters that ran at the same time, one counts as the survivor if it archived for this much longer. An idle
/// cluster writes an entry only once a minute.
const SURVIVAL_MS_MIN: i64 = 5 * 60 * 1000;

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

    /// Returns a cluster's timeline, followed by those of its ancestors. The default is the cluster that archived last.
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
                Target::Index(index) if index <= branch.index => {}
                _ => break,
            }
            owner = ancestor;
        }
        Ok((owner, owner.plan(target)?))
    }

    fn ancestry<'a>(&'a self, head: &'a Timeline) -> Vec<&'a Timeline> {
        let mut seen = BTreeSet::new();
        let ancestors = std::iter::successors(Some(head), |child| self.timeline(child.parent()?.cluster));
        ancestors.take_while(|timeline| seen.insert(timeline.cluster())).collect()
    }

    /// Returns the id of the oldest known ancestor, whose files may be gone.
    fn family(&self, timeline: &Timeline) -> ClusterId {
        let oldest = self.ancestry(timeline).pop().unwrap_or(timeline);
        oldest.parent().map_or(oldest.cluster(), |parent| parent.cluster)
    }

    fn survivor(&self) -> Result<&Timeline, Error> {
        let ended_ms =
            |timeline: &Timeline| timeline.end().map_or(0, |end| end.time_ms).max(timeline.created_ms());
        let last =
            self.timelines.iter().max_by_key(|timeline| (ended_ms(timeline), self.ancestry(timeline).len()));
        let last = last.ok_or_else(|| Error::Empty { location: self.location.clone() })?;
        let rival_ms = last.created_ms().max(ended_ms(last).saturating_sub(SURVIVAL_MS_MIN));
        let candidates = self.timelines.iter().filter(|other| {
            other.cluster() == last.cluster()
                || self.family(other) != self.family(last)
                || ended_ms(other) > rival_ms
        });
        match summary(candidates) {
            clusters if clusters.len() > 1 => {
                Err(Error::Ambiguous { location: self.location.clone(), clusters })
            }
            _ => Ok(last),
        }
    }
}

fn summary<'a>(timelines: impl IntoIterator<Item = &'a Timeline>) -> Vec<(ClusterId, Option<Moment>)> {
    timelines.into_iter().map(|timeline| (timeline.cluster(), timeline.latest())).collect()
}
