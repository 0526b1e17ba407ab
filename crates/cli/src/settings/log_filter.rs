//! Normalises the `log-level` setting into a `tracing` filter.
//!
//! `tracing` takes any unknown word for a module name, and logs nothing that no directive names.
//! Invariant: only an explicit level, or a request for the lines of a known module, turns off the rest of the log.

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// Redis' names of levels, and ours.
const REDIS_LEVELS: [(&str, &str); 4] =
    [("verbose", "debug"), ("notice", "info"), ("warning", "warn"), ("nothing", "off")];
/// The log targets that can be selected alone.
const TARGETS: [&str; 8] = [
    "openraft",
    "quorate",
    "quorate_commands",
    "quorate_raft",
    "quorate_server",
    "quorate_storage",
    "quorate_tls",
    "script",
];

/// The filter for a level, or for directives separated by commas, semicolons or whitespace.
pub(super) fn parse(text: &str) -> Result<String, String> {
    let invalid = || {
        format!(
            "invalid log level {text:?}: expected error, warn, info, debug, or a filter such as info,quorate_raft=warn"
        )
    };
    let joined = text.split('=').map(str::trim).collect::<Vec<_>>().join("=");
    // Docker's --env-file keeps the quotes.
    let is_padding = |c: char| c.is_whitespace() || c == '"' || c == '\'';
    // The field filters of a span may contain spaces.
    let separates = |c: char| c == ',' || !text.contains('[') && (c == ';' || c.is_whitespace());
    let directives = joined.split(separates).map(|directive| directive.trim_matches(is_padding));
    let directives = directives.filter(|directive| !directive.is_empty());
    let mut directives: Vec<String> = directives.map(with_our_level).collect();
    match directives.as_slice() {
        [] => return Ok(quorate_settings::LOG_LEVEL.default.to_owned()),
        [word] if word.chars().all(char::is_alphanumeric) && !decides_the_rest(word) => return Err(invalid()),
        all if !all.iter().any(|directive| decides_the_rest(directive)) => {
            directives.insert(0, "info".to_owned())
        }
        _ => {}
    }
    let filter = directives.join(",");
    EnvFilter::builder().parse(&filter).map_err(|_| invalid())?;
    Ok(filter)
}

fn with_our_level(directive: &str) -> String {
    let (target, level) = directive.split_at(directive.rfind('=').map_or(0, |at| at + 1));
    let known = REDIS_LEVELS.iter().find(|(redis, _)| level.eq_ignore_ascii_case(redis));
    format!("{target}{}", known.map_or(level, |(_, ours)| *ours))
}

/// Whether the directive is a level for all modules, or asks for the lines of a known one.
fn decides_the_rest(directive: &str) -> bool {
    let (target, level) = directive.split_once('=').unwrap_or((directive, "trace"));
    let is_known = target.split("::").next().is_some_and(|name| TARGETS.contains(&name));
    directive.parse::<LevelFilter>().is_ok()
        || is_known && level.parse::<LevelFilter>().is_ok_and(|level| level >= LevelFilter::INFO)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stray_characters_and_typos_do_not_silence_the_log() {
        for (text, expected) in [
            ("info ", "info"),
            ("\"debug\"\r", "debug"),
            (" ", quorate_settings::LOG_LEVEL.default),
            ("info openraft=warn", "info,openraft=warn"),
            ("notice, openraft = warning;", "info,openraft=warn"),
            ("inf,openraft=warn", "info,inf,openraft=warn"),
            ("openraft=warn", "info,openraft=warn"),
            ("quorat=debug", "info,quorat=debug"),
            ("level=info", "info,level=info"),
            ("quorate_raft::glue=debug", "quorate_raft::glue=debug"),
            ("off,hyper=debug", "off,hyper=debug"),
        ] {
            assert_eq!(parse(text).as_deref(), Ok(expected), "{text:?}");
        }
        for invalid in ["inf ", "quorate=inf"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
