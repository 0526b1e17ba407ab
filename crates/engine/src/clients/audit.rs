//! The audit trail of the Redis port: one log line for each change of settings or users, and for each copy of the data.
//!
//! Only the node that receives the command logs it. Fields are logged as strings, which both log formats quote and
//! escape. The admin API and the Sentinel port log the same fields.
//!
//! Invariant: no line holds a password or a password hash.

use quorate_commands::{Args, Command, Redaction};

use super::registry::ConnectedClient;

/// Longer commands are truncated.
const ACTION_BYTES_MAX: usize = 2048;

/// Logs a replicated command that changes settings or users. `client` is `None` if its request has timed out, and
/// `reply` is empty if the reply was discarded.
pub(crate) fn change(client: Option<&ConnectedClient>, command: &Command, args: &[&[u8]], reply: &[u8]) {
    // A command that may have failed can hold a password anywhere, such as after a misspelled setting.
    let (result, shown) = match reply.first() {
        Some(b'-') => ("failed", 2),
        Some(_) => ("ok", args.len()),
        None => ("unknown", 3),
    };
    let words = redacted(command, args).into_iter().take(shown);
    let mut action = String::new();
    for word in words {
        let word = String::from_utf8_lossy(&word[..word.len().min(ACTION_BYTES_MAX)]);
        let is_plain = !word.is_empty() && !word.contains([' ', '"']);
        action += &if is_plain { format!("{word} ") } else { format!("{word:?} ") };
        if action.len() > ACTION_BYTES_MAX {
            action.truncate(action.floor_char_boundary(ACTION_BYTES_MAX));
            break;
        }
    }
    log(client, action.trim_end_matches(' '), result);
}

/// Logs an action that this node has accepted.
pub(crate) fn accepted(client: &ConnectedClient, action: &str) {
    log(Some(client), action, "ok");
}

/// Whether the current log level includes the audit trail.
pub(crate) fn is_enabled() -> bool {
    tracing::enabled!(target: "audit", tracing::Level::INFO)
}

fn log(client: Option<&ConnectedClient>, action: &str, result: &str) {
    // In-process callers are the admin API, which logs its own line, and the embedding application.
    if client.is_some_and(|client| client.origin.addr.is_empty()) {
        return;
    }
    let user = client.map(|client| String::from_utf8_lossy(client.user().name()).into_owned());
    tracing::info!(
        target: "audit",
        port = "redis",
        client = client.map_or("", |client| client.origin.addr.as_str()),
        auth = if client.is_some() { "redis-user" } else { "none" },
        user = user.as_deref().unwrap_or_default(),
        action,
        result,
        "administrative action"
    );
}

fn redacted<'a>(command: &Command, args: &'a [&'a [u8]]) -> Vec<&'a [u8]> {
    let Redaction::From(first) = command.hidden else { return command.hidden.apply(Args::new(args)) };
    // MONITOR hides all arguments of ACL commands. An audit needs the names and the rules, without the passwords.
    let mut shown = args.to_vec();
    for rule in shown.iter_mut().skip(first) {
        *rule = match rule.first() {
            Some(b'>' | b'#') => b">(redacted)",
            Some(b'<' | b'!') => b"<(redacted)",
            _ => continue,
        };
    }
    shown
}
