//! ACL check of one request against a user's selectors.
//!
//! The result depends only on the user and the request. One selector must permit the whole request. If none does, the
//! reported reason is the one that Redis reports. The node and `scripting` decide when to check and how to handle a
//! denial.

use super::selector::{Access, Selector};
use super::user::User;
use crate::glob;
use crate::key_search::{KeyPositions, all_keys};
use crate::{Args, Command, Flag, KeyFlag, KeyFlags, Route, SessionCommand, State, SubscriptionKind};

/// The reason for an ACL denial.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DenialReason {
    /// The user may not run the command.
    Command,
    /// The user may not access a key.
    Key,
    /// The user does not exist, or the password is wrong.
    Auth,
    /// The user may not publish or subscribe to a channel.
    Channel,
}

/// An ACL denial and the argument that caused it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AclDenied {
    /// The reason.
    pub reason: DenialReason,
    /// The index of the denied key or channel, or 0 for the command name.
    pub arg_index: usize,
}

impl DenialReason {
    /// Returns the name that `ACL LOG` shows.
    pub fn name(self) -> &'static str {
        match self {
            DenialReason::Command => "command",
            DenialReason::Key => "key",
            DenialReason::Auth => "auth",
            DenialReason::Channel => "channel",
        }
    }
}

impl AclDenied {
    /// Returns Redis' error message. If `verbose`, it names the key or channel.
    pub fn message(&self, user: &User, command: &Command, args: Args<'_>, verbose: bool) -> String {
        let user = String::from_utf8_lossy(user.name());
        let of = |what: &str, article: &str| {
            if verbose {
                let name = String::from_utf8_lossy(args.at(self.arg_index));
                format!("User {user} has no permissions to access the '{name}' {what}")
            } else {
                format!("No permissions to access {article} {what}")
            }
        };
        match self.reason {
            DenialReason::Command => {
                format!("User {user} has no permissions to run the '{}' command", command.full_name())
            }
            DenialReason::Key => of("key", "a"),
            DenialReason::Channel => of("channel", "a"),
            DenialReason::Auth => "WRONGPASS invalid username-password pair or user is disabled.".to_owned(),
        }
    }
}

impl User {
    /// Checks that the user may run this request.
    ///
    /// # Errors
    /// The reason for the denial.
    pub fn check(&self, command: &Command, args: Args<'_>) -> Result<(), AclDenied> {
        self.check_at(State::PARSED_KEYS, command, args)
    }

    /// [`User::check`] for a script's command, which every node must decide alike at this feature level.
    ///
    /// # Errors
    /// The reason for the denial.
    pub fn check_at(&self, level: u32, command: &Command, args: Args<'_>) -> Result<(), AclDenied> {
        if self.is_unrestricted() {
            return Ok(());
        }
        self.check_selectors(level, command, args, |_| true)
    }

    /// Whether the user may run this request and read every key. Needed by commands that read keys not named in their
    /// arguments.
    pub(crate) fn may_read_all(&self, level: u32, command: &Command, args: Args<'_>) -> bool {
        let reads_all = |selector: &Selector| {
            let reading = Access { read: true, write: false };
            let all = |pattern: &super::selector::KeyPattern| {
                pattern.pattern == b"*" && pattern.access.covers(reading)
            };
            selector.all_keys || selector.patterns.iter().any(all)
        };
        self.check_selectors(level, command, args, reads_all).is_ok()
    }

    /// Whether the user may subscribe to this channel or pattern.
    pub fn may_listen(&self, name: &[u8], is_pattern: bool) -> bool {
        self.selectors.iter().any(|selector| selector.permits_channel(name, is_pattern))
    }

    /// Whether the user has every channel permission that `other` has.
    pub fn listens_to_all_of(&self, other: &User) -> bool {
        if self.selectors.iter().any(|selector| selector.all_channels) {
            return true;
        }
        let mut others = other.selectors.iter();
        others.all(|selector| {
            let mut channels = selector.channels.iter();
            let has = |channel| self.selectors.iter().any(|own| own.channels.contains(channel));
            !selector.all_channels && channels.all(has)
        })
    }

    fn check_selectors(
        &self,
        level: u32,
        command: &Command,
        args: Args<'_>,
        accept: impl Fn(&Selector) -> bool,
    ) -> Result<(), AclDenied> {
        let mut keys = None;
        let mut worst = AclDenied { reason: DenialReason::Command, arg_index: 0 };
        for selector in &self.selectors {
            match selector.check(level, command, args, &mut keys) {
                Ok(()) if accept(selector) => return Ok(()),
                Ok(()) => {}
                Err(denied) if (denied.reason, denied.arg_index) > (worst.reason, worst.arg_index) => {
                    worst = denied
                }
                Err(_) => {}
            }
        }
        Err(worst)
    }
}

impl Selector {
    /// `keys` caches the key positions across selectors.
    fn check(
        &self,
        level: u32,
        command: &Command,
        args: Args<'_>,
        keys: &mut Option<KeyPositions>,
    ) -> Result<(), AclDenied> {
        let needs_permit = !self.all_commands && !command.flags.has(Flag::NoAuth);
        let first_arg = args.get(if command.parent.is_some() { 2 } else { 1 });
        if needs_permit && !self.permits(command, first_arg) {
            return Err(AclDenied { reason: DenialReason::Command, arg_index: 0 });
        }
        if !self.all_keys && has_keys(command) {
            let keys = keys.get_or_insert_with(|| keys_to_check(level, command, args));
            for key in keys.iter() {
                if !self.permits_key(args.at(key.index), required_access(key.flags)) {
                    return Err(AclDenied { reason: DenialReason::Key, arg_index: key.index });
                }
            }
        }
        if !self.all_channels {
            let (first, last, is_pattern) = channel_args(command, args);
            for at in first..last {
                if !self.permits_channel(args.at(at), is_pattern) {
                    return Err(AclDenied { reason: DenialReason::Channel, arg_index: at });
                }
            }
        }
        Ok(())
    }

    fn permits_key(&self, key: &[u8], needed: Access) -> bool {
        let mut patterns = self.patterns.iter().filter(|known| known.access.covers(needed));
        self.all_keys || patterns.any(|known| glob::matches(&known.pattern, key))
    }

    /// A subscription pattern must equal a permitted pattern literally.
    fn permits_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        let fits = |known: &Vec<u8>| if is_pattern { known == name } else { glob::matches(known, name) };
        self.all_channels || self.channels.iter().any(fits)
    }
}

fn keys_to_check(level: u32, command: &Command, args: Args<'_>) -> KeyPositions {
    let mut keys = all_keys(command, args);
    if let Some(parsed_keys) = command.parsed_keys.filter(|_| level >= State::PARSED_KEYS) {
        keys.extend(parsed_keys(args));
    }
    keys
}

fn has_keys(command: &Command) -> bool {
    !command.keys.is_empty() || command.own_key.is_some()
}

/// Returns the access that a key specification's flags require.
fn required_access(flags: KeyFlags) -> Access {
    let changes = [KeyFlag::Insert, KeyFlag::Delete, KeyFlag::Update];
    Access { read: flags.has(KeyFlag::Access), write: changes.into_iter().any(|flag| flags.has(flag)) }
}

/// Returns the start and end index of the channel arguments, and whether they are patterns.
fn channel_args(command: &Command, args: Args<'_>) -> (usize, usize, bool) {
    match command.route {
        Route::Session(SessionCommand::Subscribe(kind)) => (1, args.len(), kind == SubscriptionKind::Pattern),
        // The only replicated Pub/Sub commands are those that publish.
        _ if command.flags.has(Flag::Pubsub) && command.flags.has(Flag::MayReplicate) => {
            (1, args.len().min(2), false)
        }
        _ => (0, 0, false),
    }
}
