//! Findings about keys: hot keys, evictions, consumer groups, and the growth of the data.
//!
//! Invariant: only [`Finding::sources`] names a key, a group or a client.

use quorate_engine::metrics::HotKeys;

use super::text::{DELETE_DATA, bytes, key, percent, span};
use super::{forecast_evidence, forecast_severity};
use crate::doctor::facts::Facts;
use crate::doctor::report::{Finding, Severity};
use crate::doctor::table::{self, Kind};

/// `symptoms` are the findings about what clients get.
pub(super) fn findings(facts: &Facts, symptoms: &[Finding]) -> Vec<Finding> {
    let is_slow = symptoms.iter().any(|symptom| symptom.is(Kind::HighLatency));
    let findings = [hot_key(facts, is_slow), evictions(facts), pending_entries(facts), memory_filling(facts)];
    findings.into_iter().flatten().collect()
}

/// Every node holds every key, so a hot key does no harm by itself. The list of a job queue is one.
fn hot_key(facts: &Facts, is_slow: bool) -> Option<Finding> {
    let all = HotKeys::merge(Vec::from_iter(facts.checked().map(|(_, node)| &node.hot_keys)).into_iter());
    let hot = all.keys.first().filter(|hot| hot.per_second >= table::HOT_KEY_PER_SECOND_MIN)?;
    let (share, command) = (percent(hot.per_second, all.per_second), hot.command.to_ascii_uppercase());
    let severity = if is_slow { Severity::Warning } else { Severity::Info };
    (share >= table::HOT_KEY_PERCENT_MIN).then(|| {
        Finding::new(Kind::HotKey, severity, None, "One key gets a large share of the requests.")
            .evidence(format!("About {} requests per second ({share}%), mostly {command}", hot.per_second))
            .with_sources(vec![format!("{command} {} from {}", key(hot.db, &hot.name), hot.client)])
            .remedy("Unless that is intended, look for a loop that polls the key, or cache its value in the client.")
    })
}

/// A cache is meant to evict keys without a TTL. It rarely holds lists or streams.
fn evictions(facts: &Facts) -> Option<Finding> {
    let nodes = facts.checked().map(|(_, node)| node).filter(|node| node.trends.evictions.keys > 0);
    let node = nodes.max_by_key(|node| (node.trends.evictions.queues, node.trends.evictions.keys))?;
    let evicted = &node.trends.evictions;
    let (severity, summary) = match evicted.queues {
        0 => (Severity::Info, "Keys without a TTL are evicted."),
        _ => (Severity::Warning, "Lists or streams without a TTL are evicted."),
    };
    let remedy = if node.policy.starts_with("allkeys-") {
        "Unless all data is a cache, give the cached keys a TTL, and run `quorate cluster set maxmemory-policy \
         volatile-lru`."
    } else {
        "The policy has changed since. Check whether the application needs the evicted keys."
    };
    Some(
        Finding::new(Kind::EvictionWithoutTtl, severity, None, summary)
            .evidence(format!(
                "Evicted without a TTL within {} s: {}. Lists and streams among them: {}. The policy is `{}`",
                table::RECENT_SECONDS,
                evicted.keys,
                evicted.queues,
                node.policy
            ))
            .with_sources(vec![evicted.example.clone()])
            .remedy(remedy),
    )
}

fn pending_entries(facts: &Facts) -> Option<Finding> {
    let groups = || facts.checked().flat_map(|(_, node)| &node.trends.growing_groups);
    let worst = groups().max_by_key(|group| group.pending)?;
    let mut sources = Vec::from_iter(groups().map(|group| group.source.clone()));
    sources.sort_by_key(|source| (*source != worst.source, source.clone()));
    sources.dedup();
    let summary = "A consumer group does not acknowledge its entries.";
    Some(
        Finding::new(Kind::PendingEntriesGrowing, Severity::Warning, None, summary)
            .evidence(format!("{} entries are pending, {} more than {} ago", worst.pending, worst.added, span(worst.seconds)))
            .with_sources(sources)
            .remedy("Make the consumer send `XACK`, or read with `NOACK`. `XAUTOCLAIM` passes pending entries to another consumer."),
    )
}

fn memory_filling(facts: &Facts) -> Option<Finding> {
    let forecasts = facts.checked().filter_map(|(_, node)| Some((node.trends.data?, node.memory)));
    let (forecast, memory) = forecasts.min_by_key(|(forecast, _)| forecast.seconds_left)?;
    let summary = format!(
        "At the current growth, the data reaches its memory limit in {}.",
        span(forecast.seconds_left)
    );
    let is_ceiling = forecast.level.limit == memory.ceiling;
    let raise = if is_ceiling { "give every voter more memory" } else { "raise `maxmemory`" };
    Some(
        Finding::new(Kind::MemoryFilling, forecast_severity(forecast), None, summary)
            .evidence(forecast_evidence(forecast, bytes))
            .remedy(format!(
                "The console shows the memory by key prefix. Stop its growth, {raise}, or {DELETE_DATA}."
            )),
    )
}
