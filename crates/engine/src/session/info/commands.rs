//! The `INFO` sections commandstats, errorstats and latencystats.

use std::sync::atomic::Ordering::Relaxed;

use super::{InfoSource, line};
use crate::session::stats::percentile;

pub(super) fn commandstats(facts: &InfoSource<'_>, text: &mut String) {
    for stats in facts.context.stats.used() {
        let calls = stats.calls.load(Relaxed);
        let micros = stats.micros.load(Relaxed);
        let each = if calls == 0 { 0.0 } else { micros as f64 / calls as f64 };
        let rejected = stats.rejected.load(Relaxed);
        let failed = stats.failed.load(Relaxed);
        let value = format_args!(
            "calls={calls},usec={micros},usec_per_call={each:.2},rejected_calls={rejected},failed_calls={failed}"
        )
        .to_string();
        line(text, &format!("cmdstat_{}", stats.command.full_name()), value);
    }
}

pub(super) fn errorstats(facts: &InfoSource<'_>, text: &mut String) {
    for (code, count) in facts.context.stats.errors() {
        // Clients can choose error codes, so replace the characters that would break the line format.
        let code: String =
            code.chars().map(|c| if matches!(c, '#' | ':' | '\n' | '\r') { '_' } else { c }).collect();
        line(text, &format!("errorstat_{code}"), format_args!("count={count}"));
    }
}

pub(super) fn latencystats(facts: &InfoSource<'_>, text: &mut String) {
    let tunables = facts.context.tunables();
    if !tunables.tracks_latency {
        return;
    }
    for stats in facts.context.stats.used() {
        let histogram = stats.histogram();
        if histogram.iter().all(|count| *count == 0) {
            continue;
        }
        let shown = |(word, percent)| format!("p{word}={}.000", percentile(&histogram, percent));
        let value: Vec<String> = tunables.percentiles().map(shown).collect();
        line(text, &format!("latency_percentiles_usec_{}", stats.command.full_name()), value.join(","));
    }
}
