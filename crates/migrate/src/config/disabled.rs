//! The commands that a source has disabled or renamed with `rename-command`. Quorate has no such setting, so the imported
//! users are denied them.

use std::collections::BTreeSet;

use quorate_commands::{Command, Flag, User};
use quorate_resp::Value;

use super::server::Version;
use crate::error::unless_rejected;
use crate::{Connection, Error};

/// The names of disabled commands that Quorate has.
#[derive(Clone, Default)]
pub(super) struct Disabled(BTreeSet<&'static str>);

impl Disabled {
    /// Asks a running server which of the commands of its version it lacks. `None` if it does not tell.
    pub(super) fn read(
        connection: &mut Connection,
        version: Option<Version>,
    ) -> Result<Option<Disabled>, Error> {
        let commands = Vec::from_iter(quorate_commands::commands().filter(|command| command.is_supported()));
        let names = commands.iter().map(|command| command.name.as_bytes());
        let request = Vec::from_iter([&b"COMMAND"[..], b"INFO"].into_iter().chain(names));
        let reply = unless_rejected(connection.call(&request))?;
        let Some(rows) = reply.as_ref().and_then(Value::as_array).filter(|rows| rows.len() == commands.len())
        else {
            return Ok(None);
        };
        let (present, absent): (Vec<_>, Vec<_>) =
            commands.into_iter().zip(rows).partition(|(_, row)| row.as_array().is_some());
        // `INFO` may be among them.
        let version = version.or_else(|| present.iter().filter_map(|(command, _)| since(command)).max());
        let mut disabled = Disabled::default();
        for (command, _) in absent.into_iter().filter(|(command, _)| since(command) <= version) {
            disabled.insert(command.name.as_bytes());
        }
        Ok(Some(disabled))
    }

    /// Adds a command, if Quorate has it and ACLs apply to it. They do not to `QUIT`, which Redis 6 does not list.
    pub(super) fn insert(&mut self, name: &[u8]) {
        let command = quorate_commands::lookup(name).filter(|command| !command.flags.has(Flag::NoAuth));
        self.0.extend(command.map(|command| command.name));
    }

    /// Returns the names for a message, unless there are none.
    pub(super) fn names(&self) -> Option<String> {
        (!self.0.is_empty()).then(|| Vec::from_iter(self.0.iter().map(|name| name.to_uppercase())).join(", "))
    }

    /// Returns the user without these commands, or `None` if it would exceed the size limit of a user.
    pub(super) fn denied_to(&self, user: &User) -> Option<User> {
        let denials = Vec::from_iter(self.0.iter().map(|name| format!("-{name}").into_bytes()));
        let mut rules = user.rules();
        for selector in rules.iter_mut().filter(|rule| rule.starts_with(b"(")) {
            let end = selector.len() - 1;
            selector.splice(end..end, denials.iter().flat_map(|denial| [b" ", &denial[..]].concat()));
        }
        let rules = Vec::from_iter(rules.iter().chain(&denials).map(Vec::as_slice));
        User::from_rules(user.name(), &rules, false).ok()
    }
}

fn since(command: &Command) -> Option<Version> {
    super::server::parse_version(command.since)
}
