//! `OBJECT IDLETIME`, and what a node must know before it runs.
//!
//! Unless the eviction policy needs them, reads stay out of the log: each marks its key on one node.
//!
//! - For `OBJECT IDLETIME`, the node first copies the other nodes' marks of that key.
//! - The same holds for the declared keys of a script that names the command. If the script can write, it must get the same
//!   reply on all nodes, so these marks are then logged.
//! - If a script may ask for other keys, all nodes log all of their marks.
//!
//! Invariant: marks affect only a reply that a single node computes.

pub(crate) mod reach;

use quorate_keyspace::{Entry, Millis};
use quorate_script::Library;

use crate::{Command, Read, State, tracks_reads};

/// Returns whether a command is `OBJECT IDLETIME`. Its key is argument 2.
#[inline]
pub fn is_query(command: &Command) -> bool {
    command.name == "idletime"
}

/// The keys whose idle times a script may ask for, judging by its source code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Asked {
    /// It does not name `OBJECT IDLETIME`.
    NoKey,
    /// An element of `KEYS` follows each mention.
    DeclaredKeys,
    /// Any key.
    AnyKey,
}

/// Returns the keys that a script with this source code may ask for.
pub fn asked_in(code: &[u8]) -> Asked {
    // The code behind each string literal with this word.
    let behind = |word: &'static [u8]| {
        memchr::memchr2_iter(b'\'', b'"', code).filter_map(move |quote| {
            let (found, rest) = code[quote + 1..].split_at_checked(word.len())?;
            rest.strip_prefix(&[code[quote]]).filter(|_| found.eq_ignore_ascii_case(word))
        })
    };
    let asked = |rest: &[u8]| if names_declared_key(rest) { Asked::DeclaredKeys } else { Asked::AnyKey };
    behind(b"idletime")
        .map(asked)
        .max()
        .filter(|_| behind(b"object").next().is_some())
        .unwrap_or(Asked::NoKey)
}

/// Returns whether the code starts like `, KEYS[1])`. Functions usually call that parameter `keys`.
fn names_declared_key(code: &[u8]) -> bool {
    let mut rest = code.iter().filter(|byte| !byte.is_ascii_whitespace()).map(u8::to_ascii_lowercase);
    rest.by_ref().take(6).eq(*b",keys[") && rest.skip_while(u8::is_ascii_digit).take(2).eq(*b"])")
}

/// Returns whether the source code of a script names `OBJECT IDLETIME`.
pub fn is_asked_in(code: &[u8]) -> bool {
    asked_in(code) != Asked::NoKey
}

/// Returns false if no cached script and no function names `OBJECT IDLETIME`.
pub fn may_be_asked_by_stored(state: &State) -> bool {
    state.scripts.may_ask_idle_time()
}

/// Returns what each function of a library may ask for, or nothing if none asks.
pub(crate) fn asked_by_functions(library: &Library) -> Vec<Asked> {
    let asked = asked_in(&library.code);
    if asked == Asked::NoKey {
        return Vec::new();
    }
    let unaffected = reach::unaffected_functions(&library.code);
    let names = library.functions.iter().map(|function| function.name.as_bytes());
    names.map(|name| if unaffected.contains(name) { Asked::NoKey } else { asked }).collect()
}

/// Like [`asked_in`], for the cached script with this hash, or the function with this name.
pub fn asked_by_stored(state: &State, name: &[u8]) -> Asked {
    let script = || state.scripts.script(&std::str::from_utf8(name).ok()?.to_ascii_lowercase());
    let function = || state.scripts.asked_by_function(name);
    script().map(|script| asked_in(&script.code)).or_else(function).unwrap_or(Asked::NoKey)
}

/// Returns the seconds since the last access to a key.
///
/// A read that a node has forgotten may have been the last one. So as in Redis, idle times start again at a restart.
pub(crate) fn idle_seconds(read: &Read<'_>, entry: &Entry) -> i64 {
    let now = read.clock().time();
    let logged = i64::from(read.state.access_clock(now).idle_seconds(entry.accessed()));
    let Some(node) = read.node else { return logged };
    let forgotten = node
        .forgotten_reads()
        .filter(|(version, _)| entry.version() <= *version && !tracks_reads(&read.state.settings));
    let last_read = entry.last_read(now).max(forgotten.map(|(_, time)| time));
    last_read.map_or(logged, |Millis(then)| logged.min((now.0 - then).max(0) / 1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_string_literals_name_the_command() {
        for (code, asked) in [
            ("return redis.call('OBJECT', 'IDLETIME', KEYS[1])", Asked::DeclaredKeys),
            (r#"redis.call("object","idletime",key)"#, Asked::AnyKey),
            ("redis.call('object', 'idletime', KEYS[1] .. ':lock')", Asked::AnyKey),
            ("local keys = scan() redis.call('object', 'idletime', keys[i])", Asked::AnyKey),
            ("f('object', 'idletime', keys[2]) f('object', 'idletime', other)", Asked::AnyKey),
            ("local idleTime = redis.call('HGET', 'object', 'maxIdleTime')", Asked::NoKey),
            ("redis.call('RESTORE', KEYS[1], 0, ARGV[1], 'IDLETIME', 5)", Asked::NoKey),
            ("'object' 'idletime", Asked::NoKey),
        ] {
            assert_eq!(asked_in(code.as_bytes()), asked, "{code}");
        }
    }
}
