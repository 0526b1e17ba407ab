//! Logs each finding once when it appears, and once when it clears.
//!
//! Only one node raises findings: the leader or, without one, the reachable member with the lowest id. A node that has
//! raised a finding also clears it, and its successors do not raise it again.

use std::collections::{BTreeMap, BTreeSet};

use super::facts::{Facts, FindingKey};
use super::report::{Finding, Severity};
use super::table::Kind;

/// Consecutive diagnoses in which a finding must be present to be raised, and absent to be cleared.
const RAISE_ROUNDS: u32 = 2;
const CLEAR_ROUNDS: u32 = 3;
/// Findings that compare all members.
const COMPARISONS: [Kind; 2] = [Kind::MixedVersions, Kind::SettingsDiffer];

/// Findings that a node's restart causes: about that node, or about no node.
const RESTART_EFFECTS: [Kind; 6] = [
    Kind::NodeUnreachable,
    Kind::NodeNotReady,
    Kind::NodeLagging,
    Kind::NoFaultTolerance,
    Kind::MixedVersions,
    Kind::SettingsDiffer,
];

/// The findings that this node has seen in its latest diagnoses.
#[derive(Debug, Default)]
pub(super) struct FindingLog {
    /// Findings that are not logged yet, and for how many rounds they have been present.
    pending: BTreeMap<FindingKey, u32>,
    /// Logged findings, their highest logged severity, and for how many rounds they have been absent.
    raised: BTreeMap<FindingKey, (Severity, u32)>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// A finding has appeared, or has become more severe.
    Raised(Finding),
    Cleared(FindingKey),
}

impl FindingLog {
    pub(super) fn raised(&self) -> BTreeSet<FindingKey> {
        self.raised.keys().cloned().collect()
    }

    /// Takes one diagnosis, and returns the changes to log. `may_raise` is whether this node is the one that raises.
    pub(super) fn update(&mut self, facts: &Facts, findings: Vec<Finding>, may_raise: bool) -> Vec<Change> {
        let mut changes = Vec::new();
        let mut pending = BTreeMap::new();
        for (key, (_, absent)) in &mut self.raised {
            *absent = if is_unknown(key, facts) { 0 } else { *absent + 1 };
        }
        for finding in findings {
            let key = (finding.id.clone(), finding.node);
            // The links of a node recover one by one. The last of them is not a new finding.
            let is_remainder = key.1.is_none()
                && self.raised.iter().any(|((id, _), (_, absent))| *id == key.0 && *absent > 1);
            let is_new = match self.raised.get_mut(&key) {
                Some((severity, absent)) => {
                    *absent = 0;
                    finding.severity > *severity
                }
                None => {
                    let mut others = facts.checked().filter(|(id, _)| *id != facts.answered_by);
                    may_raise && !is_remainder && !others.any(|(_, node)| node.logged.contains(&key))
                }
            };
            let rounds = self.pending.get(&key).map_or(1, |rounds| rounds + 1);
            if is_new && rounds >= RAISE_ROUNDS {
                self.raised.insert(key, (finding.severity, 0));
                changes.push(Change::Raised(finding));
            } else if is_new {
                pending.insert(key, rounds);
            }
        }
        self.pending = pending;
        let cleared = self.raised.extract_if(.., |_, (_, absent)| *absent >= CLEAR_ROUNDS);
        changes.extend(cleared.map(|(key, _)| Change::Cleared(key)));
        changes
    }

    /// Removes the new warnings that the graceful restart of these nodes explains. They are logged if they outlast it.
    pub(super) fn excuse_restarts(&self, findings: &mut Vec<Finding>, restarting: &BTreeSet<u64>) {
        findings.retain(|finding| {
            let is_effect = RESTART_EFFECTS.iter().any(|kind| finding.is(*kind))
                && finding.node.map_or(!restarting.is_empty(), |node| restarting.contains(&node));
            !is_effect
                || finding.severity == Severity::Critical
                || self.raised.contains_key(&(finding.id.clone(), finding.node))
        });
    }

    /// Records a round without a diagnosis.
    pub(super) fn skip(&mut self) {
        self.pending.clear();
    }
}

/// Returns whether a finding may be absent only because a member is unreachable.
fn is_unknown((id, node): &FindingKey, facts: &Facts) -> bool {
    let mut unreachable = facts.members.keys().filter(|member| !facts.is_reachable(**member));
    unreachable.any(|member| *node == Some(*member) || COMPARISONS.iter().any(|kind| kind.id() == id))
}

impl Change {
    pub(super) fn log(&self) {
        match self {
            Change::Raised(Finding {
                id, severity: Severity::Info, node, summary, evidence, remedy, ..
            }) => {
                let (id, severity) = (id.as_str(), Severity::Info.name());
                tracing::info!(id, severity, node, evidence, remedy, "doctor: finding raised: {summary}");
            }
            Change::Raised(Finding { id, severity, node, summary, evidence, remedy, .. }) => {
                let (id, severity) = (id.as_str(), severity.name());
                tracing::warn!(id, severity, node, evidence, remedy, "doctor: finding raised: {summary}");
            }
            Change::Cleared((id, node)) => tracing::info!(id, node, "doctor: finding cleared"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::facts::{Member, NodeFacts};

    /// Runs one round per character: a `w`arning or a `c`ritical finding about node 2, none (`.`), or node 2 being
    /// unreachable (`x`). Capitals are rounds in which this node may not raise. Returns `+` for each round that raises
    /// the finding, and `-` for each that clears it.
    fn run(rounds: &str, is_logged_elsewhere: bool) -> String {
        let mut log = FindingLog::default();
        let round = |round: char| {
            let logged =
                is_logged_elsewhere.then(|| ("slow-fsync".to_owned(), Some(2))).into_iter().collect();
            let facts = Some(NodeFacts { logged, ..NodeFacts::default() });
            let member = Member { is_reachable: round != 'x', facts, ..Member::default() };
            let facts = Facts { answered_by: 1, members: [(2, member)].into(), ..Facts::default() };
            let severity = match round.to_ascii_lowercase() {
                'w' => Some(Severity::Warning),
                'c' => Some(Severity::Critical),
                _ => None,
            };
            let finding = severity.map(|severity| Finding::new(Kind::SlowFsync, severity, Some(2), ""));
            match log.update(&facts, Vec::from_iter(finding), !round.is_ascii_uppercase())[..] {
                [] => ' ',
                [Change::Raised(_)] => '+',
                [Change::Cleared(_)] => '-',
                _ => '?',
            }
        };
        rounds.chars().map(round).collect()
    }

    #[test]
    fn a_finding_is_logged_once_and_does_not_flap() {
        for (rounds, lines) in [
            ("wwww....", " +    - "),
            ("w.w.w.w.", "        "),
            ("ww..w..w...", " +        -"),
            ("wwcwccwwcc", " +   +    "),
            ("WWWWww", "     +"),
            ("wwWWW...", " +     -"),
            ("wwxxxx...", " +      -"),
        ] {
            assert_eq!(run(rounds, false), lines, "{rounds}");
        }
    }

    #[test]
    fn a_comparison_stays_raised_while_a_member_is_unreachable() {
        let facts = Facts { members: [(2, Member::default())].into(), ..Facts::default() };
        assert!(is_unknown(&("settings-differ".to_owned(), None), &facts));
        assert!(!is_unknown(&("no-quorum".to_owned(), None), &facts));
    }

    #[test]
    fn the_last_link_to_recover_is_not_a_new_finding() {
        let mut log = FindingLog::default();
        let changes = [Some(3), Some(3), None, None, None].map(|node| {
            let finding = Finding::new(Kind::SlowLink, Severity::Warning, node, "");
            log.update(&Facts::default(), vec![finding], true).len()
        });
        assert_eq!((changes, log.raised().len()), ([0, 1, 0, 0, 1], 0));
    }

    #[test]
    fn a_restart_suppresses_only_the_findings_that_it_causes() {
        let mut findings = Vec::from_iter(
            [
                (Kind::NodeUnreachable, Some(2)),
                (Kind::NoFaultTolerance, None),
                (Kind::NodeUnreachable, Some(3)),
                (Kind::SlowFsync, Some(2)),
            ]
            .map(|(kind, node)| Finding::new(kind, Severity::Warning, node, "")),
        );
        let (log, all) = (FindingLog::default(), findings.clone());
        log.excuse_restarts(&mut findings, &BTreeSet::new());
        assert_eq!(findings, all);
        log.excuse_restarts(&mut findings, &[2].into());
        assert_eq!(findings, all[2..]);
    }

    #[test]
    fn a_new_leader_does_not_repeat_a_finding() {
        assert_eq!(run("wwww....", true).trim(), "");
    }
}
