//! The plan of a take-over, and the reasons to refuse one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_machine::level;
use quorate_mutations::Mutation;
use quorate_settings::ClusterId;

use super::{Host, LogEnd, Plan, PlannedNode, QUIET_TIMEOUT, Replaced, Standing, Survivor, TakeOverPlan};
use crate::membership::admin::{Refusal, RefusalKind};
use crate::membership::rules::reject;

/// A successor remembers this many of the clusters before it.
const REPLACED_MAX: usize = 16;

/// The result of an exchange with a member's address.
#[derive(Debug, Clone)]
pub(crate) enum Reply {
    Standing(Box<Standing>),
    /// A node runs there, but it is starting or does not know the request.
    Unable,
    Unreachable(String),
}

/// What a node has found out for a plan.
#[derive(Debug, Clone)]
pub(crate) struct Survey {
    pub(crate) own: Standing,
    /// All members that any survivor knows of, by number, including this node.
    pub(crate) members: BTreeMap<u32, (Host, Reply)>,
    /// The end of the archive with its age and its cluster time, or why it cannot be read.
    pub(crate) archive: Result<Option<(LogEnd, Duration, i64)>, String>,
    pub(crate) is_reversal: bool,
}

impl Survey {
    /// Returns the plan, without the successor's id, and its description.
    pub(crate) fn plan(&self) -> Result<(Plan, TakeOverPlan), Refusal> {
        let Survey { own, members, .. } = self;
        let mut plan = Plan { parent: own.cluster, initiator: own.number, ..Plan::default() };
        let (mut survivors, mut troubles) = (BTreeMap::new(), BTreeMap::new());
        for (number, (host, reply)) in members {
            match self.classify(*number, host, reply)? {
                Ok(survivor) => {
                    survivors.insert(*number, survivor);
                    plan.survivors.insert(*number, host.clone());
                }
                Err(trouble) => {
                    troubles.insert(*number, trouble);
                    plan.lost.insert(*number, host.clone());
                }
            }
        }
        if !survivors.contains_key(&own.number) {
            return Err(reject(
                RefusalKind::Invalid,
                "this node has no data of a cluster; use another survivor",
            ));
        }
        let (earlier, aborted) = (self.also_replaced()?, self.aborted_successors());
        if !self.is_reversal && !Mutation::LiveQuorumIgnored.is_on() {
            check_no_quorum(&survivors)?;
        }
        let ends: BTreeMap<u32, LogEnd> =
            survivors.iter().map(|(number, one)| (*number, one.end.clone())).collect();
        plan.archive = self.archive_end(&ends)?;
        let archived_ms = self.archive.iter().flatten().map(|(.., time_ms)| *time_ms);
        plan.missing_after_ms =
            survivors.values().map(|one| one.time_ms).chain(archived_ms).max().unwrap_or(0);

        let missing_after_ms = plan.missing_after_ms;
        let aborted =
            aborted.into_iter().map(|cluster| Replaced { cluster, missing_after_ms, ..Replaced::default() });
        plan.replaced = aborted.chain(earlier).collect();
        plan.replaced.drain(..plan.replaced.len().saturating_sub(REPLACED_MAX));

        let choice = plan.choose(&ends);
        let node = |(number, (host, _)): (&u32, &(Host, Reply))| PlannedNode {
            number: *number,
            peer: host.addresses.peer.clone(),
            was_voter: host.is_voter,
            becomes_voter: choice.voters.contains(number),
            last_entry: ends.get(number).map(LogEnd::last),
            trouble: troubles.get(number).cloned().unwrap_or_default(),
        };
        let committed = ends.values().chain(&plan.archive).map(|end| end.committed.index).max();
        let identity = format!(
            "{} {:?} {:?} {committed:?} {}",
            own.cluster.0,
            ends.keys(),
            choice.voters,
            self.is_reversal
        );
        let described = TakeOverPlan {
            id: format!("{:08x}", quorate_storage::crc32c(identity.as_bytes())),
            cluster: own.cluster,
            nodes: members.iter().map(node).collect(),
            archive: plan.archive.as_ref().map(LogEnd::last),
            source: (!choice.is_from_archive).then_some(choice.founder),
            missing_after_ms: plan.missing_after_ms,
            warnings: self.warnings(&survivors, choice.voters.len()),
            successor: None,
        };
        Ok((plan, described))
    }

    /// Returns a member as a survivor, or why it is lost.
    fn classify<'a>(
        &self,
        number: u32,
        host: &Host,
        reply: &'a Reply,
    ) -> Result<Result<&'a Survivor, String>, Refusal> {
        let refuse =
            |kind, why: &str| Err(reject(kind, format!("node {number} at {} {why}", host.addresses.peer)));
        let theirs = match reply {
            Reply::Unreachable(why) => return Ok(Err(why.clone())),
            Reply::Unable => {
                let why = "runs a version without take-over, or has only just started; upgrade it, or stop it to \
                           leave it out";
                return refuse(RefusalKind::Invalid, why);
            }
            Reply::Standing(theirs) => theirs,
        };
        if theirs.cluster == ClusterId::NONE {
            return Ok(Err("it has no data".to_owned()));
        }
        if theirs.cluster != self.own.cluster {
            return Ok(Err(format!("it belongs to cluster {}", theirs.cluster)));
        }
        match &theirs.survivor {
            _ if theirs.number != number => {
                refuse(RefusalKind::Invalid, &format!("replies as node {}; check its address", theirs.number))
            }
            None => refuse(RefusalKind::Busy, "is still loading its data, or restarting; try again later"),
            Some(Survivor { obstacle: Some(obstacle), .. }) => refuse(RefusalKind::Invalid, obstacle),
            Some(survivor) => Ok(Ok(survivor)),
        }
    }

    fn archive_end(&self, ends: &BTreeMap<u32, LogEnd>) -> Result<Option<LogEnd>, Refusal> {
        let Ok(Some((end, age, _))) = &self.archive else { return Ok(None) };
        if *age < QUIET_TIMEOUT && !ends.values().any(|own| own.has(end.committed)) {
            let detail = format!(
                "the old cluster may still be serving: it archived a write {} s ago that no survivor has; try again \
                 once it has stopped, or ignore the archive with --without-archive",
                age.as_secs()
            );
            return Err(reject(RefusalKind::Busy, detail));
        }
        Ok(Some(end.clone()))
    }

    /// Returns the earlier clusters, and in a reversal also the successors.
    fn also_replaced(&self) -> Result<Vec<Replaced>, Refusal> {
        let Standing { cluster, replaced, fence, .. } = &self.own;
        let mut all = replaced.clone();
        match (fence.as_ref().and_then(|fence| Some((fence, fence.of(*cluster)?))), self.is_reversal) {
            (None, false) => {}
            (Some((fence, branch)), true) => {
                // None of their own entries is kept.
                let later = fence.replaced.iter().map(|one| one.cluster).chain([fence.successor]);
                let later = later.filter(|one| one != cluster && !self.own.replaces(*one));
                all.extend(later.map(|cluster| Replaced { cluster, ..branch.clone() }));
            }
            (Some((fence, _)), false) => {
                let detail = format!(
                    "cluster {} has already taken over; run `quorate cluster rejoin` on this node, or reverse that \
                     take-over if it was a mistake",
                    fence.successor
                );
                return Err(reject(RefusalKind::Invalid, detail));
            }
            (None, true) => {
                let detail =
                    "this node is not fenced; reverse a take-over on a node of the cluster that it replaced";
                return Err(reject(RefusalKind::Invalid, detail));
            }
        }
        Ok(all)
    }

    /// Returns the successors of aborted plans. An unreachable founder may have formed one.
    fn aborted_successors(&self) -> BTreeSet<ClusterId> {
        let others = self.members.values().filter_map(|(_, reply)| match reply {
            Reply::Standing(theirs) => Some(&**theirs),
            Reply::Unable | Reply::Unreachable(_) => None,
        });
        let aborted = others.chain([&self.own]).flat_map(|standing| &standing.abandoned);
        aborted.filter(|one| one.parent == self.own.cluster).map(|one| one.successor).collect()
    }

    fn warnings(&self, survivors: &BTreeMap<u32, &Survivor>, voters: usize) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(fence) = self.own.fence.as_ref().filter(|_| self.is_reversal) {
            warnings.push(format!(
                "cluster {} stops serving, and none of the writes that it has taken is carried over",
                fence.successor
            ));
        }
        if let Err(why) = &self.archive {
            warnings.push(format!("the archive is left out, and may have later writes: {why}"));
        }
        if survivors.values().any(|survivor| (1..level::MIN).contains(&survivor.level)) {
            let older =
                "a lost node may run a version before 0.7.0, which cannot be fenced; keep the lost hosts off";
            warnings.push(older.to_owned());
        }
        if voters == 1 {
            warnings.push("with a single voter, the new cluster survives no failure".to_owned());
        }
        warnings
    }
}

fn check_no_quorum(survivors: &BTreeMap<u32, &Survivor>) -> Result<(), Refusal> {
    let ids: BTreeSet<u64> = survivors.values().map(|survivor| survivor.node).collect();
    let is_majority = |voters: &BTreeSet<u64>| voters.intersection(&ids).count() > voters.len() / 2;
    // A lagging survivor's voters may be outdated.
    let newest = survivors.values().max_by_key(|survivor| survivor.end.last());
    if newest.is_some_and(|newest| !newest.voters.is_empty() && newest.voters.iter().all(is_majority)) {
        let detail = "a majority of the voters is reachable, so the cluster needs no take-over; if it does not serve, \
                      run `quorate doctor`. To move the voters, run `quorate cluster switchover`";
        return Err(reject(RefusalKind::Unsafe, detail));
    }
    let waits =
        survivors.iter().filter_map(|(number, survivor)| Some((survivor.remaining_silence()?, *number)));
    let Some((wait, number)) = waits.max() else { return Ok(()) };
    let detail = format!(
        "node {number} heard from a leader {} s ago; if that leader is gone, try again in {} s",
        QUIET_TIMEOUT.saturating_sub(wait).as_secs(),
        wait.as_secs() + 1
    );
    Err(reject(RefusalKind::Busy, detail))
}
