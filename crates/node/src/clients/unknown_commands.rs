//! Counts the calls of unknown commands by name, for `quorate doctor`.
//!
//! An unknown name may be a value or a password that was typed in the wrong place. So a name is kept only if it looks
//! like a command, and is reported only if it belongs to a well-known Redis module or was sent repeatedly.

use std::collections::BTreeMap;

use parking_lot::Mutex;

const NAMES_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 32;
/// Calls after which a name without a module's prefix is reported.
const CALLS_MIN: u64 = 3;
const MODULE_PREFIXES: [&str; 9] =
    ["BF.", "CF.", "CMS.", "FT.", "GRAPH.", "JSON.", "TDIGEST.", "TOPK.", "TS."];

#[derive(Debug, Default)]
pub(crate) struct UnknownCommands(Mutex<BTreeMap<String, u64>>);

impl UnknownCommands {
    /// Counts a call. A new name replaces the rarest one in a full table.
    pub(crate) fn record(&self, name: &[u8]) {
        let is_allowed = |byte: &u8| byte.is_ascii_alphabetic() || matches!(byte, b'.' | b'_');
        if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.iter().all(is_allowed) {
            return;
        }
        let name = String::from_utf8_lossy(name).to_ascii_uppercase();
        let mut calls = self.0.lock();
        if calls.len() >= NAMES_MAX
            && !calls.contains_key(&name)
            && let Some(rarest) = calls.iter().min_by_key(|(_, count)| **count).map(|(name, _)| name.clone())
        {
            calls.remove(&rarest);
        }
        *calls.entry(name).or_default() += 1;
    }

    /// Returns the calls of the names that may be shown.
    pub(crate) fn reported(&self) -> BTreeMap<String, u64> {
        let mut calls = self.0.lock().clone();
        calls.retain(|name, count| {
            *count >= CALLS_MIN || MODULE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        });
        calls
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_modules_and_repeated_names_are_reported() {
        let commands = UnknownCommands::default();
        for name in
            ["json.set", "secret", "vadd", "VADD", "vadd", "pass1", "pass1", "pass1", "<b>", "<b>", "<b>"]
        {
            commands.record(name.as_bytes());
        }
        assert_eq!(commands.reported(), [("JSON.SET".to_owned(), 1), ("VADD".to_owned(), 3)].into());
    }

    #[test]
    fn rare_names_do_not_displace_frequent_ones() {
        let commands = UnknownCommands::default();
        (0..3).for_each(|_| commands.record(b"vadd"));
        (b'a'..=b'z').for_each(|letter| commands.record(&[letter]));
        assert_eq!(commands.0.lock().len(), NAMES_MAX);
        assert_eq!(commands.reported(), [("VADD".to_owned(), 3)].into());
    }
}
