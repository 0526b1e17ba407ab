//! A bitmap of commands, with one bit per command and subcommand.
//!
//! Command ids are specific to this binary, so only rules are stored or transmitted, never bits.

use std::sync::LazyLock;

use crate::Command;
use crate::table::all_commands;

/// The bitmap's size in 64-bit words: enough for twice the present number of commands.
const WORDS: usize = 16;

/// A set of commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CommandSet([u64; WORDS]);

/// The address and id of each command, sorted by address.
static COMMAND_IDS: LazyLock<Vec<(usize, usize)>> = LazyLock::new(|| {
    let mut ids: Vec<(usize, usize)> = all_commands().map(address).zip(0..).collect();
    ids.sort_unstable();
    assert!(ids.len() <= WORDS * 64, "there is a bit for every command");
    ids
});

/// Returns the id of a command in the table, or `None` for a copy of one.
pub(super) fn command_id(command: &Command) -> Option<usize> {
    let at = COMMAND_IDS.binary_search_by_key(&address(command), |(address, _)| *address).ok()?;
    Some(COMMAND_IDS[at].1)
}

fn address(command: &Command) -> usize {
    std::ptr::from_ref(command).addr()
}

impl CommandSet {
    pub(super) const NONE: CommandSet = CommandSet([0; WORDS]);
    pub(super) const ALL: CommandSet = CommandSet([u64::MAX; WORDS]);

    pub(super) fn has(&self, id: usize) -> bool {
        self.0[id / 64] & 1 << (id % 64) != 0
    }

    /// Adds or removes a command and its subcommands.
    pub(super) fn set(&mut self, command: &'static Command, permitted: bool) {
        for row in std::iter::once(command).chain(command.subcommands) {
            let id = command_id(row).expect("the command is in the command table");
            let bit = 1 << (id % 64);
            if permitted {
                self.0[id / 64] |= bit;
            } else {
                self.0[id / 64] &= !bit;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lookup;

    #[test]
    fn every_command_has_a_distinct_bit() {
        let places: std::collections::BTreeSet<_> =
            all_commands().map(|row| command_id(row).expect("a row")).collect();
        assert_eq!(places.len(), all_commands().count());
        let copy = *lookup(b"get").expect("a row");
        assert_eq!(command_id(&copy), None);
        let mut set = CommandSet::NONE;
        set.set(lookup(b"config").expect("a row"), true);
        let has = |set: &CommandSet, command: &Command| set.has(command_id(command).expect("a row"));
        let config = lookup(b"config").expect("a row");
        assert!(has(&set, config) && config.subcommands.iter().all(|sub| has(&set, sub)));
        assert!(!has(&set, lookup(b"get").expect("a row")));
    }
}
