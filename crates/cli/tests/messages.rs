//! Checks that every message in `docs/messages.md` appears verbatim in the source, since users find the page by
//! searching for it.

mod repository;

use repository::{files, read};

/// The maximum distance in the source between two parts of one message.
const GAP_MAX: usize = 400;

/// Returns the text of each source file, with string continuation lines joined.
fn sources() -> Vec<String> {
    let paths = files("crates", ".rs").into_iter().filter(|path| !path.contains("/tests/"));
    paths.map(|path| join_continuations(&read(&path))).collect()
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
    let page = read("docs/messages.md");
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
