//! Reads users and settings from a running server, with `ACL LIST` and `CONFIG GET`.
//!
//! Redis before 6.0 has no users, and a managed server may reject either command.

use quorate_commands::DEFAULT_USER;
use quorate_resp::Value;

use super::source::{SourceConfig, copied_setting, parse_user, split_user_line};
use crate::error::{quoted, unless_rejected};
use crate::{Address, Connection, Error, Event};

/// The major and minor version of Redis.
pub(super) type Version = (u32, u32);

/// Returns the server's version, if it shows it.
pub(super) fn version(connection: &mut Connection) -> Result<Option<Version>, Error> {
    let version = unless_rejected(connection.info_field("server", "redis_version"))?.flatten();
    Ok(version.as_deref().and_then(parse_version))
}

pub(super) fn parse_version(text: &str) -> Option<Version> {
    let mut numbers = text.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

/// Adds the server's settings to `config`, and its users if `reads_users`. Returns whether anything is known.
pub(super) fn read(
    connection: &mut Connection,
    address: &Address,
    version: Option<Version>,
    reads_users: bool,
    config: &mut SourceConfig,
) -> Result<bool, Error> {
    let settings = unless_rejected(connection.settings("*"))?;
    for (name, value) in settings.iter().flatten() {
        if let Some(setting) = copied_setting(name.as_bytes())
            && let Err(error) = config.set(setting, value.as_bytes())
        {
            let what = format!("{} {} is not copied: {error}", setting.name, quoted(value.as_bytes()));
            config.events.push(Event::Warning(what));
        }
    }
    if settings.is_none() {
        let what =
            "the source rejects CONFIG GET, so no settings are copied; use --redis-conf FILE to supply them";
        config.events.push(Event::Warning(what.into()));
    }
    let lines = if reads_users { unless_rejected(connection.call(&[b"ACL", b"LIST"]))? } else { None };
    if let Some(lines) = &lines {
        // Redis 6.0 has no channel permissions. Later versions list them.
        let all_channels = version.is_some_and(|version| version < (6, 2));
        for (name, rules) in user_lines(lines) {
            match parse_user(name, &rules, all_channels) {
                Ok(user) => drop(config.users.insert(name.to_vec(), user)),
                Err(error) => config.problems.push(format!("user {} in ACL LIST: {error}", quoted(name))),
            }
        }
        return Ok(true);
    }
    // A successful login as `default` proves its password, also where `CONFIG` is rejected.
    let is_default = address.user.as_ref().is_none_or(|user| user.as_bytes() == DEFAULT_USER);
    let password = match &address.password {
        Some(password) if is_default => Some(password.clone().into_bytes()),
        None => Some(Vec::new()),
        Some(_) => None,
    };
    if let Some(password) = &password {
        config.set_requirepass(password);
    }
    let has_password = password.is_some_and(|password| !password.is_empty());
    if reads_users && version.is_none_or(|version| version >= (6, 0)) {
        let then = if has_password { ", and the source's password gets all permissions" } else { "" };
        config.events.push(Event::Warning(format!(
            "the source rejects ACL LIST, so no users are copied{then}; use --acl-file FILE to supply them"
        )));
    }
    Ok(settings.is_some() || has_password)
}

/// The names and rules in a reply to `ACL LIST`.
pub(super) fn user_lines(reply: &Value) -> impl Iterator<Item = (&[u8], Vec<&[u8]>)> {
    reply.as_array().unwrap_or_default().iter().filter_map(|line| split_user_line(line.as_bytes()?))
}
