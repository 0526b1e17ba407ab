//! An ACL user: flags, password hashes and selectors.
//!
//! The first selector is the root selector. [`User::is_unrestricted`] is cached from it.

use bytes::Bytes;

use super::password::PasswordHash;
use super::rule::RuleError;
use super::selector::Selector;

/// A user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    name: Bytes,
    /// The log position at which the user was created. It distinguishes a re-created user of the same name.
    created_at: u64,
    pub(super) enabled: bool,
    pub(super) nopass: bool,
    pub(super) skips_sanitizing: bool,
    pub(super) passwords: Vec<PasswordHash>,
    pub(super) selectors: Vec<Selector>,
    unrestricted: bool,
}

impl User {
    /// Creates a user without permissions, as `ACL SETUSER` does before it applies rules.
    pub(super) fn new(name: Bytes, created_at: u64, all_channels: bool) -> User {
        User {
            name,
            created_at,
            enabled: false,
            nopass: false,
            skips_sanitizing: false,
            passwords: Vec::new(),
            selectors: vec![Selector::new(all_channels)],
            unrestricted: false,
        }
    }

    /// Returns a stand-in for a deleted user, without permissions.
    pub fn gone(name: &[u8]) -> User {
        User::new(Bytes::copy_from_slice(name), 0, false)
    }

    /// Rebuilds a user from the output of [`User::rules`].
    pub(super) fn restore<'a>(
        name: &[u8],
        created_at: u64,
        rules: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<User, RuleError> {
        let mut user = User::new(Bytes::copy_from_slice(name), created_at, false);
        for rule in rules {
            user.apply(rule, false)?;
        }
        Ok(user)
    }

    /// Returns the default user of a new cluster: all permissions and no password.
    pub(super) fn default_user() -> User {
        let mut user = User::new(Bytes::from_static(super::DEFAULT_USER), 0, true);
        for rule in ["+@all", "~*", "&*", "on", "nopass"] {
            user.apply(rule.as_bytes(), false).expect("the built-in ACL rules are valid");
        }
        user
    }

    /// Returns the user's name.
    pub fn name(&self) -> &Bytes {
        &self.name
    }

    /// Returns the log position at which the user was created.
    pub fn born(&self) -> u64 {
        self.created_at
    }

    /// Whether the user may authenticate.
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// Whether any password is accepted (`nopass`).
    pub fn needs_no_password(&self) -> bool {
        self.nopass
    }

    /// Whether the user may run every request, so that checks can be skipped.
    #[inline]
    pub fn is_unrestricted(&self) -> bool {
        self.unrestricted
    }

    /// Whether the user is enabled and accepts this password.
    pub fn admits(&self, password: &[u8]) -> bool {
        self.admits_hash(PasswordHash::of(password))
    }

    pub(super) fn admits_hash(&self, given: PasswordHash) -> bool {
        self.enabled && self.passwords.iter().fold(self.nopass, |found, known| found | (*known == given))
    }

    /// Applies one rule.
    pub(super) fn apply(&mut self, rule: &[u8], all_channels: bool) -> Result<(), RuleError> {
        let is = |word: &str| rule.eq_ignore_ascii_case(word.as_bytes());
        match rule {
            [] => {}
            _ if is("on") => self.enabled = true,
            _ if is("off") => self.enabled = false,
            _ if is("skip-sanitize-payload") => self.skips_sanitizing = true,
            _ if is("sanitize-payload") => self.skips_sanitizing = false,
            _ if is("nopass") => self.set_no_password(true),
            _ if is("resetpass") => self.set_no_password(false),
            [b'>', password @ ..] => self.add_password(PasswordHash::of(password)),
            [b'#', digits @ ..] => {
                self.add_password(PasswordHash::from_hex(digits).ok_or(RuleError::BadHash)?);
            }
            [b'<', password @ ..] => self.remove_password(PasswordHash::of(password))?,
            [b'!', digits @ ..] => {
                self.remove_password(PasswordHash::from_hex(digits).ok_or(RuleError::BadHash)?)?;
            }
            [b'(', rules @ .., b')'] => self.selectors.push(Selector::parse(rules, all_channels)?),
            _ if is("clearselectors") => self.selectors.truncate(1),
            _ if is("reset") => {
                let name = self.name.clone();
                *self = User::new(name, self.created_at, all_channels);
            }
            _ => self.selectors[0].apply(rule)?,
        }
        let root = &self.selectors[0];
        self.unrestricted = root.all_commands && root.all_keys && root.all_channels;
        Ok(())
    }

    /// Formats the user as `ACL LIST` does, without the name.
    pub fn describe(&self) -> Vec<u8> {
        self.rules().join(&b' ')
    }

    /// Returns the rules that describe the user. After `reset`, they define it under any `acl-pubsub-default`.
    pub fn rules(&self) -> Vec<Vec<u8>> {
        let mut rules: Vec<Vec<u8>> = self.flags().iter().map(|flag| flag.as_bytes().to_vec()).collect();
        rules.extend(self.passwords.iter().map(|password| format!("#{}", password.to_hex()).into_bytes()));
        let root = self.selectors[0].describe();
        rules.extend(root.split(|byte| *byte == b' ').map(<[u8]>::to_vec));
        let others = &self.selectors[1..];
        rules.extend(others.iter().map(|selector| [b"(", &selector.describe()[..], b")"].concat()));
        rules
    }

    /// Returns the flags in Redis' order.
    pub(super) fn flags(&self) -> Vec<&'static str> {
        let sanitize = if self.skips_sanitizing { "skip-sanitize-payload" } else { "sanitize-payload" };
        let mut flags = vec![if self.enabled { "on" } else { "off" }];
        flags.extend(self.nopass.then_some("nopass"));
        flags.push(sanitize);
        flags
    }

    fn set_no_password(&mut self, nopass: bool) {
        self.nopass = nopass;
        self.passwords.clear();
    }

    fn add_password(&mut self, hash: PasswordHash) {
        if !self.passwords.contains(&hash) {
            self.passwords.push(hash);
        }
        self.nopass = false;
    }

    fn remove_password(&mut self, hash: PasswordHash) -> Result<(), RuleError> {
        let at = self.passwords.iter().position(|known| *known == hash).ok_or(RuleError::NoSuchPassword)?;
        self.passwords.remove(at);
        Ok(())
    }
}
