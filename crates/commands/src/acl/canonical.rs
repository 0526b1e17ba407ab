//! Validates a user's rules outside a cluster, for the tools that read users from files and from other servers.

use bytes::Bytes;

use super::rule::merge_selector_args;
use super::user::User;
use super::users::Users;

/// Why the rules do not define a user. The text quotes no password and no hash.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidUser(String);

impl User {
    /// Builds the user that `rules` define, starting without permissions. `all_channels` stands for
    /// `acl-pubsub-default allchannels`.
    ///
    /// # Errors
    /// `ACL SETUSER` would reject the name or the rules.
    pub fn from_rules(name: &[u8], rules: &[&[u8]], all_channels: bool) -> Result<User, InvalidUser> {
        // The errors of `Users::set` quote an invalid rule, which may be a password.
        check_rules(rules, all_channels)?;
        let mut users = Users::default();
        let rules = [&[b"reset".as_slice()][..], rules].concat();
        users.set(name, &rules, 0, all_channels).map_err(|error| InvalidUser(error.to_string()))?;
        Ok(User::clone(users.get(name).expect("the user was just set")))
    }
}

/// Describes every rule that a new user would reject, by its position.
pub(crate) fn check_rules(rules: &[&[u8]], all_channels: bool) -> Result<(), InvalidUser> {
    /// A line with more invalid rules is probably not a user.
    const REASONS_MAX: usize = 10;
    let rules = merge_selector_args(rules)
        .map_err(|_| InvalidUser("a selector has no closing parenthesis".into()))?;
    let mut user = User::new(Bytes::new(), 0, all_channels);
    let reasons = (1..).zip(rules).filter_map(|(position, rule): (usize, _)| {
        user.apply(&rule, all_channels).err().map(|error| format!("invalid rule {position}: {error}"))
    });
    let reasons: Vec<String> = reasons.take(REASONS_MAX).collect();
    if reasons.is_empty() { Ok(()) } else { Err(InvalidUser(reasons.join("; "))) }
}
