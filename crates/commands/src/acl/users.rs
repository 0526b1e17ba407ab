//! The cluster's ACL users.
//!
//! The default user always exists, changes are atomic, and a clone is a cheap snapshot. Every user equals the result of
//! applying its own rules to a new user, so a snapshot restores it exactly. [`RULES_BYTES_MAX`] and [`USERS_MAX`] make
//! users fit a snapshot's blocks.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;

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
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Users {
    by_name: Arc<BTreeMap<Bytes, Arc<User>>>,
}

static DEFAULT: LazyLock<Users> = LazyLock::new(|| {
    let user = Arc::new(User::default_user());
    Users { by_name: Arc::new(BTreeMap::from([(user.name().clone(), user)])) }
});

impl Default for Users {
    fn default() -> Users {
        DEFAULT.clone()
    }
}

impl Users {
    /// Looks up a user by name.
    pub fn get(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.by_name.get(name)
    }

    /// Returns the user that new connections start as.
    pub fn default_user(&self) -> &Arc<User> {
        self.get(DEFAULT_USER).expect("the default user is never removed")
    }

    /// Iterates over the users in name order.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<User>> {
        self.by_name.values()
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
        Arc::ptr_eq(&self.by_name, &other.by_name)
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

    /// Replaces the default user's passwords. An empty password means `nopass`.
    pub(crate) fn set_default_password(&mut self, password: &[u8]) {
        let mut user = User::clone(self.default_user());
        let rule = if password.is_empty() { b"nopass".to_vec() } else { [b">", password].concat() };
        for rule in [&b"resetpass"[..], &rule] {
            user.apply(rule, false).expect("the built-in ACL rules are valid");
        }
        self.insert(user);
    }

    /// Removes a user, and returns whether it existed.
    pub(crate) fn remove(&mut self, name: &[u8]) -> bool {
        assert_ne!(name, DEFAULT_USER, "the default user cannot be removed");
        self.get(name).is_some() && Arc::make_mut(&mut self.by_name).remove(name).is_some()
    }

    /// Inserts a user from a snapshot. `rules` must be the output of [`User::rules`].
    pub(crate) fn restore<'a>(
        &mut self,
        name: &[u8],
        created_at: u64,
        rules: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<(), Error> {
        let user = User::restore(name, created_at, rules).map_err(|error| {
            // Do not quote the rule: it may contain a password hash.
            Error::text(format!("ERR Error in the rules of user '{}': {error}", name.escape_ascii()))
        })?;
        self.insert(user);
        Ok(())
    }

    fn insert(&mut self, user: User) {
        Arc::make_mut(&mut self.by_name).insert(user.name().clone(), Arc::new(user));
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
            restored.restore(b"u", 1, rules.iter().map(Vec::as_slice)).expect("its own rules");
            assert_eq!(restored, users, "{expected}");
        }
        // Joined into one string, these rules would parse differently.
        let mut users = Users::default();
        users.set(b"u", &[b"(~a) ~b)"], 1, false).expect("a pattern may hold a parenthesis");
        let rules = users.get(b"u").expect("it was just made").rules();
        let mut restored = Users::default();
        restored.restore(b"u", 1, rules.iter().map(Vec::as_slice)).expect("its own rules");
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
        users.set_default_password(b"secret");
        assert!(users.authenticate(b"default", b"anything").is_none());
        assert!(users.authenticate(b"default", b"secret").is_some());
        users.set_default_password(b"");
        assert!(users.authenticate(b"default", b"").is_some());
        users.set(b"u", &[b">a", b">b"], 7, false).expect("rules");
        assert!(users.authenticate(b"u", b"a").is_none(), "it is off");
        users.set(b"u", &[b"on"], 9, false).expect("rules");
        assert!(users.authenticate(b"u", b"a").is_some() && users.authenticate(b"u", b"b").is_some());
        assert!(users.authenticate(b"u", b"c").is_none() && users.authenticate(b"v", b"a").is_none());
        assert_eq!(users.get(b"u").map(|user| user.born()), Some(7));
        assert!(users.remove(b"u") && !users.remove(b"u"));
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
                restored.restore(b"u", 1, rules.iter().map(Vec::as_slice)).expect("its own rules");
                prop_assert_eq!(&restored, &users);
            }
        }
    }
}
