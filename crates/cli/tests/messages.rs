//! Checks that every message in `docs/messages.md` appears verbatim in the source, since users find the page by
//! searching for it.

use std::fs;
use std::path::{Path, PathBuf};

/// The maximum distance in the source between two parts of one message.
const GAP_MAX: usize = 400;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Returns the text of each source file, with string continuation lines joined.
fn sources() -> Vec<String> {
    let mut found = Vec::new();
    let mut open = vec![root().join("crates")];
    while let Some(dir) = open.pop() {
        for entry in fs::read_dir(&dir).expect("a folder that can be read") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                if path.file_name().is_some_and(|name| name != "target" && name != "tests") {
                    open.push(path);
                }
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                found.push(join_continuations(&fs::read_to_string(&path).expect("a source file")));
            }
        }
    }
    found
}

fn join_continuations(source: &str) -> String {
    let mut parts = source.split("\\\n");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| text + part.trim_start())
}

/// The headings that are messages.
fn messages(page: &str) -> Vec<String> {
    let headings = page.lines().filter_map(|line| line.strip_prefix("### `")?.strip_suffix('`'));
    headings.map(str::to_owned).collect()
}

/// Whether the parts of `message` occur in order in `source`. Each `…` matches any text.
fn is_in(source: &str, message: &str) -> bool {
    let mut parts = message.split('…').map(str::trim).filter(|part| !part.is_empty());
    let first = parts.next().expect("a message has words");
    let rest: Vec<_> = parts.collect();
    source.match_indices(first).any(|(at, _)| {
        let mut from = at + first.len();
        rest.iter().all(|part| {
            let next = source[from..].find(part).filter(|distance| *distance <= GAP_MAX);
            from += next.unwrap_or(0) + part.len();
            next.is_some()
        })
    })
}

#[test]
fn explained_messages_are_in_the_source() {
    let page = fs::read_to_string(root().join("docs/messages.md")).expect("the page");
    let (messages, sources) = (messages(&page), sources());
    assert!(messages.len() > 50, "the page has messages: {}", messages.len());
    let gone: Vec<_> =
        messages.iter().filter(|message| !sources.iter().any(|source| is_in(source, message))).collect();
    assert!(gone.is_empty(), "docs/messages.md explains what no source says: {gone:#?}");
}

#[test]
fn a_message_is_found_by_its_words_alone() {
    let source = join_continuations("warn!(\"node {id} has \\\n    gone away\")");
    assert!(is_in(&source, "node … has gone away"));
    assert!(!is_in(&source, "node … has gone home"));
    assert!(!is_in(&source, "has gone … node"));
}
