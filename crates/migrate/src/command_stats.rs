//! Detects writes on a server from the counters in its `INFO`.
//!
//! Also lists the write commands that the server has run and that Quorate does not support.
//! Invariant: a server that hides its counters is never assumed to be unchanged.

use std::collections::HashMap;

use quorate_commands::{Flag, lookup};

use crate::connection::field;
use crate::error::{if_accepted, unless_rejected};
use crate::{Connection, Error};

/// A snapshot of a server's write counters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct WriteCounters {
    /// The number of changes since the last save, and the time of that save.
    changes: Option<(u64, u64)>,
    /// Calls of commands that may change data.
    calls: Option<u64>,
    /// Calls of those that change whole databases.
    pub(crate) flushes: Option<u64>,
}

impl WriteCounters {
    /// Whether nothing was written since `before`; `None` if that is unknown.
    pub(crate) fn none_since(&self, before: &WriteCounters) -> Option<bool> {
        // One unchanged counter is enough: expiry counts as a change, and a write command may change nothing.
        let same = [
            self.changes.zip(before.changes).map(|(now, before)| now == before),
            self.calls.zip(before.calls).map(|(now, before)| now == before),
        ];
        same.into_iter().flatten().reduce(|one, other| one || other)
    }
}

/// Reads a server's command statistics.
#[derive(Debug, Default)]
pub(crate) struct CommandStats {
    /// Caches, for commands that Quorate does not know, whether they write.
    unknown: HashMap<String, bool>,
}

impl CommandStats {
    /// Reads the current write counters.
    pub(crate) fn writes(&mut self, server: &mut Connection) -> Result<WriteCounters, Error> {
        let Some(info) = unless_rejected(server.info("persistence"))? else {
            return Ok(WriteCounters::default());
        };
        let number = |name: &str| field(&info, name)?.parse().ok();
        let changes = number("rdb_changes_since_last_save").zip(number("rdb_last_save_time"));
        let Some(calls) = calls(server)? else {
            return Ok(WriteCounters { changes, ..WriteCounters::default() });
        };
        let (mut sum, mut flushes) = (0, 0);
        for (name, count) in calls {
            if self.is_write(server, &name)? {
                sum += count;
            }
            if ["flushall", "flushdb", "swapdb"].contains(&name.as_str()) {
                flushes += count;
            }
        }
        Ok(WriteCounters { changes, calls: Some(sum), flushes: Some(flushes) })
    }

    /// Returns the unsupported write commands that the server has run, as far as it reports them.
    pub(crate) fn unknown(&mut self, server: &mut Connection) -> Result<Vec<String>, Error> {
        let mut unknown = Vec::new();
        for (name, _) in calls(server)?.unwrap_or_default() {
            if !is_supported_command(&name) && self.is_write(server, &name)? {
                unknown.push(name);
            }
        }
        Ok(unknown)
    }

    fn is_write(&mut self, server: &mut Connection, name: &str) -> Result<bool, Error> {
        let (container, sub) = name.split_once('|').map_or((name, None), |(name, sub)| (name, Some(sub)));
        if let Some(command) = lookup(container.as_bytes()) {
            let has = |command: &quorate_commands::Command| command.flags.has(Flag::Write);
            return Ok(match sub.and_then(|sub| command.subcommand(sub.as_bytes())) {
                Some(sub) => has(sub),
                // An older server counts all subcommands as one.
                None => has(command) || command.subcommands.iter().any(has),
            });
        }
        if let Some(is_write) = self.unknown.get(name) {
            return Ok(*is_write);
        }
        let reply = if_accepted(server.call(&[b"COMMAND", b"INFO", name.as_bytes()]))?;
        let flags = reply.as_ref().and_then(|rows| rows.as_array()?.first()?.as_array()?.get(2)?.as_array());
        let is_write = flags.is_none_or(|flags| flags.iter().any(|flag| flag.as_str() == Some("write")));
        self.unknown.insert(name.to_owned(), is_write);
        Ok(is_write)
    }
}

/// Whether Quorate supports a command, given its name in `INFO commandstats`.
pub(crate) fn is_supported_command(name: &str) -> bool {
    let (container, sub) = name.split_once('|').map_or((name, None), |(name, sub)| (name, Some(sub)));
    lookup(container.as_bytes()).is_some_and(|command| match sub {
        Some(sub) => command.subcommand(sub.as_bytes()).is_some_and(quorate_commands::Command::is_supported),
        None => command.is_supported(),
    })
}

/// Returns the call count of each command, or `None` if the server does not report them.
fn calls(server: &mut Connection) -> Result<Option<Vec<(String, u64)>>, Error> {
    let info = unless_rejected(server.info("commandstats"))?.unwrap_or_default();
    let calls = info.into_iter().filter_map(|(name, value)| {
        let name = name.strip_prefix("cmdstat_")?.to_lowercase();
        Some((name, value.strip_prefix("calls=")?.split(',').next()?.parse().ok()?))
    });
    let calls: Vec<_> = calls.collect();
    Ok((!calls.is_empty()).then_some(calls))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::{Fake, bulk};

    fn server(persistence: &'static str, commands: &'static str) -> Fake {
        Fake::start(move |request| match request {
            "INFO persistence" if persistence.is_empty() => "-NOPERM this user may not\r\n".into(),
            "INFO persistence" => bulk(persistence),
            "INFO commandstats" => bulk(commands),
            "COMMAND INFO ft.search" => "*1\r\n*3\r\n$9\r\nft.search\r\n:-2\r\n*1\r\n+readonly\r\n".into(),
            "COMMAND INFO ft.add" => "*1\r\n*3\r\n$6\r\nft.add\r\n:-2\r\n*1\r\n+write\r\n".into(),
            _ => "+OK\r\n".into(),
        })
    }

    fn writes(persistence: &'static str, commands: &'static str) -> WriteCounters {
        CommandStats::default().writes(&mut server(persistence, commands).connect()).expect("a reply")
    }

    #[test]
    fn write_is_detected_only_if_both_counters_change() {
        const SAVED: &str = "rdb_changes_since_last_save:7\r\nrdb_last_save_time:9\r\n";
        const LATER: &str = "rdb_changes_since_last_save:8\r\nrdb_last_save_time:9\r\n";
        let first = writes(SAVED, "cmdstat_set:calls=3,usec=1\r\ncmdstat_get:calls=3,usec=1\r\n");
        for (persistence, commands, expected) in [
            (SAVED, "cmdstat_set:calls=3,usec=1\r\ncmdstat_get:calls=9,usec=1\r\n", Some(true)),
            // Something has expired.
            (LATER, "cmdstat_set:calls=3,usec=1\r\n", Some(true)),
            // A command was refused, or changed nothing.
            (SAVED, "cmdstat_set:calls=4,usec=1\r\n", Some(true)),
            (LATER, "cmdstat_set:calls=4,usec=1\r\n", Some(false)),
            (LATER, "cmdstat_set:calls=3,usec=1\r\ncmdstat_ft.add:calls=1,usec=1\r\n", Some(false)),
            (LATER, "cmdstat_set:calls=3,usec=1\r\ncmdstat_ft.search:calls=1,usec=1\r\n", Some(true)),
            ("", "", None),
        ] {
            let now = writes(persistence, commands);
            assert_eq!(now.none_since(&first), expected, "{persistence} {commands}");
        }
    }

    #[test]
    fn unsupported_read_commands_are_ignored() {
        let stats = "cmdstat_ft.search:calls=1,usec=1\r\ncmdstat_ft.add:calls=1,usec=1\r\ncmdstat_set:calls=1,usec=1\r\n";
        let mut server = server("x:y", stats).connect();
        assert_eq!(CommandStats::default().unknown(&mut server).expect("a reply"), ["ft.add"]);
    }
}
