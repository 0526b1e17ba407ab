//! Normalises the `log-level` setting into a `tracing` filter.
//!
//! `tracing` takes any unknown word for a module name, and logs nothing that no directive names.
//! Invariant: only an explicit level, or a request for the lines of a known module, turns off the rest of the log.

use quorate_server::settings::{ValueError, invalid};
use tracing::level_filters::STATIC_MAX_LEVEL;
use tracing_subscriber::filter::{Directive, LevelFilter};

/// Redis' names of levels, and ours.
const REDIS_LEVELS: [(&str, &str); 4] =
    [("verbose", "debug"), ("notice", "info"), ("warning", "warn"), ("nothing", "off")];
/// The log targets that can be selected alone.
const TARGETS: [&str; 10] = [
    "openraft",
    "quorate",
    "quorate_commands",
    "quorate_engine",
    "quorate_raft",
    "quorate_recovery",
    "quorate_server",
    "quorate_storage",
    "quorate_tls",
    "script",
];

/// The value to store for a level, or for directives separated by commas, semicolons or whitespace.
pub(super) fn parse(text: &str) -> Result<String, ValueError> {
    let joined = text.split('=').map(str::trim).collect::<Vec<_>>().join("=");
    // Docker's --env-file keeps the quotes.
    let is_padding = |c: char| c.is_whitespace() || c == '"' || c == '\'';
    // The field filters of a span may contain spaces.
    let separates = |c: char| c == ',' || !text.contains('[') && (c == ';' || c.is_whitespace());
    let directives = joined.split(separates).map(|directive| directive.trim_matches(is_padding));
    let directives = directives.filter(|directive| !directive.is_empty());
    let directives: Vec<String> = directives.map(with_our_level).collect();
    let is_unknown_word = |word: &str| word.chars().all(char::is_alphanumeric) && !may_silence_others(word);
    let is_unknown_level = matches!(directives.as_slice(), [word] if is_unknown_word(word));
    if is_unknown_level || directives.iter().any(|directive| directive.parse::<Directive>().is_err()) {
        return Err(invalid(
            "log level",
            text,
            "error, warn, info, debug, or a filter such as info,quorate_raft=warn",
        ));
    }
    Ok(directives.join(","))
}

/// The filter to log with, for a value that [`parse`] returned.
pub(crate) fn effective(stored: &str) -> String {
    if stored.is_empty() {
        return quorate_settings::LOG_LEVEL.default.to_owned();
    }
    // A target without a level means `trace`, about which `tracing` prints a warning in builds that omit that level.
    let with_level = |directive: &str| {
        if directive.contains('=') || directive.parse::<LevelFilter>().is_ok() {
            directive.to_owned()
        } else {
            format!("{directive}={STATIC_MAX_LEVEL}")
        }
    };
    let filter = stored.split(',').map(with_level).collect::<Vec<_>>().join(",");
    if stored.split(',').any(may_silence_others) { filter } else { format!("info,{filter}") }
}

fn with_our_level(directive: &str) -> String {
    let (target, level) = directive.split_at(directive.rfind('=').map_or(0, |at| at + 1));
    let known = REDIS_LEVELS.iter().find(|(redis, _)| level.eq_ignore_ascii_case(redis));
    format!("{target}{}", known.map_or(level, |(_, ours)| *ours))
}

/// Whether the directive is a level for all modules, or enables the lines of a known one.
fn may_silence_others(directive: &str) -> bool {
    let (target, level) = directive.split_once('=').unwrap_or((directive, "trace"));
    let is_known = target.split("::").next().is_some_and(|name| TARGETS.contains(&name));
    directive.parse::<LevelFilter>().is_ok()
        || is_known && level.parse::<LevelFilter>().is_ok_and(|level| level >= LevelFilter::INFO)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_levels_may_be_those_of_redis() {
        for (text, expected) in [
            ("notice", "info"),
            ("Warning", "warn"),
            ("verbose", "debug"),
            ("nothing", "off"),
            ("notice,quorate_raft=warn", "info,quorate_raft=warn"),
            ("INFO", "INFO"),
            ("info,openraft=error", "info,openraft=error"),
            ("quorate_raft", "quorate_raft"),
            ("script", "script"),
            ("", ""),
        ] {
            assert_eq!(parse(text).as_deref(), Ok(expected));
        }
        for wrong in ["chatty", "a=b=c"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn stray_characters_and_typos_do_not_silence_the_log() {
        let mistyped = format!("info,inf={STATIC_MAX_LEVEL},openraft=warn");
        for (text, expected) in [
            ("info ", "info"),
            ("\"debug\"\r", "debug"),
            (" ", quorate_settings::LOG_LEVEL.default),
            ("info openraft=warn", "info,openraft=warn"),
            ("notice, openraft = warning;", "info,openraft=warn"),
            ("inf,openraft=warn", mistyped.as_str()),
            ("openraft=warn", "info,openraft=warn"),
            ("quorat=debug", "info,quorat=debug"),
            ("level=info", "info,level=info"),
            ("quorate_raft::adapters=debug", "quorate_raft::adapters=debug"),
            ("off,hyper=debug", "off,hyper=debug"),
        ] {
            assert_eq!(effective(&parse(text).expect(text)), expected, "{text:?}");
        }
        for invalid in ["inf ", "quorate=inf"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
