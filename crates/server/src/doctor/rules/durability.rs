//! Findings about `acknowledge = memory`: voters that wait in doubt, and a reported loss of writes.

use quorate_archive::format_time;
use quorate_engine::admin::Acknowledge;

use super::availability::outage;
use super::text::nodes;
use crate::doctor::facts::Facts;
use crate::doctor::report::{Finding, Severity};
use crate::doctor::table::Kind;

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    voters_in_doubt(facts).into_iter().chain(write_loss(facts)).collect()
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
        .filter_map(|(_, node)| node.durability.loss.filter(|loss| loss.is_recent(node.time_ms)));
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
