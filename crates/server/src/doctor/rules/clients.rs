//! Findings about what clients get, and about the clients and commands that cause it.
//!
//! Invariant: only [`Finding::sources`] names a key or a client.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_engine::metrics::{IncidentKind, Incidents, UnreadOutput};

use super::requests::requests_failing;
use super::text::{bytes, join, latency, nodes, percent, span};
use super::{forecast_evidence, forecast_severity};
use crate::doctor::facts::{Facts, NodeFacts};
use crate::doctor::report::{Finding, Severity};
use crate::doctor::table::{self, Kind};

/// The findings that describe what clients get, whatever the cause.
pub(super) const SYMPTOMS: [Kind; 4] =
    [Kind::RequestsFailing, Kind::ConnectionsRejected, Kind::ClientsDisconnected, Kind::HighLatency];
/// Findings that explain a high latency.
const LATENCY_CAUSES: [Kind; 3] = [Kind::SlowFsync, Kind::SlowLink, Kind::LargePacketsDropped];
const LISTED_MAX: usize = 3;
const CLOSE_IDLE: &str = "close idle connections with `quorate cluster set timeout 30`";

/// `causes` are the findings about disks and links.
pub(super) fn findings(facts: &Facts, causes: &[Finding]) -> Vec<Finding> {
    let is_explained = causes.iter().any(|cause| LATENCY_CAUSES.iter().any(|kind| cause.is(*kind)));
    let findings = [
        requests_failing(facts),
        connections_rejected(facts),
        clients_disconnected(facts),
        high_latency(facts).filter(|_| !is_explained),
        slow_commands(facts),
        connections_high(facts).or_else(|| connections_growing(facts)),
        slow_clients(facts),
        failed_logins(facts),
    ];
    findings.into_iter().flatten().collect()
}

/// The incidents of one kind, summed over the nodes on which they continue.
#[derive(Default)]
pub(super) struct Ongoing {
    pub(super) nodes: Vec<u64>,
    pub(super) count: u64,
    /// Whether some node had one in every interval that has ended.
    is_lasting: bool,
    causes: BTreeMap<String, u64>,
    sources: BTreeMap<String, u64>,
}

impl Ongoing {
    pub(super) fn find(facts: &Facts, kind: IncidentKind) -> Option<Ongoing> {
        Ongoing::among(facts, |node| node.incidents.get(kind.name()))
    }

    /// A node that is not ready has a finding of its own.
    pub(super) fn among(facts: &Facts, pick: impl Fn(&NodeFacts) -> Option<&Incidents>) -> Option<Ongoing> {
        let mut sum = Ongoing::default();
        for (id, node) in facts.checked().filter(|(id, _)| !facts.members[id].is_unready) {
            let Some(Incidents { recent, causes, sources, .. }) = pick(node) else {
                continue;
            };
            let intervals = recent.iter().filter(|count| **count > 0).count();
            if intervals < table::INTERVALS_MIN || recent.iter().rev().take(2).all(|count| *count == 0) {
                continue;
            }
            sum.nodes.push(id);
            sum.count = recent.iter().fold(sum.count, |sum, count| sum.saturating_add(*count));
            sum.is_lasting |= intervals >= table::LASTING_INTERVALS_MIN;
            add(&mut sum.causes, causes);
            add(&mut sum.sources, sources);
        }
        (!sum.nodes.is_empty()).then_some(sum)
    }

    /// `EXECABORT` comes last, because it only follows the error of a queued command.
    pub(super) fn commonest_cause(&self) -> &str {
        let commonest =
            self.causes.iter().min_by_key(|(cause, count)| (*cause == "EXECABORT", Reverse(**count)));
        commonest.map_or("", |(cause, _)| cause.as_str())
    }

    pub(super) fn severity(&self) -> Severity {
        if self.is_lasting { Severity::Critical } else { Severity::Warning }
    }

    /// `what` is the plural of the incident's name.
    pub(super) fn finding(&self, kind: Kind, severity: Severity, summary: &str, what: &str) -> Finding {
        let mut evidence = format!("{} {what} on {} within 25 s", self.count, nodes(&self.nodes));
        if !self.causes.is_empty() {
            evidence = format!("{evidence}: {}", join(most_frequent(&self.causes), ", "));
        }
        Finding::new(kind, severity, None, summary)
            .evidence(evidence)
            .with_sources(most_frequent(&self.sources))
    }
}

fn add(sums: &mut BTreeMap<String, u64>, counts: &[(String, u64)]) {
    for (text, count) in counts {
        let sum = sums.entry(text.clone()).or_default();
        *sum = sum.saturating_add(*count);
    }
}

fn most_frequent(counts: &BTreeMap<String, u64>) -> Vec<String> {
    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, count)| Reverse(**count));
    counts.into_iter().take(LISTED_MAX).map(|(text, count)| format!("{text}: {count}")).collect()
}

fn connections_rejected(facts: &Facts) -> Option<Finding> {
    let rejected = Ongoing::find(facts, IncidentKind::ConnectionRejected)?;
    let summary = "New connections are rejected.";
    let crowded =
        facts.checked().find(|(id, node)| rejected.nodes.contains(id) && node.connections.is_some());
    let remedy = match crowded {
        // The admin port accepts no connection either.
        _ if rejected.commonest_cause() == crate::resp::SYSTEM_LIMIT => {
            "The node's log has the error. If it is out of file descriptors, raise its limit with `prlimit --pid \
             PID --nofile=N`, and for later starts with `LimitNOFILE`."
                .to_owned()
        }
        Some((_, node)) => leak_remedy(node),
        None => format!(
            "Raise the limit that the evidence names, or {CLOSE_IDLE}. The console lists the clients."
        ),
    };
    Some(
        rejected
            .finding(Kind::ConnectionsRejected, rejected.severity(), summary, "rejected connections")
            .remedy(remedy),
    )
}

fn clients_disconnected(facts: &Facts) -> Option<Finding> {
    let dropped = Ongoing::find(facts, IncidentKind::ClientDisconnected)?;
    let summary = "Clients are disconnected at a buffer limit.";
    Some(
        dropped
            .finding(Kind::ClientsDisconnected, Severity::Warning, summary, "disconnections")
            .remedy("Make the client read faster or send less at a time, or raise the limit."),
    )
}

fn slow_commands(facts: &Facts) -> Option<Finding> {
    let slow = Ongoing::find(facts, IncidentKind::SlowCommand)?;
    let what = format!("calls of at least {} ms", IncidentKind::SLOW_COMMAND_MS);
    Some(slow.finding(Kind::SlowCommands, Severity::Warning, "Slow commands delay other clients.", &what).remedy(
        "Read and change large keys in parts, and shorten long scripts. `SLOWLOG GET` shows the arguments.",
    ))
}

/// A write runs on every node, and a read on one.
pub(super) fn long_command(facts: &Facts) -> Option<Finding> {
    let running = || facts.checked().filter_map(|(id, node)| Some((id, node.long_command.as_ref()?)));
    let (id, longest) = running().max_by_key(|(_, long)| long.running_ms)?;
    if longest.running_ms < table::LONG_COMMAND_SECONDS * 1000 {
        return None;
    }
    let same =
        || running().filter(|(_, long)| (&long.argument, long.origin) == (&longest.argument, longest.origin));
    let origin = longest.origin.unwrap_or(id);
    let client = same().find_map(|(_, long)| long.client.clone());
    let client = client.unwrap_or_else(|| format!("a client of node {origin}"));
    let what = if longest.is_script { "A script" } else { "A long command" };
    let summary = format!("{what} is running, and other requests wait for it.");
    Some(
        Finding::new(Kind::LongCommand, Severity::Warning, longest.origin.is_none().then_some(id), summary)
            .evidence(format!(
                "{} has been running for {} on {}; node {origin} received it",
                longest.name,
                span(longest.running_ms / 1000),
                nodes(&Vec::from_iter(same().map(|(id, _)| id)))
            ))
            .with_sources(vec![format!("{} \"{}\" from {client}", longest.name, longest.argument)])
            .remedy("Wait for it to end, and keep its client from sending it again. A restart does not cancel a write."),
    )
}

fn failed_logins(facts: &Facts) -> Option<Finding> {
    let failed = Ongoing::find(facts, IncidentKind::LoginFailed);
    let failed = failed.filter(|failed| failed.count >= table::FAILED_LOGINS_MIN)?;
    Some(
        failed
            .finding(Kind::FailedLogins, Severity::Warning, "Logins fail repeatedly.", "failed logins")
            .remedy("Correct the client's password, or block its host. `ACL LOG` shows the user."),
    )
}

fn connections_high(facts: &Facts) -> Option<Finding> {
    let crowded = facts.checked().filter_map(|(id, node)| Some((id, node, node.connections.as_ref()?)));
    let crowded =
        crowded.filter(|(_, _, all)| percent(all.open, all.limit) >= table::CONNECTIONS_PERCENT_MAX);
    let (id, node, connections) = crowded.max_by_key(|(_, _, all)| percent(all.open, all.limit))?;
    let summary = format!("Node {id} is close to its connection limit.");
    Some(
        Finding::new(Kind::ConnectionsHigh, Severity::Warning, Some(id), summary)
            .evidence(format!("{} of {} connections are open", connections.open, connections.limit))
            .with_sources(connection_sources(node))
            .remedy(leak_remedy(node)),
    )
}

fn connections_growing(facts: &Facts) -> Option<Finding> {
    let growing = facts.checked().filter_map(|(id, node)| Some((id, node, node.trends.connections?)));
    let (id, node, forecast) = growing.min_by_key(|(_, _, forecast)| forecast.seconds_left)?;
    let summary = format!(
        "At the current growth, node {id} reaches its connection limit in {}.",
        span(forecast.seconds_left)
    );
    Some(
        Finding::new(Kind::ConnectionsGrowing, forecast_severity(forecast), Some(id), summary)
            .evidence(format!("Connections: {}", forecast_evidence(forecast, |count| count.to_string())))
            .with_sources(connection_sources(node))
            .remedy(leak_remedy(node)),
    )
}

fn connection_sources(node: &NodeFacts) -> Vec<String> {
    most_frequent(&node.connections.iter().flat_map(|all| &all.sources).cloned().collect())
}

/// Its commands use the admin API, because a node at its limit accepts no Redis client.
fn leak_remedy(node: &NodeFacts) -> String {
    let raise = match &node.connections {
        Some(all) if !node.is_limited_by_capacity => {
            format!(
                "raise the limit with `quorate cluster set maxclients {}`",
                all.limit.max(all.open).saturating_mul(2)
            )
        }
        _ => "raise the node's open file limit".to_owned(),
    };
    format!("Fix or restart the client that leaks connections. Meanwhile {raise}, or {CLOSE_IDLE}.")
}

/// A client that fetches much data over a slow link lags too, but its requests continue.
fn slow_clients(facts: &Facts) -> Option<Finding> {
    let slow = facts
        .checked()
        .flat_map(|(id, node)| node.trends.slow_clients.iter().map(move |client| (id, client)));
    let is_stuck =
        |client: &UnreadOutput| client.is_subscriber || client.idle_seconds >= table::RECENT_SECONDS;
    let mut slow = Vec::from_iter(slow);
    slow.sort_by_key(|(_, client)| Reverse((is_stuck(client), client.bytes)));
    let (id, worst) = *slow.first()?;
    let severity = if is_stuck(worst) { Severity::Warning } else { Severity::Info };
    let (summary, remedy) = if worst.is_subscriber {
        (
            "A subscriber reads its messages too slowly.",
            "Make the subscriber read without waiting for its own work, or publish less.",
        )
    } else {
        (
            "A client reads its replies too slowly.",
            "Make the client read while it sends a pipeline, or request less at a time.",
        )
    };
    let source = |(_, client): &(u64, &UnreadOutput)| {
        format!("{}, client {}: {}", client.client, client.id, bytes(client.bytes))
    };
    Some(
        Finding::new(Kind::SlowClients, severity, None, summary)
            .evidence(format!(
                "{} wait for it on node {id}, and it has lagged for at least {} s",
                bytes(worst.bytes),
                table::RECENT_SECONDS
            ))
            .with_sources(slow.iter().take(LISTED_MAX).map(source).collect())
            .remedy(format!("{remedy} `CLIENT KILL ID {}` disconnects it.", worst.id)),
    )
}

fn high_latency(facts: &Facts) -> Option<Finding> {
    let slow = facts.checked().filter(|(id, _)| !facts.members[id].is_unready);
    let slow = slow.flat_map(|(id, node)| node.slow_classes.iter().map(move |class| (id, class)));
    let slow = slow.filter(|(_, class)| {
        class.recent.count >= table::LATENCY_REQUESTS_MIN
            && class.recent.median_us >= class.normal_median_us.saturating_mul(table::LATENCY_FACTOR)
    });
    let (id, class) = slow.max_by_key(|(_, class)| class.recent.median_us)?;
    let mut evidence =
        format!("The median {} on node {id} takes {}", class.name, latency(class.recent.median_us));
    if class.normal_median_us > 0 {
        evidence = format!("{evidence}, against {} before", latency(class.normal_median_us));
    }
    Some(
        Finding::new(Kind::HighLatency, Severity::Warning, None, "Requests are much slower than usual.")
            .evidence(evidence)
            .remedy("Fix the other findings first. `quorate cluster slow` shows the slow stage."),
    )
}
