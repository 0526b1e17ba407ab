//! `INFO`, with the sections of Redis 7.4 and one of our own.
//!
//! Field names and formats are those of Redis. A field that does not apply to Quorate is 0 or absent, never invented.
//! The keyspace is read without a read index, so that `INFO` works without a quorum. During a long command, its
//! counts are those from before that command.

mod commands;
mod node;
mod resources;

use quorate_commands::{Args, ReplyTime};
use quorate_keyspace::Millis;
use quorate_settings::short_bytes;

use super::backend::{Backend, NodeFacts};
use super::roles::ShownMaster;
use super::{DataSummary, ServerContext, Session, Tunables};

/// The inputs of all sections, gathered at one moment.
struct InfoSource<'a> {
    context: &'a ServerContext,
    tunables: &'a Tunables,
    node: NodeFacts,
    /// Only for the section on replication.
    master: Option<ShownMaster>,
    durability: crate::membership::admin::Durability,
    data: DataSummary,
    now: Millis,
    loading: bool,
}

type Section = fn(&InfoSource<'_>, &mut String);

/// The sections in Redis' order: name, whether `INFO` without arguments shows it, and its lines.
const SECTIONS: [(&str, bool, Section); 14] = [
    ("server", true, node::server),
    ("clients", true, resources::clients),
    ("memory", true, resources::memory),
    ("persistence", true, node::persistence),
    ("stats", true, resources::stats),
    ("replication", true, node::replication),
    ("cpu", true, resources::cpu),
    ("modules", true, modules),
    ("commandstats", false, commands::commandstats),
    ("errorstats", true, commands::errorstats),
    ("latencystats", false, commands::latencystats),
    ("cluster", true, cluster),
    ("keyspace", true, keyspace),
    ("quorate", true, node::quorate),
];

impl<B: Backend> Session<B> {
    pub(super) fn info(&mut self, args: Args<'_>) {
        let wanted = RequestedSections::of(args.from(1));
        if self.startup_rejection().is_some() {
            let text =
                loading_info(&wanted, quorate_commands::REDIS_VERSION, self.backend.context().redis_mode());
            return self.output.reply.verbatim("txt", text.as_bytes());
        }
        let context = self.backend.context();
        if context.notifications.tracking.is_on() {
            // Process queued invalidations first, so that the tracking statistics are current.
            while context.notifications.deliver_batch(&self.tunables.output_limits) {}
        }
        self.reload_settings();
        let node = self.backend.facts();
        let facts = InfoSource {
            context: self.backend.context(),
            tunables: &self.tunables,
            master: wanted.has("replication", true).then(|| self.report_master(&node)).flatten(),
            node,
            durability: self.backend.durability(),
            data: self.backend.data_summary(),
            now: self.backend.time(),
            loading: self.backend.admission() == super::Admission::Loading,
        };
        let mut text = String::with_capacity(8 * 1024);
        for (name, default, section) in SECTIONS {
            if !wanted.has(name, default) {
                continue;
            }
            if !text.is_empty() {
                text.push_str("\r\n");
            }
            text.push_str(&format!("# {}\r\n", heading(name)));
            section(&facts, &mut text);
        }
        self.output.reply.verbatim("txt", text.as_bytes());
    }
}

/// A section's name as Redis writes it above its lines.
fn heading(name: &str) -> String {
    if name == "cpu" { "CPU".to_owned() } else { name[..1].to_ascii_uppercase() + &name[1..] }
}

/// Returns the reduced `INFO` for clients whose permissions are not known yet. It only says that the node is loading.
fn loading_info(wanted: &RequestedSections<'_>, version: &str, mode: &str) -> String {
    let mut text = String::new();
    if wanted.has("server", true) {
        text.push_str("# Server\r\n");
        line(&mut text, "redis_version", version);
        line(&mut text, "redis_mode", mode);
    }
    if wanted.has("persistence", true) {
        text.push_str(if text.is_empty() { "# Persistence\r\n" } else { "\r\n# Persistence\r\n" });
        line(&mut text, "loading", 1);
        line(&mut text, "async_loading", 0);
        // Clients retry after this time.
        line(&mut text, "loading_eta_seconds", 1);
    }
    text
}

struct RequestedSections<'a> {
    names: &'a [&'a [u8]],
}

impl<'a> RequestedSections<'a> {
    fn of(names: &'a [&'a [u8]]) -> RequestedSections<'a> {
        RequestedSections { names }
    }

    fn has(&self, section: &str, default: bool) -> bool {
        let is_named = |word: &str| self.names.iter().any(|name| name.eq_ignore_ascii_case(word.as_bytes()));
        (default && (self.names.is_empty() || is_named("default")))
            || is_named("all")
            || is_named("everything")
            || is_named(section)
            || (section == "modules" && is_named("module_list"))
    }
}

fn line(text: &mut String, name: &str, value: impl std::fmt::Display) {
    use std::fmt::Write as _;
    let written = write!(text, "{name}:{value}\r\n");
    debug_assert!(written.is_ok(), "writing to a String cannot fail");
}

/// Adds a memory field and its `_human` variant.
fn memory(text: &mut String, name: &str, bytes: u64) {
    line(text, name, bytes);
    line(text, &format!("{name}_human"), short_bytes(bytes, 2));
}

fn modules(_: &InfoSource<'_>, _: &mut String) {}

fn cluster(facts: &InfoSource<'_>, text: &mut String) {
    line(text, "cluster_enabled", u8::from(facts.context.cluster_emulation().is_some()));
}

fn keyspace(facts: &InfoSource<'_>, text: &mut String) {
    for (db, [keys, expires, hashes], mean_expiry) in &facts.data.databases {
        let ttl = mean_expiry.map_or(0, |mean| ReplyTime::new(facts.now, facts.data.clock).remaining(mean));
        // Omitted when 0, so that the line stays as it was for parsers that expect three values.
        let subexpiry = if *hashes > 0 { format!(",subexpiry={hashes}") } else { String::new() };
        line(
            text,
            &format!("db{db}"),
            format_args!("keys={keys},expires={expires},avg_ttl={ttl}{subexpiry}"),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sections_are_chosen_as_in_redis() {
        let check = |names: &[&str], section, default, expected| {
            let names: Vec<_> = names.iter().map(|name| name.as_bytes()).collect();
            assert_eq!(RequestedSections::of(&names).has(section, default), expected, "{names:?} {section}");
        };
        check(&[], "server", true, true);
        check(&[], "commandstats", false, false);
        check(&["ALL"], "commandstats", false, true);
        check(&["everything"], "commandstats", false, true);
        check(&["commandSTATS"], "commandstats", false, true);
        check(&["commandstats"], "server", true, false);
        check(&["cpu", "default"], "memory", true, true);
        check(&["cpu", "sentinel"], "memory", true, false);
        check(&["module_list"], "modules", true, true);
    }

    #[test]
    fn a_starting_node_reports_loading_in_the_requested_sections() {
        let check = |names: &[&str], expected: &str| {
            let names: Vec<_> = names.iter().map(|name| name.as_bytes()).collect();
            let lines =
                loading_info(&RequestedSections::of(&names), "VERSION", "standalone").replace("\r\n", "|");
            assert_eq!(lines, expected, "{names:?}");
        };
        let server = "# Server|redis_version:VERSION|redis_mode:standalone|";
        let persistence = "# Persistence|loading:1|async_loading:0|loading_eta_seconds:1|";
        check(&[], &format!("{server}|{persistence}"));
        check(&["persistence"], persistence);
        check(&["server"], server);
        check(&["keyspace"], "");
    }
}
