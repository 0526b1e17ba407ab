//! `INFO` and `LASTSAVE` in scripts.
//!
//! Invariant: the replies follow from the replicated state, so every node computes the same ones. A script can store them,
//! so adding or changing a field needs a feature level.

use std::fmt::{Display, Write as _};

use quorate_keyspace::Millis;
use quorate_resp::Reply;

use crate::{Args, Command, Route, SessionCommand, State, redis_version};

type Section = fn(&State, Millis, &mut Lines);

/// The sections that have replicated fields, in Redis' order.
const SECTIONS: [(&str, Section); 6] = [
    ("Server", server),
    ("Memory", memory),
    ("Persistence", persistence),
    ("Replication", replication),
    ("Cluster", cluster),
    ("Keyspace", keyspace),
];

/// Replies to `INFO` or `LASTSAVE`. Returns false for other commands, and below [`State::SCRIPT_RUNTIME_V2`].
pub(super) fn run(state: &State, command: &Command, now: Millis, args: Args<'_>, reply: &mut Reply) -> bool {
    match command.route {
        _ if state.feature_level < State::SCRIPT_RUNTIME_V2 => return false,
        Route::Session(SessionCommand::Info) => info(state, now, args, reply),
        // Every earlier write is durable in the log. Snapshot times differ between nodes.
        Route::Session(SessionCommand::Lastsave) => reply.integer(unix_seconds(now)),
        _ => return false,
    }
    true
}

/// `INFO [section …]`
fn info(state: &State, now: Millis, args: Args<'_>, reply: &mut Reply) {
    let is_named = |word: &str| args.from(1).iter().any(|name| name.eq_ignore_ascii_case(word.as_bytes()));
    let wants_all = args.len() == 1 || ["default", "all", "everything"].into_iter().any(is_named);
    let mut sections = Vec::new();
    for (name, section) in SECTIONS.into_iter().filter(|(name, _)| wants_all || is_named(name)) {
        let mut lines = Lines(format!("# {name}\r\n"));
        section(state, now, &mut lines);
        sections.push(lines.0);
    }
    reply.verbatim("txt", sections.join("\r\n").as_bytes());
}

fn unix_seconds(now: Millis) -> i64 {
    now.0.div_euclid(1000)
}

struct Lines(String);

impl Lines {
    fn add(&mut self, name: impl Display, value: impl Display) {
        write!(self.0, "{name}:{value}\r\n").expect("writing to a String cannot fail");
    }
}

fn server(state: &State, now: Millis, lines: &mut Lines) {
    lines.add("redis_version", redis_version(state.feature_level));
    lines.add("redis_mode", "standalone");
    lines.add("server_name", "redis");
    lines.add("arch_bits", 64);
    lines.add("server_time_usec", now.0.saturating_mul(1000));
}

fn memory(state: &State, _: Millis, lines: &mut Lines) {
    lines.add("used_memory", state.used_bytes());
    lines.add("used_memory_dataset", state.keyspace.memory_bytes());
    lines.add("number_of_cached_scripts", state.scripts.scripts_count());
    lines.add("number_of_functions", state.scripts.functions_count());
    lines.add("number_of_libraries", state.scripts.libraries_count());
    lines.add("maxmemory", state.settings.maxmemory());
    lines.add("maxmemory_policy", state.settings.maxmemory_policy());
}

fn persistence(_: &State, now: Millis, lines: &mut Lines) {
    lines.add("loading", 0);
    lines.add("async_loading", 0);
    lines.add("rdb_last_save_time", unix_seconds(now));
    lines.add("aof_enabled", 1);
}

/// A script sees the cluster as one master, whichever node runs it.
fn replication(_: &State, _: Millis, lines: &mut Lines) {
    lines.add("role", "master");
    lines.add("master_failover_state", "no-failover");
}

fn cluster(_: &State, _: Millis, lines: &mut Lines) {
    lines.add("cluster_enabled", 0);
}

fn keyspace(state: &State, _: Millis, lines: &mut Lines) {
    for index in state.keyspace.indexes() {
        let db = state.keyspace.db(index);
        if !db.is_empty() {
            lines.add(
                format_args!("db{index}"),
                format_args!("keys={},expires={},avg_ttl=0", db.len(), db.expiring_len()),
            );
        }
    }
}
