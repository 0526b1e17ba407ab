//! An ACL selector: one set of command, key and channel permissions.
//!
//! Parsing the output of [`Selector::describe`] yields the same selector, whatever `acl-pubsub-default` is. As in Redis
//! 7.2, command rules keep their order, and a rule is dropped when a later one supersedes it.

use std::collections::BTreeMap;

use super::absent::AbsentRule;
use super::command_set::{self, CommandSet};
use super::rule::{RuleError, has_spaces};
use crate::table::{all_commands, lookup, lookup_full_name};
use crate::{Category, Command};

/// Read and write permission for keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Access {
    pub(super) read: bool,
    pub(super) write: bool,
}

impl Access {
    pub(super) const ALL: Access = Access { read: true, write: true };

    /// Whether this grants everything in `needed`.
    pub(super) fn covers(self, needed: Access) -> bool {
        (self.read || !needed.read) && (self.write || !needed.write)
    }
}

/// A key pattern and the access that it grants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KeyPattern {
    pub(super) access: Access,
    pub(super) pattern: Vec<u8>,
}

/// A set of permissions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Selector {
    /// Every command is allowed.
    pub(super) all_commands: bool,
    pub(super) all_keys: bool,
    pub(super) all_channels: bool,
    /// The rules start with `+@all`, so commands added by later versions are allowed too.
    allows_future_commands: bool,
    commands: CommandSet,
    /// The allowed first arguments of otherwise denied commands, in lower case, by command id.
    first_args: BTreeMap<usize, Vec<String>>,
    /// The denied subcommands of containers that have a single row, by command id.
    denied_first_args: BTreeMap<usize, Vec<&'static str>>,
    /// The command rules that follow `+@all` or `-@all`.
    rules: Vec<String>,
    pub(super) patterns: Vec<KeyPattern>,
    pub(super) channels: Vec<Vec<u8>>,
}

impl Selector {
    /// Creates a selector that allows nothing, except all channels if `all_channels`.
    pub(super) fn new(all_channels: bool) -> Selector {
        Selector {
            all_commands: false,
            all_keys: false,
            all_channels,
            allows_future_commands: false,
            commands: CommandSet::NONE,
            first_args: BTreeMap::new(),
            denied_first_args: BTreeMap::new(),
            rules: Vec::new(),
            patterns: Vec::new(),
            channels: Vec::new(),
        }
    }

    /// Parses the rules of a selector, without the enclosing parentheses.
    pub(super) fn parse(rules: &[u8], all_channels: bool) -> Result<Selector, RuleError> {
        let mut selector = Selector::new(all_channels);
        for rule in rules.split(u8::is_ascii_whitespace).filter(|rule| !rule.is_empty()) {
            selector.apply(rule)?;
        }
        Ok(selector)
    }

    /// Applies one rule.
    pub(super) fn apply(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        if let Some(rule) = AbsentRule::parse(rule) {
            self.apply_absent(rule);
            return Ok(());
        }
        let is = |word: &str| rule.eq_ignore_ascii_case(word.as_bytes());
        match rule {
            _ if is("allkeys") || is("~*") => self.set_all_keys(true),
            _ if is("resetkeys") => self.set_all_keys(false),
            _ if is("allchannels") || is("&*") => self.set_all_channels(true),
            _ if is("resetchannels") => self.set_all_channels(false),
            _ if is("allcommands") || is("+@all") => self.set_all_commands(true),
            _ if is("nocommands") || is("-@all") => self.set_all_commands(false),
            [b'~' | b'%', ..] => self.add_pattern(rule)?,
            [b'&', channel @ ..] => self.add_channel(channel)?,
            [sign @ (b'+' | b'-'), b'@', category @ ..] => self.set_category(category, *sign == b'+')?,
            [b'+', command @ ..] => self.permit(command)?,
            [b'-', command @ ..] => {
                let command = lookup_full_name(command).ok_or(RuleError::Unknown)?;
                self.set_command(command, false);
                self.record_rule(&command.full_name(), false);
            }
            _ => return Err(RuleError::Syntax),
        }
        Ok(())
    }

    /// Whether the command is allowed with this first argument.
    pub(super) fn permits(&self, command: &Command, first_arg: Option<&[u8]>) -> bool {
        let Some(id) = command_set::command_id(command) else { return false };
        let is_first = |known: &str| first_arg.is_some_and(|arg| arg.eq_ignore_ascii_case(known.as_bytes()));
        if self.denied_first_args.get(&id).is_some_and(|denied| denied.iter().any(|arg| is_first(arg))) {
            return false;
        }
        self.commands.has(id)
            || self.first_args.get(&id).is_some_and(|known| known.iter().any(|arg| is_first(arg)))
    }

    /// Formats the selector as rules.
    pub(super) fn describe(&self) -> Vec<u8> {
        let mut text = Vec::new();
        if !self.keys().is_empty() {
            text.extend_from_slice(&self.keys());
            text.push(b' ');
        }
        if !self.all_channels {
            text.extend_from_slice(b"resetchannels ");
        }
        if !self.channels().is_empty() {
            text.extend_from_slice(&self.channels());
            text.push(b' ');
        }
        text.extend_from_slice(self.command_rules().as_bytes());
        text
    }

    /// Formats the command rules.
    pub(super) fn command_rules(&self) -> String {
        let first = if self.allows_future_commands { "+@all" } else { "-@all" };
        std::iter::once(first).chain(self.rules.iter().map(String::as_str)).collect::<Vec<_>>().join(" ")
    }

    /// Formats the key rules.
    pub(super) fn keys(&self) -> Vec<u8> {
        if self.all_keys {
            return b"~*".to_vec();
        }
        let rules = self.patterns.iter().map(|KeyPattern { access, pattern }| {
            let prefix: &[u8] = match access {
                Access { read: true, write: true } => b"~",
                Access { read: true, .. } => b"%R~",
                _ => b"%W~",
            };
            [prefix, pattern].concat()
        });
        rules.collect::<Vec<_>>().join(&b' ')
    }

    /// Formats the channel rules.
    pub(super) fn channels(&self) -> Vec<u8> {
        if self.all_channels {
            return b"&*".to_vec();
        }
        let rules = self.channels.iter().map(|channel| [b"&", &channel[..]].concat());
        rules.collect::<Vec<_>>().join(&b' ')
    }

    fn set_all_keys(&mut self, all: bool) {
        self.all_keys = all;
        self.patterns.clear();
    }

    fn set_all_channels(&mut self, all: bool) {
        self.all_channels = all;
        self.channels.clear();
    }

    fn set_all_commands(&mut self, all: bool) {
        self.all_commands = all;
        self.allows_future_commands = all;
        self.commands = if all { CommandSet::ALL } else { CommandSet::NONE };
        self.first_args.clear();
        self.denied_first_args.clear();
        self.rules.clear();
    }

    fn add_pattern(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        if self.all_keys {
            return Err(RuleError::PatternAfterAll);
        }
        let (access, pattern) = match rule {
            [b'~', pattern @ ..] => (Access::ALL, pattern),
            _ => parse_key_permissions(&rule[1..]).ok_or(RuleError::Syntax)?,
        };
        if has_spaces(pattern) {
            return Err(RuleError::Syntax);
        }
        let at = self.patterns.iter().position(|known| known.pattern == pattern).unwrap_or_else(|| {
            self.patterns.push(KeyPattern { access: Access::default(), pattern: pattern.to_vec() });
            self.patterns.len() - 1
        });
        let known = &mut self.patterns[at];
        known.access.read |= access.read;
        known.access.write |= access.write;
        if known.access == Access::ALL && pattern == b"*" {
            // This is described as `~*`, which parses as `allkeys` and excludes other patterns.
            self.set_all_keys(true);
        }
        Ok(())
    }

    fn add_channel(&mut self, channel: &[u8]) -> Result<(), RuleError> {
        if self.all_channels {
            return Err(RuleError::ChannelAfterAll);
        }
        if has_spaces(channel) {
            return Err(RuleError::Syntax);
        }
        if !self.channels.iter().any(|known| known == channel) {
            self.channels.push(channel.to_vec());
        }
        Ok(())
    }

    /// `+command`, `+command|subcommand`, `+command|argument`.
    fn permit(&mut self, name: &[u8]) -> Result<(), RuleError> {
        let Some(bar) = name.iter().rposition(|byte| *byte == b'|') else {
            let command = lookup_full_name(name).ok_or(RuleError::Unknown)?;
            self.set_command(command, true);
            self.record_rule(&command.full_name(), true);
            return Ok(());
        };
        let (name_of_command, argument) = (&name[..bar], &name[bar + 1..]);
        let command = lookup_full_name(name_of_command).ok_or(RuleError::Unknown)?;
        if command.parent.is_some() {
            return Err(RuleError::FirstArgOfSubcommand);
        }
        if argument.is_empty() || has_spaces(argument) {
            return Err(RuleError::Syntax);
        }
        if !command.subcommands.is_empty() {
            let sub = command.subcommand(argument).ok_or(RuleError::Unknown)?;
            self.set_command(sub, true);
            self.record_rule(&sub.full_name(), true);
            return Ok(());
        }
        let argument = std::str::from_utf8(argument).map_err(|_| RuleError::Syntax)?.to_ascii_lowercase();
        self.record_rule(&format!("{}|{argument}", command.name), true);
        let id = command_set::command_id(command).expect("the command is in the command table");
        if let Some(denied) = self.denied_first_args.get_mut(&id) {
            denied.retain(|denied| *denied != argument);
        }
        let known = self.first_args.entry(id).or_default();
        if !known.contains(&argument) {
            known.push(argument);
        }
        Ok(())
    }

    /// Applies a rule whose name has no row. Only a denied subcommand changes a permission.
    fn apply_absent(&mut self, rule: AbsentRule) {
        match rule {
            AbsentRule::Command { name, permitted } => self.record_rule(name, permitted),
            AbsentRule::Category { name, permitted } => self.record_rule(&format!("@{name}"), permitted),
            AbsentRule::DeniedFirstArg { command, first_arg } => {
                let id = lookup(command.as_bytes()).and_then(command_set::command_id);
                let denied = self.denied_first_args.entry(id.expect("the container has a row")).or_default();
                if !denied.contains(&first_arg) {
                    denied.push(first_arg);
                }
                self.all_commands = false;
                self.record_rule(&format!("{command}|{first_arg}"), false);
            }
        }
    }

    fn set_category(&mut self, name: &[u8], permitted: bool) -> Result<(), RuleError> {
        let mut all = Category::ALL.iter();
        let category = all.find(|category| name.eq_ignore_ascii_case(category.name().as_bytes()));
        let category = *category.ok_or(RuleError::Unknown)?;
        for command in all_commands().filter(|command| command.acl_categories().has(category)) {
            self.set_command(command, permitted);
        }
        self.record_rule(&format!("@{}", category.name()), permitted);
        Ok(())
    }

    fn set_command(&mut self, command: &'static Command, permitted: bool) {
        self.commands.set(command, permitted);
        self.all_commands &= permitted;
        let id = command_set::command_id(command).expect("the command is in the command table");
        self.first_args.remove(&id);
        self.denied_first_args.remove(&id);
    }

    /// Records a command rule and drops earlier rules for the same name or its subcommands.
    fn record_rule(&mut self, name: &str, permitted: bool) {
        self.rules.retain(|known| {
            let rest = known[1..].strip_prefix(name);
            !rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
        });
        self.rules.push(format!("{}{name}", if permitted { '+' } else { '-' }));
    }
}

/// Parses the permissions between `%` and `~`, and returns them with the pattern that follows.
fn parse_key_permissions(rule: &[u8]) -> Option<(Access, &[u8])> {
    let mut access = Access::default();
    for (at, letter) in rule.iter().enumerate() {
        let kind = match letter {
            b'R' | b'r' => &mut access.read,
            b'W' | b'w' => &mut access.write,
            b'~' => return (access != Access::default()).then_some((access, &rule[at + 1..])),
            _ => return None,
        };
        if std::mem::replace(kind, true) {
            return None;
        }
    }
    // Without a `~`, Redis accepts the rule with an empty pattern.
    (access != Access::default()).then_some((access, &[]))
}
