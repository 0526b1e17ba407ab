//! The result of a diagnosis. Its JSON is part of the admin API and of `quorate doctor --json`.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::table::Kind;
use crate::ArchiveStatus;

/// A verdict on a cluster or a host, and the findings behind it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = DoctorReport)]
#[non_exhaustive]
pub struct Report {
    /// The worst severity among the findings; `ok` if all are `info`.
    pub status: Status,
    /// The verdict, for people.
    pub verdict: String,
    /// Voters that can still fail before the cluster loses its quorum. Absent in the check of a host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failures_tolerated: Option<u64>,
    /// The id of the node that made the diagnosis, or 0 if it has none yet. Absent in the check of a host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answered_by: Option<u64>,
    /// The findings, worst first.
    pub findings: Vec<Finding>,
    /// Reachable members whose disk, memory, certificates and settings were not checked, because they did not
    /// reply in time.
    #[serde(default)]
    pub unchecked: Vec<u64>,
    /// The status of continuous backup. Absent if no node has the setting `archive`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<ArchiveStatus>,
}

/// One problem.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Finding {
    /// The kind of problem, such as `slow-fsync`. Later versions may add kinds.
    pub id: String,
    /// How urgent it is.
    pub severity: Severity,
    /// The id of the affected node; null if the finding is not about one node.
    pub node: Option<u64>,
    /// The problem, in one sentence.
    pub summary: String,
    /// The observations that show it.
    pub evidence: String,
    /// What to do.
    pub remedy: String,
    /// The section of the documentation that explains it.
    pub runbook: String,
    /// The clients and keys that are involved, each with its count. Absent if the finding has none. It is empty except
    /// in `/v1/doctor/full`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sources: Option<Vec<String>>,
}

/// How urgent a finding is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// It may be intended, and does not affect the status.
    Info,
    /// It needs action soon.
    Warning,
    /// Requests fail, or are about to.
    Critical,
}

/// The overall result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = DoctorStatus)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// No finding needs action.
    Ok,
    /// The worst finding is a warning.
    Warning,
    /// A finding is critical.
    Critical,
}

impl Severity {
    /// Returns the name that the JSON uses.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Severity::Info => "info",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        }
    }
}

impl Report {
    /// Removes the names of keys and clients.
    pub(crate) fn anonymized(mut self) -> Report {
        self.findings.iter_mut().flat_map(|finding| &mut finding.sources).for_each(Vec::clear);
        self
    }

    /// Sorts the findings and derives the status.
    pub(super) fn new(mut findings: Vec<Finding>, verdict: impl FnOnce(Status) -> String) -> Report {
        findings.sort_by_key(|finding| Reverse(finding.severity));
        let status = match findings.first().map(|worst| worst.severity) {
            None | Some(Severity::Info) => Status::Ok,
            Some(Severity::Warning) => Status::Warning,
            Some(Severity::Critical) => Status::Critical,
        };
        let verdict = verdict(status);
        Report {
            status,
            verdict,
            failures_tolerated: None,
            answered_by: None,
            findings,
            unchecked: Vec::new(),
            archive: None,
        }
    }
}

impl Finding {
    /// Starts a finding, which [`Finding::evidence`] and [`Finding::remedy`] complete.
    pub(super) fn new(
        kind: Kind,
        severity: Severity,
        node: Option<u64>,
        summary: impl Into<String>,
    ) -> Finding {
        debug_assert!(kind.severities().contains(&severity), "the table lacks {severity:?} for {kind:?}");
        Finding {
            id: kind.id().to_owned(),
            severity,
            node,
            summary: summary.into(),
            evidence: String::new(),
            remedy: String::new(),
            runbook: kind.runbook(),
            sources: None,
        }
    }

    pub(super) fn is(&self, kind: Kind) -> bool {
        self.id == kind.id()
    }

    pub(super) fn evidence(self, evidence: impl Into<String>) -> Finding {
        Finding { evidence: sentence(evidence.into()), ..self }
    }

    pub(super) fn with_sources(self, sources: Vec<String>) -> Finding {
        Finding { sources: (!sources.is_empty()).then_some(sources), ..self }
    }

    pub(super) fn remedy(self, remedy: impl Into<String>) -> Finding {
        Finding { remedy: remedy.into(), ..self }
    }
}

/// Adds the full stop that error messages lack.
fn sentence(mut text: String) -> String {
    if !text.ends_with('.') {
        text.push('.');
    }
    text
}
