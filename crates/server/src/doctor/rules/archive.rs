//! Findings about continuous backup.

use quorate_archive::format_time;
use quorate_settings::{ARCHIVE_INTERVAL, RESTORE_CLUSTER, RESTORE_TO};

use super::text::{join, span};
use crate::doctor::facts::Facts;
use crate::doctor::report::{Finding, Severity};
use crate::doctor::table::{ARCHIVE_LAG_SECONDS_MAX, GAP_WARNING_MINUTES, Kind};
use crate::{ArchiveBranch, ArchiveStatus};

const LAG_MS_MAX: u64 = ARCHIVE_LAG_SECONDS_MAX * 1000;

/// Returns the status as the leader knows it, or else as the least lagging member does, with that node's cluster time.
pub(super) fn status(facts: &Facts) -> Option<(&ArchiveStatus, i64)> {
    let known = facts.checked().filter_map(|(id, node)| Some((id, node.archive.as_ref()?, node.time_ms)));
    let best = known.min_by_key(|(id, status, _)| (facts.leader != Some(*id), status.lag_ms));
    best.map(|(_, status, time_ms)| (status, time_ms))
}

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let Some((status, now_ms)) = status(facts) else { return Vec::new() };
    let uploads = failing(status).or_else(|| behind(facts, status));
    [ahead(status), uploads, gap(status, now_ms), restore_blocked(facts, status)]
        .into_iter()
        .flatten()
        .collect()
}

fn ahead(status: &ArchiveStatus) -> Option<Finding> {
    let (ArchiveBranch { cluster: id, .. }, earlier) = status.rolled_back.split_last()?;
    let earlier = earlier.iter().map(|ArchiveBranch { cluster, .. }| {
        format!(" Decide on {cluster} first: it has other lost writes, which that restore leaves out and does not report.")
    });
    let location = quorate_settings::shell_word(status.location.as_deref().unwrap_or_default());
    let branches = status.rolled_back.iter().map(|ArchiveBranch { cluster, last }| {
        format!(
            "The archive keeps them as cluster {cluster}, up to {} (entry {})",
            format_time(last.time_ms),
            last.index
        )
    });
    let current = status.cluster.iter().map(|id| format!("Backups continue as cluster {id}"));
    let summary = "The cluster was rolled back, and only the archive has the writes that it has lost.";
    Some(
        Finding::new(Kind::ArchiveAhead, Severity::Critical, None, summary)
            .evidence(join(branches.chain(current), ". "))
            .remedy(format!(
                "Get those writes back with `quorate restore {location} --cluster {id}`, on this cluster's hosts or on \
                 a spare one. The subdirectory {id} is their only copy. To continue without them, move it from the \
                 archive into an empty directory, and check that with `quorate verify LOCATION`.{}",
                earlier.collect::<String>()
            )),
    )
}

fn describe_lag(status: &ArchiveStatus) -> String {
    format!("The oldest write that is not archived is {} old", span(status.lag_ms / 1000))
}

fn failing(status: &ArchiveStatus) -> Option<Finding> {
    let mut evidence = format!("The last error: {}", status.error.as_ref()?.trim_end_matches('.'));
    if status.lag_ms > LAG_MS_MAX {
        evidence = format!("{evidence}. {}", describe_lag(status));
    }
    Some(
        Finding::new(Kind::ArchiveFailing, Severity::Warning, None, "The leader cannot update the archive.")
            .evidence(evidence)
            .remedy("Check the store, and the leader's mount, credentials and permissions. Uploads resume by themselves."),
    )
}

fn behind(facts: &Facts, status: &ArchiveStatus) -> Option<Finding> {
    let remedy = if status.archived_by.is_none() {
        "Only the leader uploads. Check that the cluster has one, and that `archive` is the same on all nodes."
    } else if facts.is_given(ARCHIVE_INTERVAL.name) {
        "Lower `archive-interval`, and check the latency and bandwidth of the store."
    } else {
        "Check the latency and bandwidth of the store."
    };
    (status.lag_ms > LAG_MS_MAX).then(|| {
        Finding::new(Kind::ArchiveBehind, Severity::Warning, None, "The archive lacks recent writes.")
            .evidence(describe_lag(status))
            .remedy(remedy)
    })
}

fn gap(status: &ArchiveStatus, now_ms: i64) -> Option<Finding> {
    let newest = status.gaps.last()?;
    let is_recent = now_ms.saturating_sub(newest.time_ms) < GAP_WARNING_MINUTES * 60_000;
    let severity = if is_recent { Severity::Warning } else { Severity::Info };
    let evidence = format!(
        "Entries {} to {} were lost before they were archived. The gap was recorded at {}",
        newest.first,
        newest.last,
        format_time(newest.time_ms)
    );
    Some(
        Finding::new(Kind::ArchiveGap, severity, None, "Some moments cannot be restored from the archive.")
            .evidence(evidence)
            .remedy("To survive a longer outage of the store, raise `log-hold-bytes-max` or grow the data volumes."),
    )
}

fn restore_blocked(facts: &Facts, status: &ArchiveStatus) -> Option<Finding> {
    // An outage of the store and a rollback have their own findings.
    let problem = status
        .restore_problem
        .as_ref()
        .filter(|_| status.error.is_none() && status.rolled_back.is_empty())?;
    let summary = "The cluster would not restore itself after the loss of all disks.";
    let given = [RESTORE_TO.name, RESTORE_CLUSTER.name].into_iter().filter(|name| facts.is_given(name));
    let removal = join(given.map(|name| format!(" Remove `{name}`.")), "");
    Some(
        Finding::new(Kind::ArchiveRestoreBlocked, Severity::Warning, None, summary)
            .evidence(format!("The check of `restore-from`: {problem}"))
            .remedy(format!("The subdirectory of another cluster may be the only copy of its data. Stop that cluster, move the \
                 subdirectory to another location, and check it there with `quorate verify LOCATION`.{removal}")),
    )
}
