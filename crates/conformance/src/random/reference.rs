//! The reference server that Quorate is compared with: its version, and its commands and options.
//!
//! The generator uses only those commands and options, and the accepted differences depend on the version.

use std::collections::{BTreeMap, BTreeSet};

use quorate_commands::{Argument, ArgumentKind, Command, Group};

/// The servers whose differences are known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reference {
    /// Redis 7.0, as in Debian.
    Redis70,
    /// Redis 8.2.
    Redis82,
    /// Valkey 9.1.
    Valkey91,
}

impl Reference {
    /// Returns the product name and version.
    pub fn name(self) -> &'static str {
        match self {
            Reference::Redis70 => "Redis 7.0",
            Reference::Redis82 => "Redis 8.2",
            Reference::Valkey91 => "Valkey 9.1",
        }
    }
}

/// Option tokens, by full command name.
pub type Tokens = BTreeMap<String, BTreeSet<String>>;

/// The commands and options to generate: those of a reference server, or all of Quorate's if `None`.
#[derive(Default)]
pub struct Known(pub Option<(Reference, Tokens)>);

impl Known {
    /// Returns the reference server, if any.
    pub fn reference(&self) -> Option<Reference> {
        self.0.as_ref().map(|(reference, _)| *reference)
    }

    /// Returns whether the server has the command. Hash field expiry depends on timing, so it is left to the golden
    /// scripts, which also run against real servers.
    pub fn has_command(&self, command: &Command) -> bool {
        let is_about_fields = command.group == Group::Hash && command.level > 0;
        self.0
            .as_ref()
            .is_none_or(|(_, tokens)| !is_about_fields && tokens.contains_key(&command.full_name()))
    }

    /// Returns whether the server has the option. Arguments without a token always count, and a choice counts if one of
    /// its alternatives does.
    pub(crate) fn has_option(&self, command: &Command, argument: &Argument) -> bool {
        match (&self.0, argument.token, argument.kind) {
            (Some((_, tokens)), Some(token), _) => {
                tokens.get(&command.full_name()).is_some_and(|tokens| tokens.contains(token))
            }
            (Some(_), None, ArgumentKind::OneOf(choices)) => {
                choices.iter().any(|choice| self.has_option(command, choice))
            }
            _ => true,
        }
    }
}
