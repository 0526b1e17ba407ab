//! Content negotiation for `/metrics`: OpenMetrics by default, and Prometheus' classic text format on request.
//!
//! Invariant: both formats have the same series. They differ only in their comment lines.

use std::collections::BTreeSet;

use axum::http::HeaderMap;
use axum::http::header::ACCEPT;

const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const CLASSIC: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Returns the content type and the body for a request with these headers.
pub(super) fn negotiate(headers: &HeaderMap, openmetrics: String) -> (&'static str, String) {
    let accept: Vec<&str> = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok()).collect();
    if prefers_classic(&accept.join(",")) {
        (CLASSIC, to_classic(&openmetrics))
    } else {
        (OPENMETRICS, openmetrics)
    }
}

fn prefers_classic(accept: &str) -> bool {
    quality(accept, "text/plain") > quality(accept, "application/openmetrics-text")
}

/// Returns the weight of a media type. The most specific matching range decides (RFC 9110, section 12.5.1).
fn quality(accept: &str, media_type: &str) -> f32 {
    let family = format!("{}/*", media_type.split('/').next().unwrap_or_default());
    let weight_of = |wanted: &str| {
        let weights = accept.split(',').filter_map(|range| {
            let mut parts = range.split(';').map(str::trim);
            parts.next().filter(|name| name.eq_ignore_ascii_case(wanted))?;
            let weight = parts.find_map(|part| part.strip_prefix("q=").or_else(|| part.strip_prefix("Q=")));
            weight.map_or(Some(1.0), |weight| weight.parse().ok())
        });
        weights.reduce(f32::max)
    };
    [media_type, &family, "*/*"].into_iter().find_map(weight_of).unwrap_or(0.0)
}

/// In the classic format a counter's comments name it with `_total`, and there is no `UNIT` or `EOF`.
fn to_classic(openmetrics: &str) -> String {
    let counters: BTreeSet<&str> = openmetrics
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter"))
        .collect();
    let convert = |line: &str| match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
        ["#", "UNIT" | "EOF", ..] => None,
        ["#", keyword, name, rest] if counters.contains(name) => {
            Some(format!("# {keyword} {name}_total {rest}\n"))
        }
        _ => Some(format!("{line}\n")),
    };
    openmetrics.lines().filter_map(convert).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_preference_for_plain_text_selects_the_classic_format() {
        for (accept, is_classic) in [
            ("", false),
            ("*/*", false),
            ("application/json", false),
            ("text/html,application/xhtml+xml,*/*;q=0.8", false),
            ("text/plain, */*", false),
            ("text/plain;q=0", false),
            ("text/plain;q=high", false),
            // Prometheus 2.42, and the order of later versions.
            (
                "application/openmetrics-text;version=1.0.0,application/openmetrics-text;version=0.0.1;q=0.75,\
                 text/plain;version=0.0.4;q=0.5,*/*;q=0.1",
                false,
            ),
            (
                "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.2",
                false,
            ),
            ("text/plain", true),
            ("TEXT/*", true),
            ("text/plain;version=0.0.4;q=1,*/*;q=0.1", true),
            ("application/openmetrics-text; q=0, */*", true),
        ] {
            assert_eq!(prefers_classic(accept), is_classic, "{accept}");
        }
    }

    #[test]
    fn the_classic_format_changes_only_comments() {
        let openmetrics = "# HELP a Some calls\n# TYPE a counter\na_total{b=\"c d\"} 1\n\
                           # HELP e_bytes A size\n# TYPE e_bytes gauge\n# UNIT e_bytes bytes\ne_bytes 2\n# EOF\n";
        let classic = "# HELP a_total Some calls\n# TYPE a_total counter\na_total{b=\"c d\"} 1\n\
                       # HELP e_bytes A size\n# TYPE e_bytes gauge\ne_bytes 2\n";
        assert_eq!(to_classic(openmetrics), classic);
    }
}
