//! Replaces the passwords of `ACL SETUSER` and `CONFIG SET` by their hashes before the request enters the log.
//!
//! `>password` becomes `#hash` and `<password` becomes `!hash`, which every version applies with the same effect. A
//! setting gets its [stored form](crate::settings::stored_password), which needs a feature level.
//!
//! Invariants: a valid request stays valid and an invalid one invalid; the client's error reply quotes the rule as it
//! was typed.

use quorate_resp::{Reply, Request};

use super::password::PasswordHash;
use crate::settings::{is_password, logged_password};
use crate::{Command, Redaction, State};

/// The position of the first rule in `ACL SETUSER name rule …`.
const FIRST_RULE: usize = 3;

impl Command {
    /// The request as it is written to the log, if that differs from the request as it was sent.
    #[inline]
    pub fn with_hashed_passwords(&self, request: &Request, level: u32) -> Option<Request> {
        match self.hidden {
            Redaction::Secrets if level >= State::HASHED_PASSWORDS => Some(hash_settings(request)),
            _ => self.has_acl_rules.then(|| Request::from_args(hash_rules(request, |_, _| {}))),
        }
    }

    /// Returns the passwords that a request gives to settings.
    pub fn password_arguments<'a>(&self, request: &'a Request) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let end = if matches!(self.hidden, Redaction::Secrets) { request.len() } else { 0 };
        (0..end).filter(|index| holds_password(request, *index)).map(|index| request.arg(index))
    }

    /// Puts the typed rules of `request` back into the reply that begins at `start`, if that is an error.
    #[inline]
    pub fn restore_passwords(&self, request: &Request, reply: &mut Reply, start: usize) {
        if self.has_acl_rules {
            restore(request, reply, start);
        }
    }
}

/// Whether an argument of `CONFIG SET` follows the name of a password. In a request that lacks an earlier value, it stands
/// where a name is expected.
fn holds_password(request: &Request, index: usize) -> bool {
    index > 2 && is_password(request.arg(index - 1)) && (index % 2 == 1 || request.len() % 2 == 1)
}

fn hash_settings(request: &Request) -> Request {
    let logged = |(index, arg): (usize, &[u8])| match holds_password(request, index) {
        true => logged_password(arg),
        false => arg.to_vec(),
    };
    Request::from_args(request.args().enumerate().map(logged).collect::<Vec<_>>())
}

fn restore(request: &Request, reply: &mut Reply, start: usize) {
    let Some([b'-', error @ .., b'\r', b'\n']) = reply.as_bytes().get(start..) else { return };
    let mut error = String::from_utf8_lossy(error).into_owned();
    hash_rules(request, |typed, hashed| error = error.replacen(hashed, &String::from_utf8_lossy(typed), 1));
    reply.truncate(start);
    reply.error(&error);
}

/// The arguments with their passwords hashed. `replaced` gets each rule that changes, as typed and as hashed.
fn hash_rules(request: &Request, mut replaced: impl FnMut(&[u8], &str)) -> Vec<Vec<u8>> {
    let mut hash = |rule: &[u8]| {
        let hashed = match rule {
            [b'>', password @ ..] => format!("#{}", PasswordHash::of(password).to_hex()),
            [b'<', password @ ..] => format!("!{}", PasswordHash::of(password).to_hex()),
            _ => return rule.to_vec(),
        };
        replaced(rule, &hashed);
        hashed.into_bytes()
    };
    let mut args: Vec<Vec<u8>> = request.args().take(FIRST_RULE).map(<[u8]>::to_vec).collect();
    let mut in_selector = false;
    for arg in request.args().skip(FIRST_RULE) {
        if !in_selector && matches!(arg.first(), Some(b'>' | b'<')) {
            args.push(hash(arg));
            continue;
        }
        // A password inside a selector, or among several rules in one argument, is an error, but it would still be
        // logged. The parentheses stay, because they decide which arguments form a selector.
        let (open, rest) = arg.split_at(usize::from(arg.starts_with(b"(")));
        let (rules, close) = rest.split_at(rest.len() - usize::from(rest.ends_with(b")")));
        let rules: Vec<_> = rules.split(|byte| *byte == b' ').map(&mut hash).collect();
        args.push([open, &rules.join(&b' '), close].concat());
        in_selector = (in_selector || !open.is_empty()) && close.is_empty();
    }
    args
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_resp::Protocol;

    use super::*;
    use crate::{Users, lookup};

    /// The users after the request, and its reply.
    fn apply(request: &Request) -> (Users, Reply) {
        let (mut users, mut reply) = (Users::default(), Reply::new(Protocol::Resp2));
        let rules: Vec<&[u8]> = request.args().skip(FIRST_RULE).collect();
        match users.set(b"u", &rules, 1, false) {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(&error.to_string()),
        }
        (users, reply)
    }

    const RULES: [&str; 17] = [
        "on",
        ">secret",
        "<secret",
        ">secret two",
        "<secret two",
        ">(secret)",
        ">",
        "<secret\r\n",
        "nopass",
        "(~a",
        "+get)",
        ">secret)",
        "(>secret",
        "(~a >secret)",
        "on >secret ~*",
        "(",
        "~a>b",
    ];

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 2000,
            rng_seed: proptest::test_runner::RngSeed::Fixed(34),
            ..ProptestConfig::default()
        })]

        #[test]
        fn hashing_changes_neither_the_user_nor_the_reply(rules in prop::collection::vec(prop::sample::select(RULES.to_vec()), 0..5)) {
            let setuser = lookup(b"acl").and_then(|acl| acl.subcommand(b"setuser")).expect("the command exists");
            let typed = Request::from_args([vec!["ACL", "SETUSER", "u"], rules].concat());
            let hashed = setuser.with_hashed_passwords(&typed, 0).expect("the command takes ACL rules");
            prop_assert!(hashed.args().all(|arg| !String::from_utf8_lossy(arg).contains("secret")));
            let ((expected_users, expected), (users, mut reply)) = (apply(&typed), apply(&hashed));
            setuser.restore_passwords(&typed, &mut reply, 0);
            prop_assert_eq!(users, expected_users);
            prop_assert_eq!(String::from_utf8_lossy(reply.as_bytes()), String::from_utf8_lossy(expected.as_bytes()));
        }
    }
}
