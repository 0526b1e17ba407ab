use std::{fs, path::Path};

use quorate_fuzzing::{Allocator, Parser};

use super::*;
use crate::{Command, all_commands, settings::settings, state::released::kept};

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// Returns the requests of these groups' golden scripts as seed inputs, a few per input.
fn golden(groups: &[&str]) -> Vec<Vec<u8>> {
    const REQUESTS_PER_INPUT: usize = 12;
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
    let mut inputs = Vec::new();
    for group in groups {
        let scripts =
            fs::read_dir(dir.join(group)).expect("a group").map(|entry| entry.expect("a script").path());
        let mut scripts: Vec<_> = scripts.collect();
        scripts.sort();
        for script in scripts {
            let text = fs::read_to_string(&script).expect("a text");
            let requests = text.lines().filter_map(|line| line.strip_prefix('>'));
            let requests: Vec<_> =
                requests.map(|line| line.trim_start_matches(['~', '!', '?', '+']).trim_start()).collect();
            let typed = |requests: &[&str]| format!("{}\n", requests.join("\n")).into_bytes();
            inputs.extend(requests.chunks(REQUESTS_PER_INPUT).map(typed));
        }
    }
    inputs
}

/// Names of commands and of their options.
fn words() -> Vec<String> {
    let all = all_commands();
    let name = |command: &Command| match command.parent {
        Some(parent) => format!("{parent} {} ", command.name),
        None => format!("{} ", command.name),
    };
    let options = [
        "BY",
        "GET",
        "LIMIT",
        "COUNT",
        "MATCH",
        "STORE",
        "WITHSCORES",
        "BYLEX",
        "BYSCORE",
        "REV",
        "NX",
        "XX",
        "GT",
        "LT",
        "KEEPTTL",
        "EXAT",
        "PXAT",
        "MAXLEN",
        "MINID",
        "~",
        "=",
        "(",
        "[",
        "-",
        "+",
        "$",
        ">",
        "*",
        "?",
        "->",
        "#",
        "%R~",
        "0-0",
        "-inf",
        "+inf",
        "u63",
        "i64",
        "FIELDS",
        "STREAMS",
        "ALPHA",
        "WEIGHTS",
        "AGGREGATE",
        "m",
        "km",
        "\"",
        "\\x00",
    ];
    all.map(name).chain(options.map(|option| format!(" {option} "))).collect()
}

fn any_requests_of(groups: &[&str], inputs: u64) {
    Parser::new("commands-requests", requests, golden(groups))
        .words(words())
        .allocates(64 << 20, 20_000)
        .fuzz(inputs);
}

#[test]
fn any_requests_for_strings_and_keys() {
    any_requests_of(&["strings", "bitmaps", "hyperloglog", "keys", "dump"], 400);
}

#[test]
fn any_requests_for_collections() {
    any_requests_of(&["lists", "sets", "hashes", "sort"], 400);
}

#[test]
fn any_requests_for_sorted_sets() {
    any_requests_of(&["sorted_sets", "geo"], 500);
}

#[test]
fn any_requests_for_streams() {
    any_requests_of(&["streams"], 400);
}

#[test]
fn any_requests_for_the_server() {
    any_requests_of(&["server", "scripting", "pubsub"], 300);
}

#[test]
fn any_state() {
    let valid = ["fixtures/v1/state.snapshot", "fixtures/v2/state.snapshot"]
        .map(|file| fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join(file)).expect("a fixture"));
    Parser::new("commands-state", state, valid.into())
        .rejects_truncated()
        .allocates(64 << 20, 20_000)
        .fuzz(300);
}

#[test]
fn any_payload() {
    let files = ["fixtures/v1/dumps.txt", "fixtures/v2/dumps.txt"];
    let valid = files.into_iter().flat_map(kept::records).map(|(_, payload)| payload);
    Parser::new("commands-payload", payload, valid.collect()).allocates(64 << 20, 20_000).fuzz(1500);
}

#[test]
fn any_pattern() {
    let valid = ["a*b?c\naxxbxc", "h[a-e^x]llo\nhello", "[^a]\\*\nb*", "*\nanything", "a**b*c*\nabbbc", "\n"];
    let valid = valid.map(|text| text.as_bytes().to_vec());
    Parser::new("commands-pattern", pattern, valid.into())
        .words(["*", "?", "[", "]", "^", "-", "\\"])
        .fuzz(5000);
}

#[test]
fn any_library() {
    let valid = "#!lua name=app
        local function idle(key) return redis.call('object', \"idletime\", key) end --[==[ comment ]==]
        redis.register_function('sweep', function(keys) for _, key in ipairs(keys) do idle(key) end end)
        redis.register_function{function_name=[[hit]], callback=function() return 'it\\'s' end} -- comment";
    Parser::new("commands-library", library, vec![valid.into()])
        .words(["function ", " end", "local ", "'idletime'", "[=[", "]=]", "--", "\\", "(", ")"])
        .fuzz(3000);
}

#[test]
fn any_setting() {
    let defaults = Settings::default().get(&Settings::default(), &[b"*"]);
    let of_cluster =
        defaults.into_iter().filter(|(name, _)| !crate::settings::is_node_local(name.as_bytes()));
    let valid = of_cluster.map(|(name, value)| format!("{name} {value}").into_bytes());
    let valid: Vec<_> = valid.filter(|typed| setting(typed)).collect();
    assert!(valid.len() > settings().len() / 3, "most settings take their default");
    Parser::new("commands-setting", setting, valid)
        .words(["kb", "gb", "%", "yes", "no", "normal 1mb 2mb 3", "\0", "\""])
        .fuzz(3000);
}
