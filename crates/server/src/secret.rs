//! Secrets read from files, compared in constant time and never printed.
//!
//! Invariant: neither `Debug` nor any error of this module shows a byte of a secret.

use std::fmt;
use std::hint::black_box;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::ServeError;

/// The shortest secret that is accepted, in bytes; shorter ones can be guessed over a network.
pub const SECRET_BYTES_MIN: usize = quorate_engine::Secrets::BYTES_MIN;
/// The longest, so that a wrong path does not read a disk into memory.
pub const SECRET_BYTES_MAX: usize = 4096;

/// A shared secret or bearer token.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Wraps a secret without validating it.
    #[must_use]
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Reads the first secret of the file that the setting `name` gives.
    ///
    /// # Errors
    /// The file is unreadable, holds no secret, or holds an invalid one: shorter than [`SECRET_BYTES_MIN`], longer than
    /// [`SECRET_BYTES_MAX`], or not printable ASCII.
    pub fn read(name: &'static str, path: &Path) -> Result<Self, ServeError> {
        Self::read_with_warning(name, path).map(|(mut all, _)| all.swap_remove(0))
    }

    /// Reads one secret per line, trimmed. Also returns a warning if a line could be either a comment or a secret.
    ///
    /// Lines that start with `#` are comments. If there is no other line, the one that looks like a secret is used.
    pub(crate) fn read_with_warning(
        name: &'static str,
        path: &Path,
    ) -> Result<(Vec<Self>, Option<&'static str>), ServeError> {
        let bytes = contents(name, path)?;
        let invalid = |detail: &str| file_error(name, path, detail);
        let lines =
            bytes.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.is_empty());
        let (mut comments, mut lines): (Vec<_>, Vec<_>) = lines.partition(|line| is_comment(line));
        comments.retain(|line| check(line).is_ok());
        let mut warning = (!comments.is_empty())
            .then_some("lines that start with # are comments and are not accepted as secrets");
        if lines.is_empty() {
            if comments.len() > 1 {
                comments.retain(|line| !is_decoration(line));
                comments.dedup();
            }
            if comments.len() != 1 {
                return Err(invalid(&format!(
                    "the file holds no secret: expected a line of at least {SECRET_BYTES_MIN} characters that does \
                     not start with #, or only one such line that does"
                )));
            }
            lines = comments;
            warning = Some(
                "the only secret starts with #; it is accepted, but becomes a comment once the file has another secret",
            );
        }
        let secret = |line: &[u8]| check(line).map(|()| Self(String::from_utf8_lossy(line).into_owned()));
        let secrets: Result<_, InvalidSecret> = lines.into_iter().map(secret).collect();
        Ok((secrets.map_err(|error| invalid(&error.to_string()))?, warning))
    }

    /// Returns the secret's text.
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
            // Beyond the end, compare with zero. The length check has already failed.
            difference |= black_box(byte ^ own.get(i).copied().unwrap_or(0));
        }
        black_box(difference) == 0
    }
}

#[derive(Debug, thiserror::Error)]
enum InvalidSecret {
    #[error("the secret is too short: expected at least {SECRET_BYTES_MIN} characters on each line")]
    TooShort,
    #[error("the secret must be printable ASCII without spaces")]
    NotPrintable,
}

fn check(secret: &[u8]) -> Result<(), InvalidSecret> {
    if secret.len() < SECRET_BYTES_MIN {
        return Err(InvalidSecret::TooShort);
    }
    if secret.iter().all(u8::is_ascii_graphic) { Ok(()) } else { Err(InvalidSecret::NotPrintable) }
}

fn is_comment(line: &[u8]) -> bool {
    line.trim_ascii_start().starts_with(b"#")
}

/// Whether a line that starts with `#` is a ruler or prose, rather than a secret.
fn is_decoration(line: &[u8]) -> bool {
    let text = line.trim_ascii();
    let after_marks = text.iter().find(|byte| **byte != b'#');
    text.iter().all(u8::is_ascii_punctuation) || after_marks.is_some_and(u8::is_ascii_whitespace)
}

/// The password in the file that the setting `name` gives: its first line, after any comments.
///
/// If every line starts with `#`, so does the password: it is the first line that is not a ruler or prose.
///
/// # Errors
/// If the file cannot be read, or its first line is empty, no text, or longer than [`SECRET_BYTES_MAX`].
pub fn password(name: &'static str, path: &Path) -> Result<String, ServeError> {
    let bytes = contents(name, path)?;
    let invalid = |detail: &str| file_error(name, path, detail);
    let text = std::str::from_utf8(&bytes).map_err(|_| invalid("the file is not valid UTF-8"))?;
    let first = text.lines().next().filter(|line| !line.is_empty());
    let first = first.ok_or_else(|| invalid("the first line is empty: expected the password"))?;
    if !is_comment(first.as_bytes()) {
        return Ok(first.to_owned());
    }
    let lines = || text.lines().filter(|line| !line.trim_ascii().is_empty());
    let password = lines().find(|line| !is_comment(line.as_bytes()));
    Ok(password.or_else(|| lines().find(|line| !is_decoration(line.as_bytes()))).unwrap_or(first).to_owned())
}

/// Container runtimes mount secrets here as world-readable, which the user cannot and need not change.
const CONTAINER_SECRETS: &str = "/run/secrets";

/// Whether every user of this machine may read a file that holds a secret.
pub(crate) fn is_world_readable(path: &Path) -> bool {
    !path.starts_with(CONTAINER_SECRETS)
        && std::fs::metadata(path).is_ok_and(|found| found.permissions().mode() & 0o004 != 0)
        && !is_kubernetes_volume(path)
}

/// Whether the kubelet provides the file. Only the pod sees such a file, and its mode cannot be changed from inside.
fn is_kubernetes_volume(path: &Path) -> bool {
    let Ok(path) = path.canonicalize() else { return false };
    // The kubelet keeps the files in a directory such as `..2026_01_31_12_00_00.123`, next to the link `..data`.
    let is_linked = path.ancestors().any(|dir| {
        dir.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".."))
            && dir.with_file_name("..data").is_symlink()
    });
    // A `subPath` is a read-only mount of the file itself.
    let is_read_only = || {
        rustix::fs::statvfs(&path)
            .is_ok_and(|mount| mount.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY))
    };
    is_linked || std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() && is_read_only()
}

/// Reads a secret file as text.
fn contents(name: &'static str, path: &Path) -> Result<Vec<u8>, ServeError> {
    quorate_tls::read_text(path, SECRET_BYTES_MAX as u64).map_err(|e| file_error(name, path, &e.to_string()))
}

fn file_error(name: &'static str, path: &Path, detail: &str) -> ServeError {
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
    fn debug_output_hides_the_secret() {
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
            ["", "tiny\n", "two words are no secret", "line-one-is-long\nline-two", "é23456789abcdef0123"]
        {
            let error = read(wrong).expect_err("rejected").to_string();
            assert!(error.starts_with("admin-token-file: ") && error.contains("token"), "{error}");
            assert!(wrong.is_empty() || !error.contains(wrong.trim()), "{error}");
        }
        assert!(read(&"x".repeat(SECRET_BYTES_MAX + 1)).is_err());
    }

    #[test]
    fn comments_are_not_secrets() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("token");
        let (ruler, retired, token) = ("################", "#0123456789abcdef", "fedcba9876543210");
        let cases: [(&[&str], Option<&str>, bool); 9] = [
            (&[ruler, retired, token], Some(token), true),
            (&["# clé, rotated in May", "  #x", token, "#"], Some(token), false),
            (&[retired], Some(retired), true),
            (&[ruler], Some(ruler), true),
            (&[ruler, "# the token", retired, ruler], Some(retired), true),
            (&[retired, "#fedcba9876543210"], None, false),
            (&[ruler, "# no token yet", ruler], None, false),
            (&["# no token yet"], None, false),
            (&[retired, "short"], None, false),
        ];
        for (lines, expected, warns) in cases {
            std::fs::write(&path, lines.join("\r\n")).expect("writes");
            let read = Secret::read_with_warning("admin-token-file", &path).ok();
            let read = read.map(|(secrets, warning)| (secrets, warning.is_some()));
            assert_eq!(read, expected.map(|secret| (vec![Secret::new(secret)], warns)), "{lines:?}");
        }
        for (text, expected) in [
            ("# the password\n#old\n\nnew one\n", "new one"),
            ("#password\n\n", "#password"),
            ("# pass word\n", "# pass word"),
            ("####\n# the password\n#password\n", "#password"),
        ] {
            std::fs::write(&path, text).expect("writes");
            assert_eq!(password("requirepass-file", &path).expect("a password"), expected);
        }
    }

    #[test]
    fn a_world_readable_secret_is_detected() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("secret");
        std::fs::write(&path, "0123456789abcdef").expect("writes");
        for (mode, is_open) in [(0o600, false), (0o640, false), (0o644, true), (0o444, true)] {
            std::fs::set_permissions(&path, PermissionsExt::from_mode(mode)).expect("changed");
            assert_eq!(is_world_readable(&path), is_open, "{mode:o}");
        }
        assert!(!is_world_readable(&dir.path().join("missing")));
    }

    #[test]
    fn a_kubernetes_secret_gets_no_advice_to_chmod() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let stored = dir.path().join("..2026_01_31_12_00_00.123");
        std::fs::create_dir(&stored).expect("created");
        std::fs::write(stored.join("token"), "0123456789abcdef").expect("writes");
        std::fs::set_permissions(stored.join("token"), PermissionsExt::from_mode(0o644)).expect("changed");
        std::os::unix::fs::symlink(&stored, dir.path().join("..data")).expect("linked");
        std::os::unix::fs::symlink("..data/token", dir.path().join("token")).expect("linked");
        assert!(!is_world_readable(&dir.path().join("token")));
    }

    #[test]
    fn a_password_is_the_unchanged_first_line() {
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
            let error = read(wrong).expect_err("rejected").to_string();
            assert!(error.starts_with("requirepass-file: ") && !error.contains("second"), "{error}");
        }
    }
}
