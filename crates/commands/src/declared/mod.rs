//! Declared configuration: the files that define the cluster's password, users and settings.
//!
//! [`Declaration::parse`] reads one file, and [`Declaration::plan`] returns the commands that make a cluster match it.
//! The node decides when to run them (`docs/decisions/0045-declared-files.md`).
//!
//! Invariants: after a plan has run, the next plan is empty. No error quotes a password, a hash or an ACL rule.

mod settings;
#[cfg(test)]
mod tests;
mod users;

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use self::settings::DeclaredSettings;
use self::users::{DeclaredPasswords, DeclaredUsers};
use crate::{Settings, State, Users};

/// The arguments of one command.
pub type Words = Vec<Vec<u8>>;

/// The kinds of file, in the order in which they are applied. The password is last, so that a new cluster that has its
/// password also has its settings and users.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileKind {
    /// Cluster settings, in the syntax of `redis.conf`.
    Settings,
    /// All users, in the syntax of Redis' ACL file.
    Users,
    /// The passwords of the user `default`, one per line.
    DefaultPassword,
}

impl FileKind {
    /// The node setting that names the file.
    pub fn setting(self) -> &'static str {
        match self {
            FileKind::Settings => "cluster-settings-file",
            FileKind::Users => "users-file",
            FileKind::DefaultPassword => "default-password-file",
        }
    }
}

/// Why a file is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidFile {
    /// The file is not text.
    #[error("the file is not valid UTF-8")]
    NotUtf8,
    /// A password file has only blank lines and comments.
    #[error("the file holds no password: expected one password per line")]
    NoPassword,
    /// A line is invalid.
    #[error("line {number}: {reason}")]
    Line {
        /// The line's number, from 1.
        number: usize,
        /// What is wrong with it.
        reason: String,
    },
    /// Several lines are invalid. Each element is a [`InvalidFile::Line`].
    #[error("{} invalid lines:{}", .0.len(), listed(.0))]
    Lines(Vec<InvalidFile>),
}

/// The part of the replicated state that the files declare. It is a cheap snapshot.
#[derive(Debug, Clone)]
pub struct Configuration {
    users: Users,
    settings: Settings,
}

impl Configuration {
    /// Captures the configuration of a cluster.
    pub fn of(state: &State) -> Configuration {
        Configuration { users: state.users.clone(), settings: state.settings.clone() }
    }

    /// Whether clients are admitted without a password.
    pub fn is_open(&self) -> bool {
        users::is_open(self.users.default_user())
    }
}

/// The parsed content of one file. It has no `Debug`, because it may hold passwords.
pub struct Declaration {
    content: Content,
    fingerprint: String,
}

enum Content {
    Settings(DeclaredSettings),
    Users(DeclaredUsers),
    DefaultPassword(DeclaredPasswords),
}

impl Declaration {
    /// Parses a file.
    ///
    /// # Errors
    /// The problems in the file: every invalid line of a settings file or a users file.
    pub fn parse(kind: FileKind, bytes: &[u8]) -> Result<Declaration, InvalidFile> {
        let text = std::str::from_utf8(bytes).map_err(|_| InvalidFile::NotUtf8)?;
        let content = match kind {
            FileKind::Settings => Content::Settings(DeclaredSettings::parse(text)?),
            FileKind::Users => Content::Users(DeclaredUsers::parse(text)?),
            FileKind::DefaultPassword => Content::DefaultPassword(DeclaredPasswords::parse(text)?),
        };
        Ok(Declaration::of(content))
    }

    /// Adds the content of `alternate-password-file` to a password file. Other kinds of file are returned unchanged.
    ///
    /// # Errors
    /// The problem in the alternate file. It may hold no password.
    pub fn with_alternate_passwords(mut self, bytes: &[u8]) -> Result<Declaration, InvalidFile> {
        if let Content::DefaultPassword(passwords) = &mut self.content {
            passwords.extend(std::str::from_utf8(bytes).map_err(|_| InvalidFile::NotUtf8)?)?;
        }
        Ok(Declaration::of(self.content))
    }

    fn of(content: Content) -> Declaration {
        let commands = match &content {
            Content::Settings(settings) => vec![settings.command()],
            Content::Users(users) => users.commands(),
            Content::DefaultPassword(passwords) => passwords.commands(),
        };
        let mut digest = Sha256::new();
        for word in commands.iter().flatten() {
            digest.update((word.len() as u64).to_le_bytes());
            digest.update(word);
        }
        Declaration { content, fingerprint: HEXLOWER.encode(&digest.finalize()) }
    }

    /// The kind of file that this was read from.
    pub fn kind(&self) -> FileKind {
        match self.content {
            Content::Settings(_) => FileKind::Settings,
            Content::Users(_) => FileKind::Users,
            Content::DefaultPassword(_) => FileKind::DefaultPassword,
        }
    }

    /// A hash of the content without comments and layout. It is derived from passwords, so never log it.
    pub fn fingerprint(&self) -> &str {
        &self.fingerprint
    }

    /// The password that the file declares as `requirepass`.
    pub fn password(&self) -> Option<&str> {
        match &self.content {
            Content::DefaultPassword(passwords) => Some(passwords.first()),
            Content::Settings(_) | Content::Users(_) => None,
        }
    }

    /// Whether the file forbids access without a password.
    pub fn requires_login(&self) -> bool {
        match &self.content {
            Content::Settings(_) => false,
            Content::Users(users) => users.requires_login(),
            Content::DefaultPassword(_) => true,
        }
    }

    /// Returns the commands that make `current` match the file, to be run as one transaction. With
    /// `has_password_file`, a users file leaves the passwords of `default` to that file.
    pub fn plan(&self, current: &Configuration, has_password_file: bool) -> Vec<Words> {
        match &self.content {
            Content::Settings(settings) => settings.plan(current).into_iter().collect(),
            Content::Users(users) => users.plan(&current.users, has_password_file),
            Content::DefaultPassword(passwords) => passwords.plan(current),
        }
    }
}

/// The lines that are neither blank nor comments, with their numbers.
fn content_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_content = |line: &str| !line.trim_ascii().is_empty() && !line.trim_ascii_start().starts_with('#');
    (1..).zip(text.lines()).filter(move |(_, line)| is_content(line))
}

/// Parses each content line, and continues after an invalid one, so that one run names them all.
fn parse_lines<'a>(
    text: &'a str,
    mut parse: impl FnMut(usize, &'a str) -> Result<(), InvalidFile>,
) -> Result<(), InvalidFile> {
    let mut problems: Vec<_> =
        content_lines(text).filter_map(|(number, line)| parse(number, line).err()).collect();
    match problems.len() {
        0 => Ok(()),
        1 => Err(problems.remove(0)),
        _ => Err(InvalidFile::Lines(problems)),
    }
}

/// Formats problems on lines of their own.
fn listed(problems: &[InvalidFile]) -> String {
    /// More than a stock `redis.conf` has lines.
    const LISTED_MAX: usize = 100;
    let mut lines: Vec<String> = problems.iter().take(LISTED_MAX).map(InvalidFile::to_string).collect();
    if problems.len() > LISTED_MAX {
        lines.push(format!("and {} more", problems.len() - LISTED_MAX));
    }
    format!("\n  {}", lines.join("\n  "))
}

fn invalid(number: usize, reason: impl Into<String>) -> InvalidFile {
    InvalidFile::Line { number, reason: reason.into() }
}

fn words<const N: usize>(words: [&str; N]) -> Words {
    words.iter().map(|word| word.as_bytes().to_vec()).collect()
}
