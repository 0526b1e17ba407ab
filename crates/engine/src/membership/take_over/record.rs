//! A node's durable state in take-overs, and how each [`Standing`] that it receives changes that state.

use quorate_mutations::Mutation;
use quorate_settings::{ClusterId, id_as_number};
use serde::{Deserialize, Serialize};

use super::{Abandoned, Attempt, Decision, Fence, LogEnd, Plan, Replaced, Standing, Survivor};

/// A node remembers this many abandoned plans.
const ABANDONED_MAX: usize = 16;

/// The contents of the file `take-over`. Each part names its cluster, and means nothing to a node of another.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    /// The node's number, which a quarantine would take away with its identity.
    pub(crate) number: u32,
    /// It stays after the successor has formed, so that a survivor that was down learns of the decision.
    pub(crate) attempt: Option<Attempt>,
    /// Oldest first.
    pub(crate) abandoned: Vec<Abandoned>,
    pub(crate) fence: Option<Fence>,
    /// The fenced cluster that the node is leaving for its successor.
    #[serde(with = "id_as_number")]
    pub(crate) leaving: Option<ClusterId>,
    /// The node's cluster, and the clusters from which that one has taken over.
    #[serde(with = "id_as_number")]
    pub(crate) replaced: (ClusterId, Vec<Replaced>),
}

/// The step of a take-over that a node is in. It runs no Raft meanwhile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step<'a> {
    Frozen(&'a Attempt),
    Forming(&'a Plan, &'a Decision),
    Fenced(&'a Fence),
    Rejoining(&'a Fence),
}

impl Record {
    /// Returns the step of a node whose data directory belongs to `cluster`, which may be `NONE`.
    pub(crate) fn step(&self, cluster: ClusterId) -> Option<Step<'_>> {
        match (&self.attempt, &self.fence) {
            (Some(Attempt { plan, decision: Some(decision), is_formed: false, .. }), _) => {
                Some(Step::Forming(plan, decision))
            }
            (_, Some(fence)) if self.leaving.is_some() => Some(Step::Rejoining(fence)),
            (Some(attempt @ Attempt { decision: None, .. }), _) if attempt.plan.parent == cluster => {
                Some(Step::Frozen(attempt))
            }
            (_, Some(fence)) if fence.of(cluster).is_some() => Some(Step::Fenced(fence)),
            _ => None,
        }
    }

    /// Returns the node's standing, apart from what it knows at run time.
    pub(crate) fn standing(&self, stored: ClusterId) -> Standing {
        let cluster = match self.step(stored) {
            Some(Step::Forming(plan, _)) => plan.successor,
            _ => self.leaving.unwrap_or(stored),
        };
        Standing {
            cluster,
            replaced: if self.replaced.0 == cluster { self.replaced.1.clone() } else { Vec::new() },
            fence: self.fence.clone().filter(|fence| fence.of(cluster).is_some()),
            attempt: self.attempt.clone(),
            abandoned: self.abandoned.clone(),
            ..Standing::default()
        }
    }

    /// Takes the step that follows from another node's standing.
    pub(crate) fn learn(&mut self, own: &Standing, theirs: &Standing) {
        if own.cluster == ClusterId::NONE {
            return;
        }
        if theirs.cluster == own.cluster && own.replaced.is_empty() && !theirs.replaced.is_empty() {
            self.replaced = (own.cluster, theirs.replaced.clone());
        }
        match self.step(own.cluster) {
            Some(Step::Frozen(attempt)) => {
                let plan = attempt.plan.clone();
                if self.follow(&plan, theirs) {
                    return;
                }
            }
            Some(Step::Fenced(_)) | None => self.consider(own, theirs),
            Some(Step::Forming(..) | Step::Rejoining(_)) => {}
        }
        self.learn_of_successor(own, theirs);
    }

    /// Freezes the node for a plan.
    pub(crate) fn freeze(&mut self, plan: Plan, own: &Survivor) {
        self.attempt = Some(Attempt { plan, committed: own.end.committed, ..Attempt::default() });
    }

    /// Records the end of the frozen node's log. The first report is final.
    pub(crate) fn report(&mut self, end: LogEnd) {
        if let Some(attempt) = &mut self.attempt {
            attempt.end.get_or_insert(end);
        }
    }

    /// Commits the node to a plan, unless it has abandoned that.
    pub(crate) fn decide(&mut self, successor: ClusterId, decision: Decision) {
        let Some(attempt) = self.attempt.as_mut().filter(|attempt| attempt.plan.successor == successor)
        else {
            return;
        };
        let Plan { parent, missing_after_ms, ref replaced, .. } = attempt.plan;
        let parent = Replaced { cluster: parent, included: decision.source.clone(), missing_after_ms };
        self.replaced = (successor, replaced.iter().cloned().chain([parent]).collect());
        (attempt.decision, self.fence) = (Some(decision), None);
    }

    /// Makes a fenced node follow a plan that it has abandoned too late, because its successor may need it for a quorum.
    /// Returns false unless the other node is that plan's founder.
    pub(crate) fn resume(&mut self, own: &Standing, theirs: &Standing) -> bool {
        let Some(Attempt { plan, decision: Some(decision), .. }) = &theirs.attempt else { return false };
        let is_needed = matches!(self.step(own.cluster), Some(Step::Fenced(fence)) if fence.successor == plan.successor)
            && (theirs.cluster, theirs.number, &theirs.fence) == (plan.successor, decision.founder, &None)
            && plan.parent == own.cluster
            && plan.survivors.contains_key(&own.number);
        if is_needed {
            self.freeze(plan.clone(), &Survivor::default());
            self.decide(plan.successor, decision.clone());
        }
        is_needed
    }

    /// Gives up a plan for good, unless it is decided.
    pub(crate) fn abandon(&mut self, plan: &Plan, reason: String) {
        let is_own = |attempt: &Attempt| attempt.plan.successor == plan.successor;
        if self.attempt.as_ref().is_some_and(|attempt| is_own(attempt) && attempt.decision.is_some()) {
            return;
        }
        self.attempt.take_if(|attempt| is_own(attempt));
        if !self.has_abandoned(plan) && !Mutation::AbortForgotten.is_on() {
            self.abandoned.drain(..self.abandoned.len().saturating_sub(ABANDONED_MAX - 1));
            self.abandoned.push(Abandoned { parent: plan.parent, successor: plan.successor, reason });
        }
    }

    fn has_abandoned(&self, plan: &Plan) -> bool {
        self.abandoned.iter().any(|one| one.successor == plan.successor)
    }

    /// Follows another survivor while frozen. Returns whether the plan is decided.
    fn follow(&mut self, plan: &Plan, theirs: &Standing) -> bool {
        let is_survivor = plan.survivors.contains_key(&theirs.number) && theirs.cluster == plan.parent;
        if let Some(one) = theirs.abandoned.iter().find(|one| one.successor == plan.successor) {
            self.abandon(plan, one.reason.clone());
            return false;
        }
        match &theirs.attempt {
            Some(Attempt { plan: same, decision: Some(decision), .. })
                if same.successor == plan.successor =>
            {
                self.decide(plan.successor, decision.clone());
                return true;
            }
            Some(Attempt { plan: other, decision: None, .. })
                if is_survivor
                    && other.parent == plan.parent
                    && other.successor != plan.successor
                    && !self.has_abandoned(other) =>
            {
                self.abandon(
                    plan,
                    format!(
                        "node {} has started another take-over; try again, on one node only",
                        theirs.number
                    ),
                );
            }
            _ => {}
        }
        false
    }

    /// Freezes for the plan of another survivor, or refuses it.
    fn consider(&mut self, own: &Standing, theirs: &Standing) {
        let Some(Attempt { plan, decision: None, .. }) = &theirs.attempt else { return };
        if plan.parent != own.cluster || !plan.survivors.contains_key(&own.number) || self.has_abandoned(plan)
        {
            return;
        }
        // A starting node is asked again.
        let Some(survivor) = &own.survivor else { return };
        let is_reversed = |fence: &&Fence| plan.replaced.iter().any(|one| one.cluster == fence.successor);
        let refusal = match &survivor.obstacle {
            Some(obstacle) => obstacle.as_str(),
            None if survivor.remaining_silence().is_some() => "has heard from a leader again",
            None if own.fence.as_ref().is_some_and(|fence| !is_reversed(&fence)) => "is fenced",
            None => return self.freeze(plan.clone(), survivor),
        };
        self.abandon(plan, format!("node {} {refusal}", own.number));
    }

    /// Fences the node if the other one is of its successor, or has met that.
    fn learn_of_successor(&mut self, own: &Standing, theirs: &Standing) {
        let descends = theirs.lineage.is_some_and(|lineage| lineage.parent == Some(own.cluster));
        let fence = if theirs.replaces(own.cluster) {
            let Standing { cluster, replaced, addresses, .. } = theirs.clone();
            Fence { successor: cluster, replaced, addresses }
        } else if descends && Mutation::LineageFences.is_on() {
            let replaced = vec![Replaced { cluster: own.cluster, ..Replaced::default() }];
            Fence { successor: theirs.cluster, replaced, addresses: theirs.addresses.clone() }
        } else {
            let told = theirs.fence.clone().filter(|fence| fence.of(own.cluster).is_some());
            let Some(fence) = told.filter(|_| !Mutation::FenceNotPassedOn.is_on()) else { return };
            fence
        };
        if let Some(Step::Frozen(Attempt { plan, .. })) = self.step(own.cluster) {
            // The decision will arrive from a survivor.
            if fence.successor == plan.successor
                || plan.replaced.iter().any(|one| one.cluster == fence.successor)
            {
                return;
            }
            self.abandon(&plan.clone(), "another take-over has been committed".to_owned());
        }
        if own.fence.as_ref().is_none_or(|known| fence.of(known.successor).is_some()) {
            self.fence = Some(fence);
        }
    }
}
