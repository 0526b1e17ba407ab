//! Splits a `SET` that is too large for one transaction of the target: the value is staged under a temporary key, then
//! renamed.
//!
//! ```text
//! SET key value PXAT t      becomes      SET part v · APPEND part v …      RENAME part key · PEXPIREAT key t
//! ```
//!
//! `apply` sends both groups of commands, in this order.

use quorate_resp::Request;

use crate::target::staging_key;

/// A command of this size is staged. Even with the rest of a batch, that is well below any target's limit (at least 32
/// MiB).
const COMMAND_BYTES: usize = 8 << 20;
const PART_BYTES: usize = 4 << 20;

/// A command that sets a large string.
pub(super) struct LargeString<'r> {
    key: &'r [u8],
    value: &'r [u8],
    /// The command that sets the expiry, and its argument.
    expires: Option<(&'static str, &'r [u8])>,
}

impl LargeString<'_> {
    /// Returns `Some` if the command sets a large string that can be staged.
    pub(super) fn of(request: &Request) -> Option<LargeString<'_>> {
        if request.frame_bytes() < COMMAND_BYTES {
            return None;
        }
        let key = request.get(1)?;
        match request.get(0)?.to_ascii_uppercase().as_slice() {
            b"SET" => {
                let mut expires = None;
                for (i, option) in request.args().enumerate().skip(3) {
                    let command = match option.to_ascii_uppercase().as_slice() {
                        b"EX" => "EXPIRE",
                        b"PX" => "PEXPIRE",
                        b"EXAT" => "EXPIREAT",
                        b"PXAT" => "PEXPIREAT",
                        // `RENAME` would discard the old expiry.
                        b"KEEPTTL" => return None,
                        _ => continue,
                    };
                    expires = Some((command, request.get(i + 1)?));
                }
                Some(LargeString { key, value: request.get(2)?, expires })
            }
            b"SETEX" => {
                Some(LargeString { key, value: request.get(3)?, expires: Some(("EXPIRE", request.get(2)?)) })
            }
            b"PSETEX" => {
                Some(LargeString { key, value: request.get(3)?, expires: Some(("PEXPIRE", request.get(2)?)) })
            }
            _ => None,
        }
    }

    /// Returns the commands that stage the value. `number` distinguishes the values of one batch, which may share a
    /// key.
    pub(super) fn parts(&self, number: usize) -> impl Iterator<Item = Request> {
        let part = self.part_name(number);
        self.value.chunks(PART_BYTES).enumerate().map(move |(i, bytes)| {
            let command: &[u8] = if i == 0 { b"SET" } else { b"APPEND" };
            Request::from_args([command, &part, bytes])
        })
    }

    /// Returns the commands that replace the original one in its batch.
    pub(super) fn replacement(&self, number: usize) -> Vec<Request> {
        let mut rest = vec![Request::from_args([b"RENAME", &self.part_name(number)[..], self.key])];
        rest.extend(self.expires.map(|(command, at)| Request::from_args([command.as_bytes(), self.key, at])));
        rest
    }

    fn part_name(&self, number: usize) -> Vec<u8> {
        staging_key(&[number.to_string().as_bytes(), b":", self.key].concat())
    }
}

/// Whether a command renames a staged value, which must therefore exist.
pub(super) fn is_staged_rename(request: &Request) -> bool {
    request.arg(0) == b"RENAME" && request.arg(1).starts_with(&staging_key(b""))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(request: &Request) -> String {
        let args =
            request.args().map(|arg| if arg.len() > 100 { "…".into() } else { String::from_utf8_lossy(arg) });
        args.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn large_string_is_staged() {
        let value = "v".repeat(COMMAND_BYTES + 1);
        for (before, after, rest) in [
            ("SET a", "", &["RENAME quorate:import:0:a a"][..]),
            ("SET a", "XX PXAT 99", &["RENAME quorate:import:0:a a", "PEXPIREAT a 99"]),
            ("SETEX a 7", "", &["RENAME quorate:import:0:a a", "EXPIRE a 7"]),
        ] {
            let args = before.split(' ').chain([value.as_str()]).chain(after.split_whitespace());
            let request = Request::from_args(args);
            let large = LargeString::of(&request).expect("a large string");
            assert_eq!(large.replacement(0).iter().map(text).collect::<Vec<_>>(), rest);
            let parts: Vec<Request> = large.parts(0).collect();
            assert!(text(&parts[0]).starts_with("SET quorate:import:0:a …"));
            assert!(parts[1..].iter().all(|part| part.arg(0) == b"APPEND"));
            let built: Vec<u8> = parts.iter().flat_map(|part| part.arg(2).to_vec()).collect();
            assert!(built == value.as_bytes());
        }
        for args in [["SET", "a", "small", ""], ["SET", "a", &value, "KEEPTTL"], ["RPUSH", "a", &value, ""]] {
            assert!(LargeString::of(&Request::from_args(args)).is_none());
        }
    }
}
