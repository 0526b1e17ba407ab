//! Findings about acknowledged writes: voters that wait in doubt, writes that were lost, and data without files.

use std::collections::BTreeMap;

use quorate_archive::format_time;
use quorate_engine::admin::{Acknowledge, is_recent_loss};

use super::availability::outage;
use super::text::nodes;
use crate::doctor::facts::{Facts, Member};
use crate::doctor::report::{Finding, Severity};
use crate::doctor::table::Kind;

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    voters_in_doubt(facts).into_iter().chain(write_loss(facts)).collect()
}

/// The findings that one node may hold the only copy of some writes.
pub(super) fn last_copies(facts: &Facts) -> impl Iterator<Item = Finding> {
    missing_files(facts).chain(lost_writes(facts))
}

fn lost_writes(facts: &Facts) -> impl Iterator<Item = Finding> {
    let witnesses: BTreeMap<_, _> = facts.checked().flat_map(|(_, node)| &node.lost_writes).collect();
    witnesses.into_iter().map(|(&id, entry)| {
        let summary = format!("The cluster has lost writes, and node {id} may have the only copy.");
        Finding::new(Kind::LostWritesFound, Severity::Critical, Some(id), summary)
            .evidence(format!("Node {id} has stopped: it has applied entry {entry}, which the leader's log lacks"))
            .remedy(format!(
                "Save the writes on node {id} with `quorate recover DIRECTORY FILE`. Then move its data directory \
                 away and start it, or restore the cluster from that file."
            ))
    })
}

fn missing_files(facts: &Facts) -> impl Iterator<Item = Finding> {
    let is_intact = |voter: &Member| voter.facts.as_ref().is_some_and(|node| node.missing_file.is_none());
    let intact = facts.voters().filter(|(_, voter)| is_intact(voter) && !voter.is_unready).count();
    let remedy = if !facts.is_joint && intact > facts.voters().count() / 2 {
        "Run `quorate backup FILE`. Then move the files back, next to those that the node has written since, or \
         restart the node with an empty data directory: a majority of the voters has the data on disk."
    } else {
        "Do not stop any node: memory may hold the only copy. Run `quorate backup FILE` now. Then move the files back, \
         next to those that the node has written since, or restore the cluster from that backup."
    };
    facts.checked().filter_map(move |(id, node)| {
        let summary =
            format!("Data files of node {id} were deleted or moved, and a restart would lose its data.");
        let evidence = format!("Its data directory lacks {}", node.missing_file.as_ref()?);
        Some(
            Finding::new(Kind::DataFilesMissing, Severity::Critical, Some(id), summary)
                .evidence(evidence)
                .remedy(remedy),
        )
    })
}

/// One voter that is not in doubt, or the votes of all voters, would be enough for an election.
fn voters_in_doubt(facts: &Facts) -> Option<Finding> {
    outage(facts)?;
    let mut absent = Vec::new();
    for (id, voter) in facts.voters() {
        if !voter.is_reachable {
            absent.push(id);
        } else if !voter.facts.as_ref()?.durability.in_doubt {
            return None;
        }
    }
    (!absent.is_empty() && absent.len() < facts.voters().count()).then(|| {
        let (summary, absent) = ("All reachable voters are in doubt after a crash.", nodes(&absent));
        Finding::new(Kind::VotersInDoubt, Severity::Critical, None, summary)
            .evidence(format!("They wait for {absent}, which may have acknowledged writes that they lack"))
            .remedy(format!(
                "Start {absent}. If that is impossible, start a majority of voters and run `quorate cluster \
                 accept-loss`."
            ))
    })
}

fn write_loss(facts: &Facts) -> Option<Finding> {
    let recent = facts
        .checked()
        .filter_map(|(_, node)| node.durability.loss.filter(|loss| is_recent_loss(loss, node.time_ms)));
    let loss = recent.max_by_key(|loss| loss.reported_ms)?;
    let evidence = format!(
        "All voters crashed. Writes acknowledged after {} may be missing. The cluster resumed at {}",
        format_time(loss.after_ms),
        format_time(loss.reported_ms)
    );
    let mut remedy =
        "Check the application's data from that moment, then run `CONFIG SET loss-reported-ms 0`.".to_owned();
    if facts.checked().any(|(_, node)| node.durability.acknowledge == Acknowledge::Memory) {
        remedy += " If the voters can fail together, set `acknowledge` to `disk`.";
    }
    Some(
        Finding::new(Kind::WriteLoss, Severity::Warning, None, "Acknowledged writes may have been lost.")
            .evidence(evidence)
            .remedy(remedy),
    )
}
