//! The operator's requests: to plan, start and abort a take-over, and to rejoin.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_settings::ClusterId;

use super::{EXCHANGE_TIMEOUT, RIVAL_TIMEOUT, TakeOver, describe};
use crate::membership::admin::{Done, Refusal, RefusalKind};
use crate::membership::rules::{reject, unavailable};
use crate::membership::take_over::{
    LogEnd, Plan, Reply, Rival, Standing, Step, StrandedWrites, Survey, TakeOverPlan, TakeOverRequest,
    TakeOverState, TakeOverStatus,
};
use crate::parts::Phase;

const NOT_FENCED: &str = "this node is not fenced: it knows of no cluster that has taken over from its own";

impl TakeOver {
    pub(crate) fn status(&self) -> TakeOverStatus {
        let record = self.record.borrow().clone();
        let cluster = self.identity().0;
        let progress = |step| match &*self.lifecycle.phase() {
            Phase::Starting(why) if why.starts_with(&describe(step)) => why.clone(),
            _ => describe(step),
        };
        let aborted = record.abandoned.last().filter(|last| last.parent == cluster);
        let (state, successor, detail) = match (record.step(cluster), aborted) {
            (Some(step @ Step::Frozen(one)), _) => {
                (TakeOverState::Frozen, one.plan.successor, progress(step))
            }
            (Some(step @ Step::Forming(plan, _)), _) => {
                (TakeOverState::Forming, plan.successor, progress(step))
            }
            (Some(step @ Step::Fenced(fence)), _) => (TakeOverState::Fenced, fence.successor, describe(step)),
            (Some(step @ Step::Rejoining(fence)), _) => {
                (TakeOverState::Rejoining, fence.successor, progress(step))
            }
            (None, Some(last)) => (TakeOverState::Aborted, last.successor, last.reason.clone()),
            (None, None) => match record.standing(cluster).replaced.last() {
                Some(parent) => {
                    (TakeOverState::Done, cluster, format!("this cluster has replaced {}", parent.cluster))
                }
                None => (TakeOverState::None, ClusterId::NONE, String::new()),
            },
        };
        let rivals = self.rivals.lock();
        let rivals = rivals.iter().filter(|(_, (_, met))| met.elapsed() < RIVAL_TIMEOUT);
        TakeOverStatus {
            state,
            detail,
            successor: successor.known(),
            rivals: rivals.map(|(id, (peer, _))| Rival { cluster: *id, peer: peer.clone() }).collect(),
        }
    }

    /// Returns the clusters from which this node's cluster has taken over.
    pub(crate) fn replaced_clusters(&self) -> Vec<ClusterId> {
        let replaced = self.record.borrow().standing(self.identity().0).replaced;
        replaced.into_iter().map(|one| one.cluster).collect()
    }

    /// Plans a take-over, and starts it if the request names that plan.
    pub(crate) async fn start(&self, request: TakeOverRequest) -> Result<TakeOverPlan, Refusal> {
        let (plan, described) = self.survey(&request).await?.plan()?;
        match &request.plan {
            None => return Ok(described),
            Some(id) if *id == described.id => {}
            Some(_) => {
                let detail =
                    "the plan has changed since it was shown; nothing was changed; check the new plan";
                return Err(reject(RefusalKind::Unsafe, detail));
            }
        }
        let plan = Plan { successor: ClusterId::random(&*self.config.seeds), ..plan };
        let (successor, mut is_frozen) = (plan.successor, false);
        let changed = self.change(|record| {
            let own = self.standing();
            if let Some(survivor) = own.survivor.filter(|_| own.fence.is_some() == request.reverse) {
                record.freeze(plan, &survivor);
                is_frozen = true;
            }
        });
        changed.map_err(not_recorded)?;
        if !is_frozen {
            return Err(reject(RefusalKind::Busy, "this node's state has just changed; try again"));
        }
        tracing::warn!(successor = successor.to_string(), plan = described.id, "starting a take-over");
        Ok(TakeOverPlan { successor: Some(successor), ..described })
    }

    /// Asks all members, and those that only other survivors know of.
    async fn survey(&self, request: &TakeOverRequest) -> Result<Survey, Refusal> {
        let first = self.own_standing()?;
        let members = async {
            let mut members = BTreeMap::new();
            let mut unasked =
                first.survivor.iter().flat_map(|own| own.hosts.clone()).collect::<BTreeMap<_, _>>();
            while !unasked.is_empty() {
                let asked = unasked.into_iter().map(|(number, host)| {
                    let own = (number == first.number).then(|| Reply::Standing(Box::new(first.clone())));
                    async move {
                        let reply = match own {
                            Some(own) => own,
                            None => self.exchange(&host.addresses.peer, EXCHANGE_TIMEOUT).await,
                        };
                        (number, (host, reply))
                    }
                });
                members.extend(join_all(asked).await);
                let known = members.values().filter_map(|(_, reply)| match reply {
                    Reply::Standing(theirs) if theirs.cluster == first.cluster => theirs.survivor.as_ref(),
                    _ => None,
                });
                let newest = known.max_by_key(|survivor| survivor.end.last());
                unasked = newest.map(|newest| newest.hosts.clone()).unwrap_or_default();
                unasked.retain(|number, _| !members.contains_key(number));
            }
            members
        };
        let archive = async {
            let end = if request.without_archive { None } else { self.archive_end(first.cluster).await? };
            Ok(end.map(|end| {
                let age_ms = self.clock.wall().0.saturating_sub(end.time_ms).max(0).unsigned_abs();
                (LogEnd::from((end.last, Vec::new())), Duration::from_millis(age_ms), end.time_ms)
            }))
        };
        let (members, archive) = tokio::join!(biased; members, archive);
        // The replies may have fenced this node.
        Ok(Survey { own: self.own_standing()?, members, archive, is_reversal: request.reverse })
    }

    /// Returns this node's standing, if it can make a plan.
    fn own_standing(&self) -> Result<Standing, Refusal> {
        let own = self.standing();
        match self.status() {
            _ if own.survivor.is_some() => Ok(own),
            TakeOverStatus { state: TakeOverState::Frozen | TakeOverState::Forming, detail, .. } => {
                Err(reject(RefusalKind::Busy, format!("a take-over is already in progress: {detail}")))
            }
            TakeOverStatus { state: TakeOverState::Fenced, .. } => Err(self.not_inspected()),
            _ => Err(unavailable(
                "this node is starting, or has no data; try again later, or use another survivor",
            )),
        }
    }

    /// Abandons the take-over for which this node is frozen.
    pub(crate) fn abort(&self) -> Result<Done, Refusal> {
        let mut result = Ok(done(false, "this node is not frozen for a take-over"));
        let changed = self.change(|record| match record.step(self.identity().0) {
            Some(Step::Frozen(attempt)) => {
                let reason = format!("an operator aborted it on node {}", self.identity().1);
                record.abandon(&attempt.plan.clone(), reason);
                let message = "the take-over is aborted, and the survivors return to their old cluster. If an unreachable \
                               survivor had already committed it, that one fences them when it returns, unless you take \
                               over again first";
                result = Ok(done(true, message));
            }
            Some(Step::Forming(..)) => {
                result =
                    Err(reject(RefusalKind::Unsafe, "the take-over is committed, and cannot be aborted"));
            }
            _ => {}
        });
        changed.map_err(not_recorded).and(result)
    }

    pub(crate) fn stranded_writes(&self) -> Result<StrandedWrites, Refusal> {
        if self.status().state != TakeOverState::Fenced {
            return Err(reject(RefusalKind::NotFound, NOT_FENCED));
        }
        let found = self.inspection.lock().as_ref().and_then(|found| Some(found.as_ref().ok()?.1.clone()));
        found.ok_or_else(|| self.not_inspected())
    }

    fn not_inspected(&self) -> Refusal {
        match &*self.inspection.lock() {
            Some(Err(why)) => reject(RefusalKind::Internal, format!("cannot read this node's data: {why}")),
            _ => reject(RefusalKind::Busy, "this node is fenced, and still reads its data; try again later"),
        }
    }

    /// Makes a fenced node quarantine its data and join the successor, if that serves.
    pub(crate) async fn rejoin(&self) -> Result<Done, Refusal> {
        let own = self.standing();
        let fence = match (self.status().state, own.fence.clone()) {
            (TakeOverState::Fenced, Some(fence)) => fence,
            (TakeOverState::Rejoining | TakeOverState::Forming, _) => {
                return Ok(done(false, "the node is already joining the successor"));
            }
            (TakeOverState::Done, _) => {
                return Ok(done(false, "the node is already a member of the successor"));
            }
            _ => return Err(reject(RefusalKind::Unsafe, NOT_FENCED)),
        };
        let serves = |reply: &Reply| matches!(reply, Reply::Standing(theirs) if theirs.is_serving && theirs.replaces(own.cluster));
        let replies = self.meet(&fence.addresses).await;
        if !replies.iter().any(serves) {
            let mut is_resumed = false;
            let changed = self.change(|record| {
                let resumes =
                    |reply: &Reply| matches!(reply, Reply::Standing(theirs) if record.resume(&own, theirs));
                is_resumed = replies.iter().any(resumes);
            });
            changed.map_err(not_recorded)?;
            if is_resumed {
                let message = "the node quarantines its data, and completes the take-over that was aborted too late; \
                               rejoin the other survivors too";
                return Ok(done(true, message));
            }
            return Err(unavailable(format!(
                "cluster {} is unreachable or has no quorum, so this node may have the only copy; nothing was changed. \
                 If that cluster is lost for good, run `quorate cluster take-over --reverse`",
                fence.successor
            )));
        }
        let changed = self.change(|record| {
            if matches!(record.step(self.identity().0), Some(Step::Fenced(_))) {
                record.leaving = Some(own.cluster);
            }
        });
        changed.map_err(not_recorded)?;
        Ok(done(true, "the node quarantines its data, and joins the successor as a learner"))
    }
}

fn done(changed: bool, message: &str) -> Done {
    Done { changed, message: message.to_owned(), nodes: Vec::new() }
}

fn not_recorded(error: quorate_storage::Error) -> Refusal {
    reject(RefusalKind::Internal, format!("cannot write to the data directory: {error}"))
}
