//! Secrets from files: read once, compared in constant time, never printed.
//!
//! Invariant: neither `Debug` nor any error of this module shows a byte of a secret.

use std::fmt;
use std::hint::black_box;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::ServeError;

/// The shortest secret that is accepted, in bytes; shorter ones can be guessed over a network.
pub const SECRET_BYTES_MIN: usize = 16;
/// The longest, so that a wrong path does not read a disk into memory.
pub const SECRET_BYTES_MAX: usize = 4096;

/// A shared secret or bearer token.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Takes a secret as it is.
    #[must_use]
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Reads the first secret of the file that the setting `name` gives.
    ///
    /// # Errors
    /// As for [`Secret::read_all`].
    pub fn read(name: &'static str, path: &Path) -> Result<Self, ServeError> {
        Self::read_all(name, path).map(|mut all| all.swap_remove(0))
    }

    /// Reads the secrets of the file that the setting `name` gives, one on each line, without the white space around them.
    ///
    /// # Errors
    /// If the file cannot be read, or holds no secret, or something that is none: shorter than [`SECRET_BYTES_MIN`],
    /// longer than [`SECRET_BYTES_MAX`], or not visible ASCII.
    pub fn read_all(name: &'static str, path: &Path) -> Result<Vec<Self>, ServeError> {
        let bytes = contents(name, path)?;
        let wrong = |detail: &str| wrong(name, path, detail);
        let too_short = || {
            wrong(&format!(
                "the secret is too short: expected at least {SECRET_BYTES_MIN} characters on each line"
            ))
        };
        let lines =
            bytes.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.is_empty());
        let mut all = Vec::new();
        for line in lines {
            if line.len() < SECRET_BYTES_MIN {
                return Err(too_short());
            }
            if !line.iter().all(u8::is_ascii_graphic) {
                return Err(wrong("the secret must be printable ASCII without spaces"));
            }
            all.push(Self(String::from_utf8_lossy(line).into_owned()));
        }
        if all.is_empty() { Err(too_short()) } else { Ok(all) }
    }

    /// The secret itself, for those who prove that they know it.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Whether `offered` is this secret, in a time that depends on the length of `offered` alone.
    #[must_use]
    pub fn matches(&self, offered: &[u8]) -> bool {
        let own = self.0.as_bytes();
        let mut difference = u8::from(own.len() != offered.len());
        for (i, byte) in offered.iter().enumerate() {
            // Beyond the end it compares with zero, which no accepted secret holds; the length has decided.
            difference |= black_box(byte ^ own.get(i).copied().unwrap_or(0));
        }
        black_box(difference) == 0
    }
}

/// The password on the first line of the file that the setting `name` gives.
///
/// # Errors
/// If the file cannot be read, or its first line is empty, no text, or longer than [`SECRET_BYTES_MAX`].
pub fn password(name: &'static str, path: &Path) -> Result<String, ServeError> {
    let bytes = contents(name, path)?;
    let wrong = |detail: &str| wrong(name, path, detail);
    let text = std::str::from_utf8(&bytes).map_err(|_| wrong("the file is not valid UTF-8"))?;
    match text.lines().next() {
        Some(line) if !line.is_empty() => Ok(line.to_owned()),
        _ => Err(wrong("the first line is empty: expected the password")),
    }
}

/// Where containers are given their secrets, readable for all in them: nobody there can or need change that.
const CONTAINER_SECRETS: &str = "/run/secrets";

/// Whether every user of this machine may read a file that holds a secret.
pub(crate) fn is_open_to_all(path: &Path) -> bool {
    !path.starts_with(CONTAINER_SECRETS)
        && std::fs::metadata(path).is_ok_and(|found| found.permissions().mode() & 0o004 != 0)
}

/// What a file with a secret holds, as an editor shows it.
fn contents(name: &'static str, path: &Path) -> Result<Vec<u8>, ServeError> {
    quorate_tls::read_text(path, SECRET_BYTES_MAX as u64).map_err(|e| wrong(name, path, &e.to_string()))
}

fn wrong(name: &'static str, path: &Path, detail: &str) -> ServeError {
    ServeError::SecretFile { name, detail: format!("{}: {detail}", path.display()) }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_bytes_match() {
        let secret = Secret::new("correct-horse-battery");
        assert!(secret.matches(b"correct-horse-battery"));
        for other in ["", "correct-horse-batterY", "correct-horse-batter", "correct-horse-battery-", "\0"] {
            assert!(!secret.matches(other.as_bytes()), "{other:?}");
        }
    }

    #[test]
    fn debug_shows_nothing() {
        assert_eq!(format!("{:?}", Secret::new("correct-horse-battery")), "Secret(…)");
    }

    #[test]
    fn files_are_trimmed_and_checked() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("token");
        let read = |text: &str| {
            std::fs::write(&path, text).expect("writes");
            Secret::read("admin-token-file", &path)
        };
        for text in ["0123456789abcdef\n", "\u{feff}0123456789abcdef\r\n"] {
            assert_eq!(read(text).expect("a secret").expose(), "0123456789abcdef");
        }
        for wrong in
            ["", "short\n", "two words are no secret", "line-one-is-long\nline-two", "é23456789abcdef0123"]
        {
            let error = read(wrong).expect_err("refused").to_string();
            assert!(error.starts_with("admin-token-file: ") && error.contains("token"), "{error}");
            assert!(wrong.is_empty() || !error.contains(wrong.trim()), "{error}");
        }
        assert!(read(&"x".repeat(SECRET_BYTES_MAX + 1)).is_err());
    }

    #[test]
    fn a_secret_that_all_can_read_is_noticed() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("secret");
        std::fs::write(&path, "0123456789abcdef").expect("writes");
        for (mode, is_open) in [(0o600, false), (0o640, false), (0o644, true), (0o444, true)] {
            std::fs::set_permissions(&path, PermissionsExt::from_mode(mode)).expect("changed");
            assert_eq!(is_open_to_all(&path), is_open, "{mode:o}");
        }
        assert!(!is_open_to_all(&dir.path().join("missing")));
    }

    #[test]
    fn a_password_is_the_first_line_as_it_is() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("password");
        let read = |text: &[u8]| {
            std::fs::write(&path, text).expect("writes");
            password("requirepass-file", &path)
        };
        let texts =
            [("a b \n", "a b "), ("pässword", "pässword"), ("one\r\ntwo", "one"), ("\u{feff}one\r\n", "one")];
        for (text, expected) in texts {
            assert_eq!(read(text.as_bytes()).expect("a password"), expected);
        }
        for wrong in [&b""[..], b"\nsecond", b"\xff\xfeo\0n\0e\0", b"\xff", &[b'x'; SECRET_BYTES_MAX + 1]] {
            let error = read(wrong).expect_err("refused").to_string();
            assert!(error.starts_with("requirepass-file: ") && !error.contains("second"), "{error}");
        }
    }
}
