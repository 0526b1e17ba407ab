//! Redaction of credentials in `SLOWLOG` and `MONITOR`.
//!
//! Every argument that Redis shows as `(redacted)` is redacted here, in any case and order of options.

use crate::Args;
use crate::key_search::options_of_migrate;
use crate::settings::is_secret;

const REDACTED: &[u8] = b"(redacted)";

/// The arguments of a command that are redacted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Redaction {
    /// None.
    None,
    /// All from this one on.
    From(usize),
    /// The user name and password after `AUTH`.
    Credentials,
    /// The values of secret settings.
    Secrets,
    /// The credentials for the target of `MIGRATE`.
    MigrateAuth,
}

impl Redaction {
    /// Returns the arguments with secrets redacted.
    pub fn apply<'a>(self, args: Args<'a>) -> Vec<&'a [u8]> {
        let mut redacted = args.from(0).to_vec();
        match self {
            Redaction::None => {}
            Redaction::From(first) => redacted.iter_mut().skip(first).for_each(|arg| *arg = REDACTED),
            Redaction::Credentials => {
                if let Some(at) = (1..args.len()).find(|at| args.is(*at, "AUTH")) {
                    redacted.iter_mut().skip(at + 1).take(2).for_each(|arg| *arg = REDACTED);
                }
            }
            Redaction::Secrets => {
                for at in (2..args.len()).step_by(2).filter(|at| is_secret(args.at(*at))) {
                    redacted.iter_mut().skip(at + 1).take(1).for_each(|arg| *arg = REDACTED);
                }
            }
            Redaction::MigrateAuth => {
                for (at, values) in options_of_migrate(args) {
                    redacted.iter_mut().skip(at + 1).take(values).for_each(|arg| *arg = REDACTED);
                }
            }
        }
        redacted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_redacted_in_any_position() {
        for (hidden, request, expected) in [
            (Redaction::None, "GET key", "GET key"),
            (Redaction::From(1), "AUTH user pass", "AUTH (redacted) (redacted)"),
            (Redaction::Credentials, "HELLO 3", "HELLO 3"),
            (
                Redaction::Credentials,
                "HELLO 3 auth u p SETNAME n",
                "HELLO 3 auth (redacted) (redacted) SETNAME n",
            ),
            (Redaction::Credentials, "HELLO 3 AUTH u", "HELLO 3 AUTH (redacted)"),
            (Redaction::Secrets, "CONFIG SET a 1 RequirePass p", "CONFIG SET a 1 RequirePass (redacted)"),
            (Redaction::Secrets, "CONFIG SET masteruser", "CONFIG SET masteruser"),
            (
                Redaction::MigrateAuth,
                "MIGRATE h 1 auth 0 9 COPY AUTH p",
                "MIGRATE h 1 auth 0 9 COPY AUTH (redacted)",
            ),
            (
                Redaction::MigrateAuth,
                "MIGRATE h 1  0 9 auth2 KEYS p KEYS AUTH k",
                "MIGRATE h 1  0 9 auth2 (redacted) (redacted) KEYS AUTH k",
            ),
        ] {
            let args: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
            let shown = hidden.apply(Args::new(&args)).join(&b' ');
            assert_eq!(String::from_utf8_lossy(&shown), expected);
        }
    }
}
