//! Findings about versions, settings, open ports, declared files and unsupported commands.

use std::collections::BTreeMap;

use super::text::{join, nodes, subject};
use crate::doctor::facts::{COMPARED_SETTINGS, Facts, NodeFacts};
use crate::doctor::report::{Finding, Severity};
use crate::doctor::table::{Kind, PEERS_OUTDATED_MINUTES_MAX};

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let open_ports = facts.checked().map(|(id, node)| open_port(Some(id), &node.open_ports));
    let files = facts.checked().map(|(id, node)| declared_files(id, node));
    let cluster = [
        mixed_versions(facts),
        different_settings(facts),
        outdated_peers(facts),
        unsupported_commands(facts),
    ];
    open_ports.chain(files).chain(cluster).flatten().collect()
}

pub(in crate::doctor) fn open_port(node: Option<u64>, ports: &[String]) -> Option<Finding> {
    let summary = format!("Other hosts can use {} without credentials.", subject(node));
    // `requirepass-file` has no effect on a running cluster.
    let remedy = match node {
        Some(_) => "Set a password with CONFIG SET requirepass, or bind the ports to loopback.",
        None => "Set a password with `requirepass-file`, or bind the ports to loopback.",
    };
    (!ports.is_empty()).then(|| {
        Finding::new(Kind::OpenPort, Severity::Warning, node, summary)
            .evidence(format!(
                "The default user has no password, and these ports are open: {}",
                join(ports, "; ")
            ))
            .remedy(remedy)
    })
}

fn declared_files(id: u64, node: &NodeFacts) -> Option<Finding> {
    let problems = node.declared_files.iter().map(|(setting, problem)| format!("Its `{setting}` {problem}"));
    (!node.declared_files.is_empty()).then(|| {
        let summary = format!("A file of node {id} is not applied.");
        Finding::new(Kind::DeclaredFileNotApplied, Severity::Warning, Some(id), summary)
            .evidence(join(problems, ". "))
            .remedy("Correct the file, and let the node's user read it. Give all nodes the same declared files. The \
                 node's log has the details.")
    })
}

/// Describes which nodes have which value, unless all have the same.
fn difference(values: impl Iterator<Item = (u64, String)>) -> Option<String> {
    let mut holders: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for (id, value) in values {
        holders.entry(value).or_default().push(id);
    }
    (holders.len() > 1)
        .then(|| join(holders.iter().map(|(value, ids)| format!("{value} on {}", nodes(ids))), "; "))
}

fn mixed_versions(facts: &Facts) -> Option<Finding> {
    let versions = facts.reachable().filter_map(|(id, member)| {
        let (version, level) = member.version.as_ref()?;
        Some((id, format!("{version} (feature level {level})")))
    });
    Some(
        Finding::new(Kind::MixedVersions, Severity::Warning, None, "The nodes run different versions.")
            .evidence(format!("The version is {}", difference(versions)?))
            .remedy("Finish the rolling upgrade. New features stay off until every member supports them."),
    )
}

fn different_settings(facts: &Facts) -> Option<Finding> {
    let differences = COMPARED_SETTINGS.iter().filter_map(|setting| {
        let values =
            facts.checked().filter_map(|(id, node)| Some((id, node.settings.get(setting.name)?.clone())));
        Some((setting, difference(values)?))
    });
    let differences: Vec<_> = differences.collect();
    let must_match = differences.iter().map(|(setting, _)| setting.must_match).max()?;
    let severity = if must_match { Severity::Warning } else { Severity::Info };
    let names = join(differences.iter().map(|(setting, _)| setting.name), ", ");
    let values = differences.iter().map(|(setting, values)| format!("`{}` is {values}", setting.name));
    Some(
        Finding::new(
            Kind::SettingsDiffer,
            severity,
            None,
            format!("Settings differ between the nodes: {names}."),
        )
        .evidence(join(values, ". "))
        .remedy("Unless that is intended, use the same values on all nodes, and restart them one at a time."),
    )
}

/// A restore forms its cluster from `peers`, and waits for every host in that list.
fn outdated_peers(facts: &Facts) -> Option<Finding> {
    // A member may list itself under another address than it advertises.
    let is_member = |number: u32, address: &String| {
        facts.members.values().filter(|member| member.number == number).any(|member| {
            member.address == *address
                || member.facts.as_ref().is_some_and(|own| own.peers.get(&number) == Some(address))
        })
    };
    let mut differences: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    let mut blocks_restore = false;
    // With `voters-file`, the list also has the hosts to which the cluster may grow.
    for (id, node) in facts.checked().filter(|(_, node)| !node.peers.is_empty() && node.voters_wanted == 0) {
        for (number, address) in node.peers.iter().filter(|(number, address)| !is_member(**number, address)) {
            blocks_restore = true;
            differences
                .entry(format!("lists {number}={address}, which is not a member"))
                .or_default()
                .push(id);
        }
        for (_, voter) in facts.voters().filter(|(_, voter)| !node.peers.contains_key(&voter.number)) {
            differences
                .entry(format!("lacks the voter {}={}", voter.number, voter.address))
                .or_default()
                .push(id);
        }
    }
    // A node forgets the age when it restarts, so the longest observation counts.
    let seconds = facts.checked().map(|(_, node)| node.members_seconds).max().unwrap_or(0);
    let is_forgotten = blocks_restore && seconds >= PEERS_OUTDATED_MINUTES_MAX * 60;
    let severity = if is_forgotten { Severity::Warning } else { Severity::Info };
    let evidence = differences.iter().map(|(what, ids)| format!("On {}, it {what}", nodes(ids)));
    (!differences.is_empty()).then(|| {
        let summary = "The setting `peers` is outdated, so a restore would not form this cluster again.";
        Finding::new(Kind::PeersOutdated, severity, None, summary).evidence(join(evidence, ". ")).remedy(
            "On one of those nodes after the other, install the current bundle with `quorate install --replace \
             --start`, or correct `peers` and restart. If the standby nodes have become the voters for good, first run \
             `quorate init --standby` with the former voters.",
        )
    })
}

fn unsupported_commands(facts: &Facts) -> Option<Finding> {
    let mut calls: BTreeMap<&str, u64> = BTreeMap::new();
    for (name, count) in facts.checked().flat_map(|(_, node)| &node.unsupported) {
        let sum = calls.entry(name.as_str()).or_default();
        *sum = sum.saturating_add(*count);
    }
    let summary = "Clients send commands that Quorate does not support.";
    let listed = calls.iter().map(|(name, count)| format!("{name} ({count})"));
    (!calls.is_empty()).then(|| {
        Finding::new(Kind::UnsupportedCommands, Severity::Info, None, summary)
            .evidence(format!("Recently rejected, with the number of calls so far: {}", join(listed, ", ")))
            .remedy(
                "Change the application, or check that it handles the error. Quorate loads no Redis modules.",
            )
    })
}
