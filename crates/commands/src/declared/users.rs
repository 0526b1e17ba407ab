//! `users-file` and `default-password-file`.
//!
//! A users file is the complete list of users, as with Redis' `ACL LOAD`. Unlike in Redis, a file without a line for
//! `default` leaves that user unchanged, because resetting it would open the cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Configuration, InvalidFile, Words, content_lines, invalid, parse_lines, words};
use crate::acl::check_rules;
use crate::settings::{REQUIREPASS, TEXT_BYTES_MAX, Value, password_hash};
use crate::{DEFAULT_USER, PasswordHash, User, Users};

/// A rotation needs two. A longer file is probably not a password file.
const PASSWORDS_MAX: usize = 8;

pub(super) fn is_open(user: &User) -> bool {
    user.is_enabled() && user.needs_no_password()
}

pub(super) struct DeclaredUsers {
    users: Users,
    /// Whether the file has a line for `default`, which `users` contains either way.
    has_default: bool,
}

impl DeclaredUsers {
    pub(super) fn parse(text: &str) -> Result<DeclaredUsers, InvalidFile> {
        let (mut users, mut names) = (Users::default(), BTreeSet::new());
        parse_lines(text, |number, line| {
            let fields: Vec<&[u8]> = line.split_ascii_whitespace().map(str::as_bytes).collect();
            let [b"user", name, rules @ ..] = fields.as_slice() else {
                return Err(invalid(number, "expected: user NAME RULE..."));
            };
            if !names.insert(*name) {
                return Err(invalid(number, "this user is listed twice"));
            }
            // The errors of `Users::set` quote an invalid rule, which may be a password.
            check_rules(rules, false).map_err(|error| invalid(number, error.to_string()))?;
            let rules = [&[b"reset".as_slice()][..], rules].concat();
            users.set(name, &rules, 0, false).map_err(|error| invalid(number, error.to_string()))
        })?;
        Ok(DeclaredUsers { has_default: names.contains(DEFAULT_USER), users })
    }

    fn declared(&self) -> impl Iterator<Item = &Arc<User>> {
        self.users.iter().filter(|user| self.has_default || user.name() != DEFAULT_USER)
    }

    /// The commands that define every declared user.
    pub(super) fn commands(&self) -> Vec<Words> {
        self.declared().map(|user| set_user(user.name(), words(["reset"]), user.rules())).collect()
    }

    pub(super) fn requires_login(&self) -> bool {
        !is_open(self.users.default_user())
    }

    pub(super) fn plan(&self, current: &Users, has_password_file: bool) -> Vec<Words> {
        let mut commands = Vec::new();
        for user in self.declared() {
            let keeps_passwords = has_password_file && user.name() == DEFAULT_USER;
            let managed = |user: &User| -> Words {
                user.rules().into_iter().filter(|rule| !(keeps_passwords && is_password(rule))).collect()
            };
            let wanted = managed(user);
            if current.get(user.name()).is_none_or(|known| managed(known) != wanted) {
                let resets = if keeps_passwords {
                    words(["resetkeys", "resetchannels", "clearselectors", "-@all"])
                } else {
                    words(["reset"])
                };
                commands.push(set_user(user.name(), resets, wanted));
            }
        }
        for user in current.iter().filter(|user| self.users.get(user.name()).is_none()) {
            commands.push([words(["ACL", "DELUSER"]), vec![user.name().to_vec()]].concat());
        }
        commands
    }
}

/// The passwords of `default`. There is at least one, and the first is also `requirepass`.
pub(super) struct DeclaredPasswords(Vec<String>);

impl DeclaredPasswords {
    pub(super) fn parse(text: &str) -> Result<DeclaredPasswords, InvalidFile> {
        let mut lines: Vec<_> = content_lines(text).collect();
        // A generated password may start with `#`. A comment has a space.
        if lines.is_empty() && text.split_ascii_whitespace().count() == 1 {
            lines.push((1, text.trim_ascii()));
        }
        let mut passwords: Vec<String> = Vec::new();
        for (number, line) in lines {
            if line.len() > TEXT_BYTES_MAX {
                return Err(invalid(number, format!("the password is longer than {TEXT_BYTES_MAX} bytes")));
            }
            if password_hash(line.as_bytes()) != Some(PasswordHash::of(line.as_bytes())) {
                return Err(invalid(number, "expected a password, and not the hash that CONFIG GET shows"));
            }
            if !passwords.iter().any(|known| known == line) {
                passwords.push(line.to_owned());
            }
            if passwords.len() > PASSWORDS_MAX {
                return Err(invalid(number, format!("too many passwords: expected at most {PASSWORDS_MAX}")));
            }
        }
        if passwords.is_empty() { Err(InvalidFile::NoPassword) } else { Ok(DeclaredPasswords(passwords)) }
    }

    /// Adds the passwords of another file. The first password stays the first.
    pub(super) fn extend(&mut self, text: &str) -> Result<(), InvalidFile> {
        let mut others = match DeclaredPasswords::parse(text) {
            Err(InvalidFile::NoPassword) => Vec::new(),
            parsed => parsed?.0,
        };
        others.retain(|password| !self.0.contains(password));
        self.0.append(&mut others);
        if self.0.len() > PASSWORDS_MAX {
            return Err(invalid(
                1,
                format!("too many passwords: expected at most {PASSWORDS_MAX} in both files"),
            ));
        }
        Ok(())
    }

    pub(super) fn first(&self) -> &str {
        &self.0[0]
    }

    fn rules(&self) -> Words {
        let rule = |password: &String| format!("#{}", PasswordHash::of(password.as_bytes()).to_hex());
        self.0.iter().map(|password| rule(password).into_bytes()).collect()
    }

    /// The commands that set the passwords. `requirepass` replaces all earlier ones.
    pub(super) fn commands(&self) -> Vec<Words> {
        let mut commands = vec![words(["CONFIG", "SET", "requirepass", &self.0[0]])];
        if self.0.len() > 1 {
            commands.push(set_user(DEFAULT_USER, Vec::new(), self.rules()));
        }
        commands
    }

    pub(super) fn plan(&self, current: &Configuration) -> Vec<Words> {
        let mut known = current.users.default_user().rules();
        known.retain(|rule| is_password(rule));
        let matches = known == self.rules()
            && current.settings.has_value(REQUIREPASS, &Value::Text(self.0[0].as_str().into()));
        if matches { Vec::new() } else { self.commands() }
    }
}

/// Whether a rule from [`User::rules`] concerns the password.
fn is_password(rule: &[u8]) -> bool {
    rule == b"nopass" || rule.starts_with(b"#")
}

fn set_user(name: &[u8], resets: Words, rules: Words) -> Words {
    [words(["ACL", "SETUSER"]), vec![name.to_vec()], resets, rules].concat()
}
