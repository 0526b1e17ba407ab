//! The finding that requests fail, and its remedy for the commonest cause.

use quorate_engine::metrics::{IncidentKind, Outcomes};

use super::clients::Ongoing;
use super::text::{DELETE_DATA, nodes};
use crate::doctor::facts::Facts;
use crate::doctor::report::{Finding, Severity};
use crate::doctor::table::{self, Kind};

/// The failures that a node causes count even if other requests succeed, as reads do while memory is full.
pub(super) fn requests_failing(facts: &Facts) -> Option<Finding> {
    let by_nodes = Ongoing::find(facts, IncidentKind::RequestFailed);
    let (severity, failed, summary) = match (nearly_all_failing(facts), by_nodes) {
        // Requests that wait have no outcome, so a pause makes the failures of any other client look like an outage.
        (Some((all, Severity::Critical)), held) if !held.as_ref().is_some_and(is_pause) => {
            (Severity::Critical, all, "Requests are failing, and nearly none succeeds.")
        }
        (_, Some(by_nodes)) => (by_nodes.severity(), by_nodes, "Requests are failing."),
        (slow, None) => (Severity::Info, slow?.0, "A probe or a slow client cannot connect or log in."),
    };
    let finding = failed.finding(Kind::RequestsFailing, severity, summary, "failures");
    Some(finding.remedy(remedy(facts, &failed)))
}

/// Returns the failures if clients keep trying and nearly none succeeds. They are critical unless probes explain them.
fn nearly_all_failing(facts: &Facts) -> Option<(Ongoing, Severity)> {
    let failed = Ongoing::among(facts, |node| Some(&node.outcomes.failures))?;
    let (mut succeeded, mut weight) = (0_u64, 0_u64);
    for (id, member) in facts.reachable() {
        // The healthy traffic may be on a member that has not reported its outcomes.
        let outcomes = &member.facts.as_ref()?.outcomes;
        succeeded = succeeded.saturating_add(outcomes.succeeded);
        if failed.nodes.contains(&id) {
            weight = weight.saturating_add(outcomes.weight);
        }
    }
    let severity =
        if weight >= succeeded.saturating_mul(table::FAILURES_PER_SUCCESS_MIN).max(table::FAILURES_MIN) {
            Severity::Critical
        } else if succeeded == 0 && failed.count >= table::FAILURES_MIN {
            Severity::Info
        } else {
            return None;
        };
    (failed.severity() == Severity::Critical).then_some((failed, severity))
}

fn is_pause(failed: &Ongoing) -> bool {
    [Outcomes::WRITES_PAUSED, Outcomes::ALL_PAUSED].contains(&failed.commonest_cause())
}

fn remedy(facts: &Facts, failed: &Ongoing) -> String {
    let nodes = nodes(&failed.nodes);
    match failed.commonest_cause() {
        "OOM" if facts.checked().any(|(_, node)| node.policy.starts_with("volatile-")) => format!(
            "The eviction policy frees too little memory; a `volatile-` policy evicts only keys with a TTL. Raise \
             the limit that the error names, give keys a TTL, or {DELETE_DATA}."
        ),
        "OOM" => format!("Raise the memory limit that the error names, or {DELETE_DATA}."),
        "MISCONF" => "Free space on the data volume, or send smaller requests.".into(),
        "BUSY" => "Unless a node waits for memory, find the long command with `SLOWLOG GET`, and split its work.".into(),
        "NOAUTH" => "The clients do not log in. Configure them with the cluster's password.".into(),
        "WRONGPASS" => "Correct the clients' password, or enable their user. `ACL LOG` shows the user.".into(),
        "NOPERM" => "`ACL LOG` shows the user and the permission that it lacks. Grant it with `ACL SETUSER USER \
                     RULE`, or in `users-file`."
            .into(),
        Outcomes::PROTECTED => "The cluster has no password, so `protected-mode` rejects other hosts. On a node's \
                                host, run `CONFIG SET requirepass PASSWORD`, and configure the clients with it."
            .into(),
        Outcomes::SCRIPT_ABORTED => "Scripts exceed a limit, such as `script-max-steps`, which the error in a \
                                     client's log names. Raise it, or split their work."
            .into(),
        Outcomes::UNKNOWN_MASTER => "Add the master name that the clients use to `sentinel-names` on all nodes, and \
                                     restart them one at a time."
            .into(),
        Outcomes::SENTINEL_LOGIN => "The Sentinel port has the cluster's users. Give the clients the cluster's \
                                     password as their Sentinel password, or none unless `sentinel-auth` is set."
            .into(),
        Outcomes::WRITES_PAUSED => format!("Unless a cutover is under way, run `CLIENT UNPAUSE` on {nodes}."),
        Outcomes::ALL_PAUSED => format!(
            "This pause holds every command, even the one that ends it. Wait for its timeout, or restart {nodes}, \
             one at a time."
        ),
        cause if cause.starts_with(Outcomes::TLS_FAILED) => {
            "The clients must use TLS on this port, trust the CA of the node's certificate, and have a valid \
             certificate if `tls-auth-clients` requires one. Check the clocks too."
                .into()
        }
        _ => "Read the error in a client's log, and look it up in messages.md.".into(),
    }
}
