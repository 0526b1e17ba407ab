//! Compares the current interfaces with `tests/compat/lists/`: those of the last release, and the additions since.
//!
//! Each line of a list is `SUBJECT: FACT`. A fact's first words determine which changes are compatible:
//!
//! | fact | compatible change |
//! |---|---|
//! | `needs …` | It may be removed. It may not be added to a listed subject, since existing callers would fail. |
//! | `at least N …`, `at most N …` | The range may widen; `any` means unlimited. |
//! | `in order A, B, …` | Items may be inserted anywhere. |
//! | any other | None. |
//!
//! A new subject must be added to a list. With `QUORATE_RENEW_LISTS`, the current facts replace a list, unless they break
//! it. A deliberate break deletes its line.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Checks the current facts against the list of this name.
///
/// # Panics
/// On an incompatible change. The message names each one, and the kind of `user` that it breaks.
pub fn keep(name: &str, user: &str, now: &[String]) {
    let listed = lines(name);
    let found: Vec<_> = broken(&listed.iter().map(String::as_str).collect(), now)
        .iter()
        .map(|what| format!("{user} that uses {what} ({name})"))
        .collect();
    assert!(found.is_empty(), "\n{}\n", found.join("\n"));
    if std::env::var_os("QUORATE_RENEW_LISTS").is_some() {
        let text: String = BTreeSet::from_iter(now).iter().flat_map(|line| [line, "\n"]).collect();
        fs::write(path(name), text).expect("a list can be written");
    } else {
        assert!(!listed.is_empty(), "there is no list called {name}");
    }
}

/// Like [`keep`], for lists whose subjects are the same in every run.
///
/// # Panics
/// Also if a subject is on no list.
pub fn keep_all(name: &str, user: &str, now: &[String]) {
    keep(name, user, now);
    let listed = lines(name);
    let new = unlisted(&listed, now);
    assert!(new.is_empty(), "nothing keeps {new:?} from vanishing: `tests/compat/renew` adds it to {name}");
}

/// Returns the subjects that are on no list.
fn unlisted<'a>(listed: &BTreeSet<String>, now: &'a [String]) -> BTreeSet<&'a str> {
    let known: BTreeSet<&str> = listed.iter().map(|line| parts(line).0).collect();
    now.iter().map(|line| parts(line).0).filter(|subject| !known.contains(subject)).collect()
}

/// Returns the lines of the list of this name, which is empty until it is first written.
pub fn lines(name: &str) -> BTreeSet<String> {
    fs::read_to_string(path(name)).unwrap_or_default().lines().map(str::to_owned).collect()
}

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/compat/lists").join(name)
}

/// Splits a line into subject and fact.
fn parts(line: &str) -> (&str, &str) {
    line.split_once(": ").unwrap_or((line, ""))
}

/// Describes each incompatible change to the listed lines.
fn broken(listed: &BTreeSet<&str>, now: &[String]) -> Vec<String> {
    let subjects: BTreeSet<&str> = listed.iter().map(|line| parts(line).0).collect();
    let present: BTreeSet<&str> = now.iter().map(String::as_str).collect();
    let facts = |subject: &str| -> Vec<&str> {
        now.iter().map(|line| parts(line)).filter(|(of, _)| *of == subject).map(|(_, fact)| fact).collect()
    };
    let gone = listed.iter().filter(|line| !present.contains(*line)).filter_map(|line| {
        let (subject, fact) = parts(line);
        let facts = facts(subject);
        let why = match facts.as_slice() {
            _ if facts.iter().any(|new| covers(new, fact)) => return None,
            [] => "it is gone".to_owned(),
            _ => format!("now there is: {}", facts.join("; ")),
        };
        (!fact.starts_with("needs ")).then(|| format!("\"{line}\" would stop working: {why}"))
    });
    let new = present.difference(listed).filter_map(|line| {
        let (subject, fact) = parts(line);
        let surprises = fact.starts_with("needs ") && subjects.contains(subject);
        surprises.then(|| format!("\"{subject}\" would stop working: now it {fact}"))
    });
    gone.chain(new).collect()
}

/// Returns whether the new fact allows everything that the listed one did.
fn covers(new: &str, listed: &str) -> bool {
    let bound = |fact: &str, kind: &str| -> Option<(i128, String)> {
        let rest = fact.strip_prefix(kind)?;
        let (number, unit) = rest.split_once(' ').unwrap_or((rest, ""));
        let number = if number == "any" { i128::MAX } else { number.parse().ok()? };
        Some((number, unit.to_owned()))
    };
    let both = |kind: &str| {
        let ((new, its_unit), (old, unit)) = (bound(new, kind)?, bound(listed, kind)?);
        (its_unit == unit).then_some((new, old))
    };
    let order = |fact: &str| -> Option<Vec<String>> {
        Some(fact.strip_prefix("in order ")?.split(", ").map(str::to_owned).collect())
    };
    if let (Some(new), Some(old)) = (order(new), order(listed)) {
        let mut rest = new.iter();
        return old.iter().all(|item| rest.any(|new| new == item));
    }
    both("at least ").is_some_and(|(new, old)| new <= old)
        || both("at most ").is_some_and(|(new, old)| new >= old)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: &str = "get: in order key\nget: needs key\nget: at least 2 words\nget: at most 2 words\n\
                        set: in order key, value\nset: option NX\nport: default 1";

    /// Replaces or removes one line of the list, and returns the incompatible changes.
    fn changed(old: &str, new: &[&str]) -> Vec<String> {
        assert!(old.is_empty() || LIST.lines().any(|line| line == old), "{old}");
        let rest = LIST.lines().filter(|line| *line != old);
        let now: Vec<String> = rest.chain(new.iter().copied()).map(str::to_owned).collect();
        broken(&LIST.lines().collect(), &now)
    }

    #[test]
    fn additions_and_wider_ranges_are_compatible() {
        for (old, new) in [
            ("", &[][..]),
            ("", &["set: option XX", "put: needs key", "put: option NX"]),
            ("get: needs key", &[]),
            ("get: at least 2 words", &["get: at least 1 words"]),
            ("get: at most 2 words", &["get: at most 9 words"]),
            ("get: at most 2 words", &["get: at most any words"]),
            ("set: in order key, value", &["set: in order key, path, value, time"]),
        ] {
            assert_eq!(changed(old, new), [""; 0], "{old} -> {new:?}");
        }
    }

    #[test]
    fn unlisted_subjects_are_reported() {
        let listed = LIST.lines().map(str::to_owned).collect();
        let now = ["set: option XX", "put: needs key", "put: option NX"].map(str::to_owned);
        assert_eq!(unlisted(&listed, &now), ["put"].into());
    }

    #[test]
    fn removed_and_changed_facts_are_reported() {
        for (old, new, said) in [
            (
                "set: option NX",
                &[][..],
                "\"set: option NX\" would stop working: now there is: in order key, value",
            ),
            ("port: default 1", &[], "\"port: default 1\" would stop working: it is gone"),
            (
                "port: default 1",
                &["port: default 2"],
                "\"port: default 1\" would stop working: now there is: default 2",
            ),
            ("", &["set: needs time"], "\"set\" would stop working: now it needs time"),
            ("get: at least 2 words", &["get: at least 3 words"], "now there is: in order key; "),
            ("get: at most 2 words", &["get: at most 2 pages"], "now there is: in order key; "),
            ("set: in order key, value", &["set: in order value, key"], "now there is: option NX; "),
        ] {
            let found = changed(old, new);
            assert!(found.len() == 1 && found[0].contains(said), "{old} -> {new:?}: {found:?}");
        }
    }
}
