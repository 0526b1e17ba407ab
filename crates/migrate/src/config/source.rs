//! The users and settings of a Redis, reduced to those that a cluster can use.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use quorate_commands::settings::{Scope, Setting, Value, ValueError, settings};
use quorate_commands::{DEFAULT_USER, InvalidUser, User};

use super::disabled::Disabled;
use super::file::{self, HostFiles};
use super::server;
use crate::error::quoted;
use crate::{Address, Connection, Error, Event, Observer};

/// The note for a source that does not show its users and settings, such as a file.
pub const CONFIG_NOT_IMPORTED: &str = "users, passwords and settings are not imported; to copy them, add --redis-conf FILE with the source's redis.conf";

/// Settings that have an effect here, but describe the source's own network access, replication or state. The password
/// is copied as a part of the user `default`.
const NEVER_COPIED: [&str; 9] = [
    "declared-settings",
    "first-auth-placed",
    "loss-after-ms",
    "loss-reported-ms",
    "protected-mode",
    "repl-backlog-size",
    "repl-backlog-ttl",
    "requirepass",
    "undo-until",
];
/// The number of problems that an error lists.
const PROBLEMS_MAX: usize = 100;

/// Where the users and settings come from.
#[derive(Debug, Clone, Copy, Default)]
pub struct ConfigSources<'a> {
    /// The running source. With `redis_conf`, it supplies only its version.
    pub server: Option<&'a Address>,
    /// A `redis.conf`.
    pub redis_conf: Option<&'a Path>,
    /// An ACL file. It replaces the users of the running source, or the `aclfile` of `redis_conf`.
    pub acl_file: Option<&'a Path>,
}

/// The users and settings of a Redis. It has no `Debug`, because it may hold passwords.
#[derive(Clone, Default)]
pub struct SourceConfig {
    /// The users by name. `default` is missing if nothing is known about it.
    pub(super) users: BTreeMap<Vec<u8>, User>,
    /// The settings that can be copied, by name.
    pub(super) settings: BTreeMap<&'static str, (&'static Setting, Value)>,
    /// The commands that no user may run.
    pub(super) disabled: Disabled,
    /// Users and passwords that are known in plain text.
    pub(super) logins: Vec<(Option<String>, String)>,
    /// Notes and warnings about the parts that are left out.
    pub(super) events: Vec<Event>,
    /// The problems that prevent the copy.
    pub(super) problems: Vec<String>,
}

impl SourceConfig {
    /// Reads and validates the users and settings.
    ///
    /// # Errors
    /// The source is unreachable or shows nothing, or some users or lines are invalid. The error names them all.
    pub fn read(sources: ConfigSources<'_>) -> Result<SourceConfig, Error> {
        let mut config = SourceConfig::default();
        let mut version = None;
        if let Some(address) = sources.server {
            let mut connection = Connection::open(address)?;
            version = server::version(&mut connection)?;
            if sources.redis_conf.is_none() {
                let reads_users = sources.acl_file.is_none();
                if !server::read(&mut connection, address, version, reads_users, &mut config)? && reads_users
                {
                    return Err(Error::Incompatible(format!(
                        "cannot read users or settings from {}, because it rejects both ACL LIST and CONFIG GET; \
                         write them into a file and use --redis-conf FILE",
                        address.name()
                    )));
                }
                config.disabled = Disabled::read(&mut connection, version)?.ok_or_else(|| {
                    Error::Incompatible(format!(
                        "cannot tell which commands {} has disabled, because it rejects COMMAND INFO; allow that \
                         command, or use --redis-conf FILE",
                        address.name()
                    ))
                })?;
            }
            config.logins.extend(address.password.clone().map(|password| (address.user.clone(), password)));
        }
        file::read(&HostFiles, sources.redis_conf, sources.acl_file, version, &mut config);
        config.deny_disabled_commands();
        let count = config.problems.len();
        if count == 0 {
            return Ok(config);
        }
        if count > PROBLEMS_MAX {
            config.problems.truncate(PROBLEMS_MAX);
            config.problems.push(format!("and {} more", count - PROBLEMS_MAX));
        }
        let problems = config.problems.join("\n  ");
        Err(Error::Usage(format!("cannot import the users and settings; nothing was changed:\n  {problems}")))
    }

    pub(super) fn deny_disabled_commands(&mut self) {
        let Some(names) = self.disabled.names() else { return };
        for (name, user) in &mut self.users {
            match self.disabled.denied_to(user) {
                Some(restricted) => *user = restricted,
                None => self
                    .problems
                    .push(format!("user {} has too many rules to be denied {names}", quoted(name))),
            }
        }
        self.events.push(Event::Warning(format!(
            "the source has disabled or renamed {names}, so the imported users are denied these commands"
        )));
    }

    /// Records a value. A later one replaces it, except for the client classes that the later one does not name.
    pub(super) fn set(&mut self, setting: &'static Setting, text: &[u8]) -> Result<(), ValueError> {
        let default = default_value(setting);
        let earlier = self.settings.get(setting.name).map_or(&default, |(_, value)| value);
        let value = setting.kind.parse(text, Some(earlier))?;
        // A default of the source must not undo a choice that was made for the cluster.
        if value == default {
            self.settings.remove(setting.name);
        } else {
            self.settings.insert(setting.name, (setting, value));
        }
        Ok(())
    }

    /// Defines `default` as `requirepass` does, unless the source has rules for it.
    pub(super) fn set_requirepass(&mut self, password: &[u8]) {
        let rule = if password.is_empty() { b"nopass".to_vec() } else { [b">", password].concat() };
        self.users.entry(DEFAULT_USER.to_vec()).or_insert_with(|| unrestricted_user(DEFAULT_USER, &rule));
        let text = std::str::from_utf8(password).ok().filter(|text| !text.is_empty());
        self.logins.extend(text.map(|text| (None, text.to_owned())));
    }
}

/// Reports which users and settings an import of data leaves behind.
///
/// # Errors
/// The source does not respond in time. The import itself reports any other failure.
pub fn note_left_behind(source: &Address, observer: &mut dyn Observer) -> Result<(), Error> {
    let mut config = SourceConfig::default();
    let read = Connection::open(source).and_then(|mut connection| {
        let version = server::version(&mut connection)?;
        config.disabled = Disabled::read(&mut connection, version)?.unwrap_or_default();
        server::read(&mut connection, source, version, true, &mut config)
    });
    match read {
        // The import would wait as long again.
        Err(Error::Lost { what, source })
            if matches!(source.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock) =>
        {
            return Err(Error::Lost { what, source });
        }
        Err(_) => return Ok(()),
        Ok(false) => observer.event(Event::Note(CONFIG_NOT_IMPORTED.into())),
        Ok(true) => {}
    }
    let mut parts = Vec::new();
    match config.users.remove(DEFAULT_USER) {
        Some(user) if !user.is_unrestricted() || !user.is_enabled() => {
            parts.push("the rules of the user default".to_owned());
        }
        Some(user) if !user.needs_no_password() => parts.push("the password".to_owned()),
        _ => {}
    }
    let users: Vec<String> = config.users.keys().map(|name| name.escape_ascii().to_string()).collect();
    let settings: Vec<String> = config.settings.keys().map(|name| (*name).to_owned()).collect();
    for (what, names) in [("users", users), ("settings", settings)] {
        parts.extend((!names.is_empty()).then(|| format!("{what}: {}", names.join(", "))));
    }
    parts.extend(config.disabled.names().map(|names| format!("the restriction of {names}")));
    if !parts.is_empty() {
        let parts = parts.join("; ");
        observer.event(Event::Note(format!("not imported without --with-config: {parts}")));
    }
    Ok(())
}

/// Looks up a setting that an import copies, by its name in any version of Redis.
pub(super) fn copied_setting(name: &[u8]) -> Option<&'static Setting> {
    let is = |known: &str| name.eq_ignore_ascii_case(known.as_bytes());
    let setting = settings().iter().find(|setting| is(setting.name) || setting.alias.is_some_and(is))?;
    (setting.used && setting.scope == Scope::Cluster && !NEVER_COPIED.contains(&setting.name))
        .then_some(setting)
}

pub(super) fn default_value(setting: &Setting) -> Value {
    setting
        .kind
        .parse(setting.default.as_bytes(), None)
        .expect("the defaults of the settings table are valid")
}

/// Returns an enabled user with all permissions. `password_rule` is `nopass` or starts with `>`.
pub(super) fn unrestricted_user(name: &[u8], password_rule: &[u8]) -> User {
    User::from_rules(name, &[b"on", password_rule, b"~*", b"&*", b"+@all"], false)
        .expect("the rules are valid")
}

/// Builds a user from the rules of any server.
pub(super) fn parse_user(name: &[u8], rules: &[&[u8]], all_channels: bool) -> Result<User, InvalidUser> {
    // Valkey 9.1 lists the permission for all databases, which every user has here. An empty rule keeps the positions.
    let without_databases = |rule: &&[u8]| -> Vec<u8> {
        let (open, rest) = rule.split_at(usize::from(rule.starts_with(b"(")));
        let (word, close) = rest.split_at(rest.len() - usize::from(rest.ends_with(b")")));
        if word.eq_ignore_ascii_case(b"alldbs") { [open, close].concat() } else { rule.to_vec() }
    };
    let rules: Vec<Vec<u8>> = rules.iter().map(without_databases).collect();
    User::from_rules(name, &rules.iter().map(Vec::as_slice).collect::<Vec<_>>(), all_channels)
}

/// Splits a line of `ACL LIST` or of an ACL file into a name and rules.
pub(super) fn split_user_line(line: &[u8]) -> Option<(&[u8], Vec<&[u8]>)> {
    let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    words.next().filter(|word| *word == b"user")?;
    Some((words.next()?, words.collect()))
}
