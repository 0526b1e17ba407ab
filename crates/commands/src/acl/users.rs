//! The cluster's ACL users.
//!
//! The default user always exists, changes are atomic, and a clone is a cheap snapshot. A change takes logarithmic time. Every user equals the result of
//! applying its own rules to a new user, so a snapshot restores it exactly. [`RULES_BYTES_MAX`] and [`USERS_MAX`] make
//! users fit a snapshot's blocks.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use quorate_keyspace::{CowTree, TreeItem};

use super::password::PasswordHash;
use super::rule::{has_spaces, merge_selector_args};
use super::user::User;
use crate::Error;

/// The name of the user that new connections start as.
pub const DEFAULT_USER: &[u8] = b"default";

/// The maximum size of a user's name and rules.
pub(crate) const RULES_BYTES_MAX: usize = 48 * 1024;
/// The maximum number of rules per user. A selector counts as one.
pub(crate) const RULES_MAX: usize = 4096;
const USERS_MAX: usize = 10_000;

/// All users, by name.
#[derive(Debug, Clone)]
pub struct Users {
    by_name: CowTree<Account>,
    version: u64,
}

#[derive(Debug, Clone)]
pub(crate) struct Account {
    pub(crate) user: Arc<User>,
    /// The version that has created the user, or has last ended its logins.
    pub(crate) logins_since: u64,
}

impl TreeItem for Account {}

static DEFAULT: LazyLock<Users> = LazyLock::new(|| {
    let account = Account { user: Arc::new(User::default_user()), logins_since: 0 };
    Users { by_name: CowTree::from_iter([account]), version: 0 }
});

impl Default for Users {
    fn default() -> Users {
        DEFAULT.clone()
    }
}

/// Compares the definitions, and not their history.
impl PartialEq for Users {
    fn eq(&self, other: &Users) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Users {}

impl Users {
    /// Looks up a user by name.
    pub fn get(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.account(name).map(|account| &account.user)
    }

    pub(super) fn account(&self, name: &[u8]) -> Option<&Account> {
        let before = self.by_name.last_where(|account| **account.user.name() <= *name);
        before.filter(|account| account.user.name() == name)
    }

    /// Returns the index of a user, or the index at which it belongs.
    fn position(&self, name: &[u8]) -> Result<usize, usize> {
        let index = self.by_name.partition_point(|account| **account.user.name() < *name);
        if self.by_name.get(index).is_some_and(|next| next.user.name() == name) {
            Ok(index)
        } else {
            Err(index)
        }
    }

    /// Returns a number that rises with every change. It stays 0 below [`State::JUDGED_REQUESTS`](crate::State), because
    /// older snapshots do not store it.
    #[inline]
    pub fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn set_version(&mut self, version: u64) {
        self.version = version;
    }

    /// Counts a change, and returns the new version.
    fn next_version(&mut self) -> u64 {
        self.version += u64::from(self.version > 0);
        self.version
    }

    pub(crate) fn accounts(&self) -> impl Iterator<Item = &Account> {
        self.by_name.iter()
    }

    /// Returns the user that new connections start as.
    pub fn default_user(&self) -> &Arc<User> {
        self.get(DEFAULT_USER).expect("the default user is never removed")
    }

    /// Iterates over the users in name order.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<User>> {
        self.accounts().map(|account| &account.user)
    }

    /// Returns the number of users.
    #[expect(clippy::len_without_is_empty, reason = "there is always the default user")]
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Returns the user if the credentials are valid.
    pub fn authenticate(&self, name: &[u8], password: &[u8]) -> Option<&Arc<User>> {
        self.get(name).filter(|user| user.admits(password))
    }

    /// Pointer comparison: `true` implies equality, but `false` does not imply a difference.
    pub fn is_same(&self, other: &Users) -> bool {
        self.version == other.version && self.by_name.is_same(&other.by_name)
    }

    /// Creates or changes a user. Applies all rules or none. `log_position` dates a new user.
    pub(crate) fn set(
        &mut self,
        name: &[u8],
        rules: &[&[u8]],
        log_position: u64,
        all_channels: bool,
    ) -> Result<(), Error> {
        if has_spaces(name) {
            return Err(Error::text("ERR Usernames can't contain spaces or null characters"));
        }
        let rules = merge_selector_args(rules).map_err(|first| {
            let first = String::from_utf8_lossy(first);
            Error::text(format!("ERR Unmatched parenthesis in acl selector starting at '{first}'."))
        })?;
        let known = self.get(name);
        if known.is_none() && self.len() >= USERS_MAX {
            return Err(Error::text(format!(
                "ERR Cannot create the user: the limit of {USERS_MAX} users is reached. Remove unused \
                 users with ACL DELUSER"
            )));
        }
        let mut user = match known {
            Some(user) => User::clone(user),
            None => User::new(Bytes::copy_from_slice(name), log_position, all_channels),
        };
        for rule in rules {
            user.apply(&rule, all_channels).map_err(|error| {
                let rule = String::from_utf8_lossy(&rule);
                Error::text(format!("ERR Error in ACL SETUSER modifier '{rule}': {error}"))
            })?;
        }
        let rules = user.rules();
        let bytes = name.len() + rules.iter().map(Vec::len).sum::<usize>();
        if bytes > RULES_BYTES_MAX || rules.len() > RULES_MAX {
            return Err(Error::text(format!(
                "ERR The user's ACL is too large: the limits are {RULES_MAX} rules and {RULES_BYTES_MAX} \
                 bytes. Use fewer or shorter rules"
            )));
        }
        // Rebuild the user from its rules, so that nodes restored from a snapshot have an identical one.
        let user = User::restore(name, user.born(), rules.iter().map(Vec::as_slice));
        self.insert(
            user.map_err(|error| {
                Error::text(format!("ERR The ACL rules conflict with each other: {error}"))
            })?,
        );
        Ok(())
    }

    /// Replaces the default user's passwords. `None` means `nopass`.
    pub(crate) fn set_default_password(&mut self, password: Option<PasswordHash>) {
        let mut user = User::clone(self.default_user());
        (user.nopass, user.passwords) = (password.is_none(), password.into_iter().collect());
        self.insert(user);
    }

    /// Removes a user, and returns whether it existed.
    pub(crate) fn remove(&mut self, name: &[u8]) -> bool {
        assert_ne!(name, DEFAULT_USER, "the default user cannot be removed");
        let Ok(index) = self.position(name) else { return false };
        self.by_name.remove(index);
        self.next_version();
        true
    }

    /// Ends all logins of a user, as `CLIENT KILL USER` does.
    pub fn end_logins(&mut self, name: &[u8]) {
        if let Ok(index) = self.position(name) {
            let version = self.next_version();
            self.by_name.update(index, |account| account.logins_since = version);
        }
    }

    /// Inserts a user from a snapshot. `rules` must be the output of [`User::rules`].
    pub(crate) fn restore<'a>(
        &mut self,
        name: &[u8],
        (created_at, logins_since): (u64, u64),
        rules: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<(), Error> {
        let user = User::restore(name, created_at, rules).map_err(|error| {
            // Do not quote the rule: it may contain a password hash.
            Error::text(format!("ERR Error in the rules of user '{}': {error}", name.escape_ascii()))
        })?;
        self.put(Account { user: Arc::new(user), logins_since });
        Ok(())
    }

    fn insert(&mut self, user: User) {
        let version = self.next_version();
        let logins_since = self.account(user.name()).map_or(version, |known| known.logins_since);
        self.put(Account { user: Arc::new(user), logins_since });
    }

    fn put(&mut self, account: Account) {
        match self.position(account.user.name()) {
            Ok(index) => drop(self.by_name.update(index, |known| *known = account)),
            Err(index) => self.by_name.insert(index, account),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn described(users: &Users, name: &str) -> String {
        String::from_utf8(users.get(name.as_bytes()).expect("it is there").describe()).expect("text")
    }

    #[test]
    fn describe_returns_canonical_rules() {
        let hash = "34344e4d60c2b6d639b7bd22e18f2b0b91bc34bf0ac5f9952744435093cfb4e6";
        for (rules, expected) in [
            ("", "off sanitize-payload resetchannels -@all".to_owned()),
            (
                "on nopass resetchannels &foo +@all",
                "on nopass sanitize-payload resetchannels &foo +@all".into(),
            ),
            (">passwd4", format!("off sanitize-payload #{hash} resetchannels -@all")),
            (">passwd4 nopass", "off nopass sanitize-payload resetchannels -@all".into()),
            (">a <a", "off sanitize-payload resetchannels -@all".into()),
            ("~a %R~b %W~c %RW~d %r~c ~*", "off sanitize-payload ~* resetchannels -@all".into()),
            ("%R~* ~app:* %W~*", "off sanitize-payload ~* resetchannels -@all".into()),
            ("%RW~*", "off sanitize-payload ~* resetchannels -@all".into()),
            ("%R~* ~app:*", "off sanitize-payload %R~* ~app:* resetchannels -@all".into()),
            ("+@all -get +get", "off sanitize-payload resetchannels +@all +get".into()),
            ("~a %R~b %W~c %RW~d %r~c", "off sanitize-payload ~a %R~b ~c ~d resetchannels -@all".into()),
            ("+GET -get +get +@String", "off sanitize-payload resetchannels -@all +get +@string".into()),
            ("+config|get +config", "off sanitize-payload resetchannels -@all +config".into()),
            ("+config +config|get", "off sanitize-payload resetchannels -@all +config +config|get".into()),
            ("+select|0 +SELECT|1", "off sanitize-payload resetchannels -@all +select|0 +select|1".into()),
            (
                "+@all -@hash -@slow +hget -@hash",
                "off sanitize-payload resetchannels +@all -@slow +hget -@hash".into(),
            ),
            (
                "+get ( ~k +set ) (&c)",
                "off sanitize-payload resetchannels -@all +get (~k resetchannels -@all +set) \
              (resetchannels &c -@all)"
                    .into(),
            ),
            ("+get (~k) clearselectors", "off sanitize-payload resetchannels -@all +get".into()),
            ("skip-sanitize-payload", "off skip-sanitize-payload resetchannels -@all".into()),
            ("on >a ~* &* +@all reset", "off sanitize-payload resetchannels -@all".into()),
        ] {
            let mut users = Users::default();
            let rules: Vec<&[u8]> = rules.split(' ').map(str::as_bytes).collect();
            users.set(b"u", &rules, 1, false).expect(&expected);
            assert_eq!(described(&users, "u"), expected);
            // The description is enough to restore the user.
            let mut restored = Users::default();
            let rules = users.get(b"u").expect("it was just made").rules();
            restored.restore(b"u", (1, 0), rules.iter().map(Vec::as_slice)).expect("its own rules");
            assert_eq!(restored, users, "{expected}");
        }
        // Joined into one string, these rules would parse differently.
        let mut users = Users::default();
        users.set(b"u", &[b"(~a) ~b)"], 1, false).expect("a pattern may hold a parenthesis");
        let rules = users.get(b"u").expect("it was just made").rules();
        let mut restored = Users::default();
        restored.restore(b"u", (1, 0), rules.iter().map(Vec::as_slice)).expect("its own rules");
        assert_eq!(restored, users);
        assert_eq!(described(&Users::default(), "default"), "on nopass sanitize-payload ~* &* +@all");
    }

    #[test]
    fn invalid_rules_change_nothing() {
        for (rules, reason) in [
            ("what", "'what': Syntax error"),
            ("+nothing", "'+nothing': Unknown command or category name in ACL"),
            ("+@nothing", "'+@nothing': Unknown command or category name in ACL"),
            ("+config|nothing", "'+config|nothing': Unknown command or category name in ACL"),
            ("+get|a|b", "'+get|a|b': Unknown command or category name in ACL"),
            ("-get|a", "'-get|a': Unknown command or category name in ACL"),
            ("+config|get|x", "'+config|get|x': Allowing first-arg of a subcommand is not supported"),
            ("+get|", "'+get|': Syntax error"),
            (
                "allkeys ~a",
                "'~a': Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not \
              have any effect. Try 'resetkeys' to start with an empty list of patterns",
            ),
            (
                "&* &a",
                "'&a': Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not \
              have any effect. Try 'resetchannels' to start with an empty list of channels",
            ),
            ("%~", "'%~': Syntax error"),
            ("%RR~a", "'%RR~a': Syntax error"),
            ("%X~a", "'%X~a': Syntax error"),
            (
                "#12",
                "'#12': The password hash must be exactly 64 characters and contain only lowercase hexadecimal \
              characters",
            ),
            ("<none", "'<none': The password you are trying to remove from the user does not exist"),
            ("(+get what)", "'(+get what)': Syntax error"),
        ] {
            let mut users = Users::default();
            let rules: Vec<&[u8]> =
                std::iter::once("on").chain(rules.split(' ')).map(str::as_bytes).collect();
            let error = users.set(b"u", &rules, 1, false).expect_err(reason);
            assert_eq!(error.to_string(), format!("ERR Error in ACL SETUSER modifier {reason}"));
            assert_eq!(users, Users::default());
        }
        let mut users = Users::default();
        let error = users.set(b"u", &[b"(+get"], 1, false).expect_err("never closed").to_string();
        assert_eq!(error, "ERR Unmatched parenthesis in acl selector starting at '(+get'.");
        for name in ["a b", "a\0", "\n"] {
            assert!(users.set(name.as_bytes(), &[], 1, false).is_err(), "{name:?}");
        }
        let long = [b"~", &[b'x'; RULES_BYTES_MAX][..]].concat();
        assert!(users.set(b"u", &[&long], 1, false).is_err());
    }

    #[test]
    fn authentication_needs_an_enabled_user_and_a_valid_password() {
        let mut users = Users::default();
        assert!(users.authenticate(b"default", b"anything").is_some());
        users.set_default_password(Some(PasswordHash::of(b"secret")));
        assert!(users.authenticate(b"default", b"anything").is_none());
        assert!(users.authenticate(b"default", b"secret").is_some());
        users.set_default_password(None);
        assert!(users.authenticate(b"default", b"").is_some());
        users.set(b"u", &[b">a", b">b"], 7, false).expect("rules");
        assert!(users.authenticate(b"u", b"a").is_none(), "it is off");
        users.set(b"u", &[b"on"], 9, false).expect("rules");
        assert!(users.authenticate(b"u", b"a").is_some() && users.authenticate(b"u", b"b").is_some());
        assert!(users.authenticate(b"u", b"c").is_none() && users.authenticate(b"v", b"a").is_none());
        assert_eq!(users.get(b"u").map(|user| user.born()), Some(7));
        assert!(users.remove(b"u") && !users.remove(b"u"));
    }

    #[test]
    fn a_change_copies_few_of_the_users_that_a_snapshot_shares() {
        let mut users = Users::default();
        (1..USERS_MAX)
            .for_each(|number| users.set(number.to_string().as_bytes(), &[], 1, false).expect("no rules"));
        let snapshot = users.clone();
        users.set(b"5000", &[b"on"], 2, false).expect("a rule");
        assert!(users.remove(b"77") && !users.is_same(&snapshot) && snapshot.get(b"77").is_some());
        let copied = snapshot.iter().filter(|user| Arc::strong_count(user) > 1).count();
        assert!(copied < 200, "{copied}");
    }

    /// Generates a rule of any kind, from few names so that rules interact.
    fn rule() -> impl Strategy<Value = String> {
        let word = prop::sample::select(vec![
            "on",
            "off",
            "nopass",
            "resetpass",
            "reset",
            "allkeys",
            "resetkeys",
            "~*",
            "allchannels",
            "resetchannels",
            "&*",
            "allcommands",
            "nocommands",
            "+@all",
            "-@all",
            "clearselectors",
            "skip-sanitize-payload",
            ">a",
            ">b",
            "<a",
            "%R",
            "~",
            "&",
        ]);
        let key = (
            prop::sample::select(vec!["~", "%R~", "%W~", "%rW~"]),
            prop::sample::select(vec!["*", "a", "a*", "("]),
        );
        let channel = prop::sample::select(vec!["&a", "&a*", "&)"]);
        let command = prop::sample::select(vec![
            "get",
            "GET",
            "set",
            "select",
            "select|0",
            "select|1",
            "config",
            "config|get",
            "config|set",
            "@string",
            "@read",
            "@admin",
            "@slow",
            "@json",
            "vadd",
            "cluster",
            "cluster|nodes",
            "cluster|reset",
        ]);
        prop_oneof![
            word.prop_map(str::to_owned),
            key.prop_map(|(access, pattern)| format!("{access}{pattern}")),
            channel.prop_map(str::to_owned),
            (any::<bool>(), command)
                .prop_map(|(adds, name)| format!("{}{name}", if adds { '+' } else { '-' })),
        ]
    }

    proptest! {
        /// Each change has several rules. Rejected changes have no effect and are ignored.
        #[test]
        fn users_survive_a_snapshot_round_trip(
            changes in prop::collection::vec((prop::collection::vec(rule(), 1..4), any::<bool>()), 1..12),
            all_channels: bool,
        ) {
            let mut users = Users::default();
            for (rules, is_selector) in &changes {
                let mut rules = rules.clone();
                if *is_selector {
                    rules = vec![format!("({})", rules.join(" "))];
                }
                let rules: Vec<&[u8]> = rules.iter().map(String::as_bytes).collect();
                let _ = users.set(b"u", &rules, 1, all_channels);
                let Some(user) = users.get(b"u") else { continue };
                let rules = user.rules();
                let mut restored = users.clone();
                restored.restore(b"u", (1, 0), rules.iter().map(Vec::as_slice)).expect("its own rules");
                prop_assert_eq!(&restored, &users);
            }
        }
    }
}
