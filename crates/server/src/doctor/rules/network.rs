//! Findings about the links between nodes, and about DNS.

use std::collections::BTreeMap;

use super::text::{join, latency, nodes, subject};
use super::{latency_limit, slowness};
use crate::doctor::facts::Facts;
use crate::doctor::report::{Finding, Severity};
use crate::doctor::table::Kind;

/// Two node ids, the lower one first.
type Link = (u64, u64);

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let slow = slow_links(facts);
    let mut findings = Vec::new();
    for (node, links) in attribute(facts, slow.keys().copied().collect()) {
        let severity = links.iter().map(|link| slow[link].0).max().unwrap_or(Severity::Warning);
        let times = links.iter().map(|link| format!("{} between {}", latency(slow[link].1), ends(*link)));
        let election_ms = facts.checked().map(|(_, node)| node.election_ms).max().unwrap_or(0);
        let summary = format!("The network {} is too slow for the election timeout.", place(node, &links));
        findings.push(slow_link(severity, node, summary, &join(times, ", "), election_ms));
    }
    for (node, links) in attribute(facts, lossy_links(facts, &slow)) {
        let summary = format!("The network {} drops large packets.", place(node, &links));
        let paths = join(links.into_iter().map(ends), ", and between ");
        findings.push(
            Finding::new(Kind::LargePacketsDropped, Severity::Critical, node, summary)
                .evidence(format!("Between {paths}, pings pass but a message of 16 KiB does not"))
                .remedy(
                    "Use the same MTU along the path, or lower it on the hosts. Firewalls must allow the ICMP \
                     messages of path MTU discovery.",
                ),
        );
    }
    for (id, node) in facts.checked() {
        findings.extend(one_way_link(facts, id));
        // Container platforms remove the name of a stopped node.
        let lookups = node.lookups.iter().filter(|(peer, _)| facts.is_reachable(**peer));
        findings.extend(slow_dns(Some(id), lookups.map(|(_, problem)| problem.as_str()).collect()));
    }
    findings
}

fn one_way_link(facts: &Facts, id: u64) -> Option<Finding> {
    let (blocked, address) = (facts.blocked_from(id), &facts.members.get(&id)?.address);
    (!blocked.is_empty()).then(|| {
        Finding::new(
            Kind::OneWayLink,
            Severity::Warning,
            Some(id),
            format!("Peers cannot connect to node {id}."),
        )
        .evidence(format!(
            "Node {id} reaches {}, but gets no connection at {address} in return",
            nodes(&blocked)
        ))
        .remedy(
            "Allow incoming connections to that port in the firewall, and check that the address is right.",
        )
    })
}

pub(in crate::doctor) fn slow_link(
    severity: Severity,
    node: Option<u64>,
    summary: String,
    round_trips: &str,
    election_ms: u64,
) -> Finding {
    Finding::new(Kind::SlowLink, severity, node, summary)
        .evidence(format!("The mean round trip is {round_trips}; {}", latency_limit(election_ms)))
        .remedy(
            "Look for congestion, packet loss or a saturated CPU. If the hosts are far apart, raise `election` and \
             `heartbeat` on all nodes.",
        )
}

pub(in crate::doctor) fn slow_dns(node: Option<u64>, problems: Vec<&str>) -> Option<Finding> {
    let summary = format!("Name lookups on {} are slow or fail.", subject(node));
    (!problems.is_empty()).then(|| {
        Finding::new(Kind::SlowDns, Severity::Warning, node, summary)
            .evidence(join(problems, ". "))
            .remedy("Check the host's name servers, or give the peers as IP addresses or in /etc/hosts.")
    })
}

/// Returns the severity and the mean round trip of each slow link. A link is as slow as its faster measurement.
fn slow_links(facts: &Facts) -> BTreeMap<Link, (Severity, u64)> {
    let mut links = BTreeMap::new();
    for (id, node) in facts.checked() {
        for (peer, round_trip) in node.round_trips.iter().filter(|(_, round_trip)| round_trip.count > 0) {
            let measured = (slowness(*round_trip, node.election_ms), round_trip.mean_us);
            let known = links.entry(link(id, *peer)).or_insert(measured);
            *known = measured.min(*known);
        }
    }
    links.retain(|(one, other), _| facts.is_reachable(*one) && facts.is_reachable(*other));
    links.into_iter().filter_map(|(link, (severity, mean_us))| Some((link, (severity?, mean_us)))).collect()
}

/// A probe also times out on a very slow link, so such a link is left out.
fn lossy_links(facts: &Facts, slow: &BTreeMap<Link, (Severity, u64)>) -> Vec<Link> {
    let mut links = Vec::new();
    for (id, node) in facts.checked() {
        links.extend(node.lossy.iter().filter(|peer| facts.is_reachable(**peer)).map(|peer| link(id, *peer)));
    }
    links.retain(|link| !slow.contains_key(link));
    links.sort_unstable();
    links.dedup();
    links
}

/// Groups bad links by the node at fault: one whose links, at least two, are all bad while some other link is good.
/// The remaining links form a group without a node.
fn attribute(facts: &Facts, bad: Vec<Link>) -> Vec<(Option<u64>, Vec<Link>)> {
    let count = facts.reachable().count();
    let has_good_link = bad.len() < count * count.saturating_sub(1) / 2;
    let (mut groups, mut rest) = (Vec::new(), bad.clone());
    for (id, _) in facts.reachable().filter(|_| has_good_link && count > 2) {
        let own: Vec<Link> = bad.iter().copied().filter(|(one, other)| *one == id || *other == id).collect();
        if own.len() == count - 1 {
            rest.retain(|link| !own.contains(link));
            groups.push((Some(id), own));
        }
    }
    if !rest.is_empty() {
        groups.push((None, rest));
    }
    groups
}

fn link(one: u64, other: u64) -> Link {
    (one.min(other), one.max(other))
}

fn ends((one, other): Link) -> String {
    format!("nodes {one} and {other}")
}

fn place(node: Option<u64>, links: &[Link]) -> String {
    match (node, links) {
        (Some(id), _) => format!("to node {id}"),
        (None, [only]) => format!("between {}", ends(*only)),
        (None, _) => "between the nodes".to_owned(),
    }
}
